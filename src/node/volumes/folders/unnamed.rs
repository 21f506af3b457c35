//! Looks after the folders that no PersistentVolume names. An old copy of a moved volume is removed. A folder that may
//! have writes that are nowhere else is announced (`kubernetes/control/volumes/found.rs`), and is never removed unasked.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_control::volumes::found::{
    FoundFolder, claim_generation, parse_folder_name, volume_generation,
};
use kagero_control::volumes::local_path::{self, should_provision};
use kagero_control::volumes::refill::origin;
use kagero_records::found_folders::{GIVEN_UP, Rank};
use kagero_records::losses::is_disposable;
use kagero_resource::cache::claim_phase::{Phase, moved_from, moved_in, refilled_generation};
use kagero_resource::cache::storage::{USE_FOLDER, annotation, folder_name_of, phase};
use serde_json::json;

use super::super::backup::WRITER;
use super::super::volume_support::NodeVolumes;
use super::catalog::{FolderRecord, FolderRole};
use super::named::lost_policy;
use super::state::{State, key_of, volume_key};

/// Whether a folder may have writes that its claim wants, and that the claim's present `volume` never had.
fn may_have_lost_writes(
    record: &FolderRecord,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> bool {
    if refilled_generation(&claim.metadata) > record.generation {
        return origin(volume).is_some() || !is_disposable(&claim.metadata, lost_policy(volume));
    }
    let generation = volume_generation(volume);
    // `kagero remove` copies the folder to one that is named for its generation. A found folder keeps its name.
    let in_name = folder_name_of(volume).and_then(parse_folder_name);
    let is_copied =
        moved_in(volume).is_none() && in_name.is_some_and(|(_, _, named)| named == generation);
    let is_uploaded = matches!(record.role, FolderRole::HandedOver { .. });
    generation > record.generation && !is_copied && !is_uploaded
}

impl NodeVolumes {
    /// Handles a folder, or the record of a removed folder, that no volume names.
    pub(super) async fn check_unnamed(&self, state: &State, folder: &str) -> Result<(), String> {
        let Some(record) = self.catalog.get(folder) else {
            return Ok(());
        };
        if record.role == FolderRole::Prepared {
            return self.check_prepared(state, folder, &record).await;
        }
        if record.role == FolderRole::Redundant {
            return self.remove_redundant(folder).await;
        }
        let namesake = state.claim(&record.claim).await;
        let namesake = namesake.as_deref();
        if namesake.is_some_and(|claim| self.is_meant_for(claim, folder)) {
            return Ok(());
        }
        let claim = namesake.filter(|claim| claim.metadata.uid.as_ref() == Some(&record.claim_uid));
        if !self.deps.runtime.has_folder(folder) {
            // While its claim exists, the record still tells a restored state that the volume has moved.
            return match claim {
                Some(_) => Ok(()),
                None => self.catalog.replace(folder, |_| None).await,
            };
        }
        let choice = namesake.and_then(|claim| annotation(&claim.metadata, USE_FOLDER));
        if choice == Some(folder) && record.role != FolderRole::Released {
            let choose = |record: &mut FolderRecord| record.role = FolderRole::Current;
            self.catalog.update(folder, record.role, choose).await?;
            // It may have become redundant meanwhile.
            return match self.catalog.get(folder) {
                Some(chosen) if chosen.role == FolderRole::Current => {
                    self.announce(state, folder, &chosen).await
                }
                _ => Ok(()),
            };
        }
        if record.rank() == Rank::GivenUp {
            if record.is_listed
                && self.has_gone_on(state, folder, &record).await
                && !self.may_be_redundant(state, claim, folder, &record).await?
            {
                self.announce(state, folder, &record).await?;
            }
            return Ok(());
        }
        match claim {
            Some(claim) => self.compare_with_claim(state, claim, folder, &record).await,
            None if record.may_be_newest(None) && !self.catalog.is_empty(folder).await? => {
                self.announce(state, folder, &record).await
            }
            None => Ok(()),
        }
    }

    /// Whether the state knows that the folder's claim has a later folder, or is gone.
    async fn has_gone_on(&self, state: &State, folder: &str, record: &FolderRecord) -> bool {
        let claim = state.claim(&record.claim).await;
        let Some(claim) = claim.filter(|it| it.metadata.uid.as_ref() == Some(&record.claim_uid))
        else {
            return true;
        };
        let key = volume_key(&local_path::volume_name(&claim.metadata));
        let volume = state.read::<PersistentVolume>(&key).await;
        claim_generation(&claim, volume.as_deref()) > record.generation
            && !self.is_meant_for(&claim, folder)
    }

    /// Whether the claim's volume is about to be created with this folder.
    fn is_meant_for(&self, claim: &PersistentVolumeClaim, folder: &str) -> bool {
        let (meta, node) = (&claim.metadata, self.deps.node.as_str());
        match Phase::of(claim, None) {
            Phase::Attaching(attachment, chosen) => attachment.folder == folder && chosen == node,
            _ => {
                should_provision(claim, node)
                    && folder.split('~').next()
                        == Some(&*local_path::folder_name(
                            &local_path::volume_name(meta),
                            meta,
                        ))
            }
        }
    }

    /// Handles a folder whose claim exists, and has another folder or none.
    async fn compare_with_claim(
        &self,
        state: &State,
        claim: &PersistentVolumeClaim,
        folder: &str,
        record: &FolderRecord,
    ) -> Result<(), String> {
        let meta = &claim.metadata;
        let key = volume_key(&local_path::volume_name(meta));
        let volume = state.read::<PersistentVolume>(&key).await;
        let generation = claim_generation(claim, volume.as_deref());
        let (own_generation, is_copy_of_move) = match record.role {
            FolderRole::HandedOver { move_id } => (move_id, true),
            FolderRole::Arrived { .. } => (record.generation, true),
            _ => (record.generation, false),
        };
        if is_copy_of_move && generation < own_generation {
            // The state has forgotten the move.
            self.start_taking(folder, record);
            return Ok(());
        }
        // A release without records left the download of a move behind if another node then used the same move.
        let is_unused_download = self.catalog.is_unrecorded(folder)
            && volume.is_some()
            && own_generation > 0
            && generation == own_generation;
        if record.role == FolderRole::Current && generation <= own_generation && !is_unused_download
        {
            // An empty first folder is left when two nodes have tried to create the same volume.
            if own_generation > 0 || !self.catalog.is_empty(folder).await? {
                self.announce(state, folder, record).await?;
            }
            return Ok(());
        }
        // The claim is bound only when a snapshot has its new volume. Until then, every copy stays.
        let is_settled = phase(claim) == "Bound"
            && !matches!(
                Phase::of(claim, None),
                Phase::Arriving(_) | Phase::Attaching(..)
            );
        let Some(volume) = volume.filter(|_| is_settled) else {
            return Ok(());
        };
        let moved_in = moved_in(&volume);
        let was_sent = self.catalog.is_unrecorded(folder)
            && moved_from(&volume) == Some(self.deps.node.as_str())
            && moved_in > Some(own_generation);
        let is_unfinished = folder.contains('~');
        if was_sent || is_unfinished || is_copy_of_move && moved_in >= Some(own_generation) {
            if let Some(move_id) = moved_in.filter(|_| was_sent && !is_unfinished) {
                let hand_over =
                    |record: &mut FolderRecord| record.role = FolderRole::HandedOver { move_id };
                self.catalog.update(folder, record.role, hand_over).await?;
            }
            self.remove_folder(folder).await?;
            tracing::info!(folder, "removed the copy of a volume that is elsewhere");
        } else if is_copy_of_move || record.role == FolderRole::Current {
            // The claim's data does not stem from this copy, or that is not certain.
            let is_listed = may_have_lost_writes(record, claim, &volume)
                && !self.catalog.is_empty(folder).await?;
            let replace = |record: &mut FolderRecord| {
                (record.role, record.is_listed) = (FolderRole::Replaced, is_listed);
            };
            self.catalog.update(folder, record.role, replace).await?;
            // The next comparison announces it.
            self.changed.notify_one();
            let message = format!(
                "The claim has a newer folder than {folder}, which stays on this node's disk. {}",
                record.override_advice(folder)
            );
            self.report_on_claim(meta, "FolderLeft", &message);
        }
        Ok(())
    }

    /// A folder of this node, as it is announced.
    pub(super) fn as_found(&self, folder: &str, record: &FolderRecord) -> FoundFolder {
        FoundFolder {
            node: self.deps.node.clone(),
            folder: folder.to_owned(),
            claim: record.claim.clone(),
            claim_uid: record.claim_uid.clone(),
            // With 0, a clone replaces no volume unasked.
            generation: match record.other_node(&self.deps.node) {
                Some(_) => 0,
                None => record.generation,
            },
        }
    }

    async fn announce(
        &self,
        state: &State,
        folder: &str,
        record: &FolderRecord,
    ) -> Result<(), String> {
        let found = self.as_found(folder, record);
        if state.view.get(&volume_key(&found.volume_name())).is_some() {
            return Ok(());
        }
        match state.claim(&record.claim).await {
            // `kubectl describe` shows only the Events with the claim's own UID.
            Some(claim) => self.warn_on_claim(&claim.metadata, "FolderFound", &found.question()),
            None => self.warn_on_record(record, "FolderFound", &found.question()),
        }
        let path = self.make_folder(folder, None).await?;
        let request = found.announce_copy_request(&path, record.other_node(&self.deps.node));
        self.deps
            .submit(record.rank().added_to(request))
            .await
            .map(drop)
    }

    /// Handles the volume that announces a found folder of this node.
    pub(super) async fn check_announcement(
        &self,
        state: &State,
        volume: &PersistentVolume,
        found: &FoundFolder,
    ) -> Result<(), String> {
        let folder = found.folder.as_str();
        let record = self.catalog.get(folder);
        let claim = state.claim(&found.claim).await;
        let claim_uid = claim.as_ref().and_then(|claim| claim.metadata.uid.clone());
        let record = record.filter(|record| {
            self.deps.runtime.has_folder(folder)
                && !state.named_folders(&self.deps.node).contains(folder)
                && self.as_found(folder, record) == *found
        });
        let shown = Rank::of(volume);
        let (rank, is_true) = match &record {
            Some(record) if record.rank() == Rank::GivenUp => (
                Rank::GivenUp,
                shown == Rank::GivenUp || self.has_gone_on(state, folder, record).await,
            ),
            Some(record) => (record.rank(), record.may_be_newest(claim_uid.as_deref())),
            None => (shown, false),
        };
        if volume.metadata.deletion_timestamp.is_some() {
            let is_wanted = claim.is_some_and(|claim| self.is_meant_for(&claim, folder));
            self.reclaim(volume, folder, is_true && !is_wanted).await?;
        } else if !is_true {
            let request = local_path::delete_volume_request(&volume.metadata);
            self.deps.submit(request).await?;
        } else if rank != shown {
            let meta = &volume.metadata;
            let patch = json!({"metadata": {
                "uid": meta.uid,
                "resourceVersion": meta.resource_version,
                "annotations": {GIVEN_UP: rank.value()},
            }});
            let request = WRITER.patch::<PersistentVolume>(&key_of(meta), patch);
            self.deps.submit(request).await?;
        }
        Ok(())
    }
}
