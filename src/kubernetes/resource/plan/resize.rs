//! The pod subresource `resize`. It changes the CPU and memory of running containers, and of the whole pod. The node
//! then applies the new limits (`kubernetes/agent/pod/resize.rs`).

use serde_json::Value;

use super::super::defaults::pod::quality_of_service;
use super::super::request::{Plan, PlanInputs, Status};
use super::super::schema::json::{copy_field, items_mut};
use super::super::validate::Causes;
use super::subresource_steps::{decode_body, store_changed_pod};
use super::{Context, webhooks};

/// The only resources that can be changed for a running container.
const RESIZABLE_RESOURCES: [&str; 2] = ["cpu", "memory"];

pub(super) fn plan(ctx: &Context<'_>, inputs: &PlanInputs<'_>) -> Result<Plan, Status> {
    let stored = ctx.load_stored()?;
    // The write is conditional if the client sent a resourceVersion, which must match the stored one.
    let (decoded, is_conditional) = decode_body(ctx, &stored, inputs.now)?;
    let mut object = stored.object.clone();
    let mut causes = Causes::default();
    copy_resources(&mut object, &decoded.object, &mut causes);
    let current = &stored.object;
    let mut object = webhooks::admit_subresource(ctx, object, current, &mut |patched| {
        let (mut object, patched) = (current.clone(), ctx.decode_patched(patched)?);
        copy_resources(&mut object, &patched, &mut Causes::default());
        Ok(object)
    })?;
    (ctx.kind.rules.set_defaults)(&mut object);
    if causes.is_empty() {
        (ctx.kind.rules.validate)(&object, &mut causes);
    }
    let qos_class = |object: &Value| quality_of_service(&object["spec"]);
    if qos_class(&object) != qos_class(&stored.object) {
        let detail = "Pod QOS Class may not change as a result of resizing";
        causes.invalid("spec", &qos_class(&object).into(), detail);
    }
    store_changed_pod(
        ctx,
        stored,
        object,
        (decoded, is_conditional),
        &mut causes,
        inputs,
    )
}

/// Copies the resources of the containers, and the pod-level resources, from the pod `requested` to the pod `object`.
fn copy_resources(object: &mut Value, requested: &Value, causes: &mut Causes) {
    for list_field in ["initContainers", "containers"] {
        copy_container_resources(object, requested, list_field, causes);
    }
    let (old, new) = (
        &object["spec"]["resources"],
        &requested["spec"]["resources"],
    );
    if old == new {
        return;
    }
    let is_empty = |section: &str| {
        old[section]
            .as_object()
            .is_none_or(serde_json::Map::is_empty)
    };
    if is_empty("requests") && is_empty("limits") {
        // Pod-level resources (`spec.resources`) cannot be added later. A pod that was created without them has no
        // shared cgroup on which to set the limits.
        let detail = "a pod that was created without resources of its own cannot get any; resize its containers";
        causes.forbidden("spec.resources", detail);
        return;
    }
    check_resource_change(old, new, "spec.resources", causes);
    object["spec"]["resources"] = new.clone();
}

/// Copies the resources of each container in `requested` to the container of the same name in `object`. All other
/// changes are ignored, as in Kubernetes.
fn copy_container_resources(
    object: &mut Value,
    requested: &Value,
    list_field: &str,
    causes: &mut Causes,
) {
    let requested_containers = requested["spec"][list_field].as_array();
    let requested_containers = requested_containers.map_or(&[][..], Vec::as_slice);
    let count = object["spec"][list_field].as_array().map_or(0, Vec::len);
    if count != requested_containers.len() {
        let detail = "containers may not be added or removed on resize";
        causes.forbidden(format!("spec.{list_field}"), detail);
        return;
    }
    let pairs = items_mut(&mut object["spec"], list_field).zip(requested_containers);
    for (index, (container, requested)) in pairs.enumerate() {
        let path = format!("spec.{list_field}[{index}]");
        if container["name"] != requested["name"] {
            causes.forbidden(path, "containers may not be renamed or reordered on resize");
            continue;
        }
        let (old, new) = (&container["resources"], &requested["resources"]);
        if old == new && container["resizePolicy"] == requested["resizePolicy"] {
            continue;
        }
        if list_field == "initContainers" && container["restartPolicy"] != "Always" {
            let detail = "only resources of containers and sidecars are mutable";
            causes.forbidden(format!("{path}.resources"), detail);
            continue;
        }
        check_resource_change(old, new, &format!("{path}.resources"), causes);
        container["resources"] = new.clone();
        copy_field(container, requested, "resizePolicy");
    }
}

/// Checks that only the amounts of CPU and memory change, and that no request or limit is removed.
fn check_resource_change(old: &Value, new: &Value, path: &str, causes: &mut Causes) {
    for section in ["requests", "limits"] {
        let amounts =
            |resources: &Value| resources[section].as_object().cloned().unwrap_or_default();
        let (old, new) = (amounts(old), amounts(new));
        if old.keys().any(|name| !new.contains_key(name)) {
            let detail = format!("resource {section} cannot be removed");
            causes.forbidden(format!("{path}.{section}"), &detail);
        }
        let is_immutable = |name: &&String| !RESIZABLE_RESOURCES.contains(&name.as_str());
        let mut names = new.keys().filter(is_immutable);
        if names.any(|name| old.get(name) != new.get(name)) {
            let detail = "only cpu and memory resources are mutable";
            causes.forbidden(format!("{path}.{section}"), detail);
        }
    }
    if old["claims"] != new["claims"] {
        causes.forbidden(
            format!("{path}.claims"),
            "only cpu and memory resources are mutable",
        );
    }
}
