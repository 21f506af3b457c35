//! Tests that the OpenAPI v3 documents contain what kubectl needs.

use super::*;

pub(super) const SERVED_KINDS: [Served<'static>; 4] = [
    namespaced_kind("", "v1", "pods", "Pod"),
    Served {
        namespaced: false,
        ..namespaced_kind("", "v1", "nodes", "Node")
    },
    namespaced_kind("apps", "v1", "deployments", "Deployment"),
    namespaced_kind("stable.example.com", "v1", "crontabs", "CronTab"),
];

const fn namespaced_kind(
    group: &'static str,
    version: &'static str,
    plural: &'static str,
    kind: &'static str,
) -> Served<'static> {
    Served {
        group,
        version,
        plural,
        kind,
        namespaced: true,
        no_effect_reason: None,
        verbs: &["create", "delete", "get", "list", "patch", "update"],
        subresources: &[],
    }
}

#[test]
fn the_index_names_each_group_and_version_once() {
    let index = index(&SERVED_KINDS);
    let paths = index["paths"].as_object().unwrap();
    let keys: Vec<&str> = paths.keys().map(String::as_str).collect();
    assert_eq!(
        keys,
        ["api/v1", "apis/apps/v1", "apis/stable.example.com/v1"]
    );
    let url = paths["api/v1"]["serverRelativeURL"].as_str().unwrap();
    assert!(url.starts_with("/openapi/v3/api/v1?hash="), "{url}");
    let index_without_pods = super::index(&SERVED_KINDS[1..]);
    assert_ne!(
        index_without_pods["paths"]["api/v1"], paths["api/v1"],
        "the URL must change when the served kinds change"
    );
    assert_eq!(
        index_without_pods["paths"]["apis/apps/v1"],
        paths["apis/apps/v1"]
    );
}

#[test]
fn every_kind_has_a_patch_operation_with_field_validation() {
    for kind in &SERVED_KINDS {
        let document = document(&SERVED_KINDS, kind.group, kind.version).unwrap();
        let path = format!("{}/{{name}}", kind.collection_path());
        let operation = &document["paths"][path]["patch"];
        assert_eq!(
            operation["x-kubernetes-group-version-kind"],
            kind.group_version_kind()
        );
        let parameters = operation["parameters"].as_array().unwrap();
        assert!(
            parameters
                .iter()
                .any(|p| p["name"] == "fieldValidation" && p["in"] == "query")
        );
    }
}

#[test]
fn all_references_resolve() {
    fn collect_references<'a>(value: &'a Value, references: &mut Vec<&'a str>) {
        match value {
            Value::Object(map) => {
                references.extend(map.get("$ref").and_then(Value::as_str));
                map.values()
                    .for_each(|value| collect_references(value, references));
            }
            Value::Array(items) => items
                .iter()
                .for_each(|value| collect_references(value, references)),
            _ => {}
        }
    }
    let custom_document = document(&SERVED_KINDS, "stable.example.com", "v1").unwrap();
    for document in [
        built_in_document(""),
        built_in_document("apps"),
        built_in_document("authorization.k8s.io"),
        custom_document,
    ] {
        let mut references = Vec::new();
        collect_references(&document, &mut references);
        assert!(references.len() > 10);
        for reference in references {
            let name = reference.strip_prefix("#/components/schemas/").unwrap();
            assert!(
                document["components"]["schemas"].get(name).is_some(),
                "{name}"
            );
        }
    }
}

#[test]
fn schemas_say_how_lists_merge() {
    let document = document(&SERVED_KINDS, "apps", "v1").unwrap();
    let schemas = &document["components"]["schemas"];
    let deployment = &schemas["io.k8s.api.apps.v1.Deployment"];
    assert_eq!(
        deployment["x-kubernetes-group-version-kind"],
        json!([{"group": "apps", "version": "v1", "kind": "Deployment"}])
    );
    let container = &schemas["io.k8s.api.core.v1.Container"];
    assert_eq!(container["required"], json!(["name"]));
    let ports = json!({
        "type": "array",
        "items": {"allOf": [{"$ref": "#/components/schemas/io.k8s.api.core.v1.ContainerPort"}]},
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["containerPort", "protocol"],
        "x-kubernetes-patch-strategy": "merge",
        "x-kubernetes-patch-merge-key": "containerPort",
    });
    assert_eq!(container["properties"]["ports"], ports);
    let volumes = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["volumes"];
    assert_eq!(volumes["x-kubernetes-patch-strategy"], "merge,retainKeys");
    assert_eq!(
        schemas["io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector"]["x-kubernetes-map-type"],
        "atomic"
    );
}

#[test]
fn a_kind_without_a_built_in_schema_allows_unknown_fields() {
    let document = document(&SERVED_KINDS, "stable.example.com", "v1").unwrap();
    let schema = &document["components"]["schemas"]["com.example.stable.v1.CronTab"];
    assert_eq!(schema["x-kubernetes-preserve-unknown-fields"], true);
}

#[test]
fn an_unknown_group_or_version_has_no_document() {
    assert_eq!(document(&SERVED_KINDS, "apps", "v2"), None);
    assert_eq!(document(&[], "", "v1"), None);
}

fn built_in_document(group: &str) -> Value {
    let kinds = crate::kinds::registry::served();
    let kinds: Vec<_> = kinds.map(Served::of).collect();
    document(&kinds, group, "v1").unwrap()
}

/// Asserts that a request or response of the operation `operation_id` refers to the schema of `type_name`. If `type_name` is
/// `None`, the body must have no schema.
#[track_caller]
fn assert_body_type(body: &Value, type_name: Option<&str>, operation_id: &str) {
    let schema = &body["content"]["application/json"]["schema"];
    let expected = type_name.map_or(Value::Null, |name| reference(&component_name(name)));
    assert_eq!(*schema, expected, "{operation_id}");
}

#[test]
fn operations_describe_their_requests_and_responses() {
    let paths = &built_in_document("apps")["paths"];
    let collection_path = "/apis/apps/v1/namespaces/{namespace}/deployments";
    let (object_path, scale_path) = (
        format!("{collection_path}/{{name}}"),
        format!("{collection_path}/{{name}}/scale"),
    );
    let all_namespaces_path = "/apis/apps/v1/deployments";
    let (deployment, list) = ("api.apps.v1.Deployment", "api.apps.v1.DeploymentList");
    let delete_options = "apimachinery.pkg.apis.meta.v1.DeleteOptions";
    let scale_type = "api.autoscaling.v1.Scale";
    for (path, method, operation_id, request, response) in [
        (
            collection_path,
            "post",
            "createAppsV1NamespacedDeployment",
            Some(deployment),
            deployment,
        ),
        (
            collection_path,
            "get",
            "listAppsV1NamespacedDeployment",
            None,
            list,
        ),
        (
            all_namespaces_path,
            "get",
            "listAppsV1DeploymentForAllNamespaces",
            None,
            list,
        ),
        (
            collection_path,
            "delete",
            "deleteAppsV1CollectionNamespacedDeployment",
            Some(delete_options),
            "apimachinery.pkg.apis.meta.v1.Status",
        ),
        (
            &object_path,
            "get",
            "readAppsV1NamespacedDeployment",
            None,
            deployment,
        ),
        (
            &scale_path,
            "put",
            "replaceAppsV1NamespacedDeploymentScale",
            Some(scale_type),
            scale_type,
        ),
    ] {
        let operation = &paths[path][method];
        assert_eq!(operation["operationId"], operation_id);
        assert_body_type(&operation["requestBody"], request, operation_id);
        assert_body_type(&operation["responses"]["200"], Some(response), operation_id);
    }
}

#[test]
fn only_supported_verbs_have_operations_and_their_ids_are_unique() {
    let core = built_in_document("");
    let methods = |path: &str| -> Vec<&str> {
        let item = core["paths"][path].as_object().unwrap();
        let names = item.keys().map(String::as_str);
        let mut methods: Vec<_> = names.filter(|name| *name != "parameters").collect();
        methods.sort_unstable();
        methods
    };
    assert_eq!(methods("/api/v1/namespaces"), ["get", "post"]);
    let pod = "/api/v1/namespaces/{namespace}/pods/{name}";
    assert_eq!(methods(&format!("{pod}/eviction")), ["post"]);
    assert_eq!(methods(&format!("{pod}/log")), ["get"]);
    let items = core["paths"].as_object().unwrap().values();
    let operations = items.flat_map(|item| item.as_object().unwrap().values());
    let ids: Vec<_> = operations
        .filter_map(|operation| operation["operationId"].as_str())
        .collect();
    assert!(ids.contains(&"connectCoreV1PostNamespacedPodExec"));
    assert_eq!(ids.len(), ids.iter().collect::<BTreeSet<_>>().len());
}
