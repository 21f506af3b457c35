//! Resources that other API servers have, as APIServices say: requests for them are passed on, and their answers back.
//!
//! Who asks is authenticated and authorized here. The other server learns from headers who it is, and believes them because
//! of this node's certificate, which it knows from the ConfigMap `extension-apiserver-authentication`. A server that hangs,
//! or sends without end, harms only its own clients: the requests with it have bounds and time limits of their own.
//!
//! Deliberately absent: WebSockets. Each request has a connection of its own to the other server.

mod lists;
mod wanted;

use std::io;
use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HeaderName;
use hyper::{HeaderMap, StatusCode};

pub(super) use lists::aggregated;

use self::wanted::Wanted;
use super::budget::CompleteBody;
use super::connection::Limit;
use super::context::Context;
use super::identity::Identity;
use super::metrics::Label;
use super::proxy;
use super::query::Query;
use super::rights::{self, WhileAllowed};
use crate::actors::api::extension::{address, connect};
use crate::resource::Status;
use crate::resource::discovery::extensions::Extension;
use crate::resource::rbac::User;
use crate::store::View;

/// How long a server may take to begin its answer, as long as a request may take in Kubernetes.
const HEAD_MAX: Duration = Duration::from_secs(60);
/// How long an answer that is not a watch may last.
const ANSWER_MAX: Duration = Duration::from_secs(300);
/// Headers that start so say who asks, or may have his token (`Sec-WebSocket-Protocol`). Only this node may say who asks, and
/// proves with its certificate that it may. `-` may be `_`, because some servers take them for the same.
const ABOUT_USERS: [&str; 4] = [
    "x-remote-",
    "x-forwarded-",
    "impersonate-",
    "sec-websocket-",
];

/// Passes a request on, and its answer back. The view has the Services.
pub(super) async fn pass_on(
    context: web::Data<Context>,
    identity: Identity,
    request: &HttpRequest,
    body: CompleteBody,
    (view, extension): (View, Extension),
) -> Result<HttpResponse, Status> {
    // As it was normalised, so that the other server reads the same path as is authorized here.
    let uri = request.uri();
    let query = Query::parse(uri.query().unwrap_or_default())?;
    let wanted = Wanted::of(request.method(), request.match_info().as_str(), &query)?;
    context
        .enter(&identity, request, &wanted.access())
        .await?
        .leave();
    let label = Label {
        verb: wanted.label(request.method()),
        resource: "extensions",
    };
    request.extensions_mut().insert(label);
    let call = context.calls.begin(&extension.name)?;
    let target = proxy::Target::whole(uri);
    let mut sent = proxy::request(request.headers(), request.method(), &target, body.bytes())?;
    forget_users(sent.headers_mut());
    let failed = |why: &str| {
        let (namespace, name) = &extension.service;
        let server = format!("the API server behind Service {namespace}/{name}");
        Status::unavailable(format!(
            "{}: no answer from {server}: {why}",
            extension.name
        ))
    };
    let sending = send(&context, &view, &extension, &identity.user, sent);
    let answer = match tokio::time::timeout(HEAD_MAX, sending).await {
        Ok(answer) => answer.map_err(|error| failed(&error.to_string()))?,
        Err(_) => return Err(failed(&format!("it took {} s", HEAD_MAX.as_secs()))),
    };
    if let Some(why) = unfit(answer.status()) {
        return Err(failed(why));
    }
    let limit = request.extensions().get::<Limit>().cloned();
    // A watch may say nothing for hours.
    let patience = limit.filter(|_| wanted.lasts()).map(|limit| limit.lift());
    let guards = (call, context.metrics.stream(label), patience);
    let response = proxy::response(answer, &target, guards).await;
    let response = response.map_err(|error| failed(&error.to_string()))?;
    let loss = Box::pin(async move {
        let access = wanted.access();
        let lost = rights::until_lost(&context, &identity, &access);
        if wanted.lasts() {
            lost.await;
        } else {
            // Either way the answer ends.
            let _ = tokio::time::timeout(ANSWER_MAX, lost).await;
        }
    });
    Ok(response.map_body(|_, body| WhileAllowed { body, loss }.boxed()))
}

/// Why an answer is not for the client.
fn unfit(code: StatusCode) -> Option<&'static str> {
    if code.is_redirection() && code != StatusCode::NOT_MODIFIED {
        return Some("it redirects clients, which could lead them and their credentials anywhere");
    }
    // The client would think that this is about its own credentials.
    (code == StatusCode::UNAUTHORIZED).then_some(
        "it does not believe who asks (401): it must trust the certificates and headers that the ConfigMap \
         kube-system/extension-apiserver-authentication names",
    )
}

/// Removes what only this node may say of a user, and what is for this node alone.
fn forget_users(headers: &mut HeaderMap) {
    let is_about_users = |name: &&HeaderName| {
        let name = name.as_str().replace('_', "-");
        ABOUT_USERS.iter().any(|start| name.starts_with(start))
    };
    let names: Vec<_> = headers.keys().filter(is_about_users).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Asks a server in the name of a user.
async fn send(
    context: &Context,
    view: &View,
    extension: &Extension,
    user: &User,
    mut request: hyper::Request<Full<Bytes>>,
) -> io::Result<hyper::Response<Incoming>> {
    address(request.headers_mut(), extension, user)?;
    let state = &context.state;
    let own = state.signer.proof(context.wall().into(), &state.entropy)?;
    let servers = state.admission.webhooks();
    let stream = connect(servers, view, extension, own.as_deref()).await?;
    proxy::send(stream, request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_of_a_client_cannot_say_who_he_is() {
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
        forget_users(&mut headers);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["accept"]);
    }
}
