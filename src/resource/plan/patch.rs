//! PATCH requests. The patched object is then handled like the body of a PUT.

use serde_json::Value;

use super::super::patch;
use super::super::request::{PatchType, Plan, Stamp, Status};
use super::super::schema;
use super::super::schema::json::filled_text;
use super::super::validate::Causes;
use super::decode::Decoded;
use super::update::{expect_current, replace};
use super::{Job, Stored, apply};

pub(super) fn plan(
    job: &Job<'_>,
    how: PatchType,
    body: &Value,
    stamp: &mut Stamp<'_>,
) -> Result<Plan, Status> {
    if how == PatchType::Apply {
        return apply::plan(job, body, stamp);
    }
    let stored = job.load()?;
    let mut decoded = decoded(job, &stored, how, body)?;
    job.match_path(&mut decoded.object)?;
    expect_current(job, &stored, &decoded.object)?;
    replace(job, stored, decoded, is_conditional(how, body), stamp)
}

/// Applies the patch and decodes the result. If decoding fails, the error is an invalid patch, not a bad request.
pub(super) fn decoded(
    job: &Job<'_>,
    stored: &Stored,
    how: PatchType,
    body: &Value,
) -> Result<Decoded, Status> {
    let patched = patched(job, stored, how, body)?;
    let decoded = job.decode(&patched).map_err(|status| {
        if status.code != 400 {
            return status;
        }
        let mut causes = Causes::default();
        causes.invalid("patch", &Value::Null, &status.message);
        Status::invalid_as("", "", "", &causes)
    })?;
    if filled_text(&decoded.object["metadata"]["name"]).is_none() {
        let name = job.name()?;
        return Err(Status::bad_request(format!(
            "the name of the object ({name} based on URL) was undeterminable: name must be provided"
        )));
    }
    Ok(decoded)
}

/// Applies the patch to the stored object, as the client sees it.
fn patched(job: &Job<'_>, stored: &Stored, how: PatchType, body: &Value) -> Result<Value, Status> {
    let mut current = stored.object.clone();
    current["metadata"]["resourceVersion"] = stored.revision.to_string().into();
    if let Some(translate) = job.kind.rules.serve {
        translate(&mut current);
    }
    if job.request.is_own() {
        let ty = schema::root(&job.kind.api_version(), job.kind.kind);
        return Ok(patch::apply_own(ty, &current, how, body)?);
    }
    apply(&job.kind.api_version(), job.kind.kind, &current, how, body)
}

/// Applies a patch to an object of the given type.
pub(super) fn apply(
    api_version: &str,
    kind: &str,
    current: &Value,
    how: PatchType,
    body: &Value,
) -> Result<Value, Status> {
    expect_served(how)?;
    Ok(patch::apply(
        schema::root(api_version, kind),
        current,
        how,
        body,
    )?)
}

/// Rejects server-side apply. A `Scale` has no fields that several managers could own.
fn expect_served(how: PatchType) -> Result<(), Status> {
    if how == PatchType::Apply {
        return Err(Status::unsupported_media_type(
            "server-side apply (application/apply-patch+yaml) is not served here; accepted media types include: \
             application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json",
        ));
    }
    Ok(())
}

/// Whether the patch requires a certain revision of the object.
pub(super) fn is_conditional(how: PatchType, body: &Value) -> bool {
    match how {
        PatchType::Json => {
            let operations = body.as_array().into_iter().flatten();
            let mut paths = operations.filter_map(|operation| operation["path"].as_str());
            paths.any(|path| path == "/metadata/resourceVersion")
        }
        _ => filled_text(&body["metadata"]["resourceVersion"]).is_some(),
    }
}
