//! A worker's write of what its device plug-ins offer.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Node;
use kagero_records::devices::{RESOURCES_MAX, is_device_resource};
use kagero_resource::{ObjectKey, PatchType, Request, Status, Verb};
use kagero_store::View;
use serde_json::{Value, json};

use super::{WRITER, check_fields, forbidden, read_for_patch, require};

/// Whether a request is for the status of a Node.
pub(super) fn is_for_node_status(request: &Request) -> bool {
    request.resource.plural == "nodes" && request.subresource.as_deref() == Some("status")
}

/// Whether a worker may give this value to the annotation that lists its plug-ins' resources.
pub(super) fn is_list_of_resources(value: &Value) -> bool {
    let is_list = |text: &str| {
        text.split(',').count() <= RESOURCES_MAX && text.split(',').all(is_device_resource)
    };
    value.is_null() || value.as_str().is_some_and(is_list)
}

/// Lets the worker `node` set and remove counts of extended resources in its own Node, and nothing else.
pub(super) fn rebuild(view: &View, node: &str, request: &Request) -> Result<Request, Status> {
    require(request.name.as_deref() == Some(node), "change another Node")?;
    let Verb::Patch(PatchType::Merge, patch) = &request.verb else {
        return Err(forbidden("make this kind of write"));
    };
    let (stored, revision) = read_for_patch::<Value>(view, &format!("nodes//{node}"), patch)?;
    check_fields(patch, |name, _| name == "status")?;
    check_fields(&patch["status"], |name, _| {
        matches!(name, "capacity" | "allocatable")
    })?;
    for (field, amounts) in patch["status"].as_object().into_iter().flatten() {
        let is_count = |amount: &Value| {
            amount.as_str().is_some_and(|text| {
                text.parse()
                    .is_ok_and(|count: u32| count.to_string() == text)
            })
        };
        check_fields(amounts, |name, amount| {
            is_device_resource(name) && (amount.is_null() || is_count(amount))
        })?;
        // Every member keeps the Node, and no quota counts it.
        let both = [&stored["status"][field], amounts]
            .into_iter()
            .filter_map(Value::as_object);
        let is_kept =
            |name: &&String| is_device_resource(name) && amounts.get(name) != Some(&Value::Null);
        let names: BTreeSet<_> = both.flat_map(|all| all.keys()).filter(is_kept).collect();
        require(
            names.len() <= RESOURCES_MAX,
            &format!("have more than {RESOURCES_MAX} extended resources"),
        )?;
    }
    let patch =
        json!({"metadata": {"resourceVersion": revision.to_string()}, "status": patch["status"]});
    Ok(WRITER
        .patch::<Node>(&ObjectKey::new("", node), patch)
        .on("status"))
}
