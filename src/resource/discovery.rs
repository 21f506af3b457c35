//! API discovery: lists the resources that the server offers. Discovery has two forms. The *aggregated* form lists the
//! resources of all groups in one document; current kubectl versions use it. The *older* form has one document for each
//! group and version; `kubectl drain`, `kubectl auth can-i` and most libraries still use it.
//!
//! The documents are built from the registry (the table of built-in kinds, see `kinds/registry.rs`) and from the
//! CustomResourceDefinitions. A custom resource never shares an API group with a built-in kind. The documents do not
//! contain the server's address, because clients already know the address.

pub mod extensions;
pub mod metrics_api;
pub mod openapi;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::custom::{Resource, version_sort_key};
use super::kinds::registry::{Row, Subresource, served};
pub use super::version::KUBERNETES_MINOR;

/// Kagero's version in the form that Kubernetes' clients expect, with the Kubernetes version first.
pub fn git_version(version: &str) -> String {
    format!("v1.{KUBERNETES_MINOR}.0+kagero.{version}")
}

/// The aggregated form (`APIGroupDiscoveryList`) of `/api` if `is_core` is true, and of `/apis` otherwise.
pub fn aggregated(is_core: bool, custom: &[Resource]) -> Value {
    let item = |(group, rows): &(&str, Vec<Row<'_>>)| {
        let versions: Vec<Value> = versions(rows, group)
            .iter()
            .map(|version| aggregated_version(rows, group, version))
            .collect();
        let metadata = if group.is_empty() {
            json!({})
        } else {
            json!({"name": group})
        };
        json!({"metadata": metadata, "versions": versions})
    };
    let groups = by_group(rows(custom));
    let items = groups
        .iter()
        .filter(|(group, _)| group.is_empty() == is_core);
    let items = items
        .map(item)
        .chain((!is_core).then(metrics_api::aggregated));
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": items.collect::<Vec<_>>(),
    })
}

fn aggregated_version(rows: &[Row<'_>], group: &str, version: &str) -> Value {
    let resources: Vec<Value> = rows_in(rows, group, version)
        .map(aggregated_resource)
        .collect();
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

fn aggregated_resource(kind: &Row<'_>) -> Value {
    let subresource = |subresource: &Subresource| {
        let (group, version, subresource_kind) = group_version_kind(subresource, kind);
        json!({
            "subresource": subresource.name,
            "responseKind": {"group": group, "version": version, "kind": subresource_kind},
            "verbs": subresource.verbs,
        })
    };
    let mut resource = json!({
        "resource": kind.plural,
        "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
        "scope": if kind.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": kind.singular,
        "verbs": kind.verbs,
    });
    add_aliases(&mut resource, kind);
    if !kind.subresources.is_empty() {
        resource["subresources"] = kind.subresources.iter().map(subresource).collect();
    }
    resource
}

/// `/api` in the older form.
pub fn api_versions() -> Value {
    json!({
        "kind": "APIVersions",
        "versions": versions(&rows(&[]), ""),
        "serverAddressByClientCIDRs": [],
    })
}

/// `/apis` in the older form.
pub fn api_group_list(custom: &[Resource]) -> Value {
    let groups: Vec<Value> = by_group(rows(custom))
        .into_iter()
        .filter(|(name, _)| !name.is_empty())
        .map(|(name, rows)| group_entry(&rows, name))
        .chain([metrics_api::group()])
        .collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// `/apis/<group>`.
pub fn api_group(name: &str, custom: &[Resource]) -> Option<Value> {
    let rows = rows(custom);
    let is_metrics = name == metrics_api::GROUP;
    let is_served = !name.is_empty() && (is_metrics || rows.iter().any(|row| row.group == name));
    is_served.then(|| {
        let group = if is_metrics {
            metrics_api::group()
        } else {
            group_entry(&rows, name)
        };
        let mut object = Map::new();
        object.insert("kind".into(), "APIGroup".into());
        object.insert("apiVersion".into(), "v1".into());
        object.extend(group.as_object().cloned().unwrap_or_default());
        object.into()
    })
}

/// A group's entry in the older form.
fn group_entry(rows: &[Row<'_>], name: &str) -> Value {
    let version =
        |version: &&str| json!({"groupVersion": format!("{name}/{version}"), "version": version});
    let versions: Vec<Value> = versions(rows, name).iter().map(version).collect();
    json!({"name": name, "versions": versions, "preferredVersion": versions[0]})
}

/// `/api/v1`, `/apis/<group>/<version>`.
pub fn api_resource_list(group: &str, version: &str, custom: &[Resource]) -> Option<Value> {
    if (group, version) == (metrics_api::GROUP, metrics_api::VERSION) {
        return Some(metrics_api::resources());
    }
    let rows = rows(custom);
    let resources: Vec<Value> = rows_in(&rows, group, version)
        .flat_map(resource_entries)
        .collect();
    if resources.is_empty() {
        return None;
    }
    let group_version = if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    };
    Some(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": group_version,
        "resources": resources,
    }))
}

/// The entries for a resource and its subresources. A subresource's entry has a group and a version only if they
/// differ from the group and version of the resource.
fn resource_entries<'a>(kind: &'a Row<'_>) -> impl Iterator<Item = Value> + use<'a> {
    let mut resource_entry = json!({
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.namespaced,
        "kind": kind.kind,
        "verbs": kind.verbs,
    });
    add_aliases(&mut resource_entry, kind);
    let subresource = |subresource: &Subresource| {
        let (group, version, subresource_kind) = group_version_kind(subresource, kind);
        let mut resource = json!({
            "name": format!("{}/{}", kind.plural, subresource.name),
            "singularName": "",
            "namespaced": kind.namespaced,
            "kind": subresource_kind,
            "verbs": subresource.verbs,
        });
        if (group, version) != (kind.group, kind.version) {
            resource["group"] = group.into();
            resource["version"] = version.into();
        }
        resource
    };
    std::iter::once(resource_entry).chain(kind.subresources.iter().map(subresource))
}

/// The group, version and kind of a subresource. If `subresource.kind` is empty, as for the status of a custom
/// resource, the values of the parent resource are used.
fn group_version_kind<'a>(
    subresource: &'a Subresource,
    kind: &Row<'a>,
) -> (&'a str, &'a str, &'a str) {
    if subresource.kind.is_empty() {
        return (kind.group, kind.version, kind.kind);
    }
    (subresource.group, subresource.version, subresource.kind)
}

/// Adds `shortNames` and `categories` to a resource's entry, unless they are empty.
fn add_aliases(resource: &mut Value, kind: &Row<'_>) {
    let (short_names, categories) = match kind.rules.custom {
        Some(custom) => {
            let definition = custom.definition();
            (json!(definition.short_names), json!(definition.categories))
        }
        None => (json!(kind.short_names), json!(kind.categories)),
    };
    for (field, names) in [("shortNames", short_names), ("categories", categories)] {
        if names != json!([]) {
            resource[field] = names;
        }
    }
}

/// The descriptions ([`Row`]s) of all resources: first the built-in resources, then the custom resources.
fn rows(custom: &[Resource]) -> Vec<Row<'_>> {
    let mut rows: Vec<Row<'_>> = served().copied().collect::<Vec<_>>();
    rows.extend(custom.iter().map(Resource::row));
    rows
}

fn rows_in<'a, 'b>(
    rows: &'a [Row<'b>],
    group: &str,
    version: &str,
) -> impl Iterator<Item = &'a Row<'b>> {
    let is_in_version = move |kind: &&Row<'_>| kind.group == group && kind.version == version;
    rows.iter().filter(is_in_version)
}

/// Groups the rows by API group, in order of first appearance. A map finds each row's group, because there may be
/// thousands of groups: one for each CustomResourceDefinition.
fn by_group(rows: Vec<Row<'_>>) -> Vec<(&str, Vec<Row<'_>>)> {
    let (mut group_indexes, mut groups) = (BTreeMap::new(), Vec::new());
    for row in rows {
        let index = *group_indexes.entry(row.group).or_insert(groups.len());
        if index == groups.len() {
            groups.push((row.group, Vec::new()));
        }
        groups[index].1.push(row);
    }
    groups
}

/// A group's versions, the preferred one first.
fn versions<'a>(rows: &[Row<'a>], group: &str) -> Vec<&'a str> {
    let in_group = rows.iter().filter(|kind| kind.group == group);
    let versions: BTreeSet<&str> = in_group.map(|kind| kind.version).collect();
    let mut versions = Vec::from_iter(versions);
    versions.sort_by_cached_key(|version| version_sort_key(version));
    versions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_by<'a>(list: &'a Value, field: &str, name: &str) -> &'a Value {
        let found = list
            .as_array()
            .unwrap()
            .iter()
            .find(|item| item[field] == name);
        found.unwrap_or_else(|| panic!("{name} is missing"))
    }

    #[test]
    fn aggregated_discovery_lists_core_and_other_groups_separately() {
        let core = aggregated(true, &[]);
        let items = core["items"].as_array().unwrap();
        assert_eq!(items.len(), 1);
        let pods = find_by(&items[0]["versions"][0]["resources"], "resource", "pods");
        assert_eq!(pods["shortNames"], json!(["po"]));
        assert_eq!(pods["categories"], json!(["all"]));
        assert_eq!(pods["singularResource"], "pod");
        assert_eq!(pods["scope"], "Namespaced");
        let eviction = find_by(&pods["subresources"], "subresource", "eviction");
        assert_eq!(
            eviction["responseKind"],
            json!({"group": "policy", "version": "v1", "kind": "Eviction"})
        );
        let groups = aggregated(false, &[]);
        let apps = &groups["items"][0];
        assert_eq!(apps["metadata"]["name"], "apps");
        let deployments = find_by(&apps["versions"][0]["resources"], "resource", "deployments");
        let scale = find_by(&deployments["subresources"], "subresource", "scale");
        assert_eq!(scale["responseKind"]["group"], "autoscaling");
        assert_eq!(scale["verbs"], json!(["get", "patch", "update"]));
    }

    #[test]
    fn the_older_form_lists_groups_resources_and_subresources() {
        assert_eq!(api_versions()["versions"], json!(["v1"]));
        let groups = api_group_list(&[]);
        assert_eq!(
            find_by(&groups["groups"], "name", "apps")["preferredVersion"]["groupVersion"],
            "apps/v1"
        );
        assert_eq!(
            api_group("coordination.k8s.io", &[]).unwrap()["kind"],
            "APIGroup"
        );
        assert!(api_group("", &[]).is_none() && api_group("frogs.example.com", &[]).is_none());
        let list = api_resource_list("apps", "v1", &[]).unwrap();
        assert_eq!(list["groupVersion"], "apps/v1");
        let scale = find_by(&list["resources"], "name", "deployments/scale");
        assert_eq!(
            (&scale["group"], &scale["version"]),
            (&json!("autoscaling"), &json!("v1"))
        );
        assert!(
            find_by(&list["resources"], "name", "deployments/status")
                .get("group")
                .is_none()
        );
        assert!(api_resource_list("apps", "v2", &[]).is_none());
    }

    #[test]
    fn both_forms_name_every_resource() {
        let (mut aggregated_names, mut older_names) = (Vec::new(), Vec::new());
        for is_core in [true, false] {
            let list = aggregated(is_core, &[]);
            let items = list["items"].as_array().unwrap().iter();
            // The metrics API is not in the registry.
            let items = items.filter(|item| item["metadata"]["name"] != metrics_api::GROUP);
            for version in items.flat_map(|item| item["versions"].as_array().unwrap()) {
                for resource in version["resources"].as_array().unwrap() {
                    aggregated_names.push(resource["resource"].as_str().unwrap().to_owned());
                }
            }
        }
        for kind in served() {
            let list = api_resource_list(kind.group, kind.version, &[]).unwrap();
            find_by(&list["resources"], "name", kind.plural);
            older_names.push(kind.plural.to_owned());
        }
        aggregated_names.sort();
        older_names.sort();
        assert_eq!(aggregated_names, older_names);
    }
}
