//! Which nodes can run a pod: a table of filters, with Kubernetes' order and messages.
//!
//! The first filter that rejects a node gives the reasons. Rules between pods (`neighbours.rs`) are checked last.
//! `scores.rs` compares the nodes that pass.

use k8s_openapi::api::core::v1::{Node, Pod, Taint};

use super::affinity;
use super::demand::Demand;
use super::neighbours::Neighbours;
use super::node_state::{NodeState, allocatable};
use super::reason::Reason;
use super::storage::Needs;
use crate::resource::cache::pods::EPHEMERAL_STORAGE;
use crate::resource::cache::taints::{NOT_READY, UNSCHEDULABLE, taints, tolerates};
use crate::resource::schema::quantity::Quantity;

/// A pod to place, with what it uses.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) demand: &'a Demand,
    /// What the pod's PersistentVolumeClaims require of the node.
    pub(super) needs: &'a Needs<'a>,
    pub(super) neighbours: &'a Neighbours<'a>,
}

impl<'a> Wanted<'a> {
    pub(super) fn of(
        pod: &'a Pod,
        demand: &'a Demand,
        needs: &'a Needs<'a>,
        neighbours: &'a Neighbours<'a>,
    ) -> Self {
        Self {
            pod,
            demand,
            needs,
            neighbours,
        }
    }
}

type Filter = fn(Wanted<'_>, &Node, &NodeState) -> Vec<Reason>;

/// The filters, in Kubernetes' order. The filter `eviction` is Kagero's own.
const FILTERS: [Filter; 8] = [
    cordon, readiness, taint, eviction, selection, ports, resources, volumes,
];

/// Why the node cannot run the pod now; empty if it can. `None` if there is no Node object.
pub(crate) fn refusals(wanted: Wanted<'_>, state: &NodeState) -> Option<Vec<Reason>> {
    let node = state.node.as_deref()?;
    let mut refused = filter(wanted, node, state);
    if refused.is_empty() {
        let neighbours = wanted.neighbours;
        let own = neighbours.refuse(node);
        refused.extend(own.or_else(|| neighbours.refused_by_others(node)));
    }
    Some(refused)
}

/// Whether the node can run the pod, ignoring the pod's own rules about other pods. The result of those rules can
/// change for all nodes with each placement.
pub(super) fn may_fit(wanted: Wanted<'_>, state: &NodeState) -> bool {
    let node = state.node.as_deref();
    node.is_some_and(|node| {
        filter(wanted, node, state).is_empty()
            && wanted.neighbours.refused_by_others(node).is_none()
    })
}

/// The reasons of the first filter that refuses the node.
fn filter(wanted: Wanted<'_>, node: &Node, state: &NodeState) -> Vec<Reason> {
    let refused = FILTERS.iter().map(|filter| filter(wanted, node, state));
    refused
        .into_iter()
        .find(|r| !r.is_empty())
        .unwrap_or_default()
}

fn cordon(wanted: Wanted<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    let cordoned = node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true);
    if cordoned && !tolerates(wanted.pod, &no_schedule(UNSCHEDULABLE)) {
        return vec![Reason::Unschedulable];
    }
    Vec::new()
}

/// A node that is not ready counts as tainted, because its life-cycle controller is about to taint it.
fn readiness(wanted: Wanted<'_>, _: &Node, state: &NodeState) -> Vec<Reason> {
    if state.ready {
        return Vec::new();
    }
    let taint = no_schedule(NOT_READY);
    untolerated(wanted.pod, &taint).into_iter().collect()
}

fn taint(wanted: Wanted<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    let hard = taints(node)
        .iter()
        .filter(|t| matches!(t.effect.as_str(), "NoSchedule" | "NoExecute"));
    let mut refused = hard.filter_map(|t| untolerated(wanted.pod, t));
    refused.next().into_iter().collect()
}

/// A pod with a controller is replaced as soon as its node's machine has a termination notice. On such a node it would
/// be replaced again and again, whatever it tolerates.
fn eviction(wanted: Wanted<'_>, _: &Node, state: &NodeState) -> Vec<Reason> {
    if state.evicting && wanted.demand.owner.is_some() {
        return vec![Reason::Evicting];
    }
    Vec::new()
}

fn selection(wanted: Wanted<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    if affinity::required(wanted.pod, node) {
        return Vec::new();
    }
    vec![Reason::Affinity]
}

fn ports(wanted: Wanted<'_>, _: &Node, state: &NodeState) -> Vec<Reason> {
    let mut wanted = wanted.demand.ports.iter();
    if wanted.any(|port| state.has_taken(port)) {
        return vec![Reason::Ports];
    }
    Vec::new()
}

/// Lists every insufficient resource, so that users see all at once. Resources that the pod does not request are
/// ignored.
fn resources(wanted: Wanted<'_>, node: &Node, state: &NodeState) -> Vec<Reason> {
    let Demand {
        cpu_millis,
        memory_bytes,
        ref others,
        ..
    } = *wanted.demand;
    let lacks = |asked: u64, taken: u128, max: u64| {
        asked > 0 && taken + u128::from(asked) > u128::from(max)
    };
    let mut reasons = Vec::new();
    if state.pods + 1 > state.pods_max {
        reasons.push(Reason::TooManyPods);
    }
    if lacks(cpu_millis, state.cpu_millis, state.cpu_millis_max) {
        reasons.push(Reason::Insufficient("cpu".into()));
    }
    if lacks(memory_bytes, state.memory_bytes, state.memory_bytes_max) {
        reasons.push(Reason::Insufficient("memory".into()));
    }
    for (name, &asked) in others {
        let taken = state.others.get(name).copied().unwrap_or_default();
        // A node that has just started does not know yet how large its disk is.
        let unknown = if name == EPHEMERAL_STORAGE {
            u64::MAX
        } else {
            0
        };
        let max = allocatable(Some(node), name).map_or(unknown, Quantity::value);
        if lacks(asked, taken, max) {
            reasons.push(Reason::Insufficient(name.clone()));
        }
    }
    reasons
}

fn volumes(wanted: Wanted<'_>, node: &Node, _: &NodeState) -> Vec<Reason> {
    wanted.needs.refuse(node).into_iter().collect()
}

fn no_schedule(key: &str) -> Taint {
    Taint {
        key: key.into(),
        effect: "NoSchedule".into(),
        ..Taint::default()
    }
}

fn untolerated(pod: &Pod, taint: &Taint) -> Option<Reason> {
    (!tolerates(pod, taint)).then(|| Reason::Untolerated {
        key: taint.key.clone(),
        value: taint.value.clone().unwrap_or_default(),
    })
}
