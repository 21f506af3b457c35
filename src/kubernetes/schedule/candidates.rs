//! [`Candidates`] finds the best node for each pod of a class. A class is a set of pods with the same requirements.
//!
//! A node is feasible if it can run the pod. Nodes are checked only when more feasible nodes are needed. The nodes are
//! divided into groups, for example by zone (see `topology_map.rs`). Each group has a heap of the feasible nodes found
//! so far, with the best node on top. So placing a pod takes one step per group, not one step per node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use rand::RngCore;

use super::affinity;
use super::cluster::Cluster;
use super::filters::{PodInfo, may_fit};
use super::neighbours::{Neighbours, RuleScope};
use super::reason::Reason;
use super::scores::{Cost, add_neighbour_cost, cost};
use super::work::check_cost;

/// A node that can run the class's next pod. [`Candidates::pop`] checks the pod's affinity and topology spread rules
/// again, because each placed pod can change the result of these rules.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The cost of placing the pod on this node; lower is better. It excludes the cost that the whole group shares.
    cost: Cost,
    /// A random number that decides between nodes of equal cost.
    tiebreak: u32,
    /// The index of the node.
    node: usize,
    /// Each check of a node gets a new sequence number. Only the candidate from a node's latest check is valid.
    sequence: u32,
}

/// The inputs of a search, and a counter for the work that the search does.
pub(super) struct Search<'a, 'b> {
    pub(super) pod_info: PodInfo<'a>,
    pub(super) cluster: &'a Cluster,
    pub(super) entropy: &'b mut dyn RngCore,
    /// How many nodes were checked for this batch of pods. For a complex pod, one check counts as several.
    pub(super) checks: &'b mut usize,
}

/// The nodes of one group.
#[derive(Default)]
struct NodeGroup {
    /// The feasible nodes found so far. The node with the lowest cost is on top.
    heap: BinaryHeap<Reverse<Candidate>>,
    /// The number of nodes in this group that were checked.
    checked_count: usize,
}

/// The feasible nodes for the pods of one class.
pub(super) struct Candidates {
    groups: Vec<NodeGroup>,
    /// Nodes that are set aside ("parked") because they have too many pods for a topology spread constraint. The key is
    /// (index of the constraint, pod count). The nodes become feasible when the constraint's emptiest domain has that
    /// many pods.
    parked: BTreeMap<(usize, i64), Vec<Candidate>>,
    /// The sequence number of each node's latest candidate.
    sequence_by_node: Vec<u32>,
    /// The sequence number of the most recent check of any node.
    last_sequence: u32,
    /// The position in each group at which the search starts.
    start_position: usize,
    /// How many feasible nodes to find in a group before pausing the search there.
    batch_size: usize,
    /// The amount that one node check adds to `Search::checks`.
    check_cost: usize,
}

impl Candidates {
    /// Starts a search that compares about `nodes_min` nodes. If the cluster has no more nodes than that, the search
    /// compares all nodes. In each group, the search starts at `start_position`.
    pub(super) fn new(
        search: &mut Search<'_, '_>,
        nodes_min: usize,
        start_position: usize,
    ) -> Self {
        let topology_map = search.pod_info.neighbours.topology_map().clone();
        let group_count = topology_map.node_groups().len();
        let is_small_cluster = topology_map.len() <= nodes_min;
        let mut candidates = Self {
            groups: Vec::new(),
            parked: BTreeMap::new(),
            sequence_by_node: vec![0; topology_map.len()],
            last_sequence: 0,
            start_position,
            check_cost: check_cost(search.pod_info.pod),
            batch_size: if is_small_cluster {
                usize::MAX
            } else {
                nodes_min.div_ceil(group_count)
            },
        };
        // If the pod's affinity lists nodes by name, only those nodes are checked. All others count as already checked.
        let required_names = affinity::required_node_names(search.pod_info.pod);
        candidates
            .groups
            .extend(topology_map.node_groups().iter().map(|nodes| NodeGroup {
                checked_count: if required_names.is_some() {
                    nodes.len()
                } else {
                    0
                },
                ..NodeGroup::default()
            }));
        if let Some(required_names) = required_names {
            for node in required_names
                .into_iter()
                .filter_map(|name| topology_map.find(name))
            {
                candidates.check_node(node, search);
            }
        } else if !is_small_cluster && search.pod_info.neighbours.has_node_rules() {
            let preferred_nodes =
                (0..topology_map.len()).filter(|node| search.pod_info.neighbours.attracts(*node));
            for node in preferred_nodes.take(nodes_min) {
                candidates.check_node(node, search);
            }
        }
        candidates
    }

    /// The position at which the next search should start, so that all nodes are considered equally often.
    pub(super) fn next_start_position(&self) -> usize {
        let checked_count = self.groups.iter().map(|group| group.checked_count).max();
        self.start_position + checked_count.unwrap_or(0)
    }

    /// Removes and returns the best node for the next pod.
    pub(super) fn pop(&mut self, search: &mut Search<'_, '_>) -> Option<Arc<str>> {
        let neighbours = search.pod_info.neighbours;
        self.unpark(neighbours);
        // The best group so far, as (cost of its best node, tiebreak, index of the group).
        let mut best: Option<(Cost, u32, usize)> = None;
        for (group, nodes) in neighbours.topology_map().node_groups().iter().enumerate() {
            if neighbours
                .rejection_in_scope(RuleScope::Group, nodes[0])
                .is_some()
            {
                continue;
            }
            let Some(top) = self.best_of_group(group, search) else {
                continue;
            };
            let group_cost = neighbours.cost(RuleScope::Group, nodes[0]);
            let ranking = (
                add_neighbour_cost(top.cost, group_cost),
                top.tiebreak,
                group,
            );
            best = best.into_iter().chain([ranking]).min();
        }
        let (_, _, best_group) = best?;
        let Reverse(candidate) = self.groups[best_group].heap.pop()?;
        Some(neighbours.topology_map().name(candidate.node).clone())
    }

    /// Called after a pod was placed on `node`. Checks that node again, and all other nodes whose cost has changed.
    pub(super) fn on_placed(&mut self, node: &str, search: &mut Search<'_, '_>) {
        let topology_map = search.pod_info.neighbours.topology_map().clone();
        for node in topology_map
            .find(node)
            .into_iter()
            .flat_map(|node| topology_map.affected_nodes(node))
        {
            self.check_node(node, search);
        }
    }

    /// The best feasible node of a group.
    fn best_of_group(&mut self, group: usize, search: &mut Search<'_, '_>) -> Option<&Candidate> {
        let neighbours = search.pod_info.neighbours;
        if self.groups[group].checked_count == 0 {
            // The group was never searched. Search it even if `on_placed` has already added a candidate to its heap.
            self.check_more_nodes(group, search);
        }
        loop {
            while let Some(Reverse(top)) = self.groups[group].heap.peek() {
                let is_stale = top.sequence != self.sequence_by_node[top.node];
                let rejection = neighbours.rejection_in_scope(RuleScope::Node, top.node);
                if !is_stale && rejection.is_none() {
                    break;
                }
                let Some(Reverse(top)) = self.groups[group].heap.pop() else {
                    break;
                };
                if let Some(condition) = neighbours.unpark_condition(top.node).filter(|_| !is_stale)
                {
                    self.parked.entry(condition).or_default().push(top);
                }
            }
            if !self.groups[group].heap.is_empty() {
                return self.groups[group].heap.peek().map(|Reverse(top)| top);
            }
            if !self.check_more_nodes(group, search) {
                return None;
            }
        }
    }

    /// Checks more nodes of a group. Returns whether any of them is feasible.
    fn check_more_nodes(&mut self, group: usize, search: &mut Search<'_, '_>) -> bool {
        let topology_map = search.pod_info.neighbours.topology_map().clone();
        let nodes = &topology_map.node_groups()[group];
        let mut feasible_count = 0;
        while feasible_count < self.batch_size && self.groups[group].checked_count < nodes.len() {
            let position = (self.start_position + self.groups[group].checked_count) % nodes.len();
            self.groups[group].checked_count += 1;
            feasible_count += usize::from(self.check_node(nodes[position], search));
        }
        feasible_count > 0
    }

    /// Adds a node to its group's heap if the node can run the next pod, either now or after other pods are placed.
    /// Returns whether the node was added.
    fn check_node(&mut self, node: usize, search: &mut Search<'_, '_>) -> bool {
        let neighbours = search.pod_info.neighbours;
        *search.checks += self.check_cost;
        self.last_sequence += 1;
        self.sequence_by_node[node] = self.last_sequence;
        // A node that topology spread rejects may become feasible when more pods are placed. Other rejections are
        // final.
        let rejection = neighbours.rejection_in_scope(RuleScope::Node, node);
        if rejection.is_some_and(|reason| reason != Reason::Spread) {
            return false;
        }
        let state = search.cluster.node_state(node);
        let fits = may_fit(search.pod_info, state);
        if fits {
            let candidate = Candidate {
                cost: add_neighbour_cost(
                    cost(search.pod_info, state),
                    neighbours.cost(RuleScope::Node, node),
                ),
                tiebreak: search.entropy.next_u32(),
                node,
                sequence: self.last_sequence,
            };
            let group = neighbours.topology_map().group_of(node);
            self.groups[group].heap.push(Reverse(candidate));
        }
        fits
    }

    /// Moves parked nodes back to their heaps if the emptiest domain now has enough pods.
    fn unpark(&mut self, neighbours: &Neighbours<'_>) {
        if self.parked.is_empty() {
            return;
        }
        for (rule, min_count) in neighbours.min_counts() {
            while let Some((&condition, _)) = self
                .parked
                .range((rule, i64::MIN)..=(rule, min_count))
                .next()
            {
                for candidate in self.parked.remove(&condition).into_iter().flatten() {
                    let group = neighbours.topology_map().group_of(candidate.node);
                    self.groups[group].heap.push(Reverse(candidate));
                }
            }
        }
    }
}
