//! Tests that a webhook cannot harm unrelated requests, and that no write bypasses it. The conformance tests of
//! webhooks are in `conformance`.

use actix_web::test::TestRequest;
use kagero_test_support::client::{Answer, Api, get, patch, post, send, start};
use serde_json::{Value, json};

use crate::fixtures::hooks::{
    MUTATING, SLOW_DELAY, VALIDATING, allowed_config_map, config_map_hook, config_map_with_data,
    hook, open_websocket, register_hooks, start_webhook_server,
};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const PODS: &str = "/api/v1/namespaces/default/pods";
const MERGE_PATCH: &str = "application/merge-patch+json";

fn assert_created(answer: &Answer) {
    assert_eq!(answer.code, 201, "{}", answer.text());
}

async fn delete(api: &impl Api, uri: &str) -> Answer {
    send(api, TestRequest::delete().uri(uri)).await
}

#[actix::test]
async fn a_webhook_that_misbehaves_harms_only_the_write_that_needs_it() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    // These webhooks never answer, send an overlong body or header, redirect, and answer with the UID of another request.
    for path in ["/hang", "/endless", "/long-head", "/elsewhere", "/lie"] {
        let mut webhook = config_map_hook(hooks.client_config(path));
        webhook["timeoutSeconds"] = json!(1);
        register_hooks(&api, VALIDATING, "a", json!([webhook])).await;
        let secret = json!({"metadata": {"name": "s"}});
        let object = allowed_config_map("m");
        let (refused, other_writes_duration) =
            futures::join!(post(&api, CONFIG_MAPS, &object), async {
                let started = tokio::time::Instant::now();
                for _ in 0..20 {
                    assert_created(&post(&api, SECRETS, &secret).await);
                    delete(&api, &format!("{SECRETS}/s")).await;
                }
                started.elapsed()
            });
        refused.assert_fails(500, "InternalError");
        assert!(
            other_writes_duration.as_millis() < 900,
            "{path}: the other writes took {other_writes_duration:?}"
        );
        delete(&api, &format!("{VALIDATING}/a")).await;
    }
}

#[actix::test]
async fn an_object_that_changes_during_a_webhook_call_is_checked_again() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    assert_created(&post(&api, CONFIG_MAPS, &allowed_config_map("m")).await);
    register_hooks(
        &api,
        VALIDATING,
        "a",
        json!([config_map_hook(hooks.client_config("/slow"))]),
    )
    .await;
    let uri = format!("{CONFIG_MAPS}/m");
    let change = json!({"data": {"a": "1"}});
    let first_write = patch(&api, &uri, MERGE_PATCH, &change);
    let (first_write, ()) = futures::join!(first_write, async {
        // Replace the object while the first write waits for the webhook. The webhook is unregistered while the new
        // object is created, so that only the first write calls the webhook.
        tokio::time::sleep(SLOW_DELAY / 2).await;
        delete(&api, &uri).await;
        delete(&api, &format!("{VALIDATING}/a")).await;
        assert_created(
            &post(
                &api,
                CONFIG_MAPS,
                &config_map_with_data("m", json!({"b": "2"})),
            )
            .await,
        );
        register_hooks(
            &api,
            VALIDATING,
            "a",
            json!([config_map_hook(hooks.client_config("/slow"))]),
        )
        .await;
    });
    assert_eq!(first_write.json()["data"], json!({"a": "1", "b": "2"}));
    let reviewed_data =
        |call: usize| hooks.requests.borrow()[call].1["request"]["object"]["data"].clone();
    assert_eq!(reviewed_data(0), json!({"a": "1", "mutation-start": "yes"}));
    assert_eq!(reviewed_data(1), json!({"a": "1", "b": "2"}));
}

#[actix::test]
async fn a_webhook_behind_a_service_is_called_for_a_dry_run() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let (config, port) = hooks.service_client_config("hooks", "/stage-1");
    let ports = json!([{"port": 443, "targetPort": port}]);
    let service =
        json!({"metadata": {"name": "hooks"}, "spec": {"ports": ports, "selector": {"a": "b"}}});
    assert_created(&post(&api, "/api/v1/namespaces/default/services", &service).await);
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    assert_created(
        &post(
            &api,
            PODS,
            &json!({"metadata": {"name": "p"}, "spec": spec}),
        )
        .await,
    );
    let labels = json!({"kubernetes.io/service-name": "hooks"});
    let pod = json!({"kind": "Pod", "namespace": "default", "name": "p"});
    let slice = json!({
        "metadata": {"name": "hooks", "labels": labels}, "addressType": "IPv4", "ports": [{"port": port}],
        "endpoints": [{"addresses": ["10.42.0.1"], "targetRef": pod}],
    });
    assert_created(
        &post(
            &api,
            "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
            &slice,
        )
        .await,
    );
    register_hooks(&api, MUTATING, "a", json!([config_map_hook(config)])).await;
    let dry_run = post(
        &api,
        &format!("{CONFIG_MAPS}?dryRun=All"),
        &allowed_config_map("m"),
    )
    .await;
    assert_eq!(
        dry_run.json()["data"]["mutation-stage-1"],
        "yes",
        "{}",
        dry_run.text()
    );
    assert_eq!(hooks.requests.borrow()[0].1["request"]["dryRun"], true);
    get(&api, &format!("{CONFIG_MAPS}/m"))
        .await
        .assert_fails(404, "NotFound");
}

#[actix::test]
async fn an_admission_policy_warns_according_to_its_current_parameters() {
    let (_backend, api) = start().await;
    let limits = json!({"metadata": {"name": "limits"}, "data": {"maxKeys": "3"}});
    assert_created(&post(&api, CONFIG_MAPS, &limits).await);
    let group = "/apis/admissionregistration.k8s.io/v1";
    let create = async |plural: &str, spec: Value| {
        let object = json!({"metadata": {"name": "p"}, "spec": spec});
        assert_created(&post(&api, &format!("{group}/{plural}"), &object).await);
    };
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]});
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "size(object.data) <= int(params.data.maxKeys)", "message": "too many"}],
    });
    create("validatingadmissionpolicies", spec).await;
    let param_ref = json!({"name": "limits", "parameterNotFoundAction": "Deny"});
    let spec = json!({"policyName": "p", "validationActions": ["Warn"], "paramRef": param_ref});
    create("validatingadmissionpolicybindings", spec).await;
    let secret = |name: &str| json!({"metadata": {"name": name}, "data": {"a": "", "b": "", "c": "", "d": ""}});
    let response = post(&api, SECRETS, &secret("a")).await;
    assert_created(&response);
    let expected_warning =
        "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'p': too many";
    assert!(
        response.header("warning").contains(expected_warning),
        "{:?}",
        response.headers
    );
    patch(
        &api,
        &format!("{CONFIG_MAPS}/limits"),
        MERGE_PATCH,
        &json!({"data": {"maxKeys": "4"}}),
    )
    .await;
    assert_eq!(
        post(&api, SECRETS, &secret("b")).await.header("warning"),
        ""
    );
}

/// Regression test: a policy for connections was ignored unless a webhook matched too.
#[actix::test]
async fn a_policy_can_deny_a_command_in_a_pod() {
    let (_backend, api) = start().await;
    let create = async |uri: &str, spec: Value| {
        let object = json!({"metadata": {"name": "p"}, "spec": spec});
        assert_created(&post(&api, uri, &object).await);
    };
    create(
        PODS,
        json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}),
    )
    .await;
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({"operations": ["CONNECT"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/exec"]});
    let validation = json!({"expression": "object.command[0] != 'sh'", "reason": "Forbidden"});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    create(&format!("{group}/validatingadmissionpolicies"), spec).await;
    let spec = json!({"policyName": "p", "validationActions": ["Deny"]});
    create(&format!("{group}/validatingadmissionpolicybindings"), spec).await;
    for (command, code) in [("sh", 403), ("ls", 101)] {
        let answer = open_websocket(&api, &format!("{PODS}/p/exec?command={command}")).await;
        assert_eq!(answer.code, code, "{command}");
    }
}

/// A known weakness, which the manual lists.
#[actix::test]
async fn a_policy_cannot_warn_of_a_command_in_a_pod() {
    let (_backend, api) = start().await;
    let create = async |uri: &str, spec: Value| {
        let object = json!({"metadata": {"name": "p"}, "spec": spec});
        assert_created(&post(&api, uri, &object).await);
    };
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    create(PODS, spec).await;
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({"operations": ["CONNECT"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/exec"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    create(&format!("{group}/validatingadmissionpolicies"), spec).await;
    let spec = json!({"policyName": "p", "validationActions": ["Warn"]});
    create(&format!("{group}/validatingadmissionpolicybindings"), spec).await;
    let answer = open_websocket(&api, &format!("{PODS}/p/exec?command=sh")).await;
    assert_eq!((answer.code, answer.header("warning")), (101, ""));
}

#[actix::test]
async fn a_webhook_is_called_at_its_clean_path_and_may_redirect_within_its_server() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    for (path, expected, failure) in [
        ("//a//b/", vec!["/a/b"], None),
        ("", vec!["/"], None),
        (
            "/moved-twice",
            vec!["/moved-twice", "/moved", "/accepted"],
            None,
        ),
        (
            "/moved-away",
            vec!["/moved-away"],
            Some("redirects to another one"),
        ),
        (
            "/circle",
            vec!["/circle"; 10],
            Some("stopped after 10 redirects"),
        ),
    ] {
        let webhook = config_map_hook(hooks.client_config(path));
        register_hooks(&api, VALIDATING, "a", json!([webhook])).await;
        let uri = format!("{CONFIG_MAPS}?dryRun=All");
        let answer = post(&api, &uri, &allowed_config_map("m")).await;
        match failure {
            None => assert_created(&answer),
            Some(why) => assert!(answer.text().contains(why), "{}", answer.text()),
        }
        assert_eq!(hooks.paths(), expected);
        hooks.requests.take();
        delete(&api, &format!("{VALIDATING}/a")).await;
    }
}

#[actix::test]
async fn webhooks_see_the_metadata_that_an_object_has_at_their_turn() {
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    for (uri, path) in [(MUTATING, "/stage-1"), (VALIDATING, "/validate")] {
        let webhook = hook(hooks.client_config(path), json!(["*"]), "", "configmaps");
        register_hooks(&api, uri, "a", json!([webhook])).await;
    }
    let seen = |field: &str| -> Vec<Value> {
        let requests = hooks.requests.borrow();
        requests
            .iter()
            .map(|(_, review)| review["request"][field]["metadata"].clone())
            .collect()
    };
    let object = json!({"metadata": {"generateName": "m-", "uid": "own"}, "data": {"mutation-start": "yes"}});
    let created = post(&api, CONFIG_MAPS, &object).await.json()["metadata"].take();
    let at_creation = seen("object");
    for field in ["name", "uid", "creationTimestamp"] {
        assert!(created[field].is_string(), "{created}");
        assert_eq!(at_creation[0][field], Value::Null);
        assert_eq!(at_creation[1][field], created[field]);
    }
    hooks.requests.take();
    let uri = format!("{CONFIG_MAPS}/{}", created["name"].as_str().unwrap());
    // The mutating webhook undoes this change, so nothing is written.
    let change = json!({"data": {"mutation-stage-1": null}});
    let patched = patch(&api, &uri, MERGE_PATCH, &change).await.json();
    assert_eq!(
        patched["metadata"]["resourceVersion"],
        created["resourceVersion"]
    );
    let in_update = seen("object");
    assert_eq!(delete(&api, &uri).await.code, 200);
    let all = [in_update, seen("oldObject")].concat();
    let versions: Vec<_> = all.iter().map(|it| &it["resourceVersion"]).collect();
    assert_eq!(versions, [&created["resourceVersion"]; 6]);

    let naming = config_map_hook(hooks.client_config("/name"));
    register_hooks(&api, MUTATING, "b", json!([naming])).await;
    let named = post(&api, CONFIG_MAPS, &object).await;
    assert_eq!(named.json()["metadata"]["name"], "chosen");
}

#[actix::test]
async fn admission_and_signing_requests_get_the_uid_and_extra_of_the_sender() {
    const GROUP: &str = "certificates.k8s.io";
    let ((_backend, api), hooks) = (start().await, start_webhook_server().await);
    let pem = "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUFBPQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K";
    let expected = json!({
        "username": "ann", "uid": "7", "groups": ["system:masters", "system:authenticated"], "extra": {"a/b": ["c"]},
    });
    let request_certificate = async || {
        let spec = json!({"request": pem, "signerName": "example.com/a", "usages": ["client auth"], "uid": "forged"});
        let request = TestRequest::post()
            .uri(&format!("/apis/{GROUP}/v1/certificatesigningrequests"))
            .insert_header(("impersonate-user", "ann"))
            .insert_header(("impersonate-uid", "7"))
            .insert_header(("impersonate-group", "system:masters"))
            .insert_header(("impersonate-extra-a%2Fb", "c"))
            .set_json(json!({"metadata": {"generateName": "r-"}, "spec": spec}));
        let answer = send(&api, request).await;
        assert_created(&answer);
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(&answer.json()["spec"][field], value);
        }
    };
    request_certificate().await;
    let mut webhook = hook(hooks.client_config("/a"), json!(["CREATE"]), GROUP, "*");
    let expression = "request.userInfo.uid == '7' && request.userInfo.extra['a/b'] == ['c']";
    webhook["matchConditions"] = json!([{"name": "a", "expression": expression}]);
    register_hooks(&api, VALIDATING, "a", json!([webhook])).await;
    request_certificate().await;
    assert_eq!(
        hooks.requests.borrow()[0].1["request"]["userInfo"],
        expected
    );
}
