//! The OpenAPI documents of custom resources. The schemas and descriptions come from the CustomResourceDefinitions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::parts::{self, DOCUMENT_BYTES_MAX};
use super::{FORMAT_VERSION, Served, component_name, document_of, reference};
use crate::resource::custom::Resource;
use crate::resource::fnv;
use crate::resource::schema;

/// The entries of `/openapi/v3` for the groups of custom resources, to be added to the `paths` of [`super::index`].
pub fn index_entries(resources: &[Resource]) -> Map<String, Value> {
    let mut hashes = BTreeMap::new();
    for resource in resources {
        let hash = hashes
            .entry(served_kind(resource).root_path())
            .or_insert_with(|| fnv::hash(fnv::INITIAL_STATE, &[FORMAT_VERSION]));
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

/// The document of these custom resources, as JSON.
pub fn document(resources: &[Resource]) -> String {
    let all_parts = parts::from_documents(resource_documents(resources));
    // `paths` and `schemas` are JSON text without the outer braces.
    let (paths, schemas, info) = parts::to_json(all_parts, DOCUMENT_BYTES_MAX);
    format!(
        r#"{{"components":{{"schemas":{{{schemas}}}}},"info":{info},"openapi":"3.0.0","paths":{{{paths}}}}}"#
    )
}

/// One document for each resource. Neighbouring versions of one definition share the work of decoding it.
pub(super) fn resource_documents(resources: &[Resource]) -> impl Iterator<Item = Value> {
    let by_definition = resources.chunk_by(|a, b| std::ptr::eq(a.definition(), b.definition()));
    by_definition.flat_map(|versions| {
        let definition =
            serde_json::from_slice(versions[0].definition().source()).unwrap_or_default();
        versions
            .iter()
            .map(move |resource| resource_document(resource, &definition))
    })
}

/// The document of one version of one custom resource.
fn resource_document(resource: &Resource, definition: &Value) -> Value {
    let kind = served_kind(resource);
    let mut document = document_of(&[&kind]);
    let schemas = &mut document["components"]["schemas"];
    schemas[kind.custom_schema_name()] = full_schema(resource.schema_json(definition), &kind);
    let list = &mut schemas[kind.custom_schema_name() + "List"];
    list["x-kubernetes-group-version-kind"][0]["kind"] = resource.info().list_kind().into();
    document
}

fn served_kind(resource: &Resource) -> Served<'_> {
    Served::of(&resource.info())
}

/// The schema from the CustomResourceDefinition, with `apiVersion`, `kind` and `metadata` added.
fn full_schema(mut root_schema: Value, kind: &Served<'_>) -> Value {
    let metadata = component_name(schema::metadata().name);
    let string_schema = || json!({"type": "string"});
    if !root_schema["properties"].is_object() {
        root_schema["properties"] = json!({});
    }
    for (name, schema) in [
        ("apiVersion", string_schema()),
        ("kind", string_schema()),
        ("metadata", reference(&metadata)),
    ] {
        root_schema["properties"][name] = schema;
    }
    root_schema["type"] = "object".into();
    root_schema["x-kubernetes-group-version-kind"] = json!([kind.group_version_kind()]);
    root_schema
}
