//! Tests that the OpenAPI v2 document contains what its clients need.

use std::fmt::Write;

use super::super::tests::SERVED_KINDS;
use super::*;

fn built_in_document() -> Value {
    let is_protobuf = false;
    let bytes = document_with_hash_prefix(&SERVED_KINDS, &[], is_protobuf);
    serde_json::from_slice(&bytes[HASH_BYTES..]).unwrap()
}

#[test]
fn every_reference_has_its_definition() {
    let document = built_in_document();
    let mut values_to_visit = vec![&document];
    let mut reference_count = 0;
    while let Some(value) = values_to_visit.pop() {
        if let Some(target) = value["$ref"].as_str() {
            let name = target.strip_prefix("#/definitions/").unwrap();
            assert!(document["definitions"][name].is_object(), "{name}");
            reference_count += 1;
        }
        values_to_visit.extend(value.as_object().into_iter().flat_map(Map::values));
        values_to_visit.extend(value.as_array().into_iter().flatten());
    }
    assert!(reference_count > 100, "{reference_count}");
    let deployment = &document["definitions"]["io.k8s.api.apps.v1.Deployment"];
    assert_eq!(
        deployment["x-kubernetes-group-version-kind"],
        json!([{"group": "apps", "version": "v1", "kind": "Deployment"}])
    );
    let int_or_string = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
    assert_eq!(
        document["definitions"][int_or_string],
        json!({"type": "string", "format": "int-or-string"})
    );
}

#[test]
fn operations_have_parameters_and_responses_in_the_v2_format() {
    let document = built_in_document();
    let path_item = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"];
    assert_eq!(
        path_item["parameters"][0],
        json!({"name": "name", "in": "path", "required": true, "type": "string", "uniqueItems": true})
    );
    let patch = &path_item["patch"];
    let parameters = patch["parameters"].as_array().unwrap();
    let find_parameter = |name: &str| {
        parameters
            .iter()
            .find(|parameter| parameter["name"] == name)
            .unwrap()
    };
    assert_eq!(find_parameter("dryRun")["type"], "string");
    assert_eq!(find_parameter("body")["in"], "body");
    assert!(patch["requestBody"].is_null());
    let response_schema = |method: &str| path_item[method]["responses"]["200"]["schema"].clone();
    let deployment = "#/definitions/io.k8s.api.apps.v1.Deployment";
    assert_eq!(response_schema("patch"), json!({"$ref": deployment}));
    assert_eq!(response_schema("delete"), json!({"type": "object"}));
    let consumes = patch["consumes"].as_array().unwrap();
    assert!(consumes.contains(&"application/apply-patch+yaml".into()));
}

#[test]
fn schemas_that_v2_cannot_express_become_more_permissive() {
    let preserve_unknown = "x-kubernetes-preserve-unknown-fields";
    let schema = json!({"type": "object", "required": ["a", "list"], "properties": {
        "a": {"type": "object", "nullable": true, "properties": {"b": {"type": "string"}}, "description": "A."},
        "port": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
        "free": {"type": "object", preserve_unknown: true, "properties": {"c": {"type": "string"}}},
        "choice": {preserve_unknown: true, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]},
        "things": {"type": "array", "items": {"type": "object"}, preserve_unknown: true},
        "template": {"type": "object", "x-kubernetes-embedded-resource": true, "properties": {"spec": {"type": "object"}}},
        "list": {"type": "array", "items": {"type": "string", "default": "x", "not": {"enum": ["y"]}}},
    }});
    assert_eq!(
        to_v2_schema(schema),
        json!({"type": "object", "required": ["list"], "properties": {
            "a": {"description": "A."},
            "port": {"x-kubernetes-int-or-string": true, "type": "string", "format": "int-or-string"},
            "free": {"type": "object", preserve_unknown: true},
            "choice": {preserve_unknown: true},
            "things": {preserve_unknown: true},
            "template": {"type": "object", "x-kubernetes-embedded-resource": true},
            "list": {"type": "array", "items": {"type": "string"}},
        }})
    );
}

/// The expected bytes in `document.hex` come from Google's own encoder for `openapi.v2.Document`.
#[test]
fn the_protobuf_encoding_matches_googles_encoder() {
    let document = json!({"swagger": "2.0", "definitions": {
        "A": {"type": "object", "properties": {"b": {"$ref": "#/definitions/A"}}, "x-one": [1], "maximum": 2.5, "maxItems": 300,
            "additionalProperties": false, "items": {"type": "string"}},
    }, "paths": {"/a": {"get": {"parameters": [{"name": "n", "in": "query", "type": "string", "uniqueItems": true},
        {"name": "body", "in": "body"}], "responses": {"200": {"description": "OK"}}, "x-kubernetes-action": "get"},
        "parameters": [{"name": "p", "in": "path", "type": "string", "required": true, "uniqueItems": true}]}}});
    let mut hex = String::new();
    for byte in protobuf::encode(&document) {
        write!(hex, "{byte:02x}").unwrap();
    }
    assert_eq!(hex, include_str!("document.hex").trim_end());
}

#[test]
fn removing_descriptions_keeps_a_field_named_description() {
    let string_schema = json!({"type": "string", "description": "a"});
    let list = json!({"items": string_schema, "description": "b"});
    let mut schema =
        json!({"properties": {"description": string_schema, "list": list}, "description": "c"});
    remove_descriptions(&mut schema);
    let string_schema = json!({"type": "string"});
    let properties = json!({"description": string_schema, "list": {"items": string_schema}});
    assert_eq!(schema, json!({ "properties": properties }));
}

#[test]
fn a_protobuf_document_says_how_many_parts_are_left_out() {
    let document = |n: usize| json!({"paths": {format!("/{n}"): {}}});
    // The body is merged from five small documents, its parts. The first part already reaches this limit.
    let bytes_max = 1;
    let body = to_protobuf(parts::from_documents((0..5).map(document)), bytes_max);
    assert!(body.ends_with(b"left out: 4."));
}
