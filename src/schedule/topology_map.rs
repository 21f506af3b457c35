//! [`TopologyMap`] maps each node to its domain in each topology, and groups the nodes that share domains.
//!
//! A plan builds it once for all pods with the same requirements on nodes, because nodes do not change while pods are
//! placed.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, TopologySpreadConstraint};

use super::affinity;
use super::cluster::Cluster;
use super::numbered_nodes;
use crate::resource::cache::taints::{taints, tolerates};

/// The maximum number of maps that a plan caches. A cluster needs few different maps, and each takes a few hundred
/// kilobytes if there are thousands of nodes.
const KEPT_MAX: usize = 8;
/// Mapping this many nodes takes as long as checking one node for a pod.
const NODES_PER_CHECK: usize = 8;

/// Defines the nodes whose pods count for a topology spread constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Counted {
    /// Whether the constraint is `DoNotSchedule`. A node must have the topology keys of all constraints of the same
    /// type.
    required: bool,
    /// Only on nodes that the pod's node affinity accepts.
    by_affinity: bool,
    /// Only on nodes whose taints the pod tolerates.
    by_taints: bool,
}

impl Counted {
    pub(super) fn of(constraint: &TopologySpreadConstraint) -> Self {
        Self {
            required: constraint.when_unsatisfiable != "ScheduleAnyway",
            by_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            by_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }

    fn counts(self, pod: &Pod, node: &Node) -> bool {
        let hard = |effect: &str| matches!(effect, "NoSchedule" | "NoExecute");
        let mut taints = taints(node).iter();
        (!self.by_affinity || affinity::required(pod, node))
            && !(self.by_taints && taints.any(|t| hard(&t.effect) && !tolerates(pod, t)))
    }
}

/// What a rule about other pods needs from the map: a topology key and, for topology spread, which nodes count.
pub(super) type Ask<'a> = (&'a str, Option<Counted>);

/// One topology: the values of a label are its domains.
#[derive(Debug)]
struct Topology {
    key: String,
    /// The domain of each node; empty if no node has the label.
    domain_of: Vec<Option<usize>>,
    domains: usize,
    /// The nodes of each domain; empty if each node has a domain of its own.
    members: Vec<Vec<usize>>,
    /// Whether all nodes of a group are in the same domain of this topology.
    is_wide: bool,
}

/// The nodes, by index, and their domains.
#[derive(Debug, Default)]
pub(super) struct TopologyMap {
    /// The nodes' names, sorted.
    names: Arc<[Arc<str>]>,
    topologies: Vec<Topology>,
    /// For each type of constraint and each node: whether the node's pods count.
    counted: BTreeMap<Counted, Vec<bool>>,
    /// Nodes with the same domain in all wide topologies.
    groups: Vec<Vec<usize>>,
    group_of: Vec<usize>,
}

impl TopologyMap {
    fn of(cluster: &Cluster, pod: &Pod, asks: &[Ask<'_>]) -> Self {
        let names = cluster.names().clone();
        // Most pods have no rules about other pods.
        let asked = if asks.is_empty() { 0 } else { names.len() };
        let nodes = (0..asked).filter_map(|at| cluster.state(at).node.as_deref());
        let nodes: Vec<&Node> = nodes.collect();
        let mut topology_map = Self {
            group_of: vec![0; names.len()],
            names,
            ..Self::default()
        };
        for (key, counted) in asks {
            if !topology_map
                .topologies
                .iter()
                .any(|known| known.key == *key)
            {
                topology_map.topologies.push(Topology::of(key, &nodes));
            }
            let Some(counted) = counted else { continue };
            let same = asks
                .iter()
                .filter(|(_, other)| other.is_some_and(|o| o.required == counted.required));
            let keys: Vec<&str> = same.map(|(key, _)| *key).collect();
            let counts = |node: &&Node| {
                keys.iter().all(|key| label(node, key).is_some()) && counted.counts(pod, node)
            };
            topology_map
                .counted
                .entry(*counted)
                .or_insert_with(|| nodes.iter().map(counts).collect());
        }
        topology_map.build_groups();
        topology_map
    }

    /// Divides the nodes into groups.
    ///
    /// A placement changes the cost of all nodes in the same domain. A topology with few domains is called wide: it
    /// defines the groups, and its cost is computed once per group. The other topologies have small domains, so the
    /// nodes of the affected domain are checked again one by one.
    fn build_groups(&mut self) {
        let nodes = self.names.len();
        let mut groups = 1;
        let mut order: Vec<usize> = (0..self.topologies.len()).collect();
        order.sort_by_key(|at| self.topologies[*at].domains);
        for at in order {
            let topology = &mut self.topologies[at];
            let domains = topology.domains;
            topology.is_wide = groups * domains * domains <= nodes;
            if topology.is_wide && domains > 0 {
                let mut known = BTreeMap::new();
                for (group, home) in self.group_of.iter_mut().zip(&topology.domain_of) {
                    let next = known.len();
                    *group = *known.entry((*group, *home)).or_insert(next);
                }
                groups = known.len();
            }
        }
        self.groups = vec![Vec::new(); groups.min(nodes)];
        for (node, group) in self.group_of.iter().enumerate() {
            self.groups[*group].push(node);
        }
    }

    /// A node's index.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        numbered_nodes::find(&self.names, name)
    }

    pub(super) fn name(&self, node: usize) -> &Arc<str> {
        &self.names[node]
    }

    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    /// The groups: nodes that share their domain in all wide topologies.
    pub(super) fn groups(&self) -> &[Vec<usize>] {
        &self.groups
    }

    pub(super) fn group_of(&self, node: usize) -> usize {
        self.group_of[node]
    }

    /// The index of the topology with this key.
    pub(super) fn topology(&self, key: &str) -> usize {
        let mut topologies = self.topologies.iter();
        let known = topologies.position(|topology| topology.key == key);
        known.expect("the map was made for this pod")
    }

    pub(super) fn is_wide(&self, topology: usize) -> bool {
        self.topologies[topology].is_wide
    }

    /// The domain of a node, if the node has the label.
    pub(super) fn domain(&self, topology: usize, node: usize) -> Option<usize> {
        self.topologies[topology]
            .domain_of
            .get(node)
            .copied()
            .flatten()
    }

    /// Whether the pods of a node count.
    pub(super) fn counts(&self, counted: Option<Counted>, node: usize) -> bool {
        counted.is_none_or(|counted| self.counted[&counted][node])
    }

    /// The initial counts of a topology: zero for each domain that has an eligible node, and `None` for the others.
    pub(super) fn zero_counts(
        &self,
        topology: usize,
        counted: Option<Counted>,
    ) -> Vec<Option<i64>> {
        let topology = &self.topologies[topology];
        let Some(counted) = counted else {
            return vec![Some(0); topology.domains];
        };
        let mut counts = vec![None; topology.domains];
        for (home, counted) in topology.domain_of.iter().zip(&self.counted[&counted]) {
            if let Some(domain) = home.filter(|_| *counted) {
                counts[domain] = Some(0);
            }
        }
        counts
    }

    /// This node, and all other nodes whose cost changes when a pod is placed on it.
    pub(super) fn affected_nodes(&self, node: usize) -> Vec<usize> {
        let narrow = self.topologies.iter().filter(|topology| !topology.is_wide);
        let members = narrow.filter_map(|topology| {
            let domain = topology.domain_of.get(node).copied().flatten()?;
            topology.members.get(domain)
        });
        let mut affected_nodes: Vec<usize> = members.flatten().copied().chain([node]).collect();
        affected_nodes.sort_unstable();
        affected_nodes.dedup();
        affected_nodes
    }
}

impl Topology {
    fn of(key: &str, nodes: &[&Node]) -> Self {
        let mut known = BTreeMap::new();
        let domain_of = nodes.iter().map(|node| {
            let value = label(node, key)?;
            let next = known.len();
            Some(*known.entry(value).or_insert(next))
        });
        let domain_of: Vec<_> = domain_of.collect();
        let domains = known.len();
        let mut members = Vec::new();
        if domains < domain_of.iter().flatten().count() {
            members.resize(domains, Vec::new());
            for (node, home) in domain_of.iter().enumerate() {
                if let Some(domain) = home {
                    members[*domain].push(node);
                }
            }
        }
        Self {
            key: key.to_owned(),
            domain_of: if domains > 0 { domain_of } else { Vec::new() },
            domains,
            members,
            is_wide: false,
        }
    }
}

pub(super) fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// The cached maps of one plan, newest last.
#[derive(Default)]
pub(super) struct TopologyMaps<'a>(Vec<(&'a Pod, Vec<Ask<'a>>, Arc<TopologyMap>)>);

impl<'a> TopologyMaps<'a> {
    /// Returns the map for a pod and its rules, and the work that this took.
    pub(super) fn find(
        &mut self,
        cluster: &Cluster,
        pod: &'a Pod,
        asks: Vec<Ask<'a>>,
    ) -> (Arc<TopologyMap>, usize) {
        let counts = asks.iter().any(|(_, counted)| counted.is_some());
        let mut known = self.0.iter();
        let same = |(other, its, _): &&(&Pod, Vec<Ask<'_>>, _)| {
            *its == asks && (!counts || have_same_eligible_nodes(pod, other))
        };
        if let Some((_, _, topology_map)) = known.find(same) {
            return (topology_map.clone(), 0);
        }
        let topology_map = Arc::new(TopologyMap::of(cluster, pod, &asks));
        let work = topology_map.len() * (1 + asks.len()) / NODES_PER_CHECK;
        if self.0.len() == KEPT_MAX {
            self.0.remove(0);
        }
        self.0.push((pod, asks, topology_map.clone()));
        (topology_map, work)
    }
}

/// Whether the same nodes are eligible for both pods.
fn have_same_eligible_nodes(one: &Pod, other: &Pod) -> bool {
    let (Some(one_spec), Some(other_spec)) = (&one.spec, &other.spec) else {
        return false;
    };
    let class = |pod: &Pod| {
        pod.status
            .as_ref()
            .and_then(|status| status.qos_class.clone())
    };
    one_spec.node_selector == other_spec.node_selector
        && affinity::of(one_spec) == affinity::of(other_spec)
        && one_spec.tolerations == other_spec.tolerations
        && class(one) == class(other)
}
