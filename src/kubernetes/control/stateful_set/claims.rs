//! The PersistentVolumeClaims of a StatefulSet's pods. A pod's claims are created before the pod. They are kept or
//! deleted according to the StatefulSet's retention policy.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kagero_resource::{ObjectKey, ResourceName};
use serde_json::{Value, json};

use super::{StatefulPods, WORKLOAD, WRITER, claim_name, volumes_without_claim_template};
use crate::Outcome;
use crate::patches::{controller_reference, owners_patch};
use crate::pod_control::PodControl;

impl StatefulPods<'_> {
    /// The templates that count: of several with one name, only the last.
    fn claim_templates(&self) -> Vec<&PersistentVolumeClaim> {
        let mut names = BTreeSet::new();
        let all = self.spec.volume_claim_templates.iter().flatten().rev();
        let mut templates: Vec<_> = all.filter(|t| names.insert(&t.metadata.name)).collect();
        templates.reverse();
        templates
    }

    /// Creates the claims of one pod that do not exist yet.
    pub(super) fn create_claims(
        &self,
        ordinal: i32,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) {
        for template in self.claim_templates() {
            let name = claim_name(template, &self.key.name, ordinal);
            let key = ObjectKey::new(&self.key.namespace, &name);
            if self.cache.get::<PersistentVolumeClaim>(&key).is_some() {
                continue;
            }
            let mut labels = template.metadata.labels.clone().unwrap_or_default();
            labels.extend(self.spec.selector.match_labels.clone().unwrap_or_default());
            let claim = json!({
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {
                    "name": name,
                    "namespace": key.namespace,
                    "labels": labels,
                    "annotations": template.metadata.annotations,
                },
                "spec": template.spec,
            });
            control.add_volume_claim_size(&claim);
            let resource = ResourceName::of::<PersistentVolumeClaim>();
            outcome.write(WRITER.create(resource, &key.namespace, claim));
        }
    }

    /// Adds a volume for each of the pod's claims to the pod's `spec`.
    pub(super) fn add_claim_volumes(&self, ordinal: i32, spec: &mut Value) {
        let templates = self
            .spec
            .volume_claim_templates
            .as_deref()
            .unwrap_or_default();
        if templates.is_empty() {
            return;
        }
        let mut volumes = volumes_without_claim_template(&spec["volumes"], templates);
        volumes.extend(self.claim_templates().into_iter().map(|template| {
            let claim = json!({"claimName": claim_name(template, &self.key.name, ordinal)});
            json!({"name": template.metadata.name, "persistentVolumeClaim": claim})
        }));
        spec["volumes"] = volumes.into();
    }

    /// Sets the owner of each claim according to the retention policy, so that the garbage collector deletes the claim
    /// with its owner. With `whenScaled: Delete`, a pod that is removed by scaling down becomes the owner of its
    /// claims. Otherwise, with `whenDeleted: Delete`, the StatefulSet owns the claims.
    pub(super) fn sync_claim_owners(&self, outcome: &mut Outcome) {
        let policy = self.spec.persistent_volume_claim_retention_policy.as_ref();
        let is_delete = |when: Option<&String>| when.is_some_and(|when| when == "Delete");
        let deletes_with_set = is_delete(policy.and_then(|policy| policy.when_deleted.as_ref()));
        let deletes_with_pod = is_delete(policy.and_then(|policy| policy.when_scaled.as_ref()));
        let (desired_ordinals, templates) = (self.ordinals(), self.claim_templates());
        for (ordinal, (_, pod)) in &self.pods {
            if outcome.is_full() {
                return;
            }
            let owner = if deletes_with_pod && !desired_ordinals.contains(ordinal) {
                Some(controller_reference("v1", "Pod", &pod.metadata))
            } else {
                deletes_with_set.then(|| {
                    controller_reference(WORKLOAD.api_version, WORKLOAD.kind, &self.set.metadata)
                })
            };
            for template in &templates {
                let name = claim_name(template, &self.key.name, *ordinal);
                self.set_claim_owner(
                    &ObjectKey::new(&self.key.namespace, name),
                    owner.as_ref(),
                    outcome,
                );
            }
        }
    }

    fn set_claim_owner(
        &self,
        key: &ObjectKey,
        owner: Option<&OwnerReference>,
        outcome: &mut Outcome,
    ) {
        let Some(claim) = self.cache.get::<PersistentVolumeClaim>(key) else {
            return;
        };
        let old_owners = claim.metadata.owner_references.clone().unwrap_or_default();
        let is_set_or_pod = |owner: &OwnerReference| {
            owner.kind == WORKLOAD.kind && owner.name == self.key.name || owner.kind == "Pod"
        };
        let mut new_owners: Vec<_> = old_owners
            .iter()
            .filter(|owner| !is_set_or_pod(owner))
            .cloned()
            .collect();
        new_owners.extend(owner.cloned());
        if new_owners != old_owners && claim.metadata.deletion_timestamp.is_none() {
            let patch = owners_patch(&claim.metadata, &new_owners);
            outcome.write(WRITER.patch::<PersistentVolumeClaim>(key, patch));
        }
    }
}
