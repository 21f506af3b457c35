//! Tests the guards between namespaces, and that objects of a release without them go on.

use super::*;
use crate::cache::crossings::{LOGIN_NAMESPACE, NEEDS_SHARE};

/// Stores an object as it is, like a restore.
fn restore(cluster: &mut Cluster, plural: &str, object: Value) {
    let mut request = post(plural, object);
    request.user = "system:kagero:backup".to_owned();
    cluster.send(&request).unwrap();
}

fn annotated(name: &str, value: impl Into<Value>) -> Value {
    json!({"metadata": {"annotations": {name: value.into()}}})
}

/// An annotation's value after each patch.
fn after_patches<const N: usize>(
    cluster: &mut Cluster,
    plural: &str,
    name: &str,
    patches: [Value; N],
) -> [Value; N] {
    patches.map(|patch| {
        body(&cluster.send(&merge(plural, "a", patch)).unwrap())["metadata"]["annotations"][name]
            .clone()
    })
}

fn ingress(annotations: Value) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({"metadata": {"name": "a", "annotations": annotations}, "spec": {"defaultBackend": backend}})
}

#[test]
fn a_new_external_name_into_another_namespace_gets_a_mark_that_stays() {
    let mut cluster = Cluster::new();
    let to = |name: &str| json!({"metadata": {"name": "a"}, "spec": {"type": "ExternalName", "externalName": name}});
    restore(&mut cluster, "services", to("db.bank.svc"));
    let patches = [
        annotated("other", "1"),
        to("vault.bank.svc.cluster.local"),
        annotated(NEEDS_SHARE, Value::Null),
        to("db.default.svc"),
        to("10.42.0.5"),
        to("example.com"),
    ];
    let marks = after_patches(&mut cluster, "services", NEEDS_SHARE, patches);
    assert_eq!(
        marks.map(|mark| mark.is_string()),
        [false, true, true, false, true, false]
    );
}

#[test]
fn a_new_login_host_is_answered_only_by_its_own_namespace_unless_it_names_another() {
    const URL: &str = "nginx.ingress.kubernetes.io/auth-url";
    let mut cluster = Cluster::new();
    restore(
        &mut cluster,
        "ingresses",
        ingress(json!({URL: "https://sso.example.com/a"})),
    );
    let patches = [
        annotated(URL, "https://sso.example.com/b"),
        annotated(URL, "http://sso.sso.svc.cluster.local/"),
        annotated(URL, "https://sso.example.com/a"),
        annotated(LOGIN_NAMESPACE, "sso"),
        annotated(LOGIN_NAMESPACE, Value::Null),
    ];
    let named = after_patches(&mut cluster, "ingresses", LOGIN_NAMESPACE, patches);
    assert_eq!(json!(named), json!([null, null, "", "sso", ""]));
}

#[test]
fn an_ingress_gets_no_address_beyond_the_quota_of_load_balancers() {
    let mut cluster = Cluster::new();
    let spec = json!({"hard": {"services.loadbalancers": "0"}});
    cluster.create(
        "resourcequotas",
        json!({"metadata": {"name": "q"}, "spec": spec}),
    );
    let with_address = post("ingresses", ingress(json!({"kagero.dev/address": "auto"})));
    assert!(
        cluster
            .send(&with_address)
            .unwrap_err()
            .message
            .contains("exceeded quota")
    );
    cluster.create("ingresses", ingress(json!({})));
    let patch = merge("ingresses", "a", annotated("kagero.dev/address", "auto"));
    assert_eq!(cluster.send(&patch).unwrap_err().code, 403);
    let mut from_git = patch.clone();
    from_git.user = crate::request::MANIFESTS_USER.to_owned();
    assert_eq!(cluster.send(&from_git).unwrap_err().code, 403);

    let room_for_one = json!({"spec": {"hard": {"services.loadbalancers": "1"}}});
    cluster
        .send(&merge("resourcequotas", "q", room_for_one))
        .unwrap();
    let mut canary = ingress(json!({"kagero.dev/address": "192.0.2.1"}));
    cluster
        .send(&merge("ingresses", "a", canary.clone()))
        .unwrap();
    canary["metadata"]["name"] = json!("canary");
    cluster.create("ingresses", canary);
    assert_eq!(
        cluster.send(&patch).unwrap_err().code,
        403,
        "it would leave the shared address"
    );
}

#[test]
fn baseline_refuses_new_hosts_in_probes_and_hooks() {
    let mut cluster = Cluster::new();
    let label = |name: &str, value: &str| {
        let labels = json!({format!("pod-security.kubernetes.io/{name}"): value});
        merge(
            "namespaces",
            "default",
            json!({"metadata": {"labels": labels}}),
        )
    };
    cluster.send(&label("enforce", "baseline")).unwrap();
    let handler = |kind: &str| json!({kind: {"host": "169.254.169.254", "port": 80}});
    let (mut probing, mut hooked, mut workload) = (pod("a"), pod("b"), deployment("a"));
    probing["spec"]["containers"][0]["startupProbe"] = handler("tcpSocket");
    hooked["spec"]["containers"][0]["lifecycle"]["preStop"] = handler("httpGet");
    workload["spec"]["template"]["spec"] = hooked["spec"].clone();
    for (plural, object) in [
        ("pods", &probing),
        ("pods", &hooked),
        ("deployments", &workload),
    ] {
        let refusal = cluster.send(&post(plural, object.clone())).unwrap_err();
        assert!(
            refusal.message.contains("enforce-version=v1.33"),
            "{refusal}"
        );
    }
    // An existing workload can be updated, and its controller gets its pods.
    restore(&mut cluster, "deployments", workload.clone());
    workload["spec"]["template"]["spec"]["containers"][0]["image"] = json!("other:2");
    cluster.send(&merge("deployments", "a", workload)).unwrap();
    restore(&mut cluster, "pods", hooked);
    cluster.send(&label("enforce-version", "v1.33")).unwrap();
    cluster.create("pods", probing);
}
