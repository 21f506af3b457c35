//! [`RaftPeer`] is the actor that owns the Raft core and the store. It passes inputs to the core, applies committed
//! entries to the store, and publishes the changes.
//!
//! The actor handles each [`Ready`] in the order that the documentation of `Ready` requires: restore, apply, answer,
//! send. Messages to other peers (envelopes) leave through [`SendEnvelopes`]. The connections are in `transport.rs`.
//!
//! An *epoch* is a generation of the cluster; a recovery from a lost majority begins a new one. A peer's *contact* is
//! its name and its addresses.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use batch::Proposals;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::memory::Memory;
use kagero_interfaces::timers;
use kagero_protocol::commit::ProposeError;
use kagero_protocol::dial::PeerIntroduction;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership};
use kagero_protocol::recovery::Promise;
use kagero_protocol::wire::Contact;
use kagero_raft::{
    self as raft, Change, ClusterId, Config, Configuration, Envelope, Input, PeerId, Ready,
    Rejected, Role, Status,
};
use kagero_store::{Compacted, Event, HistoryBounds, Revision, View};
pub use propose::{Outcomes, Propose, ProposeAll};
use tokio::sync::oneshot;

pub use super::cluster_view::SoftState;
use super::member::{Member, PendingRequest};
use super::state_quota::{StateQuota, oversized_snapshot_error};
use crate::cache_lag::CacheLag;
use crate::metrics::RaftMetrics;

pub mod archive;
mod batch;
mod dead_voters;
pub mod durability;
mod propose;
pub mod receiving;
pub mod recovery;
pub mod removed;
pub mod snapshot;
pub mod state_copy;
#[cfg(test)]
mod tests;
pub mod transfer;

/// The interval of the tick timer while the Raft core needs no ticks, for example because this node is in no cluster.
const INACTIVE_TIMER_INTERVAL_MS: u64 = 50;
/// The maximum number of contacts kept for peers outside of the configuration. It exceeds the size of any real
/// configuration. These contacts are dropped when the configuration changes.
const EXTRA_CONTACTS_MAX: usize = 64;

/// Take part in a cluster: bootstrap it or join it. The answer is false if this peer refuses, because it has promised
/// in a recovery to move to a later epoch.
#[derive(Message, Debug)]
#[rtype(result = "bool")]
pub struct StartRaft {
    /// The cluster.
    pub cluster: ClusterId,
    /// The first configuration, to bootstrap a cluster; `None` to join one.
    pub bootstrap: Option<Configuration>,
}

/// Other peers have sent envelopes.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct EnvelopesReceived(pub Vec<Envelope>);

/// A connection to a peer was refused or reset, so its process is gone, not merely silent.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct PeerGone(pub PeerId);

/// A peer has dialled this node and sent its contact.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct PeerIntroduced(pub PeerIntroduction);

/// Get a view that contains every write that was acknowledged before this request.
#[derive(Message, Debug)]
#[rtype(result = "Result<View, ProposeError>")]
pub struct ReadIndex;

/// Change the configuration. Leader only.
#[derive(Message, Debug)]
#[rtype(result = "Result<(), Rejected>")]
pub struct Reconfigure(pub Change);

/// Get the core's state; `None` outside of a cluster.
#[derive(Message, Debug)]
#[rtype(result = "Option<(ClusterId, Status)>")]
pub struct GetStatus;

/// Get the changes of the keys with this prefix after a revision. Fails if the store no longer has all of these changes.
#[derive(Message, Debug)]
#[rtype(result = "Result<Vec<Event>, Compacted>")]
pub struct GetHistory {
    /// Prefix of the keys.
    pub prefix: String,
    /// Exclusive lower bound.
    pub after: Revision,
}

/// Sent by the peer: envelopes for other peers, and the contacts of those peers. Delivery is not guaranteed.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct SendEnvelopes {
    /// The messages.
    pub envelopes: Vec<Envelope>,
    /// How each member is reached.
    pub contacts: Arc<BTreeMap<PeerId, Bytes>>,
}

/// Sent by the peer: the state or the role has changed. These messages arrive in order, and none is lost.
#[derive(Message, Clone, Debug)]
#[rtype(result = "()")]
pub struct Published {
    /// The newest state.
    pub view: View,
    /// The changes since the last such message. The list is incomplete if `restored` is true.
    pub events: Arc<Vec<Event>>,
    /// True if a snapshot replaced the state or a new epoch began. Watches must then start again.
    pub restored: bool,
    /// The peer's role, its term and its leader.
    pub soft_state: SoftState,
}

/// The actors that receive a peer's output.
pub struct PeerListeners {
    /// Sends envelopes to other peers.
    pub send: Recipient<SendEnvelopes>,
    /// Receives every change (`StoreService`).
    pub published: Recipient<Published>,
    /// The actors of the peer's own lane that work only on the leader.
    pub leader_listeners: Vec<LeaderListener>,
}

/// One of the actors that work only on the leader.
pub struct LeaderListener {
    /// Receives a message when this node begins to lead.
    pub became_leader: Recipient<BecameLeader>,
    /// Receives the changes while this node leads.
    pub applied: Recipient<Applied>,
    /// Receives a message when this node no longer leads.
    pub lost_leadership: Recipient<LostLeadership>,
}

impl LeaderListener {
    /// Creates the recipients from an actor that handles all three messages.
    pub fn of<A>(address: &Addr<A>) -> Self
    where
        A: Actor<Context = Context<A>>
            + Handler<BecameLeader>
            + Handler<Applied>
            + Handler<LostLeadership>,
    {
        Self {
            became_leader: address.clone().recipient(),
            applied: address.clone().recipient(),
            lost_leadership: address.clone().recipient(),
        }
    }
}

/// The actor that drives the Raft core. Invariants:
///
/// - While `inputs` or `proposals` is not empty, a `Flush` message is queued, which will pass them to the core.
/// - Everything in `proposals` arrived after everything in `inputs`.
/// - `member.leading_term` is set only between `BecameLeader` and `LostLeadership`.
/// - `member.contacts` holds the contacts of the newest configuration in the log.
/// - `previous` never receives another input, and its epoch is earlier than the epoch of `member`.
/// - If `promise` is set, the promised epoch is not earlier than the epochs of `previous` and `member`.
pub struct RaftPeer {
    id: PeerId,
    config: Config,
    history: HistoryBounds,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    listeners: PeerListeners,
    metrics: RaftMetrics,
    /// Decides which writes fit into the members' memory.
    quota: StateQuota,
    /// Whether the leader's actors keep up well enough for a client's write of this size.
    has_room: Box<dyn Fn(usize) -> bool>,
    /// The Raft core and the store; `None` while this peer takes part in no epoch.
    member: Option<Member>,
    inputs: Vec<Input>,
    proposals: Proposals,
    /// The value of `member` from an earlier epoch, in which this peer no longer takes part. Reads use this state until
    /// the state of the current epoch has arrived. A recovery may also start from this state.
    previous: Option<Member>,
    /// The latest promise that this peer made in a recovery.
    promise: Option<Promise>,
    /// True if this peer was removed from the cluster. Its core then gets no ticks.
    elections_stopped: bool,
    /// Fires at the core's next deadline.
    timer: Option<SpawnHandle>,
    /// The time of `clock` at which the timer fires.
    timer_due: Duration,
    /// Contacts of peers that are not in this node's configuration. There are two kinds of such peers:
    ///
    /// - Peers that dialled this node. A learner without a snapshot has no configuration, but must answer its leader.
    /// - Peers that were in the previous configuration.
    extra_contacts: BTreeMap<PeerId, Bytes>,
    /// `None` if the node keeps its entries only in this process.
    durability: Option<durability::Durability>,
    /// Set while a change of the list of dead voters may be under way.
    listing: Option<dead_voters::Listing>,
    receivers: receiving::Receivers,
    warnings: Option<Arc<crate::disk_link::DiskLink>>,
    /// Whether the process has saved its last state. It then enters no epoch.
    has_retired: bool,
}

impl RaftPeer {
    /// A peer that is not yet part of any cluster.
    pub fn new(
        id: PeerId,
        config: Config,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
        listeners: PeerListeners,
        metrics: RaftMetrics,
    ) -> Self {
        Self {
            id,
            config,
            history: HistoryBounds::default(),
            clock,
            entropy,
            listeners,
            metrics,
            quota: StateQuota::default(),
            has_room: Box::new(|_| true),
            member: None,
            inputs: Vec::new(),
            proposals: Proposals::default(),
            previous: None,
            promise: None,
            elections_stopped: false,
            timer: None,
            timer_due: Duration::ZERO,
            extra_contacts: BTreeMap::new(),
            durability: None,
            listing: None,
            receivers: receiving::Receivers::default(),
            warnings: None,
            has_retired: false,
        }
    }

    /// Sets how much history the store keeps for watches that begin in the past.
    #[must_use]
    pub fn with_history(mut self, history: HistoryBounds) -> Self {
        self.history = history;
        self
    }

    /// Sets where a leader reads its memory usage and the lag of its cache. It refuses some writes while either is high.
    #[must_use]
    pub fn with_load(mut self, shortage: Memory, lag: CacheLag) -> Self {
        self.quota = self.quota.with_shortage(shortage).with_cache_lag(lag);
        self
    }

    /// Makes a leader refuse a client's write unless `has_room` holds for its size.
    #[must_use]
    pub fn with_brake(mut self, has_room: impl Fn(usize) -> bool + 'static) -> Self {
        self.has_room = Box::new(has_room);
        self
    }

    /// Sets the timer for the core's next deadline.
    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let inactive_interval = Duration::from_millis(INACTIVE_TIMER_INTERVAL_MS);
        let ticking_member = self.member.as_ref().filter(|_| !self.elections_stopped);
        let wait = ticking_member.map_or(inactive_interval, |member| {
            let wait = member.raft.deadline().saturating_sub(self.clock.now());
            // `timers::delay` aligns the timer with the node's other timers, so the timer may fire early. A leader
            // waits the exact time instead, because after an early tick it would need a second tick to send its
            // heartbeat.
            let is_leading = member.raft.role() == Role::Leader;
            if is_leading {
                wait
            } else {
                timers::delay(wait)
            }
        });
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        // At least a millisecond, so that the actor does not spin when the clock stands still.
        let wait = wait.max(Duration::from_millis(1));
        self.timer_due = self.clock.now() + wait;
        self.timer = Some(ctx.run_later(wait, |peer, ctx| {
            if !peer.elections_stopped {
                peer.step(Input::Tick, ctx);
                peer.list_dead_voters(ctx);
            }
            peer.set_timer(ctx);
        }));
    }

    /// Sets the timer again if the core's deadline has moved earlier. This happens when an idle cluster gets work.
    fn reset_timer_if_late(&mut self, ctx: &mut Context<Self>) {
        let is_late = self.timer_due > self.clock.now() + self.config.heartbeat
            && (self.member.as_ref()).is_some_and(|member| member.raft.deadline() < self.timer_due);
        if is_late && !self.elections_stopped {
            self.set_timer(ctx);
        }
    }
}

impl Actor for RaftPeer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1_024);
        self.set_timer(ctx);
    }
}

impl Handler<StartRaft> for RaftPeer {
    type Result = bool;

    fn handle(
        &mut self,
        StartRaft { cluster, bootstrap }: StartRaft,
        ctx: &mut Self::Context,
    ) -> bool {
        if self.has_promised_later_epoch(cluster) {
            return false;
        }
        // This peer may be in the epoch already, for example because it began the epoch. That is not an error.
        if self.has_retired || !self.may_advance_to(cluster) {
            return true;
        }
        self.freeze();
        let (now, entropy) = (self.clock.now(), self.entropy.fork());
        let mut member = Member::new(
            self.id,
            self.config.clone(),
            cluster,
            bootstrap,
            now,
            entropy,
        )
        .with_history(self.history);
        self.carry_over_to(&mut member);
        self.member = Some(member);
        tracing::info!(id = %self.id, cluster = %format_args!("{:016x}", cluster.id), cluster.epoch, "started Raft");
        self.step(Input::Tick, ctx);
        true
    }
}

impl Handler<EnvelopesReceived> for RaftPeer {
    type Result = ();

    fn handle(&mut self, EnvelopesReceived(envelopes): EnvelopesReceived, ctx: &mut Self::Context) {
        for envelope in envelopes {
            if let Some(quota_error) = snapshot_size_error(self.id, &envelope.message) {
                tracing::error!("{quota_error}");
            }
            self.step_soon(Input::Message(envelope), ctx);
        }
    }
}

impl Handler<PeerGone> for RaftPeer {
    type Result = ();

    fn handle(&mut self, PeerGone(peer): PeerGone, ctx: &mut Self::Context) {
        self.step(Input::Unreachable(peer), ctx);
        self.list_dead_voters(ctx);
        // The core may now want to stand for election much sooner.
        self.set_timer(ctx);
    }
}

impl Handler<PeerIntroduced> for RaftPeer {
    type Result = ();

    fn handle(
        &mut self,
        PeerIntroduced(PeerIntroduction { id, contact }): PeerIntroduced,
        _: &mut Self::Context,
    ) {
        let is_known = self
            .member
            .as_ref()
            .is_some_and(|member| member.contacts.contains_key(&id));
        if !is_known && self.extra_contacts.len() < EXTRA_CONTACTS_MAX {
            self.extra_contacts.insert(id, contact);
        }
    }
}

impl Handler<ReadIndex> for RaftPeer {
    type Result = LocalBoxFuture<'static, Result<View, ProposeError>>;

    fn handle(&mut self, _: ReadIndex, ctx: &mut Self::Context) -> Self::Result {
        let Some(member) = &mut self.member else {
            return Box::pin(async { Err(ProposeError::NotMember) });
        };
        let (answer, receiver) = oneshot::channel();
        let tag = member.register_request(PendingRequest::Read(answer));
        self.step_soon(Input::Read(tag), ctx);
        Box::pin(async move { receiver.await.unwrap_or(Err(ProposeError::Unknown)) })
    }
}

impl Handler<Reconfigure> for RaftPeer {
    type Result = LocalBoxFuture<'static, Result<(), Rejected>>;

    fn handle(
        &mut self,
        Reconfigure(change): Reconfigure,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        let Some(member) = &mut self.member else {
            return Box::pin(async { Err(Rejected::NotLeader { leader: None }) });
        };
        let (answer, receiver) = oneshot::channel();
        let tag = member.register_request(PendingRequest::Reconfigure(answer));
        self.step(Input::Reconfigure(tag, change), ctx);
        Box::pin(async move {
            receiver
                .await
                .unwrap_or(Err(Rejected::NotLeader { leader: None }))
        })
    }
}

impl Handler<GetStatus> for RaftPeer {
    type Result = MessageResult<GetStatus>;

    fn handle(&mut self, _: GetStatus, _: &mut Self::Context) -> Self::Result {
        let member = self.member.as_ref();
        MessageResult(member.map(|member| (member.cluster, self.status(member))))
    }
}

impl Handler<GetHistory> for RaftPeer {
    type Result = MessageResult<GetHistory>;

    fn handle(
        &mut self,
        GetHistory { prefix, after }: GetHistory,
        _: &mut Self::Context,
    ) -> Self::Result {
        let history = self
            .member_with_state()
            .map(|member| member.store.history(after, &prefix));
        MessageResult(history.unwrap_or(Ok(Vec::new())))
    }
}

impl RaftPeer {
    /// Handles the core's output, in the order that the documentation of [`Ready`] requires. To save work, the metrics
    /// are updated only at ticks and role changes.
    fn handle_ready(&mut self, mut ready: Ready, has_ticked: bool, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let Some(member) = &mut self.member else {
            return;
        };
        let restored = ready.restore.is_some() || std::mem::take(&mut member.is_new_epoch);
        if let Some(snapshot) = ready.restore {
            member.restore(&snapshot);
        }
        // Register the callers before applying. With only one voter, one `Ready` both accepts and commits a proposal.
        for (tag, accepted) in ready.proposed {
            member.on_proposed(tag, accepted);
        }
        let events = member.apply(ready.committed);
        if restored {
            self.quota.recount_events(&member.store.view());
        } else {
            self.quota.on_changes(&events);
        }
        for (tag, index) in ready.reads {
            member.on_read_index(tag, index);
        }
        member.serve_reads();
        let configuration = member.raft.log().configuration();
        let is_reconfigured = *member.configuration != *configuration;
        if is_reconfigured {
            if *member.contacts != configuration.contacts {
                let old_contacts = std::mem::take(&mut member.contacts);
                member.contacts = Arc::new(configuration.contacts.clone());
                // Removed members must still receive the message about their removal.
                self.extra_contacts = Arc::unwrap_or_clone(old_contacts);
                (self.extra_contacts).retain(|id, _| !member.contacts.contains_key(id));
            }
            member.configuration = Arc::new(configuration.clone());
        }
        if is_reconfigured || ready.role_changed {
            member.raft.allow_idle(all_support_idle(&member.contacts));
        }
        if let Some(durability) = &mut self.durability {
            if is_reconfigured {
                durability.on_reconfigured(member);
            }
            durability.settle(member, &mut ready.messages, has_ticked);
        }
        if !ready.messages.is_empty() {
            let contacts = all_contacts(&member.contacts, &self.extra_contacts);
            self.listeners.send.do_send(SendEnvelopes {
                envelopes: ready.messages,
                contacts,
            });
        }
        if member.has_state() || self.previous.is_none() {
            self.previous = None;
            if has_ticked || ready.role_changed {
                let (epoch, view) = (member.cluster.epoch, member.store.view());
                self.metrics.observe(epoch, &member.raft.status(now), &view);
                self.metrics.add_counters(member.raft.counters());
                self.metrics
                    .set_memory_sizes(&member.store.usage(), member.raft.log().bytes());
                self.quota.update_members(&member.contacts);
                let quota = self.quota.smallest().map_or(0, |smallest| smallest.quota);
                self.metrics.set_state_size(&member.store.view(), quota);
            }
            self.publish(events, restored);
        }
        if ready.snapshot_wanted {
            self.make_snapshot(ctx);
        }
    }

    /// Publishes the state to `StoreService` and, while leading, to the actors that work only on the leader.
    fn publish(&mut self, events: Vec<Event>, restored: bool) {
        let Some(member) = &mut self.member else {
            return;
        };
        let (role, term) = (member.raft.role(), member.raft.term());
        let own_term_applied = role == Role::Leader && member.applied_term == term;
        let leading_term = own_term_applied.then_some(term);
        let has_lost_leadership =
            member.leading_term.is_some() && member.leading_term != leading_term;
        let has_become_leader = leading_term.is_some() && member.leading_term != leading_term;
        member.leading_term = leading_term;
        let soft_state = SoftState {
            cluster: member.cluster,
            id: self.id,
            role,
            term,
            leader: member.raft.leader(),
            configuration: member.configuration.clone(),
            is_leading: leading_term.is_some(),
        };
        let events = Arc::new(events);
        let view = member.store.view();
        if restored || !events.is_empty() || member.last_published.as_ref() != Some(&soft_state) {
            member.last_published = Some(soft_state.clone());
            self.listeners.published.do_send(Published {
                view: view.clone(),
                events: events.clone(),
                restored,
                soft_state,
            });
        }
        for actor in &self.listeners.leader_listeners {
            if has_lost_leadership {
                actor.lost_leadership.do_send(LostLeadership);
            }
            if has_become_leader {
                actor.became_leader.do_send(BecameLeader {
                    term,
                    view: view.clone(),
                });
            } else if leading_term.is_some() && !events.is_empty() {
                actor.applied.do_send(Applied {
                    view: view.clone(),
                    events: events.clone(),
                });
            }
        }
    }
}

/// The error to log if this message is the first chunk of a snapshot that is too large for this node.
fn snapshot_size_error(id: PeerId, message: &raft::Message) -> Option<String> {
    let raft::Message::Chunk(chunk) = message else {
        return None;
    };
    oversized_snapshot_error(id, chunk.configuration.as_ref()?, chunk.total)
}

/// Whether all members understand the Raft message `Idle`, which lets an idle leader send fewer heartbeats. False
/// during an upgrade from a version whose followers expect a heartbeat every 50 ms.
fn all_support_idle(contacts: &BTreeMap<PeerId, Bytes>) -> bool {
    let mut contacts = contacts.values().map(|bytes| Contact::decode(bytes));
    contacts.all(|contact| contact.is_ok_and(|contact| contact.supports_idle))
}

/// Merges the members' contacts with the contacts of peers outside of the configuration.
fn all_contacts(
    contacts: &Arc<BTreeMap<PeerId, Bytes>>,
    extra_contacts: &BTreeMap<PeerId, Bytes>,
) -> Arc<BTreeMap<PeerId, Bytes>> {
    if extra_contacts.is_empty() {
        return contacts.clone();
    }
    let mut all = extra_contacts.clone();
    all.extend(contacts.iter().map(|(id, contact)| (*id, contact.clone())));
    Arc::new(all)
}
