//! Finds out whether a folder is older than its claim's backups, as after a rollback of its disk, or on a clone.
//! Where no backup shows a rollback, the folder's [`FolderMark`] may. Nothing is left to choose then, so it is a [`Loss`].

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_control::volumes::refill::first_generation;
use kagero_interfaces::repositories::Failure;
use kagero_records::claim_backups::{Backup, ClaimBackups, FolderMark, UNCHANGED_CONDITION};
use kagero_records::losses::{LOST_WRITES, Loss};
use kagero_resource::ObjectKey;
use kagero_resource::request::time;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::manifest::Stored;
use super::member::unreachable;
use super::{Holding, MemberDepot};
use crate::backup::WRITER;
use crate::backup::source::volume_of;

/// The last backup that a folder has begun to commit. It is on the folder's disk before the store has that backup, so no
/// crash makes a folder look older than it is. The default is that of a folder without any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// The highest sequence that a backup before it has had.
    pub after: u64,
    /// The moment that it holds.
    pub time: Timestamp,
    /// See [`FolderMark`]. The folder has all that was written before this moment.
    #[serde(default)]
    pub mark: Timestamp,
}

impl LastBackup {
    /// The mark for something that happens at `time`. It is later than the last one, whatever the clock says.
    pub(crate) fn next_mark(last: Option<Self>, time: Timestamp) -> Timestamp {
        let least = last.and_then(|last| last.mark.checked_add(SignedDuration::from_nanos(1)).ok());
        least.map_or(time, |least| least.max(time))
    }
}

/// How a folder compares with the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// No backup has later data. Holds the newest one that can be restored.
    Current(Option<Backup>),
    /// This backup has data that the folder never had.
    Behind(Backup),
}

impl Comparison {
    /// The newest backup, or the reason why the folder may add none.
    pub fn current(self) -> Result<Option<Backup>, Failure> {
        match self {
            Self::Current(newest) => Ok(newest),
            Self::Behind(later) => Err(Failure::Refused(Self::question(&later))),
        }
    }

    /// Says who decides about a folder that is behind this backup, and how.
    pub fn question(later: &Backup) -> String {
        let ObjectKey { namespace, name } = &later.claim;
        format!(
            "its folder is older than {}: the disk or the cluster's state was rolled back, or a clone has made that \
             backup. To go on from the backup: `kagero backup restore --namespace {namespace} --claim {name}`. To go on \
             from this folder, say `discard` instead of `restore`",
            later.object()
        )
    }
}

impl Holding {
    /// Whether this folder has not made the backup, and nobody has decided to go on without it.
    pub(crate) fn lacks(&self, backup: &Backup, record: &ClaimBackups) -> bool {
        let is_later = |last: LastBackup| backup.sequence > last.after && backup.time > last.time;
        let is_unknown = self.last_backup.is_some_and(is_later)
            || record.ahead_of_folder.as_ref() == Some(backup);
        let is_of_this_folder = backup.generation == self.generation && backup.sequence > 0;
        backup.uid == self.claim.uid
            && backup.is_after(record.discarded.as_ref())
            && (backup.generation > self.generation
                || is_of_this_folder && is_unknown && !record.damaged.contains_key(backup))
    }
}

impl MemberDepot {
    /// Also returns all backups of the claim's name.
    pub(super) async fn compare_listed(
        &self,
        holding: &Holding,
    ) -> Result<(Comparison, Vec<Backup>), Failure> {
        // The state comes first, so that no record is replaced by an older listing.
        let (view, key) = (self.view().await?, holding.claim.key());
        let claim = self.held(&view, holding)?;
        let since =
            volume_of(&view, &claim).map_or(0, |volume| first_generation(&claim.metadata, &volume));
        let (mut record, listed) = (
            ClaimBackups::of(&view, &key),
            self.listed(Some(&key)).await?,
        );
        record.follow(&listed);
        let later = self.later_backup(holding, &record, &listed).await?;
        let is_news = record.ahead_of_folder != later;
        let mark = match later {
            None => self.new_mark(holding, &claim, &record).await?,
            Some(_) => None,
        };
        let note = |record: &mut ClaimBackups| {
            record.ahead_of_folder.clone_from(&later);
            record.folder_mark = mark.clone().or(record.folder_mark.take());
        };
        note(&mut record);
        if !self.swap(&view, &record).await? && (is_news || mark.is_some()) {
            self.update_held(holding, &note).await?;
        }
        let usable = listed.iter().filter(|backup| {
            backup.uid == holding.claim.uid
                && backup.is_since(since)
                && !record.damaged.contains_key(backup)
        });
        let newest = record.choose(usable).cloned();
        let comparison = later.map_or(Comparison::Current(newest), Comparison::Behind);
        Ok((comparison, listed))
    }

    pub(super) fn folder_mark(&self, holding: &Holding, time: Timestamp) -> FolderMark {
        FolderMark {
            claim_uid: holding.claim.uid.clone(),
            node: self.node.clone(),
            generation: holding.generation,
            time,
        }
    }

    /// The folder's mark, if the record must take it. If it has gone back, the loss is noted first.
    async fn new_mark(
        &self,
        holding: &Holding,
        claim: &PersistentVolumeClaim,
        record: &ClaimBackups,
    ) -> Result<Option<FolderMark>, Failure> {
        let Some(last) = holding.last_backup else {
            return Ok(None);
        };
        let (own, known) = (self.folder_mark(holding, last.mark), &record.folder_mark);
        let time = Some(own.time).filter(|time| *time != Timestamp::default());
        if !known.as_ref().is_some_and(|known| known.is_ahead_of(&own)) {
            return Ok(Some(own).filter(|own| time.is_some() && known.as_ref() != Some(own)));
        }
        let (key, now) = (holding.claim.key(), self.reporter.clock.wall_time());
        tracing::warn!(claim = %key, node = self.node, "the disk of a claim's folder was rolled back");
        let loss = Loss {
            claim_uid: own.claim_uid.clone(),
            node: own.node.clone(),
            // A mark of a clock that was ahead vouches for nothing.
            after: time.filter(|time| *time <= now),
            until: now,
        };
        let annotations = json!({LOST_WRITES: loss.added_to(&claim.metadata)});
        let patch = json!({"metadata": {"uid": own.claim_uid, "annotations": annotations}});
        let request = WRITER.patch::<PersistentVolumeClaim>(&key, patch);
        self.reporter.write(request).await.map_err(unreachable)?;
        Ok(Some(own))
    }

    async fn later_backup(
        &self,
        holding: &Holding,
        record: &ClaimBackups,
        listed: &[Backup],
    ) -> Result<Option<Backup>, Failure> {
        let Some(later) = listed.iter().rfind(|backup| holding.lacks(backup, record)) else {
            return Ok(None);
        };
        // An older release or a full disk makes backups that the folder does not record.
        let is_certain = later.generation > holding.generation
            || record.ahead_of_folder.as_ref() == Some(later)
            || match Stored::read(self.objects(), &later.object()).await {
                Ok(Stored::Manifest(manifest)) => manifest.is_recorded,
                Ok(Stored::Packed(_)) | Err(Failure::Damaged(_)) => false,
                Err(failure) => return Err(failure),
            };
        Ok(is_certain.then(|| later.clone()))
    }

    pub(super) async fn confirm_unchanged(
        &self,
        holding: &Holding,
        backup: &Backup,
    ) -> Result<(), Failure> {
        let now = self.reporter.clock.wall_time();
        if self.compare_listed(holding).await?.0.current()?.as_ref() != Some(backup) {
            let why = format!("{} is damaged or gone", backup.object());
            return Err(Failure::Refused(why));
        }
        let condition = json!({
            "type": UNCHANGED_CONDITION,
            "status": "True",
            "reason": "BackupIsCurrent",
            "message": backup.object(),
            "lastProbeTime": time::text(now),
            "lastTransitionTime": time::text(backup.time),
        });
        let status = json!({"conditions": [condition]});
        let request = WRITER.merge_status::<PersistentVolumeClaim>(&backup.claim, status);
        let written = self.reporter.write(request).await;
        written.map(drop).map_err(unreachable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::depot::ClaimId;

    fn backup(sequence: u64, hour: u8, generation: u64) -> Backup {
        let name = format!("{sequence:06}_20270101T{hour:02}0000Z_u_{generation}_m");
        Backup::parse(&format!("backups/volumes/a/b/{name}")).unwrap()
    }

    #[test]
    fn a_clock_that_goes_back_takes_no_mark_back() {
        let [early, mark, late] = [1, 2, 3].map(|hour| backup(1, hour, 0).time);
        let last = Some(LastBackup {
            mark,
            ..LastBackup::default()
        });
        assert!(LastBackup::next_mark(last, early) > mark);
        assert_eq!(LastBackup::next_mark(last, late), late);
    }

    #[test]
    fn a_folder_lacks_only_backups_that_it_has_not_begun() {
        let holding = Holding {
            claim: ClaimId {
                namespace: "a".into(),
                name: "b".into(),
                uid: "u".into(),
            },
            generation: 5,
            last_backup: Some(LastBackup {
                after: 3,
                time: backup(4, 12, 5).time,
                ..LastBackup::default()
            }),
        };
        let mut record = ClaimBackups::default();
        for (what, backup, is_lacking) in [
            ("its last", backup(4, 12, 5), false),
            ("one of a clock that was ahead", backup(3, 23, 5), false),
            ("an attempt that arrived late", backup(4, 11, 5), false),
            ("one of a superseded folder", backup(9, 13, 4), false),
            ("one after a failed attempt", backup(4, 13, 5), true),
            ("one after a rollback", backup(5, 13, 5), true),
            ("one of a forgotten folder", backup(2, 1, 6), true),
        ] {
            assert_eq!(holding.lacks(&backup, &record), is_lacking, "{what}");
        }
        record.discard(&backup(5, 13, 5));
        assert!(!holding.lacks(&backup(5, 13, 5), &record));
    }
}
