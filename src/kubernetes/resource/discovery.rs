//! API discovery: lists the resources that the server offers. Discovery has two forms. The *aggregated* form lists the
//! resources of all groups in one document; current kubectl versions use it. The *older* form has one document for each
//! group and version; `kubectl drain`, `kubectl auth can-i` and most libraries still use it.
//!
//! The documents are built from the list of built-in kinds (see `kinds/registry.rs`) and from the
//! CustomResourceDefinitions. A custom resource never shares an API group with a built-in kind. The documents do not
//! contain the server's address, because clients already know the address.

pub mod extensions;
pub mod metrics_api;
pub mod openapi;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::custom::{Resource, version_sort_key};
use super::kinds::registry::{KindInfo, Subresource, served as built_in_kinds};
pub use super::version::KUBERNETES_MINOR;

/// Kagero's version in the form that Kubernetes' clients expect, with the newest Kubernetes version first.
pub fn git_version(version: &str) -> String {
    crate::ReportedVersion::NEWEST.git_version(version)
}

/// The aggregated form (`APIGroupDiscoveryList`) of `/api` if `is_core` is true, and of `/apis` otherwise.
pub fn aggregated(is_core: bool, custom_resources: &[Resource]) -> Value {
    let item = |(group, kinds): &(&str, Vec<KindInfo<'_>>)| {
        let versions: Vec<Value> = versions(kinds, group)
            .iter()
            .map(|version| aggregated_version(kinds, group, version))
            .collect();
        let metadata = if group.is_empty() {
            json!({})
        } else {
            json!({"name": group})
        };
        json!({"metadata": metadata, "versions": versions})
    };
    let groups = by_group(all_kinds(custom_resources));
    let items = groups
        .iter()
        .filter(|(group, _)| group.is_empty() == is_core);
    let items = items
        .map(item)
        .chain((!is_core).then(metrics_api::aggregated_entry));
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": items.collect::<Vec<_>>(),
    })
}

fn aggregated_version(kinds: &[KindInfo<'_>], group: &str, version: &str) -> Value {
    let resources: Vec<Value> = kinds_in(kinds, group, version)
        .map(aggregated_resource)
        .collect();
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

fn aggregated_resource(kind: &KindInfo<'_>) -> Value {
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
        "versions": versions(&all_kinds(&[]), ""),
        "serverAddressByClientCIDRs": [],
    })
}

/// `/apis` in the older form.
pub fn api_group_list(custom_resources: &[Resource]) -> Value {
    let groups: Vec<Value> = by_group(all_kinds(custom_resources))
        .into_iter()
        .filter(|(name, _)| !name.is_empty())
        .map(|(name, kinds)| group_entry(&kinds, name))
        .chain([metrics_api::group_entry()])
        .collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// `/apis/<group>` in the older form; `None` if there is no such group.
pub fn api_group(name: &str, custom_resources: &[Resource]) -> Option<Value> {
    let kinds = all_kinds(custom_resources);
    let is_metrics = name == metrics_api::GROUP;
    let is_served = !name.is_empty() && (is_metrics || kinds.iter().any(|kind| kind.group == name));
    is_served.then(|| {
        let group = if is_metrics {
            metrics_api::group_entry()
        } else {
            group_entry(&kinds, name)
        };
        let mut object = Map::new();
        object.insert("kind".into(), "APIGroup".into());
        object.insert("apiVersion".into(), "v1".into());
        object.extend(group.as_object().cloned().unwrap_or_default());
        object.into()
    })
}

/// A group's entry in the older form.
fn group_entry(kinds: &[KindInfo<'_>], name: &str) -> Value {
    let version =
        |version: &&str| json!({"groupVersion": format!("{name}/{version}"), "version": version});
    let versions: Vec<Value> = versions(kinds, name).iter().map(version).collect();
    json!({"name": name, "versions": versions, "preferredVersion": versions[0]})
}

/// `/api/v1` or `/apis/<group>/<version>` in the older form; `None` if there is no such group and version.
pub fn api_resource_list(
    group: &str,
    version: &str,
    custom_resources: &[Resource],
) -> Option<Value> {
    if group == metrics_api::GROUP && metrics_api::VERSIONS.contains(&version) {
        return Some(metrics_api::resource_list(version));
    }
    let kinds = all_kinds(custom_resources);
    let resources: Vec<Value> = kinds_in(&kinds, group, version)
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
fn resource_entries<'a>(kind: &'a KindInfo<'_>) -> impl Iterator<Item = Value> + use<'a> {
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
    kind: &KindInfo<'a>,
) -> (&'a str, &'a str, &'a str) {
    if subresource.kind.is_empty() {
        return (kind.group, kind.version, kind.kind);
    }
    (subresource.group, subresource.version, subresource.kind)
}

/// Adds `shortNames` and `categories` to a resource's entry, unless they are empty.
fn add_aliases(resource: &mut Value, kind: &KindInfo<'_>) {
    let (short_names, categories) = match kind.rules.custom {
        Some(resource) => {
            let definition = resource.definition();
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

/// The descriptions of all resources: first the built-in resources, then the custom resources.
fn all_kinds(custom_resources: &[Resource]) -> Vec<KindInfo<'_>> {
    let mut kinds: Vec<KindInfo<'_>> = built_in_kinds().copied().collect::<Vec<_>>();
    kinds.extend(custom_resources.iter().map(Resource::info));
    kinds
}

fn kinds_in<'a, 'b>(
    kinds: &'a [KindInfo<'b>],
    group: &str,
    version: &str,
) -> impl Iterator<Item = &'a KindInfo<'b>> {
    let is_in_version = move |kind: &&KindInfo<'_>| kind.group == group && kind.version == version;
    kinds.iter().filter(is_in_version)
}

/// Groups the kinds by API group, in order of first appearance. There may be thousands of groups (one for each
/// CustomResourceDefinition), so a map is used instead of a linear search.
fn by_group(kinds: Vec<KindInfo<'_>>) -> Vec<(&str, Vec<KindInfo<'_>>)> {
    let (mut group_indexes, mut groups) = (BTreeMap::new(), Vec::new());
    for kind in kinds {
        let index = *group_indexes.entry(kind.group).or_insert(groups.len());
        if index == groups.len() {
            groups.push((kind.group, Vec::new()));
        }
        groups[index].1.push(kind);
    }
    groups
}

/// A group's versions, the preferred one first.
fn versions<'a>(kinds: &[KindInfo<'a>], group: &str) -> Vec<&'a str> {
    let in_group = kinds.iter().filter(|kind| kind.group == group);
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
            // The metrics API is not in the list of built-in kinds.
            let items = items.filter(|item| item["metadata"]["name"] != metrics_api::GROUP);
            for version in items.flat_map(|item| item["versions"].as_array().unwrap()) {
                for resource in version["resources"].as_array().unwrap() {
                    aggregated_names.push(resource["resource"].as_str().unwrap().to_owned());
                }
            }
        }
        for kind in built_in_kinds() {
            let list = api_resource_list(kind.group, kind.version, &[]).unwrap();
            find_by(&list["resources"], "name", kind.plural);
            older_names.push(kind.plural.to_owned());
        }
        aggregated_names.sort();
        older_names.sort();
        assert_eq!(aggregated_names, older_names);
    }
}
