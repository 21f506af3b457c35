//! [`Schedule`]: what the annotations of a claim ask for.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::backups::{INTERVAL, KEEP};
use kagero_records::claim_backups::{INTERVAL_MIN, interval_of, parse_interval};
use kagero_records::claim_requests::check_hold;
use kagero_resource::cache::storage::annotation;

/// Bounds the storage, and the length of listings.
const KEEP_MAX: usize = 200;
/// A new volume is first backed up after this time, or after its interval if that is shorter. A backup of the empty
/// folder would pass for the claim's data.
const FIRST_DELAY: SignedDuration = SignedDuration::from_mins(5);
/// A volume that follows its pods is backed up at least this often, so that a move has little to upload.
const FOLLOW_INTERVAL: SignedDuration = SignedDuration::from_mins(5);
/// Its first backup comes sooner, because a notice may come at any time.
const FOLLOW_FIRST_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// How many backups stay of a claim that has them only for its moves.
const KEEP_FOR_MOVES: usize = 2;

/// When a claim is backed up, and how many of its backups stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Schedule {
    pub(super) interval: SignedDuration,
    first_delay: SignedDuration,
    /// How many of the last ones stay; `None` for the tiers.
    pub(super) keep: Option<usize>,
    /// The claim asks for no backups. Then `keep` does not count those from a time when it did.
    pub(super) is_for_moves: bool,
}

impl Schedule {
    /// A claim that asks for no backups has them only for its moves. The error names the annotation, and says what is
    /// expected.
    pub(super) fn of(claim: &ObjectMeta) -> Result<Self, String> {
        check_hold(claim)?;
        let Some(interval) = interval_of(claim) else {
            return Ok(Self {
                interval: FOLLOW_INTERVAL,
                first_delay: FOLLOW_FIRST_DELAY,
                keep: Some(KEEP_FOR_MOVES),
                is_for_moves: true,
            });
        };
        let interval = parse_interval(interval).map_err(|error| format!("{INTERVAL}: {error}"))?;
        let keep = annotation(claim, KEEP).map(|text| match text.parse::<usize>() {
            Ok(keep @ 1..=KEEP_MAX) => Ok(keep),
            _ => Err(format!(
                "{KEEP}: {text:.40} is not a number from 1 to {KEEP_MAX}"
            )),
        });
        Ok(Self {
            interval,
            first_delay: interval.min(FIRST_DELAY),
            keep: keep.transpose()?,
            is_for_moves: false,
        })
    }

    /// The same for a volume that follows its pods.
    pub(super) fn ahead_of_moves(self) -> Self {
        Self {
            interval: self.interval.min(FOLLOW_INTERVAL),
            first_delay: FOLLOW_FIRST_DELAY,
            ..self
        }
    }

    /// Whether a volume that was made at `created` and last backed up at `last` needs a backup. A time far in the future
    /// comes from a wrong clock, and must not stop the backups.
    pub(super) fn is_due(
        self,
        created: Timestamp,
        last: Option<Timestamp>,
        now: Timestamp,
    ) -> bool {
        let (since, delay) = match last {
            Some(last) => (last, self.interval),
            None => (created, self.first_delay),
        };
        !(-INTERVAL_MIN..delay).contains(&now.duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(interval: &str, keep: Option<&str>) -> Result<Schedule, String> {
        let keep = keep.map(|keep| (KEEP.to_owned(), keep.to_owned()));
        let interval = [(INTERVAL.to_owned(), interval.to_owned())];
        Schedule::of(&ObjectMeta {
            annotations: Some(interval.into_iter().chain(keep).collect()),
            ..ObjectMeta::default()
        })
    }

    #[test]
    fn bad_annotations_are_named() {
        for (text, minutes) in [("1m", 1), ("1h30m", 90), ("2d", 2_880)] {
            assert_eq!(schedule(text, None).unwrap().interval.as_mins(), minutes);
        }
        for text in ["", "true", "60", "59s", "-1h", "0d", "366d", "daily"] {
            let error = schedule(text, None).unwrap_err();
            assert!(error.starts_with("kagero.dev/backup: "), "{error}");
        }
        assert_eq!(schedule("1h", Some("3")).unwrap().keep, Some(3));
        for text in ["", "0", "-1", "201", "all"] {
            let error = schedule("1h", Some(text)).unwrap_err();
            assert!(error.starts_with("kagero.dev/backup-keep: "), "{error}");
        }
    }

    #[test]
    fn the_first_backup_comes_early_and_the_others_follow_the_last() {
        let at = |minutes: i64| Timestamp::from_second(minutes * 60).unwrap();
        let hourly = schedule("1h", None).unwrap();
        let is_due = |last: Option<i64>, now| hourly.is_due(at(10), last.map(at), at(now));
        assert!(!is_due(None, 14) && is_due(None, 15));
        assert!(!is_due(Some(20), 79) && is_due(Some(20), 80));
        assert!(is_due(Some(560), 21), "the clock was nine hours ahead");
    }
}
