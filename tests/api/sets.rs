//! Applies sets of objects over HTTP, as `kagero compose` and `kagero tenant` do.

use std::rc::Rc;

use kagero_apply::{Action, Data, Object, Set, SetId, apply, check, remove};
use kagero_client::client::Client;
use kagero_interfaces::tcp::Tcp;
use kagero_test_support::client::listen;
use serde_json::{Value, json};

use crate::fixtures::custom::{CRON_TABS, cron_tab, definition, schema};

#[actix::test]
async fn a_client_applies_prunes_and_removes_a_set() {
    let server = listen().await;
    let client = Client::new(Rc::new(Tcp), server.address.to_string());
    let id = SetId::new("default", "inventory");
    let set = |values: &[Value]| {
        let objects = values
            .iter()
            .map(|value| Object::new("file", value.clone()).unwrap());
        Set::new(id.clone(), "default", objects.collect()).unwrap()
    };
    let pod = json!({"serviceAccountName": "absent", "restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let values = [
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "a:b c?d+e"}}),
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": {"template": {"spec": pod}}}),
        definition(&schema()),
        cron_tab("a", &json!({})),
    ];
    let (all, fewer) = (set(&values), set(&values[..2]));
    let report = apply(&client, &all).await.unwrap();
    assert_eq!(report.count(Action::Created), 4);
    assert!(
        report.warnings.iter().any(|warning| warning
            .message
            .contains("serviceaccount \"absent\" not found")),
        "{report:?}"
    );

    let forecast = check(&client, &fewer).await.unwrap();
    assert_eq!(
        apply(&client, &all).await.unwrap().count(Action::Unchanged),
        4
    );
    assert_eq!(apply(&client, &fewer).await.unwrap(), forecast);
    assert_eq!(client.get(CRON_TABS).await.unwrap()["items"], json!([]));
    assert_eq!(
        remove(&client, &id, Data::Delete)
            .await
            .unwrap()
            .count(Action::Deleted),
        3
    );
}
