//! [`LeaderSession`] is the node's side of the session with the leader. It accepts only the newest leader. It passes
//! assignments (the pods to run) to the node agent, and passes the agent's reports to the leader.
//!
//! An *epoch* is a generation of the cluster; a recovery begins a new one. A leader of a new epoch also receives the
//! *held* pods: those from earlier epochs that this node still has. A *description* is the node's heartbeat message.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_epochs::membership::joiner::{EnterEpoch, FoundByLeader, Joiner, SessionChanged};
use kagero_interfaces::clock::Clock;
pub use kagero_protocol::current_leader::{CurrentLeader, GetCurrentLeader};
use kagero_protocol::lease::LEASE;
use kagero_protocol::node_messages::{
    AssignPods, DescribeNode, FIRST_DESCRIPTION, HeldPod, LeasePods, POLL_MS, PodReport,
    PodReports, WireMap, WirePod,
};
use kagero_protocol::parts::split_by_size;
use kagero_protocol::wire::{ToLeader, ToNode};
use kagero_raft::{ClusterId, PeerId, Term};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::agent::NodeAgent;

pub mod assigning;
pub mod notices;

/// Identifies one connection from a leader.
pub type SessionId = u64;

/// A leader has opened a session.
#[derive(Message)]
#[rtype(result = "SessionId")]
pub struct SessionOpened {
    /// The leader's cluster and epoch.
    pub cluster: ClusterId,
    /// The leader's term.
    pub term: Term,
    /// The id of the node process that the leader wants to reach.
    pub to: PeerId,
    /// The leader's peer address; "" if the leader did not send an address.
    pub leader: String,
    /// The IP range of this node's pods.
    pub pod_range: Option<String>,
    /// Sends the node's messages to the leader. Closed when the connection ends.
    pub outbox: mpsc::Sender<ToLeader>,
}

/// The maximum number of messages queued for the leader. If the leader stops reading, the session is closed.
pub const OUTBOX_CAPACITY: usize = 256;

/// The maximum number of pods in one assignment. No node runs this many pods, so a leader that sends more is faulty.
const PODS_MAX: usize = 10_000;

/// The maximum size of one assignment, in bytes. It equals the largest default quota for the cluster's state, because
/// the pods of one node may read the whole state.
const ASSIGNMENT_BYTES_MAX: usize = 2 << 30;

/// The size of a frame of held pods, unless one pod alone is larger.
const HELD_FRAME_BYTES: usize = 1 << 20;

/// The leader has sent a message.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReceivedFromLeader {
    /// The connection on which the message arrived.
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

/// The leader polls this many times less often on this connection, because the cluster is large.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SessionSlowed(#[doc(hidden)] pub SessionId, #[doc(hidden)] pub u32);

/// A leader polls its nodes regularly. A leader that has sent nothing for this long may have lost its leadership.
const LEADER_SILENCE_TIMEOUT: Duration = Duration::from_millis(2 * POLL_MS);

/// Announces when the cloud will terminate this machine; `None` withdraws the notice.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct TerminationNotice(pub Option<Instant>);

/// How many unacknowledged node descriptions are remembered. The acknowledgement of a forgotten one is ignored.
const UNACKNOWLEDGED_MAX: usize = 64;

/// The parts of the next assignment that have arrived.
#[derive(Default)]
struct AssignmentParts {
    maps: Vec<WireMap>,
    upsert: Vec<WirePod>,
    bytes: usize,
}

impl AssignmentParts {
    /// Whether the parts are larger than any assignment from a correct leader.
    fn exceed_limits(&self) -> bool {
        self.upsert.len() > PODS_MAX || self.bytes > ASSIGNMENT_BYTES_MAX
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
    /// When the leader's last message arrived.
    last_received: Instant,
    silence_timeout: Duration,
    /// Sends messages to the leader. Dropping this sender ends the connection.
    outbox: mpsc::Sender<ToLeader>,
    parts: AssignmentParts,
    /// The held pods and the termination notice were sent, so the next description is sent as `ToLeader::Opened`.
    is_greeted: bool,
    /// `ToLeader::Opened` was sent.
    is_opened: bool,
    /// The leader has sent its full set of pods, so the leader is ready for reports about them.
    has_full_set: bool,
    /// The number and the sending time (since boot) of each description that the leader has not acknowledged.
    unacked: VecDeque<(u64, Duration)>,
}

/// The actor. Invariants: the (epoch, term) of the current session never decreases, and the cluster never changes.
/// A session has at most one description in progress. Messages and reports are queued only while the agent decodes
/// an assignment.
pub struct LeaderSession {
    id: PeerId,
    clock: Rc<dyn Clock>,
    agent: Addr<NodeAgent>,
    joiner: Addr<Joiner>,
    current: Option<CurrentSession>,
    cluster_id: Option<u64>,
    highest_epoch_term: (u64, Term),
    next_session_id: SessionId,
    /// The session for which the agent is describing the node.
    describing_for: Option<SessionId>,
    /// The number of the last description.
    description_count: u64,
    /// The agent is decoding an assignment, which may take many seconds. Polls are answered meanwhile.
    is_decoding: bool,
    /// Messages from leaders that wait until the agent has decoded the assignment.
    queued_messages: VecDeque<ReceivedFromLeader>,
    /// Reports that wait until the agent has decoded the assignment, by pod UID.
    queued_reports: BTreeMap<String, PodReport>,
    /// The pods that this node must run, by UID, as they were last assigned.
    wanted_pods: BTreeMap<String, WirePod>,
    /// The epoch of the leader that assigned `wanted_pods`.
    assigned_epoch: u64,
    /// The newest report about each wanted pod. A new leader receives all these reports.
    reports: BTreeMap<String, PodReport>,
    /// The last notice about the machine's termination, if any. Every leader receives it.
    notice: Option<TerminationNotice>,
    /// The same for a shutdown. It is announced unless there is a termination.
    shutdown: Option<notices::Shutdown>,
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
            cluster_id: None,
            highest_epoch_term: (0, 0),
            next_session_id: 0,
            describing_for: None,
            description_count: FIRST_DESCRIPTION - 1,
            is_decoding: false,
            queued_messages: VecDeque::new(),
            queued_reports: BTreeMap::new(),
            wanted_pods: BTreeMap::new(),
            assigned_epoch: 0,
            reports: BTreeMap::new(),
            notice: None,
            shutdown: None,
        }
    }

    /// Updates `wanted_pods`, and drops the reports about pods that are no longer wanted.
    fn update_wanted(&mut self, full: bool, upsert: &[WirePod], remove: &[String]) {
        if full {
            self.wanted_pods.clear();
        }
        let by_uid = |assignment: &WirePod| (assignment.uid.clone(), assignment.clone());
        self.wanted_pods.extend(upsert.iter().map(by_uid));
        for uid in remove {
            self.wanted_pods.remove(uid);
        }
        let wanted_pods = &self.wanted_pods;
        self.reports.retain(|uid, _| wanted_pods.contains_key(uid));
    }

    /// Sends a message to the leader. If the buffer is full, the leader is not reading, so the session is closed.
    /// The next session sends all information again.
    fn send(&mut self, message: ToLeader) {
        let Some(current) = &self.current else { return };
        if let Err(error) = current.outbox.try_send(message) {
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
                // The new epoch may not know that some pods were deleted, and may want those pods again. So drop the
                // old `gone` reports. The agent sends new reports for the pods that are still gone.
                self.reports.retain(|_, report| !report.gone);
            }
            self.assigned_epoch = assign.epoch;
        }
        let current = self.current.as_mut();
        let Some(current) = current.filter(|current| current.id == session_id) else {
            return;
        };
        let is_first_full_set = assign.full && !current.has_full_set;
        current.has_full_set |= assign.full;
        if is_first_full_set {
            let reports = self.reports.values().cloned().collect();
            self.send_reports(reports);
        }
    }

    /// Handles the leader's acknowledgement of a description. It grants a lease: a temporary permission to run pods
    /// that must never run on two nodes at once. It is ignored until the leader has sent its full set of pods.
    fn on_lease(&mut self, number: u64, may_start: bool) {
        let Some(current) = self.current.as_mut().filter(|current| current.has_full_set) else {
            return;
        };
        while let Some((sent_number, sent_at)) = current.unacked.pop_front() {
            if sent_number == number {
                self.agent.do_send(LeasePods {
                    epoch: current.cluster.epoch,
                    term: current.term,
                    until: sent_at + LEASE,
                    start: may_start,
                });
            } else if sent_number > number {
                current.unacked.push_front((sent_number, sent_at));
                return;
            }
        }
    }

    /// Closes the session. The leader sends all pods again in the next session.
    fn close_session(&mut self, reason: &dyn std::fmt::Display) {
        tracing::warn!(%reason, "closing the session with the leader");
        self.current = None;
        self.joiner.do_send(SessionChanged(None));
    }

    fn close_if_parts_exceed_limits(&mut self) {
        let current = self.current.as_ref();
        if current.is_some_and(|current| current.parts.exceed_limits()) {
            self.close_session(&"the leader's assignment is too large");
        }
    }

    /// Sends the pods that leaders of earlier epochs assigned and that this node still has. The node has a pod if
    /// there is a report about the pod, and the report does not say "gone".
    fn send_held_pods(&mut self) {
        let held = self.wanted_pods.iter().filter_map(|(uid, pod)| {
            let report = self.reports.get(uid).filter(|report| !report.gone)?;
            Some(HeldPod {
                uid: uid.clone(),
                pod: pod.pod.clone(),
                signature: pod.signature.clone(),
                status: report.status.clone(),
            })
        });
        let bytes = |pod: &HeldPod| pod.pod.len() + pod.status.len();
        for part in split_by_size(held.collect(), HELD_FRAME_BYTES, bytes) {
            self.send(ToLeader::HeldPods(part));
        }
    }

    /// Returns the reason to refuse a new session; `None` if the session is accepted.
    fn reason_to_refuse(&self, cluster: ClusterId, term: Term, to: PeerId) -> Option<&'static str> {
        if to != self.id {
            Some("another incarnation runs here")
        } else if self.cluster_id.is_some_and(|own| own != cluster.id) {
            Some("this node belongs to another cluster")
        } else if (cluster.epoch, term) < self.highest_epoch_term {
            Some("a newer leader is known")
        } else {
            None
        }
    }

    /// Sends the information that a leader needs before it assigns pods, and then opens the session.
    fn receive_hello(&mut self, ctx: &mut Context<Self>) {
        let Some(current) = self.current.as_mut().filter(|current| !current.is_greeted) else {
            return;
        };
        current.is_greeted = true;
        if current.cluster.epoch > self.assigned_epoch {
            self.send_held_pods();
        }
        self.send_termination_notice();
        self.send_description(ctx);
    }

    /// Asks the agent to describe the node, and sends the description. Only one request runs at a time. Otherwise a
    /// description that was delayed by a hanging container runtime could arrive after a newer one.
    fn send_description(&mut self, ctx: &mut Context<Self>) {
        let Some(current) = &self.current else {
            return;
        };
        let session_id = current.id;
        let pod_range = current.pod_range.clone();
        if self.describing_for == Some(session_id) {
            return;
        }
        self.describing_for = Some(session_id);
        let request = self
            .agent
            .send(DescribeNode { pod_range })
            .into_actor(self)
            .map(move |result, this, _| {
                if this.describing_for == Some(session_id) {
                    this.describing_for = None;
                }
                let now = this.clock.since_boot();
                let current = this
                    .current
                    .as_mut()
                    .filter(|current| current.id == session_id);
                if let (Ok(mut description), Some(current)) = (result, current) {
                    this.description_count += 1;
                    description.number = this.description_count;
                    current.unacked.push_back((this.description_count, now));
                    if current.unacked.len() > UNACKNOWLEDGED_MAX {
                        current.unacked.pop_front();
                    }
                    let is_opening = current.is_greeted && !current.is_opened;
                    current.is_opened |= is_opening;
                    // Reports are held back meanwhile. The leader takes no `Opened` as a voucher.
                    if !is_opening && (this.is_decoding || !current.has_full_set) {
                        description.wall_ms = None;
                    }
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
            outbox,
        } = opened;
        if let Some(reason) = self.reason_to_refuse(cluster, term, to) {
            if to != self.id {
                self.joiner.do_send(FoundByLeader { leader });
            }
            // If the refusal cannot be sent, the leader's wait for an answer times out.
            let _ = outbox.try_send(ToLeader::Refused(reason.to_owned()));
            return self.next_session_id;
        }
        self.cluster_id = Some(cluster.id);
        self.highest_epoch_term = (cluster.epoch, term);
        self.current = Some(CurrentSession {
            id: self.next_session_id,
            cluster,
            term,
            leader: leader.clone(),
            pod_range: pod_range.clone(),
            last_received: Instant::now(),
            silence_timeout: LEADER_SILENCE_TIMEOUT,
            outbox,
            parts: AssignmentParts::default(),
            is_greeted: false,
            is_opened: false,
            has_full_set: false,
            unacked: VecDeque::new(),
        });
        // If this node is still in an earlier epoch, it must move to the leader's epoch.
        self.joiner.do_send(EnterEpoch(cluster));
        self.joiner.do_send(SessionChanged(Some(leader.clone())));
        let session_id = self.next_session_id;
        if self.is_decoding {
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
            self.receive_hello(ctx);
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
        if current.last_received.elapsed() >= current.silence_timeout {
            // During the silence, this node may have agreed to a later epoch in a recovery. The joiner checks that.
            self.joiner.do_send(EnterEpoch(current.cluster));
        }
        current.last_received = Instant::now();
        match message {
            // Answer polls even during decoding. Otherwise the leader would close the session, and would send the same
            // large assignment again in the next session.
            ToNode::Poll => self.send_description(ctx),
            message if self.is_decoding => {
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
            ToNode::Open { .. } => self.receive_hello(ctx),
            ToNode::Poll => {}
            ToNode::Lease { number, start } => self.on_lease(number, start),
            ToNode::Maps(maps) => {
                current.parts.bytes += maps.iter().map(WireMap::bytes).sum::<usize>();
                current.parts.maps.extend(maps);
                self.close_if_parts_exceed_limits();
            }
            ToNode::AssignPart(part) => {
                let bytes = part.iter().map(|assignment| assignment.pod.len());
                current.parts.bytes += bytes.sum::<usize>();
                current.parts.upsert.extend(part);
                self.close_if_parts_exceed_limits();
            }
            ToNode::Assign {
                full,
                upsert: last_part,
                remove,
            } => {
                let AssignmentParts {
                    maps, mut upsert, ..
                } = std::mem::take(&mut current.parts);
                upsert.extend(last_part);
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
            current.filter(|current| current.last_received.elapsed() < current.silence_timeout);
        MessageResult(recent.map(|current| CurrentLeader {
            cluster: current.cluster,
            address: current.leader.clone(),
        }))
    }
}

impl Handler<SessionSlowed> for LeaderSession {
    type Result = ();

    fn handle(&mut self, SessionSlowed(id, factor): SessionSlowed, _: &mut Self::Context) {
        if let Some(current) = self.current.as_mut().filter(|current| current.id == id) {
            current.silence_timeout = LEADER_SILENCE_TIMEOUT * factor;
        }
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

impl Handler<PodReports> for LeaderSession {
    type Result = ();

    fn handle(&mut self, PodReports(reports): PodReports, _: &mut Self::Context) {
        if self.is_decoding {
            let reports = reports.into_iter();
            self.queued_reports
                .extend(reports.map(|report| (report.uid.clone(), report)));
        } else {
            self.on_reports(reports);
        }
    }
}

#[cfg(test)]
mod tests;
