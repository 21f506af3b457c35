//! Tests how a ReplicaSet creates, adopts and deletes pods, and which status and Events it writes.

use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE, TerminationNotice};
use serde_json::{Value, json};

use super::{ReplicaSets, ReplicationControllers};
use crate::Controller;
use crate::world::{Reconcile, World, key, template};

fn world(replicas: i32) -> World {
    let mut world = World::new();
    let spec = json!({
        "replicas": replicas,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template(&json!({"app": "web"}), "web:1"),
    });
    let set = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
    world.create("replicasets.apps", set);
    world.settle(&[&ReplicaSets]);
    world
}

fn pod(name: &str, labels: Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "default", "labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

fn status(world: &World) -> Value {
    world.get("replicasets.apps/default/web").unwrap()["status"].clone()
}

#[test]
fn creates_missing_pods_with_events() {
    let world = world(3);
    let names = world.names::<Pod>();
    assert_eq!(names.len(), 3);
    assert!(
        names
            .iter()
            .all(|n| n.starts_with("web-") && n.len() == "web-xxxxx".len()),
        "{names:?}"
    );
    let owner = &world.get(&format!("pods/default/{}", names[0])).unwrap()["metadata"]["ownerReferences"]
        [0];
    assert_eq!(owner["kind"], "ReplicaSet");
    assert_eq!(owner["controller"], true);
    assert_eq!(world.events.len(), 3);
    assert!(world.events[0].starts_with("SuccessfulCreate Created pod: web-"));
    assert_eq!(
        status(&world),
        json!({"replicas": 3, "fullyLabeledReplicas": 3, "observedGeneration": 1, "terminatingReplicas": 0})
    );
}

#[test]
fn a_pod_of_another_namespace_is_not_a_replica() {
    let mut world = world(1);
    let set = world.get("replicasets.apps/default/web").unwrap();
    world.create("namespaces", json!({"metadata": {"name": "other"}}));
    let mut foreign_pod = pod("fake", json!({"app": "web"}));
    foreign_pod["metadata"]["namespace"] = json!("other");
    foreign_pod["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": set["metadata"]["uid"], "controller": true,
    }]);
    world.create("pods", foreign_pod);
    world.settle(&[&ReplicaSets]);
    assert_eq!(
        world.pods().len(),
        2,
        "both pods should stay, although `replicas` is 1"
    );
    assert_eq!(status(&world)["replicas"], 1);
}

/// A ReplicationController with two replicas, and an existing pod `stray`, which has no owner and matches its selector.
fn world_with_replication_controller() -> World {
    let mut world = World::new();
    world.create("pods", pod("stray", json!({"app": "web"})));
    let template = template(&json!({"app": "web"}), "web:1");
    let spec = json!({"replicas": 2, "template": template});
    let meta = json!({"name": "web", "namespace": "default"});
    world.create(
        "replicationcontrollers",
        json!({"metadata": meta, "spec": spec}),
    );
    world.settle(&[&ReplicationControllers]);
    world
}

/// Conformance: `rc-adopt`.
#[test]
fn a_replication_controller_adopts_a_matching_pod_without_a_controller() {
    let world = world_with_replication_controller();
    assert_eq!(world.names::<Pod>().len(), 2);
    let owner = world.get("pods/default/stray").unwrap()["metadata"]["ownerReferences"][0].clone();
    assert_eq!(
        (&owner["kind"], &owner["apiVersion"]),
        (&json!("ReplicationController"), &json!("v1"))
    );
    let object = world.get("replicationcontrollers/default/web").unwrap();
    assert_eq!(object["spec"]["selector"], json!({"app": "web"}));
    assert_eq!(object["status"]["replicas"], 2);
}

/// Conformance: `rc-release`.
#[test]
fn a_replication_controller_releases_and_replaces_a_pod_that_stops_matching() {
    let mut world = world_with_replication_controller();
    world.merge(
        "pods/default/stray",
        json!({"metadata": {"labels": {"app": "debug"}}}),
    );
    world.settle(&[&ReplicationControllers]);
    let metadata = world.get("pods/default/stray").unwrap()["metadata"].clone();
    assert_eq!(metadata["ownerReferences"], Value::Null);
    assert_eq!(world.names::<Pod>().len(), 3);
}

#[test]
fn counts_ready_and_available_pods() {
    let mut world = world(2);
    world.patch(
        "replicasets.apps/default/web",
        json!({"spec": {"minReadySeconds": 10}}),
    );
    world.run_pods();
    world.settle(&[&ReplicaSets]);
    assert_eq!(status(&world)["readyReplicas"], 2);
    assert_eq!(status(&world)["availableReplicas"], Value::Null);
    world.advance_clock(Duration::from_secs(4));
    let outcome = ReplicaSets.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
    assert_eq!(outcome.unwrap().requeue_after, Some(Duration::from_secs(6)));
    world.advance_clock(Duration::from_secs(6));
    world.settle(&[&ReplicaSets]);
    assert_eq!(status(&world)["availableReplicas"], 2);
}

#[test]
fn replaces_failed_and_terminating_pods() {
    let mut world = world(2);
    let names = world.names::<Pod>();
    world.merge(
        &format!("pods/default/{}", names[0]),
        json!({"status": {"phase": "Failed"}}),
    );
    let terminating = json!({"metadata": {"deletionTimestamp": world.now, "finalizers": ["x/y"]}});
    world.merge(&format!("pods/default/{}", names[1]), terminating);
    world.settle(&[&ReplicaSets]);
    assert_eq!(
        world.names::<Pod>().len(),
        4,
        "both old pods should have a replacement"
    );
    assert_eq!(status(&world)["replicas"], 2);
    assert_eq!(status(&world)["terminatingReplicas"], 1);
}

#[test]
fn pods_that_fail_again_and_again_are_replaced_slowly_and_cleaned_up() {
    let mut world = world(50);
    let fail_all = |world: &mut World| {
        for (key, pod) in world.pods() {
            if pod
                .status
                .as_ref()
                .and_then(|status| status.phase.as_deref())
                != Some("Failed")
            {
                let status = json!({"status": {"phase": "Failed", "reason": "OutOfpods"}});
                world.merge(&format!("pods/default/{}", key.name), status);
            }
        }
    };
    fail_all(&mut world);
    world.settle(&[&ReplicaSets]);
    assert_eq!(
        world.names::<Pod>().len(),
        20,
        "only the newest failed pods should stay"
    );
    world.advance_clock(Duration::from_secs(10));
    world.reconcile(&ReplicaSets, &key("web"));
    assert_eq!(
        world.names::<Pod>().len(),
        30,
        "ten new pods should be added to the 20 failed pods"
    );
    fail_all(&mut world);
    world.settle(&[&ReplicaSets]);
    assert_eq!(world.names::<Pod>().len(), 20);
    // After a long time without failures, all missing pods are created at once.
    world.advance_clock(Duration::from_secs(600));
    world.settle(&[&ReplicaSets]);
    assert_eq!(world.names::<Pod>().len(), 20 + 50);
}

/// A ReplicaSet adopts a matching pod without a controller, and releases it when its labels no longer match.
///
/// Conformance: `replicaset-adopt-release`.
#[test]
fn a_replica_set_adopts_and_releases_pods_by_their_labels() {
    let mut world = World::new();
    world.create("pods", pod("stray", json!({"app": "web"})));
    world.create("pods", pod("other", json!({"app": "db"})));
    let spec = json!({
        "replicas": 1,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template(&json!({"app": "web"}), "web:1"),
    });
    let set = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
    let uid = world.create("replicasets.apps", set);
    world.settle(&[&ReplicaSets]);
    assert_eq!(world.names::<Pod>(), ["other", "stray"]);
    let store_key = "pods/default/stray";
    let owners =
        |world: &World| world.get(store_key).unwrap()["metadata"]["ownerReferences"].clone();
    assert_eq!(owners(&world)[0]["uid"], uid);
    assert_eq!(status(&world)["replicas"], 1);

    world.merge(store_key, json!({"metadata": {"labels": {"app": "debug"}}}));
    world.settle(&[&ReplicaSets]);
    assert_eq!(owners(&world), Value::Null);
    assert_eq!(
        world.names::<Pod>().len(),
        3,
        "the released pod is replaced"
    );
}

/// A ReplicaSet can be scaled up and given a new image. Only pods that are created afterwards get the new image.
///
/// Conformance: `replicaset-replace-patch`.
#[test]
fn a_replica_set_can_be_scaled_up_and_given_a_new_image() {
    let mut world = world(1);
    let store_key = "replicasets.apps/default/web";
    for (replicas, image) in [(2, "web:1"), (3, "web:2")] {
        let template = template(&json!({"app": "web"}), image);
        world.patch(
            store_key,
            json!({"spec": {"replicas": replicas, "template": template}}),
        );
        world.settle(&[&ReplicaSets]);
        world.run_pods();
        world.settle(&[&ReplicaSets]);
        assert_eq!(status(&world)["readyReplicas"], replicas);
    }
    let pods = world.pods();
    let images = pods
        .iter()
        .map(|(_, pod)| pod.spec.as_ref().unwrap().containers[0].image.as_deref());
    assert_eq!(images.filter(|image| *image == Some("web:2")).count(), 1);
}

#[test]
fn deletes_the_least_useful_pods_first() {
    let mut world = world(6);
    let names = world.names::<Pod>();
    // Pods 0 and 1 share a node. Pod 2 has its own node. Pod 3 is bound but pending. Pod 4 is running but not ready.
    // Pod 5 has no node.
    world.run_pod(&names[0], "n1");
    world.advance_clock(Duration::from_secs(1));
    world.run_pod(&names[1], "n1");
    world.run_pod(&names[2], "n2");
    world.merge(
        &format!("pods/default/{}", names[3]),
        json!({"spec": {"nodeName": "n3"}}),
    );
    let running = json!({"spec": {"nodeName": "n4"}, "status": {"phase": "Running"}});
    world.merge(&format!("pods/default/{}", names[4]), running);
    for (replicas, deleted_index) in [(5, 5), (4, 3), (3, 4), (2, 1), (1, 2)] {
        world.patch(
            "replicasets.apps/default/web",
            json!({"spec": {"replicas": replicas}}),
        );
        world.settle(&[&ReplicaSets]);
        let pod = world.get(&format!("pods/default/{}", names[deleted_index]));
        let is_deleted = pod.is_none_or(|p| !p["metadata"]["deletionTimestamp"].is_null());
        assert!(
            is_deleted,
            "at {replicas} replicas pod {deleted_index} should be gone"
        );
        world.remove_terminating_pods();
        assert_eq!(world.names::<Pod>().len(), replicas);
    }
}

#[test]
fn creates_no_pods_in_a_terminating_namespace() {
    let mut world = World::new();
    world.create("namespaces", json!({"metadata": {"name": "mine"}}));
    let spec = json!({
        "replicas": 1,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template(&json!({"app": "web"}), "web:1"),
    });
    let meta = json!({"name": "web", "namespace": "mine"});
    world.create(
        "replicasets.apps",
        json!({ "metadata": meta, "spec": spec }),
    );
    world.delete("namespaces//mine", "Background");
    world.settle(&[&ReplicaSets]);
    assert!(world.pods().is_empty());
}

#[test]
fn a_changed_pod_queues_its_owner_and_an_orphan_queues_its_adopters() {
    let mut world = world(1);
    world.create("pods", pod("stray", json!({"app": "web"})));
    let change = |name: &str, owners| kagero_resource::cache::Change {
        kind_prefix: "pods".into(),
        key: key(name),
        uid: String::new(),
        owners,
        is_deleted_or_deleting: false,
        deletion_progressed: false,
        labels_before: None,
    };
    let owner = kagero_resource::cache::Owner {
        kind: "ReplicaSet".into(),
        name: "gone".into(),
        uid: "u".into(),
        controller: true,
    };
    assert_eq!(
        ReplicaSets.adopters(&key("stray"), &world.cache, None).keys,
        [key("web")]
    );
    world.create("pods", pod("other", json!({"app": "db"})));
    assert!(!ReplicaSets.may_adopt(&change("other", vec![]), &world.cache));
    assert!(ReplicaSets.may_adopt(&change("stray", vec![]), &world.cache));
    assert_eq!(
        ReplicaSets.keys_for(&change("x", vec![owner]), &world.cache),
        [key("gone")]
    );
    assert_eq!(world.names::<ReplicaSet>(), ["web"]);
}

#[test]
fn pods_of_a_large_template_are_created_in_small_batches() {
    let mut world = World::new();
    let mut count_pods_in_first_batch = |name: &str, variables: usize, value_bytes: usize| {
        let mut template = template(&json!({"app": name}), "web:1");
        let value = "v".repeat(value_bytes);
        let variable = |n: usize| json!({"name": format!("V{n}"), "value": value});
        let variables: Vec<_> = (0..variables).map(variable).collect();
        template["spec"]["containers"][0]["env"] = json!(variables);
        let selector = json!({"matchLabels": {"app": name}});
        let spec = json!({"replicas": 600, "selector": selector, "template": template});
        let meta = json!({"name": name, "namespace": "default"});
        world.create("replicasets.apps", json!({"metadata": meta, "spec": spec}));
        let outcome =
            ReplicaSets.reconcile(&world.cache, &key(name), world.now, &mut world.entropy);
        let writes = outcome.unwrap().writes;
        let pods = writes
            .iter()
            .filter(|w| w.request.resource.plural == "pods");
        pods.count()
    };
    assert_eq!(count_pods_in_first_batch("usual", 5, 1), 500);
    let large_template_pods = count_pods_in_first_batch("large", 1_000, 1);
    assert!(
        (10..40).contains(&large_template_pods),
        "{large_template_pods}"
    );
    let largest_template_pods = count_pods_in_first_batch("largest", 1_000, 1_000);
    assert!(
        (1..10).contains(&largest_template_pods),
        "{largest_template_pods}"
    );
}

/// A termination notice announces that the node's machine will soon be stopped. New pods on that node would be evicted
/// at once, and so would their replacements.
#[test]
fn creates_no_pods_if_the_template_names_a_node_with_a_termination_notice() {
    let mut world = World::new();
    let notice = TerminationNotice {
        incarnation: "0a".into(),
        since: world.now,
        deadline: world.now + Duration::from_secs(600),
    };
    let annotations = json!({INCARNATION: "0a", TERMINATION_NOTICE: notice.encode()});
    world.create(
        "nodes",
        json!({"metadata": {"name": "n1", "annotations": annotations}}),
    );
    let mut template = template(&json!({"app": "web"}), "web:1");
    template["spec"]["nodeName"] = json!("n1");
    let selector = json!({"matchLabels": {"app": "web"}});
    let spec = json!({"replicas": 2, "selector": selector, "template": template});
    let meta = json!({"name": "web", "namespace": "default"});
    world.create("replicasets.apps", json!({"metadata": meta, "spec": spec}));
    world.settle(&[&ReplicaSets]);
    assert!(world.pods().is_empty());
    world.patch("nodes//n1", json!({"metadata": {"annotations": null}}));
    world.settle(&[&ReplicaSets]);
    assert_eq!(world.pods().len(), 2);
}

#[test]
fn adopters_of_a_pod_are_found_in_batches() {
    let mut world = World::new();
    world.create("pods", pod("stray", json!({"app": "s0700"})));
    for n in 0..1_200 {
        let labels = json!({"app": format!("s{n:04}")});
        let selector = json!({"matchLabels": labels});
        let spec = json!({"replicas": 0, "selector": selector, "template": template(&labels, "i")});
        let meta = json!({"name": format!("s{n:04}"), "namespace": "default"});
        world.create("replicasets.apps", json!({"metadata": meta, "spec": spec}));
    }
    let (mut last, mut found) = (None, Vec::new());
    for batch_count in 1.. {
        let batch = ReplicaSets.adopters(&key("stray"), &world.cache, last.as_ref());
        found.extend(batch.keys);
        last = batch.last;
        if last.is_none() {
            assert_eq!(batch_count, 3);
            break;
        }
    }
    assert_eq!(found, [key("s0700")]);
}
