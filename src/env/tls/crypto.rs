//! The cryptographic algorithms that all TLS connections use.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// The ring provider, limited to the two fast key exchanges. Newer versions of rustls prefer secp384r1, which takes 2
/// ms on each side.
pub(in crate::env) fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![ring::kx_group::X25519, ring::kx_group::SECP256R1],
        ..ring::default_provider()
    })
}
