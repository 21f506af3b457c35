//! A table of costs that ranks the nodes which can run a pod.
//!
//! Costs are compared one after the other, not summed with weights as in Kubernetes. Machines may disappear at any
//! time, so a few percent of load must not outweigh spreading a controller's pods. `candidates.rs` breaks ties at
//! random.

use super::affinity;
use super::filters::PodInfo;
#[cfg(doc)]
use super::neighbours::Neighbours;
use super::node_state::NodeState;
use crate::resource::cache::taints::{taints, tolerates};

/// Costs of one node for one pod, the most important first; lower is better.
pub(crate) type Cost = [i64; SCORES.len()];

/// Utilization is compared in steps of this size. Within one step, a node that has the pod's images is better.
const UTILIZATION_STEP_PERMILLE: i64 = 100;

type Score = fn(PodInfo<'_>, &NodeState) -> i64;

const SCORES: [Score; 9] = [
    avoided_taints,
    missed_preferences,
    affinity_cost_from_others,
    |_, _| 0, // topology spread that is not required, see `add_neighbour_cost`
    replicas_here,
    |pod_info, state| allocated_permille(pod_info, state) / UTILIZATION_STEP_PERMILLE,
    missing_images,
    allocated_permille,
    pods_here,
];

/// The cost of placing the pod on the node, without [`add_neighbour_cost`].
pub(crate) fn cost(pod_info: PodInfo<'_>, state: &NodeState) -> Cost {
    SCORES.map(|score| score(pod_info, state))
}

/// Adds the costs that come from the pod's rules about other pods ([`Neighbours::cost`]).
pub(super) fn add_neighbour_cost(mut cost: Cost, [preferred, spread]: [i64; 2]) -> Cost {
    cost[2] = cost[2].saturating_add(preferred);
    cost[3] = cost[3].saturating_add(spread);
    cost
}

fn avoided_taints(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let taints = state.node.as_deref().map(taints).unwrap_or_default();
    let soft = taints.iter().filter(|t| t.effect == "PreferNoSchedule");
    soft.filter(|t| !tolerates(pod_info.pod, t)).count() as i64
}

fn missed_preferences(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let node = state.node.as_deref();
    node.map_or(0, |node| {
        affinity::missed_preference_weight(pod_info.pod, node)
    })
}

fn affinity_cost_from_others(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let node = state.node.as_deref();
    node.map_or(0, |node| {
        pod_info.neighbours.affinity_cost_from_others(node)
    })
}

fn replicas_here(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let owner = pod_info.demand.owner.as_ref();
    let replicas = owner.and_then(|owner| state.owners.get(owner));
    replicas.copied().map_or(0, i64::from)
}

/// The mean of CPU and memory use with the pod placed, in thousandths of the node's capacity.
fn allocated_permille(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let permille = |used: u128, max: u64| {
        i64::try_from(used * 1_000 / u128::from(max.max(1))).unwrap_or(i64::MAX)
    };
    let cpu = state.scored_cpu_millis + u128::from(pod_info.demand.scored_cpu_millis);
    let memory = state.scored_memory_bytes + u128::from(pod_info.demand.scored_memory_bytes);
    let cpu = permille(cpu, state.cpu_millis_max);
    i64::midpoint(cpu, permille(memory, state.memory_bytes_max))
}

fn missing_images(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let images = pod_info.demand.images.iter();
    images.filter(|image| !state.images.contains(image)).count() as i64
}

fn pods_here(_: PodInfo<'_>, state: &NodeState) -> i64 {
    state.pods as i64
}
