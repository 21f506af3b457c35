//! Decides whether a set of voters is a quorum.
//!
//! While the voters are being changed, the configuration is *joint*: every decision needs a majority of both the old
//! voters (`outgoing`) and the new voters (`voters`). See Ongaro's dissertation, 4.3.

use std::collections::{BTreeMap, BTreeSet};

use super::types::{Configuration, Index, PeerId};

/// The state of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// A quorum voted yes.
    Won,
    /// A quorum of yes votes is no longer possible.
    Lost,
    /// Not decided yet.
    Pending,
}

/// The smallest number of votes that is a majority of `voter_count` voters.
pub fn majority(voter_count: usize) -> usize {
    voter_count / 2 + 1
}

impl Configuration {
    /// True if the peer votes, in the old or the new configuration.
    pub fn is_voter(&self, peer: PeerId) -> bool {
        self.voters.contains(&peer) || self.outgoing.contains(&peer)
    }

    /// True if the peer is a voter or a learner.
    pub fn is_member(&self, peer: PeerId) -> bool {
        self.contacts.contains_key(&peer)
    }

    /// True while the old and the new voters decide together.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Every member, ordered by id.
    pub fn members(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.contacts.keys().copied()
    }

    /// True if the peers for which `said_yes` is true form a quorum. Always false without voters.
    pub fn is_quorum(&self, said_yes: impl Fn(PeerId) -> bool) -> bool {
        has_majority(&self.voters, &said_yes)
            && (self.outgoing.is_empty() || has_majority(&self.outgoing, &said_yes))
    }

    /// The highest index that a quorum has reached. `matched` gives the index of each voter.
    pub fn quorum_index(&self, matched: impl Fn(PeerId) -> Index) -> Index {
        let index = majority_index(&self.voters, &matched);
        if self.outgoing.is_empty() {
            index
        } else {
            index.min(majority_index(&self.outgoing, &matched))
        }
    }

    /// The state of the election, given the answers so far (`true` for a granted vote).
    pub fn tally(&self, answers: &BTreeMap<PeerId, bool>) -> VoteResult {
        if self.is_quorum(|peer| answers.get(&peer) == Some(&true)) {
            VoteResult::Won
        } else if self.is_quorum(|peer| answers.get(&peer) != Some(&false)) {
            VoteResult::Pending
        } else {
            VoteResult::Lost
        }
    }
}

fn has_majority(voters: &BTreeSet<PeerId>, said_yes: impl Fn(PeerId) -> bool) -> bool {
    voters.iter().filter(|peer| said_yes(**peer)).count() >= majority(voters.len())
}

/// The highest index that a majority of these voters has reached. The algorithm allocates nothing. It takes quadratic
/// time, which is fine for 3 or 5 voters.
fn majority_index(voters: &BTreeSet<PeerId>, matched: impl Fn(PeerId) -> Index) -> Index {
    voters
        .iter()
        .map(|peer| matched(*peer))
        .filter(|index| has_majority(voters, |peer| matched(peer) >= *index))
        .max()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer_set(peers: &[u64]) -> BTreeSet<PeerId> {
        peers.iter().map(|peer| PeerId(*peer)).collect()
    }

    fn configuration(voters: &[u64], outgoing: &[u64]) -> Configuration {
        Configuration {
            voters: peer_set(voters),
            outgoing: peer_set(outgoing),
            ..Configuration::default()
        }
    }

    #[test]
    fn quorum_index_is_the_lower_median_in_every_order() {
        for (matched, expected) in [
            (vec![5], 5),
            (vec![5, 9], 5),
            (vec![9, 5, 7], 7),
            (vec![1, 2, 3, 4], 2),
            (vec![4, 4, 4, 1, 9], 4),
            (vec![0, 0, 9], 0),
        ] {
            let voters: Vec<u64> = (0..matched.len() as u64).collect();
            let simple = configuration(&voters, &[]);
            assert_eq!(
                simple.quorum_index(|peer| matched[peer.0 as usize]),
                expected,
                "{matched:?}"
            );
        }
    }

    #[test]
    fn a_joint_quorum_needs_majorities_of_the_old_and_the_new_voters() {
        let joint = configuration(&[1, 2, 3], &[3, 4, 5]);
        assert!(!joint.is_quorum(|peer| peer.0 <= 3));
        assert!(joint.is_quorum(|peer| [2, 3, 4].contains(&peer.0)));
        assert_eq!(
            joint.quorum_index(|peer| if peer.0 <= 3 { 10 } else { 4 }),
            4
        );
    }

    #[test]
    fn empty_configuration_has_no_quorum() {
        assert!(!Configuration::default().is_quorum(|_| true));
        assert_eq!(Configuration::default().quorum_index(|_| 7), 0);
    }

    #[test]
    fn an_election_is_pending_until_it_is_won_or_lost() {
        let simple = configuration(&[1, 2, 3], &[]);
        let tally = |answers: &[(u64, bool)]| {
            let answers = answers.iter().map(|&(id, granted)| (PeerId(id), granted));
            simple.tally(&answers.collect())
        };
        assert_eq!(tally(&[(1, true)]), VoteResult::Pending);
        assert_eq!(tally(&[(1, true), (2, false)]), VoteResult::Pending);
        assert_eq!(tally(&[(1, true), (2, false), (3, true)]), VoteResult::Won);
        assert_eq!(
            tally(&[(1, true), (2, false), (3, false)]),
            VoteResult::Lost
        );
        // Peer 9 is not a voter, so its vote does not count.
        assert_eq!(tally(&[(1, true), (9, true)]), VoteResult::Pending);
    }
}
