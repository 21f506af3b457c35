//! Which backups of a claim stay. `archive/tiers.rs` has the tiers.

use std::collections::{BTreeMap, BTreeSet};

use kagero_epochs::archive::{ArchiveError, Tiers};
use kagero_interfaces::repositories::Failure;
use kagero_records::backups::SnapshotKind;
use kagero_records::claim_backups::{Backup, ClaimBackups};

use super::MemberDepot;
use super::manifest::Stored;
use crate::backup::schedule::Schedule;

/// How many of the last scheduled backups stay, unless the claim names a number.
const RECENT_KEPT: usize = 24;

/// Those of one claim's `backups` that stay, each with the reason. They are in order. `keep` is [`Schedule::keep`].
pub(in crate::backup) fn kept<'a>(
    backups: &'a [Backup],
    saved: &BTreeSet<Backup>,
    record: &ClaimBackups,
    keep: Option<usize>,
) -> BTreeMap<&'a Backup, SnapshotKind> {
    let mut tiers = keep.map_or_else(|| Tiers::new(RECENT_KEPT), Tiers::only_recent);
    let (mut kept, mut damaged) = (BTreeMap::new(), Vec::new());
    for backup in backups.iter().rev() {
        let is_saved = saved.contains(backup);
        if !is_saved && record.damaged.contains_key(backup) {
            damaged.push(backup);
        } else if let Some(kind) = tiers.keep(backup.time, is_saved) {
            kept.insert(backup, kind);
            // A damaged one takes nobody's place, and goes with the recent ones before it.
            if kind == SnapshotKind::Recent {
                kept.extend(damaged.drain(..).map(|backup| (backup, kind)));
            }
        }
    }
    kept
}

#[expect(clippy::needless_pass_by_value, reason = "it serves `map_err`")]
pub(in crate::backup) fn store_failed(error: ArchiveError) -> Failure {
    Failure::Store(error.to_string())
}

impl MemberDepot {
    /// Makes a backup one of the kind `saved`, which scheduled ones do not displace.
    pub(super) async fn mark_saved(&self, backup: &Backup) -> Result<(), Failure> {
        self.archive()
            .mark_saved(backup)
            .await
            .map_err(store_failed)
    }

    /// Removes the backups that the claim no longer keeps, now that it has `new`. `earlier` are its others, in order.
    pub(super) async fn remove_displaced(
        &self,
        new: &Backup,
        mut earlier: Vec<Backup>,
        record: &ClaimBackups,
        schedule: Schedule,
        awaited: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let listing = self.archive().listing(Some(&new.claim)).await;
        let listing = listing.map_err(store_failed)?;
        if schedule.is_for_moves {
            earlier = self.last_for_moves(earlier).await?;
        }
        let (mut candidates, mut last_extra) = (earlier.clone(), None);
        // The last one stays for now, because the pod's other claims may never record the new moment.
        if let Some(last) = earlier.pop() {
            self.pop_extra(&mut earlier, record, schedule).await?;
            earlier.push(last);
            last_extra = self.pop_extra(&mut earlier, record, schedule).await?;
        }
        earlier.push(new.clone());
        let kept = kept(&earlier, &listing.saved, record, schedule.keep);
        candidates.retain(|backup| {
            !kept.contains_key(backup)
                && Some(backup) != last_extra.as_ref()
                && !awaited.contains(&backup.object())
        });
        // An earlier release removes a backup without its mark.
        let goes =
            |backup: &Backup| candidates.contains(backup) || !listing.backups.contains(backup);
        let removed = self.archive().remove_backups(&listing, goes).await;
        removed.map_err(store_failed)
    }

    /// Those of `backups` since the last one that the claim has asked for.
    async fn last_for_moves(&self, mut backups: Vec<Backup>) -> Result<Vec<Backup>, Failure> {
        for at in (0..backups.len()).rev() {
            match Stored::read(self.objects(), &backups[at].object()).await {
                Ok(Stored::Manifest(manifest)) if manifest.is_for_moves => {}
                Ok(_) | Err(Failure::Damaged(_)) => return Ok(backups.split_off(at + 1)),
                Err(failure) => return Err(failure),
            }
        }
        Ok(backups)
    }

    /// Takes the last backup off, if the claim's own interval has not called for it.
    async fn pop_extra(
        &self,
        backups: &mut Vec<Backup>,
        record: &ClaimBackups,
        schedule: Schedule,
    ) -> Result<Option<Backup>, Failure> {
        if let [.., before, last] = &backups[..]
            && last.time.duration_since(before.time).abs() < schedule.interval
            && !record.damaged.contains_key(last)
            && matches!(Stored::read(self.objects(), &last.object()).await?, Stored::Manifest(last) if last.is_extra)
        {
            return Ok(backups.pop());
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};
    use kagero_records::claim_backups::{Problem, time_text};

    use super::*;

    /// One of a backup every ten minutes.
    fn backup(n: u64) -> Backup {
        let time = time_text(Timestamp::UNIX_EPOCH + SignedDuration::from_mins(10 * n as i64));
        Backup::parse(&format!("backups/volumes/a/b/{n:06}_{time}_u_0_m")).unwrap()
    }

    #[test]
    fn a_damaged_backup_displaces_no_good_one_and_no_scheduled_one_a_saved_one() {
        let (backups, mut record) = ([1, 2, 3, 4, 5].map(backup), ClaimBackups::default());
        let staying = |record: &ClaimBackups, saved: &[Backup], keep| -> Vec<u64> {
            let saved = saved.iter().cloned().collect();
            let kept = kept(&backups, &saved, record, Some(keep));
            kept.keys().map(|backup| backup.sequence).collect()
        };
        assert_eq!(staying(&record, &[], 1), [5]);
        assert_eq!(staying(&record, &[], 9), [1, 2, 3, 4, 5]);
        assert_eq!(staying(&record, &[backup(1)], 2), [1, 4, 5]);
        let problem = Problem {
            since: backups[0].time,
            message: String::new(),
        };
        record.damaged.insert(backup(4), problem);
        assert_eq!(staying(&record, &[], 2), [3, 4, 5]);
        assert_eq!(staying(&record, &[], 1), [5]);
    }

    #[test]
    fn without_a_number_the_backups_reach_back_a_month() {
        let backups: Vec<Backup> = (1..40 * 144).map(backup).collect();
        let saved = [backup(1)].into();
        let kept = kept(&backups, &saved, &ClaimBackups::default(), None);
        let kinds = [
            SnapshotKind::Recent,
            SnapshotKind::Hourly,
            SnapshotKind::Daily,
            SnapshotKind::Saved,
        ];
        let counts = kinds.map(|kind| kept.values().filter(|it| **it == kind).count());
        assert_eq!(counts, [24, 20, 29, 1]);
    }
}
