//! Pauses a key after an expensive reconciliation, so that other keys and the scheduler get their share. A *key* is the
//! namespace and name of an object that a controller reconciles.
//!
//! The pause is proportional to the time that the work took, so controllers slow down more on a node with a high load.
//! No change is lost during a pause: if the object changes, its key is reconciled again after the pause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_resource::ObjectKey;

/// The pause of a key is its reconcile time multiplied by this factor, so one key uses at most a tenth of the lane's
/// time. A ReplicaSet with ten thousand pods needs this limit: each change of a pod costs a few milliseconds.
const RECONCILE_PAUSE_FACTOR: u32 = 10;
/// A reconciliation with at least this many writes is a *burst*.
const BURST_WRITES: usize = 200;
/// A burst's writes take some time to reach the cache. The pause after the burst is this many times as long. If
/// several keys have bursts, their pauses add up. The pauses leave time for the work that the writes cause (Events,
/// scheduling, messages to nodes), which takes several times longer than the writes themselves.
const BURST_PAUSE_FACTOR: u32 = 3;
/// A *write cycle* is a reconciliation with at least one write. A key is throttled after this many write cycles in
/// quick succession. Even large tasks, such as deleting a namespace with half a million objects or creating a quarter
/// of a million pods, stay below this limit.
const CYCLES_MAX: u32 = 500;
/// A throttled key may write once per interval. Without this limit, two controllers that undo each other's work, or a
/// controller and a client, would write at full speed forever.
const CYCLE_INTERVAL: Duration = Duration::from_millis(200);
/// The minimum number of tracked keys before expired entries are removed.
const PRUNE_THRESHOLD_MIN: usize = 4_096;
/// Pauses shorter than this are skipped, because they are not worth a timer.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// The longest pause after one reconciliation.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// One reconciliation of one key. Times are from the node's monotonic clock.
pub(super) struct KeyWork {
    /// The index of the controller.
    pub(super) controller: usize,
    pub(super) key: ObjectKey,
    pub(super) began: Duration,
    /// How long the reconciler took.
    pub(super) reconcile_time: Duration,
    /// The number of writes that the reconciler asked for.
    pub(super) write_count: usize,
}

/// The paused keys, ordered by the end of their pause.
#[derive(Default)]
pub(super) struct Pacer {
    /// Each entry is the end of the pause, the index of the controller, and the key.
    paused: BTreeSet<(Duration, usize, ObjectKey)>,
    /// The earliest time for the next burst of any key.
    next_burst: Duration,
    throttle: WriteThrottle,
}

/// Limits how often each key writes. If several controllers reconcile the same key, each has its own limit.
#[derive(Default)]
struct WriteThrottle {
    /// A leaky bucket for each controller index and key, stored as the time at which the bucket will be empty. Every
    /// write cycle adds one [`CYCLE_INTERVAL`] to that time. The key is throttled while that time is more than
    /// [`CYCLES_MAX`] intervals ahead. An entry whose time is in the past has expired.
    bucket_empty_at: BTreeMap<(usize, ObjectKey), Duration>,
    /// When `bucket_empty_at` has this many entries, the expired entries are removed.
    prune_threshold: usize,
}

impl WriteThrottle {
    /// Records one more write cycle of a key. Returns the earliest time for the key's next cycle.
    fn record_cycle(&mut self, work: &KeyWork, now: Duration) -> Duration {
        if self.bucket_empty_at.len() >= self.prune_threshold {
            self.bucket_empty_at.retain(|_, empty_at| *empty_at > now);
            self.prune_threshold = PRUNE_THRESHOLD_MIN.max(2 * self.bucket_empty_at.len());
        }
        let id = (work.controller, work.key.clone());
        let empty_at = self.bucket_empty_at.entry(id).or_default();
        *empty_at = CYCLE_INTERVAL + (*empty_at).max(now);
        empty_at.saturating_sub(CYCLE_INTERVAL * CYCLES_MAX)
    }
}

impl Pacer {
    /// If the work was expensive, pauses its key and returns `None`. Otherwise returns `work` unchanged.
    pub(super) fn pause_if_expensive(&mut self, work: KeyWork, now: Duration) -> Option<KeyWork> {
        let mut until = now + (work.reconcile_time * RECONCILE_PAUSE_FACTOR).min(PAUSE_MAX);
        if work.write_count >= BURST_WRITES {
            let pause = now.saturating_sub(work.began) * BURST_PAUSE_FACTOR;
            self.next_burst = self.next_burst.max(now) + pause.min(PAUSE_MAX);
            until = until.max(self.next_burst);
        }
        if work.write_count > 0 {
            until = until.max(self.throttle.record_cycle(&work, now));
        }
        if until < now + PAUSE_MIN {
            return Some(work);
        }
        self.paused.insert((until, work.controller, work.key));
        None
    }

    /// Removes a key whose pause has ended. Returns the index of its controller, and the key.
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

    fn work(name: &str, began: Duration, reconcile_time: Duration, write_count: usize) -> KeyWork {
        KeyWork {
            controller: 0,
            key: ObjectKey::new("default", name),
            began,
            reconcile_time,
            write_count,
        }
    }

    #[test]
    fn cheap_work_needs_no_pause() {
        let mut pacer = Pacer::default();
        let (short_time, few_writes) = (Duration::from_micros(100), 3);
        assert!(
            pacer
                .pause_if_expensive(work("a", ms(0), short_time, few_writes), ms(500))
                .is_some()
        );
        assert_eq!(pacer.next_due(), None);
    }

    #[test]
    fn a_slow_key_is_paused_for_ten_times_its_reconcile_time() {
        let mut pacer = Pacer::default();
        assert!(
            pacer
                .pause_if_expensive(work("a", ms(0), ms(8), 0), ms(8))
                .is_none()
        );
        assert_eq!(pacer.next_due(), Some(ms(88)));
        assert!(pacer.pop_due(ms(87)).is_none());
        let (_, key) = pacer.pop_due(ms(88)).unwrap();
        assert_eq!(key.name, "a");
    }

    #[test]
    fn only_the_key_that_keeps_writing_is_throttled() {
        let mut pacer = Pacer::default();
        let (mut now, mut cycles) = (ms(1_000), 0);
        while now < ms(61_000) {
            cycles += 1;
            now += ms(1);
            if pacer
                .pause_if_expensive(work("a", now, ms(0), 2), now)
                .is_none()
            {
                now = pacer.next_due().unwrap();
                let (_, key) = pacer.pop_due(now).unwrap();
                assert_eq!(key.name, "a");
            }
        }
        // The first 500 cycles are not throttled. After that, 300 intervals fit into one minute.
        assert!((790..=810).contains(&cycles), "{cycles} cycles in a minute");
        assert!(
            pacer
                .pause_if_expensive(work("b", now, ms(0), 2), now)
                .is_some()
        );
        let later = now + CYCLE_INTERVAL * CYCLES_MAX;
        assert!(
            pacer
                .pause_if_expensive(work("a", later, ms(0), 2), later)
                .is_some()
        );
    }

    #[test]
    fn the_throttle_forgets_keys_that_rarely_write() {
        let mut pacer = Pacer::default();
        for n in 0..100_000 {
            pacer.pause_if_expensive(work(&format!("k{n}"), ms(n), ms(0), 1), ms(n));
        }
        assert!(pacer.throttle.bucket_empty_at.len() <= PRUNE_THRESHOLD_MIN);
    }

    #[test]
    fn the_pauses_after_bursts_of_several_keys_add_up() {
        let mut pacer = Pacer::default();
        for name in ["a", "b", "c"] {
            assert!(
                pacer
                    .pause_if_expensive(work(name, ms(0), ms(0), 500), ms(20))
                    .is_none()
            );
        }
        let due: Vec<_> = pacer.paused.iter().map(|(until, ..)| *until).collect();
        // Each burst took 20 ms, so each adds a pause of 3 * 20 ms = 60 ms.
        assert_eq!(due, [ms(80), ms(140), ms(200)]);
    }
}
