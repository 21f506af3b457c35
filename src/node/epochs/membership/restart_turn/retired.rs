//! Keeps code for release 617c2f7c working, whose arguments give no way to the gate.

use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use tokio::sync::watch;

/// Waits until the node `name` may restart, as far as its own replica can tell. `saves_state` says whether a stop saves
/// the cluster's state somewhere. `Node::wait_for_restart_turn` also knows whether the other voters answer.
pub async fn wait_for_turn(
    cluster_view: &watch::Receiver<Option<ClusterView>>,
    name: &str,
    saves_state: bool,
) {
    let keeps_state = |view: &ClusterView| {
        let state = &view.soft_state;
        let has_other_voter = state.configuration.voters.iter().any(|id| *id != state.id);
        state.leader.is_some()
            && !state.configuration.is_joint()
            && (has_other_voter || saves_state)
    };
    super::wait_in_order(cluster_view, name, async || cluster_view.is(keeps_state)).await;
}
