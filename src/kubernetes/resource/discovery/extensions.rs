//! [`Extension`]: an API group and version that an APIService delegates to another API server. This file also builds
//! the discovery entries of extensions.
//!
//! `node/http/extension.rs` forwards requests to that server, and fetches its list of resources.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kagero_store::{Record, Revision, View};
use serde_json::{Value, json};

use super::metrics_api;
use crate::custom::version_sort_key;
use crate::external_calls::decode_base64;
use crate::kinds::registry::served;

/// The start of the store keys of all APIServices. The namespace between the slashes is empty, because APIServices are
/// cluster-scoped.
const KEY_PREFIX: &str = "apiservices.apiregistration.k8s.io//";
/// The default port of an APIService's Service.
pub const DEFAULT_PORT: u16 = 443;

/// Whether Kagero serves this group itself. An APIService cannot delegate a built-in group to another server.
pub fn is_built_in(group: &str) -> bool {
    group == metrics_api::GROUP || served().any(|kind| kind.group == group)
}

/// An APIService that points to another server.
#[derive(Clone, Debug)]
pub struct Extension {
    /// The APIService's name: `v1.example.com`.
    pub name: String,
    /// The API group, such as `example.com`.
    pub group: String,
    /// The API version, such as `v1`.
    pub version: String,
    /// The revision of the APIService's last change.
    pub mod_revision: Revision,
    /// Namespace and name of the server's Service.
    pub service: (String, String),
    /// The Service's port.
    pub port: u16,
    /// The certificate authorities that may sign the server's certificate, in PEM. If the PEM text is empty, the
    /// operating system's authorities are used. `None` means that the certificate is not verified.
    pub authorities: Option<Vec<u8>>,
    group_priority: i64,
    version_priority: i64,
}

impl Extension {
    fn from_record(key: &str, record: &Record) -> Option<Self> {
        let object: Value = serde_json::from_slice(&record.value).ok()?;
        let (spec, service) = (&object["spec"], &object["spec"]["service"]);
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let number = |field: &str| spec[field].as_i64().unwrap_or(0);
        let port = service["port"].as_u64();
        Some(Self {
            name: key.rsplit('/').next()?.to_owned(),
            group: text(&spec["group"])?,
            version: text(&spec["version"])?,
            mod_revision: record.mod_revision,
            service: (text(&service["namespace"])?, text(&service["name"])?),
            port: port.map_or(Some(DEFAULT_PORT), |port| u16::try_from(port).ok())?,
            authorities: (spec["insecureSkipTLSVerify"] != true)
                .then(|| decode_base64(&spec["caBundle"])),
            group_priority: number("groupPriorityMinimum"),
            version_priority: number("versionPriority"),
        })
    }

    /// The extension that serves this path below `/apis`, if there is one.
    pub fn for_path(view: &View, path: &str) -> Option<Self> {
        let mut parts = path.trim_matches('/').split('/');
        let (root, group, version) = (parts.next()?, parts.next()?, parts.next()?);
        if root != "apis" || is_built_in(group) {
            return None;
        }
        let key = format!("{KEY_PREFIX}{version}.{group}");
        Self::from_record(&key, view.get(&key)?)
    }

    /// All extensions, or only those of one group.
    pub fn all(view: &View, group: Option<&str>) -> Vec<Self> {
        let all = view.range(KEY_PREFIX);
        let all = all.filter_map(|(key, record)| Self::from_record(key, record));
        let is_in_group = |extension: &Self| group.is_none_or(|group| group == extension.group);
        all.filter(|extension| is_in_group(extension) && !is_built_in(&extension.group))
            .collect()
    }

    /// The group and version, such as `example.com/v1`.
    pub fn group_version(&self) -> String {
        format!("{}/{}", self.group, self.version)
    }
}

/// Groups the extensions by API group. Groups and versions are both ordered by descending priority.
fn by_group(extensions: &[Extension]) -> Vec<(&str, Vec<&Extension>)> {
    let mut groups: BTreeMap<&str, Vec<&Extension>> = BTreeMap::new();
    for extension in extensions {
        groups.entry(&extension.group).or_default().push(extension);
    }
    for versions in groups.values_mut() {
        versions.sort_by_key(|extension| {
            (
                Reverse(extension.version_priority),
                version_sort_key(&extension.version),
            )
        });
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    let highest_priority = |versions: &[&Extension]| {
        versions
            .iter()
            .map(|extension| extension.group_priority)
            .max()
    };
    groups.sort_by_key(|(_, versions)| Reverse(highest_priority(versions)));
    groups
}

/// The entries of the extensions' API groups, for the older (not aggregated) form of `/apis`.
pub fn group_entries(extensions: &[Extension]) -> Vec<Value> {
    let version = |extension: &&Extension| json!({"groupVersion": extension.group_version(), "version": extension.version});
    let group = |(name, versions): (&str, Vec<&Extension>)| {
        let versions: Vec<Value> = versions.iter().map(version).collect();
        json!({"name": name, "versions": versions, "preferredVersion": versions[0]})
    };
    by_group(extensions).into_iter().map(group).collect()
}

/// The entries of the extensions' API groups, with their resources, for the aggregated form of `/apis`. `last_reported`
/// gives the resources that an extension's server last reported, and whether that report is still current.
pub fn aggregated(
    extensions: &[Extension],
    last_reported: impl Fn(&Extension) -> (Vec<Value>, bool),
) -> Vec<Value> {
    let version = |extension: &&Extension| {
        let (resources, is_current) = last_reported(extension);
        // `Stale` tells clients that this version may be incomplete. Clients still use the other groups and versions.
        let freshness = if is_current { "Current" } else { "Stale" };
        json!({"version": extension.version, "freshness": freshness, "resources": resources})
    };
    let group = |(name, versions): (&str, Vec<&Extension>)| {
        let versions: Vec<Value> = versions.iter().map(version).collect();
        json!({"metadata": {"name": name}, "versions": versions})
    };
    by_group(extensions).into_iter().map(group).collect()
}

/// Adds the entries of the extensions' API groups to `groups`. Works for both the aggregated and the older form. If an
/// extension and a custom resource have the same group and version, the extension wins.
pub fn merge(groups: &mut Vec<Value>, extension_groups: Vec<Value>) {
    let name = |group: &Value| {
        let name = group.get("name").unwrap_or(&group["metadata"]["name"]);
        name.as_str().unwrap_or_default().to_owned()
    };
    for extension_group in extension_groups {
        let group_name = name(&extension_group);
        let Some(existing) = groups.iter_mut().find(|group| name(group) == group_name) else {
            groups.push(extension_group);
            continue;
        };
        let added_versions = extension_group["versions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        if let Some(versions) = existing["versions"].as_array_mut() {
            versions.retain(|old| {
                !added_versions
                    .iter()
                    .any(|new| new["version"] == old["version"])
            });
            versions.extend(added_versions);
        }
    }
}

/// Converts a server's resource list to the aggregated form, where subresources are nested in their resource.
pub fn aggregated_resources(extension: &Extension, entries: &[APIResource]) -> Vec<Value> {
    let response_kind = |entry: &APIResource| {
        let or_default = |value: &Option<String>, default: &str| match value.as_deref() {
            None | Some("") => default.to_owned(),
            Some(value) => value.to_owned(),
        };
        let (group, version) = (&extension.group, &extension.version);
        json!({"group": or_default(&entry.group, group), "version": or_default(&entry.version, version), "kind": entry.kind})
    };
    let resource = |entry: &APIResource| {
        let subresources = entries.iter().filter_map(|subresource| {
            let name = subresource.name.strip_prefix(&entry.name)?.strip_prefix('/')?;
            Some(json!({"subresource": name, "responseKind": response_kind(subresource), "verbs": subresource.verbs}))
        });
        let subresources: Vec<Value> = subresources.collect();
        let mut resource = json!({
            "resource": entry.name,
            "responseKind": response_kind(entry),
            "scope": if entry.namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": entry.singular_name,
            "verbs": entry.verbs,
        });
        for (field, names) in [
            ("shortNames", &entry.short_names),
            ("categories", &entry.categories),
        ] {
            if let Some(names) = names {
                resource[field] = json!(names);
            }
        }
        if !subresources.is_empty() {
            resource["subresources"] = subresources.into();
        }
        resource
    };
    // If the server lists a resource more than once, keep only the first entry. Otherwise each duplicate would get a
    // copy of all subresources.
    let mut seen_names = BTreeSet::new();
    let top_level = entries
        .iter()
        .filter(|entry| !entry.name.contains('/') && seen_names.insert(entry.name.clone()));
    top_level.map(resource).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extension(
        version: &str,
        group: &str,
        group_priority: i64,
        version_priority: i64,
    ) -> Extension {
        Extension {
            name: format!("{version}.{group}"),
            group: group.to_owned(),
            version: version.to_owned(),
            mod_revision: 1,
            service: ("default".to_owned(), "frogs".to_owned()),
            port: DEFAULT_PORT,
            authorities: None,
            group_priority,
            version_priority,
        }
    }

    #[test]
    fn the_highest_priority_comes_first() {
        let all = [
            extension("v1", "a.example.com", 10, 5),
            extension("v1beta1", "b.example.com", 100, 5),
            extension("v1", "b.example.com", 10, 5),
            extension("v2alpha1", "b.example.com", 10, 6),
        ];
        let order: Vec<_> = by_group(&all)
            .into_iter()
            .map(|(group, versions)| {
                let versions: Vec<_> = versions
                    .iter()
                    .map(|extension| extension.version.as_str())
                    .collect();
                format!("{group} {}", versions.join(" "))
            })
            .collect();
        assert_eq!(
            order,
            ["b.example.com v2alpha1 v1 v1beta1", "a.example.com v1"]
        );
        assert_eq!(
            group_entries(&all)[0]["preferredVersion"]["version"],
            "v2alpha1"
        );
    }

    #[test]
    fn a_group_may_have_versions_of_several_servers() {
        let version = |version: &str, server: &str| json!({"version": version, "servedBy": server});
        // A group in the older form, and a group in the aggregated form.
        for group_with in [
            |versions: Value| json!({"name": "a", "versions": versions}),
            |versions: Value| json!({"metadata": {"name": "a"}, "versions": versions}),
        ] {
            let mut groups = vec![group_with(json!([
                version("v1", "own"),
                version("v2", "own")
            ]))];
            let others = group_with(json!([version("v2", "other"), version("v3", "other")]));
            merge(&mut groups, vec![others, json!({"name": "b"})]);
            let expected = [
                version("v1", "own"),
                version("v2", "other"),
                version("v3", "other"),
            ];
            assert_eq!(groups, [group_with(json!(expected)), json!({"name": "b"})]);
        }
    }

    #[test]
    fn a_resource_list_converts_to_the_aggregated_form() {
        let list: Vec<APIResource> = serde_json::from_value(json!([
            {"name": "frogs", "singularName": "frog", "kind": "Frog", "namespaced": true, "verbs": ["get"], "shortNames": ["fr"]},
            {"name": "frogs/status", "singularName": "", "kind": "Frog", "namespaced": true, "verbs": ["patch"]},
            {"name": "frogspawns", "singularName": "", "kind": "Spawn", "namespaced": false, "verbs": ["get"], "version": "v2"},
        ]))
        .unwrap();
        let kind =
            |version: &str, kind: &str| json!({"group": "a.b", "version": version, "kind": kind});
        let expected = json!([
            {"resource": "frogs", "singularResource": "frog", "scope": "Namespaced", "verbs": ["get"], "shortNames": ["fr"],
                "responseKind": kind("v1", "Frog"),
                "subresources": [{"subresource": "status", "responseKind": kind("v1", "Frog"), "verbs": ["patch"]}]},
            {"resource": "frogspawns", "singularResource": "", "scope": "Cluster", "verbs": ["get"],
                "responseKind": kind("v2", "Spawn")},
        ]);
        let server = extension("v1", "a.b", 1, 1);
        assert_eq!(json!(aggregated_resources(&server, &list)), expected);
        let repeated = [&list[..], &list[..1]].concat();
        assert_eq!(json!(aggregated_resources(&server, &repeated)), expected);
    }
}
