//! Device plug-ins that are missing or fail.

use kagero_records::devices::{DeviceTrouble, DeviceTroubleKind};
use kagero_records::vitals::Vitals;
use serde_json::json;

use super::{Lab, assert_has};

#[test]
fn a_pod_without_its_devices_names_the_plugin() {
    let mut lab = Lab::new();
    let container = json!({"name": "c", "image": "web:1", "resources": {"limits": {"a.io/gpu": "1"}, "requests": {"a.io/gpu": "1"}}});
    lab.create("pods", "one", json!({"containers": [container]}));
    assert_has(
        &lab.expect(1, &["DevicePluginMissing"]).cause,
        "no device plug-in offers a.io/gpu",
    );
    lab.world.merge(
        "nodes//n1",
        json!({"status": {"capacity": {"a.io/gpu": "1"}}}),
    );
    lab.expect(1, &["PodsUnschedulable"]);
    let vitals = |kind| Vitals {
        devices: vec![DeviceTrouble {
            resource: "a.io/gpu".to_owned(),
            kind,
            message: "its words".to_owned(),
        }],
        ..Vitals::default()
    };
    lab.set_vitals("n1", vitals(DeviceTroubleKind::Unhealthy));
    lab.expect(2, &["DevicesUnhealthy", "PodsUnschedulable"]);
    lab.set_vitals("n1", vitals(DeviceTroubleKind::Plugin));
    lab.set_waiting("one", "CreateContainerError", "waiting");
    assert_has(
        &lab.expect(2, &["DevicePluginFailing", "PodsCannotStart"])
            .cause,
        "its words",
    );
    lab.set_vitals("n1", Vitals::default());
    lab.run_pods_on("n1");
    lab.expect_well();
}
