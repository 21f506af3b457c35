//! Tests custom resources with several versions and a conversion webhook.

use kagero_test_support::client::{Api, WatchStream, event, get, names, patch, post, start};
use serde_json::{Value, json};

use super::controllers::until;
use super::{MERGE_PATCH, assert_created};
use crate::fixtures::custom::DEFINITIONS;
use crate::fixtures::hooks::WebhookServer;

const GROUP_URI: &str = "/apis/stable.example.com";

/// The conversion webhook. It converts between `v1`, with `hostPort: "a:1"`, and `v2`, with `host: a` and `port: "1"`.
/// At the path `/broken`, it returns an invalid response.
fn convert(path: &str, review: &Value) -> Value {
    if path == "/broken" {
        return json!({});
    }
    let request = &review["request"];
    let desired_version = request["desiredAPIVersion"].as_str().unwrap();
    let converted = request["objects"].as_array().unwrap().iter().map(|object| {
        let mut object = object.clone();
        assert_ne!(
            object["apiVersion"], desired_version,
            "the webhook must not be called for an object that already has the desired version"
        );
        object["apiVersion"] = json!(desired_version);
        let fields = object.as_object_mut().unwrap();
        if desired_version.ends_with("/v2") {
            let host_port = fields.remove("hostPort").unwrap();
            let (host, port) = host_port.as_str().unwrap().split_once(':').unwrap();
            fields.insert("host".into(), json!(host));
            fields.insert("port".into(), json!(port));
        } else {
            let [host, port] = ["host", "port"].map(|field| fields.remove(field).unwrap());
            let host_port = format!("{}:{}", host.as_str().unwrap(), port.as_str().unwrap());
            fields.insert("hostPort".into(), json!(host_port));
        }
        object
    });
    let converted: Vec<Value> = converted.collect();
    let response = json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": converted});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response})
}

/// One version of the CustomResourceDefinition. All its `fields` are strings and can be used in field selectors.
fn crd_version(name: &str, is_storage_version: bool, fields: &[&str]) -> Value {
    let properties = fields
        .iter()
        .map(|field| ((*field).to_owned(), json!({"type": "string"})));
    let properties: serde_json::Map<String, Value> = properties.collect();
    let selectable = fields
        .iter()
        .map(|field| json!({"jsonPath": format!(".{field}")}));
    json!({
        "name": name, "served": true, "storage": is_storage_version,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}},
        "selectableFields": selectable.collect::<Value>(),
    })
}

/// Defines the custom resource `Server`, with a conversion webhook. `v1` is the storage version.
async fn create_definition(api: &impl Api, hooks: &WebhookServer) {
    let conversion = json!({"strategy": "Webhook", "webhook": {
        "clientConfig": hooks.client_config("/convert"), "conversionReviewVersions": ["v1"]}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "servers.stable.example.com"},
        "spec": {
            "group": "stable.example.com", "scope": "Cluster", "conversion": conversion,
            "names": {"plural": "servers", "singular": "server", "kind": "Server"},
            "versions": [crd_version("v1", true, &["hostPort"]), crd_version("v2", false, &["host", "port"])],
        },
    });
    assert_created(&post(api, DEFINITIONS, &definition).await);
}

fn server_v1(name: &str, host_port: &str) -> Value {
    json!({"apiVersion": "stable.example.com/v1", "kind": "Server", "metadata": {"name": name}, "hostPort": host_port})
}

/// Conformance: `crd-convert-read`.
#[actix::test]
async fn an_object_created_as_v1_can_be_read_and_patched_as_v2() {
    let ((_backend, api), hooks) = (start().await, WebhookServer::start(convert).await);
    create_definition(&api, &hooks).await;
    assert_created(
        &post(
            &api,
            &format!("{GROUP_URI}/v1/servers"),
            &server_v1("a", "x:80"),
        )
        .await,
    );
    let as_v2 = get(&api, &format!("{GROUP_URI}/v2/servers/a")).await.json();
    assert_eq!(
        (&as_v2["host"], &as_v2["port"]),
        (&json!("x"), &json!("80")),
        "{as_v2}"
    );
    assert_eq!(
        (&as_v2["apiVersion"], as_v2.get("hostPort")),
        (&json!("stable.example.com/v2"), None)
    );
    let patched = patch(
        &api,
        &format!("{GROUP_URI}/v2/servers/a"),
        MERGE_PATCH,
        &json!({"port": "81"}),
    )
    .await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    assert_eq!(patched.json()["port"], "81");
    assert_eq!(patched.json()["metadata"]["uid"], as_v2["metadata"]["uid"]);
    let as_v1 = get(&api, &format!("{GROUP_URI}/v1/servers/a")).await.json();
    assert_eq!(as_v1["hostPort"], "x:81");

    // While the webhook is broken, an object can be read only in its stored version.
    let pointer = "/spec/conversion/webhook/clientConfig";
    let use_broken_webhook =
        json!([{"op": "replace", "path": pointer, "value": hooks.client_config("/broken")}]);
    let uri = format!("{DEFINITIONS}/servers.stable.example.com");
    let changed = patch(
        &api,
        &uri,
        "application/json-patch+json",
        &use_broken_webhook,
    )
    .await;
    assert_eq!(changed.code, 200, "{}", changed.text());
    let failure = get(&api, &format!("{GROUP_URI}/v2/servers/a")).await.json();
    assert_eq!(failure["code"], 500, "{failure}");
    assert!(
        failure["message"]
            .to_string()
            .contains("conversion webhook for"),
        "{failure}"
    );
    assert_eq!(
        get(&api, &format!("{GROUP_URI}/v1/servers/a")).await.code,
        200
    );

    // Programs such as kapp look for Kubernetes' words.
    let config = json!({"service": {"namespace": "default", "name": "absent"}});
    let use_absent_service = json!([{"op": "replace", "path": pointer, "value": config}]);
    patch(
        &api,
        &uri,
        "application/json-patch+json",
        &use_absent_service,
    )
    .await;
    let failure = get(&api, &format!("{GROUP_URI}/v2/servers/a")).await.json();
    let message = failure["message"].as_str().unwrap();
    assert!(
        message.contains("conversion webhook for stable.example.com/v1, Kind=")
            && message.ends_with(": service \"absent\" not found"),
        "{message}"
    );
}

/// A list returns all objects in the requested version, even if they are stored in different versions.
///
/// Conformance: `crd-convert-mixed-list`.
#[actix::test]
async fn a_list_converts_all_objects_to_the_requested_version() {
    let ((_backend, api), hooks) = (start().await, WebhookServer::start(convert).await);
    create_definition(&api, &hooks).await;
    assert_created(
        &post(
            &api,
            &format!("{GROUP_URI}/v1/servers"),
            &server_v1("a", "x:80"),
        )
        .await,
    );
    let store_as_v2 = json!([
        {"op": "replace", "path": "/spec/versions/0/storage", "value": false},
        {"op": "replace", "path": "/spec/versions/1/storage", "value": true},
    ]);
    let uri = format!("{DEFINITIONS}/servers.stable.example.com");
    let response = patch(&api, &uri, "application/json-patch+json", &store_as_v2).await;
    assert_eq!(response.code, 200, "{}", response.text());
    assert_created(
        &post(
            &api,
            &format!("{GROUP_URI}/v1/servers"),
            &server_v1("b", "y:81"),
        )
        .await,
    );
    let list = get(&api, &format!("{GROUP_URI}/v2/servers")).await.json();
    let describe_item = |index: usize| {
        let item = &list["items"][index];
        format!("{} {} {}", item["apiVersion"], item["host"], item["port"])
    };
    assert_eq!(
        describe_item(0),
        r#""stable.example.com/v2" "x" "80""#,
        "{list}"
    );
    assert_eq!(describe_item(1), r#""stable.example.com/v2" "y" "81""#);
}

/// Conformance: `crd-convert-mixed-list`.
#[actix::test]
async fn a_long_list_is_converted_chunk_by_chunk() {
    let ((_backend, api), hooks) = (start().await, WebhookServer::start(convert).await);
    create_definition(&api, &hooks).await;
    let (uri, host) = (format!("{GROUP_URI}/v1/servers"), "x".repeat(70_000));
    for name in ["a", "b", "c"] {
        assert_created(&post(&api, &uri, &server_v1(name, &format!("{host}:80"))).await);
    }
    let calls_before = hooks.paths().len();
    let list = get(&api, &format!("{GROUP_URI}/v2/servers")).await.json();
    assert_eq!(hooks.paths().len(), calls_before + 3);
    for index in 0..3 {
        assert_eq!(list["items"][index]["port"], "80");
    }
}

/// Conformance: `crd-selectable-fields`.
#[actix::test]
async fn lists_and_watches_select_by_the_selectable_fields_of_each_version() {
    let ((_backend, api), hooks) = (start().await, WebhookServer::start(convert).await);
    create_definition(&api, &hooks).await;
    let collection_uri = format!("{GROUP_URI}/v1/servers");
    let (v1_selector_uri, v2_selector_uri) = (
        format!("{collection_uri}?fieldSelector=hostPort%3Dx:80"),
        format!("{GROUP_URI}/v2/servers?fieldSelector=host%3Dx,port%3D80"),
    );
    let mut watches = Vec::new();
    for selector_uri in [&v1_selector_uri, &v2_selector_uri] {
        // Kubernetes refuses watches with 429 until its cache of a new kind is ready.
        let trial = format!("{selector_uri}&watch=true&timeoutSeconds=1");
        until(
            async || json!(get(&api, &trial).await.code),
            |code| code == 200,
        )
        .await;
        watches.push(WatchStream::open(&api, &format!("{selector_uri}&watch=true")).await);
    }
    for (name, host_port) in [("a", "x:80"), ("b", "y:80")] {
        assert_created(&post(&api, &collection_uri, &server_v1(name, host_port)).await);
    }
    for selector_uri in [&v1_selector_uri, &v2_selector_uri] {
        assert_eq!(
            names(&get(&api, selector_uri).await.json()),
            ["a"],
            "{selector_uri}"
        );
    }
    for (name, host_port) in [("a", "x:81"), ("b", "x:80")] {
        patch(
            &api,
            &format!("{collection_uri}/{name}"),
            MERGE_PATCH,
            &json!({"hostPort": host_port}),
        )
        .await;
    }
    for (selector_uri, watch) in [&v1_selector_uri, &v2_selector_uri]
        .into_iter()
        .zip(&mut watches)
    {
        assert_eq!(watch.event().await, event("ADDED", "a"));
        assert_eq!(watch.event().await, event("DELETED", "a"));
        assert_eq!(watch.event().await, event("ADDED", "b"));
        assert_eq!(
            names(&get(&api, selector_uri).await.json()),
            ["b"],
            "{selector_uri}"
        );
    }
}
