//! Helpers for CEL's functions on IP addresses, CIDR ranges and URLs.

use std::net::IpAddr;

use super::super::value::Val;

pub(super) fn call_on_url<'a>(name: &str, url: &url::Url) -> Option<Val<'a>> {
    Some(match name {
        "getScheme" => Val::text(url.scheme()),
        "getHostname" => Val::text(url.host_str().unwrap_or_default().trim_matches(['[', ']'])),
        "getHost" => {
            let port = url
                .port()
                .map(|port| format!(":{port}"))
                .unwrap_or_default();
            Val::text(format!("{}{port}", url.host_str().unwrap_or_default()))
        }
        "getPort" => Val::text(url.port().map(|port| port.to_string()).unwrap_or_default()),
        "getEscapedPath" => Val::text(url.path()),
        _ => return None,
    })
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

/// Parses a range such as `10.0.0.0/8` into its address and its prefix length.
pub(super) fn parse_cidr(text: &str) -> Option<(IpAddr, u8)> {
    let (address, prefix_len) = text.split_once('/')?;
    let (address, prefix_len): (IpAddr, u8) = (address.parse().ok()?, prefix_len.parse().ok()?);
    let prefix_len_max = if address.is_ipv4() { 32 } else { 128 };
    (prefix_len <= prefix_len_max).then_some((address, prefix_len))
}
