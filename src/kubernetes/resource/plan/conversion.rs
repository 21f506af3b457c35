//! Converts objects of custom resources between their stored API version and the API version of a request.

use bytes::Bytes;
use kagero_store::View;
use serde_json::{Value, json};

use super::{Context, codec};
use crate::custom::Resource;
use crate::grounds::Ground;
use crate::kinds::registry::AnyKind;
use crate::request::{Request, Status};

/// Chooses the API version for a request that has none. Kagero's own components send such requests. They change only
/// metadata, so they need no conversion: this function returns `kind` in the version of the stored object. For all
/// other requests, it returns `kind` unchanged.
pub(super) fn in_stored_version(view: &View, request: &Request, kind: AnyKind) -> AnyKind {
    let AnyKind::Custom(resource) = kind else {
        return kind;
    };
    let name = request.name.as_deref();
    let name =
        name.filter(|_| request.resource.version.is_empty() && resource.has_conversion_webhook());
    let key = name.map(|name| resource.info().key(request.namespace.as_deref(), name));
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
    if !resource.has_conversion_webhook() {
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
    if resource.has_conversion_webhook() && ctx.request.is_internal() {
        return Ok(encoded.clone());
    }
    let in_storage_version = convert(ctx, object.clone(), &resource.storage_version())?;
    Ok(codec::encode(&in_storage_version))
}

/// Converts an object to another version of its custom resource. If a conversion webhook must be called first, this
/// function records the call (a "question") in `ctx` and returns an error. The request is planned again when the
/// webhook has answered.
pub(super) fn convert(
    ctx: &Context<'_>,
    mut object: Value,
    api_version: &str,
) -> Result<Value, Status> {
    if object["apiVersion"] == api_version {
        return Ok(object);
    }
    let has_conversion_webhook = |resource: &&Resource| resource.has_conversion_webhook();
    let Some(resource) = ctx.kind.rules.custom.filter(has_conversion_webhook) else {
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
    let converted = resource.read_answer(&objects, api_version, &uid, &answer, |object| object);
    let converted = converted
        .map_err(|why| Status::internal(why).because(Ground::WebhookFailed))?
        .pop();
    converted.ok_or_else(|| Status::internal("a converted object is missing"))
}
