//! The OpenAPI v2 document, which describes all kinds at once. Older clients, Argo CD, Terraform and Pulumi use it.
//!
//! The document is translated from the v3 documents. kubectl before 1.27 validates manifests against the v2 document.
//! So if v2 cannot express a schema exactly, the translated schema must accept more values, never fewer.

mod protobuf;

use serde_json::{Map, Value, json};

use super::parts::{self, DOCUMENT_BYTES_MAX, Part, members};
use super::{Served, custom, document_of};
use crate::custom::Resource;
use crate::fnv;

/// The keyword that names the kind whose whole schema this is.
const KINDS: &str = "x-kubernetes-group-version-kind";
/// The length, in bytes, of the hash that [`document_with_hash_prefix`] puts before the document.
pub const HASH_BYTES: usize = 16;
/// If the schemas of all custom resources together are larger than this, the document leaves out their descriptions.
/// Descriptions make up most of a schema's size. An operator for a cloud may install a thousand definitions; with
/// descriptions, they would exceed [`DOCUMENT_BYTES_MAX`], and whole kinds would be left out. `kubectl explain` reads
/// the v3 documents, which keep the descriptions.
const KEEP_DESCRIPTIONS_BYTES_MAX: usize = 24 << 20;

/// Returns a hash followed by the body of `GET /openapi/v2`. The hash lets clients cache the document until it
/// changes.
pub fn document_with_hash_prefix(
    built_in_kinds: &[Served<'_>],
    custom_resources: &[Resource],
    is_protobuf: bool,
) -> Vec<u8> {
    let kinds: Vec<&Served<'_>> = built_in_kinds.iter().collect();
    let custom_bytes: usize = custom_resources.iter().map(schema_bytes).sum();
    let custom_documents = custom::resource_documents(custom_resources).map(|mut document| {
        if custom_bytes > KEEP_DESCRIPTIONS_BYTES_MAX {
            let schemas = document["components"]["schemas"].as_object_mut();
            for schema in schemas.into_iter().flat_map(Map::values_mut) {
                remove_descriptions(schema);
            }
        }
        document
    });
    let documents = std::iter::once(document_of(&kinds)).chain(custom_documents);
    let translated = parts::from_documents(documents).map(to_v2_part);
    let mut body = if is_protobuf {
        to_protobuf(translated, DOCUMENT_BYTES_MAX)
    } else {
        to_json(translated).into_bytes()
    };
    let hash = format!("{:016X}", fnv::hash(fnv::INITIAL_STATE, &body));
    body.splice(..0, hash.into_bytes());
    body
}

/// The estimated size of the schema of one version of a custom resource, in bytes of JSON.
fn schema_bytes(resource: &Resource) -> usize {
    let definition = resource.definition();
    definition.source().len() / definition.versions.len().max(1)
}

/// Removes the description of a schema, and those of its fields and items. A field named `description` is kept.
fn remove_descriptions(schema: &mut Value) {
    let Value::Object(keywords) = schema else {
        return;
    };
    keywords.remove("description");
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("items" | "additionalProperties", inner) => remove_descriptions(inner),
            ("properties", Value::Object(properties)) => {
                properties.values_mut().for_each(remove_descriptions);
            }
            _ => {}
        }
    }
}

/// Translates the paths and schemas of one v3 document to v2.
fn to_v2_part(mut part: Part) -> Part {
    for item in part.paths.values_mut() {
        *item = to_v2_path_item(item.take());
    }
    for schema in part.schemas.values_mut() {
        *schema = to_v2_schema(schema.take());
    }
    part
}

fn to_json(translated: impl Iterator<Item = Part>) -> String {
    let (paths, schemas, info) = parts::to_json(translated, DOCUMENT_BYTES_MAX);
    format!(r#"{{"definitions":{{{schemas}}},"info":{info},"paths":{{{paths}}},"swagger":"2.0"}}"#)
}

/// Encodes each part as a document of its own. The client still sees one document, because protobuf decoders merge
/// consecutive messages: `paths` and `definitions` are messages that hold a repeated field, and a decoder joins these
/// lists. No name appears in two parts.
fn to_protobuf(mut translated: impl Iterator<Item = Part>, bytes_max: usize) -> Vec<u8> {
    let mut body = protobuf::encode(&json!({"swagger": "2.0"}));
    for part in translated.by_ref() {
        let document = json!({"paths": part.paths, "definitions": part.schemas});
        body.extend(protobuf::encode(&document));
        if body.len() >= bytes_max {
            break;
        }
    }
    let info = parts::info_with_warning(&translated, bytes_max);
    body.extend(protobuf::encode(&json!({ "info": info })));
    body
}

fn to_v2_path_item(item: Value) -> Value {
    let translate = |(name, value): (String, Value)| {
        let value = match name.as_str() {
            "parameters" => to_v2_parameters(value),
            _ => to_v2_operation(value),
        };
        (name, value)
    };
    Value::Object(members(item).into_iter().map(translate).collect())
}

/// Translates an operation to v2, where the request body is a parameter and its content types are listed in `consumes`.
fn to_v2_operation(mut operation: Value) -> Value {
    let mut all_parameters = to_v2_parameters(operation["parameters"].take());
    let mut translated = members(operation);
    if let Some(mut request) = translated.remove("requestBody") {
        let content_types = members(request["content"].take());
        translated.insert("consumes".into(), content_types.keys().cloned().collect());
        if let Some(parameters) = all_parameters.as_array_mut() {
            let schema = single_schema(content_types).unwrap_or_else(|| json!({"type": "object"}));
            let required = request["required"].take();
            parameters.push(
                json!({"name": "body", "in": "body", "required": required, "schema": schema}),
            );
        }
    }
    let responses = translated
        .get_mut("responses")
        .and_then(Value::as_object_mut);
    for response in responses.into_iter().flat_map(Map::values_mut) {
        let content = response
            .as_object_mut()
            .and_then(|fields| fields.remove("content"));
        if let Some(schema) = content.map(members).and_then(single_schema) {
            response["schema"] = schema;
        }
    }
    translated.insert("produces".into(), json!(["application/json"]));
    translated.insert("parameters".into(), all_parameters);
    Value::Object(translated)
}

/// The schema of a body. Returns `None` if the body has several content types, because v2 allows only one schema per
/// body.
fn single_schema(content: Map<String, Value>) -> Option<Value> {
    let mut types = content.into_values();
    let mut only_type = types.next().filter(|_| types.len() == 0)?;
    Some(to_v2_schema(only_type["schema"].take()))
}

/// Translates parameters to v2, where `type` is a field of the parameter itself and not of a nested `schema`.
fn to_v2_parameters(parameters: Value) -> Value {
    let Value::Array(parameters) = parameters else {
        return json!([]);
    };
    let flattened_parameters = parameters.into_iter().map(|mut parameter| {
        let schema = members(parameter["schema"].take());
        let mut parameter = members(parameter);
        parameter.remove("schema");
        parameter.extend(schema);
        Value::Object(parameter)
    });
    flattened_parameters.collect()
}

/// Translates a schema to v2, which has no `oneOf`, `anyOf` or `nullable`.
fn to_v2_schema(schema: Value) -> Value {
    let Value::Object(mut schema) = schema else {
        return schema;
    };
    if let Some(reference) = v2_reference(&schema) {
        let mut translated = Map::from_iter([("$ref".to_owned(), reference.into())]);
        schema.retain(|name, _| name == "description" || name.starts_with("x-kubernetes-"));
        translated.extend(schema);
        return Value::Object(translated);
    }
    let is_set = |keyword: &str| schema.get(keyword) == Some(&Value::Bool(true));
    // As in Kubernetes, a kind that allows any fields has no schema at all.
    if let Some(kinds) = schema
        .get(KINDS)
        .filter(|_| is_set("x-kubernetes-preserve-unknown-fields"))
    {
        return json!({"type": "object", KINDS: kinds});
    }
    let is_nullable = is_set("nullable");
    // kubectl refuses any field that `properties` does not list, even the `kind` and `metadata` of an embedded object.
    // So if a schema allows unknown fields, its `properties` are removed below.
    let allows_unknown =
        is_set("x-kubernetes-preserve-unknown-fields") || is_set("x-kubernetes-embedded-resource");
    let has_alternatives = schema.contains_key("oneOf") || schema.contains_key("anyOf");
    if is_set("x-kubernetes-int-or-string") {
        schema.insert("type".into(), "string".into());
        schema.insert("format".into(), "int-or-string".into());
    } else if has_alternatives && !allows_unknown && !schema.contains_key("type") {
        // Quantities and ports may be a number or a string. Clients of v2 also accept a number where a string is
        // expected.
        schema.insert("type".into(), "string".into());
    }
    if allows_unknown || is_nullable {
        for keyword in ["properties", "items", "additionalProperties", "required"] {
            schema.remove(keyword);
        }
        // A list without `items` would make clients refuse the whole document.
        if is_nullable || schema.get("type") == Some(&"array".into()) {
            schema.remove("type");
        }
    }
    for keyword in ["allOf", "anyOf", "oneOf", "not", "default", "nullable"] {
        schema.remove(keyword);
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get_mut(keyword) {
            *inner = to_v2_schema(inner.take());
        }
    }
    let mut properties = members(schema.remove("properties").unwrap_or_default());
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        // In v2, a null value counts as missing. So a nullable field must not be required.
        required.retain(|name| {
            let property = name.as_str().and_then(|name| properties.get(name));
            property.is_none_or(|property| property["nullable"] != true)
        });
    }
    for property in properties.values_mut() {
        *property = to_v2_schema(property.take());
    }
    if !properties.is_empty() {
        schema.insert("properties".into(), properties.into());
    }
    Value::Object(schema)
}

/// If a v3 schema refers to another schema, returns that reference in the format of v2.
fn v2_reference(schema: &Map<String, Value>) -> Option<String> {
    let target = schema.get("allOf")?.get(0)?.get("$ref")?.as_str()?;
    let name = target.strip_prefix("#/components/schemas/")?;
    Some(format!("#/definitions/{name}"))
}

#[cfg(test)]
mod tests;
