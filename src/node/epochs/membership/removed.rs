//! Detects that this node is no longer a Raft member. A removed node gets no notification, because a leader only
//! contacts members.
//!
//! The leader replaces a member that has been unreachable for a long time. The removed node then has an outdated state,
//! and its Raft peer would wait for a leader forever. The only proof of removal is a leader whose member list does not
//! include this node.
//!
//! To find the leader, this node asks the members that it last knew, and also itself. These nodes may no longer be
//! voters, but any of them may have a session with the leader, and then knows the leader's address.

use std::collections::BTreeSet;

use actix::Addr;
use kagero_protocol::wire::Identity;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::rpc::RpcClient;

use super::formation::ask_identity;

/// The maximum number of request rounds. Round 1 asks the known members. Round 2 asks the leader that they name. Round
/// 3 asks the next leader, in case the leader of round 2 has just lost leadership.
const ROUNDS_MAX: usize = 3;

/// Whether the cluster has removed this node. Asks the members that this node last knew, including this node itself.
/// Then asks the leaders that those members name.
pub async fn is_removed(cluster_view: ClusterView, rpc_client: Addr<RpcClient>) -> bool {
    let soft_state = &cluster_view.soft_state;
    // Also accept answers from a later epoch (the same cluster after a recovery), which may have left this node out.
    let is_our_cluster =
        |cluster| cluster == soft_state.cluster || soft_state.cluster.precedes(cluster);
    let mut addresses: BTreeSet<String> = cluster_view
        .contacts()
        .map(|contact| contact.address)
        .collect();
    let mut asked_addresses = BTreeSet::new();
    for _ in 0..ROUNDS_MAX {
        addresses.retain(|address| asked_addresses.insert(address.clone()));
        let requests = addresses
            .iter()
            .map(|address| ask_identity(&rpc_client, address));
        let answers = futures::future::join_all(requests).await;
        let is_ours = |identity: &Identity| identity.cluster.is_some_and(is_our_cluster);
        let answers: Vec<_> = answers.into_iter().flatten().filter(is_ours).collect();
        // Only a leader lists the members in its answer.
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
