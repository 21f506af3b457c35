//! Requests the certificates of this node's pods (`podCertificate`) from the leader. The agent receives the
//! certificates together with the pods' tokens.
//!
//! Workers and members both ask the leader, so there is only one code path. `worker/renewal.rs` decides when to ask.

use actix::prelude::*;

use super::NodeAgent;
use super::tokens::ask_leader;
use crate::actors::protocol::node_messages::{PodNote, PodNotes};
use crate::actors::protocol::wire::{Answer, Call};
use crate::actors::protocol::workers::{PodCertificateCall, PodName};
use crate::agent::{Desired, Input, Uid};
use crate::resource::pod_certificate::Verdict;

/// The maximum number of requests per check. A request may need a new key, and generating a key blocks the thread that
/// also runs Raft for a millisecond.
const REQUESTS_MAX: usize = 16;

/// A certificate request to the leader has returned a result, or has failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct CertificateAnswered {
    uid: Uid,
    source_id: u64,
    verdict: Option<Verdict>,
}

impl NodeAgent {
    /// Requests the certificates that are due, starting with the certificate that has been due longest.
    pub(super) fn ask_for_certificates(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.since_boot().as_secs() as i64;
        let Some(issuer) = &self.tokens.issuer else {
            return;
        };
        let mut due = Vec::new();
        for (uid, pod) in &mut self.tokens.pods {
            let renewals = pod.certificates.values_mut();
            let renewals = renewals.filter(|renewal| renewal.due().is_some_and(|due| due <= now));
            let key = pod.data_key.key();
            due.extend(renewals.map(|renewal| (uid, key, renewal)));
        }
        due.sort_by_key(|(.., renewal)| renewal.due());
        for (uid, key, renewal) in due.into_iter().take(REQUESTS_MAX) {
            let Some(stub) = renewal.begin_request(now, &issuer.entropy) else {
                continue;
            };
            let (uid, source_id, me) = (uid.clone(), renewal.source().id(), ctx.address());
            let pod = PodName {
                namespace: key.namespace.clone(),
                name: key.name.clone(),
                uid: uid.clone(),
            };
            let stub = stub.into();
            let call = Call::GetPodCertificate(Box::new(PodCertificateCall {
                pod,
                source: source_id,
                stub,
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

    fn handle(&mut self, answered: CertificateAnswered, ctx: &mut Self::Context) {
        let Some(pod) = self.tokens.pods.get_mut(&answered.uid) else {
            return;
        };
        let Some(renewal) = pod.certificates.get_mut(&answered.source_id) else {
            return;
        };
        let now = self.clock.since_boot().as_secs() as i64;
        if !renewal.on_answered(answered.verdict, now, self.clock.wall()) {
            return;
        }
        if let (Some(reason), Some(notes)) = (renewal.refusal(), &self.notes) {
            let (key, signer) = (pod.data_key.key(), &renewal.source().signer_name);
            notes.do_send(PodNotes(vec![PodNote {
                namespace: key.namespace.clone(),
                name: key.name.clone(),
                uid: answered.uid,
                is_warning: true,
                reason: "FailedMount".to_owned(),
                message: format!("the certificate of signer {signer:?} is not renewed: {reason}"),
            }]));
        }
        // Pass the certificate on only if the pod already has its tokens. Otherwise the pod would start without tokens.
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
