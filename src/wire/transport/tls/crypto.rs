//! The cryptographic algorithms that all TLS connections use.

use std::sync::Arc;

use rustls::CipherSuite;
use rustls::crypto::{CryptoProvider, ring};

/// The provider of the crate `ring`, limited to its two fast key exchanges. Without this restriction, newer versions of
/// rustls would prefer secp384r1, which takes 2 ms on each side.
pub fn provider() -> Arc<CryptoProvider> {
    // AES-128 comes first, as in Go and in browsers. It is faster than AES-256, and no weaker than the key exchange.
    let mut cipher_suites = ring::DEFAULT_CIPHER_SUITES.to_vec();
    // `false` sorts before `true`, so this moves AES-128 to the front.
    cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(CryptoProvider {
        kx_groups: vec![ring::kx_group::X25519, ring::kx_group::SECP256R1],
        cipher_suites,
        ..kagero_http_client::tls_provider()
    })
}
