//! A reverse proxy that passes HTTP and HTTPS requests from outside of the cluster directly to endpoints of Services.
//!
//! | modules (each uses only those above it) | purpose |
//! |---|---|
//! | `cookies`, `affinity`, `canary`, `cors` | optional features of a route; no I/O |
//! | `site`, `visit` | counts the responses of each site; no I/O |
//! | `holding` | holds requests while the next pod of their backend is on its way |
//! | `path`, `table` | finds the backend for a host and path; no I/O |
//! | `states`, `certificates` | selects the rules and the TLS certificate for a client |
//! | `passwords` | HTTP basic authentication |
//! | `bodies`, `budget`, `write_timeout`, `limiter`, `closing` | limits for clients and backends that are slow or send too much |
//! | `spool` | keeps slow uploads on the disk |
//! | `error_page` | what a visitor sees of a site that fails |
//! | `access_log` | writes a line for each request |
//! | `spawner` | starts tasks so that a panic ends only one connection |
//! | `send_error`, `connector` | connects to backends |
//! | `http2`, `http1` | the protocols, for clients and for backends |
//! | `upstream`, `forward` | forwards one request, after external authentication if the route requires it |
//! | `server` | listens on the ports, and serves the connections |
//!
//! This crate does not depend on Kubernetes. `node/local_pods/ingress` builds the proxy's [`State`] from Ingress objects. The
//! same `State` could also describe HTTPRoutes. Caching, compression, rewriting of responses and HTTP/3 are not
//! supported.

mod access_log;
mod affinity;
mod bodies;
mod budget;
mod canary;
mod certificates;
mod closing;
mod connector;
mod cookies;
mod cors;
mod error_page;
mod forward;
mod holding;
mod http1;
mod http2;
mod limiter;
mod passwords;
mod path;
mod send_error;
mod server;
mod site;
mod spawner;
mod spool;
mod states;
mod table;
mod upstream;
mod visit;
mod write_timeout;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use access_log::{AccessLog, AccessLogError, AccessLogFormat};
pub use affinity::Affinity;
pub use canary::CanaryRule;
pub use certificates::{CertificateError, Certificates, parse_certificate, self_signed};
pub use connector::is_remote_address;
pub use cors::Cors;
pub use forward::{ACME_CHALLENGE_PREFIX, is_redirect_target};
pub use holding::{Pods, Prospect, WaitingRoom};
#[doc(hidden)]
pub use http1::comparison::compare_with_hyper;
pub use http2::{Http2Body, Http2Responder, Http2Server, MemoryCheck, PREFACE, read_preface};
pub use kagero_http_client::{
    ClientIdentity, connect_tls_unverified, has_only_host_characters, header_value,
    unverified_tls_config,
};
pub use kagero_suspicion::Suspects;
pub use passwords::Users;
pub use server::{Listeners, Observer, Proxy, Settings, bind, bind_absent};
pub use site::{Responder, SITE_WINDOW_SECONDS, Site, SiteReport};
pub use spawner::{CatchPanics, ConnectionTask};
pub use spool::Spool;
pub use table::{
    AddressRanges, AuthOptions, Canary, ExternalAuth, LookAhead, PathMatch, Protocol, Redirect,
    Route, Rule, Table,
};

/// The proxy's routing rules and certificates. An update always replaces the whole `State`.
#[derive(Debug)]
pub struct State {
    /// The routing table, which maps hosts and paths to backends.
    pub table: Table,
    /// The certificates for HTTPS.
    pub certificates: Certificates,
    /// The responses to ACME HTTP-01 challenges (RFC 8555), by token.
    pub challenges: BTreeMap<String, String>,
}
