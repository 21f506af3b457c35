//! A peer's part in a recovery from a lost majority. A recovery begins a new *epoch* (generation) of the cluster, which
//! continues the log of one survivor, the *winner*. The peer reports its Raft state, and promises that only the winner
//! may begin the epoch. If the peer is the winner, it begins the epoch.
//!
//! A [`Member`] holds the peer's Raft core and store for one epoch. `self.member` is for the current epoch, and
//! `self.previous` is for an epoch that the peer has left.
//!
//! `kagero_raft::recovery` defines the protocol and says why it is safe. The coordinator (`node/epochs/recovery.rs`) decides
//! whether to recover.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use kagero_protocol::messages::LostLeadership;
use kagero_protocol::recovery::{BeginEpoch, BeginRefused, MakePromise, Promise, PromiseRefused};
use kagero_raft::{ClusterId, Configuration, Input, PeerId, Position, RaftSummary, Role};
use kagero_store::Revision;

use super::super::member::{Member, RecoveredEpoch};
use super::super::pending::PendingProposals;
use super::{Published, RaftPeer, SoftState};
use crate::epoch::initial_state;

/// Get this peer's state in Raft; `None` outside of a cluster.
#[derive(Message, Debug)]
#[rtype(result = "Option<RaftSummary>")]
pub struct GetRaftSummary;

impl RaftPeer {
    /// Returns the newest [`Member`] that has a copy of the cluster's state. If there is none, returns any `Member`.
    pub(super) fn member_with_state(&self) -> Option<&Member> {
        let has_state = |member: &&Member| member.has_state();
        let current = self.member.as_ref().filter(has_state);
        current.or(self.previous.as_ref()).or(self.member.as_ref())
    }

    /// The [`Member`] of the newest epoch that this peer has taken part in.
    fn newest_member(&self) -> Option<&Member> {
        self.member.as_ref().or(self.previous.as_ref())
    }

    /// Whether this peer has promised an epoch after `cluster.epoch`. If so, the peer must not join `cluster.epoch`.
    pub(super) fn has_promised_later_epoch(&self, cluster: ClusterId) -> bool {
        let promised = self.promise.map_or(0, |promise| promise.epoch);
        // If the peer is already in a later epoch, the request to join is only a late message, and not an error.
        let is_in_same_or_earlier_epoch = |own: &Member| own.cluster.epoch <= cluster.epoch;
        let has_promised = self
            .newest_member()
            .is_some_and(is_in_same_or_earlier_epoch)
            && cluster.epoch < promised;
        if has_promised {
            tracing::error!(
                cluster.epoch,
                promised,
                "refused an epoch that is earlier than the promised one"
            );
        }
        has_promised
    }

    /// Whether this peer may take part in this epoch. A process stays in one cluster for its whole life, and only moves
    /// to later epochs of that cluster.
    pub(super) fn may_advance_to(&self, cluster: ClusterId) -> bool {
        let own = self.newest_member().map(|member| member.cluster);
        own.is_none_or(|own| own.precedes(cluster))
    }

    /// Carries the proposal counter and the contacts of the previous epoch over to a new member.
    pub(super) fn carry_over_to(&mut self, member: &mut Member) {
        if let Some(previous) = &self.previous {
            // Sequence numbers must not repeat, because the store still remembers the previous epoch's proposal ids.
            member.last_proposal_sequence = previous.last_proposal_sequence;
            // The new epoch's leader may have sent its contact already. Keep that contact, because it is newer.
            for (id, contact) in previous.contacts.iter() {
                let entry = self.extra_contacts.entry(*id);
                entry.or_insert_with(|| contact.clone());
            }
        }
        // Drop the previous member if it has no state, because it cannot serve reads. If it stayed, and this peer never
        // received a state, the peer would report the previous epoch forever.
        self.previous = self.previous.take().filter(Member::has_state);
    }

    /// Ends this peer's part in the current epoch, if it has one: its core receives no more messages. The peer is then
    /// *frozen* until it joins a later epoch.
    pub(super) fn freeze(&mut self) {
        self.elections_stopped = false;
        let Some(mut member) = self.member.take() else {
            return;
        };
        // Waiting reads and reconfigurations fail, so their callers look for another leader. Proposals that are in the
        // log wait for the result of the recovery. Inputs that the core has not received count as lost in the network.
        self.drop_waiting_inputs();
        member.pending_requests.clear();
        member.reads.clear();
        let was_leader = member.leading_term.take().is_some();
        if member.has_state() || self.previous.is_none() {
            self.previous = Some(member);
        }
        self.publish_frozen_state();
        if was_leader {
            for actor in &self.listeners.leader_listeners {
                actor.lost_leadership.do_send(LostLeadership);
            }
        }
    }

    /// Publishes that there is no leader. Also publishes the last state, so that the state can still be read.
    fn publish_frozen_state(&self) {
        let Some(previous) = &self.previous else {
            return;
        };
        let soft_state = SoftState {
            cluster: previous.cluster,
            id: self.id,
            role: Role::Follower,
            term: previous.raft.status(self.clock.now()).term,
            leader: None,
            configuration: previous.configuration.clone(),
            is_leading: false,
        };
        self.listeners.published.do_send(Published {
            view: previous.store.view(),
            events: Arc::default(),
            restored: false,
            soft_state,
        });
    }

    fn summary(&self) -> Option<RaftSummary> {
        let now = self.clock.now();
        let (newest, member_with_state) = (self.newest_member()?, self.member_with_state()?);
        let newest_status = newest.raft.status(now);
        // The log is taken from the member with a state, which may belong to an earlier epoch than `newest`.
        let log_status = member_with_state.raft.status(now);
        let (term, index) = member_with_state.raft.log_end();
        let epoch = newest.cluster.epoch;
        Some(RaftSummary {
            cluster: newest.cluster,
            promised: self.promise.map_or(epoch, |promise| promise.epoch),
            frozen: self.member.is_none(),
            hears_leader: self.member.is_some() && newest_status.leader.is_some(),
            term: newest_status.term.max(log_status.term),
            position: Position {
                epoch: member_with_state.cluster.epoch,
                term,
                index,
            },
            commit: log_status.commit,
            configuration: log_status.configuration,
        })
    }

    /// Why this peer refuses the promise, if it does.
    fn reason_to_refuse(&self, request: &MakePromise) -> Option<PromiseRefused> {
        if request.to.is_some_and(|to| to != self.id) {
            return Some(PromiseRefused::OtherPeer);
        }
        let own = self.newest_member().map(|member| member.cluster);
        let Some(own) = own.filter(|own| own.id == request.cluster) else {
            return Some(PromiseRefused::NotMember);
        };
        if let Some(conflict) = promise_conflict(own.epoch, self.promise, request.promise) {
            return Some(conflict);
        }
        let leader = self
            .member
            .as_ref()
            .and_then(|member| member.raft.status(self.clock.now()).leader);
        leader.map(|_| PromiseRefused::LeaderAlive)
    }
}

impl Handler<GetRaftSummary> for RaftPeer {
    type Result = MessageResult<GetRaftSummary>;

    fn handle(&mut self, _: GetRaftSummary, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.summary())
    }
}

impl Handler<MakePromise> for RaftPeer {
    type Result = Result<Position, PromiseRefused>;

    fn handle(&mut self, request: MakePromise, _: &mut Self::Context) -> Self::Result {
        if let Some(refusal) = self.reason_to_refuse(&request) {
            return Err(refusal);
        }
        let Promise { epoch, winner } = request.promise;
        tracing::warn!(epoch, %winner, "promised a later epoch; takes no further part in the current one");
        self.freeze();
        self.promise = Some(request.promise);
        let summary = self.summary();
        Ok(summary
            .expect("`reason_to_refuse` checked that this peer is a member")
            .position)
    }
}

impl Handler<BeginEpoch> for RaftPeer {
    type Result = Result<Revision, BeginRefused>;

    fn handle(&mut self, begin: BeginEpoch, ctx: &mut Self::Context) -> Self::Result {
        let promised = Promise {
            epoch: begin.cluster.epoch,
            winner: self.id,
        };
        if self.promise != Some(promised) || self.member.is_some() || self.has_retired {
            return Err(BeginRefused::NotPromised);
        }
        let can_begin = |previous: &mut Member| {
            previous.cluster.precedes(begin.cluster) && previous.has_state()
        };
        let mut previous = self
            .previous
            .take_if(can_begin)
            .ok_or(BeginRefused::NoState)?;
        if self.durability.is_some() {
            // Their entries are kept only with the epoch. The callers ask its leader for the outcomes.
            previous.pending = PendingProposals::default();
        }
        let epoch_start = RecoveredEpoch {
            cluster: begin.cluster,
            term: begin.term,
            configuration: first_configuration(self.id, begin.survivors),
            record_writes: begin.record,
            compute_extra_writes: initial_state::initial_state_writes,
        };
        let (now, entropy) = (self.clock.now(), self.entropy.fork());
        let config = self.config.clone();
        let member = previous.begin_epoch(self.id, config, epoch_start, now, entropy);
        let revision = member.store.revision();
        self.member = Some(member);
        tracing::warn!(begin.cluster.epoch, revision, "began an epoch");
        // This peer is the only voter, so it elects itself at once.
        self.step(Input::Tick, ctx);
        self.set_timer(ctx);
        Ok(revision)
    }
}

/// Why a peer of `epoch` whose last promise is `given` cannot promise what is `asked`, if so.
pub fn promise_conflict(
    epoch: u64,
    given: Option<Promise>,
    asked: Promise,
) -> Option<PromiseRefused> {
    if epoch >= asked.epoch {
        return Some(PromiseRefused::AlreadyBegun(epoch));
    }
    let rival = given.filter(|given| *given != asked && given.epoch >= asked.epoch);
    rival.map(PromiseRefused::Promised)
}

/// The first configuration of a new epoch. The winner is the only voter. The other survivors are learners until the
/// leader promotes them to voters.
fn first_configuration(winner: PeerId, survivors: BTreeMap<PeerId, Bytes>) -> Configuration {
    let learners = survivors.keys().copied().filter(|id| *id != winner);
    Configuration {
        voters: [winner].into(),
        learners: learners.collect(),
        contacts: survivors,
        ..Configuration::default()
    }
}

#[cfg(test)]
mod tests;
