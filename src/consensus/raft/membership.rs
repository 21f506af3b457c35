//! Membership changes. Learners are added or removed with a single log entry. Voters are changed by joint consensus
//! (Ongaro's dissertation, 4.3).
//!
//! A configuration takes effect as soon as it is in the log. In a *joint* configuration the old and the new voters
//! decide together. When a joint configuration is committed, the leader appends a configuration with only the new
//! voters. The leader does this even if an earlier leader began the change. `membership_plan.rs` proposes what to
//! change.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::message::Message;
use super::node::{Raft, RoleState};
use super::progress::Progress;
use super::types::{Change, Configuration, Index, Payload, PeerId, Rejected, Term};

impl Raft {
    /// Starts the membership change, or returns the reason why the change is rejected.
    pub(super) fn reconfigure(&mut self, change: Change) -> Result<(Index, Term), Rejected> {
        let RoleState::Leader(leadership) = &self.role else {
            return Err(self.not_leader_error());
        };
        if leadership.transfer.is_some() {
            return Err(Rejected::Transferring);
        }
        let configuration = self.log.configuration();
        let is_committed = self.log.configuration_index() <= self.log.commit();
        // A leader must first commit an entry of its own term. Without this rule, single-server membership changes have
        // a known bug (raft-dev mailing list, 2015). This code applies the rule to all changes.
        if configuration.is_joint() || !is_committed || self.log.commit() < leadership.first_index {
            return Err(Rejected::ChangeInFlight);
        }
        let next = configuration
            .with_change(change)
            .map_err(Rejected::InvalidChange)?;
        Ok((self.push_configuration(next), self.term()))
    }

    /// If a joint configuration is committed, appends the configuration that has only the new voters.
    pub(super) fn advance_membership(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let commit = self.log.commit();
        if self.log.configuration_index() > commit || commit < leadership.first_index {
            return;
        }
        let configuration = self.log.configuration();
        if configuration.is_joint() {
            let next = configuration.leave_joint();
            self.push_configuration(next);
            // If there is only one voter, the entry is committed at once.
            self.advance_commit();
        }
    }

    /// Once the newest configuration is committed and is not joint, stops replicating to the members that it removes.
    /// `replication.rs` has already told these members about the commit, so they do not start elections.
    ///
    /// If this leader is no longer a voter, it asks the voter with the longest log to start an election, and steps down.
    pub(super) fn step_down_if_removed(&mut self) {
        let id = self.id();
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let configuration = self.log.configuration();
        if self.log.configuration_index() > self.log.commit() || configuration.is_joint() {
            return;
        }
        // Check whether `progress` still lists removed members. `contacts` lists all members, and the 1 is the leader.
        if leadership.progress.len() + 1 > configuration.contacts.len() {
            leadership
                .progress
                .retain(|peer, _| configuration.is_member(*peer));
        }
        if configuration.is_voter(id) {
            return;
        }
        let successor = configuration
            .voters
            .iter()
            .max_by_key(|peer| leadership.progress.get(peer).map_or(0, |p| p.matched));
        if let Some(successor) = successor {
            self.out.send(*successor, Message::TimeoutNow);
        }
        self.become_follower(self.term());
    }

    fn push_configuration(&mut self, configuration: Configuration) -> Index {
        let (id, now, last) = (self.id(), self.now, self.log.last());
        if let Some(leadership) = self.leadership() {
            for member in configuration.members().filter(|member| *member != id) {
                let new_progress = || Progress::new(last, now);
                leadership
                    .progress
                    .entry(member)
                    .or_insert_with(new_progress);
            }
        }
        self.log
            .push(self.out.term, Payload::Configuration(configuration))
    }
}

impl Configuration {
    /// The configuration that starts the change, or why the change is not possible.
    fn with_change(&self, change: Change) -> Result<Self, String> {
        match change {
            Change::AddLearner(peer, contact) => self.with_learner(peer, contact),
            Change::RemoveLearners(peers) => self.without_learners(&peers),
            Change::SetVoters(voters) => self.joint_with(voters),
        }
    }

    fn with_learner(&self, peer: PeerId, contact: Bytes) -> Result<Self, String> {
        if self.is_member(peer) {
            return Err(format!("{peer} is a member already"));
        }
        let mut next = self.clone();
        next.learners.insert(peer);
        next.contacts.insert(peer, contact);
        Ok(next)
    }

    fn without_learners(&self, peers: &BTreeSet<PeerId>) -> Result<Self, String> {
        if peers.is_empty() {
            return Err("no learner is named".into());
        }
        if let Some(peer) = peers.difference(&self.learners).next() {
            return Err(format!("{peer} is not a learner"));
        }
        let mut next = self.clone();
        next.learners.retain(|peer| !peers.contains(peer));
        next.contacts.retain(|peer, _| !peers.contains(peer));
        Ok(next)
    }

    /// The joint configuration that leads from the current voters to `voters`.
    fn joint_with(&self, voters: BTreeSet<PeerId>) -> Result<Self, String> {
        if voters.is_empty() {
            return Err("a cluster needs a voter".into());
        }
        if voters == self.voters {
            return Err("these are the voters already".into());
        }
        if let Some(peer) = voters.iter().find(|peer| !self.is_member(**peer)) {
            return Err(format!("{peer} is not a member"));
        }
        let mut next = self.clone();
        next.outgoing = std::mem::replace(&mut next.voters, voters);
        next.learners.retain(|peer| !next.voters.contains(peer));
        Ok(next)
    }

    /// The configuration with only the new voters. Peers that voted only in the old configuration are no longer
    /// members.
    fn leave_joint(&self) -> Self {
        let mut next = self.clone();
        next.outgoing.clear();
        next.contacts
            .retain(|peer, _| next.voters.contains(peer) || next.learners.contains(peer));
        next
    }
}
