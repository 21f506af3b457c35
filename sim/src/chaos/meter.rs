//! [`Meter`]: measures in real time how long a cluster of real processes takes to recover.
//!
//! The simulation's meter (`measure/meter.rs`) can look into the processes. This meter knows only the injected faults
//! and what a leader reports. So it counts a failover as finished when a write that was sent after the leader's death
//! is acknowledged.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::measure::figures::{Figure, Figures};

/// The measurements of one run.
///
/// Invariant: at most one outage and one loss of a voter are being measured.
#[derive(Debug, Default)]
pub(super) struct Meter {
    figures: Figures,
    outage_count: u64,
    /// When the leader died; `None` once a write has been served again.
    outage: Option<Duration>,
    /// The voter that died, and when.
    lost_voter: Option<(String, Duration)>,
    /// When a new process started on the lost voter's machine. The new process proves that the old voter is dead.
    restarted_at: Option<Duration>,
    /// The voters and the leader, as last reported.
    voters: BTreeSet<String>,
    leader: String,
}

impl Meter {
    /// All samples so far.
    pub(super) fn figures(&self) -> &Figures {
        &self.figures
    }

    /// The sequence number of the current outage; `None` if there is no outage.
    pub(super) fn outage(&self) -> Option<u64> {
        self.outage.map(|_| self.outage_count)
    }

    /// Whether a voter was lost and is not replaced yet.
    pub(super) fn is_degraded(&self) -> bool {
        self.lost_voter.is_some()
    }

    /// Records a leader's status report in which all voters are running. Ends the measurement of a lost voter.
    pub(super) fn on_all_voters_running(
        &mut self,
        leader: &str,
        voters: BTreeSet<String>,
        now: Duration,
    ) {
        leader.clone_into(&mut self.leader);
        self.voters = voters;
        if let Some((_, since)) = self.lost_voter.take() {
            let elapsed = |from: Duration| now.saturating_sub(from);
            self.figures.time(Figure::FullRedundancy, elapsed(since));
            // If the machine was not restarted, the voter was replaced after a timeout. That case is not measured.
            if let Some(restarted_at) = self.restarted_at.take() {
                self.figures
                    .time(Figure::Replacement, elapsed(restarted_at));
            }
        }
    }

    /// Records the leader and the voters from any status report.
    pub(super) fn on_status(&mut self, leader: &str, voters: BTreeSet<String>) {
        leader.clone_into(&mut self.leader);
        self.voters = voters;
    }

    /// Records that a machine's process was killed.
    pub(super) fn on_death(&mut self, name: &str, now: Duration) {
        self.on_exit(name, now);
        if self.leader == name {
            self.outage_count += 1;
            self.outage = Some(now);
            // No other leader is known until one reports itself.
            self.leader.clear();
        }
    }

    /// Records that a machine's process ended, killed or not. A process that stops gracefully transfers its leadership
    /// first.
    pub(super) fn on_exit(&mut self, name: &str, now: Duration) {
        if self.voters.contains(name) && self.lost_voter.is_none() {
            self.lost_voter = Some((name.to_owned(), now));
            self.restarted_at = None;
        }
    }

    /// Records that a machine's process starts.
    pub(super) fn on_start(&mut self, name: &str, now: Duration) {
        if self
            .lost_voter
            .as_ref()
            .is_some_and(|(voter, _)| voter == name)
        {
            self.restarted_at = Some(now);
        }
    }

    /// Records the acknowledgement of a write that was sent during the outage with the number `outage`. If this write
    /// ends the outage, returns the outage's duration.
    pub(super) fn on_served(&mut self, outage: u64, now: Duration) -> Option<Duration> {
        if outage != self.outage_count {
            return None;
        }
        let elapsed = now.saturating_sub(self.outage.take()?);
        self.figures.time(Figure::Failover, elapsed);
        Some(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(all: &[&str]) -> BTreeSet<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn measured(meter: &Meter) -> Vec<(Figure, u64)> {
        let all = meter.figures().distributions();
        all.map(|(figure, distribution)| (figure, distribution.max))
            .collect()
    }

    #[test]
    fn a_failover_ends_only_with_a_write_sent_during_that_outage() {
        let mut meter = Meter::default();
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n3"]), at(0));
        meter.on_death("n4", at(50));
        assert_eq!(meter.outage(), None, "n4 was not the leader");
        meter.on_death("n1", at(100));
        assert_eq!(
            meter.on_served(0, at(150)),
            None,
            "the write was sent before the outage"
        );
        assert_eq!(meter.on_served(1, at(400)), Some(at(300)));
        assert_eq!(meter.on_served(1, at(410)), None);
        assert_eq!(measured(&meter), [(Figure::Failover, 300)]);
    }

    #[test]
    fn a_replacement_is_timed_only_from_the_restart_of_the_lost_machine() {
        let mut meter = Meter::default();
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n3"]), at(0));
        meter.on_death("n3", at(100));
        meter.on_start("n5", at(200));
        meter.on_start("n3", at(1_100));
        meter.on_status("n1", names(&["n1", "n2", "n3"]));
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n4"]), at(2_500));
        let both = [
            (Figure::FullRedundancy, 2_400),
            (Figure::Replacement, 1_400),
        ];
        assert_eq!(measured(&meter), both);
        meter.on_death("n4", at(3_000));
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n3"]), at(14_000));
        let redundancy = (Figure::FullRedundancy, 11_000);
        assert_eq!(measured(&meter), [redundancy, both[1]]);
    }
}
