//! Decides how many pods a Job should run now, and creates or deletes pods to reach that number.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_backoff::Backoff;
use kagero_resource::Deletion;
use kagero_resource::cache::pods::{has_finished_without_containers, is_terminated, phase};
use kagero_resource::schema::json::{ensure_object, items_mut};
use serde_json::{Value, json};

use super::policy::{ended_at, was_disrupted};
use super::tally::{COMPLETION_INDEX, INDEX_FAILURES, Tally, failures_before, index_of};
use super::{JobSync, OwnedPod, TRACKING_FINALIZER};
use crate::Outcome;
use crate::pod_control::{BURST_PODS_MAX, PodControl};
use crate::replicas::deletion_order;

/// The back-off after the first failure. It doubles with each failure, up to [`BACKOFF_MAX`], as in Kubernetes.
const BACKOFF_INITIAL: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(600);
const BACKOFF: Backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX);

impl JobSync<'_> {
    /// Whether the Job has this completion index.
    pub(super) fn has_index(&self, index: i32) -> bool {
        (0..self.spec.completions.unwrap_or_default()).contains(&index)
    }

    /// Creates the missing pods, or deletes some if there are too many.
    pub(super) fn sync_pods(
        &self,
        tally: &Tally<'_>,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) {
        let active: Vec<OwnedPod<'_>> = self.active().collect();
        let parallelism = self.spec.parallelism.unwrap_or(1);
        let desired = match self.spec.completions {
            // After the first success, the running pods may finish, but no new pods are created.
            None if tally.total_succeeded > 0 => active.len(),
            None => usize::try_from(parallelism).unwrap_or_default(),
            Some(completions) => {
                let remaining = parallelism.min(completions.saturating_sub(tally.total_succeeded));
                usize::try_from(remaining).unwrap_or_default()
            }
        };
        let surplus_pods = self.surplus_pods(&active, tally, desired);
        if !surplus_pods.is_empty() {
            for (key, pod) in surplus_pods.into_iter().take(BURST_PODS_MAX) {
                control.delete(key, pod, Deletion::default(), outcome);
            }
            return;
        }
        let waits_for_terminating = self.spec.pod_replacement_policy.as_deref() == Some("Failed");
        let terminating = if waits_for_terminating {
            self.terminating().count()
        } else {
            0
        };
        let pods_to_create = desired.saturating_sub(active.len() + terminating);
        if pods_to_create == 0 {
            return;
        }
        if self.is_indexed() {
            return self.create_indexed(
                pods_to_create,
                waits_for_terminating,
                tally,
                control,
                outcome,
            );
        }
        let backoff = self.remaining_backoff();
        if !backoff.is_zero() {
            return outcome.requeue_within(backoff);
        }
        for _ in 0..pods_to_create {
            if control.is_full() {
                return;
            }
            let pod = control.pod_with_generated_name(self.cache, Some(&self.spec.template));
            control.create(with_tracking_finalizer(pod), outcome);
        }
    }

    /// The pods to delete: pods beyond the `desired` number, and pods whose index is a duplicate or no longer needed.
    fn surplus_pods<'p>(
        &self,
        active: &[OwnedPod<'p>],
        tally: &Tally<'_>,
        desired: usize,
    ) -> Vec<OwnedPod<'p>> {
        let mut sorted = active.to_vec();
        // `deletion_order` takes each pod with the number of replicas on its node. A Job ignores that number and passes
        // 0.
        sorted.sort_by(|a, b| deletion_order((a.1, 0), (b.1, 0)));
        let (mut surplus_pods, mut candidates) = (Vec::new(), sorted);
        if self.is_indexed() {
            let mut seen_indexes = BTreeSet::new();
            // If several pods have the same index, keep the most useful pod, which is the last in deletion order.
            candidates.reverse();
            let is_needed = |(_, pod): &OwnedPod<'_>| {
                let index = index_of(pod).filter(|index| self.has_index(*index));
                index.is_some_and(|index| {
                    !tally.completed_indexes.contains(index) && seen_indexes.insert(index)
                })
            };
            (candidates, surplus_pods) = candidates.into_iter().partition(is_needed);
            candidates.reverse();
        }
        candidates.truncate(candidates.len().saturating_sub(desired));
        surplus_pods.extend(candidates);
        surplus_pods
    }

    /// Creates pods for the lowest unfinished indexes that have no pod.
    fn create_indexed(
        &self,
        pods_to_create: usize,
        waits_for_terminating: bool,
        tally: &Tally<'_>,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) {
        let has_limit_per_index = self.spec.backoff_limit_per_index.is_some();
        let backoff = if has_limit_per_index {
            Duration::ZERO
        } else {
            self.remaining_backoff()
        };
        if !backoff.is_zero() {
            return outcome.requeue_within(backoff);
        }
        let indexes_with_pod = self
            .active()
            .chain(self.terminating().filter(|_| waits_for_terminating));
        let indexes_with_pod: BTreeSet<i32> = indexes_with_pod
            .filter_map(|(_, pod)| index_of(pod))
            .collect();
        let completions = self.spec.completions.unwrap_or_default();
        // A status may list two billion failed indexes. This is fast, because `finished.missing` skips whole intervals.
        let finished = tally.completed_indexes.union(&tally.failed_indexes);
        let pending = finished
            .missing(completions)
            .filter(|index| !indexes_with_pod.contains(index));
        for index in pending.take(pods_to_create) {
            if control.is_full() {
                return;
            }
            let failed_pod = tally.to_replace.get(&index);
            if let Some(failed_pod) = failed_pod {
                let backoff = backoff_after(failed_pod.pod_entry.1, failed_pod.failures, self.now);
                if !backoff.is_zero() {
                    outcome.requeue_within(backoff);
                    continue;
                }
            }
            let failures = has_limit_per_index.then(|| {
                // The new pod may replace a pod that is still terminating. It then inherits that pod's failure count.
                let terminating = self
                    .terminating()
                    .filter(|(_, pod)| index_of(pod) == Some(index));
                let inherited = terminating.map(|(_, pod)| failures_before(pod));
                let counted = failed_pod.map(|failed_pod| failed_pod.failures);
                inherited.chain(counted).max().unwrap_or(0)
            });
            let pod = self.indexed_pod(index, failures, control);
            control.create(pod, outcome);
        }
    }

    fn indexed_pod(
        &self,
        index: i32,
        failures: Option<i32>,
        control: &mut PodControl<'_>,
    ) -> Value {
        let hostname = format!("{}-{index}", self.key.name);
        let prefix = format!("{hostname}-");
        let name = control.unused_name(self.cache, &prefix);
        let mut pod = with_tracking_finalizer(control.pod(Some(&self.spec.template), &name));
        let metadata = &mut pod["metadata"];
        metadata["generateName"] = prefix.into();
        ensure_object(metadata, "labels")[COMPLETION_INDEX] = json!(index.to_string());
        let annotations = ensure_object(metadata, "annotations");
        annotations[COMPLETION_INDEX] = json!(index.to_string());
        if let Some(failures) = failures {
            annotations[INDEX_FAILURES] = json!(failures.to_string());
        }
        let spec = &mut pod["spec"];
        spec["hostname"] = hostname.into();
        for list in ["initContainers", "containers"] {
            for container in items_mut(spec, list) {
                let env = &mut container["env"];
                let variables = env.as_array().into_iter().flatten();
                let is_set = variables
                    .into_iter()
                    .any(|variable| variable["name"] == INDEX_VARIABLE);
                if is_set {
                    continue;
                }
                let path = format!("metadata.annotations['{COMPLETION_INDEX}']");
                let variable =
                    json!({"name": INDEX_VARIABLE, "valueFrom": {"fieldRef": {"fieldPath": path}}});
                match env.as_array_mut() {
                    Some(env) => env.push(variable),
                    None => *env = json!([variable]),
                }
            }
        }
        pod
    }

    /// How long to wait before creating pods, after the most recent pods have failed. A disrupted pod (deleted,
    /// evicted, or lost with its node) causes no back-off, unless the pod failed before any of its containers was
    /// created.
    fn remaining_backoff(&self) -> Duration {
        let ended = self.pods.iter().filter(|(_, pod)| is_terminated(pod));
        let mut ended: Vec<(Timestamp, &Pod)> =
            ended.map(|(_, pod)| (ended_at(pod), &***pod)).collect();
        ended.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        let ended_since_last_success = ended
            .iter()
            .take_while(|(_, pod)| phase(pod) != "Succeeded");
        let mut failed = ended_since_last_success
            .filter(|(_, pod)| !was_disrupted(pod) || has_finished_without_containers(pod));
        let Some((_, last)) = failed.next() else {
            return Duration::ZERO;
        };
        backoff_after(last, 1 + failed.count() as i32, self.now)
    }
}

/// The environment variable that holds a pod's completion index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// The remaining back-off, counted from the end of `pod`. `failures` is the number of consecutive failures.
fn backoff_after(pod: &Pod, failures: i32, now: Timestamp) -> Duration {
    let Some(doublings) = u32::try_from(failures.saturating_sub(1)).ok() else {
        return Duration::ZERO;
    };
    let elapsed = Duration::try_from(now.duration_since(ended_at(pod))).unwrap_or_default();
    BACKOFF.delay(doublings).saturating_sub(elapsed)
}

/// Adds the tracking finalizer, which keeps the pod until the Job's status has counted the pod.
fn with_tracking_finalizer(mut pod: Value) -> Value {
    let finalizers = &mut pod["metadata"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(finalizers) => finalizers.push(TRACKING_FINALIZER.into()),
        None => *finalizers = json!([TRACKING_FINALIZER]),
    }
    pod
}
