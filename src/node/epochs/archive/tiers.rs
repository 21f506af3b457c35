//! Decides which copies stay, of the state and of each volume. This file does no I/O.
//!
//! The tiers count periods that have a copy, and never ask for the present time. So an idle cluster loses nothing.

use std::collections::BTreeSet;

use jiff::Timestamp;
use kagero_records::backups::SnapshotKind;

const HOUR_SECONDS: i64 = 3_600;
/// The last copy of each of the newest periods stays, as (kind, length of a period in seconds, number of periods).
const PERIODS: [(SnapshotKind, i64, usize); 2] = [
    (SnapshotKind::Hourly, HOUR_SECONDS, 24),
    (SnapshotKind::Daily, 24 * HOUR_SECONDS, 30),
];
/// How many copies stay because somebody has asked for them. Older ones count as scheduled.
const SAVED_KEPT: usize = 20;

/// The last copies of some hours, or of some days.
struct Tier {
    kind: SnapshotKind,
    seconds: i64,
    count: usize,
    seen: BTreeSet<i64>,
    /// Whether a period is not next to the others. That may be a wrong clock's, so there is room for one more.
    has_leap: bool,
}

impl Tier {
    fn takes(&mut self, time: Timestamp) -> bool {
        let period = time.as_second().div_euclid(self.seconds);
        if self.seen.len() >= self.count + usize::from(self.has_leap) {
            return false;
        }
        let is_near = self.seen.range(period - 1..=period + 1).next().is_some();
        self.has_leap |= !is_near && !self.seen.is_empty();
        self.seen.insert(period)
    }
}

/// Is shown the copies one by one, from the last that was made to the first.
pub struct Tiers {
    saved_left: usize,
    recent_left: usize,
    older: Vec<Tier>,
}

impl Tiers {
    /// Keeps the saved copies, this many recent ones, and hourly and daily ones.
    pub fn new(recent: usize) -> Self {
        let older = PERIODS.map(|(kind, seconds, count)| Tier {
            kind,
            seconds,
            count,
            seen: BTreeSet::new(),
            has_leap: false,
        });
        Self {
            older: older.into(),
            ..Self::only_recent(recent)
        }
    }

    /// Keeps the saved copies, and this many recent ones.
    pub fn only_recent(recent: usize) -> Self {
        Self {
            saved_left: SAVED_KEPT,
            recent_left: recent,
            older: Vec::new(),
        }
    }

    /// Why the next older copy stays; `None` if it goes.
    pub fn keep(&mut self, time: Timestamp, is_saved: bool) -> Option<SnapshotKind> {
        if is_saved && self.saved_left > 0 {
            self.saved_left -= 1;
            return Some(SnapshotKind::Saved);
        }
        let mut kind = (self.recent_left > 0).then_some(SnapshotKind::Recent);
        self.recent_left = self.recent_left.saturating_sub(1);
        for tier in &mut self.older {
            if tier.takes(time) {
                kind = kind.or(Some(tier.kind));
            }
        }
        kind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;

    /// Adds a copy to those that stay, which are times in seconds, the newest first.
    fn add(kept: &mut Vec<i64>, seconds: i64, is_saved: bool) {
        let mut tiers = Tiers::new(1);
        kept.insert(0, seconds);
        kept.retain(|time| {
            let time = Timestamp::from_second(*time).unwrap();
            tiers.keep(time, is_saved).is_some()
        });
    }

    #[test]
    fn a_wrong_clock_displaces_no_hour_and_no_day() {
        let now = 200 * DAY_SECONDS + 1_800;
        for error in [60 * DAY_SECONDS, -60 * DAY_SECONDS] {
            let mut kept = Vec::new();
            for seconds in (now - 40 * DAY_SECONDS..=now).step_by(3_600) {
                add(&mut kept, seconds, false);
            }
            let history = kept[1..].to_vec();
            for minute in 1..20 {
                let error = if minute <= 10 { error } else { 0 };
                add(&mut kept, now + minute * 60 + error, false);
                assert!(kept.ends_with(&history), "{error} s, minute {minute}");
            }
        }
    }

    #[test]
    fn copies_that_are_all_saved_are_bounded_and_reach_back_a_month() {
        let mut kept = Vec::new();
        for hour in 0..24 * 50 {
            add(&mut kept, hour * HOUR_SECONDS, true);
        }
        assert_eq!(kept.len(), 20 + 24 + 28);
        assert_eq!(kept[0] - kept[kept.len() - 1], 29 * DAY_SECONDS);
    }
}
