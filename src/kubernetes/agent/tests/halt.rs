//! Tests what a node does without a leader: it halts its pods, and keeps the tied ones running.

use kagero_resource::cache::pods::{MAY_RUN_TWICE, TIED};

use super::*;

const HOUR: Duration = Duration::from_hours(1);
const RESTART: &str = "restart-agent; send-inventory";

/// A world that knows the pod `p`, and has not assigned it yet.
fn world_with(policy: &str) -> World {
    let container =
        json!({"name": "c", "image": "i:1", "lifecycle": {"preStop": {"sleep": {"seconds": 5}}}});
    let spec = json!({"containers": [container], "restartPolicy": policy, "terminationGracePeriodSeconds": 90});
    let mut world = World::new();
    play(&mut world, &format!("send-inventory; define-pod p {spec}"));
    world
}

pub(super) fn play(world: &mut World, script: &str) -> String {
    for line in script.split("; ") {
        let mut words = line.split(' ');
        world
            .command(words.next().unwrap(), words.collect())
            .unwrap();
    }
    std::mem::take(&mut world.output)
}

#[test]
fn a_halted_pod_gets_its_hook_and_its_grace_period_and_runs_again() {
    let known = "assign-full-set p";
    for (before, deadline, stop) in [
        (known, HOUR, " c2 90s after Sleep(5s)\n"),
        (known, Duration::from_secs(21), " c2 20s after Sleep(5s)\n"),
        (RESTART, HOUR, " c2 90s\n"),
    ] {
        let mut world = world_with("Always");
        play(&mut world, &format!("{known}; {before}"));
        world.agent.halt(deadline);
        assert_eq!(world.agent.unfinished_halt(), Some(Duration::from_secs(90)));
        let output = play(&mut world, "wait 60");
        assert!(output.contains(stop), "{output}");
        assert_eq!(world.agent.unfinished_halt(), None);
        assert_eq!(play(&mut world, "print-inventory"), "c2 c#0 exited\n");
        play(&mut world, &format!("{RESTART}; {known}"));
        assert_eq!(world.agent.running_container_count(), 1);
    }
}

#[test]
fn an_exit_with_0_at_a_halt_is_no_success_even_if_no_leader_hears_of_it() {
    let stop = Operation::StopContainer {
        id: String::new(),
        grace: HOUR,
        hook: None,
    };
    for (policy, phase) in [("Never", "Failed"), ("OnFailure", "Running")] {
        for has_leader in [true, false] {
            let mut world = world_with(policy);
            play(&mut world, "assign-full-set p");
            let stored = world.pods.clone();
            world.hanging_operation = Some(stop.name().to_owned());
            world.agent.halt(HOUR);
            play(&mut world, "wait 1; exit-container p c 0; unblock p");
            assert_eq!(world.agent.unfinished_halt(), None);
            let conditions = world.pods["p"]["status"]["conditions"].to_string();
            assert_eq!(conditions.contains("DisruptionTarget"), policy == "Never");
            if !has_leader {
                world.pods = stored;
            }
            let output = play(&mut world, &format!("{RESTART}; assign-full-set p"));
            assert_eq!(world.pods["p"]["status"]["phase"], phase, "{output}");
            assert_eq!(
                world.agent.running_container_count(),
                usize::from(phase == "Running")
            );
        }
    }
}

#[test]
fn a_tied_pod_needs_no_lease_until_a_leader_does_not_know_of_the_tie() {
    let mut world = world_with("Always");
    for (uid, script, count) in [
        ("original", "make-unique p; assign-full-set p", 0),
        ("p", "assign p; wait 60", 1),
        ("p", RESTART, 1),
        ("", "set-leader-term 1 1; assign-full-set p; wait 4", 1),
        ("", "wait 1", 0),
    ] {
        world.pods.get_mut("p").unwrap()["metadata"]["annotations"] = json!({ TIED: uid });
        let output = play(&mut world, script);
        assert_eq!(
            world.agent.running_container_count(),
            count,
            "{script}: {output}"
        );
    }
}

fn assert_running(world: &mut World, script: &str, count: usize) {
    let output = play(world, script);
    let running = world.agent.running_container_count();
    assert_eq!(running, count, "{script}: {output}");
    assert!(count == 0 || !output.contains("stop-container"), "{output}");
}

#[test]
fn an_adopted_pod_runs_on_only_if_a_lease_follows() {
    let adoption = "assign-full-set p; wait 60; make-unique p; assign p; wait 4";
    for (next, count) in [
        ("grant-lease 74; wait 9", 1),
        ("restart-agent; send-inventory", 1),
        ("assign p; wait 1", 0),
        ("grant-lease 74; wait 10", 0),
    ] {
        let mut world = world_with("Always");
        assert_running(&mut world, adoption, 1);
        assert_running(&mut world, next, count);
    }
}

#[test]
fn an_adopted_pod_does_not_start_without_a_lease_after_a_reboot() {
    let mut world = world_with("Always");
    play(&mut world, "assign-full-set p; make-unique p; assign p");
    world.inventory.sandboxes[0].running = false;
    world.exit_containers(|_| true, 255);
    let reboot = "restart-agent loses-leases; send-inventory; assign-full-set p; wait 2";
    let output = play(&mut world, reboot);
    assert!(!output.contains("start-"), "{output}");
}

#[test]
fn an_orphan_needs_no_lease_and_survives_its_next_adoption() {
    let mut world = world_with("Always");
    let start = "make-unique p; assign-full-set p; grant-lease 10 allow-start";
    assert_running(&mut world, start, 1);
    world.pods.get_mut("p").unwrap()["metadata"]["ownerReferences"] = json!([]);
    assert_running(&mut world, "assign p; wait 60", 1);
    assert_running(&mut world, RESTART, 1);
    let adoption = "make-unique p; assign-full-set p; wait 1; grant-lease 71; wait 9";
    assert_running(&mut world, adoption, 1);
    assert_running(&mut world, "wait 1", 0);
}

#[test]
fn a_pod_that_may_run_twice_needs_a_lease_only_for_a_volume_that_others_can_write() {
    for (mut volume, count) in [
        (json!({"emptyDir": {}}), 1),
        (json!({"hostPath": {"path": "/data"}}), 0),
        (json!({"nfs": {"server": "s", "path": "/"}}), 0),
        (json!({"persistentVolumeClaim": {"claimName": "c"}}), 0),
    ] {
        let mut world = world_with("Always");
        volume["name"] = json!("v");
        let pod = world.pods.get_mut("p").unwrap();
        pod["metadata"]["annotations"] = json!({ MAY_RUN_TWICE: "true" });
        pod["spec"]["volumes"] = json!([volume]);
        let output = play(&mut world, "make-unique p; assign-full-set p; wait 60");
        assert_eq!(output.contains("WaitingForLease"), count == 0, "{output}");
        assert_running(&mut world, RESTART, count);
    }
}
