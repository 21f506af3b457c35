//! Tests which routes the data plane receives for given Services and EndpointSlices.

mod load_balancers;
mod memory;

use kagero_interfaces::data_plane::{OVERLAY_PORT, WIREGUARD_PORT};
use kagero_pod_network::{Backends, Binding, DnsEndpoint, DnsPort, DnsService, Protocol};
use kagero_resource::ObjectKey;
use serde_json::{Value, json};

use super::routes::{NodeLocation, Routes, Service, health_check_port};
use super::slices::Slice;
use super::table::{ALL_BACKENDS_MAX, Changes, ServiceTable};

/// The routes of a Service, if no other Service uses any backends.
fn routes(service: &Service, slices: &[&Slice], location: &NodeLocation) -> Routes {
    super::routes::routes(service, slices, location, ALL_BACKENDS_MAX)
}

/// A Service with the address 10.43.0.20 and the port 80, named `http`; `overrides` is merged into its spec.
fn service(overrides: Value) -> Service {
    let mut spec = json!({
        "type": "ClusterIP", "clusterIP": "10.43.0.20", "clusterIPs": ["10.43.0.20"],
        "ports": [{"name": "http", "port": 80, "protocol": "TCP", "targetPort": 8080}],
    });
    json_patch::merge(&mut spec, &overrides);
    serde_json::from_value(json!({"metadata": {"name": "web"}, "spec": spec})).unwrap()
}

/// A slice whose endpoints listen on port 8080. For example, `(1, 2, "ready")` is a ready pod at `10.42.1.2` on node
/// n1.
fn slice(endpoints: &[(u8, u8, &str)]) -> Slice {
    let endpoint = |(node, last_octet, state): &(u8, u8, &str)| {
        let conditions = match *state {
            "ready" => json!({"ready": true, "serving": true, "terminating": false}),
            "starting" => json!({"ready": false, "serving": false, "terminating": false}),
            "terminating" => json!({"ready": false, "serving": true, "terminating": true}),
            "terminated" => json!({"ready": false, "serving": false, "terminating": true}),
            _ => json!({}),
        };
        json!({"addresses": [format!("10.42.{node}.{last_octet}")], "nodeName": format!("n{node}"),
            "zone": format!("z{node}"), "conditions": conditions})
    };
    let endpoints: Vec<_> = endpoints.iter().map(endpoint).collect();
    let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}], "endpoints": endpoints});
    serde_json::from_value(slice).unwrap()
}

/// Node n1 in zone z1. Its API address, 10.0.0.1:6443, is reserved, so no Service may use that address.
fn location() -> NodeLocation {
    NodeLocation {
        nodes: ["n1".to_owned()].into(),
        zone: Some("z1".to_owned()),
        reserved: [(([10, 0, 0, 1].into(), 6443), 1)].into(),
        ..NodeLocation::default()
    }
}

/// Formats each binding and its endpoints as a line, like `10.43.0.20:80 10.42.1.2:8080`. `*` means any node address.
fn lines(routes: &Routes) -> Vec<String> {
    let line = |(binding, backends): (&Binding, &Backends)| {
        let address = binding
            .address
            .map_or("*".to_owned(), |address| address.to_string());
        let endpoints = backends.endpoints.iter();
        let endpoints = endpoints.map(|(address, port)| format!(" {address}:{port}"));
        let sticky = if backends.sticky { " sticky" } else { "" };
        format!(
            "{address}:{}{}{sticky}",
            binding.port,
            endpoints.collect::<String>()
        )
    };
    routes.bindings.iter().map(line).collect()
}

fn route_lines(service: &Service, endpoints: &[(u8, u8, &str)]) -> Vec<String> {
    lines(&routes(service, &[&slice(endpoints)], &location()))
}

#[test]
fn all_ports_lead_to_the_ready_pods_or_else_to_the_others() {
    let mut whole = service(json!({"ports": []}));
    whole.metadata.has_all_ports = true;
    for (other, expected) in [
        ("ready", "10.43.0.20:0 10.42.2.3:0"),
        ("terminating", "10.43.0.20:0 10.42.2.3:0"),
        ("terminated", "10.43.0.20:0 10.42.1.2:0"),
    ] {
        let endpoints = [(1, 2, "starting"), (2, 3, other)];
        assert_eq!(route_lines(&whole, &endpoints), [expected], "{other}");
    }
}

#[test]
fn connections_go_to_ready_endpoints() {
    let plain = service(json!({}));
    let endpoints = [
        (1, 2, "ready"),
        (2, 3, "no conditions"),
        (2, 4, "starting"),
        (2, 5, "terminating"),
    ];
    assert_eq!(
        route_lines(&plain, &endpoints),
        ["10.43.0.20:80 10.42.1.2:8080 10.42.2.3:8080"]
    );
    assert!(
        route_lines(&plain, &[(1, 2, "starting")]).is_empty(),
        "without a ready endpoint, there should be no route"
    );
    let sticky = service(json!({"sessionAffinity": "ClientIP"}));
    assert_eq!(
        route_lines(&sticky, &[(1, 2, "ready")]),
        ["10.43.0.20:80 10.42.1.2:8080 sticky"]
    );
}

/// A hand-written slice with these addresses and ports `(name, number)`.
fn manual_slice(addresses: &[&str], ports: &[(&str, u16)]) -> Slice {
    let ports = ports
        .iter()
        .map(|(name, port)| json!({"name": name, "port": port}));
    let endpoints = addresses
        .iter()
        .map(|address| json!({"addresses": [address]}));
    let (ports, endpoints) = (ports.collect::<Value>(), endpoints.collect::<Value>());
    serde_json::from_value(json!({"addressType": "IPv4", "ports": ports, "endpoints": endpoints}))
        .unwrap()
}

/// A Service port reaches the endpoints of all slices, each at the port number that its own slice lists.
///
/// Conformance: `endpointslice-many-ips`, `endpointslice-many-ports`.
#[test]
fn a_service_port_reaches_the_endpoints_of_all_slices() {
    let plain = service(json!({}));
    let slices = [
        manual_slice(&["10.42.1.2"], &[("http", 8080)]),
        manual_slice(&["10.42.2.3"], &[("http", 9090)]),
    ];
    let merged_lines = lines(&routes(&plain, &[&slices[0], &slices[1]], &location()));
    assert_eq!(
        merged_lines,
        ["10.43.0.20:80 10.42.1.2:8080 10.42.2.3:9090"]
    );
    let ports = json!([{"name": "a", "port": 80}, {"name": "b", "port": 81}]);
    let two_ports = service(json!({ "ports": ports }));
    let slice = manual_slice(&["10.42.1.2"], &[("a", 8080), ("b", 9090)]);
    let actual = lines(&routes(&two_ports, &[&slice], &location()));
    assert_eq!(
        actual,
        [
            "10.43.0.20:80 10.42.1.2:8080",
            "10.43.0.20:81 10.42.1.2:9090"
        ]
    );
}

#[test]
fn a_service_with_many_ports_gets_fewer_endpoints_per_port() {
    let ports: Vec<Value> = (1..=1_000)
        .map(|port| json!({"name": format!("p{port}"), "port": port}))
        .collect();
    let many_ports = service(json!({ "ports": ports }));
    let addresses =
        (0..1_000).map(|n| json!({"addresses": [format!("10.42.{}.{}", n / 250, n % 250)]}));
    let mut endpoints: Vec<Value> = addresses.collect();
    endpoints[999]["nodeName"] = json!("n1");
    let slice = json!({"addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "p1", "port": 8080}]});
    let slice: Slice = serde_json::from_value(slice).unwrap();
    let routes = routes(&many_ports, &[&slice], &location());
    let [backends] = &routes.bindings.values().collect::<Vec<_>>()[..] else {
        panic!("exactly one port should have endpoints")
    };
    assert!((10..1_000).contains(&backends.endpoints.len()));
    let local_endpoint = ([10, 42, 3, 249].into(), 8080);
    assert!(
        backends.endpoints.contains(&local_endpoint),
        "a local pod should not be left out in favour of remote pods"
    );
    assert_eq!(routes.dropped_endpoints, 1_000 - backends.endpoints.len());
}

/// A Service may use the same port number for TCP and for UDP. Each protocol has its own binding.
///
/// Conformance: `service-tcp-udp-same-port`.
#[test]
fn tcp_and_udp_can_share_a_port_number() {
    let (tcp, udp) = (
        json!({"name": "t", "port": 80}),
        json!({"name": "u", "port": 80, "protocol": "UDP"}),
    );
    let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.42.1.2"]}],
        "ports": [{"name": "t", "port": 8080}, {"name": "u", "port": 8080, "protocol": "UDP"}]});
    let slice = serde_json::from_value(slice).unwrap();
    let protocols_of = |ports: Value| {
        let routes = routes(&service(json!({ "ports": ports })), &[&slice], &location());
        routes
            .bindings
            .keys()
            .map(|binding| binding.protocol)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        protocols_of(json!([tcp, udp])),
        [Protocol::Tcp, Protocol::Udp]
    );
    assert_eq!(protocols_of(json!([tcp])), [Protocol::Tcp]);
    assert_eq!(protocols_of(json!([udp])), [Protocol::Udp]);
}

#[test]
fn terminating_endpoints_serve_if_no_other_is_ready() {
    let endpoints = [
        (1, 2, "terminating"),
        (2, 3, "terminated"),
        (2, 4, "starting"),
    ];
    assert_eq!(
        route_lines(&service(json!({})), &endpoints),
        ["10.43.0.20:80 10.42.1.2:8080"]
    );
}

#[test]
fn external_addresses_and_node_ports_use_the_external_traffic_policy() {
    let overrides = json!({"type": "LoadBalancer", "externalIPs": ["192.0.2.7"], "externalTrafficPolicy": "Local",
        "ports": [{"name": "http", "port": 80, "protocol": "TCP", "nodePort": 30080}]});
    let mut balancer = service(overrides);
    balancer.status = serde_json::from_value(json!({"loadBalancer": {"ingress": [
        {"ip": "198.51.100.1"}, {"ip": "198.51.100.9", "ipMode": "Proxy"}, {"hostname": "lb.example"}]}})).unwrap();
    let endpoints = [(1, 2, "ready"), (2, 3, "ready")];
    let expected = [
        "*:30080 10.42.1.2:8080",
        "10.43.0.20:80 10.42.1.2:8080 10.42.2.3:8080",
        "192.0.2.7:80 10.42.1.2:8080",
        "198.51.100.1:80 10.42.1.2:8080",
    ];
    assert_eq!(route_lines(&balancer, &endpoints), expected);
    assert_eq!(
        route_lines(&balancer, &endpoints[1..]),
        ["10.43.0.20:80 10.42.2.3:8080"],
        "without a local endpoint, only the cluster IP should be routed"
    );
    let internal_local = service(json!({"internalTrafficPolicy": "Local"}));
    assert_eq!(
        route_lines(&internal_local, &endpoints),
        ["10.43.0.20:80 10.42.1.2:8080"]
    );
}

#[test]
fn health_check_counts_the_ready_pods_of_this_machine() {
    let endpoints = [
        (1, 2, "ready"),
        (1, 3, "starting"),
        (1, 4, "terminating"),
        (2, 5, "ready"),
    ];
    let health_check =
        |overrides| health_check_port(&service(overrides), &[&slice(&endpoints)], &location());
    assert_eq!(
        health_check(json!({"healthCheckNodePort": 31000})),
        Some((([0, 0, 0, 0], 31000).into(), 1))
    );
    assert_eq!(health_check(json!({})), None);
}

#[test]
fn prefer_close_prefers_endpoints_in_the_same_zone() {
    let prefer_close = service(json!({"trafficDistribution": "PreferClose"}));
    let endpoints = [(1, 2, "ready"), (2, 3, "ready")];
    assert_eq!(
        route_lines(&prefer_close, &endpoints),
        ["10.43.0.20:80 10.42.1.2:8080"]
    );
    assert_eq!(
        route_lines(&prefer_close, &endpoints[1..]),
        ["10.43.0.20:80 10.42.2.3:8080"]
    );
}

#[test]
fn the_same_node_is_preferred_to_the_same_zone_only_on_request() {
    // Node n2 is on this machine, but its endpoints name another zone.
    let location = NodeLocation {
        nodes: ["n2".to_owned()].into(),
        ..location()
    };
    let endpoints = [(2, 2, "ready"), (1, 3, "ready"), (3, 4, "ready")];
    for (preference, first, chosen) in [
        ("PreferSameNode", 0, "10.42.2.2"),
        ("PreferSameNode", 1, "10.42.1.3"),
        ("PreferSameNode", 2, "10.42.3.4"),
        ("PreferSameZone", 0, "10.42.1.3"),
    ] {
        let service = service(json!({ "trafficDistribution": preference }));
        let found = routes(&service, &[&slice(&endpoints[first..])], &location);
        assert_eq!(lines(&found), [format!("10.43.0.20:80 {chosen}:8080")]);
    }
}

/// The DNS records of a Service with a cluster IP, of a headless Service, and of an `ExternalName` Service.
///
/// Conformance: `dns-externalname`.
#[test]
fn each_type_of_service_gets_its_dns_record() {
    let port = |port| DnsPort {
        name: "http".to_owned(),
        protocol: Protocol::Tcp,
        port,
    };
    let routes_of =
        |service: Service, state| routes(&service, &[&slice(&[(1, 2, state)])], &location());
    let cluster_ip = DnsService::ClusterIp {
        addresses: vec![[10, 43, 0, 20].into()],
        ports: vec![port(80)],
    };
    assert_eq!(
        routes_of(service(json!({})), "starting").dns_record,
        Some(cluster_ip)
    );
    let headless = || service(json!({"clusterIP": "None", "clusterIPs": ["None"]}));
    let actual = routes_of(headless(), "ready");
    let endpoint = DnsEndpoint {
        address: [10, 42, 1, 2].into(),
        hostname: None,
        ports: vec![[port(8080)].into()],
    };
    assert_eq!(
        actual.dns_record,
        Some(DnsService::Headless(vec![endpoint]))
    );
    assert!(actual.bindings.is_empty());
    assert_eq!(
        routes_of(headless(), "starting").dns_record,
        Some(DnsService::Headless(vec![]))
    );
    let external = json!({"type": "ExternalName", "externalName": "db.example", "clusterIP": null, "clusterIPs": null});
    let actual = routes_of(service(external), "ready");
    assert_eq!(
        actual.dns_record,
        Some(DnsService::ExternalName("db.example".to_owned()))
    );
    assert!(actual.bindings.is_empty());
}

#[test]
fn only_differences_are_sent_and_an_address_has_one_owner() {
    let mut table = ServiceTable::new(u64::MAX);
    // Gives a Service one pod on `node`, or deletes the Service if `node` is `None`. Returns the changed routes.
    let mut set = |name: &str, node: Option<u8>| {
        let mut changes = Changes::default();
        let routes = node.map(|node| {
            let external_only =
                json!({"clusterIP": null, "clusterIPs": null, "externalIPs": ["192.0.2.7"]});
            let external_service = service(external_only);
            routes(
                &external_service,
                &[&slice(&[(node, 2, "ready")])],
                &location(),
            )
        });
        let key = ObjectKey::new("default", name);
        table.set(&key, routes.unwrap_or_default(), &mut changes);
        lines(&Routes {
            bindings: changes.services,
            ..Routes::default()
        })
    };
    assert_eq!(set("b", Some(1)), ["192.0.2.7:80 10.42.1.2:8080"]);
    assert!(set("b", Some(1)).is_empty());
    assert_eq!(
        set("a", Some(2)),
        ["192.0.2.7:80 10.42.2.2:8080"],
        "the first Service by name should own the address"
    );
    assert!(set("b", Some(3)).is_empty());
    assert_eq!(
        set("a", None),
        ["192.0.2.7:80 10.42.3.2:8080"],
        "the next Service should take over the address"
    );
    assert_eq!(set("b", None), ["192.0.2.7:80"], "no backend should remain");
}

/// A user who may write a Service could try to steal the address of another Service or of a node, as in CVE-2020-8554.
#[test]
fn a_service_cannot_take_the_address_of_another_service_or_of_a_node() {
    let mut table = ServiceTable::new(u64::MAX);
    let mut changes = Changes::default();
    let mut set = |namespace: &str, spec: Value, node: u8| {
        let routes = routes(
            &service(spec),
            &[&slice(&[(node, 2, "ready")])],
            &location(),
        );
        table.set(&ObjectKey::new(namespace, "web"), routes, &mut changes);
    };
    let thief = json!({"clusterIP": "10.43.0.66", "clusterIPs": ["10.43.0.66"], "externalIPs": ["10.43.0.20"]});
    set("a-thief", thief.clone(), 6);
    set("default", json!({}), 1);
    set("a-thief", thief, 7);
    let sent = lines(&Routes {
        bindings: changes.services,
        ..Routes::default()
    });
    assert_eq!(
        sent,
        [
            "10.43.0.20:80 10.42.1.2:8080",
            "10.43.0.66:80 10.42.7.2:8080"
        ]
    );
    let ports = json!([{"name": "http", "port": 6443}]);
    let node_thief = service(json!({"externalIPs": ["10.0.0.1", "10.0.0.2"], "ports": ports}));
    assert_eq!(
        route_lines(&node_thief, &[(1, 2, "ready")]),
        [
            "10.0.0.2:6443 10.42.1.2:8080",
            "10.43.0.20:6443 10.42.1.2:8080"
        ]
    );
}

#[test]
fn each_address_is_routed_to_the_endpoints_of_its_ip_family() {
    let ipv6_slice = json!({"addressType": "IPv6", "ports": [{"name": "http", "port": 8080}],
        "endpoints": [{"addresses": ["fd42::2"], "nodeName": "n1"}]});
    let slices = [
        &slice(&[(1, 2, "ready")]),
        &serde_json::from_value(ipv6_slice).unwrap(),
    ];
    let service_with = |addresses: Value| {
        service(
            json!({"clusterIPs": addresses, "externalIPs": ["2001:db8::1"], "healthCheckNodePort": 31000,
            "ports": [{"name": "http", "port": 80, "nodePort": 30080}]}),
        )
    };
    let dual_stack = service_with(json!(["10.43.0.20", "fd43::20"]));
    let expected = [
        "*:30080 10.42.1.2:8080 fd42::2:8080",
        "10.43.0.20:80 10.42.1.2:8080",
        "2001:db8::1:80 fd42::2:8080",
        "fd43::20:80 fd42::2:8080",
    ];
    assert_eq!(lines(&routes(&dual_stack, &slices, &location())), expected);
    let health_address = "[::]:31000".parse().unwrap();
    assert_eq!(
        health_check_port(&dual_stack, &slices, &location()),
        Some((health_address, 1))
    );
    let ipv4_routes = routes(&service_with(json!(["10.43.0.20"])), &slices, &location());
    assert_eq!(lines(&ipv4_routes), ["*:30080 10.42.1.2:8080", expected[1]]);
}

/// A node opens these ports only when it first needs them. Without the reservation, a Service could take them first.
#[test]
fn the_pod_network_ports_are_reserved() {
    let addresses = json!([{"type": "InternalIP", "address": "10.0.0.1"}]);
    let node = json!({"metadata": {"name": "n1"}, "status": {"addresses": addresses}});
    let reserved = super::reserved_ports(&serde_json::from_value(node).unwrap());
    for port in [OVERLAY_PORT, WIREGUARD_PORT] {
        assert!(reserved.contains(&([10, 0, 0, 1].into(), port)), "{port}");
    }
}

#[test]
fn at_the_backend_limit_only_services_with_many_addresses_lose_endpoints() {
    let endpoints: Vec<_> = (1..=100)
        .map(|last_octet| (2, last_octet, "ready"))
        .collect();
    let slice = slice(&endpoints);
    let external: Vec<_> = (1..=100)
        .map(|last_octet| format!("192.0.2.{last_octet}"))
        .collect();
    let (small, large) = (
        service(json!({})),
        service(json!({ "externalIPs": external })),
    );
    let without_free_backends =
        |service: &Service| super::routes::routes(service, &[&slice], &location(), 0);
    assert_eq!(without_free_backends(&small).dropped_endpoints, 0);
    // A Service may always have 16 backends for each of its 100 endpoints.
    assert!((101..=1_600).contains(&without_free_backends(&large).backend_count()));

    let (mut table, mut changes) = (ServiceTable::new(u64::MAX), Changes::default());
    let [key, other] = ["a", "b"].map(|name| ObjectKey::new("default", name));
    table.set(&key, routes(&large, &[&slice], &location()), &mut changes);
    assert_eq!(table.free_backends(&key), ALL_BACKENDS_MAX);
    // The large Service has 101 addresses with 100 endpoints each.
    assert_eq!(table.free_backends(&other), ALL_BACKENDS_MAX - 101 * 100);
    table.set(&key, Routes::default(), &mut changes);
    assert_eq!(table.free_backends(&other), ALL_BACKENDS_MAX);
}

#[test]
fn at_the_binding_limit_a_service_keeps_its_cluster_ip() {
    let external: Vec<_> = (0..999)
        .map(|n| format!("9.0.{}.{}", n / 250, n % 250))
        .collect();
    let large = service(json!({ "externalIPs": external }));
    let wanted = routes(&large, &[&slice(&[(1, 2, "ready")])], &location());
    let mut table = ServiceTable::new(u64::MAX);
    let mut set = |number: usize| {
        let (key, mut limited) = (
            ObjectKey::new("default", number.to_string()),
            wanted.clone(),
        );
        table.limit_bindings(&key, &mut limited);
        table.set(&key, limited.clone(), &mut Changes::default());
        limited
    };
    for number in (0..100).chain([0]) {
        assert_eq!(set(number).bindings.len(), 1_000);
    }
    let limited = set(100);
    assert_eq!((limited.bindings.len(), limited.dropped_endpoints), (16, 1));
    assert!(lines(&limited).contains(&"10.43.0.20:80 10.42.1.2:8080".to_owned()));
}

#[test]
fn an_address_stays_reserved_while_any_node_lists_it() {
    let mut location = NodeLocation::default();
    let ssh = [(std::net::IpAddr::from([10, 0, 0, 1]), 22)];
    assert!(location.replace_reserved(&[], &ssh));
    assert!(
        !location.replace_reserved(&ssh, &ssh),
        "an unchanged Node changes nothing"
    );
    assert!(!location.replace_reserved(&[], &ssh), "already reserved");
    assert!(!location.replace_reserved(&ssh, &[]));
    assert!(location.replace_reserved(&ssh, &[]));
    assert!(location.reserved.is_empty());
}
