//! What one node's Ingress server knows about the visitors of a site.

use serde::{Deserialize, Serialize};

/// Annotation of a member that serves Ingresses: where it listens, as `ADDRESS:PORT` for HTTP, a comma, and the same for HTTPS.
pub const LISTENERS: &str = "kagero.dev/ingress-listeners";

/// The time that the counts of a [`SiteTraffic`] cover, in seconds.
pub const WINDOW_SECONDS: u64 = 300;

/// The responses for one host of one Ingress. A *failure* is a response with a code from 500 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteTraffic {
    /// The Ingress, as `namespace/name`.
    pub ingress: String,
    /// The host of its rule, in lower case; "" for a rule without one, and for the default backend.
    pub host: String,
    /// The responses within [`WINDOW_SECONDS`].
    pub requests: u64,
    /// The failures among them.
    pub errors: u64,
    /// How long their visitors waited for the first byte, added up.
    pub latency_micros: u64,
    /// The failures since a backend's last good response, however long ago, or since the site's endpoints changed.
    pub failures_in_a_row: u64,
    /// The last of those; `None` exactly if there are none.
    pub last_failure: Option<Failure>,
    /// How long ago a backend gave its last good response.
    pub success_age_ms: Option<u64>,
}

/// A response with a code from 500 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Failure {
    /// Its status code.
    pub code: u16,
    /// Who made it.
    pub origin: Origin,
    /// How long ago it was sent.
    pub age_ms: u64,
}

/// Why a visitor got a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    /// The application has sent it.
    Application,
    /// No connection to the endpoint could be opened.
    Unreachable,
    /// The endpoint has not answered in time.
    Timeout,
    /// The endpoint has closed the connection, or speaks another protocol.
    BrokenAnswer,
    /// The proxy had no endpoint, or has refused the request for another cause.
    #[default]
    #[serde(other)]
    Proxy,
}
