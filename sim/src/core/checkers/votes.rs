//! Checks that a peer gives at most one vote per term. A restarted process would forget its vote, so a peer's id must
//! never be used again after its process has died. If the term of an id decreases, the checker concludes that the id
//! was reused.

use std::collections::BTreeMap;

use kagero_raft::{Message, PeerId, Role, Term};

use super::{Step, Verdict, ensure};

/// The checker. It remembers every vote so far.
#[derive(Debug, Default)]
pub struct Votes {
    /// The candidate that got the vote, by voter and term.
    votes: BTreeMap<(PeerId, Term), PeerId>,
    /// The last term of each peer.
    terms: BTreeMap<PeerId, Term>,
}

impl Votes {
    /// Checks the votes that a peer gave in a step, to other peers and to itself.
    pub fn on_step(&mut self, step: &Step<'_>) -> Verdict {
        let term = step.raft.term();
        let last_term = self.terms.entry(step.peer).or_default();
        ensure(*last_term <= term, || {
            format!("n{} was in term {last_term} and is in {term}", step.peer.0)
        })?;
        *last_term = term;
        if matches!(step.raft.role(), Role::Candidate | Role::Leader) {
            self.record_vote(step.peer, term, step.peer)?;
        }
        for envelope in &step.ready.messages {
            if envelope.message == (Message::VoteReply { granted: true }) {
                self.record_vote(step.peer, envelope.term, envelope.to)?;
            }
        }
        Ok(())
    }

    fn record_vote(&mut self, voter: PeerId, term: Term, candidate: PeerId) -> Verdict {
        let first_candidate = *self.votes.entry((voter, term)).or_insert(candidate);
        ensure(first_candidate == candidate, || {
            let (voter, first_candidate, candidate) = (voter.0, first_candidate.0, candidate.0);
            format!("n{voter} voted for n{first_candidate} and n{candidate} in term {term}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, entry, follower, leader, new_voter, violation_text};
    use super::*;

    const VOTE_GRANTED: Message = Message::VoteReply { granted: true };

    #[test]
    fn repeating_the_same_vote_in_a_term_is_accepted() {
        let mut checker = Votes::default();
        for _ in 0..2 {
            let voting_step = TestStep::sent(new_voter(1, &[1, 2, 3]), 2, VOTE_GRANTED);
            assert_eq!(checker.on_step(&voting_step.step()), Ok(()));
        }
        let voter_in_next_term = follower(1, &[entry(2, 2, "a")], 1);
        assert_eq!(
            checker.on_step(&TestStep::sent(voter_in_next_term, 3, VOTE_GRANTED).step()),
            Ok(())
        );
    }

    #[test]
    fn two_votes_in_a_term_are_refused() {
        let mut checker = Votes::default();
        let first_verdict =
            checker.on_step(&TestStep::sent(new_voter(1, &[1, 2, 3]), 2, VOTE_GRANTED).step());
        assert_eq!(first_verdict, Ok(()));
        let second_verdict =
            checker.on_step(&TestStep::sent(new_voter(1, &[1, 2, 3]), 3, VOTE_GRANTED).step());
        assert!(violation_text(second_verdict).contains("voted for n2 and n3 in term 1"));
        // A leader has already voted for itself, so a vote for another peer is its second vote.
        let mut checker = Votes::default();
        let vote_of_leader =
            checker.on_step(&TestStep::sent(leader(1, &[1, 2, 3]), 3, VOTE_GRANTED).step());
        assert!(violation_text(vote_of_leader).contains("voted for n1 and n3 in term 2"));
    }

    #[test]
    fn an_id_whose_term_goes_back_is_refused() {
        let mut checker = Votes::default();
        let before_restart = checker.on_step(&TestStep::of(leader(1, &[1, 2, 3])).step());
        assert_eq!(before_restart, Ok(()));
        let after_restart = checker.on_step(&TestStep::of(new_voter(1, &[1, 2, 3])).step());
        assert!(violation_text(after_restart).contains("was in term 2 and is in 1"));
    }
}
