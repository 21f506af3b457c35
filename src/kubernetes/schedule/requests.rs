//! Builds the scheduler's write requests: binding a pod, marking a pod as unschedulable, and evicting a pod.
//!
//! The caller sends the requests, and creates the related Kubernetes Events when the requests have succeeded.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::request::time;
use kagero_resource::{ObjectKey, PatchType, Request, ResourceName, Verb, Writer};
use serde_json::{Value, json};

use super::outcome::Binding;

pub(super) const WRITER: Writer = Writer {
    user: "system:kagero:scheduler",
};

/// Builds the request that binds a pod to its node. The request includes the pod's UID, so it cannot bind a newer pod
/// with the same name.
pub fn bind(pod: &Pod, binding: &Binding) -> Request {
    let body = json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {
            "name": binding.pod.name,
            "namespace": binding.pod.namespace,
            "uid": pod.metadata.uid,
        },
        "target": { "apiVersion": "v1", "kind": "Node", "name": binding.node },
    });
    subresource_request(&binding.pod, "binding", Verb::Create(body))
}

/// Builds a request that sets the condition `PodScheduled` to false with `message`, and `nominatedNodeName` to
/// `nominated_node`. Returns `None` if the pod's status already has these values.
pub fn mark_unschedulable(
    key: &ObjectKey,
    pod: &Pod,
    message: &str,
    nominated_node: Option<&str>,
    now: Timestamp,
) -> Option<Request> {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_deref());
    let mut conditions = conditions.unwrap_or_default().iter();
    let old_condition = conditions.find(|c| c.type_ == "PodScheduled" && c.status == "False");
    let stored_node = pod
        .status
        .as_ref()
        .and_then(|s| s.nominated_node_name.as_deref());
    let has_same_message = old_condition.is_some_and(|c| c.message.as_deref() == Some(message));
    if has_same_message && stored_node.filter(|node| !node.is_empty()) == nominated_node {
        return None;
    }
    let transition_time = old_condition.and_then(|c| c.last_transition_time.as_ref());
    let condition = json!({
        "type": "PodScheduled",
        "status": "False",
        "reason": "Unschedulable",
        "message": message,
        "lastTransitionTime": transition_time.map_or_else(|| Value::from(time::text(now)), |t| json!(t)),
    });
    let patch = json!({
        "metadata": { "uid": pod.metadata.uid },
        "status": { "conditions": [condition], "nominatedNodeName": nominated_node },
    });
    // A strategic merge patch keeps the conditions of other types, which the node's agent writes.
    Some(subresource_request(
        key,
        "status",
        Verb::Patch(PatchType::StrategicMerge, patch),
    ))
}

/// Builds the two requests that evict a pod for a pod of higher priority. The first adds the condition
/// `DisruptionTarget`, which tells the Job controller that the pod did not fail by itself. The second deletes the pod.
pub fn evict(key: &ObjectKey, pod: &Pod, now: Timestamp) -> [Request; 2] {
    let condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "PreemptionByScheduler",
        "message": "default-scheduler: preempting to accommodate a higher priority pod",
        "lastTransitionTime": time::text(now),
    });
    let patch = json!({
        "metadata": { "uid": pod.metadata.uid },
        "status": { "conditions": [condition] },
    });
    let add_condition = Verb::Patch(PatchType::StrategicMerge, patch);
    [
        subresource_request(key, "status", add_condition),
        WRITER.delete::<Pod>(key, &pod.metadata),
    ]
}

fn subresource_request(key: &ObjectKey, subresource: &str, verb: Verb) -> Request {
    let pods = ResourceName::of::<Pod>();
    let request = WRITER.request(pods, &key.namespace, Some(&key.name), verb);
    request.on(subresource)
}
