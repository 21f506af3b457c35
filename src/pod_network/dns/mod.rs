//! A node's DNS server for its pods. It answers queries for cluster names from memory, and forwards all other queries
//! to the host's resolver.
//!
//! The server has no cache, because the host's resolver already caches. Zone transfers are not supported.

mod records;
mod server;
mod upstream;

pub use records::{DnsEndpoint, DnsPort, DnsRecords, DnsService, ServiceName, ZoneError};
pub use server::{BindError, DnsServer};
pub use upstream::Upstream;

use std::net::IpAddr;

/// A pod's `/etc/resolv.conf` for `dnsPolicy: ClusterFirst`, as the kubelet writes it.
///
/// The host's own search domains are left out. They can produce empty answers, and the C library musl stops searching
/// at the first empty answer (k3s#6561).
pub fn resolv_conf(server: IpAddr, namespace: &str, zone: &str) -> String {
    let search = format!("{namespace}.svc.{zone} svc.{zone} {zone}");
    format!("nameserver {server}\nsearch {search}\noptions ndots:5\n")
}
