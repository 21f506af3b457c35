//! Tests that a pod gets default tolerations, and that they never count as its own.

use k8s_openapi::api::core::v1::Pod;

use super::*;
use crate::cache::taints::{NOT_READY, UNREACHABLE, is_default};

/// For each toleration, whether it is a default.
fn defaults(pod: &Value) -> Vec<bool> {
    let pod: Pod = serde_json::from_value(pod.clone()).unwrap();
    let tolerations = pod.spec.unwrap().tolerations.unwrap_or_default();
    tolerations.iter().map(is_default).collect()
}

#[test]
fn a_pod_gets_a_default_for_each_taint_that_it_does_not_tolerate() {
    let like_default = json!({"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5});
    for (own, expected) in [
        (json!([]), &[true, true][..]),
        (json!([like_default]), &[false, true]),
        (json!([{"operator": "Exists"}]), &[false]),
        (
            json!([{"operator": "Exists", "effect": "NoSchedule"}]),
            &[false, true, true],
        ),
    ] {
        let mut object = pod("a");
        object["spec"]["tolerations"] = own.clone();
        assert_eq!(
            defaults(&Cluster::new().create("pods", object)),
            expected,
            "{own}"
        );
    }
}

#[test]
fn defaults_stay_defaults_until_their_delay_is_changed() {
    let mut cluster = Cluster::new();
    let created = cluster.create("pods", pod("a"));
    assert_eq!(created["spec"]["tolerations"][0]["key"], NOT_READY);
    let mut copy = pod("copy");
    copy["spec"] = created["spec"].clone();
    assert_eq!(defaults(&cluster.create("pods", copy)), [true, true]);
    for sent in [created, pod("a")] {
        let replaced = body(&cluster.send(&put("pods", "a", sent)).unwrap());
        assert_eq!(defaults(&replaced), [true, true]);
        assert_eq!(replaced["metadata"]["generation"], 1);
    }
    let steps = json!([
        {"op": "add", "path": "/spec/tolerations/-", "value": {"key": "spot", "operator": "Exists"}},
        {"op": "replace", "path": "/spec/tolerations/0/tolerationSeconds", "value": 60},
    ]);
    let patch = request("pods", Some("a"), Verb::Patch(PatchType::Json, steps));
    assert_eq!(
        defaults(&body(&cluster.send(&patch).unwrap())),
        [false, true, false]
    );
}

fn for_lost_node(key: &str, seconds: u16) -> Value {
    json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds})
}

fn pod_with_delays(not_ready: u16, unreachable: u16) -> Value {
    let mut object = pod("a");
    object["spec"]["tolerations"] = json!([
        for_lost_node(NOT_READY, not_ready),
        for_lost_node(UNREACHABLE, unreachable)
    ]);
    object
}

#[test]
fn a_copy_gets_the_tolerations_of_a_fresh_pod() {
    let fresh = Cluster::new().create("pods", pod("a"));
    for (seconds, warning_count) in [(5, 0), (300, 1)] {
        let request = post("pods", pod_with_delays(seconds, seconds));
        let reply = Cluster::new().send(&request).unwrap();
        assert_eq!(body(&reply)["spec"], fresh["spec"]);
        let warnings = reply.warnings.iter();
        let warnings = warnings.filter(|it| it.starts_with("spec.tolerations"));
        assert_eq!(warnings.count(), warning_count);
    }
}

#[test]
fn a_delay_beside_a_chosen_one_is_the_pods_own() {
    for (not_ready, unreachable) in [(3_600, 300), (300, 60), (60, 5), (60, 60)] {
        let sent = pod_with_delays(not_ready, unreachable);
        let created = Cluster::new().create("pods", sent.clone());
        assert_eq!(defaults(&created), [false, false]);
        assert_eq!(created["spec"]["tolerations"], sent["spec"]["tolerations"]);
    }
}

#[test]
fn the_tolerations_of_a_template_are_the_pods_own_whatever_their_values() {
    for seconds in [5, 300] {
        let mut request = post("pods", pod_with_delays(seconds, seconds));
        request.user = "system:kagero:statefulset-controller".to_owned();
        let created = body(&Cluster::new().send(&request).unwrap());
        assert_eq!(defaults(&created), [false, false]);
    }
}

#[test]
fn a_default_cannot_lose_its_operator() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("a"));
    let steps = json!([{"op": "remove", "path": "/spec/tolerations/0/operator"}]);
    let patch = request("pods", Some("a"), Verb::Patch(PatchType::Json, steps));
    let refusal = cluster.send(&patch).unwrap_err();
    assert!(refusal.message.contains("can not be modified"), "{refusal}");
}

#[test]
fn a_cluster_that_may_have_older_nodes_adds_none() {
    let mut world = crate::world::World::new();
    let holder = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.43.0.0/16"]}});
    world.create("servicecidrs.networking.k8s.io", holder);
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    world.create(
        "pods",
        json!({"metadata": {"name": "a", "namespace": "default"}, "spec": spec}),
    );
    assert!(defaults(&world.get("pods/default/a").unwrap()).is_empty());
}

#[test]
fn a_client_s_node_is_tainted_unless_it_is_ready() {
    for (status, taints) in [
        ("False", json!([{"key": NOT_READY, "effect": "NoSchedule"}])),
        ("True", Value::Null),
    ] {
        let node = json!({"metadata": {"name": "n"}, "status": {"conditions": [{"type": "Ready", "status": status}]}});
        assert_eq!(
            Cluster::new().create("nodes", node)["spec"]["taints"],
            taints
        );
    }
}
