//! [`QuickJobs`]: remembers how quick each kind of computation has recently been.
//!
//! Callers often know only that a computation may be slow. For example, each write of a custom resource counts as
//! expensive. Most of them are quick, and should not wait for the slow ones. This is only a guess: a client can send a
//! quick request and then a slow one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A computation is quick if it takes less time than this. Decoding the largest Namespace takes about 30 ms.
const QUICK_TIME_MAX: Duration = Duration::from_millis(40);
/// The times that separate the [`Speed`]s. Each is a quarter of the one before. Slower jobs need no classes: a turn
/// of even one of them makes the others wait long.
const SPEED_LIMITS: [Duration; 5] = [
    Duration::from_millis(160),
    QUICK_TIME_MAX,
    Duration::from_millis(10),
    Duration::from_micros(2_500),
    Duration::from_micros(625),
];
/// The number of different [`Speed`]s.
const SPEEDS: u64 = SPEED_LIMITS.len() as u64 + 1;
/// The bits of a slot that hold the speed.
const SPEED_BITS: u64 = SPEEDS.next_power_of_two() - 1;
/// How many keys are remembered. A key replaces an older one that has the same slot, so there are many more slots than
/// a cluster has kinds.
const SLOTS: usize = 4_096;

/// How quick a computation is: the number of [`SPEED_LIMITS`] that it stays below. 0 means slow or unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Speed(u64);

impl Speed {
    pub(super) fn of(time: Duration) -> Self {
        Self(SPEED_LIMITS.iter().filter(|limit| time < **limit).count() as u64)
    }

    pub(super) fn is_quick(self) -> bool {
        self > Self::of(QUICK_TIME_MAX)
    }
}

/// The speeds of computations, by key. A key is a hash of the owner, the call site, the operation and the namespace's
/// queue. A slot holds a key whose lowest bits are replaced by its speed.
#[derive(Debug)]
pub(super) struct QuickJobs(Box<[AtomicU64]>);

impl Default for QuickJobs {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl QuickJobs {
    /// The speed that the next computation with this key will probably have.
    pub(super) fn speed(&self, key: u64) -> Speed {
        self.known_speed(key).unwrap_or_default()
    }

    /// Runs a computation, and records its speed by this clock.
    pub(super) fn measure<T>(
        &self,
        key: u64,
        clock: impl Fn() -> Duration,
        job: impl FnOnce() -> T,
    ) -> T {
        let before = clock();
        let result = job();
        let measured = Speed::of(clock().saturating_sub(before));
        let speed = match self.known_speed(key) {
            // It rises slowly, so that a client gains little by alternating quick and slow requests.
            Some(Speed(known)) => Some(measured.min(Speed(known + 1))),
            None => (measured > Speed::default()).then_some(measured),
        };
        if let Some(Speed(speed)) = speed {
            let entry = (key & !SPEED_BITS) | speed;
            self.slot(key).store(entry, Ordering::Relaxed);
        }
        result
    }

    fn known_speed(&self, key: u64) -> Option<Speed> {
        let entry = self.slot(key).load(Ordering::Relaxed);
        (entry & !SPEED_BITS == key & !SPEED_BITS).then_some(Speed(entry & SPEED_BITS))
    }

    fn slot(&self, key: u64) -> &AtomicU64 {
        &self.0[key as usize % SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_speed_falls_at_once_and_rises_step_by_step() {
        let (jobs, now) = (QuickJobs::default(), std::cell::Cell::new(Duration::ZERO));
        let key = 1 << 40;
        let speed_after = |job_key, micros| {
            let time = Duration::from_micros(micros);
            jobs.measure(job_key, || now.get(), || now.update(|now| now + time));
            jobs.speed(key).0
        };
        let speeds = [
            160_000, 100, 2_000, 160_000, 100, 100, 100, 100, 100, 100, 30_000,
        ];
        let speeds = speeds.map(|micros| speed_after(key, micros));
        assert_eq!(speeds, [0, 5, 4, 0, 1, 2, 3, 4, 5, 5, 2]);
        let same_slot = key + SLOTS as u64;
        assert_eq!(
            speed_after(same_slot, 160_000),
            2,
            "a slow key is not added"
        );
        assert_eq!(speed_after(same_slot, 100), 0, "a faster key is added");
    }
}
