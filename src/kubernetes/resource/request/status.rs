//! The errors of the API. [`Status`] has one constructor for each `reason` that the API returns.
//!
//! The messages are those of Kubernetes, because clients and users search for them. Source: meta/v1 `Status` in the API
//! reference.

use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::{Annotations, Status};
use crate::kinds::info::KindInfo;
use crate::limits;
use crate::validate::Causes;

/// The maximum number of conflicts that an error lists. Validation errors have the same limit.
const CONFLICTS_MAX: usize = 100;
/// The maximum length of one text in an error's details, in bytes.
const DETAIL_BYTES_MAX: usize = 4 << 10;
/// Once an error's causes have this many bytes of JSON, the rest are left out. Errors must be small, because the limit on
/// unread responses does not count them.
const CAUSES_BYTES_MAX: usize = 32 << 10;

impl Status {
    /// Whether a write was refused because of its content, so that the same write would be refused again.
    pub fn is_invalid_write(&self) -> bool {
        matches!(self.code, 400 | 413 | 422)
    }

    /// A status without details. Messages longer than [`limits::MESSAGE_BYTES_MAX`] are shortened.
    pub fn new(code: u16, reason: &str, message: impl Into<String>) -> Self {
        Self {
            code,
            reason: limits::truncated(reason),
            message: limits::shorten_message(message.into()),
            details: String::new(),
            annotations: Annotations::new(),
        }
    }

    pub(crate) fn with_details(mut self, mut details: Map<String, Value>) -> Self {
        details.values_mut().for_each(shorten_texts);
        if let Some(Value::Array(causes)) = details.get_mut("causes") {
            let mut bytes = 0;
            let first_omitted = causes.iter().position(|cause| {
                bytes += cause.to_string().len();
                bytes > CAUSES_BYTES_MAX
            });
            if let Some(index) = first_omitted {
                let omitted = causes.drain(index..).len();
                causes.push(json!({"message": format!("{omitted} more causes are not shown")}));
            }
        }
        self.details = Value::Object(details).to_string();
        self
    }

    /// 400: the request is invalid.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 403, with the message `<object> is forbidden: <why>`.
    pub fn forbidden(kind: &KindInfo<'_>, name: &str, why: &str) -> Self {
        let message = format!("{} is forbidden: {why}", resource_and_name(kind, name));
        Self::new(403, "Forbidden", message).with_details(details(kind, name))
    }

    /// 403: the object cannot be created, because its namespace is being deleted.
    pub fn namespace_terminating(kind: &KindInfo<'_>, name: &str, namespace: &str) -> Self {
        let why = format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        );
        let mut details = details(kind, name);
        let message = format!("namespace {namespace} is being terminated");
        let cause = json!({"reason": "NamespaceTerminating", "message": message, "field": "metadata.namespace"});
        details.insert("causes".into(), json!([cause]));
        Self::forbidden(kind, name, &why).with_details(details)
    }

    /// 404: there is no such object.
    pub fn not_found(kind: &KindInfo<'_>, name: &str) -> Self {
        let message = format!("{} not found", resource_and_name(kind, name));
        Self::new(404, "NotFound", message).with_details(details(kind, name))
    }

    /// 404: there is no such path. The message ends with `Kagero does not serve <what> (yet)`.
    ///
    /// The status has `details`, because some clients read the details of every 404 and fail if there are none. The
    /// details equal those that Kubernetes' client library generates for an unknown path.
    pub fn unknown_path(what: &str) -> Self {
        Self::unknown_path_with_details(what, Map::new())
    }

    /// 404: there is no such resource or subresource.
    pub fn not_served(group: &str, plural: &str, subresource: Option<&str>) -> Self {
        let dot = if group.is_empty() { "" } else { "." };
        let (slash, part) = subresource.map_or(("", ""), |part| ("/", part));
        let mut details = Map::new();
        if !group.is_empty() {
            details.insert("group".into(), group.into());
        }
        details.insert("kind".into(), plural.into());
        Self::unknown_path_with_details(&format!("{plural}{dot}{group}{slash}{part}"), details)
    }

    fn unknown_path_with_details(what: &str, mut details: Map<String, Value>) -> Self {
        let cause = json!({"reason": "UnexpectedServerResponse", "message": "404 page not found"});
        details.insert("causes".into(), json!([cause]));
        let message = format!(
            "the server could not find the requested resource: Kagero does not serve {what} (yet)"
        );
        Self::new(404, "NotFound", message).with_details(details)
    }

    /// 405: the resource does not support this verb.
    pub fn method_not_allowed() -> Self {
        let message = "the server does not allow this method on the requested resource";
        Self::new(405, "MethodNotAllowed", message)
    }

    /// 409: the name is already in use.
    pub fn already_exists(kind: &KindInfo<'_>, name: &str) -> Self {
        let message = format!("{} already exists", resource_and_name(kind, name));
        Self::new(409, "AlreadyExists", message).with_details(details(kind, name))
    }

    /// 409, with the message `Operation cannot be fulfilled on <object>: <why>`.
    pub fn conflict(kind: &KindInfo<'_>, name: &str, why: &str) -> Self {
        let message = format!(
            "Operation cannot be fulfilled on {}: {why}",
            resource_and_name(kind, name)
        );
        Self::new(409, "Conflict", message).with_details(details(kind, name))
    }

    /// 409: the object has changed since the client read it.
    pub fn modified(kind: &KindInfo<'_>, name: &str) -> Self {
        let why = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(kind, name, why)
    }

    /// 409: a server-side apply would change fields that other field managers own. Each cause is a pair `(message,
    /// field path)`.
    pub fn apply_conflict(message: String, causes: impl Iterator<Item = (String, String)>) -> Self {
        let cause = |(message, field)| json!({"reason": "FieldManagerConflict", "message": message, "field": field});
        let causes: Vec<Value> = causes.take(CONFLICTS_MAX).map(cause).collect();
        let mut details = Map::new();
        details.insert("causes".into(), causes.into());
        Self::new(409, "Conflict", message).with_details(details)
    }

    /// Adds a cause that applies to the whole object. This is needed because kubectl shows only the causes of an
    /// invalid object, not the message.
    #[must_use]
    pub fn with_cause(self, why: &str) -> Self {
        let mut details: Map<String, Value> =
            serde_json::from_str(&self.details).unwrap_or_default();
        details.insert("causes".into(), json!([{ "message": why }]));
        self.with_details(details)
    }

    /// 410: the watch history does not reach back to this revision; the client must list again.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// 413: the request is too large.
    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(413, "RequestEntityTooLarge", message)
    }

    /// 415: this path does not support the body's content type.
    pub fn unsupported_media_type(message: impl Into<String>) -> Self {
        Self::new(415, "UnsupportedMediaType", message)
    }

    /// 422: the object is not valid; `causes` lists the fields and reasons. It is 403 if Kubernetes would accept the object.
    pub fn invalid(kind: &KindInfo<'_>, name: &str, causes: &Causes) -> Self {
        if !causes.is_empty() && !causes.has_shared() {
            return Self::forbidden(kind, name, &causes.to_string());
        }
        Self::invalid_as(kind.group, kind.kind, name, causes)
    }

    /// Like [`Self::invalid`], for an object whose kind has no [`KindInfo`], such as `Scale.autoscaling`.
    pub fn invalid_as(group: &str, kind: &str, name: &str, causes: &Causes) -> Self {
        let dot = if group.is_empty() { "" } else { "." };
        let message = format!("{kind}{dot}{group} {name:?} is invalid: {causes}");
        let mut details = Map::new();
        if !group.is_empty() {
            details.insert("group".into(), group.into());
        }
        details.insert("kind".into(), kind.into());
        if !name.is_empty() {
            details.insert("name".into(), name.into());
        }
        details.insert("causes".into(), causes.to_json());
        Self::new(422, "Invalid", message).with_details(details)
    }

    /// 429: the client should try again after `retry_after_seconds`.
    pub fn too_many_requests(message: impl Into<String>, retry_after_seconds: u32) -> Self {
        let mut details = Map::new();
        details.insert("retryAfterSeconds".into(), retry_after_seconds.into());
        Self::new(429, "TooManyRequests", message).with_details(details)
    }

    /// 500: an internal error.
    pub fn internal(message: impl Into<String>) -> Self {
        let message = format!("Internal error occurred: {}", message.into());
        Self::new(500, "InternalError", message)
    }

    /// 503: the cluster has no leader, or the leader is changing. The client should try again.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }

    /// 504: no answer in time; it is unknown whether the write happened.
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(504, "Timeout", message)
    }

    /// The error as a complete `meta/v1 Status` object.
    pub fn to_json(&self) -> Value {
        let mut status = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
            "code": self.code,
        });
        if let Some(details) = self.details_without_ground() {
            status["details"] = details;
        }
        status
    }
}

/// The `Status` for a successful write that returns no object.
pub fn success(kind: &KindInfo<'_>, name: &str, uid: Option<&str>) -> Bytes {
    let mut details = details(kind, name);
    if let Some(uid) = uid {
        details.insert("uid".into(), uid.into());
    }
    let status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": details,
    });
    Bytes::from(status.to_string())
}

/// Shortens each text in `value` to [`DETAIL_BYTES_MAX`].
fn shorten_texts(value: &mut Value) {
    match value {
        Value::String(text) => {
            *text = limits::without_middle(std::mem::take(text), DETAIL_BYTES_MAX);
        }
        Value::Array(items) => items.iter_mut().for_each(shorten_texts),
        Value::Object(members) => members.values_mut().for_each(shorten_texts),
        _ => {}
    }
}

/// Names an object for a message, e.g. `pods "x"` or `deployments.apps "x"`.
fn resource_and_name(kind: &KindInfo<'_>, name: &str) -> String {
    format!("{} {name:?}", kind.qualified_plural())
}

/// The `details` of a Status that identify an object: its name, its API group and its plural resource name.
fn details(kind: &KindInfo<'_>, name: &str) -> Map<String, Value> {
    let mut details = Map::new();
    if !name.is_empty() {
        details.insert("name".into(), name.into());
    }
    if !kind.group.is_empty() {
        details.insert("group".into(), kind.group.into());
    }
    details.insert("kind".into(), kind.plural.into());
    details
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::registry::find;

    #[test]
    fn an_error_stays_small_whatever_it_quotes() {
        let long = "a".repeat(100_000);
        let mut causes = Causes::default();
        for _ in 0..100 {
            causes.required(&long, &long);
        }
        let conflicts = std::iter::repeat_n((long.clone(), long.clone()), 100);
        for status in [
            Status::invalid_as("", "Pod", &long, &causes),
            Status::new(403, &long, &long).with_cause(&long),
            Status::apply_conflict(long.clone(), conflicts),
        ] {
            assert!(status.to_json().to_string().len() < 64 << 10);
            assert!(status.details.contains("aaa"));
        }
    }

    #[test]
    fn messages_match_those_of_kubernetes() {
        let pods = find("", "v1", "pods").unwrap();
        let deployments = find("apps", "v1", "deployments").unwrap();
        let mut causes = Causes::default();
        causes.required("spec.x", "");
        let cases = [
            (Status::not_found(pods, "a"), 404, r#"pods "a" not found"#),
            (
                Status::already_exists(deployments, "a"),
                409,
                r#"deployments.apps "a" already exists"#,
            ),
            (
                Status::modified(deployments, "a"),
                409,
                "Operation cannot be fulfilled on deployments.apps \"a\": the object has been modified; \
                 please apply your changes to the latest version and try again",
            ),
            (
                Status::invalid(deployments, "a", &causes),
                422,
                r#"Deployment.apps "a" is invalid: spec.x: Required value"#,
            ),
            (
                Status::namespace_terminating(pods, "a", "n"),
                403,
                "pods \"a\" is forbidden: unable to create new content in namespace n because it is being terminated",
            ),
        ];
        for (status, code, message) in cases {
            assert_eq!((status.code, status.message.as_str()), (code, message));
            let json = status.to_json();
            assert_eq!(json["code"], code);
            assert_eq!(json["details"]["name"], "a");
        }
    }

    #[test]
    fn the_404_for_an_unserved_resource_names_the_resource() {
        let cases = [
            (Status::not_served("", "pods", Some("exec")), "pods/exec"),
            (
                Status::not_served("autoscaling", "horizontalpodautoscalers", None),
                "horizontalpodautoscalers.autoscaling",
            ),
            (Status::unknown_path("/apis/x"), "/apis/x"),
        ];
        for (status, what) in cases {
            assert_eq!(
                status.message,
                format!(
                    "the server could not find the requested resource: Kagero does not serve {what} (yet)"
                )
            );
            let details = &status.to_json()["details"];
            assert_eq!(details["causes"][0]["reason"], "UnexpectedServerResponse");
            // `kubectl debug` relies on the absence of a name. If a 404 has no name, kubectl concludes that the
            // subresource is missing. If the 404 has a name, kubectl concludes that the pod is missing.
            assert_eq!(details["name"], Value::Null);
        }
    }

    #[test]
    fn the_status_for_an_invalid_object_lists_its_causes() {
        let mut causes = Causes::default();
        causes.required("spec.a", "must be set");
        causes.invalid("spec.b", &json!(7), "must be even");
        let status = Status::invalid(find("", "v1", "pods").unwrap(), "p", &causes).to_json();
        assert_eq!(
            status["message"],
            "Pod \"p\" is invalid: [spec.a: Required value: must be set, spec.b: Invalid value: 7: must be even]"
        );
        assert_eq!(
            status["details"]["causes"][1],
            json!({"reason": "FieldValueInvalid", "message": "Invalid value: 7: must be even", "field": "spec.b"})
        );
    }

    #[test]
    fn a_success_status_names_the_deleted_object() {
        let body = success(find("", "v1", "configmaps").unwrap(), "c", Some("u"));
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(
            body["details"],
            json!({"name": "c", "kind": "configmaps", "uid": "u"})
        );
        assert_eq!(body["status"], "Success");
    }
}
