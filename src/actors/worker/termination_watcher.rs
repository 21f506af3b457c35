//! [`TerminationWatcher`] asks the cloud every second whether this machine will be terminated. It informs the session with
//! the leader, which tells the leader, and this node's membership keeper, which gives up leadership.
//!
//! Controllers read the announcement from the Node object and decide what to do. An operator's announcement
//! (`kagero evict`) is written to the Node object without this actor.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use tokio::time::Instant;

use super::session::Announced;
use super::session::assigning::IsDrained;
use crate::actors::membership::leadership_transfer::{Leave, Leaving};
use crate::actors::periodic::every;
use crate::env::cloud::{Cloud, CloudError, Notice};

/// How often the cloud is asked. Azure, AWS and GCP all answer locally and ask for no less.
const POLL_INTERVAL_MS: u64 = 1_000;
/// A deadline that moved by less than this counts as unchanged. The cloud reports the remaining time, so the computed
/// deadline varies with the latency of each response.
const DEADLINE_TOLERANCE_MS: u64 = 2_000;

/// The cloud answered.
#[derive(Message)]
#[rtype(result = "()")]
struct Polled(Result<Option<Notice>, CloudError>);

/// The check for remaining pods has finished. True if the cloud was informed that the node is drained.
#[derive(Message)]
#[rtype(result = "()")]
struct Acknowledged(bool);

/// The termination status of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Termination {
    NotPlanned,
    AtRisk,
    Ends(Instant),
}

/// The actors that the watcher informs, and those that report whether this node is drained.
pub struct Neighbours {
    /// Forwards the termination notice to the leader.
    pub leader_session: Recipient<Announced>,
    /// Reports whether pods are left.
    pub drained: Recipient<IsDrained>,
    /// Gives up leadership.
    pub membership: Recipient<Leave>,
    /// Whether this node votes, or has volumes that are not saved yet.
    pub is_needed: Box<dyn Fn() -> bool>,
}

/// The actor. Invariant: `announced` is the status that the session and the membership keeper last received.
pub struct TerminationWatcher {
    cloud: Rc<dyn Cloud>,
    neighbours: Neighbours,
    announced: Termination,
    request_in_flight: bool,
    /// The last request to the cloud failed.
    is_failing: bool,
    /// The cloud has been informed that this node is drained, or that request is in flight.
    acknowledged: bool,
}

impl TerminationWatcher {
    /// A watcher that begins when it is started.
    pub fn new(cloud: Rc<dyn Cloud>, neighbours: Neighbours) -> Self {
        Self {
            cloud,
            neighbours,
            announced: Termination::NotPlanned,
            request_in_flight: false,
            is_failing: false,
            acknowledged: false,
        }
    }

    fn poll(&mut self, ctx: &mut Context<Self>) {
        if self.request_in_flight {
            return;
        }
        self.request_in_flight = true;
        let (cloud, me) = (self.cloud.clone(), ctx.address());
        let task = async move { me.do_send(Polled(cloud.notice().await)) };
        ctx.spawn(task.into_actor(self));
    }

    fn announce(&mut self, status: Termination) {
        let previous = std::mem::replace(&mut self.announced, status);
        let leaving = match status {
            Termination::NotPlanned => Leaving::No,
            Termination::AtRisk => Leaving::AtRisk,
            Termination::Ends(_) => Leaving::Announced,
        };
        self.neighbours.membership.do_send(Leave(leaving));
        match (previous, status) {
            (_, Termination::Ends(deadline)) => {
                self.neighbours
                    .leader_session
                    .do_send(Announced(Some(deadline)));
            }
            (Termination::Ends(_), _) => self.neighbours.leader_session.do_send(Announced(None)),
            _ => {}
        }
    }

    /// Informs the cloud that it may terminate this machine, once the node has no pods, no vote and no unsaved volume.
    /// The machine can then be restarted sooner. A voter without a replacement keeps running until the deadline.
    fn acknowledge(&mut self, ctx: &mut Context<Self>) {
        if self.acknowledged || (self.neighbours.is_needed)() {
            return;
        }
        self.acknowledged = true;
        let (cloud, drained) = (self.cloud.clone(), self.neighbours.drained.clone());
        let task = async move {
            if !drained.send(IsDrained).await.unwrap_or(false) {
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
        ctx.spawn(async move { me.do_send(Acknowledged(task.await)) }.into_actor(self));
    }
}

impl Actor for TerminationWatcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.poll(ctx);
        every(ctx, Duration::from_millis(POLL_INTERVAL_MS), Self::poll);
    }
}

impl Handler<Acknowledged> for TerminationWatcher {
    type Result = ();

    fn handle(&mut self, Acknowledged(done): Acknowledged, _: &mut Self::Context) {
        self.acknowledged = done;
    }
}

impl Handler<Polled> for TerminationWatcher {
    type Result = ();

    fn handle(&mut self, Polled(answer): Polled, ctx: &mut Self::Context) {
        self.request_in_flight = false;
        let notice = match answer {
            Ok(notice) => notice,
            Err(error) => {
                // An announcement stays valid. The error is logged once, not every second.
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::warn!(%error, "cannot ask the cloud whether this machine will be evicted");
                }
                return;
            }
        };
        self.is_failing = false;
        match (self.announced, notice) {
            (Termination::NotPlanned, None) | (Termination::AtRisk, Some(Notice::AtRisk)) => {}
            (_, None) => {
                tracing::warn!("this machine is not going to be evicted any more");
                self.acknowledged = false;
                self.announce(Termination::NotPlanned);
            }
            (_, Some(Notice::AtRisk)) => {
                tracing::warn!("this machine may soon stand still or be evicted");
                self.announce(Termination::AtRisk);
            }
            (announced, Some(Notice::Ends { within })) => {
                let deadline = Instant::now() + within;
                if matches!(announced, Termination::Ends(previous) if distance_ms(previous, deadline) < DEADLINE_TOLERANCE_MS)
                {
                    return self.acknowledge(ctx);
                }
                tracing::warn!(?within, "this machine is going to be evicted");
                self.announce(Termination::Ends(deadline));
            }
        }
    }
}

/// Milliseconds between two moments.
fn distance_ms(a: Instant, b: Instant) -> u64 {
    let between = a.max(b).duration_since(a.min(b));
    u64::try_from(between.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use async_trait::async_trait;
    use tokio::sync::mpsc;

    use super::*;
    use crate::env::cloud::InstanceStatus;

    /// The cloud's response: the time of the termination, or that the machine is at risk.
    type CloudResponse = Result<Option<Termination>, CloudError>;

    /// A cloud that returns the response that the test sets, and counts acknowledgements.
    struct FakeCloud(Rc<RefCell<(CloudResponse, u32)>>);

    #[async_trait(?Send)]
    impl Cloud for FakeCloud {
        async fn notice(&self) -> Result<Option<Notice>, CloudError> {
            Ok(match self.0.borrow().0.clone()? {
                Some(Termination::Ends(deadline)) => Some(Notice::Ends {
                    within: deadline.saturating_duration_since(Instant::now()),
                }),
                Some(Termination::AtRisk) => Some(Notice::AtRisk),
                Some(Termination::NotPlanned) | None => None,
            })
        }

        async fn instance_status(&self, _: &str, _: &str) -> Result<InstanceStatus, CloudError> {
            Ok(InstanceStatus::Unknown)
        }

        async fn acknowledge(&self) -> Result<(), CloudError> {
            self.0.borrow_mut().1 += 1;
            Ok(())
        }
    }

    /// Records the watcher's announcements, and reports whether pods are left.
    struct Recorder {
        announcements: mpsc::UnboundedSender<Option<Instant>>,
        leaving: mpsc::UnboundedSender<Leaving>,
        drained: Rc<RefCell<bool>>,
    }

    impl Actor for Recorder {
        type Context = Context<Self>;
    }

    impl Handler<Announced> for Recorder {
        type Result = ();

        fn handle(&mut self, Announced(deadline): Announced, _: &mut Self::Context) {
            self.announcements.send(deadline).unwrap();
        }
    }

    impl Handler<IsDrained> for Recorder {
        type Result = bool;

        fn handle(&mut self, _: IsDrained, _: &mut Self::Context) -> bool {
            *self.drained.borrow()
        }
    }

    impl Handler<Leave> for Recorder {
        type Result = ();

        fn handle(&mut self, Leave(leaving): Leave, _: &mut Self::Context) {
            self.leaving.send(leaving).unwrap();
        }
    }

    #[actix::test]
    async fn reports_a_notice_once_and_its_withdrawal_once() {
        tokio::time::pause();
        let (sender, mut announcements) = mpsc::unbounded_channel();
        let (leaving, mut leave_messages) = mpsc::unbounded_channel();
        let drained = Rc::new(RefCell::new(false));
        let recorder = Recorder {
            announcements: sender,
            leaving,
            drained: drained.clone(),
        };
        let recorder = recorder.start();
        let response = Rc::new(RefCell::new((Ok(None), 0)));
        let is_voter = Rc::new(RefCell::new(false));
        let is_voter_clone = is_voter.clone();
        let neighbours = Neighbours {
            leader_session: recorder.clone().recipient(),
            drained: recorder.clone().recipient(),
            membership: recorder.recipient(),
            is_needed: Box::new(move || *is_voter_clone.borrow()),
        };
        TerminationWatcher::new(Rc::new(FakeCloud(response.clone())), neighbours).start();
        let sleep = || tokio::time::sleep(Duration::from_secs(5));
        sleep().await;
        assert!(announcements.try_recv().is_err(), "nothing is announced");
        response.borrow_mut().0 = Ok(Some(Termination::AtRisk));
        sleep().await;
        assert_eq!(leave_messages.try_recv(), Ok(Leaving::AtRisk));
        assert!(leave_messages.try_recv().is_err() && announcements.try_recv().is_err());
        let deadline = Instant::now() + Duration::from_secs(30);
        response.borrow_mut().0 = Ok(Some(Termination::Ends(deadline)));
        let started_at = Instant::now();
        assert_eq!(announcements.recv().await, Some(Some(deadline)));
        assert!(started_at.elapsed() <= Duration::from_millis(POLL_INTERVAL_MS));
        sleep().await;
        assert_eq!(response.borrow().1, 0, "pods are left");
        *is_voter.borrow_mut() = true;
        *drained.borrow_mut() = true;
        sleep().await;
        assert_eq!(response.borrow().1, 0, "the node still votes");
        *is_voter.borrow_mut() = false;
        sleep().await;
        assert_eq!(response.borrow().1, 1, "acknowledged once");
        response.borrow_mut().0 = Err(CloudError("busy".into()));
        sleep().await;
        assert!(
            announcements.try_recv().is_err(),
            "the notice is sent only once"
        );
        response.borrow_mut().0 = Ok(None);
        assert_eq!(announcements.recv().await, Some(None));
        sleep().await;
        assert!(
            announcements.try_recv().is_err(),
            "the withdrawal is sent only once"
        );
    }
}
