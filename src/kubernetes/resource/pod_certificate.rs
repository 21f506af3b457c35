//! The projected volume source `podCertificate` (KEP-4317). [`Source`] represents such a source in a pod's spec, and
//! builds its PodCertificateRequest. [`Verdict`] is the signer's response. Private keys are not handled here, because
//! only the pod's node has them.

pub mod carrier;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fnv;
use super::request::names;
use super::schema::json::{non_empty_str, remove};
use super::validate::certificates::pem_blocks;

/// A pod's request for a certificate: `PodCertificateProjection`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Source {
    /// The name of the signer.
    pub signer_name: String,
    /// The type of the private key, e.g. `ECDSAP256`.
    pub key_type: String,
    /// The maximum lifetime of the certificate, in seconds. The default is 24 hours.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_expiration_seconds: Option<i32>,
    /// The path of a file that gets the private key followed by the certificate chain; "" for no such file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub credential_bundle_path: String,
    /// The path of a file that gets only the private key; "" for no such file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key_path: String,
    /// The path of a file that gets only the certificate chain; "" for no such file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate_chain_path: String,
    /// Annotations that are passed to the signer without being checked.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub user_annotations: BTreeMap<String, String>,
}

/// The pieces of data that a node keeps for each [`Source`].
#[derive(Clone, Copy, Debug)]
pub enum Part {
    /// The private key in PEM.
    Key,
    /// The certificates in PEM.
    Chain,
    /// The reason why no certificate was issued.
    Refusal,
}

/// The outcome of a PodCertificateRequest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The signer has not answered yet.
    Pending,
    /// The signer has issued a certificate.
    Issued {
        /// The certificate chain in PEM. The pod's certificate comes first.
        chain: String,
        /// When the node should start to renew the certificate (`beginRefreshAt`), in seconds since 1970.
        refresh_at: i64,
    },
    /// There will be no certificate for this request. The text says why.
    Refused(String),
}

impl Source {
    /// An ID that distinguishes this source from the pod's other sources. Equal sources have the same ID, and share a
    /// private key and a certificate.
    pub fn id(&self) -> u64 {
        fnv::hash(fnv::INITIAL_STATE, self.to_json().as_bytes())
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a source can always be serialised as JSON")
    }

    /// The map key (not a private key) under which the node stores `part` of this source. The node uses one map for
    /// these parts and for the pod's ServiceAccount tokens.
    pub fn key(&self, part: Part) -> String {
        format!("/certificate {:x} {part:?}", self.id())
    }

    /// The source with this id in a stored pod.
    pub fn find(pod: &Value, id: u64) -> Option<Self> {
        let volumes = pod["spec"]["volumes"].as_array()?.iter();
        let sources = volumes.filter_map(|volume| volume["projected"]["sources"].as_array());
        let sources = sources
            .flatten()
            .filter_map(|source| source.get("podCertificate"));
        let mut sources = sources.filter_map(|source| Self::deserialize(source).ok());
        sources.find(|source| source.id() == id)
    }

    /// The name of the PodCertificateRequest for this source. The name is always the same for one pod and source, so a
    /// node cannot fill the store with requests.
    pub fn request_name(&self, pod: &Value) -> String {
        let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
        let hash = fnv::hash(self.id(), text("uid").as_bytes());
        names::with_suffix(text("name"), &format!("-{hash:016x}"))
    }

    /// Builds the PodCertificateRequest from the stored Pod, ServiceAccount and Node. `stub_csr` is a PKCS #10 signing
    /// request in DER, which gives the signer the pod's public key.
    pub fn request(&self, pod: &Value, account: &Value, node: &Value, stub_csr: &[u8]) -> Value {
        let [pod_meta, account_meta, node_meta] =
            [pod, account, node].map(|object| &object["metadata"]);
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": pod_meta["name"], "uid": pod_meta["uid"]});
        let mut spec = json!({
            "signerName": self.signer_name,
            "podName": pod_meta["name"], "podUID": pod_meta["uid"],
            "serviceAccountName": account_meta["name"], "serviceAccountUID": account_meta["uid"],
            "nodeName": node_meta["name"], "nodeUID": node_meta["uid"],
            "maxExpirationSeconds": self.max_expiration_seconds,
            "unverifiedUserAnnotations": self.user_annotations,
            "stubPKCS10Request": k8s_openapi::ByteString(stub_csr.to_vec()),
        });
        if self.max_expiration_seconds.is_none() {
            remove(&mut spec, "maxExpirationSeconds");
        }
        json!({
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "PodCertificateRequest",
            "metadata": {"name": self.request_name(pod), "namespace": pod_meta["namespace"], "ownerReferences": [owner]},
            "spec": spec,
        })
    }
}

impl Verdict {
    /// Reads the outcome from the status of a request.
    pub fn of(request: &Value) -> Self {
        let (status, name) = (&request["status"], &request["metadata"]["name"]);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let final_condition = conditions.find(|condition| {
            let condition_type = condition["type"].as_str();
            condition["status"] == "True"
                && matches!(condition_type, Some("Issued" | "Denied" | "Failed"))
        });
        let Some(final_condition) = final_condition else {
            return Self::Pending;
        };
        if final_condition["type"] != "Issued" {
            let [condition_type, reason, message] =
                ["type", "reason", "message"].map(|key| text(&final_condition[key]));
            return Self::Refused(format!(
                "PodCertificateRequest {name}: {condition_type} ({reason}): {message}"
            ));
        }
        let refresh_at = text(&status["beginRefreshAt"]).parse::<Timestamp>().ok();
        match non_empty_str(&status["certificateChain"]).zip(refresh_at) {
            Some((chain, refresh_at)) => Self::Issued {
                chain: chain.to_owned(),
                refresh_at: refresh_at.as_second(),
            },
            None => Self::Refused(format!(
                "PodCertificateRequest {name} is issued, but lacks status.certificateChain or status.beginRefreshAt"
            )),
        }
    }
}

/// The first certificate of a chain, in DER.
pub fn leaf_certificate(chain: &str) -> Option<Vec<u8>> {
    pem_blocks(chain, "CERTIFICATE").ok()?.into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_gives_the_outcome_of_a_request() {
        let verdict = |condition_type: &str, mut status: Value| {
            status["conditions"] = json!([{"type": condition_type, "status": "True", "reason": "Policy", "message": "no"}]);
            Verdict::of(&json!({"metadata": {"name": "r"}, "status": status}))
        };
        assert_eq!(verdict("Seen", json!({})), Verdict::Pending);
        for condition_type in ["Denied", "Failed"] {
            let why = format!("PodCertificateRequest \"r\": {condition_type} (Policy): no");
            assert_eq!(verdict(condition_type, json!({})), Verdict::Refused(why));
        }
        assert!(matches!(verdict("Issued", json!({})), Verdict::Refused(_)));
        let status = json!({"certificateChain": "c", "beginRefreshAt": "1970-01-01T00:01:00Z"});
        let (chain, refresh_at) = ("c".to_owned(), 60);
        assert_eq!(
            verdict("Issued", status),
            Verdict::Issued { chain, refresh_at }
        );
    }
}
