//! [`Figures`]: the times and counts that runs measure, and their distribution over many runs. `commands/measure.rs`
//! prints them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A measured quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Figure {
    /// From the leader's death until the next leader acknowledges a client's write.
    Failover,
    /// From a voter's death until the wanted number of voters is alive again. Further deaths prolong this time.
    FullRedundancy,
    /// Like `FullRedundancy`, but without the wait for a new machine. If the newest voter's process started after the
    /// death, the time is measured from that start.
    Replacement,
    /// From the moment when a cluster can recover from the loss of a majority or of all nodes, until it acknowledges a
    /// client's write. The cluster can recover once the operator has confirmed, or once the last process that it needs
    /// is back.
    RecoveryTime,
    /// How far back the data loss reaches when a majority or all nodes are lost. This is the age, at that moment, of
    /// the oldest acknowledged write that was lost; 0 if no write was lost.
    RecoveryPoint,
    /// Number of acknowledged writes that were lost because a majority or all nodes were lost.
    LostWrites,
    /// From the moment when the leader's process learns that its machine will be taken away, until another node leads.
    HandOver,
    /// From the moment when a node learns that its machine will be taken away, until replacements for its pods run on
    /// other machines.
    Replaced,
}

/// The unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds: simulated time, or real time for real processes.
    Milliseconds,
    /// A number, for example of lost writes.
    Count,
}

impl Figure {
    /// The figure's name in tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Failover => "leader failover",
            Self::FullRedundancy => "back to full redundancy",
            Self::Replacement => "replacement of a voter",
            Self::RecoveryTime => "recovery time",
            Self::RecoveryPoint => "recovery point",
            Self::LostWrites => "acknowledged writes lost",
            Self::HandOver => "another leader after a notice",
            Self::Replaced => "all pods replaced after a notice",
        }
    }

    /// The figure's unit.
    pub fn unit(self) -> Unit {
        match self {
            Self::LostWrites => Unit::Count,
            _ => Unit::Milliseconds,
        }
    }
}

/// All samples of one run or of many, by figure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures(BTreeMap<Figure, Vec<u64>>);

/// The distribution of one figure. Percentiles are real samples (nearest rank), never interpolated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Distribution {
    /// Number of samples; at least one.
    pub samples: usize,
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The maximum.
    pub max: u64,
}

impl Figures {
    /// Adds a time.
    pub fn add_time(&mut self, figure: Figure, took: Duration) {
        assert_eq!(figure.unit(), Unit::Milliseconds);
        let millis =
            u64::try_from(took.as_millis()).expect("the milliseconds of a run fit into a u64");
        self.0.entry(figure).or_default().push(millis);
    }

    /// Adds a number.
    pub fn add_count(&mut self, figure: Figure, number: usize) {
        assert_eq!(figure.unit(), Unit::Count);
        self.0.entry(figure).or_default().push(number as u64);
    }

    /// Adds the samples of another run.
    pub fn merge(&mut self, other: &Self) {
        for (figure, samples) in &other.0 {
            self.0.entry(*figure).or_default().extend(samples);
        }
    }

    /// The distribution of each figure that has samples.
    pub fn distributions(&self) -> impl Iterator<Item = (Figure, Distribution)> {
        let by_figure = self.0.iter();
        by_figure.filter_map(|(figure, samples)| Some((*figure, distribution(samples)?)))
    }
}

fn distribution(samples: &[u64]) -> Option<Distribution> {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    let percentile = |percent: usize| {
        let rank = (sorted.len() * percent).div_ceil(100);
        sorted.get(rank.saturating_sub(1)).copied()
    };
    Some(Distribution {
        samples: sorted.len(),
        p50: percentile(50)?,
        p99: percentile(99)?,
        max: percentile(100)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_sample_with_the_nearest_rank() {
        let samples: Vec<u64> = (1..=200).rev().collect();
        let many = distribution(&samples).unwrap();
        assert_eq!((many.p50, many.p99, many.max), (100, 198, 200));
        let one = distribution(&[7]).unwrap();
        assert_eq!((one.samples, one.p50, one.p99, one.max), (1, 7, 7, 7));
        assert_eq!(distribution(&[]), None);
    }

    #[test]
    fn merging_keeps_the_samples_of_both_runs() {
        let (mut one, mut other) = (Figures::default(), Figures::default());
        one.add_time(Figure::Failover, Duration::from_millis(300));
        other.add_time(Figure::Failover, Duration::from_millis(500));
        other.add_count(Figure::LostWrites, 3);
        one.merge(&other);
        let all: Vec<_> = one.distributions().collect();
        assert_eq!(all.len(), 2);
        let (_, failover) = all[0];
        assert_eq!((failover.samples, failover.max), (2, 500));
        let (figure, lost_writes) = all[1];
        assert_eq!((figure, lost_writes.max), (Figure::LostWrites, 3));
    }
}
