//! Namespace deletion: deletes all objects in a namespace that is being deleted, then removes the namespace's
//! finalizer.
//!
//! It begins after [`EMPTYING_DELAY`]. Pods are deleted first, so that no pod keeps running without the ConfigMaps,
//! Services or policies that it needs.
//! The API refuses new objects in a namespace that is being deleted, so the number of objects can only decrease.
//! Objects that stay too long are reported in the namespace's conditions, with the finalizers that hold them.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kagero_resource::cache::{Cached, Change, CustomObject};
use kagero_resource::kinds::namespace::FINALIZER;
use kagero_resource::request::time::whole_second;
use kagero_resource::{Cache, Deletion, ObjectKey, ResourceName, Verb, Writer};
use rand::RngCore;
use serde_json::json;

use super::kinds::each_kind;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:namespace-controller",
};
/// How long a deleted namespace keeps its objects, as in Kubernetes. A client that deletes a manifest goes on to delete
/// them itself, and takes "not found" for an error.
pub(crate) const EMPTYING_DELAY: SignedDuration = SignedDuration::from_secs(5);
/// The maximum number of deletions in one reconciliation, so that they fit into one batch of writes. The next
/// reconciliation deletes more objects.
const DELETES_MAX: usize = 1_000;
/// How long after its `deletionTimestamp` an object is reported as stuck. Most objects are gone by then, so they never
/// appear in the namespace's status.
const STUCK_REPORT_DELAY: SignedDuration = SignedDuration::from_secs(2);
/// The maximum number of finalizers listed in a condition. A limit is needed, because every object could have a
/// different finalizer.
const FINALIZERS_LISTED_MAX: usize = 20;

/// The controller of namespaces that are being deleted.
#[derive(Debug, Default)]
pub struct NamespaceDeletion;

impl Controller for NamespaceDeletion {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    /// If a namespace changed, returns that namespace. If another object changed, returns the object's namespace, but
    /// only if the namespace is being deleted.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        if change.kind_prefix == Namespace::KIND_PREFIX {
            return vec![change.key.clone()];
        }
        let key = ObjectKey::new("", &change.key.namespace);
        let should_reconcile = cache
            .get::<Namespace>(&key)
            .is_some_and(|n| is_being_deleted(n));
        should_reconcile.then_some(key).into_iter().collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Namespace::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(namespace) = cache.get::<Namespace>(key) else {
            return Ok(outcome);
        };
        let Some(Time(deleted_at)) = namespace.metadata.deletion_timestamp else {
            return Ok(outcome);
        };
        // The time is that of another node's clock. If that is far ahead, there is no wait.
        let age = now.duration_since(deleted_at);
        if age.abs() < EMPTYING_DELAY {
            outcome.requeue_within((EMPTYING_DELAY - age).unsigned_abs());
            return Ok(outcome);
        }
        let mut remaining = RemainingContent::default();
        delete_all::<Pod>(cache, &key.name, now, &mut remaining, &mut outcome);
        if remaining.objects == 0 {
            each_kind!(T => delete_all::<T>(cache, &key.name, now, &mut remaining, &mut outcome));
        }
        if remaining.objects == 0 {
            finalize(key, namespace, &mut outcome);
        } else {
            report_remaining(key, namespace, &remaining, now, &mut outcome);
        }
        Ok(outcome)
    }
}

fn is_being_deleted(namespace: &Namespace) -> bool {
    namespace.metadata.deletion_timestamp.is_some()
}

/// The maximum number of entries in `RemainingContent::finalizers`. A condition names only the first
/// [`FINALIZERS_LISTED_MAX`] of them, and says how many more there are.
const FINALIZERS_COUNTED_MAX: usize = 100;

/// What a namespace that is being deleted still contains.
#[derive(Debug, Default)]
struct RemainingContent {
    /// The number of all objects.
    objects: usize,
    /// For each resource, the number of stuck objects: objects that still exist [`STUCK_REPORT_DELAY`] after their
    /// `deletionTimestamp`.
    stuck: BTreeMap<String, usize>,
    /// The finalizers of the stuck objects, each with the number of objects that have it.
    finalizers: BTreeMap<String, usize>,
}

impl RemainingContent {
    fn count_stuck<T: Cached>(&mut self, key: &ObjectKey, meta: &ObjectMeta) {
        let kind_prefix = if T::KIND_PREFIX == CustomObject::KIND_PREFIX {
            let (definition_name, _) = CustomObject::split_key(key);
            definition_name
        } else {
            T::KIND_PREFIX
        };
        // Kubernetes writes `<plural>.<group>` even if the group is empty: `configmaps.`, `deployments.apps`.
        let (plural, group) = kind_prefix.split_once('.').unwrap_or((kind_prefix, ""));
        *self.stuck.entry(format!("{plural}.{group}")).or_default() += 1;
        for finalizer in meta.finalizers.iter().flatten() {
            if let Some(count) = self.finalizers.get_mut(finalizer) {
                *count += 1;
            } else if self.finalizers.len() < FINALIZERS_COUNTED_MAX {
                self.finalizers.insert(finalizer.clone(), 1);
            }
        }
    }
}

/// Deletes the namespace's objects of kind `T` that are not being deleted yet. Counts all objects of this kind in
/// `remaining`.
fn delete_all<T: Cached>(
    cache: &Cache,
    namespace: &str,
    now: Timestamp,
    remaining: &mut RemainingContent,
    outcome: &mut Outcome,
) {
    for (key, object) in cache.in_namespace::<T>(namespace) {
        remaining.objects += 1;
        let meta = object.meta();
        let Some(deletion_time) = &meta.deletion_timestamp else {
            if outcome.writes.len() < DELETES_MAX {
                let deletion = Deletion {
                    propagation_policy: Some("Background".into()),
                    ..Deletion::default()
                };
                outcome.write(WRITER.delete_with_options::<T>(key, meta, deletion));
            }
            continue;
        };
        match Duration::try_from(deletion_time.0 + STUCK_REPORT_DELAY - now) {
            Ok(wait) if !wait.is_zero() => outcome.requeue_within(wait),
            _ => remaining.count_stuck::<T>(key, meta),
        }
    }
}

/// A condition's type, status, reason and message.
type Report = (&'static str, &'static str, &'static str, String);

/// Kubernetes' five conditions of a terminating namespace. `is_all_deleted` says that no object waits for its request
/// to be deleted. Until then it is unknown whether these requests succeed, so the condition about them is left out.
fn reports(remaining: &RemainingContent, is_all_deleted: bool) -> Vec<Report> {
    let fine = |kind, reason, message: &str| (kind, "False", reason, message.to_owned());
    let listing = |kind, reason, heading: &str, items: Vec<String>| {
        (!items.is_empty()).then(|| {
            (
                kind,
                "True",
                reason,
                format!("{heading}: {}", items.join(", ")),
            )
        })
    };
    // This controller knows all kinds without discovery, so the first two steps cannot fail.
    let mut reports = vec![
        fine(
            "NamespaceDeletionDiscoveryFailure",
            "ResourcesDiscovered",
            "All resources successfully discovered",
        ),
        fine(
            "NamespaceDeletionGroupVersionParsingFailure",
            "ParsedGroupVersions",
            "All legacy kube types successfully parsed",
        ),
    ];
    if is_all_deleted {
        let message = "All content successfully deleted, may be waiting on finalization";
        reports.push(fine(
            "NamespaceDeletionContentFailure",
            "ContentDeleted",
            message,
        ));
    }

    let resources = remaining.stuck.iter();
    let resources = resources.map(|(name, count)| format!("{name} has {count} resource instances"));
    let (kind, heading) = ("NamespaceContentRemaining", "Some resources are remaining");
    let none = || fine(kind, "ContentRemoved", "All content successfully removed");
    reports.push(
        listing(kind, "SomeResourcesRemain", heading, resources.collect()).unwrap_or_else(none),
    );

    let unlisted_count = remaining
        .finalizers
        .len()
        .saturating_sub(FINALIZERS_LISTED_MAX);
    let finalizers = remaining.finalizers.iter().take(FINALIZERS_LISTED_MAX);
    let finalizers = finalizers
        .map(|(name, count)| format!("{name} in {count} resource instances"))
        .chain((unlisted_count > 0).then(|| format!("{unlisted_count} more")));
    let kind = "NamespaceFinalizersRemaining";
    let heading = "Some content in the namespace has finalizers remaining";
    let none = || {
        fine(
            kind,
            "ContentHasNoFinalizers",
            "All content-preserving finalizers finished",
        )
    };
    reports.push(
        listing(kind, "SomeFinalizersRemain", heading, finalizers.collect()).unwrap_or_else(none),
    );
    reports
}

/// Writes conditions that list the stuck objects, unless the namespace already has these conditions. Keeps the
/// conditions of other writers.
fn report_remaining(
    key: &ObjectKey,
    namespace: &Namespace,
    remaining: &RemainingContent,
    now: Timestamp,
    outcome: &mut Outcome,
) {
    let status = namespace.status.as_ref();
    let stored = status.and_then(|s| s.conditions.as_ref());
    if stored.is_none() && remaining.stuck.is_empty() {
        return;
    }
    let mut conditions = stored.cloned().unwrap_or_default();
    for (kind, status, reason, message) in reports(remaining, outcome.writes.is_empty()) {
        let index = conditions.iter().position(|c| c.type_ == kind);
        let current = index.map(|index| &conditions[index]);
        let since = current.filter(|c| c.status == status);
        let since = since.and_then(|c| c.last_transition_time.clone());
        let condition = NamespaceCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: since.or_else(|| Some(Time(whole_second(now)))),
        };
        match index {
            Some(index) => conditions[index] = condition,
            None => conditions.push(condition),
        }
    }
    if stored != Some(&conditions) {
        let status = json!({ "conditions": conditions });
        outcome.write(WRITER.merge_status::<Namespace>(key, status));
    }
}

/// Deletes the namespace's Events with one request, and then removes the namespace's finalizer. Any Events that this
/// request leaves behind expire later. They do not delay the namespace's deletion. Other programs' finalizers stay.
fn finalize(key: &ObjectKey, namespace: &Namespace, outcome: &mut Outcome) {
    let spec = namespace.spec.iter();
    let finalizers = spec.flat_map(|spec| spec.finalizers.iter().flatten());
    let (own, others): (Vec<_>, Vec<_>) = finalizers.partition(|name| *name == FINALIZER);
    if own.is_empty() {
        return;
    }
    let events = ResourceName::new("", "v1", "events");
    let delete_collection = Verb::DeleteCollection {
        label_selector: String::new(),
        field_selector: String::new(),
        deletion: Deletion::default(),
    };
    outcome.write(WRITER.request(events, &key.name, None, delete_collection));
    let meta = &namespace.metadata;
    let object = json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": key.name, "uid": meta.uid, "resourceVersion": meta.resource_version},
        "spec": {"finalizers": others},
    });
    let verb = Verb::Update(object);
    let request = WRITER.request(ResourceName::of::<Namespace>(), "", Some(&key.name), verb);
    outcome.write(request.on("finalize"));
}

#[cfg(test)]
mod tests;
