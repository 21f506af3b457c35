//! [`Store`], the state machine: applies one command after the other.
//!
//! Applying cannot fail: every committed command has an [`Outcome`], which is the same on every replica. A command that
//! cannot be read never gets here, because [`Command::decode`] refuses it.

use super::history::History;
use super::outcomes::Outcomes;
use super::{
    Command, Compacted, Event, HistoryBounds, Operation, Outcome, RestoreError, Revision, Snapshot,
    Transaction, View, snapshot,
};

/// An epoch is the period between two recoveries of the cluster. Its first revision is the epoch's number shifted left
/// by this many bits. 2^40 revisions last 34 years at 1,000 writes per second, and the other bits allow 2^24
/// recoveries.
const EPOCH_REVISION_BITS: u32 = 40;

/// The result of applying a command.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The answer to the proposer.
    pub outcome: Outcome,
    /// The changes that the command made. The list is empty after a conflict and for a repeated proposal.
    pub events: Vec<Event>,
}

/// The size of a store's watch history and the number of its stored outcomes, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreUsage {
    /// Events in the watch history.
    pub history_events: usize,
    /// Bytes that only the history keeps in memory.
    pub history_bytes: usize,
    /// Proposals whose outcome is stored.
    pub outcomes: usize,
}

/// The state machine.
/// Invariants: no event in `history` is newer than `view`, and a watch can always start at the revision of `view`.
#[derive(Debug, Default)]
pub struct Store {
    pub(super) view: View,
    pub(super) outcomes: Outcomes,
    pub(super) history: History,
}

impl From<Snapshot> for Store {
    fn from(Snapshot { view, outcomes }: Snapshot) -> Self {
        Self {
            history: History::starting_after(view.revision()),
            view,
            outcomes,
        }
    }
}

impl Store {
    /// An empty store at revision 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// The store as it was when the snapshot was taken. Its history is empty, so watches from earlier revisions get
    /// [`Compacted`].
    pub fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(snapshot::decode(snapshot)?.into())
    }

    /// Sets the limits of the watch history. Replicas may have different limits.
    #[must_use]
    pub fn with_history(mut self, bounds: HistoryBounds) -> Self {
        self.history.set_bounds(bounds);
        self
    }

    /// The current state. Taking a view is O(1).
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// The current revision.
    pub fn revision(&self) -> Revision {
        self.view.revision()
    }

    /// The current replicated state. Taking a snapshot is O(1); only encoding the snapshot takes time.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            view: self.view.clone(),
            outcomes: self.outcomes.clone(),
        }
    }

    /// The changes after revision `after` to keys that start with `prefix`, in order. Empty if `after` is in the
    /// future.
    pub fn history(&self, after: Revision, prefix: &str) -> Result<Vec<Event>, Compacted> {
        self.history.since(after, prefix)
    }

    /// The size of the history and the number of stored outcomes.
    pub fn usage(&self) -> StoreUsage {
        StoreUsage {
            history_events: self.history.len(),
            history_bytes: self.history.bytes(),
            outcomes: self.outcomes.len(),
        }
    }

    /// Applies one command. A repeated proposal changes nothing and gets the same answer, as long as its outcome is
    /// stored.
    pub fn apply(&mut self, command: &Command) -> Applied {
        if let Some(outcome) = self.outcomes.get(command.id) {
            return Applied {
                outcome: outcome.clone(),
                events: Vec::new(),
            };
        }
        let applied = self.execute(&command.transaction);
        self.outcomes.remember(command.id, applied.outcome.clone());
        self.history.extend(&applied.events);
        applied
    }

    /// Starts a new epoch of the cluster: applies `operations` at the epoch's first revision, and clears the history.
    /// Returns the store's new revision.
    ///
    /// Writes that were acknowledged in the previous epoch may be lost, so no watch may continue from a revision of
    /// that epoch. This method is not called for an entry of the Raft log. It prepares the state from which every
    /// replica of the new epoch starts.
    pub fn begin_epoch(&mut self, epoch: u64, operations: &[Operation]) -> Revision {
        let first_revision = epoch << EPOCH_REVISION_BITS;
        let revision = first_revision.max(self.view.revision() + 1);
        self.apply_operations(revision, operations);
        if self.view.revision() < revision {
            self.view.advance(revision);
        }
        self.history.restart_after(revision);
        revision
    }

    fn execute(&mut self, transaction: &Transaction) -> Applied {
        if let Some(outcome) = self.find_conflict(transaction) {
            return Applied {
                outcome,
                events: Vec::new(),
            };
        }
        let events = self.apply_operations(self.view.revision() + 1, &transaction.operations);
        let outcome = Outcome::Committed {
            revision: self.view.revision(),
        };
        Applied { outcome, events }
    }

    /// Applies operations at `revision`. The store moves to that revision only if something changed.
    fn apply_operations(&mut self, revision: Revision, operations: &[Operation]) -> Vec<Event> {
        let mut events = Vec::with_capacity(operations.len());
        for operation in operations {
            match operation {
                Operation::Put { key, value } => {
                    events.push(self.view.put(revision, key, value.clone()));
                }
                Operation::Delete { key } => events.extend(self.view.delete(revision, key)),
            }
        }
        if !events.is_empty() {
            self.view.advance(revision);
        }
        events
    }

    /// Returns an [`Outcome::Conflict`] for the first comparison that fails, if any.
    fn find_conflict(&self, transaction: &Transaction) -> Option<Outcome> {
        transaction.compare.iter().find_map(|compare| {
            // A key that does not exist has the revision 0.
            let record = self.view.get(&compare.key);
            let actual = record.map_or(0, |record| record.mod_revision);
            (actual != compare.mod_revision).then(|| Outcome::Conflict {
                key: compare.key.clone(),
                actual,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProposalId;

    fn put(key: &str) -> Operation {
        Operation::Put {
            key: key.to_owned(),
            value: "value".into(),
        }
    }

    fn command(sequence: u64, key: &str) -> Command {
        let id = ProposalId {
            origin: 1,
            sequence,
        };
        let transaction = Transaction {
            compare: Vec::new(),
            operations: vec![put(key)],
        };
        Command {
            id,
            time_ms: 0,
            transaction,
        }
    }

    #[test]
    fn a_new_epoch_starts_at_its_first_revision_with_an_empty_history() {
        let mut store = Store::new();
        store.apply(&command(1, "a"));
        assert_eq!(store.history(0, "").unwrap().len(), 1);
        let revision = store.begin_epoch(3, &[put("record")]);
        assert_eq!((revision, store.revision()), (3 << 40, 3 << 40));
        assert_eq!(store.view().get("record").unwrap().mod_revision, 3 << 40);
        assert_eq!(store.view().get("a").unwrap().mod_revision, 1);
        let epoch_start = 3 << 40;
        for after in [0, 1, epoch_start - 1] {
            assert_eq!(
                store.history(after, ""),
                Err(Compacted {
                    oldest: epoch_start
                })
            );
        }
        assert_eq!(store.history(epoch_start, ""), Ok(Vec::new()));
        store.apply(&command(2, "b"));
        assert_eq!(
            store.history(epoch_start, "").unwrap()[0].revision,
            epoch_start + 1
        );
    }

    #[test]
    fn a_new_epoch_keeps_the_limits_of_the_history() {
        let bounds = HistoryBounds {
            events_max: 1,
            ..HistoryBounds::default()
        };
        let mut store = Store::new().with_history(bounds);
        store.begin_epoch(3, &[]);
        store.apply(&command(1, "a"));
        store.apply(&command(2, "b"));
        assert_eq!(store.usage().history_events, 1);
    }

    #[test]
    fn a_new_epoch_never_lowers_the_revision_and_a_snapshot_keeps_that_revision() {
        let mut store = Store::new();
        store.begin_epoch(2, &[]);
        store.apply(&command(1, "a"));
        assert_eq!(store.begin_epoch(1, &[]), (2 << 40) + 2);
        let restored = Store::restore(&store.snapshot().encode()).unwrap();
        assert_eq!(restored.revision(), store.revision());
        assert_eq!(restored.view().digest(), store.view().digest());
    }

    /// If a proposal from the previous epoch is repeated, it gets its stored answer and is not executed again.
    #[test]
    fn a_new_epoch_keeps_the_outcomes_of_the_previous_epoch() {
        let mut store = Store::new();
        let first_outcome = store.apply(&command(1, "a")).outcome;
        store.begin_epoch(1, &[]);
        assert_eq!(store.apply(&command(1, "a")).outcome, first_outcome);
    }
}
