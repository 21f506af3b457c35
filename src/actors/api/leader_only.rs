//! [`LeaderOnly`] receives the writes of the actors that run on the leader, such as the controllers. It passes the
//! writes to this node's [`StoreService`], but only while this node is the leader.
//!
//! These writes must never be forwarded to another leader. For example, a former leader's late write that marks a node
//! as unreachable would overwrite the new leader's more recent data. Clients' writes go directly to [`StoreService`],
//! which finds the leader.
//!
//! A controller may send a thousand writes at once. They are passed on in batches, so that a client's request has
//! to wait for at most one batch.

use actix::prelude::*;
use kagero_resource::{Reply, Status};

use super::store_service::{StoreService, SubmitIfLeading};
use crate::protocol::errors::stopping;
use crate::protocol::messages::Submit;

/// The maximum number of writes in a batch. Turning so many writes into transactions takes a few milliseconds.
const BATCH_SIZE_MAX: usize = 16;

/// The actor. It answers every request of a [`Submit`] with `NotLeader` unless this node leads.
pub struct LeaderOnly {
    service: Addr<StoreService>,
}

impl LeaderOnly {
    /// Creates the actor. It passes the writes to `service`, which must run on the same node.
    pub fn new(service: Addr<StoreService>) -> Self {
        Self { service }
    }
}

impl Actor for LeaderOnly {
    type Context = Context<Self>;
}

impl Handler<Submit> for LeaderOnly {
    type Result = ResponseFuture<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
        let service = self.service.clone();
        Box::pin(async move {
            let mut replies = Vec::with_capacity(requests.len());
            let mut requests = requests.into_iter();
            while !requests.as_slice().is_empty() {
                let batch: Vec<_> = requests.by_ref().take(BATCH_SIZE_MAX).collect();
                let count = batch.len();
                let batch_replies = service.send(SubmitIfLeading(batch)).await;
                replies.extend(batch_replies.unwrap_or_else(|_| vec![Err(stopping()); count]));
            }
            replies
        })
    }
}
