//! [`Effort`] decides whether the work of the controllers or the scheduler is too slow to run on Raft's thread.
//!
//! That is the case in a large cluster. A few objects can cause slow work too, if they are large or affect each other.

use std::time::Duration;

use crate::env::workers::LONG_BYTES_MIN;

/// If one step takes longer than this, the following steps run on another thread for the duration [`OFFLOAD_PERIOD`].
const SLOW_STEP_THRESHOLD: Duration = Duration::from_millis(10);
const OFFLOAD_PERIOD: Duration = Duration::from_secs(60);

/// Remembers whether a recent step was slow.
#[derive(Debug, Default)]
pub(super) struct Effort {
    /// Until this time all work counts as slow, because a recent step was slow.
    slow_until: Duration,
}

impl Effort {
    /// Notes how long a step took.
    pub(super) fn note(&mut self, took: Duration, now: Duration) {
        if took >= SLOW_STEP_THRESHOLD {
            self.slow_until = now + OFFLOAD_PERIOD;
        }
    }

    /// The size of the next step's input, in bytes, for [`Workers::run`](crate::env::workers::Workers::run). `bytes` is
    /// the caller's estimate.
    pub(super) fn bytes(&self, bytes: usize, now: Duration) -> usize {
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
    fn after_a_long_step_the_next_ones_run_beside_rafts_thread() {
        let mut effort = Effort::default();
        let now = Duration::from_secs(1);
        effort.note(SLOW_STEP_THRESHOLD / 2, now);
        assert_eq!(effort.bytes(1, now), 1);
        effort.note(SLOW_STEP_THRESHOLD, now);
        assert_eq!(effort.bytes(1, now), LONG_BYTES_MIN);
        assert_eq!(effort.bytes(1, now + OFFLOAD_PERIOD), 1);
    }
}
