//! Asks the leader to admit this node to the cluster, and handles the response.
//!
//! If a later process has taken over this node's name, this process exits, because the cluster considers it dead
//! (`admission.rs`). Any other rejection may be temporary, so the joiner retries.

use std::time::Duration;

use actix::prelude::*;
use kagero_cluster::rpc::{RpcError, RpcRequest};
use kagero_protocol::errors::is_superseded;
use kagero_protocol::wire::{Answer, Call, Contact};
use kagero_raft::ClusterId;
use tokio::time::Instant;

use super::{Joiner, request_exit};

/// Timeout for admission. Admission writes a Node object through Raft, so it may have to wait for an election.
const ADMIT_TIMEOUT_MS: u64 = 5_000;

/// An attempt to join ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct JoinEnded(pub(super) Result<ClusterId, NotAdmitted>);

/// Why a node was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotAdmitted {
    /// A later process has this node's name.
    #[error("{0}")]
    Superseded(String),
    /// Any other reason. A later attempt may succeed.
    #[error("{0}")]
    Temporary(String),
}

impl Joiner {
    /// Asks the node at `address` for admission. That node forwards the request to the leader. `seed_cluster` is the
    /// cluster that the node at `address` has reported.
    pub(super) fn join(
        &mut self,
        address: String,
        seed_cluster: Option<ClusterId>,
        ctx: &mut Context<Self>,
    ) {
        let id = self.config.id;
        let contact = Contact {
            pod_gateway: self.gateway.borrow().map(|gateway| gateway.address),
            ..self.config.contact.clone()
        };
        // `is_rejoin` says that this process was admitted before. If the node at `address` is in another epoch (the
        // cluster was recovered or restored), ask as a new process instead. That epoch may have started from an older
        // state, in which an earlier process still has this node's name.
        let is_rejoin = self.is_admitted && seed_cluster == self.cluster();
        let (rpc_client, me) = (self.rpc_client.clone(), ctx.address());
        let join_task = async move {
            let deadline = Instant::now() + Duration::from_millis(ADMIT_TIMEOUT_MS);
            let call = Call::Join {
                id,
                contact,
                is_rejoin,
                forward: true,
            };
            let result = match rpc_client
                .send(RpcRequest {
                    address,
                    call,
                    deadline,
                })
                .await
            {
                Ok(Ok(Answer::Joined(cluster))) => Ok(cluster),
                Ok(Ok(other)) => Err(NotAdmitted::Temporary(format!(
                    "unexpected answer {other:?}"
                ))),
                Ok(Err(RpcError::Refused(status))) if is_superseded(&status) => {
                    Err(NotAdmitted::Superseded(status.message))
                }
                Ok(Err(error)) => Err(NotAdmitted::Temporary(error.to_string())),
                Err(_) => return,
            };
            me.do_send(JoinEnded(result));
        };
        ctx.spawn(join_task.into_actor(self));
    }
}

impl Handler<JoinEnded> for Joiner {
    type Result = ();

    fn handle(&mut self, JoinEnded(result): JoinEnded, _: &mut Self::Context) {
        self.is_busy = false;
        self.join_attempts = self.join_attempts.wrapping_add(1);
        self.join_problem = result.as_ref().err().map(NotAdmitted::to_string);
        match result {
            Ok(cluster) if self.may_belong_to(cluster) => {
                self.is_admitted = true;
                self.last_reason.clear();
                self.new_cluster = None;
                self.disconnected_at = self.disconnected_at.map(|_| Instant::now());
                if self.cluster() != Some(cluster) {
                    self.enter_cluster(cluster, None);
                }
            }
            Ok(other) => {
                tracing::error!(?other, own = ?self.cluster(), "the seeds belong to another cluster");
            }
            Err(NotAdmitted::Superseded(reason)) => request_exit(&self.exit_reason, reason),
            Err(NotAdmitted::Temporary(reason)) if !self.is_new_reason(&reason) => {}
            Err(reason) if self.is_admitted => tracing::warn!(%reason, "registering again failed"),
            Err(reason) => tracing::warn!(%reason, "joining the cluster failed"),
        }
    }
}
