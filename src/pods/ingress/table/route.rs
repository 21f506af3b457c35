//! [`Route`]: what happens to the requests that match a rule.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::HeaderName;
use hyper::{Method, StatusCode};

use crate::affinity::Affinity;
use crate::canary::CanaryRule;
use crate::cors::Cors;
use crate::holding::WaitingRoom;
use crate::passwords::Users;
use crate::site::Site;

/// A backend, and the conditions for requests to it.
#[derive(Clone, Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub struct Route {
    /// The backend's name in the logs, e.g. `Service default/web`.
    pub name: String,
    /// Whose rule this is; see [`Table::reserve_host`](super::Table::reserve_host).
    pub namespace: String,
    /// Where the responses are counted.
    pub site: Option<Arc<Site>>,
    /// The ready endpoints: `address:port`, or `name:port` for servers outside of the cluster. Routes share this list,
    /// because thousands of paths may lead to one Service.
    pub endpoints: Arc<[String]>,
    /// Where requests wait while no endpoint takes them. Without it, they fail at once.
    pub waiting_room: Option<Arc<WaitingRoom>>,
    /// Paths that the proxy answers by itself if the pods may sleep, so that health checks are no visits.
    pub health_paths: Option<Arc<[String]>>,
    /// The `Host` header to send to the backend. If `None`, the client's `Host` header is sent.
    pub host: Option<String>,
    /// The protocol of the backend.
    pub protocol: Protocol,
    /// How long the backend may be silent before the request fails.
    pub read_timeout: Duration,
    /// The maximum size of a request body, in bytes. `None` means no limit.
    pub body_bytes_max: Option<u64>,
    /// Whether a request's body is passed on as it comes. Otherwise it is awaited, as far as memory allows.
    pub streams_requests: bool,
    /// Whether plain HTTP requests are redirected to HTTPS.
    pub needs_tls: bool,
    /// The same, except for requests with `X-Forwarded-Proto: https`, whoever sends them. So a proxy in front causes no
    /// endless redirects even if it is not trusted.
    pub prefers_tls: bool,
    /// If set, only clients with these addresses may use the route.
    pub allowed_from: Option<AddressRanges>,
    /// Clients with these addresses may not use the route.
    pub denied_from: Option<AddressRanges>,
    /// If set, clients need one of these names and passwords.
    pub users: Option<Arc<Users>>,
    /// If set, this authentication server decides whether a request may pass.
    pub external_auth: Option<Arc<ExternalAuth>>,
    /// If set, all requests are refused. Only the logs get this reason.
    pub closed_reason: Option<String>,
    /// If set, all requests are redirected, and no endpoints are needed.
    pub redirect: Option<Arc<Redirect>>,
    /// If set, the proxy answers browsers' preflight requests, and adds CORS headers to all responses.
    pub cors: Option<Arc<Cors>>,
    /// If set, a cookie keeps each browser with one endpoint.
    pub affinity: Option<Arc<Affinity>>,
    /// A second backend for some of the requests that meet this route's conditions.
    pub canary: Option<Arc<Canary>>,
    /// The `X-Forwarded-Prefix` for the backend. It may have variables.
    pub forwarded_prefix: Option<Arc<str>>,
    /// Replaces the rule's pattern, which has a negative look-ahead.
    pub look_ahead: Option<Arc<LookAhead>>,
    /// Whether the rule takes precedence over its host's rules with longer paths.
    pub is_tried_first: bool,
}

/// A response that sends the client elsewhere.
#[derive(Debug, PartialEq, Eq)]
pub struct Redirect {
    /// From 300 to 308.
    pub code: StatusCode,
    /// A URL, which may have variables such as `$request_uri` and `$1`.
    pub location: String,
}

/// A second backend of a route.
#[derive(Debug)]
pub struct Canary {
    /// Which requests it gets.
    pub rule: Arc<CanaryRule>,
    /// Only the name, the endpoints, the waiting room, the protocol and the affinity are used.
    pub backend: Route,
}

/// A pattern with a negative look-ahead, as two patterns without one.
#[derive(Debug)]
pub struct LookAhead {
    /// A path must match this pattern,
    pub pattern: String,
    /// and must not match this one.
    pub excluded: String,
}

/// An authentication server that decides whether a request may use a route.
#[derive(Clone, Debug)]
pub struct ExternalAuth {
    /// The server's host. If an Ingress has a rule for this host, the authentication request goes to that rule's backend.
    pub(crate) host: String,
    /// Whether `host` names a Service of the cluster. Ingress rules for such a host are ignored. Otherwise any user who
    /// may write an Ingress could replace the authentication server, and gain access to every route that uses it.
    pub(crate) is_service: bool,
    /// The path and query of the authentication request.
    pub(crate) path: String,
    /// The route to use if no Ingress has a rule for the host. `None` if `host` contains a variable like `$host`, whose
    /// value the client chooses. A client must never be able to select a server outside the cluster.
    pub(crate) server: Option<Arc<Route>>,
    /// The page to which browsers without permission are redirected.
    pub(crate) sign_in: Option<String>,
    /// Headers of the server's response that are passed on to the backend.
    pub(crate) response_headers: Vec<HeaderName>,
    pub(crate) options: AuthOptions,
    /// Whose rules may stand for `host`. `None` means all.
    pub(crate) namespaces: Option<Arc<BTreeSet<String>>>,
}

/// The less common settings of an [`ExternalAuth`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthOptions {
    /// The method of the authentication request.
    pub method: Method,
    /// Further headers of that request. A value may have variables. An empty value removes the header.
    pub headers: Vec<(HeaderName, String)>,
    /// The query parameter that tells the sign-in page where to send the user afterwards, if it is not `rd`.
    pub return_parameter: Option<String>,
}

/// The protocol of a backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http,
    /// HTTP/1.1 over TLS. As in ingress-nginx, any certificate is accepted.
    Https,
    /// HTTP/2 without TLS.
    Grpc,
    /// HTTP/2 over TLS. Any certificate is accepted.
    Grpcs,
}

/// Ranges of addresses, each as an address and a prefix length. Clones share the list, because thousands of paths may
/// have the same long list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRanges(pub(super) Arc<[(IpAddr, u32)]>);

impl AddressRanges {
    /// Parses a list like `10.0.0.0/8, 192.168.1.7`. Returns `None` if an item is neither a range nor an address.
    pub fn parse(text: &str) -> Option<Self> {
        let parse_range = |text: &str| {
            let (address, prefix_length) = match text.trim().split_once('/') {
                Some((address, prefix_length)) => (address, Some(prefix_length.parse().ok()?)),
                None => (text.trim(), None),
            };
            let address: IpAddr = address.parse().ok()?;
            let prefix_length_max = if address.is_ipv4() { 32 } else { 128 };
            let prefix_length = prefix_length.unwrap_or(prefix_length_max);
            (prefix_length <= prefix_length_max).then_some((address, prefix_length))
        };
        text.split(',')
            .map(parse_range)
            .collect::<Option<_>>()
            .map(Self)
    }

    /// Whether an address is in one of the ranges.
    pub fn contains(&self, client: IpAddr) -> bool {
        let contains_client =
            |(range, prefix_length): &(IpAddr, u32)| match (*range, client.to_canonical()) {
                (IpAddr::V4(range), IpAddr::V4(client)) => {
                    let differing_bits = range.to_bits() ^ client.to_bits();
                    differing_bits.leading_zeros() >= *prefix_length
                }
                (IpAddr::V6(range), IpAddr::V6(client)) => {
                    let differing_bits = range.to_bits() ^ client.to_bits();
                    differing_bits.leading_zeros() >= *prefix_length
                }
                _ => false,
            };
        self.0.iter().any(contains_client)
    }
}

impl FromIterator<Self> for AddressRanges {
    fn from_iter<T: IntoIterator<Item = Self>>(lists: T) -> Self {
        Self(lists.into_iter().flat_map(|list| list.0.to_vec()).collect())
    }
}
