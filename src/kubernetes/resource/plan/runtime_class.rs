//! Applies a new pod's RuntimeClass, like Kubernetes' admission plug-in `RuntimeClass`. The class's `handler` is not
//! checked here. The pod's node checks later whether its container runtime supports that handler.

use serde_json::{Value, json};

use super::super::kinds::registry;
use super::super::request::Status;
use super::super::schema::json::{ensure_object, is_non_empty_list, non_empty_str};
use super::Context;

/// Gives a new pod the overhead and the scheduling constraints of the pod's RuntimeClass.
pub(super) fn admit(ctx: &Context<'_>, pod: &mut Value) -> Result<(), Status> {
    if ctx.kind.built_in_kind() != "Pod" {
        return Ok(());
    }
    let pod_name = pod["metadata"]["name"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let refusal =
        |why: &str| Status::forbidden(ctx.kind, &pod_name, &format!("pod rejected: {why}"));
    let class = match non_empty_str(&pod["spec"]["runtimeClassName"]) {
        None => Value::Null,
        Some(class_name) => find_class(ctx, class_name)
            .ok_or_else(|| refusal(&format!("RuntimeClass {class_name:?} not found")))?,
    };
    let (class_overhead, pod_overhead) = (&class["overhead"]["podFixed"], &pod["spec"]["overhead"]);
    if !pod_overhead.is_null() && pod_overhead != class_overhead {
        return Err(refusal(if class_overhead.is_null() {
            "Pod Overhead set without corresponding RuntimeClass defined Overhead"
        } else {
            "Pod's Overhead doesn't match RuntimeClass's defined Overhead"
        }));
    }
    if !class_overhead.is_null() {
        pod["spec"]["overhead"] = class_overhead.clone();
    }
    let scheduling = &class["scheduling"];
    for (key, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        let pod_value = &mut ensure_object(&mut pod["spec"], "nodeSelector")[key];
        if !pod_value.is_null() && pod_value != value {
            return Err(refusal(&format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {pod_value}"
            )));
        }
        *pod_value = value.clone();
    }
    if is_non_empty_list(&scheduling["tolerations"]) {
        let pod_tolerations = pod["spec"]["tolerations"].as_array().cloned();
        let mut tolerations = pod_tolerations.unwrap_or_default();
        let class_tolerations = scheduling["tolerations"].as_array().into_iter().flatten();
        for toleration in class_tolerations {
            if !tolerations.contains(toleration) {
                tolerations.push(toleration.clone());
            }
        }
        pod["spec"]["tolerations"] = json!(tolerations);
    }
    Ok(())
}

fn find_class(ctx: &Context<'_>, name: &str) -> Option<Value> {
    let kind = registry::find("node.k8s.io", "v1", "runtimeclasses")?;
    let stored = ctx.view.get(&kind.key(None, name))?;
    serde_json::from_slice(&stored.value).ok()
}
