//! Asks the leader to admit this node to the cluster.

use std::time::Duration;

use kagero_protocol::errors::{is_superseded, stopping};
use kagero_protocol::wire::{Answer, Call, Contact};
use kagero_raft::ClusterId;
use kagero_replica::rpc::{RpcError, RpcRequest};
use tokio::time::Instant;

use super::Joiner;
use super::phases::NotAdmitted;

/// Timeout for admission. Admission writes a Node object through Raft, so it may have to wait for an election.
const ADMIT_TIMEOUT_MS: u64 = 5_000;

impl Joiner {
    /// Asks the node at `address` for admission. That node forwards the request to the leader.
    pub(super) fn join(
        &self,
        address: String,
        is_rejoin: bool,
    ) -> impl Future<Output = Result<ClusterId, NotAdmitted>> + use<> {
        let config = &self.core.config;
        let call = Call::Join {
            id: config.id,
            contact: Contact {
                pod_gateway: self.gateway.borrow().map(|gateway| gateway.address),
                ..config.contact.clone()
            },
            is_rejoin,
            forward: true,
        };
        let rpc_client = self.rpc_client.clone();
        async move {
            let request = RpcRequest {
                address,
                call,
                deadline: Instant::now() + Duration::from_millis(ADMIT_TIMEOUT_MS),
            };
            let answer = rpc_client.send(request).await;
            match answer.unwrap_or_else(|_| Err(RpcError::Refused(stopping()))) {
                Ok(Answer::Joined(cluster)) => Ok(cluster),
                Ok(other) => Err(NotAdmitted::Temporary(format!(
                    "unexpected answer {other:?}"
                ))),
                Err(RpcError::Refused(status)) if is_superseded(&status) => {
                    Err(NotAdmitted::Superseded(status.message))
                }
                Err(error) => Err(NotAdmitted::Temporary(error.to_string())),
            }
        }
    }
}
