//! [`VolumeClaims`]: finds or provisions a volume for each PersistentVolumeClaim ("claim"), and reports why a claim
//! waits.
//!
//! A volume of the provisioner `LOCAL_PATH` is a folder on one node. The claim's [`Phase`] says which file takes the next
//! step when it gets another folder. `deletion.rs` ends a claim.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSINode, StorageClass};
use kagero_csi::volumes::is_registered;
use kagero_records::losses::{CLOSING_BACKUP, LOST_WRITES};
use kagero_resource::cache::claim_phase::{
    Phase, is_copy, sign_named_backup, without_copied_orders,
};
use kagero_resource::cache::drain::is_held;
use kagero_resource::cache::nodes::{is_ready, termination_notice_of};
use kagero_resource::cache::pods::{is_active, node_name};
use kagero_resource::cache::storage::{
    FORMER_NODE, LEAVING, LOCAL_PATH, RESTORE, RESTORE_FROM, SAVED, SELECTED_NODE,
    STORAGE_PROVISIONER, annotation, best_available_volume, bytes, claims_of, class_name, class_of,
    default_class, folder_node, mismatch, phase, pods_using_claim, refers_to_claim,
    requested_bytes, volume_name, waits_for_first_consumer,
};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::request::{FORMER_UIDS, time};
use kagero_resource::{Cache, ObjectKey, Request};
use rand::RngCore;
use serde_json::{Value, json};

use super::super::patches::{remove_finalizers_patch, version_precondition};
use super::super::{Controller, Level, Outcome, ReconcileError};
use super::follow::sheds_volumes;
use super::found::claim_generation;
use super::refill::{GIVEN_UP_ON, named_backup};
use super::{EventBuilder, WRITER, local_path, lost};

/// The condition that says why a claim has no volume, or cannot use its volume. Kubernetes has no such condition; it
/// repeats an Event instead.
const WAITING_CONDITION: &str = "kagero.dev/Bound";
/// The provisioner of classes whose volumes are all created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// Older provisioners read this in place of [`STORAGE_PROVISIONER`].
const BETA_STORAGE_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// How often to check whether the node of a claim's first pod has become ready.
const CONSUMER_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The controller of claims.
#[derive(Debug, Default)]
pub struct VolumeClaims;

impl Controller for VolumeClaims {
    fn name(&self) -> &'static str {
        "persistentvolumeclaim-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let keys_where = |predicate: &dyn Fn(&PersistentVolumeClaim) -> bool| {
            let claims = cache.list::<PersistentVolumeClaim>();
            let claims = claims.filter(|(_, claim)| predicate(claim));
            claims.map(|(key, _)| key.clone()).collect()
        };
        let name = change.key.name.as_str();
        match change.kind_prefix.as_str() {
            PersistentVolumeClaim::KIND_PREFIX => vec![change.key.clone()],
            PersistentVolume::KIND_PREFIX => {
                let volume = cache.get::<PersistentVolume>(&change.key);
                let claim_ref = volume.and_then(|volume| volume.spec.as_ref()?.claim_ref.as_ref());
                match claim_ref
                    .map(|claim_ref| (claim_ref.namespace.clone(), claim_ref.name.clone()))
                {
                    Some((Some(namespace), Some(name))) => vec![ObjectKey::new(namespace, name)],
                    _ => keys_where(&|claim| {
                        phase(claim) != "Bound" || volume_name(claim) == Some(name)
                    }),
                }
            }
            StorageClass::KIND_PREFIX | CSINode::KIND_PREFIX => {
                keys_where(&|claim| phase(claim) != "Bound")
            }
            // The claims whose volume is on this node, or will be created there.
            Node::KIND_PREFIX => {
                keys_where(&|claim| annotation(&claim.metadata, SELECTED_NODE) == Some(name))
            }
            Pod::KIND_PREFIX if change.deletion_progressed => {
                let claims = cache.in_namespace::<PersistentVolumeClaim>(&change.key.namespace);
                // A claim can be deleted, or its volume moved, only after the claim's last pod is gone.
                let waiting_claims = claims.filter(|(_, claim)| {
                    claim.metadata.deletion_timestamp.is_some() || may_have_to_move(cache, claim)
                });
                waiting_claims.map(|(key, _)| key.clone()).collect()
            }
            Pod::KIND_PREFIX => {
                let Some(pod) = cache.get::<Pod>(&change.key) else {
                    return Vec::new();
                };
                let keys =
                    claims_of(pod).map(|used| ObjectKey::new(&change.key.namespace, used.claim));
                let is_concerned = |key: &ObjectKey| {
                    let claim = cache.get::<PersistentVolumeClaim>(key);
                    claim.is_some_and(|claim| match node_name(pod) {
                        Some(_) => {
                            phase(claim) == "Pending"
                                || is_held(pod)
                                || annotation(&claim.metadata, CLOSING_BACKUP).is_some()
                        }
                        None => may_have_to_move(cache, claim),
                    })
                };
                keys.filter(is_concerned).collect()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        PersistentVolumeClaim::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let Some(claim) = cache.get::<PersistentVolumeClaim>(key) else {
            return Ok(Outcome::default());
        };
        let mut reconciler = ClaimReconciler {
            cache,
            key,
            claim,
            events: EventBuilder { now, entropy },
            outcome: Outcome::default(),
        };
        if claim.metadata.deletion_timestamp.is_some() {
            reconciler.finalize();
        } else if !reconciler.sort_out_orders() && !reconciler.handle_found_folders() {
            match volume_name(claim) {
                Some(name) => reconciler.bind(name),
                None => reconciler.find_or_provision_volume(),
            }
        }
        Ok(reconciler.outcome)
    }
}

/// Whether the claim's node has a termination notice, or is cordoned.
fn may_have_to_move(cache: &Cache, claim: &PersistentVolumeClaim) -> bool {
    let node = annotation(&claim.metadata, SELECTED_NODE);
    let node = node.and_then(|name| cache.get::<Node>(&ObjectKey::new("", name)));
    node.is_some_and(|node| sheds_volumes(node))
}

/// One reconciliation of one claim.
pub(super) struct ClaimReconciler<'a> {
    pub(super) cache: &'a Cache,
    pub(super) key: &'a ObjectKey,
    pub(super) claim: &'a PersistentVolumeClaim,
    pub(super) events: EventBuilder<'a>,
    pub(super) outcome: Outcome,
}

impl<'a> ClaimReconciler<'a> {
    /// Keeps the cluster's orders for one claim from counting in a copy of it. Returns whether it writes.
    fn sort_out_orders(&mut self) -> bool {
        let meta = &self.claim.metadata;
        let entry = if is_copy(self.claim) {
            let mut entry = without_copied_orders(meta);
            for name in [GIVEN_UP_ON, LOST_WRITES] {
                entry.annotations[name] = Value::Null;
            }
            Some(entry)
        } else {
            // A restore names the backup before the claim has a UID.
            let restored = annotation(meta, FORMER_UIDS).or(annotation(meta, GIVEN_UP_ON));
            restored.and_then(|_| sign_named_backup(meta))
        };
        let Some(entry) = entry else {
            return false;
        };
        self.outcome.write(entry.request(&WRITER));
        true
    }

    /// Lets the claim enter a phase, unless it or its volume has changed meanwhile.
    pub(super) fn enter(&mut self, phase: &Phase, volume: Option<&PersistentVolume>) {
        let request = phase.entry(self.claim, volume).request(&WRITER);
        self.outcome.write(request);
    }

    /// The node that has the volume's folder.
    pub(super) fn node_of(&self, volume: &PersistentVolume) -> Option<&'a Node> {
        let key = ObjectKey::new("", folder_node(volume)?);
        self.cache.get::<Node>(&key).map(|node| &**node)
    }

    /// Takes the next step from one folder to another. Returns false if the claim may use this volume.
    fn change_folders(&mut self, volume: &'a PersistentVolume) -> bool {
        match Phase::of(self.claim, Some(volume)) {
            Phase::Saved(move_id) => self.enter(&Phase::HandedOver(move_id), Some(volume)),
            Phase::HandedOver(_) => self.drop_saved_volume(volume),
            Phase::Arriving(move_id) => return self.finish_move(volume, move_id),
            Phase::GivenUp(backup) => self.begin_refill(volume, backup),
            Phase::Vacating(refill) => self.drop_given_up_volume(volume, &refill),
            Phase::Refilling(refill) => return self.finish_refill(volume, &refill),
            Phase::Settled | Phase::Leaving(_) | Phase::FillingAhead(..) | Phase::Attaching(..) => {
                return false;
            }
        }
        true
    }

    /// Binds a claim to the volume that its `spec.volumeName` names, or reports why that is not possible.
    fn bind(&mut self, name: &str) {
        let Some(volume) = self
            .cache
            .get::<PersistentVolume>(&ObjectKey::new("", name))
        else {
            return self.on_missing_volume(name);
        };
        let claim_ref = volume
            .spec
            .as_ref()
            .and_then(|spec| spec.claim_ref.as_ref());
        match claim_ref {
            Some(claim_ref) if !refers_to_claim(claim_ref, &self.claim.metadata) => {
                let message = format!("volume {name:?} already bound to a different claim.");
                self.report_waiting(Level::Warning, "FailedBinding", &message);
            }
            Some(claim_ref) if claim_ref.uid.is_some() => self.reconcile_bound_claim(volume),
            _ => match mismatch(volume, self.claim) {
                Some(why) => {
                    let message = format!("Cannot bind to requested volume {name:?}: {why}");
                    self.report_waiting(Level::Warning, "VolumeMismatch", &message);
                }
                None => self.reserve(volume),
            },
        }
    }

    /// Handles a claim whose volume does not exist.
    fn on_missing_volume(&mut self, name: &str) {
        // Whether the volume has the name that the provisioner gives to this claim's volume.
        let is_provisioned_name = local_path::volume_name(&self.claim.metadata) == name;
        let class = class_of(self.cache, self.claim);
        if is_provisioned_name
            && phase(self.claim) == "Pending"
            && class.is_some_and(|class| class.provisioner == LOCAL_PATH)
        {
            // The volume was removed because its node was lost (see `lost.rs`), or was given up. Provision another.
            return self.reserve_or_provision();
        }
        if phase(self.claim) == "Bound" {
            let message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
            let event = self
                .events
                .claim_event(self.claim, Level::Warning, "ClaimLost", message);
            let mark_lost =
                WRITER.patch_status::<PersistentVolumeClaim>(self.key, json!({"phase": "Lost"}));
            return self.outcome.write_with_event(mark_lost, event);
        }
        if phase(self.claim) == "Pending" {
            self.report_waiting(
                Level::Warning,
                "FailedBinding",
                &format!("volume {name:?} not found."),
            );
        }
    }

    /// Handles a claim and a volume that refer to each other. Updates the claim's status, expands the volume if that is
    /// allowed, and reports if the volume's node is gone.
    fn reconcile_bound_claim(&mut self, volume: &'a PersistentVolume) {
        let Some(spec) = &volume.spec else { return };
        let volume_key = ObjectKey::new("", volume.metadata.name.as_deref().unwrap_or_default());
        let is_provisioned = volume_key.name == local_path::volume_name(&self.claim.metadata);
        if is_provisioned && (self.change_folders(volume) || self.reopen(volume)) {
            return;
        }
        if phase(self.claim) == "Pending" && self.lacks_backup(volume) {
            let message = format!(
                "Its volume {} was not filled from the backup in its annotation. Only a new folder can be filled, by a \
                 node with a current Kagero. Upgrade the node and run `kagero backup restore -n {} --claim {}`, or remove \
                 the annotation to use the volume as it is",
                volume_key.name, self.key.namespace, self.key.name
            );
            return self.report_waiting(Level::Warning, "RestoreFailed", &message);
        }
        let status = self.claim.status.as_ref();
        let reported_capacity = status.and_then(|status| status.capacity.as_ref());
        // A driver's volume has its new size only once its resizer, or its node, says so.
        let has_other_size = reported_capacity != spec.capacity.as_ref() && spec.csi.is_none();
        if phase(self.claim) != "Bound" || has_other_size {
            let mut status = json!({
                "phase": "Bound",
                "accessModes": spec.access_modes,
                "capacity": spec.capacity,
            });
            self.remove_waiting_condition(&mut status);
            let mark_bound = WRITER.merge_status::<PersistentVolumeClaim>(self.key, status);
            let is_newly_provisioned =
                phase(self.claim) == "Pending" && folder_node(volume).is_some();
            if !is_newly_provisioned {
                return self.outcome.write(mark_bound);
            }
            let name = volume.metadata.name.as_deref().unwrap_or_default();
            let message = format!("Successfully provisioned volume {name}");
            let (level, reason) = (Level::Normal, "ProvisioningSucceeded");
            let event = self.events.claim_event(self.claim, level, reason, &message);
            return self.outcome.write_with_event(mark_bound, event);
        }
        if is_provisioned && self.serve_restore_order(volume) {
            return;
        }
        let requested_bytes = requested_bytes(self.claim);
        let has_no_size_limit =
            folder_node(volume).is_some() && local_path::enforced_size(volume).is_none();
        if has_no_size_limit && requested_bytes > bytes(spec.capacity.as_ref()) {
            // The folder has no size limit, so only the capacity in the PersistentVolume has to grow.
            let requests = self
                .claim
                .spec
                .as_ref()
                .and_then(|spec| spec.resources.as_ref());
            let capacity = requests.and_then(|resources| resources.requests.as_ref());
            let patch = json!({"spec": {"capacity": capacity}});
            let expand = WRITER.patch::<PersistentVolume>(&volume_key, patch);
            return self.outcome.write(expand);
        }
        match lost::check_node(self.cache, self.claim, volume, self.events.now) {
            lost::Verdict::NodeNotLost => {
                if let Phase::Leaving(move_id) = Phase::of_volume(volume) {
                    return self.await_or_cancel_move(volume, move_id);
                }
                self.begin_move_if_due(volume);
                let mut status = json!({});
                self.remove_waiting_condition(&mut status);
                if status != json!({}) {
                    let status = WRITER.merge_status::<PersistentVolumeClaim>(self.key, status);
                    self.outcome.write(status);
                }
            }
            lost::Verdict::RecheckAfter(after) => self.outcome.requeue_within(after),
            lost::Verdict::WaitForNode(message) => {
                self.report_waiting(Level::Warning, "NodeLost", &message);
            }
            lost::Verdict::Recreate(message) => self.discard_lost_volume(volume, &message),
        }
    }

    /// Whether the claim asks for a backup's data, and its volume was made without it.
    fn lacks_backup(&self, volume: &PersistentVolume) -> bool {
        named_backup(self.claim).is_some()
            && annotation(&volume.metadata, RESTORE_FROM).is_none()
            && claim_generation(self.claim, Some(volume)) == claim_generation(self.claim, None)
    }

    /// Removes the volume of a node that is gone, so that the next pod gets an empty volume.
    fn discard_lost_volume(&mut self, volume: &'a PersistentVolume, message: &str) {
        let event = self
            .events
            .claim_event(self.claim, Level::Warning, "VolumeRecreated", message);
        let entry = self.refill_entry(volume, None, true);
        self.outcome.write(entry.forced_request(&WRITER));
        self.outcome
            .write_with_event(self.reset_to_pending_request(), event);
        self.force_delete_volume(volume);
    }

    /// The request that sets the claim back to `Pending`.
    pub(super) fn reset_to_pending_request(&self) -> Request {
        let pending = json!({"phase": "Pending", "capacity": null, "accessModes": null});
        WRITER.patch_status::<PersistentVolumeClaim>(self.key, pending)
    }

    /// Removes a volume at once, by clearing its finalizers. The volume's folder stays on its node's disk.
    pub(super) fn force_delete_volume(&mut self, volume: &PersistentVolume) {
        let volume_key = &ObjectKey::new("", volume.metadata.name.as_deref().unwrap_or_default());
        let mut patch = remove_finalizers_patch(&volume.metadata, &[]);
        patch["metadata"]["finalizers"] = Value::Null;
        self.outcome
            .write(WRITER.patch::<PersistentVolume>(volume_key, patch));
        if volume.metadata.deletion_timestamp.is_none() {
            self.outcome
                .write(WRITER.delete::<PersistentVolume>(volume_key, &volume.metadata));
        }
    }

    /// Handles a claim that has no volume yet.
    fn find_or_provision_volume(&mut self) {
        let meta = &self.claim.metadata;
        let mut volumes = self.cache.list::<PersistentVolume>();
        let reserved_volume = volumes.find(|(_, volume)| {
            let claim_ref = volume
                .spec
                .as_ref()
                .and_then(|spec| spec.claim_ref.as_ref());
            claim_ref.is_some_and(|claim_ref| refers_to_claim(claim_ref, meta))
                && volume.metadata.deletion_timestamp.is_none()
        });
        if let Some((volume_key, _)) = reserved_volume {
            let mut metadata = version_precondition(meta);
            metadata.insert(
                "annotations".into(),
                json!({"pv.kubernetes.io/bind-completed": "yes", "pv.kubernetes.io/bound-by-controller": "yes"}),
            );
            let patch = json!({"metadata": metadata, "spec": {"volumeName": volume_key.name}});
            return self
                .outcome
                .write(WRITER.patch::<PersistentVolumeClaim>(self.key, patch));
        }
        if class_name(self.claim).is_none()
            && let Some(class) =
                default_class(self.cache.list::<StorageClass>().map(|(_, class)| &**class))
        {
            // The claim was created before there was a default class.
            let patch = json!({"metadata": version_precondition(meta), "spec": {"storageClassName": class}});
            return self
                .outcome
                .write(WRITER.patch::<PersistentVolumeClaim>(self.key, patch));
        }
        self.reserve_or_provision();
    }

    /// Reserves an available volume for the claim, or asks a provisioner to create a volume.
    fn reserve_or_provision(&mut self) {
        let class = class_of(self.cache, self.claim);
        let selected_node_name = annotation(&self.claim.metadata, SELECTED_NODE);
        if selected_node_name.is_none()
            && class.is_some_and(|class| waits_for_first_consumer(class))
        {
            // The scheduler never sees a pod that has a node: one with `nodeName`, or one that was bound while an
            // earlier claim of this name went away.
            let (cache, key) = (self.cache, self.key);
            let pods = pods_using_claim(cache, key).filter(|pod| is_active(pod));
            for name in pods.filter_map(|pod| node_name(pod)) {
                let node = cache.get::<Node>(&ObjectKey::new("", name));
                if node.is_some_and(|node| is_ready(node) && termination_notice_of(node).is_none())
                {
                    return self.annotate(SELECTED_NODE, &json!(name));
                }
                self.outcome.requeue_within(CONSUMER_RETRY_DELAY);
            }
            let message = "waiting for first consumer to be created before binding";
            return self.report_waiting(Level::Normal, "WaitForFirstConsumer", message);
        }
        let node =
            selected_node_name.and_then(|name| self.cache.get::<Node>(&ObjectKey::new("", name)));
        // `spec.volumeName` is immutable, so a claim that already names a volume cannot take a different volume.
        if volume_name(self.claim).is_none()
            && annotation(&self.claim.metadata, RESTORE_FROM).is_none()
            && let Some(volume) =
                best_available_volume(self.cache, self.claim, node.map(|node| &**node))
        {
            return self.reserve(volume);
        }
        let Some(class) = class else {
            let name = class_name(self.claim).unwrap_or_default();
            if name.is_empty() {
                let message =
                    "no persistent volumes available for this claim and no storage class is set";
                return self.report_waiting(Level::Normal, "FailedBinding", message);
            }
            let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
                "provisioner": LOCAL_PATH, "volumeBindingMode": "WaitForFirstConsumer"});
            // The scheduler repeats the message with a period, which must not touch the command.
            let message = format!(
                "storageclass.storage.k8s.io {name:?} not found. Create it with `echo '{class}' | kubectl create -f -` \
                 to keep its volumes in folders on the nodes' disks"
            );
            return self.report_waiting(Level::Warning, "ProvisioningFailed", &message);
        };
        let provisioner = class.provisioner.as_str();
        if provisioner != LOCAL_PATH && annotation(&self.claim.metadata, RESTORE_FROM).is_some() {
            let message =
                format!("{RESTORE_FROM} needs a StorageClass with the provisioner {LOCAL_PATH}");
            return self.report_waiting(Level::Warning, "RestoreFailed", &message);
        }
        if provisioner == NO_PROVISIONER {
            let message = "no persistent volume of its class is free for this claim, and the class has no provisioner";
            return self.report_waiting(Level::Normal, "FailedBinding", message);
        }
        if annotation(&self.claim.metadata, STORAGE_PROVISIONER) != Some(provisioner) {
            return self.annotate(STORAGE_PROVISIONER, &json!(provisioner));
        }
        if provisioner != LOCAL_PATH {
            if annotation(&self.claim.metadata, BETA_STORAGE_PROVISIONER) != Some(provisioner) {
                return self.annotate(BETA_STORAGE_PROVISIONER, &json!(provisioner));
            }
            let mut message = format!(
                "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by \
                 the system administrator. If volume creation is delayed, please verify that the provisioner is \
                 running and correctly registered."
            );
            if !is_registered(self.cache, provisioner) {
                message += " No machine has a storage driver of that name: install it, or choose another class.";
            }
            return self.report_waiting(Level::Normal, "ExternalProvisioning", &message);
        }
        let is_moving = matches!(Phase::of(self.claim, None), Phase::Arriving(_));
        match (selected_node_name, node) {
            // Nothing to do here: the selected node creates the folder, and then the PersistentVolume.
            (Some(_), Some(node)) if is_ready(node) && termination_notice_of(node).is_none() => {}
            // The selected node is gone, is not ready or will be terminated. Let another node be selected.
            (Some(_), _) => self.annotate(SELECTED_NODE, &Value::Null),
            (None, _) => match local_path::choose_node(self.cache, is_moving) {
                Some(name) => self.annotate(SELECTED_NODE, &json!(name)),
                None => self.report_waiting(
                    Level::Warning,
                    "ProvisioningFailed",
                    "no node is ready to make the volume",
                ),
            },
        }
    }

    pub(super) fn annotate(&mut self, name: &str, value: &Value) {
        let mut metadata = version_precondition(&self.claim.metadata);
        metadata.insert("annotations".into(), json!({name: value}));
        let patch = json!({ "metadata": metadata });
        self.outcome
            .write(WRITER.patch::<PersistentVolumeClaim>(self.key, patch));
    }

    /// Sets the `claimRef` of an available volume to this claim. A later reconciliation updates the claim, once the cache
    /// shows that this write has succeeded.
    fn reserve(&mut self, volume: &PersistentVolume) {
        let mut metadata = version_precondition(&volume.metadata);
        metadata.insert(
            "annotations".into(),
            // The null values remove annotations that may be left from a move of the volume between nodes.
            json!({
                "pv.kubernetes.io/bound-by-controller": "yes",
                LEAVING: null,
                SAVED: null,
                RESTORE: null,
                FORMER_NODE: null,
            }),
        );
        let patch = json!({
            "metadata": metadata,
            "spec": {"claimRef": local_path::claim_reference(&self.claim.metadata)},
        });
        let key = ObjectKey::new("", volume.metadata.name.as_deref().unwrap_or_default());
        self.outcome
            .write(WRITER.patch::<PersistentVolume>(&key, patch));
    }

    /// Reports why the claim waits, with a condition and an Event. Does nothing if the condition already has this
    /// message.
    pub(super) fn report_waiting(&mut self, level: Level, reason: &str, message: &str) {
        let status = self.claim.status.as_ref();
        let mut conditions = status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let is_reported = conditions.any(|condition| {
            condition.type_ == WAITING_CONDITION && condition.message.as_deref() == Some(message)
        });
        if is_reported {
            return;
        }
        let condition = json!({
            "type": WAITING_CONDITION,
            "status": "False",
            "reason": reason,
            "message": message,
            "lastTransitionTime": time::text(self.events.now),
        });
        let status = json!({ "conditions": [condition] });
        let event = self.events.claim_event(self.claim, level, reason, message);
        let status_write = WRITER.merge_status::<PersistentVolumeClaim>(self.key, status);
        self.outcome.write_with_event(status_write, event);
    }

    /// Extends the patch `status` so that it removes the condition that `report_waiting` has set.
    fn remove_waiting_condition(&self, status: &mut Value) {
        let conditions = self
            .claim
            .status
            .as_ref()
            .and_then(|status| status.conditions.as_ref());
        if conditions.is_some_and(|conditions| {
            conditions
                .iter()
                .any(|condition| condition.type_ == WAITING_CONDITION)
        }) {
            status["conditions"] = json!([{"type": WAITING_CONDITION, "$patch": "delete"}]);
        }
    }
}
