//! [`Throttle`] lowers the number of concurrent operations while the node's thread is late.
//!
//! The start of a container keeps a thread or a process busy. On a small machine, eight of them leave Raft's thread a
//! small share of a processor, and more starts at once are no faster there.

use std::time::Duration;

use actix::{AsyncContext, Context};

use super::{NodeAgent, OPERATIONS_MAX};

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_millis(100);
/// If a timer fires later than this, the thread is late. It is half of Raft's heartbeat interval.
const LAG_MAX: Duration = Duration::from_millis(25);
/// The limit rises by one after this many measurements in a row were in time.
const MEASUREMENTS_PER_RISE: u32 = 3;

/// Invariant: `limit` is between 1 and [`OPERATIONS_MAX`].
pub(super) struct Throttle {
    limit: usize,
    measurements_in_time: u32,
    is_measuring: bool,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self {
            limit: OPERATIONS_MAX,
            measurements_in_time: 0,
            is_measuring: false,
        }
    }

    /// How many operations may run at once.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    fn on_measured(&mut self, lag: Duration) {
        self.measurements_in_time += 1;
        if lag > LAG_MAX {
            (self.limit, self.measurements_in_time) = (self.limit.div_ceil(2), 0);
        } else if self.measurements_in_time == MEASUREMENTS_PER_RISE {
            (self.limit, self.measurements_in_time) = (OPERATIONS_MAX.min(self.limit + 1), 0);
        }
    }
}

impl NodeAgent {
    /// Measures the thread's lag while operations wait, and until the limit has risen again. An idle node has no timer.
    pub(super) fn measure_lag(&mut self, ctx: &mut Context<Self>) {
        let is_needed = !self.queue.is_empty() || self.throttle.limit < OPERATIONS_MAX;
        if !is_needed || std::mem::replace(&mut self.throttle.is_measuring, true) {
            return;
        }
        let due_at = self.clock.now() + INTERVAL;
        ctx.run_later(INTERVAL, move |agent, ctx| {
            agent.throttle.is_measuring = false;
            let lag = agent.clock.now().saturating_sub(due_at);
            agent.throttle.on_measured(lag);
            agent.start_queued(ctx);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_falls_quickly_to_one_and_rises_slowly_to_the_maximum() {
        let mut throttle = Throttle::new();
        let mut measure = |lag| {
            throttle.on_measured(lag);
            throttle.limit()
        };
        assert_eq!([2 * LAG_MAX; 4].map(&mut measure), [4, 2, 1, 1]);
        assert_eq!([LAG_MAX; 6].map(&mut measure), [1, 1, 2, 2, 2, 3]);
        assert_eq!([LAG_MAX; 30].map(&mut measure)[29], OPERATIONS_MAX);
    }
}
