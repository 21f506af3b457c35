//! Tests the effect of LimitRanges, ResourceQuotas and PodSecurity levels on writes.

use super::*;

fn pod_with_cpu(name: &str, request: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": request}});
    pod
}

fn create_quota(cluster: &mut Cluster, name: &str, spec: Value) {
    cluster.create(
        "resourcequotas",
        json!({"metadata": {"name": name}, "spec": spec}),
    );
}

fn quota_usage(cluster: &Cluster, name: &str) -> Value {
    cluster.get("resourcequotas", name).unwrap()["status"]["used"].clone()
}

/// Tries to create the object, checks that the answer is `403 Forbidden`, and returns the error message.
fn forbidden_message(cluster: &mut Cluster, plural: &str, object: Value) -> String {
    let status = cluster.send(&post(plural, object)).unwrap_err();
    assert_eq!(
        (status.code, status.reason.as_str()),
        (403, "Forbidden"),
        "{status}"
    );
    status.message
}

/// Conformance: `limitrange-defaults`.
#[test]
fn a_limit_range_sets_default_resources_and_enforces_its_bounds() {
    let mut cluster = Cluster::new();
    let item = json!({"type": "Container", "min": {"cpu": "50m"}, "max": {"cpu": "500m"},
        "default": {"cpu": "300m"}, "defaultRequest": {"cpu": "100m"}});
    cluster.create(
        "limitranges",
        json!({"metadata": {"name": "l"}, "spec": {"limits": [item]}}),
    );
    let created = cluster.create("pods", pod("plain"));
    let resources = &created["spec"]["containers"][0]["resources"];
    assert_eq!(
        *resources,
        json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "300m"}})
    );
    assert_eq!(created["status"]["qosClass"], "Burstable");
    assert_eq!(
        forbidden_message(&mut cluster, "pods", pod_with_cpu("small", "10m")),
        "pods \"small\" is forbidden: minimum cpu usage per Container is 50m, but request is 10m"
    );
    let mut large_pod = pod("large");
    large_pod["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "600m"}});
    let why = forbidden_message(&mut cluster, "pods", large_pod);
    assert!(
        why.contains("[maximum cpu") || why.ends_with("but limit is 600m"),
        "{why}"
    );
    let lower_minimum = json!({"spec": {"limits": [{"type": "Container", "min": {"cpu": "5m"}}]}});
    cluster
        .send(&merge("limitranges", "l", lower_minimum))
        .unwrap();
    cluster.create("pods", pod_with_cpu("small", "10m"));
}

#[test]
fn a_pod_must_fit_into_the_quota() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod_with_cpu("before", "100m"));
    create_quota(
        &mut cluster,
        "q",
        json!({"hard": {"pods": "3", "requests.cpu": "1"}}),
    );
    cluster.create("pods", pod_with_cpu("a", "500m"));
    assert_eq!(
        quota_usage(&cluster, "q"),
        json!({"pods": "2", "requests.cpu": "600m"})
    );
    assert_eq!(
        forbidden_message(&mut cluster, "pods", pod_with_cpu("b", "500m")),
        "pods \"b\" is forbidden: exceeded quota: q, requested: requests.cpu=500m, used: requests.cpu=600m, limited: \
         requests.cpu=1"
    );
    assert_eq!(
        forbidden_message(&mut cluster, "pods", pod("c")),
        "pods \"c\" is forbidden: failed quota: q: must specify requests.cpu for: c"
    );
    let mut request = post("pods", pod_with_cpu("dry", "400m"));
    request.options.dry_run = true;
    cluster.send(&request).unwrap();
    cluster.create("pods", pod_with_cpu("d", "400m"));
    let why = forbidden_message(&mut cluster, "pods", pod_with_cpu("e", "0"));
    assert!(
        why.ends_with("requested: pods=1, used: pods=3, limited: pods=3"),
        "{why}"
    );
    let patch = json!({"spec": {"containers": [{"name": "c", "image": "i:1", "resources": {"requests": {"cpu": "9"}}}]}});
    assert_eq!(
        cluster.send(&merge("pods", "d", patch)).unwrap_err().code,
        422
    );
}

#[test]
fn a_quota_counts_services_and_their_node_ports() {
    let mut cluster = Cluster::new();
    let hard = json!({"services": "2", "services.nodeports": "1", "services.loadbalancers": "0"});
    create_quota(&mut cluster, "q", json!({ "hard": hard }));
    let service = |name: &str, service_type: &str| json!({"metadata": {"name": name}, "spec": {"type": service_type, "ports": [{"port": 80}]}});
    cluster.create("services", service("a", "NodePort"));
    cluster.create("services", service("b", "ClusterIP"));
    let expected =
        json!({"services": "2", "services.nodeports": "1", "services.loadbalancers": "0"});
    assert_eq!(quota_usage(&cluster, "q"), expected);
    let change = merge("services", "b", json!({"spec": {"type": "NodePort"}}));
    let why = cluster.send(&change).unwrap_err().message;
    assert!(
        why.contains("requested: services.nodeports=1, used: services.nodeports=1"),
        "{why}"
    );
    let relabel = merge("services", "b", json!({"metadata": {"labels": {"a": "b"}}}));
    cluster.send(&relabel).unwrap();
    assert_eq!(quota_usage(&cluster, "q"), expected);
}

#[test]
fn a_quota_counts_the_objects_of_each_kind() {
    let mut cluster = Cluster::new();
    let hard = json!({"configmaps": "1", "secrets": "1", "count/replicasets.apps": "1", "replicationcontrollers": "1",
        "requests.storage": "10", "persistentvolumeclaims": "1"});
    create_quota(&mut cluster, "q", json!({ "hard": hard }));
    for plural in [
        "configmaps",
        "secrets",
        "replicasets",
        "replicationcontrollers",
        "persistentvolumeclaims",
    ] {
        let object = |name: &str| match plural {
            "replicasets" | "replicationcontrollers" => workloads::object(plural, name),
            _ if is_storage_kind(plural) => {
                let mut claim = storage_object(plural);
                claim["metadata"] = json!({"name": name});
                claim
            }
            _ => json!({"metadata": {"name": name}}),
        };
        cluster.create(plural, object("a"));
        let why = forbidden_message(&mut cluster, plural, object("b"));
        assert!(
            why.contains("exceeded quota: q") && why.contains("=1, used: "),
            "{why}"
        );
    }
    assert_eq!(quota_usage(&cluster, "q")["requests.storage"], "1");
}

/// The test creates two pods, and one quota for each of four scopes. Each scope matches exactly one of the pods.
///
/// Conformance: `quota-scope-besteffort`, `quota-scope-terminating`.
#[test]
fn a_quota_with_a_scope_counts_only_the_pods_in_that_scope() {
    let mut cluster = Cluster::new();
    for scope in [
        "BestEffort",
        "NotBestEffort",
        "Terminating",
        "NotTerminating",
    ] {
        let spec = json!({"hard": {"pods": "5"}, "scopes": [scope]});
        create_quota(&mut cluster, &scope.to_lowercase(), spec);
    }
    cluster.create("pods", pod("plain"));
    let mut pod_with_deadline = pod_with_cpu("ends", "1");
    pod_with_deadline["spec"]["activeDeadlineSeconds"] = json!(60);
    cluster.create("pods", pod_with_deadline);
    for name in [
        "besteffort",
        "notbesteffort",
        "terminating",
        "notterminating",
    ] {
        assert_eq!(quota_usage(&cluster, name), json!({"pods": "1"}), "{name}");
    }
}

/// Two writes are planned on the same state, but the quota has room for only one. So only the first is committed. The
/// test also checks that a write conflicts if it was planned before the quota was created or changed.
#[test]
fn two_writes_cannot_both_use_the_rest_of_a_quota() {
    let mut cluster = Cluster::new();
    let outdated_plan = cluster.plan(&post("pods", pod("early"))).unwrap();
    create_quota(&mut cluster, "q", json!({"hard": {"pods": "1"}}));
    assert!(matches!(
        cluster.commit(&outdated_plan),
        Outcome::Conflict { .. }
    ));
    let plans = ["a", "b"].map(|name| cluster.plan(&post("pods", pod(name))).unwrap());
    assert!(matches!(
        cluster.commit(&plans[0]),
        Outcome::Committed { .. }
    ));
    assert!(matches!(
        cluster.commit(&plans[1]),
        Outcome::Conflict { .. }
    ));
    forbidden_message(&mut cluster, "pods", pod("b"));
    let outdated_plan = cluster
        .plan(&post("configmaps", json!({"metadata": {"name": "m"}})))
        .unwrap();
    let patch = json!({"spec": {"hard": {"configmaps": "1"}}});
    cluster.send(&merge("resourcequotas", "q", patch)).unwrap();
    assert!(matches!(
        cluster.commit(&outdated_plan),
        Outcome::Conflict { .. }
    ));
}

#[test]
fn a_write_is_charged_to_its_namespace_only_if_a_quota_counts_it() {
    let mut cluster = Cluster::new();
    let (create_config_map, create_pod) = (post("configmaps", json!({})), post("pods", pod("a")));
    let charged_namespace = |cluster: &Cluster, request: &Request| {
        super::super::charged_namespace(&cluster.store.view(), request).map(str::to_owned)
    };
    assert_eq!(charged_namespace(&cluster, &create_pod), None);
    create_quota(&mut cluster, "q", json!({"hard": {"requests.cpu": "1"}}));
    assert_eq!(
        charged_namespace(&cluster, &create_pod).as_deref(),
        Some("default")
    );
    assert_eq!(charged_namespace(&cluster, &create_config_map), None);
    assert_eq!(
        charged_namespace(&cluster, &merge("pods", "a", json!({}))),
        None
    );
}

#[test]
fn an_update_cannot_give_a_baseline_pod_access_to_the_cloud_metadata_service() {
    let mut cluster = Cluster::new();
    cluster.pod_security = PodSecurity::Baseline;
    cluster.create("pods", pod("a"));
    let annotate = |name: &str| {
        let annotations = json!({ name: "allow" });
        merge(
            "pods",
            "a",
            json!({"metadata": {"annotations": annotations}}),
        )
    };
    cluster.send(&annotate("example.com/other")).unwrap();
    let refused = cluster.send(&annotate("kagero.dev/metadata-service"));
    let refused = refused.unwrap_err();
    assert_eq!(refused.code, 403, "{refused}");
    cluster.pod_security = PodSecurity::Privileged;
    let allow_metadata_service = annotate("kagero.dev/metadata-service");
    cluster.send(&allow_metadata_service).unwrap();
}

#[test]
fn a_privileged_pod_needs_a_namespace_that_allows_it() {
    let mut cluster = Cluster::new();
    let mut host_pod = pod("first");
    host_pod["spec"]["hostPID"] = json!(true);
    cluster.create("pods", host_pod.clone());
    cluster.pod_security = PodSecurity::Baseline;
    host_pod["metadata"]["name"] = json!("second");
    assert_eq!(
        forbidden_message(&mut cluster, "pods", host_pod.clone()),
        "pods \"second\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostPID=true); to allow \
         it: kubectl label --overwrite namespace default pod-security.kubernetes.io/enforce=privileged"
    );
    let mut workload = deployment("d");
    workload["spec"]["template"]["spec"]["hostPID"] = json!(true);
    let reply = cluster.send(&post("deployments", workload)).unwrap();
    let expected = "would violate PodSecurity \"baseline:latest\": host namespaces (hostPID=true); to allow it: \
                    kubectl label --overwrite namespace default pod-security.kubernetes.io/enforce=privileged";
    assert!(
        reply.warnings.iter().any(|warning| warning == expected),
        "{:?}",
        reply.warnings
    );
    let reply = cluster.send(&merge("deployments", "d", json!({"spec": {"replicas": 2}})));
    assert!(
        reply.unwrap().warnings.is_empty(),
        "an unchanged template should give no warning"
    );
    // `kagero dev` runs the pod, and says what `kagero run` would need.
    cluster.pod_security = PodSecurity::Warn;
    let mut tried_pod = host_pod.clone();
    tried_pod["metadata"]["name"] = json!("tried");
    let warnings = cluster.send(&post("pods", tried_pod)).unwrap().warnings;
    assert_eq!(
        warnings,
        [expected.replace(
            "would violate",
            "allowed here, but by default `kagero run` refuses what violates"
        )]
    );
    cluster.send(&delete("pods", "tried", json!({}))).unwrap();
    cluster.pod_security = PodSecurity::Baseline;
    let set_level = |level: &str| {
        let labels = json!({"pod-security.kubernetes.io/enforce": level});
        merge(
            "namespaces",
            "default",
            json!({"metadata": {"labels": labels}}),
        )
    };
    cluster.send(&set_level("privileged")).unwrap();
    cluster.create("pods", host_pod);
    let warnings = cluster.send(&set_level("restricted")).unwrap().warnings;
    assert!(
        warnings[0].starts_with("existing pods in namespace \"default\" violate"),
        "{warnings:?}"
    );
    let why = forbidden_message(&mut cluster, "pods", pod("plain"));
    assert!(why.ends_with("enforce=baseline"), "{why}");
    let status = cluster.send(&set_level("none")).unwrap_err();
    assert_eq!(status.code, 422, "{status}");
}

#[test]
fn pods_in_kube_system_may_use_the_host() {
    let mut cluster = Cluster::new();
    cluster.create("namespaces", json!({"metadata": {"name": "kube-system"}}));
    cluster.pod_security = PodSecurity::Baseline;
    let mut host_network_pod = pod("agent");
    host_network_pod["metadata"]["namespace"] = json!("kube-system");
    host_network_pod["spec"]["hostNetwork"] = json!(true);
    let mut request = post("pods", host_network_pod);
    request.namespace = Some("kube-system".to_owned());
    assert_eq!(cluster.send(&request).unwrap().code, 201);
}
