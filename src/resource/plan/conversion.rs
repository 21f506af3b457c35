//! Converts objects of custom resources between their stored API version and the API version of a request.

use bytes::Bytes;
use serde_json::{Value, json};

use super::{Context, codec};
use crate::resource::custom::Resource;
use crate::resource::kinds::registry::AnyKind;
use crate::resource::request::{Request, Status};
use crate::store::View;

/// If one of Kagero's components sends a request without an API version, returns `kind` in the version in which the
/// object is stored. Otherwise returns `kind` unchanged. Such requests change only metadata, so they need no
/// conversion.
pub(super) fn in_stored_version(view: &View, request: &Request, kind: AnyKind) -> AnyKind {
    let AnyKind::Custom(resource) = kind else {
        return kind;
    };
    let name = request.name.as_deref();
    let name = name.filter(|_| request.resource.version.is_empty() && resource.has_converter());
    let key = name.map(|name| resource.row().key(request.namespace.as_deref(), name));
    let record = key.and_then(|key| view.get(&key));
    let object = record.and_then(|record| serde_json::from_slice::<Value>(&record.value).ok());
    AnyKind::Custom(match object {
        Some(object) => resource.in_version_of(&object),
        None => resource,
    })
}

/// Converts a stored object to the request's version.
pub(super) fn to_request_version(
    ctx: &Context<'_>,
    resource: &Resource,
    mut object: Value,
) -> Result<Value, Status> {
    if !resource.has_converter() {
        resource.convert_for_client(&mut object);
        return Ok(object);
    }
    let mut object = convert(ctx, object, &ctx.kind.api_version())?;
    resource.normalize_converted(&mut object);
    Ok(object)
}

/// Returns the bytes to store for `object`. `encoded` is the same object, already encoded in the request's version.
pub(super) fn encode_for_store(
    ctx: &Context<'_>,
    object: &Value,
    encoded: &Bytes,
) -> Result<Bytes, Status> {
    let Some(resource) = ctx.kind.rules.custom else {
        return Ok(encoded.clone());
    };
    if resource.has_converter() && ctx.request.is_internal() {
        return Ok(encoded.clone());
    }
    let in_storage_version = convert(ctx, object.clone(), &resource.storage_version())?;
    Ok(codec::encode(&in_storage_version))
}

/// Converts an object to another version of its custom resource. If that needs a conversion webhook that has not
/// answered yet, records the question for the webhook and returns an error.
pub(super) fn convert(
    ctx: &Context<'_>,
    mut object: Value,
    api_version: &str,
) -> Result<Value, Status> {
    if object["apiVersion"] == api_version {
        return Ok(object);
    }
    let has_converter = |resource: &&Resource| resource.has_converter();
    let Some(resource) = ctx.kind.rules.custom.filter(has_converter) else {
        object["apiVersion"] = api_version.into();
        return Ok(object);
    };
    let Some(answers) = &ctx.request.options.webhook_answers else {
        ctx.needs_webhook_call.set(true);
        return Err(Status::awaiting_webhook());
    };
    let objects = [object];
    let (id, uid) = answers.question_id_and_uid("conversion", &json!([api_version, objects]));
    let Some(answer) = answers.answer(id) else {
        let question = resource.conversion_request(&objects, Some(api_version), (id, &uid));
        ctx.questions.borrow_mut().extend(question);
        return Err(Status::awaiting_webhook());
    };
    let converted = resource.read_answer(&objects, api_version, &uid, &answer);
    let converted = converted.map_err(Status::internal)?.pop();
    converted.ok_or_else(|| Status::internal("a converted object is missing"))
}
