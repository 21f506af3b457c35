//! Stops the pods of a node whose machine shuts down:
//!
//! 1. The leader replaces the pods that can move.
//! 2. The agent stops all that still run. Only this step is taken without a leader.
//! 3. The volumes that follow their pods are saved.

use std::time::Duration;

use futures::FutureExt;
use kagero_epochs::membership::leadership_transfer::{Leaving, SetLeaving};
use kagero_machine::worker::agent::halt::{GetUnfinishedHalt, HaltPods};
use kagero_machine::worker::session::GetCurrentLeader;
use kagero_machine::worker::session::assigning::IsDrained;
use kagero_machine::worker::session::notices::{GetCloudDeadline, Shutdown};
use kagero_protocol::registration::decode_registered_node;
use kagero_resource::cache::shutdown::is_drained;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::Node;

/// How long replacements may take to get ready, and visitors to leave.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough to save about 1 GB.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the runtime may take beyond the grace periods.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(30);
/// A change of leader takes less. A longer wait would use up the leases of unique pods before they get SIGTERM.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// systemd forces a shutdown after 30 minutes (`JobTimeoutSec` of `reboot.target`), and the state must be saved by then.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(25 * 60);
/// The time for [`Node::stop`] before a cloud's deadline.
const CLOUD_MARGIN: Duration = Duration::from_secs(10);
/// A cloud that presses the power button at its deadline waits at least twice as long before it cuts the power.
const CLOUD_TIME_MIN: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Node {
    /// Stops all pods, with their hooks and grace periods. Call [`Self::stop`] next.
    #[doc(hidden)]
    pub async fn stop_pods(&self) {
        let began = Instant::now();
        let time_limit = self.stop_deadline(began).await - began;
        let moved_by = began + MOVE_TIMEOUT.min(time_limit / 3);
        self.leader_session.do_send(Shutdown::Begun(moved_by));
        self.set_leaving
            .do_send(SetLeaving(Leaving::TerminationAnnounced));
        let have_moved = async || {
            !self.ingress.has_visitors() && (self.is_marked_drained() || self.has_no_pods().await)
        };
        if !self.wait_with_leader(moved_by, have_moved).await {
            info!("not waiting any longer for pods and visitors to move");
        }
        if !self.halt_pods(began).await {
            warn!("some pods have not stopped in time");
        }
        let saved_by = self
            .stop_deadline(began)
            .await
            .min(Instant::now() + SAVE_TIMEOUT);
        // Under a cloud's notice the leader deletes all pods, and replaces a unique one sooner if this node confirms that.
        let is_saved = async || {
            !(self.has_unsaved_volumes)()
                && (self.cloud_deadline().await.is_none() || self.has_no_pods().await)
        };
        if !self.wait_with_leader(saved_by, is_saved).await && (self.has_unsaved_volumes)() {
            warn!("volumes that should follow their pods are not saved, and stay on this machine");
        }
    }

    /// Returns whether all pods have stopped.
    async fn halt_pods(&self, began: Instant) -> bool {
        let halted_at = Instant::now();
        let mut sent_deadline = None;
        loop {
            // A cloud's notice may come meanwhile.
            let deadline = self.stop_deadline(began).await;
            if sent_deadline.is_none_or(|sent| deadline < sent) {
                sent_deadline = Some(deadline);
                self.agent.do_send(HaltPods(deadline - Instant::now()));
            }
            let grace = match self.agent.send(GetUnfinishedHalt).await {
                Ok(Some(grace)) => grace.min(TOTAL_TIMEOUT),
                answer => return answer.is_ok(),
            };
            // Sidecars get their grace period after the other containers.
            if Instant::now() > deadline.min(halted_at + 2 * grace + RUNTIME_TIMEOUT) {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for something that only a leader brings about. Returns whether it came.
    async fn wait_with_leader(&self, until: Instant, is_done: impl AsyncFn() -> bool) -> bool {
        let mut led_at = Instant::now();
        while !is_done().await {
            if let Ok(Some(_)) = self.leader_session.send(GetCurrentLeader).await {
                led_at = Instant::now();
            }
            if Instant::now() >= until.min(led_at + LEADER_TIMEOUT) {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    async fn stop_deadline(&self, began: Instant) -> Instant {
        let time_limit = self
            .cloud_deadline()
            .await
            .map_or(TOTAL_TIMEOUT, |deadline| {
                (deadline - began).saturating_sub(CLOUD_MARGIN)
            });
        began + time_limit.clamp(CLOUD_TIME_MIN, TOTAL_TIMEOUT)
    }

    // Here and below, an actor fails to answer only if the node has already ended.
    async fn cloud_deadline(&self) -> Option<Instant> {
        self.leader_session.send(GetCloudDeadline).await.ok()?
    }

    async fn has_no_pods(&self) -> bool {
        self.leader_session.send(IsDrained).await.unwrap_or(true)
    }

    fn is_marked_drained(&self) -> bool {
        // A new reader gets the current state at once.
        let state = self
            .warnings
            .replica
            .clone()
            .next()
            .now_or_never()
            .flatten();
        let key = format!("nodes//{}", self.warnings.node);
        let node = state.and_then(|state| decode_registered_node(&state.view.get(&key)?.value));
        node.is_some_and(|(node, ..)| is_drained(&node))
    }
}
