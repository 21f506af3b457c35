//! Removes a replaced folder instead of announcing it, if its claim holds a backup with all of it. That backup is read
//! back first, which only a node with an object store of its own can do.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_interfaces::repositories::Failure;
use kagero_records::claim_requests::held_backups;
use tokio::time::sleep;

use super::RETRY_DELAY;
use super::catalog::{FolderRecord, FolderRole};
use super::state::{State, volume_key};
use crate::backup::writer::StampedBackup;
use crate::volume_support::NodeVolumes;

impl NodeVolumes {
    /// Begins the check, if it can succeed. After it, the folder is [`FolderRole::Redundant`], or this returns false.
    pub(super) async fn may_be_redundant(
        &self,
        state: &State,
        claim: Option<&PersistentVolumeClaim>,
        folder: &str,
        record: &FolderRecord,
    ) -> Result<bool, String> {
        let task = format!("check {folder}");
        if self.is_running(&task) {
            return Ok(true);
        }
        let announcement = volume_key(&self.as_found(folder, record).volume_name());
        let is_open = self.own_depot().is_ok() && state.view.get(&announcement).is_none();
        let Some(claim) = claim.filter(|_| is_open).map(|it| it.metadata.clone()) else {
            return Ok(false);
        };
        let stamped = StampedBackup::read(self.volume_store()?, folder).await?;
        let is_held =
            |it: &StampedBackup| held_backups(&claim).any(|name| name == it.backup.object());
        let Some(stamped) = stamped.filter(is_held) else {
            return Ok(false);
        };
        let (this, folder, record) = (self.clone(), folder.to_owned(), record.clone());
        self.spawn_once(task, async move {
            let backup = stamped.backup.object();
            match this.mark_redundant(&folder, &record, &stamped).await {
                Ok(()) => {
                    let message =
                        format!("The replaced folder {folder} goes: {backup} has all of it");
                    this.report_on_claim(&claim, "FolderRemoved", &message);
                }
                Err(why) => {
                    let message = format!("The replaced folder {folder} stays: {why}");
                    this.report_on_claim(&claim, "FolderLeft", &message);
                    if let Err(error) = this.forget_stamp(&folder).await {
                        this.warn_once(&folder, &error);
                        sleep(RETRY_DELAY).await;
                    }
                }
            }
        });
        Ok(true)
    }

    async fn mark_redundant(
        &self,
        folder: &str,
        record: &FolderRecord,
        StampedBackup { backup, stamp }: &StampedBackup,
    ) -> Result<(), String> {
        let (store, name) = (self.volume_store()?, backup.object());
        let ensure_unchanged = async || {
            let now = self.depots.engine.stamp(store, folder).await;
            let is_unchanged = now.map_err(|it: Failure| it.to_string())? == *stamp;
            let why = || format!("it may have changed since {name}");
            is_unchanged.then_some(()).ok_or_else(why)
        };
        ensure_unchanged().await?;
        if let Some(problem) = self.own_depot()?.verify(backup, u64::MAX).await.problem {
            return Err(format!("{name} cannot be read back: {problem}"));
        }
        ensure_unchanged().await?;
        let marked = FolderRecord {
            role: FolderRole::Redundant,
            is_listed: false,
            ..record.clone()
        };
        let mut is_same = false;
        let mark = |now: Option<FolderRecord>| {
            is_same = now.as_ref() == Some(record);
            if is_same { Some(marked) } else { now }
        };
        self.catalog.replace(folder, mark).await?;
        is_same
            .then_some(())
            .ok_or_else(|| "somebody has chosen it".to_owned())
    }

    async fn forget_stamp(&self, folder: &str) -> Result<(), String> {
        StampedBackup::write(None, self.volume_store()?, folder).await
    }

    /// Its record stays, and tells a restored state that the claim has had a newer folder.
    pub(super) async fn remove_redundant(&self, folder: &str) -> Result<(), String> {
        self.remove_folder(folder).await?;
        self.forget_stamp(folder).await?;
        let end = |record: &mut FolderRecord| record.role = FolderRole::Replaced;
        self.catalog
            .update(folder, FolderRole::Redundant, end)
            .await
    }
}
