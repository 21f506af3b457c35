//! Writes down who did what, if the operator wants it (`--audit`): a line of JSON for each request that changes
//! something, reads Secrets, leads into a container or is refused. The line never has what was sent or read, and no queries,
//! because they contain the commands of `kubectl exec`. Only an admission policy or a webhook can add such things, as an
//! annotation.

use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::dev::ServiceResponse;
use actix_web::http::Method;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpMessage, HttpRequest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::answer::AuditAnnotations;
use super::context::Context;
use super::identity::Identity;
use super::metrics::Label;
use crate::env::audit::AuditLevel;
use crate::resource::limits::shown;
use crate::resource::request::{names, time};

/// The header with the id by which an answer is found in the log, as in Kubernetes.
const ID: HeaderName = HeaderName::from_static("audit-id");
/// The code of a request whose client left before the answer, as nginx writes it.
const CLIENT_LEFT: u16 = 499;
/// Subresources that lead into a pod. Clients may open them by GET.
const INTO_PODS: [&str; 4] = ["/exec", "/attach", "/portforward", "/proxy"];

/// The name of an object that a request without one has created.
#[derive(Clone)]
pub(super) struct Created(String);

impl Created {
    /// Reads it from the answer.
    pub(super) fn of(answer: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Object {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            name: String,
        }
        let object: Object = serde_json::from_slice(answer).ok()?;
        Some(Self(object.metadata.name))
    }
}

/// Writes a line if it is dropped before [`Self::answered`]. A handler is dropped when its client leaves, but the write that it
/// has begun goes on.
pub(super) struct Unanswered<'a> {
    context: &'a Context,
    request: Option<&'a HttpRequest>,
    started: Duration,
}

impl<'a> Unanswered<'a> {
    /// Called when a handler begins.
    pub(super) fn new(context: &'a Context, request: &'a HttpRequest) -> Self {
        Self {
            context,
            request: Some(request),
            started: context.now(),
        }
    }

    /// Leaves the line to [`record`].
    pub(super) fn answered(mut self) {
        self.request = None;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let (Some(audit), Some(request)) = (&self.context.state.audit, self.request) else {
            return;
        };
        let took = self.context.now().saturating_sub(self.started);
        if let Some(line) = describe(self.context, request, Label::of(request), CLIENT_LEFT, took) {
            audit.write(line);
        }
    }
}

/// Writes a line for a request that was answered, if the log wants one.
pub(super) fn record<B: MessageBody>(
    context: &Context,
    response: &mut ServiceResponse<B>,
    label: Label,
    took: Duration,
) {
    let Some(audit) = &context.state.audit else {
        return;
    };
    let code = response.status().as_u16();
    let Some(mut line) = describe(context, response.request(), label, code, took) else {
        return;
    };
    if let Some(Created(name)) = response.response().extensions().get() {
        line["name"] = json!(name);
    }
    if let Some(AuditAnnotations(annotations)) = response.response().extensions().get() {
        line["annotations"] = json!(annotations);
    }
    if let Some(Ok(id)) = line["auditId"].as_str().map(HeaderValue::from_str) {
        response.headers_mut().insert(ID, id);
    }
    let is_anybody =
        response.request().extensions().get::<Identity>() == Some(&Identity::anybody());
    if code == 401 || is_anybody {
        audit.write_of_stranger(line, context.now());
    } else {
        audit.write(line);
    }
}

/// The line for a request, if the log wants one.
fn describe(
    context: &Context,
    request: &HttpRequest,
    label: Label,
    code: u16,
    took: Duration,
) -> Option<Value> {
    let level = context.state.audit.as_ref()?.level;
    // Without escapes, as the handlers read it.
    let path = request.match_info().as_str();
    let reads = [Method::GET, Method::HEAD].contains(request.method());
    let into_pod = INTO_PODS.iter().any(|way| path.ends_with(way)) || path.contains("/proxy/");
    let matters = !reads || into_pod || label.resource == "secrets" || [401, 403].contains(&code);
    if !matters && level < AuditLevel::All {
        return None;
    }
    let id = names::uid(&mut context.state.entropy.clone());
    let extensions = request.extensions();
    let identity = extensions.get::<Identity>();
    let user = identity.map(|identity| shown(&identity.user.name));
    let sender = identity.and_then(|identity| Some(shown(&identity.sender.as_ref()?.name)));
    let mut line = json!({
        "time": time::text(context.wall()),
        "auditId": id,
        "user": sender.as_ref().or(user.as_ref()),
        "from": request.peer_addr().map(|peer| peer.ip().to_string()),
        "verb": label.verb,
        "path": shown(path),
        "code": code,
        "ms": took.as_millis() as u64,
    });
    if sender.is_some() {
        line["as"] = json!(user);
    }
    Some(line)
}
