//! [`SimClock`]: the monotonic clock and the wall clock of a simulated machine. They show simulated time, which begins
//! at a fixed date, unless a fault changes their rate, moves them or stops them.
//!
//! Faults do not affect tokio's timers, which follow simulated time on every machine. They affect only what the program
//! reads from [`Clock`]. Raft's timeouts and all timestamps use that clock.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero_interfaces::clock::Clock;

/// 2026-01-01T00:00:00Z, when every simulation begins.
pub const START_UNIX_SECONDS: i64 = 1_767_225_600;
/// The rate of a correct clock, in percent of simulated time.
pub const CORRECT_RATE_PERCENT: u32 = 100;

/// The clocks of one machine. Clones share their state.
///
/// Invariant: the monotonic clock never goes back.
#[derive(Clone, Debug, Default)]
pub struct SimClock(Rc<RefCell<ClockState>>);

#[derive(Debug)]
struct ClockState {
    /// Simulated time of the last change of the rate.
    rate_changed_at: Duration,
    /// What the monotonic clock showed at `rate_changed_at`.
    reading_at_change: Duration,
    rate_percent: u32,
    /// How far faults have moved the wall clock. Wall time is the start date plus monotonic time plus this offset.
    wall_offset: SignedDuration,
    /// What the monotonic clock shows while it is stopped; `None` while it runs.
    frozen_reading: Option<Duration>,
    /// The highest reading so far. The monotonic clock never shows less.
    last_reading: Duration,
}

impl Default for ClockState {
    fn default() -> Self {
        Self {
            rate_changed_at: Duration::ZERO,
            reading_at_change: Duration::ZERO,
            rate_percent: CORRECT_RATE_PERCENT,
            wall_offset: SignedDuration::ZERO,
            frozen_reading: None,
            last_reading: Duration::ZERO,
        }
    }
}

impl ClockState {
    fn reading_at(&self, sim_time: Duration) -> Duration {
        self.reading_at_change
            + sim_time.saturating_sub(self.rate_changed_at) * self.rate_percent
                / CORRECT_RATE_PERCENT
    }
}

impl SimClock {
    /// Sets the clock's rate to `rate_percent` of the correct rate, and moves the wall clock by `jump_ms`.
    pub fn skew(&self, sim_time: Duration, rate_percent: u32, jump_ms: i64) {
        let mut state = self.0.borrow_mut();
        state.reading_at_change = state.reading_at(sim_time);
        state.rate_changed_at = sim_time;
        state.rate_percent = rate_percent;
        state.wall_offset += SignedDuration::from_millis(jump_ms);
    }

    /// Stops the clock, to imitate a paused process.
    pub fn freeze(&self, sim_time: Duration) {
        let mut state = self.0.borrow_mut();
        state.frozen_reading = Some(state.reading_at(sim_time));
    }

    /// Restarts the clock, which jumps forward by the time that passed while it was stopped.
    pub fn thaw(&self) {
        self.0.borrow_mut().frozen_reading = None;
    }

    /// The monotonic time as the machine's other processes see it, which no pause stops.
    pub fn uptime_at(&self, sim_time: Duration) -> Duration {
        self.0.borrow().reading_at(sim_time)
    }

    fn read(&self, sim_time: Duration) -> Duration {
        let mut state = self.0.borrow_mut();
        let now = state
            .frozen_reading
            .unwrap_or_else(|| state.reading_at(sim_time));
        state.last_reading = state.last_reading.max(now);
        state.last_reading
    }

    pub(crate) fn wall_at(&self, sim_time: Duration) -> Timestamp {
        let start_date =
            Timestamp::from_second(START_UNIX_SECONDS).expect("the start date is valid");
        let now = SignedDuration::try_from(self.read(sim_time)).expect("a simulated time is small");
        start_date + now + self.0.borrow().wall_offset
    }
}

/// Simulated time since the start of the run.
fn elapsed() -> Duration {
    turmoil::sim_elapsed().expect("the clock is read inside the simulated world only")
}

impl Clock for SimClock {
    fn now(&self) -> Duration {
        self.read(elapsed())
    }

    fn wall_time(&self) -> Timestamp {
        self.wall_at(elapsed())
    }

    fn since_boot(&self) -> Duration {
        self.read(elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_skewed_clock_continues_from_its_last_reading() {
        let clock = SimClock::default();
        assert_eq!(clock.read(seconds(10)), seconds(10));
        let (rate_percent, jump_ms) = (150, 0);
        clock.skew(seconds(10), rate_percent, jump_ms);
        assert_eq!(clock.read(seconds(20)), seconds(25));
        let (rate_percent, jump_ms) = (50, -3_000);
        clock.skew(seconds(20), rate_percent, jump_ms);
        assert_eq!(clock.read(seconds(30)), seconds(30));
        let wall_time = clock.wall_at(seconds(30)).as_second() - START_UNIX_SECONDS;
        assert_eq!(wall_time, 27);
    }

    #[test]
    fn a_frozen_clock_stands_still_and_then_catches_up() {
        let clock = SimClock::default();
        clock.freeze(seconds(5));
        assert_eq!(clock.read(seconds(9)), seconds(5));
        clock.thaw();
        assert_eq!(clock.read(seconds(9)), seconds(9));
    }

    #[test]
    fn the_monotonic_clock_never_goes_back() {
        let clock = SimClock::default();
        assert_eq!(clock.read(seconds(9)), seconds(9));
        clock.freeze(seconds(5));
        assert_eq!(clock.read(seconds(10)), seconds(9));
    }
}
