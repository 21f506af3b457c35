//! The TLS settings of a pull.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use kagero_http_client::TrustedOrSigned;
use kagero_http_client::tls_provider;
use rustls::{ClientConfig, RootCertStore};

/// Settings that trust the machine's certificate authorities. Fails if the machine has none.
pub(super) fn client_config() -> io::Result<ClientConfig> {
    static VERIFIER: SharedVerifier = SharedVerifier::new();
    // rustls calls each verifier from another crate dangerous.
    let mut config = ClientConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(VERIFIER.get_or_load()?)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// Settings with which every handshake fails.
pub(super) fn trusting_nobody() -> io::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let builder = builder.with_root_certificates(RootCertStore::empty());
    Ok(builder.with_no_client_auth())
}

/// Pulls that overlap share a verifier, because reading the certificate authorities takes longer than a small pull.
/// It is freed after the last of them, so the next pull also trusts a newly installed authority.
struct SharedVerifier(Mutex<Weak<TrustedOrSigned>>);

impl SharedVerifier {
    const fn new() -> Self {
        Self(Mutex::new(Weak::new()))
    }

    fn get_or_load(&self) -> io::Result<Arc<TrustedOrSigned>> {
        let mut shared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(verifier) = shared.upgrade() {
            return Ok(verifier);
        }
        let mut loaded = rustls_native_certs::load_native_certs();
        for error in loaded.errors {
            tracing::warn!(%error, "cannot read some of the machine's certificate authorities");
        }
        // One malformed certificate must not take the others with it.
        loaded
            .certs
            .retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
        let verifier = Arc::new(TrustedOrSigned::new(loaded.certs)?);
        *shared = Arc::downgrade(&verifier);
        Ok(verifier)
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{CertificateError, ClientConnection, ServerConfig, ServerConnection};

    use super::*;

    #[test]
    fn a_registry_with_a_self_signed_certificate_is_refused() {
        let identity = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let server_config = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key);
        let mut server = ServerConnection::new(Arc::new(server_config.unwrap())).unwrap();
        let name = "a.example".try_into().unwrap();
        let mut client = ClientConnection::new(Arc::new(client_config().unwrap()), name).unwrap();
        let (mut hello, mut answer) = (Vec::new(), Vec::new());
        client.write_tls(&mut hello).unwrap();
        server.read_tls(&mut hello.as_slice()).unwrap();
        server.process_new_packets().unwrap();
        server.write_tls(&mut answer).unwrap();
        client.read_tls(&mut answer.as_slice()).unwrap();
        let error = client.process_new_packets().unwrap_err();
        assert_eq!(error, CertificateError::UnknownIssuer.into());
    }

    #[test]
    fn pulls_share_a_verifier_only_while_they_overlap() {
        let shared = SharedVerifier::new();
        let (first, second) = (shared.get_or_load().unwrap(), shared.get_or_load().unwrap());
        assert!(Arc::ptr_eq(&first, &second));
        let old = Arc::downgrade(&first);
        drop((first, second));
        let _next = shared.get_or_load().unwrap();
        assert!(old.upgrade().is_none());
    }
}
