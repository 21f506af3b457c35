//! Tests who owns which fields after writes other than server-side apply, and how those meet an apply.

use super::*;
use crate::Writer;

fn by(manager: &str, mut request: Request) -> Request {
    manager.clone_into(&mut request.options.field_manager);
    request
}

fn apply(manager: &str, plural: &str, config: Value) -> Request {
    let verb = Verb::Patch(PatchType::Apply, config);
    by(manager, request(plural, Some("a"), verb))
}

fn settings(data: Value) -> Value {
    json!({"metadata": {"name": "a"}, "data": data})
}

/// Each manager with its fields.
fn owners(object: &Value) -> Value {
    let entries = object["metadata"]["managedFields"].as_array().into_iter();
    let pair = |entry: &Value| {
        (
            entry["manager"].as_str().unwrap().to_owned(),
            entry["fieldsV1"].clone(),
        )
    };
    entries.flatten().map(pair).collect()
}

#[test]
fn each_write_owns_what_it_has_changed() {
    let mut cluster = Cluster::new();
    let create = by(
        "one",
        post("configmaps", settings(json!({"a": "1", "b": "1"}))),
    );
    cluster.send(&create).unwrap();
    let patch = by("two", merge("configmaps", "a", json!({"data": {"b": "2"}})));
    let patched = body(&cluster.send(&patch).unwrap());
    let expected = json!({"one": {"f:data": {".": {}, "f:a": {}}}, "two": {"f:data": {"f:b": {}}}});
    assert_eq!(owners(&patched), expected);
    let config = settings(json!({"b": "3"}));
    let conflict = cluster.send(&apply("three", "configmaps", config));
    assert!(conflict.unwrap_err().message.contains(r#""two" using v1"#));
}

#[test]
fn an_object_without_owners_gets_none_until_an_apply() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", settings(json!({"a": "1"})));
    cluster.patched(
        "configmaps",
        "a",
        json!({"metadata": {"managedFields": [{}]}}),
    );
    let patched = cluster.patched("configmaps", "a", json!({"data": {"a": "2"}}));
    assert_eq!(owners(&patched), json!({}));
    let config = settings(json!({"a": "3"}));
    let conflict = cluster.send(&apply("one", "configmaps", config));
    assert!(conflict.unwrap_err().message.contains("before-first-apply"));
}

#[test]
fn nobody_owns_what_admission_adds_to_a_pod() {
    let created = Cluster::new().create("pods", pod("a"));
    let spec = &owners(&created)[""]["f:spec"];
    assert_eq!(spec["f:restartPolicy"], json!({}));
    for field in ["f:tolerations", "f:priority", "f:serviceAccountName"] {
        assert_eq!(spec[field], Value::Null, "{field}");
    }
}

#[test]
fn controllers_have_kubernetes_name_and_their_pods_no_owners() {
    let mut cluster = Cluster::new();
    let writer = Writer {
        user: "system:kagero:horizontal-pod-autoscaler",
    };
    cluster.create("deployments", deployment("a"));
    let verb = Verb::Patch(PatchType::Merge, json!({"spec": {"replicas": 2}}));
    let scale = writer.request(resource_name("deployments"), "default", Some("a"), verb);
    cluster.send(&scale.on("scale")).unwrap();
    let scaled = owners(&cluster.get("deployments", "a").unwrap());
    assert_eq!(
        scaled["kube-controller-manager"],
        json!({"f:spec": {"f:replicas": {}}})
    );
    let create = writer.create(resource_name("pods"), "default", pod("a"));
    assert_eq!(owners(&body(&cluster.send(&create).unwrap())), json!({}));
}

#[test]
fn kubectl_takes_over_from_its_client_side_apply_and_keeps_the_annotation_current() {
    const KEY: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let mut cluster = Cluster::new();
    let mut object = settings(json!({"a": "old"}));
    object["metadata"]["annotations"] = json!({ KEY: object.to_string() });
    cluster.create("configmaps", object);
    let config = settings(json!({"a": "new"}));
    let other = cluster.send(&apply("other", "configmaps", config.clone()));
    assert_eq!(other.unwrap_err().code, 409);
    let applied = body(
        &cluster
            .send(&apply("kubectl", "configmaps", config))
            .unwrap(),
    );
    let annotation = applied["metadata"]["annotations"][KEY].as_str().unwrap();
    assert!(annotation.contains(r#""data":{"a":"new"}"#), "{annotation}");
}

#[test]
fn a_new_time_alone_is_not_written() {
    let mut cluster = Cluster::new();
    let config = json!({"metadata": {"name": "a"}, "spec": {"hard": {"cpu": 0.5}}});
    let apply = apply("one", "resourcequotas", config);
    let revision = cluster.send(&apply).unwrap().revision;
    cluster.now = "2026-02-01T00:00:00Z".parse().unwrap();
    assert_eq!(cluster.send(&apply).unwrap().revision, revision);
}

#[test]
fn owners_that_do_not_fit_are_left_out_with_a_warning() {
    let data: Value = (0..900)
        .map(|n| (format!("{n:0250}"), "x".repeat(1_150)))
        .collect();
    let mut object = settings(data);
    object["metadata"]["annotations"] = json!({"a": "x".repeat(200_000)});
    let reply = Cluster::new().send(&post("configmaps", object)).unwrap();
    assert_eq!(owners(&body(&reply)), json!({}));
    assert!(reply.warnings[0].contains("managedFields"));
}

#[test]
fn an_autoscaler_can_be_applied_in_version_1() {
    let mut cluster = Cluster::new();
    let plural = "horizontalpodautoscalers";
    for percent in [50, 60] {
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"});
        let spec = json!({"scaleTargetRef": target, "maxReplicas": 2, "targetCPUUtilizationPercentage": percent});
        let mut request = apply(
            "helm",
            plural,
            json!({"metadata": {"name": "a"}, "spec": spec}),
        );
        request.resource.version = "v1".into();
        cluster.send(&request).unwrap();
        let metrics = &cluster.get(plural, "a").unwrap()["spec"]["metrics"];
        assert_eq!(metrics.as_array().unwrap().len(), 1);
        assert_eq!(
            metrics[0]["resource"]["target"]["averageUtilization"],
            percent
        );
    }
    let before = cluster.get(plural, "a").unwrap()["spec"].clone();
    let mut request = apply(
        "other",
        plural,
        json!({"metadata": {"name": "a", "labels": {"a": "b"}}}),
    );
    request.resource.version = "v1".into();
    cluster.send(&request).unwrap();
    assert_eq!(
        cluster.get(plural, "a").unwrap()["spec"],
        before,
        "no default is applied"
    );
}

#[test]
fn no_event_that_a_client_has_written_passes_for_kageros_own() {
    let mut cluster = Cluster::new();
    let event = |name: &str| {
        json!({"metadata": {"name": name, "managedFields": [{}]}, "type": "Warning", "reason": "A",
            "involvedObject": {"kind": "Node", "name": "n1"}, "source": {"component": "kagero"}})
    };
    let is_own = |cluster: &Cluster, name: &str| {
        let view = cluster.store.view();
        crate::cache::events::is_from_kagero(view.get(&format!("events/default/{name}")).unwrap())
    };
    let recorder = Writer {
        user: "system:kagero:event-recorder",
    };
    let own = recorder.create(resource_name("events"), "default", event("own"));
    cluster.send(&own).unwrap();
    assert!(is_own(&cluster, "own"));
    cluster.patched("events", "own", json!({"message": "b"}));
    cluster.create("events", event("new"));
    assert!(!is_own(&cluster, "own") && !is_own(&cluster, "new"));
    cluster.patched(
        "events",
        "new",
        json!({"metadata": {"managedFields": [{}]}}),
    );
    assert!(!is_own(&cluster, "new"));

    let mut large = event("large");
    large["message"] = "a".repeat(super::super::OBJECT_BYTES_MAX - 100_000).into();
    let labels = (0..1_000).map(|index| (format!("{index:060}"), json!("")));
    large["metadata"]["labels"] = labels.collect();
    let refusal = cluster.send(&post("events", large)).unwrap_err();
    assert!(refusal.message.contains("who has written"), "{refusal}");
}
