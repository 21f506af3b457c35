//! [`BoundMetadataCache`]: reads and caches the UID and the deletion time of the objects that ServiceAccount tokens are
//! bound to: ServiceAccounts, pods and Secrets.
//!
//! These two fields are checked for each request with a token, and every few seconds for each open watch. So they
//! are cached until the object changes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use jiff::Timestamp;
use kagero_store::{Revision, View};
use serde::Deserialize;

/// The maximum number of objects whose fields are cached. A full cache takes about 2 MB.
const CACHE_ENTRIES_MAX: usize = 8_192;

/// The fields that decide whether a token is still valid.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Metadata {
    pub(super) uid: String,
    pub(super) deletion_timestamp: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

/// Maps the store key of an object to the object's revision and [`Metadata`].
#[derive(Debug, Default)]
pub struct BoundMetadataCache(RefCell<BTreeMap<String, (Revision, Metadata)>>);

impl BoundMetadataCache {
    /// The [`Metadata`] of the object with this store key; `None` if it does not exist.
    pub(super) fn get(&self, view: &View, key: &str) -> Option<Metadata> {
        let record = view.get(key)?;
        let mut entries = self.0.borrow_mut();
        if let Some((revision, metadata)) = entries.get(key)
            && *revision == record.mod_revision
        {
            return Some(metadata.clone());
        }
        let Object { metadata } = serde_json::from_slice(&record.value).ok()?;
        if entries.len() >= CACHE_ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key.to_owned(), (record.mod_revision, metadata.clone()));
        Some(metadata)
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_is_parsed_again_only_after_a_change() {
        let (mut world, cache) = (World::new(), BoundMetadataCache::default());
        let meta = json!({"name": "ci", "namespace": "default"});
        let uid = world.create("serviceaccounts", json!({ "metadata": meta }));
        let key = "serviceaccounts/default/ci";
        assert_eq!(cache.get(&world.view(), key).unwrap().uid, uid);
        // Clear the cached UID. An empty UID then proves that the object was not parsed again.
        cache.0.borrow_mut().get_mut(key).unwrap().1.uid.clear();
        assert_eq!(cache.get(&world.view(), key).unwrap().uid, "");
        world.merge(key, json!({"metadata": {"labels": {"a": "b"}}}));
        assert_eq!(cache.get(&world.view(), key).unwrap().uid, uid);
        world.remove(key);
        assert!(cache.get(&world.view(), key).is_none());
    }
}
