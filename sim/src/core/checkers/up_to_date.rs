//! Checks that a peer votes only for a candidate whose log is at least as up to date as the peer's own log (Ongaro's
//! Raft dissertation, section 3.6.1). This rule guarantees that a new leader has all committed entries.

use std::collections::BTreeMap;

use kagero_raft::{Index, Message, PeerId, Term};

use super::{Step, Verdict, ensure};

/// The checker. It remembers where each candidate's log ended when the candidate asked for votes.
#[derive(Debug, Default)]
pub struct UpToDate {
    /// Maps (candidate, term of the election) to the (term, index) of the candidate's last entry.
    candidate_log_ends: BTreeMap<(PeerId, Term), (Term, Index)>,
}

impl UpToDate {
    /// Checks requests for votes, and votes given.
    pub fn on_step(&mut self, step: &Step<'_>) -> Verdict {
        let log = step.raft.log();
        let own_log_end = (log.last_term(), log.last());
        for envelope in &step.ready.messages {
            match envelope.message {
                Message::Vote { .. } => {
                    let key = (step.peer, envelope.term);
                    self.candidate_log_ends.entry(key).or_insert(own_log_end);
                }
                Message::VoteReply { granted: true } => {
                    let candidate_log_end =
                        self.candidate_log_ends.get(&(envelope.to, envelope.term));
                    ensure(
                        candidate_log_end.is_some_and(|end| *end >= own_log_end),
                        || {
                            let (voter, candidate) = (step.peer.0, envelope.to.0);
                            format!(
                                "n{voter} has {own_log_end:?} and votes for n{candidate}, which has {candidate_log_end:?}"
                            )
                        },
                    )?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, entry, follower, violation_text};
    use super::*;

    /// The peer `id`, whose last entry is of `last_term`, asks n1 for its vote in term 9.
    fn vote_request(id: u64, last_term: Term) -> TestStep {
        // The checker reads the sender's log, so the fields of the request do not matter.
        let request = Message::Vote {
            last: 0,
            last_term: 0,
            transfer: false,
        };
        let mut test_step =
            TestStep::sent(follower(id, &[entry(2, last_term, "a")], 1), 1, request);
        test_step.ready.messages[0].term = 9;
        test_step
    }

    /// The peer n1, whose last entry is of term 3, grants its vote in term 9.
    fn granted_vote(candidate: u64) -> TestStep {
        let voter = follower(1, &[entry(2, 3, "a")], 1);
        let mut test_step = TestStep::sent(voter, candidate, Message::VoteReply { granted: true });
        test_step.ready.messages[0].term = 9;
        test_step
    }

    #[test]
    fn a_vote_for_an_equally_up_to_date_log_is_accepted() {
        let mut checker = UpToDate::default();
        assert_eq!(checker.on_step(&vote_request(2, 3).step()), Ok(()));
        assert_eq!(checker.on_step(&granted_vote(2).step()), Ok(()));
    }

    #[test]
    fn a_vote_for_an_older_log_or_without_a_request_is_refused() {
        let mut checker = UpToDate::default();
        assert_eq!(checker.on_step(&vote_request(2, 2).step()), Ok(()));
        let older_log_verdict = checker.on_step(&granted_vote(2).step());
        assert!(violation_text(older_log_verdict).contains("n1 has (3, 2) and votes for n2"));
        let no_request_verdict = checker.on_step(&granted_vote(3).step());
        assert!(violation_text(no_request_verdict).contains("votes for n3, which has None"));
    }
}
