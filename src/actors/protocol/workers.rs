//! The requests from nodes without a replica to members: for certificates, pod tokens, and updates of the state.

use bytes::Bytes;
use kagero_trust::JoinRequest;
use serde::{Deserialize, Serialize};

/// A worker's request for a new or renewed certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// Its join token.
    pub token: String,
    /// The identity that the worker requests.
    pub wish: JoinRequest,
    /// Its public key (SEC 1). The certificate can only be used with the matching private key.
    pub public_key: Bytes,
}

/// A worker's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The certificate in DER, and the certificates that link it to an older authority.
    pub chain: Vec<Bytes>,
    /// The certificates of the members' authorities, in DER.
    pub authorities: Vec<Bytes>,
    /// The worker should renew the certificate after this many seconds.
    pub renew_after_seconds: u64,
}

/// Identifies a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodName {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

/// A node asks for the certificate of one of its pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodCertificateWish {
    /// The pod.
    pub pod: PodName,
    /// The id of one of its `podCertificate` sources.
    pub source: u64,
    /// A PKCS #10 request in DER with the public key.
    pub stub: Bytes,
}

/// A part of a message with changes of Nodes, Services and other objects that a node without a replica needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewsPart {
    /// This is the first part of a message with the whole state. Objects that are in none of its parts were deleted.
    pub begins: bool,
    /// Keys of the store with their values; `None` if they are gone.
    pub changes: Vec<(String, Option<Bytes>)>,
    /// This is the last part of the message.
    pub ends: bool,
}
