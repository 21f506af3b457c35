//! Kubernetes' conformance tests of admission webhooks.
//!
//! The webhook server is in `fixtures/hooks.rs`. The path of a webhook decides what it does. For example, `/` denies
//! objects that are marked with `webhook-disallow`, `/never` denies everything, and `/stage-1` adds a key to a
//! ConfigMap.

use actix_web::test::TestRequest;
use kagero_test_support::client::{get, names, patch, post, send, start};
use serde_json::{Value, json};

use super::{CONFIG_MAPS, MERGE_PATCH, PODS, absent_node, assert_created, delete};
use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};
use crate::fixtures::hooks::{
    MUTATING, VALIDATING, allowed_config_map, config_map_hook, denied_config_map, hook,
    open_websocket, register_hooks, start_webhook_server,
};

const ADMISSION_API: &str = "/apis/admissionregistration.k8s.io/v1";

/// Conformance: `webhook-discovery`.
#[actix::test]
async fn discovery_lists_both_kinds_of_webhook_configurations() {
    let (_backend, api) = start().await;
    let groups = get(&api, "/apis").await.json();
    let groups = groups["groups"].as_array().unwrap();
    let is_admission_group = |group: &&Value| group["name"] == "admissionregistration.k8s.io";
    let versions = &groups.iter().find(is_admission_group).unwrap()["versions"];
    assert_eq!(
        versions[0]["groupVersion"],
        "admissionregistration.k8s.io/v1"
    );
    let listed = get(&api, ADMISSION_API).await.json()["resources"].to_string();
    for plural in [
        "mutatingwebhookconfigurations",
        "validatingwebhookconfigurations",
    ] {
        assert!(listed.contains(&format!("{plural:?}")), "{listed}");
    }
}

/// A webhook can deny pods and ConfigMaps, except in an exempt namespace. A webhook that hangs makes the request fail.
///
/// Conformance: `webhook-deny-pod-configmap`.
#[actix::test]
async fn a_webhook_can_deny_pods_and_config_maps() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let mut pod_hook = hook(hooks.client_config("/"), json!(["CREATE"]), "", "pods");
    pod_hook["name"] = json!("pods.example.com");
    let mut config_map_hook = config_map_hook(hooks.client_config("/"));
    let not_exempt_selector =
        json!({"matchExpressions": [{"key": "exempt", "operator": "DoesNotExist"}]});
    config_map_hook["namespaceSelector"] = not_exempt_selector;
    register_hooks(&api, VALIDATING, "deny", json!([pod_hook, config_map_hook])).await;

    let containers = json!([{"name": "c", "image": "i"}]);
    let labels = json!({"webhook-e2e-test": "webhook-disallow"});
    let mut pod =
        json!({"metadata": {"name": "p", "labels": labels}, "spec": {"containers": containers}});
    let response = post(&api, PODS, &pod).await;
    let expected_message =
        "admission webhook \"pods.example.com\" denied the request: it contains unwanted data";
    assert_eq!(
        (response.code, &response.json()["message"]),
        (403, &json!(expected_message))
    );
    get(&api, &format!("{PODS}/p"))
        .await
        .assert_fails(404, "NotFound");
    pod["metadata"]["labels"] = json!({});
    assert_created(&post(&api, PODS, &pod).await);

    assert_eq!(
        post(&api, CONFIG_MAPS, &denied_config_map("a")).await.code,
        403
    );
    assert_created(&post(&api, CONFIG_MAPS, &allowed_config_map("a")).await);
    let (uri, denied_object) = (format!("{CONFIG_MAPS}/a"), denied_config_map("a"));
    let put_response = send(&api, TestRequest::put().uri(&uri).set_json(&denied_object)).await;
    assert_eq!(put_response.code, 403);
    assert_eq!(
        patch(
            &api,
            &uri,
            MERGE_PATCH,
            &json!({"data": denied_object["data"]})
        )
        .await
        .code,
        403
    );
    assert_eq!(
        get(&api, &uri).await.json()["data"],
        json!({"mutation-start": "yes"})
    );

    let exempt_namespace = json!({"metadata": {"name": "free", "labels": {"exempt": "yes"}}});
    assert_created(&post(&api, "/api/v1/namespaces", &exempt_namespace).await);
    assert_created(&post(&api, "/api/v1/namespaces/free/configmaps", &denied_object).await);

    let mut hanging_hook = pod_hook.clone();
    hanging_hook["clientConfig"] = hooks.client_config("/hang");
    hanging_hook["timeoutSeconds"] = json!(1);
    register_hooks(&api, VALIDATING, "hung", json!([hanging_hook])).await;
    pod["metadata"]["name"] = json!("q");
    let response = post(&api, PODS, &pod).await;
    assert_eq!(response.code, 500);
    assert!(
        response.text().contains("deadline exceeded"),
        "{}",
        response.text()
    );
}

/// Conformance: `webhook-deny-attach`.
#[actix::test]
async fn a_webhook_can_deny_attach_without_affecting_exec() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let spec = json!({"nodeName": absent_node(), "containers": [{"name": "c", "image": "i"}]});
    assert_created(
        &post(
            &api,
            PODS,
            &json!({"metadata": {"name": "p"}, "spec": spec}),
        )
        .await,
    );
    let attach_hook = hook(
        hooks.client_config("/never"),
        json!(["CONNECT"]),
        "",
        "pods/attach",
    );
    register_hooks(&api, VALIDATING, "deny", json!([attach_hook])).await;
    let response = open_websocket(&api, &format!("{PODS}/p/attach?stdin=true")).await;
    assert_eq!(response.code, 400);
    assert!(
        response
            .text()
            .contains("attaching to pod 'p' is not allowed")
    );
    let request = hooks.requests.borrow()[0].1["request"].clone();
    assert_eq!(
        (&request["operation"], &request["subResource"]),
        (&json!("CONNECT"), &json!("attach"))
    );
    assert_eq!(request["object"]["kind"], "PodAttachOptions");
    assert_eq!(request["object"]["stdin"], true);
    let response = open_websocket(&api, &format!("{PODS}/p/exec?command=ls")).await;
    // Whether the command then runs depends on the node.
    assert!(
        !response.text().contains("not allowed"),
        "{}",
        response.text()
    );
    assert_eq!(hooks.paths(), ["/never"]);
}

/// Conformance: `webhook-deny-crd`.
#[actix::test]
async fn a_webhook_can_deny_a_custom_resource_definition() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let group = "apiextensions.k8s.io";
    let crd_hook = hook(
        hooks.client_config("/"),
        json!(["CREATE"]),
        group,
        "customresourcedefinitions",
    );
    register_hooks(&api, VALIDATING, "deny", json!([crd_hook])).await;
    let mut denied_definition = definition(&schema());
    denied_definition["metadata"]["labels"] = json!({"webhook-e2e-test": "webhook-disallow"});
    assert_eq!(post(&api, DEFINITIONS, &denied_definition).await.code, 403);
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    get(&api, &uri).await.assert_fails(404, "NotFound");
    assert_created(&post(&api, DEFINITIONS, &definition(&schema())).await);
}

/// A webhook can deny the creation, the update and the deletion of a custom resource.
///
/// Conformance: `webhook-deny-custom-resource`.
#[actix::test]
async fn a_webhook_can_deny_each_write_of_a_custom_resource() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    assert_created(&post(&api, DEFINITIONS, &definition(&schema())).await);
    let operations = json!(["CREATE", "UPDATE", "DELETE"]);
    let cron_tab_hook = hook(
        hooks.client_config("/"),
        operations,
        "stable.example.com",
        "crontabs",
    );
    let add_deny_label = json!({"metadata": {"labels": {"webhook-e2e-test": "webhook-disallow"}}});
    let mut object = cron_tab("a", &json!({}));
    assert_created(&post(&api, CRON_TABS, &object).await);
    let uri = format!("{CRON_TABS}/a");
    assert_eq!(
        patch(&api, &uri, MERGE_PATCH, &add_deny_label).await.code,
        200
    );
    register_hooks(&api, VALIDATING, "deny", json!([cron_tab_hook])).await;
    assert_eq!(delete(&api, &uri).await.code, 403);
    assert_eq!(delete(&api, CRON_TABS).await.code, 403);
    let scale_patch = json!({"spec": {"replicas": 2}});
    assert_eq!(patch(&api, &uri, MERGE_PATCH, &scale_patch).await.code, 403);
    object["metadata"] = json!({"name": "b", "labels": add_deny_label["metadata"]["labels"]});
    assert_eq!(post(&api, CRON_TABS, &object).await.code, 403);
    let remove_labels = json!({"metadata": {"labels": null}});
    assert_eq!(
        patch(&api, &uri, MERGE_PATCH, &remove_labels).await.code,
        200
    );
    assert_eq!(delete(&api, &uri).await.code, 200);
}

/// Requests fail if their webhook cannot be called. Here the webhook's certificate is not trusted.
///
/// Conformance: `webhook-fail-closed`.
#[actix::test]
async fn a_request_fails_if_its_webhook_cannot_be_called() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let mut config = hooks.client_config("/");
    config.as_object_mut().unwrap().remove("caBundle");
    register_hooks(&api, VALIDATING, "closed", json!([config_map_hook(config)])).await;
    for name in ["a", "b"] {
        let response = post(&api, CONFIG_MAPS, &allowed_config_map(name)).await;
        let message = response.assert_fails(500, "InternalError")["message"].to_string();
        assert!(message.contains("failed calling webhook"), "{message}");
    }
    assert!(
        hooks.paths().is_empty(),
        "an untrusted webhook must not be called"
    );
}

/// The webhooks of one configuration are called in the order of their list, and each sees the changes of those before.
#[actix::test]
async fn webhook_mutation_order() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    // The names sort the other way round.
    let stages =
        [("z.example.com", "/stage-1"), ("a.example.com", "/stage-2")].map(|(name, path)| {
            let mut stage = config_map_hook(hooks.client_config(path));
            stage["name"] = json!(name);
            stage
        });
    register_hooks(&api, MUTATING, "a", json!(stages)).await;
    let created = post(&api, CONFIG_MAPS, &allowed_config_map("m")).await;
    let expected =
        json!({"mutation-start": "yes", "mutation-stage-1": "yes", "mutation-stage-2": "yes"});
    assert_eq!(created.json()["data"], expected);
    assert_eq!(hooks.paths(), ["/stage-1", "/stage-2"]);
}

/// A mutating webhook with `reinvocationPolicy: IfNeeded` is called again after another webhook changes the object.
///
/// Conformance: `webhook-mutation-order`.
#[actix::test]
async fn a_mutating_webhook_can_be_called_again_after_another_mutation() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    // Configurations are ordered by name, so `/stage-2` (in configuration `a`) is called first. It does nothing yet,
    // because it needs the key that `/stage-1` adds. After `/stage-1` has added that key, `/stage-2` is called again.
    let mut stage_2_hook = config_map_hook(hooks.client_config("/stage-2"));
    stage_2_hook["reinvocationPolicy"] = json!("IfNeeded");
    register_hooks(&api, MUTATING, "a", json!([stage_2_hook])).await;
    register_hooks(
        &api,
        MUTATING,
        "b",
        json!([config_map_hook(hooks.client_config("/stage-1"))]),
    )
    .await;
    let created = post(&api, CONFIG_MAPS, &allowed_config_map("m"))
        .await
        .json();
    let expected =
        json!({"mutation-start": "yes", "mutation-stage-1": "yes", "mutation-stage-2": "yes"});
    assert_eq!(created["data"], expected);
    assert_eq!(hooks.paths(), ["/stage-2", "/stage-1", "/stage-2"]);
}

/// Conformance: `webhook-mutate-then-default`.
#[actix::test]
async fn a_container_that_a_webhook_adds_gets_default_values() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let pod_hook = hook(
        hooks.client_config("/add-init"),
        json!(["CREATE"]),
        "",
        "pods",
    );
    register_hooks(&api, MUTATING, "a", json!([pod_hook])).await;
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    let pod = post(
        &api,
        PODS,
        &json!({"metadata": {"name": "p"}, "spec": spec}),
    )
    .await
    .json();
    let added = &pod["spec"]["initContainers"][0];
    assert_eq!(added["name"], "added", "{pod}");
    assert_eq!(added["terminationMessagePolicy"], "File");
}

/// A webhook can add fields to a custom resource. Added fields that are not in the schema are pruned.
///
/// Conformance: `webhook-mutate-custom-resource`, `webhook-mutate-pruned`.
#[actix::test]
async fn a_webhook_can_add_only_fields_that_the_schema_allows() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    assert_created(&post(&api, DEFINITIONS, &definition(&schema())).await);
    let cron_tab_hook = hook(
        hooks.client_config("/add-fields"),
        json!(["CREATE"]),
        "stable.example.com",
        "crontabs",
    );
    register_hooks(&api, MUTATING, "a", json!([cron_tab_hook])).await;
    let created = post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await;
    let spec = &created.json()["spec"];
    assert_eq!((created.code, &spec["image"]), (201, &json!("added")));
    assert_eq!(spec.get("unknown"), None);
}

/// A webhook still mutates a custom resource after the resource's storage version has changed.
///
/// Conformance: `webhook-mutate-storage-switch`.
#[actix::test]
async fn a_webhook_still_mutates_after_the_storage_version_has_changed() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let mut crd = definition(&schema());
    let mut v2 = crd["spec"]["versions"][0].clone();
    (v2["name"], v2["storage"]) = (json!("v2"), json!(false));
    crd["spec"]["versions"].as_array_mut().unwrap().push(v2);
    assert_created(&post(&api, DEFINITIONS, &crd).await);
    // The webhook's rule names only v1, but it must be called for every version.
    let mut cron_tab_hook = hook(
        hooks.client_config("/add-fields"),
        json!(["UPDATE"]),
        "stable.example.com",
        "crontabs",
    );
    cron_tab_hook["rules"][0]["apiVersions"] = json!(["v1"]);
    register_hooks(&api, MUTATING, "a", json!([cron_tab_hook])).await;
    assert_created(&post(&api, CRON_TABS, &cron_tab("a", &json!({"color": "red"}))).await);
    let store_as_v2 = json!([
        {"op": "replace", "path": "/spec/versions/0/storage", "value": false},
        {"op": "replace", "path": "/spec/versions/1/storage", "value": true},
    ]);
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    let response = patch(&api, &uri, "application/json-patch+json", &store_as_v2).await;
    assert_eq!(response.code, 200, "{}", response.text());
    let uri = format!("{}/a", CRON_TABS.replace("/v1/", "/v2/"));
    let patched = patch(&api, &uri, MERGE_PATCH, &json!({"spec": {"replicas": 3}})).await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    let spec = json!({"cronSpec": "* * * * */5", "color": "red", "image": "added", "replicas": 3});
    assert_eq!(patched.json()["spec"], spec);
    assert_eq!(patched.json()["apiVersion"], "stable.example.com/v2");
    let request = hooks.requests.borrow()[0].1["request"].clone();
    assert_eq!(request["object"]["apiVersion"], "stable.example.com/v1");
    assert_eq!(request["requestKind"]["version"], "v2");
}

/// Conformance: `webhook-skip-by-condition`.
#[actix::test]
async fn a_webhook_is_not_called_for_an_object_that_fails_its_match_conditions() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let mut config_map_hook = config_map_hook(hooks.client_config("/stage-1"));
    config_map_hook["matchConditions"] =
        json!([{"name": "not-me", "expression": "object.metadata.name != 'skip-me'"}]);
    register_hooks(&api, MUTATING, "a", json!([config_map_hook])).await;
    for (name, is_changed) in [("skip-me", false), ("other", true)] {
        let created = post(&api, CONFIG_MAPS, &allowed_config_map(name))
            .await
            .json();
        assert_eq!(
            created["data"]["mutation-stage-1"] == "yes",
            is_changed,
            "{name}"
        );
    }
}

/// Conformance: `webhook-mutating-bad-cel`, `webhook-validating-bad-cel`.
#[actix::test]
async fn a_match_condition_with_invalid_cel_is_refused() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    for uri in [MUTATING, VALIDATING] {
        let mut config_map_hook = config_map_hook(hooks.client_config("/"));
        config_map_hook["matchConditions"] =
            json!([{"name": "bad", "expression": "... [] bad expression"}]);
        let invalid_config = json!({"metadata": {"name": "a"}, "webhooks": [config_map_hook]});
        let response = post(&api, uri, &invalid_config)
            .await
            .assert_fails(422, "Invalid");
        assert!(
            response["message"]
                .as_str()
                .unwrap()
                .contains("compilation failed"),
            "{response}"
        );
    }
}

/// Conformance: `webhook-mutating-conditions-stored`, `webhook-validating-conditions-stored`.
#[actix::test]
async fn match_conditions_are_stored_and_can_be_updated() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    for uri in [MUTATING, VALIDATING] {
        let conditions =
            |name: &str| json!([{"name": name, "expression": "request.operation == 'CREATE'"}]);
        let mut config_map_hook = config_map_hook(hooks.client_config("/"));
        config_map_hook["matchConditions"] = conditions("first");
        register_hooks(&api, uri, "a", json!([config_map_hook])).await;
        let config_uri = format!("{uri}/a");
        let mut stored = get(&api, &config_uri).await.json();
        assert_eq!(
            stored["webhooks"][0]["matchConditions"],
            conditions("first")
        );
        stored["webhooks"][0]["matchConditions"] = conditions("second");
        let updated = send(&api, TestRequest::put().uri(&config_uri).set_json(&stored)).await;
        assert_eq!(updated.code, 200, "{}", updated.text());
        let stored = get(&api, &config_uri).await.json();
        assert_eq!(
            stored["webhooks"][0]["matchConditions"],
            conditions("second")
        );
    }
}

/// Configurations can be listed and deleted by label. After the deletion, their webhooks have no effect.
///
/// Conformance: `webhook-mutating-list-delete`, `webhook-validating-list-delete`.
#[actix::test]
async fn webhook_configurations_can_be_listed_and_deleted_by_label() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let with_selector = |uri: &str| format!("{uri}?labelSelector=test%3Dyes");
    for (uri, path, object) in [
        (MUTATING, "/stage-1", allowed_config_map("m")),
        (VALIDATING, "/", denied_config_map("m")),
    ] {
        for number in 0..10 {
            register_hooks(
                &api,
                uri,
                &format!("c{number}"),
                json!([config_map_hook(hooks.client_config(path))]),
            )
            .await;
        }
        assert_eq!(
            names(&get(&api, &with_selector(uri)).await.json()).len(),
            10
        );
        let response = post(&api, CONFIG_MAPS, &object).await;
        let is_changed = response.json()["data"]["mutation-stage-1"] == "yes";
        assert!(response.code == 403 || is_changed, "{}", response.text());
        assert_eq!(delete(&api, &with_selector(uri)).await.code, 200);
        delete(&api, &format!("{CONFIG_MAPS}/m")).await;
        let response_without_hook = post(&api, CONFIG_MAPS, &object).await;
        assert_created(&response_without_hook);
        assert_eq!(response_without_hook.json()["data"], object["data"]);
        delete(&api, &format!("{CONFIG_MAPS}/m")).await;
    }
}

/// Conformance: `webhook-mutating-rule-change`, `webhook-validating-rule-change`.
#[actix::test]
async fn a_change_of_a_webhooks_rules_takes_effect_at_once() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    for (uri, path, object) in [
        (MUTATING, "/stage-1", allowed_config_map("m")),
        (VALIDATING, "/", denied_config_map("m")),
    ] {
        let created_config = register_hooks(
            &api,
            uri,
            "a",
            json!([config_map_hook(hooks.client_config(path))]),
        )
        .await;
        let config_uri = format!("{uri}/a");
        let mut update_only = created_config.json();
        update_only["webhooks"][0]["rules"][0]["operations"] = json!(["UPDATE"]);
        let updated = send(
            &api,
            TestRequest::put().uri(&config_uri).set_json(&update_only),
        )
        .await;
        assert_eq!(updated.code, 200, "{}", updated.text());
        let response_without_hook = post(&api, CONFIG_MAPS, &object).await;
        assert_created(&response_without_hook);
        assert_eq!(response_without_hook.json()["data"], object["data"]);
        delete(&api, &format!("{CONFIG_MAPS}/m")).await;
        let restore_create = json!([{"op": "replace", "path": "/webhooks/0/rules/0/operations", "value": ["CREATE"]}]);
        let patched = patch(
            &api,
            &config_uri,
            "application/json-patch+json",
            &restore_create,
        )
        .await;
        assert_eq!(patched.code, 200, "{}", patched.text());
        let response = post(&api, CONFIG_MAPS, &object).await;
        let is_changed = response.json()["data"]["mutation-stage-1"] == "yes";
        assert!(response.code == 403 || is_changed, "{}", response.text());
        delete(&api, &config_uri).await;
        delete(&api, &format!("{CONFIG_MAPS}/m")).await;
    }
}

/// A webhook that exceeds its timeout makes the request fail, unless its `failurePolicy` is `Ignore`.
///
/// Conformance: `webhook-timeout-policy`.
#[actix::test]
async fn the_failure_policy_decides_what_happens_after_a_timeout() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let mut slow_hooks = Vec::new();
    for (name, seconds, policy) in [
        ("fail", 1, "Fail"),
        ("ignore", 1, "Ignore"),
        ("wait", 10, "Fail"),
    ] {
        let mut slow_hook = config_map_hook(hooks.client_config("/slow"));
        slow_hook["name"] = json!(format!("{name}.example.com"));
        slow_hook["timeoutSeconds"] = json!(seconds);
        slow_hook["failurePolicy"] = json!(policy);
        slow_hook["objectSelector"] = json!({"matchLabels": {"for": name}});
        slow_hooks.push(slow_hook);
    }
    register_hooks(&api, VALIDATING, "slow", slow_hooks.into()).await;
    let write = async |name: &str| {
        let metadata = json!({"name": name, "labels": {"for": name}});
        post(&api, CONFIG_MAPS, &json!({"metadata": metadata})).await
    };
    let (failed, ignored, waited) = futures::join!(write("fail"), write("ignore"), write("wait"));
    assert_eq!((failed.code, ignored.code, waited.code), (500, 201, 201));
    assert!(
        failed.text().contains("/slow?timeout=1s"),
        "{}",
        failed.text()
    );
}

/// Webhooks are not called for webhook configurations, so a webhook can neither change a configuration nor prevent its
/// deletion.
///
/// Conformance: `webhook-cannot-touch-itself`.
#[actix::test]
async fn webhooks_are_not_called_for_webhook_configurations() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let catch_all_hook = || {
        hook(
            hooks.client_config("/never"),
            json!(["*"]),
            "admissionregistration.k8s.io",
            "*",
        )
    };
    register_hooks(&api, MUTATING, "m", json!([catch_all_hook()])).await;
    register_hooks(&api, VALIDATING, "v", json!([catch_all_hook()])).await;
    let sent_hook = config_map_hook(hooks.client_config("/"));
    let later_config = register_hooks(&api, VALIDATING, "later", json!([sent_hook]))
        .await
        .json();
    assert_eq!(
        later_config["webhooks"][0]["clientConfig"],
        sent_hook["clientConfig"]
    );
    for (uri, name) in [(VALIDATING, "later"), (MUTATING, "m"), (VALIDATING, "v")] {
        assert_eq!(delete(&api, &format!("{uri}/{name}")).await.code, 200);
    }
    assert!(hooks.paths().is_empty());
}
