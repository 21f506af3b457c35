//! When a node asks for a pod's certificate, the leader creates a PodCertificateRequest object. The node repeats its
//! call until a signer has issued or refused the certificate.
//!
//! An attacker may control the node, so the node may choose only the public key. The leader reads the pod's identity
//! and the certificate's parameters from the store, as Kubernetes' `NodeRestriction` admission plugin requires.

use actix::Recipient;
use k8s_openapi::ByteString;
use kagero_interfaces::network::PeerRole;
use kagero_protocol::messages::Submit;
use kagero_protocol::workers::PodCertificateCall;
use kagero_resource::pod_certificate::{Source, Verdict};
use kagero_resource::{Deletion, Precondition, Request, ResourceName, Status, Verb, Writer};
use kagero_store::View;
use kagero_trust::CertificateRequest;
use serde_json::{Value, json};

use super::workers::{WorkerService, owns_node_name};

const WRITER: Writer = Writer {
    user: "system:kagero:pod-certificates",
};
const GROUP: &str = "certificates.k8s.io";
const PLURAL: &str = "podcertificaterequests";
/// The size limit of a stub: a PKCS #10 request that contains only a public key. A stub for a P-384 key has about 250
/// bytes.
const STUB_BYTES_MAX: usize = 1_024;

impl WorkerService {
    /// Returns the state of the PodCertificateRequest for the public key in `call`. Creates the PodCertificateRequest
    /// if it does not exist.
    pub async fn pod_certificate(
        &self,
        peer_role: &PeerRole,
        call: &PodCertificateCall,
        submit: Recipient<Submit>,
    ) -> Result<Verdict, Status> {
        let (verdict, write) = plan_response(&self.view()?, peer_role, call)?;
        let Some(write) = write else {
            return Ok(verdict);
        };
        match Submit::one(&submit, write).await {
            // The write is invalid (400, 422), forbidden (403) or over the quota (507). A retry would fail again, so
            // tell the node that its request is refused.
            Err(status) if matches!(status.code, 400 | 403 | 422 | 507) => {
                Ok(Verdict::Refused(status.message))
            }
            reply => reply.map(|_| verdict),
        }
    }
}

fn read_object(view: &View, key: &str) -> Option<Value> {
    serde_json::from_slice(&view.get(key)?.value).ok()
}

/// Returns the stored pod and the `podCertificate` volume source that `call` names. Returns `None` unless the pod is on
/// the requesting node and has not ended.
fn authorized_pod_and_source(
    view: &View,
    peer_role: &PeerRole,
    call: &PodCertificateCall,
) -> Option<(Value, Source)> {
    let pod = read_object(
        view,
        &format!("pods/{}/{}", call.pod.namespace, call.pod.name),
    );
    let pod = pod.filter(|pod| pod["metadata"]["uid"] == call.pod.uid)?;
    let node = pod["spec"]["nodeName"].as_str()?;
    let is_caller_allowed = match peer_role {
        PeerRole::Member => true,
        PeerRole::Worker(worker) => worker.node == node && owns_node_name(view, worker),
        PeerRole::Unauthenticated => false,
    };
    let has_ended = matches!(
        pod["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    let source = Source::find(&pod, call.source).filter(|_| is_caller_allowed && !has_ended);
    Some((pod, source?))
}

/// Returns the response for the node, and the write that is needed, if any.
fn plan_response(
    view: &View,
    peer_role: &PeerRole,
    call: &PodCertificateCall,
) -> Result<(Verdict, Option<Request>), Status> {
    let not_found = || Status::new(404, "NotFound", "no such pod with that source on this node");
    let (pod, source) = authorized_pod_and_source(view, peer_role, call).ok_or_else(not_found)?;
    let namespace = &call.pod.namespace;
    if call.stub.len() > STUB_BYTES_MAX {
        return Err(Status::bad_request("the PKCS #10 request is too large"));
    }
    let (resource, name) = (
        ResourceName::new(GROUP, "v1", PLURAL),
        source.request_name(&pod),
    );
    let stored_request = read_object(view, &format!("{PLURAL}.{GROUP}/{namespace}/{name}"));
    if let Some(stored_request) = &stored_request {
        if stored_request["spec"]["podUID"] != call.pod.uid {
            let reason = format!("PodCertificateRequest {name:?} is another pod's");
            return Ok((Verdict::Refused(reason), None));
        }
        if stored_request["spec"]["stubPKCS10Request"] == json!(ByteString(call.stub.to_vec())) {
            return Ok((Verdict::of(stored_request), None));
        }
    }
    if !CertificateRequest::is_stub(&call.stub) {
        let reason = "the PKCS #10 request must be signed with its key, and name nothing else";
        return Err(Status::bad_request(reason));
    }
    if let Some(stored_request) = stored_request {
        // The stored request is for the pod's previous key, so delete it. The node's next call creates a new request.
        let precondition = Precondition {
            uid: stored_request["metadata"]["uid"]
                .as_str()
                .map(str::to_owned),
            resource_version: None,
        };
        let verb = Verb::Delete(Deletion {
            precondition,
            ..Deletion::default()
        });
        let delete = WRITER.request(resource, namespace, Some(&name), verb);
        return Ok((Verdict::Pending, Some(delete)));
    }
    let node_name = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    let node = read_object(view, &format!("nodes//{node_name}")).ok_or_else(not_found)?;
    let account = pod["spec"]["serviceAccountName"]
        .as_str()
        .unwrap_or("default");
    let Some(account) = read_object(view, &format!("serviceaccounts/{namespace}/{account}")) else {
        let reason = format!("serviceaccount {account:?} not found");
        return Ok((Verdict::Refused(reason), None));
    };
    let request = source.request(&pod, &account, &node, &call.stub);
    Ok((
        Verdict::Pending,
        Some(WRITER.create(resource, namespace, request)),
    ))
}
