//! Tests of garbage collection under each propagation policy. The tests use a simulated cluster ([`World`]) that runs
//! all controllers.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, ReplicationController};
use kagero_resource::ObjectKey;
use kagero_resource::cache::Partial;
use serde_json::{Value, json};

use crate::namespace::EMPTYING_DELAY;
use crate::world::{Reconcile, World, template};
use crate::{Bootstrap, Controller, DEPENDENTS_MAX, controllers};

const DEPLOYMENT: &str = "deployments.apps/default/web";

fn settle(world: &mut World) {
    let all = controllers(Bootstrap::default());
    let all: Vec<&dyn Controller> = all.iter().map(|c| &**c).collect();
    world.settle(&all);
}

/// A world with a ready node.
fn world_with_node() -> World {
    let mut world = World::new();
    world.create("nodes", json!({"metadata": {"name": "n1"}}));
    world.merge(
        "nodes//n1",
        json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
    );
    world
}

/// A world with a Deployment of two running pods.
fn world() -> World {
    let mut world = world_with_node();
    let spec = json!({
        "replicas": 2,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template(&json!({"app": "web"}), "web:1"),
    });
    world.create(
        "deployments.apps",
        json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}),
    );
    settle(&mut world);
    world.run_pods();
    settle(&mut world);
    world
}

fn config_map(name: &str, owners: &Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "default", "ownerReferences": owners}})
}

/// An owner reference to a ConfigMap.
fn owner_reference(name: &str, uid: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid})
}

/// Conformance: `gc-background-deployment`.
#[test]
fn background_deletion_removes_the_dependents_after_their_owner() {
    let mut world = world();
    world.delete(DEPLOYMENT, "Background");
    assert!(world.names::<Deployment>().is_empty());
    settle(&mut world);
    assert!(world.names::<ReplicaSet>().is_empty());
    assert_eq!(
        world.pods().len(),
        2,
        "the pods should still be terminating"
    );
    world.remove_terminating_pods();
    settle(&mut world);
    assert!(world.names::<Pod>().is_empty());
}

#[test]
fn foreground_deletion_removes_the_owner_last() {
    let mut world = world();
    world.delete(DEPLOYMENT, "Foreground");
    settle(&mut world);
    assert_eq!(world.names::<Deployment>(), ["web"]);
    assert_eq!(world.names::<ReplicaSet>().len(), 1);
    assert!(
        world
            .pods()
            .iter()
            .all(|(_, pod)| pod.metadata.deletion_timestamp.is_some())
    );
    world.remove_terminating_pods();
    settle(&mut world);
    assert!(world.names::<ReplicaSet>().is_empty());
    assert!(world.names::<Deployment>().is_empty());
}

/// Conformance: `gc-orphan-deployment`.
#[test]
fn orphaned_dependents_stay_and_lose_their_owner_reference() {
    let mut world = world();
    world.delete(DEPLOYMENT, "Orphan");
    settle(&mut world);
    assert!(world.names::<Deployment>().is_empty());
    let name = world.names::<ReplicaSet>().remove(0);
    let set = world
        .get(&format!("replicasets.apps/default/{name}"))
        .unwrap();
    assert_eq!(set["metadata"]["ownerReferences"], Value::Null);
    assert_eq!(world.pods().len(), 2);
}

/// A world with ReplicationControllers that have two running pods each.
fn world_with_replication_controllers(names: &[&str]) -> World {
    let mut world = world_with_node();
    for name in names {
        let template = template(&json!({"app": name}), "web:1");
        let meta = json!({"name": name, "namespace": "default"});
        let spec = json!({"replicas": 2, "template": template});
        world.create(
            "replicationcontrollers",
            json!({"metadata": meta, "spec": spec}),
        );
    }
    settle(&mut world);
    world.run_pods();
    settle(&mut world);
    assert_eq!(world.pods().len(), 2 * names.len());
    world
}

fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Deleting a ReplicationController deletes its pods, both in the background and in the foreground.
///
/// Conformance: `gc-background-rc`, `gc-foreground-rc`.
#[test]
fn deleting_a_replication_controller_deletes_its_pods() {
    for policy in ["Background", "Foreground"] {
        let mut world = world_with_replication_controllers(&["a"]);
        world.delete("replicationcontrollers/default/a", policy);
        settle(&mut world);
        assert!(world.pods().iter().all(|(_, pod)| is_terminating(pod)));
        let remaining_owners = usize::from(policy == "Foreground");
        assert_eq!(
            world.names::<ReplicationController>().len(),
            remaining_owners,
            "a foreground deletion keeps the owner until its pods are gone"
        );
        world.remove_terminating_pods();
        settle(&mut world);
        assert!(world.pods().is_empty() && world.names::<ReplicationController>().is_empty());
    }
}

/// Conformance: `gc-orphan-rc`.
#[test]
fn the_policy_orphan_keeps_the_pods_of_a_replication_controller() {
    let mut world = world_with_replication_controllers(&["a"]);
    world.delete("replicationcontrollers/default/a", "Orphan");
    settle(&mut world);
    assert!(world.names::<ReplicationController>().is_empty());
    assert_eq!(world.pods().len(), 2);
    assert!(!world.pods().iter().any(|(_, pod)| is_terminating(pod)));
}

/// Conformance: `gc-second-owner`.
#[test]
fn a_pod_with_two_owners_stays_if_only_one_owner_is_deleted() {
    let mut world = world_with_replication_controllers(&["a", "b"]);
    let uid = world.get("replicationcontrollers/default/b").unwrap()["metadata"]["uid"].clone();
    let shared_name = world
        .names::<Pod>()
        .into_iter()
        .find(|name| name.starts_with("a-"))
        .unwrap();
    let path = format!("pods/default/{shared_name}");
    let mut owners = world.get(&path).unwrap()["metadata"]["ownerReferences"].clone();
    let second =
        json!({"apiVersion": "v1", "kind": "ReplicationController", "name": "b", "uid": uid});
    owners.as_array_mut().unwrap().push(second);
    world.patch(&path, json!({"metadata": {"ownerReferences": owners}}));
    world.delete("replicationcontrollers/default/a", "Foreground");
    settle(&mut world);
    world.remove_terminating_pods();
    settle(&mut world);
    assert_eq!(world.names::<ReplicationController>(), ["b"]);
    let remaining = world.pods();
    assert_eq!(remaining.len(), 3);
    assert!(remaining.iter().any(|(key, _)| key.name == shared_name));
    assert!(!remaining.iter().any(|(_, pod)| is_terminating(pod)));
}

/// Pods that own each other in a cycle are all deleted, with background and with foreground deletion.
///
/// Conformance: `gc-owner-cycle`.
#[test]
fn pods_that_own_each_other_in_a_cycle_are_all_deleted() {
    for policy in ["Background", "Foreground"] {
        let mut world = world_with_node();
        let names = ["a", "b", "c"];
        let uids = names.map(|name| {
            let meta = json!({"name": name, "namespace": "default"});
            let spec = json!({"containers": [{"name": "c", "image": "i"}]});
            world.create("pods", json!({"metadata": meta, "spec": spec}))
        });
        for (index, name) in names.iter().enumerate() {
            let previous = (index + 2) % 3;
            let owner = json!([{
                "apiVersion": "v1", "kind": "Pod", "name": names[previous], "uid": uids[previous],
                "controller": true, "blockOwnerDeletion": true,
            }]);
            world.patch(
                &format!("pods/default/{name}"),
                json!({"metadata": {"ownerReferences": owner}}),
            );
        }
        world.delete("pods/default/a", policy);
        settle(&mut world);
        assert!(world.names::<Pod>().is_empty(), "{policy}");
    }
}

#[test]
fn a_dependent_stays_while_one_owner_exists_and_loses_references_to_deleted_owners() {
    let mut world = World::new();
    let alive_uid = world.create("configmaps", config_map("alive", &json!([])));
    let dead_uid = world.create("configmaps", config_map("dead", &json!([])));
    let both = json!([
        owner_reference("alive", &alive_uid),
        owner_reference("dead", &dead_uid)
    ]);
    world.create("configmaps", config_map("shared", &both));
    world.create(
        "configmaps",
        config_map(
            "only-dead-owner",
            &json!([owner_reference("dead", &dead_uid)]),
        ),
    );
    world.create(
        "configmaps",
        config_map(
            "wrong-owner-uid",
            &json!([owner_reference("alive", "another-uid")]),
        ),
    );
    world.delete("configmaps/default/dead", "Background");
    settle(&mut world);
    assert_eq!(world.names::<Partial<ConfigMap>>(), ["alive", "shared"]);
    let shared = world.get("configmaps/default/shared").unwrap();
    assert_eq!(
        shared["metadata"]["ownerReferences"],
        json!([owner_reference("alive", &alive_uid)])
    );
}

#[test]
fn an_owner_of_an_unknown_kind_keeps_its_dependents() {
    let mut world = World::new();
    let owner =
        json!([{"apiVersion": "example.com/v1", "kind": "Widget", "name": "w", "uid": "u"}]);
    world.create("configmaps", config_map("a", &owner));
    settle(&mut world);
    assert_eq!(world.names::<Partial<ConfigMap>>(), ["a"]);
}

/// A namespace's pods are deleted first, then its other objects, then the namespace.
///
/// Conformance: `namespace-delete-order`.
#[test]
fn the_pods_of_a_namespace_are_deleted_before_its_other_objects() {
    let mut world = world();
    world.create("namespaces", json!({"metadata": {"name": "mine"}}));
    let mut map = config_map("a", &json!([]));
    map["metadata"]["namespace"] = json!("mine");
    world.create("configmaps", map);
    let meta = json!({"name": "p", "namespace": "mine", "finalizers": ["example.com/hold"]});
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    world.create("pods", json!({"metadata": meta, "spec": spec}));
    world.delete("namespaces//mine", "Background");
    world.advance_clock(EMPTYING_DELAY.unsigned_abs());
    settle(&mut world);
    let namespace = ObjectKey::new("", "mine");
    assert!(
        world.cache.get::<Namespace>(&namespace).is_some(),
        "the namespace should stay until its pod is gone"
    );
    assert!(world.get("configmaps/mine/a").is_some());
    world.patch("pods/mine/p", json!({"metadata": {"finalizers": null}}));
    settle(&mut world);
    assert!(world.get("pods/mine/p").is_none());
    assert!(world.cache.get::<Namespace>(&namespace).is_none());
    for gone in ["configmaps/mine/a", "serviceaccounts/mine/default"] {
        assert!(world.get(gone).is_none(), "{gone}");
    }
    assert_eq!(
        world.names::<Deployment>(),
        ["web"],
        "objects in other namespaces should stay"
    );
}

#[test]
fn a_namespace_that_cannot_be_deleted_says_what_is_left() {
    let mut world = World::new();
    world.create("namespaces", json!({"metadata": {"name": "mine"}}));
    let meta = json!({"name": "a", "namespace": "mine", "finalizers": ["example.com/hold"]});
    world.create("configmaps", json!({"metadata": meta}));
    world.delete("namespaces//mine", "Background");
    world.advance_clock(EMPTYING_DELAY.unsigned_abs());
    settle(&mut world);
    world.advance_clock(Duration::from_secs(5));
    settle(&mut world);
    let namespace = world.get("namespaces//mine").unwrap();
    let conditions = namespace["status"]["conditions"].as_array().unwrap();
    let messages: Vec<_> = conditions.iter().map(|one| &one["message"]).collect();
    let expected = [
        "Some resources are remaining: configmaps. has 1 resource instances",
        "Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances",
    ];
    assert_eq!(messages[3..], expected);
}

/// Conformance: `namespace-delete-pods`, `namespace-delete-services`.
#[test]
fn a_recreated_namespace_contains_none_of_its_earlier_objects() {
    let mut world = world_with_node();
    let objects = ["pods/mine/p", "services/mine/s"];
    world.create("namespaces", json!({"metadata": {"name": "mine"}}));
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    world.create(
        "pods",
        json!({"metadata": {"name": "p", "namespace": "mine"}, "spec": spec}),
    );
    world.merge(objects[0], json!({"spec": {"nodeName": "n1"}}));
    let spec = json!({"ports": [{"port": 80}]});
    world.create(
        "services",
        json!({"metadata": {"name": "s", "namespace": "mine"}, "spec": spec}),
    );
    world.delete("namespaces//mine", "Background");
    world.advance_clock(EMPTYING_DELAY.unsigned_abs());
    for _ in 0..2 {
        settle(&mut world);
        world.remove_terminating_pods();
    }
    settle(&mut world);
    assert!(world.get("namespaces//mine").is_none());
    world.create("namespaces", json!({"metadata": {"name": "mine"}}));
    settle(&mut world);
    assert!(objects.iter().all(|object| world.get(object).is_none()));
}

#[test]
fn a_change_affects_the_object_and_its_owners_and_a_deletion_also_affects_its_dependents() {
    let mut world = World::new();
    let owner = world.create("configmaps", config_map("owner", &json!([])));
    world.create(
        "configmaps",
        config_map("a", &json!([owner_reference("owner", &owner)])),
    );
    let mut change = kagero_resource::cache::Change {
        kind_prefix: "configmaps".into(),
        key: ObjectKey::new("default", "owner"),
        uid: owner.clone(),
        owners: vec![kagero_resource::cache::Owner {
            kind: "ConfigMap".into(),
            name: "grandparent".into(),
            uid: "u".into(),
            controller: false,
        }],
        is_deleted_or_deleting: false,
        deletion_progressed: false,
        labels_before: None,
    };
    let collector = super::GarbageCollector::<Partial<ConfigMap>>::default();
    let expected = ["owner", "grandparent"].map(|name| ObjectKey::new("default", name));
    assert_eq!(collector.keys_for(&change, &world.cache), expected);
    assert_eq!(collector.changed_owner_id(&change, &world.cache), None);
    change.is_deleted_or_deleting = true;
    assert_eq!(collector.changed_owner_id(&change, &world.cache), None);
    change.deletion_progressed = true;
    assert_eq!(collector.keys_for(&change, &world.cache), expected);
    assert_eq!(
        collector.changed_owner_id(&change, &world.cache),
        Some(owner.clone())
    );
    let dependents = collector.dependents(&owner, &world.cache, None);
    assert_eq!(dependents, [ObjectKey::new("default", "a")]);
    change.uid = "uid-without-dependents".into();
    assert_eq!(collector.changed_owner_id(&change, &world.cache), None);
}

/// Batches are needed: finding 90,000 dependents in a single search blocked the leader for more than a second.
#[test]
fn dependents_are_found_in_batches() {
    let mut world = World::new();
    let owner = world.create("configmaps", config_map("owner", &json!([])));
    let owners = json!([owner_reference("owner", &owner)]);
    for n in 0..1_200 {
        world.create("configmaps", config_map(&format!("c{n:04}"), &owners));
    }
    let collector = super::GarbageCollector::<Partial<ConfigMap>>::default();
    let (mut found, mut batch_sizes) = (Vec::new(), Vec::new());
    while batch_sizes
        .last()
        .is_none_or(|size| *size == DEPENDENTS_MAX)
    {
        let batch = collector.dependents(&owner, &world.cache, found.last());
        batch_sizes.push(batch.len());
        found.extend(batch);
    }
    assert_eq!(batch_sizes, [500, 500, 200]);
    found.dedup();
    assert_eq!(found.len(), 1_200);
}

/// `a` owns `b`, and `b` owns `c`. `b` blocks the deletion of `a`, but `c` does not block the deletion of `b`.
/// A finalizer of another program delays the deletion of `b` and `c`.
#[test]
fn a_terminating_object_that_waits_for_another_finalizer_is_not_deleted_again() {
    let mut world = World::new();
    // `owner` is the owner's name and UID. `blocks` is the value of `blockOwnerDeletion`.
    let mut create = |name: &str, owner: Option<(&str, &str)>, blocks: bool| {
        let mut owners = json!([]);
        if let Some((name, uid)) = owner {
            owners = json!([owner_reference(name, uid)]);
            owners[0]["blockOwnerDeletion"] = json!(blocks);
        }
        let mut object = config_map(name, &owners);
        if owner.is_some() {
            object["metadata"]["finalizers"] = json!(["example.com/hold"]);
        }
        world.create("configmaps", object)
    };
    let a = create("a", None, false);
    let b = create("b", Some(("a", &a)), true);
    create("c", Some(("b", &b)), false);
    world.delete("configmaps/default/a", "Foreground");
    settle(&mut world);
    assert_eq!(world.names::<Partial<ConfigMap>>(), ["a", "b", "c"]);
    for held in ["b", "c"] {
        let remove_finalizers = json!({"metadata": {"finalizers": null}});
        world.patch(&format!("configmaps/default/{held}"), remove_finalizers);
        settle(&mut world);
    }
    assert!(world.names::<Partial<ConfigMap>>().is_empty());
}

#[test]
fn another_clusters_finalizer_ends_where_kagero_stands_in_for_its_program() {
    const BALANCER: &str = "service.kubernetes.io/load-balancer-cleanup";
    const PROVISIONER: &str = "external-provisioner.volume.kubernetes.io/finalizer";
    let service = |class: Option<&str>| json!({"spec": {"type": "LoadBalancer", "loadBalancerClass": class, "ports": [{"port": 80}]}});
    let volume = |provisioner: &str| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/a"}});
        json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": provisioner}}, "spec": spec})
    };
    let (range, class) = (
        json!({"spec": {"cidrs": ["10.96.0.0/24"]}}),
        json!({"driverName": "a.example", "parameters": {"a": "b"}}),
    );
    #[rustfmt::skip]
    let table = [
        ("services/default/a", service(None), BALANCER, true),
        ("services/default/a", service(Some("a.example/b")), BALANCER, false),
        ("services/default/a", service(None), "a.example/hold", false),
        ("configmaps/default/a", json!({}), BALANCER, false),
        ("servicecidrs.networking.k8s.io//a", range, "networking.k8s.io/service-cidr-finalizer", true),
        ("persistentvolumes//a", volume("rancher.io/local-path"), PROVISIONER, true),
        ("persistentvolumes//a", volume("a.example"), PROVISIONER, false),
        ("volumeattributesclasses.storage.k8s.io//a", class, "kubernetes.io/vac-protection", true),
        ("resourceclaims.resource.k8s.io/default/a", json!({"spec": {}}), "resource.kubernetes.io/delete-protection", true),
    ];
    for (key, mut object, finalizer, ends) in table {
        let mut world = World::new();
        let (kind_prefix, name) = kagero_resource::cache::split_key(key).unwrap();
        let meta =
            json!({"name": name.name, "namespace": name.namespace, "finalizers": [finalizer]});
        json_patch::merge(&mut object, &json!({ "metadata": meta }));
        world.create(kind_prefix, object);
        settle(&mut world);
        world.delete(key, "Foreground");
        settle(&mut world);
        assert_eq!(world.get(key).is_none(), ends, "{key} with {finalizer}");
    }
}
