//! Tests PATCH requests.

use super::*;

fn patch(plural: &str, path: &str, patch_type: PatchType, body: Value) -> Request {
    request(plural, Some(path), Verb::Patch(patch_type, body))
}

#[test]
fn a_strategic_patch_a_merge_patch_and_a_json_patch_each_change_the_object() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("web"));
    let image = |image: &str| json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": image}]}}}});
    let strategic_patch = patch(
        "deployments",
        "web",
        PatchType::StrategicMerge,
        image("i:2"),
    );
    let patched = body(&cluster.send(&strategic_patch).unwrap());
    assert_eq!(
        patched["spec"]["template"]["spec"]["containers"][0]["image"],
        "i:2"
    );
    assert_eq!(
        patched["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"],
        "IfNotPresent"
    );
    assert_eq!(patched["metadata"]["generation"], 2);
    let patched = body(
        &cluster
            .send(&merge(
                "deployments",
                "web",
                json!({"metadata": {"labels": {"a": "b"}}}),
            ))
            .unwrap(),
    );
    assert_eq!(patched["metadata"]["labels"], json!({"a": "b"}));
    let operations = json!([{"op": "replace", "path": "/spec/replicas", "value": 5}]);
    let patched = body(
        &cluster
            .send(&patch("deployments", "web", PatchType::Json, operations))
            .unwrap(),
    );
    assert_eq!(patched["spec"]["replicas"], 5);
    assert_eq!(Some(patched), cluster.get("deployments", "web"));
}

#[test]
fn a_patch_with_an_outdated_revision_is_refused() {
    let mut cluster = Cluster::new();
    let created = cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    let revision = created["metadata"]["resourceVersion"].clone();
    let conditional_patch = merge(
        "configmaps",
        "c",
        json!({"metadata": {"resourceVersion": revision}, "data": {"a": "1"}}),
    );
    assert!(!cluster.plan(&conditional_patch).unwrap().retry_on_conflict);
    cluster.send(&conditional_patch).unwrap();
    assert_eq!(
        cluster
            .send(&conditional_patch)
            .expect_err("the revision is outdated")
            .code,
        409
    );
    let unconditional_patch = merge("configmaps", "c", json!({"data": {"a": "2"}}));
    assert!(
        cluster
            .plan(&unconditional_patch)
            .unwrap()
            .retry_on_conflict
    );
    let with_test_operation =
        json!([{"op": "test", "path": "/metadata/resourceVersion", "value": "1"}]);
    let with_test_operation = patch("configmaps", "c", PatchType::Json, with_test_operation);
    assert_eq!(
        cluster
            .send(&with_test_operation)
            .expect_err("the patch's `test` operation fails")
            .code,
        422
    );
}

#[test]
fn a_patched_object_is_validated() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("web"));
    // Each case has a patch, a field validation mode, and the expected HTTP code.
    let cases = [
        (json!({"spec": {"replicas": -1}}), "", 422),
        // The codes are those of kube-apiserver 1.34.
        (json!({"spec": {"replicas": "many"}}), "", 422),
        (json!({"spec": {"colour": "red"}}), "Strict", 422),
        (json!({"metadata": {"name": "other"}}), "", 400),
        (json!({"kind": "Pod"}), "", 422),
        (
            json!({"metadata": null, "spec": {"selector": null}}),
            "",
            400,
        ),
    ];
    for (body, validation, code) in cases {
        let mut request = merge("deployments", "web", body.clone());
        request.options.field_validation = validation.to_owned();
        let status = cluster
            .send(&request)
            .expect_err("the patched object is invalid");
        assert_eq!(status.code, code, "{body}: {status}");
    }
    assert_eq!(
        cluster
            .send(&merge("deployments", "api", json!({})))
            .expect_err("the object does not exist")
            .code,
        404
    );
}

#[test]
fn a_patch_that_changes_nothing_writes_nothing() {
    let mut cluster = Cluster::new();
    cluster.create(
        "configmaps",
        json!({"metadata": {"name": "c"}, "data": {"a": "1"}}),
    );
    let plan = cluster
        .plan(&merge(
            "configmaps",
            "c",
            json!({"data": {"a": "1", "b": null}}),
        ))
        .unwrap();
    assert!(plan.transactions.is_empty());
}

#[test]
fn server_side_apply_needs_a_field_manager_and_creates_a_missing_object() {
    let mut cluster = Cluster::new();
    let apply = |config| patch("configmaps", "c", PatchType::Apply, config);
    let mut request = apply(json!({"metadata": {"name": "c"}, "data": {"a": "1"}}));
    let status = cluster
        .send(&request)
        .expect_err("the request names no field manager");
    assert_eq!(status.code, 400);
    request.options.field_manager = "me".into();
    let mut apply_without_name = apply(json!({"data": {"a": "1"}}));
    apply_without_name.options.field_manager = "me".into();
    assert_eq!(
        cluster.send(&apply_without_name).unwrap_err().message,
        "ConfigMap \"\" is invalid: metadata.name: Required value: name or generateName is required"
    );
    assert_eq!(cluster.send(&request).unwrap().code, 201);
    assert!(cluster.plan(&request).unwrap().transactions.is_empty());
    assert_eq!(cluster.send(&apply_without_name).unwrap().code, 200);
}

#[test]
fn a_patch_can_add_string_data_to_a_secret() {
    let mut cluster = Cluster::new();
    cluster.create(
        "secrets",
        json!({"metadata": {"name": "s"}, "data": {"a": "eA=="}}),
    );
    let patched = body(
        &cluster
            .send(&merge("secrets", "s", json!({"stringData": {"b": "y"}})))
            .unwrap(),
    );
    assert_eq!(patched["data"], json!({"a": "eA==", "b": "eQ=="}));
    assert!(patched.get("stringData").is_none());
}

/// The field `kind` in a strategic merge patch is ignored, as in kube-apiserver. Ansible relies on this: its patch for
/// a Scale has the kind `Deployment`.
#[test]
fn a_strategic_merge_patch_cannot_change_the_kind() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("web"));
    let with_wrong_kind =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 3}});
    let scale = |patch_type| {
        patch(
            "deployments",
            "web/scale",
            patch_type,
            with_wrong_kind.clone(),
        )
    };
    let patched = body(&cluster.send(&scale(PatchType::StrategicMerge)).unwrap());
    assert_eq!(
        (&patched["kind"], &patched["spec"]["replicas"]),
        (&json!("Scale"), &json!(3))
    );
    assert!(
        cluster.send(&scale(PatchType::Merge)).is_err(),
        "a merge patch with the wrong kind should be refused"
    );
    cluster.create("configmaps", json!({"metadata": {"name": "c"}}));
    let secret = json!({"kind": "Secret", "data": {"a": "b"}});
    let request = patch("configmaps", "c", PatchType::StrategicMerge, secret);
    assert_eq!(body(&cluster.send(&request).unwrap())["kind"], "ConfigMap");
    let with_numeric_kind = patch(
        "configmaps",
        "c",
        PatchType::StrategicMerge,
        json!({"kind": 7}),
    );
    assert_eq!(cluster.send(&with_numeric_kind).unwrap_err().code, 422);
}
