//! Computes how many more machines the unscheduled pods need.
//!
//! The result is an estimate from the sum of the pods' resource requests. The scheduler decides where the pods really
//! run. If the estimate is too high, the extra machine stays idle and is soon stopped.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_resource::ObjectKey;
use kagero_resource::cache::pods::{Requests, condition, is_active, node_name, requests};
use kagero_resource::schema::quantity::Quantity;

use super::PoolMachine;

/// The maximum number of pods on a machine whose node reports no limit: Kubernetes' default.
const PODS_MAX_DEFAULT: u64 = 110;
/// If the scheduler's message contains one of these texts, an additional machine can solve the pod's problem. Other
/// problems, such as a selector that no node matches, would remain.
const CAPACITY_PROBLEMS: [&str; 7] = [
    "Insufficient ",
    "Too many pods",
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "free ports",
    "termination notice",
    "were unschedulable",
];

/// Whether a pod has no node, and might be scheduled if there were an additional machine.
fn waits_for_capacity(pod: &Pod) -> bool {
    let scheduled = condition(pod, "PodScheduled").filter(|condition| condition.status == "False");
    let message = scheduled.and_then(|condition| condition.message.as_deref());
    let is_capacity_problem =
        |message: &str| CAPACITY_PROBLEMS.iter().any(|part| message.contains(part));
    node_name(pod).is_none() && is_active(pod) && message.is_some_and(is_capacity_problem)
}

/// The pods that wait for capacity. The set is updated whenever a pod changes. Scanning all pods instead would block
/// the leader's thread, which also runs Raft.
#[derive(Debug, Default)]
pub struct PendingPods(BTreeMap<ObjectKey, Requests>);

impl PendingPods {
    /// Records the new state of a pod. `pod` is `None` if the pod was removed.
    pub fn update(&mut self, key: &ObjectKey, pod: Option<&Pod>) {
        let waiting = pod.filter(|pod| waits_for_capacity(pod));
        if let Some(requested) = waiting.and_then(|pod| requests(pod).ok()) {
            self.0.insert(key.clone(), requested);
        } else {
            self.0.remove(key);
        }
    }

    /// The number of pods.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// The resource requests of the pods that wait for capacity, one entry per pod.
pub(super) struct PendingRequests(Vec<Requests>);

impl PendingRequests {
    pub(super) fn of(pending: &PendingPods) -> Self {
        Self(pending.0.values().copied().collect())
    }

    /// Returns how many more machines of this pool (a named group of machines) the pods need, at most `limit`. Pods
    /// that fit on the pool's machines are removed from `self`, so that the next pool does not count them. If no
    /// machine of the pool has ever joined the cluster, the machines' capacity is unknown, and the result is 1.
    pub(super) fn machines_needed(&mut self, pool: &[PoolMachine<'_>], limit: usize) -> usize {
        if self.0.is_empty() || limit == 0 {
            return 0;
        }
        let nodes = pool.iter().filter_map(|(_, node)| *node);
        let capacities = nodes.map(|(_, node)| capacity(node));
        let Some((cpu, memory, max_pods)) = capacities.max() else {
            self.0.clear();
            return 1;
        };
        let fits = |request: &Requests| request.cpu_millis <= cpu && request.memory_bytes <= memory;
        let (fitting, too_large): (Vec<_>, _) = self.0.drain(..).partition(fits);
        self.0 = too_large;
        let sum = |amount_of: fn(&Requests) -> u64| {
            fitting
                .iter()
                .map(|request| u128::from(amount_of(request)))
                .sum::<u128>()
        };
        let machines_for =
            |total: u128, per_machine: u64| total.div_ceil(u128::from(per_machine.max(1)));
        let machines = machines_for(sum(|request| request.cpu_millis), cpu)
            .max(machines_for(sum(|request| request.memory_bytes), memory))
            .max(machines_for(fitting.len() as u128, max_pods));
        usize::try_from(machines).unwrap_or(usize::MAX).min(limit)
    }
}

/// A node's allocatable resources: millicores, bytes of memory, and pods.
fn capacity(node: &Node) -> (u64, u64, u64) {
    let status = node.status.as_ref();
    let amounts = status.and_then(|status| status.allocatable.as_ref());
    let amount = |name: &str| Quantity::parse(&amounts?.get(name)?.0).ok();
    (
        amount("cpu").map_or(0, Quantity::millis),
        amount("memory").map_or(0, Quantity::value),
        amount("pods").map_or(PODS_MAX_DEFAULT, Quantity::value),
    )
}
