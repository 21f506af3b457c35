//! Tests the lifecycle of Pod objects in the API. The tests write the statuses that a node would report.

use actix_web::test::TestRequest;
use serde_json::{Value, json};

use crate::support::client::{Api, Lines, get, names, patch, post, send, start};
use crate::{MERGE, PODS, assert_created};

const POD: &str = "/api/v1/namespaces/default/pods/p";

fn pod(container: Value) -> Value {
    let mut container = container;
    container["name"] = json!("c");
    container["image"] = json!("i:1");
    json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": {"containers": [container]}})
}

/// Binds the pod to a node.
async fn bind(api: &impl Api) {
    let node = json!({"target": {"kind": "Node", "name": "n1"}});
    assert_created(&post(api, &format!("{POD}/binding"), &node).await);
}

#[actix::test]
async fn pod_qos_guaranteed() {
    let (_backend, api) = start().await;
    let amounts = json!({"cpu": "100m", "memory": "100Mi"});
    let resources = json!({"resources": {"limits": amounts, "requests": amounts}});
    assert_created(&post(&api, PODS, &pod(resources)).await);
    assert_eq!(
        get(&api, POD).await.json()["status"]["qosClass"],
        "Guaranteed"
    );
}

/// The generation that a node reports as observed is tested in `agent/tests.rs`.
#[actix::test]
async fn generation_500_updates_and_generation_on_delete() {
    let (_backend, api) = start().await;
    let mut pod = pod(json!({}));
    pod["metadata"]["generation"] = json!(100);
    assert_created(&post(&api, PODS, &pod).await);
    bind(&api).await;
    let generation = async || get(&api, POD).await.json()["metadata"]["generation"].clone();
    assert_eq!(generation().await, 1);
    for number in 2..=500 {
        let change =
            json!({"spec": {"containers": [{"name": "c", "image": format!("i:{number}")}]}});
        let strategic = "application/strategic-merge-patch+json";
        assert_eq!(patch(&api, POD, strategic, &change).await.code, 200);
    }
    let label = json!({"metadata": {"labels": {"a": "2"}}});
    assert_eq!(patch(&api, POD, MERGE, &label).await.code, 200);
    assert_eq!(generation().await, 500);
    assert_eq!(send(&api, TestRequest::delete().uri(POD)).await.code, 200);
    assert_eq!(generation().await, 501);
}

#[actix::test]
async fn sysctl_invalid() {
    let (_backend, api) = start().await;
    let mut pod = pod(json!({}));
    let names = ["foo-", "kernel.shmmax", "safe-and-unsafe", "bar.."];
    let sysctls = names.map(|name| json!({"name": name, "value": "1"}));
    pod["spec"]["securityContext"] = json!({"sysctls": sysctls});
    let refused = post(&api, PODS, &pod).await.fails(422, "Invalid");
    let printed = refused["message"].as_str().unwrap();
    for name in names {
        let is_wrong = name == "foo-" || name == "bar..";
        assert_eq!(
            printed.contains(&format!("\"{name}\"")),
            is_wrong,
            "{printed}"
        );
    }
}

#[actix::test]
async fn pod_create_delete_watch() {
    let (_backend, api) = start().await;
    let selected = format!("{PODS}?labelSelector=a%3D1");
    let mut watch = Lines::open(&api, &format!("{selected}&watch=1"), "").await;
    assert_created(&post(&api, PODS, &pod(json!({}))).await);
    assert_eq!(names(&get(&api, &selected).await.json()), ["p"]);
    assert_eq!(watch.event().await.0, "ADDED");
    bind(&api).await;
    assert_eq!(watch.event().await.0, "MODIFIED");
    let deletion = json!({"gracePeriodSeconds": 30});
    let delete = TestRequest::delete().uri(POD).set_json(&deletion);
    assert_eq!(send(&api, delete).await.code, 200);
    let going = watch.next().await.unwrap();
    let meta = &going["object"]["metadata"];
    assert_eq!(going["type"], "MODIFIED");
    assert!(meta["deletionTimestamp"].is_string(), "{going}");
    assert_eq!(meta["deletionGracePeriodSeconds"], 30);
    // Remove the pod, as its node does once its containers have ended.
    let end = TestRequest::delete()
        .uri(POD)
        .set_json(json!({"gracePeriodSeconds": 0}));
    assert_eq!(send(&api, end).await.code, 200);
    assert_eq!(watch.event().await.0, "DELETED");
    assert!(names(&get(&api, &selected).await.json()).is_empty());
}

#[actix::test]
async fn pod_lifecycle_status_and_pod_status_patch() {
    let (_backend, api) = start().await;
    let mut watch = Lines::open(&api, &format!("{PODS}?watch=1"), "").await;
    assert_created(&post(&api, PODS, &pod(json!({}))).await);
    bind(&api).await;
    let change = json!({"metadata": {"labels": {"b": "2"}}, "spec": {"containers": [{"name": "c", "image": "i:2"}]}});
    let strategic = "application/strategic-merge-patch+json";
    assert_eq!(patch(&api, POD, strategic, &change).await.code, 200);
    let status = format!("{POD}/status");
    let message = json!({"status": {"message": "patched"}});
    assert_eq!(patch(&api, &status, MERGE, &message).await.code, 200);
    let mut found = get(&api, POD).await.json();
    assert_eq!(found["status"]["message"], "patched");
    assert_eq!(found["spec"]["containers"][0]["image"], "i:2");
    found["status"] =
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]});
    let put = TestRequest::put().uri(&status).set_json(&found);
    assert_eq!(send(&api, put).await.code, 200);
    let now = TestRequest::delete().uri(&format!("{PODS}?labelSelector=b%3D2"));
    assert_eq!(
        send(&api, now.set_json(json!({"gracePeriodSeconds": 0})))
            .await
            .code,
        200
    );
    let mut seen = Vec::new();
    while seen
        .last()
        .is_none_or(|(what, _): &(String, _)| what != "DELETED")
    {
        let event = watch.next().await.unwrap();
        let what = event["type"].as_str().unwrap().to_owned();
        seen.push((what, event["object"]["status"]["phase"].clone()));
    }
    let kinds: Vec<&str> = seen.iter().map(|(what, _)| what.as_str()).collect();
    assert_eq!(
        kinds,
        [
            "ADDED", "MODIFIED", "MODIFIED", "MODIFIED", "MODIFIED", "DELETED"
        ]
    );
    assert_eq!(seen[4].1, "Running");
}
