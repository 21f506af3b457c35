//! Tests of ResourceQuotas: how much of a quota an object uses, and which quotas apply to an object.

use serde_json::{Value, json};

use super::*;

fn usage_text(kind_prefix: &str, object: &Value) -> String {
    let json = object.to_string();
    let decoded = OwnedObject::new(kind_prefix, json.as_bytes()).unwrap();
    let (used, _) = usage(kind_prefix, decoded.get(), Timestamp::UNIX_EPOCH);
    let used = used.iter().filter(|(_, sum)| **sum != Quantity::default());
    let used = used.map(|(name, sum)| format!("{name}={}", format_amount(name, *sum)));
    used.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_usage_of_objects_is_counted_as_in_kubernetes() {
    let resources = json!({"requests": {"cpu": "100m", "memory": "64Mi", "nvidia.com/gpu": "1"}, "limits": {"cpu": "1"}});
    let containers =
        json!([{"name": "a", "resources": resources}, {"name": "b", "resources": resources}]);
    let pod = |phase: &str| json!({"metadata": {}, "spec": {"containers": containers}, "status": {"phase": phase}});
    let service = |spec: Value| json!({"metadata": {}, "spec": spec});
    let ports = json!([{"port": 80}, {"port": 81, "nodePort": 30_000}]);
    let claim = json!({"metadata": {}, "spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "5Gi"}}}});
    for (kind_prefix, object, expected) in [
        (
            "pods",
            pod("Running"),
            "count/pods=1 cpu=200m limits.cpu=2 memory=128Mi pods=1 requests.cpu=200m requests.memory=128Mi requests.nvidia.com/gpu=2",
        ),
        ("pods", pod("Failed"), "count/pods=1"),
        (
            "services",
            service(json!({"ports": ports})),
            "count/services=1 services=1",
        ),
        (
            "services",
            service(json!({"type": "NodePort", "ports": ports})),
            "count/services=1 services=1 services.nodeports=2",
        ),
        (
            "services",
            service(
                json!({"type": "LoadBalancer", "ports": ports, "allocateLoadBalancerNodePorts": false}),
            ),
            "count/services=1 services=1 services.loadbalancers=1 services.nodeports=1",
        ),
        (
            "persistentvolumeclaims",
            claim,
            "count/persistentvolumeclaims=1 gold.storageclass.storage.k8s.io/persistentvolumeclaims=1 \
             gold.storageclass.storage.k8s.io/requests.storage=5Gi persistentvolumeclaims=1 requests.storage=5Gi",
        ),
        ("secrets", json!({}), "count/secrets=1 secrets=1"),
        ("jobs.batch", json!({}), "count/jobs.batch=1"),
    ] {
        assert_eq!(usage_text(kind_prefix, &object), expected);
        for name in expected
            .split(' ')
            .filter_map(|part| part.split('=').next())
        {
            assert!(
                kind_counts_toward(kind_prefix, name),
                "{kind_prefix} {name}"
            );
        }
    }
    assert!(
        !kind_counts_toward("pods", "requests.storage")
            && !kind_counts_toward("configmaps", "secrets")
    );
}

#[test]
fn a_quota_with_scopes_applies_only_to_matching_pods() {
    let quota = |spec: Value| -> ResourceQuota {
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    };
    let quota_with_scope = |name: &str| quota(json!({ "scopes": [name] }));
    let quota_with_priority = |operator: &str, values: Value| {
        let requirement =
            json!({"scopeName": "PriorityClass", "operator": operator, "values": values});
        quota(json!({"scopeSelector": {"matchExpressions": [requirement]}}))
    };
    let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "t", "namespaces": ["other"]}]}});
    let special_pod: Pod = serde_json::from_value(json!({
        "metadata": {}, "status": {"qosClass": "BestEffort"},
        "spec": {"containers": [], "activeDeadlineSeconds": 5, "priorityClassName": "high", "affinity": affinity},
    }))
    .unwrap();
    let plain_pod: Pod = serde_json::from_value(
        json!({"metadata": {}, "status": {"qosClass": "Burstable"}, "spec": {"containers": []}}),
    )
    .unwrap();
    for (quota, matches_special, matches_plain) in [
        (quota(json!({})), true, true),
        (quota_with_scope("BestEffort"), true, false),
        (quota_with_scope("NotBestEffort"), false, true),
        (quota_with_scope("Terminating"), true, false),
        (quota_with_scope("NotTerminating"), false, true),
        (quota_with_scope("CrossNamespacePodAffinity"), true, false),
        (quota_with_scope("PriorityClass"), true, false),
        (quota_with_priority("In", json!(["high"])), true, false),
        (quota_with_priority("NotIn", json!(["high"])), false, true),
        (
            quota_with_priority("DoesNotExist", json!(null)),
            false,
            true,
        ),
    ] {
        let results = [&special_pod, &plain_pod].map(|pod| is_in_scope(&quota, Object::Pod(pod)));
        assert_eq!(
            results,
            [matches_special, matches_plain],
            "{:?}",
            quota.spec
        );
    }
    assert!(!is_in_scope(
        &quota_with_scope("NotTerminating"),
        Object::Other
    ));
}

#[test]
fn every_container_must_specify_the_resources_that_a_quota_limits() {
    let quota: ResourceQuota = serde_json::from_value(
        json!({"metadata": {}, "spec": {"hard": {"limits.cpu": "1", "memory": "1Gi", "pods": "1"}}}),
    )
    .unwrap();
    let containers = json!([{"name": "a", "resources": {"limits": {"cpu": "1"}}}, {"name": "b"}]);
    let pod = json!({"metadata": {}, "spec": {"containers": containers}});
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let missing = missing_resources_error(&hard_limits(&quota), &pod);
    assert_eq!(
        missing.as_deref(),
        Some("must specify limits.cpu for: b; memory for: a,b")
    );
}

#[test]
fn pod_level_resources_make_container_resources_optional() {
    let pod = |resources: Value| -> Pod {
        let spec = json!({"containers": [{"name": "c"}], "resources": resources});
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    };
    let hard = Amounts::from([("limits.cpu".to_owned(), Quantity::from_units(1))]);
    let missing = "must specify limits.cpu for: c".to_owned();
    assert_eq!(
        missing_resources_error(&hard, &pod(json!({}))),
        Some(missing)
    );
    assert_eq!(
        missing_resources_error(&hard, &pod(json!({"limits": {"cpu": "1"}}))),
        None
    );
}
