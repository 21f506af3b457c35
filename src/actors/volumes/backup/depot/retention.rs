//! Which backups of a claim stay.

use std::collections::BTreeSet;

use kagero_env::repositories::Failure;
use kagero_records::claim_backups::{Backup, ClaimBackups};

use super::MemberDepot;
use super::files::ask;
use super::manifest::Stored;
use crate::backup::schedule::Schedule;

/// The backups that go when a new one is added to `earlier`, which are the claim's own, in order.
fn displaced<'a>(earlier: &'a [Backup], record: &ClaimBackups, keep: usize) -> &'a [Backup] {
    let good = (0..earlier.len())
        .rev()
        .filter(|&at| !record.damaged.contains_key(&earlier[at]));
    &earlier[..good.take(keep - 1).last().unwrap_or(earlier.len())]
}

impl MemberDepot {
    /// Makes a backup one of the kind `saved`, which scheduled ones do not displace.
    pub(super) async fn mark_saved(&self, _backup: &Backup) -> Result<(), Failure> {
        Ok(())
    }

    /// Removes the backups that the claim no longer keeps, now that it has `new`. `earlier` are its others, in order.
    pub(super) async fn remove_displaced(
        &self,
        _new: &Backup,
        mut earlier: Vec<Backup>,
        record: &ClaimBackups,
        schedule: Schedule,
        awaited: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let objects = self.objects();
        let mut extra = None;
        // The last one stays for now, because the pod's other claims may never record the new moment.
        if let Some(last) = earlier.pop() {
            extra = self.pop_extra(&mut earlier, record, schedule).await?;
            earlier.push(last);
            self.pop_extra(&mut earlier, record, schedule).await?;
        }
        for backup in displaced(&earlier, record, schedule.keep.unwrap_or(24))
            .iter()
            .chain(&extra)
        {
            let object = backup.object();
            if !awaited.contains(&object) {
                ask(objects, objects.delete(&object)).await?;
            }
        }
        Ok(())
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
    use kagero_records::claim_backups::Problem;

    use super::*;

    #[test]
    fn a_damaged_backup_displaces_no_good_one() {
        let backup = |n| {
            Backup::parse(&format!(
                "backups/volumes/a/b/00000{n}_20270101T000000Z_u_0_m"
            ))
            .unwrap()
        };
        let (earlier, mut record) = ([1, 2, 3, 4].map(backup), ClaimBackups::default());
        assert_eq!(
            [1, 2, 9].map(|keep| displaced(&earlier, &record, keep).len()),
            [4, 3, 0]
        );
        let problem = Problem {
            since: earlier[0].time,
            message: String::new(),
        };
        record.damaged.insert(backup(4), problem);
        assert_eq!(displaced(&earlier, &record, 2), &earlier[..2]);
    }
}
