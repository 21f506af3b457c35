//! Answers one request: finds its route, checks the route's conditions, and passes it to an endpoint.

mod external_auth;
mod routing;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use http_body_util::BodyExt;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Uri, Version};
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

use crate::State;
use crate::bodies::{BoxedBody, ClientBody, Download, text_body};
use crate::send_error::SendError;
use crate::spawner::Spawner;
use crate::table::{Protocol, Route};
use crate::upstream::Upstream;
use external_auth::AuthHeaders;
use routing::Destination;

/// The maximum number of endpoints tried for one request. If three fail, a fourth would most likely fail too.
const ENDPOINTS_TRIED_MAX: usize = 3;
/// The maximum length of a path in bytes; nginx has the same limit. A longer path is refused, because matching it
/// against a rule's regular expression would take too long, and skipping that rule would be unsafe.
const PATH_BYTES_MAX: usize = 8 << 10;
/// Headers that apply to a single connection, and so must not be forwarded (RFC 9110, 7.6.1).
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
/// Headers that describe the client to the backend. Values sent by the client are dropped, because they can be forged.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// Headers that backends and authentication servers trust because they expect a proxy to set them. Clients must not
/// set these headers. `proxy` is in the list because CGI turns it into the variable `HTTP_PROXY`.
const PROXY_HEADERS: [&str; 16] = [
    "forwarded",
    "proxy",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    "x-forwarded-uri",
    "x-original-forwarded-for",
    "x-original-url",
    "x-real-ip",
    "x-rewrite-url",
    "x-scheme",
];

/// The client's end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    pub(crate) is_tls: bool,
    /// The proxy's port that the client connected to.
    pub(crate) port: u16,
}

/// Forwards requests to backends. All requests of one thread share one `Forwarder`.
#[derive(Debug)]
pub(crate) struct Forwarder {
    /// The current routing table, certificates and ACME challenges.
    pub(crate) state: watch::Receiver<Arc<State>>,
    /// The HTTP client that sends requests to endpoints.
    pub(crate) upstream: Upstream,
    pub(crate) spawner: Spawner,
    /// The proxy's HTTPS port, for redirects.
    pub(crate) tls_port: u16,
    /// Counts requests, for round-robin load balancing.
    pub(crate) request_counter: AtomicUsize,
    /// The same for requests to authentication servers. With one counter for both, a backend behind such a server would
    /// see only every second number.
    pub(crate) auth_request_counter: AtomicUsize,
}

/// Builds a plain-text response from the proxy itself.
pub(crate) fn text_response(code: StatusCode, message: impl Into<String>) -> Response<BoxedBody> {
    let mut response = Response::new(text_body(message.into() + "\n"));
    *response.status_mut() = code;
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

impl Forwarder {
    /// Routes a request, and returns the response for the client.
    pub(crate) async fn handle_request(
        &self,
        request: Request<BoxedBody>,
        client: Client,
    ) -> Response<BoxedBody> {
        let Destination {
            mut route,
            host,
            new_path,
        } = match self.find_destination(&request, client) {
            Ok(destination) => destination,
            Err(response) => return *response,
        };
        // The users and the authentication server's endpoints may be long lists too. Each is dropped after its check.
        if let Some(users) = route.users.take()
            && !users
                .accepts(request.headers().get(header::AUTHORIZATION))
                .await
        {
            let mut response =
                text_response(StatusCode::UNAUTHORIZED, "the password is wrong or missing");
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, users.challenge());
            return response;
        }
        let Some(auth) = route.external_auth.take() else {
            return self
                .forward(&route, request, &host, new_path, client, None)
                .await;
        };
        let auth_check = self.ask_auth_server(auth, &request, &host, client);
        let auth_headers = match auth_check.await {
            Ok(headers) => headers,
            Err(rejection) => return *rejection,
        };
        let forwarding = self.forward(
            &route,
            request,
            &host,
            new_path,
            client,
            Some(&auth_headers),
        );
        let mut response = forwarding.await;
        auth_headers.apply_to_response(response.headers_mut());
        response
    }

    /// Sends a request that has passed all checks to the backend. `path` is the rewritten path, if the rule has a
    /// rewrite.
    async fn forward(
        &self,
        route: &Route,
        mut request: Request<BoxedBody>,
        host: &str,
        path: Option<String>,
        client: Client,
        auth: Option<&AuthHeaders>,
    ) -> Response<BoxedBody> {
        let is_http1 = request.version() <= Version::HTTP_11;
        let upgrade = request.headers().get(header::UPGRADE).cloned();
        let upgrade = upgrade
            .filter(|protocol| is_http1 && !is_grpc(route.protocol) && !is_http2_upgrade(protocol));
        let client_upgrade = upgrade.as_ref().map(|_| hyper::upgrade::on(&mut request));
        let (mut parts, body) = request.into_parts();
        rewrite_headers_for_backend(&mut parts.headers, host, upgrade, client);
        // Add the authentication headers last. Otherwise they would be removed if a client listed them in `Connection`.
        if let Some(auth) = auth {
            auth.apply_to_request(&mut parts.headers);
        }
        if let Some(Ok(route_host)) = route.host.as_ref().map(HeaderValue::try_from) {
            parts.headers.insert(header::HOST, route_host);
        }
        if is_grpc(route.protocol) {
            parts.headers.remove(header::HOST);
            let trailers = HeaderValue::from_static("trailers");
            parts.headers.insert(header::TE, trailers);
        }
        let query = parts.uri.query();
        let path = match (path, query) {
            (None, _) => parts
                .uri
                .path_and_query()
                .map_or("/", |path_and_query| path_and_query.as_str())
                .to_owned(),
            (Some(path), None) => path,
            (Some(path), Some(query)) => format!("{path}?{query}"),
        };
        let client_body = ClientBody::new(body, route.body_bytes_max);
        let response = self.try_endpoints(route, &parts, &path, &client_body).await;
        let response = match response {
            Ok(response) => response,
            Err(rejection) => return *rejection,
        };
        self.to_client_response(response, client_upgrade, route)
    }

    /// Sends the request to an endpoint, and retries with other endpoints where that is safe. `route` must be a
    /// result of [`routing::copy_for_request`], and have an endpoint.
    pub(crate) async fn try_endpoints(
        &self,
        route: &Route,
        parts: &Parts,
        path: &str,
        client_body: &ClientBody,
    ) -> Result<Response<BoxedBody>, Box<Response<BoxedBody>>> {
        // A single endpoint gets a second attempt, because the first may have used a stale pooled connection.
        let attempts_max = if route.endpoints.len() == 1 {
            2
        } else {
            ENDPOINTS_TRIED_MAX
        };
        let mut last_error = None;
        for attempt in 0..attempts_max {
            let endpoint = &route.endpoints[attempt % route.endpoints.len()];
            let Some(request) =
                Self::backend_request(route.protocol, parts, endpoint, path, client_body)
            else {
                return Err(Box::new(text_response(
                    StatusCode::BAD_REQUEST,
                    "the path is not valid",
                )));
            };
            let response_future = self.upstream.send(route.protocol, request);
            let error = match with_read_timeout(response_future, route, client_body).await {
                Some(Ok(response)) => return Ok(response),
                Some(Err(error)) => error,
                None if client_body.progress.is_too_long() => {
                    return Err(Box::new(payload_too_large()));
                }
                None => {
                    let seconds = route.read_timeout.as_secs();
                    let message = format!("{} did not answer within {seconds} s", route.name);
                    return Err(Box::new(text_response(
                        StatusCode::GATEWAY_TIMEOUT,
                        message,
                    )));
                }
            };
            if client_body.progress.is_too_long() {
                return Err(Box::new(payload_too_large()));
            }
            tracing::debug!(route = route.name, %endpoint, %error, "an endpoint failed");
            // Retry only if nothing has reached the endpoint, or if the request is safe to repeat.
            let is_repeatable = client_body.is_empty() && is_idempotent(&parts.method);
            if !(error.is_unsent() && client_body.is_unread() || is_repeatable) {
                last_error = Some(error);
                break;
            }
            // If the route has a single endpoint and connecting to it failed, a retry would fail too.
            if route.endpoints.len() == 1 && error.is_connect() {
                last_error = Some(error);
                break;
            }
            last_error = Some(error);
        }
        let message = match last_error {
            Some(error) if error.is_connect() => {
                format!(
                    "no endpoint of {} takes connections; do its pods listen at its targetPort?",
                    route.name
                )
            }
            _ => format!("{} ended the connection without an answer", route.name),
        };
        Err(Box::new(text_response(StatusCode::BAD_GATEWAY, message)))
    }

    fn backend_request(
        protocol: Protocol,
        parts: &Parts,
        endpoint: &str,
        path: &str,
        client_body: &ClientBody,
    ) -> Option<Request<crate::bodies::Upload>> {
        let scheme = match protocol {
            Protocol::Http | Protocol::Grpc => "http",
            Protocol::Https | Protocol::Grpcs => "https",
        };
        let mut request = Request::new(client_body.upload());
        // Build the URI from parts. In a concatenated string, a path like `@127.0.0.1/` would name another server.
        let uri = Uri::builder().scheme(scheme).authority(endpoint);
        *request.uri_mut() = uri.path_and_query(path).build().ok()?;
        *request.method_mut() = parts.method.clone();
        *request.headers_mut() = parts.headers.clone();
        if is_grpc(protocol) {
            *request.version_mut() = Version::HTTP_2;
        }
        Some(request)
    }

    /// Turns an endpoint's response into the response for the client.
    fn to_client_response(
        &self,
        mut response: Response<BoxedBody>,
        client_upgrade: Option<OnUpgrade>,
        route: &Route,
    ) -> Response<BoxedBody> {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let Some(client_upgrade) = client_upgrade else {
                let message = format!("{} changes the protocol without being asked", route.name);
                return text_response(StatusCode::BAD_GATEWAY, message);
            };
            let backend_upgrade = hyper::upgrade::on(&mut response);
            self.spawner.spawn(async move {
                if let (Ok(client), Ok(backend)) = (client_upgrade.await, backend_upgrade.await) {
                    let (mut client, mut backend) = (TokioIo::new(client), TokioIo::new(backend));
                    // Ignore errors: both sides see their connection close.
                    let _ = copy_bidirectional(&mut client, &mut backend).await;
                }
            });
            return response.map(|_| text_body(""));
        }
        remove_hop_by_hop(response.headers_mut());
        // An old backend may answer with HTTP/1.0, which would make the client close its connection.
        *response.version_mut() = Version::HTTP_11;
        let read_timeout = route.read_timeout;
        response.map(|body| Download::new(body, read_timeout).boxed())
    }
}

/// Waits for the backend's response. Returns `None` if `route.read_timeout` passes with neither a response from the
/// backend nor a new chunk of the body from the client.
async fn with_read_timeout<T>(
    response_future: impl Future<Output = Result<T, SendError>>,
    route: &Route,
    client_body: &ClientBody,
) -> Option<Result<T, SendError>> {
    if client_body.is_empty() {
        return timeout(route.read_timeout, response_future).await.ok();
    }
    let mut response_future = std::pin::pin!(response_future);
    loop {
        let deadline = client_body.progress.last_read_at() + route.read_timeout;
        tokio::select! {
            response = &mut response_future => return Some(response),
            () = sleep_until(deadline) => {
                if client_body.progress.last_read_at() + route.read_timeout <= deadline {
                    return None;
                }
            }
        }
    }
}

fn payload_too_large() -> Response<BoxedBody> {
    text_response(
        StatusCode::PAYLOAD_TOO_LARGE,
        "the body is larger than this Ingress allows",
    )
}

fn is_grpc(protocol: Protocol) -> bool {
    matches!(protocol, Protocol::Grpc | Protocol::Grpcs)
}

fn is_idempotent(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Whether a client requests an upgrade to HTTP/2. After such an upgrade, the client's requests would bypass all rules.
fn is_http2_upgrade(upgrade: &HeaderValue) -> bool {
    let mut byte_pairs = upgrade.as_bytes().windows(2);
    byte_pairs.any(|pair| pair.eq_ignore_ascii_case(b"h2"))
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Normalizes a host for matching: lower case, without port and trailing dot.
pub(crate) fn normalize_host(host: &str) -> String {
    let name = without_port(host).to_ascii_lowercase();
    name.trim_end_matches('.').to_owned()
}

/// Removes the headers that apply to a single connection.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if let Some(connection_header) = headers.get(header::CONNECTION).cloned() {
        for name in connection_header.to_str().unwrap_or_default().split(',') {
            if let Ok(name) = HeaderName::try_from(name.trim()) {
                headers.remove(name);
            }
        }
    }
    for name in HOP_BY_HOP.iter().chain([&KEEP_ALIVE, &PROXY_CONNECTION]) {
        headers.remove(name);
    }
}

/// Removes the headers in `names`, including spellings with `_` instead of `-`, which many backends treat as the same
/// header.
pub(crate) fn remove_headers_in_any_spelling(headers: &mut HeaderMap, names: &[&str]) {
    let is_same_byte =
        |(sent, expected): (u8, u8)| sent == expected || (sent, expected) == (b'_', b'-');
    let is_listed = |sent: &str| {
        let mut names = names.iter();
        names.any(|name| {
            name.len() == sent.len() && sent.bytes().zip(name.bytes()).all(is_same_byte)
        })
    };
    let matching_names = headers.keys().filter(|sent| is_listed(sent.as_str()));
    let matching_names: Vec<HeaderName> = matching_names.cloned().collect();
    for name in matching_names {
        headers.remove(name);
    }
}

/// Joins all `Cookie` headers. In HTTP/2 browsers send one header per cookie, but backends expect a single header
/// (RFC 9113, 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().count() < 2 {
        return;
    }
    let cookies = headers.get_all(header::COOKIE).iter();
    let cookies: Vec<&[u8]> = cookies.map(HeaderValue::as_bytes).collect();
    let line = cookies.join(&b"; "[..]);
    if let Ok(line) = HeaderValue::from_bytes(&line) {
        headers.insert(header::COOKIE, line);
    }
}

pub(crate) fn rewrite_headers_for_backend(
    headers: &mut HeaderMap,
    host: &str,
    upgrade: Option<HeaderValue>,
    client: Client,
) {
    remove_hop_by_hop(headers);
    remove_headers_in_any_spelling(headers, &PROXY_HEADERS);
    join_cookies(headers);
    // This proxy sends `100 Continue` itself, when it starts to read the body.
    headers.remove(header::EXPECT);
    if let Some(protocol) = upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
    let address = HeaderValue::try_from(client.address.to_canonical().to_string());
    let address = address.expect("an IP address is always a valid header value");
    headers.insert(FORWARDED_FOR, address.clone());
    headers.insert(REAL_IP, address);
    let scheme = if client.is_tls { "https" } else { "http" };
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
    headers.insert(FORWARDED_PORT, client.port.into());
    if let Ok(host) = HeaderValue::try_from(host) {
        headers.insert(FORWARDED_HOST, host.clone());
        headers.insert(header::HOST, host);
    }
}
