//! Which ReplicaSets a Deployment adopts, keeps, and refuses to create.

use super::*;

/// Conformance: `deployment-history-limit`.
#[test]
fn old_replica_sets_beyond_the_history_limit_are_deleted() {
    let mut world = world(&json!({"revisionHistoryLimit": 2}));
    for image in ["web:1", "web:2", "web:3", "web:4", "web:5"] {
        set_image(&mut world, image);
        settle_all(&mut world);
    }
    assert_eq!(replica_set_sizes(&world), ["web:3 0", "web:4 0", "web:5 4"]);
    world.patch(DEPLOYMENT, json!({"spec": {"revisionHistoryLimit": 0}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:5 4"]);
}

/// A settled cluster that began with the Deployment and with a matching ReplicaSet `stray` that had no owner.
fn world_with_orphan(image: &str) -> World {
    let mut world = world(&json!({}));
    let set = json!({
        "metadata": {"name": "stray", "namespace": "default", "labels": {"app": "web"}},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template(&json!({"app": "web"}), image)},
    });
    world.create("replicasets.apps", set);
    settle_all(&mut world);
    world
}

#[test]
fn matching_replica_sets_are_adopted() {
    let world = world_with_orphan("web:1");
    assert_eq!(world.names::<ReplicaSet>(), ["stray"]);
    assert_eq!(replica_set_sizes(&world), ["web:1 4"]);
}

/// A Deployment adopts a ReplicaSet that has a different template, and replaces the pods of that ReplicaSet.
///
/// Conformance: `deployment-rolling`.
#[test]
fn a_deployment_adopts_a_replica_set_and_replaces_its_pods() {
    let world = world_with_orphan("web:0");
    let stray = world.get("replicasets.apps/default/stray").unwrap();
    assert_eq!(
        stray["metadata"]["ownerReferences"][0]["kind"],
        "Deployment"
    );
    assert_eq!(replica_set_sizes(&world), ["web:0 0", "web:1 4"]);
    assert!(world.pods().iter().all(|(_, pod)| is_ready(pod)));
}

/// No pod ever becomes ready, so no roll-out completes.
#[test]
fn the_number_of_revisions_is_limited_even_if_no_roll_out_completes() {
    let mut world = world(&json!({"revisionHistoryLimit": 2}));
    world.settle(&CONTROLLERS);
    for n in 2..40 {
        set_image(&mut world, &format!("web:{n}"));
        world.settle(&CONTROLLERS);
        world.remove_terminating_pods();
        world.settle(&CONTROLLERS);
    }
    let replica_set_sizes = replica_set_sizes(&world);
    // During a roll-out, the default limit of ten old ReplicaSets applies, instead of the lower limit in the spec.
    assert!(
        (2..=12).contains(&replica_set_sizes.len()),
        "{replica_set_sizes:?}"
    );
}

/// Validation rejects this selector, so the Deployment can only come from a snapshot of an earlier Kagero version.
#[test]
fn no_replica_set_is_created_for_a_selector_with_the_hash_label() {
    let mut world = world(&json!({"paused": true, "replicas": 0}));
    let labels = json!({"app": "web", "pod-template-hash": "x"});
    let spec = json!({
        "paused": null,
        "selector": {"matchLabels": labels},
        "template": template(&labels, "web:1"),
    });
    world.merge(DEPLOYMENT, json!({ "spec": spec }));
    let result = Deployments.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("pod-template-hash")
    );
}

#[test]
fn extreme_counts_that_a_client_wrote_do_not_overflow() {
    for count in [i32::MIN, i32::MAX] {
        let mut world = world(&json!({}));
        world.settle(&CONTROLLERS);
        let name = world.names::<ReplicaSet>().remove(0);
        let annotations = json!({"deployment.kubernetes.io/revision": i64::MAX.to_string()});
        let status = json!({"replicas": count, "availableReplicas": count, "readyReplicas": count});
        let patch = json!({"metadata": {"annotations": annotations}, "status": status});
        world.merge(&format!("replicasets.apps/default/{name}"), patch);
        let opposite_extreme = !count;
        let status = json!({"replicas": count, "updatedReplicas": opposite_extreme});
        world.merge(DEPLOYMENT, json!({ "status": status }));
        world.reconcile(&Deployments, &key("web"));
        set_image(&mut world, "web:2");
        for _ in 0..3 {
            world.reconcile(&Deployments, &key("web"));
        }
        assert_eq!(world.names::<ReplicaSet>().len(), 2);
    }
}
