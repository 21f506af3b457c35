//! [`Summary`]: the line that is printed after a batch of simulation runs. It shows the seeds, the numbers of passed
//! and failed runs, and the simulated time.
//!
//! All batches use the same wording, because the script `tests/run` parses this line.

use std::fmt;
use std::time::{Duration, Instant};

/// The result of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The first seed.
    pub first_seed: u64,
    /// Number of seeds, counted from the first.
    pub seeds: u64,
    /// Number of runs that passed.
    pub passed: u64,
    /// Number of runs that failed.
    pub failed: u64,
    /// Simulated time of all runs.
    pub simulated: Duration,
    /// Real time of the batch.
    pub took: Duration,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last_seed = self.first_seed.saturating_add(self.seeds).saturating_sub(1);
        let simulated = self.simulated.as_secs_f64();
        write!(
            f,
            "{} passed, {} failed; seeds {} to {last_seed}, {:.2} simulated hours, {:.0} simulated seconds a second",
            self.passed,
            self.failed,
            self.first_seed,
            simulated / 3_600.0,
            simulated / self.took.as_secs_f64().max(1e-9),
        )
    }
}

/// Real time, to show how fast runs are.
#[expect(
    clippy::disallowed_methods,
    reason = "real time is only printed; no run depends on it"
)]
pub fn wall_clock_now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_seeds_and_results() {
        let summary = Summary {
            first_seed: 301,
            seeds: 50,
            passed: 49,
            failed: 1,
            simulated: Duration::from_secs(3_600),
            took: Duration::from_secs(60),
        };
        assert_eq!(
            summary.to_string(),
            "49 passed, 1 failed; seeds 301 to 350, 1.00 simulated hours, 60 simulated seconds a second"
        );
    }
}
