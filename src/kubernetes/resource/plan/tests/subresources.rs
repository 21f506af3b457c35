//! Tests writes to the subresources status, scale, binding, eviction and finalize.

use super::*;

#[test]
fn a_status_write_changes_only_the_status() {
    let mut cluster = Cluster::new();
    let created = cluster.create("deployments", deployment("web"));
    let mut sent = created.clone();
    sent["spec"]["replicas"] = json!(9);
    sent["metadata"]["labels"] = json!({"a": "b"});
    sent["status"] = json!({"replicas": 1, "observedGeneration": 1});
    let updated = body(
        &cluster
            .send(&put("deployments", "web/status", sent))
            .unwrap(),
    );
    assert_eq!(
        updated["status"],
        json!({"replicas": 1, "observedGeneration": 1})
    );
    assert_eq!(updated["spec"], created["spec"]);
    assert_eq!(updated["metadata"]["generation"], 1);
    assert!(updated["metadata"].get("labels").is_none());
    let patch = merge(
        "deployments",
        "web/status",
        json!({"status": {"replicas": 2}}),
    );
    let updated = body(&cluster.send(&patch).unwrap());
    assert_eq!(
        updated["status"],
        json!({"replicas": 2, "observedGeneration": 1})
    );
    assert!(
        cluster.plan(&patch).unwrap().transactions.is_empty(),
        "repeating the patch should write nothing"
    );
}

#[test]
fn a_cleared_status_equals_the_status_of_a_new_object() {
    let mut cluster = Cluster::new();
    let job_template = json!({"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "i"}]}}}});
    let cron_job = json!({"metadata": {"name": "c"}, "spec": {"schedule": "0 0 1 1 *", "jobTemplate": job_template}});
    let created = cluster.create("cronjobs", cron_job);
    let mut set_status = |status: Value| {
        let patch = merge("cronjobs", "c/status", json!({ "status": status }));
        body(&cluster.send(&patch).unwrap())["status"].take()
    };
    assert_ne!(
        set_status(json!({"lastScheduleTime": "2026-01-01T00:00:00Z"})),
        created["status"]
    );
    assert_eq!(set_status(Value::Null), created["status"]);
}

#[test]
fn a_client_cannot_set_a_loopback_or_link_local_pod_address() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    let set_status = |status: Value| merge("pods", "p/status", json!({ "status": status }));
    for address in ["127.0.0.1", "169.254.169.254", "localhost"] {
        for status in [
            json!({"podIP": address}),
            json!({"podIPs": [{"ip": address}]}),
        ] {
            assert_eq!(cluster.send(&set_status(status)).unwrap_err().code, 422);
        }
    }
    // A node may report such an address. A client's later write is accepted if it leaves the address unchanged.
    let from_node = Request {
        user: crate::cache::nodes::REGISTRAR.to_owned(),
        ..set_status(json!({"podIP": "127.0.0.1"}))
    };
    cluster.send(&from_node).unwrap();
    cluster.send(&set_status(json!({"message": "m"}))).unwrap();
    cluster
        .send(&set_status(json!({"podIP": "10.42.0.9"})))
        .unwrap();
}

#[test]
fn a_status_write_with_a_wrong_uid_or_a_wrong_field_type_is_refused() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    let patch = merge(
        "pods",
        "p/status",
        json!({"metadata": {"uid": "old"}, "status": {"phase": "Running"}}),
    );
    assert_eq!(
        cluster
            .send(&patch)
            .expect_err("the UID does not match")
            .code,
        409
    );
    let with_wrong_type = merge("pods", "p/status", json!({"status": {"phase": 1}}));
    assert_eq!(
        cluster
            .send(&with_wrong_type)
            .expect_err("the phase must be a string")
            .code,
        422
    );
}

#[test]
fn the_scale_subresource_reads_and_writes_the_replica_count() {
    let mut cluster = Cluster::new();
    let created = cluster.create("deployments", deployment("web"));
    let kind = crate::kinds::registry::find("apps", "v1", "deployments").unwrap();
    let scale = crate::scale_of(kind, &created);
    assert_eq!(scale["spec"]["replicas"], 1);
    assert_eq!(scale["status"]["selector"], "app=web");
    assert_eq!(
        scale["metadata"]["resourceVersion"],
        created["metadata"]["resourceVersion"]
    );

    let mut sent = scale;
    sent["spec"]["replicas"] = json!(4);
    let request = put("deployments", "web/scale", sent);
    let reply = body(&cluster.send(&request).unwrap());
    assert_eq!(
        (&reply["kind"], &reply["spec"]["replicas"]),
        (&json!("Scale"), &json!(4))
    );
    let stored = cluster.get("deployments", "web").unwrap();
    assert_eq!(stored["spec"]["replicas"], 4);
    assert_eq!(stored["metadata"]["generation"], 2);
    assert_eq!(
        reply["metadata"]["resourceVersion"],
        stored["metadata"]["resourceVersion"]
    );
    assert_eq!(
        cluster
            .send(&request)
            .expect_err("the revision is outdated")
            .code,
        409
    );

    let patch = merge("deployments", "web/scale", json!({"spec": {"replicas": 0}}));
    assert_eq!(body(&cluster.send(&patch).unwrap())["spec"]["replicas"], 0);
    let status = cluster.send(&merge(
        "deployments",
        "web/scale",
        json!({"spec": {"replicas": -1}}),
    ));
    let status = status.expect_err("the replica count is negative");
    assert_eq!(
        status.message,
        "Scale.autoscaling \"web\" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0"
    );
    let for_missing_object = merge("deployments", "api/scale", json!({"spec": {"replicas": 1}}));
    assert_eq!(
        cluster
            .send(&for_missing_object)
            .expect_err("the object does not exist")
            .code,
        404
    );
}

fn binding(target: Value) -> Request {
    let object = json!({"metadata": {"name": "p", "annotations": {"a": "b"}}, "target": target});
    request("pods", Some("p/binding"), Verb::Create(object))
}

#[test]
fn a_pod_can_be_bound_only_once() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    let status = cluster
        .send(&binding(json!({"kind": "Node"})))
        .expect_err("the target does not name a Node");
    assert_eq!(
        status.message,
        "Binding \"p\" is invalid: target.name: Required value"
    );
    assert_eq!(
        cluster
            .send(&binding(json!({"kind": "Pod", "name": "n1"})))
            .expect_err("the target does not name a Node")
            .code,
        422
    );

    let reply = cluster
        .send(&binding(json!({"kind": "Node", "name": "n1"})))
        .unwrap();
    assert_eq!(
        (reply.code, &body(&reply)["status"]),
        (201, &json!("Success"))
    );
    let bound_pod = cluster.get("pods", "p").unwrap();
    assert_eq!(bound_pod["spec"]["nodeName"], "n1");
    assert_eq!(bound_pod["metadata"]["annotations"]["a"], "b");
    assert_eq!(
        bound_pod["status"]["conditions"],
        json!([{"type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-01-02T03:04:05Z"}])
    );
    let status = cluster
        .send(&binding(json!({"name": "n2"})))
        .expect_err("the pod is already bound");
    assert_eq!(status.code, 409);
    assert!(
        status
            .message
            .ends_with("pod p is already assigned to node \"n1\""),
        "{status}"
    );
}

#[test]
fn a_terminating_pod_is_not_bound() {
    let mut cluster = Cluster::new();
    let mut object = pod("p");
    object["metadata"]["finalizers"] = json!(["example.com/x"]);
    cluster.create("pods", object);
    cluster.send(&delete("pods", "p", json!({}))).unwrap();
    let status = cluster
        .send(&binding(json!({"name": "n1"})))
        .expect_err("the pod is being deleted");
    assert!(
        status.code == 409 && status.message.contains("is being deleted"),
        "{status}"
    );
}

#[test]
fn the_second_of_two_concurrent_bindings_conflicts() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    let plans = ["n1", "n2"].map(|node| cluster.plan(&binding(json!({"name": node}))).unwrap());
    assert!(matches!(
        cluster.commit(&plans[0]),
        Outcome::Committed { .. }
    ));
    assert!(matches!(
        cluster.commit(&plans[1]),
        Outcome::Conflict { .. }
    ));
}

#[test]
fn an_eviction_deletes_the_pod_with_a_grace_period() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    cluster.send(&binding(json!({"name": "n1"}))).unwrap();
    let evict = |options: Value| {
        let object = json!({"metadata": {"name": "p"}, "deleteOptions": options});
        request("pods", Some("p/eviction"), Verb::Create(object))
    };
    let dry_run = evict(json!({"dryRun": ["All"]}));
    assert_eq!(cluster.send(&dry_run).unwrap().code, 201);
    assert!(
        cluster.get("pods", "p").unwrap()["metadata"]
            .get("deletionTimestamp")
            .is_none()
    );
    let reply = cluster
        .send(&evict(json!({"gracePeriodSeconds": 7})))
        .unwrap();
    assert_eq!(
        (reply.code, &body(&reply)["status"]),
        (201, &json!("Success"))
    );
    let terminating_pod = cluster.get("pods", "p").unwrap();
    assert_eq!(terminating_pod["metadata"]["deletionGracePeriodSeconds"], 7);
    let for_other_pod = json!({"metadata": {"name": "q"}});
    let for_other_pod = request("pods", Some("p/eviction"), Verb::Create(for_other_pod));
    assert_eq!(
        cluster
            .send(&for_other_pod)
            .expect_err("the body names another pod")
            .code,
        400
    );
}

#[test]
fn finalize_does_not_remove_a_namespace_that_is_not_terminating() {
    let mut cluster = Cluster::new();
    let sent = json!({"metadata": {"name": "default"}, "spec": {"finalizers": []}});
    let updated = body(
        &cluster
            .send(&put("namespaces", "default/finalize", sent))
            .unwrap(),
    );
    assert_eq!(updated["spec"], json!({}));
    assert!(cluster.get("namespaces", "default").is_some());
}

/// kube-apiserver restores required fields such as `status.loadBalancer`. So the JSON patches of clients assume that
/// these fields exist.
#[test]
fn an_emptied_status_gets_its_required_fields_back() {
    let mut cluster = Cluster::new();
    let port = json!([{"port": 80}]);
    let mut service = cluster.create(
        "services",
        json!({"metadata": {"name": "s"}, "spec": {"ports": port}}),
    );
    assert_eq!(service["status"], json!({"loadBalancer": {}}));
    service["status"] = json!({});
    let emptied = cluster.send(&put("services", "s/status", service)).unwrap();
    assert_eq!(body(&emptied)["status"], json!({"loadBalancer": {}}));
}

/// A write that passes admission is planned on the whole object.
#[test]
fn the_control_planes_status_patch_is_planned_as_on_the_whole_object() {
    let mut cluster = Cluster::new();
    let metadata = cluster.create("pods", pod("p"))["metadata"].take();
    let (uid, version) = (&metadata["uid"], &metadata["resourceVersion"]);
    let condition = |name| json!({"type": name, "status": "True", "reason": ""});
    let answers = std::sync::Arc::new(crate::external_calls::Answers::new(cluster.now, 1));
    for (change, code) in [
        (
            json!({"metadata": {"resourceVersion": version}, "status": {"phase": "Running"}}),
            200,
        ),
        (json!({"metadata": {"resourceVersion": version}}), 409),
        (json!({"metadata": {"uid": "other"}}), 409),
        (json!({"metadata": {"name": "other"}}), 400),
        (
            json!({"metadata": {"uid": uid}, "status": {"conditions": [condition("a")]}}),
            200,
        ),
        (json!({"status": {"conditions": [condition("b")]}}), 200),
        (
            json!({"status": {"startTime": "2026-01-01T01:00:00+01:00"}}),
            200,
        ),
        (json!({"status": {"phase": "Running", "unknown": 1}}), 200),
        (
            json!({"metadata": {"labels": {"a": "b"}}, "spec": {"nodeName": "n"}}),
            200,
        ),
        (json!({"status": {"phase": 1}}), 422),
        (json!({"status": {"message": "x".repeat(3 << 20)}}), 413),
        (json!({"status": null}), 200),
        (json!({"status": {"phase": "Failed"}}), 200),
    ] {
        let plans = [PatchType::Merge, PatchType::StrategicMerge].map(|patch_type| {
            let mut request = request(
                "pods",
                Some("p/status"),
                Verb::Patch(patch_type, change.clone()),
            );
            request.user = "system:kagero:test".into();
            let direct = cluster.plan(&request).map_err(|status| status.code);
            request.options.webhook_answers = Some(answers.clone());
            let whole = cluster.plan(&request).map_err(|status| status.code);
            assert_eq!(format!("{direct:?}"), format!("{whole:?}"));
            assert_eq!(*direct.as_ref().err().unwrap_or(&200), code);
            direct
        });
        if let [_, Ok(plan)] = plans {
            cluster.commit(&plan);
        }
    }
}
