//! Calls the conversion webhook for custom objects that are stored in another version than the client requests.
//!
//! This only applies if their definition names a webhook. Other objects are converted when they are read
//! (`custom::Resource::convert_for_client`).

use bytes::Bytes;
use rand::RngCore;
use serde_json::Value;

use super::context::Context;
use super::flow::Flow;
use crate::actors::protocol::messages::Consistency;
use crate::resource::Status;
use crate::resource::custom::Resource;
use crate::resource::kinds::registry::AnyKind;

/// The most objects in one request to the webhook, and roughly the most bytes.
const OBJECTS_MAX: usize = 500;
const BYTES_MAX: usize = 1 << 20;

/// Converts stored values with the webhook, so that they can be read in the version of `kind`.
///
/// # Errors
/// Fails if the webhook does not convert them.
pub(super) async fn convert(
    context: &Context,
    flow: &Flow,
    kind: &AnyKind,
    values: impl Iterator<Item = Bytes>,
) -> Result<(), Status> {
    let AnyKind::Custom(resource) = kind else {
        return Ok(());
    };
    if !resource.has_converter() {
        return Ok(());
    }
    let (mut some, mut bytes) = (Vec::new(), 0);
    for value in values {
        bytes += value.len();
        some.push(value);
        if bytes >= BYTES_MAX || some.len() == OBJECTS_MAX {
            ask(context, flow, resource, std::mem::take(&mut some), bytes).await?;
            bytes = 0;
        }
    }
    ask(context, flow, resource, some, bytes).await
}

async fn ask(
    context: &Context,
    flow: &Flow,
    resource: &Resource,
    values: Vec<Bytes>,
    bytes: usize,
) -> Result<(), Status> {
    let (workers, own) = (&context.state.workers, resource.clone());
    let foreign = move || {
        let objects = values.iter();
        let objects = objects.filter_map(|value| serde_json::from_slice::<Value>(value).ok());
        let objects = objects.filter(|object| own.needs_conversion(object));
        objects.collect::<Vec<_>>()
    };
    let objects = workers.run(bytes, foreign).await?;
    if objects.is_empty() {
        return Ok(());
    }
    let id = context.state.entropy.clone().next_u64();
    let uid = uuid::Uuid::from_u64_pair(id, id).to_string();
    let Some(question) = resource.conversion_request(&objects, None, (id, &uid)) else {
        return Ok(());
    };
    let view = context.view(Consistency::AtLeast(0)).await?;
    let answer = context.state.admission.webhooks().ask(&view, &question);
    let (answer, own) = (flow.without_seat(Box::pin(answer)).await?, resource.clone());
    let remember = move || own.cache_conversions(&objects, &uid, &answer);
    let remembered = workers.run(bytes, remember).await?;
    remembered.map_err(Status::internal)
}
