//! Tests admission policies: rules in CEL that the API server evaluates itself. In the `Conformance:` lines, `vap`
//! means ValidatingAdmissionPolicy and `map` means MutatingAdmissionPolicy.

use kagero_test_support::client::{Api, get, patch, post, start};
use serde_json::{Value, json};

use super::{MERGE_PATCH, assert_created, assert_lifecycle, pod_spec};

const ADMISSION_API: &str = "/apis/admissionregistration.k8s.io/v1";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// The `matchConstraints` of a policy that applies to creations and updates of Deployments.
fn match_deployments() -> Value {
    json!({"resourceRules": [
        {"operations": ["CREATE", "UPDATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]},
    ]})
}

fn deployment(name: &str, replicas: u32) -> Value {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec()});
    let spec =
        json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Creates a policy for Deployments, and binds it to the namespace `default`.
/// `kind_prefix` is `validatingadmission` or `mutatingadmission`. `actions` becomes the binding's
/// `validationActions`. Pass null for a mutating policy.
async fn create_bound_policy(api: &impl Api, kind_prefix: &str, mut spec: Value, actions: Value) {
    spec["matchConstraints"] = match_deployments();
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    assert_created(
        &post(
            api,
            &format!("{ADMISSION_API}/{kind_prefix}policies"),
            &policy,
        )
        .await,
    );
    let labels = json!({"kubernetes.io/metadata.name": "default"});
    let match_resources = json!({"namespaceSelector": {"matchLabels": labels}});
    let mut spec = json!({"policyName": "p", "matchResources": match_resources});
    if !actions.is_null() {
        spec["validationActions"] = actions;
    }
    let binding = json!({"metadata": {"name": "b"}, "spec": spec});
    assert_created(
        &post(
            api,
            &format!("{ADMISSION_API}/{kind_prefix}policybindings"),
            &binding,
        )
        .await,
    );
}

async fn assert_discovery_lists(plural: &str) {
    let (_backend, api) = start().await;
    let resources = get(&api, ADMISSION_API).await.json()["resources"].to_string();
    assert!(resources.contains(&format!("{plural:?}")), "{resources}");
}

/// Conformance: `vap-policy-api`.
#[actix::test]
async fn validating_policies_support_all_verbs_and_have_a_status() {
    assert_discovery_lists("validatingadmissionpolicies").await;
    assert_discovery_lists("validatingadmissionpolicies/status").await;
    let spec =
        json!({"matchConstraints": match_deployments(), "validations": [{"expression": "true"}]});
    let uri = format!("{ADMISSION_API}/validatingadmissionpolicies");
    assert_lifecycle(&uri, json!({ "spec": spec })).await;
    let (_backend, api) = start().await;
    assert_created(
        &post(
            &api,
            &uri,
            &json!({"metadata": {"name": "p"}, "spec": spec}),
        )
        .await,
    );
    let status_uri = format!("{uri}/p/status");
    let condition = json!({"type": "Patched", "status": "True", "reason": "R", "message": "m",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let status_patch = json!({"status": {"conditions": [condition]}});
    let patched = patch(&api, &status_uri, MERGE_PATCH, &status_patch).await;
    for answer in [patched, get(&api, &status_uri).await] {
        assert_eq!(
            answer.json()["status"]["conditions"],
            json!([condition]),
            "{}",
            answer.text()
        );
    }
}

/// Conformance: `vap-binding-api`.
#[actix::test]
async fn bindings_of_validating_policies_support_all_verbs() {
    assert_discovery_lists("validatingadmissionpolicybindings").await;
    let spec = json!({"policyName": "p", "validationActions": ["Deny"]});
    let uri = format!("{ADMISSION_API}/validatingadmissionpolicybindings");
    assert_lifecycle(&uri, json!({ "spec": spec })).await;
}

/// Conformance: `map-policy-api`.
#[actix::test]
async fn mutating_policies_support_all_verbs() {
    assert_discovery_lists("mutatingadmissionpolicies").await;
    let expression = json!({"expression": "Object{}"});
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": expression});
    let spec = json!({"matchConstraints": match_deployments(), "mutations": [mutation]});
    let uri = format!("{ADMISSION_API}/mutatingadmissionpolicies");
    assert_lifecycle(&uri, json!({ "spec": spec })).await;
}

/// Conformance: `map-binding-api`.
#[actix::test]
async fn bindings_of_mutating_policies_support_all_verbs() {
    assert_discovery_lists("mutatingadmissionpolicybindings").await;
    let uri = format!("{ADMISSION_API}/mutatingadmissionpolicybindings");
    assert_lifecycle(&uri, json!({"spec": {"policyName": "p"}})).await;
}

/// A validating policy refuses an invalid Deployment, but only in the namespaces that its binding selects.
///
/// Conformance: `vap-checks-deployment`.
#[actix::test]
async fn a_validating_policy_refuses_an_invalid_deployment() {
    let (_backend, api) = start().await;
    let rule = json!({"expression": "object.spec.replicas > 1", "messageExpression": "'wants ' + string(object.spec.replicas)"});
    create_bound_policy(
        &api,
        "validatingadmission",
        json!({"validations": [rule]}),
        json!(["Deny"]),
    )
    .await;
    assert_created(&post(&api, DEPLOYMENTS, &deployment("good", 2)).await);
    let refused = post(&api, DEPLOYMENTS, &deployment("bad", 1))
        .await
        .assert_fails(422, "Invalid");
    let expected_message = "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: wants 1";
    assert!(
        refused["message"]
            .as_str()
            .unwrap()
            .ends_with(expected_message),
        "{refused}"
    );
    let cause = &refused["details"]["causes"][0]["message"];
    assert_eq!(cause, expected_message, "kubectl shows only the cause");
    let scale_down = json!({"spec": {"replicas": 1}});
    let uri = format!("{DEPLOYMENTS}/good");
    patch(&api, &uri, MERGE_PATCH, &scale_down)
        .await
        .assert_fails(422, "Invalid");
    let other_namespace = json!({"metadata": {"name": "other"}});
    assert_created(&post(&api, "/api/v1/namespaces", &other_namespace).await);
    let other_namespace_uri = DEPLOYMENTS.replace("/default/", "/other/");
    assert_created(&post(&api, &other_namespace_uri, &deployment("bad", 1)).await);
}

/// Validations can use a policy's variables, and one variable can use another.
///
/// Conformance: `vap-variables`.
#[actix::test]
async fn validations_can_use_the_variables_of_their_policy() {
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
    create_bound_policy(&api, "validatingadmission", spec, json!(["Deny"])).await;
    assert_created(&post(&api, DEPLOYMENTS, &deployment("good", 3)).await);
    post(&api, DEPLOYMENTS, &deployment("few", 1))
        .await
        .assert_fails(422, "Invalid");
    post(&api, DEPLOYMENTS, &deployment("even", 2))
        .await
        .assert_fails(403, "Forbidden");
}

/// A policy's mutations are applied in order: the JSON patch sees the result of the apply configuration.
///
/// Conformance: `map-mutates-deployment`.
#[actix::test]
async fn the_mutations_of_a_policy_are_applied_in_order() {
    let (_backend, api) = start().await;
    let apply_expression = "Object{spec: Object.spec{replicas: object.spec.replicas + 1}}";
    let patch_expression =
        "[JSONPatch{op: 'add', path: '/spec/minReadySeconds', value: object.spec.replicas}]";
    let spec = json!({"mutations": [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply_expression}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": patch_expression}},
    ]});
    create_bound_policy(&api, "mutatingadmission", spec, Value::Null).await;
    let created = post(&api, DEPLOYMENTS, &deployment("a", 1)).await.json();
    assert_eq!(
        (
            &created["spec"]["replicas"],
            &created["spec"]["minReadySeconds"]
        ),
        (&json!(2), &json!(2)),
        "{created}"
    );
    assert_eq!(
        created["spec"]["template"]["spec"]["containers"][0]["name"],
        "c"
    );
}

/// Conformance: `map-adds-annotations`.
#[actix::test]
async fn a_mutating_policy_can_add_annotations() {
    let (_backend, api) = start().await;
    let apply_expression = "Object{metadata: Object.metadata{annotations: {'my-annotation': 'yes', 'of': object.metadata.name}}}";
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply_expression}});
    create_bound_policy(
        &api,
        "mutatingadmission",
        json!({"mutations": [mutation]}),
        Value::Null,
    )
    .await;
    let created = post(&api, DEPLOYMENTS, &deployment("a", 1)).await.json();
    let annotations = json!({"my-annotation": "yes", "of": "a"});
    assert_eq!(created["metadata"]["annotations"], annotations);
}
