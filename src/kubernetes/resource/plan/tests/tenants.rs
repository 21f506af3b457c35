//! Tests what a Tenant may say, and who may write one.

use super::*;

fn tenant(spec: Value) -> Value {
    json!({"metadata": {"name": "acme"}, "spec": spec})
}

#[test]
fn a_tenant_that_cannot_work_is_refused_by_its_field() {
    for (field, value) in [
        ("image", json!("")),
        ("image", json!("kagero.dev/self:latest")),
        ("members", json!(2)),
        ("memory", json!("255Mi")),
        ("cpu", json!("24m")),
        ("cpu", json!(0)),
        ("trialSeconds", json!(-1)),
        ("nested", json!(-1)),
        ("address", json!("acme.example")),
        ("disks", json!({"member-4": 1})),
        ("requests", json!({"gpu": "1"})),
        ("secretName", json!("A")),
    ] {
        let mut spec = json!({"image": "kagero:1"});
        spec[field] = value;
        let refusal = Cluster::new()
            .send(&post("tenants", tenant(spec)))
            .unwrap_err();
        assert_eq!(refusal.code, 422, "{refusal}");
        assert!(
            refusal.message.contains(&format!("spec.{field}")),
            "{refusal}"
        );
    }
}

#[test]
fn only_who_could_make_a_tenant_by_hand_may_write_or_delete_one() {
    let mut cluster = Cluster::new();
    let rule = |resources| json!({"rules": [{"apiGroups": ["*"], "resources": resources, "verbs": ["*"]}]});
    let mut role = rule(json!(["tenants"]));
    role["metadata"] = json!({"name": "ann"});
    cluster.create("clusterroles", role);
    cluster.create(
        "clusterrolebindings",
        json!({"metadata": {"name": "ann"}, "roleRef": {"kind": "ClusterRole", "name": "ann"},
            "subjects": [{"kind": "User", "name": "ann"}]}),
    );
    let acme = tenant(json!({"image": "kagero:1"}));
    cluster.create("tenants", acme.clone());
    let mut other = acme;
    other["metadata"]["name"] = json!("other");
    let mut requests = [
        post("tenants", other),
        merge("tenants", "acme", json!({"spec": {"image": "kagero:2"}})),
        delete("tenants", "acme", json!({})),
        request(
            "tenants",
            None,
            Verb::DeleteCollection {
                label_selector: String::new(),
                field_selector: String::new(),
                deletion: Deletion::default(),
            },
        ),
    ];
    for request in &mut requests {
        request.user = "ann".to_owned();
        request.groups = vec!["system:authenticated".to_owned()];
        let refusal = cluster.send(request).unwrap_err();
        assert!(
            refusal.code == 403 && refusal.message.contains("namespaces"),
            "{refusal}"
        );
    }
    cluster.patched("clusterroles", "ann", rule(json!(["*"])));
    for request in &requests {
        cluster.send(request).unwrap();
    }
}

#[test]
fn a_namespace_cannot_be_deleted_while_its_tenant_lives() {
    let mut cluster = Cluster::new();
    let namespace = json!({"name": "tenant-acme", "labels": {"kagero.dev/tenant": "acme"}});
    cluster.create("namespaces", json!({"metadata": namespace}));
    cluster.create("tenants", tenant(json!({"image": "kagero:1"})));
    let check_refused = |cluster: &mut Cluster| {
        for dry_run in [true, false] {
            let mut request = delete("namespaces", "tenant-acme", json!({}));
            request.options.dry_run = dry_run;
            let refusal = cluster.send(&request).unwrap_err();
            assert!(
                refusal.code == 403 && refusal.message.contains("kagero tenant delete acme"),
                "{refusal}"
            );
        }
    };
    check_refused(&mut cluster);
    let finalizer = json!({"metadata": {"finalizers": ["kagero.dev/tenant"]}});
    cluster.patched("tenants", "acme", finalizer);
    let no_label = json!({"metadata": {"labels": {"kagero.dev/tenant": null}}});
    cluster.patched("namespaces", "tenant-acme", no_label);
    check_refused(&mut cluster);

    for (resource, name) in [("tenants", "acme"), ("namespaces", "tenant-acme")] {
        cluster.send(&delete(resource, name, json!({}))).unwrap();
    }
}

/// A cluster with this object in the namespace of the markers.
fn keeping(resource: &str, object: Value) -> Cluster {
    let (mut cluster, namespace) = (Cluster::new(), crate::kept_tenants::NAMESPACE);
    cluster.create("namespaces", json!({"metadata": {"name": namespace}}));
    let mut request = post(resource, object);
    request.namespace = Some(namespace.to_owned());
    cluster.send(&request).unwrap();
    cluster
}

#[test]
fn the_kept_secrets_do_not_go_with_their_namespace() {
    let mut cluster = keeping("secrets", json!({"metadata": {"name": "acme.1"}}));
    let request = delete("namespaces", crate::kept_tenants::NAMESPACE, json!({}));
    let refusal = cluster.send(&request).unwrap_err();
    assert!(refusal.message.contains("tenant forget"), "{refusal}");
}

#[test]
fn the_ports_of_a_deleted_tenant_are_given_away_last() {
    let ports: Vec<_> = (30_001..32_768).collect();
    let marker = json!({"deletedAt": 1, "ports": ports}).to_string();
    let metadata = json!({"name": "acme", "labels": {crate::kept_tenants::LABEL: "acme"}});
    let markers = json!({"metadata": metadata, "data": {"1": marker}});
    let mut cluster = keeping("configmaps", markers);
    let given = ["first", "second"].map(|name| {
        let spec = json!({"type": "NodePort", "ports": [{"port": 80}]});
        let service = cluster.create(
            "services",
            json!({"metadata": {"name": name}, "spec": spec}),
        );
        service["spec"]["ports"][0]["nodePort"].as_i64()
    });
    assert!(given[0] == Some(30_000) && given[1] > given[0], "{given:?}");
}
