//! Preemption: chooses pods to evict from a node, so that a pod of higher priority can run there.
//!
//! The search considers each node that could run the pod if all pods of lower priority were gone. On each such node, as
//! many of the lower-priority pods as possible stay. The pods that cannot stay are the "victims". The search then
//! chooses the node whose victims cost least, by the same criteria as Kubernetes.
//!
//! Preemption always terminates, because victims always have a lower priority. Pods that are already shutting down add
//! no cost. So while the victims shut down, the next search chooses the same node again, and no further pods are
//! evicted.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kagero_resource::cache::pods::is_terminating;
use kagero_resource::selector::selects;
use kagero_resource::{Cache, ObjectKey};
use rand::{Rng, RngCore};

use super::cluster::Cluster;
use super::demand::Demand;
use super::filters::{PodInfo, rejections};
use super::neighbours::Neighbours;
use super::node_state::NodeState;
use super::pods_by_traits::PodTraits;
use super::reason::Reason;
use super::storage::VolumeNeeds;

/// The search stops after it has found this many nodes on which preemption helps (Kubernetes'
/// `minCandidateNodesAbsolute`).
const NODES_COMPARED_MAX: usize = 100;
/// The maximum number of comparisons between the pods and the PodDisruptionBudgets of one namespace, in one scheduling plan.
/// Further pods of that namespace count as protected. No pod is scheduled while these comparisons run.
const BUDGET_COMPARISONS_MAX: usize = 20_000_000;

/// The pods to evict from a node, so that another pod can run there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preemption {
    /// The pod that will run on the node.
    pub pod: ObjectKey,
    /// The node's name.
    pub node: String,
    /// The pods to evict, without those that are already terminating.
    pub victims: Vec<ObjectKey>,
}

/// How many more disruptions each PodDisruptionBudget allows.
#[derive(Clone, Default)]
pub(super) struct DisruptionBudgets {
    remaining: BTreeMap<ObjectKey, i32>,
    /// Counts towards [`BUDGET_COMPARISONS_MAX`], by namespace. Clones share it.
    comparisons: Rc<RefCell<BTreeMap<String, usize>>>,
}

impl DisruptionBudgets {
    /// Takes one disruption from each budget that selects the pod. Returns whether all these budgets had a disruption
    /// left.
    fn spend(&mut self, cache: &Cache, key: &ObjectKey, pod: &Pod) -> bool {
        let mut comparisons = self.comparisons.borrow_mut();
        let comparisons = comparisons.entry(key.namespace.clone()).or_default();
        let mut is_allowed = true;
        for (budget_key, budget) in cache.in_namespace::<PodDisruptionBudget>(&key.namespace) {
            let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            *comparisons += 1 + selector.map_or(0, comparison_count);
            if *comparisons > BUDGET_COMPARISONS_MAX {
                return false;
            }
            let labels = pod.metadata.labels.as_ref();
            let status = budget.status.as_ref();
            let disrupted = status.and_then(|status| status.disrupted_pods.as_ref());
            let is_already_disrupted = disrupted.is_some_and(|pods| pods.contains_key(&key.name));
            if is_already_disrupted || !selector.is_some_and(|selector| selects(selector, labels)) {
                continue;
            }
            let remaining = || status.map_or(0, |status| status.disruptions_allowed);
            let remaining = self
                .remaining
                .entry(budget_key.clone())
                .or_insert_with(remaining);
            *remaining -= 1;
            is_allowed &= *remaining >= 0;
        }
        is_allowed
    }
}

/// How many keys and values a selector compares with a pod's labels, at most.
fn comparison_count(selector: &LabelSelector) -> usize {
    let expressions = selector.match_expressions.iter().flatten();
    let counts = expressions.map(|one| 1 + one.values.as_ref().map_or(0, Vec::len));
    selector.match_labels.as_ref().map_or(0, BTreeMap::len) + counts.sum::<usize>()
}

/// A pod that may be evicted.
struct PossibleVictim<'a> {
    key: &'a ObjectKey,
    pod: &'a Pod,
    demand: Arc<Demand>,
    traits: Arc<PodTraits>,
}

impl PossibleVictim<'_> {
    /// The sort key. Pods with a lower priority come first. Among pods of equal priority, younger pods come first.
    fn importance(&self) -> (i32, Reverse<Timestamp>) {
        (self.demand.priority, Reverse(self.start_time()))
    }

    /// When the pod started. A pod that has not started yet counts as the youngest.
    fn start_time(&self) -> Timestamp {
        let status = self.pod.status.as_ref();
        let start_time = status.and_then(|status| status.start_time.as_ref());
        start_time.map_or(Timestamp::MAX, |time| time.0)
    }
}

/// The cost of a node's victims; lower is better. The elements are compared in this order:
///
/// 1. The number of evictions that violate a disruption budget.
/// 2. The highest priority of a victim.
/// 3. The sum of the victims' priorities.
/// 4. The number of victims.
/// 5. The earliest start time among the victims with the highest priority. A later time is better.
/// 6. Whether the node differs from the pending pod's nominated node, so that the nominated node wins a tie.
type VictimCost = (usize, i32, i64, usize, Reverse<Timestamp>, bool);

/// The pending pod that needs other pods to be evicted.
pub(super) struct Preemptor<'a, 'b> {
    pub(super) key: &'a ObjectKey,
    pub(super) pod: &'a Pod,
    pub(super) demand: &'a Demand,
    pub(super) volume_needs: &'a VolumeNeeds<'a>,
    /// The pod's affinity and topology spread rules, with the counts of the pods that they select.
    pub(super) neighbours: &'b mut Neighbours<'a>,
}

impl Preemptor<'_, '_> {
    /// Finds the node with the cheapest victims, and subtracts these victims from the disruption budgets.
    pub(super) fn search(
        mut self,
        cluster: &Cluster,
        cache: &Cache,
        budgets: &mut DisruptionBudgets,
        entropy: &mut dyn RngCore,
    ) -> Option<Preemption> {
        let spec = self.pod.spec.as_ref()?;
        if spec.preemption_policy.as_deref() == Some("Never") || cluster.nodes.is_empty() {
            return None;
        }
        let nominated_node = self.pod.status.as_ref();
        let nominated_node =
            nominated_node.and_then(|status| status.nominated_node_name.as_deref());
        let nominated_entry = nominated_node.and_then(|node| cluster.nodes.get_key_value(node));
        let start = entropy.random_range(0..cluster.nodes.len());
        let other_nodes = cluster
            .nodes
            .iter()
            .skip(start)
            .chain(cluster.nodes.iter().take(start));
        let other_nodes = other_nodes.filter(|(name, _)| nominated_node != Some(&***name));
        let node_choices =
            nominated_entry
                .into_iter()
                .chain(other_nodes)
                .filter_map(|(name, state)| {
                    let (victims, violations) =
                        self.select_victims(name, state, cluster, cache, budgets)?;
                    let is_not_nominated = nominated_node != Some(&**name);
                    Some((
                        victim_cost(&victims, violations, is_not_nominated),
                        name,
                        victims,
                    ))
                });
        let node_choices = node_choices.take(NODES_COMPARED_MAX);
        let (_, node, victims) = node_choices.min_by(|(one, ..), (other, ..)| one.cmp(other))?;
        for victim in &victims {
            budgets.spend(cache, victim.key, victim.pod);
        }
        Some(Preemption {
            pod: self.key.clone(),
            node: node.to_string(),
            victims: victims
                .into_iter()
                .map(|victim| victim.key.clone())
                .collect(),
        })
    }

    /// Returns the pods to evict from a node, and the number of these evictions that violate a disruption budget.
    /// Returns `None` if evictions cannot make the pending pod fit on the node.
    fn select_victims<'c>(
        &mut self,
        name: &str,
        state: &NodeState,
        cluster: &Cluster,
        cache: &'c Cache,
        budgets: &DisruptionBudgets,
    ) -> Option<(Vec<PossibleVictim<'c>>, usize)> {
        let priority = self.demand.priority;
        if state
            .pods_per_priority
            .get_min()
            .is_none_or(|(lowest, _)| *lowest >= priority)
        {
            return None;
        }
        let reasons = rejections(self.pod_info(), state)?;
        if !reasons.iter().all(Reason::is_resolvable_by_preemption) {
            return None;
        }
        let candidates = possible_victims(cluster, cache, name, priority).into_iter();
        let (terminating, mut active_pods): (Vec<_>, Vec<_>) =
            candidates.partition(|candidate| is_terminating(candidate.pod));
        let mut state = state.clone();
        for candidate in terminating.iter().chain(&active_pods) {
            self.set_present(&mut state, candidate, false);
        }
        // All lower-priority pods are removed now. Add them back one by one, and keep each pod that leaves enough room.
        let selection = self.fits(&state).then(|| {
            active_pods.sort_by_key(|candidate| Reverse(candidate.importance()));
            let mut budgets = budgets.clone();
            // Pods that a budget protects get the first chance to stay.
            let (unprotected, protected): (Vec<_>, Vec<_>) = active_pods
                .drain(..)
                .partition(|candidate| budgets.spend(cache, candidate.key, candidate.pod));
            let mut victims = Vec::new();
            let mut violations = 0;
            let protected = protected.into_iter().map(|candidate| (candidate, true));
            let unprotected = unprotected.into_iter().map(|candidate| (candidate, false));
            for (candidate, is_protected) in protected.chain(unprotected) {
                self.set_present(&mut state, &candidate, true);
                if !self.fits(&state) {
                    self.set_present(&mut state, &candidate, false);
                    violations += usize::from(is_protected);
                    victims.push(candidate);
                }
            }
            (victims, violations)
        });
        // `neighbours` is also used for the next node, so undo the removals in its pod counts.
        let removed = match &selection {
            Some((victims, _)) => terminating.iter().chain(victims),
            None => terminating.iter().chain(&active_pods),
        };
        let node = state.node.clone()?;
        for candidate in removed {
            self.neighbours
                .on_pod_added_or_removed(&candidate.traits, &node, 1);
        }
        selection
    }

    fn pod_info(&self) -> PodInfo<'_> {
        PodInfo::of(self.pod, self.demand, self.volume_needs, self.neighbours)
    }

    fn fits(&self, state: &NodeState) -> bool {
        rejections(self.pod_info(), state).is_some_and(|reasons| reasons.is_empty())
    }

    /// Adds a possible victim to the node's state again if `is_present` is true, and removes it otherwise.
    fn set_present(
        &mut self,
        state: &mut NodeState,
        candidate: &PossibleVictim<'_>,
        is_present: bool,
    ) {
        if is_present {
            state.add(&candidate.demand);
        } else {
            state.subtract(&candidate.demand);
        }
        if let Some(node) = &state.node {
            let pods = if is_present { 1 } else { -1 };
            self.neighbours
                .on_pod_added_or_removed(&candidate.traits, node, pods);
        }
    }
}

/// The pods on `node` whose priority is lower than `priority`.
fn possible_victims<'c>(
    cluster: &Cluster,
    cache: &'c Cache,
    node: &str,
    priority: i32,
) -> Vec<PossibleVictim<'c>> {
    let pods = cache.pods_on(node).filter_map(|(key, pod)| {
        let (demand, traits) = cluster.demand_and_traits_on_node(key, node)?;
        (demand.priority < priority).then(|| PossibleVictim {
            key,
            pod,
            demand,
            traits,
        })
    });
    pods.collect()
}

fn victim_cost(
    victims: &[PossibleVictim<'_>],
    violations: usize,
    is_not_nominated: bool,
) -> VictimCost {
    let highest_priority = victims.iter().map(|victim| victim.demand.priority).max();
    // Priorities may be negative. They are shifted, so that each victim has a positive cost.
    let cost =
        |victim: &PossibleVictim<'_>| i64::from(victim.demand.priority) - i64::from(i32::MIN) + 1;
    let top_victims = victims
        .iter()
        .filter(|victim| Some(victim.demand.priority) == highest_priority);
    let earliest_start = top_victims.map(PossibleVictim::start_time).min();
    (
        violations,
        highest_priority.unwrap_or(i32::MIN),
        victims.iter().map(cost).sum(),
        victims.len(),
        Reverse(earliest_start.unwrap_or(Timestamp::MAX)),
        is_not_nominated,
    )
}

#[cfg(test)]
mod tests;
