//! What all outbound connections share. This crate is internal: only what other crates re-export is promised.

mod host;
mod public_key;
mod self_signed;
mod unverified_tls;

pub use host::has_only_host_characters;
pub use public_key::certified_key;
pub use self_signed::TrustedOrSigned;
pub use unverified_tls::{ClientIdentity, connect_tls_unverified, unverified_tls_config};
