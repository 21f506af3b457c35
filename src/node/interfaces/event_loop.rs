//! Measures the lag of an event loop: how long a ready task waits before it runs. A node measures that of Raft's lane.
//!
//! A task repeatedly sleeps for [`INTERVAL`], and records how late it wakes. To find the cause of a delay, use a
//! profiler (`perf record -g -p PID`).

use std::time::Duration;

use prometheus::{Histogram, HistogramOpts, Registry};
use tokio::time::sleep_until;

use super::timers;

/// The time between two measurements. Measuring more often would wake an idle node too much.
///
/// A computation that is long enough to cause a Raft election is always detected, although the measured lag may be up
/// to one interval shorter than the computation. A shorter computation is detected only if it is running when a
/// measurement is due.
const INTERVAL: Duration = timers::GRID;
/// The upper bounds of the histogram's buckets, in seconds. A lag of a few tenths of a second causes a Raft election.
const BUCKETS: [f64; 11] = [0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0];

/// Starts to measure the lag of the calling thread. Fails if the registry already has the lag metric.
pub(super) fn measure(registry: &Registry) -> Result<(), prometheus::Error> {
    let options = HistogramOpts::new(
        "kagero_event_loop_lag_seconds",
        "How long a task on Raft's thread waited for its turn, measured every 500 ms; above 0.1 s elections may begin",
    );
    let lag = Histogram::with_opts(options.buckets(BUCKETS.to_vec()))?;
    registry.register(Box::new(lag.clone()))?;
    crate::task::spawn(async move {
        loop {
            let due_at = timers::deadline(INTERVAL);
            sleep_until(due_at).await;
            lag.observe(due_at.elapsed().as_secs_f64());
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[expect(
        clippy::disallowed_methods,
        reason = "the test blocks the thread on purpose"
    )]
    #[actix::test]
    async fn blocking_the_thread_is_recorded_as_lag() {
        let registry = Registry::new();
        measure(&registry).unwrap();
        assert!(
            measure(&registry).is_err(),
            "a second registration should fail"
        );
        tokio::task::yield_now().await;
        thread::sleep(2 * INTERVAL);
        tokio::time::sleep(Duration::from_millis(1)).await;
        let metric_family = registry.gather().remove(0);
        let lag = metric_family.get_metric()[0].get_histogram();
        assert!(lag.get_sample_sum() >= INTERVAL.as_secs_f64(), "{lag:?}");
    }
}
