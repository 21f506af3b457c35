//! Tests the API operations on each kind of workload. The tests that the macro `conformance!` defines are named after
//! the Kubernetes conformance tests that they mirror. Tests about a workload's pods are in the module `control`.

use super::*;

/// A valid object of the given workload kind, with the label `group=selected`.
pub(super) fn object(plural: &str, name: &str) -> Value {
    let mut object = deployment(name);
    object["metadata"]["labels"] = json!({"group": "selected"});
    let spec = &mut object["spec"];
    match plural {
        "jobs" => {
            spec["selector"] = Value::Null;
            spec["suspend"] = json!(true);
            spec["template"]["spec"]["restartPolicy"] = json!("Never");
        }
        "cronjobs" => {
            let pod =
                json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i:1"}]});
            *spec = json!({"schedule": "0 4 * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}});
        }
        "replicationcontrollers" => spec["selector"] = json!({ "app": name }),
        "poddisruptionbudgets" => {
            *spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": name}}});
        }
        _ => {}
    }
    object
}

/// Checks that `/status` can be read, updated and patched.
fn check_status(plural: &str) {
    let mut cluster = Cluster::new();
    let mut created = cluster.create(plural, object(plural, "x"));
    // The test writes two different statuses, the variants "A" and "B".
    let condition = |variant: &str| {
        json!([{"type": variant, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z",
        "reason": "R", "message": "M"}])
    };
    // A CronJob's status has no conditions, so its variants differ in `lastScheduleTime`.
    let has_conditions = plural != "cronjobs";
    let status = |variant: &str| {
        if has_conditions {
            return json!({ "conditions": condition(variant) });
        }
        json!({"lastScheduleTime": if variant == "A" { "2026-01-01T00:00:00Z" } else { "2026-01-02T00:00:00Z" }})
    };
    // PodDisruptionBudgets and some workloads require these counts in their status.
    let required_counts = json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0,
        "currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0, "replicas": 0});
    created["status"] = required_counts.clone();
    json_patch::merge(&mut created["status"], &status("A"));
    let mut request = put(plural, "x/status", created);
    request.options.field_validation = "Ignore".into();
    let updated = body(&cluster.send(&request).unwrap());
    let patch = merge(plural, "x/status", json!({ "status": status("B") }));
    let patched = body(&cluster.send(&patch).unwrap());
    let stored = cluster.get(plural, "x").unwrap();
    for (result, variant) in [(&updated, "A"), (&patched, "B"), (&stored, "B")] {
        for (field, value) in status(variant).as_object().unwrap() {
            assert_eq!(result["status"][field], *value, "{plural}");
        }
    }
}

/// Checks that `/scale` shows one replica, and that an update or patch of it changes `spec.replicas`.
fn check_scale(plural: &str) {
    let mut cluster = Cluster::new();
    let created = cluster.create(plural, object(plural, "x"));
    let resource = resource_name(plural);
    let kind = crate::kinds::registry::find(&resource.group, "v1", plural).unwrap();
    let mut scale = crate::scale_of(kind, &created);
    assert_eq!(scale["spec"]["replicas"], 1);
    assert_eq!(scale["status"]["selector"], "app=x");
    scale["spec"]["replicas"] = json!(2);
    cluster.send(&put(plural, "x/scale", scale)).unwrap();
    assert_eq!(cluster.get(plural, "x").unwrap()["spec"]["replicas"], 2);
    let patch = merge(plural, "x/scale", json!({"spec": {"replicas": 4}}));
    cluster.send(&patch).unwrap();
    assert_eq!(cluster.get(plural, "x").unwrap()["spec"]["replicas"], 4);
}

/// Patches a label onto an object, and checks that deletecollection removes only the object with that label.
fn check_delete_by_label(plural: &str) {
    let mut cluster = Cluster::new();
    cluster.create(plural, object(plural, "x"));
    let mut other = object(plural, "y");
    other["metadata"]["labels"] = json!({"group": "other"});
    cluster.create(plural, other);
    let patch = merge(
        plural,
        "x",
        json!({"metadata": {"labels": {"patched": "yes"}}}),
    );
    cluster.send(&patch).unwrap();
    let (deletion, _) = Deletion::from_options(&json!({"propagationPolicy": "Background"}));
    let verb = Verb::DeleteCollection {
        label_selector: "group=selected,patched=yes".into(),
        field_selector: String::new(),
        deletion,
    };
    cluster.send(&request(plural, None, verb)).unwrap();
    assert_eq!(cluster.get(plural, "x"), None);
    assert!(cluster.get(plural, "y").is_some());
}

/// Defines one test for each line `test_name: check_function("plural");`.
macro_rules! conformance {
    ($($id:ident: $check:ident($plural:literal);)+) => {
        $(#[test]
        fn $id() {
            $check($plural);
        })+
    };
}

conformance! {
    cronjob_api: check_status("cronjobs");
    daemonset_list_delete: check_delete_by_label("daemonsets");
    daemonset_status: check_status("daemonsets");
    job_lifecycle: check_delete_by_label("jobs");
    job_status: check_status("jobs");
    pdb_list_delete: check_delete_by_label("poddisruptionbudgets");
    pdb_status_write: check_status("poddisruptionbudgets");
    rc_lifecycle: check_delete_by_label("replicationcontrollers");
    rc_scale: check_scale("replicationcontrollers");
    replicaset_list_delete: check_delete_by_label("replicasets");
    replicaset_scale: check_scale("replicasets");
    replicaset_status: check_status("replicasets");
    statefulset_list_delete: check_delete_by_label("statefulsets");
    statefulset_scale: check_scale("statefulsets");
    statefulset_status: check_status("statefulsets");
    deployment_scale: check_scale("deployments");
    deployment_status: check_status("deployments");
}

/// Conformance: `pdb-crud`.
#[test]
fn a_disruption_budget_can_be_created_updated_patched_and_deleted() {
    let mut cluster = Cluster::new();
    let plural = "poddisruptionbudgets";
    let mut created = cluster.create(plural, object(plural, "x"));
    created["spec"]["minAvailable"] = json!("2%");
    cluster.send(&put(plural, "x", created)).unwrap();
    assert_eq!(
        cluster.get(plural, "x").unwrap()["spec"]["minAvailable"],
        "2%"
    );
    let patch = merge(plural, "x", json!({"spec": {"minAvailable": 3}}));
    cluster.send(&patch).unwrap();
    assert_eq!(cluster.get(plural, "x").unwrap()["spec"]["minAvailable"], 3);
    cluster.send(&delete(plural, "x", json!({}))).unwrap();
    assert_eq!(cluster.get(plural, "x"), None);
}

/// As in Kubernetes, deleting a Job or a ReplicationController without a `propagationPolicy` orphans its pods.
#[test]
fn deleting_a_job_orphans_its_pods_by_default() {
    let mut cluster = Cluster::new();
    for (plural, should_orphan) in [
        ("jobs", true),
        ("replicationcontrollers", true),
        ("deployments", false),
    ] {
        cluster.create(plural, object(plural, "x"));
        cluster.send(&delete(plural, "x", json!({}))).unwrap();
        let remaining = cluster.get(plural, "x");
        let finalizers = remaining.map(|remaining| remaining["metadata"]["finalizers"].clone());
        assert_eq!(
            finalizers,
            should_orphan.then(|| json!(["orphan"])),
            "{plural}"
        );
    }
}

#[test]
fn a_batch_plans_a_controllers_pods_as_if_each_were_alone() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("taken"));
    let mut pods = ["a", "longer", "taken", "Not_Valid", "", "b", "c", "d", "e"].map(pod);
    pods[6]["metadata"]["labels"] = json!({"a": "b"});
    pods[8]["spec"]["restartPolicy"] = json!("Sometimes");
    let requests = pods.map(|pod| Request {
        user: "system:kagero:test".into(),
        ..post("pods", pod)
    });
    for has_quota in [false, true] {
        if has_quota {
            let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}});
            cluster.create("resourcequotas", quota);
        }
        let (view, mut entropy) = (cluster.store.view(), cluster.entropy.clone());
        let mut inputs = PlanInputs {
            now: cluster.now,
            entropy: &mut entropy,
            pod_security: cluster.pod_security,
        };
        let mut batch = crate::plan::Batch::new(&view, view.revision());
        for request in &requests {
            let (together, alone) = (batch.plan(request, &mut inputs), cluster.plan(request));
            assert_eq!(format!("{together:?}"), format!("{alone:?}"));
        }
    }
}

#[test]
fn may_run_twice_is_refused_if_mistyped_and_warned_of_if_it_has_no_effect() {
    let annotations = |value: &str| json!({"kagero.dev/may-run-twice": value});
    let create = |change: &dyn Fn(&mut Value)| {
        let mut set = object("statefulsets", "a");
        set["spec"]["template"]["metadata"]["annotations"] = annotations("true");
        change(&mut set);
        match Cluster::new().send(&post("statefulsets", set)) {
            Ok(reply) => reply.warnings.concat(),
            Err(refusal) => refusal.message,
        }
    };
    let with_volume =
        |volume: Value| create(&|set| set["spec"]["template"]["spec"]["volumes"] = json!([volume]));
    assert_eq!(with_volume(json!({"name": "v", "emptyDir": {}})), "");
    let claim = json!({"metadata": {"name": "data"}, "spec": storage_object("persistentvolumeclaims")["spec"]});
    for (answer, expected) in [
        (
            with_volume(json!({"name": "v", "nfs": {"server": "s", "path": "/"}})),
            r#"could write to the volume "v""#,
        ),
        (
            create(&|set| set["spec"]["volumeClaimTemplates"] = json!([claim])),
            r#"could write to the volume "data""#,
        ),
        (
            create(&|set| set["spec"]["template"]["metadata"]["annotations"] = annotations("yes")),
            r#"Unsupported value: "yes": supported values: "true", "false""#,
        ),
        (
            create(&|set| {
                set["spec"]["template"]["metadata"]["annotations"] = json!({});
                set["metadata"]["annotations"] = annotations("true");
            }),
            "move it to spec.template.metadata.annotations",
        ),
    ] {
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
fn a_mistyped_choice_about_spreading_is_refused() {
    for place in ["/metadata", "/spec/template/metadata"] {
        let create = |value: &str| {
            let mut object = deployment("a");
            object.pointer_mut(place).unwrap()["annotations"] = json!({"kagero.dev/spread": value});
            Cluster::new().send(&post("deployments", object))
        };
        assert!(create("false").is_ok());
        let refusal = create("no").unwrap_err().message;
        assert!(refusal.contains("supported values"), "{refusal}");
    }
}
