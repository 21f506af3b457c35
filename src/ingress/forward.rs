//! Answers one request: finds its route, checks the route's conditions, and passes it to an endpoint.

mod external_auth;

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Uri, Version};
use hyper_util::client::legacy::Error;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

use crate::State;
use crate::bodies::{AnswerBody, Download, Source, text};
use crate::path::{climbs, lenient, normal};
use crate::spawner::Spawner;
use crate::table::{AddressRanges, Protocol, Route};
use crate::upstream::Upstream;
use external_auth::AuthHeaders;

/// The maximum number of endpoints tried for one request. If three fail, a fourth would most likely fail too.
const ENDPOINTS_TRIED_MAX: usize = 3;
/// Longest path, in bytes; nginx has the same limit. Paths are compared with regular expressions, and a path that is
/// too long for them must not get past a rule.
const PATH_BYTES_MAX: usize = 8 << 10;
/// Where an ACME server looks for the answer to its challenge (RFC 8555, 8.3).
const CHALLENGES: &str = "/.well-known/acme-challenge/";
/// Headers that concern one connection, not the request (RFC 9110, 7.6.1).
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
/// All proxy headers that backends and authentication servers trust. CGI turns `proxy` into `HTTP_PROXY`.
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
    /// The port that it connected to.
    pub(crate) port: u16,
}

/// The state that all requests of one thread share.
#[derive(Debug)]
pub(crate) struct Forwarder {
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) upstream: Upstream,
    pub(crate) spawner: Spawner,
    /// The port of HTTPS, for redirects.
    pub(crate) tls_port: u16,
    /// Counts requests, for round-robin load balancing.
    pub(crate) turn: AtomicUsize,
}

pub(crate) fn reply(code: StatusCode, why: impl Into<String>) -> Response<AnswerBody> {
    let mut answer = Response::new(text(why.into() + "\n"));
    *answer.status_mut() = code;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    answer.headers_mut().insert(header::CONTENT_TYPE, plain);
    answer
}

impl Forwarder {
    /// The answer to a request.
    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        client: Client,
    ) -> Response<AnswerBody> {
        let state = self.state.borrow().clone();
        let Some(host) = host(&request).filter(|host| is_host(host)) else {
            return reply(StatusCode::BAD_REQUEST, "the request names no host");
        };
        if request.uri().path().len() > PATH_BYTES_MAX {
            return reply(StatusCode::URI_TOO_LONG, "the path is too long");
        }
        let Some(path) = normal(request.uri().path()) else {
            return reply(StatusCode::BAD_REQUEST, "the path leads nowhere");
        };
        let token = path.strip_prefix(CHALLENGES);
        if let Some(proof) = token.and_then(|token| state.challenges.get(token)) {
            return Response::new(text(proof.clone()));
        }
        let name = name_of(&host);
        let Some(found) = state.table.find(&name, &path) else {
            return reply(StatusCode::NOT_FOUND, "no Ingress leads here");
        };
        // `/admin/../a` was matched as `/a`, and a rewrite to `/static/$1` may turn `/app../a` into `/static/../a`.
        if climbs(request.uri().path()) || found.path.as_deref().is_some_and(climbs) {
            return reply(StatusCode::BAD_REQUEST, "the path must not contain `..`");
        }
        let route = found.route;
        let other = lenient(&path).and_then(|path| state.table.find(&name, &path));
        if other.is_some_and(|other| !Arc::ptr_eq(other.route, route)) {
            return reply(
                StatusCode::BAD_REQUEST,
                "without its `;` and `\\` the path leads elsewhere",
            );
        }
        if let Some(refusal) = self.refuse(route, &request, &host, client) {
            return refusal;
        }
        if let Some(users) = &route.users
            && !users
                .accepts(request.headers().get(header::AUTHORIZATION))
                .await
        {
            let mut answer = reply(StatusCode::UNAUTHORIZED, "the password is wrong or missing");
            let headers = answer.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, users.challenge());
            return answer;
        }
        let Some(auth) = &route.external_auth else {
            return self
                .forward(route, request, &host, found.path, client, None)
                .await;
        };
        let asked = self.ask_auth_server(auth, &state, &request, &host, client);
        let headers = match asked.await {
            Ok(headers) => headers,
            Err(refusal) => return *refusal,
        };
        let answer = self.forward(route, request, &host, found.path, client, Some(&headers));
        let mut answer = answer.await;
        headers.change_answer(answer.headers_mut());
        answer
    }

    /// Checks the route's conditions. Returns the error response or redirect if the request does not meet them.
    fn refuse(
        &self,
        route: &Route,
        request: &Request<Incoming>,
        host: &str,
        client: Client,
    ) -> Option<Response<AnswerBody>> {
        if let Some(why) = &route.closed {
            return Some(reply(StatusCode::SERVICE_UNAVAILABLE, why.as_str()));
        }
        let has = |ranges: &AddressRanges| ranges.contains(client.address);
        if !route.allowed_from.as_ref().is_none_or(has)
            || route.denied_from.as_ref().is_some_and(has)
        {
            return Some(reply(StatusCode::FORBIDDEN, "not from your address"));
        }
        if route.needs_tls && !client.is_tls {
            return Some(self.to_tls(request.uri(), host));
        }
        let length = request.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        if length > route.body_bytes_max && route.body_bytes_max.is_some() {
            return Some(too_long());
        }
        if route.endpoints.is_empty() {
            let why = format!("{} has no ready endpoint", route.name);
            return Some(reply(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        None
    }

    fn to_tls(&self, uri: &Uri, host: &str) -> Response<AnswerBody> {
        let name = without_port(host);
        let port = match self.tls_port {
            443 => String::new(),
            port => format!(":{port}"),
        };
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let mut answer = reply(StatusCode::PERMANENT_REDIRECT, "use https");
        if let Ok(location) = HeaderValue::try_from(format!("https://{name}{port}{path}")) {
            answer.headers_mut().insert(header::LOCATION, location);
        }
        answer
    }

    async fn forward(
        &self,
        route: &Route,
        mut request: Request<Incoming>,
        host: &str,
        path: Option<String>,
        client: Client,
        auth: Option<&AuthHeaders>,
    ) -> Response<AnswerBody> {
        let is_http1 = request.version() <= Version::HTTP_11;
        let upgrade = request.headers().get(header::UPGRADE).cloned();
        let upgrade = upgrade.filter(|to| is_http1 && !is_grpc(route.protocol) && !is_to_http2(to));
        let client_side = upgrade.as_ref().map(|_| hyper::upgrade::on(&mut request));
        let (mut parts, body) = request.into_parts();
        // The remaining extensions belong to the client's connection.
        parts.extensions.clear();
        headers_for_backend(&mut parts.headers, host, upgrade, client);
        // Add these headers last, because a client could name them in `Connection` to have them removed.
        if let Some(auth) = auth {
            auth.change_request(&mut parts.headers);
        }
        if let Some(Ok(own)) = route.host.as_ref().map(HeaderValue::try_from) {
            parts.headers.insert(header::HOST, own);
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
                .map_or("/", |all| all.as_str())
                .to_owned(),
            (Some(path), None) => path,
            (Some(path), Some(query)) => format!("{path}?{query}"),
        };
        let source = Source::new(body, route.body_bytes_max);
        let answer = self.try_endpoints(route, &parts, &path, &source).await;
        let answer = match answer {
            Ok(answer) => answer,
            Err(refusal) => return *refusal,
        };
        self.pass_on(answer, client_side, route)
    }

    /// Sends the request to an endpoint, and retries with other endpoints where that is safe.
    pub(crate) async fn try_endpoints(
        &self,
        route: &Route,
        parts: &Parts,
        path: &str,
        source: &Source,
    ) -> Result<Response<Incoming>, Box<Response<AnswerBody>>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let tries = if route.endpoints.len() == 1 {
            2
        } else {
            ENDPOINTS_TRIED_MAX
        };
        let mut last = None;
        for number in 0..tries {
            let at = endpoint_to_try(turn, number, route.endpoints.len());
            let endpoint = &route.endpoints[at];
            let Some(request) = Self::request(route.protocol, parts, endpoint, path, source) else {
                return Err(Box::new(reply(
                    StatusCode::BAD_REQUEST,
                    "the path leads nowhere",
                )));
            };
            let sending = self.upstream.send(route.protocol, request);
            let error = match in_time(sending, route, source).await {
                Some(Ok(answer)) => return Ok(answer),
                Some(Err(error)) => error,
                None if source.progress.is_too_long() => return Err(Box::new(too_long())),
                None => {
                    let seconds = route.silence_max.as_secs();
                    let why = format!("{} did not answer within {seconds} s", route.name);
                    return Err(Box::new(reply(StatusCode::GATEWAY_TIMEOUT, why)));
                }
            };
            if source.progress.is_too_long() {
                return Err(Box::new(too_long()));
            }
            tracing::debug!(route = route.name, %endpoint, %error, "an endpoint failed");
            // Retry only if nothing has reached the endpoint, or if the request is safe to repeat.
            let is_harmless = source.is_empty() && is_idempotent(&parts.method);
            if !(error.is_connect() && source.is_unread() || is_harmless) {
                last = Some(error);
                break;
            }
            // Retry a single endpoint only if a stale pooled connection may have caused the error.
            if route.endpoints.len() == 1 && error.is_connect() {
                last = Some(error);
                break;
            }
            last = Some(error);
        }
        let why = match last {
            Some(error) if error.is_connect() => {
                format!(
                    "no endpoint of {} takes connections; do its pods listen at its targetPort?",
                    route.name
                )
            }
            _ => format!("{} ended the connection without an answer", route.name),
        };
        Err(Box::new(reply(StatusCode::BAD_GATEWAY, why)))
    }

    fn request(
        protocol: Protocol,
        parts: &Parts,
        endpoint: &str,
        path: &str,
        source: &Source,
    ) -> Option<Request<crate::bodies::Upload>> {
        let scheme = match protocol {
            Protocol::Http | Protocol::Grpc => "http",
            Protocol::Https | Protocol::Grpcs => "https",
        };
        let mut request = Request::new(source.upload());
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
    fn pass_on(
        &self,
        mut answer: Response<Incoming>,
        client_side: Option<OnUpgrade>,
        route: &Route,
    ) -> Response<AnswerBody> {
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
            let Some(client_side) = client_side else {
                let why = format!("{} changes the protocol without being asked", route.name);
                return reply(StatusCode::BAD_GATEWAY, why);
            };
            let backend_side = hyper::upgrade::on(&mut answer);
            self.spawner.spawn(async move {
                if let (Ok(client), Ok(backend)) = (client_side.await, backend_side.await) {
                    let (mut client, mut backend) = (TokioIo::new(client), TokioIo::new(backend));
                    // Ignore errors: both sides see their connection close.
                    let _ = copy_bidirectional(&mut client, &mut backend).await;
                }
            });
            return answer.map(|_| text(""));
        }
        strip(answer.headers_mut());
        // An old backend may answer with HTTP/1.0, but the client can go on using its connection.
        *answer.version_mut() = Version::HTTP_11;
        let silence_max = route.silence_max;
        answer.map(|body| Download::new(body, silence_max).boxed_unsync())
    }
}

/// Waits for the response. Returns `None` if the client sends nothing and the backend does not answer for
/// `silence_max`.
async fn in_time<T>(
    sending: impl Future<Output = Result<T, Error>>,
    route: &Route,
    source: &Source,
) -> Option<Result<T, Error>> {
    if source.is_empty() {
        return timeout(route.silence_max, sending).await.ok();
    }
    let mut sending = std::pin::pin!(sending);
    loop {
        let until = source.progress.last() + route.silence_max;
        tokio::select! {
            answer = &mut sending => return Some(answer),
            () = sleep_until(until) => {
                if source.progress.last() + route.silence_max <= until {
                    return None;
                }
            }
        }
    }
}

fn too_long() -> Response<AnswerBody> {
    reply(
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

/// The host that the client asks for, with its port.
fn host(request: &Request<Incoming>) -> Option<String> {
    if let Some(authority) = request.uri().authority() {
        return Some(authority.as_str().to_owned());
    }
    let host = request.headers().get(header::HOST)?.to_str().ok()?;
    Some(host.to_owned())
}

/// Whether `host` is a valid name or address with an optional port. Otherwise `a@admin.example.com` or
/// `admin.example.com:x` would bypass the rules for `admin.example.com`, although a backend may read them as that host.
fn is_host(host: &str) -> bool {
    let name = without_port(host);
    let address = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    match address {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
    }
}

/// Whether a client requests an upgrade to HTTP/2. Its later requests would then bypass all rules.
fn is_to_http2(upgrade: &HeaderValue) -> bool {
    let mut parts = upgrade.as_bytes().windows(2);
    parts.any(|part| part.eq_ignore_ascii_case(b"h2"))
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Normalizes a host for matching: lower case, without port and trailing dot.
pub(crate) fn name_of(host: &str) -> String {
    let name = without_port(host).to_ascii_lowercase();
    name.trim_end_matches('.').to_owned()
}

/// Removes the headers that concern one connection.
fn strip(headers: &mut HeaderMap) {
    if let Some(named) = headers.get(header::CONNECTION).cloned() {
        for name in named.to_str().unwrap_or_default().split(',') {
            if let Ok(name) = HeaderName::try_from(name.trim()) {
                headers.remove(name);
            }
        }
    }
    for name in HOP_BY_HOP.iter().chain([&KEEP_ALIVE, &PROXY_CONNECTION]) {
        headers.remove(name);
    }
}

/// Removes headers, including spellings with `_` instead of `-`, which many backends treat as the same header.
pub(crate) fn remove_alike(headers: &mut HeaderMap, names: &[&str]) {
    let is_same = |(sent, own): (u8, u8)| sent == own || (sent, own) == (b'_', b'-');
    let is_named = |sent: &str| {
        let mut names = names.iter();
        names.any(|name| name.len() == sent.len() && sent.bytes().zip(name.bytes()).all(is_same))
    };
    let found = headers.keys().filter(|sent| is_named(sent.as_str()));
    let found: Vec<HeaderName> = found.cloned().collect();
    for name in found {
        headers.remove(name);
    }
}

/// Browsers send each cookie by itself in HTTP/2, and backends expect them in one line (RFC 9113, 8.2.3).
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

pub(crate) fn headers_for_backend(
    headers: &mut HeaderMap,
    host: &str,
    upgrade: Option<HeaderValue>,
    client: Client,
) {
    strip(headers);
    remove_alike(headers, &PROXY_HEADERS);
    join_cookies(headers);
    // This proxy sends `100 Continue` itself, when it starts to read the body.
    headers.remove(header::EXPECT);
    if let Some(protocol) = upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
    let address = HeaderValue::try_from(client.address.to_canonical().to_string());
    let address = address.expect("an address is plain text");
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

/// The index of the endpoint to try after `failed` attempts. Attempts are spread over the list, because adjacent
/// endpoints are often on the same machine, which may be down.
fn endpoint_to_try(turn: usize, failed: usize, count: usize) -> usize {
    let distance = failed.max(failed * count / ENDPOINTS_TRIED_MAX);
    (turn % count + distance) % count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_reach_the_other_half_of_the_endpoints() {
        for count in 2..40 {
            for turn in (0..count).chain([usize::MAX]) {
                let failures = 0..ENDPOINTS_TRIED_MAX;
                let mut tried = failures.map(|failed| endpoint_to_try(turn, failed, count));
                assert!(tried.any(|at| at >= count / 2), "{turn} of {count}");
            }
        }
    }
}
