//! Looks up the result of a proposal whose proposer received no answer.
//!
//! The store keeps the outcomes of recent proposals in a table of limited size. If a proposal may have been dropped
//! from the table, the result is `Forgotten`, never `NotApplied`. A proposal that is not applied yet may still commit
//! later. Only the caller can decide whether that is possible, because only the caller has the Raft log.

use super::{Outcome, ProposalId, Revision, Store};

/// The result of looking up a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecallResult {
    /// The proposal was applied, with this outcome.
    Applied(Outcome),
    /// The proposal was not applied so far.
    NotApplied,
    /// The proposal may have committed, but its outcome may have been dropped from the table.
    Forgotten,
}

impl Store {
    /// Looks up a proposal. `since` must be a revision from before the proposal was first sent, so that any commit of
    /// the proposal has a higher revision.
    pub fn recall(&self, id: ProposalId, since: Revision) -> RecallResult {
        match self.outcomes.get(id) {
            Some(outcome) => RecallResult::Applied(outcome.clone()),
            None if self.outcomes.may_lack_commits_after(since) => RecallResult::Forgotten,
            None => RecallResult::NotApplied,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Compare, OUTCOMES_REMEMBERED_MAX, Operation, Transaction};

    const fn id(sequence: u64) -> ProposalId {
        ProposalId {
            origin: 7,
            sequence,
        }
    }

    /// Applies a proposal that writes `key` if the key was last modified at `expected_revision`.
    fn put(store: &mut Store, id: ProposalId, key: &str, expected_revision: Revision) -> Outcome {
        let compare = Compare {
            key: key.to_owned(),
            mod_revision: expected_revision,
        };
        let operation = Operation::Put {
            key: key.to_owned(),
            value: id.sequence.to_string().into(),
        };
        let transaction = Transaction {
            compare: vec![compare],
            operations: vec![operation],
        };
        let time_ms = 0;
        let command = Command {
            id,
            time_ms,
            transaction,
        };
        store.apply(&command).outcome
    }

    #[test]
    fn returns_the_outcome_of_each_proposal() {
        let mut store = Store::new();
        let committed = put(&mut store, id(10), "a", 0);
        let conflict = put(&mut store, id(20), "a", 0);
        assert_eq!(committed, Outcome::Committed { revision: 1 });
        assert_eq!(store.recall(id(10), 0), RecallResult::Applied(committed));
        assert_eq!(store.recall(id(20), 0), RecallResult::Applied(conflict));
        assert_eq!(store.recall(id(30), 0), RecallResult::NotApplied);
    }

    #[test]
    fn a_proposal_that_the_table_may_have_dropped_is_forgotten() {
        let mut store = Store::new();
        let capacity = OUTCOMES_REMEMBERED_MAX as u64;
        for revision in 1..=capacity {
            put(&mut store, id(revision), "a", revision - 1);
        }
        // Looks up a proposal that was never applied.
        let recall = |store: &Store, since| store.recall(id(capacity + 10), since);
        // The table is full and still has the very first proposal. Nothing was dropped yet, but the store must assume
        // that a full table has dropped entries.
        assert_eq!(recall(&store, 0), RecallResult::Forgotten);
        assert_eq!(recall(&store, 1), RecallResult::NotApplied);
        put(&mut store, id(capacity + 1), "a", capacity);
        assert_eq!(recall(&store, 1), RecallResult::Forgotten);
        assert_eq!(recall(&store, 2), RecallResult::NotApplied);
        assert_eq!(store.recall(id(1), 0), RecallResult::Forgotten);
    }
}
