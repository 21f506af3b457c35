//! Chooses a node for each pod of a class.
//!
//! `candidates.rs` finds the best node for each pod. This file records the placements, and preempts other pods if no
//! node has enough capacity.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use rand::RngCore;

use super::candidates::{Candidates, Search};
use super::classes::Class;
use super::cluster::Cluster;
use super::demand::Demand;
use super::filters::{Wanted, refusals};
use super::neighbours::Neighbours;
use super::outcome::{Binding, Plan};
use super::preemption::{Budgets, Preemptor};
use super::reason::Reason;
use super::storage::Needs;
use super::topology_map::TopologyMaps;
use crate::resource::{Cache, ObjectKey};

/// The maximum number of reasons in the message about an unschedulable pod; the most frequent come first. Without a
/// limit, each node could add its own reason.
const REASONS_MAX: usize = 10;
/// The minimum number of feasible nodes to compare, if there are that many. Smaller clusters are always searched fully.
pub(super) const NODES_COMPARED_MIN: usize = 300;
/// The maximum number of preemptions in one plan. Each takes as long as placing a few hundred pods normally.
const PREEMPTIONS_MAX: usize = 10;

/// The search state that all classes of one plan share.
pub(super) struct Effort<'a> {
    pub(super) budgets: Budgets,
    /// How many times a node was checked so far. A check for a complex pod counts as several.
    pub(super) looks: usize,
    pub(super) topology_maps: TopologyMaps<'a>,
    /// The minimum number of feasible nodes to compare.
    compared_min: usize,
    /// The position at which the next class starts its search, so that all nodes are considered equally often.
    first: usize,
}

impl Effort<'_> {
    pub(super) fn new(compared_min: usize, entropy: &mut dyn RngCore) -> Self {
        Self {
            budgets: Budgets::default(),
            looks: 0,
            topology_maps: TopologyMaps::default(),
            compared_min,
            first: entropy.next_u32() as usize,
        }
    }

    /// The number of feasible nodes to compare for this many pods. As in Kubernetes, a large cluster is not searched
    /// fully, because the best of a few hundred nodes is almost as good. If these nodes run out, the search continues.
    pub(super) fn enough_nodes(&self, pods: usize) -> usize {
        self.compared_min.saturating_add(2 * pods)
    }
}

/// Places the pods of a class, or records why they fit on no node.
pub(super) fn place<'a>(
    cluster: &mut Cluster,
    storage: &'a Cache,
    class: &'a Class<'a>,
    effort: &mut Effort<'a>,
    entropy: &mut dyn RngCore,
    plan: &mut Plan,
) {
    let keys = || class.pods.iter().map(|(key, _)| key.clone());
    let demand = match &class.demand {
        Ok(demand) => demand,
        Err(error) => {
            let refused = keys().map(|key| (key, error.to_string()));
            return plan.unschedulable.extend(refused);
        }
    };
    let (key, pod) = class.pods[0];
    let is_used = |claim: &ObjectKey| cluster.uses(claim, key);
    let needs = match Needs::of(storage, is_used, key, pod) {
        Ok(needs) => needs,
        Err(why) => {
            let nodes = cluster.nodes.len();
            let why = format!("0/{nodes} nodes are available: {why}.");
            let refused = keys().map(|key| (key, why.clone()));
            return plan.unschedulable.extend(refused);
        }
    };
    if needs
        .open()
        .any(|claim| plan.selections.contains_key(claim))
    {
        return plan.awaiting_volumes.extend(keys());
    }
    let traits = &class.traits[0];
    let (neighbours, work) =
        Neighbours::of(cluster, storage, pod, traits, &mut effort.topology_maps);
    effort.looks += work;
    let placing = Placing {
        class,
        demand,
        needs: &needs,
        neighbours,
        storage,
    };
    placing.place(cluster, effort, entropy, plan);
}

/// A class that is being placed.
struct Placing<'a> {
    class: &'a Class<'a>,
    demand: &'a Arc<Demand>,
    needs: &'a Needs<'a>,
    neighbours: Neighbours<'a>,
    storage: &'a Cache,
}

impl Placing<'_> {
    /// Places one pod after the other.
    fn place(
        mut self,
        cluster: &mut Cluster,
        effort: &mut Effort<'_>,
        entropy: &mut dyn RngCore,
        plan: &mut Plan,
    ) {
        let count = self.class.pods.len();
        let mut candidates = None;
        for at in 0..count {
            let enough = effort.enough_nodes(count - at);
            let mut search = Search {
                wanted: self.wanted(),
                cluster,
                entropy,
                looks: &mut effort.looks,
            };
            let known = candidates
                .get_or_insert_with(|| Candidates::new(&mut search, enough, effort.first));
            let best = known.pop(&mut search);
            effort.first = known.next_first();
            if let Some(best) = best {
                if !self.put(at, &best, cluster, plan) {
                    return;
                }
                let mut search = Search {
                    wanted: self.wanted(),
                    cluster,
                    entropy,
                    looks: &mut effort.looks,
                };
                known.on_placed(&best, &mut search);
            } else {
                if !self.try_preemption(at, cluster, &mut effort.budgets, entropy, plan) {
                    return;
                }
                // All nodes have to be checked again.
                candidates = None;
            }
        }
    }

    fn wanted(&self) -> Wanted<'_> {
        let pod = &self.class.pods[0].1;
        Wanted::of(pod, self.demand, self.needs, &self.neighbours)
    }

    /// The keys of the class's pods after this one.
    fn after(&self, at: usize) -> impl Iterator<Item = ObjectKey> {
        self.class.pods[at + 1..].iter().map(|(key, _)| key.clone())
    }

    /// Counts a pod on a node, so that the following placements take it into account.
    fn count(&mut self, at: usize, node: &str, cluster: &mut Cluster) {
        let (key, traits) = (self.class.pods[at].0.clone(), self.class.traits[at].clone());
        cluster.place(key, node, self.demand.clone(), traits);
        self.neighbours.on_placed(node);
    }

    /// Gives a pod its node. Returns whether the next pod can be placed at once.
    fn put(&mut self, at: usize, best: &str, cluster: &mut Cluster, plan: &mut Plan) -> bool {
        let key = &self.class.pods[at].0;
        self.count(at, best, cluster);
        if self.needs.open().next().is_some() {
            let open = self.needs.without_node().cloned();
            plan.selections
                .extend(open.map(|claim| (claim, best.to_owned())));
            plan.awaiting_volumes.push(key.clone());
            // They use the same claims.
            plan.awaiting_volumes.extend(self.after(at));
            return false;
        }
        plan.bindings.push(Binding {
            pod: key.clone(),
            node: best.to_owned(),
        });
        if self.needs.alone {
            // The next plan sees that the claim is in use.
            plan.postponed.extend(self.after(at));
            return false;
        }
        true
    }

    /// Handles a pod that fits on no node: records the reason, and looks for lower-priority pods to preempt. Returns
    /// whether the following pods can be placed.
    fn try_preemption(
        &mut self,
        at: usize,
        cluster: &mut Cluster,
        budgets: &mut Budgets,
        entropy: &mut dyn RngCore,
        plan: &mut Plan,
    ) -> bool {
        let (key, pod) = self.class.pods[at];
        let why = explain(self.wanted(), cluster);
        let preemptor = Preemptor {
            key,
            pod,
            demand: self.demand,
            needs: self.needs,
            neighbours: &mut self.neighbours,
        };
        let found = preemptor.search(cluster, self.storage, budgets, entropy);
        let Some(preemption) = found else {
            let keys = self.class.pods[at..].iter().map(|(key, _)| key.clone());
            plan.unschedulable
                .extend(keys.map(|key| (key, why.clone())));
            return false;
        };
        let node = &preemption.node;
        let why = format!("{why} Less important pods leave node {node} for it.");
        plan.unschedulable.push((key.clone(), why));
        for victim in &preemption.victims {
            let node = cluster.nodes.get(preemption.node.as_str());
            let node = node.and_then(|state| state.node.clone());
            let left = cluster.placed_on(victim, &preemption.node);
            if let Some((node, (_, traits))) = node.zip(left) {
                self.neighbours.on_change(&traits, &node, -1);
            }
            cluster.forget(victim);
        }
        self.count(at, &preemption.node, cluster);
        plan.preemptions.push(preemption);
        let is_enough = plan.preemptions.len() >= PREEMPTIONS_MAX;
        if is_enough {
            plan.postponed.extend(self.after(at));
        }
        !is_enough
    }
}

/// `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {a: b}.`
fn explain(wanted: Wanted<'_>, cluster: &Cluster) -> String {
    let refused = cluster.nodes.values();
    let refused: Vec<_> = refused.filter_map(|s| refusals(wanted, s)).collect();
    if refused.is_empty() {
        return "no nodes available to schedule pods".into();
    }
    let mut counts = BTreeMap::<&Reason, usize>::new();
    for reason in refused.iter().flatten() {
        *counts.entry(reason).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, nodes)| Reverse(*nodes));
    let others = counts.split_off(counts.len().min(REASONS_MAX));
    let mut reasons: Vec<_> = counts.iter().map(|(r, n)| format!("{n} {r}")).collect();
    reasons.sort();
    if !others.is_empty() {
        reasons.push(format!("and {} other reasons", others.len()));
    }
    let mut text = format!("0/{} nodes are available:", refused.len());
    for (position, reason) in reasons.iter().enumerate() {
        let separator = if position == 0 { "" } else { "," };
        write!(text, "{separator} {reason}").expect("writing into a String cannot fail");
    }
    text + "."
}
