//! Calls the conversion webhook for custom objects that are stored in another version than the client requests.
//!
//! This only applies if their CustomResourceDefinition names a webhook. Other objects are converted when they are read
//! (`custom::Resource::convert_for_client`).

use bytes::Bytes;
use rand::RngCore;
use serde_json::Value;

use super::context::Context;
use super::flow::Flow;
use crate::resource::Status;
use crate::resource::custom::Resource;
use crate::resource::kinds::registry::AnyKind;

/// The most objects in one request to the webhook.
const BATCH_OBJECTS_MAX: usize = 500;
/// A batch is sent to the webhook once its objects have this many bytes. This keeps the webhook's answer below the
/// limit on the number of JSON values (`LIST_VALUES_MAX` in `resource/limits.rs`), because each JSON value takes at
/// least two bytes.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// Converts stored objects with the webhook and caches the results, so that the objects can later be read in the API
/// version of `kind`. `values` holds the objects as JSON. While the webhook works, the request gives up its concurrency
/// slot (its seat in `flow`).
///
/// # Errors
/// Fails if the webhook does not convert the objects.
pub(super) async fn convert_and_cache(
    context: &Context,
    flow: &Flow,
    kind: &AnyKind,
    values: impl Iterator<Item = Bytes>,
) -> Result<(), Status> {
    let AnyKind::Custom(resource) = kind else {
        return Ok(());
    };
    if !resource.has_conversion_webhook() {
        return Ok(());
    }
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for value in values {
        bytes += value.len();
        batch.push(value);
        if bytes >= BATCH_BYTES_MAX || batch.len() == BATCH_OBJECTS_MAX {
            convert_batch(context, flow, resource, std::mem::take(&mut batch), bytes).await?;
            bytes = 0;
        }
    }
    convert_batch(context, flow, resource, batch, bytes).await
}

async fn convert_batch(
    context: &Context,
    flow: &Flow,
    resource: &Resource,
    values: Vec<Bytes>,
    bytes: usize,
) -> Result<(), Status> {
    let (workers, owned_resource) = (&context.state.workers, resource.clone());
    let decode_unconverted = move || {
        let objects = values.iter();
        let objects = objects.filter_map(|value| serde_json::from_slice::<Value>(value).ok());
        let objects = objects.filter(|object| owned_resource.needs_conversion(object));
        objects.collect::<Vec<_>>()
    };
    let objects = workers.run(bytes, decode_unconverted).await?;
    if objects.is_empty() {
        return Ok(());
    }
    let id = context.state.entropy.clone().next_u64();
    let uid = uuid::Uuid::from_u64_pair(id, id).to_string();
    let Some(request) = resource.conversion_request(&objects, None, (id, &uid)) else {
        return Ok(());
    };
    let response = context.state.admission.webhooks().ask(&request);
    let response = flow.without_seat(Box::pin(response)).await?;
    let owned_resource = resource.clone();
    let cache_response = move || owned_resource.cache_conversions(&objects, &uid, &response);
    let cached = workers.run(bytes, cache_response).await?;
    cached.map_err(Status::internal)
}
