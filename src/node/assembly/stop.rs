//! The clean stop of a node, which is also the last step of a departure: it passes on its leadership and its vote,
//! leaves Raft, and saves what it has.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kagero_epochs::archive::Header;
use kagero_epochs::membership::hand_over::hand_over;
use kagero_epochs::membership::joiner::standing::BeginStop;
use kagero_epochs::membership::restart_turn::wait_at_gate;
use kagero_raft::ClusterId;
use kagero_replica::raft::peer::snapshot::encode;
use kagero_replica::raft::peer::state_copy::{Retire, StateCopy};
use kagero_replica::replica::StoreHandle;
use tokio::time::timeout;
use tracing::{error, info, warn};

use super::Node;

/// A transfer usually takes a tenth of this time. A longer wait would not help, because an election takes as long.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for giving the vote away. It covers an election, and a few questions to a silent member.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the last snapshot in the object store. A few MB take a few seconds, and a store that is down must not
/// hold up each restart for long.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the last copy on the disk. With the steps before it and a drain, it fits into the 45 s that systemd waits.
const DISK_TIMEOUT: Duration = Duration::from_secs(20);

impl Node {
    /// Waits until this process may restart to take its cloud's machine id: one voter at a time, and losing no state.
    pub async fn wait_for_restart_turn(&self) {
        wait_at_gate(&self.cluster_view, &self.warnings.node, &self.gate).await;
    }

    /// Does all that must be done before the process ends. The node takes no part in its cluster afterwards.
    pub async fn stop(&mut self) {
        self.leave_cluster().await;
        self.ingress.stop().await;
    }

    async fn leave_cluster(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        if let Some(address_keeper) = &mut self.address_keeper {
            address_keeper.hand_over().await;
        }
        // Here and below, an actor fails to answer only if the node has already ended.
        if self.joiner.send(BeginStop).await.is_err() {
            return;
        }
        let is_voter = self
            .cluster_view
            .is(|cluster_view| cluster_view.soft_state.configuration.is_voter(self.id));
        let led_cluster = self.led_cluster();
        self.transfer_leadership(TRANSFER_TIMEOUT).await;
        let handing_over = hand_over(self.id, &self.cluster_view, &self.rpc_client);
        let goes_on = timeout(HAND_OVER_TIMEOUT, handing_over)
            .await
            .unwrap_or(false);
        let Ok(Some(last)) = self.peer.send(Retire).await else {
            self.save_to_disk(None).await;
            return;
        };
        let archived = is_voter.then_some(last.committed);
        let (is_on_disk, is_archived, ()) = futures::join!(
            self.save_to_disk(Some(last.whole_log)),
            self.save_to_archive(archived),
            self.save_history(led_cluster)
        );
        match (goes_on, is_on_disk || is_archived) {
            (true, _) => {}
            (false, true) => info!(
                "the cluster has no majority without this node, and comes back when its nodes do"
            ),
            (false, false) => warn!(
                "the cluster has no majority without this node, which has saved nothing: what only this node holds is lost \
                 (see --local-snapshots and --snapshots)"
            ),
        }
    }

    fn led_cluster(&self) -> Option<ClusterId> {
        let state = self.cluster_view.newest()?.soft_state;
        state.is_leading.then_some(state.cluster)
    }

    async fn save_history(&self, led_cluster: Option<ClusterId>) {
        if let (Some(history), Some(cluster)) = (&self.history, led_cluster) {
            history.save_at_stop(cluster, ARCHIVE_TIMEOUT).await;
        }
    }

    /// Without a `copy`, saves what an earlier process has left.
    async fn save_to_disk(&self, copy: Option<StateCopy>) -> bool {
        let Some(copy_writer) = self
            .copy_writer
            .as_ref()
            .filter(|it| it.disk.keeps_copies())
        else {
            return false;
        };
        let has_copy = copy.is_some();
        let saving = async {
            match copy {
                Some(copy) => copy_writer.write_final(copy).await,
                None => copy_writer.disk.save_inherited().await,
            }
        };
        let reason = match timeout(DISK_TIMEOUT, saving).await {
            Ok(Ok(())) if !has_copy => return false,
            Ok(Ok(())) => {
                info!(
                    folder = copy_writer.disk.url(),
                    "saved the cluster's state on this machine"
                );
                return true;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it took more than {} s", DISK_TIMEOUT.as_secs()),
        };
        error!(
            reason,
            "could not save the cluster's last state on this machine; the last good copy stays"
        );
        false
    }

    /// Every voter saves, because nodes that stop together cannot know which of them has led last.
    async fn save_to_archive(&self, copy: Option<StateCopy>) -> bool {
        let (Some(owner), Some(copy)) = (&self.archive_owner, copy) else {
            return false;
        };
        let saving = async {
            owner
                .ensure_ownership(copy.cluster)
                .await
                .map_err(|error| error.to_string())?;
            let header = Header::of(&copy, owner.clock.wall_time(), &owner.contact.name);
            let body = encode(copy.snapshot).await;
            owner
                .archive
                .save_snapshot(&header, body)
                .await
                .map_err(|error| error.to_string())
        };
        let too_slow = |_| Err(format!("it took more than {} s", ARCHIVE_TIMEOUT.as_secs()));
        let result = timeout(ARCHIVE_TIMEOUT, saving)
            .await
            .unwrap_or_else(too_slow);
        match &result {
            Ok(()) => info!("saved the cluster's state to the object store"),
            Err(reason) => warn!(reason, "could not save the cluster's last state"),
        }
        result.is_ok()
    }
}
