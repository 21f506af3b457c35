//! [`Backoff`]: the delays between the attempts of a retry. This crate is internal.
//!
//! The caller keeps the count, reads the clock and adds jitter, so pure crates can use it too.

use std::time::Duration;

/// Delays that double up to a limit. No count or delay overflows.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// The delays begin with `first`. None is longer than `max`, not even the first.
    pub const fn new(first: Duration, max: Duration) -> Self {
        assert!(!first.is_zero(), "a delay of zero never grows");
        Self { first, max }
    }

    /// The first delay.
    pub fn first(self) -> Duration {
        self.first.min(self.max)
    }

    /// The delay that follows `previous`. The first delay follows zero.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).clamp(self.first(), self.max)
    }

    /// The delay that follows `earlier_count` others.
    pub fn delay(self, earlier_count: u32) -> Duration {
        // The nanoseconds of any `Duration` fit into a `u128`, so further doublings change nothing.
        (0..earlier_count.min(u128::BITS)).fold(self.first(), |delay, _| self.after(delay))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_the_limit() {
        for (max, expected) in [(20, [3, 6, 12, 20, 20]), (2, [2; 5])] {
            let backoff = Backoff::new(3 * SECOND, max * SECOND);
            let mut delay = Duration::ZERO;
            for (count, seconds) in (0..).zip(expected) {
                delay = backoff.after(delay);
                assert_eq!(delay, seconds * SECOND);
                assert_eq!(backoff.delay(count), delay);
            }
        }
    }

    #[test]
    fn nothing_overflows() {
        let backoff = Backoff::new(Duration::from_nanos(1), Duration::MAX);
        assert_eq!(backoff.delay(u32::MAX), Duration::MAX);
        assert_eq!(backoff.after(Duration::MAX), Duration::MAX);
    }
}
