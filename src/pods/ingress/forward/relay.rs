//! Sends a request that has passed all checks to the endpoints of its route.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Response, StatusCode, header};
use tokio::time::{Instant, timeout, timeout_at};

use super::headers::remove_hop_by_hop;
use super::routing::round_robin;
use super::{ENDPOINTS_TRIED_MAX, Forwarder, payload_too_large, text_response};
use crate::bodies::{BoxedBody, ClientBody, Download};
use crate::connector::Spare;
use crate::error_page::error_page;
use crate::holding::WaitingRoom;
use crate::limiter::client_at;
use crate::send_error::SendError;
use crate::site::Responder;
use crate::table::Route;
use crate::upstream::BackendRequest;
use crate::visit::Visit;

/// No machine becomes suspect in less time.
const SILENCE_CHECK_DELAY: Duration = Duration::from_millis(300);
/// How often a request that has no answer yet checks whether its pod was replaced.
const REPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request on its way to a backend.
struct Delivery<'a> {
    route: &'a Route,
    parts: &'a Parts,
    body: &'a ClientBody,
    request: BackendRequest<'a>,
    visit: &'a mut Visit,
    /// Whether an endpoint may have read it, and has not answered.
    was_lost: bool,
}

impl Forwarder {
    /// Sends a request to the endpoints of `route`, or to their successors. `target` replaces the client's path and
    /// query. Returns the response of the endpoint that `visit` names, or the proxy's own.
    pub(super) async fn relay(
        &self,
        route: &Route,
        parts: &Parts,
        target: Option<&str>,
        body: BoxedBody,
        visit: &mut Visit,
    ) -> Result<Response<BoxedBody>, Box<Response<BoxedBody>>> {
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
        if route.waiting_room.as_ref().is_some_and(|it| it.may_sleep()) {
            request.keep_connection_briefly();
        }
        let mut delivery = Delivery {
            route,
            parts,
            body: &body,
            request,
            visit,
            was_lost: false,
        };
        let result = match self.try_endpoints(&route.endpoints, &mut delivery).await {
            Ok(response) => return Ok(response),
            Err(error) => match &route.waiting_room {
                Some(room) => Box::pin(self.hold(room, error, &mut delivery)).await,
                None => Err(error),
            },
        };
        result.map_err(|error| {
            if body.progress.is_too_long() {
                return payload_too_large().into();
            }
            let (code, responder) = failure_after(&error);
            delivery.visit.responder = responder;
            Box::new(match error {
                SendError::Upload(cause) => text_response(code, cause),
                _ => error_page(code, format!("{}: {error}", route.name)),
            })
        })
    }

    /// Sends a request to the first of `endpoints`, and retries with the next ones where that is safe.
    async fn try_endpoints(
        &self,
        endpoints: &Arc<[String]>,
        delivery: &mut Delivery<'_>,
    ) -> Result<Response<BoxedBody>, SendError> {
        if endpoints.is_empty() {
            return Err(SendError::NoEndpoint);
        }
        let (route, body) = (delivery.route, delivery.body);
        let (request, visit) = (&mut delivery.request, &mut *delivery.visit);
        let (order, mut attempts) = (self.order_of(endpoints), 0);
        let index_of = |attempt: usize| order[attempt % endpoints.len()];
        loop {
            let first = index_of(attempts);
            // One lost packet must not take a session from its pod.
            let has_spare = endpoints.len() > 1
                && attempts + 1 < ENDPOINTS_TRIED_MAX
                && route.affinity.is_none();
            let spare = has_spare.then(|| Spare::new(&endpoints[index_of(attempts + 1)]));
            visit.endpoint = Some((endpoints.clone(), first));
            let result = {
                let (endpoint, spare) = (&endpoints[first], spare.as_ref());
                let spare_for_repeat = spare.filter(|_| request.is_repeatable);
                let room = route.waiting_room.as_deref();
                let room = room.filter(|_| request.is_repeatable);
                let sending = pin!(self.upstream.send(endpoint, spare, request));
                let sending = pin!(self.unless_silent(sending, endpoint, spare_for_repeat));
                let sending = pin!(self.unless_gone(sending, endpoint, spare, room));
                with_read_timeout(sending, route.read_timeout, body).await
            };
            attempts += usize::from(spare.is_some_and(|it| it.is_used()));
            let index = index_of(attempts);
            if index != first {
                visit.endpoint = Some((endpoints.clone(), index));
            }
            match (&result, &route.waiting_room) {
                (Ok(_), Some(room)) => room.on_answer(),
                (Err(SendError::Unanswered(_)), Some(room)) => room.on_silence(),
                _ => {}
            }
            let error = match result {
                Ok(mut response) if response.status() != StatusCode::SWITCHING_PROTOCOLS => {
                    visit.responder = Responder::Backend;
                    remove_hop_by_hop(response.headers_mut());
                    let download =
                        |it| Download::new(it, route.read_timeout, body.progress.clone()).boxed();
                    return Ok(response.map(download));
                }
                Ok(response) if delivery.parts.headers.contains_key(header::UPGRADE) => {
                    visit.responder = Responder::Backend;
                    return Ok(response);
                }
                Ok(_) => {
                    SendError::Malformed("it changes the protocol without being asked".to_owned())
                }
                Err(error) => error,
            };
            let endpoint = &endpoints[index];
            tracing::debug!(route = %route.name, %endpoint, %error, "an endpoint failed");
            delivery.was_lost |= !error.is_unsent();
            attempts += 1;
            let attempts_max = match (&error, endpoints.len()) {
                (SendError::Timeout(_), _)
                | (SendError::Connect(_) | SendError::Unanswered(_) | SendError::Handshake(_), 1) => {
                    1
                }
                // The first attempt may have used a stale connection.
                (_, 1) => 2,
                _ => ENDPOINTS_TRIED_MAX,
            };
            if attempts >= attempts_max || !request.prepare_retry(&error) {
                return Err(error);
            }
        }
    }

    /// Holds a request that has failed with `error` for the backend's next pod, if the last one is gone.
    async fn hold(
        &self,
        room: &WaitingRoom,
        mut error: SendError,
        delivery: &mut Delivery<'_>,
    ) -> Result<Response<BoxedBody>, SendError> {
        if !self.may_wait(&error, delivery).await {
            return Err(error);
        }
        let site = match &delivery.visit.site {
            Some(site) => format!("{} {}", site.ingress, site.host),
            None => delivery.route.name.clone(),
        };
        let client = client_at(delivery.visit.address);
        let Some(mut seat) = self.seats.take(site, client, room) else {
            return Err(error);
        };
        delivery.was_lost = false;
        loop {
            delivery.visit.held_by = Some(failure_after(&error));
            let endpoints = seat.wait().await.ok_or(error)?;
            delivery.visit.held_by = None;
            let endpoints = round_robin(&endpoints, &self.request_counter);
            error = match seat.attempt(self.try_endpoints(&endpoints, delivery)).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // A request that makes its program crash must not do so again and again.
            if delivery.was_lost || !self.may_wait(&error, delivery).await {
                return Err(error);
            }
        }
    }

    /// Whether `error` shows that no program listens, and it is safe to send the request again.
    async fn may_wait(&self, error: &SendError, delivery: &mut Delivery<'_>) -> bool {
        delivery.request.prepare_retry(error)
            && match (error, &delivery.visit.endpoint) {
                (
                    SendError::NoEndpoint
                    | SendError::Connect(_)
                    | SendError::Unanswered(_)
                    | SendError::Stale(_),
                    _,
                ) => true,
                (SendError::Handshake(_) | SendError::NoResponse(_), Some((all, index))) => {
                    self.upstream.stops_listening(&all[*index]).await
                }
                _ => false,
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

    /// Gives up on a request when its pod was replaced, and its address is gone. A pod that ends with a full queue of
    /// connections closes none of those that its kernel has put off.
    async fn unless_gone<T>(
        &self,
        mut sending: Pin<&mut impl Future<Output = Result<T, SendError>>>,
        first: &str,
        spare: Option<&Spare<'_>>,
        room: Option<&WaitingRoom>,
    ) -> Result<T, SendError> {
        let Some(room) = room else {
            return sending.await;
        };
        let mut interval = REPLACEMENT_CHECK_INTERVAL;
        loop {
            if let Ok(result) = timeout(interval, &mut sending).await {
                return result;
            }
            let used_spare = spare.filter(|it| it.is_used());
            let endpoint = used_spare.map_or(first, |it| it.endpoint);
            if !room.is_replaced(endpoint) {
                continue;
            }
            let is_gone = tokio::select! {
                biased;
                result = &mut sending => return result,
                is_gone = Box::pin(self.upstream.is_unreachable(endpoint)) => is_gone,
            };
            if is_gone {
                return Err(SendError::connect("the pod is gone"));
            }
            // The pod finishes its requests, and may have many.
            interval = interval.saturating_mul(2);
        }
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

/// The status for the client, and who counts as its cause.
fn failure_after(error: &SendError) -> (StatusCode, Responder) {
    match error {
        SendError::Upload(_) => (StatusCode::BAD_REQUEST, Responder::Proxy),
        SendError::NoEndpoint => (StatusCode::SERVICE_UNAVAILABLE, Responder::Proxy),
        SendError::Timeout(_) => (StatusCode::GATEWAY_TIMEOUT, Responder::Timeout),
        SendError::Connect(_) | SendError::Unanswered(_) => {
            (StatusCode::BAD_GATEWAY, Responder::Unreachable)
        }
        SendError::Handshake(_)
        | SendError::Malformed(_)
        | SendError::Stale(_)
        | SendError::NoResponse(_) => (StatusCode::BAD_GATEWAY, Responder::BrokenAnswer),
    }
}
