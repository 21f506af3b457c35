//! Computes what DNS answers for one Service. This module does no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ServiceSpec;
use kagero_pod_network::{DnsEndpoint, DnsPort, DnsService};

use super::routes::{BACKENDS_MAX, HEADLESS, protocol};
use super::slices::Slice;

/// The maximum number of endpoints in the DNS record of a Service. After each change, every node builds the
/// record again on its `node` lane, which takes a few microseconds for each endpoint.
const ENDPOINTS_MAX: usize = 20_000;

/// The DNS record of a Service, and the number of endpoints for which it has no room.
pub(super) fn record(
    spec: &ServiceSpec,
    cluster_ips: &[IpAddr],
    slices: &[&Slice],
) -> (Option<DnsService>, usize) {
    if spec.type_.as_deref() == Some("ExternalName") {
        return (spec.external_name.clone().map(DnsService::ExternalName), 0);
    }
    if spec.cluster_ip.as_deref() == Some(HEADLESS) {
        let (endpoints, dropped_endpoints) = ready_endpoints(slices, usize::MAX);
        return (Some(DnsService::Headless(endpoints)), dropped_endpoints);
    }
    let ports = spec.ports.iter().flatten();
    let ports = ports
        .filter_map(|port| dns_port(port.name.as_deref(), port.protocol.as_deref(), port.port));
    let record = (!cluster_ips.is_empty()).then(|| DnsService::ClusterIp {
        addresses: cluster_ips.to_vec(),
        ports: ports.collect(),
    });
    (record, 0)
}

/// A Service's ready endpoints, each with its ports. Also returns the number of endpoints that are left out because of
/// `count_max`, [`ENDPOINTS_MAX`] or [`BACKENDS_MAX`]. Each port of each endpoint counts as a backend.
pub(super) fn ready_endpoints(slices: &[&Slice], count_max: usize) -> (Vec<DnsEndpoint>, usize) {
    let mut ports_by_endpoint = BTreeMap::<(IpAddr, Option<String>), Vec<Arc<[DnsPort]>>>::new();
    let (mut free_endpoints, mut free_backends) = (count_max.min(ENDPOINTS_MAX), BACKENDS_MAX);
    let mut dropped_endpoints = 0;
    for slice in slices {
        let ready = slice.endpoints.iter().filter(|endpoint| endpoint.is_ready);
        let (ready_count, port_count) = (ready.clone().count(), slice.ports.len().max(1));
        let count = ready_count
            .min(free_endpoints)
            .min(free_backends / port_count);
        dropped_endpoints += ready_count - count;
        if count == 0 {
            continue;
        }
        free_endpoints -= count;
        free_backends -= count * port_count;
        let ports = slice.ports.iter().filter_map(|port| {
            dns_port(port.name.as_deref(), port.protocol.as_deref(), port.port?)
        });
        let ports: Arc<[DnsPort]> = ports.collect();
        for endpoint in ready.take(count) {
            let key = (
                endpoint.address,
                endpoint.hostname.as_deref().map(str::to_owned),
            );
            ports_by_endpoint
                .entry(key)
                .or_default()
                .push(ports.clone());
        }
    }
    let entries = ports_by_endpoint.into_iter();
    let entries = entries.map(|((address, hostname), ports)| DnsEndpoint {
        address,
        hostname,
        ports,
    });
    (entries.collect(), dropped_endpoints)
}

/// The DNS entry of a port; `None` if its number is invalid.
fn dns_port(name: Option<&str>, transport: Option<&str>, port: i32) -> Option<DnsPort> {
    let name = name.unwrap_or_default().to_owned();
    Some(DnsPort {
        name,
        protocol: protocol(transport),
        port: u16::try_from(port).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_headless_service_has_a_limited_number_of_endpoints_and_ports() {
        let dropped_endpoints = |port_count: usize, slice_count: usize| {
            let endpoints = vec![json!({"addresses": ["10.42.1.2"]}); 1_000];
            let ports = vec![json!({"name": "a", "port": 1}); port_count];
            let slice = json!({"endpoints": endpoints, "ports": ports});
            let slice: Slice = serde_json::from_value(slice).unwrap();
            ready_endpoints(&vec![&slice; slice_count], usize::MAX).1
        };
        assert_eq!(dropped_endpoints(10, 20), 0);
        assert_eq!(dropped_endpoints(0, 21), 1_000);
        assert_eq!(dropped_endpoints(1_000, 1), 800);
    }
}
