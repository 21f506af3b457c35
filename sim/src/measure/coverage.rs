//! [`Coverage`]: counts how often each fault was injected, and how often Kagero's code took each important branch. The
//! counts cover one simulation run or many.
//!
//! This is not line coverage: it counts the events that matter in the Raft paper and in Kagero's design.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A count for each event name. The text before the colon is the name's group: `fault: pause` is in the group `fault`.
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
    pub fn reset_group(&mut self, group: &str) {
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

/// Counts the events of all processes since a chosen moment. Each process counts from its own start, so `EventCounter`
/// remembers the total at the chosen moment (the baseline) and subtracts it later.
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

    /// Starts counting now. `total` must hold the counts of all processes so far.
    pub fn set_baseline(&mut self, total: Coverage) {
        self.baseline = total;
    }

    /// The part of `total` that was counted since [`Self::set_baseline`].
    pub fn since_baseline(&self, total: &Coverage) -> Vec<(String, u64)> {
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
    fn merging_adds_counts_and_a_zero_count_is_missing() {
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
    fn resetting_a_group_keeps_the_other_groups() {
        let mut coverage = Coverage::default();
        // The text before the colon is the group. The name of the second group only starts with "raft".
        coverage.add_all([("raft: election_won", 3), ("raft-like: event", 1)]);
        coverage.reset_group("raft");
        let remaining: Vec<_> = coverage.iter().collect();
        assert_eq!(remaining, [("raft-like: event", 1)]);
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
        let counts =
            counter.since_baseline(&total_with_living_process(counter.ended_processes(), 2));
        assert_eq!(counts, [("election_won".to_owned(), 0)]);
        counter.add_ended_process([("election_won", 3)]);
        let counts = counter.since_baseline(counter.ended_processes());
        assert_eq!(counts, [("election_won".to_owned(), 1)]);
    }
}
