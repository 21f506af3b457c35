//! Decides which LoadBalancers get their ports, and at which nodes' addresses.
//!
//! A new Service gets all of its ports or none, for its whole pool. It keeps them while pods or machines are replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, Pod, Service, ServiceSpec};
use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::cache::nodes::{
    addresses_of, is_ready, outside_addresses, own_ports, with_runtime,
};
use kagero_resource::cache::ports::{
    Holder, INGRESS_PORTS, Port, assigned_ports, holder, is_in_pool, is_load_balancer, pool,
    service_ports,
};
use kagero_resource::{Cache, ObjectKey};

use super::{nodes_with_ready_endpoints, shown_addresses};
use crate::addresses::users::is_local;
use crate::ingress::NODE_CHOICES;

/// The maximum number of addresses of a Service. A longer list would be wasteful: clients try only a few addresses, and
/// the status is sent to every watcher of Services.
const ADDRESSES_MAX: usize = 100;

/// A port that a Service cannot have, and who has it.
type Conflict<'a> = (Port<'a>, Holder);

/// What one LoadBalancer wants, and what it gets.
pub(super) struct Claim<'a> {
    pub(super) key: &'a ObjectKey,
    pub(super) service: &'a Service,
    spec: &'a ServiceSpec,
    pub(super) ports: BTreeSet<Port<'a>>,
    /// The ports that it has so far; `None` if no leader has decided that.
    assigned: Option<BTreeSet<Port<'a>>>,
    /// The addresses that it has so far.
    shown: BTreeSet<IpAddr>,
    /// With the policy `Local`, the nodes that have a ready endpoint. Other nodes would drop the traffic.
    local_nodes: Option<BTreeSet<String>>,
    /// A port that it wants, but that is left out of `ports`.
    pub(super) skipped: Option<Conflict<'a>>,
    pub(super) addresses: Vec<IpAddr>,
    /// Why it lacks some or all addresses.
    pub(super) conflict: Option<Conflict<'a>>,
}

/// Decides about all LoadBalancers.
pub(super) fn assign(cache: &Cache) -> Vec<Claim<'_>> {
    let services = cache.list::<Service>();
    let mut claims: Vec<_> = services
        .filter_map(|(key, service)| Claim::new(cache, key, service))
        .collect();
    if claims.is_empty() {
        return claims;
    }
    let cluster = Cluster::new(cache);
    for claim in &mut claims {
        cluster.skip_reserved_ports(claim);
    }
    // The sort is stable, so the names decide last.
    claims.sort_by_cached_key(|claim| claim.rank(cache));
    // For each port, the indexes of the claims that have it: by this round if they are decided, else by the last one.
    let mut holders = BTreeMap::<Port<'_>, BTreeSet<usize>>::new();
    for (index, claim) in claims.iter().enumerate() {
        for port in claim.ports.iter().filter(|port| claim.holds(**port)) {
            holders.entry(*port).or_default().insert(index);
        }
    }
    for index in 0..claims.len() {
        cluster.choose_addresses(&mut claims[index]);
        let (claim, mut conflicts) = (&claims[index], Vec::new());
        for &port in &claim.ports {
            let others = holders.entry(port).or_default();
            others.remove(&index);
            let rival = others
                .iter()
                .filter(|other| **other < index || !claim.holds(port))
                .map(|other| &claims[*other])
                .find(|other| claim.collides_with(other, port))
                .map(|rival| (port, Holder::Service(rival.key.clone())));
            conflicts.extend(rival.or_else(|| cluster.conflict_with_ingress(claim, port)));
        }
        let claim = &mut claims[index];
        if let Some(conflict) = claim.go_on_without(conflicts) {
            claim.addresses.clear();
            claim.conflict = Some(conflict);
        }
        for port in claim.ports.iter().filter(|_| claim.refusal().is_none()) {
            holders.entry(*port).or_default().insert(index);
        }
    }
    claims
}

/// The order in which Services get ports.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Holder {
        created: Option<i64>,
    },
    /// Under an earlier release, the first by name of those with endpoints gets the connections.
    Inherited {
        is_idle: bool,
    },
    Waiting {
        created: Option<i64>,
    },
}

impl<'a> Claim<'a> {
    fn new(cache: &Cache, key: &'a ObjectKey, service: &'a Service) -> Option<Self> {
        let spec = service
            .spec
            .as_ref()
            .filter(|spec| is_load_balancer(spec))?;
        Some(Self {
            key,
            service,
            spec,
            ports: service_ports(spec).collect(),
            assigned: service.status.as_ref().and_then(assigned_ports),
            shown: shown_addresses(service).flatten().collect(),
            local_nodes: is_local(service).then(|| nodes_with_ready_endpoints(cache, service)),
            skipped: None,
            addresses: Vec::new(),
            conflict: None,
        })
    }

    /// Why the Service stays pending; `None` if it gets its ports.
    pub(super) fn refusal(&self) -> Option<&Conflict<'a>> {
        self.conflict.as_ref().filter(|_| self.addresses.is_empty())
    }

    /// Whether it has its addresses from a release that did not assign ports.
    pub(super) fn is_inherited(&self) -> bool {
        self.assigned.is_none() && !self.shown.is_empty()
    }

    fn holds(&self, port: Port<'_>) -> bool {
        self.assigned
            .as_ref()
            .is_some_and(|all| all.contains(&port))
    }

    fn has_used(&self, port: Port<'_>) -> bool {
        self.holds(port) || self.is_inherited()
    }

    /// A Service that is in use goes on without the ports that it cannot have. Otherwise an upgrade, or an added port,
    /// would close its other ports too. For any other Service, returns the first conflict.
    fn go_on_without(&mut self, conflicts: Vec<Conflict<'a>>) -> Option<Conflict<'a>> {
        let lost: BTreeSet<_> = conflicts.iter().map(|(port, _)| *port).collect();
        let first = conflicts.into_iter().next()?;
        let rest = &self.ports - &lost;
        if !rest.iter().any(|port| self.has_used(*port)) {
            return Some(first);
        }
        (self.ports, self.skipped) = (rest, Some(first));
        None
    }

    fn rank(&self, cache: &Cache) -> Rank {
        let created = self.service.metadata.creation_timestamp.as_ref();
        let created = created.map(|time| time.0.as_second());
        if self.ports.iter().any(|port| self.holds(*port)) {
            Rank::Holder { created }
        } else if self.is_inherited() {
            Rank::Inherited {
                is_idle: nodes_with_ready_endpoints(cache, self.service).is_empty(),
            }
        } else {
            Rank::Waiting { created }
        }
    }

    fn pool(&self) -> Option<&'a str> {
        pool(&self.service.metadata)
    }

    fn has_family(&self, family: &str) -> bool {
        let families = self.spec.ip_families.as_deref().unwrap_or_default();
        families.is_empty() || families.iter().any(|own| own == family)
    }

    /// Whether two Services with the same port would meet at an address, now or when machines change.
    fn collides_with(&self, earlier: &Self, port: Port<'_>) -> bool {
        let share_pool = self
            .pool()
            .zip(earlier.pool())
            .is_none_or(|(own, other)| own == other);
        let share_family = ["IPv4", "IPv6"]
            .iter()
            .any(|family| self.has_family(family) && earlier.has_family(family));
        // Nobody knows where the pods of a Service without endpoints will run.
        let local_nodes = self.local_nodes.as_ref().zip(earlier.local_nodes.as_ref());
        let run_apart = local_nodes.is_some_and(|(own, other)| {
            own.is_disjoint(other) && (self.has_used(port) || !(own.is_empty() || other.is_empty()))
        });
        (share_pool && share_family && !run_apart)
            || self
                .addresses
                .iter()
                .any(|own| earlier.addresses.contains(own))
    }

    fn selects(&self, pod: &Pod) -> bool {
        let has_label = |(name, value)| {
            pod.metadata.labels.as_ref().and_then(|all| all.get(name)) == Some(value)
        };
        let selector = self.spec.selector.as_ref();
        pod.metadata.namespace == self.service.metadata.namespace
            && selector.is_some_and(|selector| selector.iter().all(has_label))
    }
}

type NamedNode<'a> = (&'a str, &'a Node);

/// What is the same for all claims.
struct Cluster<'a> {
    cache: &'a Cache,
    /// The ready nodes at each address. External IPs come first, since many clients read only the first address.
    nodes: Vec<(IpAddr, Vec<NamedNode<'a>>)>,
    /// The ports of Services at their `externalIPs`, and their node ports, which have no address.
    fixed_ports: BTreeMap<(Option<IpAddr>, Port<'a>), &'a ObjectKey>,
}

impl<'a> Cluster<'a> {
    fn new(cache: &'a Cache) -> Self {
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for (key, node) in cache.list::<Node>().filter(|(_, node)| is_ready(node)) {
            for address in outside_addresses(node).filter_map(|text| text.parse::<IpAddr>().ok()) {
                nodes
                    .entry(address)
                    .or_default()
                    .push((&*key.name, &**node));
            }
        }
        let mut fixed_ports = BTreeMap::new();
        for (key, service) in cache.list::<Service>() {
            let Some(spec) = &service.spec else { continue };
            let ports = spec.ports.iter().flatten();
            let node_ports =
                ports.filter_map(|port| Port::new(port.node_port?, port.protocol.as_deref()));
            fixed_ports.extend(node_ports.map(|port| ((None, port), key)));
            let external = spec
                .external_ips
                .iter()
                .flatten()
                .filter_map(|text| text.parse::<IpAddr>().ok());
            for address in external.filter(|address| nodes.contains_key(address)) {
                fixed_ports.extend(service_ports(spec).map(|port| ((Some(address), port), key)));
            }
        }
        let mut nodes: Vec<(IpAddr, Vec<NamedNode<'a>>)> = nodes.into_iter().collect();
        nodes.sort_by_cached_key(|(address, nodes)| {
            let mut external = nodes
                .iter()
                .flat_map(|(_, node)| addresses_of(node, "ExternalIP"));
            !external.any(|text| text.parse::<IpAddr>() == Ok(*address))
        });
        Self {
            cache,
            nodes,
            fixed_ports,
        }
    }

    fn choose_addresses(&self, claim: &mut Claim<'a>) {
        for is_available in NODE_CHOICES {
            for (address, nodes) in &self.nodes {
                let is_eligible = |(name, node): &(&str, &Node)| {
                    claim
                        .local_nodes
                        .as_ref()
                        .is_none_or(|local| local.contains(*name))
                        && is_in_pool(&node.metadata, claim.pool())
                        && is_available(node)
                };
                let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
                if !claim.has_family(family) || !nodes.iter().any(is_eligible) {
                    continue;
                }
                match nodes
                    .iter()
                    .find_map(|(name, node)| self.conflict_on(claim, *address, name, node))
                {
                    Some(conflict) => claim.conflict = claim.conflict.take().or(Some(conflict)),
                    None => claim.addresses.push(*address),
                }
                if claim.addresses.len() == ADDRESSES_MAX {
                    return;
                }
            }
            if !claim.addresses.is_empty() {
                return;
            }
        }
    }

    fn conflict_on(
        &self,
        claim: &Claim<'a>,
        address: IpAddr,
        name: &str,
        node: &Node,
    ) -> Option<Conflict<'a>> {
        let reserved: Vec<_> = own_ports(node).collect();
        let holder_of = |port: Port<'a>| {
            if reserved.contains(&port.number) {
                return Some(Holder::Node);
            }
            if claim.has_used(port) && claim.shown.contains(&address) {
                return None;
            }
            let services = [None, Some(address)]
                .map(|address| self.fixed_ports.get(&(address, port)).copied());
            if let Some(other) = services.into_iter().flatten().find(|key| *key != claim.key) {
                return Some(Holder::Service(other.clone()));
            }
            // Many ingress controllers have both a host port and a LoadBalancer.
            let pods = self
                .cache
                .host_port_pods_on(name)
                .filter(|(_, pod)| !claim.selects(pod));
            holder(port, &node.metadata, [], pods).filter(|holder| *holder != Holder::Ingress)
        };
        claim
            .ports
            .iter()
            .find_map(|port| Some((*port, holder_of(*port)?)))
    }

    /// Skips the ports that all nodes have, which would leave the Service no address.
    fn skip_reserved_ports(&self, claim: &mut Claim<'a>) {
        let is_reserved = |port: Port<'_>| {
            let mut nodes = with_runtime(self.cache).peekable();
            nodes.peek().is_some()
                && nodes.all(|(_, node)| own_ports(node).any(|own| own == port.number))
        };
        let reserved = claim.ports.iter().filter(|port| is_reserved(**port));
        let conflicts = reserved.map(|port| (*port, Holder::Node)).collect();
        claim.conflict = claim.go_on_without(conflicts);
    }

    /// The Ingress on one node keeps its ports for the whole pool. Otherwise it would lose them on each new machine.
    fn conflict_with_ingress(&self, claim: &Claim<'a>, port: Port<'a>) -> Option<Conflict<'a>> {
        if !INGRESS_PORTS.contains(&port) || claim.holds(port) {
            return None;
        }
        // A node that is down cannot say that it has no more Ingresses to serve.
        let has_ingresses = self.cache.list::<Ingress>().next().is_some();
        self.cache
            .list::<Node>()
            .filter(|(_, node)| {
                is_in_pool(&node.metadata, claim.pool()) && (has_ingresses || is_ready(node))
            })
            .find_map(|(_, node)| Some((port, holder(port, &node.metadata, [], [])?)))
    }
}
