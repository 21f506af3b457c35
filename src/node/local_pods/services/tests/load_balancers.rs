//! Tests at which addresses, and for which clients, a node forwards a LoadBalancer.

use kagero_resource::cache::ports::{LISTEN_ON, POOL_LABEL, PORTS_ASSIGNED, SOURCE_RANGES};

use super::*;

/// The routes of a LoadBalancer that has port 80 and lists 203.0.113.2, after `patch`. The node has the address 10.0.0.1,
/// and its machine also has 192.168.0.1.
fn balancer_routes(patch: Value) -> Routes {
    let mut service = json!({
        "spec": {"type": "LoadBalancer", "ports": [{"name": "http", "port": 80}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.2"}]}, "conditions": [{"type": PORTS_ASSIGNED,
            "status": "True", "message": "80/TCP, 6443/TCP", "reason": "Assigned", "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
    });
    json_patch::merge(&mut service, &patch);
    let location = NodeLocation {
        node_labels: vec![serde_json::from_value(json!({})).unwrap()],
        node_addresses: [[10, 0, 0, 1].into()].into(),
        machine_addresses: vec![[192, 168, 0, 1].into()],
        ..location()
    };
    routes(
        &serde_json::from_value(service).unwrap(),
        &[&slice(&[(1, 2, "ready")])],
        &location,
    )
}

#[test]
fn a_node_forwards_at_its_machines_addresses_even_if_it_is_not_listed() {
    let port = |port: u16| json!({"spec": {"ports": [{"name": "http", "port": port}]}});
    for (patch, expected) in [
        (json!({}), "10.0.0.1 192.168.0.1 203.0.113.2"),
        (
            json!({"metadata": {"annotations": {LISTEN_ON: "node\n"}}}),
            "10.0.0.1 203.0.113.2",
        ),
        (
            json!({"metadata": {"labels": {POOL_LABEL: "edge"}}}),
            "203.0.113.2",
        ),
        (json!({"status": {"conditions": null}}), "203.0.113.2"),
        (json!({"status": null}), ""),
        (port(6443), "203.0.113.2"),
        (port(81), ""),
    ] {
        let bindings = balancer_routes(patch.clone()).bindings.into_keys();
        let addresses: Vec<_> = bindings
            .map(|one| one.address.unwrap().to_string())
            .collect();
        assert_eq!(addresses.join(" "), expected, "{patch}");
    }
}

#[test]
fn source_ranges_restrict_only_the_load_balancers_addresses() {
    let (mut table, key) = (
        ServiceTable::new(u64::MAX),
        ObjectKey::new("default", "web"),
    );
    for (field, annotation, expected, admits_itself) in [
        (
            json!([" 10.1.2.3/8", "fd00::1/64"]),
            "1.0.0.0/8",
            "10.0.0.0/8 fd00::/64",
            true,
        ),
        (
            json!([]),
            "1.0.0.0/8,\r\n2.0.0.0/8\n",
            "1.0.0.0/8 2.0.0.0/8",
            false,
        ),
        (json!([]), "office", "", false),
    ] {
        let spec = json!({"loadBalancerSourceRanges": field, "clusterIP": "10.43.0.20", "externalIPs": ["192.0.2.7"],
            "ports": [{"name": "http", "port": 80, "nodePort": 30080}]});
        let routes = balancer_routes(
            json!({"metadata": {"annotations": {SOURCE_RANGES: annotation}}, "spec": spec}),
        );
        let mut changes = Changes::default();
        table.set(&key, routes, &mut changes);
        assert_eq!(changes.restrictions.len(), 3);
        for (binding, sources) in &changes.restrictions {
            let ranges: Vec<_> = sources.ranges.iter().map(ToString::to_string).collect();
            assert_eq!(
                (&*ranges.join(" "), sources.admits_itself),
                (expected, admits_itself)
            );
            assert!(changes.services.contains_key(binding));
        }
    }
}

#[test]
fn source_ranges_that_do_not_fit_into_memory_close_the_load_balancer() {
    let spec =
        json!({"clusterIP": "10.43.0.20", "loadBalancerSourceRanges": vec!["1.0.0.0/8"; 1_000]});
    let mut routes = balancer_routes(json!({ "spec": spec }));
    ServiceTable::new(1 << 20).limit_memory(&ObjectKey::new("default", "web"), &mut routes);
    assert_eq!(lines(&routes), ["10.43.0.20:80 10.42.1.2:8080"]);
    assert_eq!(routes.dropped_endpoints, 1);
}

#[test]
fn a_service_that_names_an_address_of_the_machine_keeps_it() {
    let (mut table, mut changes) = (ServiceTable::new(u64::MAX), Changes::default());
    let named = service(json!({"externalIPs": ["192.168.0.1"]}));
    let named = routes(&named, &[&slice(&[(2, 2, "ready")])], &location());
    table.set(&ObjectKey::new("default", "b"), named, &mut changes);
    table.set(
        &ObjectKey::new("default", "a"),
        balancer_routes(json!({})),
        &mut changes,
    );
    let sent = lines(&Routes {
        bindings: changes.services,
        ..Routes::default()
    });
    assert!(
        sent.contains(&"192.168.0.1:80 10.42.2.2:8080".to_owned()),
        "{sent:?}"
    );
}
