//! [`FolderWriter`]: the steps of one backup of one folder, which schedules, departures and moves all take.

use std::cell::Cell;
use std::rc::Rc;

use jiff::Timestamp;
use kagero_interfaces::repositories::{Capture, Engine, Failure, Version};
use kagero_interfaces::volumes::VolumeStore;
use kagero_records::claim_backups::Backup;
use serde::{Deserialize, Serialize};

use super::depot::{Comparison, Depot, Holding, LastBackup, NewBackup, Occasion, counted};

/// The name of the record with a folder's [`LastBackup`]. No release takes it for a folder's own record.
pub(crate) fn last_backup_record(folder: &str) -> String {
    format!("backup-{folder}")
}

/// The name of the record with a folder's [`StampedBackup`].
pub(crate) fn stamp_record(folder: &str) -> String {
    format!("stamp-{folder}")
}

/// A backup that has all of its folder, as long as that has this [`Engine::stamp`].
#[derive(Serialize, Deserialize)]
pub(crate) struct StampedBackup {
    pub(crate) backup: Backup,
    pub(crate) stamp: u64,
}

impl StampedBackup {
    /// A damaged record says nothing.
    pub(crate) async fn read(store: &VolumeStore, folder: &str) -> Result<Option<Self>, String> {
        let records = store.disk().records().await;
        let records =
            records.map_err(|error| format!("cannot read the records of the folders: {error}"))?;
        let stored = records.get(&stamp_record(folder));
        Ok(stored.and_then(|stored| serde_json::from_slice(stored).ok()))
    }

    /// `None` removes the record.
    pub(crate) async fn write(
        stamped: Option<Self>,
        store: &VolumeStore,
        folder: &str,
    ) -> Result<(), String> {
        let content = stamped.map(|it| serde_json::json!(it).to_string().into());
        let written = store
            .disk()
            .write_record(&stamp_record(folder), content)
            .await;
        written.map_err(|error| format!("cannot write the stamp of folder {folder}: {error}"))
    }
}

async fn write_last_backup(
    store: &VolumeStore,
    folder: &str,
    last: LastBackup,
) -> Result<(), String> {
    let (name, content) = (
        last_backup_record(folder),
        serde_json::json!(last).to_string(),
    );
    let written = store.disk().write_record(&name, Some(content.into())).await;
    written.map_err(|error| error.to_string())
}

/// Records that a folder begins empty on purpose, so that its claim's earlier backups are not taken for later data.
pub(crate) async fn record_empty_start(
    store: &VolumeStore,
    folder: &str,
    time: Timestamp,
) -> Result<(), String> {
    let last = LastBackup {
        after: 0,
        time,
        mark: time,
    };
    write_last_backup(store, folder, last).await
}

/// A folder that has been compared with the store.
pub(crate) struct FolderWriter<'a> {
    depot: &'a dyn Depot,
    store: &'a VolumeStore,
    folder: &'a str,
    holding: Holding,
    pub(crate) comparison: Comparison,
    /// The bytes that the store has taken.
    pub(crate) uploaded: Rc<Cell<u64>>,
    /// The name of the repository, once it is open.
    repository: String,
}

/// Adds what the disk says about the folder's last backup. A damaged record says nothing, nor does a disk without
/// the folder, which may not be mounted yet.
pub(crate) async fn with_last_backup(
    holding: &Holding,
    store: &VolumeStore,
    folder: &str,
) -> Result<Holding, Failure> {
    let records = store.disk().records().await.map_err(|error| {
        Failure::Machine(format!("cannot read the records of the folders: {error}"))
    })?;
    let last_backup = match records.get(&last_backup_record(folder)) {
        Some(stored) => serde_json::from_slice(stored).ok(),
        None => store.has_folder(folder).then(LastBackup::default),
    };
    Ok(Holding {
        last_backup,
        ..holding.clone()
    })
}

impl<'a> FolderWriter<'a> {
    pub(crate) async fn compare(
        depot: &'a dyn Depot,
        (store, folder): (&'a VolumeStore, &'a str),
        holding: &Holding,
    ) -> Result<Self, Failure> {
        let holding = with_last_backup(holding, store, folder).await?;
        Ok(Self {
            comparison: depot.compare(&holding).await?,
            depot,
            store,
            folder,
            holding,
            uploaded: Rc::default(),
            repository: String::new(),
        })
    }

    /// Gives the folder a new mark without a backup, and then tells the cluster.
    pub(crate) async fn mark(mut self, time: Timestamp) -> Result<(), Failure> {
        let (Some(last), Comparison::Current(_)) = (&mut self.holding.last_backup, self.comparison)
        else {
            return Ok(());
        };
        last.mark = LastBackup::next_mark(Some(*last), time);
        let recorded = write_last_backup(self.store, self.folder, *last).await;
        recorded.map_err(Failure::Machine)?;
        self.depot.compare(&self.holding).await.map(drop)
    }

    /// Fails if the folder may add no backup.
    pub(crate) async fn capture(
        &mut self,
        engine: &dyn Engine,
    ) -> Result<Box<dyn Capture>, Failure> {
        let repository = counted(self.depot.open(&self.holding).await?, &self.uploaded);
        self.repository.clone_from(&repository.name);
        Ok(engine.capture(repository, self.store, self.folder))
    }

    /// Makes the result of [`Self::capture`] a backup of the moment `time`.
    pub(crate) async fn commit(
        &self,
        version: Version,
        time: Timestamp,
        occasion: Occasion,
        is_extra: bool,
    ) -> Result<Backup, Failure> {
        let before = self.comparison.clone().current()?;
        let recorded_after = self.holding.last_backup.map_or(0, |last| last.after);
        let after = recorded_after.max(before.map_or(0, |before| before.sequence));
        let mark = LastBackup::next_mark(self.holding.last_backup, time);
        let last = LastBackup { after, time, mark };
        // A full disk must not prevent a backup.
        let recorded = write_last_backup(self.store, self.folder, last).await;
        if let Err(error) = &recorded {
            tracing::warn!(folder = self.folder, %error, "cannot record a backup beside its folder, so a rollback to before it would go unnoticed");
        }
        let new = NewBackup {
            repository: self.repository.clone(),
            version,
            time,
            is_extra,
            occasion,
            is_recorded: recorded.is_ok(),
        };
        self.depot.commit(&self.holding, new).await
    }
}
