//! Answers one request: finds its route, checks the route's conditions, and passes it to an endpoint.

mod awaited_body;
mod external_auth;
mod headers;
mod relay;
mod routing;
mod variables;
mod visitor;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode, Version};
use kagero_http_client::header_value;
use kagero_suspicion::Suspects;
use tokio::sync::watch;

use crate::bodies::{BoxedBody, text_response};
use crate::budget::Budget;
use crate::holding::Seats;
use crate::spawner::Spawner;
use crate::spool::Spool;
use crate::states::States;
use crate::upstream::Upstream;
use crate::visit::Visit;
use external_auth::AuthHeaders;
use headers::{remove_headers_in_any_spelling, rewrite_headers_for_backend};
pub use routing::ACME_CHALLENGE_PREFIX;
use routing::Destination;
pub use variables::is_redirect_target;

/// The maximum number of endpoints tried for one request. If three fail, a fourth would most likely fail too.
const ENDPOINTS_TRIED_MAX: usize = 3;
/// The maximum length of a path in bytes; nginx has the same limit. A longer path is refused, because matching it
/// against a rule's regular expression would take too long, and skipping that rule would be unsafe.
const PATH_BYTES_MAX: usize = 8 << 10;

/// The client's end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    /// The proxy's address that the client connected to.
    pub(crate) local: IpAddr,
    pub(crate) is_tls: bool,
    /// The proxy's port that the client connected to.
    pub(crate) port: u16,
}

impl Client {
    pub(crate) fn visit(self) -> Visit {
        Visit::new(self.address, self.is_tls)
    }
}

/// Forwards requests to backends. All requests of one thread share one `Forwarder`.
#[derive(Debug)]
pub(crate) struct Forwarder {
    /// The current routing table, certificates and ACME challenges.
    pub(crate) state: watch::Receiver<States>,
    /// The HTTP client that sends requests to endpoints.
    pub(crate) upstream: Upstream,
    pub(crate) spawner: Spawner,
    pub(crate) suspects: Suspects,
    /// For the bodies that are awaited.
    pub(crate) body_budget: Budget,
    pub(crate) spool: Option<Spool>,
    /// For the requests that are held.
    pub(crate) seats: Arc<Seats>,
    /// The proxy's HTTPS port, for redirects.
    pub(crate) tls_port: u16,
    /// Counts requests, for round-robin load balancing.
    pub(crate) request_counter: AtomicUsize,
    /// The same for requests to authentication servers. With one counter for both, a backend behind such a server would
    /// see only every second number.
    pub(crate) auth_request_counter: AtomicUsize,
}

impl Forwarder {
    /// Routes a request, and returns the response for the client.
    pub(crate) async fn handle_request(
        &self,
        request: Request<BoxedBody>,
        client: Client,
        visit: &mut Visit,
    ) -> Response<BoxedBody> {
        let mut cors = None;
        let mut response = match self.find_destination(&request, client, &mut cors, visit) {
            // Boxed, so that the future of a request without authentication stays small.
            Ok(to) if to.route.users.is_some() || to.route.external_auth.is_some() => {
                Box::pin(self.authenticate_and_forward(request, to, visit)).await
            }
            Ok(ref to) => self.forward(request, to, None, visit).await,
            Err(response) => *response,
        };
        if let Some((cors, origin)) = cors {
            cors.apply(origin, response.headers_mut());
        }
        response
    }

    async fn authenticate_and_forward(
        &self,
        request: Request<BoxedBody>,
        mut to: Destination,
        visit: &mut Visit,
    ) -> Response<BoxedBody> {
        // The users and the authentication server's endpoints may be long lists too. Each is dropped after its check.
        if let Some(users) = to.route.users.take()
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
        let Some(auth) = to.route.external_auth.take() else {
            return self.forward(request, &to, None, visit).await;
        };
        let auth_check = self.ask_auth_server(auth, &request, &to.host, to.client);
        let auth_headers = match auth_check.await {
            Ok(headers) => headers,
            Err(rejection) => return *rejection,
        };
        let mut response = self.forward(request, &to, Some(&auth_headers), visit).await;
        auth_headers.apply_to_response(response.headers_mut());
        response
    }

    /// Sends a request that has passed all checks to the backend.
    async fn forward(
        &self,
        request: Request<BoxedBody>,
        to: &Destination,
        auth: Option<&AuthHeaders>,
        visit: &mut Visit,
    ) -> Response<BoxedBody> {
        let route = &to.route;
        let is_http1 = request.version() <= Version::HTTP_11;
        let upgrade = request.headers().get(header::UPGRADE).cloned();
        let upgrade = upgrade.filter(|protocol| is_http1 && !is_http2_upgrade(protocol));
        let (mut parts, mut body) = request.into_parts();
        if awaited_body::is_due(route, &parts.headers, &body) {
            let (budget, spool) = (&self.body_budget, self.spool.as_ref());
            let awaiting = awaited_body::await_body(route, &mut parts.headers, body, budget, spool);
            body = match Box::pin(awaiting).await {
                Ok(body) => body,
                Err(rejection) => return *rejection,
            };
        }
        rewrite_headers_for_backend(&mut parts.headers, &to.host, upgrade, to.client);
        for (name, value) in &to.headers {
            parts.headers.insert(name, value.clone());
        }
        // Add the authentication headers last. Otherwise they would be removed if a client listed them in `Connection`.
        if let Some(auth) = auth {
            auth.apply_to_request(&mut parts.headers);
        }
        if let Some(Ok(route_host)) = route.host.as_ref().map(header_value) {
            parts.headers.insert(header::HOST, route_host);
        }
        let mut response = match self
            .relay(route, &parts, to.new_path.as_deref(), body, visit)
            .await
        {
            Ok(answer) => answer,
            Err(rejection) => return *rejection,
        };
        if let Some(session) = &to.session {
            let answered = visit.endpoint.as_ref().map(|(all, index)| &all[*index]);
            let substitute = answered.filter(|it| Some(*it) != route.endpoints.first());
            let substitute = substitute.map(String::as_str);
            if let Some(cookie) = session.set_cookie(substitute, to.client.is_tls) {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
        }
        response
    }
}

fn payload_too_large() -> Response<BoxedBody> {
    text_response(
        StatusCode::PAYLOAD_TOO_LARGE,
        "the body is larger than this Ingress allows",
    )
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
pub(crate) fn normalize_host(host: &str) -> Cow<'_, str> {
    let name = without_port(host).trim_end_matches('.');
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}
