//! A Deployment's status: counts, and the conditions Available and Progressing.
//!
//! The status is computed from the ReplicaSets in the cache. The writes of the current reconciliation are counted later,
//! when the cache shows them.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition, DeploymentStatus, ReplicaSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kagero_resource::request::time::whole_second;
use serde_json::{Value, json};

use super::{Rollout, Step, WRITER, saturating_sum, spec_replicas, status_replicas};
use crate::patches::omit_zero;

const AVAILABLE: &str = "Available";
const PROGRESSING: &str = "Progressing";
const NEW_SET_AVAILABLE: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";
/// The controller checks a Deployment this long after its progress deadline, so that the deadline has certainly passed
/// (Kubernetes does the same).
const DEADLINE_SLACK: Duration = Duration::from_secs(1);

impl<'a> Rollout<'a> {
    /// Whether the roll-out is complete, according to the ReplicaSets' current statuses.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete_with(&self.counts())
    }

    fn is_complete_with(&self, counts: &DeploymentStatus) -> bool {
        let equals_desired = |count: Option<i32>| count.unwrap_or_default() == self.replicas;
        equals_desired(counts.updated_replicas)
            && equals_desired(counts.replicas)
            && equals_desired(counts.available_replicas)
    }

    /// A status that has the pod counts of all ReplicaSets, but no conditions.
    fn counts(&self) -> DeploymentStatus {
        let status = |set: &'a ReplicaSet| set.status.as_ref();
        let available_of = |set| {
            status(set)
                .and_then(|s| s.available_replicas)
                .unwrap_or(0)
                .max(0)
        };
        let ready_of = |set| {
            status(set)
                .and_then(|s| s.ready_replicas)
                .unwrap_or(0)
                .max(0)
        };
        let available = saturating_sum(self.all().map(|(_, set)| available_of(set)));
        let desired = saturating_sum(self.all().map(|(_, set)| spec_replicas(set)));
        // It is unknown while a set has not counted yet.
        let terminating = self.all().try_fold(0_i32, |sum, (_, set)| {
            Some(sum.saturating_add(status(set)?.terminating_replicas?))
        });
        DeploymentStatus {
            terminating_replicas: terminating,
            observed_generation: self.deployment.metadata.generation,
            replicas: Some(saturating_sum(
                self.all().map(|(_, set)| status_replicas(set)),
            )),
            updated_replicas: Some(self.new.map_or(0, |(_, set)| status_replicas(set))),
            ready_replicas: Some(saturating_sum(self.all().map(|(_, set)| ready_of(set)))),
            available_replicas: Some(available),
            unavailable_replicas: Some((desired - available).max(0)),
            ..DeploymentStatus::default()
        }
    }

    /// Writes the status if it changed.
    pub(super) fn update_status(&self, step: &mut Step<'_>) {
        let old_status = self.deployment.status.clone().unwrap_or_default();
        let counts = self.counts();
        let mut conditions = old_status.conditions.clone().unwrap_or_default();
        self.sync_progressing(&old_status, &counts, &mut conditions, step);
        self.sync_available(&counts, &mut conditions, step);
        self.sync_replica_failure(&mut conditions);
        let count = |value: Option<i32>| value.unwrap_or_default();
        let is_unchanged = self.deployment.status.is_some()
            && old_status.observed_generation == counts.observed_generation
            && count(old_status.replicas) == count(counts.replicas)
            && count(old_status.updated_replicas) == count(counts.updated_replicas)
            && count(old_status.ready_replicas) == count(counts.ready_replicas)
            && count(old_status.available_replicas) == count(counts.available_replicas)
            && count(old_status.unavailable_replicas) == count(counts.unavailable_replicas)
            && old_status.terminating_replicas == counts.terminating_replicas
            && old_status.conditions.unwrap_or_default() == conditions;
        if is_unchanged {
            return;
        }
        let null_if_zero = |value: Option<i32>| omit_zero(value.unwrap_or_default());
        let status = json!({
            "observedGeneration": counts.observed_generation,
            "replicas": null_if_zero(counts.replicas),
            "updatedReplicas": null_if_zero(counts.updated_replicas),
            "readyReplicas": null_if_zero(counts.ready_replicas),
            "availableReplicas": null_if_zero(counts.available_replicas),
            "unavailableReplicas": null_if_zero(counts.unavailable_replicas),
            "terminatingReplicas": counts.terminating_replicas,
            "conditions": if conditions.is_empty() { Value::Null } else { json!(conditions) },
        });
        step.outcome
            .write(WRITER.patch_status::<Deployment>(self.key, status));
    }

    /// Copies the new ReplicaSet's condition `ReplicaFailure`, which says why pods cannot be created, into
    /// `conditions`.
    fn sync_replica_failure(&self, conditions: &mut Vec<DeploymentCondition>) {
        const FAILURE: &str = "ReplicaFailure";
        let status = self.new.and_then(|(_, set)| set.status.as_ref());
        let mut set_conditions = status
            .into_iter()
            .flat_map(|s| s.conditions.iter().flatten());
        let failure = set_conditions.find(|condition| condition.type_ == FAILURE);
        if failure.is_some() && find_condition(conditions, FAILURE).is_some() {
            return;
        }
        conditions.retain(|condition| condition.type_ != FAILURE);
        conditions.extend(failure.map(|condition| DeploymentCondition {
            type_: condition.type_.clone(),
            status: condition.status.clone(),
            reason: condition.reason.clone(),
            message: condition.message.clone(),
            last_transition_time: condition.last_transition_time.clone(),
            last_update_time: condition.last_transition_time.clone(),
        }));
    }

    fn sync_available(
        &self,
        counts: &DeploymentStatus,
        conditions: &mut Vec<DeploymentCondition>,
        step: &Step<'_>,
    ) {
        let available = counts.available_replicas.unwrap_or_default();
        let (status, reason, message) = if available >= self.replicas - self.max_unavailable {
            (
                "True",
                "MinimumReplicasAvailable",
                "Deployment has minimum availability.",
            )
        } else {
            (
                "False",
                "MinimumReplicasUnavailable",
                "Deployment does not have minimum availability.",
            )
        };
        set_condition(conditions, AVAILABLE, status, reason, message.into(), step);
    }

    /// Updates the condition `Progressing`, as in Kubernetes' `syncRolloutStatus` and `checkPausedConditions`.
    fn sync_progressing(
        &self,
        old_status: &DeploymentStatus,
        counts: &DeploymentStatus,
        conditions: &mut Vec<DeploymentCondition>,
        step: &mut Step<'_>,
    ) {
        // As in Kubernetes, `i32::MAX` means "no deadline".
        let deadline = self
            .spec
            .progress_deadline_seconds
            .filter(|s| *s != i32::MAX);
        let Some(deadline) = deadline else {
            conditions.retain(|c| c.type_ != PROGRESSING);
            return;
        };
        let current = find_condition(conditions, PROGRESSING).cloned();
        let reason = current.as_ref().and_then(|c| c.reason.as_deref());
        let is_paused = self.spec.paused == Some(true);
        let was_paused = reason == Some(PAUSED);
        if is_paused != was_paused && reason != Some(TIMED_OUT) {
            let (reason, message) = if is_paused {
                (PAUSED, "Deployment is paused")
            } else {
                ("DeploymentResumed", "Deployment is resumed")
            };
            return set_condition(
                conditions,
                PROGRESSING,
                "Unknown",
                reason,
                message.into(),
                step,
            );
        }
        if is_paused {
            return;
        }
        let message_subject = self.message_subject(step);
        if let Some(name) = &step.created_set_name {
            let message = format!("Created new replica set {name:?}");
            return refresh_progressing(conditions, "True", "NewReplicaSetCreated", message, step);
        }
        let was_complete = reason == Some(NEW_SET_AVAILABLE);
        if was_complete && counts.replicas == counts.updated_replicas {
            return;
        }
        let is_on_trial = self.trials.values().any(|trials| trials.running > 0);
        if self.is_complete_with(counts) {
            let message = format!("{message_subject} has successfully progressed.");
            refresh_progressing(conditions, "True", NEW_SET_AVAILABLE, message, step);
        } else if has_progressed(old_status, counts, is_on_trial) || current.is_none() {
            let message = format!("{message_subject} is progressing.");
            refresh_progressing(conditions, "True", "ReplicaSetUpdated", message, step);
        } else if let Some(current) = current.filter(|_| !was_complete) {
            check_deadline(&current, deadline, &message_subject, conditions, step);
        }
    }

    /// Names the new ReplicaSet, or else the Deployment, for the start of a condition's message.
    fn message_subject(&self, step: &Step<'_>) -> String {
        let name = self.new.map(|(key, _)| key.name.as_str());
        let name = name.or(step.created_set_name.as_deref());
        name.map_or_else(
            || format!("Deployment {:?}", self.key.name),
            |name| format!("ReplicaSet {name:?}"),
        )
    }
}

/// Reports a timeout if nothing has changed for longer than the deadline; otherwise requeues the Deployment for the end
/// of the deadline.
fn check_deadline(
    current: &DeploymentCondition,
    deadline: i32,
    message_subject: &str,
    conditions: &mut Vec<DeploymentCondition>,
    step: &mut Step<'_>,
) {
    if reason_is(Some(current), TIMED_OUT) {
        return;
    }
    let deadline = Duration::from_secs(u64::try_from(deadline).unwrap_or_default());
    let since = current
        .last_update_time
        .as_ref()
        .map_or(step.now, |time| time.0);
    let elapsed = Duration::try_from(step.now.duration_since(since)).unwrap_or_default();
    if elapsed > deadline {
        let message = format!("{message_subject} has timed out progressing.");
        set_condition(conditions, PROGRESSING, "False", TIMED_OUT, message, step);
    } else {
        step.outcome
            .requeue_within(deadline.saturating_sub(elapsed) + DEADLINE_SLACK);
    }
}

/// Whether any count moved towards completion since the last status. Readiness does not count while pods are on trial,
/// or a crash loop would put the deadline off forever.
fn has_progressed(
    old_status: &DeploymentStatus,
    new_status: &DeploymentStatus,
    is_on_trial: bool,
) -> bool {
    let count = |value: Option<i32>| value.unwrap_or_default();
    let old_pods =
        |s: &DeploymentStatus| count(s.replicas).saturating_sub(count(s.updated_replicas));
    let is_readier = count(new_status.ready_replicas) > count(old_status.ready_replicas)
        || count(new_status.available_replicas) > count(old_status.available_replicas);
    count(new_status.updated_replicas) > count(old_status.updated_replicas)
        || old_pods(new_status) < old_pods(old_status)
        || is_readier && !is_on_trial
}

fn find_condition<'a>(
    conditions: &'a [DeploymentCondition],
    kind: &str,
) -> Option<&'a DeploymentCondition> {
    conditions.iter().find(|c| c.type_ == kind)
}

fn reason_is(condition: Option<&DeploymentCondition>, reason: &str) -> bool {
    condition.and_then(|c| c.reason.as_deref()) == Some(reason)
}

/// Sets a condition, unless it already has this status and reason.
fn set_condition(
    conditions: &mut Vec<DeploymentCondition>,
    kind: &str,
    status: &str,
    reason: &str,
    message: String,
    step: &Step<'_>,
) {
    let current = find_condition(conditions, kind);
    if current.is_some_and(|c| c.status == status) && reason_is(current, reason) {
        return;
    }
    replace_condition(conditions, kind, status, reason, message, step);
}

/// Sets the condition Progressing even if it is unchanged, because the progress deadline counts from its update time.
fn refresh_progressing(
    conditions: &mut Vec<DeploymentCondition>,
    status: &str,
    reason: &str,
    message: String,
    step: &Step<'_>,
) {
    replace_condition(conditions, PROGRESSING, status, reason, message, step);
}

fn replace_condition(
    conditions: &mut Vec<DeploymentCondition>,
    kind: &str,
    status: &str,
    reason: &str,
    message: String,
    step: &Step<'_>,
) {
    let now = Some(Time(whole_second(step.now)));
    let current = find_condition(conditions, kind).filter(|c| c.status == status);
    let since = current.and_then(|c| c.last_transition_time.clone());
    conditions.retain(|c| c.type_ != kind);
    conditions.push(DeploymentCondition {
        type_: kind.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message),
        last_update_time: now.clone(),
        last_transition_time: since.or(now),
    });
}
