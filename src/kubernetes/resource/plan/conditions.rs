//! Sets conditions in the status of an object.

use serde_json::{Value, json};

use super::super::request::time;

/// Sets a condition in a status. An existing condition of the same type is replaced.
pub(super) fn set_condition(status: &mut Value, condition: Value) {
    let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    conditions.retain(|other| other["type"] != condition["type"]);
    conditions.push(condition);
    status["conditions"] = conditions.into();
}

/// Sets the condition `DisruptionTarget`, which shows that the pod was evicted and did not fail by itself.
pub(super) fn mark_evicted(pod: &mut Value, now: jiff::Timestamp) {
    let condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "EvictionByEvictionAPI",
        "message": "Eviction API: evicting",
        "lastTransitionTime": time::text(now),
    });
    set_condition(&mut pod["status"], condition);
}
