//! Asks other nodes to record who may begin an epoch. A restore and a recovery both do, so that neither begins beside the other.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::Addr;
use futures::future::join_all;
use kagero_protocol::errors::stopping;
use kagero_protocol::standing::{AskBacking, Backing, Memory};
use kagero_protocol::wire::Call;
use kagero_raft::PeerId;
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use tokio::time::Instant;

/// A backer first writes to its disk, which may be busy just after a boot.
const BACKING_TIMEOUT: Duration = Duration::from_secs(10);

/// A process that is asked.
pub(crate) struct Backer<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: &'a str,
    /// What it has reported.
    pub(crate) memory: Option<&'a Memory>,
}

#[derive(Debug, thiserror::Error)]
#[error("{node} does not agree to a new epoch: {reason}")]
pub(crate) struct NotBacked {
    node: String,
    reason: String,
}

/// Succeeds once all have recorded `backing`.
pub(crate) async fn collect(
    rpc_client: &Addr<RpcClient>,
    backing: &Backing,
    backers: BTreeMap<PeerId, Backer<'_>>,
) -> Result<(), NotBacked> {
    let requests = backers.into_iter().map(async |(to, backer)| {
        let replaces = backer.memory.and_then(|it| it.remembered.backing.clone());
        let request = RpcRequest {
            address: backer.address.to_owned(),
            call: Call::Back(Box::new(AskBacking {
                to,
                replaces,
                backing: backing.clone(),
            })),
            deadline: Instant::now() + BACKING_TIMEOUT,
        };
        let answer = rpc_client.send(request).await;
        let answer = answer.unwrap_or_else(|_| Err(RpcError::Refused(stopping())));
        answer.map(drop).map_err(|error| NotBacked {
            node: backer.name.to_owned(),
            reason: error.to_string(),
        })
    });
    join_all(requests).await.into_iter().collect()
}
