//! Adapts a state that release f685bcdf stored, so that its pods still run and can be replaced.
//!
//! That release had no PodSecurity, and ignored a pod's `runtimeClassName` and `priorityClassName`. The migration allows
//! what the stored workloads use, and nothing more. Each object that it writes gets the annotation [`MIGRATED`].
//!
//! This file does no I/O.

use std::collections::BTreeSet;

use jiff::Timestamp;
use kagero_resource::PodSecurity;
use kagero_resource::admission::{POD_SECURITY_LABEL, required_level};
use kagero_resource::kinds::registry;
use kagero_resource::plan::codec;
use kagero_resource::request::{names, time};
use kagero_store::{Operation, View};
use rand::RngCore;
use serde_json::{Value, json};

/// Annotation: why the migration created or changed an object.
const MIGRATED: &str = "kagero.dev/migrated";
/// The key prefixes of kinds that release f685bcdf did not have. The leader of each later release creates objects of all
/// these kinds, and creates them again if they are deleted.
const LATER_KINDS: [&str; 4] = [
    "servicecidrs.networking.k8s.io/",
    "storageclasses.storage.k8s.io/",
    "priorityclasses.scheduling.k8s.io/",
    "flowschemas.flowcontrol.apiserver.k8s.io/",
];
/// The kinds of release f685bcdf that contain a pod, as (key prefix, JSON pointer to the pod).
const WORKLOAD_KINDS: [(&str, &str); 3] = [
    ("pods/", ""),
    ("replicasets.apps/", "/spec/template"),
    ("deployments.apps/", "/spec/template"),
];

/// Returns the writes that an epoch needs if it starts from the state `view`. There are none unless release f685bcdf
/// stored that state.
pub fn writes(view: &View, now: Timestamp, entropy: &mut dyn RngCore) -> Vec<Operation> {
    let has_objects = |prefix: &&str| view.range(prefix).next().is_some();
    if LATER_KINDS.iter().any(has_objects) {
        return Vec::new();
    }
    let needs = Needs::of(view);
    let mut writes = Vec::new();
    let namespaces = needs.privileged_namespaces.iter();
    writes.extend(namespaces.filter_map(|name| allow_privileged_pods(view, name)));
    for name in &needs.runtime_classes {
        let class =
            json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "handler": "runc"});
        let resource = ("node.k8s.io", "runtimeclasses");
        writes.extend(create_class(view, resource, name, class, now, entropy));
    }
    // The classes `system-…` are built in.
    let priority_classes = needs.priority_classes.iter();
    for name in priority_classes.filter(|name| !name.starts_with("system-")) {
        let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 0,
            "preemptionPolicy": "PreemptLowerPriority"});
        let resource = ("scheduling.k8s.io", "priorityclasses");
        writes.extend(create_class(view, resource, name, class, now, entropy));
    }
    writes
}

/// What the stored workloads need in order to be admitted.
#[derive(Default)]
struct Needs {
    privileged_namespaces: BTreeSet<String>,
    runtime_classes: BTreeSet<String>,
    priority_classes: BTreeSet<String>,
}

impl Needs {
    fn of(view: &View) -> Self {
        let mut needs = Self::default();
        for (prefix, pointer) in WORKLOAD_KINDS {
            for (key, record) in view.range(prefix) {
                match serde_json::from_slice::<Value>(&record.value) {
                    Ok(object) if is_history(&object) => {}
                    Ok(object) => {
                        let pod = object.pointer(pointer).unwrap_or(&Value::Null);
                        needs.add(&object["metadata"]["namespace"], pod);
                    }
                    Err(error) => tracing::error!(key, %error, "a stored workload cannot be read"),
                }
            }
        }
        needs
    }

    fn add(&mut self, namespace: &Value, pod: &Value) {
        let name = |value: &Value| {
            let name = value.as_str().map(str::to_owned);
            name.filter(|name| names::dns_subdomain_error(name).is_none())
        };
        let spec = &pod["spec"];
        if required_level(spec, &pod["metadata"]["annotations"]) == PodSecurity::Privileged {
            self.privileged_namespaces.extend(name(namespace));
        }
        self.runtime_classes.extend(name(&spec["runtimeClassName"]));
        self.priority_classes
            .extend(name(&spec["priorityClassName"]));
    }
}

/// Whether an object is a pod that has ended, or an earlier revision of a Deployment.
fn is_history(object: &Value) -> bool {
    let has_ended = matches!(
        object["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    let owner = &object["metadata"]["ownerReferences"][0]["kind"];
    has_ended || (*owner == "Deployment" && object["spec"]["replicas"] == 0)
}

/// The write that gives a namespace the PodSecurity level `privileged`. A level that the operator has chosen stays.
fn allow_privileged_pods(view: &View, name: &str) -> Option<Operation> {
    let key = registry::find("", "v1", "namespaces")?.key(None, name);
    let mut namespace: Value = serde_json::from_slice(&view.get(&key)?.value).ok()?;
    let metadata = &mut namespace["metadata"];
    if let Some(level) = metadata["labels"][POD_SECURITY_LABEL].as_str() {
        if level != "privileged" {
            tracing::warn!(
                "namespace {name} has pods that its PodSecurity level {level} forbids, so they will not be replaced; to \
                 allow them: kubectl label --overwrite namespace {name} {POD_SECURITY_LABEL}=privileged"
            );
        }
        return None;
    }
    tracing::warn!(
        "namespace {name} gets the PodSecurity level privileged, because its pods use their node's ports, files or privileges"
    );
    metadata["labels"][POD_SECURITY_LABEL] = "privileged".into();
    metadata["annotations"][MIGRATED] =
        "privileged, because its pods used their node's ports, files or privileges".into();
    let value = codec::encode(&namespace);
    Some(Operation::Put { key, value })
}

/// The write that stores `class` under `name`, unless that name is taken.
fn create_class(
    view: &View,
    (group, plural): (&str, &str),
    name: &str,
    mut class: Value,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Option<Operation> {
    let kind = registry::find(group, "v1", plural).expect("the kind is registered");
    let key = kind.key(None, name);
    if view.get(&key).is_some() {
        return None;
    }
    tracing::warn!("{plural}/{name} is created, because pods name it; it has no effect on them");
    class["metadata"] = json!({
        "name": name,
        "uid": names::uid(entropy),
        "creationTimestamp": time::text(now),
        "annotations": { MIGRATED: "created without any effect, because pods named it" },
    });
    let value = codec::encode(&class);
    Some(Operation::Put { key, value })
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::entropy::Entropy;
    use kagero_store::Store;

    use super::*;

    fn put(key: String, object: &Value) -> Operation {
        let value = codec::encode(object);
        Operation::Put { key, value }
    }

    /// A state of release f685bcdf. Each namespace has one workload, and is named after what is special about it.
    fn released_store() -> Store {
        let host_port = json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
        let host_path =
            json!({"containers": [], "volumes": [{"name": "v", "hostPath": {"path": "/srv"}}]});
        let classes =
            json!({"containers": [], "runtimeClassName": "process", "priorityClassName": "high"});
        let template = |spec: &Value| json!({"replicas": 0, "template": {"spec": spec}});
        let workloads = [
            ("port", "pods", json!({"spec": host_port})),
            (
                "path",
                "deployments.apps",
                json!({"spec": template(&host_path)}),
            ),
            (
                "classes",
                "replicasets.apps",
                json!({"spec": template(&classes)}),
            ),
            ("chosen", "pods", json!({"spec": host_port})),
            (
                "ended",
                "pods",
                json!({"spec": host_port, "status": {"phase": "Failed"}}),
            ),
            (
                "revision",
                "replicasets.apps",
                json!({"metadata": {"ownerReferences": [{"kind": "Deployment"}]}, "spec": template(&host_path)}),
            ),
        ];
        let mut operations = Vec::new();
        for (name, kind, mut workload) in workloads {
            let mut namespace = json!({"metadata": {"name": name}});
            if name == "chosen" {
                namespace["metadata"]["labels"][POD_SECURITY_LABEL] = "baseline".into();
            }
            workload["metadata"]["namespace"] = name.into();
            operations.push(put(format!("namespaces//{name}"), &namespace));
            operations.push(put(format!("{kind}/{name}/a"), &workload));
        }
        let mut store = Store::new();
        store.begin_epoch(0, &operations);
        store
    }

    fn migration_of(store: &Store) -> Vec<Operation> {
        writes(
            &store.view(),
            Timestamp::UNIX_EPOCH,
            &mut Entropy::from_seed(1),
        )
    }

    #[test]
    fn only_what_the_stored_workloads_use_is_allowed() {
        let mut store = released_store();
        let operations = migration_of(&store);
        let keys = operations.iter().map(|operation| match operation {
            Operation::Put { key, .. } => key.as_str(),
            Operation::Delete { key } => panic!("{key} is deleted"),
        });
        let expected = [
            "namespaces//path",
            "namespaces//port",
            "runtimeclasses.node.k8s.io//process",
            "priorityclasses.scheduling.k8s.io//high",
        ];
        assert_eq!(keys.collect::<Vec<_>>(), expected);
        store.begin_epoch(1, &operations);
        let view = store.view();
        let namespace: Value =
            serde_json::from_slice(&view.get(expected[0]).unwrap().value).unwrap();
        let level = &namespace["metadata"]["labels"][POD_SECURITY_LABEL];
        assert_eq!(*level, "privileged");
        assert!(migration_of(&store).is_empty());
    }

    /// Otherwise a user could get privileges by storing a Deployment whose pods are refused, and waiting for a restore.
    #[test]
    fn the_state_of_a_later_release_is_left_alone() {
        for (group, plural) in [
            ("networking.k8s.io", "servicecidrs"),
            ("storage.k8s.io", "storageclasses"),
            ("scheduling.k8s.io", "priorityclasses"),
            ("flowcontrol.apiserver.k8s.io", "flowschemas"),
        ] {
            let key = registry::find(group, "v1", plural).unwrap().key(None, "a");
            let mut store = released_store();
            store.begin_epoch(1, &[put(key, &json!({"metadata": {"name": "a"}}))]);
            assert!(migration_of(&store).is_empty(), "{plural}");
        }
    }
}
