//! Lets a claim give up its volume, and get a new one from a backup. The old folder stays on its disk.
//!
//! | step | done by | resulting [`Phase`] |
//! |---|---|---|
//! | if the volume's folder lives, its node fills the next one first | `node/volumes/folders/fill_ahead.rs` | `FillingAhead` |
//! | the backup, or an empty folder, is chosen | `kagero backup restore`, `restore_order.rs` or `failover.rs` | `GivenUp` |
//! | the next folder has a generation above all others, and a [`Loss`] is noted | this file | `Vacating` |
//! | no pod uses the claim, and its volume is deleted | this file | `Refilling` |
//! | the claim has a volume with the backup's data | the node of its next pod | the same, and `restore-from` on that volume |
//! | the claim is bound | this file | `Settled` |

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::claim_backups::{Backup, ClaimBackups, current_until};
use kagero_records::losses::{self, CLOSING_BACKUP, LOST_WRITES, Loss};
use kagero_records::volume_leases::VolumeLease;
use kagero_resource::cache::Partial;
use kagero_resource::cache::claim_phase::{
    Entry, FillAhead, Phase, Progress, REFILL_FROM, Refill, is_copy, moved_in, refilled_generation,
};
use kagero_resource::cache::nodes::{is_ready, takes_visitors};
use kagero_resource::cache::pods::is_active;
use kagero_resource::cache::shutdown::shuts_down;
pub use kagero_resource::cache::storage::FOLDER_MISSING;
use kagero_resource::cache::storage::{
    RESTORE_FROM, annotation, folder_node, phase, pods_using_claim,
};
use kagero_resource::{Cache, ObjectKey, Request};
use serde_json::{Value, json};

use super::claims::ClaimReconciler;
use super::failover::has_lease_ended;
use super::found::{claim_generation, generation_after, is_first_folder, volume_generation};
use super::local_path::is_cordoned;
use super::{WRITER, local_path, lost};
use crate::patches::version_precondition;

/// Value of [`RESTORE_FROM`] on a claim: the newest backup of its name, or an empty folder if there is none.
pub const NEWEST: &str = "newest";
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

/// The value of [`GIVEN_UP_ON`] once the claim has given up a folder on this node too.
pub(super) fn with_former_node(claim: &ObjectMeta, node: Option<&str>) -> Value {
    let earlier = former_nodes(claim).filter(|name| Some(*name) != node);
    let nodes = node.into_iter().chain(earlier).take(FORMER_NODES_MAX);
    nodes.collect::<Vec<_>>().join(" ").into()
}

/// The name of the backup that the claim's next folder must be filled from.
pub fn named_backup(claim: &PersistentVolumeClaim) -> Option<&str> {
    let own_choice = annotation(&claim.metadata, RESTORE_FROM);
    let own_choice = own_choice.filter(|name| *name != NEWEST && is_first_folder(claim));
    let named = annotation(&claim.metadata, REFILL_FROM).or(own_choice);
    named.filter(|_| !is_copy(claim))
}

/// The generation of a folder that is filled from `backup`. A restored state may not know the claim's last folder, but
/// its backups do.
pub fn refill_generation(
    (claim, volume): (&PersistentVolumeClaim, Option<&PersistentVolume>),
    record: &ClaimBackups,
    backup: Option<&Backup>,
    now: Timestamp,
) -> u64 {
    let generations = record.newest.iter().chain(backup).map(|it| it.generation);
    generation_after(
        generations.fold(claim_generation(claim, volume), u64::max),
        now,
    )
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
        newest.is_since(refilled_generation(claim))
            && (!is_own(&origin) || newest.is_since(origin.generation + 1))
    };
    newest.filter(is_later).cloned().or(Some(origin))
}

/// The generation with which a volume's data began. Only a move continues an earlier folder. A filled or empty one, or
/// one that an operator has chosen, supersedes it.
pub fn first_generation(claim: &ObjectMeta, volume: &PersistentVolume) -> u64 {
    match moved_in(volume) {
        Some(_) => refilled_generation(claim),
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

impl<'a> ClaimReconciler<'a> {
    /// Takes the order of a volume that is given up.
    pub(super) fn begin_refill(&mut self, volume: &'a PersistentVolume, backup: Option<String>) {
        let record = record_of(self.cache, self.key);
        let is_lost = self.node_of(volume).is_none_or(|node| !is_ready(node))
            || annotation(&volume.metadata, FOLDER_MISSING).is_some()
            || has_lease_ended(self.cache, self.claim)
            || record.ahead_of_folder.is_some();
        let entry = self.refill_entry(volume, backup, is_lost);
        self.outcome.write(entry.request(&WRITER));
    }

    /// The change with which the claim gives up this volume. If its folder `is_lost`, so are the writes since the backup.
    pub(super) fn refill_entry(
        &self,
        volume: &'a PersistentVolume,
        backup: Option<String>,
        is_lost: bool,
    ) -> Entry<'a> {
        let (claim, node) = (self.claim, folder_node(volume));
        let (record, parsed) = (
            record_of(self.cache, self.key),
            backup.as_deref().and_then(Backup::parse),
        );
        let generation_at =
            |time| refill_generation((claim, Some(volume)), &record, parsed.as_ref(), time);
        let is_closed = annotation(&claim.metadata, CLOSING_BACKUP)
            .is_some_and(|closing| Some(closing) == backup.as_deref());
        let is_disposable = backup.is_none()
            && losses::is_disposable(&claim.metadata, lost::policy(self.cache, claim));
        let refill = match FillAhead::of(&volume.metadata) {
            Some((ahead, Progress::Filled))
                if backup.as_ref() == Some(&ahead.backup)
                    && ahead.generation >= generation_at(Timestamp::UNIX_EPOCH) =>
            {
                Refill {
                    backup,
                    generation: ahead.generation,
                    node: node.map(str::to_owned),
                }
            }
            _ => Refill {
                backup,
                generation: generation_at(self.events.now),
                node: None,
            },
        };
        let mut entry = Phase::Vacating(refill).entry(claim, Some(volume));
        entry.annotations[GIVEN_UP_ON] = with_former_node(&claim.metadata, node);
        entry.annotations[CLOSING_BACKUP] = Value::Null;
        if is_lost && !is_closed && !is_disposable {
            let after = parsed.map(|backup| current_until(claim, &backup));
            entry.annotations[LOST_WRITES] = self.with_loss(node, after);
        }
        entry
    }

    /// The value of [`LOST_WRITES`] once the writes on this node `after` a moment are lost too.
    fn with_loss(&self, node: Option<&str>, after: Option<Timestamp>) -> Value {
        let meta = &self.claim.metadata;
        let loss = Loss {
            claim_uid: meta.uid.clone().unwrap_or_default(),
            node: node.unwrap_or_default().to_owned(),
            after,
            until: self.events.now,
        };
        loss.added_to(meta).into()
    }

    /// Ends the pods of a volume that is given up, and then deletes it.
    pub(super) fn drop_given_up_volume(&mut self, volume: &PersistentVolume, refill: &Refill) {
        let successor = refill.backup.as_ref().map_or_else(
            || "an empty one".to_owned(),
            |name| format!("the data of {name}"),
        );
        let message = format!(
            "The claim gives up its folder, which stays on its disk, and gets {successor}. Its pods are replaced"
        );
        if self.vacate("VolumeRefilling", &message, refill.backup.is_some()) {
            self.force_delete_volume(volume);
        }
    }

    /// Takes the next step with the new volume of a refill. Returns false if the claim may be bound to it.
    pub(super) fn finish_refill(&mut self, volume: &PersistentVolume, refill: &Refill) -> bool {
        if phase(self.claim) == "Bound" {
            let mut entry = Phase::Settled.entry(self.claim, Some(volume));
            // An earlier backup has stood in for a damaged one.
            let used = origin(volume).filter(|used| Some(used.object()) != refill.backup);
            if let Some((used, node)) = used.zip(former_nodes(&self.claim.metadata).next()) {
                entry.annotations[LOST_WRITES] = self.with_loss(Some(node), Some(used.time));
            }
            self.outcome.write(entry.request(&WRITER));
            return true;
        }
        let is_outdated = refill.generation > volume_generation(volume);
        if is_outdated {
            self.drop_given_up_volume(volume, refill);
        }
        is_outdated
    }

    /// Removes [`CLOSING_BACKUP`] if a pod may write again. Returns whether it does.
    ///
    /// Pods that stay bound in a shutdown may start again without a leader, unless they need their volume's lease.
    pub(super) fn reopen(&mut self, volume: &PersistentVolume) -> bool {
        if annotation(&self.claim.metadata, CLOSING_BACKUP).is_none() {
            return false;
        }
        let node = self.node_of(volume);
        let need_leader = node.is_some_and(shuts_down)
            && VolumeLease::of(volume).is_some_and(|lease| lease.confirmed.is_some());
        let reopens = node.is_some_and(|node| takes_visitors(node) && !is_cordoned(node))
            || !need_leader && pods_using_claim(self.cache, self.key).any(|pod| is_active(pod));
        if reopens {
            self.annotate(CLOSING_BACKUP, &Value::Null);
        }
        reopens
    }
}
