//! [`NodeSession`] is the leader's session with one node. The session dials the node, sends the node its pods, polls
//! the node for its description (capacity, health and usage), and writes the reported pod statuses to the store.
//!
//! The leader connects to the node, never the reverse (as in Borg). A node that sends nothing for
//! [`SILENCE_NOT_READY_MS`] is marked as not ready. The node lifecycle controller decides what happens to its pods.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use frames::{PART_BYTES, send_frames, split_into_frames};
use guard::WorkerGuard;
use jiff::Timestamp;
use kagero_control::EventFilter;
use kagero_epochs::membership::last_contact::NodeContact;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::frames::{Backoff, Outbox};
use kagero_interfaces::network::{Network, PeerRole};
use kagero_protocol::dial::{Connection, DialError, dial_for_session};
use kagero_protocol::messages::{SUBMIT_REQUESTS_MAX, Submit};
use kagero_protocol::node_messages::{HeldPod, NodeDescription, PodReport, WireMap, WirePod};
use kagero_protocol::registration::{patch_pod_status, patch_status, remove_pod};
use kagero_protocol::wire::{FromDialler, ToLeader, ToNode};
use kagero_raft::{ClusterId, PeerId, Term};
use kagero_replica::metrics::ClusterMetrics;
use kagero_resource::ReportedVersion;
use kagero_resource::cache::trial::Vouchers;
use kagero_resource::{ObjectKey, Reply, Request, Status, limits};
use listening::listen;
use notifications::{NodeReplied, SessionReady};
use queues::{Need, OPENING_TIME_MAX, Queues, Turn};
use readiness::Readiness;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use vouching::Vouching;

use super::clocks::ClockSkewMonitor;
use super::node_status::{Machine, UsageMeter};
use super::usage::PodUsageMeter;

mod addresses;
pub(super) mod all_pods;
mod describe;
mod frames;
mod guard;
mod listening;
mod notes;
pub(super) mod notifications;
pub(super) mod queues;
pub(super) mod readiness;
mod silence;
mod termination_notice;
#[cfg(test)]
mod tests;
mod vouching;

pub(crate) use termination_notice::NoticeKind;

/// A node that is silent for this long is NotReady.
pub(super) const SILENCE_NOT_READY_MS: u64 = 10_000;
/// Pause before reports that could not be written are tried again.
const RETRY_DELAY_MS: u64 = 500;
/// The longest pause between two attempts to dial. It is short, because a node that comes back needs its pods soon.
const DIAL_DELAY_MS_MAX: u64 = 1_000;
/// The longest dial delay if the wrong node answers at the address of a *worker* (a node that is not a Raft member).
/// The delay is long because an attacker with a join token can register hundreds of fake Nodes, and each dial costs a
/// TLS handshake. A real worker is not delayed, because it gets a new session when it restarts.
const WRONG_NODE_DELAY_MS_MAX: u64 = 60_000;

/// The maximum number of *held* pods: pods that a node still runs from an earlier epoch (generation of the cluster).
const HELD_PODS_MAX: usize = 10_000;

/// The maximum number of messages queued for the node. All frames of one [`Assign`] count as one message. If the queue
/// is full, it is cheaper to reconnect and send everything again.
const QUEUED_MESSAGES_MAX: usize = 1_024;

/// Sends pods to the node. The message is ignored if the session is not open. A partial update is also ignored until
/// the node has received its full set of pods.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Assign {
    /// True if `upsert` contains all pods of the node, not only the changed pods.
    pub(super) full: bool,
    /// New, changed or deleted objects that the node's pods read, such as ConfigMaps and Secrets.
    pub(super) maps: Vec<WireMap>,
    /// New or changed pods.
    pub(super) upsert: Vec<WirePod>,
    /// UIDs of pods that the node must no longer run.
    pub(super) remove: Vec<String>,
    /// Whether to poll the node at once, because pods in this assignment wait for a lease.
    pub(super) poll: bool,
}

/// Grants the node a lease, which allows it to run *unique* pods for a limited time. A unique pod must never run on two
/// machines at once. Sent after the node's description has arrived and a quorum has confirmed the leader. Ignored if
/// the session is not open.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct GrantLease {
    /// The sequence number of the description that this lease answers.
    pub(super) number: u64,
    /// Whether the node may start its unique pods. This is true if no other node can still be running them.
    pub(super) start: bool,
}

/// Stops the session, because the leader has lost its leadership, or another process has registered as the node.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct CloseSession;

/// Identifies the node, and the leader that connects to it.
#[derive(Clone)]
pub(super) struct SessionTarget {
    pub(super) name: String,
    pub(super) id: PeerId,
    pub(super) address: String,
    /// The join token of the node, if the node is a worker.
    pub(super) token: Option<String>,
    /// The address ranges of the node's pods, according to the store.
    pub(super) node_pod_cidrs: Option<String>,
    /// The address ranges of all pods in the cluster.
    pub(super) cluster_pod_cidrs: Option<String>,
    pub(super) machine: Machine,
    pub(super) cluster: ClusterId,
    pub(super) term: Term,
    /// The leader's own peer address.
    pub(super) leader_address: String,
    /// Whether the node is ready according to the store.
    pub(super) ready: bool,
    /// Whether the node has had a unique pod during this session.
    pub(super) needs_lease: bool,
    /// When the node's machine will be terminated, according to the store.
    pub(super) terminates_at: Option<(Timestamp, NoticeKind)>,
}

/// The other actors and the parts of the environment that a session uses.
pub(super) struct SessionDependencies {
    pub(super) network: Rc<dyn Network>,
    pub(super) clock: Rc<dyn Clock>,
    pub(super) entropy: Entropy,
    pub(super) submit: Recipient<Submit>,
    pub(super) on_ready: Recipient<SessionReady>,
    pub(super) on_reply: Recipient<NodeReplied>,
    pub(super) last_contact: Recipient<NodeContact>,
    pub(super) queues: Queues,
    /// The factor for the polls of workers, by the cluster's size.
    pub(super) slowdown: Rc<Cell<u32>>,
    /// The version of Kubernetes that the cluster reports.
    pub(super) version: Rc<Cell<ReportedVersion>>,
    pub(super) metrics: ClusterMetrics,
    pub(super) vouchers: watch::Sender<Vouchers>,
}

/// The actor for the leader's session with one node.
pub(super) struct NodeSession {
    target: SessionTarget,
    deps: SessionDependencies,
    /// The open connection. Dropping this sender closes it, and then the session dials again.
    outbox: Option<mpsc::Sender<Vec<ToNode>>>,
    connection: Weak<Outbox<FromDialler>>,
    /// The factor with which `timers` were set.
    slowdown: u32,
    timers: Option<[SpawnHandle; 2]>,
    opened_at: Instant,
    backoff: Backoff,
    /// Whether all the node's pods were sent on the open connection. Partial updates are sent only after that.
    has_sent_all_pods: bool,
    /// When the node last sent something, plus the time since then in which the leader did not listen.
    last_heard: Instant,
    silence_checked_at: Instant,
    /// How often the node was dialled since it last sent something.
    dial_count: u64,
    /// The task that waits for a turn to dial.
    dial_waiter: Option<SpawnHandle>,
    /// The task that holds that turn while the session opens.
    opening: Option<SpawnHandle>,
    need: Need,
    readiness: Readiness,
    /// The status that was last written from the node's own description.
    last_status: Option<Value>,
    /// The version in `last_status`.
    last_version: ReportedVersion,
    /// The parts of the last description that a status depends on.
    last_description: NodeDescription,
    clock_skew: ClockSkewMonitor,
    usage_meter: UsageMeter,
    pod_usage_meter: PodUsageMeter,
    /// The newest unwritten report of each pod, by UID.
    pending_reports: BTreeMap<String, PodReport>,
    vouching: Vouching,
    /// The Node's status to write, if any.
    pending_status: Option<Value>,
    is_writing: bool,
    /// The task that waits for a turn to write the reports.
    write_waiter: Option<SpawnHandle>,
    /// Checks the node's messages, if it is a worker.
    guard: Option<WorkerGuard>,
    /// The pods from an earlier epoch that the node has reported while the session is opening.
    held_pods: Vec<HeldPod>,
    /// Rate-limits the Events about pods.
    event_filter: EventFilter,
    /// The number of Events whose writes are not answered yet.
    events_in_flight: usize,
    /// When the node's machine will be terminated. This is the value that this session last wrote to the Node object.
    terminates_at: Option<(Timestamp, NoticeKind)>,
    next_notice_kind: NoticeKind,
    /// The task that writes `terminates_at` to the Node object.
    notice_task: Option<SpawnHandle>,
}

/// The node has sent a message.
#[derive(Message)]
#[rtype(result = "()")]
struct Received(ToLeader);

/// The connection has ended, for this reason.
#[derive(Message)]
#[rtype(result = "()")]
struct ConnectionClosed(String);

/// A batch of writes was answered.
#[derive(Message)]
#[rtype(result = "()")]
struct WriteFinished {
    status: Option<Value>,
    reports: Vec<PodReport>,
    replies: Vec<Result<Reply, Status>>,
}

impl NodeSession {
    pub(super) fn new(target: SessionTarget, deps: SessionDependencies) -> Self {
        Self {
            readiness: Readiness {
                written: target.ready,
                stored: target.ready,
            },
            terminates_at: target.terminates_at,
            next_notice_kind: NoticeKind::default(),
            target,
            deps,
            outbox: None,
            connection: Weak::new(),
            slowdown: 0,
            timers: None,
            opened_at: Instant::now(),
            backoff: Backoff::default(),
            has_sent_all_pods: false,
            last_heard: Instant::now(),
            silence_checked_at: Instant::now(),
            dial_count: 0,
            dial_waiter: None,
            opening: None,
            need: Need::CatchUp,
            last_status: None,
            last_version: ReportedVersion::default(),
            last_description: NodeDescription::default(),
            clock_skew: ClockSkewMonitor::default(),
            usage_meter: UsageMeter::default(),
            pod_usage_meter: PodUsageMeter::default(),
            pending_reports: BTreeMap::new(),
            vouching: Vouching::default(),
            pending_status: None,
            is_writing: false,
            write_waiter: None,
            guard: None,
            held_pods: Vec::new(),
            event_filter: EventFilter::default(),
            events_in_flight: 0,
            notice_task: None,
        }
    }

    fn dial(&mut self, ctx: &mut Context<Self>) {
        let turn = self.deps.queues.turn_to_dial(self.need).into_actor(self);
        self.dial_waiter =
            Some(ctx.spawn(turn.map(|turn, session, ctx| session.dial_now(turn, ctx))));
    }

    /// Moves to the queues of [`Need::News`].
    fn hurry(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.need, Need::News) == Need::News {
            return;
        }
        if let Some(waiter) = self.dial_waiter.take() {
            ctx.cancel_future(waiter);
            self.dial(ctx);
        }
        if let Some(waiter) = self.write_waiter.take() {
            ctx.cancel_future(waiter);
            self.write_pending(ctx);
        }
    }

    fn dial_now(&mut self, turn: Turn, ctx: &mut Context<Self>) {
        self.dial_waiter = None;
        self.dial_count += 1;
        let (network, address) = (self.deps.network.clone(), self.target.address.clone());
        let (node, token) = (self.target.name.clone(), self.target.token.clone());
        let dialling =
            async move { dial_for_session(&*network, &address, &node, token.as_deref()).await };
        // A connection belongs to this thread and cannot be sent in a message, so the future calls a method instead.
        ctx.spawn(turn.spend_on(Box::pin(dialling)).into_actor(self).map(
            |(result, turn), session, ctx| {
                let turn = turn.filter(|_| result.is_ok());
                session.opening =
                    turn.map(|turn| ctx.run_later(OPENING_TIME_MAX, |_, _| drop(turn)));
                session.on_dialled(result, ctx);
            },
        ));
    }

    fn on_dialled(
        &mut self,
        result: Result<(Connection, PeerRole), DialError>,
        ctx: &mut Context<Self>,
    ) {
        match result {
            Ok(((outbox, inbox), peer_role)) => {
                self.guard = WorkerGuard::for_worker(&peer_role, &self.target, &*self.deps.network);
                if self.guard.is_some() {
                    outbox.relax();
                }
                let outbox = Rc::new(outbox);
                self.connection = Rc::downgrade(&outbox);
                let (sender, receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
                kagero_interfaces::task::spawn(send_frames(
                    receiver,
                    outbox,
                    self.target.name.clone(),
                ));
                (self.outbox, self.opened_at) = (Some(sender), Instant::now());
                self.send(ToNode::Open {
                    cluster: self.target.cluster,
                    term: self.target.term,
                    to: self.target.id,
                    leader: self.target.leader_address.clone(),
                    pod_range: self.target.node_pod_cidrs.clone(),
                });
                let listening = listen(inbox, ctx.address(), self.guard.is_some());
                ctx.spawn(listening.into_actor(self));
            }
            Err(error) => {
                tracing::debug!(node = self.target.name, %error, "cannot reach a node");
                // Only a worker gets the long delay, which grows with its silence. A Raft member must be dialled again
                // soon: if a restarted member heard from no leader, it could bootstrap a second cluster.
                let is_wrong_node = error == DialError::OtherNode && self.target.token.is_some();
                let limit = Duration::from_millis(WRONG_NODE_DELAY_MS_MAX);
                let long_delay = is_wrong_node.then(|| self.last_heard.elapsed().min(limit));
                self.reconnect_later(long_delay.unwrap_or(Duration::ZERO), ctx);
            }
        }
    }

    fn reconnect_later(&mut self, delay_min: Duration, ctx: &mut Context<Self>) {
        self.outbox = None;
        self.has_sent_all_pods = false;
        self.held_pods.clear();
        let delay = self
            .backoff
            .next_delay(&mut self.deps.entropy)
            .min(Duration::from_millis(DIAL_DELAY_MS_MAX));
        ctx.run_later(delay.max(delay_min), Self::dial);
    }

    /// Sends a message to the node. A full buffer means that the node is not reading, so the session reconnects.
    fn send(&mut self, message: ToNode) {
        self.send_all(vec![message]);
    }

    fn send_all(&mut self, frames: Vec<ToNode>) {
        let Some(outbox) = &self.outbox else { return };
        if let Err(error) = outbox.try_send(frames) {
            tracing::warn!(node = self.target.name, %error, "cannot send to a node; reconnecting");
            self.outbox = None;
        }
    }

    fn now_text(&self) -> String {
        self.deps
            .clock
            .wall_time()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string()
    }

    /// Writes the pending status and reports, one batch at a time, so that an older report never overtakes a newer one.
    /// A status waits for no turn, because it may save the node's pods from eviction.
    fn write_pending(&mut self, ctx: &mut Context<Self>) {
        if self.pending_status.is_some() {
            self.write_now(None, ctx);
        } else if !self.is_writing
            && !self.pending_reports.is_empty()
            && self.write_waiter.is_none()
        {
            let turn = self.deps.queues.turn_to_write(self.need).into_actor(self);
            self.write_waiter = Some(ctx.spawn(turn.map(|turn, session, ctx| {
                session.write_waiter = None;
                session.write_now(Some(turn), ctx);
            })));
        }
    }

    fn write_now(&mut self, turn: Option<Turn>, ctx: &mut Context<Self>) {
        if self.is_writing || (self.pending_reports.is_empty() && self.pending_status.is_none()) {
            return;
        }
        self.is_writing = true;
        let status = self.pending_status.take();
        let node_patch = status.clone();
        let node_patch = node_patch.map(|status| patch_status(&self.target.name, status));
        let mut requests: Vec<Request> = node_patch.into_iter().collect();
        let (mut reports, mut bytes) = (Vec::new(), 0);
        while requests.len() < SUBMIT_REQUESTS_MAX && (reports.is_empty() || bytes < PART_BYTES) {
            let Some((_, report)) = self.pending_reports.pop_first() else {
                break;
            };
            bytes += report.status.len();
            match report_request(&report) {
                Ok(request) => {
                    requests.push(request);
                    reports.push(report);
                }
                Err(error) => tracing::error!(pod = report.name, %error, "a report is unreadable"),
            }
        }
        if self.pending_reports.is_empty() {
            self.vouching.on_last_batch();
        }
        let (submit, me) = (self.deps.submit.clone(), ctx.address());
        let writing = async move {
            let _turn = turn;
            // No answer means that the leader's own node is stopping.
            if let Ok(replies) = submit.send(Submit(requests)).await {
                me.do_send(WriteFinished {
                    status,
                    reports,
                    replies,
                });
            }
        };
        ctx.spawn(writing.into_actor(self));
    }
}

/// Builds the request that writes a pod's report to the store.
fn report_request(report: &PodReport) -> Result<Request, serde_json::Error> {
    let key = ObjectKey::new(report.namespace.as_str(), report.name.as_str());
    if report.gone {
        return Ok(remove_pod(&key, &report.uid));
    }
    let status = Value::Object(serde_json::from_slice(&report.status)?);
    Ok(patch_pod_status(&key, &report.uid, status))
}

/// The reason in a response with the HTTP status 413. A retry fails in the same way until the object changes.
const TOO_LARGE: &str = "RequestEntityTooLarge";

/// Whether the same write may succeed later. A retry is useless if the object was deleted or replaced, or if the
/// write is invalid or too large.
fn may_succeed_unchanged(status: &Status) -> bool {
    !matches!(
        status.reason.as_str(),
        "NotFound" | "Conflict" | "Invalid" | "BadRequest" | "Forbidden" | TOO_LARGE
    )
}

/// Whether a write was rejected because it was invalid. Other rejections, such as `NotFound`, are normal.
fn is_invalid_write(status: &Status) -> bool {
    matches!(
        status.reason.as_str(),
        "Invalid" | "BadRequest" | "Forbidden"
    )
}

impl Actor for NodeSession {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.dial(ctx);
        self.set_timers(ctx);
    }
}

impl Handler<ConnectionClosed> for NodeSession {
    type Result = ();

    fn handle(&mut self, ConnectionClosed(reason): ConnectionClosed, ctx: &mut Self::Context) {
        tracing::debug!(node = self.target.name, reason, "the session ended");
        self.reconnect_later(Duration::ZERO, ctx);
    }
}

impl Handler<Received> for NodeSession {
    type Result = ();

    fn handle(&mut self, Received(message): Received, ctx: &mut Self::Context) {
        if let ToLeader::Refused(reason) = message {
            tracing::info!(
                node = self.target.name,
                reason = limits::truncated(&reason),
                "the node refused the session"
            );
            self.outbox = None;
            return;
        }
        let message = match &mut self.guard {
            Some(guard) => guard.filter(message),
            None => message,
        };
        (self.last_heard, self.dial_count) = (Instant::now(), 0);
        self.set_timers(ctx);
        // This wakes another lane, which only wants to know who could become a member.
        if self.target.token.is_none()
            && matches!(message, ToLeader::Opened(_) | ToLeader::Alive(_))
        {
            self.deps.last_contact.do_send(NodeContact(self.target.id));
        }
        // `number` is the description's sequence number. It is 0 only if the node runs a version without leases.
        if let ToLeader::Opened(description) | ToLeader::Alive(description) = &message
            && description.number > 0
        {
            self.deps.on_reply.do_send(NodeReplied {
                name: self.target.name.clone(),
                id: self.target.id,
                location: format!("{} at {}", self.target.machine.boot_id, self.target.address),
                number: description.number,
            });
        }
        match message {
            ToLeader::HeldPods(pods) if self.held_pods.len() + pods.len() > HELD_PODS_MAX => {
                tracing::error!(
                    node = self.target.name,
                    "a node holds more than {HELD_PODS_MAX} pods"
                );
                self.outbox = None;
            }
            ToLeader::HeldPods(pods) => self.held_pods.extend(pods),
            ToLeader::Opened(description) => {
                self.backoff.reset();
                self.store_description(description, ctx);
                let (name, id) = (self.target.name.clone(), self.target.id);
                let held = std::mem::take(&mut self.held_pods);
                self.deps.on_ready.do_send(SessionReady { name, id, held });
            }
            ToLeader::Alive(description) => {
                self.usage_meter
                    .observe(&self.target.name, &description, &self.deps.metrics);
                let at_ms = self.deps.clock.wall_time().as_millisecond();
                if let Some(usage) = self.pod_usage_meter.measure(&description, at_ms) {
                    let node = self.target.name.clone();
                    let nodes = &self.deps.metrics.usage;
                    nodes.send_modify(|nodes| drop(nodes.insert(node, Arc::new(usage))));
                }
                self.vouching.on_description(&description);
                self.publish_voucher();
                self.store_description(description, ctx);
            }
            ToLeader::Reports(reports) => {
                self.pending_reports.extend(
                    reports
                        .into_iter()
                        .map(|report| (report.uid.clone(), report)),
                );
                self.write_pending(ctx);
            }
            ToLeader::PodEvents(events) => self.write_events(events, ctx),
            ToLeader::TerminationNotice(in_ms) => self.on_termination_notice(in_ms, ctx),
            ToLeader::Refused(_) => unreachable!("handled above"),
        }
    }
}

impl Handler<Assign> for NodeSession {
    type Result = ();

    fn handle(&mut self, assign: Assign, ctx: &mut Self::Context) {
        if !assign.full {
            self.hurry(ctx);
        } else if let Some(opening) = self.opening.take() {
            ctx.cancel_future(opening);
        }
        let (full, mut upsert, remove) = (assign.full, assign.upsert, assign.remove);
        self.target.needs_lease |= assign.poll;
        self.has_sent_all_pods = self.outbox.is_some() && (self.has_sent_all_pods || full);
        if self.has_sent_all_pods {
            if let Some(guard) = &mut self.guard {
                guard.record_sent(full, &mut upsert, &remove);
                let changed = if full { &[][..] } else { &upsert[..] };
                // Close the connection if the worker reads too slowly.
                self.outbox.take_if(|outbox| {
                    let queued = QUEUED_MESSAGES_MAX - outbox.capacity();
                    guard.is_behind(queued, changed)
                });
            }
            self.send_all(split_into_frames(full, assign.maps, upsert, remove));
            if assign.poll {
                self.send(ToNode::Poll);
            }
        }
    }
}

impl Handler<GrantLease> for NodeSession {
    type Result = ();

    fn handle(&mut self, GrantLease { number, start }: GrantLease, _: &mut Self::Context) {
        if self.has_sent_all_pods {
            self.send(ToNode::Lease { number, start });
        }
    }
}

impl Handler<WriteFinished> for NodeSession {
    type Result = ();

    fn handle(&mut self, finished: WriteFinished, ctx: &mut Self::Context) {
        self.is_writing = false;
        if !finished.reports.is_empty() {
            self.need = Need::News;
        }
        let written = finished.replies.iter().flatten();
        let revision = written.map(|reply| reply.revision).max();
        let mut replies = finished.replies.into_iter();
        let mut should_retry = false;
        // If the batch contained the Node's status, the first reply is for that write.
        if let Some(status) = &finished.status
            && let Some(Err(refused)) = replies.next()
        {
            tracing::warn!(node = self.target.name, %refused, "cannot write a node's status");
            // Write the node's next description even if it is unchanged, because the store lacks this status.
            self.last_status = None;
            if may_succeed_unchanged(&refused) {
                should_retry = true;
                self.pending_status.get_or_insert_with(|| status.clone());
            }
        }
        for (report, reply) in finished.reports.into_iter().zip(replies) {
            let Err(refused) = reply else { continue };
            if refused.reason == TOO_LARGE {
                tracing::warn!(pod = report.name, %refused, "a pod has no room for its status, which is not written: give it a smaller definition");
            } else if is_invalid_write(&refused) {
                tracing::warn!(pod = report.name, %refused, "a pod's report is refused and dropped");
            } else {
                tracing::debug!(pod = report.name, %refused, "cannot write a pod's report");
            }
            if may_succeed_unchanged(&refused) {
                should_retry = true;
                self.pending_reports
                    .entry(report.uid.clone())
                    .or_insert(report);
            }
        }
        self.vouching.on_written(revision, !should_retry);
        self.publish_voucher();
        self.repair_ready_condition();
        if should_retry {
            ctx.run_later(Duration::from_millis(RETRY_DELAY_MS), Self::write_pending);
        } else {
            self.write_pending(ctx);
        }
    }
}

impl Handler<CloseSession> for NodeSession {
    type Result = ();

    fn handle(&mut self, _: CloseSession, ctx: &mut Self::Context) {
        let node = &self.target.name;
        UsageMeter::forget(node, &self.deps.metrics);
        self.deps
            .vouchers
            .send_modify(|all| *all = all.without(node));
        ctx.stop();
    }
}
