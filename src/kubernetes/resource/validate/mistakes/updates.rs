//! Changes that Kubernetes refuses in fields on which Kagero does not depend.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::schema::json::items;
use crate::validate::Causes;
use crate::validate::fields::{is_set, items_with_paths};
use crate::validate::kept::check_immutable;

/// Checks the change of an object of this kind from `current` to `new`.
pub(super) fn check(kind: &str, new: &Value, current: &Value, causes: &mut Causes) {
    let immutable_fields: &[&str] = match kind {
        "CSIDriver" => &["spec.attachRequired", "spec.volumeLifecycleModes"],
        "CSINode" => return check_drivers(new, current, causes),
        "CSIStorageCapacity" => &["nodeTopology", "storageClassName"],
        "Node" if is_set(&current["spec"]["providerID"]) => &["spec.providerID"],
        _ => &[],
    };
    check_immutable(new, current, immutable_fields, causes);
}

/// A node's drivers may be added and removed, but not changed.
fn check_drivers(new: &Value, current: &Value, causes: &mut Causes) {
    let old_drivers = items(&current["spec"]["drivers"]).iter();
    let old_drivers: BTreeMap<_, _> = old_drivers.map(|old| (old["name"].as_str(), old)).collect();
    for (path, driver) in items_with_paths(&new["spec"], "spec", "drivers") {
        let old = old_drivers.get(&driver["name"].as_str());
        for field in ["nodeID", "topologyKeys"] {
            if old.is_some_and(|old| old[field] != driver[field]) {
                let path = format!("{path}.{field}");
                causes.invalid(path, &driver[field], "field is immutable");
            }
        }
    }
}
