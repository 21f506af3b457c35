//! [`FolderProvisioner`] creates and removes the folders of this node's PersistentVolumes, like an external provisioner
//! in Kubernetes.
//!
//! The actor reads this node's own copy of the state. `control/volumes` decides what to create or remove, and the node
//! agent mounts the folders into pods. The folder is always changed first, and the PersistentVolume object second. If
//! the process exits between the two steps, the next process repeats the work, so no folder is forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use memchr::memmem;

use super::moves::Moves;
pub use super::volume_support::Dependencies;
use kagero_control::Level;
use kagero_control::volumes::local_path::{self, FolderAction, folder_action, should_provision};
use kagero_resource::cache::storage::{RESTORE, class_name, parse_move_id};
use kagero_store::Record;

use super::volume_support::{DecodeLimiter, folder_of};
use crate::protocol::messages::{Consistency, GetView, Watch};

/// The key prefix that matches both `persistentvolumes/` and `persistentvolumeclaims/`.
const PREFIX: &str = "persistentvolume";
/// The delay before a failed operation is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The pause before the state is read again: after a watch has ended, or while this node has not joined a cluster.
const REREAD_DELAY: Duration = Duration::from_millis(500);

/// The actor. It only runs a `ProvisionerTask`, until the node stops.
pub struct FolderProvisioner(pub Dependencies);

impl Actor for FolderProvisioner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let provisioner = ProvisionerTask {
            deps: self.0.clone(),
            moves: Moves::new(self.0.clone()),
            limiter: DecodeLimiter::default(),
            last_errors: BTreeMap::new(),
            checked_volumes: BTreeSet::new(),
        };
        ctx.spawn(provisioner.run().into_actor(self));
    }
}

/// The task that watches PersistentVolumes and their claims, and creates or removes their folders.
struct ProvisionerTask {
    deps: Dependencies,
    /// Uploads and downloads the volumes that move between nodes.
    moves: Moves,
    limiter: DecodeLimiter,
    /// The last reported error for each claim or volume that failed, by the object's key.
    last_errors: BTreeMap<String, String>,
    /// The volumes of this node whose folders have been checked since this process started.
    checked_volumes: BTreeSet<String>,
}

impl ProvisionerTask {
    async fn run(mut self) {
        loop {
            let read = self.deps.read.send(GetView(Consistency::AtLeast(0)));
            let Ok(answer) = read.await else {
                // The node is stopping.
                return;
            };
            let Ok(view) = answer else {
                tokio::time::sleep(REREAD_DELAY).await;
                continue;
            };
            for (key, record) in view.range(PREFIX) {
                self.reconcile(key, record).await;
            }
            let watch = Watch {
                prefix: PREFIX.to_owned(),
                after: view.revision(),
            };
            // Drop the view early: while it exists, the old values of all changed objects stay in memory.
            drop(view);
            let Ok(Ok(mut changes)) = self.deps.watch.send(watch).await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let mut batch = std::mem::take(&mut changes.backlog);
            loop {
                for event in &batch {
                    if let Some(record) = &event.current {
                        self.reconcile(&event.key, record).await;
                    } else {
                        self.last_errors.remove(&*event.key);
                        self.checked_volumes.remove(&*event.key);
                    }
                }
                let next = changes.events.recv();
                batch = if self.last_errors.is_empty() {
                    match next.await {
                        Some(events) => events.to_vec(),
                        None => break,
                    }
                } else {
                    match tokio::time::timeout(RETRY_DELAY, next).await {
                        Ok(Some(events)) => events.to_vec(),
                        // Read the whole state again. This also retries the objects in `last_errors`.
                        Ok(None) | Err(_) => break,
                    }
                };
            }
            tokio::time::sleep(REREAD_DELAY).await;
        }
    }

    /// Creates or removes the folder for one claim or volume, if this node is responsible for it.
    async fn reconcile(&mut self, key: &str, record: &Record) {
        let json = &record.value;
        if !self.mentions_node(json) {
            return;
        }
        self.limiter.wait(json.len()).await;
        let result = if key.starts_with("persistentvolumeclaims/") {
            self.provision(json).await
        } else {
            if self.checked_volumes.insert(key.to_owned()) {
                self.check_folder(record).await;
            }
            self.reclaim(record).await
        };
        match result {
            Ok(()) => drop(self.last_errors.remove(key)),
            Err(message) => {
                tracing::warn!(
                    key,
                    message,
                    "cannot make or remove the folder of a PersistentVolume"
                );
                let previous_error = self.last_errors.insert(key.to_owned(), message.clone());
                if previous_error.as_ref() != Some(&message) {
                    self.report_failure(json, &message);
                }
            }
        }
    }

    /// Checks, once per process, whether the folder of a volume still exists. The folder may have been lost with the
    /// machine's disk. Reports a missing folder, and creates an empty folder if the StorageClass says `recreate-empty`.
    async fn check_folder(&mut self, record: &Record) {
        let Ok(volume) = serde_json::from_slice::<PersistentVolume>(&record.value) else {
            return;
        };
        let (Some(may_recreate), Some(folder)) = (
            local_path::may_recreate_local_folder(&volume, &self.deps.node),
            folder_of(&volume),
        ) else {
            return;
        };
        if self.deps.runtime.has_folder(folder) {
            return;
        }
        let (reason, message) = if may_recreate {
            let size = local_path::enforced_size(&volume);
            if let Err(error) = self.deps.runtime.make_folder(folder, size).await {
                tracing::warn!(folder, %error, "cannot recreate the folder of a PersistentVolume");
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
        self.deps
            .write_event("PersistentVolume", meta, Level::Warning, reason, message);
    }

    /// Whether the JSON contains this node's name. Most objects belong to other nodes, and this check avoids decoding
    /// them.
    fn mentions_node(&self, json: &Bytes) -> bool {
        let quoted_name = format!("\"{}\"", self.deps.node);
        memmem::find(json, quoted_name.as_bytes()).is_some()
    }

    /// Creates the folder for a claim that was assigned to this node, and then creates the PersistentVolume. If the
    /// claim's volume is moving here from another node, starts its download instead.
    async fn provision(&self, json: &Bytes) -> Result<(), String> {
        let Ok(claim) = serde_json::from_slice::<PersistentVolumeClaim>(json) else {
            return Ok(());
        };
        if !should_provision(&claim, &self.deps.node) {
            return Ok(());
        }
        let volume_name = local_path::volume_name(&claim.metadata);
        if let Some(move_id) = parse_move_id(&claim.metadata, RESTORE) {
            self.moves.start_download(&claim.metadata, move_id);
            return Ok(());
        }
        let class = class_name(&claim).unwrap_or_default();
        let class = self.deps.storage_class(class).await?;
        let folder = local_path::folder_name(&volume_name, &claim.metadata);
        let size = local_path::size_limit_for_claim(&claim, &class);
        let created = self.deps.runtime.make_folder(&folder, size).await;
        let path = created.map_err(|error| error.to_string())?;
        let request = local_path::create_volume_request(&claim, &class, &self.deps.node, &path);
        self.deps.submit(request).await.map(drop)
    }

    /// Handles a volume that is being deleted: removes the folder if the reclaim policy requires it, and then removes
    /// the volume's finalizer. If the volume is moving to another node, also starts its upload or removes the old local
    /// copy.
    async fn reclaim(&self, record: &Record) -> Result<(), String> {
        let Ok(mut volume) = serde_json::from_slice::<PersistentVolume>(&record.value) else {
            return Ok(());
        };
        volume.metadata.resource_version = Some(record.mod_revision.to_string());
        self.moves.reconcile(&volume);
        let Some(folder_action) = folder_action(&volume, &self.deps.node) else {
            return Ok(());
        };
        if let (FolderAction::Remove, Some(folder)) = (folder_action, folder_of(&volume)) {
            let removed = self.deps.runtime.remove_folder(folder).await;
            removed.map_err(|error| error.to_string())?;
        }
        self.deps
            .submit(local_path::remove_finalizer_request(&volume))
            .await
            .map(drop)
    }

    /// Writes a warning Event about a volume or a claim.
    fn report_failure(&self, json: &Bytes, message: &str) {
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
        self.deps
            .write_event(kind, &meta, Level::Warning, reason, message);
    }
}
