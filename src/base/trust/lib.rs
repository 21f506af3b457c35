//! The certificates and token keys of a cluster. All of them are derived from the cluster's secret.
//!
//! Equal secrets give equal certificate authorities, byte for byte, so the authorities need not be stored. A cluster
//! that lost all machines at once gets the same authorities again, and earlier kubeconfigs still work.
//!
//! This crate does no I/O: callers pass in the time and fresh random bytes. TLS itself is in `wire/transport/tls`.

mod authority;
mod client;
mod issuer;
mod jwt;
mod pod_key;
mod request;
mod seal;
pub mod sealed_object;
mod secret;
mod subject;
mod worker;

use std::collections::BTreeSet;

pub use authority::{Authorities, CertificateUsage, ChainAndKey, LeafSpec, Realm};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use client::{ClientCertificate, issuer_fingerprint, issuer_realm};
pub use issuer::{IssuerKeys, VerifyError};
pub use jwt::{PublicKey, TokenKeys, signer_fingerprint};
pub use pod_key::PodKey;
pub use request::{CertificateRequest, RequestError};
pub use seal::Seals;
pub use secret::{BYTE_ORDER_MARK, ClusterSecret, SecretError};
pub use worker::{
    INGRESS_LABEL, JoinRequest, JoinToken, JoinTokenIssuer, TokenError, TokenScope,
    WorkerCertificate, WorkerKey,
};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::pem::{LineEnding, encode_string};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// A host name that is in the certificate of every API server, regardless of the node's addresses. Kubeconfigs expect
/// this name (`tls-server-name`).
pub const SERVER_NAME: &str = "kagero";

/// The RBAC group of the administrators, who may do everything.
pub const ADMINS: &str = "kagero:admins";

/// The start of the SHA-256, as a short name for a content. Stored objects have such names, so it must not change.
#[doc(hidden)]
pub fn short_digest(bytes: &[u8]) -> u64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let start = digest.as_ref().iter().take(8);
    start.fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// Converts a certificate from DER to PEM.
pub fn certificate_pem(der: &[u8]) -> String {
    pem("CERTIFICATE", der)
}

/// The first certificate in a text. Its lines may have any length, indent and ending.
#[doc(hidden)]
pub fn first_certificate(text: &[u8]) -> Option<Certificate> {
    let text = String::from_utf8_lossy(text);
    let (_, rest) = text.split_once("-----BEGIN CERTIFICATE-----")?;
    let (body, _) = rest.split_once("-----END CERTIFICATE-----")?;
    let body: String = body.split_whitespace().collect();
    Certificate::from_der(&STANDARD.decode(body).ok()?).ok()
}

/// The host names and wildcards that a certificate is for, in lower case.
#[doc(hidden)]
pub fn dns_names(certificate: &Certificate) -> BTreeSet<String> {
    let Ok(Some((_, SubjectAltName(names)))) = certificate.tbs_certificate().get_extension() else {
        return BTreeSet::new();
    };
    let names = names.into_iter().filter_map(|name| match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_ascii_lowercase()),
        _ => None,
    });
    names.collect()
}

/// Converts a private key (PKCS #8) from DER to PEM.
pub fn key_pem(der: &[u8]) -> String {
    pem("PRIVATE KEY", der)
}

fn pem(label: &str, der: &[u8]) -> String {
    encode_string(label, LineEnding::LF, der).expect("encoding PEM into a String cannot fail")
}
