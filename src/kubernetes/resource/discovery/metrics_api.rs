//! The discovery documents of `metrics.k8s.io`. The objects of this API are measurements and are never stored, so
//! their kinds are not in the registry of built-in kinds.

use serde_json::{Value, json};

/// The API group of the metrics API.
pub const GROUP: &str = "metrics.k8s.io";
/// The served versions, the preferred one first. Their objects are alike.
pub const VERSIONS: [&str; 2] = ["v1", VERSION];
/// The version that all clients know.
pub const VERSION: &str = "v1beta1";
/// The `apiVersion` of its objects.
pub const API_VERSION: &str = "metrics.k8s.io/v1beta1";

/// The resources of the metrics API, as (plural name, kind, whether the resource is namespaced).
const RESOURCES: [(&str, &str, bool); 2] = [
    ("nodes", "NodeMetrics", false),
    ("pods", "PodMetrics", true),
];
const VERBS: [&str; 2] = ["get", "list"];

/// The group's entry in aggregated discovery.
pub(super) fn aggregated_entry() -> Value {
    json!({"metadata": {"name": GROUP}, "versions": VERSIONS.map(aggregated_version)})
}

fn aggregated_version(version: &str) -> Value {
    let resources = RESOURCES.iter().map(|(plural, kind, namespaced)| {
        json!({
            "resource": plural,
            "responseKind": {"group": GROUP, "version": version, "kind": kind},
            "scope": if *namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": "",
            "verbs": VERBS,
        })
    });
    let resources: Value = resources.collect();
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

/// The group's entry in the older (not aggregated) form of `/apis`.
pub(super) fn group_entry() -> Value {
    let entry = |version| json!({"groupVersion": format!("{GROUP}/{version}"), "version": version});
    let versions = VERSIONS.map(entry);
    json!({"name": GROUP, "versions": versions, "preferredVersion": versions[0]})
}

/// The list of resources that is served at `/apis/metrics.k8s.io/<version>`.
pub(super) fn resource_list(version: &str) -> Value {
    let resources = RESOURCES.iter().map(|(plural, kind, namespaced)| {
        json!({"name": plural, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": VERBS})
    });
    json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": format!("{GROUP}/{version}"),
        "resources": resources.collect::<Value>(),
    })
}
