//! Applies a new pod's RuntimeClass, like Kubernetes' admission plug-in of the same name. The node checks later whether
//! it has the class's handler.

use serde_json::{Value, json};

use super::super::kinds::registry;
use super::super::request::Status;
use super::super::schema::json::{filled_text, is_filled, member};
use super::Context;

/// Adds the overhead and the scheduling constraints of its class to a new pod.
pub(super) fn admit(ctx: &Context<'_>, pod: &mut Value) -> Result<(), Status> {
    if ctx.kind.kind != "Pod" {
        return Ok(());
    }
    let name = pod["metadata"]["name"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let refused = |why: &str| Status::forbidden(ctx.kind, &name, &format!("pod rejected: {why}"));
    let class = match filled_text(&pod["spec"]["runtimeClassName"]) {
        None => Value::Null,
        Some(class) => {
            find(ctx, class).ok_or_else(|| refused(&format!("RuntimeClass {class:?} not found")))?
        }
    };
    let (wanted, said) = (&class["overhead"]["podFixed"], &pod["spec"]["overhead"]);
    if !said.is_null() && said != wanted {
        return Err(refused(if wanted.is_null() {
            "Pod Overhead set without corresponding RuntimeClass defined Overhead"
        } else {
            "Pod's Overhead doesn't match RuntimeClass's defined Overhead"
        }));
    }
    if !wanted.is_null() {
        pod["spec"]["overhead"] = wanted.clone();
    }
    let scheduling = &class["scheduling"];
    for (key, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        let of_pod = &mut member(&mut pod["spec"], "nodeSelector")[key];
        if !of_pod.is_null() && of_pod != value {
            return Err(refused(&format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {of_pod}"
            )));
        }
        *of_pod = value.clone();
    }
    if is_filled(&scheduling["tolerations"]) {
        let own = pod["spec"]["tolerations"].as_array().cloned();
        let mut all = own.unwrap_or_default();
        let more = scheduling["tolerations"].as_array().into_iter().flatten();
        for one in more {
            if !all.contains(one) {
                all.push(one.clone());
            }
        }
        pod["spec"]["tolerations"] = json!(all);
    }
    Ok(())
}

fn find(ctx: &Context<'_>, name: &str) -> Option<Value> {
    let kind = registry::find("node.k8s.io", "v1", "runtimeclasses")?;
    let stored = ctx.view.get(&kind.key(None, name))?;
    serde_json::from_slice(&stored.value).ok()
}
