//! Tests field ownership (`managedFields`) of custom resources in rare cases.

use kagero_test_support::client::{Answer, Api, patch, post, start};
use serde_json::{Value, json};

use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};

const MERGE_PATCH: &str = "application/merge-patch+json";

/// Sets `spec.extra` of the CronTab `a` with server-side apply. `manager` is the name of the field manager.
async fn apply_extra(api: &impl Api, manager: &str, extra: Value) -> Answer {
    let uri = format!("{CRON_TABS}/a?fieldManager={manager}");
    let object = cron_tab("a", &json!({"extra": extra}));
    patch(api, &uri, "application/apply-patch+yaml", &object).await
}

#[actix::test]
async fn when_a_map_becomes_atomic_the_owner_of_one_key_owns_the_whole_map() {
    let (_backend, api) = start().await;
    let mut schema = schema();
    post(&api, DEFINITIONS, &definition(&schema)).await;
    assert_eq!(apply_extra(&api, "one", json!({"a": 1})).await.code, 201);
    schema["properties"]["spec"]["properties"]["extra"]["x-kubernetes-map-type"] = json!("atomic");
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    assert_eq!(
        patch(&api, &uri, MERGE_PATCH, &definition(&schema))
            .await
            .code,
        200
    );
    let status = apply_extra(&api, "two", json!({"b": 1}))
        .await
        .assert_fails(409, "Conflict");
    assert_eq!(status["details"]["causes"][0]["field"], ".spec.extra");
}

#[actix::test]
async fn a_manager_has_one_entry_for_each_api_version_that_it_updates() {
    let (_backend, api) = start().await;
    let mut crd = definition(&schema());
    let second_version = json!({"name": "v2", "served": true, "storage": false, "schema": {"openAPIV3Schema": schema()}});
    crd["spec"]["versions"]
        .as_array_mut()
        .unwrap()
        .push(second_version);
    post(&api, DEFINITIONS, &crd).await;
    apply_extra(&api, "one", json!({})).await;
    // The manager `one` has one entry in `managedFields`. Each patch adds an entry for the manager `two`.
    for (version, expected_entries) in [("v1", 2), ("v2", 3)] {
        let uri = format!("{}/a?fieldManager=two", CRON_TABS.replace("v1", version));
        let object = patch(
            &api,
            &uri,
            MERGE_PATCH,
            &json!({"spec": {"extra": {version: 1}}}),
        )
        .await
        .json();
        assert_eq!(
            object["metadata"]["managedFields"]
                .as_array()
                .unwrap()
                .len(),
            expected_entries
        );
    }
}

#[actix::test]
async fn a_number_is_the_same_with_and_without_a_zero_fraction() {
    let (_backend, api) = start().await;
    let mut schema = schema();
    let fields = json!({"key": {"type": "number", "default": 2.0}, "count": {"type": "integer"}});
    schema["properties"]["spec"]["properties"]["extra"] = json!({"type": "array", "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["key"], "items": {"type": "object", "properties": fields}});
    post(&api, DEFINITIONS, &definition(&schema)).await;
    // The item gets the default key `2.0`. Both numbers are stored as integers.
    let created = apply_extra(&api, "one", json!([{"count": 1.0}]))
        .await
        .json();
    assert_eq!(created["spec"]["extra"], json!([{"key": 2, "count": 1}]));
    // The key `2.0` selects the stored item with the key `2`, whose `count` belongs to the manager `one`.
    apply_extra(&api, "two", json!([{"key": 2.0, "count": 3}]))
        .await
        .assert_fails(409, "Conflict");
}
