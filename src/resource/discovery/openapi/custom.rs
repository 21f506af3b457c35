//! The OpenAPI documents of custom resources. The schemas and descriptions come from the CustomResourceDefinitions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{FORMAT_VERSION, Served, component_name, document, reference};
use crate::resource::custom::Resource;
use crate::resource::fnv;
use crate::resource::schema;

/// The entries of `/openapi/v3` for the groups of custom resources, to be added to the `paths` of [`super::index`].
pub fn paths(resources: &[Resource]) -> Map<String, Value> {
    let mut hashes = BTreeMap::new();
    for resource in resources {
        let hash = hashes
            .entry(served(resource).root_path())
            .or_insert_with(|| fnv::hash(fnv::OFFSET, &[FORMAT_VERSION]));
        *hash = fnv::hash(
            *hash,
            format!("{:016X}", resource.definition().fingerprint()).as_bytes(),
        );
    }
    let entry = |(path, hash): (String, u64)| {
        let url = format!("/openapi/v3/{path}?hash={hash:016X}");
        (path, json!({ "serverRelativeURL": url }))
    };
    hashes.into_iter().map(entry).collect()
}

/// The document of one group and version of custom resources; `None` if there is none.
pub fn document_of(resources: &[Resource], group: &str, version: &str) -> Option<Value> {
    let kinds: Vec<Served<'_>> = resources.iter().map(served).collect();
    let mut document = document(&kinds, group, version)?;
    for resource in resources {
        let kind = served(resource);
        if (kind.group, kind.version) == (group, version) {
            let slot = &mut document["components"]["schemas"][kind.custom_name()];
            *slot = full_schema(resource, &kind);
            let list = &mut document["components"]["schemas"][kind.custom_name() + "List"];
            list["x-kubernetes-group-version-kind"][0]["kind"] = resource.row().list_kind().into();
        }
    }
    Some(document)
}

fn served(resource: &Resource) -> Served<'_> {
    Served::of(&resource.row())
}

/// The schema from the CustomResourceDefinition, with `apiVersion`, `kind` and `metadata` added.
fn full_schema(resource: &Resource, kind: &Served<'_>) -> Value {
    let mut full = resource.schema_text();
    let metadata = component_name(schema::metadata().name);
    let text = || json!({"type": "string"});
    if full["properties"].is_null() {
        full["properties"] = json!({});
    }
    for (name, schema) in [
        ("apiVersion", text()),
        ("kind", text()),
        ("metadata", reference(&metadata)),
    ] {
        full["properties"][name] = schema;
    }
    full["type"] = "object".into();
    full["x-kubernetes-group-version-kind"] = json!([kind.group_version_kind()]);
    full
}
