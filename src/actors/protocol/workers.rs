//! What nodes without a replica ask members for: certificates, tokens for their pods, and news of other nodes.

use bytes::Bytes;
use kagero_trust::WorkersWish;
use serde::{Deserialize, Serialize};

/// A worker asks for a certificate, or for the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// Its join token.
    pub token: String,
    /// What it wants to be.
    pub wish: WorkersWish,
    /// The public half of its key (SEC 1). Only who has the other half can use the certificate.
    pub public_key: Bytes,
}

/// A worker's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The certificate in DER, and what leads from it to an older authority.
    pub chain: Vec<Bytes>,
    /// The certificates of the members' authorities, in DER.
    pub authorities: Vec<Bytes>,
    /// Ask for the next one after this many seconds.
    pub renew_after_seconds: u64,
}

/// A pod.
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
    /// A PKCS #10 request in DER with the public half of the key.
    pub stub: Bytes,
}

/// A part of a message with changes of Nodes, Services and other objects that a node without a replica needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewsPart {
    /// This is the first part of a message with the whole state. What is in none of its parts no longer exists.
    pub begins: bool,
    /// Keys of the store with their values; `None` if they are gone.
    pub changes: Vec<(String, Option<Bytes>)>,
    /// This is the last part of the message.
    pub ends: bool,
}
