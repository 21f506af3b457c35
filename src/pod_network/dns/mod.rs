//! A node's DNS server for its pods: Kubernetes' names from memory, all others from the host's own resolver.
//!
//! Deliberately absent: a cache (the host's resolver has one) and zone transfers.

mod records;
mod server;
mod upstream;

pub use records::{DnsEndpoint, DnsPort, DnsRecords, DnsService, ServiceName, ZoneError};
pub use server::{BindError, DnsServer};
pub use upstream::Upstream;

use std::net::IpAddr;

/// A pod's `/etc/resolv.conf` for `dnsPolicy: ClusterFirst`, as the kubelet writes it.
///
/// The host's own search domains are left out: musl stops at the first empty answer, which a search through them brings
/// (k3s#6561).
pub fn resolv_conf(server: IpAddr, namespace: &str, zone: &str) -> String {
    let search = format!("{namespace}.svc.{zone} svc.{zone} {zone}");
    format!("nameserver {server}\nsearch {search}\noptions ndots:5\n")
}
