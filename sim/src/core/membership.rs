//! Changes the membership. A run makes either random changes, or only the changes that the product's `plan_membership`
//! asks for.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero::raft::{Candidate, Change, Input, Limits, PeerId, plan_membership};
use rand::Rng;
use rand::seq::IteratorRandom;

use super::checkers::{Cause, CauseKind};
use super::coverage::Mark;
use super::faults::PEERS_MAX;
use super::world::{World, contact};

/// Limits for the membership plan. They are lower than the product's defaults.
const MEMBER_SILENT_MAX: Duration = Duration::from_millis(400);
const STANDBYS_MAX: usize = 1;
const VOTERS_WANTED: usize = 3;
/// The chance, per mille, that the membership plan is consulted at each opportunity.
const PLAN_PER_MILLE: u32 = 200;

impl World {
    /// Requests a random change from a peer that believes it is the leader. No such change may violate a property.
    pub(super) fn change_membership(&mut self) {
        let Some(leader) = self.self_declared_leader() else {
            return;
        };
        let Some(node) = self.peers.get(&leader) else {
            return;
        };
        let configuration = node.raft.log().configuration().clone();
        let change = match self.rng.random_range(0..8) {
            0..4 if self.next_peer <= PEERS_MAX => {
                let peer = self.join();
                self.coverage.mark(Mark::LearnerAdded);
                Change::AddLearner(peer, contact(peer))
            }
            4 => {
                self.coverage.mark(Mark::LearnersRemoved);
                Change::RemoveLearners(configuration.learners)
            }
            _ => {
                self.coverage.mark(Mark::VotersSet);
                let only_reachable = self.rng.random::<bool>();
                let is_eligible = |peer: &PeerId| {
                    let is_cut_off = self.cut.contains(&(leader, *peer));
                    self.peers.contains_key(peer) && !(only_reachable && is_cut_off)
                };
                let members: Vec<PeerId> = configuration.members().filter(is_eligible).collect();
                let size = self.rng.random_range(1..=5);
                let voters = members.into_iter().choose_multiple(&mut self.rng, size);
                Change::SetVoters(voters.into_iter().collect())
            }
        };
        let input = Input::Reconfigure(0, change);
        self.step(leader, input, Cause::new(CauseKind::Other));
    }

    /// Sometimes asks the shipped membership plan for a change, as a real leader does.
    pub(super) fn plan_if_due(&mut self) {
        if !self.chance(PLAN_PER_MILLE) {
            return;
        }
        if self.peers.len() < VOTERS_WANTED + STANDBYS_MAX && self.next_peer <= PEERS_MAX {
            self.join();
        }
        let Some(leader) = self.self_declared_leader() else {
            return;
        };
        let Some(node) = self.peers.get(&leader) else {
            return;
        };
        let status = node.raft.status(node.local_time);
        let living = self.peers.keys().map(|peer| (*peer, false));
        let dead = self.dead.iter().map(|peer| (*peer, true));
        let candidates: BTreeMap<PeerId, Candidate> = living
            .chain(dead)
            .map(|(peer, proven_dead)| {
                let candidate = Candidate {
                    proven_dead,
                    may_vote: true,
                    name: format!("n{}", peer.0),
                    contact: contact(peer),
                    ..Candidate::default()
                };
                (peer, candidate)
            })
            .collect();
        let limits = Limits {
            standbys_max: STANDBYS_MAX,
            member_silent_max: MEMBER_SILENT_MAX,
            ..Limits::default()
        };
        if let Some(change) = plan_membership(&status, &candidates, VOTERS_WANTED, &limits) {
            self.coverage.mark(Mark::Planned);
            let old = &status.configuration.voters;
            let promotes = matches!(&change, Change::SetVoters(new) if !new.is_subset(old));
            self.coverage.mark_if(Mark::Promoted, promotes);
            let input = Input::Reconfigure(0, change);
            self.step(leader, input, Cause::new(CauseKind::Plan));
        }
    }
}
