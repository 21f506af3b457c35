//! Accepts a server whose certificate is itself one of the trusted ones, as Go does. `openssl req -x509` marks such a
//! certificate as an authority's, and rustls alone refuses that for a server.

use std::io;
use std::sync::Arc;

use crate::tls_provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// Accepts a certificate that one of `trusted` has signed, or that is one of them.
#[derive(Debug)]
pub struct TrustedOrSigned {
    trusted: Vec<CertificateDer<'static>>,
    signed: Arc<WebPkiServerVerifier>,
}

impl TrustedOrSigned {
    /// Fails if `trusted` is empty, or has a malformed certificate.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> io::Result<Self> {
        let mut roots = RootCertStore::empty();
        for root in &trusted {
            roots.add(root.clone()).map_err(io::Error::other)?;
        }
        let signed =
            WebPkiServerVerifier::builder_with_provider(roots.into(), tls_provider().into());
        let signed = signed.build().map_err(io::Error::other)?;
        Ok(Self { trusted, signed })
    }
}

impl ServerCertVerifier for TrustedOrSigned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.signed.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        ) {
            // rustls finds these faults after it has checked the dates, and before it checks the name.
            Err(Error::InvalidCertificate(
                CertificateError::Other(_) | CertificateError::UnknownIssuer,
            )) if self
                .trusted
                .iter()
                .any(|trusted| trusted[..] == end_entity[..]) =>
            {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject;

    use super::*;

    /// Both are from `openssl req -x509`, for `hook.example`, and valid during 2027.
    const CERTIFICATES: [&[u8]; 2] = [
        include_bytes!("testdata/self-signed.pem"),
        include_bytes!("testdata/other-self-signed.pem"),
    ];

    #[test]
    fn a_trusted_certificate_serves_its_own_name_while_it_is_valid() {
        let [trusted, other] = CERTIFICATES.map(|pem| CertificateDer::from_pem_slice(pem).unwrap());
        let verifier = TrustedOrSigned::new(vec![trusted.clone()]).unwrap();
        let accepts = |certificate, name: &str, year: u64| {
            let in_spring = Duration::from_secs(((year - 1970) * 365 + 100) * 24 * 3_600);
            let (name, now) = (
                name.try_into().unwrap(),
                UnixTime::since_unix_epoch(in_spring),
            );
            verifier
                .verify_server_cert(certificate, &[], &name, &[], now)
                .is_ok()
        };
        assert!(accepts(&trusted, "hook.example", 2027));
        assert!(!accepts(&trusted, "other.example", 2027));
        assert!(!accepts(&trusted, "hook.example", 2026));
        assert!(!accepts(&trusted, "hook.example", 2028));
        assert!(!accepts(&other, "hook.example", 2027));
    }
}
