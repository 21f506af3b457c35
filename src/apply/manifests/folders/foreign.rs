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

/// Whether a file that cannot be parsed is a template, or speaks of no object.
pub(super) fn is_foreign_text(bytes: &[u8]) -> bool {
    yaml::decode(bytes).is_ok_and(|text| {
        let is_template = text.lines().any(|line| {
            let line = line.trim_start_matches([' ', '-']);
            line.starts_with("{{") || line.starts_with("{%") || line.contains(": {{")
        });
        is_template || !(text.contains("apiVersion") || text.contains("metadata"))
    })
}
