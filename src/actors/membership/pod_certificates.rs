//! What the leader does when a node wants a certificate for a pod: it creates the PodCertificateRequest, and tells what
//! the signer has answered.
//!
//! An attacker may control the node. So it chooses only the key. Who the pod is and what it asks for comes from the store,
//! as Kubernetes' `NodeRestriction` demands.

use actix::Recipient;
use k8s_openapi::ByteString;
use kagero_trust::CertificateRequest;
use serde_json::{Value, json};

use super::workers::{WorkerDesk, holds_its_name};
use crate::actors::protocol::errors;
use crate::actors::protocol::messages::Submit;
use crate::actors::protocol::workers::PodCertificateWish;
use crate::env::network::Speaker;
use crate::resource::pod_certificate::{Source, Verdict};
use crate::resource::{Deletion, Precondition, Request, ResourceName, Status, Verb, Writer};
use crate::store::View;

const WRITER: Writer = Writer {
    user: "system:kagero:pod-certificates",
};
const GROUP: &str = "certificates.k8s.io";
const PLURAL: &str = "podcertificaterequests";
/// The largest stub. That of a key on P-384 has about 250 bytes.
const STUB_BYTES_MAX: usize = 1_024;

impl WorkerDesk {
    /// Says what became of the request for this key, and creates it if there is none.
    pub async fn pod_certificate(
        &self,
        speaker: &Speaker,
        wish: &PodCertificateWish,
        submit: Recipient<Submit>,
    ) -> Result<Verdict, Status> {
        let (verdict, write) = decide(&self.view()?, speaker, wish)?;
        let Some(write) = write else {
            return Ok(verdict);
        };
        let replies = submit.send(Submit(vec![write])).await;
        match replies.map_err(|_| errors::stopping())?.pop() {
            // Asking again would not help, so somebody must be told.
            Some(Err(status)) if matches!(status.code, 400 | 403 | 422 | 507) => {
                Ok(Verdict::Refused(status.message))
            }
            Some(Err(status)) => Err(status),
            _ => Ok(verdict),
        }
    }
}

fn read(view: &View, key: &str) -> Option<Value> {
    serde_json::from_slice(&view.get(key)?.value).ok()
}

/// The stored pod and its source, if the pod is on the node that asks and has not ended.
fn own_source(
    view: &View,
    speaker: &Speaker,
    wish: &PodCertificateWish,
) -> Option<(Value, Source)> {
    let pod = read(
        view,
        &format!("pods/{}/{}", wish.pod.namespace, wish.pod.name),
    );
    let pod = pod.filter(|pod| pod["metadata"]["uid"] == wish.pod.uid)?;
    let node = pod["spec"]["nodeName"].as_str()?;
    let is_its_node = match speaker {
        Speaker::Member => true,
        Speaker::Worker(own) => own.node == node && holds_its_name(view, own),
        Speaker::Stranger => false,
    };
    let has_ended = matches!(
        pod["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    let source = Source::find(&pod, wish.source).filter(|_| is_its_node && !has_ended);
    Some((pod, source?))
}

/// The answer, and what must be written.
fn decide(
    view: &View,
    speaker: &Speaker,
    wish: &PodCertificateWish,
) -> Result<(Verdict, Option<Request>), Status> {
    let missing = || Status::new(404, "NotFound", "no such pod with that source on this node");
    let (pod, source) = own_source(view, speaker, wish).ok_or_else(missing)?;
    let namespace = &wish.pod.namespace;
    if wish.stub.len() > STUB_BYTES_MAX {
        return Err(Status::bad_request("the PKCS #10 request is too large"));
    }
    let (resource, name) = (
        ResourceName::new(GROUP, "v1", PLURAL),
        source.request_name(&pod),
    );
    let stored = read(view, &format!("{PLURAL}.{GROUP}/{namespace}/{name}"));
    if let Some(stored) = &stored {
        if stored["spec"]["podUID"] != wish.pod.uid {
            let why = format!("PodCertificateRequest {name:?} is another pod's");
            return Ok((Verdict::Refused(why), None));
        }
        if stored["spec"]["stubPKCS10Request"] == json!(ByteString(wish.stub.to_vec())) {
            return Ok((Verdict::of(stored), None));
        }
    }
    if !CertificateRequest::is_stub(&wish.stub) {
        let why = "the PKCS #10 request must be signed with its key, and name nothing else";
        return Err(Status::bad_request(why));
    }
    if let Some(stored) = stored {
        // It is for the key before. The node's next question creates the new one.
        let precondition = Precondition {
            uid: stored["metadata"]["uid"].as_str().map(str::to_owned),
            resource_version: None,
        };
        let verb = Verb::Delete(Deletion {
            precondition,
            ..Deletion::default()
        });
        let delete = WRITER.request(resource, namespace, Some(&name), verb);
        return Ok((Verdict::Pending, Some(delete)));
    }
    let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    let node = read(view, &format!("nodes//{node}")).ok_or_else(missing)?;
    let account = pod["spec"]["serviceAccountName"]
        .as_str()
        .unwrap_or("default");
    let Some(account) = read(view, &format!("serviceaccounts/{namespace}/{account}")) else {
        let why = format!("serviceaccount {account:?} not found");
        return Ok((Verdict::Refused(why), None));
    };
    let request = source.request(&pod, &account, &node, &wish.stub);
    Ok((
        Verdict::Pending,
        Some(WRITER.create(resource, namespace, request)),
    ))
}
