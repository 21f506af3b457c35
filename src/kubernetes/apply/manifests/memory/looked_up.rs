//! [`LookedUp`]: the values that a chart has read by `lookup`. They are inputs of its output, as its files are.

use std::collections::BTreeMap;

use kagero_resource::Status;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::super::printed::Printed;
use super::super::rendering::hash_of;
use crate::api::{Api, text};
use crate::kinds::Kinds;
use crate::{Object, Reference};

/// A Secret or a ConfigMap.
#[derive(Serialize, Deserialize)]
pub(super) struct LookedUp {
    object: Reference,
    /// For each key, the hashes of what the chart has read and of what it has printed. So its own write changes nothing.
    keys: BTreeMap<String, [String; 2]>,
}

impl LookedUp {
    /// Only the keys that the folder has `declared` count, since a controller may change the others all the time.
    pub(super) fn all(printed: &Printed, declared: &[Object]) -> Vec<Self> {
        let of = |(seen, own): (&Value, Value)| {
            let [namespace, name] = ["namespace", "name"].map(|it| text(&seen["metadata"][it]));
            let object = Reference::new("v1", text(&seen["kind"]), namespace, name);
            let declared = declared.iter().find(|it| it.reference == object)?.value();
            let is_declared =
                |key: &str| (["data", "stringData"].iter()).any(|it| !declared[it][key].is_null());
            let keys = (seen["data"].as_object()?.iter())
                .filter(|(key, _)| is_declared(key))
                .map(|(key, read)| (key.clone(), [read, &own["data"][key]].map(hash_of)))
                .collect();
            Some(Self { object, keys })
        };
        printed.seen_and_printed().filter_map(of).collect()
    }

    /// What is deleted has not changed: the output brings it back.
    pub(super) async fn has_changed(&self, api: &dyn Api) -> Result<bool, Status> {
        let live = Kinds::new(api).read(&self.object).await?;
        let live = live.map_or_default(|(_, it)| it);
        Ok(self.keys.iter().any(|(key, hashes)| {
            let value = &live["data"][key];
            !value.is_null() && !hashes.contains(&hash_of(value))
        }))
    }
}
