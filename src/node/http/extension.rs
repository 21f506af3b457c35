//! API aggregation: forwards requests to the extension API servers that APIServices register.
//!
//! This node authenticates and authorizes the user, and sends the user's name to the extension server in headers. The
//! server trusts these headers because this node presents a client certificate. The server reads the CA of that
//! certificate from the ConfigMap `extension-apiserver-authentication`. Forwarded requests have their own limits and
//! timeouts, so a server that hangs or sends endlessly harms only its own clients.
//!
//! WebSockets are not supported. Each request opens its own connection to the extension server.

mod lists;
mod request_info;

use std::io;
use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::HeaderName;
use hyper::{HeaderMap, StatusCode};
use kagero_api::extension::{connect, set_request_headers};
use kagero_resource::Status;
use kagero_resource::discovery::extensions::Extension;
use kagero_resource::rbac::User;
pub(crate) use lists::aggregated_groups;

use self::request_info::RequestInfo;
use super::context::Context;
use crate::auth::access_control::{self, WhileAllowed};
use crate::auth::identity::Identity;
use crate::operations::metrics::RequestLabels;
use crate::request::body::CompleteBody;
use crate::request::query::Query;
use crate::streams::proxy;

/// How long a server may take to start its response. This is Kubernetes' timeout for a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a response may last, unless the request is long-running, such as a watch.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// Prefixes of the headers that identify the user or, like `Sec-WebSocket-Protocol`, may contain a token. These headers
/// are removed from the client's request, because only this node may identify the user. `_` is matched like `-`,
/// because some servers treat them as equal.
const IDENTITY_HEADER_PREFIXES: [&str; 4] = [
    "x-remote-",
    "x-forwarded-",
    "impersonate-",
    "sec-websocket-",
];

/// Forwards a request and returns the server's response. The request waits for a seat (a concurrency slot) like any
/// other, but releases the seat before it is forwarded.
pub(crate) async fn forward(
    context: web::Data<Context>,
    identity: Identity,
    request: &HttpRequest,
    body: CompleteBody,
    extension: Extension,
) -> Result<HttpResponse, Status> {
    // Uses the normalised URI, so that the extension server sees the same path that is authorized here.
    let uri = request.uri();
    let query = Query::parse(uri.query().unwrap_or_default())?;
    let info = RequestInfo::of(request.method(), request.match_info().as_str(), &query)?;
    // Thousands of requests may wait for a seat, each with its own copy of the authorities.
    let authorities_bytes = extension.authorities.as_ref().map_or(0, Vec::len);
    let authorities = context.budget.reserve_decoded_bytes(authorities_bytes)?;
    context
        .authorize_and_take_seat(&identity, request, &info.access())
        .await?
        .release_seat();
    drop(authorities);
    let labels = RequestLabels {
        verb: info.label(request.method()),
        resource: "extensions",
    };
    request.extensions_mut().insert(labels);
    let call_guard = context.budget.reserve_stream()?;
    let target = proxy::SplitUri::unprefixed(uri);
    let mut outgoing =
        proxy::upstream_request(request.headers(), request.method(), &target, body.bytes())?;
    remove_identity_headers(outgoing.headers_mut());
    let unavailable = |why: &str| no_answer_error(&extension, why);
    let sending = send(&context, &extension, &identity.user, outgoing);
    let Ok(upstream) = tokio::time::timeout(HEAD_TIMEOUT, sending).await else {
        let seconds = HEAD_TIMEOUT.as_secs();
        return Err(unavailable(&format!("it took {seconds} s")));
    };
    let upstream = upstream.map_err(|error| unavailable(&error.to_string()))?;
    if let Some(why) = rejection_reason(upstream.status()) {
        return Err(unavailable(why));
    }
    let write_timeout = &context.connection.write_timeout;
    // A watch may be idle for hours.
    let no_timeout = info.is_long_running().then(|| write_timeout.disable());
    // The request's body still counts, because the server may answer before it has read that body.
    let metrics_guard = context.metrics.begin_stream(labels);
    let guards = (call_guard, metrics_guard, no_timeout, body);
    let response = proxy::client_response(upstream, &target, &context.budget, guards).await;
    let response = response.map_err(|error| unavailable(&error.to_string()))?;
    let end_of_response = Box::pin(async move {
        let access = info.access();
        let permission_lost = access_control::until_permission_lost(&context, &identity, &access);
        if info.is_long_running() {
            permission_lost.await;
        } else {
            // The response ends at the timeout, or when the user loses the permission.
            let _ = tokio::time::timeout(RESPONSE_TIMEOUT, permission_lost).await;
        }
    });
    Ok(response.map_body(|_, body| {
        WhileAllowed {
            body,
            permission_lost: end_of_response,
        }
        .boxed()
    }))
}

fn no_answer_error(extension: &Extension, why: &str) -> Status {
    let (namespace, name) = &extension.service;
    let server = format!("the API server behind Service {namespace}/{name}");
    Status::unavailable(format!(
        "{}: no answer from {server}: {why}",
        extension.name
    ))
}

/// The reason why a response with this code must not be forwarded to the client, if there is one.
fn rejection_reason(code: StatusCode) -> Option<&'static str> {
    if code.is_redirection() && code != StatusCode::NOT_MODIFIED {
        return Some("it redirects clients, which could lead them and their credentials anywhere");
    }
    // If the 401 were forwarded, the client would think that its own credentials were rejected.
    (code == StatusCode::UNAUTHORIZED).then_some(
        "it rejects the identity that this node sent (401): it must trust the certificates and headers that the ConfigMap \
         kube-system/extension-apiserver-authentication names",
    )
}

/// Removes the headers that identify a user or carry credentials for this node.
fn remove_identity_headers(headers: &mut HeaderMap) {
    let is_identity_header = |name: &&HeaderName| {
        let name = name.as_str().replace('_', "-");
        IDENTITY_HEADER_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    let names: Vec<_> = headers.keys().filter(is_identity_header).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Sends a request to a server on behalf of a user.
async fn send(
    context: &Context,
    extension: &Extension,
    user: &User,
    mut request: hyper::Request<Full<Bytes>>,
) -> io::Result<hyper::Response<proxy::ServerBody>> {
    set_request_headers(request.headers_mut(), extension, user)?;
    let state = &context.state;
    let certificate = state
        .signer
        .front_proxy_certificate(context.wall_time().into(), &state.entropy)?;
    let stream = connect(&context.webhooks(), extension, certificate.as_deref()).await?;
    proxy::send(stream, request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_set_identity_headers() {
        let mut headers = HeaderMap::new();
        for name in [
            "x-remote-user",
            "x_remote_user",
            "x-remote-extra-a",
            "impersonate-user",
            "sec-websocket-protocol",
            "accept",
        ] {
            headers.insert(name, "x".parse().unwrap());
        }
        remove_identity_headers(&mut headers);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["accept"]);
    }
}
