//! Gives a claim that was assigned to this node its folder, and then its PersistentVolume. The folder is a new one, or a
//! found one. `fill.rs` downloads a backup, and `moves.rs` the folder of a volume that moves here.

use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::found::{claim_generation, is_first_folder, parse_folder_name};
use kagero_control::volumes::local_path::{self, should_provision};
use kagero_control::volumes::refill::named_backup;
use kagero_interfaces::repositories::Content;
use kagero_records::claim_backups::interval_of;
use kagero_records::found_folders::Rank;
use kagero_resource::cache::claim_phase::{Attachment, Phase, refilled_generation};
use kagero_resource::cache::storage::{GENERATION, START_EMPTY, USE_FOLDER, annotation};

use super::super::volume_support::NodeVolumes;
use super::catalog::{FolderRecord, FolderRole};
use super::fill;
use super::state::{State, key_of, volume_key};

/// The name of the folder that a claim gets next.
pub(crate) fn next_folder(claim: &ObjectMeta) -> String {
    local_path::folder_name(&local_path::volume_name(claim), claim)
}

/// The record of the folder that a claim gets next.
pub(crate) fn new_record(claim: &PersistentVolumeClaim, role: FolderRole) -> FolderRecord {
    FolderRecord {
        claim: key_of(&claim.metadata),
        claim_uid: claim.metadata.uid.clone().unwrap_or_default(),
        volume: local_path::volume_name(&claim.metadata),
        generation: claim_generation(claim, None),
        role,
        node: None,
        is_listed: false,
    }
}

impl NodeVolumes {
    /// Takes the next step towards the volume of a claim, if this node must create it.
    pub(super) async fn provision(
        &self,
        state: &State,
        claim: &PersistentVolumeClaim,
    ) -> Result<(), String> {
        let meta = &claim.metadata;
        // An existing volume is either the old one, which will soon be deleted, or the new one, which will soon be bound.
        let has_volume = state
            .view
            .get(&volume_key(&local_path::volume_name(meta)))
            .is_some();
        if has_volume || !should_provision(claim, &self.deps.node) {
            return Ok(());
        }
        self.catalog.load().await?;
        match Phase::of(claim, None) {
            Phase::Attaching(Attachment { folder, generation }, _) => {
                return self.attach(state, claim, &folder, generation).await;
            }
            Phase::Arriving(move_id) => {
                self.start_download(&key_of(meta), move_id);
                return Ok(());
            }
            _ => {}
        }
        let folder = next_folder(meta);
        if self.is_running(&fill::task_name(&folder)) {
            return Ok(());
        }
        let switch = |record: &mut FolderRecord| record.role = FolderRole::Current;
        if self
            .catalog
            .get(&folder)
            .is_some_and(|record| record.role == FolderRole::Prepared)
        {
            self.catalog
                .update(&folder, FolderRole::Prepared, switch)
                .await?;
        }
        let role = self.catalog.get(&folder).map(|record| record.role);
        let exists = self.deps.runtime.has_folder(&folder);
        let has_moved = !exists && matches!(role, Some(FolderRole::HandedOver { .. }));
        if has_moved && annotation(meta, USE_FOLDER) != Some(START_EMPTY) {
            return Err(format!(
                "the claim had a volume, which moved to another node. That node attaches it when it joins. To start \
                 empty instead, annotate the claim with {USE_FOLDER}={START_EMPTY}"
            ));
        }
        let is_open = is_first_folder(claim) && named_backup(claim).is_none();
        if is_open && !self.may_start_empty(state, claim, &folder).await?
            || self.awaits_backup(claim, &folder).await?
        {
            return Ok(());
        }
        let class = state.class_of(claim).await?;
        // A power cut may have torn the record of an earlier attempt.
        let is_unfinished = matches!(role, None | Some(FolderRole::Unknown));
        if !exists || (is_unfinished && self.catalog.is_empty(&folder).await?) {
            let mut record = new_record(claim, FolderRole::Current);
            // As its volume will say, which then causes no second write to the disk.
            record.node = Some(self.deps.node.clone());
            if annotation(meta, USE_FOLDER) == Some(START_EMPTY) && interval_of(meta).is_some() {
                // Its backups must count more than those of a folder that the state has forgotten.
                record.generation = record.generation.max(self.now_seconds());
            }
            self.catalog.begin_empty(&folder, record).await?;
        }
        let size = local_path::size_limit_for_claim(claim, &class);
        let path = self.make_folder(&folder, size).await?;
        let request = local_path::create_volume_request(claim, &class, &self.deps.node, &path);
        self.deps.submit(request).await.map(drop)
    }

    /// Whether no found folder stands in the way of the claim's first folder, `own_folder`. The leader checks that too,
    /// but it knows only the folders whose announcements have arrived.
    async fn may_start_empty(
        &self,
        state: &State,
        claim: &PersistentVolumeClaim,
        own_folder: &str,
    ) -> Result<bool, String> {
        let (meta, node) = (&claim.metadata, self.deps.node.as_str());
        let (key, named) = (key_of(meta), state.named_folders(node));
        let mut local = Vec::new();
        for folder in self.catalog.names() {
            if let Some(record) = self.catalog.get(&folder)
                && record.claim == key
                && record.may_be_newest(meta.uid.as_deref())
                && folder != own_folder
                && !named.contains(folder.as_str())
                && self.deps.runtime.has_folder(&folder)
                && !self.catalog.is_empty(&folder).await?
            {
                local.push(self.as_found(&folder, &record));
            }
        }
        let announced = state.announced_folders(&key).await;
        match annotation(meta, USE_FOLDER) {
            Some(START_EMPTY) => {
                for found in &local {
                    self.release(&found.folder).await?;
                }
                Ok(true)
            }
            // The leader attaches it.
            Some(choice) if announced.iter().any(|(found, _)| found.folder == choice) => Ok(false),
            Some(choice) => {
                let found = local.iter().find(|found| found.folder == choice);
                let found = found.ok_or_else(|| {
                    format!(
                        "no node has reported the folder that {USE_FOLDER} names. `kubectl get pv` lists the found \
                         folders; the value `{START_EMPTY}` starts without one"
                    )
                })?;
                self.attach(state, claim, choice, found.generation).await?;
                Ok(false)
            }
            None => {
                let newest = announced
                    .iter()
                    .find(|(_, rank)| *rank == Rank::MayBeNewest);
                let Some(found) = local.first().or(newest.map(|(found, _)| found)) else {
                    return Ok(true);
                };
                self.warn_on_claim(meta, "FolderFound", &found.question());
                Ok(false)
            }
        }
    }

    /// Creates the claim's volume with a found folder.
    async fn attach(
        &self,
        state: &State,
        claim: &PersistentVolumeClaim,
        folder: &str,
        generation: u64,
    ) -> Result<(), String> {
        let (attached, node) = (
            new_record(claim, FolderRole::Current),
            self.deps.node.as_str(),
        );
        let exists = self.deps.runtime.has_folder(folder);
        if exists {
            self.catalog.take_in(folder);
        }
        let announced = state.announced_folders(&attached.claim).await;
        // Users can write any annotation, so the record decides whose folder this is.
        let is_found = |record: &FolderRecord| {
            // The order for a given-up folder may stem from a state in which that folder was the newest.
            let is_known = announced.contains(&(self.as_found(folder, record), Rank::GivenUp))
                || record.claim_uid == attached.claim_uid
                    && refilled_generation(&claim.metadata) > record.generation;
            let is_chosen_anew =
                record.rank() == Rank::GivenUp && is_known && generation > record.generation;
            record.claim == attached.claim
                && (record.may_be_newest(Some(&attached.claim_uid)) || is_chosen_anew)
                && exists
                && !state.named_folders(node).contains(folder)
        };
        let Some(found) = self.catalog.get(folder).filter(is_found) else {
            return Err(format!(
                "waits for folder {folder}; if `kagero remove` was interrupted, repeat it. This node has no current \
                 folder of that name for this claim. A node with a newer copy attaches it when it joins. To start empty \
                 instead, annotate the claim with {USE_FOLDER}={START_EMPTY}"
            ));
        };
        let class = state.class_of(claim).await?;
        let attached = FolderRecord {
            generation,
            ..attached
        };
        self.catalog
            .update(folder, found.role, |record| *record = attached)
            .await?;
        // No size: the folder keeps the file system that it has.
        let path = self.make_folder(folder, None).await?;
        let is_in_name =
            parse_folder_name(folder).is_some_and(|(_, _, in_name)| in_name == generation);
        let generation = generation.to_string();
        let extra = (!is_in_name).then_some((GENERATION, generation.as_str()));
        let request =
            local_path::create_annotated_volume_request(claim, &class, node, &path, extra);
        self.deps.submit(request).await.map(drop)
    }

    /// Creates a folder with this content and this record.
    pub(crate) async fn fetch(
        &self,
        content: Content,
        folder: &str,
        record: FolderRecord,
        size: Option<u64>,
    ) -> Result<(), String> {
        let store = self.volume_store()?;
        self.catalog.replace(folder, |_| Some(record)).await?;
        let pieces = content.map_err(std::io::Error::other).boxed_local();
        let unpacked = store.unpack_folder(folder, size, pieces).await;
        unpacked.map(drop).map_err(|error| error.to_string())
    }
}
