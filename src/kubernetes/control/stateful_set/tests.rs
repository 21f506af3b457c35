//! Tests how a StatefulSet creates, updates and deletes its pods and their volume claims.

use super::*;
use crate::GarbageCollector;
use crate::trial::TRIAL_END;
use crate::world::{Reconcile, World, template};

const SET_KEY: &str = "statefulsets.apps/default/db";

/// A world with the StatefulSet `db` of three replicas. `spec_overrides` is merged into the set's spec.
fn world(spec_overrides: Value) -> World {
    let mut world = World::new();
    let mut set = json!({"metadata": {"name": "db", "namespace": "default"}, "spec": {
        "replicas": 3,
        "serviceName": "db",
        "selector": {"matchLabels": {"app": "db"}},
        "template": template(&json!({"app": "db"}), "db:1"),
    }});
    json_patch::merge(&mut set["spec"], &spec_overrides);
    world.create("statefulsets.apps", set);
    world.settle(&[&StatefulSets]);
    world
}

/// Runs enough rounds to finish any rollout. Each round removes deleted pods, starts new pods and reconciles.
fn run_to_completion(world: &mut World) {
    for _ in 0..20 {
        world.remove_terminating_pods();
        world.run_pods();
        world.advance_clock(TRIAL_END);
        world.settle(&[&StatefulSets]);
    }
}

fn images(world: &World) -> Vec<String> {
    let image = |pod: &Pod| {
        pod.spec.as_ref().unwrap().containers[0]
            .image
            .clone()
            .unwrap()
    };
    world.pods().iter().map(|(_, pod)| image(pod)).collect()
}

fn set_image(world: &mut World, image: &str) {
    let containers = json!([{"name": "c", "image": image}]);
    world.patch(
        SET_KEY,
        json!({"spec": {"template": {"spec": {"containers": containers}}}}),
    );
}

fn set_unready(world: &mut World, pod: &str) {
    let conditions = json!([{"type": "Ready", "status": "False"}]);
    world.merge(
        &format!("pods/default/{pod}"),
        json!({"status": {"conditions": conditions}}),
    );
}

fn scale(world: &mut World, replicas: i32) {
    world.patch(SET_KEY, json!({"spec": {"replicas": replicas}}));
    world.settle(&[&StatefulSets]);
}

/// Names of the pods that are not being deleted.
fn live_pods(world: &World) -> Vec<String> {
    let pods = world
        .pods()
        .into_iter()
        .filter(|(_, pod)| !is_terminating(pod));
    pods.map(|(key, _)| key.name).collect()
}

/// Conformance: `statefulset-ordered`.
#[test]
fn pods_are_created_and_deleted_one_at_a_time_by_ordinal() {
    let mut world = world(json!({}));
    for pod_count in 1..=3 {
        assert_eq!(
            live_pods(&world).len(),
            pod_count,
            "each pod should wait until the previous pod is ready"
        );
        world.run_pods();
        world.settle(&[&StatefulSets]);
    }
    assert_eq!(live_pods(&world), ["db-0", "db-1", "db-2"]);
    let pod = world.get("pods/default/db-1").unwrap();
    assert_eq!(
        (&pod["spec"]["hostname"], &pod["spec"]["subdomain"]),
        (&json!("db-1"), &json!("db"))
    );
    assert_eq!(pod["metadata"]["labels"][POD_NAME_LABEL], "db-1");
    assert_eq!(pod["metadata"]["labels"][POD_INDEX_LABEL], "1");
    set_unready(&mut world, "db-0");
    scale(&mut world, 4);
    assert_eq!(
        live_pods(&world).len(),
        3,
        "an unready pod should block scaling up"
    );
    scale(&mut world, 0);
    assert_eq!(
        live_pods(&world).len(),
        2,
        "an unready pod should not block scaling down to zero"
    );
    // In each round, the deleted pod ends, and the controller deletes the next pod.
    for expected_live_pods in [1, 0, 0] {
        world.remove_terminating_pods();
        world.settle(&[&StatefulSets]);
        assert_eq!(live_pods(&world).len(), expected_live_pods);
    }
}

#[test]
fn scaling_down_halts_while_a_pod_is_not_ready() {
    let mut world = world(json!({}));
    run_to_completion(&mut world);
    set_unready(&mut world, "db-0");
    scale(&mut world, 1);
    assert_eq!(live_pods(&world).len(), 3);
    world.run_pod("db-0", "n1");
    world.settle(&[&StatefulSets]);
    assert_eq!(live_pods(&world), ["db-0", "db-1"]);
}

/// Conformance: `statefulset-parallel`.
#[test]
fn parallel_scaling_does_not_wait_for_pods_to_become_ready() {
    let mut world = world(json!({"podManagementPolicy": "Parallel"}));
    assert_eq!(live_pods(&world).len(), 3);
    scale(&mut world, 5);
    assert_eq!(live_pods(&world).len(), 5);
    scale(&mut world, 1);
    assert_eq!(live_pods(&world), ["db-0"]);
}

#[test]
fn of_two_claim_templates_with_one_name_only_the_last_counts() {
    let claim = |size: &str| {
        json!({"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}})
    };
    let world = world(json!({"volumeClaimTemplates": [claim("1Gi"), claim("2Gi")]}));
    let claim = world
        .get("persistentvolumeclaims/default/data-db-0")
        .unwrap();
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "2Gi");
    assert_eq!(live_pods(&world), ["db-0"]);
}

#[test]
fn a_negative_history_limit_keeps_all_revisions() {
    let mut world = world(json!({"revisionHistoryLimit": -1}));
    set_image(&mut world, "db:2");
    run_to_completion(&mut world);
    assert_eq!(
        world
            .names::<kagero_resource::cache::CachedRevision>()
            .len(),
        2
    );
}

#[test]
fn a_revision_has_its_hash_in_the_label_that_kubernetes_uses() {
    let world = world(json!({}));
    let status = world.get(SET_KEY).unwrap()["status"].clone();
    let name = status["updateRevision"].as_str().unwrap();
    let revision = world.get(&format!("controllerrevisions.apps/default/{name}"));
    let expected = json!({"app": "db", "controller.kubernetes.io/hash": name.strip_prefix("db-")});
    assert_eq!(revision.unwrap()["metadata"]["labels"], expected);
}

#[test]
fn a_failed_pod_is_created_again_with_the_same_name() {
    let mut world = world(json!({"replicas": 1}));
    world.run_pods();
    let uid = |world: &World| world.get("pods/default/db-0").unwrap()["metadata"]["uid"].clone();
    let old_uid = uid(&world);
    world.merge("pods/default/db-0", json!({"status": {"phase": "Failed"}}));
    world.settle(&[&StatefulSets]);
    assert!(live_pods(&world).is_empty());
    run_to_completion(&mut world);
    assert_eq!(live_pods(&world), ["db-0"]);
    assert_ne!(uid(&world), old_uid);
}

/// A new template is rolled out one pod at a time. A return to the old template reuses the old revision.
///
/// Conformance: `statefulset-rolling`.
#[test]
fn a_new_template_is_rolled_out_one_pod_at_a_time() {
    let mut world = world(json!({}));
    run_to_completion(&mut world);
    let first_status = world.get(SET_KEY).unwrap()["status"].clone();
    assert_eq!(
        first_status["currentRevision"],
        first_status["updateRevision"]
    );
    assert_eq!(
        (
            &first_status["readyReplicas"],
            &first_status["updatedReplicas"]
        ),
        (&json!(3), &json!(3))
    );
    set_image(&mut world, "db:2");
    for expected in [
        vec!["db-0", "db-1"],
        vec!["db-0", "db-2"],
        vec!["db-1", "db-2"],
    ] {
        world.settle(&[&StatefulSets]);
        assert_eq!(
            live_pods(&world),
            expected,
            "pods should be replaced one at a time, highest ordinal first"
        );
        world.remove_terminating_pods();
        world.settle(&[&StatefulSets]);
        world.run_pods();
        world.settle(&[&StatefulSets]);
        assert_eq!(
            live_pods(&world).len(),
            3,
            "the new pod has only just started"
        );
        world.advance_clock(TRIAL_END);
    }
    run_to_completion(&mut world);
    assert_eq!(images(&world), ["db:2"; 3]);
    let second_status = world.get(SET_KEY).unwrap()["status"].clone();
    assert_ne!(
        second_status["currentRevision"],
        first_status["currentRevision"]
    );
    set_image(&mut world, "db:1");
    run_to_completion(&mut world);
    let third_status = world.get(SET_KEY).unwrap()["status"].clone();
    assert_eq!(
        third_status["currentRevision"], first_status["currentRevision"],
        "the first revision should be reused"
    );
}

/// Only the pods whose ordinal is at least `partition` get the new template.
///
/// Conformance: `statefulset-partition`.
#[test]
fn a_partition_limits_an_update_to_the_higher_ordinals() {
    let strategy = json!({"rollingUpdate": {"partition": 2}});
    let mut world = world(json!({ "updateStrategy": strategy }));
    run_to_completion(&mut world);
    set_image(&mut world, "db:2");
    run_to_completion(&mut world);
    assert_eq!(images(&world), ["db:1", "db:1", "db:2"]);
    for pod in ["db-0", "db-2"] {
        world.remove(&format!("pods/default/{pod}"));
        world.settle(&[&StatefulSets]);
        run_to_completion(&mut world);
    }
    assert_eq!(
        images(&world),
        ["db:1", "db:1", "db:2"],
        "each pod should be recreated with its previous image"
    );
    world.patch(
        SET_KEY,
        json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}}),
    );
    run_to_completion(&mut world);
    assert_eq!(images(&world), ["db:2"; 3]);
}

#[test]
fn pod_ordinals_start_at_the_configured_number() {
    let mut world = world(json!({"replicas": 2, "ordinals": {"start": 5}}));
    run_to_completion(&mut world);
    assert_eq!(live_pods(&world), ["db-5", "db-6"]);
}

#[test]
fn volume_claims_outlive_their_pod_and_are_deleted_only_by_scaling_down() {
    let claim = json!({"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let retention = json!({"whenScaled": "Delete", "whenDeleted": "Retain"});
    let mut world = world(json!({
        "replicas": 2, "volumeClaimTemplates": [claim], "persistentVolumeClaimRetentionPolicy": retention}));
    run_to_completion(&mut world);
    let claims = ["data-db-0", "data-db-1"];
    assert_eq!(world.names::<PersistentVolumeClaim>(), claims);
    let volumes = world.get("pods/default/db-1").unwrap()["spec"]["volumes"].clone();
    assert_eq!(volumes[0]["name"], "data");
    assert_eq!(
        volumes[0]["persistentVolumeClaim"]["claimName"],
        "data-db-1"
    );
    world.remove("pods/default/db-1");
    run_to_completion(&mut world);
    assert_eq!(world.names::<PersistentVolumeClaim>(), claims);
    scale(&mut world, 1);
    run_to_completion(&mut world);
    world.settle(&[&GarbageCollector::<PersistentVolumeClaim>::default()]);
    let remaining_claims = world.cache.list::<PersistentVolumeClaim>();
    let remaining_claims =
        remaining_claims.filter(|(_, claim)| claim.metadata.deletion_timestamp.is_none());
    assert_eq!(
        remaining_claims.count(),
        1,
        "the surplus pod's claim should be deleted"
    );
}

/// Regression test: one reconciliation used to build the claims of 500 pods, which took gigabytes of memory.
#[test]
fn one_reconciliation_creates_fewer_pods_if_their_claims_are_large() {
    let annotations = json!({"a": "x".repeat(200_000)});
    let claim = json!({"metadata": {"name": "data", "annotations": annotations},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let spec =
        json!({"replicas": 0, "podManagementPolicy": "Parallel", "volumeClaimTemplates": [claim]});
    let mut world = world(spec);
    world.patch(SET_KEY, json!({"spec": {"replicas": 500}}));
    let key = ObjectKey::new("default", "db");
    let outcome = StatefulSets.reconcile(&world.cache, &key, world.now, &mut world.entropy);
    let writes = outcome.unwrap().writes.len();
    assert!((100..200).contains(&writes), "{writes}");
}

#[test]
fn an_update_takes_as_many_pods_as_may_be_unavailable() {
    for (max, unready, expected) in [
        (json!(2), &[][..], "db-0 db-1 db-2"),
        (json!("70%"), &[], "db-0 db-1"),
        (json!("1%"), &[], "db-0 db-1 db-2 db-3"),
        (json!(2), &["db-1"], "db-0 db-2 db-3"),
        (json!(1), &["db-0", "db-1"], "db-0 db-2 db-3 db-4"),
    ] {
        let strategy = json!({"rollingUpdate": {"maxUnavailable": max}});
        let mut world = world(
            json!({"replicas": 5, "podManagementPolicy": "Parallel", "updateStrategy": strategy}),
        );
        run_to_completion(&mut world);
        for pod in unready {
            set_unready(&mut world, pod);
        }
        set_image(&mut world, "db:2");
        world.settle(&[&StatefulSets]);
        assert_eq!(live_pods(&world).join(" "), expected, "{max}");
        run_to_completion(&mut world);
        assert_eq!(images(&world), ["db:2"; 5]);
    }
}
