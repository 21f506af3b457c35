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

/// What a file seems to be by its words, for when it cannot be parsed.
#[derive(PartialEq, Eq)]
pub(super) enum Guess {
    Template,
    Manifest,
    /// A manifest if its neighbours are.
    Unknown,
}

pub(super) fn guess(bytes: &[u8]) -> Guess {
    let Ok(text) = yaml::decode(bytes) else {
        return Guess::Manifest;
    };
    let mut lines = text.lines().map(|line| line.trim_start_matches([' ', '-']));
    if lines.any(|line| line.starts_with("{{") || line.starts_with("{%") || line.contains(": {{")) {
        Guess::Template
    } else if text.contains("apiVersion") || text.contains("metadata") {
        Guess::Manifest
    } else {
        Guess::Unknown
    }
}
