//! Elections: pre-votes, votes, and the leader's check that a quorum still answers it.
//!
//! A peer is *reported gone* when the caller reports that the connection to the peer broke. `quorum.rs` decides what a
//! majority is. "Dissertation" refers to Ongaro's *Consensus: Bridging Theory and Practice*.

use std::collections::BTreeMap;
use std::time::Duration;

use super::leadership::Leadership;
use super::message::Message;
use super::node::{Raft, RoleState};
use super::quorum::VoteResult;
use super::types::{Index, Payload, PeerId, Term};

impl Raft {
    /// True if this peer is a voter in the newest configuration of its log, or in the newest committed configuration.
    ///
    /// The second case covers a peer that an uncommitted configuration removes. That peer may have the only log that is
    /// complete enough to win. So it must be able to win, and then commit its own removal (dissertation 4.2.2). In such
    /// an election the peer does not count its own vote.
    pub(super) fn may_campaign(&self) -> bool {
        let committed = self.log.configuration_at(self.log.commit());
        let newest = self.log.configuration();
        newest.is_voter(self.id()) || committed.is_voter(self.id())
    }

    /// True if this peer is the leader. Also true if its leader was not reported gone and sent a message within the
    /// last election timeout (plus the pause that an idle leader announces). A peer with a live leader refuses votes
    /// and pre-votes, so that no candidate can depose a working leader.
    pub(super) fn has_live_leader(&self) -> bool {
        self.leader.is_some()
            && (matches!(self.role, RoleState::Leader(_))
                || self
                    .now
                    .saturating_sub(self.leader_heard_at + self.leader_pause)
                    < self.config.election_timeout)
    }

    /// Sets the deadline for hearing from a leader: one to two election timeouts from now.
    pub(super) fn reset_election_timer(&mut self) {
        let timeout = self.config.election_timeout;
        self.election_deadline = self.now + timeout + self.random_below(timeout);
    }

    /// Forgets the leader because its process was reported gone, and starts a pre-vote within a heartbeat.
    ///
    /// Delayed messages from the leader may still arrive, so for one heartbeat this peer does not accept the sender as
    /// its leader. If the report was wrong, a later message restores the leader, and no harm is done.
    pub(super) fn drop_leader(&mut self) {
        self.leader = None;
        self.ignore_leader_until = self.now + self.config.heartbeat;
        let delay = self.random_below(self.config.heartbeat);
        self.election_deadline = self.election_deadline.min(self.now + delay);
    }

    /// Starts a pre-vote, which is repeated after one to two heartbeats. The other peers refuse until they too notice
    /// that the leader is gone, so an early retry often succeeds. A retry is harmless, because a pre-vote changes no
    /// term.
    pub(super) fn start_pre_vote(&mut self) {
        self.counters.pre_votes += 1;
        self.leader = None;
        self.role = RoleState::PreCandidate(BTreeMap::from([(self.id(), true)]));
        self.election_deadline = self.now + self.random_heartbeat_delay();
        let (last, last_term) = (self.log.last(), self.log.last_term());
        self.send_to_voters(&Message::PreVote { last, last_term });
        self.count_pre_votes();
    }

    pub(super) fn on_pre_vote(&mut self, from: PeerId, term: Term, last: Index, last_term: Term) {
        let granted = term >= self.term()
            && !self.has_live_leader()
            && self.log.is_up_to_date(last, last_term);
        if granted {
            self.yield_to(from);
        }
        self.out.send(from, Message::PreVoteReply { term, granted });
    }

    /// Delays this peer's own pre-vote after `candidate` asked for one, so that the two peers do not split the vote. If
    /// both peers have already asked for pre-votes, the peer with the lower id gives up.
    fn yield_to(&mut self, candidate: PeerId) {
        match self.role {
            RoleState::PreCandidate(_) if self.id() < candidate => self.role = RoleState::Follower,
            RoleState::Follower => {}
            _ => return,
        }
        let delay = self.random_heartbeat_delay();
        self.election_deadline = self.election_deadline.max(self.now + delay);
    }

    pub(super) fn on_pre_vote_reply(&mut self, from: PeerId, term: Term, granted: bool) {
        if term != self.term() {
            return;
        }
        if let RoleState::PreCandidate(votes) = &mut self.role {
            votes.insert(from, granted);
            self.count_pre_votes();
        }
    }

    fn count_pre_votes(&mut self) {
        if let RoleState::PreCandidate(votes) = &self.role
            && self.log.configuration().tally(votes) == VoteResult::Won
        {
            let is_transfer = false;
            self.campaign(is_transfer);
        }
    }

    /// Starts an election in the next term. `transfer` is true if the old leader asked for this election.
    pub(super) fn campaign(&mut self, transfer: bool) {
        self.counters.elections += 1;
        self.become_follower(self.term() + 1);
        self.vote = Some(self.id());
        self.role = RoleState::Candidate(BTreeMap::from([(self.id(), true)]));
        self.reset_election_timer();
        let (last, last_term) = (self.log.last(), self.log.last_term());
        self.send_to_voters(&Message::Vote {
            last,
            last_term,
            transfer,
        });
        self.count_votes();
    }

    pub(super) fn on_vote(&mut self, from: PeerId, last: Index, last_term: Term) {
        let can_vote = self.vote == Some(from) || (self.vote.is_none() && self.leader.is_none());
        let granted = can_vote && self.log.is_up_to_date(last, last_term);
        if granted {
            self.vote = Some(from);
            self.role = RoleState::Follower;
            self.reset_election_timer();
        }
        self.out.send(from, Message::VoteReply { granted });
    }

    pub(super) fn on_vote_reply(&mut self, from: PeerId, granted: bool) {
        if let RoleState::Candidate(votes) = &mut self.role {
            votes.insert(from, granted);
            self.count_votes();
        }
    }

    fn count_votes(&mut self) {
        let RoleState::Candidate(votes) = &self.role else {
            return;
        };
        match self.log.configuration().tally(votes) {
            VoteResult::Won => self.become_leader(),
            VoteResult::Pending => {}
            VoteResult::Lost => {
                // A split vote: this term has no leader, so there is no reason to wait for one.
                self.become_follower(self.term());
                let delay = self.random_below(self.config.election_timeout / 2);
                self.election_deadline = self.now + delay;
            }
        }
    }

    fn become_leader(&mut self) {
        self.counters.elections_won += 1;
        let last = self.log.last();
        let configuration = self.log.configuration();
        let leadership = Leadership::new(configuration, self.id(), last, self.now);
        self.role = RoleState::Leader(Box::new(leadership));
        self.leader = Some(self.id());
        self.incoming_snapshot = None;
        self.log.push(self.term(), Payload::Empty);
    }

    /// Handles a tick on the leader: checks the quorum, gives up a slow leadership transfer, and sends heartbeats.
    pub(super) fn on_leader_tick(&mut self) {
        let (id, now, timeout) = (self.id(), self.now, self.config.election_timeout);
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        for progress in leadership.progress.values_mut() {
            progress.on_tick(timeout, now);
        }
        let configuration = self.log.configuration();
        if !leadership.is_quorum(configuration, id, |peer| peer.silent_for(now) < timeout) {
            self.counters.quorums_lost += 1;
            return self.become_follower(self.term());
        }
        self.expire_transfer();
        self.send_heartbeats_if_due();
    }

    fn send_to_voters(&mut self, message: &Message) {
        let configuration = self.log.configuration();
        for voter in configuration.voters.union(&configuration.outgoing) {
            if *voter != self.out.id {
                self.out.send(*voter, message.clone());
            }
        }
    }

    /// A random time between one and two heartbeats.
    fn random_heartbeat_delay(&mut self) -> Duration {
        let heartbeat = self.config.heartbeat;
        heartbeat + self.random_below(heartbeat)
    }
}
