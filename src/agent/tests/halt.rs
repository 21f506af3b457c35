//! Tests what a node does without a leader: it halts its pods, and keeps the tied ones running.

use kagero_resource::cache::pods::TIED;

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
        ("", "set-leader-term 1 1; assign-full-set p", 0),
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
