//! [`Membership`] runs on the leader. It admits new incarnations (an incarnation is one run of a node's process),
//! replaces dead voters, and transfers leadership when this node goes away.
//!
//! `plan_membership` in `kagero_raft` chooses the voters. This file provides its inputs: the Node objects and the
//! peers' progress. `voters/departures.rs` adds what termination notices need. `admission.rs` decides which process
//! may have a node's name.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use departed::remove_departed;
use departures::{Departures, Now};
use founders::Founders;
use futures::future::{LocalBoxFuture, OptionFuture};
use k8s_openapi::api::core::v1::Node;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::Cloud;
use kagero_interfaces::timers;
use kagero_protocol::errors::{not_leader, stopping};
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership, Submit};
use kagero_protocol::registration::{read_registration, register};
use kagero_protocol::standing::HandOver;
use kagero_protocol::wire::Contact;
use kagero_raft::{self as raft, Change, ClusterId, MemberCandidate, PeerId};
use kagero_replica::periodic::{VaryingTimer, every_varying};
use kagero_replica::raft::peer::transfer::TransferLeadership;
use kagero_replica::raft::peer::{GetStatus, RaftPeer, ReadIndex, Reconfigure};
use kagero_replica::rpc::RpcClient;
use kagero_resource::Status;
use kagero_resource::cache::nodes::is_ready;
use kagero_store::{Revision, View};
use known_nodes::KnownNodes;
use token_limit::TokenLimit;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::admission::{Admit, Holder};
use super::cloud::InstanceStatuses;
use super::formation::ask_identity;
use super::last_contact::{LastContact, NodeContact};
use super::leadership_transfer::{Leaving, SetLeaving, ShutdownTransfer, choose_successor};
use super::workers::{
    check_name_not_in_configuration, check_name_not_of_trusted_node, check_unique_id,
    check_unique_wireguard_key,
};
use crate::death::proof_of_death;

mod departed;
mod departures;
mod founders;
mod known_nodes;
mod token_limit;

/// How often the leader checks whether the membership should change. A learner may be promoted one second after it has
/// caught up, so this interval is much shorter than a second.
const CHECK_INTERVAL_MS: u64 = 200;
/// If there was no write and no lagging member for this long, the leader slows down to one check every 500 ms
/// ([`timers::GRID`]).
const FAST_CHECK_PERIOD: Duration = Duration::from_secs(3);
/// A node that has responded within this time keeps its name. A process on another machine that wants the same name
/// must wait, or choose another name.
const NAME_TIMEOUT_MS: u64 = 10_000;
/// Node label that holds the failure domain.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The Raft peer has answered with its status.
#[derive(Message)]
#[rtype(result = "()")]
struct RaftStatusReceived {
    status: Option<raft::Status>,
}

/// The actor that manages the cluster's members.
pub struct Membership {
    id: PeerId,
    peer: Addr<RaftPeer>,
    submit: Recipient<Submit>,
    rpc_client: Addr<RpcClient>,
    voters_wanted: usize,
    /// The newest state, while this node leads.
    view: Option<View>,
    nodes: KnownNodes,
    founders: Founders,
    /// Limits how many nodes may join with one token.
    token_limit: TokenLimit,
    /// Held while a new worker's Node is written. All new Nodes change the one record of pod ranges, so of several
    /// concurrent writes only one would succeed.
    registration_lock: Rc<Mutex<()>>,
    /// Whether a check or a change is under way.
    is_busy: bool,
    /// Whether to check again as soon as the current check or change ends.
    should_recheck: bool,
    /// Fires at the next periodic check.
    timer: Option<VaryingTimer>,
    /// Until this time, checks are [`CHECK_INTERVAL_MS`] apart.
    fast_checks_until: Instant,
    /// Tracks a shutdown that was reported with [`SetLeaving`]. A termination notice in this node's Node object is
    /// checked separately.
    shutdown: ShutdownTransfer,
    departures: Departures,
    clock: Option<Rc<dyn Clock>>,
    instances: InstanceStatuses,
    last_contact: LastContact,
    /// The processes that have said that they are about to end.
    stopping: BTreeSet<PeerId>,
    /// The processes that have started under a termination notice and are no members yet, by name. They get a free place
    /// all the same, because a node serves no API while it waits for one (`readiness.rs`).
    newcomers: BTreeMap<String, PeerId>,
}

impl Membership {
    /// Creates an actor that is idle until this node leads.
    pub fn new(
        id: PeerId,
        peer: Addr<RaftPeer>,
        submit: Recipient<Submit>,
        rpc_client: Addr<RpcClient>,
        voters_wanted: usize,
        cloud: Rc<dyn Cloud>,
    ) -> Self {
        Self {
            id,
            peer,
            submit,
            rpc_client,
            voters_wanted,
            view: None,
            nodes: KnownNodes::default(),
            founders: Founders::default(),
            token_limit: TokenLimit::default(),
            registration_lock: Rc::default(),
            is_busy: false,
            should_recheck: false,
            timer: None,
            fast_checks_until: Instant::now(),
            shutdown: ShutdownTransfer::default(),
            departures: Departures::default(),
            clock: None,
            instances: InstanceStatuses::new(cloud),
            last_contact: LastContact::default(),
            stopping: BTreeSet::new(),
            newcomers: BTreeMap::new(),
        }
    }

    /// Lets it tell how far away the deadlines of termination notices are.
    #[must_use]
    pub fn with_clock(mut self, clock: Rc<dyn Clock>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Returns all nodes that could be members, by incarnation.
    ///
    /// A node is proven dead if the cloud reports its machine as gone, or if its successor has registered. A worker (a node
    /// that joined with a token) is not trusted, so its registration proves nothing.
    fn candidates(&self, status: &raft::Status) -> BTreeMap<PeerId, MemberCandidate> {
        let mut candidates = BTreeMap::new();
        for (id, bytes) in &status.configuration.contacts {
            let Ok(contact) = Contact::decode(bytes) else {
                continue;
            };
            let node = self.nodes.named(&contact.name);
            let is_superseded = node.is_some_and(|name_holder| {
                let is_worker = name_holder.contact.token.is_some();
                let [member, process] =
                    [&contact, &name_holder.contact].map(|it| it.clone().into());
                !is_worker
                    && name_holder.id != *id
                    && proof_of_death(&member, &process, None).is_some()
            });
            let current_node = node.filter(|node| node.id == *id);
            candidates.insert(
                *id,
                MemberCandidate {
                    proven_dead: is_superseded || self.instances.is_gone(*id),
                    has_notice: current_node.is_some_and(|node| node.candidate.has_notice),
                    ..healthy_candidate(&contact)
                },
            );
        }
        for node in self.nodes.iter().filter(|node| node.contact.may_vote) {
            candidates
                .entry(node.id)
                .or_insert_with(|| MemberCandidate {
                    // A dead node's Node object stays Ready for a few seconds. The node must not become a member again.
                    proven_dead: self.instances.is_gone(node.id),
                    // Ready or not: a node whose runtime fails needs its replica to serve the API.
                    silent: self.last_contact.silence(node.id, Instant::now()),
                    has_notice: node.candidate.has_notice
                        && self.newcomers.get(&node.contact.name) != Some(&node.id),
                    ..node.candidate.clone()
                });
        }
        for (id, candidate) in &mut candidates {
            candidate.proven_dead |= self.stopping.contains(id);
        }
        candidates
    }

    /// Checks the membership as soon as possible.
    fn check_soon(&mut self, ctx: &mut Context<Self>) {
        self.should_recheck = self.is_busy;
        self.start_check(ctx);
    }

    /// Called when a check or change has ended. Starts the next check if one was requested meanwhile.
    fn finish_check(&mut self, ctx: &mut Context<Self>) {
        self.is_busy = false;
        if std::mem::take(&mut self.should_recheck) {
            self.start_check(ctx);
        }
    }

    /// Transfers leadership if this node is going away and another voter can lead. Returns whether a transfer started.
    fn transfer_leadership(
        &mut self,
        status: &raft::Status,
        candidates: &BTreeMap<PeerId, MemberCandidate>,
    ) -> bool {
        let has_notice = candidates.get(&self.id).is_some_and(|node| node.has_notice);
        let leaving = self.shutdown.leaving();
        if leaving == Leaving::No && !has_notice {
            return false;
        }
        let successor = choose_successor(status, candidates, leaving);
        let Some(successor) = successor.filter(|_| !self.shutdown.must_wait()) else {
            return false;
        };
        tracing::info!(to = %successor, "transferring leadership, because this node goes away");
        self.shutdown.on_attempt();
        self.peer.do_send(TransferLeadership(successor));
        true
    }

    /// Asks the cloud whether the machines of unresponsive members still exist.
    fn query_cloud(&mut self, status: &raft::Status, ctx: &mut Context<Self>) {
        if let Some(query) = self.instances.next_query(status) {
            ctx.spawn(query.into_actor(self).map(|gone, this, ctx| {
                if !gone.is_empty() {
                    this.instances.record_gone(gone);
                    this.check_soon(ctx);
                }
            }));
        }
    }

    /// The time until the next periodic check.
    fn check_period(&self) -> Duration {
        if Instant::now() < self.fast_checks_until {
            Duration::from_millis(CHECK_INTERVAL_MS)
        } else {
            timers::GRID
        }
    }

    /// Starts the periodic checks. Replaces the earlier timer, so that a shorter period applies at once.
    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let timer = every_varying(self, ctx, Self::check_period, Self::start_check);
        if let Some(earlier) = self.timer.replace(timer) {
            earlier.cancel(ctx);
        }
    }

    /// Uses the short check interval for the next [`FAST_CHECK_PERIOD`].
    fn speed_up_checks(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        if std::mem::replace(&mut self.fast_checks_until, now + FAST_CHECK_PERIOD) <= now {
            self.set_timer(ctx);
        }
    }

    fn start_check(&mut self, ctx: &mut Context<Self>) {
        if self.view.is_none() || self.is_busy {
            return;
        }
        self.is_busy = true;
        let (peer, me) = (self.peer.clone(), ctx.address());
        let read_status = async move {
            // No answer means that the node is stopping.
            if let Ok(status) = peer.send(GetStatus).await {
                let status = status.map(|(_, status)| status);
                me.do_send(RaftStatusReceived { status });
            }
        };
        ctx.spawn(read_status.into_actor(self));
    }
}

/// Builds a candidate that is alive and has no termination notice.
fn healthy_candidate(contact: &Contact) -> MemberCandidate {
    MemberCandidate {
        proven_dead: false,
        silent: Duration::ZERO,
        contact: contact.encode(),
        may_vote: contact.may_vote,
        zone: contact.labels.get(ZONE_LABEL).cloned().unwrap_or_default(),
        has_notice: false,
        name: contact.name.clone(),
    }
}

impl Actor for Membership {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for Membership {
    type Result = ();

    fn handle(&mut self, BecameLeader { view, .. }: BecameLeader, ctx: &mut Self::Context) {
        self.nodes = KnownNodes::of(&view);
        self.founders = Founders::of(&self.nodes);
        self.view = Some(view);
        self.fast_checks_until = Instant::now() + FAST_CHECK_PERIOD;
        self.set_timer(ctx);
        self.last_contact = LastContact::default();
        self.is_busy = false;
        self.shutdown.on_became_leader();
        if self.shutdown.leaving() != Leaving::No {
            self.check_soon(ctx);
        }
    }
}

impl Handler<Applied> for Membership {
    type Result = ();

    fn handle(&mut self, Applied { view, events }: Applied, ctx: &mut Self::Context) {
        self.view = Some(view);
        self.speed_up_checks(ctx);
        if self.nodes.apply(&events).contains(&self.id) {
            self.check_soon(ctx);
        }
        self.founders.forget_registered(&self.nodes);
    }
}

impl Handler<LostLeadership> for Membership {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        (self.view, self.nodes) = (None, KnownNodes::default());
        if let Some(timer) = self.timer.take() {
            timer.cancel(ctx);
        }
    }
}

impl Handler<NodeContact> for Membership {
    type Result = ();

    fn handle(&mut self, NodeContact(id): NodeContact, _: &mut Self::Context) {
        self.last_contact.on_response(id, Instant::now());
    }
}

impl Handler<SetLeaving> for Membership {
    type Result = ();

    fn handle(&mut self, SetLeaving(leaving): SetLeaving, ctx: &mut Self::Context) {
        self.shutdown.set_leaving(leaving);
        if leaving != Leaving::No {
            self.check_soon(ctx);
        }
    }
}

impl Handler<HandOver> for Membership {
    type Result = LocalBoxFuture<'static, Result<(), Status>>;

    fn handle(&mut self, request: HandOver, _: &mut Self::Context) -> Self::Result {
        let HandOver {
            stopping: ending,
            voters,
        } = request;
        tracing::info!(?ending, ?voters, "a stopping voter gives its vote away");
        self.stopping.extend(ending);
        let change = self.peer.send(Reconfigure(Change::SetVoters(voters)));
        Box::pin(async move {
            let result = change.await.map_err(|_| stopping())?;
            result.map_err(|rejected| Status::unavailable(rejected.to_string()))
        })
    }
}

impl Handler<RaftStatusReceived> for Membership {
    type Result = ();

    fn handle(
        &mut self,
        RaftStatusReceived { status }: RaftStatusReceived,
        ctx: &mut Self::Context,
    ) {
        let Some(status) = status.filter(|_| self.view.is_some()) else {
            return self.finish_check(ctx);
        };
        self.last_contact
            .set_members(status.configuration.members());
        if status.progress.values().any(|member| !member.caught_up) {
            self.speed_up_checks(ctx);
        }
        let candidates = self.candidates(&status);
        self.instances.retain(|id| candidates.contains_key(&id));
        self.last_contact.retain(|id| candidates.contains_key(&id));
        self.stopping.retain(|id| candidates.contains_key(id));
        self.newcomers
            .retain(|name, id| self.nodes.has_notice(name) && !status.configuration.is_member(*id));
        self.query_cloud(&status, ctx);
        if self.transfer_leadership(&status, &candidates) {
            return self.finish_check(ctx);
        }
        for registration in self.founders.register_silent(&status, &self.nodes) {
            self.submit.do_send(Submit(vec![registration]));
        }
        let notices = self.nodes.iter();
        let notices = notices.filter_map(|node| Some((node.id, node.notice.as_ref()?)));
        let now = Now {
            monotonic: Instant::now(),
            wall: self.clock.as_ref().map(|clock| clock.wall_time()),
        };
        let wanted = self.voters_wanted;
        let plan = self
            .departures
            .plan(&status, &candidates, &notices.collect(), wanted, now);
        let may_return = |name: &str| {
            self.founders.awaits(name)
                || self.nodes.named(name).is_some_and(|it| it.contact.may_vote)
        };
        let Some(change) = plan.or_else(|| remove_departed(&status, &candidates, may_return))
        else {
            return self.finish_check(ctx);
        };
        let answer = self.peer.send(Reconfigure(change.clone()));
        ctx.spawn(answer.into_actor(self).map(move |result, this, ctx| {
            // No answer means that the node is stopping.
            let Ok(result) = result else { return };
            this.finish_check(ctx);
            match result {
                Ok(()) => tracing::info!(?change, "changing the membership"),
                Err(rejected) => {
                    tracing::debug!(?change, %rejected, "membership change refused; trying again");
                }
            }
        }));
    }
}

impl Handler<Admit> for Membership {
    type Result = LocalBoxFuture<'static, Result<ClusterId, Status>>;

    fn handle(&mut self, request: Admit, _: &mut Self::Context) -> Self::Result {
        let Some(view) = self.view.clone() else {
            return Box::pin(async { Err(not_leader()) });
        };
        if !request.is_rejoin && self.nodes.has_notice(&request.contact.name) {
            self.newcomers
                .insert(request.contact.name.clone(), request.id);
        }
        let nodes = || self.nodes.iter().map(|node| (node.id, &node.contact));
        let uniqueness = check_unique_id(nodes(), &request.contact.name, request.id)
            .and_then(|()| check_unique_wireguard_key(nodes(), &request.contact));
        let reservation = self
            .token_limit
            .reserve(&self.nodes, &view, &request.contact);
        let (peer, submit) = (self.peer.clone(), self.submit.clone());
        let (rpc_client, lock) = (self.rpc_client.clone(), self.registration_lock.clone());
        Box::pin(async move {
            let reservation = reservation?;
            let stopping = |_| stopping();
            let (cluster, status) = peer
                .send(GetStatus)
                .await
                .map_err(stopping)?
                .ok_or_else(not_leader)?;
            // A process exits when it is told that a later process has taken its name. So that answer must be based on
            // the newest state, and a quorum must first confirm that this node still leads.
            let view = if request.is_rejoin {
                let newest = peer.send(ReadIndex).await.map_err(stopping)?;
                newest.map_err(|_| not_leader())?
            } else {
                view
            };
            if request.contact.token.is_some() {
                check_name_not_of_trusted_node(&view, &request.contact.name)?;
                check_name_not_in_configuration(&status.configuration, &request.contact.name)?;
                uniqueness?;
            }
            let existing_node = stored_node(&view, &request.contact.name);
            if let Some((node, _)) = &existing_node
                && let Some((id, contact)) = read_registration(node)
            {
                if id == request.id {
                    return Ok(cluster);
                }
                let holder = Holder {
                    id,
                    contact,
                    has_recent_contact: has_responded_recently(&status, id, node),
                    is_leader: id == status.id,
                };
                let needs_probe = holder.needs_probe(&request);
                let probe = needs_probe.then(|| ask_identity(&rpc_client, &holder.contact.address));
                let answer = OptionFuture::from(probe).await.flatten();
                let occupant = answer.and_then(|peer| holder.occupant(peer.id, &peer.contact));
                holder.check_takeover(&request, occupant)?;
            }
            let Admit { id, contact, .. } = request;
            let registration = register(existing_node.as_ref(), id, &contact);
            let _guard = OptionFuture::from(reservation.as_ref().map(|_| lock.lock())).await;
            Submit::one(&submit, registration).await?;
            tracing::info!(node = contact.name, %id, "incarnation admitted");
            Ok(cluster)
        })
    }
}

/// The Node with this name, and its revision. A Node that cannot be read counts as unregistered.
fn stored_node(view: &View, name: &str) -> Option<(Node, Revision)> {
    let record = view.get(&format!("nodes//{name}"))?;
    let node = serde_json::from_slice(&record.value).unwrap_or_default();
    Some((node, record.mod_revision))
}

/// Whether a node responded recently. For a member, this uses Raft's progress. For any other node, this uses the Node's
/// Ready condition.
fn has_responded_recently(status: &raft::Status, id: PeerId, node: &Node) -> bool {
    let timeout = Duration::from_millis(NAME_TIMEOUT_MS);
    match status.progress.get(&id) {
        Some(progress) => progress.silent < timeout,
        None => id == status.id || is_ready(node),
    }
}
