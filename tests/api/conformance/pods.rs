//! Tests the lifecycle of Pod objects in the API. The tests write the statuses that a node would report.

use actix_web::test::TestRequest;
use kagero_test_support::client::{Api, WatchStream, get, names, patch, post, send, start};
use serde_json::{Value, json};

use super::{MERGE_PATCH, PODS, assert_created};

const POD_URI: &str = "/api/v1/namespaces/default/pods/p";

/// The pod `p`, with one container. The container has a name, an image and `container_fields`.
fn pod(container_fields: Value) -> Value {
    let mut container = container_fields;
    container["name"] = json!("c");
    container["image"] = json!("i:1");
    json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": {"containers": [container]}})
}

/// Binds the pod to a node.
async fn bind(api: &impl Api) {
    let binding = json!({"target": {"kind": "Node", "name": "n1"}});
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
/// change of the labels. `src/agent/tests/assignments.rs` tests the `observedGeneration` that a node reports.
///
/// Conformance: `generation-500-updates`, `generation-on-delete`.
#[actix::test]
async fn spec_changes_and_deletion_increase_the_generation_of_a_pod() {
    let (_backend, api) = start().await;
    let mut pod = pod(json!({}));
    pod["metadata"]["generation"] = json!(100);
    assert_created(&post(&api, PODS, &pod).await);
    bind(&api).await;
    let generation = async || get(&api, POD_URI).await.json()["metadata"]["generation"].clone();
    assert_eq!(generation().await, 1);
    for number in 2..=500 {
        let spec_patch =
            json!({"spec": {"containers": [{"name": "c", "image": format!("i:{number}")}]}});
        let strategic = "application/strategic-merge-patch+json";
        assert_eq!(patch(&api, POD_URI, strategic, &spec_patch).await.code, 200);
    }
    let label = json!({"metadata": {"labels": {"a": "2"}}});
    assert_eq!(patch(&api, POD_URI, MERGE_PATCH, &label).await.code, 200);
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
    let delete = TestRequest::delete().uri(POD_URI).set_json(&deletion);
    assert_eq!(send(&api, delete).await.code, 200);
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
    assert_eq!(watch.event().await.0, "DELETED");
    assert!(names(&get(&api, &selector_uri).await.json()).is_empty());
}

/// A pod and its status can be patched and updated, and a watch sees each change.
///
/// Conformance: `pod-lifecycle-status`, `pod-status-patch`.
#[actix::test]
async fn a_pod_and_its_status_can_be_patched_and_updated() {
    let (_backend, api) = start().await;
    let mut watch = WatchStream::open(&api, &format!("{PODS}?watch=1")).await;
    assert_created(&post(&api, PODS, &pod(json!({}))).await);
    bind(&api).await;
    let spec_patch = json!({"metadata": {"labels": {"b": "2"}}, "spec": {"containers": [{"name": "c", "image": "i:2"}]}});
    let strategic = "application/strategic-merge-patch+json";
    assert_eq!(patch(&api, POD_URI, strategic, &spec_patch).await.code, 200);
    let status_uri = format!("{POD_URI}/status");
    let status_patch = json!({"status": {"message": "patched"}});
    assert_eq!(
        patch(&api, &status_uri, MERGE_PATCH, &status_patch)
            .await
            .code,
        200
    );
    let mut stored = get(&api, POD_URI).await.json();
    assert_eq!(stored["status"]["message"], "patched");
    assert_eq!(stored["spec"]["containers"][0]["image"], "i:2");
    stored["status"] =
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]});
    let put = TestRequest::put().uri(&status_uri).set_json(&stored);
    assert_eq!(send(&api, put).await.code, 200);
    let force_delete = TestRequest::delete().uri(&format!("{PODS}?labelSelector=b%3D2"));
    assert_eq!(
        send(
            &api,
            force_delete.set_json(json!({"gracePeriodSeconds": 0}))
        )
        .await
        .code,
        200
    );
    let mut events = Vec::new();
    while events
        .last()
        .is_none_or(|(event_type, _): &(String, _)| event_type != "DELETED")
    {
        let event = watch.next().await.unwrap();
        let event_type = event["type"].as_str().unwrap().to_owned();
        events.push((event_type, event["object"]["status"]["phase"].clone()));
    }
    let event_types: Vec<&str> = events
        .iter()
        .map(|(event_type, _)| event_type.as_str())
        .collect();
    assert_eq!(
        event_types,
        [
            "ADDED", "MODIFIED", "MODIFIED", "MODIFIED", "MODIFIED", "DELETED"
        ]
    );
    let (_, phase_after_status_update) = &events[4];
    assert_eq!(*phase_after_status_update, "Running");
}
