//! Checks that a peer becomes a candidate only if a quorum of its configuration has granted it a pre-vote, or if the
//! leader sent it TimeoutNow (Ongaro's Raft dissertation, section 9.6). So an isolated peer cannot raise the term and
//! force the leader to step down.

use std::collections::{BTreeMap, BTreeSet};

use kagero_raft::{Message, PeerId, Role, Term};

use super::{CauseKind, Step, Verdict, ensure, is_quorum};
use crate::core::history::History;

/// The checker. It remembers the granted pre-votes.
#[derive(Debug, Default)]
pub struct PreVotes {
    /// The peers that granted a pre-vote. The key is the peer that asked, with its term before the election.
    granting_peers: BTreeMap<(PeerId, Term), BTreeSet<PeerId>>,
}

impl PreVotes {
    /// Checks granted pre-votes and new candidates.
    pub fn on_step(&mut self, step: &Step<'_>, history: &History) -> Verdict {
        for envelope in &step.ready.messages {
            if let Message::PreVoteReply {
                term,
                granted: true,
            } = envelope.message
            {
                let key = (envelope.to, term);
                self.granting_peers
                    .entry(key)
                    .or_default()
                    .insert(step.peer);
            }
        }
        let (term, previous_term) = (step.raft.term(), step.before.term);
        let has_become_candidate =
            matches!(step.raft.role(), Role::Candidate | Role::Leader) && term > previous_term;
        if !has_become_candidate || matches!(step.cause.kind, CauseKind::TimeoutNow) {
            return Ok(());
        }
        let granting_peers = self.granting_peers.get(&(step.peer, previous_term));
        let has_agreed =
            |peer| peer == step.peer || granting_peers.is_some_and(|peers| peers.contains(&peer));
        let configuration = history.configuration_before(&step.before);
        ensure(is_quorum(configuration, has_agreed), || {
            format!("n{} stands in term {term} unasked", step.peer.0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, history_with, leader, new_voter, violation_text};
    use super::*;

    /// A step with this cause, in which n1 starts an election for term 2 and wins it.
    fn candidacy_step(kind: CauseKind) -> TestStep {
        let mut test_step = TestStep::elected(leader(1, &[1, 2, 3]));
        (test_step.before.term, test_step.cause.kind) = (1, kind);
        test_step
    }

    /// A step in which the peer `from` grants n1 a pre-vote.
    fn pre_vote_from(from: u64, term: Term) -> TestStep {
        let grant = Message::PreVoteReply {
            term,
            granted: true,
        };
        TestStep::sent(new_voter(from, &[1, 2, 3]), 1, grant)
    }

    #[test]
    fn pre_votes_or_a_timeout_now_allow_a_candidacy() {
        let history = history_with(&[1, 2, 3], &[]);
        let mut checker = PreVotes::default();
        let on_timeout_now =
            checker.on_step(&candidacy_step(CauseKind::TimeoutNow).step(), &history);
        assert_eq!(on_timeout_now, Ok(()));
        assert_eq!(
            checker.on_step(&pre_vote_from(2, 1).step(), &history),
            Ok(())
        );
        let with_pre_votes = checker.on_step(&candidacy_step(CauseKind::Message).step(), &history);
        assert_eq!(with_pre_votes, Ok(()));
    }

    #[test]
    fn a_candidate_without_pre_votes_or_timeout_now_is_refused() {
        let history = history_with(&[1, 2, 3], &[]);
        let mut checker = PreVotes::default();
        let without_pre_votes = checker.on_step(&candidacy_step(CauseKind::Tick).step(), &history);
        assert!(violation_text(without_pre_votes).contains("n1 stands in term 2 unasked"));
        // An answer for another term does not count.
        assert_eq!(
            checker.on_step(&pre_vote_from(2, 0).step(), &history),
            Ok(())
        );
        let with_outdated_pre_vote =
            checker.on_step(&candidacy_step(CauseKind::Tick).step(), &history);
        assert!(violation_text(with_outdated_pre_vote).contains("unasked"));
    }
}
