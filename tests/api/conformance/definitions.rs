//! Tests CustomResourceDefinitions as a client that waits for them. The module `custom` tests what Kagero does at once.

use kagero::control::CustomResources;
use kagero_test_support::client::{get, get_with_accept, post, start};
use serde_json::{Value, json};

use super::controllers::{self, until};
use super::{assert_created, assert_ok, delete};
use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};

/// A new definition is established and discovered. When it is deleted, its objects and its kind go too.
///
/// Conformance: `crd-create-delete`, `crd-discovery`, `aggregated-discovery-raw`, `aggregated-discovery-raw-crd`.
#[actix::test]
async fn a_custom_kind_is_served_from_the_creation_of_its_definition_to_its_deletion() {
    let (backend, api) = start().await;
    controllers::run(&backend, &[&CustomResources]);
    let resources = get(&api, "/apis/apiextensions.k8s.io/v1").await.json();
    assert_eq!(
        resources["resources"][0]["name"],
        "customresourcedefinitions"
    );
    let discover = async || {
        let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        get_with_accept(&api, "/apis", accept).await.json()
    };
    let lists = |discovery: &Value, group: &str, plural: &str| {
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        let groups = items(&discovery["items"]).into_iter();
        let versions = groups
            .filter(|one| one["metadata"]["name"] == group)
            .flat_map(|one| items(&one["versions"]));
        let mut resources = versions
            .filter(|one| one["version"] == "v1")
            .flat_map(|one| items(&one["resources"]));
        resources.any(|one| one["resource"] == plural)
    };
    let built_in = discover().await;
    for (group, plural) in [
        (
            "admissionregistration.k8s.io",
            "validatingwebhookconfigurations",
        ),
        ("apiextensions.k8s.io", "customresourcedefinitions"),
        ("apiregistration.k8s.io", "apiservices"),
        ("apps", "deployments"),
        ("authentication.k8s.io", "tokenreviews"),
        ("authorization.k8s.io", "selfsubjectaccessreviews"),
        ("autoscaling", "horizontalpodautoscalers"),
        ("batch", "jobs"),
        ("certificates.k8s.io", "certificatesigningrequests"),
        ("coordination.k8s.io", "leases"),
        ("discovery.k8s.io", "endpointslices"),
        ("events.k8s.io", "events"),
        ("networking.k8s.io", "ingresses"),
        ("node.k8s.io", "runtimeclasses"),
        ("policy", "poddisruptionbudgets"),
        ("scheduling.k8s.io", "priorityclasses"),
        ("storage.k8s.io", "csinodes"),
    ] {
        assert!(lists(&built_in, group, plural), "{plural}.{group}");
    }

    assert_created(&post(&api, DEFINITIONS, &definition(&schema())).await);
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    let read = async || get(&api, &uri).await.json();
    until(&read, |crd| {
        let mut conditions = crd["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|one| one["type"] == "Established" && one["status"] == "True")
    })
    .await;
    until(&discover, |all| {
        lists(all, "stable.example.com", "crontabs")
    })
    .await;
    assert_created(&post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await);

    assert_ok(&delete(&api, &uri).await);
    until(&read, |answer| answer["code"] == 404).await;
    until(&discover, |all| {
        !lists(all, "stable.example.com", "crontabs")
    })
    .await;
    assert_eq!(get(&api, CRON_TABS).await.code, 404);
}
