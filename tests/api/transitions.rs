//! Tests transition rules on writes to subresources. A transition rule is a validation rule of a custom resource that
//! compares the new value with the stored value (`oldSelf`).

use kagero_test_support::client::{patch, post, start};
use serde_json::json;

use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};

const MERGE_PATCH: &str = "application/merge-patch+json";

#[actix_web::test]
async fn a_transition_rule_also_applies_to_the_scale_subresource() {
    let (_backend, api) = start().await;
    let mut schema = schema();
    let replicas_schema = &mut schema["properties"]["spec"]["properties"]["replicas"];
    replicas_schema["x-kubernetes-validations"] = json!([{"rule": "self >= oldSelf"}]);
    let created_crd = post(&api, DEFINITIONS, &definition(&schema)).await;
    assert_eq!(created_crd.code, 201);
    let created = post(&api, CRON_TABS, &cron_tab("a", &json!({"replicas": 3}))).await;
    assert_eq!(created.code, 201);
    for (replicas, expected_code) in [(2, 422), (4, 200)] {
        let scale = json!({"spec": {"replicas": replicas}});
        let answer = patch(&api, &format!("{CRON_TABS}/a/scale"), MERGE_PATCH, &scale).await;
        assert_eq!(answer.code, expected_code, "{}", answer.text());
    }
}
