//! Tells the program which cluster its node has entered.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use kagero_epochs::membership::joiner::GetJoinState;
use tokio::time::sleep;

use super::Node;

/// As often as a node without a cluster asks its seeds.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    /// Waits for the id of the node's cluster, also on a node without a replica. `None` if the node ends first.
    #[doc(hidden)]
    pub fn entered_cluster(&self) -> LocalBoxFuture<'static, Option<u64>> {
        let joiner = self.joiner.clone();
        Box::pin(async move {
            loop {
                if let Some(cluster) = joiner.send(GetJoinState).await.ok()?.cluster {
                    return Some(cluster.id);
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}
