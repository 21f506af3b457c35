//! Tests that admission takes limited time and memory, even if it must read many large objects, such as quotas or
//! policies.

use std::sync::Arc;

use super::*;
use crate::external_calls::Answers;
use crate::plan::{may_need_webhooks, questions};
use crate::webhook::policy::policies;

const CONFIGURATIONS: &str = "validatingwebhookconfigurations";

/// Adds a name and an annotation of 200 KB.
fn with_large_annotation(name: &str, mut object: Value) -> Value {
    object["metadata"] = json!({"name": name, "annotations": {"a": "a".repeat(200_000)}});
    object
}

#[test]
fn the_total_size_of_priority_classes_is_limited() {
    let mut cluster = Cluster::new();
    let class = |n: usize| {
        post(
            "priorityclasses",
            with_large_annotation(&format!("c{n}"), json!({"value": 1})),
        )
    };
    let refused = (0..6).find_map(|n| cluster.send(&class(n)).err()).unwrap();
    assert!(refused.message.contains("may have at most"), "{refused}");
}

#[test]
fn a_pod_with_many_containers_is_refused_if_the_limit_ranges_are_large() {
    let mut cluster = Cluster::new();
    let defaults: Value = (0..500).map(|n| (format!("a/{n}"), json!("1"))).collect();
    let limits = json!([{"type": "Container", "default": defaults}]);
    cluster.create(
        "limitranges",
        json!({"metadata": {"name": "l"}, "spec": {"limits": limits}}),
    );
    let mut large_pod = pod("p");
    large_pod["spec"]["containers"] = vec![json!({"name": "c"}); 500].into();
    let create_pod = post("pods", large_pod);
    let refused = cluster.send(&create_pod).unwrap_err();
    assert!(
        refused.message.contains("500 containers are too many"),
        "{refused}"
    );
}

#[test]
fn a_write_is_refused_if_it_would_have_to_count_large_pods_for_a_new_quota() {
    let mut cluster = Cluster::new();
    cluster.create("pods", with_large_annotation("a", pod("a")));
    cluster.create("pods", with_large_annotation("b", pod("b")));
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}});
    cluster.create("resourcequotas", quota);
    let create_pod = post("pods", pod("c"));
    assert_eq!(cluster.send(&create_pod).unwrap_err().code, 429);
    // Write the usage, as the quota controller would after counting the pods.
    let status = json!({"status": {"used": {"pods": "2"}}});
    cluster
        .send(&merge("resourcequotas", "q/status", status))
        .unwrap();
    cluster.send(&create_pod).unwrap();
}

/// An admission policy that matches all writes of Secrets.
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
    // Each rule has a regular expression that counts as 256 KiB of memory.
    let rules = vec![json!({"expression": "''.matches('(aaaaa){990}')"}); 100];
    let policy = |name| policy(name, json!({"validations": rules}));
    let policies = "validatingadmissionpolicies";
    cluster.create(policies, policy("a"));
    let refused = cluster.send(&post(policies, policy("b"))).unwrap_err();
    assert!(refused.message.contains("bytes of memory"), "{refused}");
}

fn create_secret_request() -> Request {
    post("secrets", json!({"metadata": {"name": "s"}}))
}

/// Creates bindings of the validating policy `p`.
fn create_bindings(cluster: &mut Cluster, count: usize, mut spec: Value) {
    spec["policyName"] = json!("p");
    for n in 0..count {
        let binding = json!({"metadata": {"name": format!("b{n}")}, "spec": spec});
        cluster.create("validatingadmissionpolicybindings", binding);
    }
}

/// Regression test: each policy decoded the whole Namespace, which made all writes in a large one slow.
#[test]
fn only_policies_that_read_the_namespace_get_it() {
    let is_marked = "namespaceObject.metadata.annotations.a == 'b'";
    let warn_if = |condition: &str| json!([{"expression": format!("!({condition})"), "message": "is marked"}]);
    let named = json!([{"name": "marked", "expression": is_marked}]);
    for (spec, reads_namespace) in [
        (json!({"validations": warn_if("true")}), false),
        (json!({"validations": warn_if(is_marked)}), true),
        (
            json!({"variables": named, "validations": warn_if("variables.marked")}),
            true,
        ),
        (
            json!({"matchConditions": named, "validations": warn_if("true")}),
            true,
        ),
    ] {
        let mut cluster = Cluster::new();
        let mark = json!({"metadata": {"annotations": {"a": "b"}}});
        cluster.send(&merge("namespaces", "default", mark)).unwrap();
        cluster.create("validatingadmissionpolicies", policy("p", spec.clone()));
        create_bindings(&mut cluster, 1, json!({"validationActions": ["Warn"]}));
        let warnings = cluster.send(&create_secret_request()).unwrap().warnings;
        assert!(
            warnings.concat().ends_with("is marked"),
            "{spec}: {warnings:?}"
        );
        let parsed = policies(&cluster.store.view(), false);
        assert_eq!(parsed[0].may_read_namespace, reads_namespace, "{spec}");
    }
}

#[test]
fn a_mutating_policy_can_read_the_namespace() {
    let mut cluster = Cluster::new();
    let expression =
        "Object{metadata: Object.metadata{labels: {'a': namespaceObject.metadata.name}}}";
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    let spec = json!({"mutations": [mutation], "reinvocationPolicy": "Never"});
    cluster.create("mutatingadmissionpolicies", policy("p", spec));
    let binding = json!({"metadata": {"name": "b"}, "spec": {"policyName": "p"}});
    cluster.create("mutatingadmissionpolicybindings", binding);
    let secret = body(&cluster.send(&create_secret_request()).unwrap());
    assert_eq!(secret["metadata"]["labels"]["a"], "default");
}

#[test]
fn warnings_of_policies_are_limited() {
    let mut cluster = Cluster::new();
    let rules = vec![json!({"expression": "false"}); 100];
    cluster.create(
        "validatingadmissionpolicies",
        policy("p", json!({"validations": rules})),
    );
    create_bindings(&mut cluster, 2, json!({"validationActions": ["Warn"]}));
    // The two bindings cause 200 warnings, but a reply has at most 32.
    assert_eq!(
        cluster
            .send(&create_secret_request())
            .unwrap()
            .warnings
            .len(),
        32
    );
}

/// A cluster with a policy whose `binding_count` bindings each read a parameter object of 1 MB.
fn cluster_with_large_parameters(failure_policy: &str, binding_count: usize) -> Cluster {
    let mut cluster = Cluster::new();
    let data = json!({"a": "a".repeat(1_000_000)});
    cluster.create(
        "configmaps",
        json!({"metadata": {"name": "m"}, "data": data}),
    );
    let spec = json!({"validations": [{"expression": "true"}], "failurePolicy": failure_policy,
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}});
    cluster.create("validatingadmissionpolicies", policy("p", spec));
    let reference = json!({"name": "m", "parameterNotFoundAction": "Deny"});
    create_bindings(
        &mut cluster,
        binding_count,
        json!({"validationActions": ["Deny"], "paramRef": reference}),
    );
    cluster
}

#[test]
fn reading_policy_parameters_uses_up_the_evaluation_budget() {
    let mut cluster = cluster_with_large_parameters("Fail", 100);
    let refused = cluster.send(&create_secret_request()).unwrap_err();
    assert!(refused.message.contains("too many steps"), "{refused}");
}

#[test]
fn the_client_is_warned_if_policies_are_skipped_for_lack_of_steps() {
    let warnings = |binding_count| {
        let mut cluster = cluster_with_large_parameters("Ignore", binding_count);
        cluster.send(&create_secret_request()).unwrap().warnings
    };
    assert_eq!(warnings(1), [""; 0]);
    let warnings = warnings(100);
    assert!(
        matches!(&warnings[..], [text] if text.contains("may have been skipped")),
        "{warnings:?}"
    );
}

/// A known weakness, which the manual lists.
#[test]
fn a_long_text_skips_a_policy_that_ignores_failures_without_a_warning() {
    let mut cluster = Cluster::new();
    let expression = "!object.metadata.annotations.a.matches(object.metadata.name)";
    let spec = json!({"validations": [{"expression": expression}], "failurePolicy": "Ignore"});
    cluster.create("validatingadmissionpolicies", policy("p", spec));
    create_bindings(&mut cluster, 1, json!({"validationActions": ["Deny"]}));
    let secret = |bytes: usize| {
        let metadata = json!({"name": "s", "annotations": {"a": "s".repeat(bytes)}});
        post("secrets", json!({ "metadata": metadata }))
    };
    let refused = cluster.send(&secret(1)).unwrap_err();
    assert!(refused.message.contains("denied request"), "{refused}");
    assert_eq!(cluster.send(&secret(20_000)).unwrap().warnings, [""; 0]);
}

#[test]
fn a_controllers_create_is_admitted_even_if_the_policy_matches_only_certain_names() {
    let mut cluster = Cluster::new();
    let mut policy = policy("p", json!({"validations": [{"expression": "true"}]}));
    policy["spec"]["matchConstraints"]["resourceRules"][0]["resourceNames"] = json!(["s"]);
    cluster.create("validatingadmissionpolicies", policy);
    create_bindings(&mut cluster, 1, json!({"validationActions": ["Deny"]}));
    let mut request = create_secret_request();
    request.user = "system:kagero:test".into();
    assert!(may_need_webhooks(&cluster.store.view(), &request));
}

/// A configuration of validating webhooks that match all writes of Secrets.
fn webhook_configuration(name: &str, count: usize) -> Value {
    let webhook = |n: usize| {
        json!({"name": format!("h{n}.a.b"), "clientConfig": {"url": "https://a/"}, "rules": [secrets_rule()],
            "sideEffects": "None", "admissionReviewVersions": ["v1"]})
    };
    let webhooks: Vec<Value> = (0..count).map(webhook).collect();
    json!({"metadata": {"name": name}, "webhooks": webhooks})
}

fn create_webhooks(cluster: &mut Cluster, count: usize) {
    cluster.create(CONFIGURATIONS, webhook_configuration("w", count));
}

#[test]
fn the_number_of_webhooks_is_limited() {
    let mut cluster = Cluster::new();
    create_webhooks(&mut cluster, 999);
    let mut send = |request| cluster.send(&request).map(|_| ());
    let refused = send(post(CONFIGURATIONS, webhook_configuration("x", 2))).unwrap_err();
    assert!(refused.message.contains("at most 1000"), "{refused}");
    send(merge(
        CONFIGURATIONS,
        "w",
        webhook_configuration("w", 1_000),
    ))
    .unwrap();
}

#[test]
fn the_selectors_of_webhooks_count_towards_the_limit_for_rules() {
    let values: Vec<_> = (0..900).map(|n| format!("v{n}")).collect();
    let expression = json!({"key": "a", "operator": "In", "values": values});
    for selector in ["namespaceSelector", "objectSelector"] {
        let mut configuration = webhook_configuration("w", 23);
        for webhook in configuration["webhooks"].as_array_mut().unwrap() {
            webhook[selector] = json!({"matchExpressions": [expression]});
        }
        let refused = Cluster::new().send(&post(CONFIGURATIONS, configuration));
        let refused = refused.unwrap_err();
        assert!(refused.message.contains("may list at most"), "{refused}");
    }
}

#[test]
fn only_a_write_that_matches_a_webhook_may_need_it() {
    let mut cluster = Cluster::new();
    create_webhooks(&mut cluster, 1);
    assert!(may_need_webhooks(
        &cluster.store.view(),
        &create_secret_request()
    ));
    assert!(!may_need_webhooks(
        &cluster.store.view(),
        &post("configmaps", json!({}))
    ));
}

/// Regression test: `finalize` and `approval` skipped all policies and webhooks.
#[test]
fn policies_apply_to_the_subresources_of_namespaces_and_signing_requests() {
    let (mut cluster, signing_requests) = (Cluster::new(), "certificatesigningrequests");
    let mut signing_request = object_of_passive_kind(signing_requests).unwrap();
    signing_request["metadata"] = json!({"name": "a"});
    let signing_request = cluster.create(signing_requests, signing_request);
    let namespace = cluster.create("namespaces", json!({"metadata": {"name": "a"}}));
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]});
    let mut policy = policy("p", json!({"validations": [{"expression": "false"}]}));
    policy["spec"]["matchConstraints"]["resourceRules"] = json!([rule]);
    cluster.create("validatingadmissionpolicies", policy);
    create_bindings(&mut cluster, 1, json!({"validationActions": ["Deny"]}));
    for (plural, object) in [
        ("namespaces", namespace),
        (signing_requests, signing_request),
    ] {
        for subresource in kind_of(plural).subresources {
            let path = format!("a/{}", subresource.name);
            let refused = cluster
                .send(&put(plural, &path, object.clone()))
                .unwrap_err();
            assert!(
                refused.message.contains("denied request"),
                "{path}: {refused}"
            );
        }
    }
}

#[test]
fn the_memory_for_copying_an_object_to_many_webhooks_is_limited() {
    let mut cluster = Cluster::new();
    create_webhooks(&mut cluster, 1_000);
    let mut count_webhook_calls = |bytes: usize| {
        let secret = json!({"metadata": {"name": "s"}, "stringData": {"a": "a".repeat(bytes)}});
        let mut request = post("secrets", secret);
        // No webhook has answered yet.
        request.options.webhook_answers = Some(Arc::new(Answers::new(cluster.now, 1)));
        let mut inputs = PlanInputs {
            now: cluster.now,
            entropy: &mut cluster.entropy,
            pod_security: cluster.pod_security,
        };
        // `questions` returns the webhook calls that must be made next.
        questions(&cluster.store.view(), &request, &mut inputs).map(|calls| calls.len())
    };
    // Only some of the 1,000 webhooks are called at once. A Secret whose copies would take too much memory is refused.
    assert!(count_webhook_calls(600_000).unwrap() < 100);
    assert_eq!(count_webhook_calls(1_000_000).unwrap_err().code, 413);
}

/// Regression test: a binding kept 100 parameter objects, which defaults had enlarged to 30 MB each.
#[test]
fn the_memory_of_selected_parameters_is_limited() {
    use super::custom::{definition, post_thing};
    let with_spec = |spec| definition(&json!({"type": "object", "properties": {"spec": spec}}));
    let (mut cluster, definitions) = (Cluster::new(), "customresourcedefinitions");
    cluster.create(definitions, with_spec(json!({"type": "object"})));
    for n in 0..80 {
        let verb = Verb::Create(json!({"metadata": {"name": format!("t{n}")}, "spec": {}}));
        let request = Request {
            verb,
            ..post_thing(Value::Null)
        };
        cluster.send(&request).unwrap();
    }
    let kind = json!({"apiVersion": "example.com/v1", "kind": "Thing"});
    let spec = json!({"paramKind": kind, "validations": [{"expression": "true"}]});
    cluster.create("validatingadmissionpolicies", policy("p", spec));
    let all = json!({"selector": {}, "parameterNotFoundAction": "Deny"});
    create_bindings(
        &mut cluster,
        1,
        json!({"validationActions": ["Deny"], "paramRef": all}),
    );
    let field = json!({"type": "string", "default": "x".repeat(1_000_000)});
    let enlarged = with_spec(json!({"type": "object", "properties": {"a": field}}));
    cluster
        .send(&merge(definitions, "things.example.com", enlarged))
        .unwrap();
    let refused = cluster.send(&create_secret_request()).unwrap_err();
    assert!(refused.message.contains("bytes of memory"), "{refused}");
}
