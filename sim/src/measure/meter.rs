//! [`Meter`]: measures in every run how long the cluster takes to recover. The simulation tells the meter when a
//! process dies or starts, and when a write is acknowledged. After each simulation step, the meter checks whether an
//! outage is over. Each measured quantity is a [`Figure`].
//!
//! The meter only observes. `sim measure` adds a client that writes during outages (`clients/probe.rs`), because during
//! an outage most of the other clients are waiting for a dead machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_raft::{PeerId, Term};
use kagero_replica::raft::peer::SoftState;
use kagero_store::Revision;

use crate::measure::figures::{Figure, Figures};

/// An epoch and a Raft term. An epoch is a generation of the cluster; each recovery starts a new one.
type EpochAndTerm = (u64, Term);

/// Measures one run.
///
/// Invariant: at most one outage per figure is being measured.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    figures: Figures,
    outages: Vec<Outage>,
    /// The time at which the number of living voters fell below the wanted number.
    degraded_since: Option<Duration>,
    started_at: BTreeMap<PeerId, Duration>,
    /// When the write of each revision was acknowledged.
    acknowledged_at: BTreeMap<Revision, Duration>,
    /// The highest epoch and term known at any death.
    highest_term: EpochAndTerm,
    /// When a majority or all nodes were lost.
    disaster_at: Option<Duration>,
}

/// A period in which the cluster serves no writes.
#[derive(Debug)]
struct Outage {
    figure: Figure,
    since: Duration,
    /// Only a leader with a later epoch or term ends the outage.
    failed_leader_term: EpochAndTerm,
    /// The store's revision when the new leader began to lead. Only a later write ends the outage.
    takeover_revision: Option<Revision>,
}

/// Published state of a running process: its Raft state and its store's revision.
pub(crate) type ProcessState<'a> = (&'a SoftState, Revision);

fn epoch_and_term(soft_state: &SoftState) -> EpochAndTerm {
    (soft_state.cluster.epoch, soft_state.term)
}

/// The process with the highest epoch and term among those that lead.
fn leader<'a>(states: &[ProcessState<'a>]) -> Option<ProcessState<'a>> {
    let leading = states
        .iter()
        .filter(|(soft_state, _)| soft_state.is_leading);
    leading
        .max_by_key(|(soft_state, _)| epoch_and_term(soft_state))
        .copied()
}

impl Meter {
    /// All samples so far.
    pub(crate) fn figures(&self) -> &Figures {
        &self.figures
    }

    /// Adds a time that a scenario measured itself.
    pub(crate) fn add(&mut self, figure: Figure, took: Duration) {
        self.figures.add_time(figure, took);
    }

    /// Whether [`Meter::observe`] must be called after each step.
    pub(crate) fn is_measuring(&self) -> bool {
        self.degraded_since.is_some() || !self.outages.is_empty()
    }

    /// Whether an acknowledged write could end an outage.
    pub(crate) fn has_outage(&self) -> bool {
        !self.outages.is_empty()
    }

    /// Records that a process started.
    pub(crate) fn on_start(&mut self, now: Duration, id: PeerId) {
        self.started_at.insert(id, now);
    }

    /// Records that a process dies; `states` is the state of all processes, including this one.
    pub(crate) fn on_death(&mut self, now: Duration, id: PeerId, states: &[ProcessState<'_>]) {
        let newest_state = states
            .iter()
            .max_by_key(|(soft_state, _)| epoch_and_term(soft_state));
        let Some((newest_state, _)) = leader(states).or(newest_state.copied()) else {
            return;
        };
        self.highest_term = self.highest_term.max(epoch_and_term(newest_state));
        if newest_state.configuration.voters.contains(&id) {
            self.degraded_since.get_or_insert(now);
        }
        if newest_state.is_leading && newest_state.id == id {
            self.begin_outage(Figure::Failover, now, epoch_and_term(newest_state));
        }
    }

    /// Records that a disaster (the loss of a majority or of all nodes) happens now. Lost writes are counted only in
    /// runs with a disaster.
    pub(crate) fn on_disaster(&mut self, now: Duration) {
        self.disaster_at.get_or_insert(now);
    }

    /// Starts to measure a recovery. Call it as soon as the cluster is able to recover from a disaster.
    pub(crate) fn on_recovery(&mut self, now: Duration, states: &[ProcessState<'_>]) {
        let highest_now = states
            .iter()
            .map(|(soft_state, _)| epoch_and_term(soft_state))
            .max();
        let (epoch, _) = self.highest_term.max(highest_now.unwrap_or_default());
        // With `Term::MAX`, only a leader of a later epoch ends the outage.
        self.begin_outage(Figure::RecoveryTime, now, (epoch, Term::MAX));
    }

    fn begin_outage(&mut self, figure: Figure, since: Duration, failed_leader_term: EpochAndTerm) {
        self.outages.retain(|outage| outage.figure != figure);
        self.outages.push(Outage {
            figure,
            since,
            failed_leader_term,
            takeover_revision: None,
        });
    }

    /// Records an acknowledged write, which may end outages.
    pub(crate) fn on_acknowledged(&mut self, now: Duration, revision: Revision) {
        self.acknowledged_at.insert(revision, now);
        let figures = &mut self.figures;
        self.outages.retain(|outage| {
            let is_over = outage
                .takeover_revision
                .is_some_and(|after| revision > after);
            if is_over {
                figures.add_time(outage.figure, now.saturating_sub(outage.since));
            }
            !is_over
        });
    }

    /// Checks after a step whether outages are over. `alive` has the Raft ids of the running processes.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        states: &[ProcessState<'_>],
        alive: &BTreeSet<PeerId>,
        voters_wanted: usize,
    ) {
        let Some((soft_state, revision)) = leader(states) else {
            return;
        };
        for outage in &mut self.outages {
            if epoch_and_term(soft_state) > outage.failed_leader_term {
                outage.takeover_revision.get_or_insert(revision);
            }
        }
        let configuration = &soft_state.configuration;
        let voters = &configuration.voters;
        let has_all_voters = voters.len() == voters_wanted
            && configuration.outgoing.is_empty()
            && voters.is_subset(alive);
        let Some(since) = self.degraded_since.filter(|_| has_all_voters) else {
            return;
        };
        self.degraded_since = None;
        let starts = voters.iter().filter_map(|id| self.started_at.get(id));
        let last_start = starts.copied().fold(since, Duration::max);
        let time_since = |from: Duration| now.saturating_sub(from);
        self.figures
            .add_time(Figure::FullRedundancy, time_since(since));
        self.figures
            .add_time(Figure::Replacement, time_since(last_start));
    }

    /// Adds the figures [`Figure::RecoveryPoint`] and [`Figure::LostWrites`], if there was a disaster.
    pub(crate) fn on_lost_writes(&mut self, lost: &[Revision]) {
        let Some(disaster_at) = self.disaster_at else {
            return;
        };
        let acknowledged_at = lost
            .iter()
            .filter_map(|revision| self.acknowledged_at.get(revision));
        let oldest = acknowledged_at.min().copied().unwrap_or(disaster_at);
        let age = disaster_at.saturating_sub(oldest);
        self.figures.add_time(Figure::RecoveryPoint, age);
        self.figures.add_count(Figure::LostWrites, lost.len());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kagero_raft::{ClusterId, Configuration, Role};

    use super::*;

    fn soft_state(id: u64, term: Term, is_leading: bool, voters: &[u64]) -> SoftState {
        SoftState {
            cluster: ClusterId { id: 7, epoch: 0 },
            id: PeerId(id),
            role: if is_leading {
                Role::Leader
            } else {
                Role::Follower
            },
            term,
            leader: None,
            configuration: Arc::new(Configuration {
                voters: voters.iter().copied().map(PeerId).collect(),
                ..Configuration::default()
            }),
            is_leading,
        }
    }

    fn alive(ids: &[u64]) -> BTreeSet<PeerId> {
        ids.iter().copied().map(PeerId).collect()
    }

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn max_per_figure(meter: &Meter) -> Vec<(Figure, u64)> {
        let all = meter.figures().distributions();
        all.map(|(figure, distribution)| (figure, distribution.max))
            .collect()
    }

    #[test]
    fn a_failover_ends_when_the_next_leader_commits_a_write() {
        let mut meter = Meter::default();
        let (old, new) = (
            soft_state(1, 3, true, &[1, 2, 3]),
            soft_state(2, 3, false, &[1, 2, 3]),
        );
        meter.on_death(at(100), PeerId(2), &[(&old, 9), (&new, 9)]);
        meter.on_death(at(1_000), PeerId(1), &[(&old, 9), (&new, 9)]);
        meter.on_acknowledged(at(1_010), 9);
        let new = soft_state(2, 4, true, &[1, 2, 3]);
        meter.observe(at(1_600), &[(&new, 10)], &alive(&[2, 3]), 3);
        meter.on_acknowledged(at(1_610), 10);
        assert_eq!(
            max_per_figure(&meter),
            [],
            "revision 10 should not end the outage, because the old leader committed it"
        );
        meter.on_acknowledged(at(1_640), 11);
        meter.on_acknowledged(at(1_700), 12);
        assert_eq!(max_per_figure(&meter), [(Figure::Failover, 640)]);
    }

    #[test]
    fn redundancy_is_timed_from_the_death_and_replacement_from_the_last_start() {
        let mut meter = Meter::default();
        let leader = soft_state(1, 3, true, &[1, 2, 3]);
        meter.on_death(at(1_000), PeerId(3), &[(&leader, 9)]);
        meter.on_start(at(5_000), PeerId(4));
        meter.observe(at(5_100), &[(&leader, 9)], &alive(&[1, 2, 4]), 3);
        assert_eq!(max_per_figure(&meter), []);
        let leader = soft_state(1, 3, true, &[1, 2, 4]);
        meter.observe(at(5_300), &[(&leader, 9)], &alive(&[1, 2, 4]), 3);
        let expected = [(Figure::FullRedundancy, 4_300), (Figure::Replacement, 300)];
        assert_eq!(max_per_figure(&meter), expected);
        assert!(!meter.is_measuring());
    }

    #[test]
    fn a_recovery_ends_in_the_next_epoch_and_lost_writes_are_measured() {
        let mut meter = Meter::default();
        let before = soft_state(1, 3, true, &[1, 2, 3]);
        meter.on_acknowledged(at(900), 8);
        meter.on_acknowledged(at(950), 9);
        meter.on_disaster(at(1_000));
        meter.on_recovery(at(2_000), &[(&before, 9)]);
        let mut after = soft_state(1, 3, true, &[1]);
        after.term = 9;
        meter.observe(at(2_100), &[(&after, 9)], &alive(&[1]), 3);
        meter.on_acknowledged(at(2_150), 10);
        assert_eq!(
            max_per_figure(&meter),
            [],
            "a write in the old epoch should not end the recovery"
        );
        after.cluster.epoch = 1;
        // The revisions of epoch 1 begin at `1 << 40`.
        meter.observe(at(2_200), &[(&after, 1 << 40)], &alive(&[1]), 3);
        meter.on_acknowledged(at(2_250), (1 << 40) + 1);
        meter.on_lost_writes(&[9]);
        let expected = [
            (Figure::RecoveryTime, 250),
            (Figure::RecoveryPoint, 50),
            (Figure::LostWrites, 1),
        ];
        assert_eq!(max_per_figure(&meter), expected);
    }
}
