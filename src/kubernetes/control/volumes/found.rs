//! Folders that no PersistentVolume names. They appear when the cluster's state is restored from a snapshot that is
//! older than the disks, or is lost.
//!
//! A node announces such a *found folder* as a released PersistentVolume with the name `found-…`, so that the leader
//! knows about it and an operator can handle it with `kubectl`. `attach.rs` gives it back to its claim.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
pub use kagero_resource::cache::claim_phase::{Attachment, parse_folder_name, volume_generation};
use kagero_resource::cache::claim_phase::{Phase, refilled_generation};
use kagero_resource::cache::storage::{
    FOLDER_FINALIZER, FOUND_FOR, GENERATION, LOCAL_PATH, PROVISIONED_BY, START_EMPTY, USE_FOLDER,
    annotation, folder_name_of, folder_node, parse_move_id, volume_name,
};
use kagero_resource::{ObjectKey, Request, ResourceName};
use serde_json::json;

use super::local_path::{WRITER, node_affinity};

/// The start of the name of a PersistentVolume that announces a found folder.
pub const NAME_PREFIX: &str = "found-";
/// Annotation of such a PersistentVolume: the other node on which the folder was last used.
pub(super) const COPIED_FROM: &str = "kagero.dev/copied-from";

/// A folder with a claim's data that no PersistentVolume names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundFolder {
    /// The node that has the folder.
    pub node: String,
    /// The folder's name.
    pub folder: String,
    /// The claim that used the folder last.
    pub claim: ObjectKey,
    /// The UID of that claim.
    pub claim_uid: String,
    /// The folder's generation.
    pub generation: u64,
}

impl FoundFolder {
    /// The folder that `volume` announces; `None` for an ordinary volume.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        let claim_uid = annotation(&volume.metadata, FOUND_FOR)?.to_owned();
        let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
        Some(Self {
            node: folder_node(volume)?.to_owned(),
            folder: folder_name_of(volume)?.to_owned(),
            claim: ObjectKey::new(claim.namespace.clone()?, claim.name.clone()?),
            claim_uid,
            generation: parse_move_id(&volume.metadata, GENERATION)?,
        })
    }

    /// The name of the PersistentVolume that announces the folder.
    pub fn volume_name(&self) -> String {
        let (uid, generation, node) = (&self.claim_uid, self.generation, &self.node);
        format!("{NAME_PREFIX}{uid}-{generation}-{node}")
    }

    /// The request that announces the folder, which is at `path`.
    pub fn announce_request(&self, path: &str) -> Request {
        self.announce_copy_request(path, None)
    }

    /// The same for a folder that may be a clone of the one on the node `original`.
    pub fn announce_copy_request(&self, path: &str, original: Option<&str>) -> Request {
        let mut object = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {
                "name": self.volume_name(),
                "annotations": {
                    PROVISIONED_BY: LOCAL_PATH,
                    FOUND_FOR: self.claim_uid,
                    GENERATION: self.generation.to_string(),
                },
                "finalizers": [FOLDER_FINALIZER],
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                // The size is unknown, but the field is required.
                "capacity": {"storage": "1"},
                // No claim has this UID, so none is ever bound to this volume.
                "claimRef": {
                    "apiVersion": "v1",
                    "kind": "PersistentVolumeClaim",
                    "namespace": self.claim.namespace,
                    "name": self.claim.name,
                    "uid": "found",
                },
                "local": {"path": path},
                "nodeAffinity": node_affinity(&self.node),
                "persistentVolumeReclaimPolicy": "Retain",
            },
        });
        if let Some(node) = original {
            object["metadata"]["annotations"][COPIED_FROM] = node.into();
        }
        WRITER.create(ResourceName::of::<PersistentVolume>(), "", object)
    }

    /// Tells the operator about the folder, and how to decide.
    pub fn question(&self) -> String {
        let (folder, node) = (&self.folder, &self.node);
        let ObjectKey { namespace, name } = &self.claim;
        format!(
            "Folder {folder} on node {node} holds data of a claim {namespace}/{name}, but belongs to no volume. To use \
             that data: `kubectl annotate --overwrite -n {namespace} pvc {name} {USE_FOLDER}={folder}`. To go on \
             without it, use the value `{START_EMPTY}`; the folder then stays on the disk"
        )
    }
}

/// The generation of the folder that a claim has in `volume`, or is about to get.
pub fn claim_generation(claim: &PersistentVolumeClaim, volume: Option<&PersistentVolume>) -> u64 {
    let awaited = match Phase::of(claim, None) {
        Phase::Attaching(attachment, _) => Some(attachment.generation),
        other => other.move_id(),
    };
    let refilled = Some(refilled_generation(&claim.metadata));
    let generations = [awaited, refilled, volume.map(volume_generation)];
    generations.into_iter().flatten().max().unwrap_or_default()
}

/// A generation above `last`. It is the time, unless a clock is or was wrong.
pub fn generation_after(last: u64, now: Timestamp) -> u64 {
    let now = u64::try_from(now.as_second()).unwrap_or_default();
    now.max(last.saturating_add(1))
}

/// Whether the folder that a claim is about to get is its first. A claim that was created from another claim's manifest
/// may have that claim's annotations, but has no volume's name yet.
pub fn is_first_folder(claim: &PersistentVolumeClaim) -> bool {
    volume_name(claim).is_none() || claim_generation(claim, None) == 0
}
