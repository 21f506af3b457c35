//! [`Jobs`] runs pods until enough have succeeded, or until the Job exceeds one of its limits and fails.
//!
//! Pods are counted as in Kubernetes: each pod has a *tracking finalizer* until the Job's status counts the pod. So a
//! pod's result is not lost when its machine is lost, and no pod is counted twice.
//!
//! One rule differs from Kubernetes, because Kagero expects to lose machines often. A pod that was evicted, deleted or
//! lost with its node does not use up a retry (it does not count towards `backoffLimit`), unless a `podFailurePolicy`
//! rule with the action `Count` matches it.

mod create;
mod end;
mod policy;
mod tally;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kagero_resource::cache::pods::{is_active, is_ready, is_terminated, is_terminating};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::request::time::whole_second;
use kagero_resource::{Cache, Deletion, ObjectKey, PatchType, Request, ResourceName, Verb, Writer};
use rand::RngCore;
use serde_json::{Value, json};
use tally::Tally;

use super::claim::{ControllerRefManager, ManagedObjects, adopters, controlling_owners, may_adopt};
use super::kinds::has_finalizer;
use super::patches::omit_zero;
use super::pod_control::{BURST_PODS_MAX, PodControl, Workload, is_namespace_terminating};
use super::{Adopters, Controller, Level, Outcome, ReconcileError};

const COMPONENT: &str = "job-controller";
const WORKLOAD: Workload = Workload {
    writer: WRITER,
    component: COMPONENT,
    api_version: "batch/v1",
    kind: "Job",
};
const WRITER: Writer = Writer {
    user: "system:kagero:job-controller",
};
/// The finalizer of pods that their Job has not counted yet.
pub(crate) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The `managedBy` value of the Jobs that this controller manages.
const CONTROLLER_NAME: &str = "kubernetes.io/job-controller";

/// The controller of Jobs.
#[derive(Debug, Default)]
pub struct Jobs;

impl Controller for Jobs {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Job::KIND_PREFIX => vec![change.key.clone()],
            Pod::KIND_PREFIX => controlling_owners::<Job>(change),
            _ => Vec::new(),
        }
    }

    fn may_adopt(&self, change: &Change, cache: &Cache) -> bool {
        may_adopt::<Job, Pod>(change, cache)
    }

    fn adopters(&self, pod: &ObjectKey, cache: &Cache, after: Option<&ObjectKey>) -> Adopters {
        adopters::<Job, Pod>(pod, cache, after)
    }

    fn kind_prefix(&self) -> &'static str {
        Job::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(job) = cache.get::<Job>(key) else {
            return Ok(outcome);
        };
        let spec = job.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<Job>(key))?;
        if spec
            .managed_by
            .as_deref()
            .is_some_and(|manager| manager != CONTROLLER_NAME)
        {
            return Ok(outcome);
        }
        let owner = ControllerRefManager::of(WRITER, key, &**job)?;
        let pods = owner.adopt_and_release::<Pod>(cache, |_| true, &mut outcome);
        if !outcome.writes.is_empty() {
            // `claim` is still adopting or releasing pods. Wait for that, because a second write to the same version of
            // a pod would conflict.
            return Ok(outcome);
        }
        let job_sync = JobSync {
            cache,
            key,
            job,
            spec,
            pods,
            now,
        };
        let mut control = PodControl::new(WORKLOAD, key, &job.metadata, now, entropy);
        if job.metadata.deletion_timestamp.is_some()
            || is_namespace_terminating(cache, &key.namespace)
        {
            job_sync.untrack_all_pods(&mut outcome);
        } else if let Some(final_condition) = job_sync
            .condition("Complete")
            .or(job_sync.condition("Failed"))
        {
            job_sync.clean_up(final_condition, &mut control, &mut outcome);
        } else {
            job_sync.sync_unfinished(&mut control, &mut outcome);
        }
        Ok(outcome)
    }
}

/// The inputs of one reconciliation: a Job, its pods, and the time.
struct JobSync<'a> {
    cache: &'a Cache,
    key: &'a ObjectKey,
    job: &'a Job,
    spec: &'a JobSpec,
    pods: ManagedObjects<'a, Pod>,
    now: Timestamp,
}

type OwnedPod<'a> = (&'a ObjectKey, &'a Arc<Pod>);

/// Whether the pod has succeeded or failed, or can no longer report a result.
fn has_ended(pod: &Pod) -> bool {
    // A pod that was deleted without a grace period does not run any more. Its object exists only because of a
    // finalizer.
    is_terminated(pod) || pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// Whether the pod has the [`TRACKING_FINALIZER`].
fn is_tracked(pod: &Pod) -> bool {
    has_finalizer(&pod.metadata, TRACKING_FINALIZER)
}

impl<'a> JobSync<'a> {
    /// The Job's condition of this type, if the condition's status is `True`.
    fn condition(&self, kind: &str) -> Option<&'a JobCondition> {
        let status = self.job.status.as_ref();
        let conditions = status.and_then(|status| status.conditions.as_ref());
        let mut conditions = conditions.into_iter().flatten();
        conditions.find(|c| c.type_ == kind && c.status == "True")
    }

    fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    /// Pods that may still succeed, and that are not being deleted.
    fn active(&self) -> impl Iterator<Item = OwnedPod<'a>> {
        self.pods.iter().copied().filter(|(_, pod)| is_active(pod))
    }

    /// Pods that were deleted and have not ended yet.
    fn terminating(&self) -> impl Iterator<Item = OwnedPod<'a>> {
        let pods = self.pods.iter().copied();
        pods.filter(|(_, pod)| is_terminating(pod) && !has_ended(pod))
    }

    /// Reconciles an unfinished Job: updates its status, and creates or deletes pods.
    fn sync_unfinished(&self, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        let tally = Tally::of(self);
        let result = self.result(&tally, outcome);
        let mut status = self.status_with_counts(&tally);
        let mut event = self.sync_suspension(&mut status, result.is_none(), control);
        if let Some(result) = &result {
            event = self.finish(result, &tally, &mut status, control).or(event);
        }
        // Write the status first. A pod that the status does not count yet must keep its finalizer.
        self.write_status(&status, event, outcome);
        for (key, pod) in &tally.to_untrack {
            outcome.write(untrack_pod(key, pod));
        }
        if result.is_some() || self.is_suspended() {
            self.delete_active_pods(control, outcome);
        } else {
            self.sync_pods(&tally, control, outcome);
        }
        self.track_adopted_pods(outcome);
    }

    /// The Job's current status, with updated pod counts.
    fn status_with_counts(&self, tally: &Tally<'_>) -> JobStatus {
        let count = |pods: usize| Some(pods as i32);
        let old_status = self.job.status.clone().unwrap_or_default();
        let active = self.active().count();
        let ready = self.active().filter(|(_, pod)| is_ready(pod)).count();
        JobStatus {
            active: count(active).filter(|active| *active > 0),
            ready: count(ready),
            terminating: count(self.terminating().count()),
            uncounted_terminated_pods: Some(tally.uncounted()),
            succeeded: Some(tally.succeeded).filter(|count| *count > 0),
            failed: Some(tally.failed).filter(|count| *count > 0),
            completed_indexes: self
                .is_indexed()
                .then(|| tally.completed_indexes.to_string())
                .filter(|text| !text.is_empty()),
            failed_indexes: self
                .spec
                .backoff_limit_per_index
                .map(|_| tally.failed_indexes.to_string()),
            ..old_status
        }
    }

    /// Updates the condition `Suspended` and the start time, from which the deadline is measured. Returns an Event if
    /// the Job was just suspended or resumed. `is_undecided` means that the Job has no result yet.
    fn sync_suspension(
        &self,
        status: &mut JobStatus,
        is_undecided: bool,
        control: &mut PodControl<'_>,
    ) -> Option<Request> {
        let was_suspended = self.condition("Suspended").is_some();
        let is_suspended = self.is_suspended() && is_undecided;
        if is_suspended {
            status.start_time = None;
        } else if status.start_time.is_none() || was_suspended && is_undecided {
            status.start_time = Some(Time(whole_second(self.now)));
        }
        if !is_undecided || was_suspended == is_suspended {
            return None;
        }
        let (value, reason, message) = if is_suspended {
            ("True", "Suspended", "Job suspended")
        } else {
            ("False", "Resumed", "Job resumed")
        };
        let conditions = status.conditions.get_or_insert_default();
        conditions.retain(|condition| condition.type_ != "Suspended");
        let (condition_reason, now) = (format!("Job{reason}"), self.now);
        conditions.push(new_condition(
            "Suspended",
            value,
            &condition_reason,
            message,
            now,
        ));
        Some(control.event(Level::Normal, reason, message))
    }

    fn write_status(&self, status: &JobStatus, event: Option<Request>, outcome: &mut Outcome) {
        if self.job.status.as_ref() == Some(status) {
            return;
        }
        let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let count = |count: Option<i32>| omit_zero(count.unwrap_or_default());
        let patch = json!({
            "active": count(status.active),
            "ready": status.ready,
            "terminating": status.terminating,
            "succeeded": count(status.succeeded),
            "failed": count(status.failed),
            "completedIndexes": status.completed_indexes,
            "failedIndexes": status.failed_indexes,
            "startTime": status.start_time,
            "completionTime": status.completion_time,
            "conditions": status.conditions,
            "uncountedTerminatedPods": {"succeeded": uncounted.succeeded, "failed": uncounted.failed},
        });
        let request = WRITER.patch_status::<Job>(self.key, patch);
        match event {
            Some(event) => outcome.write_with_event(request, event),
            None => outcome.write(request),
        }
    }

    /// Deletes the pods that still run.
    fn delete_active_pods(&self, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        for (key, pod) in self.active().take(BURST_PODS_MAX) {
            control.delete(key, pod, Deletion::default(), outcome);
        }
    }

    /// Removes the tracking finalizer from all pods. Used when the Job has finished or is being deleted, because its
    /// pods are then no longer counted.
    fn untrack_all_pods(&self, outcome: &mut Outcome) {
        for (key, pod) in self.pods.iter().filter(|(_, pod)| is_tracked(pod)) {
            if outcome.is_full() {
                return;
            }
            outcome.write(untrack_pod(key, pod));
        }
    }

    /// Cleans up a finished Job: stops pods that still run, and deletes the Job when its TTL has expired.
    fn clean_up(
        &self,
        final_condition: &JobCondition,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) {
        self.untrack_all_pods(outcome);
        self.delete_active_pods(control, outcome);
        let Some(ttl) = self.spec.ttl_seconds_after_finished else {
            return;
        };
        let finished_at = final_condition
            .last_transition_time
            .as_ref()
            .map_or(self.now, |at| at.0);
        let elapsed = Duration::try_from(self.now.duration_since(finished_at)).unwrap_or_default();
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or_default());
        if elapsed < ttl {
            return outcome.requeue_within(ttl.saturating_sub(elapsed));
        }
        let deletion = Deletion {
            propagation_policy: Some("Foreground".into()),
            ..Deletion::default()
        };
        outcome.write(WRITER.delete_with_options::<Job>(self.key, &self.job.metadata, deletion));
    }

    /// Adds the tracking finalizer to active pods that lack it, such as adopted pods.
    fn track_adopted_pods(&self, outcome: &mut Outcome) {
        for (key, pod) in self.active().filter(|(_, pod)| !is_tracked(pod)) {
            if outcome.is_full() {
                return;
            }
            outcome.write(patch_finalizers(
                key,
                pod,
                &json!({"finalizers": [TRACKING_FINALIZER]}),
            ));
        }
    }
}

fn new_condition(
    kind: &str,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> JobCondition {
    let now = Some(Time(whole_second(now)));
    JobCondition {
        type_: kind.into(),
        status: status.into(),
        reason: Some(reason.into()).filter(|reason: &String| !reason.is_empty()),
        message: Some(message.into()).filter(|message: &String| !message.is_empty()),
        last_probe_time: now.clone(),
        last_transition_time: now,
    }
}

/// Removes a pod's tracking finalizer, so that the pod can be deleted.
pub(crate) fn untrack_pod(key: &ObjectKey, pod: &Pod) -> Request {
    patch_finalizers(
        key,
        pod,
        &json!({"$deleteFromPrimitiveList/finalizers": [TRACKING_FINALIZER]}),
    )
}

/// Builds a strategic merge patch that changes only the tracking finalizer. The patch has no `resourceVersion`, so it
/// does not conflict with the status updates from the pod's node.
fn patch_finalizers(key: &ObjectKey, pod: &Pod, patch: &Value) -> Request {
    let mut metadata = patch.clone();
    metadata["uid"] = json!(pod.metadata.uid);
    let verb = Verb::Patch(PatchType::StrategicMerge, json!({ "metadata": metadata }));
    WRITER.request(
        ResourceName::of::<Pod>(),
        &key.namespace,
        Some(&key.name),
        verb,
    )
}
