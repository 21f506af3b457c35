//! A server may answer a watch with 410 Gone only if it cannot have all changes after the requested revision. There are
//! three valid reasons: a later epoch has begun, the replica received a snapshot, or the changes exceed the limits of
//! the watch history (`HistoryBounds`).
//!
//! The response names the revision after which the server has every change, and one of these reasons must explain that
//! revision. The revision may come from another node, because a node without a replica forwards requests.

use kagero::store::{HistoryBounds, Revision};

use crate::history::applied::{AppliedHistory, Weight};
use crate::history::epochs::{epoch_of, first_revision};
use crate::history::{Chain, Leg};

/// Changes must be kept as long as they take less than this percentage of the bounds.
const MARGIN_PERCENT: usize = 90;

/// The server refused a watch that it could have served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} answered 410 to a watch after {after:?}, with a history from {floor} on: {why}; size of the changes since: {weight:?}"
)]
pub struct Refused {
    /// The node that was asked.
    pub node: String,
    /// The revision after which the watch should begin.
    pub after: Option<Revision>,
    /// The revision in the answer.
    pub floor: Revision,
    /// Why the refusal is wrong.
    pub why: &'static str,
    /// The size of all changes since then.
    pub weight: Weight,
}

/// Number of correct refusals, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Excused {
    /// A later epoch had begun.
    pub by_epoch: u64,
    /// The replica had received a snapshot.
    pub by_snapshot: u64,
    /// The history was full.
    pub by_bounds: u64,
}

/// Checks all refusals, given the product's bounds.
pub fn check(
    chains: &[Chain],
    applied_history: &AppliedHistory,
    history_bounds: HistoryBounds,
) -> Result<Excused, Refused> {
    let mut excused = Excused::default();
    let legs = chains.iter().flat_map(|chain| &chain.legs);
    for (leg, floor) in legs.filter_map(|leg| Some((leg, leg.gone?))) {
        check_refusal(leg, floor, applied_history, history_bounds, &mut excused)?;
    }
    Ok(excused)
}

fn check_refusal(
    leg: &Leg,
    floor: Revision,
    applied_history: &AppliedHistory,
    history_bounds: HistoryBounds,
    excused: &mut Excused,
) -> Result<(), Refused> {
    let weight = applied_history.weight_since(leg.after.unwrap_or_default());
    let refused = |why| Refused {
        node: leg.node.clone(),
        after: leg.after,
        floor,
        why,
        weight,
    };
    let Some(after) = leg.after else {
        return Err(refused("a watch from the current state needs no history"));
    };
    if after >= floor {
        return Err(refused("the server had all changes that were asked for"));
    }
    let epoch_start = first_revision(epoch_of(floor));
    if floor == epoch_start && applied_history.initial_states().contains_key(&epoch_start) {
        excused.by_epoch += 1;
    } else if applied_history.floors().contains(&floor) {
        excused.by_snapshot += 1;
    } else if weight.events * 100 > history_bounds.events_max * MARGIN_PERCENT
        || weight.bytes * 100 > history_bounds.bytes_max * MARGIN_PERCENT
    {
        excused.by_bounds += 1;
    } else {
        return Err(refused(
            "no replica's history begins there, and the history was not full",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{history_with_changes, initial_state};
    use super::*;

    const EPOCH_1_START: Revision = 1 << 40;
    const BOUNDS: HistoryBounds = HistoryBounds {
        events_max: 1_000,
        bytes_max: 1 << 20,
    };

    fn applied_history() -> AppliedHistory {
        let mut applied_history = history_with_changes(&[
            (2, "a", None, Some("1")),
            (3, "b", None, Some("2")),
            (4, "a", Some((2, "1")), Some("3")),
        ]);
        applied_history.add_floor(3);
        applied_history
    }

    fn expired_chain(after: Option<Revision>, floor: Revision) -> Vec<Chain> {
        let leg = Leg {
            node: "n1".to_owned(),
            after,
            lines: Vec::new(),
            gone: Some(floor),
        };
        let legs = vec![leg];
        vec![Chain {
            legs,
            ..Chain::default()
        }]
    }

    #[test]
    fn a_410_needs_a_later_snapshot_or_epoch() {
        let verdict = |after, floor, applied_history: &AppliedHistory| {
            check(&expired_chain(after, floor), applied_history, BOUNDS)
                .map_err(|refused| refused.why)
        };
        let by_snapshot = Excused {
            by_snapshot: 1,
            ..Excused::default()
        };
        assert_eq!(verdict(Some(2), 3, &applied_history()), Ok(by_snapshot));
        let had_all = "the server had all changes that were asked for";
        assert_eq!(verdict(Some(3), 3, &applied_history()), Err(had_all));
        assert_eq!(verdict(Some(4), 3, &applied_history()), Err(had_all));
        let not_full = "no replica's history begins there, and the history was not full";
        assert_eq!(verdict(Some(2), 4, &applied_history()), Err(not_full));
        let needs_no_history = "a watch from the current state needs no history";
        assert_eq!(verdict(None, 3, &applied_history()), Err(needs_no_history));
        assert_eq!(
            verdict(Some(4), EPOCH_1_START, &applied_history()),
            Err(not_full)
        );
        let mut with_epoch = applied_history();
        assert_eq!(
            with_epoch.add_initial_state("n1", EPOCH_1_START, initial_state(&[])),
            Ok(true)
        );
        let by_epoch = Excused {
            by_epoch: 1,
            ..Excused::default()
        };
        assert_eq!(verdict(Some(4), EPOCH_1_START, &with_epoch), Ok(by_epoch));
        assert_eq!(
            verdict(Some(4), EPOCH_1_START + 1, &with_epoch),
            Err(not_full)
        );
    }

    #[test]
    fn a_410_from_a_bounded_history_needs_a_full_history() {
        let bytes = BOUNDS.bytes_max * MARGIN_PERCENT / 100;
        // Each object contains its mark twice.
        let mark = "x".repeat(bytes / 4);
        let mark = mark.as_str();
        let applied_history = history_with_changes(&[
            (2, "a", None, Some(mark)),
            (3, "a", Some((2, mark)), Some(mark)),
            (4, "a", Some((3, mark)), Some("small")),
            (5, "a", Some((4, "small")), None),
        ]);
        let by_bounds = Excused {
            by_bounds: 1,
            ..Excused::default()
        };
        assert_eq!(
            check(&expired_chain(Some(2), 3), &applied_history, BOUNDS),
            Ok(by_bounds)
        );
        assert!(
            check(&expired_chain(Some(3), 4), &applied_history, BOUNDS).is_err(),
            "half as many bytes do not fill the history"
        );
    }
}
