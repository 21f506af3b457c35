//! What happens to a node that stops sending heartbeats, and to its pods.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE, TerminationNotice};
use kagero_resource::{ObjectKey, Verb};
use serde_json::{Value, json};

use super::NodeLifecycle;
use crate::world::{Reconcile, World, key, template};
use crate::{Controller, OUTCOME_WRITES_MAX, ReplicaSets};

fn set_ready(world: &mut World, node: &str, status: &str) {
    let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": world.now});
    world.merge(
        &format!("nodes//{node}"),
        json!({"status": {"conditions": [ready]}}),
    );
}

fn world(nodes: &[&str]) -> World {
    let mut world = World::new();
    for node in nodes {
        world.create("nodes", json!({"metadata": {"name": node}, "spec": {}}));
        set_ready(&mut world, node, "True");
    }
    world
}

/// Creates a pod that runs on `n1`.
fn add_pod(world: &mut World, name: &str, tolerations: Value) {
    let meta = json!({"name": name, "namespace": "default"});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "tolerations": tolerations});
    world.create("pods", json!({"metadata": meta, "spec": spec}));
    world.run_pod(name, "n1");
}

/// `key:effect` of a node's taints.
fn taints(world: &World, node: &str) -> Vec<String> {
    let node = world.get(&format!("nodes//{node}")).unwrap();
    let taints = node["spec"]["taints"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let text = |t: &Value| {
        format!(
            "{}:{}",
            t["key"].as_str().unwrap(),
            t["effect"].as_str().unwrap()
        )
    };
    taints.iter().map(text).collect()
}

fn requeue_after(world: &mut World) -> Option<Duration> {
    let node = ObjectKey::new("", "n1");
    let outcome = NodeLifecycle.reconcile(&world.cache, &node, world.now, &mut world.entropy);
    outcome.unwrap().requeue_after
}

#[test]
fn health_taints_follow_the_ready_condition_and_other_taints_stay() {
    let mut world = world(&["n1", "n2"]);
    world.patch(
        "nodes//n1",
        json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}),
    );
    set_ready(&mut world, "n1", "Unknown");
    world.settle(&[&NodeLifecycle]);
    let gpu = "gpu:NoSchedule".to_owned();
    let both_effects = |key: &str| [format!("{key}:NoSchedule"), format!("{key}:NoExecute")];
    let [a, b] = both_effects("node.kubernetes.io/unreachable");
    assert_eq!(taints(&world, "n1"), [gpu.clone(), a, b]);
    set_ready(&mut world, "n1", "False");
    world.settle(&[&NodeLifecycle]);
    let [a, b] = both_effects("node.kubernetes.io/not-ready");
    assert_eq!(taints(&world, "n1"), [gpu.clone(), a, b]);
    set_ready(&mut world, "n1", "True");
    world.settle(&[&NodeLifecycle]);
    assert_eq!(taints(&world, "n1"), [gpu]);
    let event = |node, reason| format!("{reason} Node {node} status is now: {reason}");
    assert_eq!(
        world.events,
        [event("n1", "NodeNotReady"), event("n1", "NodeReady")]
    );
}

#[test]
fn a_new_node_without_a_status_is_tainted_and_reported_as_registered() {
    let mut world = World::new();
    world.create("nodes", json!({"metadata": {"name": "n1"}}));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(taints(&world, "n1").len(), 2);
    assert_eq!(
        world.events,
        ["RegisteredNode Node n1 event: Registered Node n1 in Controller"]
    );
}

#[test]
fn a_cordoned_node_gets_the_unschedulable_taint() {
    let mut world = world(&["n1"]);
    world.patch("nodes//n1", json!({"spec": {"unschedulable": true}}));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(
        taints(&world, "n1"),
        ["node.kubernetes.io/unschedulable:NoSchedule"]
    );
    world.patch("nodes//n1", json!({"spec": {"unschedulable": null}}));
    world.settle(&[&NodeLifecycle]);
    assert!(taints(&world, "n1").is_empty());
}

#[test]
fn a_pressure_condition_taints_the_node_while_it_is_true() {
    let mut world = world(&["n1"]);
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": world.now});
    for (condition, taint) in [
        (
            "MemoryPressure",
            "node.kubernetes.io/memory-pressure:NoSchedule",
        ),
        (
            "DiskPressure",
            "node.kubernetes.io/disk-pressure:NoSchedule",
        ),
        ("PIDPressure", "node.kubernetes.io/pid-pressure:NoSchedule"),
    ] {
        for (status, expected) in [("True", vec![taint]), ("False", Vec::new())] {
            let conditions = json!([ready, {"type": condition, "status": status}]);
            world.merge("nodes//n1", json!({"status": {"conditions": conditions}}));
            world.settle(&[&NodeLifecycle]);
            assert_eq!(taints(&world, "n1"), expected, "{condition} is {status}");
        }
    }
}

#[test]
fn only_a_node_that_spares_its_pods_gets_more_with_a_full_disk() {
    let mut world = world(&["n1"]);
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": world.now});
    for (reason, effect) in [
        ("KubeletHasDiskPressure", "NoSchedule"),
        (
            kagero_resource::cache::nodes::DISK_NEARLY_FULL,
            "PreferNoSchedule",
        ),
        ("KubeletHasDiskPressure", "NoSchedule"),
    ] {
        let full = json!({"type": "DiskPressure", "status": "True", "reason": reason});
        world.merge(
            "nodes//n1",
            json!({"status": {"conditions": [ready, full]}}),
        );
        world.settle(&[&NodeLifecycle]);
        let expected = format!("node.kubernetes.io/disk-pressure:{effect}");
        assert_eq!(taints(&world, "n1"), [expected.as_str()]);
    }
}

#[test]
fn pods_are_replaced_five_seconds_after_their_node_becomes_unreachable() {
    let mut world = world(&["n1", "n2"]);
    let spec = json!({
        "replicas": 2,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template(&json!({"app": "web"}), "web:1"),
    });
    world.create(
        "replicasets.apps",
        json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}),
    );
    let controllers: [&dyn Controller; 2] = [&NodeLifecycle, &ReplicaSets];
    world.settle(&controllers);
    world.run_pods();
    let before = world.names::<Pod>();
    set_ready(&mut world, "n1", "Unknown");
    world.settle(&controllers);
    let pod = world.get(&format!("pods/default/{}", before[0])).unwrap();
    assert_eq!(pod["status"]["conditions"][0]["reason"], "NodeNotReady");
    assert_eq!(requeue_after(&mut world), Some(Duration::from_secs(5)));
    world.advance_clock(Duration::from_millis(4_900));
    world.settle(&controllers);
    assert_eq!(world.names::<Pod>(), before);
    world.advance_clock(Duration::from_millis(100));
    world.settle(&controllers);
    let after = world.names::<Pod>();
    assert_eq!(after.len(), 2);
    assert!(
        after.iter().all(|name| !before.contains(name)),
        "{before:?} {after:?}"
    );
    let expected = format!(
        "TaintManagerEviction Marking for deletion Pod default/{}",
        before[0]
    );
    assert!(world.events.contains(&expected), "{:?}", world.events);
}

#[test]
fn a_node_that_comes_back_in_time_keeps_its_pods() {
    let mut world = world(&["n1", "n2"]);
    add_pod(&mut world, "a", json!([]));
    set_ready(&mut world, "n1", "Unknown");
    world.settle(&[&NodeLifecycle]);
    world.advance_clock(Duration::from_secs(4));
    set_ready(&mut world, "n1", "True");
    world.advance_clock(Duration::from_secs(60));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(world.names::<Pod>(), ["a"]);
}

/// A condition of a pod in namespace `default`.
fn condition(world: &World, pod: &str, kind: &str) -> Value {
    let pod = world.get(&format!("pods/default/{pod}")).unwrap();
    let conditions = pod["status"]["conditions"].as_array().unwrap().clone();
    let found = conditions.into_iter().find(|c| c["type"] == kind);
    found.unwrap_or_default()
}

/// Writes a pod's conditions as its node would report them; each is `(type, status)`.
fn report_conditions(world: &mut World, pod: &str, conditions: &[(&str, &str)]) {
    let conditions = conditions.iter().map(|(kind, status)| {
        let since = world.now;
        json!({"type": kind, "status": status, "lastTransitionTime": since})
    });
    let status = json!({"conditions": conditions.collect::<Vec<_>>()});
    world.merge(&format!("pods/default/{pod}"), json!({"status": status}));
}

#[test]
fn a_pod_becomes_ready_when_its_node_recovers_even_without_a_new_report() {
    let mut world = world(&["n1", "n2"]);
    add_pod(&mut world, "healthy", json!([]));
    add_pod(&mut world, "unhealthy", json!([]));
    report_conditions(
        &mut world,
        "healthy",
        &[("ContainersReady", "True"), ("Ready", "True")],
    );
    report_conditions(&mut world, "unhealthy", &[("Ready", "True")]);
    set_ready(&mut world, "n1", "False");
    world.settle(&[&NodeLifecycle]);
    assert_eq!(
        condition(&world, "healthy", "Ready")["reason"],
        "NodeNotReady"
    );
    world.advance_clock(Duration::from_secs(3));
    set_ready(&mut world, "n1", "True");
    world.settle(&[&NodeLifecycle]);
    let ready = condition(&world, "healthy", "Ready");
    assert_eq!(
        (&ready["status"], &ready["reason"]),
        (&json!("True"), &Value::Null)
    );
    assert_eq!(condition(&world, "unhealthy", "Ready")["status"], "False");
}

/// The write that marks a pod as not ready may arrive after the pod's node has recovered.
#[test]
fn a_late_not_ready_mark_is_undone_unless_a_readiness_gate_fails() {
    let mut world = world(&["n1"]);
    let spec = |gates: Value| json!({"containers": [{"name": "c", "image": "i"}], "readinessGates": gates});
    for (name, gates) in [
        ("ungated", json!([])),
        ("gated", json!([{"conditionType": "x/y"}])),
    ] {
        let meta = json!({"name": name, "namespace": "default"});
        world.create("pods", json!({"metadata": meta, "spec": spec(gates)}));
        world.run_pod(name, "n1");
        report_conditions(
            &mut world,
            name,
            &[("ContainersReady", "True"), ("Ready", "False")],
        );
        let mut conditions = vec![condition(&world, name, "ContainersReady")];
        conditions.push(json!({"type": "Ready", "status": "False", "reason": "NodeNotReady"}));
        world.merge(
            &format!("pods/default/{name}"),
            json!({"status": {"conditions": conditions}}),
        );
        let change = kagero_resource::cache::Change {
            kind_prefix: "pods".into(),
            key: key(name),
            uid: String::new(),
            owners: Vec::new(),
            is_deleted_or_deleting: false,
            deletion_progressed: false,
            labels_before: None,
        };
        assert_eq!(NodeLifecycle.keys_for(&change, &world.cache).len(), 1);
    }
    world.settle(&[&NodeLifecycle]);
    assert_eq!(condition(&world, "ungated", "Ready")["status"], "True");
    assert_eq!(condition(&world, "gated", "Ready")["status"], "False");
}

#[test]
fn tolerations_decide_when_a_pod_is_evicted() {
    let mut world = world(&["n1", "n2"]);
    let toleration = |seconds: Value| json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
    add_pod(&mut world, "forever", toleration(Value::Null));
    add_pod(&mut world, "minute", toleration(json!(60)));
    add_pod(&mut world, "none", json!([]));
    set_ready(&mut world, "n1", "Unknown");
    world.settle(&[&NodeLifecycle]);
    world.advance_clock(Duration::from_secs(5));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(world.names::<Pod>(), ["forever", "minute"]);
    assert_eq!(requeue_after(&mut world), Some(Duration::from_secs(55)));
    world.advance_clock(Duration::from_secs(55));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(world.names::<Pod>(), ["forever"]);
}

/// A taint that a user has set evicts each pod after the pod's `tolerationSeconds`, unless the taint has been removed
/// by then.
///
/// Conformance: `taint-evicts-on-time`, `taint-removed-in-time`.
#[test]
fn a_taint_evicts_a_pod_when_its_toleration_expires() {
    let mut world = world(&["n1"]);
    let toleration = |seconds: i64| json!([{"key": "full", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
    add_pod(&mut world, "a", toleration(5));
    add_pod(&mut world, "b", toleration(25));
    let user_taint = json!([{"key": "full", "value": "yes", "effect": "NoExecute"}]);
    // Sets the node's taints, waits for `seconds`, and returns the names of the remaining pods.
    let mut pods_after_tainting_for = |taints: &Value, seconds: u64| {
        world.patch("nodes//n1", json!({"spec": {"taints": taints}}));
        world.settle(&[&NodeLifecycle]);
        world.advance_clock(Duration::from_secs(seconds));
        world.settle(&[&NodeLifecycle]);
        world.remove_terminating_pods();
        world.names::<Pod>()
    };
    assert_eq!(pods_after_tainting_for(&user_taint, 4), ["a", "b"]);
    assert_eq!(pods_after_tainting_for(&Value::Null, 60), ["a", "b"]);
    assert_eq!(pods_after_tainting_for(&user_taint, 5), ["b"]);
    assert_eq!(pods_after_tainting_for(&Value::Null, 60), ["b"]);
    assert!(pods_after_tainting_for(&user_taint, 25).is_empty());
}

/// A unique pod, such as a StatefulSet's, normally stays until its node confirms the removal. Here two unique pods have
/// failed. When their node is lost, only the pod whose deletion was requested is removed. The other pod stays, so that
/// users can see how it ended.
#[test]
fn a_terminated_unique_pod_does_not_wait_for_a_lost_node() {
    let mut world = world(&["n1", "n2"]);
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true});
    for name in ["deleted", "kept"] {
        add_pod(&mut world, name, json!([]));
        let failed =
            json!({"metadata": {"ownerReferences": [owner]}, "status": {"phase": "Failed"}});
        world.merge(&format!("pods/default/{name}"), failed);
    }
    world.delete("pods/default/deleted", "Background");
    world.settle(&[&NodeLifecycle]);
    assert_eq!(
        world.names::<Pod>(),
        ["deleted", "kept"],
        "the deleted pod should stay until its node reports the removal"
    );
    set_ready(&mut world, "n1", "Unknown");
    world.settle(&[&NodeLifecycle]);
    world.advance_clock(Duration::from_secs(5));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(world.names::<Pod>(), ["kept"]);
}

#[test]
fn no_pod_is_evicted_while_no_node_is_ready() {
    let mut world = world(&["n1", "n2"]);
    add_pod(&mut world, "a", json!([]));
    set_ready(&mut world, "n1", "Unknown");
    set_ready(&mut world, "n2", "Unknown");
    world.advance_clock(Duration::from_secs(60));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(world.names::<Pod>(), ["a"]);
    assert_eq!(requeue_after(&mut world), Some(Duration::from_secs(5)));
    set_ready(&mut world, "n2", "True");
    world.settle(&[&NodeLifecycle]);
    assert!(world.names::<Pod>().is_empty());
}

#[test]
fn a_users_taint_evicts_pods_at_once_with_their_grace_period() {
    let mut world = world(&["n1"]);
    add_pod(&mut world, "a", json!([]));
    add_pod(&mut world, "b", json!([{"operator": "Exists"}]));
    world.patch(
        "nodes//n1",
        json!({"spec": {"taints": [{"key": "out", "effect": "NoExecute"}]}}),
    );
    world.settle(&[&NodeLifecycle]);
    let is_terminating = |name: &str| {
        let pod = world.get(&format!("pods/default/{name}")).unwrap();
        !pod["metadata"]["deletionTimestamp"].is_null()
    };
    assert!(is_terminating("a") && !is_terminating("b"));
}

#[test]
fn a_changed_pod_queues_its_node_only_if_the_controller_may_have_to_act() {
    let mut world = world(&["n1"]);
    add_pod(&mut world, "a", json!([]));
    let change = kagero_resource::cache::Change {
        kind_prefix: "pods".into(),
        key: key("a"),
        uid: String::new(),
        owners: Vec::new(),
        is_deleted_or_deleting: false,
        deletion_progressed: false,
        labels_before: None,
    };
    assert!(NodeLifecycle.keys_for(&change, &world.cache).is_empty());
    set_ready(&mut world, "n1", "Unknown");
    assert_eq!(
        NodeLifecycle.keys_for(&change, &world.cache),
        [ObjectKey::new("", "n1")]
    );
}

/// Writing the taints fails if the Node would exceed the size limit for objects. Eviction must not depend on that
/// write.
#[test]
fn pods_of_an_unreachable_node_are_evicted_even_if_the_node_cannot_be_tainted() {
    let mut world = world(&["n1", "n2"]);
    add_pod(&mut world, "a", json!([]));
    set_ready(&mut world, "n1", "Unknown");
    assert_eq!(requeue_after(&mut world), Some(Duration::from_secs(5)));
    world.advance_clock(Duration::from_secs(5));
    let node = ObjectKey::new("", "n1");
    let outcome = NodeLifecycle.reconcile(&world.cache, &node, world.now, &mut world.entropy);
    let writes = outcome.unwrap().writes;
    let deletes = writes
        .iter()
        .filter(|w| matches!(w.request.verb, Verb::Delete(_)));
    assert_eq!(deletes.count(), 1);
    assert!(taints(&world, "n1").is_empty());
}

#[test]
fn the_pods_of_a_node_are_evicted_in_batches() {
    let mut world = world(&["n1", "n2"]);
    for n in 0..1_500 {
        add_pod(&mut world, &format!("p{n:04}"), json!([]));
    }
    let notice = TerminationNotice {
        incarnation: "0a".into(),
        since: world.now,
        deadline: world.now + Duration::from_secs(1),
    };
    let annotations = json!({INCARNATION: "0a", TERMINATION_NOTICE: notice.encode()});
    let node = ObjectKey::new("", "n1");
    // The first iteration evicts because of a termination notice (the machine will soon be stopped). The second
    // iteration evicts because the node is unreachable.
    for is_unreachable in [false, true] {
        let patch = if is_unreachable {
            json!({"metadata": {"annotations": null}})
        } else {
            json!({"metadata": {"annotations": annotations}})
        };
        world.merge("nodes//n1", patch);
        if is_unreachable {
            set_ready(&mut world, "n1", "Unknown");
            world.advance_clock(Duration::from_secs(10));
        }
        let outcome = NodeLifecycle.reconcile(&world.cache, &node, world.now, &mut world.entropy);
        assert_eq!(outcome.unwrap().writes.len(), OUTCOME_WRITES_MAX);
    }
    world.settle(&[&NodeLifecycle]);
    assert!(world.pods().is_empty());
}

#[test]
fn a_pod_stays_on_a_silent_node_while_its_volume_is_there() {
    let mut world = world(&["n1", "n2"]);
    world.patch(
        "nodes//n1",
        json!({"metadata": {"labels": {"disk": "yes"}}}),
    );
    for (name, operator) in [("held", "Exists"), ("shared", "NotIn")] {
        let meta = json!({"name": name, "namespace": "default"});
        let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
        let values = (operator == "NotIn").then_some(["no"]);
        let term =
            json!({"matchExpressions": [{"key": "disk", "operator": operator, "values": values}]});
        let spec = json!({
            "accessModes": modes, "capacity": size, "local": {"path": "/data"}, "claimRef": meta,
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        });
        world.create(
            "persistentvolumes",
            json!({"metadata": {"name": name}, "spec": spec}),
        );
        let spec =
            json!({"accessModes": modes, "resources": {"requests": size}, "volumeName": name});
        world.create(
            "persistentvolumeclaims",
            json!({"metadata": meta, "spec": spec}),
        );
        let claim_key = format!("persistentvolumeclaims/default/{name}");
        world.merge(&claim_key, json!({"status": {"phase": "Bound"}}));
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": name}});
        let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
        world.create("pods", json!({"metadata": meta, "spec": spec}));
        world.run_pod(name, "n1");
    }
    set_ready(&mut world, "n1", "Unknown");
    world.advance_clock(Duration::from_secs(3_600));
    world.settle(&[&NodeLifecycle]);
    assert_eq!(world.names::<Pod>(), ["held"]);
    assert!(requeue_after(&mut world).is_some());
    world.delete("persistentvolumeclaims/default/held", "Background");
    world.settle(&[&NodeLifecycle]);
    assert!(world.pods().is_empty());
}
