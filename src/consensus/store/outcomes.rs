//! [`Outcomes`]: a table with the outcomes of recent proposals. A repeated proposal gets its answer from this table and
//! is not executed again.
//!
//! The table is part of the replicated state and must be equal on all replicas. So the table is limited by the number
//! of its entries, and not by their age. The oldest entry is dropped first. If a proposal were repeated after its entry
//! was dropped, it would be executed again. [`Store::recall`] reports when an entry may have been dropped, and callers
//! then do not repeat the proposal.
//!
//! [`Store::recall`]: super::Store::recall

use imbl::{OrdMap, Vector};

use super::{Outcome, ProposalId, Revision};

/// Maximum number of stored outcomes. The table then takes about 1 MiB, and covers a few seconds at thousands of writes
/// per second. The limit must be equal on all replicas, so changing it needs a new
/// [`COMMAND_VERSION`](super::COMMAND_VERSION).
pub const OUTCOMES_REMEMBERED_MAX: usize = 16_384;

/// The table of outcomes. Cloning it is O(1).
///
/// Invariants: `order` holds exactly the keys of `outcomes`, oldest first. There are at most
/// [`OUTCOMES_REMEMBERED_MAX`] entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcomes {
    outcomes: OrdMap<ProposalId, Outcome>,
    order: Vector<ProposalId>,
}

impl Outcomes {
    pub(super) fn get(&self, id: ProposalId) -> Option<&Outcome> {
        self.outcomes.get(&id)
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether the table may have dropped a proposal that committed after revision `since`. Dropped entries are older
    /// than all stored entries. So no dropped proposal committed later than the oldest commit in the table.
    pub(super) fn may_lack_commits_after(&self, since: Revision) -> bool {
        let commit_revision = |(_, outcome): (ProposalId, &Outcome)| match outcome {
            Outcome::Committed { revision } => Some(*revision),
            Outcome::Conflict { .. } => None,
        };
        let is_full = self.len() == OUTCOMES_REMEMBERED_MAX;
        is_full
            && self
                .iter()
                .find_map(commit_revision)
                .is_none_or(|oldest_commit| oldest_commit > since)
    }

    /// Stores a new proposal's outcome. If the table is then over its limit, drops the oldest outcome.
    pub(super) fn remember(&mut self, id: ProposalId, outcome: Outcome) {
        let previous = self.outcomes.insert(id, outcome);
        assert!(
            previous.is_none(),
            "a proposal's outcome should be stored only once"
        );
        self.order.push_back(id);
        if self.order.len() > OUTCOMES_REMEMBERED_MAX {
            let oldest = self.order.pop_front().expect("the table is not empty");
            self.outcomes.remove(&oldest);
        }
        assert_eq!(self.order.len(), self.outcomes.len());
    }

    /// All outcomes, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ProposalId, &Outcome)> {
        self.order.iter().map(|id| (*id, &self.outcomes[id]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_outcome_is_dropped_first_regardless_of_its_id() {
        let mut outcomes = Outcomes::default();
        let id = |n: u64| ProposalId {
            origin: u64::MAX - n,
            sequence: 1,
        };
        let count = OUTCOMES_REMEMBERED_MAX as u64 + 2;
        for n in 0..count {
            outcomes.remember(id(n), Outcome::Committed { revision: n });
        }
        assert_eq!(outcomes.len(), OUTCOMES_REMEMBERED_MAX);
        assert_eq!(outcomes.get(id(1)), None);
        let oldest_kept = Outcome::Committed { revision: 2 };
        assert_eq!(outcomes.get(id(2)), Some(&oldest_kept));
        assert_eq!(outcomes.iter().next(), Some((id(2), &oldest_kept)));
    }
}
