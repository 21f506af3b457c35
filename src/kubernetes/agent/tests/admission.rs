//! Tests which pods a node rejects because of their host ports.

use super::*;

/// Assigns a pod with this port. Returns its phase, or the reason if it has one.
fn assign(world: &mut World, uid: &str, mut port: Value) -> String {
    port["containerPort"] = json!(80);
    let spec = json!({"containers": [{"name": "c", "image": "i:1", "ports": [port]}]});
    let pod = pod_json(uid, &spec.to_string()).unwrap();
    world.pods.insert(uid.into(), pod);
    world.send_desired(false, &[uid], Vec::new());
    let status = &world.pods[uid]["status"];
    let outcome = status["reason"].as_str().or(status["phase"].as_str());
    outcome.unwrap().to_owned()
}

fn empty_node() -> World {
    let mut world = World::new();
    world.feed(world.inventory_input());
    world.send_desired(true, &[], Vec::new());
    world
}

#[test]
fn a_pod_fails_if_its_host_port_is_taken() {
    let mut world = empty_node();
    let at = |address: &str| json!({"hostPort": 81, "hostIP": address});
    for (uid, port, expected) in [
        ("a", json!({"hostPort": 80}), "Running"),
        ("b", json!({"hostPort": 80, "protocol": "TCP"}), "NodePorts"),
        (
            "c",
            json!({"hostPort": 80, "hostIP": "10.0.0.1"}),
            "NodePorts",
        ),
        ("d", json!({"hostPort": 80, "protocol": "UDP"}), "Running"),
        ("e", at("10.0.0.1"), "Running"),
        ("f", at("10.0.0.2"), "Running"),
        ("g", at("10.0.0.2"), "NodePorts"),
        ("h", at("0.0.0.0"), "NodePorts"),
    ] {
        assert_eq!(assign(&mut world, uid, port), expected, "{uid}");
    }
    let status = &world.pods["b"]["status"];
    assert_eq!(status["phase"], "Failed");
    assert!(status["message"].as_str().unwrap().contains("80/TCP"));
    assert_eq!(status["containerStatuses"], Value::Null);
}

#[test]
fn the_port_of_a_pod_that_is_ending_is_not_taken() {
    let mut world = empty_node();
    assign(&mut world, "old", json!({"hostPort": 80}));
    world.hanging_operation = Some("stop-container".to_owned());
    let metadata = &mut world.pods.get_mut("old").unwrap()["metadata"];
    metadata["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    world.send_desired(false, &["old"], Vec::new());
    assert_eq!(
        assign(&mut world, "new", json!({"hostPort": 80})),
        "Running"
    );
}

#[test]
fn after_a_restart_the_port_stays_with_the_pod_that_runs() {
    let mut world = empty_node();
    assign(&mut world, "old", json!({"hostPort": 80}));
    let spec = world.pods["old"]["spec"].to_string();
    let pod = pod_json("new", &spec).unwrap();
    world.pods.insert("new".into(), pod);
    world.agent = Agent::new(node());
    world.feed(world.inventory_input());
    world.send_desired(true, &["new", "old"], Vec::new());
    assert_eq!(world.pods["old"]["status"]["phase"], "Running");
    assert_eq!(world.pods["new"]["status"]["reason"], "NodePorts");
}
