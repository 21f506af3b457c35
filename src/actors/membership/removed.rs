//! Detects that this node is no longer a member. It gets no notification, because a leader only contacts members.
//!
//! A member that is partitioned for long enough is replaced. Its state is then outdated, and its Raft peer would wait
//! for a leader forever. The only proof of removal is a leader whose member list does not include this node. The
//! members that this node knew may all be gone or no longer vote. But they, or this node itself, may have a session
//! with the leader and so know its address.

use std::collections::BTreeSet;

use actix::Addr;

use super::formation::ask_identity;
use crate::actors::protocol::client::RpcClient;
use crate::actors::protocol::wire::Identity;
use crate::actors::raft::cluster_view::ClusterView;

/// The maximum number of request rounds: to the known members, to the leader that they name, and to its successor if
/// that leader has just lost leadership.
const ROUNDS_MAX: usize = 3;

/// Whether the cluster has removed this node. Asks the members that this node last knew, itself included, and the leaders
/// that they name.
pub(crate) async fn is_removed(known: ClusterView, rpc_client: Addr<RpcClient>) -> bool {
    let soft_state = &known.soft_state;
    // A later epoch counts too: it began without this node.
    let is_ours = |cluster| cluster == soft_state.cluster || soft_state.cluster.precedes(cluster);
    let mut addresses: BTreeSet<String> = known.contacts().map(|contact| contact.address).collect();
    let mut asked = BTreeSet::new();
    for _ in 0..ROUNDS_MAX {
        addresses.retain(|address| asked.insert(address.clone()));
        let requests = addresses
            .iter()
            .map(|address| ask_identity(&rpc_client, address));
        let answers = futures::future::join_all(requests).await;
        let is_ours = |identity: &Identity| identity.cluster.is_some_and(is_ours);
        let answers: Vec<_> = answers.into_iter().flatten().filter(is_ours).collect();
        let lists_members = |identity: &Identity| !identity.members.is_empty();
        if answers
            .iter()
            .any(|identity| lists_members(identity) && !identity.members.contains(&soft_state.id))
        {
            return true;
        }
        addresses = answers
            .into_iter()
            .filter_map(|identity| identity.leader)
            .collect();
    }
    false
}
