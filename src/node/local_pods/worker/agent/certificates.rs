//! Requests the certificates of this node's pods (`podCertificate`) from the leader. The agent receives the
//! certificates together with the pods' tokens.
//!
//! Members of the Raft cluster sign tokens themselves, but every node must ask the leader for certificates.
//! `worker/renewal.rs` decides when to ask.

use actix::prelude::*;
use kagero_agent::{Desired, Input, Uid};
use kagero_protocol::node_messages::{PodEvent, WritePodEvents};
use kagero_protocol::wire::{Answer, Call};
use kagero_protocol::workers::{PodCertificateCall, PodName};
use kagero_resource::pod_certificate::Verdict;

use super::NodeAgent;
use super::tokens::ask_leader;

/// The maximum number of requests per call of `ask_for_certificates`. A request may need a new key. Generating a key
/// blocks the lane for a millisecond.
const REQUESTS_MAX: usize = 16;

/// A certificate request to the leader has returned a result, or has failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct CertificateAnswered {
    uid: Uid,
    /// Identifies the `podCertificate` source in the pod's projected volumes.
    source_id: u64,
    /// The signer's response; `None` if the call failed.
    verdict: Option<Verdict>,
}

impl NodeAgent {
    /// Requests the certificates that are due, starting with the certificate that has been due longest.
    pub(super) fn ask_for_certificates(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.since_boot().as_secs() as i64;
        let Some(issuer) = &self.tokens.issuer else {
            return;
        };
        let mut due_renewals = Vec::new();
        for (uid, pod) in &mut self.tokens.pods {
            let renewals = pod.certificates.values_mut();
            let renewals = renewals.filter(|renewal| renewal.due().is_some_and(|due| due <= now));
            let pod_key = pod.data_key.key();
            due_renewals.extend(renewals.map(|renewal| (uid, pod_key, renewal)));
        }
        due_renewals.sort_by_key(|(.., renewal)| renewal.due());
        for (uid, pod_key, renewal) in due_renewals.into_iter().take(REQUESTS_MAX) {
            let Some(signing_request) = renewal.begin_request(now, &issuer.entropy) else {
                continue;
            };
            let (uid, source_id, me) = (uid.clone(), renewal.source().id(), ctx.address());
            let pod = PodName {
                namespace: pod_key.namespace.clone(),
                name: pod_key.name.clone(),
                uid: uid.clone(),
            };
            let signing_request = signing_request.into();
            let call = Call::GetPodCertificate(Box::new(PodCertificateCall {
                pod,
                source: source_id,
                stub: signing_request,
            }));
            let response = ask_leader(issuer.leader.clone(), issuer.rpc_client.clone(), call);
            ctx.spawn(actix::fut::wrap_future(async move {
                let verdict = match response.await {
                    Some(Answer::PodCertificate(verdict)) => Some(verdict),
                    _ => None,
                };
                me.do_send(CertificateAnswered {
                    uid,
                    source_id,
                    verdict,
                });
            }));
        }
    }
}

impl Handler<CertificateAnswered> for NodeAgent {
    type Result = ();

    fn handle(&mut self, answer: CertificateAnswered, ctx: &mut Self::Context) {
        let Some(pod) = self.tokens.pods.get_mut(&answer.uid) else {
            return;
        };
        let Some(renewal) = pod.certificates.get_mut(&answer.source_id) else {
            return;
        };
        let now = self.clock.since_boot().as_secs() as i64;
        let has_changed = renewal.on_answered(answer.verdict, now, self.clock.wall_time());
        if !has_changed {
            return;
        }
        if let (Some(reason), Some(events)) = (renewal.refusal(), &self.events) {
            let (pod_key, signer) = (pod.data_key.key(), &renewal.source().signer_name);
            events.do_send(WritePodEvents(vec![PodEvent {
                namespace: pod_key.namespace.clone(),
                name: pod_key.name.clone(),
                uid: answer.uid,
                is_warning: true,
                reason: "FailedMount".to_owned(),
                message: format!("the certificate of signer {signer:?} is not renewed: {reason}"),
            }]));
        }
        // Give the agent the certificate only if the pod already has its tokens. Otherwise the pod would start without
        // tokens. `merge_data` combines the tokens and certificates, and returns whether the result has changed.
        if pod.merged_data.is_some() && pod.merge_data() {
            let desired = Desired {
                leader_term: self.tokens.leader_term,
                maps: vec![(pod.data_key.clone(), pod.merged_data.clone())],
                ..Desired::default()
            };
            self.step(Input::Desired(desired), ctx);
        }
    }
}
