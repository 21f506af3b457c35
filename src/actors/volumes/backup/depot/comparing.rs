//! Finds out whether a folder is older than its claim's backups, as after a rollback of its disk, or on a clone.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_control::volumes::refill::first_generation;
use kagero_env::repositories::Failure;
use kagero_records::claim_backups::{Backup, ClaimBackups, UNCHANGED_CONDITION};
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
    /// The sequence of the backup before it.
    pub after: u64,
    /// The moment that it holds.
    pub time: Timestamp,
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
        record.ahead_of_folder.clone_from(&later);
        if !self.swap(&view, &record).await? && is_news {
            let note = |record: &mut ClaimBackups| record.ahead_of_folder.clone_from(&later);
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
