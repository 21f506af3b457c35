//! Moves a volume to another node when the cloud is about to terminate the volume's machine. A PersistentVolumeClaim
//! ("claim") or its StorageClass enables this with `kagero.dev/follow`. The cloud announces the termination with a
//! "termination notice".
//!
//! At most one copy of a volume is ever in use, because each step waits until the result of the previous step is
//! stored. The table lists the steps in order. The names in the last column are annotations (`kagero.dev/…`):
//!
//! | step | done by | resulting state |
//! |---|---|---|
//! | the last pod that uses the volume has ended | `node_lifecycle/notice.rs` | |
//! | no pod may use the volume | this file | `leaving` on the volume |
//! | the volume's folder is in the object store | the old node (`actors/volumes/moves.rs`) | `saved` on the volume |
//! | the saved copy is the only valid copy | this file | `restore` on the claim |
//! | the volume is deleted, and the claim waits for a node | this file | |
//! | the claim has a new volume with the same data | the new node | `restore` and `awaits-snapshot` on the new volume |
//! | a snapshot in the object store has the new volume | `actors/epochs/archive/snapshots.rs` | no `awaits-snapshot` |
//! | the claim is bound, and the move is complete | this file | no `restore` on the claim |
//!
//! If the folder is not saved in time, the volume stays on its node, like a volume without `kagero.dev/follow`.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kagero_resource::ObjectKey;
use kagero_resource::cache::nodes::termination_notice_of;
use kagero_resource::cache::pods::is_terminated;
use kagero_resource::cache::storage::{
    AWAITS_SNAPSHOT, FORMER_NODE, LEAVING, RECLAIM_POLICY, RESTORE, SAVED, SELECTED_NODE,
    annotation, class_of, folder_node, follows_pods, parse_move_id, phase, pods_using_claim,
};
use serde_json::{Value, json};

use super::super::Level;
use super::super::patches::version_precondition;
use super::claims::ClaimReconciler;
use super::found::volume_generation;
use super::{WRITER, local_path};

/// How often to check whether the pods that use a volume have ended. Polling is needed because a pod can end without
/// being deleted, and only a pod's deletion triggers a reconciliation of the claim.
const IN_USE_RETRY_DELAY: Duration = Duration::from_secs(1);

impl ClaimReconciler<'_> {
    /// Takes the next step of a move if the claim's volume was saved, or was just restored on the new node. Returns
    /// whether a step was taken.
    pub(super) fn advance_move(
        &mut self,
        volume: &PersistentVolume,
        volume_key: &ObjectKey,
    ) -> bool {
        let (claim_meta, volume_meta) = (&self.claim.metadata, &volume.metadata);
        // Only a volume that was provisioned for this claim can move.
        if volume_key.name != local_path::volume_name(claim_meta) {
            return false;
        }
        let move_id_to_restore = parse_move_id(claim_meta, RESTORE);
        if let Some(saved_move_id) = parse_move_id(volume_meta, SAVED) {
            if move_id_to_restore == Some(saved_move_id) {
                // Set the claim to `Pending` first: a `Bound` claim without a volume would count as lost.
                if phase(self.claim) == "Pending" {
                    self.force_delete_volume(volume, volume_key);
                } else {
                    let pending = self.reset_to_pending_request();
                    self.outcome.write(pending);
                }
            } else {
                let spec = volume.spec.as_ref();
                self.annotate_claim(json!({
                    RESTORE: saved_move_id.to_string(),
                    FORMER_NODE: folder_node(volume),
                    RECLAIM_POLICY: spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_ref()),
                    SELECTED_NODE: null,
                }));
            }
            return true;
        }
        let is_bound = phase(self.claim) == "Bound";
        // During a move, `volume` is now the new volume. If its machine also has a termination notice, there is no time
        // to save the volume again. The new volume is then deleted below, which is safe because the object store still
        // has the data.
        let node = folder_node(volume).map(|name| ObjectKey::new("", name));
        let node = node.and_then(|key| self.cache.get::<Node>(&key));
        let node_stays = node.is_some_and(|node| termination_notice_of(node).is_none());
        let is_restored_from_expected_copy =
            parse_move_id(volume_meta, RESTORE) == move_id_to_restore;
        let is_ready_to_bind = !is_bound && node_stays && is_restored_from_expected_copy;
        if is_ready_to_bind && annotation(volume_meta, AWAITS_SNAPSHOT).is_some() {
            let message = "The volume has moved. Its pods start once the leader has saved a snapshot that says so; \
                           `kagero status` shows whether snapshots are saved";
            self.report_waiting(Level::Normal, "VolumeAwaitsSnapshot", message);
            return true;
        }
        if move_id_to_restore.is_none() || is_ready_to_bind {
            return false;
        }
        if is_bound {
            // The move is complete.
            self.annotate_claim(json!({RESTORE: null, FORMER_NODE: null, RECLAIM_POLICY: null}));
        } else {
            // Either the new machine will be terminated too, or the volume is stale: a node that was unreachable for a
            // long time has created the volume from an outdated version of the claim.
            self.force_delete_volume(volume, volume_key);
        }
        true
    }

    pub(super) fn annotate_claim(&mut self, annotations: Value) {
        let mut metadata = version_precondition(&self.claim.metadata);
        metadata.insert("annotations".into(), annotations);
        let patch = json!({ "metadata": metadata });
        self.outcome
            .write(WRITER.patch::<PersistentVolumeClaim>(self.key, patch));
    }

    /// Begins a move once the volume's machine has a termination notice and no pod uses the volume. Cancels the move if
    /// the notice is withdrawn. Returns whether a move has begun, is in progress or was just cancelled.
    pub(super) fn begin_or_cancel_move(
        &mut self,
        volume: &PersistentVolume,
        volume_key: &ObjectKey,
    ) -> bool {
        let cache = self.cache;
        let name = folder_node(volume).unwrap_or_default();
        let Some(node) = cache.get::<Node>(&ObjectKey::new("", name)) else {
            return false;
        };
        let notice = termination_notice_of(node);
        let is_leaving = annotation(&volume.metadata, LEAVING).is_some();
        let generation = volume_generation(volume);
        // A node that takes a folder back uses up the id of that move. Such a move is cancelled, and begins again.
        let is_id_unused = parse_move_id(&volume.metadata, LEAVING) > Some(generation);
        if is_id_unused && notice.is_some() {
            let message = format!(
                "The machine of node {name} will be terminated. The node saves the volume, which then follows its pods \
                 to another node"
            );
            self.report_waiting(Level::Normal, "VolumeLeaving", &message);
            return true;
        }
        let class = class_of(cache, self.claim).map(|class| &**class);
        if !is_leaving && (notice.is_none() || !follows_pods(self.claim, class, volume)) {
            return false;
        }
        if !is_leaving && pods_using_claim(cache, self.key).any(|pod| !is_terminated(pod)) {
            self.outcome.requeue_within(IN_USE_RETRY_DELAY);
            return false;
        }
        let now = u64::try_from(self.events.now.as_second()).unwrap_or_default();
        // The id of a move is the current time. The id must grow with each move, even if the clock goes back.
        let min_move_id = generation.saturating_add(1);
        // At this point, `is_leaving` means that the move is cancelled. `None` then removes the annotation `LEAVING`.
        let move_id = (!is_leaving).then(|| now.max(min_move_id).to_string());
        let mut metadata = version_precondition(&volume.metadata);
        metadata.insert("annotations".into(), json!({ LEAVING: move_id }));
        let patch = WRITER.patch::<PersistentVolume>(volume_key, json!({ "metadata": metadata }));
        if is_leaving && notice.is_none() {
            let message = format!("Node {name} stays, and the volume stays on it");
            let event = self
                .events
                .claim_event(self.claim, Level::Normal, "VolumeStays", &message);
            self.outcome.write_with_event(patch, event);
        } else {
            self.outcome.write(patch);
        }
        true
    }
}
