//! A peer becomes a candidate only if a quorum of its configuration has promised its votes in a pre-vote, or if the
//! leader demanded it (dissertation 9.6). So an isolated peer cannot raise the term and depose a leader.

use std::collections::{BTreeMap, BTreeSet};

use kagero::raft::{Message, PeerId, Role, Term};

use super::{Step, Verdict, Why, ensure, is_quorum};
use crate::core::history::History;

/// The peers that granted a pre-vote, by candidate and its term.
#[derive(Debug, Default)]
pub struct PreVotes {
    granted: BTreeMap<(PeerId, Term), BTreeSet<PeerId>>,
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
                self.granted.entry(key).or_default().insert(step.peer);
            }
        }
        let (term, before) = (step.raft.term(), step.before.term);
        let becomes_candidate =
            matches!(step.raft.role(), Role::Candidate | Role::Leader) && term > before;
        if !becomes_candidate || matches!(step.cause.why, Why::TimeoutNow) {
            return Ok(());
        }
        let granted = self.granted.get(&(step.peer, before));
        let agreed = |peer| peer == step.peer || granted.is_some_and(|g| g.contains(&peer));
        let configuration = history.configuration_before(&step.before);
        ensure(is_quorum(configuration, agreed), || {
            format!("n{} stands in term {term} unasked", step.peer.0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, history_with, leader, new_voter, refusal};
    use super::*;

    fn becomes_candidate(why: Why) -> TestStep {
        let mut made = TestStep::elected(leader(1, &[1, 2, 3]));
        (made.before.term, made.cause.why) = (1, why);
        made
    }

    fn grants(from: u64, term: Term) -> TestStep {
        let yes = Message::PreVoteReply {
            term,
            granted: true,
        };
        TestStep::sent(new_voter(from, &[1, 2, 3]), 1, yes)
    }

    #[test]
    fn pre_votes_or_a_timeout_now_allow_a_candidacy() {
        let history = history_with(&[1, 2, 3], &[]);
        let mut checker = PreVotes::default();
        let ordered = checker.on_step(&becomes_candidate(Why::TimeoutNow).step(), &history);
        assert_eq!(ordered, Ok(()));
        assert_eq!(checker.on_step(&grants(2, 1).step(), &history), Ok(()));
        let encouraged = checker.on_step(&becomes_candidate(Why::Message).step(), &history);
        assert_eq!(encouraged, Ok(()));
    }

    #[test]
    fn a_candidate_without_pre_votes_or_timeout_now_is_refused() {
        let history = history_with(&[1, 2, 3], &[]);
        let mut checker = PreVotes::default();
        let alone = checker.on_step(&becomes_candidate(Why::Tick).step(), &history);
        assert!(refusal(alone).contains("n1 stands in term 2 unasked"));
        // An answer for another term does not count.
        assert_eq!(checker.on_step(&grants(2, 0).step(), &history), Ok(()));
        let old = checker.on_step(&becomes_candidate(Why::Tick).step(), &history);
        assert!(refusal(old).contains("unasked"));
    }
}
