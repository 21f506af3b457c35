//! Tests admission policies: rules in CEL that the API server evaluates itself.

use serde_json::{Value, json};

use super::{MERGE, assert_created, lifecycle};
use crate::support::client::{Api, get, patch, post, start};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn of_deployments() -> Value {
    json!({"resourceRules": [
        {"operations": ["CREATE", "UPDATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]},
    ]})
}

fn deployment(name: &str, replicas: u32) -> Value {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec =
        json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Creates a policy and a binding for the namespaces with a certain label, and puts that label on `default`.
async fn bind(api: &impl Api, policies: &str, mut spec: Value, actions: Value) {
    spec["matchConstraints"] = of_deployments();
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    assert_created(&post(api, &format!("{GROUP}/{policies}policies"), &policy).await);
    let labels = json!({"metadata": {"labels": {"bound": "yes"}}});
    let labelled = patch(api, "/api/v1/namespaces/default", MERGE, &labels).await;
    assert_eq!(labelled.code, 200);
    let selected = json!({"namespaceSelector": {"matchLabels": {"bound": "yes"}}});
    let mut spec = json!({"policyName": "p", "matchResources": selected});
    if !actions.is_null() {
        spec["validationActions"] = actions;
    }
    let binding = json!({"metadata": {"name": "b"}, "spec": spec});
    assert_created(&post(api, &format!("{GROUP}/{policies}policybindings"), &binding).await);
}

async fn assert_listed(plural: &str) {
    let (_backend, api) = start().await;
    let resources = get(&api, GROUP).await.json()["resources"].to_string();
    assert!(resources.contains(&format!("{plural:?}")), "{resources}");
}

#[actix::test]
async fn vap_policy_api() {
    assert_listed("validatingadmissionpolicies").await;
    assert_listed("validatingadmissionpolicies/status").await;
    let spec =
        json!({"matchConstraints": of_deployments(), "validations": [{"expression": "true"}]});
    let uri = format!("{GROUP}/validatingadmissionpolicies");
    lifecycle(&uri, json!({ "spec": spec })).await;
    let (_backend, api) = start().await;
    assert_created(
        &post(
            &api,
            &uri,
            &json!({"metadata": {"name": "p"}, "spec": spec}),
        )
        .await,
    );
    let status = format!("{uri}/p/status");
    let seen = json!({"status": {"observedGeneration": 1}});
    assert_eq!(
        patch(&api, &status, MERGE, &seen).await.json()["status"],
        seen["status"]
    );
    assert_eq!(get(&api, &status).await.json()["status"], seen["status"]);
}

#[actix::test]
async fn vap_binding_api() {
    assert_listed("validatingadmissionpolicybindings").await;
    let spec = json!({"policyName": "p", "validationActions": ["Deny"]});
    let uri = format!("{GROUP}/validatingadmissionpolicybindings");
    lifecycle(&uri, json!({ "spec": spec })).await;
}

#[actix::test]
async fn map_policy_api() {
    assert_listed("mutatingadmissionpolicies").await;
    let expression = json!({"expression": "Object{}"});
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": expression});
    let spec = json!({"matchConstraints": of_deployments(), "mutations": [mutation]});
    let uri = format!("{GROUP}/mutatingadmissionpolicies");
    lifecycle(&uri, json!({ "spec": spec })).await;
}

#[actix::test]
async fn map_binding_api() {
    assert_listed("mutatingadmissionpolicybindings").await;
    let uri = format!("{GROUP}/mutatingadmissionpolicybindings");
    lifecycle(&uri, json!({"spec": {"policyName": "p"}})).await;
}

#[actix::test]
async fn vap_checks_deployment() {
    let (_backend, api) = start().await;
    let rule = json!({"expression": "object.spec.replicas > 1", "messageExpression": "'wants ' + string(object.spec.replicas)"});
    bind(
        &api,
        "validatingadmission",
        json!({"validations": [rule]}),
        json!(["Deny"]),
    )
    .await;
    assert_created(&post(&api, DEPLOYMENTS, &deployment("good", 2)).await);
    let refused = post(&api, DEPLOYMENTS, &deployment("bad", 1))
        .await
        .fails(422, "Invalid");
    let why = "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: wants 1";
    assert!(
        refused["message"].as_str().unwrap().ends_with(why),
        "{refused}"
    );
    let cause = &refused["details"]["causes"][0]["message"];
    assert_eq!(cause, why, "kubectl shows nothing else");
    let scaled = json!({"spec": {"replicas": 1}});
    let uri = format!("{DEPLOYMENTS}/good");
    patch(&api, &uri, MERGE, &scaled)
        .await
        .fails(422, "Invalid");
    let other = json!({"metadata": {"name": "other"}});
    assert_created(&post(&api, "/api/v1/namespaces", &other).await);
    let elsewhere = DEPLOYMENTS.replace("/default/", "/other/");
    assert_created(&post(&api, &elsewhere, &deployment("bad", 1)).await);
}

#[actix::test]
async fn vap_variables() {
    let (_backend, api) = start().await;
    let spec = json!({
        "variables": [
            {"name": "replicas", "expression": "object.spec.replicas"},
            {"name": "oddReplicas", "expression": "variables.replicas % 2 == 1"},
        ],
        "validations": [
            {"expression": "variables.replicas > 1"},
            {"expression": "variables.oddReplicas", "message": "must be odd", "reason": "Forbidden"},
        ],
    });
    bind(&api, "validatingadmission", spec, json!(["Deny"])).await;
    assert_created(&post(&api, DEPLOYMENTS, &deployment("good", 3)).await);
    post(&api, DEPLOYMENTS, &deployment("few", 1))
        .await
        .fails(422, "Invalid");
    post(&api, DEPLOYMENTS, &deployment("even", 2))
        .await
        .fails(403, "Forbidden");
}

#[actix::test]
async fn map_mutates_deployment() {
    let (_backend, api) = start().await;
    let merged = "Object{spec: Object.spec{replicas: object.spec.replicas + 1}}";
    let patched =
        "[JSONPatch{op: 'add', path: '/spec/minReadySeconds', value: object.spec.replicas}]";
    let spec = json!({"mutations": [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": merged}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": patched}},
    ]});
    bind(&api, "mutatingadmission", spec, Value::Null).await;
    let made = post(&api, DEPLOYMENTS, &deployment("a", 1)).await.json();
    assert_eq!(
        (&made["spec"]["replicas"], &made["spec"]["minReadySeconds"]),
        (&json!(2), &json!(2)),
        "{made}"
    );
    assert_eq!(
        made["spec"]["template"]["spec"]["containers"][0]["name"],
        "c"
    );
}

#[actix::test]
async fn map_adds_annotations() {
    let (_backend, api) = start().await;
    let merged = "Object{metadata: Object.metadata{annotations: {'my-annotation': 'yes', 'of': object.metadata.name}}}";
    let mutation =
        json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": merged}});
    bind(
        &api,
        "mutatingadmission",
        json!({"mutations": [mutation]}),
        Value::Null,
    )
    .await;
    let made = post(&api, DEPLOYMENTS, &deployment("a", 1)).await.json();
    let annotations = json!({"my-annotation": "yes", "of": "a"});
    assert_eq!(made["metadata"]["annotations"], annotations);
}
