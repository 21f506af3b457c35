//! Our versions of Kubernetes' conformance tests that need only the API. A test has the name of the original, or names
//! the original in a `Conformance:` line. `tests/node/conformance` has the tests that run a pod. The module
//! `lists` tests watches and long lists.

mod conversion;
mod kinds;
mod kubectl;
mod pods;
mod policies;
mod webhooks;

use actix_web::test::TestRequest;
use kagero_test_support::client::{Answer, WatchStream, get, names, patch, post, send, start};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const MERGE_PATCH: &str = "application/merge-patch+json";

fn assert_created(answer: &Answer) {
    assert_eq!(answer.code, 201, "{}", answer.text());
}

const DEFAULT_NAMESPACE: &str = "/api/v1/namespaces/default";
const STORAGE_API: &str = "/apis/storage.k8s.io/v1";

/// Creates two copies of `object` at `uri`. Patches, updates and deletes the first copy, and deletes the second by its
/// label. Also checks the events of a watch.
async fn assert_lifecycle(uri: &str, object: Value) {
    let (_backend, api) = start().await;
    let object = |name: &str| {
        let mut object = object.clone();
        object["metadata"] = json!({"name": name, "labels": {"test": "yes"}});
        object
    };
    let mut watch =
        WatchStream::open_with_accept(&api, &format!("{uri}?watch=true"), "application/json").await;
    for name in ["a", "b"] {
        assert_created(&post(&api, uri, &object(name)).await);
        assert_eq!(watch.event().await, ("ADDED".to_owned(), name.to_owned()));
    }
    let (object_uri, selector_uri) = (
        format!("{uri}/a"),
        format!("{uri}?labelSelector=test%3Dyes"),
    );
    let patched = patch(
        &api,
        &object_uri,
        MERGE_PATCH,
        &json!({"metadata": {"labels": {"patched": "yes"}}}),
    )
    .await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    assert_eq!(watch.event().await.0, "MODIFIED");
    let mut stored = get(&api, &object_uri).await.json();
    assert_eq!(stored["metadata"]["labels"]["patched"], "yes");
    stored["metadata"]["labels"]["updated"] = json!("yes");
    let updated = send(&api, TestRequest::put().uri(&object_uri).set_json(&stored)).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    assert_eq!(updated.json()["metadata"]["labels"]["updated"], "yes");
    let all_namespaces_uri = selector_uri.replace("/namespaces/default", "");
    for uri in [&selector_uri, &all_namespaces_uri] {
        assert_eq!(names(&get(&api, uri).await.json()), ["a", "b"]);
    }
    // Remove the finalizers by hand, because no controller runs here to remove them from PersistentVolumes and their
    // claims.
    let remove_finalizers = json!({"metadata": {"finalizers": null}});
    for name in ["a", "b"] {
        patch(
            &api,
            &format!("{uri}/{name}"),
            MERGE_PATCH,
            &remove_finalizers,
        )
        .await;
    }
    assert_eq!(
        send(&api, TestRequest::delete().uri(&object_uri))
            .await
            .code,
        200
    );
    assert_eq!(get(&api, &object_uri).await.code, 404);
    assert_eq!(
        send(&api, TestRequest::delete().uri(&selector_uri))
            .await
            .code,
        200
    );
    assert!(names(&get(&api, uri).await.json()).is_empty());
    while watch.event().await != ("DELETED".to_owned(), "b".to_owned()) {}
}

/// Generates one test of [`assert_lifecycle`] for each row: the test's name, the collection's URI, and the object.
macro_rules! lifecycle_tests {
    ($($(#[$doc:meta])* $test:ident: $uri:expr, $object:tt;)*) => {$(
        $(#[$doc])*
        #[actix::test]
        async fn $test() {
            assert_lifecycle(&$uri, json!($object)).await;
        }
    )*};
}

lifecycle_tests! {
    csidriver_lifecycle: format!("{STORAGE_API}/csidrivers"), {"spec": {"attachRequired": false}};
    csinode_lifecycle: format!("{STORAGE_API}/csinodes"), {"spec": {"drivers": []}};
    csistoragecapacity_api: format!("{STORAGE_API}/namespaces/default/csistoragecapacities"), {"storageClassName": "c", "capacity": "1Gi"};
    storageclass_lifecycle: format!("{STORAGE_API}/storageclasses"), {"provisioner": "example.com/p"};
    volumeattachment_lifecycle: format!("{STORAGE_API}/volumeattachments"), {"spec": {"attacher": "a", "nodeName": "n", "source": {"persistentVolumeName": "v"}}};
    csi_inline_pod_api: PODS, {"spec": {
        "containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "v", "csi": {"driver": "example.com/d"}}],
    }};
    /// Conformance: `configmap-lifecycle`, `configmap-update`.
    config_maps_can_be_created_changed_and_deleted: CONFIG_MAPS, {"data": {"k": "v"}};
    secret_patch: SECRETS, {"data": {"k": "dg=="}};
    /// Conformance: `core-events-lifecycle`, `core-events-delete-many`.
    core_events_can_be_created_changed_and_deleted: format!("{DEFAULT_NAMESPACE}/events"), {
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "p"}, "reason": "r", "message": "m", "type": "Normal",
    };
    lease_api: "/apis/coordination.k8s.io/v1/namespaces/default/leases", {"spec": {"holderIdentity": "h", "leaseDurationSeconds": 30}};
    node_lifecycle: "/api/v1/nodes", {"spec": {"podCIDR": "10.1.0.0/24"}};
    /// Conformance: `pod-update-label`, `pod-delete-many`.
    pods_can_be_created_changed_and_deleted: PODS, {"spec": {"containers": [{"name": "c", "image": "i"}]}};
}

const VOLUMES: &str = "/api/v1/persistentvolumes";
const VOLUME_CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

/// A PersistentVolume and a PersistentVolumeClaim, each with the URI of its collection.
fn volume_and_claim() -> [(&'static str, Value); 2] {
    let modes = json!(["ReadWriteOnce"]);
    let volume = json!({"spec": {"accessModes": modes, "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/a"}}});
    let claim =
        json!({"spec": {"accessModes": modes, "resources": {"requests": {"storage": "1Gi"}}}});
    [(VOLUMES, volume), (VOLUME_CLAIMS, claim)]
}

/// Conformance: `pv-pvc-lifecycle`.
#[actix::test]
async fn volumes_and_claims_can_be_created_listed_changed_and_deleted() {
    for (uri, object) in volume_and_claim() {
        assert_lifecycle(uri, object).await;
    }
}

/// Creates the object, patches its status with `first`, and then replaces the status with `second`. Checks the stored
/// status after each write.
async fn assert_status_writes(uri: &str, mut object: Value, first: Value, second: Value) {
    let (_backend, api) = start().await;
    object["metadata"] = json!({"name": "a"});
    assert_created(&post(&api, uri, &object).await);
    let status_uri = format!("{uri}/a/status");
    let patched = patch(&api, &status_uri, MERGE_PATCH, &json!({ "status": first })).await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    let mut stored = get(&api, &status_uri).await.json();
    for (field, value) in first.as_object().unwrap() {
        assert_eq!(stored["status"][field], *value);
    }
    stored["status"] = second.clone();
    let updated = send(&api, TestRequest::put().uri(&status_uri).set_json(&stored)).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    assert_eq!(
        get(&api, &format!("{uri}/a")).await.json()["status"],
        second
    );
}

/// Conformance: `pv-pvc-status`.
#[actix::test]
async fn the_status_of_volumes_and_claims_can_be_patched_and_updated() {
    let [(volumes, volume), (claims, claim)] = volume_and_claim();
    let (first, second) = (
        json!({"reason": "r", "message": "m"}),
        json!({"phase": "Failed", "reason": "s"}),
    );
    assert_status_writes(volumes, volume, first, second).await;
    let condition = json!({"type": "a/b", "status": "True", "reason": "r", "message": "m"});
    let (first, second) = (
        json!({"conditions": [condition]}),
        json!({"phase": "Pending"}),
    );
    assert_status_writes(claims, claim, first, second).await;
}

/// The status of a VolumeAttachment can be patched and updated.
#[actix::test]
async fn volumeattachment_status() {
    let object = json!({"spec": {"attacher": "a", "nodeName": "n", "source": {"persistentVolumeName": "v"}}});
    let uri = format!("{STORAGE_API}/volumeattachments");
    assert_status_writes(
        &uri,
        object,
        json!({"attached": true}),
        json!({"attached": false}),
    )
    .await;
}

/// Generates tests for immutable objects: the data cannot change, but the labels can, and the object can be deleted.
macro_rules! immutable_object_tests {
    ($($test:ident: $uri:ident;)*) => {$(
        #[actix::test]
        async fn $test() {
            let (_backend, api) = start().await;
            assert_created(&post(&api, $uri, &json!({"metadata": {"name": "a"}, "data": {"k": "YQ=="}, "immutable": true})).await);
            let uri = format!("{}/a", $uri);
            for change in [json!({"data": {"k": "Yg=="}}), json!({"immutable": false})] {
                assert_eq!(patch(&api, &uri, MERGE_PATCH, &change).await.code, 422);
            }
            let labels = json!({"metadata": {"labels": {"a": "b"}}});
            assert_eq!(patch(&api, &uri, MERGE_PATCH, &labels).await.code, 200);
            assert_eq!(send(&api, TestRequest::delete().uri(&uri)).await.code, 200);
        }
    )*};
}

immutable_object_tests! {
    configmap_immutable: CONFIG_MAPS;
    secret_immutable: SECRETS;
}

/// Generates tests that a ConfigMap or a Secret with an empty key is refused.
macro_rules! empty_key_tests {
    ($($test:ident: $uri:ident;)*) => {$(
        #[actix::test]
        async fn $test() {
            let (_backend, api) = start().await;
            let object = json!({"metadata": {"name": "a"}, "data": {"": "YQ=="}});
            let refused = post(&api, $uri, &object).await.assert_fails(422, "Invalid");
            assert!(refused["message"].as_str().unwrap().contains("data"), "{refused}");
        }
    )*};
}

empty_key_tests! {
    configmap_empty_key: CONFIG_MAPS;
    secret_empty_key: SECRETS;
}

/// A Namespace can be updated and patched, and `/finalize` adds and removes a finalizer.
///
/// Conformance: `namespace-update`, `namespace-patch`, `namespace-finalizer`.
#[actix::test]
async fn a_namespace_and_its_finalizers_can_be_changed() {
    let (_backend, api) = start().await;
    let mut namespace = get(&api, DEFAULT_NAMESPACE).await.json();
    namespace["metadata"]["labels"]["updated"] = json!("yes");
    let put = async |uri: &str, object: &Value| {
        let answer = send(&api, TestRequest::put().uri(uri).set_json(object)).await;
        assert_eq!(answer.code, 200, "{}", answer.text());
        answer.json()
    };
    assert_eq!(
        put(DEFAULT_NAMESPACE, &namespace).await["metadata"]["labels"]["updated"],
        "yes"
    );
    let label = json!({"metadata": {"labels": {"patched": "yes"}}});
    assert_eq!(
        patch(&api, DEFAULT_NAMESPACE, MERGE_PATCH, &label)
            .await
            .code,
        200
    );
    let mut namespace = get(&api, DEFAULT_NAMESPACE).await.json();
    assert_eq!(namespace["metadata"]["labels"]["patched"], "yes");

    let finalize = format!("{DEFAULT_NAMESPACE}/finalize");
    for finalizers in [
        json!(["kubernetes", "example.com/f"]),
        json!(["kubernetes"]),
    ] {
        namespace["spec"]["finalizers"] = finalizers.clone();
        namespace = put(&finalize, &namespace).await;
        assert_eq!(namespace["spec"]["finalizers"], finalizers);
    }
}

/// The status of a Namespace can be read, patched and updated.
#[actix::test]
async fn namespace_status() {
    let (_backend, api) = start().await;
    let uri = format!("{DEFAULT_NAMESPACE}/status");
    assert_eq!(get(&api, &uri).await.json()["status"]["phase"], "Active");
    let condition =
        |kind: &str| json!({"type": kind, "status": "True", "reason": "r", "message": "m"});
    let status_patch = json!({"status": {"conditions": [condition("Patched")]}});
    let mut namespace = patch(&api, &uri, MERGE_PATCH, &status_patch).await.json();
    assert_eq!(namespace["status"]["conditions"][0]["type"], "Patched");
    let conditions = namespace["status"]["conditions"].as_array_mut().unwrap();
    conditions.push(condition("Updated"));
    let updated = send(&api, TestRequest::put().uri(&uri).set_json(&namespace))
        .await
        .json();
    assert_eq!(
        updated["status"]["conditions"][1]["type"], "Updated",
        "{updated}"
    );
}

/// Strict field validation refuses unknown and duplicate fields in the spec, and unknown fields in the metadata.
///
/// Conformance: `strict-typed-unknown-duplicate`, `strict-typed-unknown-metadata`.
#[actix::test]
async fn strict_validation_refuses_unknown_and_duplicate_fields() {
    let (_backend, api) = start().await;
    let rejection_message = async |extra_metadata: &str, extra_spec: &str| {
        let labels = r#"{"app": "a"}"#;
        let template = format!(
            r#"{{"metadata": {{"labels": {labels}}}, "spec": {{"containers": [{{"name": "c", "image": "i"}}]}}}}"#
        );
        let body = format!(
            r#"{{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {{"name": "d"{extra_metadata}}},
            "spec": {{{extra_spec} "selector": {{"matchLabels": {labels}}}, "template": {template}}}}}"#
        );
        let uri =
            "/apis/apps/v1/namespaces/default/deployments?fieldManager=m&fieldValidation=Strict";
        let answer = send(&api, TestRequest::post().uri(uri).set_payload(body)).await;
        answer.assert_fails(400, "BadRequest")["message"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let message = rejection_message(
        "",
        r#""unknownField": "foo", "replicas": 2, "replicas": 3,"#,
    )
    .await;
    let expected = r#"strict decoding error: unknown field "spec.unknownField", duplicate field "spec.replicas""#;
    assert!(message.contains(expected), "{message}");
    let message = rejection_message(r#", "unknownMeta": "foo""#, "").await;
    let expected = r#"strict decoding error: unknown field "metadata.unknownMeta""#;
    assert!(message.contains(expected), "{message}");
}

/// The preferred version of each API group is one of the group's versions.
#[actix::test]
async fn discovery_preferred_version() {
    let (_backend, api) = start().await;
    let groups = get(&api, "/apis").await.json();
    let groups = groups["groups"].as_array().unwrap();
    assert!(groups.len() > 5);
    for group in groups {
        let group_uri = format!("/apis/{}", group["name"].as_str().unwrap());
        let discovery = get(&api, &group_uri).await.json();
        let versions = discovery["versions"].as_array().unwrap();
        assert!(
            versions.contains(&discovery["preferredVersion"]),
            "{discovery}"
        );
    }
}

/// The server's major and minor version numbers consist only of digits.
#[actix::test]
async fn server_version() {
    let (_backend, api) = start().await;
    let version = get(&api, "/version").await.json();
    for part in ["major", "minor"] {
        let number = version[part].as_str().unwrap();
        assert!(
            number.bytes().all(|digit| digit.is_ascii_digit()) && !number.is_empty(),
            "{version}"
        );
    }
}

/// A client that accepts only a Table gets 406 from a resource that has no table format.
///
/// Conformance: `table-not-acceptable`.
#[actix::test]
async fn a_request_for_a_table_fails_if_the_resource_has_no_table_format() {
    let (_backend, api) = start().await;
    let review = json!({"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let post = |accept: &'static str| {
        let uri = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
        let request = TestRequest::post().uri(uri).set_json(&review);
        send(&api, request.insert_header(("accept", accept)))
    };
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    post(table).await.assert_fails(406, "NotAcceptable");
    assert_eq!(post("application/json").await.code, 201);
}
