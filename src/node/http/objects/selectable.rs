//! [`SelectableCache`]: the labels and fields of changed objects, which are extracted once for all watches.

use std::collections::BTreeMap;
use std::ptr;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kagero_resource::kinds::registry::AnyKind;
use kagero_resource::schema::json::memory_bytes;
use kagero_resource::selector::field_pointers;
use kagero_store::Record;
use serde_json::{Value, json};

use crate::response::render;

/// The cache is emptied at this size, which counts the stored values too. It fits both values of the largest change.
const BYTES_MAX: usize = 4 << 20;

/// Clones share the entries.
#[derive(Clone, Default)]
pub(crate) struct SelectableCache(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    /// By the addresses of the kind and of the stored value. The entry keeps both, so the addresses are not reused.
    by_address: BTreeMap<[usize; 2], (Arc<Value>, AnyKind, Bytes)>,
    bytes: usize,
}

impl SelectableCache {
    /// The object of `record`, with only what a selector can read.
    pub(crate) fn get(&self, kind: &AnyKind, record: &Record) -> Arc<Value> {
        let kind_address = match kind {
            AnyKind::BuiltIn(kind) => ptr::from_ref(*kind).addr(),
            AnyKind::Custom(resource) => ptr::from_ref(resource.version()).addr(),
        };
        let key = [kind_address, record.value.as_ptr().addr()];
        if let Some((selectable, ..)) = self.lock().by_address.get(&key) {
            return selectable.clone();
        }
        let selectable = Arc::new(extract(kind, record));
        let bytes = record.value.len() + memory_bytes(&selectable);
        let mut entries = self.lock();
        if entries.bytes + bytes > BYTES_MAX {
            *entries = Entries::default();
        }
        entries.bytes += bytes;
        let entry = (selectable.clone(), kind.clone(), record.value.clone());
        entries.by_address.insert(key, entry);
        selectable
    }

    /// Frees all entries. Call it regularly, because they keep old objects and definitions in memory.
    pub(crate) fn clear(&self) {
        *self.lock() = Entries::default();
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().expect("nothing is decoded under the lock")
    }
}

fn extract(kind: &AnyKind, record: &Record) -> Value {
    let mut object = render::decode(kind, &record.value, record.mod_revision);
    let mut selectable = Value::Null;
    for pointer in field_pointers(&kind.info()) {
        let Some(value) = object.pointer(pointer) else {
            continue;
        };
        let names = pointer.split('/').skip(1);
        let names = names.map(|name| name.replace("~1", "/").replace("~0", "~"));
        let place = names.fold(&mut selectable, |parent, name| &mut parent[name]);
        if place.is_null() {
            // No selector equals a list or an object, whatever it contains.
            *place = if value.is_array() || value.is_object() {
                json!({})
            } else {
                value.clone()
            };
        }
    }
    selectable["metadata"]["labels"] = object["metadata"]["labels"].take();
    selectable
}

#[cfg(test)]
mod tests {
    use kagero_resource::kinds::registry;
    use kagero_resource::plan::codec;

    use super::*;

    #[test]
    fn labels_and_fields_are_extracted_once_for_each_value() {
        let (cache, pods) = (
            SelectableCache::default(),
            AnyKind::BuiltIn(registry::find("", "v1", "pods").unwrap()),
        );
        for node in ["a", "b"] {
            let expected = json!({"metadata": {"name": "p", "labels": {"a": "b"}}, "spec": {"nodeName": node}});
            let mut pod = expected.clone();
            pod["spec"]["containers"] = json!([{"name": "c"}]);
            let record = Record {
                value: codec::encode(&pod),
                create_revision: 1,
                mod_revision: 1,
                version: 1,
            };
            let first = cache.get(&pods, &record);
            assert_eq!(*first, expected);
            assert!(Arc::ptr_eq(&first, &cache.get(&pods, &record.clone())));
        }
    }
}
