//! Checks that no node still has the cluster's state, before the cluster is restored from a snapshot in the archive (an
//! object store). The check asks all nodes that the snapshot or the archive lists.
//!
//! A node that still has the cluster's log, or is in contact with the cluster's leader, is a *survivor*. A survivor may
//! have writes that are not in the snapshot. In that case the operator must run `kagero recover`, which keeps those
//! writes. A node that does not respond counts as dead, because machines that are gone cannot respond.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use futures::{StreamExt, stream};
use kagero_protocol::wire::{Answer, Call};
use kagero_raft::{PeerId, Position};
use kagero_replica::rpc::{RpcClient, RpcRequest};
use tokio::time::Instant;

use crate::archive::ListedNode;

/// The timeout for one node's answer. A request to a machine that is gone uses up the whole timeout.
const REQUEST_TIMEOUT_MS: u64 = 2_000;
/// The number of nodes asked concurrently. With this value, asking 5,000 nodes that are gone takes 40 s.
const CONCURRENT_REQUESTS_MAX: usize = 250;

/// Returns the name of a node that still has the cluster's log or is in contact with its leader, if there is one. A log
/// that ends at or before `saved` does not count, nor one that its node has given up for the epoch of the snapshot.
pub(super) async fn find_survivor(
    rpc_client: &Addr<RpcClient>,
    own_id: PeerId,
    (cluster_id, saved): (u64, Option<Position>),
    snapshot_epoch: Option<u64>,
    nodes: BTreeMap<String, ListedNode>,
) -> Option<String> {
    let own_id = own_id.to_string();
    let nodes = nodes.into_iter().filter(|(id, _)| *id != own_id);
    let requests = stream::iter(nodes).map(|(_, node)| async move {
        let request = RpcRequest {
            address: node.address,
            call: Call::GetRecoveryReport,
            deadline: Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS),
        };
        let Ok(Ok(Answer::RecoveryReport(report))) = rpc_client.send(request).await else {
            return None;
        };
        let summary = report.summary?;
        let (end, newest_epoch) = (
            summary.position,
            summary.promised.max(summary.cluster.epoch),
        );
        let is_given_up = snapshot_epoch.is_some_and(|it| end.epoch < it && it == newest_epoch);
        let has_state =
            summary.hears_leader || (end.has_state() && Some(end) > saved && !is_given_up);
        (summary.cluster.id == cluster_id && has_state).then_some(node.name)
    });
    let mut survivors = requests
        .buffer_unordered(CONCURRENT_REQUESTS_MAX)
        .filter_map(std::future::ready)
        .boxed_local();
    survivors.next().await
}
