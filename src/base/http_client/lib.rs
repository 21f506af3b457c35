//! Makes all outbound HTTP clients, so that they share one rule for proxies. Clippy forbids other ways to make one.
//!
//! This crate is internal: only what other crates re-export is promised.

mod abrupt_end;
#[cfg(feature = "buckets")]
mod bucket;
mod causes;
mod clients;
mod header;
mod host;
mod provider;
mod proxy;
mod public_key;
mod retry_after;
mod self_signed;
#[cfg(test)]
mod tests;
mod unverified_tls;

pub use abrupt_end::{AbruptEndAllowed, WholeRecords};
#[cfg(feature = "buckets")]
pub use bucket::BucketConnector;
pub use causes::{is_untrusted_certificate, with_tls_limit};
pub use clients::{Client, client_builder, http1_handshake, http2_builder};
pub use header::header_value;
pub use host::has_only_host_characters;
pub use provider::tls_provider;
pub use proxy::ProxyRule;
pub use public_key::certified_key;
pub use retry_after::retry_after;
pub use self_signed::TrustedOrSigned;
pub use unverified_tls::{ClientIdentity, connect_tls_unverified, unverified_tls_config};
