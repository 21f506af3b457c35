//! Gives a claim that was assigned to this node its folder, and then its PersistentVolume. The folder is a new one, a
//! found one, or the content of a backup. `moves.rs` downloads the folder of a volume that moves here.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::found::{
    Attachment, claim_generation, is_first_folder, parse_folder_name,
};
use kagero_control::volumes::local_path::{self, should_provision};
use kagero_resource::cache::storage::{
    GENERATION, RESTORE, RESTORE_FROM, START_EMPTY, USE_FOLDER, annotation, parse_move_id,
};
use tokio::time::sleep;

use super::super::volume_support::NodeVolumes;
use super::catalog::{FolderRecord, Standing};
use super::state::{State, claim_key, key_of, volume_key};

/// The folder of the object store that has one folder of volume backups for each namespace.
const BACKUPS_FOLDER: &str = "backups/volumes/";
/// The pause after a backup could not be restored.
const RESTORE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The name of the folder that a claim gets next.
pub(crate) fn next_folder(claim: &ObjectMeta) -> String {
    local_path::folder_name(&local_path::volume_name(claim), claim)
}

/// The record of the folder that a claim gets next.
pub(crate) fn new_record(claim: &PersistentVolumeClaim, standing: Standing) -> FolderRecord {
    FolderRecord {
        claim: key_of(&claim.metadata),
        claim_uid: claim.metadata.uid.clone().unwrap_or_default(),
        volume: local_path::volume_name(&claim.metadata),
        generation: claim_generation(claim, None),
        standing,
    }
}

/// Checks that a claim of `namespace` may be filled from this object. Whoever may create a claim in a namespace can
/// read that namespace's volumes anyway, but no others, and no snapshots.
fn check_backup_name(namespace: &str, object: &str) -> Result<(), String> {
    let own_folder = format!("{BACKUPS_FOLDER}{namespace}/");
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && !part.contains(|c: char| c.is_control() || c == '\\' || c == '%')
    };
    match object.strip_prefix(&own_folder) {
        Some(rest) if rest.split('/').all(is_plain) => Ok(()),
        _ => Err(format!(
            "a claim can only be filled from a backup of its own namespace, below {own_folder}"
        )),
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
        if let Some(Attachment { folder, generation }) = Attachment::of(meta) {
            return self.attach(state, claim, &folder, generation).await;
        }
        if let Some(move_id) = parse_move_id(meta, RESTORE) {
            self.start_download(&key_of(meta), move_id);
            return Ok(());
        }
        let folder = next_folder(meta);
        let restore_task = format!("restore {folder}");
        if self.is_running(&restore_task) {
            return Ok(());
        }
        let standing = self.catalog.get(&folder).map(|record| record.standing);
        let exists = self.deps.runtime.has_folder(&folder);
        let has_moved = !exists && matches!(standing, Some(Standing::HandedOver { .. }));
        if has_moved && annotation(meta, USE_FOLDER) != Some(START_EMPTY) {
            return Err(format!(
                "the claim had a volume, which moved to another node. That node attaches it when it joins. To start \
                 empty instead, annotate the claim with {USE_FOLDER}={START_EMPTY}"
            ));
        }
        if is_first_folder(claim) {
            if let Some(object) = annotation(meta, RESTORE_FROM) {
                let (this, claim, object) = (self.clone(), claim.clone(), object.to_owned());
                self.spawn_once(
                    restore_task,
                    async move { this.restore(&claim, &object).await },
                );
                return Ok(());
            }
            if !self.may_start_empty(state, claim, &folder).await? {
                return Ok(());
            }
        }
        let class = state.class_of(claim).await?;
        // A power cut may have torn the record of an earlier attempt.
        let is_unfinished = matches!(standing, None | Some(Standing::Unknown));
        if !exists || (is_unfinished && self.catalog.is_empty(&folder).await?) {
            let record = new_record(claim, Standing::Current);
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
            Some(choice) if announced.iter().any(|found| found.folder == choice) => Ok(false),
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
                let Some(found) = local.first().or(announced.first()) else {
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
            new_record(claim, Standing::Current),
            self.deps.node.as_str(),
        );
        // Users can write any annotation, so the record decides whose folder this is.
        let is_found = |record: &FolderRecord| {
            record.claim == attached.claim
                && record.may_be_newest(Some(&attached.claim_uid))
                && self.deps.runtime.has_folder(folder)
                && !state.named_folders(node).contains(folder)
        };
        let Some(found) = self.catalog.get(folder).filter(is_found) else {
            return Err(format!(
                "this node has no current folder {folder} of this claim. A node with a newer copy attaches it when it \
                 joins. To start empty instead, annotate the claim with {USE_FOLDER}={START_EMPTY}"
            ));
        };
        let class = state.class_of(claim).await?;
        let attached = FolderRecord {
            generation,
            ..attached
        };
        self.catalog
            .update(folder, found.standing, |record| *record = attached)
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

    /// Makes one attempt to create a claim's volume from a backup.
    async fn restore(&self, claim: &PersistentVolumeClaim, object: &str) {
        if let Err(error) = self.try_restore(claim, object).await {
            let message = format!("Cannot fill the volume from {RESTORE_FROM}: {error}");
            self.warn_on_claim(&claim.metadata, "RestoreFailed", &message);
        }
        // After a success, the pause lets the new volume appear in this node's state.
        sleep(RESTORE_RETRY_DELAY).await;
    }

    async fn try_restore(&self, claim: &PersistentVolumeClaim, object: &str) -> Result<(), String> {
        let (meta, node) = (&claim.metadata, self.deps.node.as_str());
        let (key, folder) = (key_of(meta), next_folder(meta));
        check_backup_name(&key.namespace, object)?;
        let class = self.state().class_of(claim).await?;
        // A folder with content is complete, and a pod may have used it before the state was restored.
        if !self.deps.runtime.has_folder(&folder) || self.catalog.is_empty(&folder).await? {
            self.remove_folder(&folder).await?;
            let size = local_path::size_limit_for_claim(claim, &class);
            self.fetch(object, &folder, new_record(claim, Standing::Current), size)
                .await?;
            let latest = self.state().claims.get(&claim_key(&key)).cloned();
            let is_still_wanted = latest.is_some_and(|latest| {
                latest.metadata.uid == meta.uid
                    && should_provision(&latest, node)
                    && annotation(&latest.metadata, RESTORE_FROM) == Some(object)
            });
            if !is_still_wanted {
                return self.remove_folder(&folder).await;
            }
        }
        let path = self.make_folder(&folder, None).await?;
        let extra = Some((RESTORE_FROM, object));
        let request =
            local_path::create_annotated_volume_request(claim, &class, node, &path, extra);
        if self.deps.submit(request).await? {
            let message = format!("Filled the volume from {object}");
            self.report_on_claim(meta, "VolumeRestored", &message);
        }
        Ok(())
    }

    /// Creates a folder with this record from a packed volume in the object store.
    pub(crate) async fn fetch(
        &self,
        object: &str,
        folder: &str,
        record: FolderRecord,
        size: Option<u64>,
    ) -> Result<(), String> {
        let (objects, store) = (self.objects()?, self.volume_store()?);
        let download = objects
            .download(object)
            .await
            .map_err(|error| error.to_string())?;
        let pieces = download.ok_or_else(|| format!("{} has no {object}", objects.url()))?;
        self.catalog.replace(folder, |_| Some(record)).await?;
        let unpacked = store.unpack_folder(folder, size, pieces).await;
        unpacked.map(drop).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_may_name_only_the_backups_of_its_namespace() {
        check_backup_name("shop", "backups/volumes/shop/db/2027-01-01T00:00:00Z").unwrap();
        for object in [
            "backups/volumes/shop2/db/1",
            "backups/volumes/shop/../bank/db/1",
            "backups/volumes/shop/%2e%2e/bank/db/1",
            "backups/volumes/shop/",
            "/backups/volumes/shop/db/1",
            "snapshots/1",
        ] {
            assert!(check_backup_name("shop", object).is_err(), "{object}");
        }
    }
}
