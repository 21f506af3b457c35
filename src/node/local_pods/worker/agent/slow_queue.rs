//! [`SlowQueue`] queues the operations that mostly wait: image pulls, hooks, and stops with a grace period.
//!
//! A pod decides how long its hooks and stops take, so two large pods can use up any limit for days. Therefore each pod
//! may always run one such operation.

use std::collections::{BTreeMap, VecDeque};

use kagero_agent::{Operation, Uid};

use super::QueuedOperation;

/// While this many operations run, only a pod without a running operation may start one. The limit is higher than the
/// number of pods on a node.
const RUNNING_MAX: usize = 512;

/// The queue. Invariants: `running_count` is the sum of the pods' counts, and each pod has a running or waiting operation.
#[derive(Default)]
pub(super) struct SlowQueue {
    pods: BTreeMap<Uid, PodOperations>,
    running_count: usize,
}

#[derive(Default)]
struct PodOperations {
    running_count: usize,
    /// Each operation has its ticket. Earlier operations have lower tickets.
    waiting: VecDeque<(u64, Operation)>,
}

impl SlowQueue {
    pub(super) fn push(&mut self, (ticket, uid, operation): QueuedOperation) {
        let pod = self.pods.entry(uid).or_default();
        pod.waiting.push_back((ticket, operation));
    }

    /// Returns the oldest operation that may start, and counts it as running.
    pub(super) fn pop(&mut self) -> Option<QueuedOperation> {
        let has_room = self.running_count < RUNNING_MAX;
        let pods = self.pods.iter_mut();
        let (uid, pod) = pods
            .filter(|(_, pod)| !pod.waiting.is_empty() && (has_room || pod.running_count == 0))
            .min_by_key(|(_, pod)| pod.waiting[0].0)?;
        let (ticket, operation) = pod.waiting.pop_front()?;
        pod.running_count += 1;
        self.running_count += 1;
        Some((ticket, uid.clone(), operation))
    }

    /// Counts an operation of another queue as running, because it has taken too long.
    pub(super) fn on_overdue(&mut self, uid: &Uid) {
        self.pods.entry(uid.clone()).or_default().running_count += 1;
        self.running_count += 1;
    }

    /// Records that a running operation of this pod has ended.
    pub(super) fn on_ended(&mut self, uid: &Uid) {
        let Some(pod) = self.pods.get_mut(uid) else {
            return;
        };
        pod.running_count -= 1;
        self.running_count -= 1;
        if pod.running_count == 0 && pod.waiting.is_empty() {
            self.pods.remove(uid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_may_run_one_operation_even_if_another_pod_uses_up_the_limit() {
        let mut queue = SlowQueue::default();
        let (large, small) = ("large".to_owned(), "small".to_owned());
        let pods = std::iter::repeat_n(&large, RUNNING_MAX + 1).chain([&small, &small]);
        for (ticket, uid) in (0..).zip(pods) {
            let operation = Operation::RemovePod { uid: uid.clone() };
            queue.push((ticket, uid.clone(), operation));
        }
        let start_all = |queue: &mut SlowQueue| -> Vec<u64> {
            std::iter::from_fn(|| Some(queue.pop()?.0)).collect()
        };
        let limit = RUNNING_MAX as u64;
        let expected: Vec<u64> = (0..limit).chain([limit + 1]).collect();
        assert_eq!(start_all(&mut queue), expected);
        queue.on_ended(&small);
        assert_eq!(start_all(&mut queue), [limit + 2]);
        queue.on_ended(&small);
        assert_eq!(queue.pods.len(), 1);
        assert!(queue.pop().is_none());
        queue.on_ended(&large);
        assert_eq!(start_all(&mut queue), [limit]);
    }
}
