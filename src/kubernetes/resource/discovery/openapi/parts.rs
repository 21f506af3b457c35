//! Joins small OpenAPI documents into a large one.
//!
//! As a JSON value, the document of one custom resource takes 250 KB of memory, or 35 MB if its schema is large.
//! So each small document is encoded and dropped before the next one is built.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::info;

/// When the large document has reached this many bytes, further custom resources are left out, and the document's
/// `info.description` says so. The limit is enough for about three thousand small custom resources.
pub(super) const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// What one small document adds to the large one.
pub(super) struct Part {
    pub paths: Map<String, Value>,
    /// The schemas that no earlier part has.
    pub schemas: Map<String, Value>,
}

/// Converts each OpenAPI v3 document to a [`Part`].
pub(super) fn from_documents(documents: impl Iterator<Item = Value>) -> impl Iterator<Item = Part> {
    let mut seen_schemas = BTreeSet::new();
    documents.map(move |mut document| {
        let mut schemas = members(document["components"]["schemas"].take());
        schemas.retain(|name, _| seen_schemas.insert(name.clone()));
        Part {
            paths: members(document["paths"].take()),
            schemas,
        }
    })
}

/// The members of a JSON object. The result is empty for any other value.
pub(super) fn members(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(members) => members,
        _ => Map::new(),
    }
}

/// The `info` object of the large document, with a warning if some parts did not fit. `left_out` yields those parts.
/// Only its length is read, so the parts are never built.
pub(super) fn info_with_warning(left_out: &impl Iterator<Item = Part>, bytes_max: usize) -> Value {
    let mut info = info();
    let (count, _) = left_out.size_hint();
    if count > 0 {
        info["description"] = format!(
            "This document is incomplete, because it has reached the limit of {bytes_max} bytes. Versions of custom \
             resources that are left out: {count}."
        )
        .into();
    }
    info
}

/// Joins the parts, and returns `(paths, schemas, info)`. `paths` and `schemas` are JSON text without the outer braces.
/// Leaves out the remaining parts when the output has reached `bytes_max` bytes.
pub(super) fn to_json(
    mut parts: impl Iterator<Item = Part>,
    bytes_max: usize,
) -> (String, String, Value) {
    let (mut paths, mut schemas) = (String::new(), String::new());
    for part in parts.by_ref() {
        append_members(&mut paths, part.paths);
        append_members(&mut schemas, part.schemas);
        if paths.len() + schemas.len() >= bytes_max {
            break;
        }
    }
    (paths, schemas, info_with_warning(&parts, bytes_max))
}

/// Appends the members to `out` as JSON, without the outer braces.
fn append_members(out: &mut String, members: Map<String, Value>) {
    if !out.is_empty() && !members.is_empty() {
        out.push(',');
    }
    let object = Value::Object(members).to_string();
    out.push_str(&object[1..object.len() - 1]);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn documents_are_joined_until_the_limit_is_reached() {
        let document = |n: usize| json!({"paths": {format!("/{n}"): n}, "components": {"schemas": {"shared": n}}});
        let (paths, schemas, info) = to_json(from_documents((0..1_000).map(document)), 30);
        assert_eq!(paths, r#""/0":0,"/1":1,"/2":2"#);
        assert_eq!(schemas, r#""shared":0"#);
        let warning = info["description"].as_str().unwrap();
        assert!(warning.ends_with("left out: 997."), "{warning}");
        let (_, _, info) = to_json(from_documents((0..3).map(document)), 30);
        assert!(info["description"].is_null());
    }
}
