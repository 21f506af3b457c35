//! PATCH requests. The patched object is then handled like the body of a PUT.

use kagero_store::Revision;
use serde_json::Value;

use super::super::patch;
use super::super::request::{PatchType, Plan, PlanInputs, Status};
use super::super::schema;
use super::super::schema::json::non_empty_str;
use super::super::validate::Causes;
use super::decode::Decoded;
use super::update::{check_preconditions, replace};
use super::{Context, StoredObject, apply};

pub(super) fn plan(
    ctx: &Context<'_>,
    patch_type: PatchType,
    body: &Value,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    if patch_type == PatchType::Apply {
        return apply::plan(ctx, body, inputs);
    }
    let stored = ctx.load_stored()?;
    let mut decoded = apply_and_decode(ctx, &stored, patch_type, body)?;
    ctx.check_or_fill_name(&mut decoded.object)?;
    check_preconditions(ctx, &stored, &decoded.object)?;
    replace(
        ctx,
        stored,
        decoded,
        is_conditional(patch_type, body),
        inputs,
    )
}

/// Applies the patch and decodes the result. If decoding fails, the error is 422 (invalid patch), although the same
/// body in a PUT would get 400.
pub(super) fn apply_and_decode(
    ctx: &Context<'_>,
    stored: &StoredObject,
    patch_type: PatchType,
    body: &Value,
) -> Result<Decoded, Status> {
    apply_to_copy(
        ctx,
        stored.object.clone(),
        stored.revision,
        patch_type,
        body,
    )
}

/// Like [`apply_and_decode`], for the caller's own copy of the stored object.
pub(super) fn apply_to_copy(
    ctx: &Context<'_>,
    mut current: Value,
    revision: Revision,
    patch_type: PatchType,
    body: &Value,
) -> Result<Decoded, Status> {
    // The patch applies to the form that the client sees.
    current["metadata"]["resourceVersion"] = revision.to_string().into();
    if let Some(translate) = ctx.kind.rules.translate_stored {
        translate(&mut current);
    }
    // Only a JSON patch tells a key without a value from none.
    if patch_type == PatchType::Json && ctx.kind.rules.custom.is_none() {
        schema::always::fill(&mut current);
    }
    let (api_version, kind) = (ctx.kind.api_version(), ctx.kind.kind);
    let patched = if ctx.request.is_internal() {
        let root_type = schema::root(&api_version, kind);
        patch::apply_without_size_limits(root_type, current, patch_type, body)?
    } else {
        apply_patch(&api_version, kind, current, patch_type, body)?
    };
    let decoded = ctx.decode(patched).map_err(|status| {
        if status.code != 400 {
            return status;
        }
        let mut causes = Causes::default();
        causes.invalid("patch", &Value::Null, &status.message);
        Status::invalid_as("", "", "", &causes)
    })?;
    if non_empty_str(&decoded.object["metadata"]["name"]).is_none() {
        let name = ctx.name()?;
        return Err(Status::bad_request(format!(
            "the name of the object ({name} based on URL) was undeterminable: name must be provided"
        )));
    }
    Ok(decoded)
}

/// Applies a patch to an object of the given type.
pub(super) fn apply_patch(
    api_version: &str,
    kind: &str,
    current: Value,
    patch_type: PatchType,
    body: &Value,
) -> Result<Value, Status> {
    Ok(patch::apply_owned(
        schema::root(api_version, kind),
        current,
        patch_type,
        body,
    )?)
}

/// Whether the patch requires a specific revision of the object.
pub(super) fn is_conditional(patch_type: PatchType, body: &Value) -> bool {
    match patch_type {
        PatchType::Json => {
            let operations = body.as_array().into_iter().flatten();
            let mut paths = operations.filter_map(|operation| operation["path"].as_str());
            paths.any(|path| path == "/metadata/resourceVersion")
        }
        _ => non_empty_str(&body["metadata"]["resourceVersion"]).is_some(),
    }
}
