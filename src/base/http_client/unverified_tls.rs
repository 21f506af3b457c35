//! TLS to servers whose certificates cannot be verified, such as pods.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::abrupt_end::WholeRecords;
use crate::causes::with_tls_limit;
use crate::public_key::{PublicKey, certified_key};

/// A client certificate with its chain, and its private key.
pub type ClientIdentity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Starts TLS on a connection to a pod and accepts any certificate. Presents `client_identity`, if there is one.
pub async fn connect_tls_unverified<S>(
    stream: S,
    client_identity: Option<ClientIdentity>,
) -> io::Result<TlsStream<WholeRecords<S>>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let tls = unverified_tls_config(client_identity).map_err(io::Error::other)?;
    let name = ServerName::try_from("pod.invalid").map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(tls))
        .connect(name, WholeRecords::new(stream))
        .await
        .map_err(with_tls_limit)
}

/// The TLS settings of a client that accepts any certificate. It presents `client_identity`, if there is one.
pub fn unverified_tls_config(
    client_identity: Option<ClientIdentity>,
) -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(crate::tls_provider());
    let tls = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)));
    match client_identity {
        Some((chain, key)) => {
            let identity = SingleCertAndKey::from(certified_key(chain, key)?);
            Ok(tls.with_client_cert_resolver(Arc::new(identity)))
        }
        None => Ok(tls.with_no_client_auth()),
    }
}

/// Accepts every certificate. Programs in pods usually have self-signed certificates.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        let key = PublicKey::of(certificate)?;
        // In TLS 1.2, a scheme leaves the curve open.
        let schemes = algorithms.mapping.iter();
        let is_valid = schemes
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms)
            .filter(|algorithm| *algorithm.public_key_alg_id() == *key.algorithm)
            .any(|algorithm| {
                algorithm
                    .verify_signature(key.bits, message, signed.signature())
                    .is_ok()
            });
        let valid = is_valid.then(HandshakeSignatureValid::assertion);
        valid.ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        let key = PublicKey::of(certificate)?.info.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
