//! Finds or creates the ReplicaSet for a Deployment's template, and stores each ReplicaSet's revision number and
//! earlier revision numbers in annotations.
//!
//! A roll-back needs no code here. kubectl restores the old template, and the ReplicaSet with that template counts as
//! the new ReplicaSet again.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::templates::{HASH_LABEL, are_equivalent};
use kagero_resource::request::names::{self, ALPHABET};
use kagero_resource::{Cache, ObjectKey, ResourceName};
use serde_json::{Value, json};

use super::{API_VERSION, KIND, Rollout, Step, WRITER, spec_replicas};
use crate::patches::{controller_reference, version_precondition};

pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
pub(super) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// The maximum length of the list of earlier revisions in a ReplicaSet's annotation (Kubernetes'
/// `maxRevHistoryLengthInChars`). Without a limit, a Deployment that is rolled back and forth every minute would reach
/// the size limit of an object within a month, and could then no longer be updated.
const HISTORY_BYTES_MAX: usize = 2_000;
/// Annotations of a Deployment that its ReplicaSets do not get.
const ANNOTATIONS_NOT_COPIED: [&str; 5] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
];
/// How many old ReplicaSets are kept by default (as in Kubernetes). During a roll-out at least this many are kept.
const DEFAULT_HISTORY_LIMIT: i32 = 10;

/// Whether a ReplicaSet has the Deployment's template, apart from the hash label. There may be hundreds of large
/// templates, so this function first compares their fingerprints (hashes that the cache keeps).
pub(super) fn has_template(cache: &Cache, set: &ReplicaSet, deployment: &Deployment) -> bool {
    let fingerprint = |meta: &ObjectMeta| cache.fingerprint(meta.uid.as_deref()?);
    let actual = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let desired = deployment.spec.as_ref().map(|spec| &spec.template);
    let pair = actual.zip(desired);
    fingerprint(&set.metadata) == fingerprint(&deployment.metadata)
        && pair.is_some_and(|(actual, desired)| are_equivalent(actual, desired))
}

/// The template as canonical JSON without its hash label, so that absent and empty maps are equal.
fn canonical_template(template: &PodTemplateSpec) -> Value {
    let mut value = json!(template);
    if let Some(meta) = value["metadata"].as_object_mut() {
        if let Some(labels) = meta.get_mut("labels").and_then(Value::as_object_mut) {
            labels.remove(HASH_LABEL);
        }
        meta.remove("creationTimestamp");
        meta.retain(|_, v| !v.as_object().is_some_and(serde_json::Map::is_empty));
    }
    value
}

/// The 32-bit FNV-1a hash of the template and the collision count. As in Kubernetes, it is encoded without vowels, so
/// that it cannot spell offensive words.
pub(crate) fn hash(template: &PodTemplateSpec, collision_count: i32) -> String {
    const OFFSET: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    let text = format!("{}{collision_count}", canonical_template(template));
    let hash = text.bytes().fold(OFFSET, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(PRIME)
    });
    let digits = hash.to_string();
    let encoded = digits
        .bytes()
        .map(|digit| ALPHABET[usize::from(digit) % ALPHABET.len()]);
    encoded.map(char::from).collect()
}

/// The next `status.collisionCount`. The count must always change, to give a new hash. So it wraps to 0 if a client has
/// set it to `i32::MAX`.
pub(crate) fn next_collision_count(collision_count: i32) -> i32 {
    collision_count.checked_add(1).unwrap_or(0)
}

/// A ReplicaSet's revision, 0 if it has none.
pub(super) fn revision(set: &ReplicaSet) -> i64 {
    let annotations = set.metadata.annotations.as_ref();
    let text = annotations.and_then(|a| a.get(REVISION));
    text.and_then(|t| t.parse().ok()).unwrap_or_default()
}

/// Adds a revision to the comma-separated list of earlier revisions, and drops the oldest entries that do not fit into
/// [`HISTORY_BYTES_MAX`].
fn append_to_history(history: &str, revision: i64) -> String {
    let history = format!("{history},{revision}");
    let mut latest = history.as_str();
    while latest.starts_with(',') || latest.len() > HISTORY_BYTES_MAX {
        latest = &latest[1 + latest.find(',').unwrap_or_default()..];
    }
    latest.to_owned()
}

impl Rollout<'_> {
    fn next_revision(&self) -> i64 {
        let old = self.old.iter().map(|(_, set)| revision(set));
        old.max().unwrap_or_default().saturating_add(1)
    }

    /// Gives the new ReplicaSet the highest revision and the Deployment's annotations. Copies that revision to the
    /// Deployment. Returns whether this step writes to the ReplicaSet.
    pub(super) fn sync_revision(&self, step: &mut Step<'_>) -> bool {
        let Some((key, set)) = self.new else {
            return false;
        };
        let current = revision(set);
        let next = current.max(self.next_revision());
        let old_annotations = set.metadata.annotations.clone().unwrap_or_default();
        let mut new_annotations = old_annotations.clone();
        new_annotations.extend(self.copied_annotations());
        if next != current {
            new_annotations.insert(REVISION.into(), next.to_string());
            if current > 0 {
                let history = old_annotations.get(REVISION_HISTORY);
                let history = append_to_history(history.map_or("", String::as_str), current);
                new_annotations.insert(REVISION_HISTORY.into(), history);
            }
        }
        let min_ready = self.spec.min_ready_seconds.unwrap_or_default();
        let min_ready_before = set.spec.as_ref().and_then(|s| s.min_ready_seconds);
        let has_changed =
            new_annotations != old_annotations || min_ready_before.unwrap_or_default() != min_ready;
        if has_changed {
            let mut meta = version_precondition(&set.metadata);
            // Leave out the two size annotations, because `scale.rs` writes them.
            new_annotations.retain(|name, _| name != DESIRED_REPLICAS && name != MAX_REPLICAS);
            meta.insert("annotations".into(), json!(new_annotations));
            let patch = json!({"metadata": meta, "spec": {"minReadySeconds": min_ready}});
            step.outcome.write(WRITER.patch::<ReplicaSet>(key, patch));
        }
        self.set_deployment_revision(next, step);
        has_changed
    }

    fn set_deployment_revision(&self, revision: i64, step: &mut Step<'_>) {
        let annotations = self.deployment.metadata.annotations.as_ref();
        let revision = revision.to_string();
        if annotations.and_then(|a| a.get(REVISION)) != Some(&revision) {
            let patch = json!({"metadata": {"annotations": {REVISION: revision}}});
            let patch = WRITER.patch::<Deployment>(self.key, patch);
            step.outcome.write(patch);
        }
    }

    fn copied_annotations(&self) -> BTreeMap<String, String> {
        let mut annotations = self
            .deployment
            .metadata
            .annotations
            .clone()
            .unwrap_or_default();
        annotations.retain(|name, _| !ANNOTATIONS_NOT_COPIED.contains(&name.as_str()));
        annotations
    }

    /// The annotations that record the Deployment's current size on a ReplicaSet. A later reconciliation uses them to
    /// see whether the Deployment was scaled, and by how much.
    pub(super) fn size_annotations(&self) -> [(&'static str, String); 2] {
        let max = if self.replicas == 0 {
            0
        } else {
            self.replicas + self.max_surge
        };
        [
            (DESIRED_REPLICAS, self.replicas.to_string()),
            (MAX_REPLICAS, max.to_string()),
        ]
    }

    /// Creates the ReplicaSet for the current template with this many replicas. If another ReplicaSet already has the
    /// name, increments `status.collisionCount` instead. That changes the hash, so the next step tries another name.
    pub(super) fn create_replica_set(&self, cache: &Cache, replicas: i32, step: &mut Step<'_>) {
        let hash = hash(&self.spec.template, self.collision_count());
        let name = names::with_suffix(&self.key.name, &format!("-{hash}"));
        let key = ObjectKey::new(&self.key.namespace, &name);
        if cache.get::<ReplicaSet>(&key).is_some() {
            let patch = json!({"collisionCount": next_collision_count(self.collision_count())});
            let status = WRITER.patch_status::<Deployment>(self.key, patch);
            return step.outcome.write(status);
        }
        let add_hash_label = |value: &mut Value| value[HASH_LABEL] = json!(hash);
        let mut template = json!(self.spec.template);
        add_hash_label(&mut template["metadata"]["labels"]);
        let mut selector = json!(self.spec.selector);
        add_hash_label(&mut selector["matchLabels"]);
        let mut annotations = self.copied_annotations();
        let revision = self.next_revision();
        annotations.insert(REVISION.into(), revision.to_string());
        let sizes = self
            .size_annotations()
            .map(|(name, size)| (name.to_owned(), size));
        annotations.extend(sizes);
        let set = json!({
            "apiVersion": "apps/v1",
            "kind": "ReplicaSet",
            "metadata": {
                "name": name,
                "namespace": self.key.namespace,
                "labels": template["metadata"]["labels"],
                "annotations": annotations,
                "ownerReferences": [controller_reference(API_VERSION, KIND, &self.deployment.metadata)],
            },
            "spec": {
                "replicas": replicas,
                "minReadySeconds": self.spec.min_ready_seconds.unwrap_or_default(),
                "selector": selector,
                "template": template,
            },
        });
        let create = WRITER.create(ResourceName::of::<ReplicaSet>(), &self.key.namespace, set);
        if replicas > 0 {
            let message = format!("Scaled up replica set {name} from 0 to {replicas}");
            let event = self.scaling_event(step, &message);
            step.outcome.write_with_event(create, event);
        } else {
            step.outcome.write(create);
        }
        self.set_deployment_revision(revision, step);
        step.created_set_name = Some(name);
    }

    fn collision_count(&self) -> i32 {
        let status = self.deployment.status.as_ref();
        status.and_then(|s| s.collision_count).unwrap_or_default()
    }

    /// Deletes the oldest empty ReplicaSets beyond the history limit. Kubernetes keeps all old ReplicaSets until a
    /// roll-out is complete. Kagero does not, because a Deployment that changes often and never completes would collect
    /// ReplicaSets without limit.
    pub(super) fn delete_old_sets(&self, is_rolling_out: bool, step: &mut Step<'_>) {
        let limit = self
            .spec
            .revision_history_limit
            .unwrap_or(DEFAULT_HISTORY_LIMIT);
        let limit = if is_rolling_out {
            limit.max(DEFAULT_HISTORY_LIMIT)
        } else {
            limit
        };
        let limit = usize::try_from(limit).unwrap_or_default();
        let old = self.old.iter();
        let mut old_sets: Vec<_> = old
            .filter(|(_, set)| set.metadata.deletion_timestamp.is_none())
            .collect();
        old_sets.sort_by_key(|(_, set)| revision(set));
        let excess = old_sets.len().saturating_sub(limit);
        let empty = old_sets
            .into_iter()
            .take(excess)
            .filter(|(_, s)| is_empty(s));
        for (key, set) in empty {
            step.outcome
                .write(WRITER.delete::<ReplicaSet>(key, &set.metadata));
        }
    }
}

/// Whether a ReplicaSet has no pods, and the ReplicaSet controller has seen that it should have none.
fn is_empty(set: &ReplicaSet) -> bool {
    let observed = set.status.as_ref().and_then(|s| s.observed_generation);
    spec_replicas(set) == 0
        && super::status_replicas(set) == 0
        && observed >= set.metadata.generation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_keeps_the_latest_revisions() {
        assert_eq!(append_to_history("", 1), "1");
        assert_eq!(append_to_history("1,3", 5), "1,3,5");
        let long = (1..=10_000).fold(String::new(), |history, n| append_to_history(&history, n));
        assert!(long.ends_with(",9999,10000"), "{long}");
        assert!((1_990..=HISTORY_BYTES_MAX).contains(&long.len()));
    }

    #[test]
    fn the_collision_count_always_changes() {
        assert_eq!([0, i32::MAX].map(next_collision_count), [1, 0]);
    }
}
