//! Plans the most frequent write: the control plane's patch of a status. Only the status is decoded, checked and
//! encoded. The rest of the object keeps its stored bytes.

use serde_json::Value;

use super::update::check_preconditions;
use super::{Context, StoredObject, codec, parse, patch};
use crate::request::{PatchType, Plan, Status, Verb};
use crate::schema::always;
use crate::schema::json::object_of;

/// Plans a write to the subresource `status`. Returns `None` if that needs the whole object.
pub(super) fn plan(ctx: &Context<'_>) -> Result<Option<Plan>, Status> {
    let Verb::Patch(patch_type @ (PatchType::Merge | PatchType::StrategicMerge), body) =
        &ctx.request.verb
    else {
        return Ok(None);
    };
    if reads_other_fields(ctx) {
        return Ok(None);
    }
    let name = ctx.name()?;
    let key = ctx.kind.key(ctx.namespace(), name);
    let record = ctx.view.get(&key);
    let record = record.ok_or_else(|| Status::not_found(ctx.kind, name))?;
    let (before, revision) = (&record.value, record.mod_revision);
    let uid = codec::locate(before, &["metadata", "uid"]);
    let (Some(uid), Some(status)) = (uid, codec::locate(before, &["status"])) else {
        return Ok(None);
    };
    let metadata = object_of([("name", Value::from(name)), ("uid", parse(&before[uid])?)]);
    let object = object_of([("metadata", metadata)]);
    let mut current = object.clone();
    current["status"] = parse(&before[status.clone()])?;
    let stored = StoredObject {
        key,
        object,
        revision,
    };
    let mut decoded = patch::apply_to_copy(ctx, current, revision, *patch_type, body)?;
    ctx.check_or_fill_name(&mut decoded.object)?;
    check_preconditions(ctx, &stored, &decoded.object)?;
    // A status that was removed may have a default.
    let Some(new_status) = decoded.object.get("status") else {
        return Ok(None);
    };
    let value = codec::replace(before, status, new_status);
    super::check_size(value.len(), ctx.object_bytes_max(&stored))?;
    let completed = always::for_store(&value);
    let changed = (value != before && completed != before).then_some(completed);
    let is_conditional = patch::is_conditional(*patch_type, body);
    let mut plan = ctx.plan_encoded_put(stored, changed, value, is_conditional);
    plan.reply.warnings = decoded.warnings;
    Ok(Some(plan))
}

/// Whether admission, a conversion or the rules for signers look beyond the status.
fn reads_other_fields(ctx: &Context<'_>) -> bool {
    let rules = &ctx.kind.rules;
    ctx.is_subject_to_admission()
        || rules.custom.is_some()
        || rules.translate_stored.is_some()
        || ctx.kind.group == "certificates.k8s.io"
}
