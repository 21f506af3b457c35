//! Checks election safety: a term has at most one leader. A quorum of the leader's own configuration must have voted
//! for the leader (Ongaro's Raft dissertation, section 3.4; for joint quorums, section 4.3).

use std::collections::BTreeMap;

use kagero_raft::{PeerId, Term};

use super::{Step, Verdict, ensure, is_quorum};
use crate::core::history::History;

/// The checker. It remembers the leader of each term.
#[derive(Debug, Default)]
pub struct ElectionSafety {
    leaders: BTreeMap<Term, PeerId>,
}

impl ElectionSafety {
    /// Checks a step in which a peer won an election.
    pub fn on_step(&mut self, step: &Step<'_>, history: &History) -> Verdict {
        if !step.was_elected() {
            return Ok(());
        }
        let (peer, term) = (step.peer, step.raft.term());
        let leader = *self.leaders.entry(term).or_insert(peer);
        ensure(leader == peer, || {
            format!("term {term} has two leaders: n{} and n{}", leader.0, peer.0)
        })?;
        let configuration = history.configuration_before(&step.before);
        let has_voted_for_leader = |voter| history.votes.get(&(voter, term)) == Some(&peer);
        ensure(is_quorum(configuration, has_voted_for_leader), || {
            format!("n{} leads term {term} without a quorum's votes", peer.0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, history_with, leader, violation_text};
    use super::*;

    /// A history with these voters, and with these votes in term 2, each given as (voter, candidate).
    fn history_with_votes(voter_ids: &[u64], votes: &[(u64, u64)]) -> History {
        let mut history = history_with(voter_ids, &[]);
        for (voter, candidate) in votes {
            history
                .votes
                .insert((PeerId(*voter), 2), PeerId(*candidate));
        }
        history
    }

    #[test]
    fn a_quorum_elects_one_leader() {
        let history = history_with_votes(&[1, 2, 3], &[(1, 1), (3, 1)]);
        let winning_step = TestStep::elected(leader(1, &[1, 2, 3]));
        let mut checker = ElectionSafety::default();
        assert_eq!(checker.on_step(&winning_step.step(), &history), Ok(()));
        let later_step = TestStep::of(leader(1, &[1, 2, 3]));
        assert_eq!(checker.on_step(&later_step.step(), &history), Ok(()));
    }

    #[test]
    fn two_leaders_of_a_term_are_refused() {
        let history = history_with_votes(&[1, 2, 3], &[(1, 1), (2, 2), (3, 1)]);
        let mut checker = ElectionSafety::default();
        let (one, other) = (leader(1, &[1, 2, 3]), leader(2, &[1, 2, 3]));
        let first = checker.on_step(&TestStep::elected(one).step(), &history);
        assert_eq!(first, Ok(()));
        let second = checker.on_step(&TestStep::elected(other).step(), &history);
        assert!(violation_text(second).contains("two leaders: n1 and n2"));
    }

    #[test]
    fn a_leader_without_votes_from_a_quorum_is_refused() {
        let history = history_with_votes(&[1, 2, 3], &[(1, 1), (3, 2)]);
        let winning_step = TestStep::elected(leader(1, &[1, 2, 3]));
        let verdict = ElectionSafety::default().on_step(&winning_step.step(), &history);
        assert!(violation_text(verdict).contains("without a quorum's votes"));
    }
}
