//! Computes at which addresses this node forwards the ports of a LoadBalancer, and for which clients.
//!
//! A node forwards at its own addresses whether or not the Service's status lists them. A cloud translates a public
//! address to a private one, and clients keep coming for a while after a node has left the status.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_pod_network::{Range, Sources};
use kagero_resource::cache::lasting_address::ALL_PORTS;
use kagero_resource::cache::ports::{
    LISTEN_ON, Port, SOURCE_RANGES, assigned_ports, is_in_pool, is_load_balancer, pool,
};
use serde::Deserialize;

use super::other_names::Naming;
use super::routes::{NodeLocation, Service};

/// What the labels and annotations of a Service say about its load balancer, its ports and its names.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "ObjectMeta")]
pub(super) struct Settings {
    pool: Option<String>,
    is_only_on_node: bool,
    source_ranges: String,
    pub(super) has_all_ports: bool,
    pub(super) naming: Naming,
}

impl From<ObjectMeta> for Settings {
    fn from(meta: ObjectMeta) -> Self {
        let annotation = |name: &str| Some(meta.annotations.as_ref()?.get(name)?.trim());
        Self {
            has_all_ports: annotation(ALL_PORTS) == Some("true"),
            naming: Naming::of(&meta),
            pool: pool(&meta).map(str::to_owned),
            is_only_on_node: annotation(LISTEN_ON).is_some_and(|value| value != "all"),
            source_ranges: annotation(SOURCE_RANGES).unwrap_or_default().to_owned(),
        }
    }
}

/// The load balancer of one Service, as this node serves it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LoadBalancer {
    /// The addresses in the status, except those with `ipMode: Proxy`, whose packets arrive at the node ports.
    listed: BTreeSet<IpAddr>,
    /// This machine's addresses that are not `listed`.
    pub(super) unlisted: BTreeSet<IpAddr>,
    /// `None` if every client may connect.
    sources: Option<Sources>,
}

impl LoadBalancer {
    pub(super) fn of(service: &Service, location: &NodeLocation) -> Self {
        let listed: BTreeSet<_> = listed_addresses(service).collect();
        // A leader of an earlier release assigns no ports.
        let is_ours = has_assigned_ports(service)
            || (is_load_balancer(&service.spec) && !listed.is_disjoint(&location.node_addresses));
        let pool = service.metadata.pool.as_deref();
        let mut own = BTreeSet::new();
        if is_ours
            && location
                .node_labels
                .iter()
                .any(|node| is_in_pool(node, pool))
        {
            own.extend(&location.node_addresses);
            if uses_machine_addresses(service) {
                own.extend(&location.machine_addresses);
            }
        }
        Self {
            unlisted: &own - &listed,
            listed,
            sources: sources(service, location),
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.listed.iter().chain(&self.unlisted).copied()
    }

    /// The clients that may connect to an address of the Service; `None` if all may.
    pub(super) fn sources_at(&self, address: IpAddr) -> Option<&Sources> {
        let sources = self.sources.as_ref();
        sources.filter(|_| self.listed.contains(&address) || self.unlisted.contains(&address))
    }
}

/// Tells whether a port is open at the load balancer. One that was just added waits for the leader, because another
/// Service may have it.
pub(super) fn open_ports(service: &Service) -> impl Fn(&ServicePort) -> bool {
    let assigned = assigned_ports(&service.status).unwrap_or_default();
    move |port| {
        let port = Port::new(port.port, port.protocol.as_deref());
        assigned.is_empty() || port.is_some_and(|port| assigned.contains(&port))
    }
}

/// Whether the Service is also served at the addresses of a machine that its Node does not name.
pub(super) fn uses_machine_addresses(service: &Service) -> bool {
    has_assigned_ports(service) && !service.metadata.is_only_on_node
}

fn has_assigned_ports(service: &Service) -> bool {
    is_load_balancer(&service.spec)
        && assigned_ports(&service.status).is_some_and(|ports| !ports.is_empty())
}

fn listed_addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    let balancer = service.status.load_balancer.iter();
    let ingresses = balancer.flat_map(|balancer| balancer.ingress.iter().flatten());
    let direct = ingresses.filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"));
    direct.filter_map(|ingress| ingress.ip.as_ref()?.parse().ok())
}

/// A range that cannot be read admits nobody. Only an earlier release can have stored one.
fn sources(service: &Service, location: &NodeLocation) -> Option<Sources> {
    let field = service
        .spec
        .load_balancer_source_ranges
        .as_deref()
        .unwrap_or_default();
    let ranges: Arc<[Range]> = match (field, &*service.metadata.source_ranges) {
        ([], "") => return None,
        ([], annotation) => annotation.split(',').filter_map(parse_range).collect(),
        _ => field.iter().filter_map(|text| parse_range(text)).collect(),
    };
    let is_admitted = |address: &IpAddr| ranges.iter().any(|range| range.contains(*address));
    Some(Sources {
        admits_itself: location.node_addresses.iter().any(is_admitted),
        ranges,
    })
}

fn parse_range(text: &str) -> Option<Range> {
    let (address, prefix) = text.trim().split_once('/')?;
    Range::around(address.parse().ok()?, prefix.parse().ok()?)
}
