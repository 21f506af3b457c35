//! Tests hostile requests. No request body may cause a panic or store an unreadable object. For some kinds, the total
//! size of all objects is limited.

use proptest::prelude::*;

use super::*;
use crate::kinds::registry;
use crate::kinds::table::{IncludeObject, row};
use crate::limits::ITEMS_MAX;
use crate::{Cache, schema};

/// Generates JSON values that code often handles wrongly.
fn odd_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(json!(null)),
        Just(json!(true)),
        Just(json!(-1)),
        Just(json!(i64::MAX)),
        Just(json!(1e300)),
        Just(json!("")),
        Just(json!("25%")),
        Just(json!("2026-01-01T00:00:00+00:00")),
        "[a-zA-Z0-9./ -]{0,8}".prop_map(Value::from),
    ];
    leaf.prop_recursive(2, 8, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[a-z]{0,4}", inner, 0..3)
                .prop_map(|map| map.into_iter().collect()),
        ]
    })
}

/// Adds the JSON pointers of `value` and of everything inside it to `pointers`. `prefix` is the pointer of `value`.
fn collect_pointers(value: &Value, prefix: &str, pointers: &mut Vec<String>) {
    pointers.push(prefix.to_owned());
    match value {
        Value::Object(members) => {
            for (key, value) in members {
                collect_pointers(
                    value,
                    &format!("{prefix}/{}", key.replace('/', "~1")),
                    pointers,
                );
            }
        }
        Value::Array(items) => {
            for (index, value) in items.iter().enumerate() {
                collect_pointers(value, &format!("{prefix}/{index}"), pointers);
            }
        }
        _ => {}
    }
}

/// An object of the given kind. Many fields have defaults or validation rules, and the object sets as many of these
/// fields as possible.
fn object_with_many_fields(plural: &str) -> Value {
    let mut pod = pod("x");
    pod["spec"]["containers"][0] = json!({
        "name": "c", "image": "i", "args": ["a"], "env": [{"name": "A", "value": "b"}],
        "envFrom": [{"secretRef": {"name": "s"}}],
        "ports": [{"containerPort": 80, "name": "http"}],
        "resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "1"}},
        "livenessProbe": {"httpGet": {"port": 80}}, "volumeMounts": [{"name": "v", "mountPath": "/v"}],
        "lifecycle": {"preStop": {"httpGet": {"port": 80}}},
    });
    pod["spec"]["volumes"] =
        json!([{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]);
    pod["spec"]["tolerations"] = json!([{"key": "k", "operator": "Exists"}]);
    let mut workload = deployment("x");
    workload["spec"]["template"]["spec"] = pod["spec"].clone();
    workload["spec"]["strategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}});
    let meta = json!({"name": "x", "labels": {"a": "b"}, "annotations": {"a": "b"}, "finalizers": ["a.b/c"],
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"}]});
    let mut object = match plural {
        "pods" => pod,
        "services" => json!({"spec": {
            "type": "LoadBalancer", "selector": {"a": "b"}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}],
            "sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 9}},
            "externalIPs": ["192.0.2.1"], "loadBalancerSourceRanges": ["10.0.0.0/8"], "ipFamilies": ["IPv4"],
        }}),
        "endpoints" => {
            json!({"subsets": [{"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]}]})
        }
        "ipaddresses" => json!({"spec": {"parentRef": {"resource": "services", "name": "x"}}}),
        "servicecidrs" => json!({"spec": {"cidrs": ["10.0.0.0/24", "fd00::/112"]}}),
        "endpointslices" => json!({"addressType": "IPv4", "ports": [{"port": 80}],
            "endpoints": [{"addresses": ["10.0.0.1"], "conditions": {"ready": true}, "hostname": "h"}]}),
        "deployments" => workload,
        "replicasets" => {
            workload["spec"].as_object_mut().unwrap().remove("strategy");
            workload
        }
        "controllerrevisions" => json!({"revision": 1, "data": {"a": "b"}}),
        "cronjobs"
        | "daemonsets"
        | "jobs"
        | "poddisruptionbudgets"
        | "replicationcontrollers"
        | "statefulsets" => workloads::object(plural, "x"),
        "secrets" => json!({"data": {"a": "eA=="}, "stringData": {"b": "c"}, "type": "Opaque"}),
        "configmaps" => json!({"data": {"a": "b"}, "binaryData": {"c": "eA=="}, "immutable": true}),
        "nodes" => json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]},
            "status": {"capacity": {"cpu": "1"}, "conditions": [{"type": "Ready", "status": "True"}]}}),
        _ if is_storage_kind(plural) => storage_object(plural),
        "events" => json!({"involvedObject": {"namespace": "default"}, "type": "Normal"}),
        "leases" => {
            json!({"spec": {"leaseDurationSeconds": 1, "renewTime": "2026-01-01T00:00:00.000000Z"}})
        }
        _ => object_of_passive_kind(plural)
            .unwrap_or_else(|| json!({"spec": {"finalizers": ["kubernetes"]}})),
    };
    object["metadata"] = meta;
    object
}

#[test]
fn every_kind_and_subresource_has_a_schema() {
    for kind in registry::kinds() {
        assert!(
            schema::root(&kind.api_version(), kind.kind).is_some(),
            "{}",
            kind.kind
        );
        // Kinds such as `PodExecOptions` are sent as query parameters, not as a request body.
        let has_body =
            |subresource: &&registry::Subresource| !subresource.kind.ends_with("Options");
        for subresource in kind.subresources.iter().filter(has_body) {
            let group = if subresource.group.is_empty() {
                String::new()
            } else {
                format!("{}/", subresource.group)
            };
            let api_version = format!("{group}{}", subresource.version);
            assert!(
                schema::root(&api_version, subresource.kind).is_some(),
                "{api_version} {}",
                subresource.kind
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_odd_value_causes_a_panic_or_an_unreadable_object(
        kind_index in 0..registry::kinds().len(),
        pointer in any::<prop::sample::Index>(),
        replacement in odd_value(),
        validation in prop::sample::select(vec!["", "Ignore", "Strict"]),
    ) {
        let plural = registry::kinds()[kind_index].plural;
        let mut cluster = Cluster::new();
        let valid_object = object_with_many_fields(plural);
        let mut pointers = Vec::new();
        collect_pointers(&valid_object, "", &mut pointers);
        let mut corrupted_object = valid_object.clone();
        let pointer: &String = pointer.get(&pointers);
        *corrupted_object.pointer_mut(pointer).unwrap() = replacement.clone();
        let mut requests = vec![post(plural, corrupted_object.clone()), post(plural, valid_object)];
        requests.push(put(plural, "x", corrupted_object.clone()));
        requests.push(merge(plural, "x", corrupted_object.clone()));
        let operations = json!([{"op": "replace", "path": pointer, "value": replacement}]);
        requests.push(request(plural, Some("x"), Verb::Patch(PatchType::Json, operations)));
        requests.push(request(plural, Some("x"), Verb::Patch(PatchType::StrategicMerge, corrupted_object.clone())));
        for subresource in registry::kinds()[kind_index].subresources {
            let path = format!("x/{}", subresource.name);
            requests.push(merge(plural, &path, corrupted_object.clone()));
            requests.push(request(plural, Some(&path), Verb::Create(corrupted_object.clone())));
        }
        requests.push(delete(plural, "x", corrupted_object));
        for mut request in requests {
            request.options.field_validation = validation.to_owned();
            let _ = cluster.send(&request);
            let (_, unreadable) = Cache::fill(&cluster.store.view());
            prop_assert!(unreadable.is_empty(), "{unreadable:?} after {request:?}");
            if let Some(object) = cluster.get(plural, "x") {
                // Building the object's row for `kubectl get` must not panic.
                row(&registry::kinds()[kind_index], &object, cluster.now, IncludeObject::default());
            }
        }
    }
}

#[test]
fn the_total_size_of_admission_policies_is_limited() {
    let mut cluster = Cluster::new();
    // Each rule takes 100 KB, nearly all of it spaces. A large policy has ten rules.
    let rule = format!("{}true", " ".repeat(99_000));
    let policy = |name: usize, rules: usize| {
        let everything = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]});
        let rules = vec![json!({ "expression": rule }); rules];
        json!({"metadata": {"name": format!("p{name}")},
            "spec": {"matchConstraints": {"resourceRules": [everything]}, "validations": rules}})
    };
    let policies = "validatingadmissionpolicies";
    (0..4).for_each(|n| drop(cluster.create(policies, policy(n, 10))));
    let refused = cluster.send(&post(policies, policy(4, 10))).unwrap_err();
    assert!(
        refused.message.contains("because other requests read them"),
        "{refused}"
    );
    cluster.create(policies, policy(5, 1));
}

#[test]
fn the_terms_of_affinity_and_topology_spread_are_limited() {
    use crate::limits::INTER_POD_REQUIREMENTS_MAX;
    let create = |namespace_count: usize| {
        let namespaces: Vec<_> = (0..namespace_count).map(|n| format!("n{n}")).collect();
        let term = json!({"topologyKey": "a", "namespaces": namespaces});
        let mut pod = pod("p");
        pod["spec"]["affinity"]["podAntiAffinity"] =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
        Cluster::new().send(&post("pods", pod))
    };
    // The term itself counts too.
    create(INTER_POD_REQUIREMENTS_MAX - 1).unwrap();
    let refused = create(INTER_POD_REQUIREMENTS_MAX).unwrap_err();
    assert!(refused.message.contains("affinity to pods"), "{refused}");
}

#[test]
fn the_total_size_of_quotas_in_a_namespace_is_limited() {
    let mut cluster = Cluster::new();
    let hard_limits: Value = (0..200)
        .map(|n| (format!("count/k{n}.example.com"), json!("1")))
        .collect();
    let quota =
        |n: usize| json!({"metadata": {"name": format!("q{n}")}, "spec": {"hard": hard_limits}});
    (0..3).for_each(|n| drop(cluster.create("resourcequotas", quota(n))));
    // With a thousand such quotas, one write would rewrite eight megabytes. So their total size is limited.
    let refused = (3..60).find_map(|n| cluster.send(&post("resourcequotas", quota(n))).err());
    assert_eq!(refused.unwrap().code, 403);
}

#[test]
fn the_total_size_of_network_policies_in_a_namespace_is_limited() {
    let mut cluster = Cluster::new();
    let peers: Vec<Value> = (0..1_000)
        .map(|n| json!({"podSelector": {"matchLabels": {format!("k{n}"): "v"}}}))
        .collect();
    let policy = |n: usize| json!({"metadata": {"name": format!("p{n}")}, "spec": {"podSelector": {}, "ingress": [{"from": peers}]}});
    let policies = "networkpolicies";
    let refused = (0..30).find_map(|n| cluster.send(&post(policies, policy(n))).err());
    let refused = refused.unwrap();
    assert!(refused.message.contains("may have at most"), "{refused}");
}

#[test]
fn the_entries_in_the_rules_of_all_admission_policies_are_limited() {
    let mut cluster = Cluster::new();
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": vec!["a"; 997]});
    let spec = json!({"matchConstraints": {"resourceRules": vec![rule; 10]}, "validations": [{"expression": "true"}]});
    let policy = |name: &str| {
        post(
            "validatingadmissionpolicies",
            json!({"metadata": {"name": name}, "spec": spec}),
        )
    };
    cluster.send(&policy("a")).unwrap();
    cluster.send(&policy("b")).unwrap();
    let refused = cluster.send(&policy("c")).unwrap_err();
    assert!(refused.message.contains("may list at most"), "{refused}");
}

#[test]
fn the_total_size_of_roles_is_limited() {
    let rules =
        json!([{"verbs": ["v".repeat(1_000_000)], "apiGroups": [""], "resources": ["pods"]}]);
    let role = |n: usize| json!({"metadata": {"name": format!("r{n}")}, "rules": rules});
    // Each role takes 1 MB. The limits are 2 MiB for a namespace's Roles, and 8 MiB for the ClusterRoles.
    for (plural, accepted_count) in [("roles", 2), ("clusterroles", 8)] {
        let mut cluster = Cluster::new();
        let first_refused = (0..10).find(|n| cluster.send(&post(plural, role(*n))).is_err());
        assert_eq!(first_refused, Some(accepted_count), "{plural}");
    }
}

#[test]
fn the_total_size_of_the_roles_of_all_namespaces_is_limited() {
    let rules =
        json!([{"verbs": ["v".repeat(1_000_000)], "apiGroups": [""], "resources": ["pods"]}]);
    let mut cluster = Cluster::new();
    let first_refused = (0..10).find(|n| {
        let namespace = format!("n{n}");
        cluster.create("namespaces", json!({"metadata": {"name": namespace}}));
        let mut request = post("roles", json!({"metadata": {"name": "r"}, "rules": rules}));
        request.namespace = Some(namespace);
        cluster.send(&request).is_err()
    });
    assert_eq!(first_refused, Some(8));
}

#[test]
fn a_status_counts_towards_the_total_size_of_flow_schemas() {
    let mut cluster = Cluster::new();
    let meta = json!({"name": "a", "annotations": {"padding": "x".repeat(200_000)}});
    let spec = json!({"priorityLevelConfiguration": {"name": "level"}});
    cluster.create("flowschemas", json!({"metadata": meta, "spec": spec}));
    let condition = json!({"type": "A", "status": "True", "message": "x".repeat(100_000)});
    let change = json!({"status": {"conditions": [condition]}});
    let refused = cluster
        .send(&merge("flowschemas", "a/status", change))
        .unwrap_err();
    assert!(refused.message.contains("together may have"), "{refused}");
}

#[test]
fn a_long_list_is_refused_before_its_items_get_defaults_and_are_validated() {
    let containers = vec![json!({}); ITEMS_MAX + 1];
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": containers}});
    let refused = Cluster::new().send(&post("pods", pod)).unwrap_err();
    assert_eq!(
        refused.message,
        r#"Pod "p" is invalid: spec.containers: Invalid value: 1025: must have at most 1024 items"#
    );
}

/// Regression test: a provisioner's name could have 250 KB, and each claim of the class got three copies.
#[test]
fn the_name_of_a_provisioner_is_limited() {
    let create = |length| {
        let provisioner = format!("Example.com/{}", "p".repeat(length));
        let class = json!({"metadata": {"name": "c"}, "provisioner": provisioner});
        Cluster::new().send(&post("storageclasses", class))
    };
    create(63).unwrap();
    assert!(create(64).unwrap_err().message.contains("provisioner"));
}

#[test]
fn impersonated_users_share_a_few_queues() {
    let count_queues = |impersonator: Option<&str>| {
        let mut request = post("pods", pod("p"));
        request.options.impersonator = impersonator.map(str::to_owned);
        let names = (0..100).map(|n| {
            request.user = format!("user-{n}");
            request.queue_name()
        });
        names.collect::<std::collections::BTreeSet<_>>().len()
    };
    assert_eq!((count_queues(None), count_queues(Some("admin"))), (100, 4));
}

#[test]
fn a_schema_with_malformed_properties_or_defaults_in_metadata_is_refused() {
    let fields = json!({"deletionGracePeriodSeconds": {"type": "integer", "default": 1}});
    for (properties, expected) in [
        (json!([1]), "expected an object"),
        (
            json!({"metadata": {"type": "object", "properties": fields}}),
            "top-level metadata",
        ),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
        let definition = json!({"metadata": {"name": "things.a.test"}, "spec": {
            "group": "a.test", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        }});
        let refused = Cluster::new()
            .send(&post("customresourcedefinitions", definition))
            .unwrap_err();
        assert!(refused.message.contains(expected), "{refused}");
    }
}
