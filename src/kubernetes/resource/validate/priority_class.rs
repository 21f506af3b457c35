//! Validates PriorityClasses.

use serde_json::{Value, json};

use super::Causes;
use super::fields::check_one_of;

/// The built-in classes for system pods, as (name, priority, description). All other classes must have a lower
/// priority.
pub const SYSTEM_CLASSES: [(&str, i32, &str); 2] = [
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
];

/// The highest priority that a user may define, as in Kubernetes.
const USER_PRIORITY_MAX: i64 = 1_000_000_000;

/// Validates a `scheduling.k8s.io/v1 PriorityClass`.
pub(crate) fn check(object: &Value, causes: &mut Causes) {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let value = object["value"].as_i64().unwrap_or(0);
    let is_system_class = SYSTEM_CLASSES.iter().any(|(class_name, priority, _)| {
        *class_name == name && i64::from(*priority) == value && object["globalDefault"] != true
    });
    if name.starts_with("system-") && !is_system_class {
        let detail = "priority class names with 'system-' prefix are reserved for system use only";
        causes.forbidden("metadata.name", detail);
    } else if value > USER_PRIORITY_MAX && !is_system_class {
        let detail =
            format!("maximum allowed value of a user defined priority is {USER_PRIORITY_MAX}");
        causes.forbidden("value", &detail);
    }
    let policies = ["PreemptLowerPriority", "Never"];
    check_one_of(object, "", "preemptionPolicy", &policies, causes);
}

/// Checks that `value` and `preemptionPolicy` do not change, because existing pods hold copies of these fields.
pub(crate) fn check_update(new: &Value, current: &Value, causes: &mut Causes) {
    let value_of = |object: &Value| json!(object["value"].as_i64().unwrap_or(0));
    let policy_of = |object: &Value| object["preemptionPolicy"].clone();
    for (field, is_unchanged) in [
        ("value", value_of(new) == value_of(current)),
        ("preemptionPolicy", policy_of(new) == policy_of(current)),
    ] {
        if !is_unchanged {
            causes.forbidden(field, "may not be changed in an update.");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_priorities_are_reserved_for_system_classes() {
        let invalid_fields = |name: &str, value: i64| {
            let mut causes = Causes::default();
            super::check(
                &json!({"metadata": {"name": name}, "value": value}),
                &mut causes,
            );
            causes
                .iter()
                .map(|cause| cause.field.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(invalid_fields("high", USER_PRIORITY_MAX), [""; 0]);
        assert_eq!(invalid_fields("high", USER_PRIORITY_MAX + 1), ["value"]);
        assert_eq!(invalid_fields("system-mine", 1), ["metadata.name"]);
        assert_eq!(invalid_fields("system-node-critical", 1), ["metadata.name"]);
        for (name, value, _) in SYSTEM_CLASSES {
            assert_eq!(invalid_fields(name, value.into()), [""; 0]);
        }
    }
}
