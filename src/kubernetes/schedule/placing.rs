//! Chooses a node for each pod of a class. A class is a set of pods with the same requirements (see `classes.rs`).
//!
//! `candidates.rs` finds the best node for each pod. This file records the placements, and preempts other pods if no
//! node has enough capacity.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use kagero_resource::grounds::scheduling::Obstacle;
use kagero_resource::limits::{CAUSE_BYTES_MAX, without_middle};
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;

use super::candidates::{Candidates, Search};
use super::classes::Class;
use super::cluster::Cluster;
use super::demand::Demand;
use super::filters::{PodInfo, rejections};
use super::neighbours::Neighbours;
use super::node_state::allocatable;
use super::outcome::{Binding, Plan};
use super::preemption::{DisruptionBudgets, Preemptor};
use super::reason::Reason;
use super::storage::VolumeNeeds;
use super::topology_map::TopologyMaps;

/// The maximum number of reasons in the message about an unschedulable pod. The most frequent reasons are kept. Without
/// a limit, each node could add its own reason.
const REASONS_MAX: usize = 10;
/// The minimum number of feasible nodes to compare. In a cluster with fewer nodes, all nodes are compared.
pub(super) const NODES_COMPARED_MIN: usize = 300;
/// Once a plan has selected a node for this many PersistentVolumeClaims, further pods with such claims are postponed.
/// Each claim needs a write, and one pod may have hundreds of them.
pub(super) const SELECTED_CLAIMS_MAX: usize = 200;
/// The maximum number of preemptions in one plan. One preemption takes as long as a few hundred normal placements.
const PREEMPTIONS_MAX: usize = 10;

/// The search state that all classes of one plan share. A plan is the scheduler's result for one batch of pods.
pub(super) struct SearchState<'a> {
    pub(super) disruption_budgets: DisruptionBudgets,
    /// How many times a node was checked so far. For a complex pod, one check counts as several.
    pub(super) checks: usize,
    pub(super) topology_maps: TopologyMaps<'a>,
    /// The minimum number of feasible nodes to compare.
    nodes_compared_min: usize,
    /// The position in the list of nodes at which the next search starts. It advances with each search, so that all
    /// nodes are considered equally often.
    start_position: usize,
}

impl SearchState<'_> {
    pub(super) fn new(nodes_compared_min: usize, entropy: &mut dyn RngCore) -> Self {
        Self {
            disruption_budgets: DisruptionBudgets::default(),
            checks: 0,
            topology_maps: TopologyMaps::default(),
            nodes_compared_min,
            start_position: entropy.next_u32() as usize,
        }
    }

    /// The number of feasible nodes to compare when placing `pod_count` pods. As in Kubernetes, a large cluster is not
    /// searched fully, because the best of a few hundred nodes is almost as good as the best of all nodes. If the
    /// compared nodes become full, the search continues with more nodes.
    pub(super) fn nodes_to_compare(&self, pod_count: usize) -> usize {
        self.nodes_compared_min.saturating_add(2 * pod_count)
    }
}

/// Places the pods of a class, or records why they fit on no node.
pub(super) fn place<'a>(
    cluster: &mut Cluster,
    cache: &'a Cache,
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
    let is_claim_used = |claim: &ObjectKey| cluster.is_claim_used(claim, key);
    let volume_needs = match VolumeNeeds::of(cache, is_claim_used, key, pod) {
        Ok(volume_needs) => volume_needs,
        Err(why) => {
            let nodes = cluster.nodes.len();
            // Shorten the message: it may quote a long text from a PersistentVolumeClaim, and each pod gets a copy.
            let why = without_middle(why, CAUSE_BYTES_MAX);
            let why = format!("0/{nodes} nodes are available: {why}.");
            let failures = keys().map(|key| (key, why.clone()));
            return plan.unschedulable.extend(failures);
        }
    };
    // If this plan has already selected a node for one of the pods' volume claims, the pods wait for that volume.
    if volume_needs
        .unbound_claims()
        .any(|claim| plan.selected_nodes.contains_key(claim))
    {
        return plan.awaiting_volumes.extend(keys());
    }
    if plan.selected_nodes.len() >= SELECTED_CLAIMS_MAX
        && volume_needs.claims_without_node().next().is_some()
    {
        return plan.postponed.extend(keys());
    }
    let traits = &class.traits[0];
    let (neighbours, work) =
        Neighbours::of(cluster, cache, pod, traits, &mut search_state.topology_maps);
    search_state.checks += work;
    let placer = ClassPlacer {
        class,
        demand,
        volume_needs: &volume_needs,
        neighbours,
        cache,
    };
    placer.place(cluster, search_state, entropy, plan);
}

/// Places the pods of one class.
struct ClassPlacer<'a> {
    class: &'a Class<'a>,
    demand: &'a Arc<Demand>,
    volume_needs: &'a VolumeNeeds<'a>,
    neighbours: Neighbours<'a>,
    cache: &'a Cache,
}

impl ClassPlacer<'_> {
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
            let class_candidates = candidates.get_or_insert_with(|| {
                Candidates::new(&mut search, nodes_min, search_state.start_position)
            });
            let best_node = class_candidates.pop(&mut search);
            search_state.start_position = class_candidates.next_start_position();
            if let Some(best_node) = best_node {
                if !self.assign_node(index, &best_node, cluster, plan) {
                    return;
                }
                let mut search = Search {
                    pod_info: self.pod_info(),
                    cluster,
                    entropy,
                    checks: &mut search_state.checks,
                };
                class_candidates.on_placed(&best_node, &mut search);
            } else {
                if !self.try_preemption(
                    index,
                    cluster,
                    &mut search_state.disruption_budgets,
                    entropy,
                    plan,
                ) {
                    return;
                }
                // The preemption has removed pods, so all nodes have to be checked again.
                candidates = None;
            }
        }
    }

    fn pod_info(&self) -> PodInfo<'_> {
        let pod = &self.class.pods[0].1;
        PodInfo::of(pod, self.demand, self.volume_needs, &self.neighbours)
    }

    /// The keys of the class's pods that come after the pod at `index`.
    fn keys_after(&self, index: usize) -> impl Iterator<Item = ObjectKey> {
        self.class.pods[index + 1..]
            .iter()
            .map(|(key, _)| key.clone())
    }

    /// Records that the pod at `index` is on `node`, so that later placements take the pod into account.
    fn record_placement(&mut self, index: usize, node: &str, cluster: &mut Cluster) {
        let (key, traits) = (
            self.class.pods[index].0.clone(),
            self.class.traits[index].clone(),
        );
        cluster.place(key, node, self.demand.clone(), traits);
        self.neighbours.on_placed(node);
    }

    /// Assigns `best_node` to the pod at `index`. Returns whether this plan can also place the class's next pod.
    fn assign_node(
        &mut self,
        index: usize,
        best_node: &str,
        cluster: &mut Cluster,
        plan: &mut Plan,
    ) -> bool {
        let key = &self.class.pods[index].0;
        self.record_placement(index, best_node, cluster);
        if self.volume_needs.unbound_claims().next().is_some() {
            let claims = self.volume_needs.claims_without_node().cloned();
            plan.selected_nodes
                .extend(claims.map(|claim| (claim, best_node.to_owned())));
            plan.awaiting_volumes.push(key.clone());
            // The remaining pods of the class use the same claims.
            plan.awaiting_volumes.extend(self.keys_after(index));
            return false;
        }
        plan.bindings.push(Binding {
            pod: key.clone(),
            node: best_node.to_owned(),
        });
        if self.volume_needs.has_exclusive_claim {
            // Only one pod may use the claim. The next plan will see that the claim is in use, and reject the other
            // pods.
            plan.postponed.extend(self.keys_after(index));
            return false;
        }
        true
    }

    /// Handles a pod that fits on no node: records the reason, and looks for lower-priority pods to preempt. Returns
    /// whether this plan can also place the class's next pod.
    fn try_preemption(
        &mut self,
        index: usize,
        cluster: &mut Cluster,
        disruption_budgets: &mut DisruptionBudgets,
        entropy: &mut dyn RngCore,
        plan: &mut Plan,
    ) -> bool {
        let (key, pod) = self.class.pods[index];
        let why = unschedulable_message(self.pod_info(), cluster);
        let preemptor = Preemptor {
            key,
            pod,
            demand: self.demand,
            volume_needs: self.volume_needs,
            neighbours: &mut self.neighbours,
        };
        let preemption = preemptor.search(cluster, self.cache, disruption_budgets, entropy);
        let Some(preemption) = preemption else {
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
            let demand_and_traits = cluster.demand_and_traits_on_node(victim, &preemption.node);
            if let Some((node, (_, traits))) = node.zip(demand_and_traits) {
                let pod_count_change = -1;
                self.neighbours
                    .on_pod_added_or_removed(&traits, &node, pod_count_change);
            }
            cluster.remove_pod(victim);
        }
        self.record_placement(index, &preemption.node, cluster);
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
fn unschedulable_message(pod_info: PodInfo<'_>, cluster: &Cluster) -> String {
    let (mut node_count, mut counts) = (0, BTreeMap::<Reason, usize>::new());
    // The reasons of all nodes together may take hundreds of megabytes, so they are counted node by node.
    let nodes = cluster.nodes.values();
    for reasons in nodes.filter_map(|node| rejections(pod_info, node)) {
        node_count += 1;
        for reason in reasons {
            *counts.entry(reason).or_default() += 1;
        }
    }
    if node_count == 0 {
        return Obstacle::NoNodes.to_string();
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, nodes)| Reverse(*nodes));
    let omitted = counts.split_off(counts.len().min(REASONS_MAX));
    let mut reasons: Vec<_> = counts
        .iter()
        .map(|(reason, count)| format!("{count} {reason}"))
        .collect();
    reasons.sort();
    if !omitted.is_empty() {
        reasons.push(format!("and {} other reasons", omitted.len()));
    }
    let mut text = format!("0/{node_count} nodes are available:");
    for (position, reason) in reasons.iter().enumerate() {
        let separator = if position == 0 { "" } else { "," };
        write!(text, "{separator} {reason}").expect("writing into a String cannot fail");
    }
    text + "." + &missing_plugin(pod_info, cluster).unwrap_or_default()
}

/// A sentence about the first device that the pod asks for and no node lists. "Insufficient" alone would suggest that
/// other pods have it.
fn missing_plugin(pod_info: PodInfo<'_>, cluster: &Cluster) -> Option<String> {
    let is_listed = |name| {
        cluster
            .nodes
            .values()
            .any(|state| allocatable(state.node.as_deref(), name).is_some())
    };
    let mut names = pod_info.demand.other_resources.keys();
    let name = names.find(|name| name.contains('/') && !is_listed(name.as_str()))?;
    Some(format!(
        " No node offers {name}: its device plug-in is missing, or has not registered."
    ))
}
