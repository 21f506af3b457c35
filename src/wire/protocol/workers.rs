//! The messages with which a worker asks a member for certificates, pod tokens, and updates of the cluster's state. A
//! worker is a node without a replica of the state.

use bytes::Bytes;
use kagero_trust::JoinRequest;
use serde::{Deserialize, Serialize};

/// A worker's request for a new or renewed certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The worker's join token.
    pub token: String,
    /// The identity that the worker requests.
    #[serde(rename = "wish")]
    pub join_request: JoinRequest,
    /// The worker's public key, in SEC 1 encoding. The certificate can only be used with the matching private key.
    pub public_key: Bytes,
}

/// A worker's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The worker's certificate in DER. If the certificate authority was replaced, further certificates follow. They
    /// link the current authority to an older one.
    pub chain: Vec<Bytes>,
    /// The certificates of the authorities that sign the members' certificates, in DER.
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
pub struct PodCertificateCall {
    /// The pod.
    pub pod: PodName,
    /// The id of one of the pod's `podCertificate` volume sources.
    pub source: u64,
    /// A PKCS #10 request in DER that carries the public key (`stubPKCS10Request` in Kubernetes).
    pub stub: Bytes,
}

/// The objects that a node without a replica needs for one job, besides its pods' network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// Creating, moving and removing the node's volumes.
    Volumes,
    /// Serving Ingresses.
    Ingresses,
}

/// A node's request for the objects of a topic, and for their changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRequest {
    /// The topic.
    pub topic: Topic,
    /// The node's name. A worker's name is taken from its certificate instead.
    pub node: String,
    /// The id of the node's cluster. Another cluster may have the same secret.
    pub cluster: u64,
}

/// One part of an update for a node without a replica. An update contains changes of Nodes, Services and the other
/// objects that the node needs. A large update is split into several parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateUpdatePart<V = Bytes> {
    /// True for the first part of an update that contains the whole state. Any object that is missing from that update
    /// was deleted.
    #[serde(rename = "begins")]
    pub begins_full_state: bool,
    /// Keys of the store with their values. The value is `None` if the key was deleted.
    pub changes: Vec<(String, Option<V>)>,
    /// True for the last part of an update.
    #[serde(rename = "ends")]
    pub is_last: bool,
}
