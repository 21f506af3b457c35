//! Helpers for addresses of the form `host:port`.

use std::net::IpAddr;

/// Whether the host is `localhost` or a loopback address.
pub(super) fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || ip(address).is_some_and(|ip| ip.is_loopback())
}

/// The IP address in `host:port`; `None` if the host is a name.
pub(super) fn ip(address: &str) -> Option<IpAddr> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.parse().ok()
}
