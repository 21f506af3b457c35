//! Plays many runs in parallel, each in a thread of its own. Each thread has its own turmoil simulation, tokio runtime
//! and logger, so runs do not influence each other.

use std::sync::{Mutex, mpsc};

use crate::run::play::{RunResult, play_job};
use crate::run::scenarios::Scenario;
use crate::world::actions::Actions;

/// One run of a batch.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The seed.
    pub seed: u64,
    /// If set, these are played instead of those that are drawn from the seed.
    pub actions: Option<&'a Actions>,
    /// Whether to run an extra client that keeps writing during each outage, to measure exactly when the outage ends.
    pub measures_outages: bool,
}

/// Plays all jobs without traces, at most `parallelism` at once. Calls `report` with each finished run, in any order.
/// Stops when `report` returns false.
pub fn play_all<'a>(
    jobs: impl Iterator<Item = Job<'a>> + Send,
    parallelism: usize,
    mut report: impl FnMut(&Job<'a>, RunResult) -> bool,
) {
    let jobs = Mutex::new(jobs);
    let next_job = || jobs.lock().ok()?.next();
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..parallelism.max(1) {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some(job) = next_job() {
                    if sender.send((job, play_job(&job))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        // Once the receiver is dropped, each thread ends after its present job.
        for (job, run_result) in receiver {
            if !report(&job, run_result) {
                return;
            }
        }
    });
}
