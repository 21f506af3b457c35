//! Tests sleep with gates that obey at once, and pods that each take 250 MiB of a machine's 1,024.

use kagero_resource::cache::endings::RESTART;
use kagero_resource::cache::sleep::{SLEEP_AFTER, SLEEPS_ALONG};

use super::halt::play;
use super::*;

const POD_BYTES: u64 = 250 << 20;

fn world_with(uids: &[&str]) -> World {
    let mut world = World::new();
    play(&mut world, "send-inventory");
    for uid in uids {
        let spec = json!({"containers": [{"name": "c", "image": "i:latest"}]});
        play(&mut world, &format!("define-pod {uid} {spec}"));
        world.pods.get_mut(*uid).unwrap()["metadata"]["annotations"] =
            json!({SLEEP_AFTER: "100s", RESTART: "c=no"});
    }
    note_memory(&mut world);
    play(&mut world, &format!("assign-full-set {}", uids.join(" ")));
    world
}

fn running(world: &World) -> Vec<String> {
    let containers = world.inventory.containers.iter();
    let running = containers.filter(|it| matches!(it.state, ContainerState::Running { .. }));
    Vec::from_iter(
        running
            .map(|it| it.pod.uid.clone())
            .collect::<BTreeSet<_>>(),
    )
}

fn note_memory(world: &mut World) {
    let capacity = 1 << 30;
    let available = capacity - POD_BYTES * running(world).len() as u64;
    world.agent.set_free_memory(Some(Supply {
        available,
        capacity,
    }));
}

/// Lets time pass, while these pods have visitors. Returns the operations.
fn pass(world: &mut World, seconds: u32, visited: &[&str]) -> String {
    pass_with(world, seconds, visited, true)
}

fn pass_with(world: &mut World, seconds: u32, visited: &[&str], listens: bool) -> String {
    let mut output = String::new();
    for _ in 0..seconds {
        let gates = world
            .agent
            .gates(world.now)
            .map(|(uid, id, _, order)| (uid.clone(), id.to_owned(), order.state));
        for (uid, sandbox_id, state) in gates.collect::<Vec<_>>() {
            let report = GateReport {
                state,
                was_visited: visited.contains(&&*uid),
                clients: Vec::new(),
                listens: listens && state != GateState::Closed,
                has_fixed_port: listens,
            };
            world.agent.on_gate_report(&uid, &sandbox_id, Ok(report));
        }
        let used = Usage {
            cpu_nanos: 0,
            memory_bytes: POD_BYTES,
        };
        let usage = running(world).into_iter().map(|uid| PodUsage {
            uid,
            containers: [("c".to_owned(), used)].into(),
        });
        world
            .agent
            .note_usage(&usage.collect::<Vec<_>>(), world.now);
        note_memory(world);
        output += &play(world, "wait 1");
    }
    output
}

/// The container's waiting reason, whether it is ready, and its restarts.
fn shown(world: &World, uid: &str) -> Value {
    let status = &world.pods[uid]["status"]["containerStatuses"][0];
    json!([
        status["state"]["waiting"]["reason"],
        status["ready"],
        status["restartCount"]
    ])
}

#[test]
fn a_pod_sleeps_through_a_new_process_and_a_reboot_and_wakes_without_a_pull() {
    for fault in ["wait 0", "restart-agent", "kill-sandbox p; restart-agent"] {
        let mut world = world_with(&["p"]);
        pass(&mut world, 150, &["p"]);
        pass(&mut world, 95, &[]);
        assert_eq!(running(&world), ["p"]);
        pass(&mut world, 10, &[]);
        play(
            &mut world,
            &format!("{fault}; send-inventory; assign-full-set p"),
        );
        pass(&mut world, 5, &[]);
        assert!(running(&world).is_empty(), "{fault}");
        assert_eq!(shown(&world, "p"), json!(["Asleep", true, 0]), "{fault}");
        let output = pass(&mut world, 1, &["p"]);
        assert!(output.contains("i:latest IfNotPresent"), "{output}");
        assert_eq!(shown(&world, "p"), json!([null, true, 0]), "{fault}");
    }
}

#[test]
fn a_pod_that_does_not_listen_after_its_sleep_is_not_ready_until_it_does() {
    let mut world = world_with(&["p"]);
    pass(&mut world, 110, &[]);
    pass_with(&mut world, 95, &["p"], false);
    assert_eq!(shown(&world, "p"), json!([null, true, 0]));
    let output = pass_with(&mut world, 300, &[], false);
    assert_eq!(shown(&world, "p"), json!([null, false, 0]));
    assert_eq!(output.matches("has not woken").count(), 1, "{output}");
    pass(&mut world, 2, &[]);
    assert_eq!(shown(&world, "p"), json!([null, true, 0]));
    pass(&mut world, 110, &[]);
    assert_eq!(shown(&world, "p"), json!(["Asleep", true, 0]));
}

#[test]
fn a_new_process_knows_which_pod_must_listen() {
    for fault in ["restart-agent", "lose-containers p; restart-agent"] {
        let restart = format!("{fault}; send-inventory; assign-full-set p");
        // While it sleeps, while it wakes, and after it has failed to.
        for seconds in [0, 20, 110] {
            let mut world = world_with(&["p"]);
            pass(&mut world, 110, &[]);
            pass_with(&mut world, seconds, &["p"], false);
            play(&mut world, &restart);
            pass_with(
                &mut world,
                1,
                if seconds == 0 { &["p"] } else { &[] },
                false,
            );
            if seconds < 100 {
                pass_with(&mut world, 110, &[], false);
            }
            let is_ready = |world: &World| shown(world, "p")[1] == true;
            assert!(!is_ready(&world), "{fault} after {seconds} s");
            pass(&mut world, 2, &[]);
            assert!(is_ready(&world), "{fault} after {seconds} s");
        }
    }
}

#[test]
fn a_pod_that_has_never_listened_need_not_after_a_restart() {
    let mut world = world_with(&["p"]);
    pass_with(&mut world, 1, &["p"], false);
    pass_with(&mut world, 170, &[], false);
    assert!(running(&world).is_empty());
    play(
        &mut world,
        "restart-agent; send-inventory; assign-full-set p",
    );
    pass_with(&mut world, 150, &["p"], false);
    assert_eq!(shown(&world, "p"), json!([null, true, 0]));
}

/// Lets the pod fall asleep, and starts a new process that hears of no leader.
fn restart_without_leader(world: &mut World, fault: &str) {
    pass(world, 110, &[]);
    assert!(running(world).is_empty());
    play(world, "assign p");
    let saved = world.agent.take_unsaved_sleepers().unwrap();
    pass(world, 10, &[]);
    assert_eq!(world.agent.take_unsaved_sleepers(), None);
    play(world, &format!("{fault}; restart-agent"));
    world.agent.inherit_sleepers(&saved, world.now).unwrap();
    play(world, "send-inventory");
    pass(world, 10, &[]);
    assert!(running(world).is_empty());
    assert_eq!(world.agent.take_unsaved_sleepers(), None);
}

#[test]
fn a_new_process_wakes_a_pod_before_it_has_a_leader() {
    let mut world = world_with(&["p"]);
    play(&mut world, r#"define-config-map m {"k":"v"}"#);
    world.pods.get_mut("p").unwrap()["spec"]["containers"][0]["envFrom"] =
        json!([{"configMapRef": {"name": "m"}}]);
    play(&mut world, "assign p");
    restart_without_leader(&mut world, "wait 0");
    let restarts = shown(&world, "p")[2].clone();
    pass(&mut world, 1, &["p"]);
    assert_eq!(running(&world), ["p"]);
    play(&mut world, "assign-full-set p");
    assert_eq!(shown(&world, "p"), json!([null, true, restarts]));
    play(&mut world, "assign-full-set");
    assert!(running(&world).is_empty());
    assert_eq!(world.agent.take_unsaved_sleepers(), Some(Vec::new()));
}

#[test]
fn only_a_leader_brings_back_a_pod_after_a_reboot_or_with_a_lease() {
    for (before, fault) in [
        ("wait 0", "kill-sandbox p; lose-containers p"),
        ("make-unique p; assign p; grant-lease 999", "wait 0"),
    ] {
        let mut world = world_with(&["p"]);
        play(&mut world, before);
        restart_without_leader(&mut world, fault);
        pass(&mut world, 10, &["p"]);
        assert!(running(&world).is_empty(), "{before}");
        assert_eq!(world.agent.counts().active, 0, "{before}");
    }
}

#[test]
fn a_node_without_pods_that_may_sleep_saves_none() {
    let mut world = World::new();
    play(
        &mut world,
        r#"send-inventory; define-pod p {"containers":[{"name":"c","image":"i"}]}; assign-full-set p"#,
    );
    world.agent.set_services(ServiceLinks::default());
    assert_eq!(running(&world), ["p"]);
    assert_eq!(world.agent.take_unsaved_sleepers(), None);
}

#[test]
fn a_sleep_that_no_leader_has_heard_of_does_not_end_the_service() {
    let mut world = world_with(&["p"]);
    let stored = world.pods.clone();
    pass(&mut world, 110, &[]);
    world.pods = stored;
    play(
        &mut world,
        "restart-agent; send-inventory; assign-full-set p",
    );
    pass(&mut world, 1, &[]);
    assert_eq!(running(&world), ["p"]);
}

#[test]
fn the_longest_idle_makes_room_and_a_pod_without_a_turn_says_so() {
    let mut world = world_with(&["a", "b", "c", "d"]);
    pass(&mut world, 200, &[]);
    assert!(running(&world).is_empty());
    for uid in ["b", "a", "c", "d"] {
        pass(&mut world, 1, &[uid]);
        pass(&mut world, 5, &[]);
    }
    assert_eq!(running(&world), ["a", "c", "d"]);

    pass(&mut world, 110, &["a", "b", "c", "d"]);
    assert_eq!(shown(&world, "b"), json!(["WaitingForMemory", false, 0]));
    pass(&mut world, 6, &["a", "b", "d"]);
    assert_eq!(running(&world), ["a", "b", "d"]);
    assert_eq!(shown(&world, "b"), json!([null, true, 0]));
}

#[test]
fn a_pod_wakes_for_good_when_it_loses_its_annotation_or_its_gate() {
    for loses_gate in [false, true] {
        let mut world = world_with(&["p"]);
        pass(&mut world, 110, &[]);
        if loses_gate {
            let sandbox_id = world.agent.sandbox_id("p").unwrap();
            world
                .agent
                .on_gate_report("p", &sandbox_id, Err("no".to_owned()));
            assert!(play(&mut world, "wait 200").contains("CannotSleep"));
        } else {
            world.pods.get_mut("p").unwrap()["metadata"]["annotations"].take();
            play(&mut world, "assign p");
            pass(&mut world, 200, &[]);
        }
        assert_eq!(running(&world), ["p"]);
    }
}

/// Makes the pods one group. The first has the second as its client, and so on.
fn chain(uids: &[&str]) -> World {
    let mut world = world_with(uids);
    for uid in uids {
        world.pods.get_mut(*uid).unwrap()["metadata"]["labels"] =
            json!({"app.kubernetes.io/part-of": "shop"});
    }
    play(&mut world, &format!("assign {}", uids.join(" ")));
    pass(&mut world, 10, &[]);
    for (index, sandbox) in (1..).zip(&mut world.inventory.sandboxes) {
        sandbox.ips = vec![[10, 42, 0, index].into()];
    }
    play(&mut world, "send-inventory");
    for [server, client] in uids.array_windows() {
        let sandbox = |uid| {
            world
                .inventory
                .sandboxes
                .iter()
                .find(|it| it.pod.uid == uid)
                .unwrap()
        };
        let report = GateReport {
            state: GateState::Open,
            was_visited: false,
            clients: sandbox(*client).ips.clone(),
            listens: true,
            has_fixed_port: true,
        };
        world
            .agent
            .on_gate_report(server, &sandbox(*server).id, Ok(report));
    }
    world
}

#[test]
fn clients_stop_before_their_servers_and_start_after_them() {
    let order = |output: String, operation: &str| -> Vec<String> {
        let lines = output.lines().filter_map(|it| it.split_once(operation));
        lines.map(|(uid, _)| uid.trim().to_owned()).collect()
    };
    let mut world = chain(&["db", "app", "web"]);
    assert_eq!(
        order(pass(&mut world, 110, &[]), "stop-container"),
        ["web", "app", "db"]
    );
    assert_eq!(
        order(pass(&mut world, 5, &["web"]), "start-container"),
        ["db", "app", "web"]
    );
}

#[test]
fn a_failure_while_the_group_wakes_does_not_end_a_service() {
    let mut world = chain(&["db", "app"]);
    pass(&mut world, 110, &[]);
    pass(&mut world, 1, &["app"]);
    play(&mut world, "exit-container db c 1");
    pass(&mut world, 15, &[]);
    assert_eq!(running(&world), ["app", "db"]);
    play(&mut world, "exit-container db c 1");
    pass(&mut world, 60, &[]);
    assert_eq!(running(&world), ["app"]);
}

#[test]
fn a_worker_wakes_for_good_when_its_site_leaves_the_machine() {
    let mut world = chain(&["web", "worker"]);
    world.pods.get_mut("worker").unwrap()["metadata"]["annotations"][SLEEPS_ALONG] = json!("true");
    play(&mut world, "assign worker");
    pass(&mut world, 110, &[]);
    assert!(running(&world).is_empty());
    play(&mut world, "unassign web");
    pass(&mut world, 300, &[]);
    assert_eq!(running(&world), ["worker"]);
}
