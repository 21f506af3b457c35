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
