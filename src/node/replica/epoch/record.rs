//! Stores a record that tells operators how an epoch (one generation of a cluster) began: with a restore or with a
//! recovery.
//!
//! This file does no I/O. The record is stored as a ConfigMap in `kube-system`. An Event is not suitable, because
//! Events expire. `restore_record.rs` and `recovery_record.rs` decide what a record contains.

use kagero_resource::kinds::registry;
use kagero_resource::plan::codec;
use kagero_resource::request::names;
use kagero_store::{Operation, View};
use rand::RngCore;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Namespace of the records.
const NAMESPACE: &str = "kube-system";
/// The key in the ConfigMap's `data` that holds the whole record as JSON.
const RECORD_KEY: &str = "record.json";

/// The kind of a record: "restore" or "recovery".
#[derive(Clone, Copy, Debug)]
pub struct RecordKind(pub &'static str);

impl RecordKind {
    /// Returns the writes that store the record when the epoch begins. `data` holds further ConfigMap entries, which
    /// summarise the record for people. The entry `data["time"]` also becomes the ConfigMap's creation time.
    pub fn config_map_writes(
        self,
        epoch: u64,
        record: &impl Serialize,
        mut data: Value,
        entropy: &mut dyn RngCore,
    ) -> Vec<Operation> {
        let text = serde_json::to_string_pretty(record).expect("a record has only string keys");
        let time = data["time"].clone();
        data[RECORD_KEY] = text.into();
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": self.config_map_name(epoch),
                "namespace": NAMESPACE,
                "uid": names::uid(entropy),
                "creationTimestamp": time,
                "labels": { (format!("kagero.dev/{}", self.0)): epoch.to_string() },
            },
            "data": data,
        });
        vec![Operation::Put {
            key: self.store_key(epoch),
            value: codec::encode(&object),
        }]
    }

    /// The epoch's record of this kind, if one was written and still exists.
    pub fn find<R: DeserializeOwned>(self, view: &View, epoch: u64) -> Option<R> {
        let value = &view.get(&self.store_key(epoch))?.value;
        let object: Value = serde_json::from_slice(value).ok()?;
        serde_json::from_str(object["data"][RECORD_KEY].as_str()?).ok()
    }

    /// The writes that remove the records of this kind up to the epoch `last`.
    pub fn removals(self, view: &View, last: u64) -> Vec<Operation> {
        let first_key = self.store_key(0);
        let prefix = first_key.trim_end_matches('0');
        let is_old = |key: &&str| {
            key[prefix.len()..]
                .parse()
                .is_ok_and(|epoch: u64| epoch <= last)
        };
        let keys = view.range(prefix).map(|(key, _)| key).filter(is_old);
        keys.map(|key| Operation::Delete {
            key: key.to_owned(),
        })
        .collect()
    }

    fn config_map_name(self, epoch: u64) -> String {
        format!("kagero-{}-{epoch}", self.0)
    }

    fn store_key(self, epoch: u64) -> String {
        let config_maps =
            registry::find("", "v1", "configmaps").expect("ConfigMaps are registered");
        config_maps.key(Some(NAMESPACE), &self.config_map_name(epoch))
    }
}
