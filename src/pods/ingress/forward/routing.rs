//! Finds the route of a request, and checks the conditions that need no waiting.
//!
//! A request keeps only a small copy of its route. The routing table may take hundreds of megabytes, and each change of
//! an Ingress replaces it. So requests that wait for slow backends must not keep old tables in memory.

use std::net::Ipv6Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use kagero_http_client::{has_only_host_characters, header_value};

use super::variables::{Variables, is_redirect_target};
use super::visitor::{claims_tls, passed_on_headers, visitor_behind};
use super::{
    Client, ENDPOINTS_TRIED_MAX, Forwarder, PATH_BYTES_MAX, normalize_host, payload_too_large,
    text_response, without_port,
};
use crate::affinity::{Session, random};
use crate::bodies::{BoxedBody, text_body};
use crate::cors::Cors;
use crate::error_page::error_page;
use crate::path::{as_java_or_windows_path, has_parent_segment, normalize};
use crate::table::{AddressRanges, Route, RouteMatch};
use crate::visit::Visit;

/// Where an ACME server looks for the answer to its challenge (RFC 8555, 8.3).
pub const ACME_CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";
const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// A response from the proxy itself, which ends a request early.
type OwnResponse = Box<Response<BoxedBody>>;

/// Where a request goes.
pub(super) struct Destination {
    /// A result of [`copy_for_request`].
    pub(super) route: Route,
    /// The host that the client asks for, with its port.
    pub(super) host: String,
    /// The rewritten path and query, if the rule has a rewrite.
    pub(super) new_path: Option<String>,
    /// Behind a trusted proxy, this is its visitor.
    pub(super) client: Client,
    /// Further headers for the backend.
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    pub(super) session: Option<Session>,
}

impl Forwarder {
    /// Finds where a request goes. Returns the response for the client if the proxy answers by itself. In both cases,
    /// `cors` gets the route's settings and the allowed origin, for the response.
    pub(super) fn find_destination(
        &self,
        request: &Request<BoxedBody>,
        mut client: Client,
        cors: &mut Option<(Arc<Cors>, Option<HeaderValue>)>,
        visit: &mut Visit,
    ) -> Result<Destination, OwnResponse> {
        let state = self.state.borrow().at(client.local).clone();
        let (mut headers, mut tls_port) = (Vec::new(), self.tls_port);
        if state.table.is_trusted_proxy(client.address) {
            client = visitor_behind(client, request.headers(), &state.table);
            (visit.address, visit.is_tls) = (client.address, client.is_tls);
            headers.extend(passed_on_headers(request.headers()));
            if claims_tls(request.headers()).is_some() {
                // The visitor connects to that proxy's ports, not to this one's.
                tls_port = 443;
            }
        }
        let Some(host) = requested_host(request).filter(|host| is_valid_host(host)) else {
            return Err(text_response(StatusCode::BAD_REQUEST, "the request names no host").into());
        };
        if request.uri().path().len() > PATH_BYTES_MAX {
            return Err(text_response(StatusCode::URI_TOO_LONG, "the path is too long").into());
        }
        let Some(path) = normalize(request.uri().path()) else {
            return Err(text_response(StatusCode::BAD_REQUEST, "the path is not valid").into());
        };
        let token = path.strip_prefix(ACME_CHALLENGE_PREFIX);
        if let Some(key_authorization) = token.and_then(|token| state.challenges.get(token)) {
            return Err(Response::new(text_body(key_authorization.clone())).into());
        }
        let host_name = normalize_host(&host);
        let Some(route_match) = state.table.find(&host_name, &path) else {
            return Err(text_response(StatusCode::NOT_FOUND, "no Ingress leads here").into());
        };
        visit.site.clone_from(&route_match.route.site);
        // Refuse `..` in the client's path: the proxy routes `/admin/../a` as `/a`, but a backend may not resolve `..`.
        refuse_parent_segment(request.uri().path())?;
        let route = route_match.route;
        // Java and Windows backends treat `;` and `\` specially. Refuse the path if their reading matches another
        // route.
        let alternative_path = as_java_or_windows_path(&path);
        let alternative_match = alternative_path
            .as_ref()
            .and_then(|path| state.table.find(&host_name, path));
        if alternative_match.is_some_and(|other| !Arc::ptr_eq(other.route, route)) {
            return Err(text_response(
                StatusCode::BAD_REQUEST,
                "the path is ambiguous because of its `;` or `\\`",
            )
            .into());
        }
        if let Some(settings) = &route.cors {
            *cors = Some((settings.clone(), settings.allowed_origin(request.headers())));
        }
        check_access(route, client)?;
        // This precedes authentication, because a browser sends a preflight request without credentials.
        if matches!(cors, Some((_, Some(_)))) && request.method() == Method::OPTIONS {
            let mut response = Response::new(BoxedBody::default());
            *response.status_mut() = StatusCode::NO_CONTENT;
            return Err(response.into());
        }
        let variables = Variables {
            host: &host,
            uri: request.uri(),
            method: request.method(),
            client,
            groups: route_match.groups.as_ref(),
        };
        let new_path = rewrite_or_redirect(&route_match, &variables)?;
        if !client.is_tls
            && (route.needs_tls || route.prefers_tls && claims_tls(request.headers()) != Some(true))
        {
            return Err(redirect_to_https(&variables, tls_port).into());
        }
        if let Some(response) = health_response(route, request.method(), &path) {
            return Err(response.into());
        }
        if let Some(prefix) = &route.forwarded_prefix {
            headers.push((FORWARDED_PREFIX, expanded_header(variables.expand(prefix))?));
        }
        check_body_length(route, request.headers())?;
        let (route, session) = self.choose_endpoints(&route_match, request.headers());
        Ok(Destination {
            route,
            host,
            new_path,
            client,
            headers,
            session,
        })
    }

    /// Returns a result of [`copy_for_request`], and the request's session if the backend has affinity.
    fn choose_endpoints(
        &self,
        found: &RouteMatch,
        request: &HeaderMap,
    ) -> (Route, Option<Session>) {
        let backend = chosen_canary(found, request).unwrap_or(found.route);
        let Route {
            name, endpoints, ..
        } = backend;
        let next_index = || self.request_counter.fetch_add(1, Ordering::Relaxed);
        let affinity = backend.affinity.as_ref();
        let session =
            affinity.map(|affinity| Session::of(affinity, request, name, endpoints, next_index));
        let endpoints = match &session {
            Some(session) => session.rank(endpoints, ENDPOINTS_TRIED_MAX),
            None => round_robin(endpoints, &self.request_counter),
        };
        (copy_for_request(found.route, backend, endpoints), session)
    }
}

/// The backend of the route's canary, if it gets this request. A session stays with its backend.
fn chosen_canary<'a>(found: &RouteMatch<'a>, request: &HeaderMap) -> Option<&'a Route> {
    let canary = found.route.canary.as_ref()?;
    let is_bound_to = |backend: &Route| {
        let affinity = backend.affinity.as_ref();
        affinity.is_some_and(|affinity| affinity.is_bound_to(&backend.name, request))
    };
    if canary.backend.endpoints.is_empty() || is_bound_to(found.route) {
        return None;
    }
    // A cookie from a third backend of the host is not replaced, so it must always lead to the same choice.
    let affinity = canary
        .backend
        .affinity
        .as_ref()
        .filter(|affinity| !affinity.is_persistent);
    let chance = affinity
        .and_then(|affinity| affinity.key(request))
        .unwrap_or_else(random);
    let is_chosen =
        is_bound_to(&canary.backend) || canary.rule.selects(request, found.canary_pattern, chance);
    is_chosen.then_some(&canary.backend)
}

fn check_access(route: &Route, client: Client) -> Result<(), OwnResponse> {
    if let Some(message) = &route.closed_reason {
        return Err(error_page(StatusCode::SERVICE_UNAVAILABLE, message).into());
    }
    let contains_client = |ranges: &AddressRanges| ranges.contains(client.address);
    if !route.allowed_from.as_ref().is_none_or(contains_client)
        || route.denied_from.as_ref().is_some_and(contains_client)
    {
        return Err(text_response(StatusCode::FORBIDDEN, "your address is not allowed").into());
    }
    Ok(())
}

/// The answer to a health check of a site that may sleep. A sleeping pod is ready, and one that has failed to wake is not.
fn health_response(route: &Route, method: &Method, path: &str) -> Option<Response<BoxedBody>> {
    let is_check = route.health_paths.as_ref()?.iter().any(|it| it == path)
        && matches!(*method, Method::GET | Method::HEAD)
        && route.waiting_room.as_ref()?.may_sleep();
    is_check.then(|| match &*route.endpoints {
        [] => text_response(StatusCode::SERVICE_UNAVAILABLE, "no pod is ready"),
        _ => text_response(StatusCode::OK, "ok"),
    })
}

fn check_body_length(route: &Route, request: &HeaderMap) -> Result<(), OwnResponse> {
    let length = || {
        request
            .get(header::CONTENT_LENGTH)?
            .to_str()
            .ok()?
            .parse::<u64>()
            .ok()
    };
    if route.body_bytes_max.is_some() && length() > route.body_bytes_max {
        return Err(payload_too_large().into());
    }
    Ok(())
}

fn refuse_parent_segment(path: &str) -> Result<(), OwnResponse> {
    if has_parent_segment(path) {
        return Err(
            text_response(StatusCode::BAD_REQUEST, "the path must not contain `..`").into(),
        );
    }
    Ok(())
}

/// The path and query for the backend, if the rule has a rewrite.
pub(super) fn rewrite_or_redirect(
    found: &RouteMatch,
    variables: &Variables,
) -> Result<Option<String>, OwnResponse> {
    if let Some(to) = &found.route.redirect {
        return Err(redirect(to.code, variables.expand(&to.location)).into());
    }
    let Some(target) = found.rewrite else {
        return Ok(None);
    };
    let rewritten = variables.rewrite(target);
    if is_redirect_target(target) {
        return Err(redirect(StatusCode::FOUND, rewritten).into());
    }
    let rewritten = rewritten.ok_or_else(unusable_result)?;
    // A rewrite to `/static/$1` may turn `/app../a` into `/static/../a`.
    refuse_parent_segment(rewritten.split('?').next().unwrap_or_default())?;
    Ok(Some(rewritten))
}

fn redirect_to_https(request: &Variables, tls_port: u16) -> Response<BoxedBody> {
    let (name, path) = (without_port(request.host), request.path_and_query());
    let location = match tls_port {
        443 => format!("https://{name}{path}"),
        port => format!("https://{name}:{port}{path}"),
    };
    redirect(StatusCode::PERMANENT_REDIRECT, Some(location))
}

fn redirect(code: StatusCode, location: Option<String>) -> Response<BoxedBody> {
    let mut response = text_response(code, code.to_string());
    match expanded_header(location) {
        Ok(location) => response.headers_mut().insert(header::LOCATION, location),
        Err(refusal) => return *refusal,
    };
    response
}

/// Converts a result of [`Variables::expand`].
pub(super) fn expanded_header(expanded: Option<String>) -> Result<HeaderValue, OwnResponse> {
    expanded
        .and_then(|text| header_value(text).ok())
        .ok_or_else(|| unusable_result().into())
}

fn unusable_result() -> Response<BoxedBody> {
    let reason =
        "the Ingress's rewrite-target, redirect or header becomes too long for this request";
    error_page(StatusCode::SERVICE_UNAVAILABLE, reason)
}

/// The endpoints that one request may try, in that order.
pub(super) fn round_robin(endpoints: &[String], request_counter: &AtomicUsize) -> Arc<[String]> {
    let count = endpoints.len();
    let offset = request_counter.fetch_add(1, Ordering::Relaxed);
    let attempts = 0..count.min(ENDPOINTS_TRIED_MAX);
    let indexes = attempts.map(|attempt| endpoint_index(offset, attempt, count));
    indexes.map(|index| endpoints[index].clone()).collect()
}

/// Copies what authentication and forwarding need, so check all else first. `backend` is `route` or its canary's.
pub(super) fn copy_for_request(route: &Route, backend: &Route, endpoints: Arc<[String]>) -> Route {
    Route {
        name: backend.name.clone(),
        endpoints,
        waiting_room: backend.waiting_room.clone(),
        protocol: backend.protocol,
        host: route.host.clone(),
        read_timeout: route.read_timeout,
        body_bytes_max: route.body_bytes_max,
        streams_requests: route.streams_requests,
        affinity: backend.affinity.clone(),
        users: route.users.clone(),
        external_auth: route.external_auth.clone(),
        ..Route::default()
    }
}

/// The host that the client asks for, with its port.
fn requested_host(request: &Request<BoxedBody>) -> Option<String> {
    if let Some(authority) = request.uri().authority() {
        return Some(authority.as_str().to_owned());
    }
    let host = request.headers().get(header::HOST)?.to_str().ok()?;
    Some(host.to_owned())
}

/// Whether `host` is a valid name or address with an optional port. Without this check, `a@admin.example.com` or
/// `admin.example.com:x` would bypass the rules for `admin.example.com`, although a backend may read both as that host.
fn is_valid_host(host: &str) -> bool {
    let name = without_port(host);
    let address = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    match address {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => has_only_host_characters(name),
    }
}

/// The index of the endpoint to try after `failed_attempts` failures. `offset` selects the first endpoint to try.
/// Further attempts are spread over all `count` endpoints, because adjacent endpoints are often on the same machine,
/// which may be down.
fn endpoint_index(offset: usize, failed_attempts: usize, count: usize) -> usize {
    let distance = failed_attempts.max(failed_attempts * count / ENDPOINTS_TRIED_MAX);
    (offset % count + distance) % count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_attempt_always_reaches_the_second_half_of_the_endpoints() {
        for count in 2..40 {
            for offset in (0..count).chain([usize::MAX]) {
                let attempts = 0..ENDPOINTS_TRIED_MAX;
                let mut tried_indexes =
                    attempts.map(|failed_attempts| endpoint_index(offset, failed_attempts, count));
                assert!(
                    tried_indexes.any(|index| index >= count / 2),
                    "{offset} of {count}"
                );
            }
        }
    }
}
