//! Tests basic requests: discovery, reading and writing objects, errors, logs and health.

use std::collections::VecDeque;

use actix::Addr;
use actix_web::dev::Service;
use actix_web::http::Method;
use actix_web::test::{TestRequest, init_service};
use bytes::Bytes;
use kagero::actors::protocol::messages::Submit;
use kagero::actors::protocol::registration::register;
use kagero::actors::protocol::wire::Contact;
use kagero::raft::PeerId;
use kagero_test_support::client::{
    Api, CONFIG_MAPS, TABLE, config_map, get, get_with_accept, patch, post, send, start,
};
use kagero_test_support::{Backend, KeepLogsOpen, SetLog, state};
use serde_json::{Value, json};

#[actix_web::test]
async fn an_object_is_created_read_changed_and_deleted() {
    let (_backend, api) = start().await;
    let created = post(&api, CONFIG_MAPS, &config_map("a", &json!({}))).await;
    assert_eq!(created.code, 201);
    let created = created.json();
    let uri = format!("{CONFIG_MAPS}/a");
    assert_eq!(get(&api, &uri).await.json(), created);
    post(&api, CONFIG_MAPS, &config_map("a", &json!({})))
        .await
        .assert_fails(409, "AlreadyExists");

    let merge_patch = "application/merge-patch+json";
    let changed = patch(&api, &uri, merge_patch, &json!({"data": {"k": "w"}}))
        .await
        .json();
    assert_eq!(changed["data"]["k"], "w");
    assert_ne!(
        changed["metadata"]["resourceVersion"],
        created["metadata"]["resourceVersion"]
    );

    let stale = send(&api, TestRequest::put().uri(&uri).set_json(&created)).await;
    let status = stale.assert_fails(409, "Conflict");
    assert_eq!(status["details"]["name"], "a");
    let replaced = send(&api, TestRequest::put().uri(&uri).set_json(&changed)).await;
    assert_eq!(replaced.code, 200);

    let deleted = send(&api, TestRequest::delete().uri(&uri)).await;
    assert_eq!(
        (deleted.code, &deleted.json()["status"]),
        (200, &json!("Success"))
    );
    get(&api, &uri).await.assert_fails(404, "NotFound");
}

#[actix_web::test]
async fn a_body_may_be_yaml_and_may_lack_content_type_and_kind() {
    let (_backend, api) = start().await;
    let yaml = TestRequest::post()
        .uri(CONFIG_MAPS)
        .set_payload("metadata: {name: a}\ndata: {k: v}\n");
    let created = send(
        &api,
        yaml.insert_header(("content-type", "application/yaml")),
    )
    .await;
    assert_eq!(created.code, 201, "{}", created.text());
    assert_eq!(created.json()["kind"], "ConfigMap");
    let without_content_type = TestRequest::post()
        .uri(CONFIG_MAPS)
        .set_payload(r#"{"metadata":{"name":"z"}}"#);
    assert_eq!(send(&api, without_content_type).await.code, 201);
    let invalid_yaml = TestRequest::post().uri(CONFIG_MAPS).set_payload("a: [");
    send(
        &api,
        invalid_yaml.insert_header(("content-type", "application/yaml")),
    )
    .await
    .assert_fails(400, "BadRequest");
}

#[actix_web::test]
async fn field_validation_decides_how_a_duplicate_key_is_handled() {
    let (_backend, api) = start().await;
    let create = |name: &str, validation: &str| {
        let body = format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"k":"1","k":"2"}}}}"#);
        let uri = format!("{CONFIG_MAPS}?fieldValidation={validation}");
        TestRequest::post().uri(&uri).set_payload(body)
    };
    let strict = send(&api, create("a", "Strict"))
        .await
        .assert_fails(400, "BadRequest");
    assert!(
        strict["message"]
            .as_str()
            .unwrap()
            .ends_with(r#"duplicate field "data.k""#)
    );
    let warned = send(&api, create("b", "Warn")).await;
    assert_eq!(warned.code, 201);
    assert_eq!(
        warned.header("warning"),
        r#"299 - "duplicate field \"data.k\"""#
    );
    assert_eq!(warned.json()["data"]["k"], "2");
    assert_eq!(
        send(&api, create("c", "Ignore")).await.header("warning"),
        ""
    );
}

#[actix_web::test]
async fn errors_are_status_objects() {
    let (_backend, api) = start().await;
    get(&api, "/nowhere").await.assert_fails(404, "NotFound");
    get(&api, "/api/v1/frogs")
        .await
        .assert_fails(404, "NotFound");
    get(&api, "/apis/apps/v9")
        .await
        .assert_fails(404, "NotFound");
    get(&api, &format!("{CONFIG_MAPS}/nobody"))
        .await
        .assert_fails(404, "NotFound");
    send(&api, TestRequest::put().uri(CONFIG_MAPS))
        .await
        .assert_fails(405, "MethodNotAllowed");
    send(&api, TestRequest::delete().uri("/version"))
        .await
        .assert_fails(405, "MethodNotAllowed");
    post(&api, "/api/v1/configmaps", &config_map("a", &json!({})))
        .await
        .assert_fails(405, "MethodNotAllowed");
    get_with_accept(&api, CONFIG_MAPS, "application/cbor")
        .await
        .assert_fails(406, "NotAcceptable");
    let text = TestRequest::post().uri(CONFIG_MAPS).set_payload("x");
    let text = text.insert_header(("content-type", "text/plain"));
    send(&api, text)
        .await
        .assert_fails(415, "UnsupportedMediaType");
    let huge = TestRequest::post()
        .uri(CONFIG_MAPS)
        .set_payload(vec![b' '; 10_000_000]);
    send(&api, huge)
        .await
        .assert_fails(413, "RequestEntityTooLarge");
    let truncated = TestRequest::post()
        .uri(CONFIG_MAPS)
        .set_payload(r#"{"metadata":"#);
    send(&api, truncated).await.assert_fails(400, "BadRequest");
    let dry_run_uri = format!("{CONFIG_MAPS}?dryRun=Some");
    post(&api, &dry_run_uri, &config_map("a", &json!({})))
        .await
        .assert_fails(422, "Invalid");
    get(&api, &format!("{CONFIG_MAPS}?resourceVersion=x"))
        .await
        .assert_fails(400, "BadRequest");
    get(&api, &format!("{CONFIG_MAPS}?continue=x"))
        .await
        .assert_fails(400, "BadRequest");
    get(&api, &format!("{CONFIG_MAPS}?labelSelector=a%20in"))
        .await
        .assert_fails(400, "BadRequest");
    patch(
        &api,
        &format!("{CONFIG_MAPS}/a"),
        "application/json",
        &json!({}),
    )
    .await
    .assert_fails(415, "UnsupportedMediaType");
}

#[actix_web::test]
async fn a_404_names_the_unsupported_resource() {
    let (_backend, api) = start().await;
    let paths_and_resource_names = [
        ("/nowhere", "/nowhere"),
        ("/apis/frogs.example.com", "frogs.example.com"),
        ("/apis/apps/v9", "apps/v9"),
        ("/api/v1/frogs", "frogs"),
        ("/api/v1/namespaces/default/pods/p/frogs", "pods/frogs"),
        ("/apis/apps/v1/frogs", "frogs.apps"),
        (
            "/openapi/v3/apis/frogs.example.com/v1",
            "/openapi/v3/apis/frogs.example.com/v1",
        ),
    ];
    for (path, resource_name) in paths_and_resource_names {
        let status = get(&api, path).await.assert_fails(404, "NotFound");
        let message = status["message"].as_str().unwrap();
        let expected_message = format!("Kagero does not serve {resource_name} (yet)");
        assert!(message.ends_with(&expected_message), "{path}: {message}");
        // kubectl debug reads the details of a 404 without checking that they exist.
        assert!(status["details"].is_object(), "{path}: {status}");
    }
}

#[actix_web::test]
async fn a_dry_run_writes_nothing() {
    let (_backend, api) = start().await;
    let dry_run_uri = format!("{CONFIG_MAPS}?dryRun=All");
    assert_eq!(
        post(&api, &dry_run_uri, &config_map("a", &json!({})))
            .await
            .code,
        201
    );
    get(&api, &format!("{CONFIG_MAPS}/a"))
        .await
        .assert_fails(404, "NotFound");
}

#[actix_web::test]
async fn the_accept_header_can_ask_for_a_table_or_for_metadata_only() {
    let (_backend, api) = start().await;
    post(&api, CONFIG_MAPS, &config_map("a", &json!({}))).await;
    let uri = format!("{CONFIG_MAPS}/a");
    let table = get_with_accept(&api, &uri, TABLE).await.json();
    assert_eq!(table["kind"], "Table");
    assert_eq!(table["rows"][0]["cells"][0], "a");
    assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    let full = get_with_accept(&api, &format!("{uri}?includeObject=Object"), TABLE)
        .await
        .json();
    assert_eq!(full["rows"][0]["object"]["data"]["k"], "v");
    let bare = get_with_accept(&api, &format!("{uri}?includeObject=None"), TABLE)
        .await
        .json();
    assert!(bare["rows"][0]["object"].is_null());
    let as_metadata = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
    let write = TestRequest::put()
        .uri(&uri)
        .insert_header(("accept", as_metadata));
    let written = send(&api, write.set_json(config_map("a", &json!({})))).await;
    let partial = get_with_accept(&api, &uri, as_metadata).await.json();
    assert_eq!(written.json(), partial);
    assert_eq!(partial["kind"], "PartialObjectMetadata");
    assert!(partial.get("data").is_none());
}

pub const PODS: &str = "/api/v1/namespaces/default/pods";

/// Binds the pod `p` to the node `n1`, reports its container `a` as running, and sets the container's log.
async fn run_pod(backend: &Addr<Backend>, api: &impl Api, log: &[&'static str]) {
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
    let bound = post(api, &format!("{PODS}/p/binding"), &binding).await;
    assert_eq!(bound.code, 201, "{}", bound.text());
    get(api, &format!("{PODS}/p/log?container=a"))
        .await
        .assert_fails(400, "BadRequest");
    let running = json!({"status": {"containerStatuses": [{"name": "a", "state": {"running": {}}, "ready": true,
        "restartCount": 0, "image": "i", "imageID": ""}]}});
    let merge_patch = "application/merge-patch+json";
    let patched = patch(api, &format!("{PODS}/p/status"), merge_patch, &running).await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    let pieces = log.iter().copied().map(Bytes::from).collect();
    backend
        .send(SetLog("default/p/a".into(), pieces))
        .await
        .unwrap();
}

/// Regression test for a past bug: once about 256 clients followed idle logs, no other client could read any log.
#[actix_web::test]
async fn clients_that_follow_an_idle_log_do_not_block_new_readers() {
    let (backend, api) = start().await;
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a", "image": "i"}]}});
    assert_eq!(post(&api, PODS, &pod).await.code, 201);
    run_pod(&backend, &api, &["one\n"]).await;
    backend.send(KeepLogsOpen).await.unwrap();
    let mut log_streams = VecDeque::new();
    for _ in 0..300 {
        let follow = TestRequest::get().uri(&format!("{PODS}/p/log?follow=true"));
        let answer = api.call(follow.to_request()).await.unwrap();
        assert_eq!(answer.status(), 200);
        log_streams.push_back(answer.into_body());
    }
    assert_eq!(get(&api, &format!("{PODS}/p/log")).await.text(), "one\n");
    // To make room for new readers, the server has closed the oldest stream.
    let first = log_streams.pop_front().unwrap();
    let body = actix_web::body::to_bytes(first).await;
    assert!(body.is_err(), "the stream must end with an error");
}

#[actix_web::test]
async fn logs_are_streamed_from_the_pods_node() {
    let (backend, api) = start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a", "image": "i"}, {"name": "b", "image": "i"}]}});
    assert_eq!(post(&api, PODS, &pod).await.code, 201);
    let status = get(&api, &format!("{PODS}/p/log"))
        .await
        .assert_fails(400, "BadRequest");
    assert_eq!(
        status["message"],
        "a container name must be specified for pod p, choose one of: [a b]"
    );
    assert_eq!(
        get(&api, &format!("{PODS}/p/log?container=a")).await.text(),
        ""
    );

    run_pod(&backend, &api, &["one\n", "two\n"]).await;
    assert_eq!(
        get(&api, &format!("{PODS}/p/log?container=a&follow=true"))
            .await
            .text(),
        "one\ntwo\n"
    );
    assert_eq!(
        get(&api, &format!("{PODS}/p/log?container=a&tailLines=1"))
            .await
            .text(),
        "two\n"
    );
    get(&api, &format!("{PODS}/p/log?container=a&previous=true"))
        .await
        .assert_fails(400, "BadRequest");
}

#[actix_web::test]
async fn version_health_status_and_metrics_are_served() {
    let (_backend, api) = start().await;
    for version in ["/version", "/version/"] {
        let version = get(&api, version).await.json();
        assert!(
            version["gitVersion"]
                .as_str()
                .unwrap()
                .starts_with("v1.37.0+kagero.")
        );
    }
    assert_eq!(get(&api, "/healthz").await.text(), "ok");
    for path in ["/healthz", "/livez", "/readyz"] {
        let head = TestRequest::default().method(Method::HEAD).uri(path);
        assert_eq!(send(&api, head).await.code, 200, "{path}");
    }
    assert_eq!(
        get(&api, "/readyz?verbose").await.text(),
        "[+]ping ok\n[+]node ok\nreadyz check passed\n"
    );
    assert_eq!(get(&api, "/kagero/v1/status").await.json()["leader"], "n1");
    get(&api, CONFIG_MAPS).await;
    let metrics = get(&api, "/metrics").await;
    let sample = r#"apiserver_request_total{code="200",resource="configmaps",verb="LIST"} 1"#;
    assert!(metrics.text().contains(sample), "{}", metrics.text());
    assert!(
        metrics
            .text()
            .contains("apiserver_request_duration_seconds_bucket")
    );
}

#[actix_web::test]
async fn a_node_that_is_not_ready_reports_the_reason() {
    let backend = Backend::start_new();
    let mut state = state(&backend);
    state.readiness = std::rc::Rc::new(|| Err("no leader".to_owned()));
    let api = init_service(kagero::http::app(state)).await;
    let ready = get(&api, "/readyz").await;
    assert_eq!(ready.code, 500);
    assert_eq!(
        ready.text(),
        "[+]ping ok\n[-]node failed: no leader\nreadyz check failed\n"
    );
    assert_eq!(get(&api, "/livez").await.code, 200);
}

#[actix_web::test]
async fn resources_are_discovered_in_both_formats() {
    let (_backend, api) = start().await;
    let accept =
        "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
    let aggregated = get_with_accept(&api, "/api", accept).await;
    assert!(
        aggregated
            .header("content-type")
            .contains("as=APIGroupDiscoveryList")
    );
    assert_eq!(aggregated.json()["apiVersion"], "apidiscovery.k8s.io/v2");
    assert_eq!(get(&api, "/api").await.json()["versions"], json!(["v1"]));
    assert_eq!(get(&api, "/apis").await.json()["kind"], "APIGroupList");
    assert_eq!(get(&api, "/apis/apps").await.json()["kind"], "APIGroup");
    assert_eq!(get(&api, "/api/v1").await.json()["kind"], "APIResourceList");
    assert_eq!(
        get(&api, "/apis/apps/v1/").await.json()["groupVersion"],
        "apps/v1"
    );
}

#[actix_web::test]
async fn schemas_can_be_cached_by_their_hash() {
    let (_backend, api) = start().await;
    let v2 = get(&api, "/openapi/v2").await;
    assert_eq!(v2.json()["swagger"], "2.0");
    let etag = v2.header("etag").to_owned();
    let cached = TestRequest::get()
        .uri("/openapi/v2")
        .insert_header(("if-none-match", etag.clone()));
    assert_eq!(send(&api, cached).await.code, 304);
    let protobuf = TestRequest::get().uri("/openapi/v2").insert_header((
        "accept",
        "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
    ));
    let protobuf = send(&api, protobuf).await;
    assert_eq!(protobuf.body[..5], *b"\x0a\x032.0");
    assert_ne!(protobuf.header("etag"), etag);
    let index = get(&api, "/openapi/v3").await.json();
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"]
        .as_str()
        .unwrap()
        .to_owned();
    let document = get(&api, &url).await;
    assert!(document.json()["components"]["schemas"].is_object());
    assert_eq!(document.header("cache-control"), "public, immutable");
    let etag = document.header("etag").to_owned();
    let cached = TestRequest::get()
        .uri(&url)
        .insert_header(("if-none-match", etag));
    assert_eq!(send(&api, cached).await.code, 304);
    get(&api, "/openapi/v3/apis/nothing/v1")
        .await
        .assert_fails(404, "NotFound");
}

/// A node eviction is the loss of a node's machine at a known deadline, as when a cloud takes back a spot instance.
#[actix_web::test]
async fn an_announced_node_eviction_is_written_to_the_node_object() {
    const EVICTIONS: &str = "/kagero/v1/evictions";
    let (backend, api) = start().await;
    // Register the node `n1`, as its Kagero process would.
    let contact = json!({
        "name": "n1", "address": "a:1", "api": "a:2", "machineId": "m", "bootId": "b", "mayVote": true, "labels": {},
    });
    let contact = Contact::decode(contact.to_string().as_bytes()).unwrap();
    let submit = Submit(vec![register(None, PeerId(0xaa), &contact)]);
    assert!(backend.send(submit).await.unwrap()[0].is_ok());
    // No Kagero process has registered this Node, so its eviction cannot be announced.
    let foreign = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "foreign"}});
    assert_eq!(post(&api, "/api/v1/nodes", &foreign).await.code, 201);
    let evict = |node: &str, in_ms: u64| json!({"node": node, "inMs": in_ms});
    let announced = post(&api, EVICTIONS, &evict("n1", 30_000)).await;
    assert_eq!(announced.code, 200, "{}", announced.text());
    let announced = announced.json();
    // The incarnation is the id of the node's current process.
    assert_eq!(announced["incarnation"], "00000000000000aa");
    let node = get(&api, "/api/v1/nodes/n1").await.json();
    let written = &node["metadata"]["annotations"]["kagero.dev/eviction"];
    let written: Value = serde_json::from_str(written.as_str().unwrap()).unwrap();
    let time = |value: &Value| -> jiff::Timestamp { value.as_str().unwrap().parse().unwrap() };
    for field in ["since", "deadline"] {
        assert_eq!(time(&written[field]), time(&announced[field]));
    }
    let time_left = time(&written["deadline"]).duration_since(time(&written["since"]));
    assert_eq!(time_left.as_secs(), 30);

    let refused = post(&api, EVICTIONS, &evict("n2", 0)).await;
    let refused = refused.assert_fails(404, "NotFound");
    assert_eq!(refused["message"], r#"nodes "n2" not found"#);
    let foreign = post(&api, EVICTIONS, &evict("foreign", 0)).await;
    foreign.assert_fails(409, "Conflict");
    let over_one_day = post(&api, EVICTIONS, &evict("n1", 86_400_001)).await;
    over_one_day.assert_fails(400, "BadRequest");
    let unknown_field = json!({"node": "n1", "inMs": 1, "force": true});
    let unknown_field = post(&api, EVICTIONS, &unknown_field).await;
    unknown_field.assert_fails(400, "BadRequest");
    get(&api, EVICTIONS)
        .await
        .assert_fails(405, "MethodNotAllowed");
}

/// Creates, reads, changes, watches and deletes an object. If `has_status` is true, also writes its `/status`.
async fn assert_all_verbs_work(collection: &str, object: Value, has_status: bool) {
    let (_backend, api) = start().await;
    let merge_patch = "application/merge-patch+json";
    let created = post(&api, collection, &object).await;
    assert_eq!(created.code, 201, "{}", created.text());
    let created = created.json();
    let uri = format!(
        "{collection}/{}",
        created["metadata"]["name"].as_str().unwrap()
    );
    assert_eq!(get(&api, &uri).await.json(), created);
    let by_name = format!(
        "{collection}?fieldSelector=metadata.name%3D{}",
        created["metadata"]["name"].as_str().unwrap()
    );
    assert_eq!(
        get(&api, &by_name).await.json()["items"][0]["spec"],
        created["spec"]
    );

    let label = json!({"metadata": {"labels": {"a": "b"}}});
    let patched = patch(&api, &uri, merge_patch, &label).await.json();
    assert_eq!(patched["metadata"]["labels"]["a"], "b");
    let created_version = created["metadata"]["resourceVersion"].as_str().unwrap();
    let watch = format!("{collection}?watch=1&timeoutSeconds=1&resourceVersion={created_version}");
    let event = get(&api, &watch).await;
    let event: Value = serde_json::from_str(event.text().lines().next().unwrap()).unwrap();
    assert_eq!(
        (&event["type"], &event["object"]),
        (&json!("MODIFIED"), &patched)
    );
    if has_status {
        let status =
            json!({"status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}}, "spec": null});
        let written = patch(&api, &format!("{uri}/status"), merge_patch, &status)
            .await
            .json();
        assert_eq!(written["status"], status["status"]);
        assert_eq!(
            written["spec"], created["spec"],
            "the status subresource must not change the spec"
        );
        let put = TestRequest::put().uri(&format!("{uri}/status"));
        assert_eq!(send(&api, put.set_json(&written)).await.code, 200);
    }
    let deleted = send(&api, TestRequest::delete().uri(&uri)).await;
    assert_eq!(deleted.code, 200);
    assert_eq!(post(&api, collection, &object).await.code, 201);
    let deleted = send(
        &api,
        TestRequest::delete().uri(&format!("{by_name}&labelSelector=!a")),
    )
    .await;
    assert_eq!(deleted.code, 200);
    assert_eq!(get(&api, &by_name).await.json()["items"], json!([]));
}

/// Ingresses support all verbs, and have a `/status`.
#[actix_web::test]
async fn ingress_api() {
    let service = json!({"service": {"name": "web", "port": {"name": "http"}}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": service});
    let rule = json!({"host": "a.example.com", "http": {"paths": [path]}});
    let ingress = json!({"metadata": {"name": "web"}, "spec": {"rules": [rule]}});
    let collection = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
    let has_status = true;
    assert_all_verbs_work(collection, ingress, has_status).await;
}

/// IngressClasses support all verbs.
#[actix_web::test]
async fn ingressclass_api() {
    let class = json!({"metadata": {"name": "mine"}, "spec": {"controller": "example.com/mine"}});
    let (collection, has_status) = ("/apis/networking.k8s.io/v1/ingressclasses", false);
    assert_all_verbs_work(collection, class, has_status).await;
}
