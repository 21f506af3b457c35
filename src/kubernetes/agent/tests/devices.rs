//! Tests what the agent tells the ledger of devices.

use super::*;

#[test]
fn a_pod_has_its_devices_until_its_last_container_has_ended() {
    let mut world = World::new();
    world.feed(world.inventory_input());
    assert!(
        world.agent.may_use_devices("p"),
        "no leader has said whether it is wanted"
    );
    assert_eq!(world.agent.wanted_devices(), None);
    let resources =
        json!({"limits": {"a.io/gpu": "2", "a.io/none": "0", "cpu": "1", "hugepages-2Mi": "2Mi"}});
    let sidecar =
        json!({"name": "side", "image": "i:1", "resources": resources, "restartPolicy": "Always"});
    let init = json!({"name": "init", "image": "i:1", "resources": resources});
    let spec =
        json!({"initContainers": [sidecar, init], "containers": [{"name": "c", "image": "i:1"}]});
    world
        .pods
        .insert("p".into(), pod_json("p", &spec.to_string()).unwrap());
    world.send_desired(true, &["p"], Vec::new());
    let wish = |name| {
        world
            .agent
            .device_wish("p", name)
            .map(|it| (it.is_init, json!(it.counts)))
    };
    let counts = json!({"a.io/gpu": 2});
    assert_eq!(
        ["side", "init", "c"].map(wish),
        [Some((false, counts.clone())), Some((true, counts)), None]
    );
    assert_eq!(json!(world.agent.wanted_devices()), json!(["a.io/gpu"]));

    world.hanging_operation = Some("stop-container".to_owned());
    world.send_desired(false, &[], vec!["p".to_owned()]);
    assert!(world.agent.may_use_devices("p") && !world.agent.may_use_devices("unknown"));
    world.inventory.containers.clear();
    world.feed(world.inventory_input());
    assert!(!world.agent.may_use_devices("p"));
}
