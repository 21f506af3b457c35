//! Plays many runs in parallel, each in a thread of its own. turmoil, tokio and the log are per thread, so runs do not
//! influence each other, however many there are at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use crate::run::play::{Played, play_job};
use crate::run::scenarios::Scenario;
use crate::world::faults::Schedule;

/// One run of a batch.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The seed.
    pub seed: u64,
    /// Faults that replace the faults drawn from the seed.
    pub schedule: Option<&'a Schedule>,
    /// Whether a client writes during outages.
    pub probed: bool,
}

/// Plays all jobs without traces, at most `parallelism` at once. Calls `report` with each finished run, in any order.
/// Stops when `report` returns false.
pub fn play_all(
    jobs: &[Job<'_>],
    parallelism: usize,
    mut report: impl FnMut(&Job<'_>, Played) -> bool,
) {
    let next = AtomicUsize::new(0);
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..parallelism.clamp(1, jobs.len().max(1)) {
            let (sender, next) = (sender.clone(), &next);
            scope.spawn(move || {
                while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let played = play_job(job);
                    if sender.send((job, played)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for (job, played) in receiver {
            if !report(job, played) {
                next.store(jobs.len(), Ordering::Relaxed);
                return;
            }
        }
    });
}
