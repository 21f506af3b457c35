//! Ranks the nodes that can run a pod, by computing a list of costs for each node.
//!
//! Kubernetes adds up weighted scores. Kagero instead compares the costs one after the other, so a later cost only
//! breaks ties. For example, spreading a controller's pods always matters more than the load of a node, because
//! machines may disappear at any time. If all costs are equal, `candidates.rs` chooses at random.

use super::affinity;
use super::filters::PodInfo;
#[cfg(doc)]
use super::neighbours::Neighbours;
use super::node_state::NodeState;
use kagero_resource::cache::taints::{taints, tolerates};

/// Costs of one node for one pod, the most important first; lower is better.
pub(crate) type Cost = [i64; COST_FUNCTIONS.len()];

/// Nodes are first compared by their utilization (in thousandths), rounded down to a multiple of this value. So among
/// nodes with a similar load, a node that already has the pod's images wins.
const UTILIZATION_STEP_PERMILLE: i64 = 100;

/// Computes one element of a [`Cost`]; lower is better.
type CostFunction = fn(PodInfo<'_>, &NodeState) -> i64;

const COST_FUNCTIONS: [CostFunction; 9] = [
    untolerated_soft_taints,
    missed_preferences,
    affinity_cost_from_bound_pods,
    |_, _| 0, // A placeholder. `add_neighbour_cost` adds the cost of `ScheduleAnyway` topology spread here.
    replicas_on_node,
    |pod_info, state| utilization_permille(pod_info, state) / UTILIZATION_STEP_PERMILLE,
    missing_images,
    utilization_permille,
    pods_on_node,
];

/// The position of the pod affinity cost in [`COST_FUNCTIONS`].
const AFFINITY_INDEX: usize = 2;
/// The position of the topology spread cost in [`COST_FUNCTIONS`].
const SPREAD_INDEX: usize = 3;

/// The cost of placing the pod on the node. It does not include the costs that [`add_neighbour_cost`] adds.
pub(crate) fn cost(pod_info: PodInfo<'_>, state: &NodeState) -> Cost {
    COST_FUNCTIONS.map(|cost_function| cost_function(pod_info, state))
}

/// Adds the costs that come from the pod's rules about other pods ([`Neighbours::cost`]).
pub(super) fn add_neighbour_cost(mut cost: Cost, [affinity_cost, spread_cost]: [i64; 2]) -> Cost {
    cost[AFFINITY_INDEX] = cost[AFFINITY_INDEX].saturating_add(affinity_cost);
    cost[SPREAD_INDEX] = cost[SPREAD_INDEX].saturating_add(spread_cost);
    cost
}

fn untolerated_soft_taints(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let taints = state.node.as_deref().map_or_default(taints);
    let soft_taints = taints.iter().filter(|t| t.effect == "PreferNoSchedule");
    soft_taints.filter(|t| !tolerates(pod_info.pod, t)).count() as i64
}

fn missed_preferences(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let node = state.node.as_deref();
    node.map_or(0, |node| {
        affinity::missed_preference_weight(pod_info.pod, node)
    })
}

fn affinity_cost_from_bound_pods(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let node = state.node.as_deref();
    node.map_or(0, |node| {
        pod_info.neighbours.affinity_cost_from_bound_pods(node)
    })
}

fn replicas_on_node(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let controller_uid = pod_info.demand.controller_uid.as_ref();
    let replicas =
        controller_uid.and_then(|controller_uid| state.pods_per_controller.get(controller_uid));
    replicas.copied().map_or(0, i64::from)
}

/// The average of the node's CPU use and memory use after the pod is placed, in thousandths of the node's capacity.
fn utilization_permille(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let permille = |used: u128, max: u64| {
        i64::try_from(used * 1_000 / u128::from(max.max(1))).unwrap_or(i64::MAX)
    };
    let cpu = state.scored_cpu_millis + u128::from(pod_info.demand.scored_cpu_millis);
    let memory = state.scored_memory_bytes + u128::from(pod_info.demand.scored_memory_bytes);
    let cpu = permille(cpu, state.allocatable_cpu_millis);
    i64::midpoint(cpu, permille(memory, state.allocatable_memory_bytes))
}

fn missing_images(pod_info: PodInfo<'_>, state: &NodeState) -> i64 {
    let images = pod_info.demand.images.iter();
    images.filter(|image| !state.images.contains(image)).count() as i64
}

fn pods_on_node(_: PodInfo<'_>, state: &NodeState) -> i64 {
    state.pod_count as i64
}
