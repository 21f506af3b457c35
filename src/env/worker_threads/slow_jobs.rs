//! [`SlowJobs`]: notices computations that were expected to be short, but keep the node's thread for longer.
//!
//! Callers estimate a computation by the size of its input, and a client can find small inputs that are slow: a pod of
//! 2 KB with 600 empty containers takes 20 ms. Thousands of them would delay all other clients for seconds. So the
//! estimates are checked. If an operation keeps exceeding them, it runs on other threads for all inputs of at least half
//! that size. Smaller inputs stay on the node's thread, so they do not wait for the other threads.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::TIME_PER_BYTE;

/// How long any computation may take in addition to the time for its bytes.
const TIME_PER_JOB: Duration = Duration::from_micros(200);
/// When all computations together have taken this much longer than estimated, the last one's operation counts as slow.
/// This is processor time, because the time on the clock would also count the other processes of a busy machine.
pub(super) const EXCESS_MAX: Duration = Duration::from_millis(50);
/// The excess time is forgiven at this fraction of the time that passes: 50 ms in a second.
const FORGIVEN_DIVISOR: u32 = 20;
/// For how long a slow operation runs on other threads. After that it is measured again.
const OFFLOAD_PERIOD: Duration = Duration::from_secs(10);
/// How long a reading of the processor time is used. A reading needs a system call, and most computations take only
/// microseconds. The errors cancel out over many computations.
const READING_TTL: Duration = Duration::from_millis(1);

/// Measures computations, and remembers the operations that have recently been slow. An operation is a hash, for
/// example of the verb and the resource of a write.
#[derive(Debug, Default)]
pub(super) struct SlowJobs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// How much longer than estimated all computations had taken at `updated_at`. With one sum for each operation, a
    /// client could use many operations to get many allowances.
    excess: Duration,
    updated_at: Option<Instant>,
    /// For each slow operation: the smallest size of input that runs on other threads, and the time until which it does.
    offloads: BTreeMap<u64, (usize, Instant)>,
}

impl SlowJobs {
    /// Whether this operation has recently been slow for an input of at most twice this size.
    pub(super) fn may_be_slow(&self, operation: u64, bytes: usize) -> bool {
        let offload = self.state().offloads.get(&operation).copied();
        offload.is_some_and(|(bytes_min, until)| bytes >= bytes_min && Instant::now() < until)
    }

    /// Runs a computation on this thread, and compares its time with the estimate.
    pub(super) fn measure<T>(&self, operation: u64, bytes: usize, job: impl FnOnce() -> T) -> T {
        let before = recent_processor_time();
        let result = job();
        self.record(
            operation,
            bytes,
            recent_processor_time().saturating_sub(before),
        );
        result
    }

    fn record(&self, operation: u64, bytes: usize, took: Duration) {
        // The limit keeps large but fast inputs from paying for many slow ones.
        let estimate = TIME_PER_JOB + (TIME_PER_BYTE * bytes as u32).min(took);
        let (mut state, now) = (self.state(), Instant::now());
        let passed = now - state.updated_at.replace(now).unwrap_or(now);
        let earlier = state.excess.saturating_sub(passed / FORGIVEN_DIVISOR);
        state.excess = (earlier + took).saturating_sub(estimate);
        if state.excess >= EXCESS_MAX {
            tracing::debug!(
                bytes,
                ?took,
                "small computations are slow; they move to other threads"
            );
            state.excess = Duration::ZERO;
            state.offloads.retain(|_, (_, until)| now < *until);
            state
                .offloads
                .insert(operation, (bytes / 2, now + OFFLOAD_PERIOD));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The processor time that this thread had used at most [`READING_TTL`] ago.
fn recent_processor_time() -> Duration {
    thread_local! {
        /// The time of the last reading, and its result.
        static LAST_READING: Cell<Option<(Duration, Duration)>> = const { Cell::new(None) };
    }
    let now = monotonic_time();
    let reading = LAST_READING
        .get()
        .filter(|(read_at, _)| now < *read_at + READING_TTL)
        .unwrap_or_else(|| (now, thread_processor_time()));
    LAST_READING.set(Some(reading));
    reading.1
}

/// The processor time that this thread has used.
pub(super) fn thread_processor_time() -> Duration {
    read_clock(ClockId::ThreadCPUTime)
}

/// The time since some fixed moment. Any thread can read it.
pub(super) fn monotonic_time() -> Duration {
    read_clock(ClockId::Monotonic)
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).expect("these clocks are never negative")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn inputs_of_half_the_size_count_as_slow_for_a_while() {
        let slow_jobs = SlowJobs::default();
        let may_be_slow = || [249, 250, 499, 500].map(|bytes| slow_jobs.may_be_slow(0, bytes));
        slow_jobs.record(0, 1_000, EXCESS_MAX * 2);
        assert_eq!(may_be_slow(), [false, false, false, true]);
        slow_jobs.record(0, 499, EXCESS_MAX * 2);
        assert_eq!(may_be_slow(), [true; 4]);
        tokio::time::advance(OFFLOAD_PERIOD).await;
        assert_eq!(may_be_slow(), [false; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_excess_counts_only_if_it_is_frequent() {
        for (bytes, interval, operations, is_slow) in [
            (100, MILLISECOND, 1, true),
            (100, MILLISECOND, 20, true),
            (100, MILLISECOND * 20, 1, false),
            (30_000, MILLISECOND, 1, false),
        ] {
            let slow_jobs = SlowJobs::default();
            for number in 0..1_000 {
                slow_jobs.record(number % operations, bytes, MILLISECOND);
                tokio::time::advance(interval).await;
            }
            let found = (0..operations).any(|operation| slow_jobs.may_be_slow(operation, bytes));
            assert_eq!(found, is_slow, "{bytes} bytes every {interval:?}");
        }
    }
}
