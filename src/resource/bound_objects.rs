//! [`BoundMetadata`]: reads the UID and the deletion time of the objects that tokens are bound to.
//!
//! Each request with a token needs these two fields, and so does each open watch every few seconds. A client may make
//! its ServiceAccount very large. So the fields of a large object are kept until the object changes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Deserialize;

use crate::store::{Revision, View};

/// An object with fewer bytes is parsed each time, which takes some ten microseconds.
const KEPT_BYTES_MIN: usize = 8 << 10;
/// The maximum number of objects whose fields are kept. They take about 2 MB.
const KEPT_MAX: usize = 8_192;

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

/// The fields of large objects, by store key, each with the revision of its object.
#[derive(Debug, Default)]
pub struct BoundMetadata(RefCell<BTreeMap<String, (Revision, Metadata)>>);

impl BoundMetadata {
    /// The fields of the object with this store key; `None` if it does not exist.
    pub(super) fn get(&self, view: &View, key: &str) -> Option<Metadata> {
        let record = view.get(key)?;
        let mut kept = self.0.borrow_mut();
        if let Some((revision, metadata)) = kept.get(key)
            && *revision == record.mod_revision
        {
            return Some(metadata.clone());
        }
        let Object { metadata } = serde_json::from_slice(&record.value).ok()?;
        if record.value.len() >= KEPT_BYTES_MIN {
            if kept.len() >= KEPT_MAX {
                kept.clear();
            }
            kept.insert(key.to_owned(), (record.mod_revision, metadata.clone()));
        }
        Some(metadata)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::control::world::World;

    #[test]
    fn a_large_object_is_parsed_again_only_after_a_change() {
        let (mut world, bound) = (World::new(), BoundMetadata::default());
        let annotations = json!({"padding": "x".repeat(KEPT_BYTES_MIN)});
        let meta = json!({"name": "ci", "namespace": "default", "annotations": annotations});
        let uid = world.create("serviceaccounts", json!({ "metadata": meta }));
        let key = "serviceaccounts/default/ci";
        assert_eq!(bound.get(&world.view(), key).unwrap().uid, uid);
        bound.0.borrow_mut().get_mut(key).unwrap().1.uid.clear();
        assert_eq!(bound.get(&world.view(), key).unwrap().uid, "");
        world.merge(key, json!({"metadata": {"labels": {"a": "b"}}}));
        assert_eq!(bound.get(&world.view(), key).unwrap().uid, uid);
        world.remove(key);
        assert!(bound.get(&world.view(), key).is_none());
    }
}
