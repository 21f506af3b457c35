//! [`SlowStepDetector`] decides whether the work of the controllers or the scheduler is too slow for Raft's thread.
//!
//! A *step* is one piece of that work, such as one reconciliation or one run of the scheduler. Steps are slow in a
//! large cluster. In a small cluster, steps can be slow if the objects are large or affect each other.

use std::time::Duration;

use kagero_env::worker_threads::LONG_BYTES_MIN;

/// If one step takes longer than this, the following steps run on another thread for [`OFFLOAD_PERIOD`].
const SLOW_STEP_THRESHOLD: Duration = Duration::from_millis(10);
const OFFLOAD_PERIOD: Duration = Duration::from_secs(60);

/// Remembers whether a recent step was slow.
#[derive(Debug, Default)]
pub(super) struct SlowStepDetector {
    /// Until this time all work counts as slow, because a recent step was slow.
    slow_until: Duration,
}

impl SlowStepDetector {
    /// Records how long a step took.
    pub(super) fn record_step(&mut self, step_duration: Duration, now: Duration) {
        if step_duration >= SLOW_STEP_THRESHOLD {
            self.slow_until = now + OFFLOAD_PERIOD;
        }
    }

    /// Returns the work size to pass to [`WorkerThreads::run`](kagero_env::worker_threads::WorkerThreads::run).
    /// Normally the size is `bytes`, the caller's estimate. After a slow step, the size is raised to
    /// [`LONG_BYTES_MIN`], the smallest size for which `run` uses another thread.
    pub(super) fn work_size(&self, bytes: usize, now: Duration) -> usize {
        if now < self.slow_until {
            bytes.max(LONG_BYTES_MIN)
        } else {
            bytes
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_slow_step_the_next_steps_run_on_another_thread() {
        let mut detector = SlowStepDetector::default();
        let now = Duration::from_secs(1);
        detector.record_step(SLOW_STEP_THRESHOLD / 2, now);
        assert_eq!(detector.work_size(1, now), 1);
        detector.record_step(SLOW_STEP_THRESHOLD, now);
        assert_eq!(detector.work_size(1, now), LONG_BYTES_MIN);
        assert_eq!(detector.work_size(1, now + OFFLOAD_PERIOD), 1);
    }
}
