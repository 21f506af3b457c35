//! Tests the subresource `resize` of pods.

use serde_json::{Value, json};

use super::{Cluster, PatchType, Verb, body, pod, request};

fn resize(container: &Value) -> crate::Request {
    let patch = json!({"spec": {"containers": [container]}});
    let verb = Verb::Patch(PatchType::StrategicMerge, patch);
    request("pods", Some("p/resize"), verb)
}

fn container_with(requests: &Value, limits: &Value) -> Value {
    json!({"name": "c", "resources": {"requests": requests, "limits": limits}})
}

#[test]
fn a_resize_changes_only_cpu_and_memory_and_keeps_the_qos_class() {
    let mut cluster = Cluster::new();
    let mut burstable_pod = pod("p");
    burstable_pod["spec"]["containers"][0]["resources"] =
        json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2", "example.com/gpu": "1"}});
    cluster.create("pods", burstable_pod);
    let mut larger_container = container_with(&json!({"cpu": "1500m"}), &json!({"memory": "1Gi"}));
    larger_container["image"] = json!("other:1");
    let resized = body(&cluster.send(&resize(&larger_container)).unwrap());
    let container = &resized["spec"]["containers"][0];
    assert_eq!(resized["metadata"]["generation"], 2);
    assert_eq!(container["resources"]["requests"]["cpu"], "1500m");
    assert_eq!(container["resources"]["limits"]["memory"], "1Gi");
    assert_ne!(
        container["image"], "other:1",
        "a resize should not change the image"
    );
    // The cases are: a removed limit, a changed GPU count, a request above its limit, a new QoS class, a new container.
    let invalid_containers = [
        container_with(&json!({}), &json!({"cpu": null})),
        container_with(&json!({}), &json!({"example.com/gpu": "2"})),
        container_with(&json!({"cpu": "3"}), &json!({})),
        container_with(&json!({"cpu": "2", "memory": "1Gi"}), &json!({})),
        json!({"name": "another", "image": "i:1"}),
    ];
    for container in invalid_containers {
        let refused = cluster.send(&resize(&container));
        assert_eq!(refused.unwrap_err().code, 422, "{container}");
    }
}

#[test]
fn a_larger_cpu_request_counts_against_the_quota() {
    let mut cluster = Cluster::new();
    let mut small_pod = pod("p");
    small_pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    cluster.create("pods", small_pod);
    cluster.create(
        "resourcequotas",
        json!({"metadata": {"name": "q"}, "spec": {"hard": {"requests.cpu": "2"}}}),
    );
    let resize_to = |cpu: &str| resize(&container_with(&json!({ "cpu": cpu }), &json!({})));
    assert_eq!(cluster.send(&resize_to("3")).unwrap_err().code, 403);
    cluster.send(&resize_to("2")).unwrap();
    let quota = cluster.get("resourcequotas", "q").unwrap();
    assert_eq!(quota["status"]["used"]["requests.cpu"], "2");
}

#[test]
fn pod_level_resources_can_be_resized_only_if_the_pod_was_created_with_them() {
    let mut cluster = Cluster::new();
    let mut pod_with_resources = pod("p");
    pod_with_resources["spec"]["resources"] =
        json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2"}});
    cluster.create("pods", pod_with_resources);
    let resize = |name: &str, resources: Value| {
        let verb = Verb::Patch(
            PatchType::StrategicMerge,
            json!({"spec": {"resources": resources}}),
        );
        request("pods", Some(&format!("{name}/resize")), verb)
    };
    let resized = cluster.send(&resize("p", json!({"requests": {"cpu": "1500m"}})));
    let resources = body(&resized.unwrap())["spec"]["resources"].clone();
    assert_eq!(
        resources,
        json!({"requests": {"cpu": "1500m"}, "limits": {"cpu": "2"}})
    );
    // The cases are: a request above its limit, a removed limit, a new QoS class.
    for invalid_resources in [
        json!({"requests": {"cpu": "3"}}),
        json!({"limits": {"cpu": null}}),
        json!({"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"memory": "1Gi"}}),
    ] {
        let answer = cluster.send(&resize("p", invalid_resources.clone()));
        assert_eq!(answer.unwrap_err().code, 422, "{invalid_resources}");
    }
    cluster.create("pods", pod("q"));
    let refused = cluster.send(&resize("q", json!({"requests": {"cpu": "1"}})));
    assert!(refused.unwrap_err().message.contains("cannot get any"));
}
