//! Plans the next membership change that the leader should propose ([`plan_membership`]).
//!
//! The plan is a pure function of the data that its caller, the leader's actor, provides. The plan never concludes that
//! a silent peer is permanently dead. Only the actor does, by setting `proven_dead`: for example when a new process has
//! replaced the peer on its machine, or when the cloud has deleted the machine.
//!
//! A *standby* is a learner that may become a voter. A *termination notice* is a warning that a machine will stop soon.
//!
//! **Which voters.** The plan considers all sets of at most `wanted_voters` voters. It takes the set that can lose the
//! most living voters and still have a quorum. In a tie it prefers, in this order: a set that is not smaller than the
//! current set, a set of odd size, the larger set. Living voters are chosen first; dead voters only fill up the set. So
//! a dead voter is replaced as soon as a learner has caught up. If no learner has caught up:
//!
//! - If one of 3 voters is dead, the set stays as it is, because 2 voters would not survive another loss either.
//! - If two of 5 voters are dead, the set shrinks to the 3 living voters, which can survive another loss.
//!
//! A cluster with one voter grows to 3 voters at once, without a step at 2. When living voters are replaced, the voters
//! that stay must be a quorum of the new set. So if two of three voters must be replaced, the plan uses two changes.
//!
//! **Silence.** Peers often die together. If one peer has just stopped answering, a peer that answered a moment ago may
//! be dead too. So a living voter is removed only if all peers involved have answered recently, and none of them was
//! *reported gone* (its connection broke) since.
//!
//! There is one exception. When a voter has a termination notice, there is no time to wait until another, silent voter
//! counts as dead. The silent voter is then replaced after only a second of silence, while the voter with the notice
//! can still vote for the change. Replacing the voter with the notice first would be riskier: that change could be
//! committed only if the new voter is alive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::quorum::majority;
use super::types::{Change, PeerId, Role, Status};

/// A process that is or could become a member, as the leader's actor knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberCandidate {
    /// Whether it is certain that this process will never answer again.
    pub proven_dead: bool,
    /// Time since the actor last received a message from this process. Used only for processes that are not members
    /// yet, because the Raft core itself measures the silence of members.
    pub silent: Duration,
    /// Whether it may become a voter.
    pub may_vote: bool,
    /// Its failure domain (zone).
    pub zone: String,
    /// Whether it has a termination notice.
    pub has_notice: bool,
    /// The name of its node.
    pub name: String,
    /// How to reach it.
    pub contact: Bytes,
}

/// Limits of the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipLimits {
    /// The maximum number of standbys, which replace voters that fail (default 2). Only healthy members count.
    pub standbys_max: usize,
    /// A member that is silent for longer counts as dead (default 10 s).
    pub member_silent_max: Duration,
    /// A living voter is replaced only if all voters of the new set have answered within this time. Otherwise the new
    /// set might include a peer that has just died, and be worse than the current set. The default is 75 ms, or one and
    /// a half heartbeats: answers arrive once per heartbeat, and the extra half allows for jitter.
    pub swap_silent_max: Duration,
    /// While some voter has a termination notice, any voter that is silent for longer than this time counts as dead
    /// (default 1 s, twenty heartbeats). This time is much longer than `swap_silent_max`. So a peer that has answered
    /// within `swap_silent_max` cannot have died together with the silent voter.
    pub notice_silent_max: Duration,
    /// A process that is silent for longer is not added (default 5 s; the leader contacts every node every 2 s).
    pub candidate_silent_max: Duration,
}

impl Default for MembershipLimits {
    fn default() -> Self {
        Self {
            standbys_max: 2,
            member_silent_max: Duration::from_secs(10),
            swap_silent_max: Duration::from_millis(75),
            notice_silent_max: Duration::from_secs(1),
            candidate_silent_max: Duration::from_secs(5),
        }
    }
}

/// The change to propose now, if any. In order of priority: change the voters, remove dead learners, add a learner,
/// remove a surplus standby. Returns `None` if this peer is not the leader, or if a joint change is in progress.
pub fn plan_membership(
    status: &Status,
    candidates: &BTreeMap<PeerId, MemberCandidate>,
    wanted_voters: usize,
    limits: &MembershipLimits,
) -> Option<Change> {
    if status.role != Role::Leader || status.configuration.is_joint() {
        return None;
    }
    let plan = Plan {
        status,
        candidates,
        wanted_voters: wanted_voters.max(1),
        limits,
    };
    plan.change_voters()
        .or_else(|| plan.remove_dead_learners())
        .or_else(|| plan.add_learner())
        .or_else(|| plan.remove_surplus_standby())
}

struct Plan<'a> {
    status: &'a Status,
    candidates: &'a BTreeMap<PeerId, MemberCandidate>,
    wanted_voters: usize,
    limits: &'a MembershipLimits,
}

impl Plan<'_> {
    fn change_voters(&self) -> Option<Change> {
        let safe_voters = |considers_notices| {
            let voters =
                self.limit_to_safe_step(self.best_voters(considers_notices), considers_notices);
            self.is_safe(&voters, considers_notices).then_some(voters)
        };
        // First take termination notices into account. If that change is not safe, try again and ignore the notices.
        let voters = safe_voters(true).or_else(|| safe_voters(false))?;
        let differs = voters != self.status.configuration.voters;
        (differs && !voters.is_empty()).then_some(Change::SetVoters(voters))
    }

    /// Reduces the change so that the voters that stay are a quorum of the new set, because the new voters may all have
    /// died a moment ago. Where needed, a current living voter stays for now, and a new voter waits for a later change.
    fn limit_to_safe_step(
        &self,
        mut voters: BTreeSet<PeerId>,
        considers_notices: bool,
    ) -> BTreeSet<PeerId> {
        let current_voters = &self.status.configuration.voters;
        let ranked = self.ranked_members(true);
        let is_removed = |peer: &&PeerId| {
            current_voters.contains(peer)
                && !voters.contains(peer)
                && self.counts_as_alive(**peer, considers_notices)
        };
        let is_added = |peer: &&PeerId| voters.contains(peer) && !current_voters.contains(peer);
        let removed = ranked.iter().filter(is_removed);
        let added_worst_first = ranked.iter().rev().filter(is_added);
        let kept_count = voters.intersection(current_voters).count();
        let missing_count = majority(voters.len()).saturating_sub(kept_count);
        let swaps: Vec<_> = removed.zip(added_worst_first).take(missing_count).collect();
        for (kept, postponed) in swaps {
            voters.remove(postponed);
            voters.insert(*kept);
        }
        voters
    }

    /// Whether the change to `voters` is safe. A change that removes only dead voters is always safe. Any other change
    /// must meet two conditions, so that it is committed even if the new voters have just died:
    ///
    /// - Every peer in `voters` that counts as alive has answered very recently.
    /// - The current voters that have answered very recently are a quorum of both the current and the new set.
    fn is_safe(&self, voters: &BTreeSet<PeerId>, considers_notices: bool) -> bool {
        let current_voters = &self.status.configuration.voters;
        let removes_only_dead = current_voters
            .difference(voters)
            .all(|peer| !self.is_alive(*peer));
        let is_heard = |peer: &PeerId| self.is_recently_heard(*peer);
        let is_state_known =
            |peer: &PeerId| is_heard(peer) || !self.counts_as_alive(*peer, considers_notices);
        let has_heard_quorum = |voter_set: &BTreeSet<PeerId>| {
            let heard_voters = voter_set
                .intersection(current_voters)
                .filter(|peer| is_heard(peer));
            heard_voters.count() >= majority(voter_set.len())
        };
        removes_only_dead
            || (voters.iter().all(is_state_known)
                && has_heard_quorum(current_voters)
                && has_heard_quorum(voters))
    }

    fn remove_dead_learners(&self) -> Option<Change> {
        let learners = &self.status.configuration.learners;
        let dead_learners: BTreeSet<PeerId> = learners
            .iter()
            .copied()
            .filter(|peer| !self.is_alive(*peer))
            .collect();
        (!dead_learners.is_empty()).then_some(Change::RemoveLearners(dead_learners))
    }

    /// Adds a learner if there are fewer healthy members than `desired_member_count`.
    fn add_learner(&self) -> Option<Change> {
        let (peer, candidate) = self
            .next_learner()
            .filter(|_| !self.has_enough_standbys())?;
        Some(Change::AddLearner(peer, candidate.contact.clone()))
    }

    /// Removes a standby from the zone with the most healthy members, for one of two reasons:
    ///
    /// - There are too many standbys. This happens if a standby was added while another member was silent but not dead,
    ///   or if the cluster started with many initial members.
    /// - Another zone has at least two fewer healthy members, and a node in that zone could take the standby's place.
    ///   Without this rule the cluster would stay in its first zones for ever.
    fn remove_surplus_standby(&self) -> Option<Change> {
        // Wait until all members have answered recently and all standbys are ready. As a result, only one standby is
        // removed at a time.
        let mut members = self.status.configuration.members();
        if !members.all(|peer| self.is_recently_heard(peer)) || !self.are_standbys_ready() {
            return None;
        }
        let learners = self.status.configuration.learners.iter().copied();
        let learners = learners.filter(|peer| self.may_vote(*peer));
        let members_in_zone = |peer: &PeerId| self.healthy_count_in(self.zone(*peer));
        let surplus_standby = learners.max_by_key(members_in_zone)?;
        let has_surplus = self.healthy_members().count() > self.desired_member_count();
        let makes_room_for_other_zone = || {
            let next = self.next_learner().filter(|_| self.has_enough_standbys());
            next.is_some_and(|(_, next)| {
                members_in_zone(&surplus_standby) > self.healthy_count_in(&next.zone) + 1
            })
        };
        (has_surplus || makes_room_for_other_zone())
            .then(|| Change::RemoveLearners([surplus_standby].into()))
    }

    /// The next process to become a learner: from the zone with the fewest healthy members, then by name.
    fn next_learner(&self) -> Option<(PeerId, &MemberCandidate)> {
        let eligible = self.candidates.iter().filter(|(peer, candidate)| {
            !self.status.configuration.is_member(**peer)
                && candidate.may_vote
                && !candidate.proven_dead
                && !candidate.has_notice
                && candidate.silent <= self.limits.candidate_silent_max
        });
        let (peer, candidate) = eligible.min_by_key(|(peer, candidate)| {
            let members_in_zone = self.healthy_count_in(&candidate.zone);
            (members_in_zone, candidate.name.as_str(), **peer)
        })?;
        Some((*peer, candidate))
    }

    /// Healthy members that vote or may vote. A cluster may start with learners that may not vote. They are not
    /// standbys, so they are excluded.
    fn healthy_members(&self) -> impl Iterator<Item = PeerId> {
        let voters = &self.status.configuration.voters;
        let members = self.status.configuration.members();
        let members = members.filter(|peer| voters.contains(peer) || self.may_vote(*peer));
        members.filter(|peer| self.is_healthy(*peer))
    }

    fn may_vote(&self, peer: PeerId) -> bool {
        self.candidates.get(&peer).is_some_and(|c| c.may_vote)
    }

    fn healthy_count_in(&self, zone: &str) -> usize {
        self.healthy_members()
            .filter(|peer| self.zone(*peer) == zone)
            .count()
    }

    fn has_enough_standbys(&self) -> bool {
        self.healthy_members().count() >= self.desired_member_count()
    }

    fn desired_member_count(&self) -> usize {
        self.wanted_voters + self.limits.standbys_max
    }

    /// The set of voters that the rule at the top of this file prefers. Termination notices are ignored unless
    /// `considers_notices` is true.
    fn best_voters(&self, considers_notices: bool) -> BTreeSet<PeerId> {
        let ranked = self.ranked_members(considers_notices);
        let living_count = ranked
            .iter()
            .filter(|peer| self.counts_as_alive(**peer, considers_notices))
            .count();
        let current_size = self.status.configuration.voters.len();
        let best_size = (1..=self.wanted_voters.min(ranked.len())).max_by_key(|size| {
            let tolerated_losses = living_count.min(*size) as isize - majority(*size) as isize;
            (
                tolerated_losses,
                *size >= current_size.min(self.wanted_voters),
                size % 2,
                *size,
            )
        });
        ranked.into_iter().take(best_size.unwrap_or(0)).collect()
    }

    /// All members that vote or could vote, best first. The criteria are, in order:
    ///
    /// 1. Living before dead.
    /// 2. Members without a termination notice before members with one.
    /// 3. The zone with the fewest chosen members, so that the loss of a zone costs as few voters as possible.
    /// 4. The leader, then the other current voters.
    /// 5. The node's name.
    fn ranked_members(&self, considers_notices: bool) -> Vec<PeerId> {
        let configuration = &self.status.configuration;
        let ready_learners = configuration
            .learners
            .iter()
            .filter(|peer| self.is_ready_to_vote(**peer));
        let mut unranked_members: BTreeSet<PeerId> = configuration
            .voters
            .iter()
            .chain(ready_learners)
            .copied()
            .collect();
        let mut chosen_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        let mut ranked = Vec::new();
        while let Some(next) = unranked_members.iter().copied().min_by_key(|peer| {
            (
                !self.counts_as_alive(*peer, considers_notices),
                considers_notices && self.has_notice(*peer),
                chosen_by_zone.get(self.zone(*peer)).copied(),
                *peer != self.status.id,
                !configuration.voters.contains(peer),
                self.candidates.get(peer).map(|c| c.name.as_str()),
                *peer,
            )
        }) {
            unranked_members.remove(&next);
            *chosen_by_zone.entry(self.zone(next)).or_default() += 1;
            ranked.push(next);
        }
        ranked
    }

    /// Whether this learner could become a voter at once.
    fn is_ready_to_vote(&self, peer: PeerId) -> bool {
        let caught_up = self.status.progress.get(&peer).is_some_and(|p| p.caught_up);
        let may_vote = self.may_vote(peer);
        caught_up && may_vote && self.is_healthy(peer) && !self.is_gone(peer)
    }

    /// Whether all learners that may vote are ready.
    fn are_standbys_ready(&self) -> bool {
        let learners = self.status.configuration.learners.iter();
        let mut standbys = learners.filter(|peer| self.may_vote(**peer));
        standbys.all(|peer| self.is_ready_to_vote(*peer))
    }

    /// Whether the peer answered very recently and its process was not reported gone.
    fn is_recently_heard(&self, peer: PeerId) -> bool {
        self.silent_for(peer) <= self.limits.swap_silent_max && !self.is_gone(peer)
    }

    /// Whether the peer's process was reported gone because its connection broke. The report does not prove that the
    /// peer is dead, because a connection may break for other reasons.
    fn is_gone(&self, peer: PeerId) -> bool {
        let progress = self.status.progress.get(&peer);
        progress.is_some_and(|progress| progress.gone)
    }

    fn is_healthy(&self, peer: PeerId) -> bool {
        self.is_alive(peer) && !self.has_notice(peer)
    }

    /// Whether the peer is not proven dead, and has answered within `member_silent_max`.
    fn is_alive(&self, peer: PeerId) -> bool {
        let proven_dead = self.candidates.get(&peer).is_some_and(|c| c.proven_dead);
        let silent = self.silent_for(peer);
        peer == self.status.id || (!proven_dead && silent < self.limits.member_silent_max)
    }

    /// Like `is_alive`, but stricter if `considers_notices` is true and some voter has a termination notice. The
    /// shorter limit `notice_silent_max` then applies too.
    fn counts_as_alive(&self, peer: PeerId, considers_notices: bool) -> bool {
        let is_urgent = considers_notices && self.any_voter_has_notice();
        let has_timed_out = is_urgent && self.silent_for(peer) >= self.limits.notice_silent_max;
        self.is_alive(peer) && !has_timed_out
    }

    /// Whether one of the current living voters has a termination notice.
    fn any_voter_has_notice(&self) -> bool {
        let mut voters = self.status.configuration.voters.iter();
        voters.any(|peer| self.is_alive(*peer) && self.has_notice(*peer))
    }

    /// Time since the peer's last message: zero for this peer itself, and the maximum for peers that are not members.
    fn silent_for(&self, peer: PeerId) -> Duration {
        let progress = self.status.progress.get(&peer);
        let silent = progress.map_or(Duration::MAX, |progress| progress.silent);
        if peer == self.status.id {
            Duration::ZERO
        } else {
            silent
        }
    }

    fn has_notice(&self, peer: PeerId) -> bool {
        self.candidates.get(&peer).is_some_and(|c| c.has_notice)
    }

    fn zone(&self, peer: PeerId) -> &str {
        self.candidates.get(&peer).map_or("", |c| c.zone.as_str())
    }
}

#[cfg(test)]
mod tests;
