//! Taints of nodes, and which pods tolerate them.
//!
//! This module does not interpret the effect of a taint (`NoSchedule`, `NoExecute`). The scheduler and the node life
//! cycle controller each have their own rules for effects.

use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};

/// The node reports that it is not ready.
pub const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The node does not answer.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The taints of a node that is lost.
pub const HEALTH_TAINT_KEYS: [&str; 2] = [NOT_READY, UNREACHABLE];
/// How long a pod without its own toleration stays on a node with one of the [`HEALTH_TAINT_KEYS`].
pub const DEFAULT_TOLERATION_SECONDS: u8 = 5;
/// The node is cordoned.
pub const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// The node's machine has a termination notice: the cloud will soon shut it down.
pub const EVICTING: &str = "kagero.dev/evicting";
/// The node is short of memory.
pub const MEMORY_PRESSURE: &str = "node.kubernetes.io/memory-pressure";
/// Pairs of (condition type, taint key). A node has the taint while its condition of that type is true.
pub const PRESSURE_TAINTS: [(&str, &str); 3] = [
    ("MemoryPressure", MEMORY_PRESSURE),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
];
/// Keys of the taints that the node life cycle controller manages.
pub const MANAGED_TAINT_KEYS: [&str; 7] = [
    NOT_READY,
    UNREACHABLE,
    UNSCHEDULABLE,
    EVICTING,
    PRESSURE_TAINTS[0].1,
    PRESSURE_TAINTS[1].1,
    PRESSURE_TAINTS[2].1,
];

/// A node's taints.
pub fn taints(node: &Node) -> &[Taint] {
    let spec = node.spec.as_ref();
    spec.and_then(|s| s.taints.as_deref()).unwrap_or_default()
}

/// The pod's own tolerations that match a taint. As in Kubernetes, a toleration matches if all of these are true:
///
/// - Its effect is empty or equals the taint's effect.
/// - Its key equals the taint's key, or its key is empty and its operator is `Exists`.
/// - Its value equals the taint's value, or its operator is `Exists`.
pub fn tolerations<'a>(pod: &'a Pod, taint: &'a Taint) -> impl Iterator<Item = &'a Toleration> {
    let tolerations = pod.spec.as_ref().and_then(|s| s.tolerations.as_deref());
    let tolerations = tolerations.unwrap_or_default().iter();
    tolerations.filter(|toleration| matches_taint(toleration, taint) && !is_default(toleration))
}

/// Whether the API has added the toleration. No other has a `value` that is present and empty.
pub fn is_default(toleration: &Toleration) -> bool {
    toleration.value.as_deref() == Some("")
        && toleration.toleration_seconds == Some(DEFAULT_TOLERATION_SECONDS.into())
        && toleration
            .key
            .as_deref()
            .is_some_and(|key| HEALTH_TAINT_KEYS.contains(&key))
}

/// Whether the pod tolerates the taint, even if only for a limited time. As in Kubernetes, every pod that is not
/// `BestEffort` tolerates memory pressure.
pub fn tolerates(pod: &Pod, taint: &Taint) -> bool {
    let qos = pod
        .status
        .as_ref()
        .and_then(|status| status.qos_class.as_deref());
    let is_above_best_effort = qos.is_some_and(|qos| qos != "BestEffort");
    let is_implicitly_tolerated = taint.key == MEMORY_PRESSURE && is_above_best_effort;
    is_implicitly_tolerated || tolerations(pod, taint).next().is_some()
}

fn matches_taint(toleration: &Toleration, taint: &Taint) -> bool {
    fn non_empty(text: Option<&String>) -> Option<&str> {
        text.map(String::as_str).filter(|text| !text.is_empty())
    }
    let is_exists_operator = toleration.operator.as_deref() == Some("Exists");
    non_empty(toleration.effect.as_ref()).is_none_or(|effect| effect == taint.effect)
        && non_empty(toleration.key.as_ref()).map_or(is_exists_operator, |key| key == taint.key)
        && (is_exists_operator
            || non_empty(toleration.value.as_ref()) == non_empty(taint.value.as_ref()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tolerations_match_as_in_kubernetes() {
        let taint: Taint =
            serde_json::from_value(json!({"key": "a", "value": "1", "effect": "NoSchedule"}))
                .unwrap();
        let cases = [
            (json!({"operator": "Exists"}), true),
            (json!({"key": "a", "operator": "Exists"}), true),
            (json!({"key": "b", "operator": "Exists"}), false),
            (json!({"key": "a", "value": "1"}), true),
            (json!({"key": "a", "value": "2"}), false),
            (json!({"key": "a"}), false),
            (
                json!({"key": "a", "value": "1", "effect": "NoExecute"}),
                false,
            ),
            (
                json!({"key": "a", "value": "1", "effect": "NoSchedule"}),
                true,
            ),
            (json!({"value": "1"}), false),
        ];
        for (toleration, expected) in cases {
            let pod =
                json!({"metadata": {}, "spec": {"containers": [], "tolerations": [toleration]}});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            assert_eq!(tolerates(&pod, &taint), expected, "{toleration}");
        }
    }
}
