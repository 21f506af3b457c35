//! Sends a request that has passed all checks to the endpoints of its route.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Response, StatusCode, header};
use tokio::time::{Instant, timeout, timeout_at};

use super::headers::remove_hop_by_hop;
use super::{ENDPOINTS_TRIED_MAX, Forwarder, payload_too_large, text_response};
use crate::bodies::{BoxedBody, ClientBody, Download};
use crate::connector::Spare;
use crate::send_error::SendError;
use crate::site::Responder;
use crate::table::Route;
use crate::upstream::BackendRequest;
use crate::visit::Visit;

/// No machine becomes suspect in less time.
const SILENCE_CHECK_DELAY: Duration = Duration::from_millis(300);

impl Forwarder {
    /// Sends a request to the first endpoint of `route`, and retries with the next ones where that is safe. `target`
    /// replaces the client's path and query. Returns the response and the index of the endpoint that gave it, or the
    /// proxy's own response.
    pub(super) async fn relay(
        &self,
        route: &Route,
        parts: &Parts,
        target: Option<&str>,
        body: BoxedBody,
        visit: &mut Visit,
    ) -> Result<(Response<BoxedBody>, usize), Box<Response<BoxedBody>>> {
        if parts.method == Method::CONNECT {
            return Err(text_response(
                StatusCode::METHOD_NOT_ALLOWED,
                "an Ingress opens no tunnels",
            )
            .into());
        }
        let target = match target {
            Some(target) => PathAndQuery::try_from(target).ok(),
            None => parts.uri.path_and_query().cloned(),
        };
        let Some(target) = &target else {
            return Err(text_response(StatusCode::BAD_REQUEST, "the path is not valid").into());
        };
        let body = ClientBody::new(body, route.body_bytes_max);
        let mut request = BackendRequest::new(route.protocol, parts, target, &body);
        let (name, mut attempts) = (&route.name, 0);
        let order = self.order_of(&route.endpoints);
        let index_of = |attempt: usize| order[attempt % route.endpoints.len()];
        loop {
            let first = index_of(attempts);
            // One lost packet must not take a session from its pod.
            let has_spare = route.endpoints.len() > 1
                && attempts + 1 < ENDPOINTS_TRIED_MAX
                && route.affinity.is_none();
            let spare = has_spare.then(|| Spare::new(&route.endpoints[index_of(attempts + 1)]));
            visit.endpoint = Some((route.endpoints.clone(), first));
            let result = {
                let (endpoint, spare) = (&route.endpoints[first], spare.as_ref());
                let spare_for_repeat = spare.filter(|_| request.is_repeatable);
                let sending = pin!(self.upstream.send(endpoint, spare, &mut request));
                let sending = pin!(self.unless_silent(sending, endpoint, spare_for_repeat));
                with_read_timeout(sending, route.read_timeout, &body).await
            };
            attempts += usize::from(spare.is_some_and(|it| it.is_used()));
            let index = index_of(attempts);
            let endpoint = &route.endpoints[index];
            if index != first {
                visit.endpoint = Some((route.endpoints.clone(), index));
            }
            let error = match result {
                Ok(mut response) if response.status() != StatusCode::SWITCHING_PROTOCOLS => {
                    visit.responder = Responder::Backend;
                    remove_hop_by_hop(response.headers_mut());
                    let download =
                        |it| Download::new(it, route.read_timeout, body.progress.clone()).boxed();
                    return Ok((response.map(download), index));
                }
                Ok(response) if parts.headers.contains_key(header::UPGRADE) => {
                    visit.responder = Responder::Backend;
                    return Ok((response, index));
                }
                Ok(_) => {
                    SendError::Malformed("it changes the protocol without being asked".to_owned())
                }
                Err(error) => error,
            };
            if body.progress.is_too_long() {
                return Err(payload_too_large().into());
            }
            tracing::debug!(route = %name, %endpoint, %error, "an endpoint failed");
            attempts += 1;
            let attempts_max = match (&error, route.endpoints.len()) {
                (SendError::Timeout(_), _)
                | (SendError::Connect(_) | SendError::Handshake(_), 1) => 1,
                // The first attempt may have used a stale connection.
                (_, 1) => 2,
                _ => ENDPOINTS_TRIED_MAX,
            };
            if attempts >= attempts_max || !request.prepare_retry(&error) {
                visit.responder = responder_after(&error);
                return Err(failure_response(name, &error).into());
            }
        }
    }

    /// The indexes of a request's endpoints, those on silent machines last. An only endpoint's machine is not probed.
    fn order_of(&self, endpoints: &[String]) -> [usize; ENDPOINTS_TRIED_MAX] {
        let mut order = std::array::from_fn(|index| index);
        if endpoints.len() > 1 {
            let is_last: [bool; ENDPOINTS_TRIED_MAX] =
                order.map(|index: usize| endpoints.get(index).is_none_or(|it| self.is_suspect(it)));
            order.sort_by_key(|index| is_last[*index]);
        }
        order
    }

    fn is_suspect(&self, endpoint: &str) -> bool {
        let address = endpoint.parse::<SocketAddr>();
        address.is_ok_and(|address| self.suspects.is_suspect(address.ip()))
    }

    /// Gives up on a request when its endpoint's machine is silent, if `spare` can answer it instead.
    async fn unless_silent<T>(
        &self,
        mut sending: Pin<&mut impl Future<Output = Result<T, SendError>>>,
        endpoint: &str,
        spare: Option<&Spare<'_>>,
    ) -> Result<T, SendError> {
        let Some(spare) = spare else {
            return sending.await;
        };
        // Most responses come sooner, and need no subscription that all threads share.
        if let Ok(result) = timeout(SILENCE_CHECK_DELAY, &mut sending).await {
            return result;
        }
        let mut changes = self.suspects.changes();
        while spare.is_used() || !self.is_suspect(endpoint) || self.is_suspect(spare.endpoint) {
            tokio::select! {
                biased;
                result = &mut sending => return result,
                changed = changes.changed() => changed.expect("`self.suspects` has the sender"),
            }
        }
        Err(SendError::no_response("its machine is silent"))
    }
}

/// Waits for the backend's response, until `timeout` passes with neither that nor a new chunk of the client's body.
async fn with_read_timeout<T>(
    mut sending: Pin<&mut impl Future<Output = Result<T, SendError>>>,
    timeout: Duration,
    body: &ClientBody,
) -> Result<T, SendError> {
    let mut since = Instant::now();
    loop {
        let Some(deadline) = since.checked_add(timeout) else {
            return sending.await;
        };
        if let Ok(result) = timeout_at(deadline, &mut sending).await {
            return result;
        }
        if body.progress.last_read_at() <= since {
            return Err(SendError::Timeout(timeout));
        }
        since = body.progress.last_read_at();
    }
}

fn responder_after(error: &SendError) -> Responder {
    match error {
        SendError::Upload(_) => Responder::Proxy,
        SendError::Timeout(_) => Responder::Timeout,
        SendError::Connect(_) => Responder::Unreachable,
        SendError::Handshake(_)
        | SendError::Malformed(_)
        | SendError::Stale(_)
        | SendError::NoResponse(_) => Responder::BrokenAnswer,
    }
}

/// Tells the client why the backend `name` has given no response.
fn failure_response(name: &str, error: &SendError) -> Response<BoxedBody> {
    let message = match error {
        SendError::Upload(cause) => return text_response(StatusCode::BAD_REQUEST, cause),
        SendError::Timeout(time) => {
            let message = format!("{name} did not answer within {} s", time.as_secs());
            return text_response(StatusCode::GATEWAY_TIMEOUT, message);
        }
        SendError::Connect(_) => {
            format!(
                "no endpoint of {name} takes connections; do its pods listen at its targetPort?"
            )
        }
        SendError::Handshake(cause) => {
            format!(
                "the TLS handshake with {name} failed: {cause}; do its pods speak TLS 1.2 or 1.3?"
            )
        }
        SendError::Malformed(cause) => format!("the answer of {name} cannot be used: {cause}"),
        SendError::Stale(_) | SendError::NoResponse(_) => {
            format!("{name} ended the connection without an answer")
        }
    };
    text_response(StatusCode::BAD_GATEWAY, message)
}
