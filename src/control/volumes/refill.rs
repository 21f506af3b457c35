//! Lets a claim give up its volume, and get a new one from a backup. The old folder stays on its disk.
//!
//! | step | done by | resulting state |
//! |---|---|---|
//! | the backup is chosen | `kagero backup restore`, or `failover.rs` | `refill-from` on the volume |
//! | the next folder has a generation above all others | this file | `refill-from` and `anew` on the claim |
//! | no pod uses the claim, and its volume is deleted | this file | the claim is `Pending` |
//! | the claim has a volume with the backup's data | the node of its next pod | `restore-from` on that volume |
//! | the claim is bound | this file | no `refill-from` on the claim |
//!
//! In place of a backup, the volume's annotation may say [`START_EMPTY`].

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::claim_backups::{Backup, ClaimBackups, REFILL_FROM};
use kagero_resource::cache::Partial;
use kagero_resource::cache::storage::{
    FORMER_NODE, RECLAIM_POLICY, RECREATED_AT, RESTORE, RESTORE_FROM, SELECTED_NODE, START_EMPTY,
    USE_FOLDER, annotation, folder_node, parse_move_id, phase,
};
use kagero_resource::{Cache, ObjectKey, Request};
use serde_json::json;

use super::claims::ClaimReconciler;
use super::found::{claim_generation, is_first_folder, volume_generation};
use super::local_path;
use crate::patches::version_precondition;

/// Value of [`RESTORE_FROM`] on a claim: the newest backup of its name, or an empty folder if there is none.
pub const NEWEST: &str = "newest";
/// Annotation of a volume, by its node: the folder is not on the disk.
pub const FOLDER_MISSING: &str = "kagero.dev/folder-missing";
/// Annotation of a claim: the nodes whose folders it has given up, the last one first, separated by spaces. A worker may
/// offer a folder only to a claim that names it.
pub const GIVEN_UP_ON: &str = "kagero.dev/given-up-on";
/// Bounds [`GIVEN_UP_ON`], where machines come and go.
const FORMER_NODES_MAX: usize = 16;

/// The nodes in [`GIVEN_UP_ON`].
pub fn former_nodes(claim: &ObjectMeta) -> std::str::SplitWhitespace<'_> {
    let names = annotation(claim, GIVEN_UP_ON).unwrap_or_default();
    names.split_whitespace()
}

/// The name of the backup that the claim's next folder must be filled from.
pub fn named_backup(claim: &PersistentVolumeClaim) -> Option<&str> {
    let own_choice = annotation(&claim.metadata, RESTORE_FROM);
    let own_choice = own_choice.filter(|name| *name != NEWEST && is_first_folder(claim));
    annotation(&claim.metadata, REFILL_FROM).or(own_choice)
}

/// The backup from which a volume was filled.
pub fn origin(volume: &PersistentVolume) -> Option<Backup> {
    Backup::parse(annotation(&volume.metadata, RESTORE_FROM)?)
}

/// The backup that continues a claim's data. A volume that was filled and has no backup yet goes back to its origin,
/// whatever the folder before it has added since.
pub fn backup_for(
    claim: &ObjectMeta,
    volume: Option<&PersistentVolume>,
    record: &ClaimBackups,
) -> Option<Backup> {
    let is_own = |backup: &Backup| claim.uid.as_ref() == Some(&backup.uid);
    let newest = record.offered().filter(|newest| is_own(newest));
    let Some(origin) = volume.and_then(origin) else {
        let first_generation = volume.map_or(0, |volume| first_generation(claim, volume));
        let newest = newest.filter(|newest| newest.is_since(first_generation));
        let first = annotation(claim, RESTORE_FROM).filter(|_| first_generation == 0);
        return newest.cloned().or_else(|| Backup::parse(first?));
    };
    let is_later = |newest: &&Backup| {
        newest.is_since(parse_move_id(claim, RECREATED_AT).unwrap_or_default())
            && (!is_own(&origin) || newest.is_since(origin.generation + 1))
    };
    newest.filter(is_later).cloned().or(Some(origin))
}

/// The generation with which a volume's data began. Only a move continues an earlier folder. A filled or empty one, or
/// one that an operator has chosen, supersedes it.
pub fn first_generation(claim: &ObjectMeta, volume: &PersistentVolume) -> u64 {
    match annotation(&volume.metadata, RESTORE) {
        Some(_) => parse_move_id(claim, RECREATED_AT).unwrap_or_default(),
        None => volume_generation(volume),
    }
}

/// The request with which a node reports that a volume's folder is gone, or is back. `None` if the state says so.
pub fn mark_missing_request(volume: &PersistentVolume, is_missing: bool) -> Option<Request> {
    let meta = &volume.metadata;
    (annotation(meta, FOLDER_MISSING).is_some() != is_missing).then(|| {
        let mut metadata = version_precondition(meta);
        metadata.insert(
            "annotations".into(),
            json!({FOLDER_MISSING: is_missing.then_some("true")}),
        );
        let key = ObjectKey::new("", meta.name.as_deref().unwrap_or_default());
        local_path::WRITER.patch::<PersistentVolume>(&key, json!({"metadata": metadata}))
    })
}

pub(super) fn record_of(cache: &Cache, claim: &ObjectKey) -> ClaimBackups {
    let stored = cache.get::<Partial<ConfigMap>>(&ClaimBackups::config_map(claim));
    stored
        .and_then(|stored| ClaimBackups::parse(stored.json()))
        .unwrap_or_default()
}

impl ClaimReconciler<'_> {
    /// Takes the next step of a refill. Returns true if nothing else may be done with the claim.
    pub(super) fn advance_refill(
        &mut self,
        volume: &PersistentVolume,
        volume_key: &ObjectKey,
    ) -> bool {
        let meta = &self.claim.metadata;
        if volume_key.name != local_path::volume_name(meta) {
            return false;
        }
        let (order, taken) = (
            annotation(&volume.metadata, REFILL_FROM),
            annotation(meta, REFILL_FROM),
        );
        let backup = order.filter(|order| *order != START_EMPTY);
        let is_superseded = parse_move_id(meta, RECREATED_AT) > Some(volume_generation(volume));
        match (order, taken) {
            (Some(_), _) if taken != backup || !is_superseded => self.begin_refill(volume, backup),
            (None, None) => return false,
            (None, Some(_)) if phase(self.claim) == "Bound" => {
                self.annotate_claim(json!({REFILL_FROM: null, RECLAIM_POLICY: null}));
            }
            (None, Some(_)) if !is_superseded => return false,
            _ => {
                let successor = taken.map_or_else(
                    || "an empty one".to_owned(),
                    |name| format!("the data of {name}"),
                );
                let message = format!(
                    "The claim gives up its folder, which stays on its disk, and gets {successor}. Its pods are replaced"
                );
                if self.vacate("VolumeRefilling", &message) {
                    self.force_delete_volume(volume, volume_key);
                }
            }
        }
        true
    }

    fn begin_refill(&mut self, volume: &PersistentVolume, backup: Option<&str>) {
        // A restored state may not know the claim's last folder, but its backups do.
        let backups = [
            record_of(self.cache, self.key).newest,
            backup.and_then(Backup::parse),
        ];
        let generations = backups.iter().flatten().map(|backup| backup.generation);
        let last = generations.fold(claim_generation(self.claim, Some(volume)), u64::max);
        let now = u64::try_from(self.events.now.as_second()).unwrap_or_default();
        let spec = volume.spec.as_ref();
        let node = folder_node(volume);
        let earlier = former_nodes(&self.claim.metadata).filter(|name| Some(*name) != node);
        let nodes = node.into_iter().chain(earlier).take(FORMER_NODES_MAX);
        let nodes = nodes.collect::<Vec<_>>().join(" ");
        self.annotate_claim(json!({
            REFILL_FROM: backup,
            GIVEN_UP_ON: nodes,
            RECREATED_AT: now.max(last.saturating_add(1)).to_string(),
            RECLAIM_POLICY: spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_ref()),
            SELECTED_NODE: null,
            USE_FOLDER: null,
            RESTORE: null,
            FORMER_NODE: null,
        }));
    }
}
