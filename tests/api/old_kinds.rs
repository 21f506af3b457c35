//! Tests the legacy resources `bindings` and `componentstatuses`.

use kagero_test_support::client::{TABLE, get, get_with_accept, names, post, start};
use serde_json::json;

use crate::objects::PODS;

#[actix::test]
async fn a_binding_assigns_the_pod_with_the_same_name_to_a_node() {
    let (_backend, api) = start().await;
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(post(&api, PODS, &pod).await.code, 201);
    let uri = "/api/v1/namespaces/default/bindings";
    let mut binding = json!({"target": {"kind": "Node", "name": "n1"}});
    // The name of a binding selects the pod, so a binding without a name is refused.
    post(&api, uri, &binding)
        .await
        .assert_fails(400, "BadRequest");
    binding["metadata"]["name"] = json!("p");
    assert_eq!(post(&api, uri, &binding).await.code, 201);
    let pod = get(&api, &format!("{PODS}/p")).await.json();
    assert_eq!(pod["spec"]["nodeName"], "n1");
}

#[actix::test]
async fn the_scheduler_and_the_controller_manager_are_reported_as_healthy() {
    let (_backend, api) = start().await;
    let uri = "/api/v1/componentstatuses";
    assert_eq!(
        names(&get(&api, uri).await.json()),
        ["controller-manager", "scheduler"]
    );
    let table = get_with_accept(&api, &format!("{uri}/scheduler"), TABLE)
        .await
        .json();
    assert_eq!(
        table["rows"][0]["cells"],
        json!(["scheduler", "Healthy", "ok"])
    );
    get(&api, &format!("{uri}/etcd-0"))
        .await
        .assert_fails(404, "NotFound");
}
