//! Helpers for pods as replicas: how long until a pod is available, which of two pods is deleted first, and how many
//! pods a percentage means.
//!
//! General helpers for pods are in `kubernetes/resource/cache/pods.rs`.

use std::cmp::Ordering;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kagero_resource::cache::endings::is_complete;
use kagero_resource::cache::pods::{condition, is_bound, is_ready, phase};

/// The time at which the pod became ready. `None` if the pod is not ready; the Unix epoch if the time is missing.
pub(crate) fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let condition = condition(pod, "Ready").filter(|c| c.status == "True")?;
    let since = condition.last_transition_time.as_ref();
    Some(since.map_or(Timestamp::UNIX_EPOCH, |t| t.0))
}

/// The time left until the pod has been ready for `min_ready`. Zero if the pod is already available, and `None` if
/// the pod is not ready. A pod that has done its work counts as available.
pub(crate) fn time_until_available(
    pod: &Pod,
    min_ready: Duration,
    now: Timestamp,
) -> Option<Duration> {
    if is_complete(pod) {
        return Some(Duration::ZERO);
    }
    let since = ready_since(pod)?;
    let elapsed = Duration::try_from(now.duration_since(since)).unwrap_or_default();
    Some(min_ready.saturating_sub(elapsed))
}

/// Converts `value` to a number of pods. `value` is either a number, or a percentage of `replicas`.
pub(crate) fn resolve_int_or_percent(value: &IntOrString, replicas: i32, round_up: bool) -> i32 {
    let percent: i64 = match value {
        IntOrString::Int(number) => return (*number).max(0),
        IntOrString::String(text) => text.trim_end_matches('%').parse().unwrap_or(0),
    };
    let hundredths = i64::from(replicas).saturating_mul(percent.max(0));
    let rounded = hundredths / 100 + i64::from(round_up && hundredths % 100 != 0);
    i32::try_from(rounded).unwrap_or(i32::MAX)
}

/// The highest restart count among the pod's containers.
fn max_restart_count(pod: &Pod) -> i32 {
    let statuses = pod
        .status
        .as_ref()
        .and_then(|s| s.container_statuses.as_deref());
    let counts = statuses.unwrap_or_default().iter();
    counts.map(|s| s.restart_count).max().unwrap_or_default()
}

fn deletion_cost(pod: &Pod) -> i32 {
    let annotations = pod.metadata.annotations.as_ref();
    let cost = annotations.and_then(|a| a.get("controller.kubernetes.io/pod-deletion-cost"));
    cost.and_then(|c| c.parse().ok()).unwrap_or_default()
}

/// A pod with a lower rank is deleted first.
fn phase_rank(pod: &Pod) -> u8 {
    match phase(pod) {
        "" | "Pending" => 0,
        "Running" => 2,
        _ => 1,
    }
}

/// Orders two replicas for deletion, like Kubernetes' `ActivePodsWithRanks`. `Less` means that `a` is deleted first.
/// Each pod comes with the number of replicas on its node.
///
/// The first criterion that differs decides. The pod to delete first is the one that:
///
/// 1. has no node,
/// 2. is pending,
/// 3. is not ready,
/// 4. has the lower deletion cost,
/// 5. shares its node with more replicas,
/// 6. became ready later,
/// 7. has restarted more often,
/// 8. is younger,
/// 9. has the smaller name (so two pods are never equal).
pub(crate) fn deletion_order(a: (&Pod, usize), b: (&Pod, usize)) -> Ordering {
    let ((a, replicas_on_node_of_a), (b, replicas_on_node_of_b)) = (a, b);
    is_bound(a)
        .cmp(&is_bound(b))
        .then_with(|| phase_rank(a).cmp(&phase_rank(b)))
        .then_with(|| is_ready(a).cmp(&is_ready(b)))
        .then_with(|| deletion_cost(a).cmp(&deletion_cost(b)))
        .then_with(|| replicas_on_node_of_b.cmp(&replicas_on_node_of_a))
        .then_with(|| ready_since(b).cmp(&ready_since(a)))
        .then_with(|| max_restart_count(b).cmp(&max_restart_count(a)))
        .then_with(|| {
            b.metadata
                .creation_timestamp
                .cmp(&a.metadata.creation_timestamp)
        })
        .then_with(|| a.metadata.name.cmp(&b.metadata.name))
}
