//! The certificates and token keys of a cluster. All of them are derived from the cluster's secret.
//!
//! Equal secrets give equal certificate authorities, byte for byte, so the authorities need not be stored. A cluster
//! that lost all machines at once gets the same authorities again, and earlier kubeconfigs still work.
//!
//! This crate does no I/O: callers pass in the time and fresh random bytes. TLS itself is in `env/tls`.

mod authority;
mod client;
mod issuer;
mod jwt;
mod pod_key;
mod request;
mod seal;
mod secret;
mod subject;
pub mod vault;
mod worker;

pub use authority::{Authorities, Leaf, Pair, Realm, Uses};
pub use client::{ClientCertificate, issuer_fingerprint, issuer_realm};
pub use issuer::{IssuerKeys, VerifyError};
pub use jwt::{PublicKey, TokenKeys, signer_fingerprint};
pub use pod_key::PodKey;
pub use request::{CertificateRequest, RequestError};
pub use seal::Seals;
pub use secret::{ClusterSecret, SecretError};
pub use worker::{
    Allowed, JoinRequest, JoinToken, JoinTokens, TokenError, WorkerCertificate, WorkerKey,
};

use x509_cert::der::pem::{LineEnding, encode_string};

/// The name that every API certificate has, whatever the node's addresses are. Kubeconfigs expect it (`tls-server-name`).
pub const SERVER_NAME: &str = "kagero";

/// The group whose members may do everything.
pub const ADMINS: &str = "kagero:admins";

/// A certificate in PEM.
pub fn certificate_pem(der: &[u8]) -> String {
    pem("CERTIFICATE", der)
}

/// A private key (PKCS #8) in PEM.
pub fn key_pem(der: &[u8]) -> String {
    pem("PRIVATE KEY", der)
}

fn pem(label: &str, der: &[u8]) -> String {
    encode_string(label, LineEnding::LF, der).expect("encoding PEM into a String cannot fail")
}
