//! Tests the API for kinds that Kagero stores but rarely acts on. Each kind must support every verb and patch type.

use actix_web::test::TestRequest;
use kagero_test_support::client::{Api, get, names, patch, post, send, start};
use serde_json::{Value, json};

use super::{
    LABELLED, MERGE_PATCH, STRATEGIC_PATCH, assert_created, assert_ok, await_event, delete,
    has_label, is_named, update, watch_labelled,
};

const RESOURCE_API: &str = "/apis/resource.k8s.io/v1";
const CERTIFICATE: &str =
    include_str!("../../../src/kubernetes/resource/validate/testdata/authority.pem");
const FLOW_CONTROL_API: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";

/// Asserts that discovery lists the kind, and that it lists the `/status` subresource only if `has_status` is true.
async fn assert_discovered(api: &impl Api, uri: &str, has_status: bool) {
    let plural = uri.rsplit('/').next().unwrap();
    let prefix = uri.split("/namespaces/").next().unwrap();
    let group_version_uri = prefix.trim_end_matches(plural).trim_end_matches('/');
    if let Some(name) = group_version_uri.strip_prefix("/apis/") {
        let groups = get(api, "/apis").await.json().to_string();
        assert!(groups.contains(&format!("{name:?}")), "{name} in {groups}");
    }
    let resources = get(api, group_version_uri).await.json();
    let resources = resources["resources"].as_array().unwrap().clone();
    let has_resource = |name: &str| resources.iter().any(|resource| resource["name"] == name);
    assert!(has_resource(plural));
    assert_eq!(
        has_resource(&format!("{plural}/status")),
        has_status,
        "{plural}"
    );
}

/// Changes an object in every supported way, and then its status. A watch must see each step. Pass null as `status` if
/// the kind has no `/status`. Pass `{}` if the kind has `/status`, but the status should not be written.
async fn assert_all_writes_work(uri: &str, object: Value, status: Value) {
    let (_backend, api) = start().await;
    assert_discovered(&api, uri, !status.is_null()).await;
    let object_named = |name: &str| {
        let mut object = object.clone();
        object["metadata"] = json!({"name": name, "labels": {"test": "yes"}});
        object
    };
    let mut watch = watch_labelled(&api, uri).await;
    for name in ["a", "b", "c"] {
        assert_created(&post(&api, uri, &object_named(name)).await);
        await_event(&mut watch, "ADDED", is_named(name)).await;
    }
    let object_uri = format!("{uri}/a");
    let add_label = |object: &mut Value| object["metadata"]["labels"]["updated"] = json!("yes");
    let updated = update(&api, &object_uri, add_label).await;
    await_event(&mut watch, "MODIFIED", has_label("updated")).await;
    let label = |name: &str| json!({"metadata": {"name": "a", "labels": {name: "yes"}}});
    let json_patch = json!([{"op": "add", "path": "/metadata/labels/json", "value": "yes"}]);
    let mut apply_body = label("applied");
    for field in ["apiVersion", "kind"] {
        apply_body[field] = updated[field].clone();
    }
    for (name, patch_type, change) in [
        ("merged", MERGE_PATCH, label("merged")),
        ("json", "application/json-patch+json", json_patch),
        ("strategic", STRATEGIC_PATCH, label("strategic")),
        ("applied", "application/apply-patch+yaml", apply_body),
    ] {
        assert_ok(
            &patch(
                &api,
                &format!("{object_uri}?fieldManager=me"),
                patch_type,
                &change,
            )
            .await,
        );
        await_event(&mut watch, "MODIFIED", has_label(name)).await;
    }
    let stored = get(&api, &object_uri).await.json();
    for name in ["applied", "json", "merged", "strategic", "test", "updated"] {
        assert!(has_label(name)(&stored), "{name}");
    }
    if status["conditions"].is_array() {
        assert_status_writes(&api, &object_uri, &status).await;
        for message in ["m", "patched"] {
            let has_message =
                |object: &Value| object["status"]["conditions"][0]["message"] == message;
            await_event(&mut watch, "MODIFIED", has_message).await;
        }
    }
    let selector_uri = format!("{uri}?{LABELLED}");
    assert_eq!(
        names(&get(&api, &selector_uri).await.json()),
        ["a", "b", "c"]
    );
    assert_ok(&delete(&api, &object_uri).await);
    await_event(&mut watch, "DELETED", is_named("a")).await;
    get(&api, &object_uri).await.assert_fails(404, "NotFound");
    assert_ok(&delete(&api, &selector_uri).await);
    assert!(names(&get(&api, &selector_uri).await.json()).is_empty());
}

/// Asserts that `/status` accepts an update and a patch, and that only the status changes.
async fn assert_status_writes(api: &impl Api, uri: &str, status: &Value) {
    let uri = format!("{uri}/status");
    let spec = get(api, &uri).await.json()["spec"].take();
    let updated = update(api, &uri, |object| object["status"] = status.clone()).await;
    assert_eq!(updated["status"], *status);
    let mut condition = status["conditions"][0].clone();
    condition["message"] = json!("patched");
    let change = json!({"status": {"conditions": [condition]}});
    let patched = patch(api, &uri, MERGE_PATCH, &change).await.json();
    assert_eq!(patched["status"]["conditions"][0]["message"], "patched");
    assert_eq!(patched["spec"], spec);
}

fn condition(name: &str) -> Value {
    json!({"type": name, "status": "True", "reason": "R", "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z"})
}

/// Generates one test of [`assert_all_writes_work`] for each row: the test's name, the collection's URI, the object,
/// and its status.
macro_rules! write_tests {
    ($($(#[$doc:meta])* $test:ident: $uri:expr, $object:tt, $status:tt;)*) => {$(
        $(#[$doc])*
        #[actix::test]
        async fn $test() {
            assert_all_writes_work(&$uri, json!($object), json!($status)).await;
        }
    )*};
}

write_tests! {
    deviceclass_crud: format!("{RESOURCE_API}/deviceclasses"), {"spec": {"selectors": [{"cel": {"expression": "true"}}]}}, null;
    devicetaintrule_crud: format!("{RESOURCE_API}/devicetaintrules"),
        {"spec": {"deviceSelector": {"driver": "d.example.com"}, "taint": {"key": "k", "effect": "NoSchedule"}}},
        {"conditions": [condition("EvictionInProgress")]};
    resourceclaimtemplate_crud: format!("{RESOURCE_API}/namespaces/default/resourceclaimtemplates"),
        {"spec": {"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}}}}, null;
    resourceslice_crud: format!("{RESOURCE_API}/resourceslices"),
        {"spec": {"driver": "d.example.com", "nodeName": "n", "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1}}}, null;
    flowschema_api: format!("{FLOW_CONTROL_API}/flowschemas"),
        {"spec": {"matchingPrecedence": 9000, "priorityLevelConfiguration": {"name": "global-default"}}},
        {"conditions": [condition("Odd")]};
    prioritylevel_api: format!("{FLOW_CONTROL_API}/prioritylevelconfigurations"),
        {"spec": {"type": "Limited", "limited": {"nominalConcurrencyShares": 2, "limitResponse": {"type": "Reject"}}}},
        {"conditions": [condition("Odd")]};
    storageversionmigration_crud: "/apis/storagemigration.k8s.io/v1/storageversionmigrations",
        {"spec": {"resource": {"group": "example.com", "resource": "frogs"}}}, {"conditions": [condition("Succeeded")]};
    trustbundle_crud: "/apis/certificates.k8s.io/v1/clustertrustbundles",
        {"spec": {"trustBundle": CERTIFICATE}}, null;
    podcertificaterequest_api: "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests",
        {"spec": {"signerName": "example.com/a", "podName": "p", "podUID": "1", "serviceAccountName": "s",
            "serviceAccountUID": "2", "nodeName": "n", "nodeUID": "3", "stubPKCS10Request": "MAA="}},
        {"conditions": [condition("Failed")]};
    runtimeclass_api: "/apis/node.k8s.io/v1/runtimeclasses", {"handler": "runc"}, null;
    volumeattributesclass_lifecycle: "/apis/storage.k8s.io/v1/volumeattributesclasses",
        {"driverName": "d.example.com", "parameters": {"iops": "100"}}, null;
    /// Conformance: `podtemplate-lifecycle`, `podtemplate-update`, `podtemplate-delete-many`.
    pod_templates_support_all_writes: "/api/v1/namespaces/default/podtemplates",
        {"template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}, null;
}

/// A ResourceClaim supports all writes, but its spec cannot change. The field `status.devices` is written through
/// `/status`.
#[actix::test]
async fn resourceclaim_crud() {
    let uri = format!("{RESOURCE_API}/namespaces/default/resourceclaims");
    let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu"}});
    let claim = json!({"spec": {"devices": {"requests": [request]}}});
    let (_backend, api) = start().await;
    let mut named_claim = claim.clone();
    named_claim["metadata"] = json!({"name": "a"});
    let created = post(&api, &uri, &named_claim).await;
    assert_created(&created);
    assert!(created.header("warning").contains("no devices are given"));
    let exactly = &created.json()["spec"]["devices"]["requests"][0]["exactly"];
    assert_eq!(
        (&exactly["allocationMode"], &exactly["count"]),
        (&json!("ExactCount"), &json!(1))
    );
    let device = json!({"driver": "d.example.com", "pool": "p", "device": "d", "conditions": [condition("Ready")]});
    let status_uri = format!("{uri}/a/status");
    let patched = patch(
        &api,
        &status_uri,
        MERGE_PATCH,
        &json!({"status": {"devices": [device]}}),
    )
    .await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    let mut stored = get(&api, &status_uri).await.json();
    assert_eq!(stored["status"]["devices"], json!([device]));
    stored["status"]["devices"] = json!([]);
    let updated = send(&api, TestRequest::put().uri(&status_uri).set_json(&stored)).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    assert_eq!(
        get(&api, &status_uri).await.json()["status"]["devices"],
        Value::Null
    );
    let spec_patch = json!({"spec": {"devices": {"requests": []}}});
    patch(&api, &format!("{uri}/a"), MERGE_PATCH, &spec_patch)
        .await
        .assert_fails(422, "Invalid");
    assert_all_writes_work(&uri, claim, json!({})).await;
}

const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/default/events";

fn event_named(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "labels": {"set": "yes"}}, "regarding": {"namespace": "default"},
        "eventTime": "2017-09-19T13:49:16.000000Z", "note": format!("This is {name}"), "action": "Do", "reason": "Test",
        "type": "Normal", "reportingController": "test-controller", "reportingInstance": "test-node",
    })
}

/// Like Kubernetes' test, this test patches and updates the `series` of an Event. The `note` cannot be changed.
///
/// Conformance: `events-v1-lifecycle`.
#[actix::test]
async fn the_series_of_an_event_can_change_but_not_its_note() {
    let (_backend, api) = start().await;
    assert_created(&post(&api, EVENTS, &event_named("e")).await);
    let with_controller_selector =
        |uri: &str, field: &str| format!("{uri}?fieldSelector={field}%3Dtest-controller");
    let core_events = "/api/v1/namespaces/default/events";
    for uri in [
        "/apis/events.k8s.io/v1/events?labelSelector=set%3Dyes".to_owned(),
        with_controller_selector(EVENTS, "reportingController"),
        with_controller_selector(core_events, "source"),
    ] {
        assert_eq!(names(&get(&api, &uri).await.json()), ["e"], "{uri}");
    }
    let event_uri = format!("{EVENTS}/e");
    let mut stored = get(&api, &event_uri).await.json();
    for (field, value) in event_named("e").as_object().unwrap() {
        if field != "metadata" {
            assert_eq!(stored[field], *value);
        }
    }
    let core_event = get(&api, &format!("{core_events}/e")).await.json();
    assert_eq!(
        (&core_event["message"], &core_event["apiVersion"]),
        (&stored["note"], &json!("v1"))
    );
    let series =
        |count: i32| json!({"count": count, "lastObservedTime": "2017-09-19T13:49:11.000000Z"});
    let change = |field: &str, value: Value| json!({field: value});
    let patched = patch(
        &api,
        &event_uri,
        STRATEGIC_PATCH,
        &change("series", series(2)),
    )
    .await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    stored["series"] = series(2);
    let mut current = get(&api, &event_uri).await.json();
    stored["metadata"] = current["metadata"].clone();
    assert_eq!(current, stored);
    current["series"] = series(100);
    let updated = send(&api, TestRequest::put().uri(&event_uri).set_json(&current)).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    assert_eq!(get(&api, &event_uri).await.json()["series"], series(100));
    patch(
        &api,
        &event_uri,
        STRATEGIC_PATCH,
        &change("note", json!("no")),
    )
    .await
    .assert_fails(422, "Invalid");
    assert_eq!(
        send(&api, TestRequest::delete().uri(&event_uri)).await.code,
        200
    );
    get(&api, &event_uri).await.assert_fails(404, "NotFound");
}

/// Conformance: `events-v1-delete-many`.
#[actix::test]
async fn events_can_be_deleted_by_label() {
    let (_backend, api) = start().await;
    for name in ["a", "b", "c"] {
        assert_created(&post(&api, EVENTS, &event_named(name)).await);
    }
    let uri = format!("{EVENTS}?labelSelector=set%3Dyes");
    assert_eq!(names(&get(&api, &uri).await.json()), ["a", "b", "c"]);
    assert_eq!(send(&api, TestRequest::delete().uri(&uri)).await.code, 200);
    assert!(names(&get(&api, &uri).await.json()).is_empty());
}

/// Conformance: `discovery-group-resources`.
#[actix::test]
async fn discovery_lists_resources_for_every_version_of_every_group() {
    let (_backend, api) = start().await;
    let groups = get(&api, "/apis").await.json();
    for group in groups["groups"].as_array().unwrap() {
        for version in group["versions"].as_array().unwrap() {
            let group_version = version["groupVersion"].as_str().unwrap();
            let list = get(&api, &format!("/apis/{group_version}")).await.json();
            assert_eq!(list["groupVersion"], group_version);
            let first = &list["resources"][0];
            for field in ["name", "kind"] {
                assert!(
                    first[field].as_str().is_some_and(|text| !text.is_empty()),
                    "{group_version}"
                );
            }
            assert!(
                !first["verbs"].as_array().unwrap().is_empty(),
                "{group_version}"
            );
        }
    }
}

const RUNTIME_CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";

fn pod(name: &str, class: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"runtimeClassName": class, "containers": [{"name": "c", "image": "i"}]}})
}

/// A pod is refused if its RuntimeClass has never existed, or was deleted.
///
/// Conformance: `runtimeclass-missing`, `runtimeclass-deleted`.
#[actix::test]
async fn a_pod_is_refused_if_its_runtime_class_does_not_exist() {
    let (_backend, api) = start().await;
    let assert_rejected = async |name: &str| {
        let refused = post(&api, super::PODS, &pod(name, "gone"))
            .await
            .assert_fails(403, "Forbidden");
        let message = refused["message"].as_str().unwrap().to_owned();
        assert!(
            message.ends_with(r#"pod rejected: RuntimeClass "gone" not found"#),
            "{message}"
        );
    };
    assert_rejected("before-creation").await;
    assert_created(
        &post(
            &api,
            RUNTIME_CLASSES,
            &json!({"metadata": {"name": "gone"}, "handler": "runc"}),
        )
        .await,
    );
    assert_created(&post(&api, super::PODS, &pod("a", "gone")).await);
    let class_uri = format!("{RUNTIME_CLASSES}/gone");
    assert_eq!(
        send(&api, TestRequest::delete().uri(&class_uri)).await.code,
        200
    );
    assert_rejected("after-deletion").await;
}

/// A CertificateSigningRequest supports all writes. Only `/approval` can approve it, and only `/status` can set its
/// certificate.
///
/// Conformance: `csr-api`.
#[actix::test]
async fn a_signing_request_is_approved_and_signed_through_its_subresources() {
    let uri = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let pem = k8s_openapi::ByteString(
        include_bytes!("../../../src/base/trust/testdata/p256.csr").to_vec(),
    );
    let spec = json!({"request": pem, "signerName": "example.com/e2e", "expirationSeconds": 3600,
        "usages": ["digital signature", "key encipherment", "server auth"]});
    let (_backend, api) = start().await;
    let mut request = json!({"metadata": {"name": "r"}, "spec": spec});
    // The server sets the username of the requester, whatever the client sends.
    request["spec"]["username"] = json!("somebody else");
    let created = post(&api, uri, &request).await;
    assert_created(&created);
    let review = post(
        &api,
        "/apis/authentication.k8s.io/v1/selfsubjectreviews",
        &json!({}),
    )
    .await;
    assert_created(&review);
    assert_eq!(
        created.json()["spec"]["username"],
        review.json()["status"]["userInfo"]["username"]
    );
    let condition =
        |kind: &str| json!({"type": kind, "status": "True", "reason": "E2E", "message": "m"});
    let condition_types = |object: &Value| -> Vec<String> {
        let conditions = object["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let mut types: Vec<_> = conditions
            .map(|condition| condition["type"].as_str().unwrap().to_owned())
            .collect();
        types.sort();
        types
    };
    let (approval_uri, status_uri) = (format!("{uri}/r/approval"), format!("{uri}/r/status"));
    let patched = patch(
        &api,
        &approval_uri,
        MERGE_PATCH,
        &json!({"metadata": {"annotations": {"approval": "patched"}}, "status": {"conditions": [condition("Checked")]}}),
    )
    .await;
    assert_ok(&patched);
    assert_eq!(
        patched.json()["metadata"]["annotations"]["approval"],
        "patched"
    );
    let mut stored = get(&api, &approval_uri).await.json();
    stored["status"]["conditions"]
        .as_array_mut()
        .unwrap()
        .push(condition("Approved"));
    stored["status"]["certificate"] = json!("b25seSBhIHNpZ25lciB3cml0ZXMgaXQ=");
    let approve = TestRequest::put().uri(&approval_uri).set_json(&stored);
    let updated = send(&api, approve).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    let current = get(&api, &status_uri).await.json();
    assert_eq!(condition_types(&current), ["Approved", "Checked"]);
    assert!(current["status"]["certificate"].is_null());
    assert!(current["status"]["conditions"][1]["lastUpdateTime"].is_string());

    let certificate = k8s_openapi::ByteString(CERTIFICATE.into());
    let certificate_patch = json!({"metadata": {"annotations": {"status": "patched"}},
        "status": {"certificate": certificate}});
    let patched = patch(&api, &status_uri, MERGE_PATCH, &certificate_patch).await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    let denial =
        json!([{"op": "add", "path": "/status/conditions/-", "value": condition("Denied")}]);
    patch(&api, &status_uri, "application/json-patch+json", &denial)
        .await
        .assert_fails(422, "Invalid");
    let mut stored = get(&api, &status_uri).await.json();
    assert_eq!(stored["status"]["certificate"], json!(certificate));
    assert_eq!(stored["metadata"]["annotations"]["status"], "patched");
    assert_eq!(
        condition_types(&stored),
        ["Approved", "Checked"],
        "`/status` must not change the approval"
    );
    stored["status"]["conditions"]
        .as_array_mut()
        .unwrap()
        .push(condition("Updated"));
    let updated = send(&api, TestRequest::put().uri(&status_uri).set_json(&stored)).await;
    assert_eq!(
        condition_types(&updated.json()),
        ["Approved", "Checked", "Updated"]
    );
    let clear_approval = json!({"status": {"conditions": []}});
    patch(&api, &approval_uri, MERGE_PATCH, &clear_approval)
        .await
        .assert_fails(422, "Invalid");
    assert_all_writes_work(uri, json!({ "spec": spec }), json!({})).await;
}
