//! Tests the fields of a pod's status that the scripts do not print.

use super::*;

/// A node that has got the pod `p`.
fn world_with(spec: &Value) -> World {
    let mut world = World::new();
    let pod = pod_json("p", &spec.to_string()).unwrap();
    world.pods.insert("p".into(), pod);
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    world
}

#[test]
fn a_container_that_never_ran_reports_the_unix_epoch_as_its_start_time() {
    let mut world = World::new();
    world.now = Duration::from_secs(1_000_000);
    let spec = r#"{"restartPolicy":"Never","containers":[{"name":"bad","image":"i:1"}]}"#;
    world.pods.insert("p".into(), pod_json("p", spec).unwrap());
    world.failures.insert("bad".into(), Failure::Start);
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    let terminated = "/status/containerStatuses/0/state/terminated";
    let first = world.pods["p"].pointer(terminated).unwrap().clone();
    assert_eq!(first["reason"], "StartError");
    assert_eq!(first["startedAt"], "1970-01-01T00:00:00Z");
    assert_eq!(first["finishedAt"], "1970-01-12T13:46:40Z");
    // A restarted agent knows only the pod's stored status, and should report the same state.
    world.agent = Agent::new(node());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    assert_eq!(world.pods["p"].pointer(terminated), Some(&first));
}

#[test]
fn after_a_reboot_a_pod_does_not_get_the_address_of_its_node() {
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i:1"}]});
    let mut world = world_with(&spec);
    world.inventory = Inventory::default();
    world.agent = Agent::new(node());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    let status = &world.pods["p"]["status"];
    assert_eq!(status["phase"], "Failed");
    assert_eq!(status["podIP"], "172.17.0.2");
}

#[test]
fn a_failed_pod_says_so_in_its_conditions_and_keeps_its_resources() {
    let resources = json!({"requests": {"cpu": "10m"}});
    let container = json!({"name": "c", "image": "i:1", "resources": resources});
    let mut world = world_with(&json!({"restartPolicy": "Never", "containers": [container]}));
    world.exit_containers(|_| true, 1);
    world.feed(world.inventory_input());
    let status = &world.pods["p"]["status"];
    assert_eq!(status["containerStatuses"][0]["resources"], resources);
    let conditions = status["conditions"].as_array().unwrap();
    for name in ["Ready", "ContainersReady"] {
        let condition = conditions.iter().find(|c| c["type"] == name).unwrap();
        assert_eq!(condition["reason"], "PodFailed");
        assert_eq!(condition["message"], Value::Null);
    }
}

#[test]
fn a_volume_is_written_only_when_a_container_mounts_it() {
    let mut spec = json!({
        "containers": [{"name": "c", "image": "i:1", "volumeMounts": []}],
        "volumes": [{"name": "unused", "configMap": {"name": "absent"}}, {"name": "late", "emptyDir": {}}],
    });
    let mut world = world_with(&spec);
    assert_eq!(world.pods["p"]["status"]["phase"], "Running");
    assert!(!world.output.contains("write-volumes"), "{}", world.output);

    let mounts = json!([{"name": "late", "mountPath": "/late"}]);
    spec["ephemeralContainers"] = json!([{"name": "e", "image": "i:1", "volumeMounts": mounts}]);
    world.pods.get_mut("p").unwrap()["spec"] = spec;
    world.hanging_operation = Some("write-volumes".to_owned());
    world.send_desired(false, &["p"], Vec::new());
    assert!(world.output.contains("write-volumes 1"), "{}", world.output);
    assert!(!world.output.contains("start-container e#0"));
    world.finish_hanging_operations("p");
    assert!(world.output.contains("start-container e#0"));
}
