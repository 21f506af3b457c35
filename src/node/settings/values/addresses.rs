//! Addresses, ports and ranges.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use kagero_resource::cache::addresses::Span;

/// Checks that the value of an address flag has the form `host:port`.
pub fn address(text: &str) -> Result<String, String> {
    let hint = "expected HOST:PORT, e.g. 127.0.0.1:7443, [::1]:7443 or n1.example:7443";
    let (host, port) = text.rsplit_once(':').ok_or(hint)?;
    let ipv6_text = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let is_valid_host = ipv6_text.map_or_else(
        || !host.is_empty() && kagero_http_client::has_only_host_characters(host),
        |ip| ip.parse::<Ipv6Addr>().is_ok(),
    );
    if !is_valid_host {
        return Err(hint.into());
    }
    let port: Result<u16, _> = port.parse();
    port.map(|_| text.to_owned()).map_err(|_| {
        format!(
            "`{}` is not a port (0 to 65535)",
            text.rsplit(':').next().unwrap_or_default()
        )
    })
}

/// Checks an address that other nodes connect to. The port must not be 0, which is valid only for listening.
pub(crate) fn connectable_address(text: &str) -> Result<String, String> {
    let address = address(text)?;
    if address.ends_with(":0") {
        return Err("other nodes cannot connect to port 0".into());
    }
    Ok(address)
}

/// Parses `--advertise-api`. It becomes an endpoint of the Service `kubernetes`, which cannot be a name.
pub(crate) fn api_address(text: &str) -> Result<SocketAddr, String> {
    let address = text.trim().parse().ok();
    address
        .filter(|address: &SocketAddr| address.port() != 0 && !address.ip().is_unspecified())
        .ok_or_else(|| {
            "expected an IP address and a port that others can connect to, like 10.0.0.1:6443"
                .into()
        })
}

/// Parses the address of a name server. The port is optional.
pub(crate) fn name_server(text: &str) -> Result<SocketAddr, String> {
    const DNS_PORT: u16 = 53;
    let address = text.parse::<IpAddr>().map(|ip| (ip, DNS_PORT).into());
    address
        .or_else(|_| text.parse())
        .map_err(|_| format!("`{text}` is not an IP address, with a port or without"))
}

pub(crate) fn ip_address(text: &str) -> Result<IpAddr, String> {
    let invalid = |_| {
        format!(
            "`{text}` is not an IP address like 192.168.1.239, with neither a port nor a prefix length"
        )
    };
    text.trim().parse().map_err(invalid)
}

/// Whether packets to an address can pass from one machine to another.
pub fn is_routable(address: IpAddr) -> bool {
    let is_link_local_or_mapped = match address {
        IpAddr::V4(_) => false,
        IpAddr::V6(ipv6) => ipv6.is_unicast_link_local() || ipv6.to_ipv4_mapped().is_some(),
    };
    !(is_link_local_or_mapped
        || address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast())
}

pub(crate) fn node_address(text: &str) -> Result<IpAddr, String> {
    let address = text.parse().ok().filter(|address| is_routable(*address));
    address.ok_or_else(|| format!("`{text}` is not an IP address that other machines can reach"))
}

/// A value of `--public-address`: an address, or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicAddress(pub Option<IpAddr>);

pub(crate) fn public_address(text: &str) -> Result<PublicAddress, String> {
    let address = Some(text.trim()).filter(|text| *text != "none");
    address.map(node_address).transpose().map(PublicAddress)
}

/// Two lists of addresses: the first for HTTP, the second for HTTPS. The node tries the addresses of a list in order,
/// and listens on the first address that it can bind. `None` if Ingresses are not served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddresses(pub Option<[Vec<SocketAddr>; 2]>);

pub(crate) fn listen_addresses(text: &str) -> Result<ListenAddresses, String> {
    if text == "off" {
        return Ok(ListenAddresses(None));
    }
    let invalid = || format!("`{text}` is neither `off` nor two ports or addresses, e.g. 80,443");
    let (http, https) = text.split_once(',').ok_or_else(invalid)?;
    let parse = |text: &str| socket_addresses(text.trim()).ok_or_else(invalid);
    Ok(ListenAddresses(Some([parse(http)?, parse(https)?])))
}

/// Parses `ADDRESS:PORT` or a port. For a port alone, returns `[::]:PORT` and then `0.0.0.0:PORT`, which is the
/// fallback for a machine without IPv6.
fn socket_addresses(text: &str) -> Option<Vec<SocketAddr>> {
    if let Ok(port) = text.parse::<u16>() {
        let (any_ipv6, any_ipv4) = (Ipv6Addr::UNSPECIFIED, Ipv4Addr::UNSPECIFIED);
        return Some(vec![(any_ipv6, port).into(), (any_ipv4, port).into()]);
    }
    Some(vec![text.parse().ok()?])
}

/// Checks a range of pod addresses, which must be large enough to be divided among nodes.
pub(crate) fn pod_range(text: &str) -> Result<String, String> {
    let reason = "each node takes a /24 of IPv4 or a /64 of IPv6";
    range(text, [8..=24, 48..=64], reason)
}

/// Checks a range of addresses for Services.
pub(crate) fn service_range(text: &str) -> Result<String, String> {
    let reason = "the tenth address is that of the DNS server";
    range(text, [1..=28, 1..=124], reason)
}

/// Returns a CIDR in its usual form. `reason` explains which lengths its prefix may have in IPv4 and in IPv6.
fn range(
    text: &str,
    [ipv4, ipv6]: [RangeInclusive<u8>; 2],
    reason: &str,
) -> Result<String, String> {
    let prefix = text
        .split_once('/')
        .and_then(|(_, it)| it.parse::<u8>().ok());
    let prefix = prefix.ok_or("expected a range such as 10.42.0.0/16 or fd00:42::/56")?;
    let first = text.parse::<Span>()?.first();
    let prefixes = if first.is_ipv4() { ipv4 } else { ipv6 };
    if !prefixes.contains(&prefix) {
        let (shortest, longest) = prefixes.into_inner();
        return Err(format!(
            "expected a prefix from /{shortest} to /{longest}, because {reason}"
        ));
    }
    if !is_routable(first) {
        return Err(
            "such addresses cannot be routed: take a part of 10.0.0.0/8 or fd00::/8".to_owned(),
        );
    }
    Ok(format!("{first}/{prefix}"))
}
