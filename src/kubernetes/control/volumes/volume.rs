//! [`Volumes`]: keeps a PersistentVolume's phase up to date, protects a bound volume from deletion, and reclaims a
//! volume after its PersistentVolumeClaim is deleted. A volume that Kagero has provisioned is a folder on one node,
//! which `folder_node` returns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kagero_resource::cache::storage::{
    FOLDER_FINALIZER, PROVISIONED_BY, VOLUME_PROTECTION, annotation, folder_node, refers_to_claim,
    volume_name, volume_phase,
};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;
use serde_json::json;

use super::super::kinds::has_finalizer;
use super::super::patches::remove_finalizers_patch;
use super::super::{Controller, Level, Outcome, ReconcileError};
use super::{EventBuilder, WRITER, local_path};

/// The controller of volumes.
#[derive(Debug, Default)]
pub struct Volumes;

impl Controller for Volumes {
    fn name(&self) -> &'static str {
        super::COMPONENT
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let keys_where = |predicate: &dyn Fn(&PersistentVolume) -> bool| {
            let volumes = cache.list::<PersistentVolume>();
            let volumes = volumes.filter(|(_, volume)| predicate(volume));
            volumes.map(|(key, _)| key.clone()).collect()
        };
        match change.kind_prefix.as_str() {
            PersistentVolume::KIND_PREFIX => vec![change.key.clone()],
            PersistentVolumeClaim::KIND_PREFIX => {
                let provisioned_volume_key = ObjectKey::new("", format!("pvc-{}", change.uid));
                if cache
                    .get::<PersistentVolume>(&provisioned_volume_key)
                    .is_some()
                {
                    return vec![provisioned_volume_key];
                }
                let (namespace, name) = (Some(&change.key.namespace), Some(&change.key.name));
                keys_where(&|volume| {
                    let claim_ref = volume
                        .spec
                        .as_ref()
                        .and_then(|spec| spec.claim_ref.as_ref());
                    claim_ref.is_some_and(|claim_ref| {
                        (claim_ref.namespace.as_ref(), claim_ref.name.as_ref()) == (namespace, name)
                    })
                })
            }
            Node::KIND_PREFIX if cache.get::<Node>(&change.key).is_none() => {
                let is_terminating =
                    |volume: &PersistentVolume| volume.metadata.deletion_timestamp.is_some();
                keys_where(&|volume| {
                    is_terminating(volume) && folder_node(volume) == Some(&change.key.name)
                })
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        PersistentVolume::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(volume) = cache.get::<PersistentVolume>(key) else {
            return Ok(outcome);
        };
        let mut events = EventBuilder { now, entropy };
        let phase = compute_phase(cache, key, volume);
        if volume.metadata.deletion_timestamp.is_some() {
            finalize(cache, key, volume, phase, &mut events, &mut outcome);
            return Ok(outcome);
        }
        let stored_phase = volume_phase(volume);
        if phase == "Released" && reclaim(key, volume, &mut events, &mut outcome) {
            return Ok(outcome);
        }
        if phase != stored_phase {
            let status = json!({"phase": phase, "lastPhaseTransitionTime": time::text(now)});
            outcome.write(WRITER.patch_status::<PersistentVolume>(key, status));
        }
        Ok(outcome)
    }
}

/// The phase that the volume should have. A `claimRef` without a UID only reserves the volume for a claim name, so
/// such a volume is not `Bound` yet.
fn compute_phase(cache: &Cache, key: &ObjectKey, volume: &PersistentVolume) -> &'static str {
    let Some(claim_ref) = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.claim_ref.as_ref())
    else {
        return "Available";
    };
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let claim = ObjectKey::new(text(&claim_ref.namespace), text(&claim_ref.name));
    let claim = cache.get::<PersistentVolumeClaim>(&claim);
    match claim.filter(|claim| refers_to_claim(claim_ref, &claim.metadata)) {
        Some(claim) if volume_name(claim) == Some(&key.name) && claim_ref.uid.is_some() => "Bound",
        Some(claim) if volume_name(claim).is_none_or(|name| name == key.name) => "Available",
        None if claim_ref.uid.is_none() => "Available",
        _ => "Released",
    }
}

/// Removes the finalizers of a deleted volume. The protection finalizer is removed once the volume is not bound. The
/// folder finalizer is removed here only if the node is gone; otherwise the node removes that finalizer.
fn finalize(
    cache: &Cache,
    key: &ObjectKey,
    volume: &PersistentVolume,
    phase: &str,
    events: &mut EventBuilder<'_>,
    outcome: &mut Outcome,
) {
    let meta = &volume.metadata;
    if phase != "Bound" && has_finalizer(meta, VOLUME_PROTECTION) {
        let patch = remove_finalizers_patch(meta, &[VOLUME_PROTECTION]);
        return outcome.write(WRITER.patch::<PersistentVolume>(key, patch));
    }
    let node = folder_node(volume).unwrap_or_default();
    let is_node_gone = cache.get::<Node>(&ObjectKey::new("", node)).is_none();
    if is_node_gone
        && has_finalizer(meta, FOLDER_FINALIZER)
        && !has_finalizer(meta, VOLUME_PROTECTION)
    {
        let message = format!("Node {node} is gone; the volume's folder may still be on its disk");
        let event = events.volume_event(volume, Level::Warning, "FolderLeft", &message);
        outcome.write_with_event(local_path::remove_finalizer_request(volume), event);
    }
}

/// Applies the volume's reclaim policy after its claim is gone. Returns true if the policy deletes the volume or sets
/// its phase to `Failed`. Returns false if the caller should set the phase `Released`.
fn reclaim(
    key: &ObjectKey,
    volume: &PersistentVolume,
    events: &mut EventBuilder<'_>,
    outcome: &mut Outcome,
) -> bool {
    let spec = volume.spec.as_ref();
    let policy = spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    if folder_node(volume).is_some() && policy == Some("Delete") {
        outcome.write(WRITER.delete::<PersistentVolume>(key, &volume.metadata));
        return true;
    }
    // If an external provisioner created the volume, that provisioner also deletes the volume.
    let has_provisioner = annotation(&volume.metadata, PROVISIONED_BY).is_some();
    let (reason, message) = match policy {
        Some("Delete") if !has_provisioner => (
            "VolumeFailedDelete",
            "the volume was created by hand, so no provisioner deletes its data; delete the data and then the PersistentVolume",
        ),
        Some("Recycle") => (
            "VolumeFailedRecycle",
            "the policy Recycle is not supported; delete the volume's data and the PersistentVolume",
        ),
        _ => return false,
    };
    if volume_phase(volume) != "Failed" {
        let event = events.volume_event(volume, Level::Warning, reason, message);
        let status = json!({"phase": "Failed", "reason": reason, "message": message,
            "lastPhaseTransitionTime": time::text(events.now)});
        let mark_failed = WRITER.patch_status::<PersistentVolume>(key, status);
        outcome.write_with_event(mark_failed, event);
    }
    true
}
