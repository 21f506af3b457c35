//! Makes the periodic timers of a node fire together.
//!
//! On a virtual machine, waking a thread costs about 0.1 ms. Most periodic checks take less time than that. After
//! [`align`] was called, long timers fire only at multiples of [`GRID`], so that one wake-up serves many timers. The
//! simulator does not call [`align`], because all its nodes share one thread and have different clocks.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The time between two moments at which aligned timers fire.
pub const GRID: Duration = Duration::from_millis(500);

thread_local! {
    /// The moment from which multiples of `GRID` are counted; `None` until `align` is called.
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Aligns the timers that this thread sets from now on.
pub fn align() {
    align_to(Some(Instant::now()));
}

/// What this thread's timers are aligned to.
pub fn origin() -> Option<Instant> {
    ORIGIN.get()
}

/// Aligns this thread's timers with those of another.
pub fn align_to(origin: Option<Instant>) {
    ORIGIN.set(origin);
}

/// When a timer with this period fires next. The result is `period` from now, rounded down to a multiple of [`GRID`].
/// It is not rounded if `period` is at most half of [`GRID`], or if the rounded time would not be in the future.
pub fn deadline(period: Duration) -> Instant {
    let exact = Instant::now() + period;
    let Some(origin) = ORIGIN.get().filter(|_| period > GRID / 2) else {
        return exact;
    };
    // How far `exact` lies after the previous multiple of `GRID`.
    let excess = Duration::from_nanos(((exact - origin).as_nanos() % GRID.as_nanos()) as u64);
    if excess < period {
        exact - excess
    } else {
        exact
    }
}

/// The time from now until [`deadline`].
pub fn delay(period: Duration) -> Duration {
    deadline(period).saturating_duration_since(Instant::now())
}

/// Sleeps until [`deadline`].
pub fn sleep(period: Duration) -> Sleep {
    sleep_until(deadline(period))
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn long_timers_fire_together_and_never_late() {
        let millis = Duration::from_millis;
        assert_eq!(
            delay(millis(1_200)),
            millis(1_200),
            "delays should be exact before `align`"
        );
        align();
        advance(millis(100)).await;
        let first = deadline(millis(1_000));
        assert_eq!(delay(millis(1_000)), millis(900));
        advance(millis(300)).await;
        assert_eq!(deadline(millis(1_000)), first);
        assert_eq!(delay(millis(499)), millis(100));
        assert_eq!(delay(millis(250)), millis(250));
        advance(millis(110)).await;
        assert_eq!(
            delay(millis(400)),
            millis(400),
            "a delay should be exact if it ends before the next multiple of `GRID`"
        );
    }
}
