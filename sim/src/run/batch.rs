//! Plays many runs in parallel, each in a thread of its own. Each thread has its own turmoil simulation, tokio runtime
//! and logger, so runs do not influence each other.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use crate::run::play::{RunResult, play_job};
use crate::run::scenarios::Scenario;
use crate::world::faults::Schedule;

/// One run of a batch.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The seed.
    pub seed: u64,
    /// If set, this fault schedule is used instead of the random one that is generated from the seed.
    pub schedule: Option<&'a Schedule>,
    /// Whether to run an extra client that keeps writing during each outage, to measure exactly when the outage ends.
    pub measures_outages: bool,
}

/// Plays all jobs without traces, at most `parallelism` at once. Calls `report` with each finished run, in any order.
/// Stops when `report` returns false.
pub fn play_all(
    jobs: &[Job<'_>],
    parallelism: usize,
    mut report: impl FnMut(&Job<'_>, RunResult) -> bool,
) {
    let next_job = AtomicUsize::new(0);
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..parallelism.clamp(1, jobs.len().max(1)) {
            let (sender, next_job) = (sender.clone(), &next_job);
            scope.spawn(move || {
                while let Some(job) = jobs.get(next_job.fetch_add(1, Ordering::Relaxed)) {
                    let run_result = play_job(job);
                    if sender.send((job, run_result)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for (job, run_result) in receiver {
            if !report(job, run_result) {
                // No thread starts another job after this.
                next_job.store(jobs.len(), Ordering::Relaxed);
                return;
            }
        }
    });
}
