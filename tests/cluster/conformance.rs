//! Our versions of Kubernetes' conformance tests that need the API, the controllers and a node together.

use serde_json::{Value, json};

use crate::fixtures::dev::{Dev, STEP_TIMEOUT, is_running, items, until};

const PODS: &str = "/api/v1/namespaces/default/pods";

fn pod_spec() -> Value {
    let container = json!({"name": "c", "image": "any:1", "command": ["sleep", "1000"]});
    json!({"terminationGracePeriodSeconds": 1, "containers": [container]})
}

fn create(dev: &Dev, object: &Value) {
    dev.kubectl_ok(&["create", "-f", &dev.manifest(&object.to_string())]);
}

fn create_pod(dev: &Dev, name: &str, spec: &Value) {
    create(
        dev,
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}),
    );
}

/// Waits until the pod exists and is as expected, and returns it.
fn await_pod(dev: &Dev, name: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    until("the pod changes", STEP_TIMEOUT, || {
        let pods = dev.get(&["pods", "--field-selector", &format!("metadata.name={name}")]);
        let pod = items(&pods).iter().find(|pod| is_expected(pod));
        pod.cloned().ok_or_else(|| pods.to_string())
    })
}

fn ready_condition(pod: &Value) -> &Value {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions
        .find(|condition| condition["type"] == "Ready")
        .unwrap_or(&Value::Null)
}

/// Waits until a watch from `version` on shows a deletion. Returns its events.
fn events_until_deletion(dev: &Dev, version: &Value) -> Vec<Value> {
    let watch = format!(
        "{PODS}?watch=1&timeoutSeconds=1&resourceVersion={}",
        version.as_str().unwrap()
    );
    until("a pod is deleted", STEP_TIMEOUT, || {
        let text = dev.kubectl_ok(&["get", "--raw", &watch]);
        let events: Vec<Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        let is_deleted = events.iter().any(|event| event["type"] == "DELETED");
        is_deleted.then_some(events).ok_or(text)
    })
}

/// A running pod is patched, gets its status replaced, and is deleted gracefully by label. A watch shows each step.
#[test]
fn pod_lifecycle_status() {
    let dev = Dev::start(1, "process");
    create_pod(&dev, "p", &pod_spec());
    let running = await_pod(&dev, "p", is_running);
    let change = json!({"metadata": {"labels": {"patched": "yes"}}, "spec": {"containers": [{"name": "c", "image": "any:2"}]}});
    dev.kubectl_ok(&["patch", "pod", "p", "-p", &change.to_string()]);
    await_pod(&dev, "p", |pod| {
        is_running(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == 1
    });

    let status_path = format!("{PODS}/p/status");
    // The node may write between the read and the update.
    until("the status is replaced", STEP_TIMEOUT, || {
        let mut pod: Value =
            serde_json::from_str(&dev.kubectl_ok(&["get", "--raw", &status_path])).unwrap();
        for condition in pod["status"]["conditions"].as_array_mut().unwrap() {
            if condition["type"] == "Ready" || condition["type"] == "ContainersReady" {
                (condition["status"], condition["reason"]) = (json!("False"), json!("Test"));
            }
        }
        let file = dev.manifest(&pod.to_string());
        let output = dev.kubectl(&["replace", "--raw", &status_path, "-f", &file]);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    });
    dev.kubectl_ok(&[
        "delete",
        "--raw",
        &format!("{PODS}?labelSelector=patched%3Dyes"),
    ]);

    let events = events_until_deletion(&dev, &running["metadata"]["resourceVersion"]);
    let first = |is_step: &dyn Fn(&Value) -> bool| {
        let found = events
            .iter()
            .position(|event| event["type"] == "MODIFIED" && is_step(&event["object"]));
        found.unwrap_or_else(|| panic!("a step is missing in {events:?}"))
    };
    let steps = [
        first(&|pod| pod["spec"]["containers"][0]["image"] == "any:2"),
        first(&|pod| {
            ready_condition(pod)["status"] == "False" && ready_condition(pod)["reason"] == "Test"
        }),
        first(&|pod| pod["metadata"]["deletionGracePeriodSeconds"] == 1),
    ];
    assert!(steps.is_sorted(), "{steps:?}");
    assert!(items(&dev.get(&["pods"])).is_empty());
}

/// A pod waits, and says that its container is not ready, until a bundle matches its required source.
///
/// Conformance: `trustbundle-missing-blocks`, `trustbundle-no-match-blocks`.
#[test]
fn a_pod_does_not_start_before_its_trust_bundle_exists() {
    const BUNDLE: &str = "example.com:s:a";
    let dev = Dev::start(1, "process");
    let selector = json!({"matchLabels": {"is": "new"}});
    let sources = [
        ("by-name", json!({"path": "p", "name": BUNDLE})),
        (
            "by-signer",
            json!({"path": "p", "signerName": "example.com/s", "labelSelector": selector}),
        ),
    ];
    for (name, source) in &sources {
        let mut spec = pod_spec();
        spec["volumes"] =
            json!([{"name": "v", "projected": {"sources": [{"clusterTrustBundle": source}]}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        create_pod(&dev, name, &spec);
    }
    for (name, _) in &sources {
        until("the node has looked for the bundle", STEP_TIMEOUT, || {
            let described = dev.kubectl_ok(&["describe", "pod", name]);
            let is_reported = described.contains("clustertrustbundle \"example.com");
            is_reported.then_some(()).ok_or(described)
        });
        let pod = await_pod(&dev, name, |pod| ready_condition(pod)["status"] == "False");
        assert_eq!(pod["status"]["phase"], "Pending");
        assert_eq!(ready_condition(&pod)["reason"], "ContainersNotReady");
        assert_eq!(
            ready_condition(&pod)["message"],
            "containers with unready status: [c]"
        );
    }
    let authority = include_str!("../../src/kubernetes/resource/validate/testdata/authority.pem");
    let bundle = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
        "metadata": {"name": BUNDLE, "labels": selector["matchLabels"]},
        "spec": {"signerName": "example.com/s", "trustBundle": authority}});
    create(&dev, &bundle);
    for (name, _) in &sources {
        await_pod(&dev, name, is_running);
    }
}

/// The node fails a pod whose host port is taken. Its StatefulSet creates it again, until the port is free.
#[test]
fn statefulset_replaces_failed() {
    let dev = Dev::start(1, "process");
    let mut spec = pod_spec();
    spec["nodeName"] = json!(dev.nodes()[0].name);
    spec["containers"][0]["ports"] = json!([{"containerPort": 21_017, "hostPort": 21_017}]);
    create_pod(&dev, "holder", &spec);
    let holder = await_pod(&dev, "holder", is_running);
    let labels = json!({"app": "s"});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "s"},
        "spec": {"serviceName": "s", "selector": {"matchLabels": labels}, "template": template}});
    create(&dev, &set);
    let events = events_until_deletion(&dev, &holder["metadata"]["resourceVersion"]);
    let deleted = &events
        .iter()
        .find(|event| event["type"] == "DELETED")
        .unwrap()["object"];
    assert_eq!(deleted["metadata"]["name"], "s-0");
    assert_eq!(deleted["status"]["phase"], "Failed");
    dev.kubectl_ok(&["delete", "pod", "holder"]);
    await_pod(&dev, "s-0", is_running);
}
