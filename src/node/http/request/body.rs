//! Reads request bodies, up to a maximum length, and decodes them by content type.
//!
//! JSON, YAML and Kubernetes' protobuf envelope are supported; without a content type, JSON is assumed. Content
//! encodings (gzip) are not supported, because no client was seen to use them.

use std::ops::Deref;
use std::time::Duration;

use actix_web::error::PayloadError;
use actix_web::http::header::{CONTENT_TYPE, HeaderMap};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use kagero_interfaces::memory::{Class, Reservation};
use kagero_interfaces::worker_threads::LONG_BYTES_MIN;
use kagero_resource::limits::BODY_BYTES_MAX;
use kagero_resource::schema::document::{self, Document, DocumentError};
use kagero_resource::schema::json::{items, memory_bytes};
use kagero_resource::schema::protobuf;
use kagero_resource::schema::strict::{self, ProblemKind};
use kagero_resource::validate::Causes;
use kagero_resource::{Deletion, PatchType, Status, schema};
use serde_json::json;

use super::call::Call;
use super::query;
use crate::limits::memory::MemoryBudget;
use crate::response::failure;

/// If a body is too long, up to this many bytes of it are read and discarded, so that the client can read the error. If
/// the client sends more, its connection is closed.
const DRAIN_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Timeout for reading a body, so that a stuck client does not keep its request open.
const BODY_SECONDS_MAX: u64 = 60;
/// Parsing a byte of YAML takes about as long as parsing this many bytes of JSON.
const YAML_COST_FACTOR: usize = 8;

const OBJECT_TYPES: &str =
    "application/json, application/yaml, application/vnd.kubernetes.protobuf";
const PATCH_TYPES: &str = "application/json-patch+json, application/merge-patch+json, \
                           application/strategic-merge-patch+json, application/apply-patch+yaml";

/// A complete body. Its memory is counted as long as this lives.
#[derive(Default)]
pub(crate) struct CompleteBody {
    bytes: Bytes,
    _reservation: Option<Reservation>,
}

impl CompleteBody {
    /// Shares the bytes, for use on another thread. Their memory is only counted while `self` lives.
    pub(crate) fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }
}

impl Deref for CompleteBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads a body of at most [`BODY_BYTES_MAX`]. Fails if the bodies of the user's requests take too much memory.
pub(crate) async fn read(
    payload: impl Stream<Item = Result<Bytes, PayloadError>> + Unpin,
    budget: &MemoryBudget,
) -> Result<CompleteBody, Status> {
    let timeout = Duration::from_secs(BODY_SECONDS_MAX);
    let reading = tokio::time::timeout(timeout, read_all(payload, budget));
    reading
        .await
        .unwrap_or_else(|_| Err(failure::timeout(BODY_SECONDS_MAX)))
}

async fn read_all(
    mut payload: impl Stream<Item = Result<Bytes, PayloadError>> + Unpin,
    budget: &MemoryBudget,
) -> Result<CompleteBody, Status> {
    let mut body = Ok((Vec::new(), budget.memory.empty_reservation(Class::Bodies)));
    let mut length = 0;
    while length <= DRAIN_BYTES_MAX
        && let Some(chunk) = payload.next().await
    {
        let chunk =
            chunk.map_err(|error| Status::bad_request(format!("body cut short: {error}")))?;
        length += chunk.len();
        if length > BODY_BYTES_MAX {
            body = Err(failure::too_large(BODY_BYTES_MAX));
        }
        body = body.and_then(|(mut bytes, mut reservation)| {
            reservation.grow(chunk.len())?;
            bytes.extend_from_slice(&chunk);
            Ok((bytes, reservation))
        });
    }
    let (bytes, reservation) = body?;
    Ok(CompleteBody {
        bytes: bytes.into(),
        _reservation: Some(reservation),
    })
}

/// The media type of a body, in lower case and without parameters; "" if absent.
fn media_type(headers: &HeaderMap) -> String {
    let text = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok());
    let media_type = text.unwrap_or_default().split(';').next();
    media_type.unwrap_or_default().trim().to_ascii_lowercase()
}

/// Decodes an object that a client sent. Sets `reservation`, which counts the object towards the node's memory limit.
pub(crate) async fn object(
    call: &Call,
    body: &CompleteBody,
    reservation: &mut Option<Reservation>,
) -> Result<Document, Status> {
    let size = |object: &Document| memory_bytes(&object.value);
    decode(call, body, decode_object, size, reservation).await
}

/// Decodes a patch. Sets `reservation`, which counts the patch towards the node's memory limit.
pub(crate) async fn patch(
    call: &Call,
    body: &CompleteBody,
    reservation: &mut Option<Reservation>,
) -> Result<(PatchType, Document), Status> {
    let size = |(_, patch): &(PatchType, Document)| memory_bytes(&patch.value);
    decode(call, body, decode_patch, size, reservation).await
}

/// Decodes `DeleteOptions`. The returned flag is true if the client requests a dry run.
pub(crate) async fn deletion(call: &Call, body: &CompleteBody) -> Result<(Deletion, bool), Status> {
    decode(call, body, decode_deletion, |_| 0, &mut None).await
}

/// Decodes a body. A long body is decoded on another thread, because a few megabytes of YAML take seconds. All request
/// bodies for resources are decoded here. `size` says roughly how much memory the result takes.
async fn decode<T: Send + 'static>(
    call: &Call,
    body: &CompleteBody,
    decoder: fn(&str, &[u8]) -> Result<T, Status>,
    size: fn(&T) -> usize,
    reservation: &mut Option<Reservation>,
) -> Result<T, Status> {
    let media_type = media_type(call.request.headers());
    let cost = decoding_cost(&media_type, body);
    let body = body.bytes();
    let mut reserved = call.context.budget.memory.empty_reservation(Class::Decoded);
    // The job itself reserves the memory, so each thread holds at most one decoded body that is not counted.
    let decode_and_reserve = move || {
        let decoded = decoder(&media_type, &body)?;
        reserved.grow(size(&decoded))?;
        Ok::<_, Status>((decoded, reserved))
    };
    let (decoded, reserved) = call.context.run(cost, decode_and_reserve).await??;
    *reservation = Some(reserved);
    Ok(decoded)
}

/// The cost of decoding a body, as the length of a JSON text that takes equally long.
fn decoding_cost(media_type: &str, body: &[u8]) -> usize {
    if !media_type.contains("yaml") {
        body.len()
    } else if body.contains(&b'*') {
        // An alias of two bytes (`*a`) may expand to thousands of values.
        LONG_BYTES_MIN
    } else {
        YAML_COST_FACTOR * body.len()
    }
}

/// Decodes an object.
fn decode_object(media_type: &str, body: &[u8]) -> Result<Document, Status> {
    let document = match media_type {
        "" | "application/json" => json(body)?,
        "application/yaml" | "text/yaml" | "application/x-yaml" => yaml(body)?,
        "application/vnd.kubernetes.protobuf" => protobuf(body)?,
        _ => return Err(failure::unsupported_media_type(OBJECT_TYPES)),
    };
    if document.value.is_object() {
        return Ok(document);
    }
    Err(Status::bad_request(
        "the body of the request is not an object",
    ))
}

/// Decodes a patch.
fn decode_patch(media_type: &str, body: &[u8]) -> Result<(PatchType, Document), Status> {
    match media_type {
        "application/json-patch+json" => Ok((PatchType::Json, json(body)?)),
        "application/merge-patch+json" => Ok((PatchType::Merge, json(body)?)),
        "application/strategic-merge-patch+json" => Ok((PatchType::StrategicMerge, json(body)?)),
        "application/apply-patch+yaml" => Ok((PatchType::Apply, yaml(body)?)),
        _ => Err(failure::unsupported_media_type(PATCH_TYPES)),
    }
}

/// Decodes `DeleteOptions`.
fn decode_deletion(media_type: &str, body: &[u8]) -> Result<(Deletion, bool), Status> {
    let parsed = match body {
        [] => json!({}),
        body => decode_object(media_type, body)?.value,
    };
    let options_type =
        schema::root("v1", "DeleteOptions").expect("the schema table has DeleteOptions");
    let mut problems = strict::check(&parsed, options_type).into_iter();
    if let Some(problem) = problems.find(|p| p.kind == ProblemKind::WrongType) {
        return Err(Status::bad_request(problem.message));
    }
    let mut causes = Causes::default();
    let dry_runs = items(&parsed["dryRun"]).iter();
    query::check_dry_run(
        dry_runs.map(|value| value.as_str().unwrap_or_default()),
        &mut causes,
    );
    let policy = &parsed["propagationPolicy"];
    if !policy.is_null() && !parsed["orphanDependents"].is_null() {
        let detail = "orphanDependents and deletionPropagation cannot be both set";
        causes.invalid("propagationPolicy", policy, detail);
    }
    query::check_options("DeleteOptions", &causes)?;
    Ok(Deletion::from_options(&parsed))
}

/// Takes from the query those options of a deletion that the body did not set.
pub(crate) fn fill_from_query(deletion: &mut Deletion, query: &query::Query) -> Result<(), Status> {
    if deletion.grace_period_seconds.is_none() {
        deletion.grace_period_seconds = query.signed_number("gracePeriodSeconds")?;
    }
    if deletion.propagation_policy.is_none() {
        let policy = query.get("propagationPolicy").filter(|v| !v.is_empty());
        // `orphanDependents` is the deprecated form of `propagationPolicy`, from before `Foreground` existed.
        let orphan_dependents = query.optional_flag("orphanDependents");
        let legacy_policy =
            orphan_dependents.map(|orphan| if orphan { "Orphan" } else { "Background" });
        deletion.propagation_policy = policy.or(legacy_policy).map(str::to_owned);
    }
    Ok(())
}

fn json(body: &[u8]) -> Result<Document, Status> {
    document::from_json(body).map_err(|error| document_error("JSON", error))
}

fn yaml(body: &[u8]) -> Result<Document, Status> {
    document::from_yaml(body).map_err(|error| document_error("YAML", error))
}

fn document_error(format: &str, error: DocumentError) -> Status {
    match error {
        DocumentError::Malformed(why) => {
            Status::bad_request(format!("the body is not valid {format}: {why}"))
        }
        DocumentError::LimitExceeded(exceeded) => Status::too_large(exceeded.to_string()),
    }
}

fn protobuf(body: &[u8]) -> Result<Document, Status> {
    let value = protobuf::decode(body).map_err(|error| match error.code() {
        413 => Status::too_large(error.to_string()),
        415 => Status::unsupported_media_type(error.to_string()),
        _ => Status::bad_request(error.to_string()),
    })?;
    Ok(Document {
        value,
        ..Document::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_options_come_from_body_first_and_query_second() {
        let query = query::Query::parse("gracePeriodSeconds=3&propagationPolicy=Orphan").unwrap();
        let body = br#"{"gracePeriodSeconds":0,"preconditions":{"uid":"u"},"delete_options":null}"#;
        let (mut deletion, dry_run) = decode_deletion("application/json", body).unwrap();
        fill_from_query(&mut deletion, &query).unwrap();
        assert_eq!(deletion.grace_period_seconds, Some(0));
        assert_eq!(deletion.propagation_policy.as_deref(), Some("Orphan"));
        assert_eq!(deletion.precondition.uid.as_deref(), Some("u"));
        assert!(!dry_run);
    }

    #[test]
    fn the_deprecated_orphan_dependents_option_works() {
        for (query, policy) in [
            ("orphanDependents=true", Some("Orphan")),
            ("orphanDependents=false", Some("Background")),
            (
                "orphanDependents=true&propagationPolicy=Foreground",
                Some("Foreground"),
            ),
            ("", None),
        ] {
            let mut deletion = Deletion::default();
            fill_from_query(&mut deletion, &query::Query::parse(query).unwrap()).unwrap();
            assert_eq!(deletion.propagation_policy.as_deref(), policy, "{query}");
        }
    }

    #[test]
    fn delete_options_may_be_absent_or_request_a_dry_run() {
        let query = query::Query::default();
        let (mut deletion, _) = decode_deletion("", b"").unwrap();
        fill_from_query(&mut deletion, &query).unwrap();
        assert_eq!(deletion, Deletion::default());
        let (_, dry_run) = decode_deletion("", br#"{"dryRun":["All"]}"#).unwrap();
        assert!(dry_run);
        assert_eq!(
            decode_deletion("", br#"{"dryRun":["x"]}"#)
                .unwrap_err()
                .code,
            422
        );
        let both = br#"{"orphanDependents":true,"propagationPolicy":"Orphan"}"#;
        assert_eq!(decode_deletion("", both).unwrap_err().code, 422);
    }

    #[test]
    fn the_content_type_selects_the_decoder() {
        assert_eq!(decode_object("text/html", b"{}").unwrap_err().code, 415);
        assert_eq!(decode_object("", b"[]").unwrap_err().code, 400);
        assert_eq!(
            decode_object("application/yaml", b"a: 1").unwrap().value["a"],
            1
        );
        assert_eq!(
            decode_patch("application/json", b"{}").unwrap_err().code,
            415
        );
        let (patch_type, document) = decode_patch("application/json-patch+json", b"[]").unwrap();
        assert_eq!(patch_type, PatchType::Json);
        assert!(document.value.is_array());
    }

    #[test]
    fn a_small_body_is_decoded_at_once_unless_it_may_have_aliases() {
        assert!(decoding_cost("application/yaml", b"a: *b") >= LONG_BYTES_MIN);
        assert!(decoding_cost("application/apply-patch+yaml", b"{}") < LONG_BYTES_MIN);
        assert!(decoding_cost("application/json", br#""*""#) < LONG_BYTES_MIN);
    }
}
