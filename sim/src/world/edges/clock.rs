//! [`SimClock`]: the clocks of a simulated machine. They show simulated time from a fixed date on, unless a fault
//! changes their rate, moves them or stops them.
//!
//! Faults do not affect tokio's timers, which follow simulated time on every machine. They affect what the program
//! reads from [`Clock`], which is all of consensus and every timestamp.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero::env::clock::Clock;

/// 2026-01-01T00:00:00Z, when every simulation begins.
pub const START_SECONDS: i64 = 1_767_225_600;
/// The rate of a correct clock.
pub const TRUE_PERCENT: u32 = 100;

/// The clocks of one machine. Clones share their state.
///
/// Invariant: the monotonic clock never goes back.
#[derive(Clone, Debug, Default)]
pub struct SimClock(Rc<RefCell<Setting>>);

#[derive(Debug)]
struct Setting {
    /// Simulated time of the last change of the rate, and what the clock showed then.
    since: Duration,
    then: Duration,
    percent: u32,
    /// Offset between the wall clock and the monotonic clock, beyond the start date.
    ahead: SignedDuration,
    frozen: Option<Duration>,
    last: Duration,
}

impl Default for Setting {
    fn default() -> Self {
        Self {
            since: Duration::ZERO,
            then: Duration::ZERO,
            percent: TRUE_PERCENT,
            ahead: SignedDuration::ZERO,
            frozen: None,
            last: Duration::ZERO,
        }
    }
}

impl Setting {
    fn at(&self, world: Duration) -> Duration {
        self.then + world.saturating_sub(self.since) * self.percent / TRUE_PERCENT
    }
}

impl SimClock {
    /// Sets the rate to this percentage of simulated time, and moves the wall clock by this many milliseconds.
    pub fn skew(&self, world: Duration, percent: u32, jump_ms: i64) {
        let mut setting = self.0.borrow_mut();
        setting.then = setting.at(world);
        setting.since = world;
        setting.percent = percent;
        setting.ahead += SignedDuration::from_millis(jump_ms);
    }

    /// Stops the clock, to imitate a process that is not scheduled.
    pub fn freeze(&self, world: Duration) {
        let mut setting = self.0.borrow_mut();
        setting.frozen = Some(setting.at(world));
    }

    /// Restarts the clock, which jumps forward by the time that passed while it was stopped.
    pub fn thaw(&self) {
        self.0.borrow_mut().frozen = None;
    }

    fn read(&self, world: Duration) -> Duration {
        let mut setting = self.0.borrow_mut();
        let now = setting.frozen.unwrap_or_else(|| setting.at(world));
        setting.last = setting.last.max(now);
        setting.last
    }

    fn wall_at(&self, world: Duration) -> Timestamp {
        let epoch = Timestamp::from_second(START_SECONDS).expect("a constant within jiff's range");
        let now = SignedDuration::try_from(self.read(world)).expect("simulated hours fit");
        epoch + now + self.0.borrow().ahead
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

    fn wall(&self) -> Timestamp {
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
        clock.skew(seconds(10), 150, 0);
        assert_eq!(clock.read(seconds(20)), seconds(25));
        clock.skew(seconds(20), 50, -3_000);
        assert_eq!(clock.read(seconds(30)), seconds(30));
        let wall = clock.wall_at(seconds(30)).as_second() - START_SECONDS;
        assert_eq!(wall, 27);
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
