//! [`Pace`] lets a task with much to compute share the node's thread. It does not move work to other threads.
//!
//! To yield is not enough: a request needs about thirty passes over the ready tasks, and would wait for the task in each
//! pass. In the simulator computing takes no time, so the task never pauses.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long a task may usually compute without a pause: a fifth of Raft's heartbeat interval.
const WORK_TIME_MAX: Duration = Duration::from_millis(10);
/// The longest pause. Work may seem to have taken much longer, for example if the process was stopped.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Measures how long a task has computed since its last pause. All time counts as computing, so the task should call
/// [`Self::restart`] after it has awaited something else.
pub struct Pace {
    work_time_max: Duration,
    working_since: Instant,
}

impl Pace {
    /// Starts to measure. A pause is due after 10 ms of work.
    pub fn start() -> Self {
        Self::pausing_after(WORK_TIME_MAX)
    }

    /// Starts to measure. A pause is due after `work_time_max` of work.
    pub fn pausing_after(work_time_max: Duration) -> Self {
        Self {
            work_time_max,
            working_since: Instant::now(),
        }
    }

    /// Call this after each piece of work. If a pause is due, it pauses for as long as the work took.
    pub async fn pause_if_due(&mut self) {
        let worked = self.working_since.elapsed();
        if worked >= self.work_time_max {
            sleep(worked.min(PAUSE_MAX)).await;
            self.restart();
        }
    }

    /// Forgets the time since the last pause.
    pub fn restart(&mut self) {
        self.working_since = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_pauses_for_as_long_as_it_has_worked() {
        let mut pace = Pace::start();
        for (work_ms, pause_ms) in [(6, 0), (6, 12), (6, 0), (5_000, 1_000)] {
            tokio::time::advance(Duration::from_millis(work_ms)).await;
            let before = Instant::now();
            pace.pause_if_due().await;
            // Timers are rounded up to a millisecond.
            assert!((pause_ms..=pause_ms + 1).contains(&before.elapsed().as_millis()));
        }
    }
}
