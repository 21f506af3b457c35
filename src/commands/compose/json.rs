//! Reads objects in which any field may be absent.

pub use kagero_apply::text;
use kagero_resource::cache::endings::{CONDITION, ENDED, RESTART, Rule};
use kagero_resource::cache::sleep::ASLEEP;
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

/// The template of a workload's pods, or null.
pub fn template(object: &Value) -> &Value {
    let job = object["spec"].get("jobTemplate");
    &job.unwrap_or(object)["spec"]["template"]
}

pub fn is_workload(object: &Value) -> bool {
    template(object).is_object()
}

/// The spec of a pod, or of a workload's pods.
pub fn pod_spec(object: &Value) -> &Value {
    let template = template(object);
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

/// The exit code of a pod's container that will not start again.
pub fn final_exit(pod: &Value, container: &str) -> Option<i64> {
    let status = &pod["status"];
    let is_listed = items(&status["conditions"])
        .filter(|it| it["type"] == CONDITION && it["reason"] == ENDED)
        .any(|it| text(&it["message"]).split(' ').any(|it| it == container));
    let is_final = is_listed || matches!(text(&status["phase"]), "Succeeded" | "Failed");
    let own = items(&status["containerStatuses"]).find(|it| it["name"] == container);
    own.filter(|_| is_final)?["state"]["terminated"]["exitCode"].as_i64()
}

/// Whether a container stays ended, and is missed: its exit code is not 0, or it has a site.
pub fn has_failed(pod: &Value, container: &str) -> bool {
    let rules = text(&pod["metadata"]["annotations"][RESTART]).split(' ');
    let mut rules = rules.filter_map(Rule::parse);
    final_exit(pod, container)
        .is_some_and(|code| code != 0 || rules.any(|it| it.container == container && it.serves))
}

/// Whether all services of the pod have done their work.
pub fn is_complete(pod: &Value) -> bool {
    let mut names = containers(pod).map(|it| text(&it["name"])).peekable();
    names.peek().is_some() && names.all(|it| final_exit(pod, it).is_some() && !has_failed(pod, it))
}

/// Whether a container with this status sleeps. A connection or a command wakes it.
pub fn is_asleep(status: &Value) -> bool {
    status["state"]["waiting"]["reason"] == ASLEEP
}

/// Whether it runs, or would for whoever needs it.
pub fn is_alive(status: &Value) -> bool {
    status["state"]["running"].is_object() || is_asleep(status)
}
