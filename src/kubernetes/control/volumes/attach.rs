//! Gives a found folder (`found.rs`) back to its claim, and keeps a claim from starting empty beside one.
//!
//! A folder is attached without asking only if it was made for this very claim, and is at least as new as the folder
//! that the state names. A claim with the same name and another UID may be meant to start empty, so there the operator
//! decides, with the annotation `kagero.dev/use-folder`, unless the folder's claim was deleted on purpose.
//!
//! | step | done by | resulting [`Phase`] |
//! |---|---|---|
//! | the folder is chosen | this file | `Attaching` |
//! | no pod uses the claim, and its volume is deleted; that volume's folder stays | this file | |
//! | the claim has a volume with the found folder | the folder's node | |
//! | the claim is bound | this file | `Settled` |

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kagero_records::found_folders::Rank;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::nodes::{is_ready, join_token};
use kagero_resource::cache::pods::{is_terminated, is_terminating, is_tied, node_name};
use kagero_resource::cache::storage::{
    LOCAL_PATH, START_EMPTY, USE_FOLDER, annotation, class_of, folder_name_of, folder_node, phase,
    pods_using_claim, volume_name,
};
use kagero_resource::{Deletion, ObjectKey};

use super::super::Level;
use super::claims::ClaimReconciler;
use super::deleted::DeletedClaims;
use super::found::{
    Attachment, COPIED_FROM, FoundFolder, NAME_PREFIX, claim_generation, generation_after,
    is_first_folder, volume_generation,
};
use super::refill::{GIVEN_UP_ON, named_backup, with_former_node};
use super::{WRITER, local_path};

/// How often to check whether the pods of the replaced volume have ended.
const IN_USE_RETRY_DELAY: Duration = Duration::from_secs(1);

impl<'a> ClaimReconciler<'a> {
    /// Takes the next step for the found folders of this claim. Returns true if nothing else may be done with the claim.
    pub(super) fn handle_found_folders(&mut self) -> bool {
        let (cache, claim) = (self.cache, self.claim);
        let meta = &claim.metadata;
        let volume_key = ObjectKey::new("", local_path::volume_name(meta));
        let is_local_path =
            class_of(cache, claim).is_some_and(|class| class.provisioner == LOCAL_PATH);
        if !is_local_path || volume_name(claim).is_some_and(|name| name != volume_key.name) {
            return false;
        }
        let volume = cache.get::<PersistentVolume>(&volume_key);
        let volume = volume.map(|volume| &**volume);
        let mut candidates = Vec::new();
        for (announcement, found) in self.found_folders() {
            let is_in_use = volume.is_some_and(|volume| {
                folder_node(volume) == Some(found.node.as_str())
                    && folder_name_of(volume) == Some(found.folder.as_str())
            });
            if is_in_use {
                self.withdraw(announcement);
            } else {
                candidates.push((announcement, found));
            }
        }
        // A clone has its original's name, and older data.
        let is_behind_original = |(announcement, clone): &(&PersistentVolume, FoundFolder)| {
            let node = annotation(&announcement.metadata, COPIED_FROM);
            let mut others = candidates.iter();
            others.any(|(_, it)| Some(&*it.node) == node && it.folder == clone.folder)
        };
        let clones: Vec<_> = candidates
            .iter()
            .filter(|it| is_behind_original(it))
            .map(|(_, found)| found.clone())
            .collect();
        // A worker may announce a folder with the name of a trusted node's, which the operator then chooses.
        candidates.sort_by_key(|(_, found)| {
            (
                clones.contains(found),
                !self.is_on_trusted_node(found),
                std::cmp::Reverse(found.generation),
            )
        });

        let generation = claim_generation(claim, volume);
        let choice = annotation(meta, USE_FOLDER);
        let folders = candidates.iter().map(|(_, found)| found);
        if let Some(chosen) = folders.clone().find(|found| choice == Some(&*found.folder)) {
            // The operator's choice also counts more than folders on nodes that are away.
            let newest = folders.fold(generation, |newest, found| newest.max(found.generation));
            self.begin_attaching(chosen, generation_after(newest, self.events.now), volume);
            return true;
        }
        let mut contenders = candidates
            .iter()
            .filter(|(announcement, _)| Rank::of(announcement) == Rank::MayBeNewest);
        let is_newer = |(_, found): &&(_, FoundFolder)| self.is_newer(found, generation, volume);
        if let Some((_, newer)) = contenders.clone().find(is_newer) {
            self.begin_attaching(newer, newer.generation.saturating_add(1), volume);
            return true;
        }
        if choice == Some(START_EMPTY) {
            for (announcement, _) in &candidates {
                self.withdraw(announcement);
            }
        }
        if let Phase::Attaching(attachment, node) = Phase::of(claim, volume) {
            return self.continue_attaching(&attachment, &node, volume);
        }
        let is_new = volume.is_none() && is_first_folder(claim);
        let is_decided = choice.is_some() || named_backup(claim).is_some();
        match contenders.next() {
            Some((announcement, found)) if is_new && !is_decided => {
                if DeletedClaims::of(cache).has(&found.claim_uid) {
                    self.pass_over(announcement, found);
                } else {
                    self.report_waiting(Level::Warning, "FolderFound", &found.question());
                }
                true
            }
            _ => false,
        }
    }

    /// The found folders of claims with this claim's name, each with the volume that announces it.
    pub(super) fn found_folders(&self) -> Vec<(&'a PersistentVolume, FoundFolder)> {
        let cache = self.cache;
        let first = ObjectKey::new("", NAME_PREFIX);
        let volumes = cache.list_after::<PersistentVolume>(Some(&first));
        volumes
            .take_while(|(key, _)| key.name.starts_with(NAME_PREFIX))
            .filter(|(_, volume)| volume.metadata.deletion_timestamp.is_none())
            .filter_map(|(_, volume)| Some((&**volume, FoundFolder::of(volume)?)))
            .filter(|(_, found)| found.claim == *self.key)
            .collect()
    }

    /// Whether `found` certainly has this claim's newest data. `generation` and `volume` are what the state knows.
    fn is_newer(
        &self,
        found: &FoundFolder,
        generation: u64,
        volume: Option<&PersistentVolume>,
    ) -> bool {
        // A worker must not be able to draw a claim, and with it the claim's pods and their Secrets, to itself.
        let is_trusted = self.is_on_trusted_node(found);
        // Only one copy of a move is ever used. But a claim whose first volume was forgotten may have got a second one.
        let is_twin = found.generation == 0 && volume.is_some();
        self.claim.metadata.uid.as_ref() == Some(&found.claim_uid)
            && found.generation >= generation
            && !is_twin
            && is_trusted
    }

    fn is_on_trusted_node(&self, found: &FoundFolder) -> bool {
        let node = self.cache.get::<Node>(&ObjectKey::new("", &found.node));
        node.is_some_and(|node| join_token(node).is_none())
    }

    /// Deletes the announcement of a found folder. The folder stays.
    fn withdraw(&mut self, announcement: &PersistentVolume) {
        let meta = &announcement.metadata;
        let key = ObjectKey::new("", meta.name.as_deref().unwrap_or_default());
        self.outcome
            .write(WRITER.delete::<PersistentVolume>(&key, meta));
    }

    /// Goes on without the folder of a claim that was deleted on purpose.
    fn pass_over(&mut self, announcement: &PersistentVolume, found: &FoundFolder) {
        let message = format!(
            "Folder {} stays on node {}. It has the data of an earlier claim of this name, which was deleted",
            found.folder, found.node
        );
        let event = self
            .events
            .claim_event(self.claim, Level::Normal, "FolderLeft", &message);
        let withdrawal = local_path::delete_volume_request(&announcement.metadata);
        self.outcome.write_with_event(withdrawal, event);
    }

    fn begin_attaching(
        &mut self,
        found: &FoundFolder,
        generation: u64,
        volume: Option<&PersistentVolume>,
    ) {
        let folder = found.folder.clone();
        let attaching = Phase::Attaching(Attachment { folder, generation }, found.node.clone());
        let mut entry = attaching.entry(self.claim, volume);
        if let Some(node) = volume.and_then(folder_node) {
            entry.annotations[GIVEN_UP_ON] = with_former_node(&self.claim.metadata, Some(node));
        }
        self.outcome.write(entry.request(&WRITER));
    }

    /// Returns false once the claim may be bound to `volume`.
    fn continue_attaching(
        &mut self,
        attachment: &Attachment,
        node: &str,
        volume: Option<&PersistentVolume>,
    ) -> bool {
        let meta = &self.claim.metadata;
        let is_attached = volume.is_some_and(|volume| {
            folder_name_of(volume) == Some(attachment.folder.as_str())
                && volume_generation(volume) >= attachment.generation
        });
        if is_attached {
            let is_bound = phase(self.claim) == "Bound";
            if is_bound {
                self.enter(&Phase::Settled, volume);
            }
            return is_bound;
        }
        let message = format!(
            "The claim gets its data back from folder {} on node {node}. Its pods are replaced",
            attachment.folder
        );
        let is_unused = self.vacate("FolderAttaching", &message, false);
        match volume {
            Some(volume) if is_unused => self.force_delete_volume(volume),
            // The way out if the folder or its node never comes back.
            None if is_unused && annotation(meta, USE_FOLDER) == Some(START_EMPTY) => {
                self.enter(&Phase::Settled, None);
            }
            _ => {}
        }
        true
    }

    /// Ends the pods of a claim that gets another folder, and says why. Returns true once none is left. Unless it
    /// `may_force` that, the pods of a silent node stay.
    pub(super) fn vacate(&mut self, reason: &str, message: &str, may_force: bool) -> bool {
        // First, so that no further pod is bound to the node of the replaced volume.
        if phase(self.claim) != "Pending" {
            let pending = self.reset_to_pending_request();
            self.outcome.write(pending);
            return false;
        }
        let (cache, key) = (self.cache, self.key);
        let pods = pods_using_claim(cache, key).filter(|pod| !is_terminated(pod));
        let mut is_unused = true;
        for pod in pods {
            is_unused = false;
            self.outcome.requeue_within(IN_USE_RETRY_DELAY);
            // A silent node confirms nothing, and the pod may tolerate that for ever. The dispatcher waits for its lease.
            let node = cache.get::<Node>(&ObjectKey::new("", node_name(pod).unwrap_or_default()));
            let is_forced = node.is_some_and(|node| !is_ready(node))
                && (!is_tied(pod) || super::failover::has_lease_ended(cache, self.claim))
                && may_force
                && pod.metadata.deletion_grace_period_seconds != Some(0);
            if (is_forced || !is_terminating(pod)) && !self.outcome.is_full() {
                let name = pod.metadata.name.as_deref().unwrap_or_default();
                let pod_key = ObjectKey::new(&key.namespace, name);
                let deletion = Deletion {
                    grace_period_seconds: is_forced.then_some(0),
                    ..Deletion::default()
                };
                self.outcome.write(WRITER.delete_with_options::<Pod>(
                    &pod_key,
                    &pod.metadata,
                    deletion,
                ));
            }
        }
        self.report_waiting(Level::Normal, reason, message);
        is_unused
    }
}
