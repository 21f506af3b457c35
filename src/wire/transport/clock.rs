//! [`Clock`]: monotonic time for timeouts, and wall-clock time for timestamps.
//!
//! For timers use `tokio::time`, which works in production and in the simulator.

use std::rc::Rc;
use std::time::Duration;

use crate::task::Portable;

/// Reads the time. In tests, a clock may drift or stand still.
pub trait Clock {
    /// Monotonic time since an arbitrary origin.
    fn now(&self) -> Duration;
    /// The wall-clock time.
    fn wall_time(&self) -> jiff::Timestamp;
    /// Monotonic time since the machine's boot, including time in suspend. Unlike [`Self::now`], this time has the same
    /// origin in all processes on the machine.
    fn since_boot(&self) -> Duration;

    /// This clock for another thread; `None` if it works on one thread only.
    fn portable(&self) -> Option<Portable<dyn Clock>> {
        None
    }
}

/// The machine's clocks.
#[derive(Clone, Debug)]
pub struct SystemClock {
    origin: tokio::time::Instant,
    /// The time since boot when `origin` was taken.
    uptime_at_origin: Duration,
}

impl SystemClock {
    /// A clock whose [`Clock::now`] begins at zero.
    pub fn new() -> Self {
        Self {
            origin: tokio::time::Instant::now(),
            uptime_at_origin: read_uptime(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this is the only place that reads the real wall clock"
    )]
    fn wall_time(&self) -> jiff::Timestamp {
        jiff::Timestamp::now()
    }

    /// Normally this is the kernel's uptime. Tests may move tokio's clock forward, so the uptime is also calculated
    /// from that clock, and the larger value is returned.
    fn since_boot(&self) -> Duration {
        read_uptime().max(self.uptime_at_origin + self.now())
    }

    fn portable(&self) -> Option<Portable<dyn Clock>> {
        let clock = self.clone();
        Some(Box::new(move || Rc::new(clock)))
    }
}

/// Reads the clock that includes time in suspend (clock_gettime(2)). On macOS, the monotonic one does.
fn read_uptime() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    let now = rustix::time::clock_gettime(clock);
    // Neither conversion can fail: the time is never negative, and the nanoseconds are below 10^9.
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or_default())
}
