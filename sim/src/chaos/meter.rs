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
/// An outage lasts from the leader's death until a write is served again.
///
/// The meter measures at most one outage and one loss of a voter at a time.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The measured times. A [`Figure`] is one kind of measurement, such as the duration of a failover.
    figures: Figures,
    outage_count: u64,
    /// When the leader died; `None` once a write has been served again.
    outage_began_at: Option<Duration>,
    /// The name of the voter that died, and the time of its death. All times count from the start of the run.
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
        self.outage_began_at.map(|_| self.outage_count)
    }

    /// Whether a voter was lost and is not replaced yet.
    pub(super) fn has_lost_voter(&self) -> bool {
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
        if let Some((_, lost_at)) = self.lost_voter.take() {
            let time_since = |from: Duration| now.saturating_sub(from);
            self.figures
                .add_time(Figure::FullRedundancy, time_since(lost_at));
            // If the machine was not restarted, the voter was replaced after a timeout. `Figure::Replacement` does not
            // include such replacements.
            if let Some(restarted_at) = self.restarted_at.take() {
                self.figures
                    .add_time(Figure::Replacement, time_since(restarted_at));
            }
        }
    }

    /// Records the leader and the voters from any status report.
    pub(super) fn on_status(&mut self, leader: &str, voters: BTreeSet<String>) {
        leader.clone_into(&mut self.leader);
        self.voters = voters;
    }

    /// Records that a machine's process was killed.
    pub(super) fn on_kill(&mut self, name: &str, now: Duration) {
        self.on_exit(name, now);
        if self.leader == name {
            self.outage_count += 1;
            self.outage_began_at = Some(now);
            // No other leader is known until one reports itself.
            self.leader.clear();
        }
    }

    /// Records that a machine's process ended, for any reason. This does not begin an outage, because a process that
    /// stops gracefully transfers its leadership first.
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

    /// Records the acknowledgement of a write that was sent during the outage with this number. If this write
    /// ends the outage, returns the outage's duration.
    pub(super) fn on_write_served(
        &mut self,
        outage_number: u64,
        now: Duration,
    ) -> Option<Duration> {
        if outage_number != self.outage_count {
            return None;
        }
        let elapsed = now.saturating_sub(self.outage_began_at.take()?);
        self.figures.add_time(Figure::Failover, elapsed);
        Some(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(all: &[&str]) -> BTreeSet<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// The longest time that was measured for each figure, in milliseconds.
    fn longest_times(meter: &Meter) -> Vec<(Figure, u64)> {
        let all = meter.figures().distributions();
        all.map(|(figure, distribution)| (figure, distribution.max))
            .collect()
    }

    #[test]
    fn a_failover_ends_only_with_a_write_sent_during_that_outage() {
        let mut meter = Meter::default();
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n3"]), ms(0));
        meter.on_kill("n4", ms(50));
        assert_eq!(meter.outage(), None, "n4 was not the leader");
        meter.on_kill("n1", ms(100));
        assert_eq!(
            meter.on_write_served(0, ms(150)),
            None,
            "the write was sent before the outage"
        );
        assert_eq!(meter.on_write_served(1, ms(400)), Some(ms(300)));
        assert_eq!(meter.on_write_served(1, ms(410)), None);
        assert_eq!(longest_times(&meter), [(Figure::Failover, 300)]);
    }

    #[test]
    fn a_replacement_is_timed_only_from_the_restart_of_the_lost_machine() {
        let mut meter = Meter::default();
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n3"]), ms(0));
        meter.on_kill("n3", ms(100));
        meter.on_start("n5", ms(200));
        meter.on_start("n3", ms(1_100));
        meter.on_status("n1", names(&["n1", "n2", "n3"]));
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n4"]), ms(2_500));
        let expected = [
            (Figure::FullRedundancy, 2_400),
            (Figure::Replacement, 1_400),
        ];
        assert_eq!(longest_times(&meter), expected);
        meter.on_kill("n4", ms(3_000));
        meter.on_all_voters_running("n1", names(&["n1", "n2", "n3"]), ms(14_000));
        // The machine of n4 was not restarted, so the second loss adds no `Replacement` sample.
        let redundancy = (Figure::FullRedundancy, 11_000);
        assert_eq!(longest_times(&meter), [redundancy, expected[1]]);
    }
}
