//! Finds what a deleted claim has left, so that a restore can point its successor there. From then on `source.rs` decides.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_control::volumes::refill::{backup_for, named_backup};
use kagero_records::backups::{INTERVAL, KEEP};
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_records::claim_requests::HOLD;
use kagero_records::problems::SILENCE;
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_resource::cache::storage::{FOLLOW_PODS, folder_node, volume_name};
use kagero_resource::request::FORMER_UIDS;
use kagero_store::View;
use serde_json::Value;

use super::RESTORE_FROM;
use super::source::{found_folders, volume_of};
use crate::folders::state::{key_of, volume_key};
use crate::moves::read_object;

/// The annotations of Kagero that a restored claim keeps. The others describe its former volume.
const KEPT_ANNOTATIONS: [&str; 8] = [
    FORMER_UIDS,
    FAILOVER_AFTER,
    FOLLOW_PODS,
    HOLD,
    INTERVAL,
    KEEP,
    RESTORE_FROM,
    SILENCE,
];
/// The prefixes of the annotations that the cluster sets on a claim.
const CLUSTERS_PREFIXES: [&str; 4] = [
    "kagero.dev/",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
];

/// Where the data of a missing claim is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Remains {
    /// The claim never had a volume.
    Nowhere,
    /// Its volume was retained, and still names the claim's UID.
    Retained(String),
    /// Its volume describes storage that Kagero does not remove, such as a share on a file server.
    Outside(String),
    /// Only a backup has it.
    Backup(Backup),
    /// It cannot be had, for this reason.
    Lost(String),
}

/// The backup that continues the data of this very claim of the snapshot `saved`.
pub(super) fn fitting_backup(
    claim: &PersistentVolumeClaim,
    (saved, live): (&View, &View),
    backups: &[Backup],
) -> Option<Backup> {
    let meta = &claim.metadata;
    let mut record = ClaimBackups::of(live, &key_of(meta));
    let own = backups
        .iter()
        .filter(|backup| Some(&backup.uid) == meta.uid.as_ref());
    (record.newest, record.discarded) = (record.choose(own).cloned(), None);
    let volume = volume_of(saved, claim);
    let awaited = || Backup::parse(named_backup(claim).filter(|_| volume.is_none())?);
    let backup = backup_for(meta, volume.as_ref(), &record).or_else(awaited);
    backup.filter(|backup| {
        backups.contains(backup) && meta.namespace.as_ref() == Some(&backup.claim.namespace)
    })
}

fn read_volume(view: &View, name: &str) -> Option<PersistentVolume> {
    read_object(view, &volume_key(name))
}

/// Finds the data of a claim of the snapshot `saved` that the state `live` lacks.
pub(super) fn remains(
    claim: &PersistentVolumeClaim,
    (saved, live): (&View, &View),
    backups: &[Backup],
) -> Remains {
    let meta = &claim.metadata;
    let name = volume_name(claim).unwrap_or_default();
    if let Some(volume) = read_volume(live, name) {
        let spec = volume.spec.clone().unwrap_or_default();
        let is_folder = folder_node(&volume).is_some();
        let is_doomed = volume.metadata.deletion_timestamp.is_some()
            || (is_folder && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete"));
        match spec.claim_ref.and_then(|claim_ref| claim_ref.uid) {
            uid if uid == meta.uid && !is_doomed => return Remains::Retained(name.to_owned()),
            None if !is_doomed => return Remains::Outside(name.to_owned()),
            _ if is_folder => {}
            _ => {
                let why =
                    format!("its volume {name} is being deleted, or belongs to another claim");
                return Remains::Lost(why);
            }
        }
    } else if read_volume(saved, name).is_some_and(|volume| folder_node(&volume).is_none()) {
        return Remains::Outside(name.to_owned());
    }
    if let Some(found) =
        found_folders(live).find(|found| Some(&found.claim_uid) == meta.uid.as_ref())
    {
        return Remains::Lost(format!(
            "folder {} on node {} has newer data than any backup, and the restored claim will ask whether to use it; to use \
             a backup instead, first delete the PersistentVolume {}",
            found.folder,
            found.node,
            found.volume_name()
        ));
    }
    if let Some(backup) = fitting_backup(claim, (saved, live), backups) {
        return Remains::Backup(backup);
    }
    if name.is_empty() && named_backup(claim).is_none() {
        return Remains::Nowhere;
    }
    let is_namesake = |backup: &&Backup| backup.claim == key_of(meta);
    Remains::Lost(match backups.iter().rfind(is_namesake) {
        Some(other) => format!(
            "it has no backup, but another claim of this name has: create the claim with the annotation \
             {RESTORE_FROM}: {}",
            other.object()
        ),
        None => "its volume is gone, and it has no backup".to_owned(),
    })
}

/// Removes from a claim what ties it to its former volume.
pub(super) fn unbind(claim: &mut Value) {
    if let Some(spec) = claim["spec"].as_object_mut() {
        spec.remove("volumeName");
    }
    let annotations = claim["metadata"].get_mut("annotations");
    if let Some(annotations) = annotations.and_then(Value::as_object_mut) {
        annotations.retain(|name, _| {
            let is_clusters = CLUSTERS_PREFIXES
                .iter()
                .any(|prefix| name.starts_with(prefix));
            !is_clusters || KEPT_ANNOTATIONS.contains(&name.as_str())
        });
    }
}
