//! Tests how addresses and ports are allocated to Services. No two Services may get the same address or port.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::plan::allocation::{ADDRESS_KEY_PREFIX, NODE_PORT_KEY_PREFIX, allocated_keys, port_key};

const SERVICE_CIDRS: &str = "servicecidrs";

fn service(name: &str, spec: Value) -> Value {
    let mut object = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
    json_patch::merge(&mut object["spec"], &spec);
    object
}

fn validation_error(cluster: &mut Cluster, object: Value) -> String {
    let status = cluster.send(&post("services", object)).unwrap_err();
    assert_eq!(status.code, 422, "{status}");
    status.message
}

#[test]
fn a_service_gets_an_address_and_releases_it_on_deletion() {
    let mut cluster = Cluster::new();
    let created = cluster.create("services", service("a", json!({})));
    let address = created["spec"]["clusterIP"].as_str().unwrap().to_owned();
    assert!(address.starts_with("10.43."), "{address}");
    assert_eq!(created["spec"]["clusterIPs"], json!([address]));
    assert_eq!(created["spec"]["ipFamilies"], json!(["IPv4"]));
    assert_eq!(created["spec"]["ipFamilyPolicy"], "SingleStack");
    let ip_address = cluster.get("ipaddresses", &address).unwrap();
    assert_eq!(ip_address["spec"]["parentRef"]["name"], "a");
    let conflicting_service = service("b", json!({"clusterIP": address}));
    let why = validation_error(&mut cluster, conflicting_service.clone());
    assert!(
        why.contains("spec.clusterIPs") && why.contains("provided IP is already allocated"),
        "{why}"
    );
    let deletion = cluster.send(&delete("ipaddresses", &address, json!({})));
    assert_eq!(
        deletion.unwrap_err().code,
        403,
        "an IPAddress in use should not be deletable"
    );
    cluster.send(&delete("services", "a", json!({}))).unwrap();
    assert!(cluster.get("ipaddresses", &address).is_none());
    let created = cluster.create("services", conflicting_service);
    assert_eq!(created["spec"]["clusterIP"], json!(address));
    let outside_range = service("c", json!({"clusterIP": "10.44.0.1"}));
    assert!(validation_error(&mut cluster, outside_range).contains("not in a range"));
}

#[test]
fn a_node_port_belongs_to_one_service_until_it_is_released() {
    let mut cluster = Cluster::new();
    let dns_spec = json!({"type": "NodePort", "ports": [
        {"name": "u", "port": 53, "protocol": "UDP"}, {"name": "t", "port": 53}, {"name": "m", "port": 9153}]});
    let created = cluster.create("services", service("dns", dns_spec.clone()));
    let ports = &created["spec"]["ports"];
    let port = ports[0]["nodePort"].as_i64().unwrap();
    assert!((30_000..32_768).contains(&port));
    assert_eq!(
        ports[1]["nodePort"], port,
        "TCP and UDP should share a node port"
    );
    assert_ne!(ports[2]["nodePort"], port);
    let conflicting_service = service(
        "b",
        json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}),
    );
    let why = validation_error(&mut cluster, conflicting_service.clone());
    let expected = format!(
        "spec.ports[0].nodePort: Invalid value: {port}: provided port is already allocated"
    );
    assert!(why.contains(&expected), "{why}");
    let port_below_range = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 80}]});
    assert!(
        validation_error(&mut cluster, service("b", port_below_range))
            .contains("valid ports is 30000-32767")
    );
    // Sending the same manifest again changes nothing.
    let second_reply = cluster.send(&put("services", "dns", service("dns", dns_spec)));
    assert_eq!(body(&second_reply.unwrap()), created);
    let change = merge("services", "dns", json!({"spec": {"type": "ClusterIP"}}));
    let changed = body(&cluster.send(&change).unwrap());
    assert_eq!(changed["spec"]["ports"][0].get("nodePort"), None);
    assert_eq!(changed["spec"]["clusterIP"], created["spec"]["clusterIP"]);
    cluster.create("services", conflicting_service);
}

#[test]
fn changing_the_service_type_releases_or_allocates_addresses_and_ports() {
    let mut cluster = Cluster::new();
    let created = cluster.create("services", service("a", json!({"type": "NodePort"})));
    let address = created["spec"]["clusterIP"].as_str().unwrap();
    let change = json!({"spec": {"type": "ExternalName", "externalName": "db.example"}});
    let external_name_service = body(&cluster.send(&merge("services", "a", change)).unwrap());
    for field in ["clusterIP", "clusterIPs", "ipFamilies"] {
        assert_eq!(external_name_service["spec"].get(field), None, "{field}");
    }
    assert!(cluster.get("ipaddresses", address).is_none());
    let node_port_count =
        |cluster: &Cluster| cluster.store.view().range(NODE_PORT_KEY_PREFIX).count();
    assert_eq!(node_port_count(&cluster), 0);
    let change = json!({"spec": {"type": "NodePort", "externalName": null}});
    let restored = body(&cluster.send(&merge("services", "a", change)).unwrap());
    assert!(restored["spec"]["clusterIP"].is_string());
    assert!(restored["spec"]["ports"][0]["nodePort"].is_i64());
    assert_eq!(node_port_count(&cluster), 1);
}

#[test]
fn a_load_balancer_gets_a_health_check_port() {
    let mut cluster = Cluster::new();
    let spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": false});
    let created = cluster.create("services", service("a", spec));
    let health_port = created["spec"]["healthCheckNodePort"].as_i64().unwrap();
    assert_eq!(created["spec"]["ports"][0].get("nodePort"), None);
    assert!(cluster.store.view().get(&port_key(health_port)).is_some());
    let to_cluster_policy = json!({"spec": {"externalTrafficPolicy": "Cluster"}});
    let changed = body(
        &cluster
            .send(&merge("services", "a", to_cluster_policy))
            .unwrap(),
    );
    assert_eq!(changed["spec"].get("healthCheckNodePort"), None);
    assert!(cluster.store.view().get(&port_key(health_port)).is_none());
}

#[test]
fn a_dual_stack_service_needs_an_ipv4_and_an_ipv6_range() {
    let mut cluster = Cluster::new();
    let dual_stack = json!({"ipFamilyPolicy": "RequireDualStack"});
    let why = validation_error(&mut cluster, service("a", dual_stack.clone()));
    assert!(
        why.contains("not configured for dual-stack services"),
        "{why}"
    );
    let ranges = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.50.0.0/24", "fd00::/112"]}});
    cluster.create(SERVICE_CIDRS, ranges);
    let created = cluster.create("services", service("a", dual_stack));
    assert_eq!(created["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]));
    let addresses = created["spec"]["clusterIPs"].as_array().unwrap();
    assert!(addresses[0].as_str().unwrap().starts_with("10.50.0."));
    assert!(addresses[1].as_str().unwrap().starts_with("fd00::"));
    let ipv6_address = addresses[1].as_str().unwrap();
    let single_stack = json!({"spec": {"ipFamilyPolicy": "SingleStack"}});
    let changed = body(&cluster.send(&merge("services", "a", single_stack)).unwrap());
    assert_eq!(changed["spec"]["clusterIPs"], json!([addresses[0]]));
    assert!(cluster.get("ipaddresses", ipv6_address).is_none());
    let headless = cluster.create("services", service("b", json!({"clusterIP": "None"})));
    assert_eq!(headless["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]));
}

#[test]
fn one_of_two_simultaneous_creations_is_planned_again() {
    let mut cluster = Cluster::new();
    let create = |name| post("services", service(name, json!({"clusterIP": "10.43.0.7"})));
    let (first, second) = (
        cluster.plan(&create("a")).unwrap(),
        cluster.plan(&create("b")).unwrap(),
    );
    assert!(matches!(cluster.commit(&first), Outcome::Committed { .. }));
    assert!(matches!(cluster.commit(&second), Outcome::Conflict { .. }));
    assert!(second.retry_on_conflict);
    assert!(cluster.send(&create("b")).is_err());
}

/// Generates three numbers that describe a request. The first selects the operation, the second the Service, and the
/// third the address or port.
fn random_action() -> impl Strategy<Value = (u8, u8, u8)> {
    (0..6_u8, 0..4_u8, 1..5_u8)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// In each round, several requests are planned on the same state and then committed. Afterwards each address and
    /// port of a Service has exactly one allocation record in the store, and there are no other such records.
    #[test]
    fn no_two_services_share_an_address(rounds in prop::collection::vec(prop::collection::vec(random_action(), 1..4), 1..20)) {
        let mut cluster = Cluster::new();
        let range = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.50.0.0/29"]}});
        cluster.create(SERVICE_CIDRS, range);
        for concurrent_actions in rounds {
            let requests = concurrent_actions.into_iter().map(|(operation, index, number)| {
                let name = format!("s{index}");
                let address = format!("10.50.0.{number}");
                let port = 30_000 + i64::from(number);
                match operation {
                    0 => post("services", service(&name, json!({}))),
                    1 => post("services", service(&name, json!({"clusterIP": address}))),
                    2 => merge("services", &name, json!({"spec": {"type": "ExternalName", "externalName": "a.b"}})),
                    3 => merge("services", &name, json!({"spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}})),
                    4 => merge("services", &name, json!({"spec": {"type": "ClusterIP"}})),
                    _ => delete("services", &name, json!({})),
                }
            });
            let plans: Vec<_> = requests.filter_map(|request| cluster.plan(&request).ok()).collect();
            for plan in plans {
                cluster.commit(&plan);
            }
            let view = cluster.store.view();
            let kind = kind_of("services");
            let mut owners = BTreeMap::new();
            for (key, record) in view.range("services/") {
                let object: Value = serde_json::from_slice(&record.value).unwrap();
                for allocation_key in allocated_keys(kind, &object) {
                    let previous_owner = owners.insert(allocation_key.clone(), key.to_owned());
                    prop_assert!(previous_owner.is_none(), "{allocation_key} is allocated to both {key} and {previous_owner:?}");
                }
            }
            let stored_keys = view.range(ADDRESS_KEY_PREFIX).chain(view.range(NODE_PORT_KEY_PREFIX));
            let stored_keys: Vec<String> = stored_keys.map(|(key, _)| key.to_owned()).collect();
            prop_assert_eq!(stored_keys, owners.into_keys().collect::<Vec<_>>());
        }
    }
}

#[test]
fn the_total_size_of_service_cidrs_is_limited() {
    let mut cluster = Cluster::new();
    let large_service_cidr = |name: &str| {
        let meta = json!({"name": name, "annotations": {"a": "a".repeat(100_000)}});
        json!({"metadata": meta, "spec": {"cidrs": ["10.50.0.0/24"]}})
    };
    cluster.create(SERVICE_CIDRS, large_service_cidr("a"));
    let refused = cluster
        .send(&post(SERVICE_CIDRS, large_service_cidr("b")))
        .unwrap_err();
    assert!(refused.message.contains("all servicecidrs"), "{refused}");
}

#[test]
fn a_copied_ip_address_blocks_nothing_and_a_services_own_takes_a_label() {
    let mut cluster = Cluster::new();
    let created = cluster.create("services", service("a", json!({})));
    let address = created["spec"]["clusterIP"].as_str().unwrap();
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    cluster.patched("ipaddresses", address, label);
    let own = cluster.get("ipaddresses", address).unwrap();
    assert_eq!(own["metadata"]["labels"]["a"], "b");

    for (name, labels, is_kept) in [
        ("10.43.0.7", &own["metadata"]["labels"], false),
        ("10.43.0.8", &json!({"a": "b"}), true),
    ] {
        let copy = json!({"metadata": {"name": name, "labels": labels}, "spec": own["spec"]});
        cluster.create("ipaddresses", copy);
        assert_eq!(cluster.get("ipaddresses", name).is_some(), is_kept);
        let claimant = post("services", service("b", json!({"clusterIP": name})));
        assert_eq!(cluster.plan(&claimant).is_err(), is_kept);
    }
}

#[test]
fn a_restore_from_another_cluster_changes_neither_the_reported_version_nor_the_tokens() {
    use crate::ReportedVersion;
    use crate::plan::TOKENS_ANNOTATION;

    let mut cluster = Cluster::new();
    let annotations = json!({(ReportedVersion::ANNOTATION): "1.36", TOKENS_ANNOTATION: "true"});
    let meta = json!({"name": "kubernetes", "annotations": annotations});
    let range = json!({"metadata": meta, "spec": {"cidrs": ["10.43.0.0/16"]}});
    cluster.create(SERVICE_CIDRS, range);
    for theirs in [Value::Null, json!({(ReportedVersion::ANNOTATION): "1.34"})] {
        let change = json!({"metadata": {"annotations": theirs}});
        let range = cluster.patched(SERVICE_CIDRS, "kubernetes", change);
        assert_eq!(range["metadata"]["annotations"], annotations);
    }
}
