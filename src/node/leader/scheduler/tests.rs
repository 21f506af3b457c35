//! Tests of the scheduler with a real store: bindings, unschedulable pods, Events, and capacity that becomes free
//! later.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use k8s_openapi::api::core::v1::Pod;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::messages::Submit;
use kagero_resource::cache::storage::{LOCAL_PATH, SELECTED_NODE};
use kagero_resource::{ObjectKey, Writer};
use serde_json::{Value, json};

use super::{Preemption, SUBMITS_IN_FLIGHT_MAX, Scheduler, VICTIMS_PER_PLAN_MAX, first_victims};
use crate::test_leader::LeaderHandle;

fn start_scheduler(leader: &LeaderHandle) -> Addr<Scheduler> {
    let submit = leader.0.clone().recipient();
    Scheduler::new(submit, Rc::new(SystemClock::new()), Entropy::from_seed(1)).start()
}

/// Starts a leader with these nodes. Each node has 8 CPUs.
async fn leader_with_nodes(nodes: &[&'static str]) -> LeaderHandle {
    let leader = LeaderHandle::start();
    leader
        .create("namespaces", json!({"metadata": {"name": "default"}}))
        .await;
    for node in nodes {
        leader.add_node(node).await;
    }
    leader
}

/// Creates a pod that requests `cpu` CPUs. All these pods belong to the same ReplicaSet.
async fn add_pod(leader: &LeaderHandle, name: &str, cpu: &str) {
    let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true}]);
    let metadata = json!({"name": name, "namespace": "default", "ownerReferences": owner});
    let resources = json!({"requests": {"cpu": cpu}});
    let container = json!({"name": "c", "image": "i", "resources": resources});
    leader
        .create(
            "pods",
            json!({"metadata": metadata, "spec": {"containers": [container]}}),
        )
        .await;
}

fn is_bound(pod: &Value) -> bool {
    pod["spec"]["nodeName"].is_string()
}

#[actix::test]
async fn a_hundred_pods_are_spread_evenly_over_three_nodes() {
    let leader = leader_with_nodes(&["n1", "n2", "n3"]).await;
    for n in 0..100 {
        add_pod(&leader, &format!("p{n}"), "1m").await;
    }
    leader.connect(&start_scheduler(&leader)).await;
    let pods = leader.wait_for("pods/", 100, is_bound).await;
    let mut counts = BTreeMap::<&str, usize>::new();
    for pod in &pods {
        *counts
            .entry(pod["spec"]["nodeName"].as_str().unwrap())
            .or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_values().collect();
    counts.sort_unstable();
    assert_eq!(counts, [33, 33, 34]);
    let events = leader.wait_for("events/", 100, |_| true).await;
    let message = events[0]["message"].as_str().unwrap();
    assert!(
        message.starts_with("Successfully assigned default/p"),
        "{message}"
    );
}

#[actix::test]
async fn an_unschedulable_pod_is_reported_once_and_bound_when_it_fits() {
    let leader = leader_with_nodes(&["n1"]).await;
    leader.connect(&start_scheduler(&leader)).await;
    add_pod(&leader, "first", "6").await;
    leader.wait_for("pods/", 1, is_bound).await;
    add_pod(&leader, "second", "6").await;
    let is_failure = |event: &Value| event["reason"] == "FailedScheduling";
    let events = leader.wait_for("events/", 1, is_failure).await;
    let event = events.iter().find(|event| is_failure(event)).unwrap();
    assert_eq!(
        event["message"],
        "0/1 nodes are available: 1 Insufficient cpu."
    );
    let pods = leader.objects("pods/").await;
    let condition = &pods[1]["status"]["conditions"][0];
    assert_eq!(condition["type"], "PodScheduled");
    assert_eq!(condition["reason"], "Unschedulable");
    leader.add_node("n2").await;
    let pods = leader.wait_for("pods/", 2, is_bound).await;
    assert_eq!(pods[1]["spec"]["nodeName"], "n2");
    let conditions = pods[1]["status"]["conditions"].as_array().unwrap();
    assert_eq!(conditions.len(), 1);
    assert_eq!(conditions[0]["status"], "True");
}

#[actix::test]
async fn a_gated_pod_is_bound_only_after_its_gate_is_removed() {
    let leader = leader_with_nodes(&["n1"]).await;
    leader.connect(&start_scheduler(&leader)).await;
    let gated = json!({
        "metadata": {"name": "gated", "namespace": "default"},
        "spec": {
            "schedulingGates": [{"name": "example.com/hold"}],
            "containers": [{"name": "c", "image": "i"}],
        },
    });
    leader.create("pods", gated).await;
    // The scheduler sees pods in order. So once the pod `later` is bound, the scheduler has also seen the gated pod.
    add_pod(&leader, "later", "1").await;
    let pods = leader.wait_for("pods/", 1, is_bound).await;
    assert!(!is_bound(&pods[0]));
    assert_eq!(
        pods[0]["status"]["conditions"][0]["reason"],
        "SchedulingGated"
    );
    // The API would refuse to bind a gated pod, so also check that the scheduler did not try. Each binding counts as a
    // create request for pods, and only `later` should have caused one.
    assert_eq!(leader.create_count("pods").await, 1);

    let remove_gate = json!({"spec": {"schedulingGates": null}});
    leader.patch("pods/default/gated", remove_gate).await;
    let pods = leader.wait_for("pods/", 2, is_bound).await;
    assert_eq!(pods[0]["spec"]["nodeName"], "n1");
    assert_eq!(pods[0]["status"]["conditions"][0]["status"], "True");
}

/// A new epoch begins when the cluster recovers from the loss of its majority. The binding of the pod `old` may have
/// been lost then. So the scheduler must wait until the nodes have reported whether they run this pod.
#[actix::test]
async fn after_a_recovery_older_unbound_pods_are_scheduled_only_after_a_delay() {
    let leader = leader_with_nodes(&["n1"]).await;
    add_pod(&leader, "old", "1").await;
    leader.begin_epoch().await;
    add_pod(&leader, "young", "1").await;
    tokio::time::pause();
    leader.connect(&start_scheduler(&leader)).await;
    let bound_pods = async || {
        let pods = leader.objects("pods/").await.into_iter();
        let bound = pods
            .filter(is_bound)
            .map(|pod| pod["metadata"]["name"].clone());
        bound.collect::<Vec<_>>()
    };
    // The scheduler waits 12 s (`RECOVERY_WAIT_MS`). The first check is before that time, and the second is after it.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(bound_pods().await, ["young"]);
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(bound_pods().await, ["old", "young"]);
}

#[actix::test]
async fn refused_bindings_are_tried_again() {
    let leader = leader_with_nodes(&["n1"]).await;
    add_pod(&leader, "a", "6").await;
    // The leader refuses the first request.
    leader.refuse(vec![true]).await;
    leader.connect(&start_scheduler(&leader)).await;
    leader.wait_for("pods/", 1, is_bound).await;
}

#[actix::test]
async fn a_planned_pod_uses_capacity_before_its_binding_is_committed() {
    let leader = leader_with_nodes(&["n1"]).await;
    leader.connect(&start_scheduler(&leader)).await;
    leader.hold_writes(true).await;
    add_pod(&leader, "first", "6").await;
    add_pod(&leader, "second", "6").await;
    // Both pods are planned before either is committed, so the second plan must count the first pod on its node.
    tokio::time::sleep(Duration::from_millis(50)).await;
    leader.hold_writes(false).await;
    let is_failure = |event: &Value| event["reason"] == "FailedScheduling";
    leader.wait_for("events/", 1, is_failure).await;
    leader.wait_for("pods/", 1, is_bound).await;
}

#[actix::test]
async fn at_most_two_plans_are_in_flight_and_all_pods_are_bound() {
    let leader = leader_with_nodes(&["n1", "n2", "n3", "n4"]).await;
    for n in 0..400 {
        add_pod(&leader, &format!("p{n}"), "1m").await;
    }
    leader.hold_writes(true).await;
    leader.connect(&start_scheduler(&leader)).await;
    while leader.held_writes().await < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(leader.held_writes().await, 2);
    leader.hold_writes(false).await;
    leader.wait_for("pods/", 400, is_bound).await;
}

/// A critical pod evicts a pod with a lower priority, and the evicted pod gets the condition `DisruptionTarget`. The
/// evicted pod has a finalizer, so that it is still visible after its eviction.
///
/// Conformance: `preemption-critical`, `preemption-condition`.
#[actix::test]
async fn a_critical_pod_preempts_a_pod_with_a_lower_priority() {
    let leader = leader_with_nodes(&["n1"]).await;
    leader.connect(&start_scheduler(&leader)).await;
    let resources = json!({"requests": {"cpu": "6"}});
    let pod = |name: &str, class: Value| {
        json!({
            "metadata": {"name": name, "namespace": "default", "finalizers": ["example.com/hold"]},
            "spec": {
                "priorityClassName": class,
                "containers": [{"name": "c", "image": "i", "resources": resources}],
            },
        })
    };
    leader.create("pods", pod("low", Value::Null)).await;
    leader.wait_for("pods/", 1, is_bound).await;
    leader
        .create("pods", pod("critical", json!("system-cluster-critical")))
        .await;
    let is_terminating = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_string();
    let pods = leader.wait_for("pods/", 1, is_terminating).await;
    let low = pods.iter().find(|pod| is_terminating(pod)).unwrap();
    assert_eq!(low["metadata"]["name"], "low");
    let conditions = low["status"]["conditions"].as_array().unwrap();
    let disruption = conditions
        .iter()
        .find(|c| c["type"] == "DisruptionTarget")
        .unwrap();
    assert_eq!(disruption["reason"], "PreemptionByScheduler");
    let is_nominated = |pod: &Value| pod["status"]["nominatedNodeName"] == "n1";
    leader.wait_for("pods/", 1, is_nominated).await;
    // Act as the node, and report that the evicted pod has ended.
    let writer = Writer {
        user: "system:kagero:node-link",
    };
    let low = ObjectKey::new("default", "low");
    let report_failed = writer.patch_status::<Pod>(&low, json!({"phase": "Failed"}));
    leader.0.send(Submit(vec![report_failed])).await.unwrap();
    let pods = leader.wait_for("pods/", 2, is_bound).await;
    assert_eq!(pods[0]["metadata"]["name"], "critical");
}

/// The scheduler counts the overhead of a pod's RuntimeClass. The node has 8 CPUs. Each pod of the RuntimeClass `heavy`
/// uses 3 CPUs more than it requests, so the pod `big` does not fit.
///
/// Conformance: `runtimeclass-overhead`, `runtimeclass-no-overhead`.
#[actix::test]
async fn the_scheduler_counts_the_overhead_of_a_runtime_class() {
    let leader = leader_with_nodes(&["n1"]).await;
    let class = |name: &str| json!({"metadata": {"name": name}, "handler": "runc"});
    let mut heavy = class("heavy");
    heavy["overhead"] = json!({"podFixed": {"cpu": "3"}});
    for class in [class("light"), heavy] {
        leader.create("runtimeclasses.node.k8s.io", class).await;
    }
    let pod = |name: &str, class: &str, cpu: &str| {
        let resources = json!({"requests": {"cpu": cpu}});
        let container = json!({"name": "c", "image": "i", "resources": resources});
        let spec = json!({"runtimeClassName": class, "containers": [container]});
        json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec})
    };
    leader.create("pods", pod("big", "heavy", "6")).await;
    leader.create("pods", pod("one", "heavy", "4")).await;
    leader.create("pods", pod("two", "light", "1")).await;
    leader.connect(&start_scheduler(&leader)).await;
    leader.wait_for("events/", 3, |_| true).await;
    let pods = leader.objects("pods/").await;
    let bound: Vec<bool> = pods.iter().map(is_bound).collect();
    assert_eq!(bound, [false, true, true]);
    assert_eq!(pods[1]["spec"]["overhead"], json!({"cpu": "3"}));
    assert!(pods[2]["spec"]["overhead"].is_null());
}

#[test]
fn a_plan_evicts_a_limited_number_of_pods() {
    let key = ObjectKey::new("default", "p");
    let preemption = Preemption {
        pod: key.clone(),
        node: "n1".into(),
        victims: vec![key; VICTIMS_PER_PLAN_MAX - 1],
    };
    let preemptions = [preemption.clone(), preemption];
    assert_eq!(first_victims(&preemptions).count(), VICTIMS_PER_PLAN_MAX);
}

/// Adds the pod `a` with the claim `a`, whose volume is made on the pod's node.
async fn add_pod_with_claim(leader: &LeaderHandle, container: Value) {
    let class = json!({"metadata": {"name": "c"}, "provisioner": LOCAL_PATH, "volumeBindingMode": "WaitForFirstConsumer"});
    leader.create("storageclasses.storage.k8s.io", class).await;
    let object = |spec| json!({"metadata": {"name": "a", "namespace": "default"}, "spec": spec});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "c", "resources": {"requests": {"storage": "1"}}});
    leader.create("persistentvolumeclaims", object(claim)).await;
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "a"}});
    let pod = json!({"containers": [container], "volumes": [volume]});
    leader.create("pods", object(pod)).await;
}

/// Regression test: each change of a claim added writes for all other claims of its pod, until the memory was full.
#[actix::test]
async fn no_plan_starts_while_writes_to_claims_await_their_replies() {
    let leader = leader_with_nodes(&["n1"]).await;
    add_pod_with_claim(&leader, json!({"name": "c", "image": "i"})).await;
    // The scheduler reads from `leader`, but its writes go to a store that never answers.
    let silent = LeaderHandle::start();
    silent.hold_writes(true).await;
    leader.connect(&start_scheduler(&silent)).await;
    for number in 0..50 {
        let patch = json!({"metadata": {"labels": {"a": number.to_string()}}});
        leader
            .patch("persistentvolumeclaims/default/a", patch)
            .await;
    }
    assert_eq!(silent.held_writes().await, SUBMITS_IN_FLIGHT_MAX);
}

#[actix::test]
async fn a_pod_keeps_its_place_while_its_volume_is_made() {
    let leader = leader_with_nodes(&["n1"]).await;
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "6"}}});
    add_pod_with_claim(&leader, container).await;
    leader.connect(&start_scheduler(&leader)).await;
    let has_node = |claim: &Value| claim["metadata"]["annotations"][SELECTED_NODE] == "n1";
    leader
        .wait_for("persistentvolumeclaims/", 1, has_node)
        .await;

    add_pod(&leader, "later", "6").await;
    let events = leader.wait_for("events/", 1, |_| true).await;
    assert_eq!(events[0]["reason"], "FailedScheduling");
}

#[actix::test]
async fn a_new_leader_keeps_the_place_of_a_pod_whose_volume_is_made() {
    let leader = leader_with_nodes(&["n1"]).await;
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "6"}}});
    add_pod_with_claim(&leader, container).await;
    let selection = json!({"metadata": {"annotations": {SELECTED_NODE: "n1"}}});
    leader
        .patch("persistentvolumeclaims/default/a", selection)
        .await;
    leader.connect(&start_scheduler(&leader)).await;

    add_pod(&leader, "later", "6").await;
    let events = leader.wait_for("events/", 1, |_| true).await;
    assert_eq!(events[0]["reason"], "FailedScheduling");
}
