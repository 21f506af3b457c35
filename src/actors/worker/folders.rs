//! [`Folders`] makes and removes the folders of this node's PersistentVolumes, as a provisioner beside Kubernetes does.
//!
//! It reads this node's own copy of the state. What shall be made or removed is decided in `control/volumes`; pods mount
//! the folders through the agent. The folder of a volume exists before its object, and is gone before the object goes,
//! so none is forgotten when this process ends in between.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use memchr::memmem;

use super::moves::Moves;
pub use super::volume_support::Dependencies;
use super::volume_support::folder_of;
use crate::actors::protocol::messages::{Consistency, Read, Watch};
use crate::control::Level;
use crate::control::volumes::local_path::{self, FolderAction, folder_action, is_ordered_here};
use crate::resource::cache::storage::{RESTORE, class_name, mark};
use crate::store::Record;

/// The start of the keys of volumes and of claims.
const PREFIX: &str = "persistentvolume";
/// Pause before what failed is tried again.
const AGAIN: Duration = Duration::from_secs(5);
/// Pause before the state is read again, and while this node is not yet part of a cluster.
const PAUSE: Duration = Duration::from_millis(500);

/// The actor. It has one task, which lasts as long as the node.
pub struct Folders(pub Dependencies);

impl Actor for Folders {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let keeper = Keeper {
            around: self.0.clone(),
            moves: Moves::new(self.0.clone()),
            failed: BTreeMap::new(),
            found: BTreeSet::new(),
        };
        ctx.spawn(keeper.keep().into_actor(self));
    }
}

/// The state of the task.
struct Keeper {
    around: Dependencies,
    moves: Moves,
    /// What could not be done, by the object's key, with the error that was told.
    failed: BTreeMap<String, String>,
    /// The volumes of this node whose folders were looked for since its process began.
    found: BTreeSet<String>,
}

impl Keeper {
    async fn keep(mut self) {
        loop {
            let read = self.around.read.send(Read(Consistency::AtLeast(0)));
            let Ok(answer) = read.await else {
                // The node is stopping.
                return;
            };
            let Ok(view) = answer else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            for (key, record) in view.range(PREFIX) {
                self.look(key, record).await;
            }
            let watch = Watch {
                prefix: PREFIX.to_owned(),
                after: view.revision(),
            };
            // While it is held, nothing that has changed since can be freed.
            drop(view);
            let Ok(Ok(mut changes)) = self.around.watch.send(watch).await else {
                tokio::time::sleep(AGAIN).await;
                continue;
            };
            let mut batch = std::mem::take(&mut changes.backlog);
            loop {
                for event in &batch {
                    if let Some(record) = &event.current {
                        self.look(&event.key, record).await;
                    } else {
                        self.failed.remove(&*event.key);
                        self.found.remove(&*event.key);
                    }
                }
                let next = changes.events.recv();
                batch = if self.failed.is_empty() {
                    match next.await {
                        Some(events) => events.to_vec(),
                        None => break,
                    }
                } else {
                    match tokio::time::timeout(AGAIN, next).await {
                        Ok(Some(events)) => events.to_vec(),
                        // The state is read again, and with it what failed.
                        Ok(None) | Err(_) => break,
                    }
                };
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Does what one object asks of this node.
    async fn look(&mut self, key: &str, record: &Record) {
        let json = &record.value;
        if !self.names_node(json) {
            return;
        }
        let done = if key.starts_with("persistentvolumeclaims/") {
            self.make(json).await
        } else {
            if self.found.insert(key.to_owned()) {
                self.find_folder(record).await;
            }
            self.remove(record).await
        };
        match done {
            Ok(()) => drop(self.failed.remove(key)),
            Err(message) => {
                tracing::warn!(
                    key,
                    message,
                    "cannot make or remove the folder of a PersistentVolume"
                );
                let told = self.failed.insert(key.to_owned(), message.clone());
                if told.as_ref() != Some(&message) {
                    self.complain(json, &message);
                }
            }
        }
    }

    /// Checks, once since the node's process began, whether the folder of a volume still exists: it may be gone with
    /// the machine's disk. Reports a missing one, and makes an empty one if the volume's class says so.
    async fn find_folder(&mut self, record: &Record) {
        let Ok(volume) = serde_json::from_slice::<PersistentVolume>(&record.value) else {
            return;
        };
        let (Some(anew), Some(folder)) = (
            local_path::has_folder_here(&volume, &self.around.node),
            folder_of(&volume),
        ) else {
            return;
        };
        if self.around.runtime.has_folder(folder) {
            return;
        }
        let (reason, message) = if anew {
            let size = local_path::enforced_size(&volume);
            if let Err(error) = self.around.runtime.make_folder(folder, size).await {
                tracing::warn!(folder, %error, "cannot make the folder of a PersistentVolume anew");
                return;
            }
            (
                "VolumeRecreated",
                "its folder was gone, perhaps with the disk. Its class says recreate-empty, so it has a new, empty one",
            )
        } else {
            (
                "FolderMissing",
                "its folder is gone, perhaps with the disk. Its pods wait; to give up the data, delete the claim",
            )
        };
        let meta = &volume.metadata;
        self.around
            .tell("PersistentVolume", meta, Level::Warning, reason, message);
    }

    /// Whether an object may be for this node. Most are for others, and need not be decoded.
    fn names_node(&self, json: &Bytes) -> bool {
        let named = format!("\"{}\"", self.around.node);
        memmem::find(json, named.as_bytes()).is_some()
    }

    /// Makes the folder that a claim was promised, and then its volume.
    async fn make(&self, json: &Bytes) -> Result<(), String> {
        let Ok(claim) = serde_json::from_slice::<PersistentVolumeClaim>(json) else {
            return Ok(());
        };
        if !is_ordered_here(&claim, &self.around.node) {
            return Ok(());
        }
        let volume = local_path::volume_name(&claim.metadata);
        if let Some(mark) = mark(&claim.metadata, RESTORE) {
            self.moves.fetch(&claim.metadata, mark);
            return Ok(());
        }
        let class = class_name(&claim).unwrap_or_default();
        let class = self.around.class(class).await?;
        let folder = local_path::folder_name(&volume, &claim.metadata);
        let size = local_path::claimed_size(&claim, &class);
        let made = self.around.runtime.make_folder(&folder, size).await;
        let path = made.map_err(|error| error.to_string())?;
        let volume = local_path::volume(&claim, &class, &self.around.node, &path);
        self.around.submit(volume).await.map(drop)
    }

    /// Removes the folder of a volume that is being deleted, if its policy says so, and lets the volume go.
    async fn remove(&self, record: &Record) -> Result<(), String> {
        let Ok(mut volume) = serde_json::from_slice::<PersistentVolume>(&record.value) else {
            return Ok(());
        };
        volume.metadata.resource_version = Some(record.mod_revision.to_string());
        self.moves.look(&volume);
        let Some(folder_action) = folder_action(&volume, &self.around.node) else {
            return Ok(());
        };
        if let (FolderAction::Remove, Some(folder)) = (folder_action, folder_of(&volume)) {
            let removed = self.around.runtime.remove_folder(folder).await;
            removed.map_err(|error| error.to_string())?;
        }
        self.around
            .submit(local_path::let_go(&volume))
            .await
            .map(drop)
    }

    /// Writes an Event about a volume or a claim.
    fn complain(&self, json: &Bytes, message: &str) {
        let Ok(object) = serde_json::from_slice::<serde_json::Value>(json) else {
            return;
        };
        let Ok(meta) = serde_json::from_value(object["metadata"].clone()) else {
            return;
        };
        let is_claim = object["kind"] == "PersistentVolumeClaim";
        let (kind, reason) = if is_claim {
            ("PersistentVolumeClaim", "ProvisioningFailed")
        } else {
            ("PersistentVolume", "VolumeFailedDelete")
        };
        self.around
            .tell(kind, &meta, Level::Warning, reason, message);
    }
}
