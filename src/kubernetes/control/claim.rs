//! Decides which objects an owner (such as a ReplicaSet) manages, which ones it may adopt, and which ones it must
//! release. Here, an object's "controller" is the owner whose reference has `controller: true`. An orphan is an object
//! without a controller.
//!
//! All workloads share these rules, as in Kubernetes' `controller_ref_manager`.

use std::borrow::Cow;
use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kagero_resource::cache::{Cached, Change, Owner, controller_of};
use kagero_resource::selector::{Labels, selects};
use kagero_resource::{Cache, ObjectKey, Writer};

use super::patches::{controller_reference, owners_patch};
use super::{Adopters, Outcome, ReconcileError};

/// The objects that an owner controls, with their keys.
pub(crate) type ManagedObjects<'a, T> = Vec<(&'a ObjectKey, &'a Arc<T>)>;

/// A kind whose objects manage other objects, which they select by labels.
pub(crate) trait HasSelector: Cached + Resource {
    /// `spec.selector`.
    fn selector(&self) -> Option<Cow<'_, LabelSelector>>;
}

macro_rules! impl_has_selector {
    ($($kind:ty),+) => {
        $(impl HasSelector for $kind {
            fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
                Some(Cow::Borrowed(&self.spec.as_ref()?.selector))
            }
        })+
    };
}
impl_has_selector!(DaemonSet, Deployment, ReplicaSet, StatefulSet);

impl HasSelector for Job {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        self.spec.as_ref()?.selector.as_ref().map(Cow::Borrowed)
    }
}

impl HasSelector for ReplicationController {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        let labels = self.spec.as_ref()?.selector.clone()?;
        Some(Cow::Owned(LabelSelector {
            match_labels: Some(labels),
            ..LabelSelector::default()
        }))
    }
}

/// The maximum number of possible owners whose selectors are checked against an orphan in one batch. With the longest
/// selectors, a batch takes a few milliseconds.
const CANDIDATES_MAX: usize = 500;

/// Keys of the `T` objects that are the controller of a changed object, or were its controller before the change.
pub(crate) fn controlling_owners<T: Resource>(change: &Change) -> Vec<ObjectKey> {
    owners_matching::<T>(change, |owner| owner.controller)
}

/// Keys of the `T` objects that own a changed object, or owned it before. This includes owners that are not its
/// controller.
pub(crate) fn owners<T: Resource>(change: &Change) -> Vec<ObjectKey> {
    owners_matching::<T>(change, |_| true)
}

fn owners_matching<T: Resource>(
    change: &Change,
    predicate: impl Fn(&Owner) -> bool,
) -> Vec<ObjectKey> {
    let owners = change.owners.iter();
    owners
        .filter(|owner| owner.kind == T::KIND && predicate(owner))
        .map(|owner| ObjectKey::new(&change.key.namespace, &owner.name))
        .collect()
}

/// Whether a changed object has the kind `D` and no controller, and a `T` may want to adopt it.
pub(crate) fn may_adopt<T: Cached, D: Cached>(change: &Change, cache: &Cache) -> bool {
    change.kind_prefix == D::KIND_PREFIX
        && cache.list::<T>().next().is_some()
        && cache
            .get::<D>(&change.key)
            .is_some_and(|o| controller_of(o.meta()).is_none())
        && (T::KIND_PREFIX != ReplicaSet::KIND_PREFIX
            || cache.may_be_selected_by_replica_set(&change.key))
}

/// Finds the `T` objects that could adopt the orphan at `key`, because their selector matches it. `D` is the orphan's
/// kind. Checks at most [`CANDIDATES_MAX`] objects in the orphan's namespace, starting after `last`, the key at which
/// the previous batch ended.
pub(crate) fn adopters<T: HasSelector, D: Cached>(
    key: &ObjectKey,
    cache: &Cache,
    last: Option<&ObjectKey>,
) -> Adopters {
    let object = cache.get::<D>(key).map(|object| object.meta());
    let Some(meta) = object.filter(|meta| controller_of(meta).is_none()) else {
        return Adopters::default();
    };
    let first = ObjectKey::new(&key.namespace, "");
    let candidates = cache.list_after::<T>(Some(last.unwrap_or(&first)));
    let candidates = candidates.take_while(|(other, _)| other.namespace == key.namespace);
    let mut adopters = Adopters::default();
    for (index, (key, object)) in candidates.enumerate() {
        let selects_object =
            |selector: Cow<'_, LabelSelector>| selects(&selector, meta.labels.as_ref());
        if object.selector().is_some_and(selects_object) {
            adopters.keys.push(key.clone());
        }
        if index + 1 == CANDIDATES_MAX {
            adopters.last = Some(key.clone());
            break;
        }
    }
    adopters
}

/// Adopts and releases objects on behalf of one owner, according to the owner's selector.
pub(crate) struct ControllerRefManager<'a> {
    writer: Writer,
    api_version: &'static str,
    kind: &'static str,
    namespace: &'a str,
    meta: &'a ObjectMeta,
    selector: Labels,
}

impl<'a> ControllerRefManager<'a> {
    /// Creates the manager for the owner `object`. Adoptions and releases are written as the user `writer`.
    pub(crate) fn of<T: HasSelector>(
        writer: Writer,
        key: &'a ObjectKey,
        object: &'a T,
    ) -> Result<Self, ReconcileError> {
        let selector = object.selector();
        let selector = selector.ok_or_else(|| ReconcileError::no_spec::<T>(key))?;
        let selector = Labels::of(&selector).map_err(|reason| ReconcileError::InvalidSelector {
            kind: T::KIND,
            key: key.clone(),
            reason,
        })?;
        Ok(Self {
            writer,
            api_version: T::API_VERSION,
            kind: T::KIND,
            namespace: &key.namespace,
            meta: object.meta(),
            selector,
        })
    }

    /// The owner's metadata.
    pub(crate) fn meta(&self) -> &'a ObjectMeta {
        self.meta
    }

    /// Whether the owner's selector has a requirement on this label.
    pub(crate) fn selects_by(&self, label: &str) -> bool {
        self.selector.has_requirement_on(label)
    }

    /// Returns the objects that the owner controls and whose labels match the owner's selector. Releases owned objects
    /// that no longer match. Adopts each matching object without a controller, if `may_adopt` allows it.
    pub(crate) fn adopt_and_release<'c, T: Cached>(
        &self,
        cache: &'c Cache,
        may_adopt: impl Fn(&T) -> bool,
        outcome: &mut Outcome,
    ) -> ManagedObjects<'c, T> {
        let uid = self.meta.uid.as_deref().unwrap_or_default();
        let matches = |object: &T| self.selector.matches(object.meta().labels.as_ref());
        let mut claimed = Vec::new();
        for (key, object) in cache.owned_by::<T>(self.namespace, uid) {
            let meta = object.meta();
            if controller_of(meta).is_none_or(|owner| owner.uid != uid) {
                continue;
            }
            if matches(object) {
                claimed.push((key, object));
            } else if meta.deletion_timestamp.is_none() && !outcome.is_full() {
                let owners = meta.owner_references.iter().flatten();
                let other_owners: Vec<_> = owners.filter(|o| o.uid != uid).cloned().collect();
                outcome.write(
                    self.writer
                        .patch::<T>(key, owners_patch(meta, &other_owners)),
                );
            }
        }
        if self.meta.deletion_timestamp.is_some() {
            return claimed;
        }
        for (key, object) in cache.unmanaged_in::<T>(self.namespace) {
            if outcome.is_full() {
                break;
            }
            let meta = object.meta();
            if meta.deletion_timestamp.is_none() && may_adopt(object) && matches(object) {
                let mut owners = meta.owner_references.clone().unwrap_or_default();
                owners.retain(|owner| owner.uid != uid);
                owners.push(controller_reference(self.api_version, self.kind, self.meta));
                outcome.write(self.writer.patch::<T>(key, owners_patch(meta, &owners)));
            }
        }
        claimed
    }
}
