//! Tests that rights in one namespace give no power over the whole cluster.

use super::*;
use crate::cache::events::is_alarm;

/// Ann's requests get 403, until she has this resource in all namespaces.
fn needs_everywhere(cluster: &mut Cluster, resource: &str, requests: Vec<Request>) {
    let requests: Vec<_> = requests.into_iter().map(by_ann).collect();
    for request in &requests {
        let refusal = cluster.send(request).unwrap_err();
        assert!(
            refusal.code == 403 && refusal.message.contains("of all namespaces"),
            "{refusal}"
        );
    }
    let rules = json!([{"apiGroups": ["*"], "resources": [resource], "verbs": ["*"]}]);
    let metadata = json!({"name": "ann"});
    cluster.create(
        "clusterroles",
        json!({"metadata": metadata, "rules": rules}),
    );
    cluster.create(
        "clusterrolebindings",
        json!({"metadata": metadata, "roleRef": {"kind": "ClusterRole", "name": "ann"},
            "subjects": [{"kind": "User", "name": "ann"}]}),
    );
    for request in &requests {
        cluster.plan(request).unwrap();
    }
}

fn by_ann(request: Request) -> Request {
    Request {
        user: "ann".to_owned(),
        groups: vec!["system:authenticated".to_owned()],
        ..request
    }
}

#[test]
fn the_owner_of_a_namespace_that_is_named_after_a_controller_cannot_close_all_sites() {
    let mut cluster = Cluster::new();
    cluster.create("namespaces", json!({"metadata": {"name": "anns-ingress"}}));
    let there = |request| Request {
        namespace: Some("anns-ingress".to_owned()),
        ..request
    };
    let config = |name: &str, key: &str| {
        let object = json!({"metadata": {"name": name}, "data": {key: "192.0.2.0/24"}});
        post("configmaps", object)
    };
    let change = |name, key: &str| {
        there(merge(
            "configmaps",
            name,
            json!({"data": {key: "10.0.0.0/8"}}),
        ))
    };
    for request in [
        by_ann(config("ingress-nginx-controller", "block-cidrs")),
        by_ann(there(config("own", "proxy-real-ip-cidr"))),
        there(config("old", "block-cidrs")),
        by_ann(change("old", "other")),
    ] {
        cluster.send(&request).unwrap();
    }
    let mut traefik = deployment("traefik");
    traefik["spec"]["template"]["spec"]["containers"][0]["args"] =
        json!(["--entrypoints.web.http.middlewares=a"]);
    let requests = vec![
        there(config("new", "whitelist-source-range")),
        change("own", "block-cidrs"),
        there(post("deployments", traefik)),
    ];
    needs_everywhere(&mut cluster, "ingresses", requests);
}

#[test]
fn the_owner_of_default_cannot_end_a_nodes_alarm() {
    let mut cluster = Cluster::new();
    for (name, kind, namespace) in [("n1.1", "Node", ""), ("web.1", "Pod", "default")] {
        let involved = json!({"kind": kind, "namespace": namespace, "name": "a"});
        let event =
            json!({"metadata": {"name": name}, "involvedObject": involved, "type": "Warning"});
        let user = "system:kagero:event-recorder";
        let request = crate::Writer { user }.create(resource_name("events"), "default", event);
        cluster.send(&request).unwrap();
    }
    assert!(is_alarm(
        cluster.store.view().get("events/default/n1.1").unwrap()
    ));
    let of_pod = by_ann(delete("events", "web.1", json!({})));
    cluster.send(&of_pod).unwrap();
    let all = Verb::DeleteCollection {
        label_selector: String::new(),
        field_selector: String::new(),
        deletion: Deletion::default(),
    };
    let requests = vec![
        merge("events", "n1.1", json!({"message": "all is well"})),
        delete("events", "n1.1", json!({})),
        request("events", None, all),
    ];
    needs_everywhere(&mut cluster, "events", requests);
}
