//! Pauses a key after an expensive reconciliation, because the same thread must also serve users' requests.
//!
//! The pause is proportional to the time that the work took, so controllers slow down on a busy node but not on an idle
//! one. No change is lost meanwhile: a paused key counts as busy, and is reconciled again if it changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::resource::ObjectKey;

/// A key is paused for this factor times its reconcile time, so one key uses at most a tenth of the thread's time. A
/// ReplicaSet with ten thousand pods needs this limit: each change of a pod costs a few milliseconds.
const RECONCILE_PAUSE_FACTOR: u32 = 10;
/// The number of writes in one reconciliation that counts as a burst.
const BURST_WRITES: usize = 200;
/// The pause after a burst is this factor times the time that the writes took to reach the cache. The pauses of all
/// keys with bursts add up. They leave time for the work that the writes cause (Events, scheduling, messages to nodes),
/// which takes several times longer than the writes.
const BURST_PAUSE_FACTOR: u32 = 12;
/// The number of rounds after which a key is throttled. A *round* is one reconciliation that writes, even if it is a
/// burst. Even large tasks need fewer rounds, such as deleting a namespace with half a million objects, or a
/// ReplicaSet with a quarter of a million pods.
const ROUNDS_MAX: u32 = 500;
/// A throttled key may write once per interval. Without this limit, two controllers that undo each other's work, or a
/// controller and a client, would write at full speed forever.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// The minimum number of tracked keys before expired entries are removed.
const PRUNE_THRESHOLD_MIN: usize = 4_096;
/// Pauses shorter than this are skipped, because they are not worth a timer.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// The longest pause after one reconciliation.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// One reconciliation of one key. Times are from the node's monotonic clock.
pub(super) struct Work {
    pub(super) controller: usize,
    pub(super) key: ObjectKey,
    pub(super) began: Duration,
    /// How long the reconciler took.
    pub(super) reconcile_time: Duration,
    /// The number of writes that the reconciler asked for.
    pub(super) writes: usize,
}

/// The paused keys, ordered by the end of their pause.
#[derive(Default)]
pub(super) struct Pace {
    paused: BTreeSet<(Duration, usize, ObjectKey)>,
    /// The earliest time for the next burst of any key.
    next_burst: Duration,
    rounds: Rounds,
}

/// Counts how often each key writes.
#[derive(Default)]
struct Rounds {
    /// For each key, a deadline that every round moves forward by [`ROUND_INTERVAL`]. A key is throttled while its
    /// deadline is more than [`ROUNDS_MAX`] intervals ahead. A deadline in the past has expired.
    done_at: BTreeMap<(usize, ObjectKey), Duration>,
    /// When `done_at` has this many entries, the expired entries are removed.
    prune_at: usize,
}

impl Rounds {
    /// Counts one more round of a key. Returns the earliest time for the key's next round.
    fn count_round(&mut self, work: &Work, now: Duration) -> Duration {
        if self.done_at.len() >= self.prune_at {
            self.done_at.retain(|_, done_at| *done_at > now);
            self.prune_at = PRUNE_THRESHOLD_MIN.max(2 * self.done_at.len());
        }
        let id = (work.controller, work.key.clone());
        let done_at = self.done_at.entry(id).or_default();
        *done_at = ROUND_INTERVAL + (*done_at).max(now);
        done_at.saturating_sub(ROUND_INTERVAL * ROUNDS_MAX)
    }
}

impl Pace {
    /// Pauses a key if its work was expensive. Otherwise returns the work to the caller.
    pub(super) fn pause_if_expensive(&mut self, work: Work, now: Duration) -> Option<Work> {
        let mut until = now + (work.reconcile_time * RECONCILE_PAUSE_FACTOR).min(PAUSE_MAX);
        if work.writes >= BURST_WRITES {
            let pause = now.saturating_sub(work.began) * BURST_PAUSE_FACTOR;
            self.next_burst = self.next_burst.max(now) + pause.min(PAUSE_MAX);
            until = until.max(self.next_burst);
        }
        if work.writes > 0 {
            until = until.max(self.rounds.count_round(&work, now));
        }
        if until < now + PAUSE_MIN {
            return Some(work);
        }
        self.paused.insert((until, work.controller, work.key));
        None
    }

    /// Removes and returns a key whose pause has ended.
    pub(super) fn pop_due(&mut self, now: Duration) -> Option<(usize, ObjectKey)> {
        self.paused.first().filter(|(until, ..)| *until <= now)?;
        let (_, controller, key) = self.paused.pop_first()?;
        Some((controller, key))
    }

    /// The time at which the next pause ends.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.paused.first().map(|(until, ..)| *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn work(name: &str, began: Duration, reconcile_time: Duration, writes: usize) -> Work {
        Work {
            controller: 0,
            key: ObjectKey::new("default", name),
            began,
            reconcile_time,
            writes,
        }
    }

    #[test]
    fn cheap_work_needs_no_pause() {
        let mut pace = Pace::default();
        let (short_time, few_writes) = (Duration::from_micros(100), 3);
        assert!(
            pace.pause_if_expensive(work("a", ms(0), short_time, few_writes), ms(500))
                .is_some()
        );
        assert_eq!(pace.next_due(), None);
    }

    #[test]
    fn a_slow_key_is_paused_for_ten_times_its_reconcile_time() {
        let mut pace = Pace::default();
        assert!(
            pace.pause_if_expensive(work("a", ms(0), ms(8), 0), ms(8))
                .is_none()
        );
        assert_eq!(pace.next_due(), Some(ms(88)));
        assert!(pace.pop_due(ms(87)).is_none());
        assert_eq!(pace.pop_due(ms(88)).unwrap().1.name, "a");
    }

    #[test]
    fn only_the_key_that_keeps_writing_is_throttled() {
        let mut pace = Pace::default();
        let (mut now, mut rounds) = (ms(1_000), 0);
        while now < ms(61_000) {
            rounds += 1;
            now += ms(1);
            if pace
                .pause_if_expensive(work("a", now, ms(0), 2), now)
                .is_none()
            {
                now = pace.next_due().unwrap();
                assert_eq!(pace.pop_due(now).unwrap().1.name, "a");
            }
        }
        assert!((790..=810).contains(&rounds), "{rounds} rounds in a minute");
        assert!(
            pace.pause_if_expensive(work("b", now, ms(0), 2), now)
                .is_some()
        );
        let later = now + ROUND_INTERVAL * ROUNDS_MAX;
        assert!(
            pace.pause_if_expensive(work("a", later, ms(0), 2), later)
                .is_some()
        );
    }

    #[test]
    fn rounds_of_keys_that_write_seldom_are_forgotten() {
        let mut pace = Pace::default();
        for n in 0..100_000 {
            pace.pause_if_expensive(work(&format!("k{n}"), ms(n), ms(0), 1), ms(n));
        }
        assert!(pace.rounds.done_at.len() <= PRUNE_THRESHOLD_MIN);
    }

    #[test]
    fn the_pauses_after_bursts_of_several_keys_add_up() {
        let mut pace = Pace::default();
        for name in ["a", "b", "c"] {
            assert!(
                pace.pause_if_expensive(work(name, ms(0), ms(0), 500), ms(20))
                    .is_none()
            );
        }
        let due: Vec<_> = pace.paused.iter().map(|(until, ..)| *until).collect();
        assert_eq!(due, [ms(260), ms(500), ms(740)]);
    }
}
