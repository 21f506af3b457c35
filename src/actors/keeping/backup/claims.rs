//! Decides where a restored claim gets its data from. It never gets an empty volume unless the operator allows that.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::found::FoundFolder;
use kagero_records::backups::{INTERVAL, KEEP, VolumeBackup};
use kagero_resource::cache::storage::{FOLLOW_PODS, annotation, folder_node, volume_name};
use kagero_store::View;
use serde_json::Value;

use super::RESTORE_FROM;

/// The annotations of Kagero that a user sets on a claim. The others describe the claim's former volume.
const USERS_ANNOTATIONS: [&str; 3] = [FOLLOW_PODS, INTERVAL, KEEP];
/// The prefixes of the annotations that the cluster sets on a claim.
const CLUSTERS_PREFIXES: [&str; 4] = [
    "kagero.dev/",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
];

/// Where the data of a missing claim is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source<'a> {
    /// The claim never had a volume.
    Nowhere,
    /// Its volume was retained, and still names the claim's UID.
    Retained(String),
    /// Its volume describes storage that Kagero does not remove, such as a share on a file server.
    Outside(String),
    /// Only a backup has it.
    Backup(&'a VolumeBackup),
    /// It cannot be had, for this reason.
    Lost(String),
}

/// The newest backup of this very claim. Before a restored claim has one, that is the backup it was restored from.
pub(super) fn fitting_backup<'a>(
    claim: &ObjectMeta,
    backups: &'a [VolumeBackup],
) -> Option<&'a VolumeBackup> {
    let mut in_namespace = backups
        .iter()
        .filter(|backup| Some(&backup.namespace) == claim.namespace.as_ref());
    let mut own = in_namespace.clone();
    let own = own.rfind(|backup| Some(&backup.uid) == claim.uid.as_ref());
    let source = annotation(claim, RESTORE_FROM);
    own.or_else(|| in_namespace.find(|backup| Some(backup.object.as_str()) == source))
}

fn read_volume(view: &View, name: &str) -> Option<PersistentVolume> {
    let record = view.get(&format!("persistentvolumes//{name}"))?;
    serde_json::from_slice(&record.value).ok()
}

/// Finds the data of a claim of the snapshot `saved` that the state `live` lacks.
pub(super) fn source<'a>(
    claim: &PersistentVolumeClaim,
    (saved, live): (&View, &View),
    backups: &'a [VolumeBackup],
) -> Source<'a> {
    let meta = &claim.metadata;
    let name = volume_name(claim).unwrap_or_default();
    if let Some(volume) = read_volume(live, name) {
        let spec = volume.spec.clone().unwrap_or_default();
        let is_folder = folder_node(&volume).is_some();
        let is_doomed = volume.metadata.deletion_timestamp.is_some()
            || (is_folder && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete"));
        match spec.claim_ref.and_then(|claim_ref| claim_ref.uid) {
            uid if uid == meta.uid && !is_doomed => return Source::Retained(name.to_owned()),
            None if !is_doomed => return Source::Outside(name.to_owned()),
            _ if is_folder => {}
            _ => {
                let why =
                    format!("its volume {name} is being deleted, or belongs to another claim");
                return Source::Lost(why);
            }
        }
    } else if read_volume(saved, name).is_some_and(|volume| folder_node(&volume).is_none()) {
        return Source::Outside(name.to_owned());
    }
    let announcements = live.range("persistentvolumes//found-");
    let mut found = announcements
        .filter_map(|(_, record)| FoundFolder::of(&serde_json::from_slice(&record.value).ok()?));
    if let Some(found) = found.find(|found| Some(&found.claim_uid) == meta.uid.as_ref()) {
        return Source::Lost(format!(
            "folder {} on node {} has newer data than any backup, and the restored claim will ask whether to use it; to use \
             a backup instead, first delete the PersistentVolume {}",
            found.folder,
            found.node,
            found.volume_name()
        ));
    }
    if let Some(backup) = fitting_backup(meta, backups) {
        return Source::Backup(backup);
    }
    if name.is_empty() && annotation(meta, RESTORE_FROM).is_none() {
        return Source::Nowhere;
    }
    let is_namesake = |backup: &&VolumeBackup| {
        (Some(&backup.namespace), Some(&backup.claim))
            == (meta.namespace.as_ref(), meta.name.as_ref())
    };
    Source::Lost(match backups.iter().rfind(is_namesake) {
        Some(other) => format!(
            "it has no backup, but another claim of this name has: create the claim with the annotation \
             {RESTORE_FROM}: {}",
            other.object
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
            !is_clusters || USERS_ANNOTATIONS.contains(&name.as_str())
        });
    }
}
