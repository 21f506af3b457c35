//! [`tls_provider`]: the cryptography of all TLS connections.

use rustls::crypto::CryptoProvider;

/// rustls' algorithms from ring.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc makes the program larger and the build longer"
)]
pub fn tls_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
