//! [`NetworkCopy`]: the objects that a member sends to every follower, for the pods' network.
//!
//! Every node needs a route to every other. So Nodes and pods are trimmed to what the network needs, once for all followers, and a
//! change of any other field reaches nobody.

use bytes::Bytes;
use k8s_openapi::api::networking::v1::Ingress;
use kagero_records::traffic::NODE_LABELS;
use kagero_resource::cache::addresses::{ADDRESS, LEASE_KEY_PREFIX, asks_for_address};
use kagero_resource::cache::ingress_hosts::{backends_of, remove_acme_solvers};
use kagero_resource::cache::ingresses::{SERVES_INGRESS, SERVES_OWN_ADDRESSES, class_of};
use kagero_resource::cache::nodes::{CONTACT, INCARNATION};
use kagero_resource::corefile;
use kagero_store::{Record, View};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::PODS_PREFIX;
use super::hub::Changes;

/// The key prefixes of the kinds that every node may read.
const PUBLIC_PREFIXES: [&str; 6] = [
    "clustertrustbundles.certificates.k8s.io/",
    "endpointslices.discovery.k8s.io/",
    LEASE_KEY_PREFIX,
    "nodes/",
    "runtimeclasses.node.k8s.io/",
    "services/",
];
const POLICIES_PREFIX: &str = "networkpolicies.networking.k8s.io/";
/// The key prefixes of the kinds that are copied only while there are NetworkPolicies.
const FOR_POLICIES: [&str; 5] = [
    "ingressclasses.networking.k8s.io/",
    "ingresses.networking.k8s.io/",
    "namespaces/",
    POLICIES_PREFIX,
    PODS_PREFIX,
];

/// The copy, as its followers watch it.
#[derive(Default)]
pub(super) struct NetworkCopy {
    pub(super) published: watch::Sender<View>,
    /// Whether there were NetworkPolicies at the last update; `None` before the first.
    had_policies: Option<bool>,
}

impl NetworkCopy {
    /// Takes in the changes that led to `view`. Wakes the followers only if the copy has changed.
    pub(super) fn update(&mut self, view: &View, changes: &Changes) {
        let has_policies = view.range(POLICIES_PREFIX).next().is_some();
        let for_policies = FOR_POLICIES.into_iter().filter(|_| has_policies);
        let prefixes: Vec<_> = PUBLIC_PREFIXES.into_iter().chain(for_policies).collect();
        let is_copied = |key: &&str| {
            *key == corefile::STORE_KEY || prefixes.iter().any(|prefix| key.starts_with(prefix))
        };
        let old = self.published.borrow().clone();
        let keys: Vec<&str> = if self.had_policies.replace(has_policies) == Some(has_policies) {
            changes
                .keys()
                .map(String::as_str)
                .filter(is_copied)
                .collect()
        } else {
            let records = prefixes.iter().flat_map(|prefix| view.range(prefix));
            let keys = records.chain(old.range("")).map(|(key, _)| key);
            keys.chain([corefile::STORE_KEY]).collect()
        };
        let mut changed = Vec::new();
        for key in keys {
            let new = view.get(key).filter(|_| is_copied(&key));
            let new = new.map(|record| Record {
                value: trim(key, &record.value),
                ..*record
            });
            if new.as_ref().map(|new| &new.value) != old.get(key).map(|old| &old.value) {
                changed.push((key.to_owned(), new));
            }
        }
        if !changed.is_empty() {
            let mut copy = old;
            copy.copy_changes(view.revision(), changed);
            self.published.send_replace(copy);
        }
    }
}

fn trim(key: &str, json: &Bytes) -> Bytes {
    match key.split_once('/') {
        Some(("nodes", _)) => trim_node(json),
        Some(("pods", _)) => trim_pod(json),
        Some(("ingresses.networking.k8s.io", _)) => trim_ingress(json),
        _ => json.clone(),
    }
}

/// NetworkPolicies need only an Ingress' class, the backends of its site, and whether it has an address of its own.
fn trim_ingress(ingress: &[u8]) -> Bytes {
    let mut ingress: Ingress = serde_json::from_slice(ingress).unwrap_or_default();
    remove_acme_solvers(&mut ingress);
    let paths: Vec<Value> = backends_of(&ingress)
        .map(|service| json!({"backend": {"service": service}, "pathType": "Prefix"}))
        .collect();
    let spec =
        json!({"ingressClassName": class_of(&ingress), "rules": [{"http": {"paths": paths}}]});
    let metadata = if asks_for_address(&ingress.metadata) {
        json!({"annotations": {ADDRESS: "auto"}})
    } else {
        json!({})
    };
    json!({"metadata": metadata, "spec": spec})
        .to_string()
        .into()
}

/// An object with those of the named fields that `object` has.
fn pick(object: &Value, names: &[&str]) -> Value {
    let fields = names
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), object.get(name)?.clone())));
    fields.collect::<Map<_, _>>().into()
}

/// The fields of a Node that routes, Services and NetworkPolicies need.
fn trim_node(node: &[u8]) -> Bytes {
    let node: Value = serde_json::from_slice(node).unwrap_or_default();
    let (labels, annotations) = (
        &node["metadata"]["labels"],
        &node["metadata"]["annotations"],
    );
    let mut metadata = pick(&node["metadata"], &["name", "uid", "creationTimestamp"]);
    metadata["labels"] = pick(labels, &NODE_LABELS);
    metadata["annotations"] = pick(
        annotations,
        &[INCARNATION, SERVES_INGRESS, SERVES_OWN_ADDRESSES],
    );
    if let Some(Ok(contact)) = annotations[CONTACT].as_str().map(serde_json::from_str) {
        let mut contact = pick(
            &contact,
            &["name", "address", "api", "mayVote", "token", "podNetwork"],
        );
        // A contact cannot be decoded without these.
        (contact["machineId"], contact["bootId"], contact["labels"]) =
            (json!(""), json!(""), json!({}));
        metadata["annotations"][CONTACT] = contact.to_string().into();
    }
    let spec = pick(&node["spec"], &["podCIDR", "podCIDRs"]);
    let status = pick(&node["status"], &["addresses"]);
    json!({ "metadata": metadata, "spec": spec, "status": status })
        .to_string()
        .into()
}

/// The fields of a pod that NetworkPolicies need: its labels, addresses and ports.
fn trim_pod(pod: &[u8]) -> Bytes {
    let pod: Value = serde_json::from_slice(pod).unwrap_or_default();
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let ports: Vec<_> = containers
        .map(|container| json!({ "ports": container["ports"] }))
        .collect();
    let mut trimmed = json!({ "metadata": { "labels": pod["metadata"]["labels"] },
        "spec": {
            "nodeName": pod["spec"]["nodeName"],
            "hostNetwork": pod["spec"]["hostNetwork"],
            "containers": ports,
        },
        "status": { "phase": pod["status"]["phase"], "podIP": pod["status"]["podIP"] },
    });
    let addresses = &pod["status"]["podIPs"];
    // A single address is already in `podIP`.
    if addresses.get(1).is_some() {
        trimmed["status"]["podIPs"] = addresses.clone();
    }
    trimmed.to_string().into()
}

#[cfg(test)]
mod tests {
    use kagero_protocol::registration::{decode_registered_node, register};
    use kagero_protocol::testing::contact;
    use kagero_raft::PeerId;
    use kagero_replica::testing::store::write;
    use kagero_resource::Verb;
    use kagero_store::Store;

    use super::*;

    fn set(store: &mut Store, copy: &mut NetworkCopy, key: &str, json: Option<&str>) {
        write(store, key, json);
        let view = store.view();
        copy.update(&view, &[(key.to_owned(), view.get(key).cloned())].into());
    }

    /// What followers have of an object. Without policies, there was one when the object was written.
    fn copied(key: &str, json: &str, has_policies: bool) -> Option<Bytes> {
        let (mut store, mut copy) = (Store::new(), NetworkCopy::default());
        let policy = format!("{POLICIES_PREFIX}a/policy");
        set(&mut store, &mut copy, &policy, Some("{}"));
        set(&mut store, &mut copy, key, Some(json));
        set(&mut store, &mut copy, &policy, has_policies.then_some("{}"));
        copy.published
            .borrow()
            .get(key)
            .map(|record| record.value.clone())
    }

    #[test]
    fn a_node_keeps_its_registration_and_its_conditions_wake_nobody() {
        let (mut store, mut copy) = (Store::new(), NetworkCopy::default());
        let Verb::Create(mut node) = register(None, PeerId(7), &contact(1)).verb else {
            panic!("expected a create request");
        };
        set(&mut store, &mut copy, "nodes//n1", Some(&node.to_string()));
        let follower = copy.published.subscribe();
        let json = follower.borrow().get("nodes//n1").unwrap().value.clone();
        let (_, id, trimmed) = decode_registered_node(&json).unwrap();
        assert_eq!((id, trimmed.address), (PeerId(7), contact(1).address));
        for (field, wakes) in [("conditions", false), ("addresses", true)] {
            node["status"][field] = json!([]);
            set(&mut store, &mut copy, "nodes//n1", Some(&node.to_string()));
            assert_eq!(follower.has_changed().unwrap(), wakes, "{field}");
        }
    }

    #[test]
    fn the_only_config_map_of_a_follower_is_that_of_dns() {
        assert!(copied(corefile::STORE_KEY, "{}", false).is_some());
        let similar = format!("{}-keys", corefile::STORE_KEY);
        assert_eq!(copied(&similar, "{}", false), None);
    }

    #[test]
    fn a_follower_learns_only_the_class_and_the_backends_of_an_ingress() {
        let annotations = json!({"kubernetes.io/ingress.class": "nginx", "a": "private"});
        let path = json!({"path": "/private", "pathType": "Exact", "backend": {"service": {"name": "web"}}});
        let ingress = json!({"metadata": {"annotations": annotations}, "spec": {"rules": [{"host": "private", "http": {"paths": [path]}}]}});
        let copy = |has_policies| {
            copied(
                "ingresses.networking.k8s.io/a/b",
                &ingress.to_string(),
                has_policies,
            )
        };
        assert_eq!(copy(false), None);
        assert_eq!(
            copy(true).unwrap(),
            r#"{"metadata":{},"spec":{"ingressClassName":"nginx","rules":[{"http":{"paths":[{"backend":{"service":{"name":"web"}},"pathType":"Prefix"}]}}]}}"#
        );
    }

    #[test]
    fn a_follower_receives_only_allowed_kinds_and_trimmed_pods() {
        let pod = json!({
            "metadata": { "labels": { "app": "db" }, "annotations": { "a": "private" } },
            "spec": {
                "nodeName": "n1",
                "containers": [{ "image": "private", "env": [{ "value": "private" }], "ports": [{ "containerPort": 5432 }] }],
            },
            "status": { "podIP": "10.42.0.7", "podIPs": [{ "ip": "10.42.0.7" }, { "ip": "fd42::7" }], "phase": "Running", "message": "private" },
        });
        let pod = pod.to_string();
        assert_eq!(copied("pods/a/db", &pod, false), None);
        let trimmed = copied("pods/a/db", &pod, true);
        let trimmed = String::from_utf8(trimmed.unwrap().to_vec()).unwrap();
        assert!(
            trimmed.contains("5432")
                && trimmed.contains("10.42.0.7")
                && trimmed.contains("fd42::7")
                && !trimmed.contains("private")
        );
        for kind in kagero_resource::kinds::registry::kinds() {
            let key = kind.key(Some("a"), "b");
            let visible_kinds = [
                "clustertrustbundles",
                "endpointslices",
                "ingressclasses",
                "ingresses",
                "namespaces",
                "networkpolicies",
                "nodes",
                "pods",
                "runtimeclasses",
                "services",
            ];
            let is_visible = copied(&key, &pod, true).is_some();
            assert_eq!(is_visible, visible_kinds.contains(&kind.plural), "{key}");
        }
    }
}
