//! [`Certificates`]: selects the TLS certificate by the host name that the client requests (SNI).

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use kagero_http_client::certified_key;
use kagero_http_client::tls_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use crate::states::States;

/// The maximum size of a chain of certificates in DER, in bytes. Each TLS handshake holds a copy. Real chains have a
/// few kilobytes, and Go's clients refuse more than 256 KiB.
const CHAIN_BYTES_MAX: usize = 64 << 10;
/// What TLS adds to each certificate of a chain, in bytes (RFC 8446, 4.4.2).
const CERTIFICATE_HEADER_BYTES: usize = 5;

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The text is not a chain of certificates in PEM.
    #[error("the certificate is not in PEM: {0}")]
    Chain(rustls::pki_types::pem::Error),
    /// The text contains no certificate.
    #[error("the PEM text contains no certificate")]
    Empty,
    /// The certificates are too large together.
    #[error("the chain of certificates has more than {CHAIN_BYTES_MAX} bytes")]
    TooLong,
    /// The key is not in PEM.
    #[error("the private key is not in PEM: {0}")]
    Key(rustls::pki_types::pem::Error),
    /// The key is not one that the TLS library signs with.
    #[error(
        "the private key is damaged, or of an unsupported kind. Kagero serves RSA with 2048, 3072 or 4096 bits, ECDSA \
         with P-256 or P-384, and Ed25519. Issue the certificate with such a key (for cert-manager: `privateKey`)"
    )]
    UnsupportedKey,
    /// The key belongs to another certificate.
    #[error("the private key does not fit the certificate: {0}")]
    KeyMismatch(rustls::Error),
    /// A self-signed certificate could not be generated.
    #[error("cannot make a certificate: {0}")]
    Generate(#[from] rcgen::Error),
}

/// Reads a chain of certificates and its private key, both in PEM.
pub fn parse_certificate(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, CertificateError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.map_err(CertificateError::Chain)?;
    if chain.is_empty() {
        return Err(CertificateError::Empty);
    }
    let sizes = chain.iter().map(|der| der.len() + CERTIFICATE_HEADER_BYTES);
    if sizes.sum::<usize>() > CHAIN_BYTES_MAX {
        return Err(CertificateError::TooLong);
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(CertificateError::Key)?;
    certified_key(chain, key)
        .map(Arc::new)
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) | rustls::Error::InvalidCertificate(_) => {
                CertificateError::KeyMismatch(error)
            }
            _ => CertificateError::UnsupportedKey,
        })
}

/// Generates a self-signed certificate, which no client trusts. It is used for hosts without their own certificate.
pub fn self_signed() -> Result<Arc<CertifiedKey>, CertificateError> {
    let names = vec!["ingress.kagero.invalid".to_owned()];
    let generated = rcgen::generate_simple_self_signed(names)?;
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let chain = vec![generated.cert.der().clone()];
    let certified_key = CertifiedKey::from_der(chain, key.into(), &tls_provider());
    certified_key
        .map(Arc::new)
        .map_err(CertificateError::KeyMismatch)
}

/// The certificates of all hosts.
#[derive(Clone)]
pub struct Certificates {
    hosts: BTreeMap<String, Arc<CertifiedKey>>,
    default: Arc<CertifiedKey>,
}

impl Certificates {
    /// `hosts` maps host names in lower case (`a.example.com`, `*.example.com`) to their certificates. All other hosts
    /// get `default`.
    pub fn new(hosts: BTreeMap<String, Arc<CertifiedKey>>, default: Arc<CertifiedKey>) -> Self {
        Self { hosts, default }
    }

    /// The certificate for a host name. `name` is `None` if the client sent no SNI.
    pub(crate) fn find(&self, name: Option<&str>) -> &Arc<CertifiedKey> {
        let own = name.and_then(|name| self.own(name));
        own.unwrap_or(&self.default)
    }

    /// Whether a host gets another certificate than the default.
    pub fn has(&self, name: &str) -> bool {
        self.own(name).is_some()
    }

    fn own(&self, name: &str) -> Option<&Arc<CertifiedKey>> {
        let wildcard = || {
            let (_, parent_domain) = name.split_once('.')?;
            self.hosts.get(&format!("*.{parent_domain}"))
        };
        self.hosts.get(name).or_else(wildcard)
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.hosts.keys()).finish()
    }
}

/// Selects the certificate for a TLS handshake from the proxy's current [`States`].
#[derive(Debug)]
pub(crate) struct CertificateResolver {
    pub(crate) states: watch::Receiver<States>,
    /// The address that the client connected to.
    pub(crate) local: IpAddr,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().map(str::to_ascii_lowercase);
        let states = self.states.borrow();
        let state = states.at(self.local);
        Some(state.certificates.find(name.as_deref()).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_gets_the_exact_wildcard_or_default_certificate() {
        let [exact, wildcard, default] = [(); 3].map(|()| self_signed().unwrap());
        let hosts = BTreeMap::from([
            ("a.example.com".to_owned(), exact.clone()),
            ("*.example.com".to_owned(), wildcard.clone()),
        ]);
        let certificates = Certificates::new(hosts, default.clone());
        for (name, expected) in [
            (Some("a.example.com"), &exact),
            (Some("b.example.com"), &wildcard),
            (Some("c.b.example.com"), &default),
            (Some("example.com"), &default),
            (None, &default),
        ] {
            assert!(Arc::ptr_eq(certificates.find(name), expected), "{name:?}");
        }
    }

    #[test]
    fn a_key_of_another_certificate_is_refused() {
        let generate_chain_and_key = || {
            let generated = rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
            (
                pem("CERTIFICATE", generated.cert.der()),
                pem("PRIVATE KEY", &generated.signing_key.serialize_der()),
            )
        };
        let ((chain, key), (_, other_key)) = (generate_chain_and_key(), generate_chain_and_key());
        assert!(parse_certificate(&chain, &key).is_ok());
        assert!(matches!(
            parse_certificate(&chain, &other_key),
            Err(CertificateError::KeyMismatch(_))
        ));
        assert!(matches!(
            parse_certificate(b"", &key),
            Err(CertificateError::Empty)
        ));
        assert!(matches!(
            parse_certificate(&chain, b"x"),
            Err(CertificateError::Key(_))
        ));
    }

    #[test]
    fn a_key_of_an_unsupported_kind_is_not_called_a_mismatch() {
        let both = include_bytes!("../../base/http_client/testdata/p521.pem");
        let error = parse_certificate(both, both).unwrap_err();
        assert!(matches!(error, CertificateError::UnsupportedKey), "{error}");
    }

    #[test]
    fn a_chain_above_the_size_limit_is_refused() {
        let chain = pem("CERTIFICATE", &vec![0; CHAIN_BYTES_MAX / 2]).repeat(2);
        let error = parse_certificate(&chain, b"").unwrap_err();
        assert!(matches!(error, CertificateError::TooLong), "{error}");
    }

    /// Encodes `der` as PEM. This is written by hand, because rcgen's PEM support needs an additional dependency.
    fn pem(kind: &str, der: &[u8]) -> Vec<u8> {
        const BASE64_DIGITS: &[u8; 64] =
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        let mut text = format!("-----BEGIN {kind}-----\n");
        for chunk in der.chunks(3) {
            let bits = chunk
                .iter()
                .fold(0_u32, |bits, byte| bits << 8 | u32::from(*byte));
            let bits = bits << (8 * (3 - chunk.len()));
            for digit in 0..4 {
                let index = (bits >> (18 - 6 * digit)) & 63;
                text.push(if digit > chunk.len() {
                    '='
                } else {
                    char::from(BASE64_DIGITS[index as usize])
                });
            }
        }
        format!("{text}\n-----END {kind}-----\n").into_bytes()
    }
}
