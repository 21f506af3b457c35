//! Checks that a leadership transfer goes only to a peer that has the leader's whole log (Ongaro's Raft dissertation,
//! section 3.10). A peer that lacks entries could not win the election, and the cluster would needlessly be without a
//! leader.

use kagero_raft::{Message, Role};

use super::{Step, Verdict, ensure};
use crate::core::history::History;

/// Checks the TimeoutNow messages, which start a transfer. The check applies only if the sender still leads after the
/// step.
pub fn check(step: &Step<'_>, history: &History) -> Verdict {
    if step.raft.role() != Role::Leader {
        return Ok(());
    }
    for envelope in &step.ready.messages {
        if envelope.message == Message::TimeoutNow {
            let log = step.raft.log();
            let target_log = history.peer_log(envelope.to);
            let has_whole_log =
                target_log.is_some_and(|peer_log| peer_log.has(log.last(), log.last_term()));
            ensure(has_whole_log, || {
                format!("n{} was sent TimeoutNow but lacks entries", envelope.to.0)
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, entry, follower, history_with, leader, violation_text};
    use super::*;

    /// Checks a TimeoutNow to a peer whose last entry is of this term. The leader's last entry is of term 2.
    fn check_timeout_now(term: u64) -> Verdict {
        let test_step = TestStep::sent(leader(1, &[1, 2, 3]), 2, Message::TimeoutNow);
        let target_peer = follower(2, &[entry(2, term, "a")], 1);
        check(
            &test_step.step(),
            &history_with(&[1, 2, 3], &[&target_peer]),
        )
    }

    #[test]
    fn a_peer_with_the_whole_log_may_get_a_timeout_now() {
        assert_eq!(check_timeout_now(2), Ok(()));
    }

    #[test]
    fn a_peer_that_lacks_entries_must_not_get_a_timeout_now() {
        assert!(
            violation_text(check_timeout_now(1))
                .contains("n2 was sent TimeoutNow but lacks entries")
        );
    }
}
