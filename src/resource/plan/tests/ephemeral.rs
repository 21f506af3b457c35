//! Tests ephemeral containers (`kubectl debug`).

use serde_json::json;

use super::{Cluster, PatchType, Verb, body, merge, pod, post, request};

#[test]
fn ephemeral_containers_can_only_be_added_through_the_subresource() {
    let mut cluster = Cluster::new();
    let mut created_with_debugger = pod("early");
    created_with_debugger["spec"]["ephemeralContainers"] = json!([{"name": "d", "image": "i:1"}]);
    assert_eq!(
        cluster
            .send(&post("pods", created_with_debugger))
            .unwrap_err()
            .code,
        422
    );
    cluster.create("pods", pod("p"));
    let add = |container: serde_json::Value| {
        let patch = json!({"spec": {"ephemeralContainers": [container]}});
        let verb = Verb::Patch(PatchType::StrategicMerge, patch);
        request("pods", Some("p/ephemeralcontainers"), verb)
    };
    let added = cluster
        .send(&add(json!({"name": "d1", "image": "i:1", "stdin": true})))
        .unwrap();
    assert_eq!(body(&added)["metadata"]["generation"], 2);
    cluster
        .send(&add(
            json!({"name": "d2", "image": "i:1", "targetContainerName": "c"}),
        ))
        .unwrap();
    let stored = cluster.get("pods", "p").unwrap();
    let stored = stored["spec"]["ephemeralContainers"]
        .as_array()
        .unwrap()
        .clone();
    let mut names: Vec<_> = stored
        .iter()
        .map(|container| container["name"].as_str().unwrap())
        .collect();
    names.sort_unstable();
    assert_eq!(names, ["d1", "d2"]);
    // These containers change an existing ephemeral container, reuse the name of a normal container, and have a port.
    for invalid_container in [
        json!({"name": "d1", "image": "i:2"}),
        json!({"name": "c", "image": "i:1"}),
        json!({"name": "d3", "image": "i:1", "ports": [{"containerPort": 80}]}),
    ] {
        assert_eq!(cluster.send(&add(invalid_container)).unwrap_err().code, 422);
    }
    let removal = merge(
        "pods",
        "p/ephemeralcontainers",
        json!({"spec": {"ephemeralContainers": null}}),
    );
    assert_eq!(cluster.send(&removal).unwrap_err().code, 422);
}

/// Without this check, `kubectl debug --profile=sysadmin` could bypass a namespace's PodSecurity level.
#[test]
fn an_ephemeral_container_may_do_no_more_than_its_namespace_allows() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    let set_baseline =
        json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    cluster
        .send(&merge("namespaces", "default", set_baseline))
        .unwrap();
    let add = |name: &str, security: serde_json::Value| {
        let container = json!({"name": name, "image": "i:1", "securityContext": security});
        let patch = json!({"spec": {"ephemeralContainers": [container]}});
        let verb = Verb::Patch(PatchType::StrategicMerge, patch);
        request("pods", Some("p/ephemeralcontainers"), verb)
    };
    let refused = cluster
        .send(&add("d1", json!({"privileged": true})))
        .unwrap_err();
    assert_eq!(refused.code, 403);
    assert!(
        refused.message.contains("PodSecurity"),
        "{}",
        refused.message
    );
    cluster.send(&add("d2", json!({}))).unwrap();
}
