//! [`ParseCache`]: caches the parsed form of stored objects that many requests need.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use kagero_store::View;
use serde_json::Value;

/// The maximum number of objects of each cached kind, such as webhook configurations. The cache does not check this
/// limit itself: `plan/kind_limits.rs` refuses to create more objects. Even a cluster with many operators has only
/// about a hundred objects of each kind.
pub const OBJECTS_MAX: usize = 1_000;

/// Maps a store key to an object's JSON and its parsed form. The cache never returns outdated data, because an entry is
/// used only if its JSON equals the JSON in the store.
///
/// The lock is held while an object is parsed. So the `api` lane may use only a cache whose objects parse quickly.
pub(crate) struct ParseCache<T>(Mutex<BTreeMap<String, (Bytes, Arc<T>)>>);

impl<T> ParseCache<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the parsed form of all objects whose keys begin with `prefix`, ordered by key.
    pub(crate) fn all(&self, view: &View, prefix: &str, parse: fn(&Value) -> T) -> Vec<Arc<T>> {
        let decode = |json: &[u8]| parse(&serde_json::from_slice(json).unwrap_or_default());
        self.all_from_json(view, prefix, decode)
    }

    /// Like [`Self::all`], but `parse` gets the JSON text.
    pub(crate) fn all_from_json(
        &self,
        view: &View,
        prefix: &str,
        parse: impl Fn(&[u8]) -> T,
    ) -> Vec<Arc<T>> {
        let records = view.range(prefix);
        let objects = records.map(|(key, record)| self.get_or_parse(key, &record.value, &parse));
        let objects: Vec<_> = objects.collect();
        // Forget deleted objects. Otherwise a client could fill the memory by creating and deleting large objects.
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached_keys = entries.keys().filter(|key| key.starts_with(prefix));
        if cached_keys.count() > objects.len() {
            entries.retain(|key, _| !key.starts_with(prefix) || view.get(key).is_some());
        }
        objects
    }

    fn get_or_parse(&self, key: &str, json: &Bytes, parse: impl Fn(&[u8]) -> T) -> Arc<T> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // If both JSON texts are at the same memory address, they are equal, and their bytes need not be compared.
        if let Some((cached_json, parsed)) = entries.get(key)
            && (cached_json.as_ptr_range() == json.as_ptr_range() || cached_json == json)
        {
            return parsed.clone();
        }
        let parsed = Arc::new(parse(json));
        entries.insert(key.to_owned(), (json.clone(), parsed.clone()));
        parsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_objects_are_forgotten() {
        let cache = ParseCache::new();
        for key in ["a/1", "b/1"] {
            cache.get_or_parse(key, &Bytes::from_static(b"1"), |_| Some(1));
        }
        assert!(cache.all(&View::default(), "a/", Value::as_u64).is_empty());
        let entries = cache.0.lock().unwrap();
        assert_eq!(entries.keys().collect::<Vec<_>>(), ["b/1"]);
    }
}
