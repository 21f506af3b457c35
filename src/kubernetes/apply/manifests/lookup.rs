//! What a chart's `lookup` sees: its folder's own objects, and nothing else.
//!
//! Helm asks a server. That is a script in Helm's pod, which answers from files, so the pod needs no access to the cluster.

use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::Status;
use serde_json::{Value, json};

use super::checkout::Files;
use super::memory;
use super::rendering::Cluster;
use super::tree::set_id;
use crate::api::{Api, take, text};
use crate::inventory::Inventory;
use crate::kinds::Kinds;

/// Begins each line of the standard error that names an answer which Helm has got.
const GIVEN: &str = "kagero-lookup: ";
/// In the standard error, unless the image cannot serve `lookup`.
pub(super) const SERVED: &str = "kagero-lookup-served";
const JSON: &str = "application/json";
/// All groups in one answer. Otherwise Helm asks for each at once, and `nc` queues only one connection.
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
/// Takes the arguments of `helm template`, in a folder beside that of [`files`].
pub(super) const COMMAND: [&str; 2] = ["sh", "../lookup/helm.sh"];

/// The objects that the set has written for `folder`, and those that are remembered of it.
pub(super) async fn own_objects(api: &dyn Api, folder: &str) -> Result<Vec<Value>, Status> {
    let (id, mut kinds) = (set_id(), Kinds::new(api));
    let inventory = Inventory::load(api, &id).await;
    let inventory = inventory.map_err(|problem| Status::internal(problem.to_string()))?;
    let mut objects = Vec::new();
    for entry in inventory.entries().filter(|it| it.part == folder) {
        let live = kinds.read(&entry.object).await?.map(|(_, live)| live);
        objects.extend(live.filter(|it| id.has_written(it)));
    }
    for (reference, former) in memory::remembered_of(api, folder).await? {
        if kinds.read(&reference).await?.is_none() {
            objects.push(former);
        }
    }
    for object in &mut objects {
        take(&mut object["metadata"], "managedFields");
    }
    Ok(objects)
}

/// The scripts, and each answer of a cluster that has only `objects`.
pub(super) fn files(cluster: &Cluster, objects: &[Value]) -> Files {
    let mut answers = discovery(cluster, objects);
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for object in objects {
        let [all, of_namespace, own] = paths(object);
        for list in BTreeSet::from([all, of_namespace]) {
            lists.entry(list).or_default().push(object);
        }
        answers.insert(own, found(JSON, object));
    }
    for (path, items) in lists {
        let kind = format!("{}List", text(&items[0]["kind"]));
        let list = json!({"apiVersion": items[0]["apiVersion"], "kind": kind, "items": items});
        answers.insert(path, found(JSON, &list));
    }
    let absent = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404});
    let no_kinds = json!({"apiVersion": "v1", "kind": "APIResourceList", "resources": []});
    let others = [
        ("helm.sh", include_str!("lookup/helm.sh").to_owned()),
        ("answer.sh", include_str!("lookup/answer.sh").to_owned()),
        ("absent", answer("404 Not Found", JSON, &absent)),
        ("no-kinds", found(JSON, &no_kinds)),
    ];
    // No object's name has a `%`.
    let answers = answers.into_iter();
    answers
        .map(|(path, answer)| (format!("answers{path}/%"), answer))
        .chain(others.map(|(name, text)| (name.to_owned(), text)))
        .map(|(path, text)| (format!("lookup/{path}"), text.into_bytes().into()))
        .collect()
}

/// Those of `objects` that a run with this standard error has seen, each without what only describes its state.
pub(super) fn seen(objects: &[Value], stderr: &str) -> Vec<Value> {
    let given: BTreeSet<_> = stderr
        .lines()
        .filter_map(|it| it.strip_prefix(GIVEN))
        .collect();
    let is_seen = |object: &&Value| paths(object).iter().any(|it| given.contains(&**it));
    let essence = |object: &Value| {
        let metadata = &object["metadata"];
        json!({
            "kind": object["kind"],
            "metadata": {"namespace": metadata["namespace"], "name": metadata["name"]},
            "data": object["data"],
        })
    };
    objects.iter().filter(is_seen).map(essence).collect()
}

/// Of the list of its kind, of that in its namespace, and of the object. A resource is named as its kind is.
fn paths(object: &Value) -> [String; 3] {
    let (root, kind) = (root(text(&object["apiVersion"])), text(&object["kind"]));
    let all = format!("{root}/{}", kind.to_lowercase());
    let of_namespace = match text(&object["metadata"]["namespace"]) {
        "" => all.clone(),
        namespace => format!("{root}/namespaces/{namespace}/{}", kind.to_lowercase()),
    };
    let own = format!("{of_namespace}/{}", text(&object["metadata"]["name"]));
    [all, of_namespace, own]
}

fn root(api_version: &str) -> String {
    let top = if api_version.contains('/') {
        "apis"
    } else {
        "api"
    };
    format!("/{top}/{api_version}")
}

/// The answers about the cluster's version and kinds, by their paths.
fn discovery(cluster: &Cluster, objects: &[Value]) -> BTreeMap<String, String> {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for (version, kind) in cluster.kinds() {
        kinds.entry(version).or_default().push(kind);
    }
    let (mut answers, mut groups) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (api_version, kinds) in kinds {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let (mut listed, mut aggregated) = (Vec::new(), Vec::new());
        for kind in kinds {
            // Where no object is found, the scope does not matter.
            let is_namespaced = !objects.iter().any(|it| {
                it["kind"] == kind
                    && it["apiVersion"] == api_version
                    && text(&it["metadata"]["namespace"]).is_empty()
            });
            let name = kind.to_lowercase();
            listed.push(json!({"name": name, "kind": kind, "namespaced": is_namespaced}));
            aggregated.push(json!({
                "resource": name,
                "responseKind": {"group": group, "version": version, "kind": kind},
                "scope": if is_namespaced { "Namespaced" } else { "Cluster" },
            }));
        }
        let list = json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": api_version, "resources": listed});
        answers.insert(root(api_version), found(JSON, &list));
        let version = json!({"version": version, "resources": aggregated});
        groups.entry(group).or_default().push(version);
    }
    for (path, is_core) in [("/api", true), ("/apis", false)] {
        let items: Vec<_> = (groups.iter())
            .filter(|(name, _)| name.is_empty() == is_core)
            .map(|(name, versions)| json!({"metadata": {"name": name}, "versions": versions}))
            .collect();
        let list = json!({"apiVersion": "apidiscovery.k8s.io/v2", "kind": "APIGroupDiscoveryList", "items": items});
        answers.insert(path.to_owned(), found(DISCOVERY, &list));
    }
    let mut numbers = cluster.version.trim_start_matches('v').split('.');
    let version =
        json!({"major": numbers.next(), "minor": numbers.next(), "gitVersion": cluster.version});
    answers.insert("/version".to_owned(), found(JSON, &version));
    answers
}

fn found(content_type: &str, body: &Value) -> String {
    answer("200 OK", content_type, body)
}

fn answer(status: &str, content_type: &str, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}
