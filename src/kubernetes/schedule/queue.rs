//! [`PendingPods`] holds pods that wait for a node. A pod is "due" when the scheduler should try to place it. A new pod
//! is due at once. A pod that did not fit is "parked" until the cluster changes or a delay has passed.
//!
//! The queue does no I/O: `now` comes from the caller's monotonic clock. The queue holds only keys, and the pods
//! themselves are in the cache.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_backoff::Backoff;
use kagero_resource::ObjectKey;
use kagero_resource::cache::pods::{is_bound, is_terminated, is_terminating};
use rand::{Rng, RngCore};

/// First back-off of a pod that did not fit (Kubernetes' `podInitialBackoffSeconds`).
const BACKOFF_INITIAL: Duration = Duration::from_secs(1);
/// Longest back-off of a pod (Kubernetes' `podMaxBackoffSeconds`).
const BACKOFF_MAX: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX);
/// A pod that does not fit is tried again after this delay even if the cluster has not changed. This covers changes
/// that the scheduler has missed. Kubernetes waits five times as long.
const UNSCHEDULABLE_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The maximum number of pods in one plan, which is one run of the scheduler. This limits how long the scheduler blocks
/// its thread.
pub const PODS_PER_PLAN_MAX: usize = 100;
/// The maximum number of pods that one call unparks after a change in the cluster. The remaining pods are unparked in
/// later calls, so that a hundred thousand parked pods do not delay other work.
const UNPARKED_PER_CALL_MAX: usize = 1_000;

/// Whether Kagero's scheduler must place a pod. This is the case if the pod has no node, has not ended, is not being
/// deleted and has no scheduling gates. Also, its `schedulerName` must be `default-scheduler` or empty.
pub fn needs_scheduling(pod: &Pod) -> bool {
    let spec = pod.spec.as_ref();
    let scheduler = spec.and_then(|s| s.scheduler_name.as_deref());
    let gates = spec.and_then(|s| s.scheduling_gates.as_ref());
    let uses_default_scheduler =
        scheduler.is_none_or(|name| matches!(name, "" | "default-scheduler"));
    uses_default_scheduler
        && gates.is_none_or(Vec::is_empty)
        && !is_bound(pod)
        && !is_terminated(pod)
        && !is_terminating(pod)
}

/// The state of one pod in the queue.
#[derive(Clone, Debug, Default)]
struct QueuedPod {
    attempts: u32,
    /// The end of the back-off. A change in the cluster does not make the pod due before this time.
    not_before: Duration,
    /// When the pod will be tried again. `None` while the pod is part of a running plan.
    due: Option<Duration>,
    /// The value of `PendingPods::capacity_changes` when the pod was parked. `None` if the pod is not parked.
    parked_at_change: Option<u64>,
    /// Why the pod did not fit in its last attempt.
    message: String,
}

/// Pods that wait for a node.
///
/// Invariant: `due` has one entry for each pod whose `QueuedPod::due` is set. `parked` has one entry for each pod whose
/// `QueuedPod::parked_at_change` is set. `awaiting_neighbours` is a subset of the pods in `parked`.
#[derive(Debug, Default)]
pub struct PendingPods {
    waiting: BTreeMap<ObjectKey, QueuedPod>,
    due: BTreeSet<(Duration, ObjectKey)>,
    /// The parked pods, as (`QueuedPod::parked_at_change`, key).
    parked: BTreeSet<(u64, ObjectKey)>,
    /// Parked pods with affinity or topology spread rules. They may fit as soon as another pod gets a node.
    awaiting_neighbours: BTreeSet<ObjectKey>,
    /// The number of changes so far that may have freed capacity.
    capacity_changes: u64,
}

impl PendingPods {
    /// Adds a pod that has no node. A pod that is already in the queue keeps its position and its back-off.
    pub fn add(&mut self, key: ObjectKey, now: Duration) {
        if !self.waiting.contains_key(&key) {
            self.waiting.insert(key.clone(), QueuedPod::default());
            self.set_due(&key, now);
        }
    }

    /// Removes a pod that has a node now, or is gone.
    pub fn remove(&mut self, key: &ObjectKey) {
        self.unpark(key);
        if let Some(QueuedPod { due: Some(at), .. }) = self.waiting.remove(key) {
            self.due.remove(&(at, key.clone()));
        }
    }

    /// Takes at most [`PODS_PER_PLAN_MAX`] pods that are due. The caller must later either remove each pod, or give the
    /// pod back, for example with [`Self::on_unschedulable`].
    pub fn take(&mut self, now: Duration) -> Vec<ObjectKey> {
        self.unpark_after_capacity_change(now);
        let due_entries = self.due.iter().take_while(|(at, _)| *at <= now);
        let due_entries: Vec<_> = due_entries.take(PODS_PER_PLAN_MAX).cloned().collect();
        for entry in &due_entries {
            self.unpark(&entry.1);
            self.due.remove(entry);
            let waiting = self.waiting.get_mut(&entry.1);
            waiting.expect("`due` holds only keys of `waiting`").due = None;
        }
        due_entries.into_iter().map(|(_, key)| key).collect()
    }

    /// Gives back a pod that did not fit. Returns whether `message` differs from the pod's previous message.
    pub fn on_unschedulable(
        &mut self,
        key: &ObjectKey,
        message: &str,
        now: Duration,
        entropy: &mut dyn RngCore,
    ) -> bool {
        self.back_off(key, now, entropy);
        self.set_due(key, now + UNSCHEDULABLE_RETRY_DELAY);
        self.unpark(key);
        let Some(waiting) = self.waiting.get_mut(key) else {
            return false;
        };
        waiting.parked_at_change = Some(self.capacity_changes);
        self.parked.insert((self.capacity_changes, key.clone()));
        let is_new_reason = waiting.message != message;
        message.clone_into(&mut waiting.message);
        is_new_reason
    }

    /// Records that a parked pod has affinity or topology spread rules, so it may fit when another pod gets a node.
    pub fn await_neighbours(&mut self, key: &ObjectKey) {
        if self
            .waiting
            .get(key)
            .is_some_and(|waiting| waiting.parked_at_change.is_some())
        {
            self.awaiting_neighbours.insert(key.clone());
        }
    }

    /// Called when a pod got a node. The pods in `awaiting_neighbours` are retried as soon as their back-off allows. If
    /// there are too many for one call, the remaining pods are retried in the next call.
    pub fn on_other_pod_placed(&mut self, now: Duration) {
        for _ in 0..UNPARKED_PER_CALL_MAX {
            let Some(key) = self.awaiting_neighbours.pop_first() else {
                return;
            };
            self.unpark(&key);
            let at = self.waiting[&key].not_before.max(now);
            self.set_due(&key, at);
        }
    }

    /// Gives back a pod that fitted, but whose binding could not be written.
    pub fn on_bind_failed(&mut self, key: &ObjectKey, now: Duration, entropy: &mut dyn RngCore) {
        if let Some(at) = self.back_off(key, now, entropy) {
            self.set_due(key, at);
        }
    }

    /// Gives back a pod that the plan did not consider. The pod is due at once, behind the pods that are already due.
    pub fn postpone(&mut self, key: &ObjectKey, now: Duration) {
        self.set_due(key, now);
    }

    /// Gives back a pod whose volumes are being created. The pod is due when its PersistentVolumeClaims change, or
    /// after `UNSCHEDULABLE_RETRY_DELAY`.
    pub fn await_volumes(&mut self, key: &ObjectKey, now: Duration) {
        self.set_due(key, now + UNSCHEDULABLE_RETRY_DELAY);
    }

    /// Makes a pod due because its claims have changed. Does nothing if the pod is not in the queue, or is being
    /// bound.
    pub fn wake(&mut self, key: &ObjectKey, now: Duration) {
        let is_queued = self
            .waiting
            .get(key)
            .is_some_and(|waiting| waiting.due.is_some());
        if is_queued {
            self.unpark(key);
            self.set_due(key, now);
        }
    }

    /// Called after a change that may have freed capacity. All pods are retried as soon as their back-off allows.
    pub fn on_capacity_freed(&mut self) {
        self.capacity_changes += 1;
    }

    /// The time at which the next pod is due. The time may be in the past.
    pub fn next_due(&self) -> Option<Duration> {
        if self.next_to_unpark().is_some() {
            return Some(Duration::ZERO);
        }
        self.due.first().map(|(at, _)| *at)
    }

    /// The next pod whose last failed attempt was before the last change of capacity.
    fn next_to_unpark(&self) -> Option<&ObjectKey> {
        let first = self
            .parked
            .first()
            .filter(|(count, _)| *count < self.capacity_changes);
        first.map(|(_, key)| key)
    }

    /// Makes a limited number of parked pods due, because they may fit now.
    fn unpark_after_capacity_change(&mut self, now: Duration) {
        for _ in 0..UNPARKED_PER_CALL_MAX {
            let Some(key) = self.next_to_unpark().cloned() else {
                return;
            };
            self.unpark(&key);
            let at = self.waiting[&key].not_before.max(now);
            self.set_due(&key, at);
        }
    }

    fn unpark(&mut self, key: &ObjectKey) {
        self.awaiting_neighbours.remove(key);
        let waiting = self.waiting.get_mut(key);
        if let Some(count) = waiting.and_then(|waiting| waiting.parked_at_change.take()) {
            self.parked.remove(&(count, key.clone()));
        }
    }

    /// The number of waiting pods, including the pods that are part of a running plan.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no pod waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Counts a failed attempt and starts the pod's next back-off. Returns the time at which that back-off ends.
    fn back_off(
        &mut self,
        key: &ObjectKey,
        now: Duration,
        entropy: &mut dyn RngCore,
    ) -> Option<Duration> {
        let waiting = self.waiting.get_mut(key)?;
        let backoff = BACKOFF.delay(waiting.attempts);
        waiting.attempts = waiting.attempts.saturating_add(1);
        // Up to half of the back-off is random, so that pods that failed together are not tried again together.
        waiting.not_before = now + backoff / 2 + backoff.mul_f64(entropy.random_range(0.0..0.5));
        Some(waiting.not_before)
    }

    fn set_due(&mut self, key: &ObjectKey, at: Duration) {
        let Some(waiting) = self.waiting.get_mut(key) else {
            return;
        };
        if let Some(before) = waiting.due.replace(at) {
            self.due.remove(&(before, key.clone()));
        }
        self.due.insert((at, key.clone()));
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    const fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("default", name)
    }

    #[test]
    fn a_new_pod_is_due_immediately_and_only_once() {
        let mut pods = PendingPods::default();
        pods.add(key("a"), seconds(1));
        pods.add(key("a"), seconds(1));
        assert_eq!(pods.next_due(), Some(seconds(1)));
        assert_eq!(pods.take(seconds(1)), [key("a")]);
        assert!(pods.take(seconds(1)).is_empty());
        pods.remove(&key("a"));
        assert!(pods.is_empty());
    }

    #[test]
    fn a_pod_that_does_not_fit_waits_for_capacity_or_a_minute() {
        let mut entropy = StdRng::seed_from_u64(1);
        let mut pods = PendingPods::default();
        pods.add(key("a"), seconds(0));
        pods.take(seconds(0));
        assert!(pods.on_unschedulable(&key("a"), "full", seconds(0), &mut entropy));
        assert_eq!(pods.next_due(), Some(seconds(60)));
        pods.on_capacity_freed();
        assert_eq!(
            pods.next_due(),
            Some(seconds(0)),
            "`take` must be called at once, so that it can unpark the pod"
        );
        assert!(pods.take(seconds(0)).is_empty());
        let due = pods.next_due().unwrap();
        assert!(due >= seconds(1) / 2 && due <= seconds(1), "{due:?}");
        pods.take(due);
        assert!(!pods.on_unschedulable(&key("a"), "full", due, &mut entropy));
        pods.on_capacity_freed();
        assert_eq!(pods.take(seconds(30)), [key("a")]);
    }

    #[test]
    fn many_parked_pods_become_due_in_batches() {
        let mut entropy = StdRng::seed_from_u64(1);
        let mut pods = PendingPods::default();
        let count = 3 * UNPARKED_PER_CALL_MAX;
        for index in 0..count {
            pods.add(key(&index.to_string()), seconds(0));
        }
        let mut tried_count = 0;
        while tried_count < count {
            for key in pods.take(seconds(0)) {
                pods.on_unschedulable(&key, "full", seconds(0), &mut entropy);
                tried_count += 1;
            }
        }
        assert_eq!(pods.next_due(), Some(seconds(60)));
        pods.on_capacity_freed();
        for batches_left in [2, 1, 0] {
            pods.take(seconds(0));
            assert_eq!(pods.parked.len(), batches_left * UNPARKED_PER_CALL_MAX);
        }
        assert!(pods.next_due().unwrap() <= seconds(1));
        for index in 0..count {
            pods.remove(&key(&index.to_string()));
        }
        assert!(pods.due.is_empty() && pods.parked.is_empty() && pods.is_empty());
    }

    #[test]
    fn a_pod_with_affinity_is_tried_again_when_another_gets_a_node() {
        let mut entropy = StdRng::seed_from_u64(1);
        let mut pods = PendingPods::default();
        for name in ["a", "b"] {
            pods.add(key(name), seconds(0));
        }
        pods.take(seconds(0));
        for name in ["a", "b"] {
            pods.on_unschedulable(&key(name), "alone", seconds(0), &mut entropy);
        }
        pods.await_neighbours(&key("b"));
        pods.on_other_pod_placed(seconds(2));
        assert_eq!(pods.take(seconds(2)), [key("b")]);
        pods.remove(&key("b"));
        pods.await_neighbours(&key("b"));
        assert!(pods.awaiting_neighbours.is_empty());
    }

    #[test]
    fn back_off_is_bounded() {
        let mut entropy = StdRng::seed_from_u64(1);
        let mut pods = PendingPods::default();
        pods.add(key("a"), seconds(0));
        for _ in 0..10 {
            let now = pods.next_due().unwrap();
            pods.take(now);
            pods.on_bind_failed(&key("a"), now, &mut entropy);
            assert!(pods.next_due().unwrap() <= now + BACKOFF_MAX);
        }
    }

    #[test]
    fn a_pod_removed_while_being_planned_is_not_queued_again() {
        let mut entropy = StdRng::seed_from_u64(1);
        let mut pods = PendingPods::default();
        pods.add(key("a"), seconds(0));
        pods.take(seconds(0));
        pods.remove(&key("a"));
        assert!(!pods.on_unschedulable(&key("a"), "full", seconds(0), &mut entropy));
        pods.on_bind_failed(&key("a"), seconds(0), &mut entropy);
        assert_eq!(pods.next_due(), None);
    }
}
