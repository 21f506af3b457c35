//! A reverse proxy that passes HTTP and HTTPS requests from outside of the cluster directly to endpoints of Services.
//!
//! | from the bottom | what |
//! |---|---|
//! | `path`, `table` | which backend a host and path belong to; pure |
//! | `certificates` | which certificate a client is shown |
//! | `passwords`, `external_auth` | who may pass: clients with a password, or those that another server lets pass |
//! | `bodies`, `stalls` | limits for clients and backends that are slow or send too much |
//! | `upstream`, `forward` | one request |
//! | `server` | listeners and connections |
//!
//! It knows nothing of Kubernetes: `actors/ingress` makes its [`State`] from Ingresses, and a reader of HTTPRoutes could
//! make the same one. Deliberately absent: caches, compression, changes of answers, HTTP/3.

mod bodies;
mod certificates;
mod forward;
mod passwords;
mod path;
mod server;
mod spawner;
mod stalls;
mod table;
mod upstream;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use certificates::{CertificateError, Certificates, parse, self_signed};
pub use passwords::Users;
pub use server::{Listeners, Observer, Proxy, Settings, bind};
pub use spawner::{Guard, Guarded};
pub use table::{AddressRanges, ExternalAuth, PathMatch, Protocol, Route, Rule, Table};
pub use upstream::{Proof, is_outside, trust_anybody};

/// All rules and certificates by which the proxy answers. They are replaced together.
#[derive(Debug)]
pub struct State {
    /// Where requests go.
    pub table: Table,
    /// The certificates for HTTPS.
    pub certificates: Certificates,
    /// Answers to an ACME server that checks who has a host's name (RFC 8555, HTTP-01), by token.
    pub challenges: BTreeMap<String, String>,
}
