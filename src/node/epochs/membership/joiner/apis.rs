//! A *replica* is a node that holds a copy of the cluster's state. This module lets any other node find the replicas'
//! API addresses and peer (node-to-node) addresses.
//!
//! The leader knows all replicas. So this node asks the leader of its last session, all seeds and the
//! members that it remembers. Then it asks any
//! leader that is named in their answers. Asking only the seeds is not enough, because the seeds may be gone, or may no
//! longer be replicas. The result is not cached.

use std::collections::BTreeSet;

use actix::prelude::*;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_protocol::wire::Identity;

use super::super::formation::ask_identity;
use super::Joiner;

/// Returns the replicas' API addresses, taken from the first node that knows any. This node's own address is left out.
#[derive(Message)]
#[rtype(result = "Vec<String>")]
pub struct FindApiAddresses;

/// Returns the replicas' peer addresses.
#[derive(Message)]
#[rtype(result = "Vec<String>")]
pub struct FindReplicas;

impl Handler<FindApiAddresses> for Joiner {
    type Result = ResponseFuture<Vec<String>>;

    fn handle(&mut self, _: FindApiAddresses, _: &mut Self::Context) -> Self::Result {
        // Skip this node's own API address. By default, all machines report the same API address, and a request to
        // that address would reach this node again.
        let own_api = self.core.config.contact.api.clone();
        let lookup = self.find_addresses(Box::new(move |mut identity| {
            identity.api_addresses.retain(|api| *api != own_api);
            identity.api_addresses
        }));
        Box::pin(lookup)
    }
}

impl Handler<FindReplicas> for Joiner {
    type Result = ResponseFuture<Vec<String>>;

    fn handle(&mut self, _: FindReplicas, _: &mut Self::Context) -> Self::Result {
        Box::pin(self.find_addresses(Box::new(|identity| identity.peer_addresses)))
    }
}

impl Joiner {
    /// Returns the addresses that `pick` finds in the first answer that has any.
    fn find_addresses(
        &self,
        pick: Box<dyn Fn(Identity) -> Vec<String>>,
    ) -> impl Future<Output = Vec<String>> + use<> {
        let (rpc_client, own_id) = (self.rpc_client.clone(), self.core.config.id);
        let last_leader = self.last_leader.iter().filter(|leader| !leader.is_empty());
        let mut first_addresses: BTreeSet<String> = last_leader
            .chain(&self.core.config.seeds)
            .cloned()
            .collect();
        first_addresses.extend(self.round().remembered.addresses);
        async move {
            let query = |address: String| {
                let rpc_client = rpc_client.clone();
                async move { ask_identity(&rpc_client, &address).await }
            };
            let mut answers: FuturesUnordered<_> =
                first_addresses.iter().cloned().map(query).collect();
            let mut asked_addresses = first_addresses;
            while let Some(answer) = answers.next().await {
                let Some(identity) = answer else { continue };
                let (id, leader) = (identity.id, identity.leader.clone());
                let addresses = pick(identity);
                if id != own_id && !addresses.is_empty() {
                    return addresses;
                }
                if let Some(leader) = leader
                    && asked_addresses.insert(leader.clone())
                {
                    answers.push(query(leader));
                }
            }
            Vec::new()
        }
    }
}
