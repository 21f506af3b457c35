//! [`Index`]: finds objects by a value that they share, such as an owner's UID or a node's name.
//!
//! The index is one flat set of pairs, and not a map from each value to a set of keys. Most values belong to only a few
//! objects. A separate set for each value would waste memory, because each set allocates a tree node with 16 slots.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdSet;

use super::ObjectKey;

/// Pairs of a value and an object's key. Cheap to clone, because clones share all unchanged parts.
#[derive(Clone, Debug, Default)]
pub(super) struct Index(OrdSet<(Shared, Arc<ObjectKey>)>);

/// A value. Its hash decides most comparisons, so that a lookup need not fetch the texts of the values that it passes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Shared(u64, Arc<str>);

impl Shared {
    fn of(text: &str) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(text);
        Self(hash, text.into())
    }
}

impl Index {
    /// Records that an object has this value.
    pub(super) fn insert(&mut self, value: &str, key: &Arc<ObjectKey>) {
        let existing = self.pairs_after(value, None).next();
        // All pairs with the same value share one allocation of the string.
        let value = existing.map_or_else(|| Shared::of(value), |(value, _)| value.clone());
        self.0.insert((value, key.clone()));
    }

    /// Records that an object no longer has this value.
    pub(super) fn remove(&mut self, value: &str, key: &Arc<ObjectKey>) {
        self.0.remove(&(Shared::of(value), key.clone()));
    }

    /// Replaces an object's old value, if any, by its new one.
    pub(super) fn update(&mut self, key: &Arc<ObjectKey>, [old, new]: [Option<&str>; 2]) {
        if old != new {
            old.inspect(|value| self.remove(value, key));
            new.inspect(|value| self.insert(value, key));
        }
    }

    /// The keys of the objects with this value, in order, starting after `last`.
    pub(super) fn keys_after<'a>(
        &'a self,
        value: &str,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = &'a ObjectKey> + use<'a> {
        self.pairs_after(value, last).map(|(_, key)| &**key)
    }

    /// The pairs with this value, in order, starting after the key `last`.
    fn pairs_after<'a>(
        &'a self,
        value: &str,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = &'a (Shared, Arc<ObjectKey>)> + use<'a> {
        let value = Shared::of(value);
        // No object has an empty name, so the empty key sorts before all real keys.
        let last = last.cloned().unwrap_or_else(|| ObjectKey::new("", ""));
        let start = Bound::Excluded((value.clone(), Arc::new(last)));
        self.0
            .range((start, Bound::Unbounded))
            .take_while(move |(other, _)| *other == value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_returns_only_the_keys_with_that_value_and_a_clone_ignores_later_changes() {
        let key = |name: &str| Arc::new(ObjectKey::new("default", name));
        let names = |index: &Index, value| {
            let keys = index.keys_after(value, None);
            keys.map(|key| key.name.clone()).collect::<Vec<_>>()
        };
        let mut index = Index::default();
        for (value, name) in [("n1", "b"), ("n1", "a"), ("n10", "c"), ("n1", "a")] {
            index.insert(value, &key(name));
        }
        let earlier_clone = index.clone();
        index.remove("n1", &key("b"));
        index.remove("n1", &key("c"));
        assert_eq!(names(&index, "n1"), ["a"]);
        assert_eq!(names(&index, "n10"), ["c"]);
        assert_eq!(names(&index, "n"), [""; 0]);
        assert_eq!(names(&earlier_clone, "n1"), ["a", "b"]);
        let keys_after_a = earlier_clone.keys_after("n1", Some(&key("a")));
        assert_eq!(keys_after_a.map(|key| &key.name).collect::<Vec<_>>(), ["b"]);
    }
}
