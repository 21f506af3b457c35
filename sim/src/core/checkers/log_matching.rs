//! Checks log matching: entries with the same index and term are equal in all logs, and so are all entries before them
//! (Ongaro's Raft dissertation, section 3.5).
//!
//! The check uses induction. Every written entry must equal the first entry that was seen with the same index and term.
//! The predecessors of these two entries must also have equal terms.

use std::collections::BTreeMap;

use kagero_raft::{Entry, Index, PeerId, Raft, Term};

use super::{Step, Verdict, ensure};

/// The checker. It remembers every entry that was ever written.
#[derive(Debug, Default)]
pub struct LogMatching {
    /// The first entry that was seen at each index and term, with its predecessor's term if that is known.
    first_seen: BTreeMap<(Index, Term), (Entry, Option<Term>)>,
}

impl LogMatching {
    /// Checks the entries that a step may have written.
    pub fn on_step(&mut self, step: &Step<'_>) -> Verdict {
        let log = step.raft.log();
        for index in step.written.from.max(log.base() + 1)..=log.last() {
            let Some(entry) = log.get(index) else {
                continue;
            };
            let previous_term = log.term(index - 1);
            let (first_entry, first_previous_term) = self
                .first_seen
                .entry((index, entry.term))
                .or_insert_with(|| (entry.clone(), previous_term));
            ensure(first_entry == entry && entry.index == index, || {
                format!("n{}: two entries {index}@{}", step.peer.0, entry.term)
            })?;
            let has_same_predecessor = previous_term.is_none()
                || first_previous_term.is_none()
                || previous_term == *first_previous_term;
            ensure(has_same_predecessor, || {
                format!(
                    "n{}: {index}@{} follows term {previous_term:?}, elsewhere {first_previous_term:?}",
                    step.peer.0, entry.term
                )
            })?;
            *first_previous_term = first_previous_term.or(previous_term);
        }
        Ok(())
    }

    /// Checks a whole log. This finds entries that changed although `on_step` saw no write.
    pub fn audit(&self, peer: PeerId, raft: &Raft) -> Verdict {
        let log = raft.log();
        for index in log.base() + 1..=log.last() {
            let Some(entry) = log.get(index) else {
                return Err(format!("n{} lacks entry {index} of its log", peer.0));
            };
            let recorded = self.first_seen.get(&(index, entry.term));
            ensure(
                recorded.is_some_and(|(first_entry, _)| first_entry == entry),
                || format!("n{}'s entry {index}@{} is unknown", peer.0, entry.term),
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, entry, follower, violation_text};
    use super::*;

    #[test]
    fn equal_logs_are_accepted() {
        let entries = [entry(2, 2, "a"), entry(3, 3, "b")];
        let mut checker = LogMatching::default();
        for id in [1, 2] {
            let raft = follower(id, &entries, 1);
            assert_eq!(
                checker.on_step(&TestStep::wrote(raft.clone()).step()),
                Ok(())
            );
            assert_eq!(checker.audit(raft.id(), &raft), Ok(()));
        }
        // Entries of different terms may differ.
        let other = follower(3, &[entry(2, 2, "a"), entry(3, 4, "c")], 1);
        assert_eq!(checker.on_step(&TestStep::wrote(other).step()), Ok(()));
    }

    #[test]
    fn different_entries_with_the_same_index_and_term_are_refused() {
        let mut checker = LogMatching::default();
        let one = TestStep::wrote(follower(1, &[entry(2, 2, "a")], 1));
        assert_eq!(checker.on_step(&one.step()), Ok(()));
        let other = TestStep::wrote(follower(2, &[entry(2, 2, "b")], 1));
        let verdict = checker.on_step(&other.step());
        assert!(violation_text(verdict).contains("two entries 2@2"));
    }

    #[test]
    fn an_entry_whose_predecessor_differs_between_logs_is_refused() {
        let mut checker = LogMatching::default();
        let one = TestStep::wrote(follower(1, &[entry(2, 2, "a"), entry(3, 3, "c")], 1));
        assert_eq!(checker.on_step(&one.step()), Ok(()));
        let other = TestStep::wrote(follower(2, &[entry(2, 3, "b"), entry(3, 3, "c")], 1));
        let verdict = checker.on_step(&other.step());
        assert!(violation_text(verdict).contains("3@3 follows term Some(3), elsewhere Some(2)"));
    }

    #[test]
    fn the_audit_refuses_an_entry_that_no_step_wrote() {
        let raft = follower(1, &[entry(2, 2, "a")], 1);
        let verdict = LogMatching::default().audit(PeerId(1), &raft);
        assert!(violation_text(verdict).contains("2@2 is unknown"));
    }
}
