//! Scaling, also during a roll-out or a pause.

use super::*;

#[test]
fn scaling_changes_the_only_replica_set_at_once() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 10}}));
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["web:1 10"]);
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 0}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0"]);
    assert_eq!(condition(&world, "Available").0, "True");
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 2}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 2"]);
}

/// Conformance: `deployment-proportional`.
#[test]
fn scaling_during_a_roll_out_keeps_the_ratio_of_the_replica_sets() {
    let bounds = json!({"maxSurge": 3, "maxUnavailable": 2});
    let mut world = world(&json!({"replicas": 10, "strategy": {"rollingUpdate": bounds}}));
    settle_all(&mut world);
    set_image(&mut world, "broken");
    for _ in 0..5 {
        world.settle(&CONTROLLERS);
        world.remove_terminating_pods();
    }
    assert_eq!(replica_set_sizes(&world), ["broken 5", "web:1 8"]);
    // This is the example "Proportional scaling" from Kubernetes' documentation. Scaling from 10 to 15 replicas grows
    // the ReplicaSets from 8 to 11 and from 5 to 7.
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 15}}));
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["broken 7", "web:1 11"]);
}

#[test]
fn a_paused_deployment_scales_but_does_not_roll() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    world.patch(DEPLOYMENT, json!({"spec": {"paused": true}}));
    set_image(&mut world, "web:2");
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 5}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 5"]);
    assert_eq!(
        condition(&world, "Progressing"),
        ("Unknown".into(), "DeploymentPaused".into())
    );
    world.patch(DEPLOYMENT, json!({"spec": {"paused": false}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 5"]);
    assert_eq!(condition(&world, "Progressing").1, "NewReplicaSetAvailable");
}
