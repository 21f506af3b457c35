//! `…/pods/NAME/proxy/PATH` and `…/services/NAME/proxy/PATH`: forwards a request to a server in a pod, so that `kubectl
//! proxy` can show the web pages of a cluster without an Ingress.
//!
//! NAME may also have the form `https:NAME:PORT`, where PORT is the name or the number of a port. WebSockets are not
//! supported. A Service's endpoints must be pods. `nodes/NAME/proxy` is passed to `node_reports.rs`.

mod links;
mod server;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::time::Duration;

use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use actix_web::http::{Method, StatusCode, Uri};
use actix_web::{HttpMessage, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt};
use futures::{FutureExt, TryFutureExt};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body, Frame};
use kagero_api::ports::port_stream;
use kagero_http_client::{AbruptEndAllowed, http1_handshake};
use kagero_interfaces::network::Stream;
use kagero_protocol::messages::Consistency;
use kagero_resource::Status;
use serde_json::json;

use self::server::Server;
use crate::context::ask;
use crate::limits::memory::MemoryBudget;
use crate::operations::node_reports;
use crate::request::body::CompleteBody;
use crate::request::call::Call;
use crate::request::route::OriginalUri;
use crate::response::answer;

/// How long the program in the pod may take to answer. Long polls are usually shorter.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// The most bytes of a response that are buffered for the client. Also the limit for the response head.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Headers that are not forwarded: hop-by-hop headers (RFC 9110, 7.6.1), and the client's credentials for this API.
/// `Accept-Encoding` is removed so that pages arrive without compression, because their links are rewritten.
const DROPPED_HEADERS: [HeaderName; 9] = [
    header::ACCEPT_ENCODING,
    header::AUTHORIZATION,
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// A request's URI, split into the API's prefix (which ends with `/proxy`), the path for the pod, and the query.
pub(crate) struct SplitUri {
    prefix: String,
    /// The path for the pod; `None` if nothing follows the prefix, not even a slash.
    rest: Option<String>,
    query: Option<String>,
}

impl SplitUri {
    /// `uri` must be exactly as the client sent it, because a server may treat `/a` and `/a/` differently.
    fn of(uri: &Uri) -> Self {
        // In `/api/v1/namespaces/NAMESPACE/pods/NAME/proxy/PATH`, the prefix ends before the eighth slash.
        const SLASH_AFTER_PREFIX: usize = 8;
        let path = uri.path();
        let end = path
            .match_indices('/')
            .nth(SLASH_AFTER_PREFIX - 1)
            .map(|(at, _)| at);
        let (prefix, rest) = path.split_at(end.unwrap_or(path.len()));
        Self {
            prefix: prefix.to_owned(),
            rest: end.map(|_| rest.to_owned()),
            query: uri.query().map(str::to_owned),
        }
    }

    /// Uses the whole path, without removing a prefix. Extension API servers expect this.
    pub(crate) fn unprefixed(uri: &Uri) -> Self {
        Self {
            prefix: String::new(),
            rest: Some(uri.path().to_owned()),
            query: uri.query().map(str::to_owned),
        }
    }

    fn path_and_query(&self) -> String {
        let path = self.rest.as_deref().unwrap_or("/");
        match &self.query {
            Some(query) => format!("{path}?{query}"),
            None => path.to_owned(),
        }
    }
}

/// Forwards a request with any method, and with the URI as the client sent it.
pub(crate) async fn forward(call: Call, body: CompleteBody) -> Result<HttpResponse, Status> {
    let original = call.request.extensions().get::<OriginalUri>().cloned();
    let uri = original.as_ref().map_or(call.request.uri(), |uri| &uri.0);
    let method = call.request.method();
    if call.path.kind.info().plural == "nodes" {
        return node_reports::through_proxy(&call, uri.path()).await;
    }
    let target = SplitUri::of(uri);
    if target.rest.is_none() && [Method::GET, Method::HEAD].contains(method) {
        // Without a slash at the end, the page's relative links would lead to the wrong place.
        let location = format!("{}{}", target.prefix, target.path_and_query());
        let mut redirect = HttpResponse::MovedPermanently();
        return Ok(redirect
            .insert_header((header::LOCATION, location))
            .finish());
    }
    let view = call.context.view(Consistency::Linearizable).await?;
    let (path, endpoint_seed) = (
        call.path.clone(),
        call.context.now().subsec_nanos() as usize,
    );
    // The search may decode a large pod, or all EndpointSlices of the namespace.
    let find = move || Server::find(&view, &path, endpoint_seed);
    let server = call.context.compute(find).await??;
    let kind = match call.path.kind.info().kind {
        "Service" => "ServiceProxyOptions",
        _ => "PodProxyOptions",
    };
    call.admit_connect(kind, json!({"path": target.path_and_query()}))
        .await?;
    let reservation = call.context.budget.reserve_stream()?;
    let unreachable_error =
        |why: String| Status::unavailable(format!("error trying to reach service: {why}"));
    let opened = ask(&call.context.state.streams, server.open_message.clone()).await?;
    let opened = opened.map_err(|status| unreachable_error(status.message))?;
    let stream = port_stream(opened);
    let request = upstream_request(call.request.headers(), method, &target, body.bytes())?;
    let sending = async {
        if server.has_tls {
            let stream = kagero_ingress::connect_tls_unverified(stream, None).await?;
            send(stream, request).await
        } else {
            send(stream, request).await
        }
    };
    let result = tokio::time::timeout(RESPONSE_TIMEOUT, sending).await;
    let upstream_response = result.map_err(|_| {
        Status::timeout(format!("no answer within {} s", RESPONSE_TIMEOUT.as_secs()))
    })?;
    let upstream_response =
        upstream_response.map_err(|error| unreachable_error(error.to_string()))?;
    let metrics_guard = call.begin_connect();
    // The write timeout is disabled, because the client may pause as long as it likes. The request's body still
    // counts, because the pod may answer before it has read that body.
    let guards = (
        reservation,
        metrics_guard,
        call.context.connection.write_timeout.disable(),
        body,
    );
    client_response(upstream_response, &target, &call.context.budget, guards)
        .await
        .map_err(|error| unreachable_error(error.to_string()))
}

/// Converts the client's request to the one that the pod receives.
pub(crate) fn upstream_request(
    headers: &HeaderMap,
    method: &Method,
    target: &SplitUri,
    body: Bytes,
) -> Result<hyper::Request<Full<Bytes>>, Status> {
    let mut request = hyper::Request::builder()
        .method(method.as_str())
        .uri(target.path_and_query());
    for (name, value) in headers {
        if !DROPPED_HEADERS.contains(name) {
            request = request.header(name.as_str(), value.as_bytes());
        }
    }
    // hyper states no length for an empty body, and some servers answer 411 without it.
    if body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(method) {
        request = request.header("content-length", "0");
    }
    let request = request.header(
        "x-forwarded-uri",
        format!("{}{}", target.prefix, target.path_and_query()),
    );
    let request = request.body(Full::from(body));
    request.map_err(|error| Status::bad_request(error.to_string()))
}

/// The body of a response that [`send`] returns.
pub(crate) type ServerBody = StreamBody<LocalBoxStream<'static, hyper::Result<Frame<Bytes>>>>;

/// Sends a request over a connection of its own. Dropping this future or the response's body closes the connection.
/// hyper itself would first wait until the server has read the whole request, and keep the request in memory meanwhile.
pub(crate) async fn send(
    stream: impl Stream,
    request: hyper::Request<Full<Bytes>>,
) -> std::io::Result<hyper::Response<ServerBody>> {
    let handshake = http1_handshake(AbruptEndAllowed(stream), Some(BUFFER_BYTES_MAX)).await;
    let (mut sender, connection) = handshake.map_err(std::io::Error::other)?;
    let connection = connection.unwrap_or_else(|error| {
        tracing::debug!(%error, "a connection to a pod broke off");
    });
    // The client's own task drives the connection, so its user is charged. The response tells how the connection ends.
    let mut connection = Box::pin(connection.fuse());
    let mut response = pin!(sender.send_request(request));
    let response = poll_fn(|cx| {
        let _ = connection.poll_unpin(cx);
        response.as_mut().poll(cx)
    });
    let response = response.await.map_err(std::io::Error::other)?;
    Ok(response.map(|mut body| {
        let frames = stream::poll_fn(move |cx| {
            let _ = connection.poll_unpin(cx);
            Pin::new(&mut body).poll_frame(cx)
        });
        StreamBody::new(frames.boxed_local())
    }))
}

/// Converts the pod's response to the one that the client receives. Links in pages are rewritten to use this proxy.
/// `guards` is kept alive as long as the body is streamed.
pub(crate) async fn client_response<G: 'static>(
    upstream_response: hyper::Response<ServerBody>,
    target: &SplitUri,
    budget: &MemoryBudget,
    guards: G,
) -> hyper::Result<HttpResponse> {
    let (head, mut body) = upstream_response.into_parts();
    let code = StatusCode::from_u16(head.status.as_u16()).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut response = HttpResponseBuilder::new(code);
    for (name, value) in &head.headers {
        let name = HeaderName::from_bytes(name.as_str().as_bytes());
        let value = HeaderValue::from_bytes(value.as_bytes());
        let (Ok(name), Ok(value)) = (name, value) else {
            continue;
        };
        if name == header::LOCATION {
            let location = value.to_str().unwrap_or_default();
            response.append_header((name, links::rewrite_link(location, &target.prefix)));
        } else if !DROPPED_HEADERS.contains(&name) {
            response.append_header((name, value));
        }
    }
    let content_type = head.headers.get(hyper::header::CONTENT_TYPE);
    let is_html = content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
    let mut buffered = Vec::new();
    if is_html {
        let (page, is_complete) = links::read_page(&mut body).await?;
        if is_complete {
            return Ok(
                match budget.hold_text(links::rewrite_page(&page, &target.prefix)) {
                    Ok(page) => response.body(page),
                    // The page exceeds the memory limit. A 429 would make clients repeat a request that the pod has
                    // already handled.
                    Err(status) => answer::failure(&Status::timeout(status.message)),
                },
            );
        }
        buffered.push(Ok(page));
    }
    // Trailers are left out.
    let rest = body.into_data_stream().map(move |piece| {
        let _guards = &guards;
        piece.map_err(std::io::Error::other)
    });
    Ok(response.streaming(stream::iter(buffered).chain(rest)))
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Regression test: the connection kept the request's body for as long as the server did not read it.
    #[actix::test]
    async fn a_cancelled_request_frees_its_body() {
        tokio::time::pause();
        let (stream, _server_that_never_reads) = tokio::io::duplex(1);
        let body = Bytes::from(vec![0; 1 << 20]);
        let sending = send(stream, hyper::Request::new(Full::from(body.clone())));
        let wait = Duration::from_secs(1);
        assert!(tokio::time::timeout(wait, sending).await.is_err());
        tokio::time::sleep(wait).await;
        assert!(body.is_unique());
    }

    #[test]
    fn the_path_for_the_pod_is_unchanged() {
        let prefix = "/api/v1/namespaces/a/pods/https:b:443/proxy";
        for (rest, expected) in [
            ("", "/"),
            ("/", "/"),
            ("/x//y/?a=b&c", "/x//y/?a=b&c"),
            ("?q", "/?q"),
        ] {
            let target = SplitUri::of(&format!("{prefix}{rest}").parse().unwrap());
            assert_eq!(
                (target.prefix.as_str(), target.path_and_query().as_str()),
                (prefix, expected)
            );
            assert_eq!(target.rest.is_some(), rest.starts_with('/'));
        }
    }

    #[test]
    fn an_empty_post_is_forwarded_with_its_length() {
        let target = SplitUri::unprefixed(&Uri::from_static("/reload"));
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::GET] {
            let request =
                upstream_request(&HeaderMap::new(), &method, &target, Bytes::new()).unwrap();
            let length = request.headers().get("content-length");
            let length = length.map(|length| length.to_str().unwrap());
            assert_eq!(length, (method != Method::GET).then_some("0"), "{method}");
        }
    }
}
