//! [`History`] holds the past and current pod templates of a DaemonSet or StatefulSet, each as a ControllerRevision.
//!
//! `kubectl rollout history` lists the revisions, and `kubectl rollout undo` restores one. A revision's `data` is a
//! strategic merge patch that restores the template in the DaemonSet or StatefulSet.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::Outcome;
use super::claim::{ControllerRefManager, ManagedObjects};
use super::deployment::{next_collision_count, template_hash};
use super::patches::{controller_reference, version_precondition};
use super::pod_control::Workload;
pub(crate) use kagero_resource::cache::templates::REVISION_LABEL;
use kagero_resource::cache::{Cached, CachedRevision, StoredData};
use kagero_resource::request::names;
use kagero_resource::{Cache, ObjectKey, ResourceName};

/// How many old revisions are kept by default, as in Kubernetes.
const DEFAULT_HISTORY_LIMIT: i32 = 10;

/// The label with the hash of a StatefulSet's revision. A DaemonSet's revision has [`REVISION_LABEL`] instead.
const STATEFUL_HASH_LABEL: &str = "controller.kubernetes.io/hash";

/// The revisions of one DaemonSet or StatefulSet.
pub(crate) struct History<'a> {
    /// All revisions, sorted from the oldest to the latest.
    revisions: Vec<(&'a ObjectKey, &'a Arc<CachedRevision>)>,
    /// The revision of the current template.
    latest: &'a CachedRevision,
}

/// Finds or creates the revision of the current template. `owner` is the DaemonSet or StatefulSet. If it has returned
/// to an old template, that template's revision becomes the latest revision.
///
/// Returns `None` if this function added a write to `outcome`; the caller must then wait until the cache shows the
/// write. `collisions` is the owner's `status.collisionCount`. That field is increased if the new revision's name is
/// already taken.
pub(crate) fn sync<'a, T: Cached>(
    workload: Workload,
    owner: &ControllerRefManager<'_>,
    cache: &'a Cache,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
    outcome: &mut Outcome,
) -> Option<History<'a>> {
    // The owner's selector decides which revisions are adopted or released. The result is the owner's revisions.
    let mut revisions: ManagedObjects<'a, CachedRevision> =
        owner.adopt_and_release(cache, |_| true, outcome);
    if !outcome.writes.is_empty() {
        return None;
    }
    revisions.sort_by_key(|(key, revision)| (revision.revision, *key));
    let data = template_patch(template);
    let stored_data = StoredData::of(data.clone());
    let latest_number = revisions
        .last()
        .map_or(0, |(_, revision)| revision.revision);
    // Kubernetes encodes the same template as another text. If the revisions come from there, the pods must not be
    // replaced, so the newest revision is also compared by its content.
    let newest_if_equivalent = || {
        revisions.last().filter(|(_, newest)| {
            let template = newest.template();
            template.is_some_and(|template| template_patch(&template) == data)
        })
    };
    let matching = revisions
        .iter()
        .rfind(|(_, revision)| revision.has_data(&stored_data))
        .or_else(newest_if_equivalent);
    if let Some((key, matching)) = matching.copied() {
        if matching.revision == latest_number {
            let latest = matching;
            return Some(History { revisions, latest });
        }
        let metadata = version_precondition(&matching.metadata);
        let patch = json!({"metadata": metadata, "revision": latest_number.saturating_add(1)});
        outcome.write(workload.writer.patch::<CachedRevision>(key, patch));
        return None;
    }
    let collisions = collisions.unwrap_or_default();
    let hash = template_hash(template, collisions);
    let meta = owner.meta();
    let owner_name = meta.name.as_deref().unwrap_or_default();
    let name = names::with_suffix(owner_name, &format!("-{hash}"));
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let revision_key = ObjectKey::new(namespace, &name);
    if cache.get::<CachedRevision>(&revision_key).is_some() {
        let status = json!({"collisionCount": next_collision_count(collisions)});
        let owner = ObjectKey::new(namespace, owner_name);
        outcome.write(workload.writer.patch_status::<T>(&owner, status));
        return None;
    }
    let mut revision = new_revision(workload, meta, template, &name, &hash);
    revision["data"] = data;
    revision["revision"] = json!(latest_number.saturating_add(1));
    let resource = ResourceName::of::<CachedRevision>();
    outcome.write(workload.writer.create(resource, namespace, revision));
    None
}

/// The patch that restores `template` in its DaemonSet or StatefulSet.
fn template_patch(template: &PodTemplateSpec) -> Value {
    let mut template = json!(template);
    template["$patch"] = json!("replace");
    json!({"spec": {"template": template}})
}

fn new_revision(
    workload: Workload,
    owner: &ObjectMeta,
    template: &PodTemplateSpec,
    name: &str,
    hash: &str,
) -> Value {
    let labels = template
        .metadata
        .as_ref()
        .and_then(|meta| meta.labels.as_ref());
    let mut labels = json!(labels.cloned().unwrap_or_default());
    let hash_label = match workload.kind {
        "StatefulSet" => STATEFUL_HASH_LABEL,
        _ => REVISION_LABEL,
    };
    labels[hash_label] = json!(hash);
    // Copy the owner's annotations, because `kubectl rollout history` shows one of them as the cause of a revision.
    let annotations = owner.annotations.clone().unwrap_or_default();
    let annotations = annotations.into_iter();
    let annotations: serde_json::Map<_, _> = annotations
        .filter(|(name, _)| name != "kubectl.kubernetes.io/last-applied-configuration")
        .map(|(name, value)| (name, json!(value)))
        .collect();
    json!({
        "apiVersion": "apps/v1",
        "kind": "ControllerRevision",
        "metadata": {
            "name": name,
            "namespace": owner.namespace,
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": [controller_reference(workload.api_version, workload.kind, owner)],
        },
    })
}

/// The value of [`REVISION_LABEL`]; empty if the object lacks this label.
pub(crate) fn revision_label(meta: &ObjectMeta) -> &str {
    let labels = meta.labels.as_ref();
    let label = labels.and_then(|labels| labels.get(REVISION_LABEL));
    label.map_or("", String::as_str)
}

impl<'a> History<'a> {
    /// The revision of the current template.
    pub(crate) fn latest(&self) -> &'a CachedRevision {
        self.latest
    }

    /// The revision with this name.
    pub(crate) fn named(&self, name: &str) -> Option<&'a CachedRevision> {
        let mut revisions = self.revisions.iter().copied();
        let (_, found) = revisions.find(|(key, _)| key.name == name)?;
        Some(found)
    }

    /// Deletes the oldest revisions that exceed the limit. Never deletes the latest revision, or a revision whose hash
    /// or name is in `in_use`. A negative limit keeps all revisions.
    pub(crate) fn clean_up(
        &self,
        workload: Workload,
        limit: Option<i32>,
        in_use: &BTreeSet<&str>,
        outcome: &mut Outcome,
    ) {
        let limit = usize::try_from(limit.unwrap_or(DEFAULT_HISTORY_LIMIT)).unwrap_or(usize::MAX);
        let is_unused = |(key, revision): &(&ObjectKey, &Arc<CachedRevision>)| {
            let is_used = in_use.contains(key.name.as_str())
                || in_use.contains(revision_label(&revision.metadata));
            !is_used && key.name != self.latest.metadata.name.as_deref().unwrap_or_default()
        };
        let unused: Vec<_> = self.revisions.iter().copied().filter(is_unused).collect();
        let excess = unused.len().saturating_sub(limit);
        for (key, revision) in unused.into_iter().take(excess) {
            let delete = workload
                .writer
                .delete::<CachedRevision>(key, &revision.metadata);
            outcome.write(delete);
        }
    }
}
