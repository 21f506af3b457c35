//! Tells the files of other tools from manifests.

use kagero_resource::kinds::registry;
use kagero_resource::schema::document::yaml;
use serde_json::Value;

/// The settings of other tools may have an `apiVersion` or a `kind`, but no name of an object.
pub(super) fn is_foreign(value: &Value) -> bool {
    let is_built_in = registry::served()
        .any(|kind| value["kind"] == kind.kind && value["apiVersion"] == *kind.api_version());
    (value["apiVersion"].is_null() && value["kind"].is_null())
        || (value["metadata"].is_null() && !is_built_in)
}

/// Whether a file is meant for a cluster, even if it cannot be parsed. A manifest with a slip may look like a template,
/// so templates count too.
pub(super) fn speaks_of_objects(bytes: &[u8]) -> bool {
    let text = yaml::decode(bytes).ok();
    text.is_none_or(|text| text.contains("apiVersion") || text.contains("metadata"))
}
