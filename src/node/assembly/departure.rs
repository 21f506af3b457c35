//! Takes a node whose machine shuts down through its [`Departure`].

use std::time::Duration;

use futures::FutureExt;
use kagero_epochs::membership::leadership_transfer::{Leaving, SetLeaving};
use kagero_local_pods::worker::agent::halt::{GetUnfinishedHalt, HaltPods};
use kagero_local_pods::worker::session::assigning::IsDrained;
use kagero_local_pods::worker::session::notices::{GetCloudDeadline, Shutdown};
use kagero_local_pods::worker::session::{GetCurrentLeader, TerminationNotice};
use kagero_protocol::departure::{Departure, Effect, Observation, Progress, Step};
use kagero_protocol::registration::decode_registered_node;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::shutdown::is_drained;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A leader answers sooner. Without one, the question would hold up the departure.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Takes all steps of a departure but the last: call [`Self::stop`] next. Pods get their hooks and grace periods.
    #[doc(hidden)]
    pub async fn stop_pods(&self) {
        let (began, mut departure) = (Instant::now(), Departure::default());
        while departure.step() != Step::Stop {
            let step = departure.step();
            let leader = self.leader_session.send(GetCurrentLeader).await;
            let has_leader = matches!(leader, Ok(Some(_)));
            let seen = Observation {
                progress: self.progress(step, has_leader).await,
                has_leader,
                deadline: self.cloud_deadline().await.map(|deadline| deadline - began),
                now: began.elapsed(),
            };
            for effect in departure.advance(seen) {
                self.perform(effect, began);
            }
            if departure.step() == step {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Gives notice that this machine is taken away after `time_limit`. Waits at most that long until its pods and
    /// visitors are gone, and their movable volumes are saved to the archive.
    pub async fn drain(&self, time_limit: Duration) {
        self.leader_session
            .do_send(TerminationNotice(Some(Instant::now() + time_limit)));
        self.set_leaving
            .do_send(SetLeaving(Leaving::TerminationAnnounced));
        let steps = async {
            for step in [Step::MovePods, Step::SaveVolumes] {
                while self.progress(step, true).await != Progress::Done {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        if timeout(time_limit, steps).await.is_err() {
            warn!(
                "visitors, pods or unsaved volumes are left on this machine, which is shutting down"
            );
        }
    }

    fn perform(&self, effect: Effect, began: Instant) {
        match effect {
            Effect::Announce(moved_by) => {
                self.leader_session
                    .do_send(Shutdown::Begun(began + moved_by));
                self.set_leaving
                    .do_send(SetLeaving(Leaving::TerminationAnnounced));
            }
            Effect::StopPods(by) => self.agent.do_send(HaltPods(began + by - Instant::now())),
            Effect::GiveUp(Step::MovePods) => {
                info!("not waiting any longer for pods and visitors to move");
            }
            Effect::GiveUp(Step::StopPods) => warn!("some pods have not stopped in time"),
            Effect::GiveUp(Step::SaveVolumes) if (self.has_unsaved_volumes)() => {
                warn!(
                    "some volumes have no last backup, so their newest writes are only on this machine"
                );
            }
            // The stop asks for the leadership and the vote again, and says if that fails.
            Effect::GiveUp(step) => debug!(?step, "not waiting any longer"),
        }
    }

    // Here and below, an actor fails to answer only if the node has already ended.
    async fn progress(&self, step: Step, has_leader: bool) -> Progress {
        let is_done = match step {
            Step::Cordon | Step::Stop => true,
            Step::HandOverLeadership | Step::SettleVotes => {
                !self.is_voter() || has_leader && self.have_members_taken(step).await
            }
            Step::MovePods => {
                !self.ingress.has_visitors()
                    && (self.is_marked_drained() || self.has_no_pods().await)
            }
            Step::StopPods => match self.agent.send(GetUnfinishedHalt).await {
                Ok(Some(grace)) => return Progress::Stopping { grace },
                Ok(None) => true,
                Err(_) => return Progress::Pending,
            },
            // Under a cloud's notice the leader deletes all pods, and replaces a unique one sooner if this node confirms that.
            Step::SaveVolumes => {
                !(self.has_unsaved_volumes)()
                    && (self.cloud_deadline().await.is_none() || self.has_no_pods().await)
            }
        };
        if is_done {
            Progress::Done
        } else {
            Progress::Pending
        }
    }

    fn is_voter(&self) -> bool {
        self.cluster_view
            .is(|view| view.soft_state.configuration.is_voter(self.id))
    }

    async fn have_members_taken(&self, step: Step) -> bool {
        let question = self.gate.step_of_members(&self.warnings.node);
        let answer = timeout(QUESTION_TIMEOUT, question).await;
        matches!(answer, Ok(Ok(owed)) if owed.is_none_or(|owed| owed > step))
    }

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
