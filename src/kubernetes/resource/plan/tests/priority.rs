//! Tests PriorityClasses, the priorities of pods, and scheduling gates.

use serde_json::json;

use super::{Cluster, body, merge, pod, post, put};

/// Conformance: `priorityclass-api`.
#[test]
fn the_description_of_a_priority_class_can_change_but_not_its_value() {
    let mut cluster = Cluster::new();
    let class = json!({"metadata": {"name": "high"}, "value": 1_000});
    let mut class = cluster.create("priorityclasses", class);
    assert_eq!(class["preemptionPolicy"], "PreemptLowerPriority");
    class["description"] = json!("first description");
    cluster
        .send(&put("priorityclasses", "high", class))
        .unwrap();
    let patch = json!({"description": "second description"});
    let reply = cluster
        .send(&merge("priorityclasses", "high", patch))
        .unwrap();
    assert_eq!(body(&reply)["description"], "second description");
    let patch = json!({"value": 2_000});
    let refused = cluster
        .send(&merge("priorityclasses", "high", patch))
        .unwrap_err();
    assert_eq!(refused.code, 422);
    assert!(
        refused
            .message
            .ends_with("value: Forbidden: may not be changed in an update.")
    );
}

#[test]
fn a_pod_gets_its_priority_from_its_class() {
    let mut cluster = Cluster::new();
    let pod_of_class = |name: &str, class: &str| {
        let mut pod = pod(name);
        pod["spec"]["priorityClassName"] = json!(class);
        pod
    };
    assert_eq!(cluster.create("pods", pod("plain"))["spec"]["priority"], 0);
    let critical_pod = cluster.create("pods", pod_of_class("a", "system-node-critical"));
    assert_eq!(critical_pod["spec"]["priority"], 2_000_001_000);
    let refused = cluster
        .send(&post("pods", pod_of_class("b", "missing")))
        .unwrap_err();
    assert_eq!(refused.code, 403);
    let default_class = |name: &str| json!({"metadata": {"name": name}, "value": 7, "globalDefault": true, "preemptionPolicy": "Never"});
    cluster.create("priorityclasses", default_class("usual"));
    let second_default_error = cluster
        .send(&post("priorityclasses", default_class("other")))
        .unwrap_err();
    assert!(
        second_default_error
            .message
            .contains("usual is already marked as default")
    );
    let pod_with_default_class = cluster.create("pods", pod("c"));
    let spec = &pod_with_default_class["spec"];
    assert_eq!(
        (
            &spec["priority"],
            &spec["priorityClassName"],
            &spec["preemptionPolicy"]
        ),
        (&json!(7), &json!("usual"), &json!("Never"))
    );
    let mut with_own_priority = pod("d");
    with_own_priority["spec"]["priority"] = json!(8);
    assert_eq!(
        cluster
            .send(&post("pods", with_own_priority))
            .unwrap_err()
            .code,
        403
    );
    // When a client sends its manifest again, the fields that the server filled in are missing. They must keep their
    // values.
    let mut manifest = pod_with_default_class.clone();
    for field in ["priority", "preemptionPolicy", "priorityClassName"] {
        manifest["spec"].as_object_mut().unwrap().remove(field);
    }
    cluster.send(&put("pods", "c", manifest)).unwrap();
    assert_eq!(cluster.get("pods", "c").unwrap()["spec"]["priority"], 7);
}

#[test]
fn a_pod_cannot_be_bound_until_its_scheduling_gates_are_removed() {
    let mut cluster = Cluster::new();
    let mut gated_pod = pod("p");
    gated_pod["spec"]["schedulingGates"] = json!([{"name": "example.com/a"}]);
    let created = cluster.create("pods", gated_pod);
    assert_eq!(
        created["status"]["conditions"][0]["reason"],
        "SchedulingGated"
    );
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
    let bind = super::request("pods", Some("p/binding"), super::Verb::Create(binding));
    assert_eq!(cluster.send(&bind).unwrap_err().code, 409);
    let add_gate = json!({"spec": {"schedulingGates": [{"name": "example.com/a"}, {"name": "example.com/b"}]}});
    assert_eq!(
        cluster
            .send(&merge("pods", "p", add_gate))
            .unwrap_err()
            .code,
        422
    );
    let remove_gates = json!({"spec": {"schedulingGates": null, "nodeSelector": {"disk": "ssd"}}});
    cluster.send(&merge("pods", "p", remove_gates)).unwrap();
    // Once the gates are gone, the node selector can no longer change.
    let late_change = json!({"spec": {"nodeSelector": {"disk": "ssd", "zone": "a"}}});
    assert_eq!(
        cluster
            .send(&merge("pods", "p", late_change))
            .unwrap_err()
            .code,
        422
    );
    cluster.send(&bind).unwrap();
}
