//! [`CertificateSigner`] signs approved CertificateSigningRequests for users of the API. The signing key is derived
//! from the cluster's secret. Every Raft member has that secret, but only the leader signs.
//!
//! As in Kubernetes, a user who may approve such requests can create users with any name. But no certificate is issued
//! for the group `system:masters`, because that group's rights do not come from a role and cannot be revoked by
//! changing roles.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use actix::Recipient;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::timers;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::Submit;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::{Objects, Replica, StoreHandle};
use kagero_resource::rbac::{ADMINS, MASTERS};
use kagero_resource::request::{INTERNAL_USER_PREFIX, time};
use kagero_resource::{CLIENT_SIGNER, ObjectKey, PatchType, ResourceName, Verb, Writer};
use kagero_trust::{Authorities, CertificateRequest, Realm, certificate_pem};
use serde_json::{Value, json};
use tokio::sync::watch;

const WRITER: Writer = Writer {
    user: "system:kagero:certificate-signer",
};
/// The longest validity of a certificate, and the default.
const VALIDITY_SECONDS_MAX: u64 = 365 * 24 * 3_600;
/// How far a certificate is backdated, because other machines' clocks may be slow.
const BACKDATE: Duration = Duration::from_secs(300);
/// How often the leader looks for unsigned requests, even if nothing has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of requests signed in one batch. Each signature takes a millisecond.
const BATCH_SIZE_MAX: usize = 16;
/// The maximum size of a PKCS #10 request in PEM, in bytes. A request with the largest RSA key has 3 KB. Parsing a
/// megabyte can take a tenth of a second.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// The usages that a user's certificate may have. The first one is required.
const ALLOWED_USAGES: [&str; 3] = ["client auth", "digital signature", "key encipherment"];

/// The background task that signs the requests.
pub struct CertificateSigner {
    /// This node's copy of the cluster's state, and whether this node is the leader.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Provides the cluster's secret.
    pub network: Rc<dyn Network>,
    /// Writes the certificates to the store.
    pub submit: Recipient<Submit>,
    /// Provides the time from which a certificate is valid.
    pub clock: Rc<dyn Clock>,
    /// Generates serial numbers.
    pub entropy: Entropy,
    /// Decodes large requests.
    pub workers: WorkerThreads,
}

impl CertificateSigner {
    /// Runs until the node stops.
    pub async fn run(self) {
        let mut replica = Replica::new(self.cluster_view.clone(), self.workers.clone());
        let prefix = "certificatesigningrequests.certificates.k8s.io";
        let mut requests =
            Objects::<CertificateSigningRequest>::new(prefix).trimmed_by(trim_request);
        let mut unsigned_keys = BTreeSet::new();
        loop {
            match tokio::time::timeout_at(timers::deadline(CHECK_INTERVAL), replica.next()).await {
                Ok(None) => return,
                Ok(Some(state_update)) => {
                    unsigned_keys.extend(requests.update(&state_update).await);
                }
                // The timeout means that the periodic check is due.
                Err(_) => {}
            }
            unsigned_keys.retain(|key| {
                requests
                    .get(key)
                    .is_some_and(|request| needs_signing(request))
            });
            if !self.cluster_view.is_leading() || unsigned_keys.is_empty() {
                continue;
            }
            let writes = unsigned_keys.iter().filter_map(|key| {
                let patch = self.status_patch(requests.get(key)?)?;
                Some((
                    key.clone(),
                    Self::status_write(key, requests.get(key)?, patch),
                ))
            });
            let (keys, writes): (Vec<_>, Vec<_>) = writes.take(BATCH_SIZE_MAX).unzip();
            // If a write fails, the next pass of the loop tries it again. But if the write is rejected as invalid, it
            // is tried again only after the CertificateSigningRequest has changed.
            let replies = Submit(writes).to(&self.submit).await;
            for (key, reply) in keys.iter().zip(replies) {
                if reply.is_err_and(|status| status.is_invalid_write()) {
                    unsigned_keys.remove(key);
                }
            }
        }
    }

    /// Returns the patch that sets a request's status: either a certificate or a `Failed` condition. Returns `None` if
    /// the cluster has no secret.
    fn status_patch(&self, request: &CertificateSigningRequest) -> Option<Value> {
        let secret = self.network.secret()?;
        let now = self.clock.wall_time();
        let authorities = Authorities::new(&secret, Realm::Api);
        match issue_certificate(&authorities, request, now.into(), self.entropy.bytes()) {
            Ok(pem) => {
                let certificate = k8s_openapi::ByteString(pem.into_bytes());
                Some(json!({"status": {"certificate": certificate}}))
            }
            Err(reason) => {
                let status = request.status.as_ref();
                let conditions = status.and_then(|status| status.conditions.as_ref());
                let mut conditions = json!(conditions);
                let failed_condition = json!({"type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": reason,
                    "lastTransitionTime": time::text(now), "lastUpdateTime": time::text(now)});
                conditions.as_array_mut()?.push(failed_condition);
                Some(json!({"status": {"conditions": conditions}}))
            }
        }
    }

    fn status_write(
        key: &ObjectKey,
        request: &CertificateSigningRequest,
        mut patch: Value,
    ) -> kagero_resource::Request {
        // The UID is a precondition: the request may have been replaced by another with the same name.
        patch["metadata"] = json!({"uid": request.metadata.uid});
        let resource = ResourceName::new("certificates.k8s.io", "v1", "certificatesigningrequests");
        let verb = Verb::Patch(PatchType::Merge, patch);
        WRITER
            .request(resource, "", Some(&key.name), verb)
            .on("status")
    }
}

/// Keeps only what the signer reads. Every member holds these requests, and annotations are much larger when decoded.
fn trim_request(request: &mut CertificateSigningRequest) {
    if !needs_signing(request) {
        *request = CertificateSigningRequest::default();
    }
    request.metadata = ObjectMeta {
        uid: request.metadata.uid.take(),
        ..ObjectMeta::default()
    };
}

/// Whether the request is approved, is for this signer, and has not been answered yet.
fn needs_signing(request: &CertificateSigningRequest) -> bool {
    let Some(status) = &request.status else {
        return false;
    };
    let has_condition = |kind: &str| {
        status
            .conditions
            .iter()
            .flatten()
            .any(|condition| condition.type_ == kind)
    };
    request.spec.signer_name == CLIENT_SIGNER
        && status.certificate.is_none()
        && has_condition("Approved")
        && !has_condition("Denied")
        && !has_condition("Failed")
}

/// Returns the certificate in PEM, or the reason why it is not issued.
fn issue_certificate(
    authorities: &Authorities,
    csr: &CertificateSigningRequest,
    now: SystemTime,
    entropy: [u8; 32],
) -> Result<String, String> {
    if csr.spec.request.0.len() > REQUEST_BYTES_MAX {
        return Err(format!(
            "spec.request may have at most {REQUEST_BYTES_MAX} bytes"
        ));
    }
    let request =
        CertificateRequest::parse(&csr.spec.request.0).map_err(|error| error.to_string())?;
    if request.user.is_empty() {
        return Err("the request names no user: its subject needs a common name".to_owned());
    }
    // The list of revoked users has one name per line, and a name with control characters or surrounding spaces cannot
    // be listed there.
    if request.user.trim() != request.user || request.user.contains(char::is_control) {
        return Err("a user name must not have surrounding spaces or control characters: it could not be revoked".to_owned());
    }
    if request.user.starts_with(INTERNAL_USER_PREFIX) {
        return Err(format!(
            "no certificate is issued for {}: the name is reserved for Kagero",
            request.user
        ));
    }
    let mut groups = request.groups.iter();
    if let Some(group) = groups.find(|group| [MASTERS, ADMINS].contains(&group.as_str())) {
        return Err(format!(
            "no request makes members of {group}: use `kagero kubeconfig` with the cluster's secret"
        ));
    }
    let usages = csr.spec.usages.as_deref().unwrap_or_default();
    if !usages.iter().any(|usage| usage == ALLOWED_USAGES[0])
        || !usages
            .iter()
            .all(|usage| ALLOWED_USAGES.contains(&usage.as_str()))
    {
        return Err(format!(
            "usages must have {:?}, and may otherwise have only {:?}",
            ALLOWED_USAGES[0],
            &ALLOWED_USAGES[1..]
        ));
    }
    let seconds = csr
        .spec
        .expiration_seconds
        .and_then(|seconds| u64::try_from(seconds).ok());
    let validity = Duration::from_secs(
        seconds
            .unwrap_or(VALIDITY_SECONDS_MAX)
            .min(VALIDITY_SECONDS_MAX),
    );
    let chain = authorities.issue_for_request(&request, (now - BACKDATE, now + validity), entropy);
    let chain = chain.map_err(|error| format!("the request cannot be signed: {error}"))?;
    Ok(chain.iter().map(|der| certificate_pem(der)).collect())
}

#[cfg(test)]
mod tests {
    use actix::prelude::*;
    use kagero_interfaces::clock::SystemClock;
    use kagero_raft::{PeerId, Role};
    use kagero_replica::testing::secured::{SecretOnlyNetwork, WriteRecorder};
    use kagero_replica::testing::store;
    use kagero_store::Store;
    use kagero_trust::ClusterSecret;
    use tokio::sync::mpsc;

    use super::*;

    #[actix::test]
    async fn only_the_leader_signs() {
        let mut state = Store::new();
        let mut csr = request("/O=dev/O=ops/CN=alice", &["client auth"]);
        let approved = json!({"conditions": [{"type": "Approved", "status": "True"}]});
        csr.status = serde_json::from_value(approved).unwrap();
        let csr = serde_json::to_string(&csr).unwrap();
        let key = "certificatesigningrequests.certificates.k8s.io//alice";
        store::write(&mut state, key, Some(&csr));
        let follower_view = store::published(&state, PeerId(1), Role::Follower);
        let (publisher, cluster_view) = watch::channel(Some(follower_view));
        let (sender, mut writes) = mpsc::unbounded_channel();
        let signer = CertificateSigner {
            cluster_view,
            network: Rc::new(SecretOnlyNetwork),
            submit: WriteRecorder(sender).start().recipient(),
            clock: Rc::new(SystemClock::new()),
            entropy: Entropy::from_seed(1),
            workers: WorkerThreads::none(),
        };
        tokio::task::spawn_local(signer.run());
        tokio::time::pause();
        tokio::time::sleep(3 * CHECK_INTERVAL).await;
        assert!(writes.try_recv().is_err());
        publisher.send_replace(Some(store::published(&state, PeerId(1), Role::Leader)));
        let write = writes.recv().await.unwrap();
        assert_eq!(write.name.as_deref(), Some("alice"));
        assert_eq!(write.subresource.as_deref(), Some("status"));
        let Verb::Patch(_, patch) = write.verb else {
            panic!("{:?}", write.verb)
        };
        assert!(patch["status"]["certificate"].is_string(), "{patch}");
    }

    /// Builds a CertificateSigningRequest from one of two test files. Alice's subject selects her file. Any other
    /// subject selects the file that asks for the group `system:masters`. The files were created with `openssl req -new
    /// -newkey ed25519 -nodes -keyout /dev/null
    /// -subj SUBJECT | base64 -w0`.
    fn request(subject: &str, usages: &[&str]) -> CertificateSigningRequest {
        let pem = match subject {
            "/O=dev/O=ops/CN=alice" => include_str!("../../base/trust/testdata/ed25519.csr"),
            _ => include_str!("../../base/trust/testdata/master.csr"),
        };
        let spec = json!({"request": k8s_openapi::ByteString(pem.into()), "signerName": CLIENT_SIGNER, "usages": usages,
            "expirationSeconds": 600});
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    #[test]
    fn approved_certificates_are_issued_except_for_administrators() {
        let secret = ClusterSecret::parse("one 0123456789abcdefghijklmnopqrstuv").unwrap();
        let authorities = Authorities::new(&secret, Realm::Api);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_809_302_400);
        let issue = |subject: &str, usages: &[&str]| {
            super::issue_certificate(&authorities, &request(subject, usages), now, [1; 32])
        };
        let pem = issue("/O=dev/O=ops/CN=alice", &["client auth"]).unwrap();
        assert!(pem.starts_with("-----BEGIN CERTIFICATE-----\n"), "{pem}");
        let error = issue("/O=dev/O=ops/CN=alice", &["server auth"]).unwrap_err();
        assert!(error.starts_with("usages must have"), "{error}");
        let mut large_request = request("/O=dev/O=ops/CN=alice", &["client auth"]);
        large_request
            .spec
            .request
            .0
            .resize(REQUEST_BYTES_MAX + 1, b'\n');
        let error =
            super::issue_certificate(&authorities, &large_request, now, [1; 32]).unwrap_err();
        assert!(error.starts_with("spec.request may have"), "{error}");
        let error = issue("/O=system:masters/CN=mallory", &["client auth"]).unwrap_err();
        assert!(
            error.starts_with("no request makes members of system:masters"),
            "{error}"
        );
    }

    #[test]
    fn only_the_parts_that_the_signer_reads_are_kept() {
        let mut waiting = request("", &["client auth"]);
        let metadata = json!({"uid": "1", "annotations": {"a": "b"}});
        waiting.metadata = serde_json::from_value(metadata).unwrap();
        let mut approved = waiting.clone();
        let status = json!({"conditions": [{"type": "Approved", "status": "True"}]});
        approved.status = serde_json::from_value(status).unwrap();
        trim_request(&mut waiting);
        trim_request(&mut approved);
        assert_eq!(waiting, CertificateSigningRequest::default());
        assert!(needs_signing(&approved));
        assert_eq!(json!(approved.metadata), json!({"uid": "1"}));
    }

    #[test]
    fn only_approved_and_unanswered_requests_are_signed() {
        let needs_signing_with = |types: &[&str]| {
            let mut request = request("", &[]);
            let conditions: Value = types
                .iter()
                .map(|kind| json!({"type": kind, "status": "True"}))
                .collect();
            request.status = serde_json::from_value(json!({ "conditions": conditions })).unwrap();
            needs_signing(&request)
        };
        assert!(needs_signing_with(&["Approved"]));
        assert!(
            !needs_signing_with(&[])
                && !needs_signing_with(&["Denied"])
                && !needs_signing_with(&["Approved", "Failed"])
        );
    }
}
