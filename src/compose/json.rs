//! Reads objects in which any field may be absent.

pub use kagero_apply::text;
use serde_json::Value;

use crate::translate::{SERVICE_LABEL, object_name};

pub fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

pub fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    kagero_apply::items(value).iter()
}

pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub fn kind(object: &Value) -> &str {
    text(&object["kind"])
}

pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Identifies an object within its namespace.
pub fn key(object: &Value) -> (&str, &str) {
    (kind(object), name(object))
}

pub fn shown(object: &Value) -> String {
    format!("{} {}", kind(object), name(object))
}

/// The service that the object belongs to, or "".
pub fn service(object: &Value) -> &str {
    text(&object["metadata"]["labels"][SERVICE_LABEL])
}

pub fn is_workload(object: &Value) -> bool {
    object["spec"]["template"].is_object()
}

/// The spec of a pod, or of a workload's pods.
pub fn pod_spec(object: &Value) -> &Value {
    let template = &object["spec"]["template"];
    let pod = if template.is_object() {
        template
    } else {
        object
    };
    &pod["spec"]
}

/// The containers of a pod or of a workload that run services.
pub fn containers(object: &Value) -> impl Iterator<Item = &Value> {
    let spec = pod_spec(object);
    let awaited = items(&spec["initContainers"]).filter(|it| it["restartPolicy"] == "Always");
    awaited.chain(items(&spec["containers"]))
}

pub fn has_node_path(object: &Value) -> bool {
    items(&pod_spec(object)["volumes"]).any(|volume| volume["hostPath"].is_object())
}

/// Whether one of the services as the file names them has this container. An empty list stands for all.
pub fn is_among(named: &[String], container: &Value) -> bool {
    named.is_empty()
        || named
            .iter()
            .any(|key| container["name"] == object_name(key))
}

/// Whether the pod or the workload runs one of these services. An empty list stands for all.
pub fn runs_any(object: &Value, named: &[String]) -> bool {
    containers(object).any(|container| is_among(named, container))
}

pub fn claims(object: &Value) -> impl Iterator<Item = &str> {
    let volumes = items(&pod_spec(object)["volumes"]);
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

pub fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// The message of a condition, if the object has it with this status.
pub fn condition<'a>(object: &'a Value, name: &str, status: &str) -> Option<&'a str> {
    items(&object["status"]["conditions"])
        .find(|condition| condition["type"] == name && condition["status"] == status)
        .map(|condition| text(&condition["message"]))
}
