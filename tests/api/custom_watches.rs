//! Tests that a watch of a custom resource ends when its CustomResourceDefinition is changed or removed.

use actix_web::test::TestRequest;
use kagero_test_support::client::{WatchStream, event, patch, post, send, start};
use serde_json::json;

use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};

const MERGE_PATCH: &str = "application/merge-patch+json";

#[actix_web::test]
async fn a_watch_sends_its_pending_events_and_ends_when_the_definition_changes() {
    let (_backend, api) = start().await;
    post(&api, DEFINITIONS, &definition(&schema())).await;
    let mut watch = WatchStream::open(&api, &format!("{CRON_TABS}?watch=true")).await;
    post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await;
    let definition_uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    let change = json!({"spec": {"names": {"shortNames": ["tab"]}}});
    assert_eq!(
        patch(&api, &definition_uri, MERGE_PATCH, &change)
            .await
            .code,
        200
    );
    assert_eq!(watch.event().await, event("ADDED", "a"));
    assert_eq!(watch.next().await, None);
}

#[actix_web::test]
async fn a_watch_of_a_terminating_definition_stays_open_until_the_definition_is_removed() {
    let (_backend, api) = start().await;
    post(&api, DEFINITIONS, &definition(&schema())).await;
    let mut watch = WatchStream::open(&api, &format!("{CRON_TABS}?watch=true")).await;
    post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await;
    let definition_uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    send(&api, TestRequest::delete().uri(&definition_uri)).await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    send(&api, TestRequest::delete().uri(&format!("{CRON_TABS}/a"))).await;
    assert_eq!(watch.event().await, event("DELETED", "a"));
    let remove_finalizers = json!({"metadata": {"finalizers": null}});
    patch(&api, &definition_uri, MERGE_PATCH, &remove_finalizers).await;
    assert_eq!(watch.next().await, None);
}
