//! A clean stop or a crash loses no acknowledged write, and a power cut loses only those of the last minute or so. A
//! write that has survived one restore is on a disk, so no later power cut may lose it. Neither may it lose a change
//! that a leader has had while its cluster had to sync; a Lease is no such change. For that, a voter whose process has
//! ended some seconds ago does not count.
//!
//! The checker compares the revisions of the acknowledged writes with the revision from which each epoch continued.
//! `initial_states.rs` checks that an epoch really began with the state at that revision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_raft::{PeerId, Term};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::Revision;

use crate::history::epochs::epoch_of;
use crate::world::Plan;

/// How old a write may be that a power cut loses. Members save their state once a minute; the rest is for the saving.
pub const LOSS_WINDOW: Duration = Duration::from_secs(65);
/// After this time, a leader must know that a voter is dead.
pub const DEATH_KNOWN_AFTER: Duration = Duration::from_secs(4);

/// The acknowledged writes that must still exist.
#[derive(Debug, Default)]
pub struct StopChecker {
    writes: Vec<Write>,
    /// For each epoch, the revision up to which its changes must be on disks.
    synced: BTreeMap<u64, Revision>,
    /// For each epoch and term whose leader has too few living voters: since when, and its revision when it last
    /// did not have to know that.
    shortages: BTreeMap<(u64, Term), (Duration, Revision)>,
}

/// All voters have lost their power.
#[derive(Clone, Copy, Debug)]
pub struct PowerCut {
    /// When.
    pub at: Duration,
    /// Whether it may have interrupted a restore from a journal, whose state was on no disk yet.
    pub follows_crash: bool,
}

impl PowerCut {
    /// One that follows no crash.
    pub fn new(at: Duration) -> Self {
        Self {
            at,
            follows_crash: false,
        }
    }
}

#[derive(Debug)]
struct Write {
    revision: Revision,
    acknowledged_at: Duration,
    is_lease: bool,
    has_survived_restore: bool,
}

/// An epoch began without a write that it must have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{why}: the cluster continued from revision {base}, but revision {revision} was acknowledged at {acknowledged_at:?}"
)]
pub struct LostWrite {
    /// Which promise is broken.
    pub why: &'static str,
    /// The revision from which the epoch continued.
    pub base: Revision,
    /// The write's revision.
    pub revision: Revision,
    /// When the write was acknowledged.
    pub acknowledged_at: Duration,
}

impl StopChecker {
    /// Notes what a leader's cluster must have synced. A drop of the voters counts once its joint configuration has ended.
    /// `running` has the processes that have not ended.
    pub fn observe(
        &mut self,
        plan: &Plan,
        ClusterView { view, soft_state }: &ClusterView,
        running: &BTreeSet<PeerId>,
        now: Duration,
    ) {
        let (configuration, revision) = (&soft_state.configuration, view.revision());
        let sets = [&configuration.voters, &configuration.outgoing];
        let is_promised = |count: &dyn Fn(&BTreeSet<PeerId>) -> usize| {
            plan.promises_sync(count(sets[0]).max(count(sets[1])))
        };
        let leadership = (soft_state.cluster.epoch, soft_state.term);
        if is_promised(&BTreeSet::len) {
            self.on_synced(revision);
        } else if is_promised(&|voters| voters.intersection(running).count()) {
            self.on_shortage(leadership, revision, now);
        } else {
            self.shortages.remove(&leadership);
        }
    }

    /// Disks may stall, so only a commit after the death is known shows that the earlier changes are synced too.
    fn on_shortage(&mut self, leadership: (u64, Term), revision: Revision, now: Duration) {
        let (since, unsynced) = self.shortages.entry(leadership).or_insert((now, revision));
        if now < *since + DEATH_KNOWN_AFTER {
            *unsynced = revision;
        } else if revision > *unsynced {
            self.on_synced(revision);
        }
    }

    fn on_synced(&mut self, revision: Revision) {
        let synced = self.synced.entry(epoch_of(revision)).or_default();
        *synced = revision.max(*synced);
    }

    /// Whether a change with this revision must be on disks.
    pub fn is_synced(&self, revision: Revision) -> bool {
        self.synced.get(&epoch_of(revision)) >= Some(&revision)
    }

    /// Records an acknowledged change.
    pub fn on_acknowledged(&mut self, now: Duration, revision: Revision) {
        self.add(now, revision, false);
    }

    /// Records an acknowledged write of a Lease.
    pub fn on_lease_acknowledged(&mut self, now: Duration, revision: Revision) {
        self.add(now, revision, true);
    }

    fn add(&mut self, now: Duration, revision: Revision, is_lease: bool) {
        self.writes.push(Write {
            revision,
            acknowledged_at: now,
            is_lease,
            has_survived_restore: false,
        });
    }

    /// Checks an epoch whose first revision is `start`, and which continued from the revision `base`. `power_cut` is
    /// `None` unless all voters lost their power before this epoch. Returns the number of lost writes.
    pub fn check_epoch(
        &mut self,
        base: Revision,
        start: Revision,
        power_cut: Option<PowerCut>,
    ) -> Result<u64, LostWrite> {
        let is_lost = |write: &Write| base < write.revision && write.revision < start;
        let lost: Vec<Write> = self.writes.extract_if(.., |write| is_lost(write)).collect();
        for write in &lost {
            let why = match power_cut {
                None => "a write is lost without a power cut",
                Some(_) if write.has_survived_restore => "a power cut lost a restored write",
                Some(_) if write.is_lease => continue,
                Some(_) if self.is_synced(write.revision) => {
                    "a power cut lost a change that had to be synced"
                }
                Some(cut) if write.acknowledged_at + LOSS_WINDOW < cut.at => {
                    "a power cut lost an old write"
                }
                Some(_) => continue,
            };
            return Err(LostWrite {
                why,
                base,
                revision: write.revision,
                acknowledged_at: write.acknowledged_at,
            });
        }
        let is_on_disk = power_cut.is_none_or(|cut| !cut.follows_crash);
        for write in &mut self.writes {
            write.has_survived_restore |= is_on_disk && write.revision <= base;
        }
        Ok(lost.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Revision 5 was acknowledged after 10 s, revision 6 after 90 s, and revision 101 in the next epoch.
    fn checker() -> StopChecker {
        let mut checker = StopChecker::default();
        for (seconds, revision) in [(10, 5), (90, 6), (120, 101)] {
            checker.on_acknowledged(at(seconds), revision);
        }
        checker
    }

    #[test]
    fn a_clean_stop_may_lose_nothing() {
        assert_eq!(checker().check_epoch(6, 100, None), Ok(0));
        assert_eq!(checker().check_epoch(5, 100, None).unwrap_err().revision, 6);
    }

    #[test]
    fn where_writes_are_synced_only_a_power_cut_may_lose_one_and_only_a_lease() {
        let check = |base, cut| {
            let mut checker = checker();
            checker.on_lease_acknowledged(at(91), 7);
            checker.on_synced(7);
            checker
                .check_epoch(base, 100, cut)
                .map_err(|lost| lost.revision)
        };
        let cut = Some(PowerCut::new(at(100)));
        assert_eq!(check(6, cut), Ok(1));
        assert_eq!(check(6, None), Err(7));
        assert_eq!(check(5, cut), Err(6));
    }

    #[test]
    fn a_commit_after_a_known_death_must_be_synced_with_all_before_it() {
        let mut checker = checker();
        checker.on_shortage((0, 1), 5, at(80));
        checker.on_shortage((0, 1), 5, at(89));
        assert!(!checker.is_synced(5));
        checker.on_shortage((0, 1), 6, at(90));
        let lost = checker.check_epoch(5, 100, Some(PowerCut::new(at(100))));
        assert_eq!(lost.unwrap_err().revision, 6);
    }

    #[test]
    fn a_power_cut_may_lose_only_recent_writes_that_were_never_restored() {
        let cut = Some(PowerCut::new(at(100)));
        assert_eq!(checker().check_epoch(5, 100, cut), Ok(1));
        assert_eq!(checker().check_epoch(4, 100, cut).unwrap_err().revision, 5);
        let mut restored = checker();
        assert_eq!(restored.check_epoch(6, 100, None), Ok(0));
        let lost = restored
            .check_epoch(5, 200, Some(PowerCut::new(at(130))))
            .unwrap_err();
        assert_eq!(lost.why, "a power cut lost a restored write");
    }
}
