//! Changes the membership. A run makes either random changes, or only the changes that the product's `plan_membership`
//! (the "membership plan") asks for.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_raft::{Change, Input, MemberCandidate, MembershipLimits, PeerId, plan_membership};
use rand::Rng;
use rand::seq::IteratorRandom;

use super::checkers::{Cause, CauseKind};
use super::coverage::Counter;
use super::faults::PEERS_MAX;
use super::world::{World, fake_address};

// Limits for the membership plan. They are lower than the product's defaults.
const MEMBER_SILENT_MAX: Duration = Duration::from_millis(400);
/// A standby is a member that does not vote, but has the state and can become a voter at once.
const STANDBYS_MAX: usize = 1;
const VOTERS_WANTED: usize = 3;
/// Raft returns the tag of a request with its answer. The simulation ignores the answers to membership changes, so all
/// these requests have the same tag.
const UNUSED_TAG: u64 = 0;
/// The chance, per mille, that the membership plan is consulted each time that faults are injected.
const PLAN_PER_MILLE: u32 = 200;

impl World {
    /// Requests a random change from a peer that believes it is the leader. No change may make a checker fail, even if
    /// the change is unwise.
    pub(super) fn change_membership(&mut self) {
        let Some(leader) = self.random_self_declared_leader() else {
            return;
        };
        let Some(leader_peer) = self.peers.get(&leader) else {
            return;
        };
        let configuration = leader_peer.raft.log().configuration().clone();
        let change = match self.rng.random_range(0..8) {
            0..4 if self.next_peer_id <= PEERS_MAX => {
                let peer = self.add_peer();
                self.coverage.increment(Counter::LearnerAdded);
                Change::AddLearner(peer, fake_address(peer))
            }
            4 => {
                self.coverage.increment(Counter::LearnersRemoved);
                Change::RemoveLearners(configuration.learners)
            }
            _ => {
                self.coverage.increment(Counter::VotersSet);
                let only_reachable = self.rng.random::<bool>();
                let is_eligible = |peer: &PeerId| {
                    let is_cut_off = self.cut_links.contains(&(leader, *peer));
                    self.peers.contains_key(peer) && !(only_reachable && is_cut_off)
                };
                let members: Vec<PeerId> = configuration.members().filter(is_eligible).collect();
                let voter_count = self.rng.random_range(1..=5);
                let voters = members
                    .into_iter()
                    .choose_multiple(&mut self.rng, voter_count);
                Change::SetVoters(voters.into_iter().collect())
            }
        };
        let input = Input::Reconfigure(UNUSED_TAG, change);
        self.step(leader, input, Cause::new(CauseKind::Other));
    }

    /// Sometimes asks the product's membership plan for a change, as a real leader does.
    pub(super) fn maybe_follow_membership_plan(&mut self) {
        if !self.chance_per_mille(PLAN_PER_MILLE) {
            return;
        }
        if self.peers.len() < VOTERS_WANTED + STANDBYS_MAX && self.next_peer_id <= PEERS_MAX {
            self.add_peer();
        }
        let Some(leader) = self.random_self_declared_leader() else {
            return;
        };
        let Some(leader_peer) = self.peers.get(&leader) else {
            return;
        };
        let status = leader_peer.raft.status(leader_peer.local_time);
        // Each item is (peer, proven_dead).
        let living = self.peers.keys().map(|peer| (*peer, false));
        let dead = self.dead.iter().map(|peer| (*peer, true));
        let candidates: BTreeMap<PeerId, MemberCandidate> = living
            .chain(dead)
            .map(|(peer, proven_dead)| {
                let candidate = MemberCandidate {
                    proven_dead,
                    may_vote: true,
                    name: format!("n{}", peer.0),
                    contact: fake_address(peer),
                    ..MemberCandidate::default()
                };
                (peer, candidate)
            })
            .collect();
        let limits = MembershipLimits {
            standbys_max: STANDBYS_MAX,
            member_silent_max: MEMBER_SILENT_MAX,
            ..MembershipLimits::default()
        };
        if let Some(change) = plan_membership(&status, &candidates, VOTERS_WANTED, &limits) {
            self.coverage.increment(Counter::PlannedChange);
            let old_voters = &status.configuration.voters;
            let is_promotion =
                matches!(&change, Change::SetVoters(new) if !new.is_subset(old_voters));
            self.coverage.increment_if(Counter::Promoted, is_promotion);
            let input = Input::Reconfigure(UNUSED_TAG, change);
            self.step(leader, input, Cause::new(CauseKind::Plan));
        }
    }
}
