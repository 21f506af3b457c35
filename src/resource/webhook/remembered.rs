//! [`ParseCache`]: caches the parsed form of stored objects that many requests need.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde_json::Value;

use crate::store::View;

/// The maximum number of objects of one kind that are cached, and that may exist (`plan/read_by_all.rs`). A cluster
/// with all known operators has about a hundred of each kind.
pub const OBJECTS_MAX: usize = 1_000;

/// A cache by store key. It only saves work: an entry is used only for exactly the JSON that it was parsed from.
pub(crate) struct ParseCache<T>(Mutex<BTreeMap<String, (Bytes, Arc<T>)>>);

impl<T> ParseCache<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// All objects whose keys begin with `prefix`, ordered by key.
    pub(crate) fn all(&self, view: &View, prefix: &str, parse: fn(&Value) -> T) -> Vec<Arc<T>> {
        let records = view.range(prefix);
        let objects = records.map(|(key, record)| self.get_or_parse(key, &record.value, parse));
        objects.collect()
    }

    fn get_or_parse(&self, key: &str, source: &Bytes, parse: fn(&Value) -> T) -> Arc<T> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((cached_source, parsed)) = entries.get(key)
            && cached_source == source
        {
            return parsed.clone();
        }
        let object = serde_json::from_slice(source).unwrap_or_default();
        let parsed = Arc::new(parse(&object));
        // The mutating and the validating kind share one cache.
        if entries.len() >= 2 * OBJECTS_MAX {
            entries.clear();
        }
        entries.insert(key.to_owned(), (source.clone(), parsed.clone()));
        parsed
    }
}
