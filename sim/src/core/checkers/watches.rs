//! Checks watches that are served from the store's history. A watch gets every change after a revision exactly once, in
//! order, and in whole transactions. The store may refuse the watch as "compacted" in only two cases: the changes
//! exceed the size limits of the history, or they are older than the snapshot with which the history began.

use kagero_raft::PeerId;
use kagero_store::{Compacted, Event, HistoryBounds, Revision};

use super::ensure;
use super::model::{Change, Row};
use super::state_machine::{HISTORY_BOUNDS, event_equals_change};
use crate::core::peer::StateMachine;

/// Size of an event without its key and previous value: the `Event` struct and the headers of three allocations, at 32
/// bytes each. `consensus/store/history.rs` has the same constant. The checker has its own copy, so that it notices if the store
/// counts too many bytes and therefore drops events too early.
const EVENT_OVERHEAD_BYTES: usize = size_of::<Event>() + 3 * 32;

/// Checks a watch that asks a peer for the changes after revision `after`. Returns true if the peer served the watch,
/// and false if it correctly answered that the changes are compacted.
pub fn check(
    peer: PeerId,
    machine: &StateMachine,
    changes: &[Change],
    (after, prefix): (Revision, &str),
) -> Result<bool, String> {
    let store = &machine.store;
    let newest = store.revision();
    match store.history(after, prefix) {
        Ok(events) => {
            let is_selected = |change: &&Change| {
                (after + 1..=newest).contains(&change.revision) && change.key.starts_with(prefix)
            };
            let expected: Vec<&Change> = changes.iter().filter(is_selected).collect();
            let matches_model = events.len() == expected.len()
                && events
                    .iter()
                    .zip(expected)
                    .all(|(event, change)| event_equals_change((event, change)));
            ensure(matches_model, || {
                format!(
                    "n{}'s watch of {prefix:?} after {after} is not what changed",
                    peer.0
                )
            })?;
            Ok(true)
        }
        Err(Compacted { oldest }) => {
            let applied_changes = changes
                .iter()
                .take_while(|change| change.revision <= newest);
            let applied_changes: Vec<&Change> = applied_changes.collect();
            let expected_oldest =
                expected_oldest(&applied_changes, machine.history_start, HISTORY_BOUNDS);
            ensure(oldest == expected_oldest && after < expected_oldest, || {
                format!(
                    "n{}'s history says it begins at {oldest}, asked {after}; within its bounds it is {expected_oldest}",
                    peer.0
                )
            })?;
            ensure(store.history(oldest, "").is_ok(), || {
                format!("n{}'s history begins at {oldest} and does not", peer.0)
            })?;
            Ok(false)
        }
    }
}

/// Computes the oldest revision from which a watch must still be possible. The history began at `history_start`. The
/// history keeps the newest whole transactions, as many as its bounds allow.
fn expected_oldest(
    changes: &[&Change],
    history_start: Revision,
    bounds: HistoryBounds,
) -> Revision {
    let (mut events, mut bytes) = (0, 0);
    let transactions = changes
        .chunk_by(|one, next| one.revision == next.revision)
        .rev();
    for transaction in transactions.take_while(|changes| changes[0].revision > history_start) {
        events += transaction.len();
        bytes += transaction
            .iter()
            .map(|change| size_in_bytes(change))
            .sum::<usize>();
        if events > bounds.events_max || bytes > bounds.bytes_max {
            return transaction[0].revision;
        }
    }
    history_start
}

fn size_in_bytes(change: &Change) -> usize {
    let value_bytes = |row: &Row| row.value.len();
    EVENT_OVERHEAD_BYTES + change.key.len() + change.previous.as_ref().map_or(0, value_bytes)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_store::{Command, Operation, ProposalId, Store, Transaction};

    use super::super::model::Model;
    use super::*;

    const PEER: PeerId = PeerId(1);

    fn change_without_rows(revision: Revision, key: &str) -> Change {
        Change {
            revision,
            key: key.to_owned(),
            previous: None,
            current: None,
        }
    }

    /// Writes one key `times` times into a store with these bounds. Returns the state machine and the model's changes.
    fn machine_with_writes(times: u64, bounds: HistoryBounds) -> (StateMachine, Vec<Change>) {
        let mut store = Store::new().with_history(bounds);
        let (mut model, mut changes) = (Model::default(), Vec::new());
        for sequence in 1..=times {
            let put = Operation::Put {
                key: "a".into(),
                value: Bytes::from(format!("v{sequence}")),
            };
            let command = Command {
                id: ProposalId {
                    origin: 1,
                    sequence,
                },
                time_ms: 0,
                transaction: Transaction {
                    compare: Vec::new(),
                    operations: vec![put],
                },
            };
            store.apply(&command);
            changes.extend(model.apply(&command).1);
        }
        let machine = StateMachine {
            store,
            applied: times + 1,
            history_start: 0,
        };
        (machine, changes)
    }

    #[test]
    fn correct_changes_and_a_necessary_compaction_are_accepted() {
        let (machine, changes) = machine_with_writes(40, HISTORY_BOUNDS);
        assert_eq!(check(PEER, &machine, &changes, (40, "")), Ok(true));
        assert_eq!(check(PEER, &machine, &changes, (37, "a")), Ok(true));
        assert_eq!(check(PEER, &machine, &changes, (1, "")), Ok(false));
    }

    #[test]
    fn an_extra_or_a_missing_change_is_refused() {
        let (machine, mut changes) = machine_with_writes(4, HISTORY_BOUNDS);
        let removed_change = changes.remove(1);
        assert!(check(PEER, &machine, &changes, (0, "")).is_err());
        changes.insert(1, removed_change);
        changes.push(change_without_rows(4, "b"));
        assert!(check(PEER, &machine, &changes, (0, "")).is_err());
    }

    #[test]
    fn compacting_too_early_is_refused() {
        // `HISTORY_BOUNDS` allow all ten events, of about 250 bytes each. This history keeps only eight.
        let bounds = HistoryBounds {
            events_max: 8,
            ..HISTORY_BOUNDS
        };
        let (machine, changes) = machine_with_writes(10, bounds);
        let error = check(PEER, &machine, &changes, (1, ""))
            .expect_err("dropping events within the bounds should be a violation");
        assert!(
            error.contains("begins at 2, asked 1; within its bounds it is 0"),
            "{error}"
        );
    }

    #[test]
    fn a_restored_history_may_begin_at_its_snapshot() {
        let (original, changes) = machine_with_writes(3, HISTORY_BOUNDS);
        let snapshot = original.store.snapshot().encode();
        let store = Store::restore(&snapshot).expect("the test encoded these bytes");
        let mut machine = StateMachine {
            store: store.with_history(HISTORY_BOUNDS),
            applied: 4,
            history_start: 3,
        };
        assert_eq!(check(PEER, &machine, &changes, (2, "")), Ok(false));
        assert_eq!(check(PEER, &machine, &changes, (3, "")), Ok(true));
        // A history that began at revision 0 must still have the change after revision 2.
        machine.history_start = 0;
        assert!(check(PEER, &machine, &changes, (2, "")).is_err());
    }

    #[test]
    fn only_whole_transactions_are_dropped() {
        let change = |revision: Revision| change_without_rows(revision, "a");
        let changes = [change(1), change(2), change(2), change(3)];
        let changes: Vec<&Change> = changes.iter().collect();
        let bounds_with = |events_max| HistoryBounds {
            events_max,
            bytes_max: usize::MAX,
        };
        assert_eq!(expected_oldest(&changes, 0, bounds_with(4)), 0);
        assert_eq!(expected_oldest(&changes, 0, bounds_with(3)), 1);
        assert_eq!(expected_oldest(&changes, 0, bounds_with(2)), 2);
        assert_eq!(expected_oldest(&changes, 0, bounds_with(1)), 2);
        assert_eq!(expected_oldest(&changes, 2, bounds_with(4)), 2);
    }
}
