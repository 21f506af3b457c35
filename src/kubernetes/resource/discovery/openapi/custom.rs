//! The OpenAPI documents of custom resources. The schemas and descriptions come from the CustomResourceDefinitions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::parts::{self, DOCUMENT_BYTES_MAX};
use super::{FORMAT_VERSION, Served, component_name, document_of, reference};
use crate::custom::Resource;
use crate::fnv;
use crate::schema;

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
    described_document(resources, &|_| {})
}

/// Like [`document`]. `describe` adds the descriptions of built-in types, such as `ObjectMeta`, to a part of it.
pub fn described_document(resources: &[Resource], describe: &dyn Fn(&mut Value)) -> String {
    let documents = resource_documents(resources)
        .zip(resources)
        .map(|(mut document, resource)| {
            describe(&mut document);
            // These fields have the same descriptions in all kinds.
            let schemas = &mut document["components"]["schemas"];
            for field in ["apiVersion", "kind"] {
                let described =
                    schemas[component_name("apimachinery.pkg.apis.meta.v1.Status")]["properties"]
                        [field]
                        .clone();
                schemas[served_kind(resource).custom_schema_name()]["properties"][field] =
                    described;
            }
            document
        });
    let all_parts = parts::from_documents(documents);
    // `paths` and `schemas` are JSON text without the outer braces.
    let (paths, schemas, info) = parts::to_json(all_parts, DOCUMENT_BYTES_MAX);
    format!(
        r#"{{"components":{{"schemas":{{{schemas}}}}},"info":{info},"openapi":"3.0.0","paths":{{{paths}}}}}"#
    )
}

/// One document for each resource. Neighbouring versions of one definition share the work of decoding it.
/// [`parts::info_with_warning`] needs the exact length, to say how many documents were left out.
pub(super) fn resource_documents(resources: &[Resource]) -> impl ExactSizeIterator<Item = Value> {
    let mut definition = Value::Null;
    resources.iter().enumerate().map(move |(index, resource)| {
        if index == 0 || !std::ptr::eq(resources[index - 1].definition(), resource.definition()) {
            definition = serde_json::from_slice(resource.definition().source()).unwrap_or_default();
        }
        resource_document(resource, &definition)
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
    let mut metadata = reference(&component_name(schema::metadata().name));
    metadata["description"] = "Standard object's metadata.".into();
    let string_schema = || json!({"type": "string"});
    if !root_schema["properties"].is_object() {
        root_schema["properties"] = json!({});
    }
    for (name, schema) in [
        ("apiVersion", string_schema()),
        ("kind", string_schema()),
        ("metadata", metadata),
    ] {
        root_schema["properties"][name] = schema;
    }
    root_schema["type"] = "object".into();
    root_schema["x-kubernetes-group-version-kind"] = json!([kind.group_version_kind()]);
    root_schema
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    use super::*;

    #[test]
    fn each_version_has_its_own_schema_and_is_counted_if_left_out() {
        let mut world = World::new();
        for group in ["a.test", "b.test"] {
            let versions = ["v1", "v2"].map(|name| {
                let schema = json!({"type": "object", "description": format!("{name} of {group}")});
                json!({"name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}})
            });
            let spec = json!({"group": group, "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": versions});
            let definition = json!({"metadata": {"name": format!("things.{group}")}, "spec": spec});
            world.create("customresourcedefinitions.apiextensions.k8s.io", definition);
        }
        let resources = crate::custom::all(&world.view(), None);
        assert_eq!(document(&resources).matches("v2 of b.test").count(), 1);
        let (_, _, info) = parts::to_json(parts::from_documents(resource_documents(&resources)), 1);
        assert!(info.to_string().contains("left out: 3."), "{info}");
    }
}
