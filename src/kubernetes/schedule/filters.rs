//! Decides which nodes can run a pod. The filters have the same order and the same messages as in Kubernetes.
//!
//! Only the reasons of the first filter that rejects a node are reported. Pod affinity and topology spread
//! (`neighbours.rs`) are checked last. `scores.rs` compares the nodes that pass.

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use kagero_resource::cache::pods::EPHEMERAL_STORAGE;
use kagero_resource::cache::taints::{NOT_READY, UNSCHEDULABLE, taints, tolerates};
use kagero_resource::schema::quantity::Quantity;

use super::affinity;
use super::demand::Demand;
use super::neighbours::Neighbours;
use super::node_state::{NodeState, allocatable};
use super::reason::Reason;
use super::storage::VolumeNeeds;

/// A pod to place, with everything that the filters and scores need to know about the pod.
#[derive(Clone, Copy)]
pub(crate) struct PodInfo<'a> {
    pub(crate) pod: &'a Pod,
    /// The resources and host ports that the pod uses.
    pub(crate) demand: &'a Demand,
    /// What the pod's PersistentVolumeClaims require of the node.
    pub(super) volume_needs: &'a VolumeNeeds<'a>,
    /// The affinity and topology spread rules between this pod and other pods.
    pub(super) neighbours: &'a Neighbours<'a>,
}

impl<'a> PodInfo<'a> {
    pub(super) fn of(
        pod: &'a Pod,
        demand: &'a Demand,
        volume_needs: &'a VolumeNeeds<'a>,
        neighbours: &'a Neighbours<'a>,
    ) -> Self {
        Self {
            pod,
            demand,
            volume_needs,
            neighbours,
        }
    }
}

/// A filter returns its reasons for rejecting the node, or an empty list if it accepts the node.
type Filter = fn(PodInfo<'_>, &Node, &NodeState) -> Vec<Reason>;

/// The filters, in Kubernetes' order. The filter `termination_notice` exists only in Kagero.
const FILTERS: [Filter; 8] = [
    cordon,
    readiness,
    taint,
    termination_notice,
    node_affinity,
    ports,
    resources,
    volumes,
];

/// Returns the reasons why the node cannot run the pod now. The list is empty if the node can run the pod. Returns
/// `None` if there is no Node object.
pub(crate) fn rejections(pod_info: PodInfo<'_>, state: &NodeState) -> Option<Vec<Reason>> {
    let node = state.node.as_deref()?;
    let mut reasons = run_filters(pod_info, node, state);
    if reasons.is_empty() {
        let neighbours = pod_info.neighbours;
        let own_rules_reason = neighbours.rejection_by_own_rules(node);
        reasons.extend(own_rules_reason.or_else(|| neighbours.rejection_by_bound_pods(node)));
    }
    Some(reasons)
}

/// Whether the node can run the pod, ignoring the pod's own pod affinity and topology spread rules. The caller checks
/// these rules separately, because each placed pod can change their result for any node.
pub(super) fn may_fit(pod_info: PodInfo<'_>, state: &NodeState) -> bool {
    let node = state.node.as_deref();
    node.is_some_and(|node| {
        run_filters(pod_info, node, state).is_empty()
            && pod_info.neighbours.rejection_by_bound_pods(node).is_none()
    })
}

/// The reasons of the first filter that rejects the node.
fn run_filters(pod_info: PodInfo<'_>, node: &Node, state: &NodeState) -> Vec<Reason> {
    let reasons = FILTERS.iter().map(|filter| filter(pod_info, node, state));
    reasons
        .into_iter()
        .find(|r| !r.is_empty())
        .unwrap_or_default()
}

fn cordon(pod_info: PodInfo<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    let is_cordoned = node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true);
    if is_cordoned && !tolerates(pod_info.pod, &no_schedule_taint(UNSCHEDULABLE)) {
        return vec![Reason::Unschedulable];
    }
    Vec::new()
}

/// A node that is not ready counts as tainted, because the node lifecycle controller will soon add the taint.
fn readiness(pod_info: PodInfo<'_>, _: &Node, state: &NodeState) -> Vec<Reason> {
    if state.is_ready {
        return Vec::new();
    }
    let taint = no_schedule_taint(NOT_READY);
    taint_rejection(pod_info.pod, &taint).into_iter().collect()
}

fn taint(pod_info: PodInfo<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    let blocking_taints = taints(node)
        .iter()
        .filter(|t| matches!(t.effect.as_str(), "NoSchedule" | "NoExecute"));
    let mut reasons = blocking_taints.filter_map(|t| taint_rejection(pod_info.pod, t));
    reasons.next().into_iter().collect()
}

/// Keeps pods that have a controller away from a machine that will soon be shut down. Kagero replaces such pods on that
/// machine at once, and each replacement could be placed there again. This filter ignores tolerations.
fn termination_notice(pod_info: PodInfo<'_>, _: &Node, state: &NodeState) -> Vec<Reason> {
    if state.has_termination_notice && pod_info.demand.controller_uid.is_some() {
        return vec![Reason::TerminationNotice];
    }
    Vec::new()
}

fn node_affinity(pod_info: PodInfo<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    if affinity::matches_node(pod_info.pod, node) {
        return Vec::new();
    }
    vec![Reason::NodeAffinity]
}

fn ports(pod_info: PodInfo<'_>, _: &Node, state: &NodeState) -> Vec<Reason> {
    let mut host_ports = pod_info.demand.ports.iter();
    if host_ports.any(|port| state.is_port_taken(port)) {
        return vec![Reason::HostPortInUse];
    }
    Vec::new()
}

/// Lists every resource of which the node has too little, so that users see all problems at once. Resources that the
/// pod does not request are ignored.
fn resources(pod_info: PodInfo<'_>, node: &Node, state: &NodeState) -> Vec<Reason> {
    let Demand {
        cpu_millis,
        memory_bytes,
        ref other_resources,
        ..
    } = *pod_info.demand;
    let exceeds = |requested: u64, used: u128, max: u64| {
        requested > 0 && used + u128::from(requested) > u128::from(max)
    };
    let mut reasons = Vec::new();
    if state.pod_count + 1 > state.pods_max {
        reasons.push(Reason::TooManyPods);
    }
    if exceeds(cpu_millis, state.cpu_millis, state.allocatable_cpu_millis) {
        reasons.push(Reason::Insufficient("cpu".into()));
    }
    if exceeds(
        memory_bytes,
        state.memory_bytes,
        state.allocatable_memory_bytes,
    ) {
        reasons.push(Reason::Insufficient("memory".into()));
    }
    for (name, &requested) in other_resources {
        let used = state.other_resources.get(name).copied().unwrap_or_default();
        // A node that has just started has not reported its disk size yet. Assume that the disk is large enough.
        let default_max = if name == EPHEMERAL_STORAGE {
            u64::MAX
        } else {
            0
        };
        let max = allocatable(Some(node), name).map_or(default_max, Quantity::value);
        if exceeds(requested, used, max) {
            reasons.push(Reason::Insufficient(name.clone()));
        }
    }
    reasons
}

fn volumes(pod_info: PodInfo<'_>, node: &Node, state: &NodeState) -> Vec<Reason> {
    let needs = pod_info.volume_needs;
    let is_full = || {
        needs
            .exceeds_limit(node, state)
            .then_some(Reason::VolumeLimit)
    };
    needs.rejection(node).or_else(is_full).into_iter().collect()
}

fn no_schedule_taint(key: &str) -> Taint {
    Taint {
        key: key.into(),
        effect: "NoSchedule".into(),
        ..Taint::default()
    }
}

/// The reason for rejecting a node with this taint; `None` if the pod tolerates the taint.
fn taint_rejection(pod: &Pod, taint: &Taint) -> Option<Reason> {
    (!tolerates(pod, taint)).then(|| Reason::Untolerated {
        key: taint.key.clone(),
        value: taint.value.clone().unwrap_or_default(),
    })
}
