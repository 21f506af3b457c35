//! Garbage collection by owner references, for each `propagationPolicy`: `Background`, `Foreground` and `Orphan`.
//!
//! There is one controller per kind. It checks each object of its kind in two roles. As a dependent: do the object's
//! owners still exist? As an owner: can the object's finalizer be removed? A dependent is deleted only by the
//! controller of its own kind.

mod stand_in;
#[cfg(test)]
mod tests;

use std::fmt;
use std::marker::PhantomData;

use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kagero_resource::cache::{Cached, Change, CustomObject};
use kagero_resource::plan::{FOREGROUND_FINALIZER, ORPHAN_FINALIZER};
use kagero_resource::{Cache, Deletion, ObjectKey, Writer};
use rand::RngCore;

use super::kinds::{
    OwnerState, any_dependent, any_dependent_in_foreground_deletion, custom_owner_keys,
    has_finalizer, is_cluster_scoped, owner_state,
};
use super::patches::{owners_patch, remove_finalizers_patch};
use super::{Controller, Outcome, ReconcileError, first_batch};

const WRITER: Writer = Writer {
    user: "system:kagero:generic-garbage-collector",
};

/// The garbage collector of one kind.
pub struct GarbageCollector<T>(PhantomData<T>);

impl<T> Default for GarbageCollector<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T> fmt::Debug for GarbageCollector<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GarbageCollector")
    }
}

impl<T: Cached + Resource> Controller for GarbageCollector<T> {
    fn name(&self) -> &'static str {
        "generic-garbage-collector"
    }

    /// Returns the changed object and its owners, but only those of kind `T`.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        if change.owners.is_empty() && !change.is_deleted_or_deleting {
            return keys;
        }
        if change.kind_prefix == T::KIND_PREFIX {
            keys.push(change.key.clone());
        }
        if T::KIND_PREFIX == CustomObject::KIND_PREFIX {
            keys.extend(custom_owner_keys(
                cache,
                &change.key.namespace,
                &change.owners,
            ));
            return keys;
        }
        let namespace = || {
            if is_cluster_scoped(T::KIND) {
                ""
            } else {
                &change.key.namespace
            }
        };
        let owners = change.owners.iter().filter(|owner| owner.kind == T::KIND);
        keys.extend(owners.map(|owner| ObjectKey::new(namespace(), &owner.name)));
        keys
    }

    /// Returns the changed object's UID if the object has dependents of kind `T` and its deletion has progressed: the
    /// deletion began, a finalizer changed, or the object is gone. Other changes of an owner do not affect its
    /// dependents.
    fn changed_owner_id(&self, change: &Change, cache: &Cache) -> Option<String> {
        let has_dependents = || cache.owned_keys::<T>(&change.uid, None).next().is_some();
        (change.deletion_progressed && has_dependents()).then(|| change.uid.clone())
    }

    fn dependents(&self, uid: &str, cache: &Cache, after: Option<&ObjectKey>) -> Vec<ObjectKey> {
        first_batch(cache.owned_keys::<T>(uid, after))
    }

    fn kind_prefix(&self) -> &'static str {
        T::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(object) = cache.get::<T>(key) else {
            return Ok(outcome);
        };
        let meta = object.meta();
        if meta.deletion_timestamp.is_some() {
            remove_finalizers::<T>(cache, key, meta, &mut outcome);
        }
        if outcome.writes.is_empty() {
            delete_or_detach_dependent::<T>(cache, key, meta, &mut outcome);
        }
        Ok(outcome)
    }
}

/// Removes an owner's `orphan` or `foregroundDeletion` finalizer once the owner has no dependents left to wait for.
/// Also removes the finalizer of a program for which Kagero stands in.
fn remove_finalizers<T: Cached>(
    cache: &Cache,
    key: &ObjectKey,
    meta: &ObjectMeta,
    outcome: &mut Outcome,
) {
    let uid = meta.uid.as_deref().unwrap_or_default();
    let can_finalize = if has_finalizer(meta, ORPHAN_FINALIZER) {
        !any_dependent(cache, uid, &|_| true)
    } else {
        let blocks_owner = |r: &OwnerReference| r.block_owner_deletion == Some(true);
        has_finalizer(meta, FOREGROUND_FINALIZER) && !any_dependent(cache, uid, &blocks_owner)
    };
    let mut ended = Vec::from_iter(stand_in::finalizer::<T>(cache, key, meta));
    if can_finalize {
        ended.extend([ORPHAN_FINALIZER, FOREGROUND_FINALIZER]);
    }
    if ended.iter().any(|name| has_finalizer(meta, name)) {
        outcome.write(WRITER.patch::<T>(key, remove_finalizers_patch(meta, &ended)));
    }
}

/// Deletes an object if each of its owners is gone or is being deleted in the foreground. Otherwise, removes the
/// object's references to all owners that are gone, are being deleted in the foreground, or are being deleted with the
/// policy `Orphan`.
fn delete_or_detach_dependent<T: Cached>(
    cache: &Cache,
    key: &ObjectKey,
    meta: &ObjectMeta,
    outcome: &mut Outcome,
) {
    let references = meta.owner_references.as_deref().unwrap_or_default();
    if references.is_empty() {
        return;
    }
    let owners: Vec<_> = references
        .iter()
        .map(|r| (r, owner_state(cache, &key.namespace, r)))
        .collect();
    let keeps_dependent =
        |state: &OwnerState| matches!(state, OwnerState::Present | OwnerState::Orphaning);
    if owners.iter().any(|(_, state)| keeps_dependent(state)) {
        let present_owners = owners
            .iter()
            .filter(|(_, state)| *state == OwnerState::Present);
        let present_references: Vec<_> = present_owners.map(|(r, _)| (*r).clone()).collect();
        if present_references.len() < references.len() {
            outcome.write(WRITER.patch::<T>(key, owners_patch(meta, &present_references)));
        }
        return;
    }
    // As in Kubernetes, an object that is already being deleted is not deleted again. A second deletion could add a
    // finalizer, `remove_finalizers` would remove that finalizer, and the two steps would repeat forever.
    if meta.deletion_timestamp.is_some() {
        return;
    }
    let uid = meta.uid.as_deref().unwrap_or_default();
    let has_owner_in_foreground_deletion = owners
        .iter()
        .any(|(_, state)| *state == OwnerState::DeletingDependents);
    let delete_in_foreground =
        has_owner_in_foreground_deletion && any_dependent(cache, uid, &|_| true);
    let mut blocking_references = references
        .iter()
        .filter(|r| r.block_owner_deletion == Some(true));
    if delete_in_foreground
        && blocking_references.next().is_some()
        && any_dependent_in_foreground_deletion(cache, uid)
    {
        // The owner references may form a cycle, in which each object would wait for the next object forever. To break
        // the cycle, this object stops blocking the deletion of its owners.
        let unblock = |r: &OwnerReference| OwnerReference {
            block_owner_deletion: Some(false),
            ..r.clone()
        };
        let references: Vec<_> = references.iter().map(unblock).collect();
        outcome.write(WRITER.patch::<T>(key, owners_patch(meta, &references)));
        return;
    }
    let policy = if delete_in_foreground {
        "Foreground"
    } else {
        "Background"
    };
    let deletion = Deletion {
        propagation_policy: Some(policy.into()),
        ..Deletion::default()
    };
    outcome.write(WRITER.delete_with_options::<T>(key, meta, deletion));
}
