//! CEL's functions on IP addresses, CIDR ranges and URLs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use super::super::value::Val;
use crate::custom::formats::uri::Uri;

pub(super) fn call_on_url<'a>(name: &str, text: &str) -> Option<Val<'a>> {
    let uri = Uri::parse_with_fragment(text)?;
    Some(match name {
        "getScheme" => Val::text(uri.scheme.to_ascii_lowercase()),
        "getHost" => Val::text(uri.host),
        "getHostname" => Val::text(uri.name_and_port().0.trim_matches(['[', ']'])),
        "getPort" => Val::text(uri.name_and_port().1),
        "getEscapedPath" => Val::text(uri.escaped_path()),
        "getQuery" => {
            let mut query: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, value) in url::form_urlencoded::parse(uri.query.as_bytes()) {
                query.entry(key).or_default().push(Val::text(value));
            }
            let entries = query
                .into_iter()
                .map(|(key, values)| (Val::text(key), Val::list(values)));
            Val::Map(Rc::new(entries.collect()))
        }
        _ => return None,
    })
}

pub(super) fn call_on_ip<'a>(name: &str, address: IpAddr) -> Option<Val<'a>> {
    let (is_link_local_unicast, is_link_local_multicast) = match address {
        IpAddr::V4(address) => (
            address.is_link_local(),
            address.octets()[..3] == [224, 0, 0],
        ),
        IpAddr::V6(address) => (
            address.is_unicast_link_local(),
            address.segments()[0] & 0xff0f == 0xff02,
        ),
    };
    Some(Val::Bool(match name {
        "family" => return Some(Val::Int(if address.is_ipv4() { 4 } else { 6 })),
        "isLoopback" => address.is_loopback(),
        "isUnspecified" => address.is_unspecified(),
        "isLinkLocalUnicast" => is_link_local_unicast,
        "isLinkLocalMulticast" => is_link_local_multicast,
        "isGlobalUnicast" => {
            let is_local =
                address.is_unspecified() || address.is_loopback() || is_link_local_unicast;
            !is_local && !address.is_multicast() && address != IpAddr::from([255_u8; 4])
        }
        _ => return None,
    }))
}

/// Keeps the first `prefix_len` bits of the address, and sets the other bits to zero.
pub(super) fn masked(address: IpAddr, prefix_len: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX
                .checked_shl(32 - u32::from(prefix_len))
                .unwrap_or(0);
            IpAddr::V4((u32::from(address) & mask).into())
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX
                .checked_shl(128 - u32::from(prefix_len))
                .unwrap_or(0);
            IpAddr::V6((u128::from(address) & mask).into())
        }
    }
}

/// Whether the range `address/prefix_len` contains the address `other`.
pub(super) fn cidr_contains(address: IpAddr, prefix_len: u8, other: IpAddr) -> bool {
    address.is_ipv4() == other.is_ipv4() && masked(address, prefix_len) == masked(other, prefix_len)
}

/// Parses an address. As in Kubernetes, an IPv4 address that is written as IPv6 (`::ffff:192.0.2.1`) is invalid.
pub(super) fn parse_ip(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.parse().ok()?;
    (address == address.to_canonical()).then_some(address)
}

/// Parses a range such as `10.0.0.0/8` into its address and its prefix length.
pub(super) fn parse_cidr(text: &str) -> Option<(IpAddr, u8)> {
    let (address, digits) = text.split_once('/')?;
    let (address, prefix_len): (IpAddr, u8) = (parse_ip(address)?, digits.parse().ok()?);
    let prefix_len_max = if address.is_ipv4() { 32 } else { 128 };
    let is_valid = prefix_len <= prefix_len_max && prefix_len.to_string() == digits;
    is_valid.then_some((address, prefix_len))
}
