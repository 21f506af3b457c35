//! Builds responses as Kubernetes does, with `Status` bodies, and `Warning` and `Retry-After` headers.

use actix_web::body::{BoxBody, SizedStream};
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderValue};
use actix_web::{Error, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use futures::stream;
use kagero_resource::grounds;
use kagero_resource::request::Annotations;
use kagero_resource::{Reply, Status};
use serde_json::Value;

use super::text::Pieces;
use crate::limits::memory::MemoryBudget;

/// The maximum length of a `Warning` header, in bytes. Longer warnings are truncated, because clients refuse very long
/// headers.
const WARNING_BYTES_MAX: usize = 1_024;
/// The maximum number of `Warning` headers in a response. Further warnings are dropped.
const WARNINGS_MAX: usize = 32;
static JSON: HeaderValue = HeaderValue::from_static("application/json");

/// What a handler returns.
pub(crate) type Answer = Result<HttpResponse, Status>;

pub(crate) fn or_failure(answer: Answer) -> HttpResponse {
    answer.unwrap_or_else(|status| failure(&status))
}

/// A `200 OK` response with this JSON text.
pub(crate) fn json(body: impl Into<Bytes>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(JSON.clone())
        .body(body.into())
}

/// A `200 OK` response with this JSON text, which is passed to the connection piece by piece.
pub(crate) fn in_pieces(text: Pieces) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(JSON.clone())
        .body(body_of(text))
}

/// Builds a response whose body may have many megabytes, such as an OpenAPI document. The body is passed on in pieces,
/// because the connection would copy a body that it gets as a whole. Fails if the responses that clients have not read
/// yet already use too much of the memory `budget`.
pub(crate) fn with_large_body(
    builder: &mut HttpResponseBuilder,
    body: Bytes,
    budget: &MemoryBudget,
) -> Result<HttpResponse, Status> {
    Ok(builder.body(body_of(budget.hold_shared_text(body)?.into())))
}

pub(super) fn body_of(mut text: Pieces) -> BoxBody {
    if let Some(text) = text.take_if_single() {
        return BoxBody::new(text);
    }
    let bytes = text.len() as u64;
    let pieces = stream::iter(text.map(Ok::<_, Error>));
    BoxBody::new(SizedStream::new(bytes, pieces))
}

/// A `200 OK` response with this JSON value.
pub(crate) fn value(value: &Value) -> HttpResponse {
    json(value.to_string())
}

/// A `200 OK` response with this plain text.
pub(crate) fn text(body: impl Into<Bytes>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/plain; charset=utf-8")
        .body(body.into())
}

/// Converts the reply of a write to a response. `extra_warnings` are sent before the reply's own warnings.
pub(crate) fn reply(
    reply: Reply,
    extra_warnings: Vec<String>,
    budget: &MemoryBudget,
) -> HttpResponse {
    let Ok(body) = budget.hold_text(reply.body) else {
        // The budget has no memory left for the body. The status must not be 429, because clients would then repeat the
        // write.
        let message = "the write succeeded, but too many large answers of this node were not read by their clients yet: \
            read the object to see the result";
        return failure(&Status::timeout(message));
    };
    let mut builder = HttpResponse::build(status_code(reply.code));
    let warnings = extra_warnings.iter().chain(&reply.warnings);
    for warning in warnings.take(WARNINGS_MAX) {
        builder.append_header((header::WARNING, warning_value(warning)));
    }
    let answer = builder.content_type(JSON.clone()).body(body);
    with_annotations(answer, reply.annotations)
}

/// Adds a warning, which kubectl prints on standard error.
pub(crate) fn with_warning(mut answer: HttpResponse, warning: Option<String>) -> HttpResponse {
    if let Some(warning) = warning {
        answer
            .headers_mut()
            .append(header::WARNING, warning_value(&warning));
    }
    answer
}

/// Attaches annotations to a response, for the audit log.
fn with_annotations(mut answer: HttpResponse, annotations: Annotations) -> HttpResponse {
    if !annotations.is_empty() {
        answer
            .extensions_mut()
            .insert(AuditAnnotations(annotations));
    }
    answer
}

/// An error, with its `Status` as the body.
pub(crate) fn failure(status: &Status) -> HttpResponse {
    failure_with_body(status, status.to_json())
}

/// An error response whose body has more fields than the `Status`.
pub(crate) fn failure_with_body(status: &Status, body: Value) -> HttpResponse {
    let mut builder = HttpResponse::build(status_code(status.code));
    if let Some(name) = status.ground_name() {
        builder.insert_header((grounds::HEADER, name));
    }
    if let Some(seconds) = retry_after(status, &body) {
        builder.insert_header((header::RETRY_AFTER, seconds));
    }
    let answer = builder
        .content_type(JSON.clone())
        .body(serialize_in_order(&body, &STATUS_FIELDS) + "\n");
    with_annotations(answer, status.annotations.clone())
}

/// The fields of a `Status` and of its details, in the order that Kubernetes writes them. People expect this order,
/// and some clients compare the text.
const STATUS_FIELDS: [&str; 8] = [
    "kind",
    "apiVersion",
    "metadata",
    "status",
    "message",
    "reason",
    "details",
    "code",
];
const DETAILS_FIELDS: [&str; 6] = [
    "name",
    "group",
    "kind",
    "uid",
    "causes",
    "retryAfterSeconds",
];

/// Serializes an object with the given fields in the given order.
fn serialize_in_order(object: &Value, fields: &[&str]) -> String {
    let member = |name: &&str| {
        let value = object.get(name)?;
        let text = match *name {
            "details" => serialize_in_order(value, &DETAILS_FIELDS),
            _ => value.to_string(),
        };
        Some(format!("\"{name}\":{text}"))
    };
    let members: Vec<_> = fields.iter().filter_map(member).collect();
    format!("{{{}}}", members.join(","))
}

fn status_code(code: u16) -> StatusCode {
    StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// The value of the `Retry-After` header. Clients retry any request, even a write, if this header is set. So the header
/// is only set if the request certainly had no effect. That is the case if the code is 429, or if the details contain
/// `retryAfterSeconds`.
fn retry_after(status: &Status, body: &Value) -> Option<u64> {
    let seconds = body["details"]["retryAfterSeconds"].as_u64();
    seconds.or_else(|| (status.code == 429).then_some(1))
}

/// The value of a `Warning` header: `299 - "text"` (RFC 7234, 5.5), with quotes escaped and control characters
/// replaced.
fn warning_value(text: &str) -> HeaderValue {
    let mut quoted = String::from("299 - \"");
    for c in text.chars() {
        if quoted.len() >= WARNING_BYTES_MAX {
            break;
        }
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => quoted.push(' '),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    HeaderValue::from_bytes(quoted.as_bytes())
        .expect("only control characters are invalid in a header, and they were replaced")
}

/// The annotations that admission policies and webhooks add to the audit record of a request.
pub(crate) struct AuditAnnotations(pub Annotations);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_warning_becomes_one_quoted_line_of_limited_length() {
        let value = warning_value("unknown field \"spec.x\"\nand\\more");
        let expected = r#"299 - "unknown field \"spec.x\" and\\more""#;
        assert_eq!(value.as_bytes(), expected.as_bytes());
        assert!(warning_value(&"ä".repeat(5_000)).len() <= WARNING_BYTES_MAX + 8);
    }

    #[test]
    fn a_status_has_the_same_field_order_as_in_kubernetes() {
        let details =
            json!({"causes": [], "group": "apps", "kind": "deployments", "name": "a", "uid": "u"});
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": "m",
            "reason": "AlreadyExists", "code": 409, "details": details,
        });
        let expected = r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"m","reason":"AlreadyExists","details":{"name":"a","group":"apps","kind":"deployments","uid":"u","causes":[]},"code":409}"#;
        assert_eq!(serialize_in_order(&status, &STATUS_FIELDS), expected);
    }

    #[test]
    fn a_ground_is_sent_as_a_header() {
        let answer = failure(&Status::unavailable("no").because(grounds::Ground::NoCluster));
        assert_eq!(answer.headers().get("kagero-ground").unwrap(), "NoCluster");
    }
}
