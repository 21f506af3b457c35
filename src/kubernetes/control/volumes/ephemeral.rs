//! [`EphemeralVolumes`]: creates a PersistentVolumeClaim for each volume in a pod's spec that has an
//! `ephemeral.volumeClaimTemplate`. Each claim belongs to its pod, so the garbage collector deletes it with the pod.

use jiff::Timestamp;
use k8s_openapi::Resource as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kagero_resource::cache::pods::{is_terminated, is_terminating};
use kagero_resource::cache::storage::claim_reference;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, ResourceName};
use rand::RngCore;
use serde_json::json;

use super::super::claim::owners;
use super::super::patches::controller_reference;
use super::super::{Controller, Outcome, ReconcileError};
use super::WRITER;

/// The controller of pods that have ephemeral volumes.
#[derive(Debug, Default)]
pub struct EphemeralVolumes;

impl Controller for EphemeralVolumes {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Pod::KIND_PREFIX
                if cache
                    .get::<Pod>(&change.key)
                    .is_some_and(|pod| has_ephemeral_volume(pod)) =>
            {
                vec![change.key.clone()]
            }
            // A claim that was deleted by hand is created again.
            PersistentVolumeClaim::KIND_PREFIX if change.is_deleted_or_deleting => {
                owners::<Pod>(change)
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Pod::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let pod = cache
            .pod_summary(key)
            .filter(|pod| pod.has_claims())
            .and_then(|_| cache.get::<Pod>(key))
            .filter(|pod| !is_terminating(pod) && !is_terminated(pod));
        let Some(pod) = pod else { return Ok(outcome) };
        let volumes = pod
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten());
        for volume in volumes {
            let template = volume
                .ephemeral
                .as_ref()
                .and_then(|source| source.volume_claim_template.as_ref());
            let (Some(template), Some(claim_reference)) =
                (template, claim_reference(&key.name, volume))
            else {
                continue;
            };
            let claim_key = ObjectKey::new(&key.namespace, claim_reference.claim);
            if cache.get::<PersistentVolumeClaim>(&claim_key).is_some() {
                continue;
            }
            let meta = template.metadata.as_ref();
            let object = json!({
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {
                    "name": claim_key.name,
                    "namespace": claim_key.namespace,
                    "labels": meta.and_then(|meta| meta.labels.as_ref()),
                    "annotations": meta.and_then(|meta| meta.annotations.as_ref()),
                    "ownerReferences": [controller_reference("v1", Pod::KIND, &pod.metadata)],
                },
                "spec": template.spec,
            });
            let resource = ResourceName::of::<PersistentVolumeClaim>();
            outcome.write(WRITER.create(resource, &claim_key.namespace, object));
        }
        Ok(outcome)
    }
}

fn has_ephemeral_volume(pod: &Pod) -> bool {
    let mut volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| volume.ephemeral.is_some())
}
