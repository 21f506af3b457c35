//! [`Forwarder`] takes the writes of a topic's reader. It passes them to this node's `StoreService` while the node has a
//! replica with a leader, and otherwise to the member that sends the topic.

use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::errors::{outcome_unknown, stopping};
use kagero_protocol::messages::Submit;
use kagero_protocol::wire::{Answer, Call};
use kagero_replica::cancellation::Cancellable;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use kagero_resource::{Reply, Request, Status};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::has_leader;

/// How long a write waits for a leader or a member. A write on a node with a replica waits as long for a leader.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member may take to answer. It gives up a write after 10 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(11);

/// The actor. It has no state of its own.
#[derive(Clone)]
pub(super) struct Forwarder {
    pub(super) cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The member that is sending the topic. It understands [`Call::Write`], and has every state that the reader has.
    pub(super) member_address: watch::Receiver<Option<String>>,
    pub(super) store_service: Recipient<Submit>,
    pub(super) rpc_client: Addr<RpcClient>,
}

impl Actor for Forwarder {
    type Context = Context<Self>;
}

impl Handler<Submit> for Forwarder {
    type Result = Cancellable<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.clone().submit(requests))
    }
}

impl Forwarder {
    async fn submit(mut self, requests: Vec<Request>) -> Vec<Result<Reply, Status>> {
        let count = requests.len();
        let member = tokio::select! {
            biased;
            Ok(_) = self.cluster_view.wait_for(|current| has_leader(current.as_ref())) => None,
            Ok(address) = self.member_address.wait_for(Option::is_some) => address.clone(),
            () = sleep(ROUTE_TIMEOUT) => {
                let message = "no member takes this node's writes: the cluster has no leader, this node cannot reach \
                    it, or the voters run an earlier version";
                return vec![Err(Status::unavailable(message)); count];
            }
        };
        let Some(address) = member else {
            return Submit(requests).to(&self.store_service).await;
        };
        let mut replies = Vec::with_capacity(count);
        for request in requests {
            replies.push(self.forward(address.clone(), request).await);
        }
        replies
    }

    async fn forward(&self, address: String, request: Request) -> Result<Reply, Status> {
        let call = RpcRequest {
            address,
            call: Call::Write(Box::new(request)),
            deadline: Instant::now() + ANSWER_TIMEOUT,
        };
        match self.rpc_client.send(call).await.map_err(|_| stopping())? {
            Ok(Answer::Written(reply)) => Ok(reply),
            Ok(other) => Err(Status::internal(format!(
                "a member sent the wrong kind of answer: {other:?}"
            ))),
            Err(RpcError::Refused(status)) => Err(status),
            Err(RpcError::Lost(_)) => Err(outcome_unknown()),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}
