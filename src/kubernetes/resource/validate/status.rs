//! Validates the counts in a status that a client writes: of a workload, a disruption budget or an autoscaler.

use serde_json::{Value, json};

use super::{Causes, check_non_negative};

/// The counts in the status of a kind, separated by spaces: those that are a part of `replicas`, and the others.
fn counts_of(kind: &str) -> (&'static str, &'static str) {
    match kind {
        "Deployment" => (
            "updatedReplicas readyReplicas availableReplicas",
            "observedGeneration replicas unavailableReplicas terminatingReplicas collisionCount",
        ),
        "ReplicaSet" | "ReplicationController" => (
            "fullyLabeledReplicas readyReplicas availableReplicas",
            "observedGeneration replicas terminatingReplicas",
        ),
        "StatefulSet" => (
            "currentReplicas updatedReplicas readyReplicas availableReplicas",
            "observedGeneration replicas collisionCount",
        ),
        "DaemonSet" => (
            "",
            "observedGeneration currentNumberScheduled desiredNumberScheduled updatedNumberScheduled \
             numberMisscheduled numberReady numberAvailable numberUnavailable collisionCount",
        ),
        "Job" => ("", "active succeeded failed ready terminating"),
        "PodDisruptionBudget" => (
            "",
            "disruptionsAllowed currentHealthy desiredHealthy expectedPods",
        ),
        "HorizontalPodAutoscaler" => ("", "currentReplicas desiredReplicas"),
        _ => ("", ""),
    }
}

/// Adds the errors in the status of `new` that the status of `current` lacks.
pub(crate) fn check(kind: &str, new: &Value, current: &Value, causes: &mut Causes) {
    let (new, current) = (&new["status"], &current["status"]);
    let old_errors = errors_in(kind, current);
    for error in errors_in(kind, new).reported {
        if !old_errors.reported.contains(&error) {
            causes.add(error);
        }
    }
    let collisions = count(new, "collisionCount");
    if collisions < count(current, "collisionCount")
        && matches!(kind, "Deployment" | "StatefulSet" | "DaemonSet")
    {
        causes.invalid(
            "status.collisionCount",
            &json!(collisions),
            "cannot be decremented",
        );
    }
}

fn errors_in(kind: &str, status: &Value) -> Causes {
    let mut causes = Causes::default();
    let (parts, others) = counts_of(kind);
    for field in others.split_whitespace().chain(parts.split_whitespace()) {
        check_non_negative(status, "status", field, &mut causes);
    }
    let within_replicas = parts.split_whitespace().map(|part| (part, "replicas"));
    let within_ready = (!parts.is_empty()).then_some(("availableReplicas", "readyReplicas"));
    for (part, whole) in within_replicas.chain(within_ready) {
        let number = count(status, part);
        if number > count(status, whole) {
            let detail = format!("cannot be greater than status.{whole}");
            causes.invalid(format!("status.{part}"), &json!(number), &detail);
        }
    }
    causes
}

fn count(status: &Value, field: &str) -> i64 {
    status[field].as_i64().unwrap_or(0)
}
