//! [`LeaderSession`] is the node's side of the session with the leader. It accepts only the newest leader, and reports
//! to it the pods that leaders of earlier epochs assigned.
//!
//! It passes assignments to the node agent, and the agent's reports to the leader.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::agent::NodeAgent;
pub use super::current_leader::{CurrentLeader, GetCurrentLeader};
use crate::actors::leader::session::POLL_MS;
use crate::actors::membership::joiner::{Adopt, FoundByLeader, Joiner, SessionChanged};
use crate::actors::protocol::lease::LEASE;
use crate::actors::protocol::node_messages::{
    AssignPods, DescribeNode, HeldPod, LeasePods, PodReport, PodReports, WireAssignment, WireMap,
};
use crate::actors::protocol::wire::{ToLeader, ToNode};
use crate::env::clock::Clock;
use crate::raft::{ClusterId, PeerId, Term};

pub mod assigning;

/// Identifies one connection from a leader.
pub type SessionId = u64;

/// A leader has opened a session.
#[derive(Message)]
#[rtype(result = "SessionId")]
pub struct SessionOpened {
    /// Its cluster and epoch.
    pub cluster: ClusterId,
    /// Its term.
    pub term: Term,
    /// The incarnation that the leader wants to reach.
    pub to: PeerId,
    /// Its peer address; "" if it did not send one.
    pub leader: String,
    /// The range of this node's pods.
    pub pod_range: Option<String>,
    /// Sends the node's messages to the leader. Closed when the connection ends.
    pub answers: mpsc::Sender<ToLeader>,
}

/// The maximum number of messages queued for the leader. If the leader stops reading, the session is closed.
pub const OUTBOX_CAPACITY: usize = 256;

/// The maximum number of reports in one frame. Each has a few KB, so this is far below the frame limit.
const REPORTS_MAX: usize = 256;

/// The maximum number of pods in one assignment. Far more than any node runs, so a leader that sends more is faulty.
const PODS_MAX: usize = 10_000;

/// The maximum size of one assignment, in bytes. It equals the largest default quota, in case one node reads the whole
/// state.
const ASSIGNED_BYTES_MAX: usize = 2 << 30;

/// The size in bytes at which a frame of held pods is full. Adding the largest pod and its status still stays below the
/// frame limit.
const HELD_FRAME_BYTES: usize = 1 << 20;

/// The leader has sent a message.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReceivedFromLeader {
    /// The connection over which it came.
    pub session_id: SessionId,
    /// The message.
    pub message: ToNode,
}

/// The connection ended.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SessionEnded {
    /// The connection.
    pub session_id: SessionId,
}

/// A leader polls its nodes. One that was silent for this long may no longer lead.
const LEADER_SILENCE_TIMEOUT: Duration = Duration::from_millis(2 * POLL_MS);

/// The machine will be terminated at this time; `None` withdraws the announcement.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct Announced(pub Option<Instant>);

/// The maximum number of unacknowledged descriptions to remember. A leader that is this far behind grants no leases.
const UNACKNOWLEDGED_MAX: usize = 64;

/// The parts of the next assignment that have arrived.
#[derive(Default)]
struct Parts {
    maps: Vec<WireMap>,
    upsert: Vec<WireAssignment>,
    bytes: usize,
}

impl Parts {
    /// Whether the parts exceed the limits that a correct leader keeps.
    fn exceed_limits(&self) -> bool {
        self.upsert.len() > PODS_MAX || self.bytes > ASSIGNED_BYTES_MAX
    }
}

/// The current session.
struct CurrentSession {
    id: SessionId,
    cluster: ClusterId,
    term: Term,
    /// The leader's peer address; "" if it did not send one.
    leader: String,
    /// The range of this node's pods, as the leader knows it.
    pod_range: Option<String>,
    /// When its last message arrived.
    last_received: Instant,
    /// Dropping it ends the connection.
    answers: mpsc::Sender<ToLeader>,
    parts: Parts,
    /// The held pods and the termination notice were sent, so the next description opens the session.
    greeted: bool,
    opened: bool,
    /// The leader has sent its full set, so it can use reports.
    assigned: bool,
    /// The number of each description that was sent, with the time since boot just before it was sent.
    sent: VecDeque<(u64, Duration)>,
}

/// The actor. Invariants: the (epoch, term) of the current session never decreases, and its cluster never changes; at
/// most one description is in progress for a session; messages and reports wait only while the agent reads an
/// assignment.
pub struct LeaderSession {
    id: PeerId,
    clock: Rc<dyn Clock>,
    agent: Addr<NodeAgent>,
    joiner: Addr<Joiner>,
    current: Option<CurrentSession>,
    cluster: Option<u64>,
    highest_term: (u64, Term),
    next_session_id: SessionId,
    /// The session for which the agent is describing the node.
    describing: Option<SessionId>,
    /// The number of the last description.
    description_count: u64,
    /// The agent is reading an assignment, which may take many seconds. Polls are answered meanwhile.
    assigning: bool,
    /// Messages from leaders that wait until the agent has finished reading.
    waiting: VecDeque<ReceivedFromLeader>,
    /// Reports from the agent that wait until it has finished reading, by UID.
    waiting_reports: BTreeMap<String, PodReport>,
    /// The pods that this node must run, by UID, as they were last assigned.
    wanted_pods: BTreeMap<String, WireAssignment>,
    /// The epoch of the leader that assigned them.
    assigned_epoch: u64,
    /// The newest report of each of them, for the next leader.
    reports: BTreeMap<String, PodReport>,
    /// The last announcement about the machine's termination, if there was any. Every leader receives it.
    announced: Option<Announced>,
}

impl LeaderSession {
    /// Creates the actor, without a session.
    pub fn new(
        id: PeerId,
        clock: Rc<dyn Clock>,
        agent: Addr<NodeAgent>,
        joiner: Addr<Joiner>,
    ) -> Self {
        Self {
            id,
            clock,
            agent,
            joiner,
            current: None,
            cluster: None,
            highest_term: (0, 0),
            next_session_id: 0,
            describing: None,
            description_count: 0,
            assigning: false,
            waiting: VecDeque::new(),
            waiting_reports: BTreeMap::new(),
            wanted_pods: BTreeMap::new(),
            assigned_epoch: 0,
            reports: BTreeMap::new(),
            announced: None,
        }
    }

    /// Records which pods are wanted, and drops the reports of others.
    fn update_wanted(&mut self, full: bool, upsert: &[WireAssignment], remove: &[String]) {
        if full {
            self.wanted_pods.clear();
        }
        let by_uid = |assignment: &WireAssignment| (assignment.uid.clone(), assignment.clone());
        self.wanted_pods.extend(upsert.iter().map(by_uid));
        for uid in remove {
            self.wanted_pods.remove(uid);
        }
        let wanted_pods = &self.wanted_pods;
        self.reports.retain(|uid, _| wanted_pods.contains_key(uid));
    }

    /// Sends a message to the leader. A full buffer means that the leader does not read: the session is closed, and the
    /// next one begins with everything again.
    fn send(&mut self, message: ToLeader) {
        let Some(current) = &self.current else { return };
        if let Err(error) = current.answers.try_send(message) {
            self.close_session(&error);
        }
    }

    fn is_current(&self, session_id: SessionId) -> bool {
        let current = self.current.as_ref();
        current.is_some_and(|current| current.id == session_id)
    }

    /// The agent has accepted an assignment.
    fn on_assigned(&mut self, session_id: SessionId, assign: &AssignPods) {
        self.update_wanted(assign.full, &assign.upsert, &assign.remove);
        if assign.full {
            if assign.epoch > self.assigned_epoch {
                // The new epoch may not know that these pods were deleted, and may want them again. The agent reports
                // again which ones are gone.
                self.reports.retain(|_, report| !report.gone);
            }
            self.assigned_epoch = assign.epoch;
        }
        let current = self.current.as_mut();
        let Some(current) = current.filter(|current| current.id == session_id) else {
            return;
        };
        let is_first = assign.full && !current.assigned;
        current.assigned |= assign.full;
        if is_first {
            let reports = self.reports.values().cloned().collect();
            self.send_reports(reports);
        }
    }

    /// Handles the leader's acknowledgement of a description. The lease is ignored until this node has received the
    /// leader's full set of pods.
    fn on_lease(&mut self, number: u64, start: bool) {
        let Some(current) = self.current.as_mut().filter(|current| current.assigned) else {
            return;
        };
        while let Some((sent, at)) = current.sent.pop_front() {
            if sent == number {
                self.agent.do_send(LeasePods {
                    epoch: current.cluster.epoch,
                    term: current.term,
                    until: at + LEASE,
                    start,
                });
            } else if sent > number {
                current.sent.push_front((sent, at));
                return;
            }
        }
    }

    /// Closes the session. The leader sends everything again in the next one.
    fn close_session(&mut self, reason: &dyn std::fmt::Display) {
        tracing::warn!(%reason, "closing the session with the leader");
        self.current = None;
        self.joiner.do_send(SessionChanged(None));
    }

    fn check_parts_limits(&mut self) {
        let current = self.current.as_ref();
        if current.is_some_and(|current| current.parts.exceed_limits()) {
            self.close_session(&"the leader assigns more than any node runs");
        }
    }

    /// Sends reports, in frames that are never too large.
    fn send_reports(&mut self, reports: Vec<PodReport>) {
        let mut remaining = reports.into_iter().peekable();
        while remaining.peek().is_some() {
            let batch = remaining.by_ref().take(REPORTS_MAX).collect();
            self.send(ToLeader::Reports(batch));
        }
    }

    /// Sends the pods that leaders of earlier epochs assigned and that this node still has. These are the pods that
    /// have a report and are not gone.
    fn send_held(&mut self) {
        let held = self.wanted_pods.iter().filter_map(|(uid, pod)| {
            let report = self.reports.get(uid).filter(|report| !report.gone)?;
            Some(HeldPod {
                uid: uid.clone(),
                pod: pod.pod.clone(),
                seal: pod.seal.clone(),
                status: report.status.clone(),
            })
        });
        let (mut part, mut bytes) = (Vec::new(), 0);
        for pod in held.collect::<Vec<_>>() {
            bytes += pod.pod.len() + pod.status.len();
            part.push(pod);
            if bytes >= HELD_FRAME_BYTES {
                self.send(ToLeader::Holds(std::mem::take(&mut part)));
                bytes = 0;
            }
        }
        if !part.is_empty() {
            self.send(ToLeader::Holds(part));
        }
    }

    /// Sends the time at which the machine will be terminated.
    fn send_announced(&mut self) {
        let Some(Announced(deadline)) = self.announced else {
            return;
        };
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let millis = left.map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        self.send(ToLeader::Evicting(millis));
    }

    /// Why a session is refused, if it is.
    fn refusal(&self, cluster: ClusterId, term: Term, to: PeerId) -> Option<&'static str> {
        if to != self.id {
            Some("another incarnation runs here")
        } else if self.cluster.is_some_and(|own| own != cluster.id) {
            Some("this node belongs to another cluster")
        } else if (cluster.epoch, term) < self.highest_term {
            Some("a newer leader is known")
        } else {
            None
        }
    }

    /// Sends the information that a leader needs before it assigns pods, and then opens the session.
    fn greet(&mut self, ctx: &mut Context<Self>) {
        let Some(current) = self.current.as_mut().filter(|current| !current.greeted) else {
            return;
        };
        current.greeted = true;
        if current.cluster.epoch > self.assigned_epoch {
            self.send_held();
        }
        self.send_announced();
        self.send_description(ctx);
    }

    /// Asks the agent to describe the node, and sends the description. There is one such request at a time: an engine
    /// that hangs delays a description, and it must not arrive after a later one.
    fn send_description(&mut self, ctx: &mut Context<Self>) {
        let Some(current) = &self.current else {
            return;
        };
        let session_id = current.id;
        let pod_range = current.pod_range.clone();
        if self.describing == Some(session_id) {
            return;
        }
        self.describing = Some(session_id);
        let request = self
            .agent
            .send(DescribeNode { pod_range })
            .into_actor(self)
            .map(move |described, this, _| {
                if this.describing == Some(session_id) {
                    this.describing = None;
                }
                let now = this.clock.since_boot();
                let current = this
                    .current
                    .as_mut()
                    .filter(|current| current.id == session_id);
                if let (Ok(mut description), Some(current)) = (described, current) {
                    this.description_count += 1;
                    description.number = this.description_count;
                    current.sent.push_back((this.description_count, now));
                    if current.sent.len() > UNACKNOWLEDGED_MAX {
                        current.sent.pop_front();
                    }
                    let is_opening = current.greeted && !current.opened;
                    current.opened |= is_opening;
                    this.send(if is_opening {
                        ToLeader::Opened(description)
                    } else {
                        ToLeader::Alive(description)
                    });
                }
            });
        ctx.spawn(request);
    }
}

impl Actor for LeaderSession {
    type Context = Context<Self>;
}

impl Handler<SessionOpened> for LeaderSession {
    type Result = SessionId;

    fn handle(&mut self, opened: SessionOpened, ctx: &mut Self::Context) -> SessionId {
        self.next_session_id += 1;
        let SessionOpened {
            cluster,
            term,
            to,
            leader,
            pod_range,
            answers,
        } = opened;
        if let Some(reason) = self.refusal(cluster, term, to) {
            if to != self.id {
                self.joiner.do_send(FoundByLeader { leader });
            }
            // If this cannot be sent either, the leader notices the silence.
            let _ = answers.try_send(ToLeader::Refused(reason.to_owned()));
            return self.next_session_id;
        }
        self.cluster = Some(cluster.id);
        self.highest_term = (cluster.epoch, term);
        self.current = Some(CurrentSession {
            id: self.next_session_id,
            cluster,
            term,
            leader: leader.clone(),
            pod_range: pod_range.clone(),
            last_received: Instant::now(),
            answers,
            parts: Parts::default(),
            greeted: false,
            opened: false,
            assigned: false,
            sent: VecDeque::new(),
        });
        // The leader's epoch has begun. If this node is still in an earlier epoch, it must move to this one.
        self.joiner.do_send(Adopt(cluster));
        self.joiner.do_send(SessionChanged(Some(leader.clone())));
        let session_id = self.next_session_id;
        if self.assigning {
            // The held pods are only known once the agent has accepted the earlier leader's assignment.
            let message = ToNode::Open {
                cluster,
                term,
                to,
                leader,
                pod_range,
            };
            self.queue_message(ReceivedFromLeader {
                session_id,
                message,
            });
        } else {
            self.greet(ctx);
        }
        session_id
    }
}

impl Handler<ReceivedFromLeader> for LeaderSession {
    type Result = ();

    fn handle(
        &mut self,
        ReceivedFromLeader {
            session_id,
            message,
        }: ReceivedFromLeader,
        ctx: &mut Self::Context,
    ) {
        let Some(current) = self
            .current
            .as_mut()
            .filter(|current| current.id == session_id)
        else {
            return;
        };
        if current.last_received.elapsed() >= LEADER_SILENCE_TIMEOUT {
            // While it had no leader, this node may have made a promise in a recovery.
            self.joiner.do_send(Adopt(current.cluster));
        }
        current.last_received = Instant::now();
        match message {
            // If its polls are not answered, a leader closes the session, and begins the next one with the same
            // assignment.
            ToNode::Poll => self.send_description(ctx),
            message if self.assigning => {
                self.queue_message(ReceivedFromLeader {
                    session_id,
                    message,
                });
            }
            message => self.handle_message(session_id, message, ctx),
        }
    }
}

impl LeaderSession {
    /// Handles a leader's message, unless another session was opened since.
    fn handle_message(&mut self, session_id: SessionId, message: ToNode, ctx: &mut Context<Self>) {
        let Some(current) = self
            .current
            .as_mut()
            .filter(|current| current.id == session_id)
        else {
            return;
        };
        match message {
            ToNode::Open { .. } => self.greet(ctx),
            ToNode::Poll => {}
            ToNode::Lease { number, start } => self.on_lease(number, start),
            ToNode::Maps(maps) => {
                current.parts.bytes += maps.iter().map(WireMap::bytes).sum::<usize>();
                current.parts.maps.extend(maps);
                self.check_parts_limits();
            }
            ToNode::Part(part) => {
                let bytes = part.iter().map(|assignment| assignment.pod.len());
                current.parts.bytes += bytes.sum::<usize>();
                current.parts.upsert.extend(part);
                self.check_parts_limits();
            }
            ToNode::Assign {
                full,
                upsert: last,
                remove,
            } => {
                let Parts {
                    maps, mut upsert, ..
                } = std::mem::take(&mut current.parts);
                upsert.extend(last);
                let assign = AssignPods {
                    epoch: current.cluster.epoch,
                    term: current.term,
                    full,
                    maps,
                    upsert,
                    remove,
                };
                self.assign(session_id, assign, ctx);
            }
        }
    }
}

impl Handler<GetCurrentLeader> for LeaderSession {
    type Result = MessageResult<GetCurrentLeader>;

    fn handle(&mut self, _: GetCurrentLeader, _: &mut Self::Context) -> Self::Result {
        let current = self.current.as_ref();
        let recent =
            current.filter(|current| current.last_received.elapsed() < LEADER_SILENCE_TIMEOUT);
        MessageResult(recent.map(|current| CurrentLeader {
            cluster: current.cluster,
            address: current.leader.clone(),
        }))
    }
}

impl Handler<SessionEnded> for LeaderSession {
    type Result = ();

    fn handle(&mut self, SessionEnded { session_id }: SessionEnded, _: &mut Self::Context) {
        if self.is_current(session_id) {
            self.current = None;
            self.joiner.do_send(SessionChanged(None));
        }
    }
}

impl Handler<Announced> for LeaderSession {
    type Result = ();

    fn handle(&mut self, announced: Announced, _: &mut Self::Context) {
        self.announced = Some(announced);
        self.send_announced();
    }
}

impl Handler<PodReports> for LeaderSession {
    type Result = ();

    fn handle(&mut self, PodReports(reports): PodReports, _: &mut Self::Context) {
        if self.assigning {
            let reports = reports.into_iter();
            self.waiting_reports
                .extend(reports.map(|report| (report.uid.clone(), report)));
        } else {
            self.on_reports(reports);
        }
    }
}

#[cfg(test)]
mod tests;
