//! Tests that the work of a write stays limited if many large objects take part in its admission.

use std::sync::Arc;

use super::*;
use crate::resource::outside::Answers;
use crate::resource::plan::{COLLECTION_WORK_BYTES, questions, work_bytes};

fn is_expensive(cluster: &Cluster, request: &Request) -> bool {
    work_bytes(&cluster.store.view(), request) >= COLLECTION_WORK_BYTES
}

/// Adds a name and an annotation of 200 KB.
fn large(name: &str, mut object: Value) -> Value {
    object["metadata"] = json!({"name": name, "annotations": {"a": "a".repeat(200_000)}});
    object
}

#[test]
fn a_write_that_reads_large_objects_is_expensive() {
    let mut new_pod = pod("p");
    new_pod["spec"]["runtimeClassName"] = json!("default");
    let new_pod = post("pods", new_pod);
    let eviction = request("pods", Some("p/eviction"), Verb::Create(json!({})));
    let claim = post("persistentvolumeclaims", json!({}));
    for (plural, object, write) in [
        ("priorityclasses", json!({"value": 1}), &new_pod),
        ("runtimeclasses", json!({"handler": "runc"}), &new_pod),
        ("serviceaccounts", json!({}), &new_pod),
        ("storageclasses", storage_object("storageclasses"), &claim),
        (
            "poddisruptionbudgets",
            json!({"spec": {"minAvailable": 1}}),
            &eviction,
        ),
    ] {
        let mut cluster = Cluster::new();
        assert!(!is_expensive(&cluster, write), "{plural}");
        cluster.create(plural, large("default", object));
        assert!(is_expensive(&cluster, write), "{plural}");
    }
}

#[test]
fn the_total_size_of_priority_classes_is_limited() {
    let mut cluster = Cluster::new();
    let class = |n: usize| {
        post(
            "priorityclasses",
            large(&format!("c{n}"), json!({"value": 1})),
        )
    };
    let refused = (0..6).find_map(|n| cluster.send(&class(n)).err()).unwrap();
    assert!(refused.message.contains("may have at most"), "{refused}");
}

#[test]
fn containers_times_limit_ranges_is_limited() {
    let mut cluster = Cluster::new();
    let defaults: Value = (0..500).map(|n| (format!("a/{n}"), json!("1"))).collect();
    let limits = json!([{"type": "Container", "default": defaults}]);
    cluster.create(
        "limitranges",
        json!({"metadata": {"name": "l"}, "spec": {"limits": limits}}),
    );
    let mut wide = pod("p");
    wide["spec"]["containers"] = vec![json!({"name": "c"}); 500].into();
    let wide = post("pods", wide);
    assert!(is_expensive(&cluster, &wide));
    let refused = cluster.send(&wide).unwrap_err();
    assert!(
        refused.message.contains("500 containers are too many"),
        "{refused}"
    );
}

#[test]
fn a_write_does_not_count_many_pods_for_a_new_quota() {
    let mut cluster = Cluster::new();
    cluster.create("pods", large("a", pod("a")));
    cluster.create("pods", large("b", pod("b")));
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}});
    cluster.create("resourcequotas", quota);
    let new_pod = post("pods", pod("c"));
    assert_eq!(cluster.send(&new_pod).unwrap_err().code, 429);
    let status = json!({"status": {"used": {"pods": "2"}}});
    cluster
        .send(&merge("resourcequotas", "q/status", status))
        .unwrap();
    cluster.send(&new_pod).unwrap();
}

/// A policy for Secrets.
fn policy(name: &str, mut spec: Value) -> Value {
    spec["matchConstraints"] = json!({"resourceRules": [secrets_rule()]});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn secrets_rule() -> Value {
    json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["secrets"]})
}

#[test]
fn the_memory_of_all_expressions_is_limited() {
    let mut cluster = Cluster::new();
    // Each rule counts as 256 KiB.
    let rules = vec![json!({"expression": "''.matches('(a{99}){50}')"}); 100];
    let policy = |name| policy(name, json!({"validations": rules}));
    let policies = "validatingadmissionpolicies";
    cluster.create(policies, policy("a"));
    let refused = cluster.send(&post(policies, policy("b"))).unwrap_err();
    assert!(refused.message.contains("bytes of memory"), "{refused}");
}

fn new_secret() -> Request {
    post("secrets", json!({"metadata": {"name": "s"}}))
}

/// Creates bindings of the validating policy `p`.
fn bind(cluster: &mut Cluster, count: usize, mut spec: Value) {
    spec["policyName"] = json!("p");
    for n in 0..count {
        let binding = json!({"metadata": {"name": format!("b{n}")}, "spec": spec});
        cluster.create("validatingadmissionpolicybindings", binding);
    }
}

#[test]
fn warnings_of_policies_are_limited() {
    let mut cluster = Cluster::new();
    let rules = vec![json!({"expression": "false"}); 100];
    cluster.create(
        "validatingadmissionpolicies",
        policy("p", json!({"validations": rules})),
    );
    bind(&mut cluster, 2, json!({"validationActions": ["Warn"]}));
    assert_eq!(cluster.send(&new_secret()).unwrap().warnings.len(), 32);
}

#[test]
fn reading_parameters_costs_steps() {
    let mut cluster = Cluster::new();
    let data = json!({"a": "a".repeat(1_000_000)});
    cluster.create(
        "configmaps",
        json!({"metadata": {"name": "m"}, "data": data}),
    );
    let spec = json!({"validations": [{"expression": "true"}], "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}});
    cluster.create("validatingadmissionpolicies", policy("p", spec));
    let reference = json!({"name": "m", "parameterNotFoundAction": "Deny"});
    bind(
        &mut cluster,
        100,
        json!({"validationActions": ["Deny"], "paramRef": reference}),
    );
    let refused = cluster.send(&new_secret()).unwrap_err();
    assert!(refused.message.contains("too many steps"), "{refused}");
}

#[test]
fn a_policy_for_one_name_makes_a_creation_expensive() {
    let mut cluster = Cluster::new();
    let mut policy = policy("p", json!({"validations": [{"expression": "true"}]}));
    policy["spec"]["matchConstraints"]["resourceRules"][0]["resourceNames"] = json!(["s"]);
    cluster.create("validatingadmissionpolicies", policy);
    bind(&mut cluster, 1, json!({"validationActions": ["Deny"]}));
    assert!(is_expensive(&cluster, &new_secret()));
}

#[test]
fn the_copies_for_webhooks_are_limited() {
    let mut cluster = Cluster::new();
    let hook = |n: usize| {
        json!({"name": format!("h{n}.a.b"), "clientConfig": {"url": "https://a/"}, "rules": [secrets_rule()],
            "sideEffects": "None", "admissionReviewVersions": ["v1"]})
    };
    let hooks: Vec<Value> = (0..1_000).map(hook).collect();
    cluster.create(
        "validatingwebhookconfigurations",
        json!({"metadata": {"name": "w"}, "webhooks": hooks}),
    );
    let mut ask = |bytes: usize| {
        let secret = json!({"metadata": {"name": "s"}, "stringData": {"a": "a".repeat(bytes)}});
        let mut request = post("secrets", secret);
        request.options.heard = Some(Arc::new(Answers::new(cluster.now, 1)));
        assert!(is_expensive(&cluster, &request));
        let mut stamp = Stamp {
            now: cluster.now,
            entropy: &mut cluster.entropy,
            pod_security: cluster.pod_security,
        };
        questions(&cluster.store.view(), &request, &mut stamp).map(|all| all.len())
    };
    assert!(ask(600_000).unwrap() < 100);
    assert_eq!(ask(1_000_000).unwrap_err().code, 413);
}
