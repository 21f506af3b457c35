//! Tests PUT requests.

use super::*;
use crate::plan::{OBJECT_BYTES_MAX, STATUS_RESERVE_BYTES};

#[test]
fn a_spec_change_increases_the_generation_and_keeps_uid_creation_time_and_status() {
    let mut cluster = Cluster::new();
    let created = cluster.create("deployments", deployment("web"));
    let mut sent = deployment("web");
    sent["metadata"]["labels"] = json!({"a": "b"});
    sent["metadata"]["creationTimestamp"] = json!("2001-01-01T00:00:00Z");
    sent["spec"]["replicas"] = json!(3);
    sent["status"] = json!({"replicas": 3});
    let reply = cluster.send(&put("deployments", "web", sent)).unwrap();
    let updated = body(&reply);
    assert_eq!(reply.code, 200);
    assert_eq!(updated["metadata"]["generation"], 2);
    for field in ["uid", "creationTimestamp"] {
        assert_eq!(
            updated["metadata"][field], created["metadata"][field],
            "{field}"
        );
    }
    assert_eq!(updated["spec"]["replicas"], 3);
    assert_eq!(updated["status"], json!({}));
    assert_eq!(Some(updated.clone()), cluster.get("deployments", "web"));
    let mut with_new_label = updated;
    with_new_label["metadata"]["labels"] = json!({"a": "c"});
    let relabelled = body(
        &cluster
            .send(&put("deployments", "web", with_new_label))
            .unwrap(),
    );
    assert_eq!(
        relabelled["metadata"]["generation"], 2,
        "a label change should not increase the generation"
    );
}

#[test]
fn the_generation_of_a_deployment_increases_when_a_client_changes_an_annotation() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("web"));
    let mut annotate = |user: &str, text: &str| {
        let change = json!({"metadata": {"annotations": {"a": text}}});
        let mut request = merge("deployments", "web", change);
        user.clone_into(&mut request.user);
        body(&cluster.send(&request).unwrap())["metadata"]["generation"].clone()
    };
    assert_eq!(annotate("alice", "b"), 2);
    // The Deployment controller stores the rollout's revision in an annotation. That write must not increase the
    // generation.
    assert_eq!(annotate("system:kagero:controller", "c"), 2);
}

#[test]
fn an_unchanged_object_keeps_its_revision() {
    let mut cluster = Cluster::new();
    let created = cluster.create("deployments", deployment("web"));
    cluster.create("configmaps", json!({"metadata": {"name": "other"}}));
    let revision_before = cluster.revision();
    for sent in [created.clone(), deployment("web")] {
        let request = put("deployments", "web", sent);
        assert!(cluster.plan(&request).unwrap().transactions.is_empty());
        assert_eq!(body(&cluster.send(&request).unwrap()), created);
    }
    assert_eq!(cluster.revision(), revision_before);
}

#[test]
fn an_outdated_revision_or_another_uid_is_a_conflict() {
    let mut cluster = Cluster::new();
    let created = cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    let mut changed = created.clone();
    changed["data"] = json!({"a": "1"});
    let request = put("configmaps", "c", changed.clone());
    assert!(
        !cluster.plan(&request).unwrap().retry_on_conflict,
        "a write that names a revision should not be retried"
    );
    cluster.send(&request).unwrap();
    let status = cluster
        .send(&request)
        .expect_err("the revision is outdated");
    assert_eq!(status.code, 409);
    assert_eq!(
        status.message,
        "Operation cannot be fulfilled on configmaps \"c\": the object has been modified; please apply your \
         changes to the latest version and try again"
    );
    changed["metadata"]["resourceVersion"] = json!("");
    changed["data"] = json!({"a": "2"});
    let request = put("configmaps", "c", changed.clone());
    assert!(
        cluster.plan(&request).unwrap().retry_on_conflict,
        "a write that names no revision should be retried"
    );
    cluster.send(&request).unwrap();
    changed["metadata"]["uid"] = json!("another");
    let status = cluster
        .send(&put("configmaps", "c", changed.clone()))
        .expect_err("the UID does not match");
    assert!(
        status.code == 409 && status.message.contains("UID in precondition: another"),
        "{status}"
    );
    changed["metadata"] = json!({"name": "c", "resourceVersion": "new"});
    assert_eq!(
        cluster
            .send(&put("configmaps", "c", changed))
            .expect_err("the revision is not a number")
            .code,
        422
    );
}

#[test]
fn update_of_an_absent_or_renamed_object_is_refused() {
    let mut cluster = Cluster::new();
    let object = json!({"metadata": {"name": "c"}});
    let status = cluster
        .send(&put("configmaps", "c", object.clone()))
        .expect_err("the object does not exist");
    assert_eq!(
        (status.code, status.message.as_str()),
        (404, "configmaps \"c\" not found")
    );
    cluster.create("configmaps", object.clone());
    let status = cluster
        .send(&put("configmaps", "d", object))
        .expect_err("the name differs from the URL");
    assert_eq!(
        status.message,
        "the name of the object (c) does not match the name on the URL (d)"
    );
}

#[test]
fn changing_an_immutable_field_gives_an_error_that_names_the_field() {
    let mut cluster = Cluster::new();
    let mut created = cluster.create("deployments", deployment("web"));
    created["spec"]["selector"] = json!({"matchLabels": {"app": "api"}});
    created["spec"]["template"]["metadata"]["labels"] = json!({"app": "api"});
    let status = cluster
        .send(&put("deployments", "web", created))
        .expect_err("the selector is immutable");
    assert_eq!(status.code, 422);
    assert_eq!(
        status.to_json()["details"]["causes"][0]["field"],
        "spec.selector"
    );

    let mut created = cluster.create("pods", pod("p"));
    created["spec"]["containers"][0]["image"] = json!("i:2");
    let created = body(&cluster.send(&put("pods", "p", created)).unwrap());
    let mut with_node_name = created;
    with_node_name["spec"]["nodeName"] = json!("n1");
    let status = cluster
        .send(&put("pods", "p", with_node_name))
        .expect_err("an update cannot set nodeName");
    assert!(
        status
            .message
            .starts_with("Pod \"p\" is invalid: spec: Forbidden: pod updates may not"),
        "{status}"
    );
}

#[test]
fn removing_the_last_finalizer_removes_the_object() {
    let mut cluster = Cluster::new();
    let object = json!({"metadata": {"name": "c", "finalizers": ["example.com/a"]}});
    cluster.create("configmaps", object);
    let terminating = body(&cluster.send(&delete("configmaps", "c", json!({}))).unwrap());
    assert_eq!(
        terminating["metadata"]["deletionTimestamp"],
        "2026-01-02T03:04:05Z"
    );
    let mut with_new_finalizer = terminating.clone();
    with_new_finalizer["metadata"]["finalizers"] = json!(["example.com/a", "example.com/b"]);
    let status = cluster
        .send(&put("configmaps", "c", with_new_finalizer))
        .expect_err("no finalizer can be added");
    assert!(
        status.message.contains("no new finalizers can be added"),
        "{status}"
    );
    let mut without_finalizers = terminating;
    without_finalizers["metadata"]["finalizers"] = json!([]);
    let reply = cluster
        .send(&put("configmaps", "c", without_finalizers))
        .unwrap();
    assert_eq!(reply.code, 200);
    assert_eq!(cluster.get("configmaps", "c"), None);
}

#[test]
fn a_dry_run_returns_the_current_revision() {
    let mut cluster = Cluster::new();
    let mut created = cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    created["data"] = json!({"a": "b"});
    let mut request = put("configmaps", "c", created.clone());
    request.options.dry_run = true;
    assert_eq!(body(&cluster.send(&request).unwrap()), created);
    assert!(
        cluster
            .get("configmaps", "c")
            .unwrap()
            .get("data")
            .is_none()
    );
}

#[test]
fn an_update_keeps_the_finalizers_and_the_name_label_of_a_namespace() {
    let mut cluster = Cluster::new();
    let sent =
        json!({"metadata": {"name": "default", "labels": {"a": "b"}}, "spec": {"finalizers": []}});
    let updated = body(&cluster.send(&put("namespaces", "default", sent)).unwrap());
    assert_eq!(updated["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(updated["status"]["phase"], "Active");
    assert_eq!(
        updated["metadata"]["labels"],
        json!({"a": "b", "kubernetes.io/metadata.name": "default"})
    );
}

#[test]
fn a_pod_at_the_size_limit_can_get_a_status_and_be_deleted() {
    let mut cluster = Cluster::new();
    let mut object = pod("p");
    object["spec"]["nodeName"] = json!("n1");
    object["spec"]["containers"][0]["args"] = json!(["x".repeat(OBJECT_BYTES_MAX - 2_000)]);
    cluster.create("pods", object);
    let status = |reason: &str| json!({"status": {"reason": reason, "message": "m".repeat(STATUS_RESERVE_BYTES / 2)}});
    // A status may make an object up to `STATUS_RESERVE_BYTES` larger than the limit, but only if Kagero itself writes
    // that status.
    let by_client = merge("pods", "p/status", status("client"));
    assert_eq!(cluster.send(&by_client).unwrap_err().code, 413);
    let by_node = Request {
        user: "system:kagero:node-link".to_owned(),
        ..merge("pods", "p/status", status("node"))
    };
    cluster.send(&by_node).unwrap();
    assert_eq!(
        cluster.get("pods", "p").unwrap()["status"]["reason"],
        "node"
    );
    // It adds more than the object saves by leaving out its owners.
    let growing_patch = merge(
        "pods",
        "p",
        json!({"metadata": {"annotations": {"a": "b".repeat(2_000)}}}),
    );
    assert_eq!(cluster.send(&growing_patch).unwrap_err().code, 413);
    let shrinking_patch = merge("pods", "p/status", json!({"status": {"reason": null}}));
    cluster.send(&shrinking_patch).unwrap();
    let delete = request("pods", Some("p"), Verb::Delete(Deletion::default()));
    cluster.send(&delete).unwrap();
    let terminating = cluster.get("pods", "p").unwrap();
    assert!(terminating["metadata"]["deletionTimestamp"].is_string());
}

#[test]
fn the_stored_form_of_a_template_never_undoes_a_default() {
    let mut world = crate::world::World::new();
    let mut web = deployment("web");
    web["metadata"]["namespace"] = json!("default");
    world.create("deployments.apps", web);
    let key = "deployments.apps/default/web";
    let containers = "/spec/template/spec/containers";
    let mut bare = world.get(key).unwrap().pointer(containers).unwrap().clone();
    bare[0]
        .as_object_mut()
        .unwrap()
        .remove("resources")
        .unwrap();
    world.merge(
        key,
        json!({"spec": {"template": {"spec": {"containers": bare}}}}),
    );
    world.patch(key, json!({"spec": {"replicas": 2}}));
    assert_eq!(
        world.get(key).unwrap().pointer(containers).unwrap()[0]["resources"],
        json!({})
    );
}
