//! [`Table`]: the cached objects of one kind.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::entry::Entry;
use super::index::Index;
use super::{Cached, ObjectKey, controller_of, owners};

/// All objects of one kind, indexed by key and owner. Cheap to clone, because clones share all unchanged parts.
#[derive(Clone, Debug)]
pub struct Table<T> {
    /// The objects by key. The indexes below share the `Arc` of each key, so they do not hold copies of the keys.
    pub(super) objects: OrdMap<Arc<ObjectKey>, Entry<T>>,
    /// Finds objects by the UID of an owner.
    pub(super) by_owner: Index,
    /// The keys of the objects that have no owner with `controller: true`.
    pub(super) unmanaged: OrdSet<Arc<ObjectKey>>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            objects: OrdMap::new(),
            by_owner: Index::default(),
            unmanaged: OrdSet::new(),
        }
    }
}

impl<T: Cached> Table<T> {
    pub(super) fn get(&self, key: &ObjectKey) -> Option<(&ObjectKey, &Arc<T>)> {
        let (key, entry) = self.objects.get_key_value(key)?;
        Some((key, entry.object()))
    }

    /// The entries after the key `last`; all entries if `last` is `None`.
    pub(super) fn entries_after<'a>(
        &'a self,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Entry<T>)> + use<'a, T> {
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self
            .objects
            .range::<_, ObjectKey>((start, Bound::Unbounded));
        entries.map(|(key, entry)| (&**key, entry))
    }

    /// The entries of one namespace, ordered by name.
    pub(super) fn in_namespace<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Entry<T>)> {
        let entries = self.objects.range(ObjectKey::new(namespace, "")..);
        let entries = entries.map(|(key, entry)| (&**key, entry));
        entries.take_while(move |(key, _)| key.namespace == namespace)
    }

    /// The entries before and after `key`. If an object has exactly this key, both are its entry.
    pub(super) fn entries_near(
        &self,
        key: &ObjectKey,
    ) -> impl Iterator<Item = (&ObjectKey, &Entry<T>)> {
        let next = std::iter::once_with(move || self.objects.get_next(key)).flatten();
        let neighbours = self.objects.get_prev(key).into_iter().chain(next);
        neighbours.map(|(key, entry)| (&**key, entry))
    }

    /// Sets or removes an object and updates the indexes. Returns the shared `Arc` of the key, and the previous object.
    /// An index is modified only if necessary, because each modification must first copy a part that the index shares
    /// with clones of the table.
    pub(super) fn replace(
        &mut self,
        key: ObjectKey,
        entry: Option<Entry<T>>,
    ) -> (Arc<ObjectKey>, Option<Arc<T>>) {
        let existing = self.objects.get_key_value(&key);
        let key = existing.map_or_else(|| Arc::new(key), |(key, _)| key.clone());
        let new = entry.as_ref().map(|entry| entry.object().clone());
        let old = match entry {
            Some(entry) => self.objects.insert(key.clone(), entry),
            None => self.objects.remove(&key),
        };
        let old = old.map(|entry| entry.object().clone());
        let (old_owners, new_owners) = (owners(old.as_deref()), owners(new.as_deref()));
        if old_owners != new_owners {
            for owner in old_owners {
                self.by_owner.remove(&owner.uid, &key);
            }
            for owner in new_owners {
                self.by_owner.insert(&owner.uid, &key);
            }
        }
        let is_unmanaged = |object: &T| controller_of(object.meta()).is_none();
        match (
            old.as_deref().is_some_and(is_unmanaged),
            new.as_deref().is_some_and(is_unmanaged),
        ) {
            (false, true) => drop(self.unmanaged.insert(key.clone())),
            (true, false) => drop(self.unmanaged.remove(&key)),
            _ => {}
        }
        (key, old)
    }
}
