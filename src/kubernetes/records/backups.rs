//! How a backup or a restore is asked for, and what the cluster answers. "Claim" means a PersistentVolumeClaim.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::storage::annotation;
use serde::{Deserialize, Serialize};

/// Annotation of a claim: the time between two backups of its volume.
pub const INTERVAL: &str = "kagero.dev/backup";
/// Annotation of a claim: how many of its backups stay.
pub const KEEP: &str = "kagero.dev/backup-keep";
/// Annotation of a claim with [`INTERVAL`], or of [`STATE_NAMESPACE`]: each new value asks for one backup.
pub const REQUEST: &str = "kagero.dev/backup-request";
/// Annotation beside [`REQUEST`]: an [`Answer`], as JSON.
pub const ANSWER: &str = "kagero.dev/backup-answer";
/// Annotation of [`STATE_NAMESPACE`], by the leader: an [`Answer`] that says whether the object store can do without the
/// old secret. Its request is `NEW-OLD`, by fingerprints. It has neither backup nor error while the leader works.
pub const KEY_ANSWER: &str = "kagero.dev/backup-key";
/// The namespace that stands for the whole state, in requests and in Events.
pub const STATE_NAMESPACE: &str = "kube-system";

/// The answer to a [`REQUEST`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The value of the request.
    pub request: String,
    /// The snapshot's id, or the name of the volume's backup in the object store; "" after an error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub backup: String,
    /// Why there is no backup.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl Answer {
    /// The answer to an object's newest request, if that has one.
    pub fn of(meta: &ObjectMeta) -> Option<Self> {
        let answer: Self = serde_json::from_str(annotation(meta, ANSWER)?).ok()?;
        (annotation(meta, REQUEST) == Some(&answer.request)).then_some(answer)
    }
}

/// Why a snapshot is in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SnapshotKind {
    /// It is in `snapshots/`, where newer ones soon replace it.
    Latest,
    /// It is one of the newest scheduled copies.
    Recent,
    /// It is the last one of an hour.
    Hourly,
    /// It is the last one of a day.
    Daily,
    /// An operator has asked for it, or has restored from it.
    Saved,
}

/// A snapshot from which objects can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSnapshot {
    /// The name by which an operator chooses it.
    pub id: String,
    /// When it was taken; `None` if that cannot be read.
    pub time: Option<Timestamp>,
    /// Why it is kept.
    pub kind: SnapshotKind,
    /// Its name in the object store.
    pub object: String,
}

/// A backup of a claim's volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBackup {
    /// The claim's namespace.
    pub namespace: String,
    /// The claim's name.
    pub claim: String,
    /// The claim's UID. A later claim of the same name has other data, and never displaces this one's backups.
    pub uid: String,
    /// When it was taken.
    pub time: Timestamp,
    /// Its name in the object store.
    pub object: String,
}

/// Everything that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupList {
    /// The object store's URL.
    pub store: String,
    /// The snapshots of the state, the newest first.
    pub snapshots: Vec<ListedSnapshot>,
    /// The backups of volumes.
    pub volumes: Vec<VolumeBackup>,
}

/// What a snapshot holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotContent {
    /// The snapshot.
    pub snapshot: ListedSnapshot,
    /// Newer snapshots that cannot be read.
    pub unreadable: Vec<Outcome>,
    /// The names of the objects, by namespace ("" outside namespaces) and resource.
    pub objects: BTreeMap<String, BTreeMap<String, Vec<String>>>,
    /// For each claim, as `namespace/name`, the backup from which it would be restored.
    pub claims: BTreeMap<String, Option<VolumeBackup>>,
}

/// What to restore (`POST /kagero/v1/restores`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RestoreRequest {
    /// The snapshot's id; by default the newest one, in which `namespace` is alive.
    pub snapshot: Option<String>,
    /// Restore only this namespace.
    pub namespace: Option<String>,
    /// Restore a claim without a backup too, with an empty volume.
    pub allow_empty_volumes: bool,
    /// Only say what would be done.
    pub dry_run: bool,
}

/// What became of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The resource and the name, such as `deployments.apps shop/web`.
    pub object: String,
    /// The reason, or what is worth knowing; may be "".
    pub note: String,
}

impl Outcome {
    #[doc(hidden)]
    #[must_use]
    pub fn with(&self, note: &str) -> Self {
        let (object, note) = (self.object.clone(), note.to_owned());
        Self { object, note }
    }
}

/// What a restore has done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The id of the snapshot, with which the restore can be repeated.
    pub snapshot: String,
    /// When the snapshot was taken.
    pub time: Option<Timestamp>,
    /// The objects that were created.
    pub restored: Vec<Outcome>,
    /// The number of objects that exist as in the snapshot.
    pub unchanged: usize,
    /// The objects that exist in another form, and were left alone.
    pub kept: Vec<Outcome>,
    /// What was left out on purpose.
    pub skipped: Vec<Outcome>,
    /// The objects that could not be restored.
    pub failed: Vec<Outcome>,
}
