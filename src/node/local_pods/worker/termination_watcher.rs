//! [`TerminationWatcher`] asks the cloud every second whether this machine will be terminated. It informs two actors:
//! the session actor forwards the notice to the leader, and the membership actor gives up this node's leadership. The
//! leader records the notice in the Node object, where controllers read it and decide what to do. An operator can also
//! announce a termination (`kagero evict`), but this actor is not involved in that.
//!
//! Until a termination is at most [`DRAIN_PERIOD_MAX`] away, only `planned_stop.rs` learns of it.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_epochs::membership::leadership_transfer::{Leaving, SetLeaving};
use kagero_interfaces::cloud::{Cloud, CloudError, Notice};
use kagero_replica::periodic::every;
use kagero_resource::cache::nodes::DRAIN_PERIOD_MAX;
use tokio::sync::watch;
use tokio::time::Instant;

use super::session::TerminationNotice;
use super::session::assigning::IsDrained;
use super::session::notices::Shutdown;

/// How often the cloud is polled. On Azure, AWS and GCP, a local metadata service answers, and it expects frequent
/// polls.
const POLL_INTERVAL_MS: u64 = 1_000;
/// A deadline that moved by less than this counts as unchanged. The cloud reports the remaining time, so the computed
/// deadline varies with the latency of each response.
const DEADLINE_TOLERANCE_MS: u64 = 2_000;

/// The cloud has answered a poll for a termination notice.
#[derive(Message)]
#[rtype(result = "()")]
struct NoticePolled(Result<Option<Notice>, CloudError>);

/// The attempt to acknowledge the termination has finished. True if no pod was left and the cloud was informed.
#[derive(Message)]
#[rtype(result = "()")]
struct AcknowledgementFinished(bool);

/// The termination status of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Termination {
    NotPlanned,
    /// The cloud may soon pause or terminate the machine, but has set no time.
    AtRisk,
    PlannedAt(Instant),
    /// The operating system begins to shut down then.
    ShutdownAt(Instant),
}

/// The other parts of the node that the watcher informs or asks.
pub struct Collaborators {
    /// Forwards the termination notice to the leader.
    pub leader_session: Recipient<TerminationNotice>,
    /// Reports whether all pods are gone from this node.
    pub drain_status: Recipient<IsDrained>,
    /// Gives up this node's leadership.
    pub membership: Recipient<SetLeaving>,
    /// Returns true while this node is a voter, has visitors, or has volumes that are not saved yet.
    pub is_node_needed: Box<dyn Fn() -> bool>,
}

/// The actor. Invariant: `announced_status` is the status that the session actor and the membership actor last
/// received.
pub struct TerminationWatcher {
    cloud: Rc<dyn Cloud>,
    collaborators: Collaborators,
    /// Without it, a shutdown is announced like a termination by the cloud.
    shutdowns: Option<Recipient<Shutdown>>,
    announced_status: Termination,
    request_in_flight: bool,
    /// The last request to the cloud failed.
    is_failing: bool,
    /// The cloud has been informed that this node is drained (has no pods left), or that request is in flight.
    is_acknowledged: bool,
    /// The time of the termination in the cloud's last answer, if it is too far away to act on.
    distant_deadline: Option<Instant>,
    /// The time of the termination in the cloud's last answer, near or distant.
    deadline: watch::Sender<Option<Instant>>,
}

impl TerminationWatcher {
    /// Creates a watcher. Polling begins when the actor is started.
    pub fn new(cloud: Rc<dyn Cloud>, collaborators: Collaborators) -> Self {
        Self {
            cloud,
            collaborators,
            shutdowns: None,
            announced_status: Termination::NotPlanned,
            request_in_flight: false,
            is_failing: false,
            is_acknowledged: false,
            distant_deadline: None,
            deadline: watch::Sender::new(None),
        }
    }

    /// Announces the machine's own shutdowns to `shutdowns`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_shutdowns(mut self, shutdowns: Recipient<Shutdown>) -> Self {
        self.shutdowns = Some(shutdowns);
        self
    }

    /// Follows the time at which this machine will stop, however far away it is.
    pub fn deadline(&self) -> watch::Receiver<Option<Instant>> {
        self.deadline.subscribe()
    }

    fn poll(&mut self, ctx: &mut Context<Self>) {
        if self.request_in_flight {
            return;
        }
        self.request_in_flight = true;
        let (cloud, me) = (self.cloud.clone(), ctx.address());
        let task = async move { me.do_send(NoticePolled(cloud.notice().await)) };
        ctx.spawn(task.into_actor(self));
    }

    /// Returns the notice, unless it is about a termination that is still far away. Logs each such deadline once.
    fn unless_distant(&mut self, notice: Option<Notice>) -> Option<Notice> {
        let newest = match notice {
            Some(Notice::Termination { within }) => Some(Instant::now() + within),
            _ => None,
        };
        self.deadline
            .send_if_modified(|old| std::mem::replace(old, newest) != newest);
        let previous = self.distant_deadline.take();
        match notice {
            Some(Notice::Termination { within }) if within > DRAIN_PERIOD_MAX => {
                let deadline = Instant::now() + within;
                self.distant_deadline = Some(deadline);
                if previous.is_none_or(|old| distance_ms(old, deadline) >= DEADLINE_TOLERANCE_MS) {
                    tracing::info!(
                        "this machine will stop in {} minutes; its pods leave {} minutes before that",
                        within.as_secs() / 60,
                        DRAIN_PERIOD_MAX.as_secs() / 60
                    );
                }
                None
            }
            _ => notice,
        }
    }

    fn announce(&mut self, status: Termination) {
        let previous = std::mem::replace(&mut self.announced_status, status);
        let leaving = match status {
            Termination::NotPlanned => Leaving::No,
            Termination::AtRisk => Leaving::AtRisk,
            Termination::PlannedAt(_) | Termination::ShutdownAt(_) => Leaving::TerminationAnnounced,
        };
        self.collaborators.membership.do_send(SetLeaving(leaving));
        match (previous, status) {
            (_, Termination::PlannedAt(deadline)) => {
                self.collaborators
                    .leader_session
                    .do_send(TerminationNotice(Some(deadline)));
            }
            (Termination::PlannedAt(_), _) => self
                .collaborators
                .leader_session
                .do_send(TerminationNotice(None)),
            _ => {}
        }
        let plan = match (previous, status) {
            (_, Termination::ShutdownAt(time)) => Some(time),
            (Termination::ShutdownAt(_), _) => None,
            _ => return,
        };
        if let Some(shutdowns) = &self.shutdowns {
            shutdowns.do_send(Shutdown::Planned(plan));
        }
    }

    /// Informs the cloud that it may terminate this machine, once the node has no pods and no unsaved volume, and is
    /// not a voter. The machine can then be restarted sooner. If no other node can take over as a voter, this node
    /// keeps running until the deadline.
    fn acknowledge(&mut self, ctx: &mut Context<Self>) {
        if self.is_acknowledged || (self.collaborators.is_node_needed)() {
            return;
        }
        self.is_acknowledged = true;
        let cloud = self.cloud.clone();
        let drain_status = self.collaborators.drain_status.clone();
        let task = async move {
            if !drain_status.send(IsDrained).await.unwrap_or(false) {
                return false;
            }
            let result = cloud.acknowledge().await;
            match &result {
                Ok(()) => tracing::info!("no pod is left here: the cloud may take this machine"),
                Err(error) => tracing::info!(%error, "cannot tell the cloud that no pod is left"),
            }
            result.is_ok()
        };
        let me = ctx.address();
        ctx.spawn(async move { me.do_send(AcknowledgementFinished(task.await)) }.into_actor(self));
    }
}

impl Actor for TerminationWatcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.poll(ctx);
        every(ctx, Duration::from_millis(POLL_INTERVAL_MS), Self::poll);
    }
}

impl Handler<AcknowledgementFinished> for TerminationWatcher {
    type Result = ();

    fn handle(
        &mut self,
        AcknowledgementFinished(has_succeeded): AcknowledgementFinished,
        _: &mut Self::Context,
    ) {
        self.is_acknowledged = has_succeeded;
    }
}

impl Handler<NoticePolled> for TerminationWatcher {
    type Result = ();

    fn handle(&mut self, NoticePolled(answer): NoticePolled, ctx: &mut Self::Context) {
        self.request_in_flight = false;
        let remaining = self
            .distant_deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let notice = match answer {
            Ok(notice) => self.unless_distant(notice),
            // A known deadline holds although the cloud no longer answers.
            Err(_) if remaining.is_some_and(|within| within <= DRAIN_PERIOD_MAX) => {
                self.unless_distant(remaining.map(|within| Notice::Termination { within }))
            }
            Err(error) => {
                // Keep the last announcement. Log the error only once, and not every second.
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::warn!(%error, "cannot ask the cloud whether this machine will be evicted");
                }
                return;
            }
        };
        self.is_failing = false;
        match (self.announced_status, notice) {
            (Termination::NotPlanned, None) | (Termination::AtRisk, Some(Notice::AtRisk)) => {}
            (_, None) => {
                tracing::warn!("this machine is not going to be evicted any more");
                self.is_acknowledged = false;
                self.announce(Termination::NotPlanned);
            }
            (_, Some(Notice::AtRisk)) => {
                tracing::warn!("this machine may soon be paused or evicted");
                self.announce(Termination::AtRisk);
            }
            (announced_status, Some(Notice::Termination { within }))
                if self.shutdowns.is_some() && self.cloud.is_own_shutdown() =>
            {
                let time = Instant::now() + within;
                if !matches!(announced_status, Termination::ShutdownAt(previous) if within.is_zero() || distance_ms(previous, time) < DEADLINE_TOLERANCE_MS)
                {
                    tracing::warn!(?within, "this machine is going to shut down");
                    self.announce(Termination::ShutdownAt(time));
                }
            }
            (announced_status, Some(Notice::Termination { within })) => {
                let deadline = Instant::now() + within;
                if matches!(announced_status, Termination::PlannedAt(previous) if distance_ms(previous, deadline) < DEADLINE_TOLERANCE_MS)
                {
                    return self.acknowledge(ctx);
                }
                tracing::warn!(?within, "this machine is going to be evicted");
                self.announce(Termination::PlannedAt(deadline));
            }
        }
    }
}

/// Milliseconds between two moments.
fn distance_ms(a: Instant, b: Instant) -> u64 {
    let distance = a.max(b).duration_since(a.min(b));
    u64::try_from(distance.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use async_trait::async_trait;
    use kagero_interfaces::cloud::InstanceStatus;
    use tokio::sync::mpsc;

    use super::*;

    /// The cloud's response: the time of the termination, or that the machine is at risk.
    type CloudResponse = Result<Option<Termination>, CloudError>;

    struct CloudState {
        response: CloudResponse,
        acknowledgements: u32,
    }

    struct FakeCloud(Rc<RefCell<CloudState>>);

    #[async_trait(?Send)]
    impl Cloud for FakeCloud {
        async fn notice(&self) -> Result<Option<Notice>, CloudError> {
            Ok(match self.0.borrow().response.clone()? {
                Some(Termination::PlannedAt(deadline) | Termination::ShutdownAt(deadline)) => {
                    Some(Notice::Termination {
                        within: deadline.saturating_duration_since(Instant::now()),
                    })
                }
                Some(Termination::AtRisk) => Some(Notice::AtRisk),
                Some(Termination::NotPlanned) | None => None,
            })
        }

        async fn instance_status(&self, _: &str, _: &str) -> Result<InstanceStatus, CloudError> {
            Ok(InstanceStatus::Unknown)
        }

        async fn acknowledge(&self) -> Result<(), CloudError> {
            self.0.borrow_mut().acknowledgements += 1;
            Ok(())
        }
    }

    /// Records the watcher's announcements, and answers [`IsDrained`] with the value of `is_drained`.
    struct Recorder {
        announcements: mpsc::UnboundedSender<Option<Instant>>,
        leaving: mpsc::UnboundedSender<Leaving>,
        is_drained: Rc<RefCell<bool>>,
    }

    impl Actor for Recorder {
        type Context = Context<Self>;
    }

    impl Handler<TerminationNotice> for Recorder {
        type Result = ();

        fn handle(
            &mut self,
            TerminationNotice(deadline): TerminationNotice,
            _: &mut Self::Context,
        ) {
            self.announcements.send(deadline).unwrap();
        }
    }

    impl Handler<IsDrained> for Recorder {
        type Result = bool;

        fn handle(&mut self, _: IsDrained, _: &mut Self::Context) -> bool {
            *self.is_drained.borrow()
        }
    }

    impl Handler<SetLeaving> for Recorder {
        type Result = ();

        fn handle(&mut self, SetLeaving(leaving): SetLeaving, _: &mut Self::Context) {
            self.leaving.send(leaving).unwrap();
        }
    }

    #[actix::test]
    async fn reports_a_notice_once_and_its_withdrawal_once() {
        tokio::time::pause();
        let (sender, mut announcements) = mpsc::unbounded_channel();
        let (leaving, mut leave_messages) = mpsc::unbounded_channel();
        let is_drained = Rc::new(RefCell::new(false));
        let recorder = Recorder {
            announcements: sender,
            leaving,
            is_drained: is_drained.clone(),
        };
        let recorder = recorder.start();
        let cloud_state = Rc::new(RefCell::new(CloudState {
            response: Ok(None),
            acknowledgements: 0,
        }));
        let is_voter = Rc::new(RefCell::new(false));
        let is_voter_clone = is_voter.clone();
        let collaborators = Collaborators {
            leader_session: recorder.clone().recipient(),
            drain_status: recorder.clone().recipient(),
            membership: recorder.recipient(),
            is_node_needed: Box::new(move || *is_voter_clone.borrow()),
        };
        TerminationWatcher::new(Rc::new(FakeCloud(cloud_state.clone())), collaborators).start();
        let sleep = || tokio::time::sleep(Duration::from_secs(5));
        sleep().await;
        assert!(
            announcements.try_recv().is_err(),
            "expected no announcement"
        );
        cloud_state.borrow_mut().response = Ok(Some(Termination::AtRisk));
        sleep().await;
        assert_eq!(leave_messages.try_recv(), Ok(Leaving::AtRisk));
        assert!(leave_messages.try_recv().is_err() && announcements.try_recv().is_err());
        let deadline = Instant::now() + Duration::from_secs(30);
        cloud_state.borrow_mut().response = Ok(Some(Termination::PlannedAt(deadline)));
        let started_at = Instant::now();
        assert_eq!(announcements.recv().await, Some(Some(deadline)));
        assert!(started_at.elapsed() <= Duration::from_millis(POLL_INTERVAL_MS));
        sleep().await;
        assert_eq!(
            cloud_state.borrow().acknowledgements,
            0,
            "the termination was acknowledged although pods are left"
        );
        *is_voter.borrow_mut() = true;
        *is_drained.borrow_mut() = true;
        sleep().await;
        assert_eq!(
            cloud_state.borrow().acknowledgements,
            0,
            "the termination was acknowledged although the node is a voter"
        );
        *is_voter.borrow_mut() = false;
        sleep().await;
        assert_eq!(cloud_state.borrow().acknowledgements, 1);
        cloud_state.borrow_mut().response = Err(CloudError("busy".into()));
        sleep().await;
        assert!(
            announcements.try_recv().is_err(),
            "the notice should be sent only once"
        );
        cloud_state.borrow_mut().response = Ok(None);
        assert_eq!(announcements.recv().await, Some(None));
        sleep().await;
        assert!(
            announcements.try_recv().is_err(),
            "the withdrawal should be sent only once"
        );
        while leave_messages.try_recv().is_ok() {}
        let deadline = Instant::now() + DRAIN_PERIOD_MAX + Duration::from_secs(8);
        cloud_state.borrow_mut().response = Ok(Some(Termination::PlannedAt(deadline)));
        sleep().await;
        assert!(
            announcements.try_recv().is_err() && leave_messages.try_recv().is_err(),
            "a distant termination should have no effect yet"
        );
        sleep().await;
        assert_eq!(announcements.try_recv(), Ok(Some(deadline)));
    }
}
