//! Checks leader completeness: every leader has all entries that were committed in earlier terms (Ongaro's Raft
//! dissertation, section 3.6.3).

use super::{Step, Verdict, ensure};
use crate::core::history::History;

/// Checks a new leader's log.
pub fn check(step: &Step<'_>, history: &History) -> Verdict {
    if !step.was_elected() {
        return Ok(());
    }
    let (log, term) = (step.raft.log(), step.raft.term());
    for index in log.base() + 1..=history.committed_up_to() {
        let Some(committed) = history.committed_at(index) else {
            continue;
        };
        if committed.commit_term < term {
            ensure(log.term(index) == Some(committed.entry.term), || {
                format!(
                    "n{} leads term {term} without entry {index}, committed in term {}",
                    step.peer.0, committed.commit_term
                )
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, entry, history_with, leader, violation_text};
    use super::*;

    /// Checks the new leader n1 of term 2, whose entry at index 2 is of term 2. According to the history, the committed
    /// entry at index 2 was written in `entry_term` and committed in `commit_term`.
    fn check_new_leader(entry_term: u64, commit_term: u64) -> Verdict {
        let mut history = history_with(&[1, 2, 3], &[]);
        history.commit(&entry(2, entry_term, "a"), commit_term);
        check(&TestStep::elected(leader(1, &[1, 2, 3])).step(), &history)
    }

    #[test]
    fn leader_without_committed_entry_is_refused() {
        assert!(
            violation_text(check_new_leader(1, 1)).contains("without entry 2, committed in term 1")
        );
    }

    #[test]
    fn leader_with_all_committed_entries_is_accepted() {
        assert_eq!(check_new_leader(2, 1), Ok(()));
        // The leader need not have entries that were committed in its own term or later.
        assert_eq!(check_new_leader(1, 2), Ok(()));
    }
}
