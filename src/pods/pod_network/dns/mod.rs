//! A node's DNS server for its pods. It answers queries for cluster names from memory, and forwards all other queries
//! to the host's resolver, or to the servers of a stub domain.
//!
//! The server has no cache, because the host's resolver already caches. Zone transfers are not supported.

mod askers;
mod own_names;
mod records;
mod server;
mod upstream;

pub use askers::{Asker, Askers};
pub use own_names::{NameSource, OwnNames};
pub use records::{
    AliasRank, DnsEndpoint, DnsPort, DnsRecords, DnsService, NameUpdate, ServiceName, ZoneError,
};
pub use server::{BindError, DnsServer};
pub use upstream::Upstream;

use std::net::IpAddr;

/// A pod's `/etc/resolv.conf` for `dnsPolicy: ClusterFirst`, on a host without search domains.
pub fn resolv_conf(server: IpAddr, namespace: &str, zone: &str) -> String {
    let search = format!("{namespace}.svc.{zone} svc.{zone} {zone}");
    format!("nameserver {server}\nsearch {search}\noptions ndots:5\n")
}
