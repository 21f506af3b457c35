//! Looks after the folders that this node's PersistentVolumes name: compares each volume with its folder's record, and
//! removes the folder of a deleted volume.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_control::Level;
use kagero_control::volumes::found::volume_generation;
use kagero_control::volumes::local_path::{self, FolderAction, folder_action};
use kagero_control::volumes::refill::mark_missing_request;
use kagero_records::losses::{self, LOST_WRITES, Loss};
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::storage::{
    FOLLOW_PODS, NODE_LOST_POLICY, START_EMPTY, USE_FOLDER, annotation, folder_node, follows_pods,
    phase,
};
use serde_json::json;
use tokio::time::sleep;

use super::super::backup::WRITER;
use super::super::backup::writer::record_empty_start;
use super::super::volume_support::NodeVolumes;
use super::RETRY_DELAY;
use super::catalog::{FolderRecord, FolderRole};
use super::state::{State, claim_of, key_of};

/// The record of a current folder, according to its volume.
fn record_from_volume(volume: &PersistentVolume) -> FolderRecord {
    let claim = claim_of(volume).unwrap_or_default();
    FolderRecord {
        claim: key_of(&claim),
        claim_uid: claim.uid.unwrap_or_default(),
        volume: volume.metadata.name.clone().unwrap_or_default(),
        generation: volume_generation(volume),
        role: FolderRole::Current,
        node: folder_node(volume).map(str::to_owned),
        is_listed: false,
    }
}

fn is_recreated(claim: Option<&PersistentVolumeClaim>, volume: &PersistentVolume) -> bool {
    let node = folder_node(volume).unwrap_or_default();
    local_path::may_recreate_local_folder(volume, node) == Some(true)
        && claim.is_none_or(|claim| losses::is_recreated(&claim.metadata, lost_policy(volume)))
}

pub(super) fn lost_policy(volume: &PersistentVolume) -> Option<&str> {
    annotation(&volume.metadata, NODE_LOST_POLICY)
}

impl NodeVolumes {
    /// Handles a volume of this node that is not being deleted.
    pub(super) async fn check_volume(
        &self,
        state: &State,
        volume: &PersistentVolume,
        folder: &str,
    ) -> Result<(), String> {
        let expected = record_from_volume(volume);
        let claim = state.claim(&expected.claim).await;
        let claim = claim.filter(|claim| claim.metadata.uid.as_ref() == Some(&expected.claim_uid));
        let choice = claim
            .as_ref()
            .and_then(|claim| annotation(&claim.metadata, USE_FOLDER));
        if !self.deps.runtime.has_folder(folder) {
            return self
                .on_missing_folder(volume, folder, choice, claim.as_deref())
                .await;
        }
        // Even if the record cannot be written, because the disk is full.
        if let Some(move_id) = local_path::pending_move_id(volume, &self.deps.node) {
            self.start_saving(&expected.volume, move_id);
        }
        self.mark_missing(volume, false).await?;
        let Some(claim) = &claim else {
            return Ok(());
        };
        self.check_follow_works(state, claim, volume).await;
        let chosen_at = (choice == Some(folder)).then(|| self.now_seconds());
        let own_phase = Phase::of_volume(volume);
        let updated = self.catalog.replace(folder, |record| {
            Some(updated_record(record, expected, &own_phase, chosen_at))
        });
        updated.await?;
        let Some(record) = self.catalog.get(folder) else {
            return Ok(());
        };
        let generation = volume_generation(volume);
        match record.role {
            FolderRole::Current if record.generation > generation => {
                let request = local_path::set_generation_request(volume, record.generation);
                self.deps.submit(request).await?;
            }
            FolderRole::Current if phase(claim) == "Bound" => {
                self.finish_choice(state, claim, folder).await?;
            }
            FolderRole::Arrived { .. } if phase(claim) == "Bound" => {
                self.start_taking(folder, &record);
            }
            FolderRole::HandedOver { move_id }
                if !own_phase.is_between_folders() && own_phase != Phase::Leaving(move_id) =>
            {
                // The move was cancelled or forgotten. The conditional write proves that it is over, and its id is not
                // used again.
                if generation < move_id {
                    let request = local_path::set_generation_request(volume, move_id);
                    self.deps.submit(request).await?;
                } else {
                    self.start_taking(folder, &record);
                }
            }
            FolderRole::Replaced | FolderRole::Redundant | FolderRole::Unknown => {
                let message = record.objection(folder).unwrap_or_default();
                self.warn_on_record(&record, "FolderNotCurrent", &message);
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets the state say whether the volume's folder is missing.
    async fn mark_missing(
        &self,
        volume: &PersistentVolume,
        is_missing: bool,
    ) -> Result<(), String> {
        match mark_missing_request(volume, is_missing) {
            Some(request) => self.deps.submit(request).await.map(drop),
            None => Ok(()),
        }
    }

    /// Removes the operator's choice from a bound claim once it has been carried out. Reports one that cannot be.
    async fn finish_choice(
        &self,
        state: &State,
        claim: &PersistentVolumeClaim,
        folder: &str,
    ) -> Result<(), String> {
        let meta = &claim.metadata;
        let Some(choice) = annotation(meta, USE_FOLDER) else {
            return Ok(());
        };
        let announced = state.announced_folders(&key_of(meta)).await;
        if announced
            .iter()
            .any(|(found, _)| choice == START_EMPTY || choice == found.folder)
        {
            // The leader has yet to act on it.
            return Ok(());
        }
        if choice == START_EMPTY || choice == folder {
            self.deps
                .submit(local_path::remove_choice_request(meta))
                .await?;
        } else {
            let message = format!(
                "The claim uses folder {folder} until a node reports the folder that {USE_FOLDER} names. \
                 `kubectl get pv` lists the found folders"
            );
            self.warn_on_claim(meta, "FolderNotFound", &message);
        }
        Ok(())
    }

    /// Warns early about a volume that is meant to follow its pods, but cannot.
    async fn check_follow_works(
        &self,
        state: &State,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
    ) {
        let Err(problem) = self.objects() else {
            return;
        };
        let class = state.class_of(claim).await.ok();
        if follows_pods(claim, class.as_deref(), volume) {
            let message = format!(
                "{FOLLOW_PODS} cannot work, so the volume is lost with this machine's disk: {problem}"
            );
            self.warn_on_claim(&claim.metadata, "VolumeCannotFollow", &message);
        }
    }

    /// Reports a missing folder. Creates an empty one if the operator has chosen that, or if the StorageClass says
    /// `recreate-empty` and the data is not known to be elsewhere.
    async fn on_missing_folder(
        &self,
        volume: &PersistentVolume,
        folder: &str,
        choice: Option<&str>,
        claim: Option<&PersistentVolumeClaim>,
    ) -> Result<(), String> {
        let role = self.catalog.get(folder).map(|record| record.role);
        let has_moved = matches!(
            role,
            Some(FolderRole::HandedOver { .. } | FolderRole::Replaced)
        );
        let mut record = record_from_volume(volume);
        let meta = &volume.metadata;
        let message = if choice == Some(START_EMPTY) {
            record.generation = self.now_seconds().max(record.generation.saturating_add(1));
            "its folder was gone. As its claim's annotation asks, it has a new, empty one"
        } else if is_recreated(claim, volume) && !has_moved {
            record_empty_start(self.volume_store()?, folder, self.deps.clock.wall_time()).await?;
            "its folder was gone, perhaps with the disk. Its class says recreate-empty, so it has a new, empty one"
        } else {
            let why = if has_moved {
                "the volume has moved to another node, which the cluster's restored state does not know"
            } else {
                "perhaps its disk is not mounted or was replaced, or the cluster's state is older than the disk"
            };
            let message = format!(
                "folder {folder} is gone: {why}. Its pods wait. A node with a newer copy attaches it when it joins; \
                 `kagero backup restore` refills it. To go on with an empty folder, annotate the claim with \
                 {USE_FOLDER}={START_EMPTY}"
            );
            self.report(
                "PersistentVolume",
                meta,
                Level::Warning,
                "FolderMissing",
                &message,
            );
            self.warn_on_record(&record, "FolderMissing", &message);
            // No change of the state tells that the disk is mounted, and an outdated mark would let a restore replace it.
            self.spawn_once("missing folders".to_owned(), sleep(RETRY_DELAY));
            return self.mark_missing(volume, true).await;
        };
        // First, because nothing shows the loss once the new folder is there.
        if let Some(claim) =
            claim.filter(|claim| !losses::is_disposable(&claim.metadata, lost_policy(volume)))
            && !self.note_total_loss(claim).await?
        {
            return Err(format!(
                "folder {folder} is gone, and its claim has yet to note that loss"
            ));
        }
        self.catalog.replace(folder, |_| Some(record)).await?;
        self.make_folder(folder, local_path::enforced_size(volume))
            .await?;
        self.deps.write_event(
            "PersistentVolume",
            meta,
            Level::Warning,
            "VolumeRecreated",
            message,
        );
        Ok(())
    }

    /// Notes that the claim goes on without any of its data. Returns false if that must be repeated.
    async fn note_total_loss(&self, claim: &PersistentVolumeClaim) -> Result<bool, String> {
        let (meta, node) = (&claim.metadata, &self.deps.node);
        if Loss::of(meta).is_some_and(|loss| loss.after.is_none() && loss.node == *node) {
            return Ok(true);
        }
        let loss = Loss {
            claim_uid: meta.uid.clone().unwrap_or_default(),
            node: node.clone(),
            after: None,
            until: self.deps.clock.wall_time(),
        };
        let patch = json!({"metadata": {
            "uid": meta.uid,
            "resourceVersion": meta.resource_version,
            "annotations": {LOST_WRITES: loss.added_to(meta)},
        }});
        let request = WRITER.patch::<PersistentVolumeClaim>(&key_of(meta), patch);
        self.deps.submit(request).await
    }

    /// Handles a volume that is being deleted: removes the folder if the reclaim policy requires it, and then removes
    /// the volume's finalizer. `owns_folder` is false if the folder has served another volume since. That happens in a
    /// restored state, and the folder is then left as it is.
    pub(super) async fn reclaim(
        &self,
        volume: &PersistentVolume,
        folder: &str,
        owns_folder: bool,
    ) -> Result<(), String> {
        match folder_action(volume, &self.deps.node) {
            None => return Ok(()),
            Some(_) if !owns_folder => {}
            Some(FolderAction::Remove) => {
                self.remove_folder(folder).await?;
                self.catalog.replace(folder, |_| None).await?;
            }
            Some(FolderAction::Keep) => self.release(folder).await?,
        }
        let request = local_path::remove_finalizer_request(volume);
        self.deps.submit(request).await.map(drop)
    }

    /// Records that a folder was kept on purpose, without a volume.
    pub(super) async fn release(&self, folder: &str) -> Result<(), String> {
        let dismiss = |record: &mut FolderRecord| record.is_listed = false;
        if self.catalog.get(folder).is_some_and(|it| it.is_listed) {
            self.catalog
                .update(folder, FolderRole::Replaced, dismiss)
                .await?;
        }
        let release = |record: &mut FolderRecord| record.role = FolderRole::Released;
        let record = self
            .catalog
            .get(folder)
            .filter(|record| record.may_be_newest(None));
        let role = record.map_or(FolderRole::Current, |record| record.role);
        self.catalog.update(folder, role, release).await
    }
}

/// The record that a folder must have, given that its volume is `expected`. `chosen_at` is the time if the operator has
/// chosen this folder.
fn updated_record(
    record: Option<FolderRecord>,
    expected: FolderRecord,
    phase: &Phase,
    chosen_at: Option<u64>,
) -> FolderRecord {
    let Some(record) = record else {
        return expected;
    };
    let newest = record.generation.max(expected.generation);
    let (role, generation) = match (record.role, chosen_at) {
        // A release without records has saved the folder, or the disk was full then.
        (FolderRole::Current | FolderRole::Released, _) => match *phase {
            Phase::Saved(move_id) if move_id > newest => {
                (FolderRole::HandedOver { move_id }, newest)
            }
            _ => (FolderRole::Current, newest),
        },
        // Parts of it may be gone.
        (FolderRole::Redundant, _) => (FolderRole::Redundant, record.generation),
        // A move or a refill that is in progress is not disturbed.
        (_, Some(now)) if !phase.is_between_folders() => {
            (FolderRole::Current, now.max(newest.saturating_add(1)))
        }
        (role, _) => (role, record.generation),
    };
    assert!(
        generation >= record.generation,
        "the state can go back in time, but a folder's record cannot"
    );
    FolderRecord {
        generation,
        role,
        is_listed: record.is_listed && role == FolderRole::Replaced,
        ..expected
    }
}
