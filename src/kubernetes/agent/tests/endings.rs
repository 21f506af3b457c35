//! Tests containers that stay ended in a pod that lives on.

use kagero_resource::cache::endings::{self, COMPLETED, RESTART};

use super::halt::play;
use super::*;

const NEXT_PROCESS: &str = "restart-agent; send-inventory; assign-full-set p; wait 1";

/// A world that runs the pod `p`, with the init container `init` and these containers.
fn world_with(annotations: &Value, names: &[&str]) -> World {
    let container = |name: &&str| json!({"name": name, "image": "i:1"});
    let containers: Vec<_> = names.iter().map(container).collect();
    let spec = json!({"containers": containers, "initContainers": [container(&"init")]});
    let mut world = World::new();
    play(&mut world, &format!("send-inventory; define-pod p {spec}"));
    world.pods.get_mut("p").unwrap()["metadata"]["annotations"] = annotations.clone();
    play(&mut world, "assign-full-set p; exit-container p init 0");
    world
}

fn stored(world: &World) -> k8s_openapi::api::core::v1::Pod {
    serde_json::from_value(world.pods["p"].clone()).unwrap()
}

fn is_ready(world: &World) -> bool {
    kagero_resource::cache::pods::is_ready(&stored(world))
}

#[test]
fn a_container_runs_as_often_as_docker_would_run_it() {
    for (rule, code, expected) in [
        ("c=no", 0, 1),
        ("c=no", 137, 1),
        ("c=on-failure", 0, 1),
        ("c=on-failure:2", 1, 3),
        ("c=on-failure", 1, 5),
        ("other=no", 0, 5),
    ] {
        let mut world = world_with(&json!({RESTART: rule}), &["c"]);
        let round = format!("exit-container p c {code}; wait 45");
        let output = play(&mut world, &[&*round; 4].join("; "));
        let runs = 1 + output.matches("start-container c#").count();
        assert_eq!(runs, expected, "{rule} {code}");
        assert_eq!(endings::has_ended(&stored(&world)), expected < 5);
        assert_eq!(is_ready(&world), expected == 5);
        assert_eq!(world.pods["p"]["status"]["phase"], "Running");
    }
}

#[test]
fn an_end_outlasts_the_process_and_the_boot_and_keeps_an_address() {
    for loss in ["wait 1", "kill-sandbox p", "lose-containers p"] {
        for code in [0, 3] {
            let mut world = world_with(&json!({RESTART: "c=no"}), &["c"]);
            play(&mut world, &format!("exit-container p c {code}"));
            let output = play(
                &mut world,
                &format!("{loss}; {NEXT_PROCESS}; {NEXT_PROCESS}"),
            );
            assert!(!output.contains("start-container"), "{loss}: {output}");
            assert!(world.inventory.sandboxes.iter().any(|it| it.running));
            assert!(endings::has_ended(&stored(&world)));
            assert_eq!(endings::is_complete(&stored(&world)), code == 0);
            assert_eq!(world.pods["p"]["status"]["phase"], "Running");
        }
    }
}

#[test]
fn what_did_not_end_by_itself_starts_again() {
    let halt = |world: &mut World| {
        world.hanging_operation = Some("stop-container".to_owned());
        world.agent.halt(Duration::from_hours(1));
        play(world, "wait 1; exit-container p c 0; unblock p");
        assert!(!endings::has_ended(&stored(world)));
    };
    let power_cut = |world: &mut World| drop(play(world, "lose-containers p"));
    let unseen_shutdown = |world: &mut World| {
        world.exit_containers(|_| true, 0);
        world.inventory.sandboxes.clear();
    };
    let causes: [fn(&mut World); 3] = [halt, power_cut, unseen_shutdown];
    for cause in causes {
        let mut world = world_with(&json!({RESTART: "c=no"}), &["c"]);
        cause(&mut world);
        play(
            &mut world,
            &format!("{NEXT_PROCESS}; exit-container p init 0; wait 1"),
        );
        assert!(is_ready(&world));
    }
}

#[test]
fn what_has_completed_in_the_replaced_pod_does_not_start() {
    let mut world = world_with(&json!({RESTART: "c=no", COMPLETED: "c"}), &["c"]);
    play(&mut world, NEXT_PROCESS);
    assert!(world.inventory.containers.is_empty());
    assert!(endings::is_complete(&stored(&world)));
}

#[test]
fn only_a_failure_makes_a_shared_pod_unready() {
    for code in [0, 1] {
        let mut world = world_with(&json!({RESTART: "b=no"}), &["a", "b"]);
        play(&mut world, &format!("exit-container p b {code}; wait 1"));
        assert_eq!(endings::ended(&stored(&world)).collect::<Vec<_>>(), ["b"]);
        assert_eq!(is_ready(&world), code == 0);
    }
}
