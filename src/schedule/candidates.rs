//! [`Candidates`] finds the best node for each pod of a class.
//!
//! Nodes are checked lazily. They are divided into groups (see `topology_map.rs`), and each group has a heap of the
//! feasible nodes found so far, with the best on top. So placing a pod takes one step per group, not one per node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use rand::RngCore;

use super::affinity;
use super::cluster::Cluster;
use super::filters::{Wanted, may_fit};
use super::neighbours::{Neighbours, Part};
use super::reason::Reason;
use super::scores::{Cost, add_place, cost};
use super::work::weight;

/// A node that passes the filters for the class's next pod. Rules that depend on earlier placements are checked later.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The node's own cost, without the cost of its group.
    cost: Cost,
    tie: u32,
    node: usize,
    /// A sequence number. Only the latest candidate of a node is valid.
    number: u32,
}

/// The inputs of a search, and the counter of its work.
pub(super) struct Search<'a, 'b> {
    pub(super) wanted: Wanted<'a>,
    pub(super) cluster: &'a Cluster,
    pub(super) entropy: &'b mut dyn RngCore,
    /// How many nodes were checked in this plan. A check for a complex pod counts as several.
    pub(super) looks: &'b mut usize,
}

/// The nodes of one group.
#[derive(Default)]
struct Group {
    best: BinaryHeap<Reverse<Candidate>>,
    /// The number of nodes in this group that were checked.
    seen: usize,
}

/// The feasible nodes for the pods of one class.
pub(super) struct Candidates {
    groups: Vec<Group>,
    /// Nodes that have too many pods for a topology spread constraint. The key is the constraint's index, and the
    /// number of pods that its emptiest domain must reach before these nodes become feasible.
    parked: BTreeMap<(usize, i64), Vec<Candidate>>,
    /// The sequence number of each node's latest candidate.
    latest: Vec<u32>,
    count: u32,
    /// The position in each group at which the search starts.
    first: usize,
    /// How many feasible nodes to find in a group before pausing the search there.
    at_a_time: usize,
    /// The cost of one check.
    weight: usize,
}

impl Candidates {
    /// Starts a search that compares `enough` nodes, or all nodes if there are not many more. In each group it starts
    /// at the position `first`.
    pub(super) fn new(search: &mut Search<'_, '_>, enough: usize, first: usize) -> Self {
        let topology_map = search.wanted.neighbours.topology_map().clone();
        let groups = topology_map.groups().len();
        let is_small = topology_map.len() <= enough;
        let mut candidates = Self {
            groups: Vec::new(),
            parked: BTreeMap::new(),
            latest: vec![0; topology_map.len()],
            count: 0,
            first,
            weight: weight(search.wanted.pod),
            at_a_time: if is_small {
                usize::MAX
            } else {
                enough.div_ceil(groups)
            },
        };
        let named = affinity::named(search.wanted.pod);
        candidates
            .groups
            .extend(topology_map.groups().iter().map(|nodes| Group {
                seen: if named.is_some() { nodes.len() } else { 0 },
                ..Group::default()
            }));
        if let Some(named) = named {
            for node in named.into_iter().filter_map(|name| topology_map.find(name)) {
                candidates.check(node, search);
            }
        } else if !is_small {
            let drawn =
                (0..topology_map.len()).filter(|node| search.wanted.neighbours.attracts(*node));
            for node in drawn.take(enough) {
                candidates.check(node, search);
            }
        }
        candidates
    }

    /// The position at which the next search should start, so that all nodes are considered equally often.
    pub(super) fn next_first(&self) -> usize {
        let seen = self.groups.iter().map(|group| group.seen).max();
        self.first + seen.unwrap_or(0)
    }

    /// Removes and returns the best node for the next pod.
    pub(super) fn pop(&mut self, search: &mut Search<'_, '_>) -> Option<Arc<str>> {
        let neighbours = search.wanted.neighbours;
        self.release(neighbours);
        let mut best: Option<(Cost, u32, usize)> = None;
        for (group, nodes) in neighbours.topology_map().groups().iter().enumerate() {
            if neighbours.refuse_for(Part::OfGroup, nodes[0]).is_some() {
                continue;
            }
            let Some(first) = self.best_of_group(group, search) else {
                continue;
            };
            let place = neighbours.cost(Part::OfGroup, nodes[0]);
            let found = (add_place(first.cost, place), first.tie, group);
            best = best.into_iter().chain([found]).min();
        }
        let Reverse(best) = self.groups[best?.2].best.pop()?;
        Some(neighbours.topology_map().name(best.node).clone())
    }

    /// Checks this node again after a pod was placed on it, and also the other nodes whose cost has changed.
    pub(super) fn on_placed(&mut self, node: &str, search: &mut Search<'_, '_>) {
        let topology_map = search.wanted.neighbours.topology_map().clone();
        for node in topology_map
            .find(node)
            .into_iter()
            .flat_map(|node| topology_map.affected_nodes(node))
        {
            self.check(node, search);
        }
    }

    /// The best feasible node of a group.
    fn best_of_group(&mut self, group: usize, search: &mut Search<'_, '_>) -> Option<&Candidate> {
        let neighbours = search.wanted.neighbours;
        if self.groups[group].seen == 0 {
            // The group may have a candidate already, because a pod was placed near that node.
            self.check_more(group, search);
        }
        loop {
            while let Some(Reverse(first)) = self.groups[group].best.peek() {
                let is_old = first.number != self.latest[first.node];
                let refused = neighbours.refuse_for(Part::OfNode, first.node);
                if !is_old && refused.is_none() {
                    break;
                }
                let Some(Reverse(first)) = self.groups[group].best.pop() else {
                    break;
                };
                if let Some(wait) = neighbours.waits_for(first.node).filter(|_| !is_old) {
                    self.parked.entry(wait).or_default().push(first);
                }
            }
            if !self.groups[group].best.is_empty() {
                return self.groups[group].best.peek().map(|Reverse(first)| first);
            }
            if !self.check_more(group, search) {
                return None;
            }
        }
    }

    /// Checks more nodes of a group. Returns whether any of them is feasible.
    fn check_more(&mut self, group: usize, search: &mut Search<'_, '_>) -> bool {
        let topology_map = search.wanted.neighbours.topology_map().clone();
        let nodes = &topology_map.groups()[group];
        let mut found = 0;
        while found < self.at_a_time && self.groups[group].seen < nodes.len() {
            let at = (self.first + self.groups[group].seen) % nodes.len();
            self.groups[group].seen += 1;
            found += usize::from(self.check(nodes[at], search));
        }
        found > 0
    }

    /// Adds a node if it can run the next pod now or after other placements. Returns whether it was added.
    fn check(&mut self, node: usize, search: &mut Search<'_, '_>) -> bool {
        let neighbours = search.wanted.neighbours;
        *search.looks += self.weight;
        self.count += 1;
        self.latest[node] = self.count;
        // Only a refusal by topology spread can end after later placements.
        let refused = neighbours.refuse_for(Part::OfNode, node);
        if refused.is_some_and(|reason| reason != Reason::Spread) {
            return false;
        }
        let state = search.cluster.state(node);
        let fits = may_fit(search.wanted, state);
        if fits {
            let candidate = Candidate {
                cost: add_place(
                    cost(search.wanted, state),
                    neighbours.cost(Part::OfNode, node),
                ),
                tie: search.entropy.next_u32(),
                node,
                number: self.count,
            };
            let group = neighbours.topology_map().group_of(node);
            self.groups[group].best.push(Reverse(candidate));
        }
        fits
    }

    /// Returns parked nodes to their heaps if they are feasible now, because the emptiest domains have more pods.
    fn release(&mut self, neighbours: &Neighbours<'_>) {
        if self.parked.is_empty() {
            return;
        }
        for (rule, least) in neighbours.least() {
            while let Some((&wait, _)) = self.parked.range((rule, i64::MIN)..=(rule, least)).next()
            {
                for candidate in self.parked.remove(&wait).into_iter().flatten() {
                    let group = neighbours.topology_map().group_of(candidate.node);
                    self.groups[group].best.push(Reverse(candidate));
                }
            }
        }
    }
}
