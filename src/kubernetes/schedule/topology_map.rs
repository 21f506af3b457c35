//! [`TopologyMap`] maps each node to its domain in each topology, and groups the nodes that share domains. A topology
//! is a node label, such as the zone label. A domain is one value of that label, such as `zone-a`.
//!
//! A plan is one run of the scheduler over the pending pods. Nodes do not change during a plan, so the scheduler builds
//! one map for all pods that have the same requirements on nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, TopologySpreadConstraint};
use kagero_resource::cache::taints::{taints, tolerates};

use super::affinity;
use super::cluster::Cluster;
use super::numbered_nodes;

/// The maximum number of maps that a plan caches. A cluster needs few different maps, and each takes a few hundred
/// kilobytes if there are thousands of nodes.
const CACHED_MAPS_MAX: usize = 8;
/// Adding this many nodes to a map takes as long as checking whether one pod fits on one node.
const NODES_PER_CHECK: usize = 8;

/// Defines which nodes are eligible for a topology spread constraint. Only the pods on eligible nodes are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeInclusion {
    /// Whether the constraint is `DoNotSchedule` rather than `ScheduleAnyway`. A node is eligible only if it has the
    /// topology keys of all the pod's constraints that have the same `whenUnsatisfiable`.
    is_required: bool,
    /// If true, a node is eligible only if it matches the pod's node affinity.
    honors_affinity: bool,
    /// If true, a node is eligible only if the pod tolerates the node's taints.
    honors_taints: bool,
}

impl NodeInclusion {
    pub(super) fn of(constraint: &TopologySpreadConstraint) -> Self {
        Self {
            is_required: constraint.when_unsatisfiable != "ScheduleAnyway",
            honors_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honors_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }

    fn includes(self, pod: &Pod, node: &Node) -> bool {
        let is_blocking = |effect: &str| matches!(effect, "NoSchedule" | "NoExecute");
        let mut taints = taints(node).iter();
        (!self.honors_affinity || affinity::matches_node(pod, node))
            && !(self.honors_taints && taints.any(|t| is_blocking(&t.effect) && !tolerates(pod, t)))
    }
}

/// What one affinity term or topology spread constraint needs from the map: (topology key, which nodes are eligible).
/// The second element is `None` for an affinity term.
pub(super) type TopologyQuery<'a> = (&'a str, Option<NodeInclusion>);

/// One topology: the values of a label are its domains.
#[derive(Debug)]
struct Topology {
    key: String,
    /// The domain of each node; empty if no node has the label.
    domain_of: Vec<Option<usize>>,
    domain_count: usize,
    /// The nodes of each domain; empty if each node has a domain of its own.
    nodes_by_domain: Vec<Vec<usize>>,
    /// Whether this topology is wide, which means that it has few, large domains, such as zones.
    is_wide: bool,
}

/// The nodes and their domains. A node is identified by its index in `node_names`.
#[derive(Debug, Default)]
pub(super) struct TopologyMap {
    /// The nodes' names, sorted.
    node_names: Arc<[Arc<str>]>,
    topologies: Vec<Topology>,
    /// For each [`NodeInclusion`] and each node: whether the node is eligible.
    eligible_nodes: BTreeMap<NodeInclusion, Vec<bool>>,
    /// The nodes, divided into groups. The nodes of one group share their domain in each wide topology.
    node_groups: Vec<Vec<usize>>,
    /// The index of each node's group.
    group_of: Vec<usize>,
}

impl TopologyMap {
    fn of(cluster: &Cluster, pod: &Pod, queries: &[TopologyQuery<'_>]) -> Self {
        let node_names = cluster.node_names().clone();
        // Most pods have no rules about other pods. For such a pod, no node has to be read.
        let node_count = if queries.is_empty() {
            0
        } else {
            node_names.len()
        };
        let nodes = (0..node_count).filter_map(|index| cluster.node_state(index).node.as_deref());
        let nodes: Vec<&Node> = nodes.collect();
        let mut topology_map = Self {
            group_of: vec![0; node_names.len()],
            node_names,
            ..Self::default()
        };
        for (key, inclusion) in queries {
            if !topology_map
                .topologies
                .iter()
                .any(|topology| topology.key == *key)
            {
                topology_map.topologies.push(Topology::of(key, &nodes));
            }
            let Some(inclusion) = inclusion else { continue };
            let same_strictness_queries = queries
                .iter()
                .filter(|(_, other)| other.is_some_and(|o| o.is_required == inclusion.is_required));
            let keys: Vec<&str> = same_strictness_queries.map(|(key, _)| *key).collect();
            let is_eligible = |node: &&Node| {
                keys.iter().all(|key| label(node, key).is_some()) && inclusion.includes(pod, node)
            };
            topology_map
                .eligible_nodes
                .entry(*inclusion)
                .or_insert_with(|| nodes.iter().map(is_eligible).collect());
        }
        topology_map.build_groups();
        topology_map
    }

    /// Divides the nodes into groups.
    ///
    /// The scheduler prefers the node with the lowest cost. Placing a pod on a node changes the cost of all nodes in
    /// the same domain. A topology with few domains, such as zones, is called wide. The wide topologies define the
    /// groups, so their part of a node's cost is computed only once per group. The other topologies have small domains,
    /// so the nodes of the affected domain are checked again one by one.
    fn build_groups(&mut self) {
        let node_count = self.node_names.len();
        let mut group_count = 1;
        let mut order: Vec<usize> = (0..self.topologies.len()).collect();
        order.sort_by_key(|index| self.topologies[*index].domain_count);
        for index in order {
            let topology = &mut self.topologies[index];
            let domain_count = topology.domain_count;
            // This topology can split the groups into up to `group_count * domain_count` groups. It counts as wide if
            // that number does not exceed the average size of its domains, `node_count / domain_count`.
            topology.is_wide = group_count * domain_count * domain_count <= node_count;
            if topology.is_wide && domain_count > 0 {
                let mut group_ids = BTreeMap::new();
                for (group, node_domain) in self.group_of.iter_mut().zip(&topology.domain_of) {
                    let next_id = group_ids.len();
                    *group = *group_ids.entry((*group, *node_domain)).or_insert(next_id);
                }
                group_count = group_ids.len();
            }
        }
        self.node_groups = vec![Vec::new(); group_count.min(node_count)];
        for (node, group) in self.group_of.iter().enumerate() {
            self.node_groups[*group].push(node);
        }
    }

    /// A node's index.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        numbered_nodes::find(&self.node_names, name)
    }

    pub(super) fn name(&self, node: usize) -> &Arc<str> {
        &self.node_names[node]
    }

    pub(super) fn len(&self) -> usize {
        self.node_names.len()
    }

    /// The groups: nodes that share their domain in all wide topologies.
    pub(super) fn node_groups(&self) -> &[Vec<usize>] {
        &self.node_groups
    }

    pub(super) fn group_of(&self, node: usize) -> usize {
        self.group_of[node]
    }

    /// The index of the topology with this key.
    pub(super) fn topology_index(&self, key: &str) -> usize {
        let mut topologies = self.topologies.iter();
        let index = topologies.position(|topology| topology.key == key);
        index.expect("the map was built with all topology keys of this pod")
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

    /// Whether a node is eligible. If `inclusion` is `None`, all nodes are eligible.
    pub(super) fn is_eligible(&self, inclusion: Option<NodeInclusion>, node: usize) -> bool {
        inclusion.is_none_or(|inclusion| self.eligible_nodes[&inclusion][node])
    }

    /// The initial pod count of each domain of a topology: zero for each domain that has an eligible node, and `None`
    /// for the others.
    pub(super) fn zero_counts(
        &self,
        topology: usize,
        inclusion: Option<NodeInclusion>,
    ) -> Vec<Option<i64>> {
        let topology = &self.topologies[topology];
        let Some(inclusion) = inclusion else {
            return vec![Some(0); topology.domain_count];
        };
        let mut counts = vec![None; topology.domain_count];
        for (node_domain, is_eligible) in topology
            .domain_of
            .iter()
            .zip(&self.eligible_nodes[&inclusion])
        {
            if let Some(domain) = node_domain.filter(|_| *is_eligible) {
                counts[domain] = Some(0);
            }
        }
        counts
    }

    /// The given node, and all nodes that share a domain with it in a topology that is not wide. The cost of these
    /// nodes changes when a pod is placed on the given node.
    pub(super) fn affected_nodes(&self, node: usize) -> Vec<usize> {
        let narrow_topologies = self.topologies.iter().filter(|topology| !topology.is_wide);
        let shared_domains = narrow_topologies.filter_map(|topology| {
            let domain = topology.domain_of.get(node).copied().flatten()?;
            topology.nodes_by_domain.get(domain)
        });
        let mut affected_nodes: Vec<usize> =
            shared_domains.flatten().copied().chain([node]).collect();
        affected_nodes.sort_unstable();
        affected_nodes.dedup();
        affected_nodes
    }
}

impl Topology {
    fn of(key: &str, nodes: &[&Node]) -> Self {
        let mut domain_ids = BTreeMap::new();
        let domain_of = nodes.iter().map(|node| {
            let value = label(node, key)?;
            let next_id = domain_ids.len();
            Some(*domain_ids.entry(value).or_insert(next_id))
        });
        let domain_of: Vec<_> = domain_of.collect();
        let domain_count = domain_ids.len();
        let mut nodes_by_domain = Vec::new();
        if domain_count < domain_of.iter().flatten().count() {
            nodes_by_domain.resize(domain_count, Vec::new());
            for (node, node_domain) in domain_of.iter().enumerate() {
                if let Some(domain) = node_domain {
                    nodes_by_domain[*domain].push(node);
                }
            }
        }
        Self {
            key: key.to_owned(),
            domain_of: if domain_count > 0 {
                domain_of
            } else {
                Vec::new()
            },
            domain_count,
            nodes_by_domain,
            is_wide: false,
        }
    }
}

pub(super) fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// The cached maps of one plan, newest last. Each map is stored with the pod and the queries for which it was built.
#[derive(Default)]
pub(super) struct TopologyMaps<'a>(Vec<(&'a Pod, Vec<TopologyQuery<'a>>, Arc<TopologyMap>)>);

impl<'a> TopologyMaps<'a> {
    /// Returns the map for a pod and its rules. Also returns the work of building the map, which is 0 if the map was
    /// cached. The unit of work is one check of whether a pod fits on a node.
    pub(super) fn get_or_build(
        &mut self,
        cluster: &Cluster,
        pod: &'a Pod,
        queries: Vec<TopologyQuery<'a>>,
    ) -> (Arc<TopologyMap>, usize) {
        let has_spread = queries.iter().any(|(_, inclusion)| inclusion.is_some());
        let mut cached = self.0.iter();
        let is_reusable = |(other, other_queries, _): &&(&Pod, Vec<TopologyQuery<'_>>, _)| {
            *other_queries == queries && (!has_spread || have_same_eligible_nodes(pod, other))
        };
        if let Some((_, _, topology_map)) = cached.find(is_reusable) {
            return (topology_map.clone(), 0);
        }
        let topology_map = Arc::new(TopologyMap::of(cluster, pod, &queries));
        let work = topology_map.len() * (1 + queries.len()) / NODES_PER_CHECK;
        if self.0.len() == CACHED_MAPS_MAX {
            self.0.remove(0);
        }
        self.0.push((pod, queries, topology_map.clone()));
        (topology_map, work)
    }
}

/// Whether the same nodes are eligible for both pods.
fn have_same_eligible_nodes(one: &Pod, other: &Pod) -> bool {
    let (Some(one_spec), Some(other_spec)) = (&one.spec, &other.spec) else {
        return false;
    };
    // The QoS class matters, because a pod that is not `BestEffort` always tolerates the taint for memory pressure.
    let qos_class = |pod: &Pod| {
        pod.status
            .as_ref()
            .and_then(|status| status.qos_class.clone())
    };
    one_spec.node_selector == other_spec.node_selector
        && affinity::node_affinity(one_spec) == affinity::node_affinity(other_spec)
        && one_spec.tolerations == other_spec.tolerations
        && qos_class(one) == qos_class(other)
}
