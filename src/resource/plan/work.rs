//! Estimates how much work it takes to plan a request, without planning it.

use kagero_store::View;
use serde_json::Value;

use super::{related, webhooks};
use crate::kinds::registry::AnyKind;
use crate::rbac;
use crate::request::{PatchType, Request, Verb};
use crate::schema::json::min_encoded_bytes;
use crate::webhook::GROUP as ADMISSION_GROUP;

/// The result of [`work_bytes`] for expensive requests, such as deleting a collection of thousands of objects.
pub const EXPENSIVE_WORK_BYTES: usize = 1 << 20;
/// A shift is a JSON patch operation that inserts into a list or removes from it. This many shifts take as long as
/// planning the rest of the request.
const SHIFTS_PER_PLAN: usize = 16;

/// Estimates the work of planning a request, as the number of bytes read: the request's body and the stored object.
/// The caller uses the estimate to tell cheap requests from expensive ones.
pub fn work_bytes(view: &View, request: &Request) -> usize {
    let body_bytes = match &request.verb {
        // Even a small JSON patch can copy an object many times.
        Verb::Patch(PatchType::Json, patch) if has_copy_or_move(patch) => EXPENSIVE_WORK_BYTES,
        // An eviction reads all PodDisruptionBudgets of its namespace.
        _ if request.subresource.as_deref() == Some("eviction") => EXPENSIVE_WORK_BYTES,
        Verb::Create(body) | Verb::Update(body) | Verb::Patch(_, body) => min_encoded_bytes(body),
        Verb::Delete(_) | Verb::Connect(_) => 0,
        Verb::DeleteCollection { .. } => EXPENSIVE_WORK_BYTES,
    };
    let resource = &request.resource;
    let kind = AnyKind::find(view, &resource.group, &resource.version, &resource.plural);
    // Even a small custom object may be expensive, depending on its schema.
    let is_custom = matches!(kind, Some(AnyKind::Custom(_)));
    // A policy or a webhook that matches may be expensive too. They do not apply to Kagero's internal writes.
    let is_subject_to_admission =
        !request.is_internal() || request.options.webhook_answers.is_some();
    let needs_admission = is_subject_to_admission
        && kind
            .as_ref()
            .is_some_and(|kind| webhooks::matches_any_rule(view, request, &kind.info()));
    let is_expensive = is_custom
        || needs_admission
        // The object is copied for each webhook, and each answer may be large.
        || request.options.webhook_answers.is_some()
        || resource.group == ADMISSION_GROUP
        // Writing a Namespace may change its PodSecurity level, which is then checked against all of its pods.
        || ["customresourcedefinitions", "namespaces"].contains(&&*resource.plural);
    let stored_bytes = kind.zip(request.name.as_deref()).and_then(|(kind, name)| {
        let key = kind.info().key(request.namespace.as_deref(), name);
        let record = view.get(&key)?;
        Some(record.value.len())
    });
    // Planning checks the user's permissions if an update may create the object, and for a few resources. That check
    // reads the roles and bindings of the cluster and of the namespace.
    let may_create = request.name.is_some() && stored_bytes.is_none();
    let needs_permission_check = [rbac::GROUP, "certificates.k8s.io"].contains(&&*resource.group)
        || resource.plural == "services";
    // Only external clients have user groups.
    let is_from_client = !request.groups.is_empty();
    let reads_roles = is_from_client && (may_create || needs_permission_check);
    if is_expensive || reads_roles {
        return EXPENSIVE_WORK_BYTES;
    }
    let related_bytes = related::work_bytes(view, request, stored_bytes.is_some());
    let bytes = body_bytes + stored_bytes.unwrap_or(0) + related_bytes;
    bytes + bytes * count_shifts(&request.verb) / SHIFTS_PER_PLAN
}

/// How many operations of a JSON patch insert into a list or remove from it. Each shifts all elements that follow.
fn count_shifts(verb: &Verb) -> usize {
    let Verb::Patch(PatchType::Json, patch) = verb else {
        return 0;
    };
    let is_shift = |operation: &&Value| {
        let segment = operation["path"]
            .as_str()
            .and_then(|path| path.rsplit('/').next());
        let is_in_list = segment.is_some_and(|segment| {
            // `-` is the position after the last element, and `-1` is the last element.
            segment != "-"
                && segment
                    .bytes()
                    .all(|byte| byte == b'-' || byte.is_ascii_digit())
        });
        is_in_list && matches!(operation["op"].as_str(), Some("add" | "remove"))
    };
    patch
        .as_array()
        .into_iter()
        .flatten()
        .filter(is_shift)
        .count()
}

fn has_copy_or_move(patch: &Value) -> bool {
    let mut operations = patch.as_array().into_iter().flatten();
    operations.any(|operation| matches!(operation["op"].as_str(), Some("copy" | "move")))
}
