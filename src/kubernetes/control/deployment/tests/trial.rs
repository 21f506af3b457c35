//! Old pods stay until the new ones have passed their trial.

use kagero_resource::cache::pods::node_name;

use super::*;

/// Lets each pod with the image be ready for three seconds, and then crash.
fn start_and_crash(world: &mut World, image: &str) {
    let mut pods = world.pods();
    pods.retain(|(_, pod)| json!(pod.spec)["containers"][0]["image"] == image);
    for (key, _) in &pods {
        world.run_pod(&key.name, "n1");
    }
    world.settle(&CONTROLLERS);
    world.advance_clock(Duration::from_secs(3));
    world.settle(&CONTROLLERS);
    for (key, _) in &pods {
        let conditions = json!([{"type": "Ready", "status": "False"}]);
        world.merge(
            &format!("pods/{key}"),
            json!({"status": {"conditions": conditions}}),
        );
    }
    world.settle(&CONTROLLERS);
}

#[test]
fn a_crash_loop_replaces_no_pod_and_times_out() {
    let mut world = world(&json!({"replicas": 1}));
    settle_all(&mut world);
    set_image(&mut world, "crash:1");
    world.settle(&CONTROLLERS);
    for _ in 0..4 {
        start_and_crash(&mut world, "crash:1");
        world.advance_clock(Duration::from_secs(200));
    }
    assert_eq!(replica_set_sizes(&world), ["crash:1 1", "web:1 1"]);
    assert_eq!(
        condition(&world, "Progressing").1,
        "ProgressDeadlineExceeded"
    );
    world.patch(DEPLOYMENT, json!({"spec": {"paused": true}}));
    start_and_crash(&mut world, "crash:1");
    assert_eq!(replica_set_sizes(&world), ["crash:1 1", "web:1 1"]);
    // The next version arrives just when the crashing one is ready.
    for (key, pod) in world.pods().iter().filter(|(_, pod)| !is_ready(pod)) {
        world.run_pod(&key.name, node_name(pod).unwrap());
    }
    world.patch(DEPLOYMENT, json!({"spec": {"paused": false}}));
    set_image(&mut world, "crash:2");
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world).last().unwrap(), "web:1 1");
}

#[test]
fn only_a_roll_out_waits_for_a_trial() {
    let mut world = world(&json!({"replicas": 1}));
    let start = |world: &mut World| {
        world.settle(&CONTROLLERS);
        world.run_pods();
        world.settle(&CONTROLLERS);
        let outcome =
            Deployments.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
        let available = world.get(DEPLOYMENT).unwrap()["status"]["availableReplicas"].clone();
        (available, outcome.unwrap().requeue_after)
    };
    assert_eq!(start(&mut world), (json!(1), None));
    set_image(&mut world, "web:2");
    assert_eq!(start(&mut world), (json!(2), Some(TRIAL_END)));
    world.advance_clock(TRIAL_END);
    assert_eq!(start(&mut world), (json!(1), None));
}
