//! Computes where the connections to one Service go, and what DNS answers for that Service. This module does no I/O.
//!
//! The behaviour follows kube-proxy and CoreDNS, with three differences. `sessionAffinity` has no timeout. With
//! `externalTrafficPolicy: Local`, a pod that connects to an external address of the Service is treated like an
//! external client. The hints of topology-aware routing are ignored, because `trafficDistribution` works without them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{ServicePort, ServiceSpec, ServiceStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_pod_network::{Backends, Binding, DnsService, IpFamily, Protocol, Sources};
use kagero_resource::cache::ports::{INGRESS_PORTS, Port};
use serde::Deserialize;

use super::load_balancer::{LoadBalancer, Settings, open_ports};
use super::names;
use super::slices::{Endpoint, Slice};

/// The maximum number of backends of one Service. Every node keeps a list of endpoints for each port and address of the
/// Service, in memory and in the kernel. Each entry in each of these lists is one backend. For example, a Service with
/// ten ports and four addresses (two cluster IPs, an external address and the node's own) has 40 lists, so each list
/// may hold 5,000 pods. Pods beyond the limit get no connections, and the node reports a warning.
pub(super) const BACKENDS_MAX: usize = 200_000;
/// A Service is guaranteed this many backends for each endpoint in its slices, even if the other Services have used up
/// the node's limit (`ALL_BACKENDS_MAX`). That is enough for five ports with three addresses each, and memory use stays
/// proportional to the size of the slices. The limit on memory (`ServiceTable::limit_memory`) may still remove them.
const GUARANTEED_BACKENDS_PER_ENDPOINT: usize = 16;
/// How many pods that are not ready may get the connections of a Service with all ports.
const UNREADY_BACKENDS_MAX: usize = 8;
/// The value of `clusterIP` for a Service without an address.
pub(super) const HEADLESS: &str = "None";

/// A Service, without most of its metadata.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Service {
    #[serde(default)]
    pub(super) metadata: Settings,
    #[serde(default)]
    pub(super) spec: ServiceSpec,
    #[serde(default)]
    pub(super) status: ServiceStatus,
}

/// The facts about this node and its cluster that the routes depend on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct NodeLocation {
    /// The nodes on this machine, including this one. They share one set of forwarding rules.
    pub(super) nodes: BTreeSet<String>,
    /// The labels of each of these nodes.
    pub(super) node_labels: Vec<ObjectMeta>,
    /// The addresses in this node's status.
    pub(super) node_addresses: BTreeSet<IpAddr>,
    /// The addresses of this machine's devices.
    pub(super) machine_addresses: Vec<IpAddr>,
    /// The zone, if the node has one.
    pub(super) zone: Option<String>,
    /// The addresses and ports on which the cluster's own processes listen. A Service may not use these as external
    /// addresses, because the processes could then no longer reach each other. The map's value is the number of times
    /// that Nodes list the address and port. It is never 0.
    pub(super) reserved: BTreeMap<(IpAddr, u16), usize>,
}

impl NodeLocation {
    /// Replaces the reserved addresses of one Node. Returns whether an address became reserved or free.
    pub(super) fn replace_reserved(
        &mut self,
        old: &[(IpAddr, u16)],
        new: &[(IpAddr, u16)],
    ) -> bool {
        let mut has_changed = false;
        for address in new {
            let count = self.reserved.entry(*address).or_default();
            has_changed |= *count == 0;
            *count += 1;
        }
        for address in old {
            let count = self.reserved.entry(*address).or_default();
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.reserved.remove(address);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Whether no Service may use this port. An unlisted address stands for those of this node.
    fn is_reserved(&self, address: IpAddr, is_unlisted: bool, port: &ServicePort) -> bool {
        let number = u16::try_from(port.port).unwrap_or_default();
        if INGRESS_PORTS.contains(&Port::tcp(number))
            && protocol(port.protocol.as_deref()) != Protocol::Tcp
        {
            return false;
        }
        let is_reserved_at = |address: &IpAddr| self.reserved.contains_key(&(*address, number));
        is_reserved_at(&address) || (is_unlisted && self.node_addresses.iter().any(is_reserved_at))
    }

    /// Whether an endpoint is on this machine.
    fn is_local(&self, endpoint: &Endpoint) -> bool {
        let node = endpoint.node_name.as_deref();
        node.is_some_and(|node| self.nodes.contains(node))
    }
}

/// The forwarding rules and the DNS record that a node keeps for one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Routes {
    /// The backends of each binding (an address, a protocol and a port). Bindings without endpoints are left out.
    pub(super) bindings: BTreeMap<Binding, Backends>,
    /// The addresses that the cluster allocated to the Service. External addresses are not allocated, only requested.
    pub(super) cluster_ips: BTreeSet<IpAddr>,
    pub(super) balancer: LoadBalancer,
    /// The Service's DNS record.
    pub(super) dns_record: Option<DnsService>,
    /// The number of endpoints that get no connections because the Service has too many backends.
    pub(super) dropped_endpoints: usize,
}

impl Routes {
    /// The number of backends in all bindings.
    pub(super) fn backend_count(&self) -> usize {
        let lists = self.bindings.values();
        lists.map(|backends| backends.endpoints.len()).sum()
    }

    /// How strong the Service's claim to a binding is.
    pub(super) fn precedence(&self, binding: Binding) -> Precedence {
        match binding.address {
            Some(address) if self.cluster_ips.contains(&address) => Precedence::ClusterIp,
            Some(address) if self.balancer.unlisted.contains(&address) => Precedence::Unlisted,
            _ => Precedence::Named,
        }
    }

    /// The clients that may use a binding; `None` if all may.
    pub(super) fn sources(&self, binding: Binding) -> Option<&Sources> {
        self.balancer.sources_at(binding.address?)
    }
}

/// If two Services want the same binding, the first of these wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precedence {
    /// The Service's cluster IP. If it could lose, any user who may write a Service could steal its connections.
    ClusterIp,
    /// A node port, or an external address that the Service names.
    Named,
    /// Another address of this machine.
    Unlisted,
}

/// Computes the routes of a Service for the node at `location`. `free_backends` is the part of the node's limit on
/// backends that the other Services do not use.
pub(super) fn routes(
    service: &Service,
    slices: &[&Slice],
    location: &NodeLocation,
    free_backends: usize,
) -> Routes {
    let spec = &service.spec;
    let mut slices = slices.to_vec();
    slices.retain(|slice| slice.family().is_some());
    let cluster_ips: Vec<_> = cluster_addresses(spec).collect();
    let (dns_record, dropped_endpoints) = names::record(spec, &cluster_ips, &slices);
    if spec.type_.as_deref() == Some("ExternalName") || spec.cluster_ip.as_deref() == Some(HEADLESS)
    {
        return Routes {
            dns_record,
            dropped_endpoints,
            ..Routes::default()
        };
    }
    // Each IP family has separate backend lists, which are filled from the slices of that family.
    let (mut bindings, mut dropped_endpoints) = (BTreeMap::<Binding, Backends>::new(), 0);
    // Each port has at most one cluster IP per family, and one node port.
    let (cluster_ips_max, node_ports) = (2, 1);
    let (balancer, is_open) = (LoadBalancer::of(service, location), open_ports(service));
    let external_count = external_ips(spec).chain(balancer.addresses()).count();
    let addresses_per_port_max = cluster_ips_max + external_count + node_ports;
    let list_count = addresses_per_port_max * spec.ports.iter().flatten().count().max(1);
    let endpoint_count: usize = slices.iter().map(|slice| slice.endpoints.len()).sum();
    let backends_max = free_backends.max(endpoint_count * GUARANTEED_BACKENDS_PER_ENDPOINT);
    let list_length_max = (backends_max.min(BACKENDS_MAX) / list_count).max(1);
    for family in families(spec) {
        let mut slices = slices.clone();
        slices.retain(|slice| slice.family() == Some(family));
        let (endpoints_by_slice, excess) =
            usable_endpoints_by_slice(&slices, list_length_max, location);
        dropped_endpoints += excess;
        let ports = spec.ports.iter().flatten();
        let family_bindings: BTreeMap<_, _> = ports
            .flat_map(|port| {
                let balancer = is_open(port).then_some(&balancer);
                bindings_of(service, port, balancer, &endpoints_by_slice, location)
            })
            .filter(|(binding, _)| binding.address.is_none_or(|address| family.has(address)))
            .collect();
        if service.metadata.has_all_ports {
            let backends = all_ports_backends(spec, &slices, &endpoints_by_slice, location);
            let own = cluster_ips.iter().filter(|address| family.has(**address));
            bindings.extend(own.map(|address| (Binding::all_ports(*address), backends.clone())));
        }
        for (binding, mut backends) in family_bindings {
            // A node port has the endpoints of both families.
            let merged = bindings.entry(binding).or_default();
            merged.sticky = backends.sticky;
            merged.endpoints.append(&mut backends.endpoints);
        }
    }
    bindings.retain(|_, backends: &mut Backends| !backends.endpoints.is_empty());
    Routes {
        bindings,
        balancer,
        cluster_ips: cluster_ips.into_iter().collect(),
        dns_record,
        dropped_endpoints,
    }
}

/// The address of the Service's health check port, and the number of its ready pods on this machine.
pub(super) fn health_check_port(
    service: &Service,
    slices: &[&Slice],
    location: &NodeLocation,
) -> Option<(SocketAddr, usize)> {
    let port = u16::try_from(service.spec.health_check_node_port?).ok()?;
    // A dual-stack pod is in one slice of each IP family. Use only the first family, so that the pod counts once.
    let first_family = families(&service.spec).next();
    let slices = slices.iter().filter(|slice| slice.family() == first_family);
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter());
    let local_ready = endpoints.filter(|endpoint| endpoint.is_ready && location.is_local(endpoint));
    let pods: BTreeSet<_> = local_ready.map(|endpoint| endpoint.address).collect();
    // The wildcard address `::` accepts connections of both families.
    let wildcard = if cluster_addresses(&service.spec).any(|address| address.is_ipv6()) {
        IpAddr::from([0_u16; 8])
    } else {
        IpAddr::from([0_u8; 4])
    };
    (port != 0).then_some((SocketAddr::new(wildcard, port), pods.len()))
}

/// The IP families of the Service's cluster IPs; IPv4 if the Service has no cluster IP.
fn families(spec: &ServiceSpec) -> impl Iterator<Item = IpFamily> {
    let mut families = cluster_addresses(spec).map(IpFamily::of);
    std::iter::once(families.next().unwrap_or(IpFamily::V4)).chain(families)
}

/// The Service's cluster IPs.
fn cluster_addresses(spec: &ServiceSpec) -> impl Iterator<Item = IpAddr> {
    let cluster_ips = spec.cluster_ips.iter().flatten();
    let is_secondary = |text: &&String| Some(*text) != spec.cluster_ip.as_ref();
    let texts = spec
        .cluster_ip
        .iter()
        .chain(cluster_ips.filter(is_secondary));
    texts.filter_map(|text| text.parse().ok())
}

/// The Service's `externalIPs`.
fn external_ips(spec: &ServiceSpec) -> impl Iterator<Item = IpAddr> {
    let texts = spec.external_ips.iter().flatten();
    texts.filter_map(|text| text.parse().ok())
}

/// The bindings of one port of a Service, with their backends: on the cluster IPs, the external addresses and the node
/// port.
fn bindings_of(
    service: &Service,
    port: &ServicePort,
    balancer: Option<&LoadBalancer>,
    endpoints_by_slice: &[SliceEndpoints<'_>],
    location: &NodeLocation,
) -> Vec<(Binding, Backends)> {
    let spec = &service.spec;
    let protocol = protocol(port.protocol.as_deref());
    let candidates = candidates(port, endpoints_by_slice);
    let backends = |policy: Option<&String>| Backends {
        endpoints: choose_endpoints(&candidates, spec, policy, location),
        sticky: spec.session_affinity.as_deref() == Some("ClientIP"),
    };
    let binding = |address, port: i32| {
        let port = u16::try_from(port).ok()?;
        Some(Binding {
            address,
            protocol,
            port,
        })
    };
    let internal_backends = backends(spec.internal_traffic_policy.as_ref());
    let external_backends = backends(spec.external_traffic_policy.as_ref());
    let internal =
        cluster_addresses(spec).map(|address| (Some(address), port.port, &internal_backends));
    let is_unlisted = |address: &IpAddr| balancer.is_some_and(|own| own.unlisted.contains(address));
    let external = external_ips(spec)
        .chain(balancer.into_iter().flat_map(LoadBalancer::addresses))
        .filter(|address| !location.is_reserved(*address, is_unlisted(address), port))
        .map(|address| (Some(address), port.port, &external_backends));
    let node_port = port.node_port.filter(|port| *port != 0);
    let node_port = node_port.map(|port| (None, port, &external_backends));
    let all = internal.chain(external).chain(node_port);
    all.filter_map(|(address, port, backends)| Some((binding(address, port)?, backends.clone())))
        .collect()
}

/// The backends for the ports that a Service does not list. Without a usable endpoint, a few of the others get the
/// connections: a program may answer before it is healthy, and may need its clients to become so.
fn all_ports_backends(
    spec: &ServiceSpec,
    slices: &[&Slice],
    usable: &[SliceEndpoints<'_>],
    location: &NodeLocation,
) -> Backends {
    let usable = usable.iter().flat_map(|slice| &slice.endpoints);
    let candidates = usable.map(|&endpoint| Candidate {
        address: (endpoint.address, 0),
        endpoint,
    });
    let policy = spec.internal_traffic_policy.as_ref();
    let mut endpoints = choose_endpoints(&candidates.collect::<Vec<_>>(), spec, policy, location);
    if endpoints.is_empty() {
        let only_local = policy.is_some_and(|policy| policy == "Local");
        let others = slices.iter().flat_map(|slice| &slice.endpoints);
        let others =
            others.filter(|it| !it.is_terminating && (!only_local || location.is_local(it)));
        endpoints.extend(others.take(UNREADY_BACKENDS_MAX).map(|it| (it.address, 0)));
    }
    Backends {
        endpoints,
        sticky: spec.session_affinity.as_deref() == Some("ClientIP"),
    }
}

/// The endpoints of a slice that may get connections.
struct SliceEndpoints<'a> {
    slice: &'a Slice,
    endpoints: Vec<&'a Endpoint>,
}

/// The endpoints of a Service that may get connections: at most `max_endpoints` on this machine, and at most
/// `max_endpoints` on all other machines together. Also returns the number of endpoints that are left out.
fn usable_endpoints_by_slice<'a>(
    slices: &[&'a Slice],
    max_endpoints: usize,
    location: &NodeLocation,
) -> (Vec<SliceEndpoints<'a>>, usize) {
    // Index 0 is for the other machines, and index 1 is for this machine.
    let mut free_slots = [max_endpoints, max_endpoints];
    let mut dropped_endpoints = 0;
    let mut fits = |endpoint: &Endpoint| {
        let free = &mut free_slots[usize::from(location.is_local(endpoint))];
        let fits = *free > 0;
        *free = free.saturating_sub(1);
        dropped_endpoints += usize::from(!fits);
        fits
    };
    let endpoints_of = |slice: &&'a Slice| {
        let endpoints = slice.endpoints.iter();
        let usable =
            endpoints.filter(|endpoint| endpoint.is_ready || endpoint.is_terminating_and_serving());
        SliceEndpoints {
            slice,
            endpoints: usable.filter(|endpoint| fits(endpoint)).collect(),
        }
    };
    // `candidates` goes through the whole result for each port of the Service. Leave out the slices without usable
    // endpoints, so that `max_endpoints` also limits the number of slices in the result.
    let endpoints_by_slice = slices.iter().map(endpoints_of);
    let endpoints_by_slice = endpoints_by_slice
        .filter(|slice_endpoints| !slice_endpoints.endpoints.is_empty())
        .collect();
    (endpoints_by_slice, dropped_endpoints)
}

/// An endpoint that may get connections.
struct Candidate<'a> {
    address: (IpAddr, u16),
    endpoint: &'a Endpoint,
}

/// The endpoints for one port of a Service. They come from the slices that have a port of the same name and protocol.
fn candidates<'a>(
    port: &ServicePort,
    endpoints_by_slice: &[SliceEndpoints<'a>],
) -> Vec<Candidate<'a>> {
    let name = port.name.as_deref().unwrap_or_default();
    let mut found = Vec::new();
    for slice_endpoints in endpoints_by_slice {
        let ports = slice_endpoints.slice.ports_named(name).iter();
        let matching = ports.filter(|slice_port| {
            protocol(slice_port.protocol.as_deref()) == protocol(port.protocol.as_deref())
        });
        let numbers: Vec<u16> = matching
            .filter_map(|slice_port| u16::try_from(slice_port.port?).ok())
            .collect();
        for port in numbers {
            found.extend(slice_endpoints.endpoints.iter().map(|&endpoint| Candidate {
                address: (endpoint.address, port),
                endpoint,
            }));
        }
    }
    found
}

/// Chooses the ready endpoints or, if there are none, the terminating ones that still serve. With the policy `Local`,
/// only endpoints on this machine are considered.
fn choose_endpoints(
    candidates: &[Candidate<'_>],
    spec: &ServiceSpec,
    policy: Option<&String>,
    location: &NodeLocation,
) -> BTreeSet<(IpAddr, u16)> {
    let only_local = policy.is_some_and(|policy| policy == "Local");
    let allowed: Vec<_> = candidates
        .iter()
        .filter(|candidate| !only_local || location.is_local(candidate.endpoint))
        .collect();
    let mut chosen: Vec<_> = allowed
        .iter()
        .copied()
        .filter(|candidate| candidate.endpoint.is_ready)
        .collect();
    if chosen.is_empty() {
        chosen = allowed
            .into_iter()
            .filter(|candidate| candidate.endpoint.is_terminating_and_serving())
            .collect();
    }
    let preference = spec.traffic_distribution.as_deref();
    let is_local = |candidate: &&Candidate<'_>| location.is_local(candidate.endpoint);
    if preference == Some("PreferSameNode") && chosen.iter().any(is_local) {
        chosen.retain(is_local);
    } else if matches!(
        preference,
        Some("PreferClose" | "PreferSameZone" | "PreferSameNode")
    ) && let Some(zone) = &location.zone
    {
        let is_same_zone =
            |candidate: &&Candidate<'_>| candidate.endpoint.zone.as_deref() == Some(zone.as_str());
        if chosen.iter().any(&is_same_zone) {
            chosen.retain(is_same_zone);
        }
    }
    chosen
        .into_iter()
        .map(|candidate| candidate.address)
        .collect()
}

pub(super) fn protocol(text: Option<&str>) -> Protocol {
    match text {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn slices_beyond_the_endpoint_limit_are_left_out() {
        let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.42.1.2"]}]});
        let slice: Slice = serde_json::from_value(slice).unwrap();
        let (endpoints_by_slice, dropped_endpoints) =
            usable_endpoints_by_slice(&[&slice; 10], 3, &NodeLocation::default());
        assert_eq!((endpoints_by_slice.len(), dropped_endpoints), (3, 7));
    }

    #[test]
    fn ports_in_any_order_are_found_by_name() {
        let ports = json!([{"name": "b", "port": 1}, {"name": "a", "port": 2}, {"port": 3}]);
        let slice: Slice = serde_json::from_value(json!({ "ports": ports })).unwrap();
        let number = |name: &str| slice.ports_named(name).first().and_then(|port| port.port);
        assert_eq!(
            ["b", "a", "", "c"].map(number),
            [Some(1), Some(2), Some(3), None]
        );
    }
}
