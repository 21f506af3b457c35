//! Calls the conversion webhook for custom objects that are stored in another version than the client requests.
//!
//! This only applies if their CustomResourceDefinition names a webhook. Other objects are converted when they are read
//! (`custom::Resource::convert_for_client`).
//!
//! A decoded object may take 35 MB, and thousands of requests may wait for webhooks. So a waiting request holds only
//! JSON text, and objects are decoded only inside one computation of `WorkerThreads`.

use bytes::Bytes;
use kagero_interfaces::memory::Reservation;
use kagero_resource::Status;
use kagero_resource::custom::Resource;
use kagero_resource::grounds::Ground;
use kagero_resource::kinds::registry::AnyKind;
use kagero_resource::schema::document;
use rand::RngCore;
use serde_json::Value;

use crate::context::Context;
use crate::limits::gate::{Heavy, Pass};

/// The most objects in one request to the webhook.
const BATCH_OBJECTS_MAX: usize = 500;
/// A batch is sent to the webhook once its objects have this many bytes. This keeps the webhook's answer below the
/// limit on the number of JSON values (`LIST_VALUES_MAX` in `kubernetes/resource/limits.rs`), because each JSON value takes at
/// least two bytes.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The converted objects of a request stay cached, and their memory is counted, until this value is dropped.
#[derive(Default)]
pub(crate) struct Conversions {
    /// The resource that has the cache; `None` if the kind has no conversion webhook.
    resource: Option<Resource>,
    /// One reservation for each answer of the webhook.
    reservations: Vec<Reservation>,
    work_bytes: usize,
}

impl Conversions {
    /// The work of decoding the converted objects, in bytes. They may be far larger than the stored objects.
    pub(crate) fn work_bytes(&self) -> usize {
        self.work_bytes
    }
}

impl Drop for Conversions {
    fn drop(&mut self) {
        if let Some(resource) = &self.resource {
            resource.clear_conversions();
        }
    }
}

/// Converts stored objects with the webhook and caches the results, so that the objects can be read in the API version
/// of `kind` while the returned value lives. `values` holds the objects as JSON. While the webhook works, the request
/// gives up its concurrency slot (its seat in `pass`).
///
/// # Errors
/// Fails if the webhook does not convert the objects, or if the node has no memory left for them.
pub(crate) async fn convert_and_cache(
    context: &Context,
    pass: &Pass,
    kind: &AnyKind,
    values: impl Iterator<Item = Bytes>,
) -> Result<Conversions, Status> {
    let mut conversions = Conversions::default();
    let resource = match kind {
        AnyKind::Custom(resource) if resource.has_conversion_webhook() => resource,
        _ => return Ok(conversions),
    };
    conversions.resource = Some(resource.clone());
    let (mut values, owned_resource) = (values.collect::<Vec<_>>(), resource.clone());
    let stored_bytes = total_bytes(&values);
    let find_unconverted = move || {
        values.retain(|value| owned_resource.needs_conversion(value));
        split_into_batches(values)
    };
    for batch in context.run(stored_bytes, find_unconverted).await? {
        let convert = async {
            let key_prefix = kind.info().key_prefix(None);
            let _seat = context.admit_heavy(Heavy::Conversion(&key_prefix)).await?;
            let bytes = convert_batch(context, resource, batch).await?;
            Ok::<_, Status>((bytes, context.budget.reserve_decoded_bytes(bytes)?))
        };
        let _wait = context.connection.begin_wait();
        let (bytes, reservation) = pass.without_seat(Box::pin(convert)).await??;
        conversions.reservations.push(reservation);
        conversions.work_bytes += kind.decode_work_bytes(bytes);
    }
    Ok(conversions)
}

fn total_bytes(values: &[Bytes]) -> usize {
    values.iter().map(Bytes::len).sum()
}

fn split_into_batches(values: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for value in values {
        bytes += value.len();
        batch.push(value);
        if bytes >= BATCH_BYTES_MAX || batch.len() == BATCH_OBJECTS_MAX {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

/// Calls the webhook once, and caches its answer. Returns the length of the converted objects, in bytes.
async fn convert_batch(
    context: &Context,
    resource: &Resource,
    values: Vec<Bytes>,
) -> Result<usize, Status> {
    let id = context.state.entropy.clone().next_u64();
    let uid = uuid::Uuid::from_u64_pair(id, id).to_string();
    let Some(question) = resource.conversion_request(&[], None, (id, &uid)) else {
        return Ok(0);
    };
    // The call holds the authorities as text, and parsed.
    let _authorities = context
        .budget
        .reserve_decoded_bytes(2 * question.server.ca_bundle.len())?;
    let body = encode_with_objects(&question.body, &values);
    let body = context.budget.hold_text(body)?;
    let (text, _reservation) = match context.webhooks().call(&question, body).await {
        Ok((text, reservation)) => (Ok(text), Some(reservation)),
        Err(reason) => (Err(reason), None),
    };
    let work_bytes = total_bytes(&values) + text.as_ref().map_or(0, Bytes::len);
    let owned_resource = resource.clone();
    let cache_answer = move || {
        let answer = text.and_then(|text| match document::list_from_json(&text) {
            Ok(document) => Ok(document.value),
            Err(error) => Err(error.to_string()),
        });
        let objects = values.iter();
        let objects = objects.filter_map(|value| serde_json::from_slice::<Value>(value).ok());
        owned_resource.cache_conversions(&objects.collect::<Vec<_>>(), &uid, &answer)
    };
    let cached = context.run(work_bytes, cache_answer).await?;
    cached.map_err(|why| Status::internal(why).because(Ground::WebhookFailed))
}

/// Encodes a `ConversionReview` whose list of objects is empty, and puts `objects` into that list without decoding them.
fn encode_with_objects(review: &Value, objects: &[Bytes]) -> Vec<u8> {
    let review = review.to_string();
    let list_start = review.find("[]").expect("a review has a list of objects");
    let (head, tail) = review.as_bytes().split_at(list_start + 1);
    let objects: Vec<u8> = objects.join(&b',');
    [head, objects.as_slice(), tail].concat()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_objects_are_put_into_a_review_as_text() {
        let review = |objects: Value| json!({"request": {"objects": objects, "uid": "u"}});
        let objects = [r#"{"a":[]}"#, "{}"].map(Bytes::from);
        let text = encode_with_objects(&review(json!([])), &objects);
        let decoded: Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(decoded, review(json!([{"a": []}, {}])));
    }
}
