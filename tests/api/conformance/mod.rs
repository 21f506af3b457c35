//! Our versions of Kubernetes' conformance tests that need only the API. A test has the name of the original, or names
//! the original in a `Conformance:` line. `tests/node/conformance` has the tests that run a pod. The module
//! `lists` tests watches and long lists.
//!
//! `tests/judges/conformance` also runs these tests against real Kubernetes. So a test must allow for other objects, and
//! for controllers that write to its own; or `left-out.tsv` must name it.

mod controllers;
mod conversion;
mod definitions;
mod kinds;
mod kubectl;
mod pods;
mod policies;
mod webhooks;
mod workloads;

use actix_web::test::TestRequest;
use kagero_test_support::client::{Answer, Api, WatchStream, get, names, patch, post, send, start};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";
/// The query that selects the objects with the label `test=yes`.
const LABELLED: &str = "labelSelector=test%3Dyes";
/// How often an update is tried, if a controller writes between its read and its write.
const UPDATE_ATTEMPTS_MAX: usize = 10;

#[track_caller]
fn assert_created(answer: &Answer) {
    assert_eq!(answer.code, 201, "{}", answer.text());
}

#[track_caller]
fn assert_ok(answer: &Answer) {
    assert_eq!(answer.code, 200, "{}", answer.text());
}

async fn delete(api: &impl Api, uri: &str) -> Answer {
    send(api, TestRequest::delete().uri(uri)).await
}

/// Reads an object, changes it and puts it back. Returns the answer to the PUT, which must succeed.
async fn update(api: &impl Api, uri: &str, change: impl Fn(&mut Value)) -> Value {
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let mut object = get(api, uri).await.json();
        change(&mut object);
        let answer = send(api, TestRequest::put().uri(uri).set_json(&object)).await;
        if answer.code != 409 {
            assert_ok(&answer);
            return answer.json();
        }
    }
    panic!("each update of {uri} has a conflict");
}

/// Watches the objects with the label `test=yes`.
async fn watch_labelled(api: &impl Api, uri: &str) -> WatchStream {
    WatchStream::open_with_accept(
        api,
        &format!("{uri}?watch=true&{LABELLED}"),
        "application/json",
    )
    .await
}

/// Skips events until one has this type and the expected object. Returns the object.
async fn await_event(
    watch: &mut WatchStream,
    event_type: &str,
    is_expected: impl Fn(&Value) -> bool,
) -> Value {
    loop {
        let mut event = watch.next().await.expect("the watch should go on");
        if event["type"] == event_type && is_expected(&event["object"]) {
            return event["object"].take();
        }
    }
}

fn is_named(name: &str) -> impl Fn(&Value) -> bool {
    move |object| object["metadata"]["name"] == name
}

fn has_label(label: &str) -> impl Fn(&Value) -> bool {
    move |object| object["metadata"]["labels"][label] == "yes"
}

/// The spec of a pod that no scheduler binds, so that no node writes its status.
fn pod_spec() -> Value {
    json!({"schedulerName": "none", "containers": [{"name": "c", "image": "i"}]})
}

/// The name of a node that does not exist. Kubernetes deletes the pods of such a node a minute after it first sees the
/// name, so each run has its own.
fn absent_node() -> String {
    format!("node-{}", std::process::id())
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
    let mut watch = watch_labelled(&api, uri).await;
    for name in ["a", "b"] {
        assert_created(&post(&api, uri, &object(name)).await);
        await_event(&mut watch, "ADDED", is_named(name)).await;
    }
    let (object_uri, selector_uri) = (format!("{uri}/a"), format!("{uri}?{LABELLED}"));
    let label = json!({"metadata": {"labels": {"patched": "yes"}}});
    assert_ok(&patch(&api, &object_uri, MERGE_PATCH, &label).await);
    await_event(&mut watch, "MODIFIED", has_label("patched")).await;
    let add_label = |object: &mut Value| object["metadata"]["labels"]["updated"] = json!("yes");
    let updated = update(&api, &object_uri, add_label).await;
    assert!(
        has_label("patched")(&updated) && has_label("updated")(&updated),
        "{updated}"
    );
    let all_namespaces_uri = selector_uri.replace("/namespaces/default", "");
    for uri in [&selector_uri, &all_namespaces_uri] {
        assert_eq!(names(&get(&api, uri).await.json()), ["a", "b"]);
    }
    for (name, deletion_uri) in [("a", &object_uri), ("b", &selector_uri)] {
        assert_ok(&delete(&api, deletion_uri).await);
        // PersistentVolumes and their claims have finalizers, and there may be no controller that removes them.
        let (uri, release) = (
            format!("{uri}/{name}"),
            json!({"metadata": {"finalizers": null}}),
        );
        patch(&api, &uri, MERGE_PATCH, &release).await;
        await_event(&mut watch, "DELETED", is_named(name)).await;
        get(&api, &uri).await.assert_fails(404, "NotFound");
    }
    assert!(names(&get(&api, &selector_uri).await.json()).is_empty());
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
        "schedulerName": "none", "containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "v", "csi": {"driver": "d.example.com"}}],
    }};
    /// Conformance: `configmap-lifecycle`.
    config_maps_can_be_created_changed_and_deleted: CONFIG_MAPS, {"data": {"k": "v"}};
    secret_patch: SECRETS, {"data": {"k": "dg=="}};
    /// Conformance: `core-events-lifecycle`, `core-events-delete-many`.
    core_events_can_be_created_changed_and_deleted: format!("{DEFAULT_NAMESPACE}/events"), {
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "p"}, "reason": "r", "message": "m", "type": "Normal",
    };
    lease_api: "/apis/coordination.k8s.io/v1/namespaces/default/leases", {"spec": {"holderIdentity": "h", "leaseDurationSeconds": 30}};
    node_lifecycle: "/api/v1/nodes", {"spec": {"podCIDR": "10.1.0.0/24"}};
    /// Conformance: `pod-update-label`, `pod-delete-many`.
    pods_can_be_created_changed_and_deleted: PODS, {"spec": pod_spec()};
}

#[actix::test]
async fn configmap_update() {
    let (_backend, api) = start().await;
    assert_created(&post(&api, CONFIG_MAPS, &json!({"metadata": {"name": "a"}})).await);
    let uri = format!("{CONFIG_MAPS}/a");
    for data in [json!({"k": "first"}), json!({"other": "second"})] {
        update(&api, &uri, |map| map["data"] = data.clone()).await;
        assert_eq!(get(&api, &uri).await.json()["data"], data);
    }
}

/// The description of a PriorityClass can be patched and updated, but not its value.
#[actix::test]
async fn priorityclass_api() {
    let (_backend, api) = start().await;
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    for name in ["patched", "updated"] {
        let class = json!({"metadata": {"name": name, "labels": {"test": "yes"}}, "value": 1});
        assert_created(&post(&api, classes, &class).await);
    }
    let (patched, updated) = (format!("{classes}/patched"), format!("{classes}/updated"));
    let refused = patch(&api, &patched, STRATEGIC_PATCH, &json!({"value": 10})).await;
    refused.assert_fails(422, "Invalid");
    let mut class = get(&api, &updated).await.json();
    class["value"] = json!(10);
    let refused = send(&api, TestRequest::put().uri(&updated).set_json(&class)).await;
    refused.assert_fails(422, "Invalid");

    assert_ok(
        &patch(
            &api,
            &patched,
            STRATEGIC_PATCH,
            &json!({"description": "new"}),
        )
        .await,
    );
    update(&api, &updated, |class| class["description"] = json!("new")).await;
    let selector_uri = format!("{classes}?{LABELLED}");
    let list = get(&api, &selector_uri).await.json();
    assert_eq!(names(&list), ["patched", "updated"]);
    for class in list["items"].as_array().unwrap() {
        assert_eq!(
            (&class["value"], &class["description"]),
            (&json!(1), &json!("new"))
        );
    }
    assert_ok(&delete(&api, &selector_uri).await);
    assert!(names(&get(&api, &selector_uri).await.json()).is_empty());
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

/// Creates the object, patches its status with `first`, and then updates the status with the fields of `second`. The
/// answer and a watch must show each write.
async fn assert_status_writes(uri: &str, mut object: Value, first: Value, second: Value) {
    let (_backend, api) = start().await;
    let mut watch = watch_labelled(&api, uri).await;
    object["metadata"] = json!({"name": "a", "labels": {"test": "yes"}});
    assert_created(&post(&api, uri, &object).await);
    let has_status = |object: &Value, expected: &Value| {
        let mut fields = expected.as_object().unwrap().iter();
        fields.all(|(field, value)| object["status"][field] == *value)
    };
    let status_uri = format!("{uri}/a/status");
    let patched = patch(&api, &status_uri, MERGE_PATCH, &json!({ "status": first })).await;
    assert!(has_status(&patched.json(), &first), "{}", patched.text());
    await_event(&mut watch, "MODIFIED", |object| has_status(object, &first)).await;
    let updated = update(&api, &status_uri, |object| {
        json_patch::merge(&mut object["status"], &second);
    })
    .await;
    assert!(has_status(&updated, &second), "{updated}");
    await_event(&mut watch, "MODIFIED", |object| has_status(object, &second)).await;
}

/// Conformance: `pv-pvc-status`.
#[actix::test]
async fn the_status_of_volumes_and_claims_can_be_patched_and_updated() {
    let [(volumes, volume), (claims, claim)] = volume_and_claim();
    let status = |reason: &str| json!({"reason": reason, "message": "m"});
    assert_status_writes(volumes, volume, status("Patched"), status("Updated")).await;
    let time = "2026-01-01T00:00:00Z";
    let status = |reason: &str| {
        let condition = json!({"type": "a/b", "status": "True", "reason": reason, "lastProbeTime": time, "lastTransitionTime": time});
        json!({"conditions": [condition]})
    };
    assert_status_writes(claims, claim, status("Patched"), status("Updated")).await;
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

/// Creates a namespace, and returns its URI.
async fn create_namespace(api: &impl Api) -> &'static str {
    assert_created(
        &post(
            api,
            "/api/v1/namespaces",
            &json!({"metadata": {"name": "mine"}}),
        )
        .await,
    );
    "/api/v1/namespaces/mine"
}

/// A Namespace can be updated and patched, and `/finalize` adds and removes a finalizer.
///
/// Conformance: `namespace-update`, `namespace-patch`, `namespace-finalizer`.
#[actix::test]
async fn a_namespace_and_its_finalizers_can_be_changed() {
    let (_backend, api) = start().await;
    let uri = create_namespace(&api).await;
    update(&api, uri, |namespace| {
        namespace["metadata"]["labels"]["updated"] = json!("yes");
    })
    .await;
    let label = json!({"metadata": {"labels": {"patched": "yes"}}});
    assert_ok(&patch(&api, uri, MERGE_PATCH, &label).await);
    let mut namespace = get(&api, uri).await.json();
    assert!(
        has_label("patched")(&namespace) && has_label("updated")(&namespace),
        "{namespace}"
    );

    for finalizers in [
        json!(["kubernetes", "example.com/f"]),
        json!(["kubernetes"]),
    ] {
        namespace["spec"]["finalizers"] = finalizers.clone();
        let finalize = TestRequest::put().uri(&format!("{uri}/finalize"));
        namespace = send(&api, finalize.set_json(&namespace)).await.json();
        assert_eq!(namespace["spec"]["finalizers"], finalizers, "{namespace}");
    }
}

/// The status of a Namespace can be read, patched and updated.
#[actix::test]
async fn namespace_status() {
    let (_backend, api) = start().await;
    let uri = format!("{}/status", create_namespace(&api).await);
    assert_eq!(get(&api, &uri).await.json()["status"]["phase"], "Active");
    let condition =
        |kind: &str| json!({"type": kind, "status": "True", "reason": "r", "message": "m"});
    let status_patch = json!({"status": {"conditions": [condition("Patched")]}});
    let patched = patch(&api, &uri, MERGE_PATCH, &status_patch).await.json();
    assert_eq!(patched["status"]["conditions"][0]["type"], "Patched");
    let updated = update(&api, &uri, |namespace| {
        let conditions = namespace["status"]["conditions"].as_array_mut().unwrap();
        conditions.push(condition("Updated"));
    })
    .await;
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
