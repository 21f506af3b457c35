//! A server may answer a watch with 410 Gone only if it no longer has some changes after the requested revision. There
//! are three valid reasons for that: a later epoch has begun (the cluster recovered from a disaster), the replica
//! received a snapshot, or the changes exceed the limits of the watch history (`HistoryBounds`).
//!
//! The response contains the `floor`: the revision after which the server has every change. One of the three reasons
//! must explain the floor. The floor of any replica is accepted, because a node without a replica forwards the watch to
//! another node.

use kagero_store::{HistoryBounds, Revision};

use crate::history::applied::{AppliedHistory, HistorySize};
use crate::history::epochs::{epoch_of, first_revision};
use crate::history::{Connection, Watch};

/// A server must keep the changes as long as they fill no more than this percentage of the history's limits.
const MUST_KEEP_PERCENT: usize = 90;

/// The server refused a watch that it could have served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} answered 410 to a watch after {after:?}, with a history from {floor} on: {why}; size of the changes since: {size:?}"
)]
pub struct WrongRefusal {
    /// The node that was asked.
    pub node: String,
    /// The revision after which the watch should begin.
    pub after: Option<Revision>,
    /// The oldest revision from which a watch can start, according to the server.
    pub floor: Revision,
    /// Why the refusal is wrong.
    pub why: &'static str,
    /// The size of all changes after the requested revision.
    pub size: HistorySize,
}

/// Number of correct refusals, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValidRefusals {
    /// A later epoch had begun.
    pub after_new_epoch: u64,
    /// The replica had received a snapshot.
    pub after_snapshot: u64,
    /// The history was full.
    pub history_full: u64,
}

/// Checks all 410 responses. `history_bounds` are the limits that the servers use.
pub fn check(
    watches: &[Watch],
    applied_history: &AppliedHistory,
    history_bounds: HistoryBounds,
) -> Result<ValidRefusals, WrongRefusal> {
    let mut valid_refusals = ValidRefusals::default();
    let connections = watches.iter().flat_map(|watch| &watch.connections);
    for (connection, floor) in
        connections.filter_map(|connection| Some((connection, connection.compacted_up_to?)))
    {
        check_refusal(
            connection,
            floor,
            applied_history,
            history_bounds,
            &mut valid_refusals,
        )?;
    }
    Ok(valid_refusals)
}

/// Checks one 410 response, and counts it in `valid_refusals` if it is correct.
fn check_refusal(
    connection: &Connection,
    floor: Revision,
    applied_history: &AppliedHistory,
    history_bounds: HistoryBounds,
    valid_refusals: &mut ValidRefusals,
) -> Result<(), WrongRefusal> {
    let size = applied_history.size_since(connection.after.unwrap_or_default());
    let wrong_refusal = |why| WrongRefusal {
        node: connection.node.clone(),
        after: connection.after,
        floor,
        why,
        size,
    };
    let Some(after) = connection.after else {
        return Err(wrong_refusal(
            "a watch from the current state needs no history",
        ));
    };
    if after >= floor {
        return Err(wrong_refusal(
            "the server had all changes that were asked for",
        ));
    }
    let epoch_start = first_revision(epoch_of(floor));
    if floor == epoch_start && applied_history.initial_states().contains_key(&epoch_start) {
        valid_refusals.after_new_epoch += 1;
    } else if applied_history.floors().contains(&floor) {
        valid_refusals.after_snapshot += 1;
    } else if size.events * 100 > history_bounds.events_max * MUST_KEEP_PERCENT
        || size.bytes * 100 > history_bounds.bytes_max * MUST_KEEP_PERCENT
    {
        valid_refusals.history_full += 1;
    } else {
        return Err(wrong_refusal(
            "no replica's history begins there, and the history was not full",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{history_with_changes, initial_state};
    use super::*;

    /// The first revision of epoch 1.
    const EPOCH_1_START: Revision = 1 << 40;
    const BOUNDS: HistoryBounds = HistoryBounds {
        events_max: 1_000,
        bytes_max: 1 << 20,
    };

    /// Three changes, each given as (revision, name, previous revision and content, new content). One replica has
    /// received a snapshot at revision 3.
    fn applied_history() -> AppliedHistory {
        let mut applied_history = history_with_changes(&[
            (2, "a", None, Some("1")),
            (3, "b", None, Some("2")),
            (4, "a", Some((2, "1")), Some("3")),
        ]);
        applied_history.add_floor(3);
        applied_history
    }

    /// A watch from the revision `after`, which the server answered with 410 Gone and this `floor`.
    fn refused_watch(after: Option<Revision>, floor: Revision) -> Vec<Watch> {
        let connection = Connection {
            node: "n1".to_owned(),
            after,
            events: Vec::new(),
            compacted_up_to: Some(floor),
        };
        let connections = vec![connection];
        vec![Watch {
            connections,
            ..Watch::default()
        }]
    }

    #[test]
    fn a_410_is_valid_after_a_later_snapshot_or_epoch() {
        let verdict = |after, floor, applied_history: &AppliedHistory| {
            check(&refused_watch(after, floor), applied_history, BOUNDS)
                .map_err(|wrong_refusal| wrong_refusal.why)
        };
        let after_snapshot = ValidRefusals {
            after_snapshot: 1,
            ..ValidRefusals::default()
        };
        assert_eq!(verdict(Some(2), 3, &applied_history()), Ok(after_snapshot));
        let had_all_changes = "the server had all changes that were asked for";
        assert_eq!(
            verdict(Some(3), 3, &applied_history()),
            Err(had_all_changes)
        );
        assert_eq!(
            verdict(Some(4), 3, &applied_history()),
            Err(had_all_changes)
        );
        let no_valid_reason = "no replica's history begins there, and the history was not full";
        assert_eq!(
            verdict(Some(2), 4, &applied_history()),
            Err(no_valid_reason)
        );
        let needs_no_history = "a watch from the current state needs no history";
        assert_eq!(verdict(None, 3, &applied_history()), Err(needs_no_history));
        assert_eq!(
            verdict(Some(4), EPOCH_1_START, &applied_history()),
            Err(no_valid_reason)
        );
        let mut with_epoch = applied_history();
        assert_eq!(
            with_epoch.add_initial_state("n1", EPOCH_1_START, initial_state(&[])),
            Ok(true)
        );
        let after_new_epoch = ValidRefusals {
            after_new_epoch: 1,
            ..ValidRefusals::default()
        };
        assert_eq!(
            verdict(Some(4), EPOCH_1_START, &with_epoch),
            Ok(after_new_epoch)
        );
        assert_eq!(
            verdict(Some(4), EPOCH_1_START + 1, &with_epoch),
            Err(no_valid_reason)
        );
    }

    #[test]
    fn a_410_is_valid_when_the_history_is_full() {
        let must_keep_bytes = BOUNDS.bytes_max * MUST_KEEP_PERCENT / 100;
        // Each object contains `large_text` twice: in a label and in its data. So two such objects exceed
        // `must_keep_bytes`.
        let large_text = "x".repeat(must_keep_bytes / 4);
        let large_text = large_text.as_str();
        let applied_history = history_with_changes(&[
            (2, "a", None, Some(large_text)),
            (3, "a", Some((2, large_text)), Some(large_text)),
            (4, "a", Some((3, large_text)), Some("small")),
            (5, "a", Some((4, "small")), None),
        ]);
        let history_full = ValidRefusals {
            history_full: 1,
            ..ValidRefusals::default()
        };
        assert_eq!(
            check(&refused_watch(Some(2), 3), &applied_history, BOUNDS),
            Ok(history_full)
        );
        assert!(
            check(&refused_watch(Some(3), 4), &applied_history, BOUNDS).is_err(),
            "half as many bytes should not fill the history"
        );
    }
}
