//! Decides what the end of one pod means for its Job. For a failed pod, the first matching rule of `podFailurePolicy`
//! applies. If no rule matches, the pod uses up a retry, unless it was disrupted (for example, evicted).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule,
};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kagero_resource::ObjectKey;
use kagero_resource::cache::pods::{
    condition, has_finished_without_containers, is_terminated, phase,
};

/// What a pod's end means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The pod succeeded.
    Succeeded,
    /// The pod is replaced, and does not use up a retry.
    Ignored,
    /// The pod is replaced, and uses up a retry.
    UsesRetry,
    /// The pod's completion index has failed, and is not retried.
    FailsIndex,
    /// The Job has failed, with this message.
    FailsJob(String),
    /// The Job had failed, and stopped the pod. The pod counts as failed, whatever its exit code.
    Stopped,
}

/// Decides what the end of this pod means for its Job.
pub(super) fn verdict(spec: &JobSpec, key: &ObjectKey, pod: &Pod) -> Verdict {
    if phase(pod) == "Succeeded" {
        return Verdict::Succeeded;
    }
    let policy = spec.pod_failure_policy.as_ref();
    let rules = policy.map_or(&[][..], |policy| &policy.rules);
    let matching = rules
        .iter()
        .enumerate()
        .find_map(|(index, rule)| Some((&rule.action, index, describe_match(rule, pod)?)));
    match matching {
        Some((action, index, description)) => match action.as_str() {
            "FailJob" => {
                let message = format!("{description} matching FailJob rule at index {index}");
                Verdict::FailsJob(message.replacen("POD", &key.to_string(), 1))
            }
            "FailIndex" => Verdict::FailsIndex,
            "Ignore" => Verdict::Ignored,
            _ => Verdict::UsesRetry,
        },
        None if was_disrupted(pod) => Verdict::Ignored,
        None => Verdict::UsesRetry,
    }
}

/// Whether the pod ended for an outside reason: the pod was deleted, or its node rejected, evicted or lost it.
pub(super) fn was_disrupted(pod: &Pod) -> bool {
    let is_lost = |(_, state): (_, &ContainerStateTerminated)| {
        state.reason.as_deref() == Some("ContainerStatusUnknown")
    };
    deletion_before_its_end(pod).is_some()
        || is_disruption_target(pod)
        || has_finished_without_containers(pod)
        || terminated_containers(pod).any(is_lost)
}

/// Whether the pod's Job, which failed at `failed_at`, stopped the pod.
pub(super) fn was_stopped(pod: &Pod, failed_at: Timestamp) -> bool {
    !is_disruption_target(pod) && deletion_before_its_end(pod).is_some_and(|at| at >= failed_at)
}

fn is_disruption_target(pod: &Pod) -> bool {
    condition(pod, "DisruptionTarget").is_some_and(|c| c.status == "True")
}

/// When the pod was deleted, if that was while it ran, and not after it had ended.
fn deletion_before_its_end(pod: &Pod) -> Option<Timestamp> {
    let grace_end = pod.metadata.deletion_timestamp.as_ref()?;
    let grace = pod.metadata.deletion_grace_period_seconds;
    let deleted_at = grace_end.0 - SignedDuration::from_secs(grace.unwrap_or_default());
    // Times are whole seconds. If the pod ended in the same second as it was deleted, the deletion counts as the cause.
    (!is_terminated(pod) || ended_at(pod) >= deleted_at).then_some(deleted_at)
}

/// The time at which the pod's last container ended. If no container has ended, this is the time of the last change of
/// the pod's `Ready` condition. Without that condition, it is the pod's creation time.
pub(super) fn ended_at(pod: &Pod) -> Timestamp {
    let end_times = terminated_containers(pod).filter_map(|(_, state)| state.finished_at.as_ref());
    let last_end = end_times.map(|end| end.0).max();
    let ready_changed_at = condition(pod, "Ready").and_then(|c| c.last_transition_time.as_ref());
    let created = pod.metadata.creation_timestamp.as_ref();
    let fallback = ready_changed_at.or(created).map(|time| time.0);
    last_end.or(fallback).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// The containers that have ended, each with its final state.
pub(super) fn terminated_containers(
    pod: &Pod,
) -> impl Iterator<Item = (&ContainerStatus, &ContainerStateTerminated)> {
    let status = pod.status.as_ref();
    let statuses = status.into_iter().flat_map(|status| {
        let init = status.init_container_statuses.iter().flatten();
        init.chain(status.container_statuses.iter().flatten())
    });
    statuses.filter_map(|status| Some((status, status.state.as_ref()?.terminated.as_ref()?)))
}

/// If the pod matches the rule, returns a message that describes the match. The message contains the placeholder `POD`,
/// which the caller replaces with the pod's namespace and name.
fn describe_match(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    if let Some(codes) = &rule.on_exit_codes {
        let (status, state) = terminated_containers(pod).find(|(status, state)| {
            let container_name = codes.container_name.as_ref();
            container_name.is_none_or(|name| *name == status.name)
                && exit_code_matches(codes, state.exit_code)
        })?;
        let (name, code) = (&status.name, state.exit_code);
        return Some(format!(
            "Container {name} for pod POD failed with exit code {code}"
        ));
    }
    let mut patterns = rule.on_pod_conditions.iter().flatten();
    let pattern = patterns.find(|pattern| {
        condition(pod, &pattern.type_).is_some_and(|found| found.status == pattern.status)
    })?;
    Some(format!("Pod POD has condition {}", pattern.type_))
}

/// Whether the exit code meets the rule's requirement. Exit code 0 never does.
fn exit_code_matches(codes: &PodFailurePolicyOnExitCodesRequirement, code: i32) -> bool {
    let is_listed = codes.values.contains(&code);
    code != 0 && is_listed == (codes.operator == "In")
}
