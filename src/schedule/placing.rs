//! Chooses a node for each pod of a class. A class is a set of pods with the same requirements (see `classes.rs`).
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
use super::filters::{PodInfo, rejections};
use super::neighbours::Neighbours;
use super::outcome::{Binding, Plan};
use super::preemption::{Budgets, Preemptor};
use super::reason::Reason;
use super::storage::VolumeNeeds;
use super::topology_map::TopologyMaps;
use crate::resource::limits::{CAUSE_BYTES_MAX, without_middle};
use crate::resource::{Cache, ObjectKey};

/// The maximum number of reasons in the message about an unschedulable pod. The most frequent reasons are kept. Without
/// a limit, each node could add its own reason.
const REASONS_MAX: usize = 10;
/// The minimum number of feasible nodes to compare. In a cluster with fewer nodes, all nodes are compared.
pub(super) const NODES_COMPARED_MIN: usize = 300;
/// The maximum number of preemptions in one plan. One preemption takes as long as a few hundred normal placements.
const PREEMPTIONS_MAX: usize = 10;

/// The search state that all classes of one plan share.
pub(super) struct SearchState<'a> {
    pub(super) budgets: Budgets,
    /// How many times a node was checked so far. A check for a complex pod counts as several.
    pub(super) checks: usize,
    pub(super) topology_maps: TopologyMaps<'a>,
    /// The minimum number of feasible nodes to compare.
    compared_min: usize,
    /// The position at which the next class starts its search, so that all nodes are considered equally often.
    offset: usize,
}

impl SearchState<'_> {
    pub(super) fn new(compared_min: usize, entropy: &mut dyn RngCore) -> Self {
        Self {
            budgets: Budgets::default(),
            checks: 0,
            topology_maps: TopologyMaps::default(),
            compared_min,
            offset: entropy.next_u32() as usize,
        }
    }

    /// The number of feasible nodes to compare when placing `pods` pods. As in Kubernetes, a large cluster is not
    /// searched fully, because the best of a few hundred nodes is almost as good as the best of all nodes. If the
    /// compared nodes become full, the search continues with more nodes.
    pub(super) fn nodes_to_compare(&self, pods: usize) -> usize {
        self.compared_min.saturating_add(2 * pods)
    }
}

/// Places the pods of a class, or records why they fit on no node.
pub(super) fn place<'a>(
    cluster: &mut Cluster,
    storage: &'a Cache,
    class: &'a Class<'a>,
    search_state: &mut SearchState<'a>,
    entropy: &mut dyn RngCore,
    plan: &mut Plan,
) {
    let keys = || class.pods.iter().map(|(key, _)| key.clone());
    let demand = match &class.demand {
        Ok(demand) => demand,
        Err(error) => {
            let failures = keys().map(|key| (key, error.to_string()));
            return plan.unschedulable.extend(failures);
        }
    };
    let (key, pod) = class.pods[0];
    let is_used = |claim: &ObjectKey| cluster.is_claim_used(claim, key);
    let needs = match VolumeNeeds::of(storage, is_used, key, pod) {
        Ok(needs) => needs,
        Err(why) => {
            let nodes = cluster.nodes.len();
            // A client can write a long message into a claim's status, and each waiting pod gets a copy.
            let why = without_middle(why, CAUSE_BYTES_MAX);
            let why = format!("0/{nodes} nodes are available: {why}.");
            let failures = keys().map(|key| (key, why.clone()));
            return plan.unschedulable.extend(failures);
        }
    };
    if needs
        .unbound_claims()
        .any(|claim| plan.selections.contains_key(claim))
    {
        return plan.awaiting_volumes.extend(keys());
    }
    let traits = &class.traits[0];
    let (neighbours, work) = Neighbours::of(
        cluster,
        storage,
        pod,
        traits,
        &mut search_state.topology_maps,
    );
    search_state.checks += work;
    let placing = Placing {
        class,
        demand,
        needs: &needs,
        neighbours,
        storage,
    };
    placing.place(cluster, search_state, entropy, plan);
}

/// A class that is being placed.
struct Placing<'a> {
    class: &'a Class<'a>,
    demand: &'a Arc<Demand>,
    needs: &'a VolumeNeeds<'a>,
    neighbours: Neighbours<'a>,
    storage: &'a Cache,
}

impl Placing<'_> {
    /// Places one pod after the other.
    fn place(
        mut self,
        cluster: &mut Cluster,
        search_state: &mut SearchState<'_>,
        entropy: &mut dyn RngCore,
        plan: &mut Plan,
    ) {
        let count = self.class.pods.len();
        let mut candidates = None;
        for index in 0..count {
            let nodes_min = search_state.nodes_to_compare(count - index);
            let mut search = Search {
                pod_info: self.pod_info(),
                cluster,
                entropy,
                checks: &mut search_state.checks,
            };
            let feasible = candidates.get_or_insert_with(|| {
                Candidates::new(&mut search, nodes_min, search_state.offset)
            });
            let best = feasible.pop(&mut search);
            search_state.offset = feasible.next_offset();
            if let Some(best) = best {
                if !self.assign_node(index, &best, cluster, plan) {
                    return;
                }
                let mut search = Search {
                    pod_info: self.pod_info(),
                    cluster,
                    entropy,
                    checks: &mut search_state.checks,
                };
                feasible.on_placed(&best, &mut search);
            } else {
                if !self.try_preemption(index, cluster, &mut search_state.budgets, entropy, plan) {
                    return;
                }
                // All nodes have to be checked again.
                candidates = None;
            }
        }
    }

    fn pod_info(&self) -> PodInfo<'_> {
        let pod = &self.class.pods[0].1;
        PodInfo::of(pod, self.demand, self.needs, &self.neighbours)
    }

    /// The keys of the class's pods that come after the pod at `index`.
    fn keys_after(&self, index: usize) -> impl Iterator<Item = ObjectKey> {
        self.class.pods[index + 1..]
            .iter()
            .map(|(key, _)| key.clone())
    }

    /// Counts a pod on a node, so that the following placements take the pod into account.
    fn count_on_node(&mut self, index: usize, node: &str, cluster: &mut Cluster) {
        let (key, traits) = (
            self.class.pods[index].0.clone(),
            self.class.traits[index].clone(),
        );
        cluster.place(key, node, self.demand.clone(), traits);
        self.neighbours.on_placed(node);
    }

    /// Assigns the node `best` to the pod at `index`. Returns whether this plan can also place the class's next pod.
    fn assign_node(
        &mut self,
        index: usize,
        best: &str,
        cluster: &mut Cluster,
        plan: &mut Plan,
    ) -> bool {
        let key = &self.class.pods[index].0;
        self.count_on_node(index, best, cluster);
        if self.needs.unbound_claims().next().is_some() {
            let claims = self.needs.claims_without_node().cloned();
            plan.selections
                .extend(claims.map(|claim| (claim, best.to_owned())));
            plan.awaiting_volumes.push(key.clone());
            // The remaining pods of the class use the same claims.
            plan.awaiting_volumes.extend(self.keys_after(index));
            return false;
        }
        plan.bindings.push(Binding {
            pod: key.clone(),
            node: best.to_owned(),
        });
        if self.needs.is_exclusive {
            // Only one pod may use the claim. The next plan will see that the claim is in use, and reject the other
            // pods.
            plan.postponed.extend(self.keys_after(index));
            return false;
        }
        true
    }

    /// Handles a pod that fits on no node: records the reason, and looks for lower-priority pods to preempt. Returns
    /// whether the following pods can be placed.
    fn try_preemption(
        &mut self,
        index: usize,
        cluster: &mut Cluster,
        budgets: &mut Budgets,
        entropy: &mut dyn RngCore,
        plan: &mut Plan,
    ) -> bool {
        let (key, pod) = self.class.pods[index];
        let why = explain(self.pod_info(), cluster);
        let preemptor = Preemptor {
            key,
            pod,
            demand: self.demand,
            needs: self.needs,
            neighbours: &mut self.neighbours,
        };
        let found = preemptor.search(cluster, self.storage, budgets, entropy);
        let Some(preemption) = found else {
            let keys = self.class.pods[index..].iter().map(|(key, _)| key.clone());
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
            let placement = cluster.placed_on(victim, &preemption.node);
            if let Some((node, (_, traits))) = node.zip(placement) {
                self.neighbours.on_change(&traits, &node, -1);
            }
            cluster.forget(victim);
        }
        self.count_on_node(index, &preemption.node, cluster);
        plan.preemptions.push(preemption);
        let is_at_limit = plan.preemptions.len() >= PREEMPTIONS_MAX;
        if is_at_limit {
            plan.postponed.extend(self.keys_after(index));
        }
        !is_at_limit
    }
}

/// Builds the message for a pod that fits on no node. For example:
/// `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {a: b}.`
fn explain(pod_info: PodInfo<'_>, cluster: &Cluster) -> String {
    let node_reasons = cluster.nodes.values();
    let node_reasons: Vec<_> = node_reasons
        .filter_map(|s| rejections(pod_info, s))
        .collect();
    if node_reasons.is_empty() {
        return "no nodes available to schedule pods".into();
    }
    let mut counts = BTreeMap::<&Reason, usize>::new();
    for reason in node_reasons.iter().flatten() {
        *counts.entry(reason).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, nodes)| Reverse(*nodes));
    let omitted = counts.split_off(counts.len().min(REASONS_MAX));
    let mut reasons: Vec<_> = counts.iter().map(|(r, n)| format!("{n} {r}")).collect();
    reasons.sort();
    if !omitted.is_empty() {
        reasons.push(format!("and {} other reasons", omitted.len()));
    }
    let mut text = format!("0/{} nodes are available:", node_reasons.len());
    for (position, reason) in reasons.iter().enumerate() {
        let separator = if position == 0 { "" } else { "," };
        write!(text, "{separator} {reason}").expect("writing into a String cannot fail");
    }
    text + "."
}
