//! A roll-out from its start to its end, and the status that tells of it.

use super::*;

#[test]
fn a_deployment_gets_its_pods_whatever_the_length_of_its_name() {
    for length in [1, 52, 53, 62, 63, 64, 120, 242, 243, 253] {
        let mut world = World::new();
        let name = "d".repeat(length);
        let object = json!({
            "metadata": {"name": name, "namespace": "default"},
            "spec": {
                "replicas": 3,
                "selector": {"matchLabels": {"app": "web"}},
                "template": template(&json!({"app": "web"}), "web:1"),
            },
        });
        world.create("deployments.apps", object);
        settle_all(&mut world);
        let pods = world.names::<Pod>();
        assert_eq!(pods.len(), 3, "{length}");
        assert!(pods.iter().all(|pod| pod.len() <= 63), "{pods:?}");
        let deployment = world.get(&format!("deployments.apps/default/{name}"));
        assert_eq!(deployment.unwrap()["status"]["readyReplicas"], 3);
    }
}

#[test]
fn the_first_roll_out_creates_one_replica_set_and_completes() {
    let mut world = world(&json!({}));
    world.settle(&CONTROLLERS);
    assert_eq!(
        condition(&world, "Available").1,
        "MinimumReplicasUnavailable"
    );
    assert_eq!(condition(&world, "Progressing").1, "ReplicaSetUpdated");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 4"]);
    assert_eq!(revision(&world), "1");
    let status = world.get(DEPLOYMENT).unwrap()["status"].clone();
    assert_eq!(status["replicas"], 4);
    assert_eq!(status["updatedReplicas"], 4);
    assert_eq!(status["terminatingReplicas"], 0);
    assert_eq!(status["availableReplicas"], 4);
    assert_eq!(status["unavailableReplicas"], Value::Null);
    assert_eq!(status["observedGeneration"], 1);
    assert_eq!(
        condition(&world, "Available"),
        ("True".into(), "MinimumReplicasAvailable".into())
    );
    assert_eq!(
        condition(&world, "Progressing"),
        ("True".into(), "NewReplicaSetAvailable".into())
    );
    let set = world.names::<ReplicaSet>().remove(0);
    assert_eq!(
        world.events[0],
        format!("ScalingReplicaSet Scaled up replica set {set} from 0 to 4")
    );
    let set = world
        .get(&format!("replicasets.apps/default/{set}"))
        .unwrap();
    let hash = &set["metadata"]["labels"]["pod-template-hash"];
    assert_eq!(
        set["metadata"]["name"],
        format!("web-{}", hash.as_str().unwrap())
    );
    assert_eq!(
        &set["spec"]["selector"]["matchLabels"]["pod-template-hash"],
        hash
    );
    assert_eq!(
        set["metadata"]["annotations"]["deployment.kubernetes.io/desired-replicas"],
        "4"
    );
    assert_eq!(
        set["metadata"]["annotations"]["deployment.kubernetes.io/max-replicas"],
        "5"
    );
}

#[test]
fn a_new_template_gets_a_new_replica_set_and_a_rollback_reuses_the_old_one() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    set_image(&mut world, "web:2");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 4"]);
    assert_eq!(revision(&world), "2");
    set_image(&mut world, "web:1");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 4", "web:2 0"]);
    assert_eq!(revision(&world), "3");
    let sets = world.cache.list::<ReplicaSet>();
    let histories: Vec<_> = sets
        .filter_map(|(_, set)| {
            let annotations = set.metadata.annotations.as_ref()?;
            annotations
                .get("deployment.kubernetes.io/revision-history")
                .cloned()
        })
        .collect();
    assert_eq!(histories, ["1"]);
    assert_eq!(condition(&world, "Progressing").1, "NewReplicaSetAvailable");
}

#[test]
fn a_roll_out_whose_pods_never_become_ready_stalls_and_times_out() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    set_image(&mut world, "broken");
    world.settle(&CONTROLLERS);
    world.remove_terminating_pods();
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["broken 2", "web:1 3"]);
    let outcome = Deployments.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
    assert_eq!(
        outcome.unwrap().requeue_after,
        Some(Duration::from_secs(601))
    );
    world.advance_clock(Duration::from_secs(601));
    world.settle(&CONTROLLERS);
    assert_eq!(
        condition(&world, "Progressing"),
        ("False".into(), "ProgressDeadlineExceeded".into())
    );
    assert_eq!(condition(&world, "Available").0, "True");
    set_image(&mut world, "web:1");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["broken 0", "web:1 4"]);
    assert_eq!(condition(&world, "Progressing").1, "NewReplicaSetAvailable");
}

/// Conformance: `deployment-recreate`.
#[test]
fn recreate_starts_new_pods_after_the_last_old_pod_is_gone() {
    let mut world = world(&json!({"strategy": {"type": "Recreate", "rollingUpdate": null}}));
    settle_all(&mut world);
    set_image(&mut world, "web:2");
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["web:1 0"]);
    assert_eq!(
        world.pods().len(),
        4,
        "the old pods should still be terminating"
    );
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 4"]);
}

/// Conformance: `deployment-rollover`.
#[test]
fn a_new_template_during_a_roll_out_replaces_both_earlier_templates() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    set_image(&mut world, "broken");
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["broken 2", "web:1 3"]);
    set_image(&mut world, "web:2");
    settle_all(&mut world);
    assert_eq!(
        replica_set_sizes(&world),
        ["broken 0", "web:1 0", "web:2 4"]
    );
}

/// Conformance: `deployment-lifecycle`.
#[test]
fn the_status_follows_each_change_of_a_deployment() {
    let mut world = world(&json!({}));
    let ready = |world: &World| world.get(DEPLOYMENT).unwrap()["status"]["readyReplicas"].clone();
    settle_all(&mut world);
    assert_eq!(ready(&world), 4);
    set_image(&mut world, "web:2");
    world.patch(
        DEPLOYMENT,
        json!({"spec": {"replicas": 2}, "metadata": {"labels": {"a": "b"}}}),
    );
    settle_all(&mut world);
    assert_eq!(ready(&world), 2);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 2"]);
    // A wrong status, which another client has written, is corrected.
    world.merge(DEPLOYMENT, json!({"status": {"readyReplicas": 9}}));
    settle_all(&mut world);
    assert_eq!(ready(&world), 2);
    world.delete(DEPLOYMENT, "Background");
    assert!(world.get(DEPLOYMENT).is_none());
}
