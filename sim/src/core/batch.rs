//! Runs many seeds on several threads, and collects the first failure and the coverage (how often each fault and each
//! branch of the protocol happened).

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::coverage::Coverage;
use super::run::{Failure, Outcome, play};

/// In batches of at least this many runs, every fault and every counted branch of the code (`coverage.rs`) must have
/// happened.
pub const FULL_COVERAGE_RUNS_MIN: u64 = 5_000;

/// The result of many runs.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// Number of runs.
    pub runs: u64,
    /// The failed run with the lowest seed.
    pub failure: Option<Failure>,
    /// The coverage of all runs.
    pub coverage: Coverage,
    /// Simulated time of all runs.
    pub simulated: Duration,
    /// The longest time from the end of the faults until the cluster worked again.
    pub longest_recovery: Duration,
    /// Number of steps that the consensus cores made.
    pub steps: u64,
}

impl Batch {
    fn add(&mut self, outcome: Outcome) {
        self.runs += 1;
        self.coverage.merge(&outcome.coverage);
        self.simulated += outcome.simulated;
        self.longest_recovery = self.longest_recovery.max(outcome.recovered_in);
        self.steps += outcome.steps;
        let has_lowest_seed = |failure: &Failure| {
            let recorded = self.failure.as_ref();
            recorded.is_none_or(|recorded| failure.seed < recorded.seed)
        };
        if let Some(failure) = outcome.failure.filter(has_lowest_seed) {
            self.failure = Some(failure);
        }
    }

    /// The faults and branches that never happened. Empty if a run failed, or if there were too few runs to judge.
    pub fn missing_coverage(&self) -> Vec<&'static str> {
        if self.runs < FULL_COVERAGE_RUNS_MIN || self.failure.is_some() {
            return Vec::new();
        }
        self.coverage.never_reached()
    }
}

/// Runs the seeds until one fails. After each run, one of the threads calls `on_progress` with the number of finished
/// runs.
pub fn run(seeds: Range<u64>, threads: usize, on_progress: &(dyn Fn(u64) + Sync)) -> Batch {
    let next_seed = AtomicU64::new(seeds.start);
    let has_failed = AtomicBool::new(false);
    let total = Mutex::new(Batch::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while !has_failed.load(Ordering::Relaxed) {
                    let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = play(seed, None);
                    has_failed.fetch_or(outcome.failure.is_some(), Ordering::Relaxed);
                    let mut total = total.lock().expect("no holder of the lock panics");
                    total.add(outcome);
                    on_progress(total.runs);
                }
            });
        }
    });
    total.into_inner().expect("no holder of the lock panics")
}
