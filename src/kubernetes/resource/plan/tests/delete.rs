//! Tests DELETE requests.

use super::*;

impl Cluster {
    /// Creates a pod with a grace period of 30 s, and binds the pod to a node.
    fn create_bound_pod(&mut self, name: &str) -> Value {
        self.create_and_bind(name, pod(name))
    }

    fn create_and_bind(&mut self, name: &str, pod: Value) -> Value {
        self.create("pods", pod);
        let target = json!({"target": {"kind": "Node", "name": "n1"}});
        let binding = request(
            "pods",
            Some(&format!("{name}/binding")),
            Verb::Create(target),
        );
        self.send(&binding).unwrap();
        self.get("pods", name).unwrap()
    }
}

#[test]
fn an_ordinary_object_is_removed_at_once() {
    let mut cluster = Cluster::new();
    let created = cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    let reply = cluster.send(&delete("configmaps", "c", json!({}))).unwrap();
    assert_eq!(reply.code, 200);
    assert_eq!(body(&reply)["status"], "Success");
    assert_eq!(body(&reply)["details"]["uid"], created["metadata"]["uid"]);
    assert_eq!(cluster.get("configmaps", "c"), None);
    assert_eq!(
        cluster
            .send(&delete("configmaps", "c", json!({})))
            .expect_err("the object is already deleted")
            .code,
        404
    );
}

#[test]
fn a_bound_pod_gets_its_grace_period() {
    let mut cluster = Cluster::new();
    let created = cluster.create_bound_pod("p");
    let terminating = body(&cluster.send(&delete("pods", "p", json!({}))).unwrap());
    assert_eq!(
        terminating["metadata"]["deletionTimestamp"],
        "2026-01-02T03:04:35Z"
    );
    assert_eq!(terminating["metadata"]["deletionGracePeriodSeconds"], 30);
    assert_eq!(terminating["metadata"]["uid"], created["metadata"]["uid"]);
    assert_eq!(Some(&terminating), cluster.get("pods", "p").as_ref());

    let second_plan = cluster.plan(&delete("pods", "p", json!({}))).unwrap();
    assert!(
        second_plan.transactions.is_empty(),
        "a second deletion should write nothing"
    );
    let longer_grace_plan = cluster
        .plan(&delete("pods", "p", json!({"gracePeriodSeconds": 60})))
        .unwrap();
    assert!(
        longer_grace_plan.transactions.is_empty(),
        "a longer grace period should be ignored"
    );
    let shortened = body(
        &cluster
            .send(&delete("pods", "p", json!({"gracePeriodSeconds": 5})))
            .unwrap(),
    );
    assert_eq!(
        shortened["metadata"]["deletionTimestamp"],
        "2026-01-02T03:04:10Z"
    );
    assert_eq!(shortened["metadata"]["deletionGracePeriodSeconds"], 5);

    let reply = cluster
        .send(&delete("pods", "p", json!({"gracePeriodSeconds": 0})))
        .unwrap();
    assert_eq!(body(&reply)["kind"], "Pod", "the reply should be the pod");
    assert_eq!(cluster.get("pods", "p"), None);
}

#[test]
fn a_pod_that_is_not_running_is_removed_at_once() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("unbound"));
    cluster.send(&delete("pods", "unbound", json!({}))).unwrap();
    assert_eq!(cluster.get("pods", "unbound"), None);
    for phase in ["Succeeded", "Failed"] {
        cluster.create_bound_pod("finished");
        cluster
            .send(&merge(
                "pods",
                "finished/status",
                json!({"status": {"phase": phase}}),
            ))
            .unwrap();
        cluster
            .send(&delete("pods", "finished", json!({})))
            .unwrap();
        assert_eq!(cluster.get("pods", "finished"), None, "{phase}");
    }
}

#[test]
fn a_statefulset_pod_with_zero_grace_waits_for_its_node_unless_forced() {
    for (owner, expected_grace) in [("StatefulSet", Some(1)), ("ReplicaSet", None)] {
        let mut cluster = Cluster::new();
        let mut db_pod = pod("db-0");
        db_pod["spec"]["terminationGracePeriodSeconds"] = json!(0);
        db_pod["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": owner, "name": "db", "uid": "u", "controller": true,
        }]);
        cluster.create_and_bind("db-0", db_pod);
        cluster.send(&delete("pods", "db-0", json!({}))).unwrap();
        let stored = cluster.get("pods", "db-0");
        let grace = stored.map(|pod| pod["metadata"]["deletionGracePeriodSeconds"].clone());
        assert_eq!(grace, expected_grace.map(Value::from), "{owner}");
        if expected_grace.is_some() {
            let forced_deletion = delete("pods", "db-0", json!({"gracePeriodSeconds": 0}));
            cluster.send(&forced_deletion).unwrap();
            assert_eq!(cluster.get("pods", "db-0"), None);
        }
    }
}

#[test]
fn a_negative_grace_period_becomes_one_second() {
    let mut cluster = Cluster::new();
    cluster.create_bound_pod("p");
    let terminating = body(
        &cluster
            .send(&delete("pods", "p", json!({"gracePeriodSeconds": -5})))
            .unwrap(),
    );
    assert_eq!(terminating["metadata"]["deletionGracePeriodSeconds"], 1);
}

#[test]
fn a_finalizer_keeps_the_object_after_the_grace_period() {
    let mut cluster = Cluster::new();
    cluster.create_bound_pod("p");
    cluster
        .send(&merge(
            "pods",
            "p",
            json!({"metadata": {"finalizers": ["example.com/x"]}}),
        ))
        .unwrap();
    cluster
        .send(&delete("pods", "p", json!({"gracePeriodSeconds": 5})))
        .unwrap();
    let still_stored = body(
        &cluster
            .send(&delete("pods", "p", json!({"gracePeriodSeconds": 0})))
            .unwrap(),
    );
    assert_eq!(still_stored["metadata"]["deletionGracePeriodSeconds"], 0);
    cluster
        .send(&merge(
            "pods",
            "p",
            json!({"metadata": {"finalizers": null}}),
        ))
        .unwrap();
    assert_eq!(cluster.get("pods", "p"), None);
}

#[test]
fn removing_a_finalizer_does_not_end_the_grace_period() {
    let mut cluster = Cluster::new();
    cluster.create_bound_pod("p");
    cluster
        .send(&merge(
            "pods",
            "p",
            json!({"metadata": {"finalizers": ["example.com/x"]}}),
        ))
        .unwrap();
    cluster.send(&delete("pods", "p", json!({}))).unwrap();
    cluster
        .send(&merge(
            "pods",
            "p",
            json!({"metadata": {"finalizers": null}}),
        ))
        .unwrap();
    assert!(
        cluster.get("pods", "p").is_some(),
        "the pod should stay until its node has stopped it"
    );
}

#[test]
fn a_propagation_policy_is_stored_as_a_finalizer() {
    let mut cluster = Cluster::new();
    for (policy, finalizers) in [
        (
            json!({"propagationPolicy": "Foreground"}),
            json!(["foregroundDeletion"]),
        ),
        (json!({"propagationPolicy": "Orphan"}), json!(["orphan"])),
        // `orphanDependents` is the old form of `propagationPolicy`.
        (json!({"orphanDependents": true}), json!(["orphan"])),
    ] {
        cluster.create("deployments", deployment("web"));
        let terminating = body(
            &cluster
                .send(&delete("deployments", "web", policy.clone()))
                .unwrap(),
        );
        assert_eq!(terminating["metadata"]["finalizers"], finalizers);
        assert_eq!(terminating["metadata"]["generation"], 2);
        assert!(!terminating["metadata"]["deletionTimestamp"].is_null());
        let plan_without_policy = cluster
            .plan(&delete("deployments", "web", json!({})))
            .unwrap();
        assert!(
            plan_without_policy.transactions.is_empty(),
            "a request without a policy should keep the current policy"
        );
        cluster
            .send(&delete(
                "deployments",
                "web",
                json!({"propagationPolicy": "Background"}),
            ))
            .unwrap();
        assert_eq!(cluster.get("deployments", "web"), None, "{policy}");
    }
    let status = cluster.send(&delete(
        "deployments",
        "web",
        json!({"propagationPolicy": "Sideways"}),
    ));
    assert_eq!(status.expect_err("the policy is unknown").code, 422);
}

#[test]
fn a_failed_precondition_gives_a_conflict() {
    let mut cluster = Cluster::new();
    let created = cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    for preconditions in [json!({"uid": "another"}), json!({"resourceVersion": "1"})] {
        let status = cluster.send(&delete(
            "configmaps",
            "c",
            json!({"preconditions": preconditions}),
        ));
        let status = status.expect_err("the precondition does not match");
        assert!(
            status.code == 409 && status.message.contains("Precondition failed"),
            "{status}"
        );
    }
    let matching_preconditions = json!({"uid": created["metadata"]["uid"], "resourceVersion": created["metadata"]["resourceVersion"]});
    let request = delete(
        "configmaps",
        "c",
        json!({"preconditions": matching_preconditions}),
    );
    assert!(!cluster.plan(&request).unwrap().retry_on_conflict);
    cluster.send(&request).unwrap();
}

#[test]
fn a_namespace_is_removed_when_it_is_finalized() {
    let mut cluster = Cluster::new();
    cluster.create("namespaces", json!({"metadata": {"name": "n"}}));
    let terminating = body(&cluster.send(&delete("namespaces", "n", json!({}))).unwrap());
    assert_eq!(terminating["status"]["phase"], "Terminating");
    assert_eq!(terminating["spec"]["finalizers"], json!(["kubernetes"]));
    assert!(
        cluster
            .plan(&delete("namespaces", "n", json!({})))
            .unwrap()
            .transactions
            .is_empty()
    );
    let without_finalizers = json!({"metadata": {"name": "n"}, "spec": {"finalizers": []}});
    cluster
        .send(&put("namespaces", "n/finalize", without_finalizers))
        .unwrap();
    assert_eq!(cluster.get("namespaces", "n"), None);
    let status = cluster
        .send(&delete("namespaces", "default", json!({})))
        .expect_err("the namespace `default` cannot be deleted");
    assert_eq!(
        status.message,
        "namespaces \"default\" is forbidden: this namespace may not be deleted"
    );
}

fn delete_collection(plural: &str, label_selector: &str, field_selector: &str) -> Request {
    let verb = Verb::DeleteCollection {
        label_selector: label_selector.to_owned(),
        field_selector: field_selector.to_owned(),
        deletion: Deletion::default(),
    };
    request(plural, None, verb)
}

#[test]
fn deleting_a_collection_checks_the_preconditions_on_each_object() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", json!({"metadata": {"name": "a"}}));
    let mut request = delete_collection("configmaps", "", "");
    let Verb::DeleteCollection { deletion, .. } = &mut request.verb else {
        unreachable!("the request is a DeleteCollection")
    };
    deletion.precondition.uid = Some("another".into());
    assert_eq!(cluster.plan(&request).unwrap_err().code, 409);
}

#[test]
fn retrying_a_collection_delete_keeps_objects_created_after_the_first_attempt() {
    let mut cluster = Cluster::new();
    let config_map = |name: &str| json!({"metadata": {"name": name}});
    cluster.create("configmaps", config_map("old"));
    cluster.create("configmaps", config_map("recreated"));
    let start_revision = cluster.revision();
    cluster
        .send(&delete("configmaps", "recreated", json!({})))
        .unwrap();
    cluster.create("configmaps", config_map("recreated"));
    let mut inputs = PlanInputs {
        now: cluster.now,
        entropy: &mut cluster.entropy,
        pod_security: cluster.pod_security,
    };
    let delete_all = delete_collection("configmaps", "", "");
    let second_plan = plan_again(
        &cluster.store.view(),
        &delete_all,
        &mut inputs,
        start_revision,
    )
    .unwrap();
    cluster.commit(&second_plan);
    let exists = ["old", "recreated"].map(|name| cluster.get("configmaps", name).is_some());
    assert_eq!(exists, [false, true]);
}

#[test]
fn a_collection_is_deleted_by_selector_with_one_revision_per_object() {
    let mut cluster = Cluster::new();
    for (name, app) in [("a", "x"), ("b", "x"), ("c", "y")] {
        cluster.create(
            "configmaps",
            json!({"metadata": {"name": name, "labels": {"app": app}}}),
        );
    }
    let revision_before = cluster.revision();
    let reply = cluster
        .send(&delete_collection(
            "configmaps",
            "app=x",
            "metadata.name!=b",
        ))
        .unwrap();
    assert_eq!(body(&reply)["items"][0]["metadata"]["name"], "a");
    assert_eq!(cluster.revision(), revision_before + 1);
    let exists = ["a", "b", "c"].map(|name| cluster.get("configmaps", name).is_some());
    assert_eq!(exists, [false, true, true]);
    cluster
        .send(&delete_collection("configmaps", "", ""))
        .unwrap();
    assert!(cluster.get("configmaps", "b").is_none() && cluster.get("configmaps", "c").is_none());
    assert_eq!(cluster.revision(), revision_before + 3);
    assert!(
        cluster
            .plan(&delete_collection("configmaps", "", ""))
            .unwrap()
            .transactions
            .is_empty()
    );
    assert_eq!(
        cluster
            .send(&delete_collection("configmaps", "a b", ""))
            .expect_err("the selector is invalid")
            .code,
        400
    );
    assert_eq!(
        cluster
            .send(&delete_collection("namespaces", "", ""))
            .expect_err("namespaces cannot be deleted as a collection")
            .code,
        405
    );
}

#[test]
fn deleting_a_collection_gives_bound_pods_their_grace_period() {
    let mut cluster = Cluster::new();
    cluster.create_bound_pod("bound");
    cluster.create("pods", pod("unbound"));
    cluster.send(&delete_collection("pods", "", "")).unwrap();
    assert_eq!(cluster.get("pods", "unbound"), None);
    let bound = cluster.get("pods", "bound").unwrap();
    assert_eq!(bound["metadata"]["deletionGracePeriodSeconds"], 30);
}

#[test]
fn deleting_too_many_objects_at_once_is_refused() {
    let mut cluster = Cluster::new();
    for index in 0..=crate::plan::delete::DELETE_COLLECTION_OBJECTS_MAX {
        cluster.create(
            "configmaps",
            json!({"metadata": {"name": format!("c{index}")}}),
        );
    }
    assert_eq!(
        cluster
            .send(&delete_collection("configmaps", "", ""))
            .expect_err("the collection has too many objects")
            .code,
        413
    );
    cluster
        .send(&delete_collection("configmaps", "", "metadata.name!=c7"))
        .unwrap();
    assert!(cluster.get("configmaps", "c7").is_some());
}

#[test]
fn a_dry_run_deletes_nothing() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    let mut request = delete("configmaps", "c", json!({}));
    request.options.dry_run = true;
    assert_eq!(cluster.send(&request).unwrap().code, 200);
    assert!(cluster.get("configmaps", "c").is_some());
}

#[test]
fn an_event_is_removed_at_once_with_any_propagation_policy() {
    for policy in ["Foreground", "Orphan"] {
        let mut cluster = Cluster::new();
        cluster.create(
            "events",
            json!({"metadata": {"name": "e", "namespace": "default"}}),
        );
        let options = json!({"propagationPolicy": policy});
        cluster.send(&delete("events", "e", options)).unwrap();
        assert_eq!(cluster.get("events", "e"), None, "{policy}");
    }
}

#[test]
fn endpoints_that_the_controller_creates_again_never_outlive_their_service() {
    for is_service_first in [false, true] {
        let mut cluster = Cluster::new();
        let metadata = json!({"name": "s"});
        let service = json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}});
        cluster.create("services", service);
        let mut creation = post("endpoints", json!({"metadata": metadata}));
        creation.user = crate::plan::ENDPOINTS_WRITER.user.to_owned();
        let requests = [&creation, &delete("services", "s", json!({}))];
        let mut plans = requests.map(|request| cluster.plan(request).unwrap());
        plans.rotate_left(is_service_first.into());
        for plan in &plans {
            cluster.commit(plan);
        }
        assert_eq!(cluster.get("endpoints", "s"), None);
        assert_eq!(cluster.send(&creation).unwrap_err().code, 409);
        cluster.create("endpoints", json!({"metadata": metadata}));
    }
}
