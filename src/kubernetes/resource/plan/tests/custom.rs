//! Tests that a malicious CustomResourceDefinition or custom object cannot use too much time or memory.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Cluster, body, merge, post};
use crate::custom;
use crate::external_calls::Answers;
use crate::request::{Request, ResourceName, Status};

const GROUP: &str = "example.com";

pub(super) fn definition(schema: &Value) -> Value {
    json!({
        "metadata": {"name": "things.example.com"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

/// A request that creates an object of the custom kind `Thing`.
pub(super) fn post_thing(spec: Value) -> Request {
    let object = json!({"metadata": {"name": "t"}, "spec": spec});
    let mut request = post("things", object);
    request.resource = ResourceName::new(GROUP, "v1", "things");
    request
}

fn error_for_schema(schema: &Value) -> Status {
    let request = post("customresourcedefinitions", definition(schema));
    Cluster::new().send(&request).unwrap_err()
}

#[test]
fn defaults_do_not_fill_the_memory() {
    let item = json!({"type": "object", "properties": {"text": {"type": "string", "default": "x".repeat(100_000)}}});
    let spec = json!({"type": "array", "items": item});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let mut cluster = Cluster::new();
    cluster.create("customresourcedefinitions", definition(&schema));
    let two_items = cluster.send(&post_thing(json!([{}, {}]))).unwrap();
    assert!(two_items.body.len() > 200_000);
    // Each item has only two bytes, but with the defaults filled in, all items would take five gigabytes.
    let many_items = cluster.send(&post_thing(json!(vec![json!({}); 49_000])));
    assert_eq!(many_items.unwrap_err().code, 413);
}

#[test]
fn a_hostile_schema_is_refused() {
    let schema_with_map_keys = |keys: usize, name_bytes: usize, default: &str| {
        let names: Vec<String> = (0..keys).map(|n| format!("{n:0name_bytes$}")).collect();
        let property = json!({"type": "string", "default": default});
        let properties: serde_json::Map<_, _> = names
            .iter()
            .map(|name| (name.clone(), property.clone()))
            .collect();
        json!({"type": "object", "properties": {"spec": {
            "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": names,
            "items": {"type": "object", "properties": properties},
        }}})
    };
    // A list of type `map` may have 16 keys, and their names and defaults may take 256 bytes in total, with their quotes.
    for (keys, name_bytes, default) in [(17, 2, ""), (16, 12, "x"), (16, 11, "xx"), (16, 11, "\n")]
    {
        let error = error_for_schema(&schema_with_map_keys(keys, name_bytes, default));
        assert!(
            error.code == 422 && error.message.contains("list-map-keys"),
            "{error}"
        );
    }
    Cluster::new().create(
        "customresourcedefinitions",
        definition(&schema_with_map_keys(16, 11, "x")),
    );
    // A version may have 64 printer columns.
    let mut with_columns = definition(&json!({"type": "object"}));
    let column = json!({"name": "A", "type": "string", "jsonPath": ".a"});
    with_columns["spec"]["versions"][0]["additionalPrinterColumns"] = vec![column; 65].into();
    let request = post("customresourcedefinitions", with_columns);
    assert_eq!(Cluster::new().send(&request).unwrap_err().code, 422);
}

/// Each unknown keyword causes a warning that includes its path, which can be 60 KB long. So a reply has at most about
/// 100 warnings.
#[test]
fn unknown_keywords_of_a_schema_are_reported_up_to_a_limit() {
    let mut schema = json!({"type": "object"});
    for n in 0..1_000 {
        schema[format!("w{n}")] = json!(1);
    }
    let request = post("customresourcedefinitions", definition(&schema));
    let warnings = Cluster::new().send(&request).unwrap().warnings;
    assert!((1..=101).contains(&warnings.len()), "{}", warnings.len());
}

#[test]
fn each_write_of_a_definition_changes_the_result_of_definitions_version() {
    let definition = |group: &str| {
        let mut definition = definition(&json!({"type": "object"}));
        definition["metadata"]["name"] = format!("things.{group}").into();
        definition["spec"]["group"] = group.into();
        definition
    };
    let plural = "customresourcedefinitions";
    let mut cluster = Cluster::new();
    let mut versions = vec![custom::definitions_version(&cluster.store.view())];
    let mut assert_version_is_new = |cluster: &Cluster| {
        let version = custom::definitions_version(&cluster.store.view());
        assert!(!versions.contains(&version), "{version:?}");
        versions.push(version);
    };
    for group in ["a.example.com", "example.com"] {
        cluster.create(plural, definition(group));
        assert_version_is_new(&cluster);
    }
    let labels = json!({"metadata": {"labels": {"a": "b"}}});
    let change = merge(plural, "things.example.com", labels);
    cluster.send(&change).unwrap();
    assert_version_is_new(&cluster);
    let view = cluster.store.view();
    let served_api_groups = |group_filter| {
        let resources = custom::all(&view, group_filter);
        resources
            .iter()
            .map(|resource| resource.info().group.to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(served_api_groups(None), ["a.example.com", "example.com"]);
    assert_eq!(served_api_groups(Some("example.com")), ["example.com"]);
}

/// Gateway API installs an admission policy for its own definitions. That policy must not stop Kagero's controllers
/// from removing the finalizers of a deleted definition.
#[test]
fn a_policy_for_definitions_does_not_block_their_removal() {
    let mut cluster = Cluster::new();
    let schema = json!({"type": "object"});
    cluster.create("customresourcedefinitions", definition(&schema));
    let rule = json!({"apiGroups": ["apiextensions.k8s.io"], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["*"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    cluster.create("validatingadmissionpolicies", policy);
    let spec = json!({"policyName": "p", "validationActions": ["Deny"]});
    let binding = json!({"metadata": {"name": "p"}, "spec": spec});
    cluster.create("validatingadmissionpolicybindings", binding);

    let patch = json!({"metadata": {"finalizers": null}});
    let mut remove_finalizers = merge("customresourcedefinitions", "things.example.com", patch);
    assert_eq!(cluster.send(&remove_finalizers).unwrap_err().code, 422);
    remove_finalizers.user = "system:kagero:controllers".to_owned();
    // Admission runs for Kagero's own writes only if `webhook_answers` is set. That field holds the webhook responses
    // received so far.
    remove_finalizers.options.webhook_answers = Some(Arc::new(Answers::new(cluster.now, 1)));
    assert_eq!(cluster.send(&remove_finalizers).unwrap().code, 200);
}

/// A write to `scale` creates one nested object for each field name in `specReplicasPath`. So that path may have only
/// 32 field names.
#[test]
fn a_deep_path_to_the_replicas_is_refused() {
    let send = |field_count: usize| {
        let mut object = definition(&json!({"type": "object"}));
        let path = format!(".spec{}", ".a".repeat(field_count - 1));
        let scale = json!({"specReplicasPath": path, "statusReplicasPath": ".status.a"});
        object["spec"]["versions"][0]["subresources"] = json!({ "scale": scale });
        Cluster::new().send(&post("customresourcedefinitions", object))
    };
    send(32).unwrap();
    for field_count in [33, 100_000] {
        assert!(
            send(field_count)
                .unwrap_err()
                .message
                .contains("specReplicasPath")
        );
    }
}

#[test]
fn the_categories_and_versions_of_definitions_are_limited() {
    let mut cluster = Cluster::new();
    let mut create_definition = |number: usize, versions: usize, categories: usize| {
        let mut object = definition(&json!({"type": "object"}));
        let version = |n: usize| {
            let schema = json!({"openAPIV3Schema": {"type": "object"}});
            json!({"name": format!("v{n}"), "served": true, "storage": n == 1, "schema": schema})
        };
        object["metadata"]["name"] = format!("things.g{number}.test").into();
        object["spec"]["group"] = format!("g{number}.test").into();
        object["spec"]["names"]["categories"] = json!(vec!["a"; categories]);
        object["spec"]["versions"] = (1..=versions).map(version).collect();
        cluster.send(&post("customresourcedefinitions", object))
    };
    // A definition may have 16 categories. All definitions together may have 10,000 versions, but a definition with up
    // to 3 versions is accepted even beyond that limit.
    assert!(
        create_definition(0, 1, 17)
            .unwrap_err()
            .message
            .contains("categories")
    );
    for number in 0..200 {
        create_definition(number, 50, 16).unwrap();
    }
    assert!(
        create_definition(200, 4, 1)
            .unwrap_err()
            .message
            .contains("spec.versions")
    );
    create_definition(200, 3, 1).unwrap();
}

#[test]
fn the_size_of_all_api_services_is_limited() {
    let mut cluster = Cluster::new();
    let mut send = |number: usize| {
        let group = format!("g{number}.test");
        let metadata =
            json!({"name": format!("v1.{group}"), "annotations": {"a": "x".repeat(250_000)}});
        let spec = json!({"group": group, "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1});
        cluster.send(&post(
            "apiservices",
            json!({"metadata": metadata, "spec": spec}),
        ))
    };
    for number in 0..4 {
        send(number).unwrap();
    }
    assert!(send(4).unwrap_err().message.contains("together"));
}

#[test]
fn a_custom_kind_named_like_a_built_in_kind_gets_no_special_treatment() {
    for kind in ["Service", "Pod", "CustomResourceDefinition"] {
        let mut object =
            definition(&json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}));
        object["spec"]["names"]["kind"] = kind.into();
        let mut cluster = Cluster::new();
        cluster.create("customresourcedefinitions", object);
        let created = body(&cluster.send(&post_thing(json!({"a": 1}))).unwrap());
        assert_eq!(created["spec"], json!({"a": 1}), "{kind}");
        assert!(created["status"].is_null(), "{kind}");
    }
}

#[test]
fn a_definition_that_was_stored_with_mistakes_is_served_and_can_change() {
    let rules = json!([{"rule": "self.unheardOf()"}, {"rule": "self.misspelt == 1 || self.n < 9"}]);
    let number = json!({"type": "integer", "minimum": "1", "default": "none"});
    let spec =
        json!({"type": "object", "properties": {"n": number}, "x-kubernetes-validations": rules});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let mut request = post("customresourcedefinitions", definition(&schema));
    let mut cluster = Cluster::new();
    assert_eq!(cluster.send(&request).unwrap_err().code, 400);
    // Mistakes in manifest files are tolerated, so this stores what an earlier release would have stored.
    request.user = crate::request::MANIFESTS_USER.to_owned();
    cluster.send(&request).unwrap();
    let refusal = cluster.send(&post_thing(json!({"n": 9}))).unwrap_err();
    assert_eq!(refusal.code, 422);
    cluster.send(&post_thing(json!({"n": 0}))).unwrap();
    let change = json!({"spec": {"names": {"shortNames": ["th"]}}});
    let request = merge("customresourcedefinitions", "things.example.com", change);
    assert_eq!(cluster.send(&request).unwrap().warnings.len(), 4);
}
