//! Checks state-machine safety: every peer applies the same entries in the same order, each once, and gets the same
//! state as a simple model. A snapshot contains exactly the state at its index (Ongaro's Raft dissertation, section
//! 3.6.3).

use kagero_raft::{BOOTSTRAP_INDEX, Entry, Index, Payload, PeerId, Snapshot};
use kagero_store::{Applied, Command, Event, HistoryBounds, Outcome, Record, Store};

use super::model::{Change, Model, Row};
use super::{Verdict, ensure};
use crate::core::history::History;
use crate::core::peer::StateMachine;

/// The expected result of the entry at one index.
#[derive(Debug)]
struct ExpectedResult {
    outcome: Option<Outcome>,
    changes: Vec<Change>,
    /// The digest of the store after the entry. It is 0 until the first peer has applied the entry.
    digest: u64,
}

/// The model, and the expected result at each index.
#[derive(Debug)]
pub struct StateMachineChecker {
    /// The model after the newest index that any peer applied.
    pub model: Model,
    /// Every change, in order.
    pub changes: Vec<Change>,
    /// One element per log index, from the first index after `BOOTSTRAP_INDEX` on.
    expected: Vec<ExpectedResult>,
    empty_store_digest: u64,
}

impl Default for StateMachineChecker {
    fn default() -> Self {
        Self {
            model: Model::default(),
            changes: Vec::new(),
            expected: Vec::new(),
            empty_store_digest: Store::new().view().digest(),
        }
    }
}

/// Limits for the events that a store keeps for watches. The limits are small, so that runs reach them.
pub const HISTORY_BOUNDS: HistoryBounds = HistoryBounds {
    events_max: 24,
    bytes_max: 3_000,
};

impl StateMachineChecker {
    /// Applies a committed entry to a peer's store. Returns the store's result, if the entry has a command, and the
    /// verdict.
    pub fn apply(
        &mut self,
        peer: PeerId,
        machine: &mut StateMachine,
        entry: &Entry,
        history: &History,
    ) -> (Option<Applied>, Verdict) {
        let order_verdict = self.check_next_entry(peer, machine.applied, entry, history);
        machine.applied = entry.index;
        let command = match &entry.payload {
            Payload::Command(bytes) => Command::decode(bytes).ok(),
            Payload::Empty | Payload::Configuration(_) => None,
        };
        let applied = command.map(|command| machine.store.apply(&command));
        let verdict = order_verdict.and_then(|()| {
            self.compare_applied(peer, &machine.store, entry.index, applied.as_ref())
        });
        (applied, verdict)
    }

    fn check_next_entry(
        &mut self,
        peer: PeerId,
        last_applied: Index,
        entry: &Entry,
        history: &History,
    ) -> Verdict {
        let index = entry.index;
        ensure(index == last_applied + 1, || {
            format!("n{} applies {index} after {last_applied}", peer.0)
        })?;
        match history.committed_at(index) {
            Some(committed) => ensure(committed.entry == *entry, || {
                let terms = (committed.entry.term, entry.term);
                format!("n{} applies another entry {index}: terms {terms:?}", peer.0)
            }),
            None => self.add_expected(entry),
        }
    }

    fn compare_applied(
        &mut self,
        peer: PeerId,
        store: &Store,
        index: Index,
        applied: Option<&Applied>,
    ) -> Verdict {
        let offset = index.checked_sub(BOOTSTRAP_INDEX + 1);
        let expected = offset.and_then(|offset| self.expected.get_mut(offset as usize));
        let Some(expected) = expected else {
            return Err(format!("n{} applies {index}, which is not known", peer.0));
        };
        let outcome = applied.map(|applied| &applied.outcome);
        ensure(outcome == expected.outcome.as_ref(), || {
            let outcomes = (outcome, &expected.outcome);
            format!("n{}: entry {index} came to {outcomes:?}", peer.0)
        })?;
        let Some(Applied { events, .. }) = applied else {
            return Ok(());
        };
        let matches_model = events.len() == expected.changes.len()
            && events
                .iter()
                .zip(&expected.changes)
                .all(event_equals_change);
        ensure(matches_model, || {
            let actual_and_expected = (events, &expected.changes);
            format!("n{}: entry {index} changed {actual_and_expected:?}", peer.0)
        })?;
        let digest = store.view().digest();
        if expected.digest == 0 {
            expected.digest = digest;
        }
        ensure(expected.digest == digest, || {
            format!("n{} holds another state after {index}", peer.0)
        })?;
        let usage = store.usage();
        let is_bounded = usage.history_events <= HISTORY_BOUNDS.events_max
            && usage.history_bytes <= HISTORY_BOUNDS.bytes_max;
        ensure(is_bounded, || {
            format!("n{}'s watch history holds {usage:?}", peer.0)
        })
    }

    /// Restores a state machine from a snapshot.
    pub fn restore(peer: PeerId, snapshot: &Snapshot) -> Result<StateMachine, String> {
        let store = Store::restore(&snapshot.data)
            .map_err(|error| format!("n{} was given a bad snapshot: {error}", peer.0))?
            .with_history(HISTORY_BOUNDS);
        Ok(StateMachine {
            history_start: store.revision(),
            store,
            applied: snapshot.index,
        })
    }

    /// Checks the state that a peer restored.
    pub fn compare_restored(
        &self,
        peer: PeerId,
        store: &Store,
        snapshot: &Snapshot,
        history: &History,
    ) -> Verdict {
        let index = snapshot.index;
        ensure(index <= history.committed_up_to(), || {
            format!("n{} restored {index}, which is not committed", peer.0)
        })?;
        ensure(store.view().digest() == self.expected_digest(index), || {
            format!("n{} restored another state of {index}", peer.0)
        })?;
        let term = history.committed_at(index).map(|c| c.entry.term);
        ensure(term.is_none_or(|term| term == snapshot.term), || {
            format!("n{} restored {index} of term {}", peer.0, snapshot.term)
        })?;
        ensure(
            *history.configuration_at(index) == snapshot.configuration,
            || format!("n{} restored another configuration of {index}", peer.0),
        )
    }

    /// Compares a store with the model, row by row.
    pub fn compare(&self, peer: PeerId, store: &Store) -> Verdict {
        let view = store.view();
        let matches_model = view.revision() == self.model.revision
            && view.len() == self.model.rows.len()
            && view.range("").zip(&self.model.rows).all(
                |((key, record), (model_key, model_row))| {
                    key == model_key && to_row(record) == *model_row
                },
            );
        ensure(matches_model, || {
            format!("n{}'s store is not the model", peer.0)
        })
    }

    /// Applies an entry to the model, and records the expected result. Call it only if no peer has applied the entry
    /// yet.
    fn add_expected(&mut self, entry: &Entry) -> Verdict {
        let command = match &entry.payload {
            Payload::Command(bytes) => {
                let command = Command::decode(bytes);
                Some(command.map_err(|error| format!("entry {}: {error}", entry.index))?)
            }
            Payload::Empty | Payload::Configuration(_) => None,
        };
        let (outcome, changes) = match &command {
            Some(command) => {
                let (outcome, changes) = self.model.apply(command);
                (Some(outcome), changes)
            }
            None => (None, Vec::new()),
        };
        self.changes.extend(changes.iter().cloned());
        let digest = match command {
            // 0 means unknown. `compare_applied` fills in the digest of the first store that applies the entry.
            Some(_) => 0,
            None => self.expected_digest(entry.index - 1),
        };
        self.expected.push(ExpectedResult {
            outcome,
            changes,
            digest,
        });
        Ok(())
    }

    fn expected_digest(&self, index: Index) -> u64 {
        let offset = index.checked_sub(BOOTSTRAP_INDEX + 1);
        let expected = offset.and_then(|offset| self.expected.get(offset as usize));
        expected.map_or(self.empty_store_digest, |expected| expected.digest)
    }
}

/// Converts a record to a row of the model.
pub fn to_row(record: &Record) -> Row {
    let value = record.value.clone();
    Row {
        create_revision: record.create_revision,
        mod_revision: record.mod_revision,
        version: record.version,
        value,
    }
}

/// Whether an event equals a change of the model.
pub fn event_equals_change((event, change): (&Event, &Change)) -> bool {
    event.revision == change.revision
        && *event.key == *change.key
        && event.previous.as_ref().map(to_row) == change.previous
        && event.current.as_ref().map(to_row) == change.current
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_store::{Operation, ProposalId, Transaction};

    use super::super::fixtures::{entry, history_with, violation_text};
    use super::*;

    const PEER: PeerId = PeerId(1);

    fn put(index: Index, value: &'static str) -> Entry {
        let put = Operation::Put {
            key: "a".into(),
            value: Bytes::from_static(value.as_bytes()),
        };
        let command = Command {
            id: ProposalId {
                origin: 1,
                sequence: index,
            },
            time_ms: 0,
            transaction: Transaction {
                compare: Vec::new(),
                operations: vec![put],
            },
        };
        Entry {
            payload: Payload::Command(command.encode()),
            ..entry(index, 2, "")
        }
    }

    fn empty_machine() -> StateMachine {
        StateMachine {
            store: Store::new().with_history(HISTORY_BOUNDS),
            applied: BOOTSTRAP_INDEX,
            history_start: 0,
        }
    }

    /// The state after one peer has applied these entries.
    fn after_applying(entries: &[Entry]) -> (StateMachineChecker, StateMachine, History) {
        let (mut checker, mut machine) = (StateMachineChecker::default(), empty_machine());
        let mut history = history_with(&[1], &[]);
        for entry in entries {
            let (_, verdict) = checker.apply(PEER, &mut machine, entry, &history);
            assert_eq!(verdict, Ok(()));
            history.commit(entry, 2);
        }
        (checker, machine, history)
    }

    fn apply_on_second_peer(
        checker: &mut StateMachineChecker,
        machine: &mut StateMachine,
        entry: &Entry,
        history: &History,
    ) -> Verdict {
        checker.apply(PeerId(2), machine, entry, history).1
    }

    #[test]
    fn the_same_entries_in_the_same_order_are_accepted() {
        let entries = [put(2, "x"), put(3, "y")];
        let (mut checker, first_machine, history) = after_applying(&entries);
        let mut second_machine = empty_machine();
        for entry in &entries {
            assert_eq!(
                apply_on_second_peer(&mut checker, &mut second_machine, entry, &history),
                Ok(())
            );
        }
        assert_eq!(checker.compare(PEER, &first_machine.store), Ok(()));
        assert_eq!(checker.compare(PeerId(2), &second_machine.store), Ok(()));
    }

    #[test]
    fn skipping_an_entry_is_refused() {
        let entries = [put(2, "x"), put(3, "y")];
        let (mut checker, _, history) = after_applying(&entries);
        let verdict =
            apply_on_second_peer(&mut checker, &mut empty_machine(), &entries[1], &history);
        assert!(violation_text(verdict).contains("n2 applies 3 after 1"));
    }

    #[test]
    fn applying_a_different_entry_at_the_same_index_is_refused() {
        let (mut checker, _, history) = after_applying(&[put(2, "x")]);
        let verdict =
            apply_on_second_peer(&mut checker, &mut empty_machine(), &put(2, "y"), &history);
        assert!(violation_text(verdict).contains("applies another entry 2"));
    }

    #[test]
    fn a_store_that_differs_from_the_model_is_refused() {
        let (mut checker, _, history) = after_applying(&[put(2, "x"), put(3, "y")]);
        // This store has a row that no other store has.
        let mut diverged_machine = empty_machine();
        let Payload::Command(bytes) = put(9, "z").payload else {
            unreachable!("`put` returns an entry with a command")
        };
        diverged_machine
            .store
            .apply(&Command::decode(&bytes).expect("the test encoded these bytes"));
        let verdict =
            apply_on_second_peer(&mut checker, &mut diverged_machine, &put(2, "x"), &history);
        assert!(violation_text(verdict).contains("entry 2 came to"));
        assert!(
            violation_text(checker.compare(PEER, &diverged_machine.store))
                .contains("is not the model")
        );
        assert!(checker.compare(PEER, &Store::new()).is_err());
    }

    #[test]
    fn a_snapshot_that_does_not_match_its_index_is_refused() {
        let (checker, machine, history) = after_applying(&[put(2, "x"), put(3, "y")]);
        let snapshot = |index| Snapshot {
            index,
            term: 2,
            configuration: history.configuration_at(index).clone(),
            data: machine.store.snapshot().encode(),
        };
        let check_snapshot = |snapshot: &Snapshot| {
            let restored =
                StateMachineChecker::restore(PEER, snapshot).expect("the test encoded these bytes");
            checker.compare_restored(PEER, &restored.store, snapshot, &history)
        };
        assert_eq!(check_snapshot(&snapshot(3)), Ok(()));
        assert!(violation_text(check_snapshot(&snapshot(2))).contains("another state of 2"));
        assert!(violation_text(check_snapshot(&snapshot(4))).contains("not committed"));
        let wrong_term = Snapshot {
            term: 1,
            ..snapshot(3)
        };
        assert!(violation_text(check_snapshot(&wrong_term)).contains("3 of term 1"));
        let wrong_configuration = Snapshot {
            configuration: super::super::fixtures::voters(&[7]),
            ..snapshot(3)
        };
        assert!(
            violation_text(check_snapshot(&wrong_configuration)).contains("another configuration")
        );
        let truncated = Snapshot {
            data: Bytes::from_static(b"half"),
            ..snapshot(3)
        };
        assert!(StateMachineChecker::restore(PEER, &truncated).is_err());
    }
}
