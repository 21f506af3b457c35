//! Whether a node is ready (`/readyz`): it serves requests, and has replaced its earlier process. Whether another node
//! may stop is a question for the [`gate`](super::gate).

use std::time::Duration;

use actix::{Addr, Recipient};
use kagero_protocol::wire::{Answer, Call};
use kagero_raft::{ClusterId, MembershipLimits};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::rpc::{RpcClient, RpcError};
use tokio::sync::watch;
use tokio::time::timeout;

use super::formation::call;
use super::joiner::apis::FindReplicas;

/// The pause between two questions to the members, while a node waits for the replica that it is due.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Why the node `name` is not ready, if so.
pub fn check(cluster_view: Option<&ClusterView>, name: &str) -> Result<(), String> {
    let cluster_view = cluster_view.ok_or("not yet part of a cluster")?;
    let soft_state = &cluster_view.soft_state;
    if soft_state.leader.is_none() {
        return Err("the cluster has no leader".to_owned());
    }
    let configuration = &soft_state.configuration;
    let mut others = configuration.members().filter(|id| *id != soft_state.id);
    let may_vote = cluster_view
        .contact(soft_state.id)
        .is_some_and(|own| own.may_vote);
    let is_earlier_voter = |id| {
        configuration.is_voter(id)
            && cluster_view
                .contact(id)
                .is_some_and(|voter| voter.name == name)
    };
    if may_vote && others.any(is_earlier_voter) {
        return Err("this node's earlier process still counts as a voter".to_owned());
    }
    Ok(())
}

/// Follows `cluster`, but not before the node at `address` has a replica, or the leader has none for it. A node that has a
/// cluster and no replica passes its API on to a member, whose `/readyz` says nothing about this node.
pub fn cluster_once_placed(
    cluster: watch::Receiver<Option<ClusterId>>,
    cluster_view: watch::Receiver<Option<ClusterView>>,
    find_replicas: Recipient<FindReplicas>,
    address: String,
    rpc_client: Addr<RpcClient>,
) -> watch::Receiver<Option<ClusterId>> {
    settle(
        cluster,
        cluster_view,
        find_replicas,
        address,
        Places::AskLeader(rpc_client),
    )
}

/// Like [`cluster_once_placed`], for a caller that knows how many voters the leader wants.
pub fn cluster_once_settled(
    cluster: watch::Receiver<Option<ClusterId>>,
    cluster_view: watch::Receiver<Option<ClusterView>>,
    find_replicas: Recipient<FindReplicas>,
    address: String,
    voters_wanted: usize,
) -> watch::Receiver<Option<ClusterId>> {
    let places = Places::Known(voters_wanted + MembershipLimits::default().standbys_max);
    settle(cluster, cluster_view, find_replicas, address, places)
}

/// How many members the cluster takes.
enum Places {
    Known(usize),
    AskLeader(Addr<RpcClient>),
}

fn settle(
    mut cluster: watch::Receiver<Option<ClusterId>>,
    mut cluster_view: watch::Receiver<Option<ClusterView>>,
    find_replicas: Recipient<FindReplicas>,
    address: String,
    places: Places,
) -> watch::Receiver<Option<ClusterId>> {
    let (sender, settled) = watch::channel(None);
    kagero_interfaces::task::spawn(async move {
        if cluster.wait_for(Option::is_some).await.is_err() {
            return;
        }
        while timeout(ASK_INTERVAL, cluster_view.wait_for(Option::is_some))
            .await
            .is_err()
        {
            let members = find_replicas.send(FindReplicas).await.unwrap_or_default();
            if !members.contains(&address) && has_no_place(&places, &members, &address).await {
                break;
            }
        }
        loop {
            sender.send_replace(*cluster.borrow_and_update());
            if cluster.changed().await.is_err() {
                return;
            }
        }
    });
    settled
}

/// Whether the leader, which is one of `members`, has no place for the node at `address`. Only its `--voters` counts.
async fn has_no_place(places: &Places, members: &[String], address: &str) -> bool {
    let rpc_client = match places {
        Places::Known(count) => return members.len() >= *count,
        Places::AskLeader(rpc_client) => rpc_client,
    };
    for member in members {
        match call(rpc_client, member, Call::GetClusterStatus).await {
            Ok(Answer::ClusterStatus(status)) => {
                let places = status.voters_wanted + MembershipLimits::default().standbys_max;
                return status.members.len() >= places
                    && status.members.iter().all(|it| it.address != address);
            }
            // The cluster knows this node as a worker.
            Err(RpcError::Refused(status)) if status.code == 403 => return true,
            // This member does not lead, or is away.
            _ => {}
        }
    }
    false
}
