//! Reads objects in which any field may be absent.

pub use kagero_apply::text;
use serde_json::Value;

use crate::translate::SERVICE_LABEL;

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

pub fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// The message of a condition, if the object has it with this status.
pub fn condition<'a>(object: &'a Value, name: &str, status: &str) -> Option<&'a str> {
    items(&object["status"]["conditions"])
        .find(|condition| condition["type"] == name && condition["status"] == status)
        .map(|condition| text(&condition["message"]))
}
