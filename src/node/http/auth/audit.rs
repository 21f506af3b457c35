//! Writes the audit log (`--audit`): one line of JSON for each request that changes something, reads Secrets, connects
//! to a container or is refused.
//!
//! A line never contains the request or response body. It does not contain the query either, because queries hold the
//! commands of `kubectl exec`. Only an admission policy or a webhook can add such data, as an annotation.

use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::dev::ServiceResponse;
use actix_web::http::Method;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpMessage, HttpRequest};
use kagero_interfaces::audit::AuditLevel;
use kagero_resource::limits::truncated;
use kagero_resource::request::{names, time};
use serde::Deserialize;
use serde_json::{Value, json};

use super::identity::Identity;
use crate::context::Context;
use crate::operations::metrics::RequestLabels;
use crate::response::answer::AuditAnnotations;

/// The response header with the id of the request's audit record, as in Kubernetes.
const AUDIT_ID_HEADER: HeaderName = HeaderName::from_static("audit-id");
/// The status code recorded if the client disconnected before the response. nginx uses the same code.
const CLIENT_CLOSED_REQUEST: u16 = 499;
/// Subresources that connect to a pod. Clients may open them with GET.
const CONNECT_SUBRESOURCES: [&str; 4] = ["/exec", "/attach", "/portforward", "/proxy"];

/// The name of a newly created object. It is recorded because the path of a create request has no name.
#[derive(Clone)]
pub(crate) struct CreatedName(String);

impl CreatedName {
    /// Reads the name from the response body.
    pub(crate) fn of(response_body: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Object {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            name: String,
        }
        let object: Object = serde_json::from_slice(response_body).ok()?;
        Some(Self(object.metadata.name))
    }
}

/// A guard that writes an audit record if it is dropped before [`Self::disarm`] is called. The guard is needed because
/// a handler is cancelled when its client disconnects. A write that the handler has started may still be committed, and must
/// be audited.
pub(crate) struct DisconnectGuard<'a> {
    context: &'a Context,
    request: Option<&'a HttpRequest>,
    started: Duration,
}

impl<'a> DisconnectGuard<'a> {
    /// Called when a handler begins.
    pub(crate) fn new(context: &'a Context, request: &'a HttpRequest) -> Self {
        Self {
            context,
            request: Some(request),
            started: context.now(),
        }
    }

    /// Disarms the guard. The audit record is then written by [`record`], and not when the guard is dropped.
    pub(crate) fn disarm(mut self) {
        self.request = None;
    }
}

impl Drop for DisconnectGuard<'_> {
    fn drop(&mut self) {
        let (Some(audit), Some(request)) = (&self.context.state.audit, self.request) else {
            return;
        };
        let elapsed = self.context.now().saturating_sub(self.started);
        if let Some(line) = build_record(
            self.context,
            request,
            RequestLabels::of(request),
            CLIENT_CLOSED_REQUEST,
            elapsed,
        ) {
            audit.write(line);
        }
    }
}

/// Writes the audit record of a request that was answered, if the audit level requires a record.
pub(crate) fn record<B: MessageBody>(
    context: &Context,
    response: &mut ServiceResponse<B>,
    labels: RequestLabels,
    elapsed: Duration,
) {
    let Some(audit) = &context.state.audit else {
        return;
    };
    let code = response.status().as_u16();
    let Some(mut line) = build_record(context, response.request(), labels, code, elapsed) else {
        return;
    };
    if let Some(CreatedName(name)) = response.response().extensions().get() {
        line["name"] = json!(name);
    }
    if let Some(AuditAnnotations(annotations)) = response.response().extensions().get() {
        line["annotations"] = json!(annotations);
    }
    if let Some(Ok(id)) = line["auditId"].as_str().map(HeaderValue::from_str) {
        response.headers_mut().insert(AUDIT_ID_HEADER, id);
    }
    let is_anonymous = response
        .request()
        .extensions()
        .get()
        .is_some_and(Identity::is_anonymous);
    // Anyone can send unauthenticated requests, so their records are rate-limited.
    if code == 401 || is_anonymous {
        audit.write_anonymous(line, context.now());
    } else {
        audit.write(line);
    }
}

/// Builds the audit record of a request; `None` if the audit level does not require a record.
fn build_record(
    context: &Context,
    request: &HttpRequest,
    labels: RequestLabels,
    code: u16,
    elapsed: Duration,
) -> Option<Value> {
    let level = context.state.audit.as_ref()?.level;
    // The percent-decoded path, as the handlers see it.
    let path = request.match_info().as_str();
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let connects_to_pod = CONNECT_SUBRESOURCES
        .iter()
        .any(|suffix| path.ends_with(suffix))
        || path.contains("/proxy/");
    let is_sensitive =
        !is_read || connects_to_pod || labels.resource == "secrets" || [401, 403].contains(&code);
    if !is_sensitive && level < AuditLevel::All {
        return None;
    }
    let id = names::uid(&mut context.state.entropy.clone());
    let extensions = request.extensions();
    let identity = extensions.get::<Identity>();
    let user = identity.map(|identity| truncated(&identity.user.name));
    let impersonator =
        identity.and_then(|identity| Some(truncated(&identity.impersonator.as_ref()?.name)));
    // With impersonation, `user` names the real sender, and `as` names the impersonated user.
    let mut line = json!({
        "time": time::text(context.wall_time()),
        "auditId": id,
        "user": impersonator.as_ref().or(user.as_ref()),
        "from": request.peer_addr().map(|peer| peer.ip().to_string()),
        "verb": labels.verb,
        "path": truncated(path),
        "code": code,
        "ms": elapsed.as_millis() as u64,
    });
    if impersonator.is_some() {
        line["as"] = json!(user);
    }
    Some(line)
}
