//! [`Catalog`]: what each folder on this node's disk is, and whether pods may use it.
//!
//! The cluster's state can go back in time, when it is restored from a snapshot. A disk cannot. So each folder has a
//! record on its own disk, and the record decides: of all copies of a volume, at most one is [`FolderRole::Current`].

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use kagero_agent::{Volume, VolumeContent};
use kagero_control::volumes::found::parse_folder_name;
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_interfaces::volumes::{FolderDisk, VolumeStore};
use kagero_records::found_folders::Rank;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::USE_FOLDER;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::backup::volumes::OutdatedFolders;
use crate::backup::writer::{last_backup_record, stamp_record};

/// How long the start of a pod waits for a folder that may be about to become current. That takes a few requests to the
/// object store.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(3);
/// The same for a folder that has made backups, until it is compared with them.
const COMPARISON_WAIT: Duration = Duration::from_secs(15);
/// How often the record is read during that wait.
const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a folder is to its claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum FolderRole {
    /// It has the claim's newest data, as far as this node knows.
    Current,
    /// It was downloaded in a move, and no pod has used it yet. `copy` is random, and tells two downloads apart.
    Arrived { copy: u64 },
    /// It was uploaded in a move, and has not changed since. Another node may have newer data.
    HandedOver { move_id: u64 },
    /// It is filled from a backup, and the claim has yet to give up its present folder.
    Prepared,
    /// The claim has got a newer folder.
    Replaced,
    /// It was replaced, and is being removed, because a checked backup has all of it.
    Redundant,
    /// Its volume was deleted, and the folder was kept. A new claim with the same name does not care about it.
    Released,
    /// Its record cannot be read.
    Unknown,
}

/// The record of a folder, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FolderRecord {
    pub(crate) claim: ObjectKey,
    pub(crate) claim_uid: String,
    /// The PersistentVolume that named the folder last. Only its deletion may remove the folder.
    pub(crate) volume: String,
    /// See `kubernetes/control/volumes/found.rs`.
    pub(crate) generation: u64,
    #[serde(rename = "standing")]
    pub(crate) role: FolderRole,
    /// The node in that PersistentVolume, if one has named the folder or is about to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// Whether a [`FolderRole::Replaced`] folder may have writes that are nowhere else, and nobody has dismissed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_listed: bool,
}

impl FolderRecord {
    /// What a folder's name says. That is all there is for a folder of a release without records.
    fn from_name(folder: &str) -> Option<Self> {
        // An interrupted download leaves a folder whose name has a suffix.
        let (name, role) = match folder.split_once('~') {
            Some((name, _)) => (name, FolderRole::Released),
            None => (folder, FolderRole::Current),
        };
        let (claim, uid, generation) = parse_folder_name(name)?;
        Some(Self {
            claim,
            claim_uid: uid.to_owned(),
            volume: format!("pvc-{uid}"),
            generation,
            role,
            node: None,
            is_listed: false,
        })
    }

    fn decode(folder: &str, stored: &[u8]) -> Option<Self> {
        serde_json::from_slice(stored).ok().or_else(|| {
            Some(Self {
                role: FolderRole::Unknown,
                ..Self::from_name(folder)?
            })
        })
    }

    /// Whether the folder may have the newest data for a claim of its name, which has this UID or does not exist. The
    /// copy of a move may, if the claim that was moving is gone: then nothing shows that the move was completed.
    pub(crate) fn may_be_newest(&self, claim_uid: Option<&str>) -> bool {
        match self.role {
            FolderRole::Current => true,
            FolderRole::Arrived { .. } | FolderRole::HandedOver { .. } | FolderRole::Unknown => {
                claim_uid != Some(&self.claim_uid)
            }
            FolderRole::Prepared
            | FolderRole::Replaced
            | FolderRole::Redundant
            | FolderRole::Released => false,
        }
    }

    /// The rank with which the folder is announced.
    pub(crate) fn rank(&self) -> Rank {
        match self.role {
            FolderRole::Replaced => Rank::GivenUp,
            _ => Rank::MayBeNewest,
        }
    }

    /// The node that has used the folder, unless that is `own`. This folder may then be an old clone of that node's.
    pub(crate) fn other_node(&self, own: &str) -> Option<&str> {
        self.node.as_deref().filter(|node| *node != own)
    }

    /// Tells the operator how to run pods on this folder although it is not current.
    pub(crate) fn override_advice(&self, folder: &str) -> String {
        let ObjectKey { namespace, name } = &self.claim;
        format!(
            "To use this copy anyway, and give up whatever is newer: `kubectl annotate --overwrite -n {namespace} pvc \
             {name} {USE_FOLDER}={folder}`"
        )
    }

    /// Why no pod may use the folder; `None` if pods may.
    pub(crate) fn objection(&self, folder: &str) -> Option<String> {
        let why = match self.role {
            FolderRole::Current | FolderRole::Released => return None,
            FolderRole::Arrived { .. } => {
                "has just been moved here, and is not yet known to be the only copy in use"
            }
            FolderRole::HandedOver { .. } => {
                "was handed over to another node, which may have newer data"
            }
            FolderRole::Prepared => "was filled for a restore that has not switched to it",
            FolderRole::Replaced => "is an older copy: the claim had a newer folder after it",
            FolderRole::Redundant => {
                return Some(format!(
                    "folder {folder} was replaced, and may be partly removed. `kagero backup restore` brings its data back"
                ));
            }
            FolderRole::Unknown => "has a damaged record, so it may be an older copy",
        };
        let advice = self.override_advice(folder);
        Some(format!(
            "folder {folder} {why}. A node with a newer copy attaches it when it joins. {advice}"
        ))
    }
}

/// The records of this node's folders. It is empty if the runtime has no disk.
///
/// Invariant: after [`Self::load`], `records` has what the disk has, plus the folders in `unrecorded`. No record is
/// written before that.
pub(crate) struct Catalog {
    disk: Option<Arc<dyn FolderDisk>>,
    records: RefCell<BTreeMap<String, FolderRecord>>,
    /// The folders whose entry in `records` was derived from their name.
    unrecorded: RefCell<BTreeSet<String>>,
    /// Whether the records are loaded. The lock also lets only one task change a record at a time.
    is_loaded: Mutex<bool>,
}

impl Catalog {
    pub(crate) fn new(runtime: &dyn ContainerRuntime) -> Self {
        Self {
            disk: runtime.volume_store().map(VolumeStore::disk),
            records: RefCell::default(),
            unrecorded: RefCell::default(),
            is_loaded: Mutex::new(false),
        }
    }

    /// Reads the disk, unless that has been done.
    pub(crate) async fn load(&self) -> Result<(), String> {
        let mut is_loaded = self.is_loaded.lock().await;
        let Some(disk) = self.disk.as_ref().filter(|_| !*is_loaded) else {
            return Ok(());
        };
        let explain = |error| format!("cannot read which folders this node has: {error}");
        let stored = disk.records().await.map_err(explain)?;
        let folders = disk.list().await.map_err(explain)?;
        let mut records = self.records.borrow_mut();
        for (folder, content) in stored {
            records.extend(FolderRecord::decode(&folder, &content).map(|record| (folder, record)));
        }
        for folder in folders {
            if !records.contains_key(&folder)
                && let Some(record) = FolderRecord::from_name(&folder)
            {
                self.unrecorded.borrow_mut().insert(folder.clone());
                records.insert(folder, record);
            }
        }
        *is_loaded = true;
        Ok(())
    }

    /// Takes in an existing folder that has appeared since [`Self::load`], as `kagero remove` brings one.
    pub(crate) fn take_in(&self, folder: &str) {
        if self.get(folder).is_none()
            && let Some(record) = FolderRecord::from_name(folder)
        {
            self.unrecorded.borrow_mut().insert(folder.to_owned());
            self.records.borrow_mut().insert(folder.to_owned(), record);
        }
    }

    /// The names of all folders with a record. A record may outlive its folder.
    pub(crate) fn names(&self) -> Vec<String> {
        self.records.borrow().keys().cloned().collect()
    }

    pub(crate) fn get(&self, folder: &str) -> Option<FolderRecord> {
        self.records.borrow().get(folder).cloned()
    }

    /// Whether only the folder's name says what it is.
    pub(crate) fn is_unrecorded(&self, folder: &str) -> bool {
        self.unrecorded.borrow().contains(folder)
    }

    /// Whether an existing folder holds nothing.
    pub(crate) async fn is_empty(&self, folder: &str) -> Result<bool, String> {
        let Some(disk) = &self.disk else {
            return Ok(true);
        };
        let is_empty = disk.is_empty(folder).await;
        is_empty.map_err(|error| format!("cannot read folder {folder}: {error}"))
    }

    /// Replaces a record durably with the result of `change`, which gets the present record. `None` means no record.
    pub(crate) async fn replace(
        &self,
        folder: &str,
        change: impl FnOnce(Option<FolderRecord>) -> Option<FolderRecord>,
    ) -> Result<(), String> {
        self.write(folder, false, change).await
    }

    /// Records a folder that begins empty.
    pub(crate) async fn begin_empty(
        &self,
        folder: &str,
        record: FolderRecord,
    ) -> Result<(), String> {
        self.write(folder, true, |_| Some(record)).await
    }

    async fn write(
        &self,
        folder: &str,
        begins_empty: bool,
        change: impl FnOnce(Option<FolderRecord>) -> Option<FolderRecord>,
    ) -> Result<(), String> {
        let Some(disk) = &self.disk else {
            return Ok(());
        };
        // The lock is held until the record is on the disk.
        let is_loaded = self.is_loaded.lock().await;
        assert!(
            *is_loaded,
            "a record must be read before it is replaced, or an old copy could become current"
        );
        let old = self.get(folder);
        assert!(
            old.is_some() || !self.is_unrecorded(folder),
            "an unrecorded folder has an entry from its name"
        );
        let new = change(old.clone());
        if new == old && !self.is_unrecorded(folder) {
            return Ok(());
        }
        let content = new
            .as_ref()
            .map(|record| serde_json::to_vec(record).expect("a record serialises into memory"));
        let written = match content {
            Some(content) if begins_empty && old.is_none() => {
                disk.write_first_record(folder, content).await
            }
            Some(content) => disk.write_record(folder, Some(content)).await,
            None => remove_records(&**disk, folder).await,
        };
        written.map_err(|error| format!("cannot write the record of folder {folder}: {error}"))?;
        self.unrecorded.borrow_mut().remove(folder);
        let mut records = self.records.borrow_mut();
        records.remove(folder);
        records.extend(new.map(|record| (folder.to_owned(), record)));
        Ok(())
    }

    /// Changes a record, if there is one and its role is still `expected`.
    pub(crate) async fn update(
        &self,
        folder: &str,
        expected: FolderRole,
        change: impl FnOnce(&mut FolderRecord),
    ) -> Result<(), String> {
        self.replace(folder, |mut record| {
            if let Some(record) = record.as_mut().filter(|record| record.role == expected) {
                change(record);
            }
            record
        })
        .await
    }
}

/// The folder's own record goes last. A folder with a long name has no others.
async fn remove_records(disk: &dyn FolderDisk, folder: &str) -> std::io::Result<()> {
    for name in [last_backup_record(folder), stamp_record(folder)] {
        match disk.write_record(&name, None).await {
            Err(error) if error.kind() != ErrorKind::InvalidFilename => return Err(error),
            _ => {}
        }
    }
    disk.write_record(folder, None).await
}

/// Fails, with the reason, if the record of this folder says that it may be an older copy.
pub async fn ensure_current_on(disk: &dyn FolderDisk, folder: &str) -> Result<(), String> {
    let records = disk.records().await;
    let records =
        records.map_err(|error| format!("cannot read the records of the folders: {error}"))?;
    let record = match records.get(folder) {
        Some(stored) => FolderRecord::decode(folder, stored),
        None => FolderRecord::from_name(folder),
    };
    let objection = record.and_then(|record| record.objection(folder));
    objection.map_or(Ok(()), Err)
}

/// Fails if a pod with these volumes would start on a folder that may not have its claim's newest data. This reads the
/// disk, because the leader may send a pod before this node has any copy of the state.
pub async fn check_before_start(
    runtime: &dyn ContainerRuntime,
    volumes: &[Volume],
    outdated: Option<OutdatedFolders>,
) -> Result<(), String> {
    let folders = volumes.iter().filter_map(|volume| match &volume.content {
        VolumeContent::Folder { path } => path.trim_end_matches('/').rsplit('/').next(),
        _ => None,
    });
    let folders: Vec<&str> = folders.collect();
    let Some(store) = runtime.volume_store().filter(|_| !folders.is_empty()) else {
        return Ok(());
    };
    let deadline = Instant::now() + CONFIRMATION_WAIT;
    loop {
        let records = store.disk().records().await;
        let records =
            records.map_err(|error| format!("cannot read the records of the folders: {error}"))?;
        if let Some(outdated) = &outdated {
            let has_backups = |folder: &&str| records.contains_key(&last_backup_record(folder));
            let has_backups = folders.iter().any(has_backups);
            let patience = if has_backups {
                COMPARISON_WAIT
            } else {
                CONFIRMATION_WAIT
            };
            outdated.await_comparison(patience).await;
        }
        let objection = folders.iter().find_map(|folder| {
            let own = || FolderRecord::decode(folder, records.get(*folder)?)?.objection(folder);
            own().or_else(|| outdated.as_ref()?.objection(folder))
        });
        match objection {
            None => return Ok(()),
            Some(objection) if Instant::now() >= deadline => return Err(objection),
            Some(_) => sleep(CONFIRMATION_POLL_INTERVAL).await,
        }
    }
}
