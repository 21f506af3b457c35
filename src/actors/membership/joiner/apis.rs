//! Finds the API addresses and peer addresses of the replicas, for a node that has no replica.
//!
//! The leader knows all replicas. So this node asks the leader of its last session and all seeds, and then the leaders
//! that they name. Asking only the seeds is not enough, because each may be a worker by now or may be gone. The result
//! is not cached.

use std::collections::BTreeSet;

use actix::prelude::*;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::super::formation::ask_identity;
use super::Joiner;
use crate::actors::protocol::wire::Identity;

/// Returns the replicas' API addresses: the first list that a node sends, without this node's own address.
#[derive(Message)]
#[rtype(result = "Vec<String>")]
pub struct FindApis;

/// Returns the replicas' peer addresses.
#[derive(Message)]
#[rtype(result = "Vec<String>")]
pub struct FindReplicas;

impl Handler<FindApis> for Joiner {
    type Result = ResponseFuture<Vec<String>>;

    fn handle(&mut self, _: FindApis, _: &mut Self::Context) -> Self::Result {
        let lookup = self.find_replicas();
        Box::pin(async move { lookup.await.map_or_else(Vec::new, |replica| replica.apis) })
    }
}

impl Handler<FindReplicas> for Joiner {
    type Result = ResponseFuture<Vec<String>>;

    fn handle(&mut self, _: FindReplicas, _: &mut Self::Context) -> Self::Result {
        let lookup = self.find_replicas();
        Box::pin(async move {
            lookup
                .await
                .map_or_else(Vec::new, |replica| replica.replicas)
        })
    }
}

impl Joiner {
    /// The first answer that names replicas.
    fn find_replicas(&self) -> impl Future<Output = Option<Identity>> + use<> {
        let (rpc_client, own_api) = (
            self.rpc_client.clone(),
            self.introduction.contact.api.clone(),
        );
        let own = self.introduction.id;
        let last_leader = self.last_leader.iter().filter(|leader| !leader.is_empty());
        let known: BTreeSet<String> = last_leader
            .chain(&self.introduction.seeds)
            .cloned()
            .collect();
        async move {
            let query = |address: String| {
                let rpc_client = rpc_client.clone();
                async move { ask_identity(&rpc_client, &address).await }
            };
            let mut answers: FuturesUnordered<_> = known.iter().cloned().map(query).collect();
            let mut queried = known;
            while let Some(answer) = answers.next().await {
                let Some(mut identity) = answer else { continue };
                // This address would lead back to this node: by default the API has the same address on every machine.
                identity.apis.retain(|api| *api != own_api);
                if identity.id != own && !identity.apis.is_empty() {
                    return Some(identity);
                }
                if let Some(leader) = identity.leader
                    && queried.insert(leader.clone())
                {
                    answers.push(query(leader));
                }
            }
            None
        }
    }
}
