//! How many machines the waiting pods need.
//!
//! This is an estimate from the sum of the pods' requests. The scheduler makes the real decision, and a surplus machine
//! soon becomes idle.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, Pod};

use super::Member;
use crate::resource::cache::pods::{Requests, condition, is_active, node_name, requests};
use crate::resource::schema::quantity::Quantity;
use crate::resource::{Cache, ObjectKey};

/// The maximum number of pods on a machine whose node reports no limit: Kubernetes' default.
const PODS_MAX_DEFAULT: u64 = 110;
/// Parts of the scheduler's messages that name problems which another machine can solve. Other problems, such as a
/// selector that no node matches, would remain.
const REMEDIED: [&str; 7] = [
    "Insufficient ",
    "Too many pods",
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "free ports",
    "termination notice",
    "were unschedulable",
];

/// Whether a pod has no node, and a further machine may help it.
pub fn waits_for_room(pod: &Pod) -> bool {
    let scheduled = condition(pod, "PodScheduled").filter(|one| one.status == "False");
    let why = scheduled.and_then(|one| one.message.as_deref());
    let remedied = |why: &str| REMEDIED.iter().any(|part| why.contains(part));
    node_name(pod).is_none() && is_active(pod) && why.is_some_and(remedied)
}

/// What the waiting pods request.
pub(super) struct Waiting(Vec<Requests>);

impl Waiting {
    pub(super) fn of(cache: &Cache, pending: &BTreeSet<ObjectKey>) -> Self {
        let pods = pending.iter().filter_map(|key| cache.get::<Pod>(key));
        let pods = pods.filter(|pod| waits_for_room(pod));
        Self(pods.filter_map(|pod| requests(pod).ok()).collect())
    }

    /// How many more machines of a pool the pods need, at most `room`. Pods that fit there are not counted for the next
    /// pool. If no machine of the pool has ever joined, only one is started first.
    pub(super) fn machines(&mut self, pool: &[Member<'_>], room: usize) -> usize {
        if self.0.is_empty() || room == 0 {
            return 0;
        }
        let nodes = pool.iter().filter_map(|(_, node)| *node);
        let largest = nodes.map(|(_, node)| capacity(node));
        let Some((cpu, memory, pods)) = largest.max() else {
            self.0.clear();
            return 1;
        };
        let fits = |one: &Requests| one.cpu_millis <= cpu && one.memory_bytes <= memory;
        let (here, elsewhere): (Vec<_>, _) = self.0.drain(..).partition(fits);
        self.0 = elsewhere;
        let sum =
            |of: fn(&Requests) -> u64| here.iter().map(|one| u128::from(of(one))).sum::<u128>();
        let share = |used: u128, each: u64| used.div_ceil(u128::from(each.max(1)));
        let machines = share(sum(|one| one.cpu_millis), cpu)
            .max(share(sum(|one| one.memory_bytes), memory))
            .max(share(here.len() as u128, pods));
        usize::try_from(machines).unwrap_or(usize::MAX).min(room)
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
