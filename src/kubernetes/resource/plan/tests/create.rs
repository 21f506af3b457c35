//! Tests POST requests.

use super::*;
use crate::kinds::registry::{Kind, kinds};

#[test]
fn a_created_object_gets_metadata_and_defaults_and_is_returned_as_stored() {
    let mut cluster = Cluster::new();
    let sent = json!({
        "metadata": {"name": "web", "creationTimestamp": null, "managedFields": [{"manager": "x"}], "generation": 9},
        "spec": deployment("web")["spec"],
        "status": {"replicas": 7},
    });
    let created = cluster.create("deployments", sent);
    assert_eq!(Some(&created), cluster.get("deployments", "web").as_ref());
    let metadata = &created["metadata"];
    assert_eq!(metadata["creationTimestamp"], "2026-01-02T03:04:05Z");
    assert_eq!(metadata["namespace"], "default");
    assert_eq!(metadata["generation"], 1);
    assert_eq!(metadata["resourceVersion"], "2");
    assert_eq!(metadata["uid"].as_str().unwrap().len(), 36);
    assert_ne!(metadata["managedFields"][0]["manager"], "x");
    assert_eq!(
        (&created["apiVersion"], &created["kind"]),
        (&json!("apps/v1"), &json!("Deployment"))
    );
    assert_eq!(created["spec"]["replicas"], 1);
    assert_eq!(created["status"], json!({}));
}

#[test]
fn the_cache_can_deserialize_created_objects_of_each_kind() {
    let mut cluster = Cluster::new();
    let minimal_object = json!({"metadata": {"name": "x"}});
    let mut replica_set = deployment("x");
    replica_set["spec"]["replicas"] = json!(2);
    for (plural, object) in [
        ("nodes", minimal_object.clone()),
        ("pods", pod("x")),
        ("configmaps", minimal_object.clone()),
        (
            "secrets",
            json!({"metadata": {"name": "x"}, "stringData": {"a": "b"}}),
        ),
        ("serviceaccounts", minimal_object.clone()),
        ("replicasets", replica_set),
        ("deployments", deployment("x")),
        (
            "leases",
            json!({"metadata": {"name": "x"}, "spec": {"holderIdentity": "n", "renewTime": "2026-01-01T00:00:00.000000Z"}}),
        ),
        (
            "events",
            json!({"metadata": {"name": "x"}, "involvedObject": {"kind": "Pod", "name": "x", "namespace": "default"}}),
        ),
    ] {
        cluster.create(plural, object);
    }
    let (cache, unreadable) = crate::Cache::fill(&cluster.store.view());
    assert!(unreadable.is_empty(), "{unreadable:?}");
    assert_eq!(cache.list::<k8s_openapi::api::core::v1::Pod>().count(), 1);
}

#[test]
fn a_name_is_generated_again_if_it_is_taken() {
    let mut cluster = Cluster::new();
    let sent = json!({"metadata": {"generateName": "web-"}});
    let first = cluster.create("configmaps", sent.clone());
    let name = first["metadata"]["name"].as_str().unwrap().to_owned();
    assert!(name.starts_with("web-") && name.len() == 9, "{name}");
    // Reset the random generator, so that its first candidate is the name that is now taken.
    cluster.entropy = Cluster::new().entropy;
    let second = cluster.create("configmaps", sent);
    assert_ne!(second["metadata"]["name"], name);
}

/// Checks that each object is refused and that nothing is stored. Each case has the plural name of the kind, the
/// object, the expected HTTP code, and a part of the expected message.
fn assert_refused(cluster: &mut Cluster, cases: &[(&str, Value, u16, &str)]) {
    for (plural, object, code, message) in cases {
        let mut request = post(plural, object.clone());
        request.options.field_validation = "Strict".to_owned();
        let revision_before = cluster.revision();
        let status = cluster.send(&request).expect_err(message);
        assert_eq!(status.code, *code, "{object}: {status}");
        assert!(status.message.contains(message), "{object}: {status}");
        assert_eq!(cluster.revision(), revision_before);
    }
}

#[test]
fn a_malformed_object_gives_400() {
    let mut with_unknown_field = pod("p");
    with_unknown_field["spec"]["foo"] = json!(1);
    let unknown_field_error = "Pod in version \"v1\" cannot be handled as a Pod: strict decoding error: unknown field \"spec.foo\"";
    let mut with_wrong_type = pod("p");
    with_wrong_type["spec"]["containers"] = json!("none");
    let config_maps = "configmaps";
    let cases = [
        (config_maps, json!([]), 400, "must be a JSON object"),
        (
            config_maps,
            json!({"kind": "Pod"}),
            400,
            "does not match the expected v1, ConfigMap",
        ),
        (
            config_maps,
            json!({"apiVersion": "v2"}),
            400,
            "does not match the expected",
        ),
        (
            config_maps,
            json!({"metadata": {"name": "a", "resourceVersion": "1"}}),
            400,
            "resourceVersion should not be set",
        ),
        (
            config_maps,
            json!({"metadata": {"name": "a", "namespace": "b"}}),
            400,
            "does not match the namespace sent",
        ),
        ("pods", with_unknown_field, 400, unknown_field_error),
        ("pods", with_wrong_type, 400, "cannot unmarshal string into"),
    ];
    assert_refused(&mut Cluster::new(), &cases);
}

#[test]
fn an_invalid_object_gives_422_and_a_taken_name_gives_409() {
    let mut cluster = Cluster::new();
    let existing_object = json!({"metadata": {"name": "taken"}});
    cluster.create("configmaps", existing_object.clone());
    let missing_name_error = "ConfigMap \"\" is invalid: metadata.name: Required value: name or generateName is required";
    let with_name = |name: &str| json!({"metadata": {"name": name}});
    let cases = [
        (
            "configmaps",
            existing_object,
            409,
            "configmaps \"taken\" already exists",
        ),
        ("configmaps", json!({}), 422, missing_name_error),
        (
            "configmaps",
            with_name("A"),
            422,
            "a lowercase RFC 1123 subdomain must consist of",
        ),
        (
            "namespaces",
            with_name("a.b"),
            422,
            "a lowercase RFC 1123 label must consist of",
        ),
        (
            "pods",
            with_name("p"),
            422,
            "Pod \"p\" is invalid: spec.containers: Required value",
        ),
    ];
    assert_refused(&mut cluster, &cases);
}

#[test]
fn unknown_fields_are_dropped_and_cause_warnings_unless_ignored() {
    let mut cluster = Cluster::new();
    // Each object has two unknown fields.
    for (name, validation, warnings_per_field) in
        [("a", "", 1), ("b", "Warn", 1), ("c", "Ignore", 0)]
    {
        let mut request = post(
            "configmaps",
            json!({"metadata": {"name": name, "colour": "red"}, "extra": {}}),
        );
        request.options.field_validation = validation.to_owned();
        let reply = cluster.send(&request).unwrap();
        assert_eq!(
            reply.warnings.len(),
            warnings_per_field * 2,
            "{validation}: {:?}",
            reply.warnings
        );
        let stored = cluster.get("configmaps", name).unwrap();
        assert!(stored.get("extra").is_none() && stored["metadata"].get("colour").is_none());
    }
    let mut request = post("configmaps", json!({"metadata": {"name": "d"}}));
    request.options.field_validation = "Maybe".to_owned();
    assert_eq!(
        cluster
            .send(&request)
            .expect_err("the validation mode is unknown")
            .code,
        422
    );
}

#[test]
fn an_unsupported_field_causes_a_warning_on_create_update_and_patch() {
    let with_device = |image: &str| {
        let devices = json!([{"name": "v", "devicePath": "/dev/v"}]);
        let mut pod = pod("p");
        pod["spec"]["containers"][0]["image"] = json!(image);
        pod["spec"]["containers"][0]["volumeDevices"] = devices;
        pod
    };
    let warning_for = |path: &str| vec![format!("{path}: not served by Kagero yet; ignored")];
    let expected = warning_for("spec.containers[0].volumeDevices");
    let mut cluster = Cluster::new();
    assert_eq!(
        cluster
            .send(&post("pods", with_device("a")))
            .unwrap()
            .warnings,
        expected
    );
    let reply = cluster.send(&put("pods", "p", with_device("b"))).unwrap();
    assert_eq!(reply.warnings, expected);
    cluster.create("deployments", deployment("d"));
    let patch = json!({"spec": {"template": {"spec": {"securityContext": {"windowsOptions": {"hostProcess": true}}}}}});
    let reply = cluster.send(&merge("deployments", "d", patch)).unwrap();
    assert_eq!(
        reply.warnings,
        warning_for("spec.template.spec.securityContext.windowsOptions")
    );
    let strict = json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}});
    let patch = json!({"spec": {"template": {"spec": strict}}});
    let refused = cluster.send(&merge("deployments", "d", patch)).unwrap_err();
    assert_eq!(refused.code, 403);
    let field = "spec.template.spec.securityContext.supplementalGroupsPolicy";
    assert!(refused.message.contains(field));
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    let reply = cluster.send(&merge("deployments", "d", label)).unwrap();
    assert!(reply.warnings.is_empty(), "{:?}", reply.warnings);
}

#[test]
fn a_pod_is_refused_until_its_service_account_exists() {
    let mut cluster = Cluster::new();
    let mut pod_with_account = pod("p");
    pod_with_account["spec"]["serviceAccountName"] = json!("robot");
    let refused = cluster
        .send(&post("pods", pod_with_account.clone()))
        .unwrap_err();
    assert_eq!(refused.code, 403);
    assert_eq!(
        refused.message,
        "pods \"p\" is forbidden: error looking up service account default/robot: serviceaccount \"robot\" not found"
    );
    let mut deployment_with_account = deployment("d");
    deployment_with_account["spec"]["template"]["spec"]["serviceAccountName"] = json!("robot");
    let reply = cluster
        .send(&post("deployments", deployment_with_account))
        .unwrap();
    assert_eq!(
        reply.warnings,
        [
            "spec.template.spec.serviceAccountName: serviceaccount \"robot\" not found; pods are refused until it exists"
        ]
    );
    cluster.create("serviceaccounts", json!({"metadata": {"name": "robot"}}));
    cluster.create("pods", pod_with_account);
}

#[test]
fn nulls_numeric_quantities_and_time_zones_are_normalised() {
    let mut cluster = Cluster::new();
    let mut object = pod("p");
    object["metadata"]["labels"] = json!({"a": null, "b": "c"});
    object["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": 2}});
    object["spec"]["volumes"] = json!(null);
    let stored = cluster.create("pods", object);
    assert_eq!(stored["metadata"]["labels"], json!({"a": "", "b": "c"}));
    let resources = json!({"limits": {"cpu": "2"}, "requests": {"cpu": "2"}});
    assert_eq!(stored["spec"]["containers"][0]["resources"], resources);
    assert!(stored["spec"].get("volumes").is_none());
}

#[test]
fn a_micro_time_is_stored_in_utc_with_six_digits() {
    for (given, stored) in [
        ("01:00:00.000000+01:00", "00:00:00.000000Z"),
        ("00:00:00.038280+00:00", "00:00:00.038280Z"),
        ("00:00:00Z", "00:00:00.000000Z"),
        ("00:00:00.123Z", "00:00:00.123000Z"),
        ("00:00:00.999999999Z", "00:00:00.999999Z"),
    ] {
        let spec = json!({"renewTime": format!("2026-01-01T{given}")});
        let lease = json!({"metadata": {"name": "l"}, "spec": spec});
        let lease = Cluster::new().create("leases", lease);
        assert_eq!(lease["spec"]["renewTime"], format!("2026-01-01T{stored}"));
    }
}

#[test]
fn the_namespace_must_exist_until_the_commit() {
    let mut cluster = Cluster::new();
    let mut request = post("configmaps", json!({"metadata": {"name": "a"}}));
    request.namespace = Some("gone".to_owned());
    let status = cluster
        .send(&request)
        .expect_err("the namespace does not exist");
    assert_eq!(
        (status.code, status.message.as_str()),
        (404, "namespaces \"gone\" not found")
    );

    let created = cluster.create("namespaces", json!({"metadata": {"name": "gone"}}));
    assert_eq!(created["spec"], json!({"finalizers": ["kubernetes"]}));
    assert_eq!(created["status"], json!({"phase": "Active"}));
    assert_eq!(
        created["metadata"]["labels"],
        json!({"kubernetes.io/metadata.name": "gone"})
    );

    let outdated_plan = cluster.plan(&request).unwrap();
    cluster
        .send(&delete("namespaces", "gone", json!({})))
        .unwrap();
    assert!(
        matches!(cluster.commit(&outdated_plan), Outcome::Conflict { .. }),
        "the commit should conflict, because the namespace is now terminating"
    );
    assert!(outdated_plan.retry_on_conflict);
    let status = cluster
        .send(&request)
        .expect_err("the namespace is terminating");
    assert_eq!(status.code, 403);
    assert_eq!(
        status.to_json()["details"]["causes"][0]["reason"],
        "NamespaceTerminating"
    );
}

#[test]
fn a_dry_run_returns_the_object_but_writes_nothing() {
    let mut cluster = Cluster::new();
    let mut request = post("pods", pod("p"));
    request.options.dry_run = true;
    let revision_before = cluster.revision();
    let reply = cluster.send(&request).unwrap();
    assert_eq!(reply.code, 201);
    assert_eq!(body(&reply)["spec"]["restartPolicy"], "Always");
    assert!(body(&reply)["metadata"].get("resourceVersion").is_none());
    assert_eq!(cluster.revision(), revision_before);
}

#[test]
fn a_pod_starts_pending_and_a_node_keeps_its_status() {
    let mut cluster = Cluster::new();
    let mut object = pod("p");
    object["status"] = json!({"phase": "Running"});
    let created = cluster.create("pods", object);
    assert_eq!(
        created["status"],
        json!({"phase": "Pending", "qosClass": "BestEffort"})
    );
    assert_eq!(created["spec"]["serviceAccountName"], "default");
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "2"}}});
    let created = cluster.create("nodes", node);
    assert_eq!(created["status"]["allocatable"]["cpu"], "2");
}

#[test]
fn an_oversized_object_is_refused_before_it_is_validated() {
    let mut cluster = Cluster::new();
    let labels: serde_json::Map<String, Value> = (0..200_000)
        .map(|n| (format!("-{n}"), json!("-")))
        .collect();
    let object = json!({"metadata": {"name": "x", "labels": labels}});
    let refused = cluster.send(&post("configmaps", object)).unwrap_err();
    assert_eq!(refused.code, 413);
}

#[test]
fn an_object_has_a_size_limit() {
    let mut cluster = Cluster::new();
    let mut object = pod("p");
    object["spec"]["containers"][0]["args"] = json!(["x".repeat(crate::plan::OBJECT_BYTES_MAX)]);
    assert_eq!(
        cluster
            .send(&post("pods", object))
            .expect_err("the object is too large")
            .code,
        413
    );
}

#[test]
fn paths_and_verbs_that_are_not_served_are_refused() {
    let mut cluster = Cluster::new();
    let object = json!({"metadata": {"name": "a"}});
    let mut unknown_resource = post("pods", object.clone());
    unknown_resource.resource.plural = "podlings".to_owned();
    assert_eq!(
        cluster
            .send(&unknown_resource)
            .expect_err("the resource does not exist")
            .code,
        404
    );
    let unknown_subresource = request("pods", Some("p/colour"), Verb::Create(object.clone()));
    assert_eq!(
        cluster
            .send(&unknown_subresource)
            .expect_err("the subresource does not exist")
            .code,
        404
    );
    let log = put("pods", "p/log", object.clone());
    assert_eq!(
        cluster.send(&log).expect_err("the log is read-only").code,
        405
    );
    let mut without_namespace = post("pods", object.clone());
    without_namespace.namespace = None;
    assert_eq!(
        cluster
            .send(&without_namespace)
            .expect_err("a pod needs a namespace")
            .code,
        400
    );
    let mut with_namespace = post("nodes", object);
    with_namespace.namespace = Some("default".to_owned());
    assert_eq!(
        cluster
            .send(&with_namespace)
            .expect_err("a Node has no namespace")
            .code,
        400
    );
}

#[test]
fn the_same_seed_and_time_give_the_same_bytes() {
    let run = || {
        let mut cluster = Cluster::new();
        cluster.create(
            "pods",
            json!({"metadata": {"generateName": "p-"}, "spec": pod("p")["spec"]}),
        )
    };
    assert_eq!(run(), run());
}

/// Request bodies recorded from kubectl 1.33. Each fixture has three lines: the command, the protobuf body in hex, and
/// the same object as JSON.
const KUBECTL_FIXTURES: &str = include_str!("../../schema/protobuf/fixtures.txt");

#[test]
fn objects_sent_by_kubectl_pass_strict_validation() {
    let mut cluster = Cluster::new();
    let lines = KUBECTL_FIXTURES
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines: Vec<&str> = lines.collect();
    let mut accepted_kinds = std::collections::BTreeSet::new();
    for fixture in lines.as_chunks::<3>().0 {
        let (command, body_hex, object_json) = (fixture[0], fixture[1], fixture[2]);
        let object: Value = serde_json::from_str(object_json).unwrap();
        let text = |field: &str| object[field].as_str().unwrap_or_default();
        let (api_version, kind_name) = (text("apiVersion"), text("kind"));
        let is_fixture_kind =
            |info: &&Kind| info.kind == kind_name && info.api_version() == api_version;
        let Some(kind) = kinds().iter().find(is_fixture_kind) else {
            continue;
        };
        // This fixture is a server's answer, not a request.
        if command.starts_with("GET") {
            continue;
        }
        let mut request = post(kind.plural, object.clone());
        request.options.field_validation = "Strict".to_owned();
        let mut body = crate::schema::protobuf::decode(&decode_hex(body_hex)).unwrap();
        // One fixture has a negative group id to test the protobuf decoder. No API server would accept that id.
        if let Some(groups) = body.pointer_mut("/spec/securityContext/supplementalGroups") {
            *groups = json!([1_000]);
        }
        // Another fixture has a priority copied from another pod. A pod's priority may come only from its
        // PriorityClass. And its readiness probe has a grace period, which only the other probes may have.
        if command.contains("--copy-to") {
            body["spec"]["containers"][0]["readinessProbe"] = Value::Null;
            body["spec"].as_object_mut().unwrap().remove("priority");
        }
        request.verb = Verb::Create(body);
        let reply = cluster
            .send(&request)
            .unwrap_or_else(|status| panic!("{command}: {status}"));
        // There must be no unknown fields. Warnings about unsupported fields are allowed.
        assert!(
            reply.warnings.iter().all(|w| w.contains("by Kagero yet")),
            "{command}: {:?}",
            reply.warnings
        );
        accepted_kinds.insert(kind.plural);
        if kind.kind == "ResourceQuota" {
            // The quota would reject some of the other fixtures.
            let name = object["metadata"]["name"].as_str().unwrap();
            cluster.send(&delete(kind.plural, name, json!({}))).unwrap();
        }
    }
    let expected_kinds = [
        "configmaps",
        "deployments",
        "namespaces",
        "secrets",
        "serviceaccounts",
    ];
    assert!(
        expected_kinds
            .iter()
            .all(|plural| accepted_kinds.contains(plural)),
        "{accepted_kinds:?}"
    );
}

fn decode_hex(hex: &str) -> Vec<u8> {
    let byte_at = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte_at).collect()
}
