//! Tests the lifecycle of Pod objects in the API. The tests write the statuses that a node would report.

use actix_web::test::TestRequest;
use kagero_test_support::client::{Api, WatchStream, get, names, patch, post, send, start};
use serde_json::{Value, json};

use super::{
    MERGE_PATCH, PODS, STRATEGIC_PATCH, absent_node, assert_created, assert_ok, await_event,
    delete, is_named, update,
};

const POD_URI: &str = "/api/v1/namespaces/default/pods/p";

/// The pod `p`, with one container. The container has a name, an image and `container_fields`.
fn pod(container_fields: Value) -> Value {
    let mut container = container_fields;
    container["name"] = json!("c");
    container["image"] = json!("i:1");
    json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": {"schedulerName": "none", "containers": [container]}})
}

/// Binds the pod to a node.
async fn bind(api: &impl Api) {
    let binding =
        json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": absent_node()}});
    assert_created(&post(api, &format!("{POD_URI}/binding"), &binding).await);
}

/// Conformance: `pod-qos-guaranteed`.
#[actix::test]
async fn a_pod_whose_requests_equal_its_limits_has_guaranteed_qos() {
    let (_backend, api) = start().await;
    let amounts = json!({"cpu": "100m", "memory": "100Mi"});
    let resources = json!({"resources": {"limits": amounts, "requests": amounts}});
    assert_created(&post(&api, PODS, &pod(resources)).await);
    assert_eq!(
        get(&api, POD_URI).await.json()["status"]["qosClass"],
        "Guaranteed"
    );
}

/// A pod's generation starts at 1. It increases with each change of the spec and with the deletion, but not with a
/// change of the labels. `src/kubernetes/agent/tests/assignments.rs` tests the `observedGeneration` that a node reports.
///
/// Conformance: `generation-500-updates`, `generation-on-delete`.
#[actix::test]
async fn spec_changes_and_deletion_increase_the_generation_of_a_pod() {
    let (_backend, api) = start().await;
    let mut pod = pod(json!({}));
    pod["metadata"]["generation"] = json!(100);
    assert_created(&post(&api, PODS, &pod).await);
    let generation = async || get(&api, POD_URI).await.json()["metadata"]["generation"].clone();
    assert_eq!(generation().await, 1);
    for number in 2..=500 {
        let spec_patch =
            json!({"spec": {"containers": [{"name": "c", "image": format!("i:{number}")}]}});
        assert_ok(&patch(&api, POD_URI, STRATEGIC_PATCH, &spec_patch).await);
    }
    let label = json!({"metadata": {"labels": {"a": "2"}}});
    assert_eq!(patch(&api, POD_URI, MERGE_PATCH, &label).await.code, 200);
    // Only a bound pod is deleted gracefully.
    bind(&api).await;
    assert_eq!(generation().await, 500);
    assert_eq!(
        send(&api, TestRequest::delete().uri(POD_URI)).await.code,
        200
    );
    assert_eq!(generation().await, 501);
}

/// A pod with invalid sysctl names is refused. The error message lists only the invalid names.
///
/// Conformance: `sysctl-invalid`.
#[actix::test]
async fn a_pod_with_invalid_sysctl_names_is_refused() {
    let (_backend, api) = start().await;
    let mut pod = pod(json!({}));
    let names = ["foo-", "kernel.shmmax", "safe-and-unsafe", "bar.."];
    let sysctls = names.map(|name| json!({"name": name, "value": "1"}));
    pod["spec"]["securityContext"] = json!({"sysctls": sysctls});
    let refused = post(&api, PODS, &pod).await.assert_fails(422, "Invalid");
    let message = refused["message"].as_str().unwrap();
    for name in names {
        let is_invalid = name == "foo-" || name == "bar..";
        assert_eq!(
            message.contains(&format!("\"{name}\"")),
            is_invalid,
            "{message}"
        );
    }
}

/// Conformance: `pod-create-delete-watch`.
#[actix::test]
async fn a_watch_sees_each_step_of_a_pods_creation_and_graceful_deletion() {
    let (_backend, api) = start().await;
    let selector_uri = format!("{PODS}?labelSelector=a%3D1");
    let mut watch = WatchStream::open(&api, &format!("{selector_uri}&watch=1")).await;
    assert_created(&post(&api, PODS, &pod(json!({}))).await);
    assert_eq!(names(&get(&api, &selector_uri).await.json()), ["p"]);
    assert_eq!(watch.event().await.0, "ADDED");
    bind(&api).await;
    assert_eq!(watch.event().await.0, "MODIFIED");
    let deletion = json!({"gracePeriodSeconds": 30});
    assert_ok(&send(&api, TestRequest::delete().uri(POD_URI).set_json(&deletion)).await);
    let terminating = watch.next().await.unwrap();
    let meta = &terminating["object"]["metadata"];
    assert_eq!(terminating["type"], "MODIFIED");
    assert!(meta["deletionTimestamp"].is_string(), "{terminating}");
    assert_eq!(meta["deletionGracePeriodSeconds"], 30);
    // Remove the pod, as its node does once its containers have ended.
    let final_delete = TestRequest::delete()
        .uri(POD_URI)
        .set_json(json!({"gracePeriodSeconds": 0}));
    assert_eq!(send(&api, final_delete).await.code, 200);
    await_event(&mut watch, "DELETED", is_named("p")).await;
    assert!(names(&get(&api, &selector_uri).await.json()).is_empty());
}

/// The status of a pod can be patched and updated, and a watch sees each change.
///
/// Conformance: `pod-status-patch`.
#[actix::test]
async fn the_status_of_a_pod_can_be_patched_and_updated() {
    let (_backend, api) = start().await;
    let selector_uri = format!("{PODS}?labelSelector=a%3D1");
    let mut watch = WatchStream::open(&api, &format!("{selector_uri}&watch=1")).await;
    assert_created(&post(&api, PODS, &pod(json!({}))).await);
    bind(&api).await;
    let status_uri = format!("{POD_URI}/status");
    let change = json!({"status": {"message": "patched", "reason": "Test"}});
    assert_ok(&patch(&api, &status_uri, STRATEGIC_PATCH, &change).await);
    let seen = await_event(&mut watch, "MODIFIED", |pod| {
        pod["status"]["message"] == "patched"
    })
    .await;
    assert_eq!(seen["status"]["reason"], "Test");
    update(&api, &status_uri, |pod| {
        pod["status"]["phase"] = json!("Running");
    })
    .await;
    await_event(&mut watch, "MODIFIED", |pod| {
        pod["status"]["phase"] == "Running"
    })
    .await;
    assert_ok(&delete(&api, &format!("{selector_uri}&gracePeriodSeconds=0")).await);
    await_event(&mut watch, "DELETED", is_named("p")).await;
}
