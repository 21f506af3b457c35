//! [`QuickJobs`]: remembers which computations were quick the last time.
//!
//! Callers often know only that a computation may be slow. For example, each write in a very large Namespace counts as
//! expensive, and so does each write of a custom resource. Most of them are quick, and should not wait for the slow ones.
//! This is only a guess: a client can send a quick request and then a slow one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A computation is quick if it takes less time than this.
const QUICK_TIME_MAX: Duration = Duration::from_millis(10);
/// How many keys are remembered. A key replaces an older one that has the same slot.
const SLOTS: usize = 1_024;

/// The keys of quick computations. A key is a hash of the owner, the call site, the operation and the namespace's queue.
#[derive(Debug)]
pub(super) struct QuickJobs([AtomicU64; SLOTS]);

impl Default for QuickJobs {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; SLOTS])
    }
}

impl QuickJobs {
    /// Whether the last computation with this key was quick. `false` if none is known.
    pub(super) fn contains(&self, key: u64) -> bool {
        self.slot(key).load(Ordering::Relaxed) == key
    }

    /// Runs a computation, and records whether it was quick by this clock.
    pub(super) fn measure<T>(
        &self,
        key: u64,
        clock: impl Fn() -> Duration,
        job: impl FnOnce() -> T,
    ) -> T {
        let before = clock();
        let result = job();
        if clock().saturating_sub(before) < QUICK_TIME_MAX {
            self.slot(key).store(key, Ordering::Relaxed);
        } else if self.contains(key) {
            self.slot(key).store(0, Ordering::Relaxed);
        }
        result
    }

    fn slot(&self, key: u64) -> &AtomicU64 {
        &self.0[key as usize % SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_quick_only_after_a_quick_computation() {
        let (jobs, now) = (QuickJobs::default(), std::cell::Cell::new(Duration::ZERO));
        let run = |key, time| jobs.measure(key, || now.get(), || now.update(|now| now + time));
        assert!(!jobs.contains(1));
        run(1, QUICK_TIME_MAX / 2);
        run(1 + SLOTS as u64, QUICK_TIME_MAX);
        assert!(jobs.contains(1), "another key's slow job should not count");
        run(1, QUICK_TIME_MAX);
        assert!(!jobs.contains(1));
    }
}
