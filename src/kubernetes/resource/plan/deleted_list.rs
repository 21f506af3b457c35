//! The reply to the deletion of a collection: the list of its objects as they were before.

use bytes::Bytes;
use kagero_store::Record;
use serde_json::json;

use super::super::custom::Resource;
use super::super::limits::BODY_BYTES_MAX;
use super::super::request::Status;
use super::super::request::status::success;
use super::super::schema::always;
use super::{Context, codec};

/// Lists `records`. The reply is a `Status` instead if the list would be larger than a request may be, if its objects
/// would need a conversion webhook, or if the control plane has asked.
pub(super) fn body(ctx: &Context<'_>, records: &[&Record]) -> Result<Bytes, Status> {
    let rules = &ctx.kind.rules;
    let work_bytes = |record: &&Record| match rules.custom {
        Some(resource) => resource.decode_work_bytes(record.value.len()),
        None => record.value.len(),
    };
    let needs_webhook = rules.custom.is_some_and(Resource::has_conversion_webhook);
    let is_too_large = records.iter().map(work_bytes).sum::<usize>() > BODY_BYTES_MAX;
    if ctx.request.is_internal() || needs_webhook || is_too_large {
        return Ok(success(ctx.kind, "", None));
    }
    let (kind, api_version) = (json!(ctx.kind.list_kind()), json!(ctx.kind.api_version()));
    let metadata = json!({"resourceVersion": ctx.view.revision().to_string()});
    let head =
        format!(r#"{{"kind":{kind},"apiVersion":{api_version},"metadata":{metadata},"items":["#);
    let mut out = head.into_bytes();
    for (index, record) in records.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        put_item(ctx, &mut out, record)?;
    }
    out.extend_from_slice(b"]}");
    Ok(out.into())
}

/// Appends an object in the version of the request.
fn put_item(ctx: &Context<'_>, out: &mut Vec<u8>, record: &Record) -> Result<(), Status> {
    let rules = &ctx.kind.rules;
    if rules.custom.is_none() && rules.translate_stored.is_none() {
        let completed = always::complete(&record.value);
        let value = completed.as_deref().unwrap_or(&record.value);
        codec::write_with_revision(out, value, record.mod_revision);
        return Ok(());
    }
    let object = codec::decode(&record.value, record.mod_revision);
    let mut object = object.map_err(|error| super::unreadable(&error))?;
    if let Some(resource) = rules.custom {
        resource.convert_for_client(&mut object);
    }
    if let Some(translate) = rules.translate_stored {
        translate(&mut object);
    }
    out.extend(always::to_text(&object));
    Ok(())
}
