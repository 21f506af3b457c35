//! Storage drivers that are missing or fail.

use kagero_csi::report::REPORT;
use serde_json::{Value, json};

use super::{Lab, assert_has};

#[test]
fn a_pod_without_its_volume_names_the_driver() {
    let mut lab = Lab::new();
    let container =
        json!({"name": "c", "image": "web:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    lab.create(
        "pods",
        "one",
        json!({"containers": [container], "volumes": [{"name": "v", "csi": {"driver": "a.io"}}]}),
    );
    lab.run_pods_on("n1");
    lab.set_waiting("one", "ContainerCreating", "waiting");
    assert_has(
        &lab.expect(3, &["StorageDriverMissing"]).cause,
        "a.io is not registered on node n1",
    );
    let report = |troubles: Value| {
        json!(
            json!({"incarnation": "1", "drivers": {"a.io": {"nodeId": "1"}}, "troubles": troubles})
                .to_string()
        )
    };
    lab.annotate("nodes//n1", REPORT, report(json!({"a.io": "it hangs"})));
    lab.set_waiting("one", "FailedMount", "no answer");
    assert_has(
        &lab.expect(3, &["StorageDriverFailing", "PodsCannotStart"])
            .cause,
        "a.io: it hangs",
    );
    lab.annotate("nodes//n1", REPORT, report(json!({})));
    lab.run_pods_on("n1");
    lab.expect_well();
}
