//! [`Coverage`]: counts how often each fault and each noteworthy branch of the product happened, in one run or in many.
//!
//! This is not line coverage: it counts the events that matter in the Raft paper and in Kagero's design.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Counts by name. The part of a name before its colon is its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage(BTreeMap<String, u64>);

impl Coverage {
    /// Adds to a count.
    pub fn add(&mut self, name: &str, times: u64) {
        if times == 0 {
            return;
        }
        if let Some(count) = self.0.get_mut(name) {
            *count += times;
        } else {
            self.0.insert(name.to_owned(), times);
        }
    }

    /// Adds to several counts.
    pub fn add_all<'a>(&mut self, counts: impl IntoIterator<Item = (&'a str, u64)>) {
        for (name, times) in counts {
            self.add(name, times);
        }
    }

    /// Resets all counts of a group.
    pub fn forget(&mut self, group: &str) {
        self.0.retain(|name, _| !is_in_group(name, group));
    }

    /// Adds all counts of another run.
    pub fn merge(&mut self, other: &Self) {
        self.add_all(other.iter());
    }

    /// Each name with its count, in order of name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        let counts = self.0.iter();
        counts.map(|(name, times)| (name.as_str(), *times))
    }

    /// The count of a name; 0 if it never happened.
    pub fn of(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Those of the given names whose count is zero.
    pub fn missing<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
        let is_missing = |name: &&str| self.of(name) == 0;
        names.into_iter().filter(is_missing).collect()
    }

    /// The sum of a group's counts.
    pub fn sum(&self, group: &str) -> u64 {
        let counts = self.iter().filter(|(name, _)| is_in_group(name, group));
        counts.map(|(_, count)| count).sum()
    }
}

fn is_in_group(name: &str, group: &str) -> bool {
    name.split_once(": ")
        .is_some_and(|(prefix, _)| prefix == group)
}

/// Counts the events of all processes from a chosen moment on. Each process counts from its own start, so the total at
/// that moment is subtracted.
#[derive(Clone, Debug, Default)]
pub struct EventCounter {
    ended_processes: Coverage,
    baseline: Coverage,
}

impl EventCounter {
    /// Adds the final counts of a process that has ended.
    pub fn add_ended_process<'a>(
        &mut self,
        final_counts: impl IntoIterator<Item = (&'a str, u64)>,
    ) {
        self.ended_processes.add_all(final_counts);
    }

    /// The final counts of all ended processes.
    pub fn ended_processes(&self) -> &Coverage {
        &self.ended_processes
    }

    /// Starts counting now. `total`, the counts of all processes so far, is subtracted from later totals.
    pub fn set_baseline(&mut self, total: Coverage) {
        self.baseline = total;
    }

    /// The part of `total` that was counted since [`Self::set_baseline`].
    pub fn counts(&self, total: &Coverage) -> Vec<(String, u64)> {
        let subtract_baseline = |(name, times): (&str, u64)| {
            let baseline = self.baseline.of(name);
            (name.to_owned(), times.saturating_sub(baseline))
        };
        total.iter().map(subtract_baseline).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name_width = self.0.keys().map(String::len).max().unwrap_or_default();
        for (name, count) in &self.0 {
            writeln!(f, "  {name:<name_width$} {count:>10}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_of_runs_is_added_up_without_zeros() {
        let (mut one, mut other) = (Coverage::default(), Coverage::default());
        one.add("fault: lose", 2);
        other.add("fault: lose", 1);
        other.add("fault: pause", 4);
        other.add("fault: slow", 0);
        one.merge(&other);
        assert_eq!(one.of("fault: lose"), 3);
        assert_eq!(one.sum("fault"), 7);
        let wanted = ["fault: lose", "fault: slow"];
        assert_eq!(one.missing(wanted), ["fault: slow"]);
    }

    #[test]
    fn forgetting_a_group_keeps_the_other_groups() {
        let mut coverage = Coverage::default();
        coverage.add_all([("raft: election_won", 3), ("raft-like: else", 1)]);
        coverage.forget("raft");
        let remaining: Vec<_> = coverage.iter().collect();
        assert_eq!(remaining, [("raft-like: else", 1)]);
    }

    #[test]
    fn ended_processes_add_only_the_events_after_the_baseline() {
        let mut counter = EventCounter::default();
        counter.add_ended_process([("election_won", 1)]);
        let total_with_living_process = |ended_counts: &Coverage, elections| {
            let mut total = ended_counts.clone();
            total.add("election_won", elections);
            total
        };
        counter.set_baseline(total_with_living_process(counter.ended_processes(), 2));
        let counts = counter.counts(&total_with_living_process(counter.ended_processes(), 2));
        assert_eq!(counts, [("election_won".to_owned(), 0)]);
        counter.add_ended_process([("election_won", 3)]);
        let counts = counter.counts(counter.ended_processes());
        assert_eq!(counts, [("election_won".to_owned(), 1)]);
    }
}
