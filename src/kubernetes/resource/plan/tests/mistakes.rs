//! Tests that mistakes are refused as in Kubernetes, and that objects which were stored with mistakes stay usable.

use serde_json::{Value, json};

use super::{Cluster, body, delete, deployment, merge, pod, post, put};
use crate::request::{INTERNAL_USER_PREFIX, MANIFESTS_USER, Request};
use crate::schema::document;
use crate::schema::json::items;

const MISTAKES: &str = include_str!("../../validate/testdata/mistakes.yaml");

#[test]
fn each_mistake_is_refused_with_its_field_and_each_valid_object_is_accepted() {
    let groups = document::from_yaml(MISTAKES.as_bytes()).unwrap().value;
    let (mut count, mut failures) = (0, Vec::new());
    for group in items(&groups["groups"]) {
        let text = |field: &str| group[field].as_str().unwrap_or_default();
        let (plural, is_update) = (text("plural"), group["update"] == true);
        let mut cluster = Cluster::new();
        let mut valid = group["object"].clone();
        valid["metadata"] = json!({"name": "a"});
        if is_update {
            valid = cluster.create(plural, valid);
        }
        for row in items(&group["changes"]) {
            let (change, field) = (&row[0], row[1].as_str().unwrap());
            let mut object = valid.clone();
            json_patch::merge(object.pointer_mut(text("at")).unwrap(), change);
            let request = if is_update {
                put(plural, "a", object)
            } else {
                post(plural, object)
            };
            let error = cluster.plan(&request).err().map(|status| status.message);
            let is_right = match &error {
                Some(message) if !field.is_empty() => {
                    let causes = message.split_once("is invalid: ").unwrap_or_default().1;
                    let first = causes.trim_start_matches('[');
                    first.starts_with(&format!("{}{field}: ", text("path")))
                }
                _ => error.is_none() && field.is_empty(),
            };
            if !is_right {
                failures.push(format!(
                    "{plural} {change}: expected {field:?}, got {error:?}"
                ));
            }
            count += 1;
        }
    }
    assert!(count > 100, "the table has only {count} rows");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn sent_by(user: &str, request: Request) -> Request {
    let user = user.to_owned();
    Request { user, ..request }
}

/// Containers of which each has a limit on one of these resources.
fn containers_limiting(resources: &[&str]) -> Value {
    let container = |(index, name): (usize, &&str)| {
        let limits = json!({*name: "1Gi"});
        json!({"name": format!("c{index}"), "image": "i:1", "resources": {"limits": limits}})
    };
    resources.iter().enumerate().map(container).collect()
}

#[test]
fn a_workload_that_was_stored_with_a_mistake_can_change_but_gets_no_new_mistake() {
    let with_limits = |names: &[&str]| json!({"spec": {"template": {"spec": {"containers": containers_limiting(names)}}}});
    // The second Deployment has more mistakes than a refusal can list.
    for count in [1, 120] {
        let mut cluster = Cluster::new();
        let stored = vec!["memroy"; count];
        let mut object = deployment("web");
        json_patch::merge(&mut object, &with_limits(&stored));
        let request = post("deployments", object);
        assert_eq!(cluster.send(&request).unwrap_err().code, 422);
        let reply = cluster.send(&sent_by(MANIFESTS_USER, request)).unwrap();
        assert!(reply.warnings[0].contains("limits[memroy]"));

        let scaled = json!({"spec": {"replicas": 3}});
        let moved = with_limits(&[&["memory"], &stored[..]].concat());
        for change in [scaled.clone(), moved] {
            let reply = cluster.send(&merge("deployments", "web", change)).unwrap();
            assert!(reply.warnings[0].contains("limits[memroy]"));
        }
        let status = json!({"status": {"observedGeneration": 1}});
        for (path, change) in [("web/scale", scaled), ("web/status", status)] {
            cluster.send(&merge("deployments", path, change)).unwrap();
        }
        for added in ["memroy", "cpus"] {
            let change = with_limits(&[&stored[..], &[added]].concat());
            let refusal = cluster.send(&merge("deployments", "web", change));
            assert_eq!(refusal.unwrap_err().code, 422, "{added}");
        }
        let corrected = merge("deployments", "web", with_limits(&["memory"]));
        assert!(cluster.send(&corrected).unwrap().warnings.is_empty());
    }
}

#[test]
fn a_controller_creates_a_pod_from_a_template_with_a_mistake_and_a_client_can_remove_it() {
    let mut cluster = Cluster::new();
    let controller = format!("{INTERNAL_USER_PREFIX}controller:replicaset");
    let mut object = pod("p");
    object["metadata"]["finalizers"] = json!(["example.com/hold"]);
    object["spec"]["containers"] = containers_limiting(&["memroy"]);
    let request = sent_by(&controller, post("pods", object.clone()));
    let created = body(&cluster.send(&request).unwrap());
    assert_eq!(created["spec"]["containers"][0]["name"], "c0");

    cluster.send(&delete("pods", "p", json!({}))).unwrap();
    let released = json!({"metadata": {"finalizers": null}});
    cluster.send(&merge("pods", "p", released)).unwrap();
    assert_eq!(cluster.get("pods", "p"), None);

    // What a node depends on is checked for controllers too.
    object["spec"]["containers"][0]["image"] = json!("");
    let refusal = cluster.send(&sent_by(&controller, post("pods", object)));
    assert_eq!(refusal.unwrap_err().code, 422);
}

#[test]
fn a_malformed_termination_notice_is_refused_with_a_remedy() {
    let mut cluster = Cluster::new();
    cluster.create("nodes", json!({"metadata": {"name": "n1"}}));
    let annotate = |text: &str| {
        let annotations = json!({"kagero.dev/eviction": text});
        merge(
            "nodes",
            "n1",
            json!({"metadata": {"annotations": annotations}}),
        )
    };
    let notice = |deadline: &str| {
        json!({"incarnation": "0a", "since": "2026-01-01T00:00:00Z", "deadline": deadline})
            .to_string()
    };
    for text in [
        "",
        "true",
        "2026-01-01T00:00:00Z",
        "{}",
        &notice("9000-01-01T00:00:00Z"),
    ] {
        let message = cluster.plan(&annotate(text)).err().unwrap().message;
        assert!(message.contains("kagero evict n1"), "{message}");
    }
    assert!(
        cluster
            .plan(&annotate(&notice("2026-01-01T00:00:30Z")))
            .is_ok()
    );
}
