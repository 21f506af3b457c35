//! Tests which addresses LoadBalancers get.

use kagero_resource::cache::ingresses::SERVES_INGRESS;
use kagero_resource::cache::nodes::{CONTACT, INCARNATION, TERMINATION_NOTICE};
use kagero_resource::cache::ports::{EXCLUDED_LABEL, POOL_LABEL};
use serde_json::Value;

use super::*;
use crate::endpoints::EndpointSlices;
use crate::world::{Reconcile, World};

fn create_node(world: &mut World, name: &str, addresses: Value, labels: Value) {
    let ready = json!({"type": "Ready", "status": "True"});
    let status = json!({"conditions": [ready], "addresses": addresses});
    let meta = json!({"name": name, "labels": labels});
    world.create("nodes", json!({"metadata": meta, "status": status}));
}

fn create_service(world: &mut World, name: &str, spec: Value, labels: Value) {
    let mut merged_spec =
        json!({"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]});
    json_patch::merge(&mut merged_spec, &spec);
    let meta = json!({"name": name, "namespace": "default", "labels": labels});
    world.create("services", json!({"metadata": meta, "spec": merged_spec}));
}

fn ingress_ips(world: &World, name: &str) -> Vec<String> {
    let service = world.get(&format!("services/default/{name}")).unwrap();
    let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
    let ingress = ingress.into_iter().flatten();
    ingress
        .map(|entry| entry["ip"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn a_load_balancer_has_the_addresses_of_eligible_nodes() {
    let mut world = World::new();
    let internal_ip = |address: &str| json!({"type": "InternalIP", "address": address});
    let external_ip = json!({"type": "ExternalIP", "address": "192.0.2.1"});
    create_node(
        &mut world,
        "n1",
        json!([internal_ip("10.0.0.1"), external_ip]),
        json!({}),
    );
    create_node(
        &mut world,
        "n2",
        json!([internal_ip("10.0.0.2")]),
        json!({POOL_LABEL: "edge"}),
    );
    create_node(
        &mut world,
        "n3",
        json!([internal_ip("10.0.0.3")]),
        json!({EXCLUDED_LABEL: ""}),
    );
    create_service(&mut world, "all", json!({}), json!({}));
    create_service(&mut world, "edge", port(81), json!({POOL_LABEL: "edge"}));
    create_service(
        &mut world,
        "other",
        json!({"loadBalancerClass": "example.com/cloud"}),
        json!({}),
    );
    create_service(
        &mut world,
        "local",
        json!({"externalTrafficPolicy": "Local", "ports": [{"port": 82}]}),
        json!({}),
    );
    let controllers: [&dyn Controller; 2] = [&EndpointSlices, &LoadBalancers];
    world.settle(&controllers);
    assert_eq!(ingress_ips(&world, "all"), ["192.0.2.1", "10.0.0.2"]);
    assert_eq!(ingress_ips(&world, "edge"), ["10.0.0.2"]);
    assert_eq!(ingress_ips(&world, "other"), [""; 0]);
    assert_eq!(
        ingress_ips(&world, "local"),
        [""; 0],
        "a Service without pods should have no address"
    );
    let pod = json!({"metadata": {"name": "p", "namespace": "default", "labels": {"app": "local"}},
        "spec": {"containers": [{"name": "c", "image": "i"}]}});
    world.create("pods", pod);
    world.run_pod("p", "n2");
    world.merge("pods/default/p", json!({"status": {"podIP": "10.42.0.2"}}));
    world.settle(&controllers);
    assert_eq!(ingress_ips(&world, "local"), ["10.0.0.2"]);
    world.merge("nodes//n2", json!({"status": {"conditions": []}}));
    world.settle(&controllers);
    assert_eq!(ingress_ips(&world, "all"), ["192.0.2.1"]);
}

const BOTH: [&str; 2] = ["10.0.0.1", "10.0.0.2"];
const PENDING: [&str; 0] = [];

/// The nodes n1 and n2, each in a pool of its name.
fn two_nodes() -> World {
    let mut world = World::new();
    for (name, address) in ["n1", "n2"].into_iter().zip(BOTH) {
        let addresses = json!([{"type": "InternalIP", "address": address}]);
        create_node(&mut world, name, addresses, json!({POOL_LABEL: name}));
    }
    world
}

fn settled_ips(world: &mut World, name: &str) -> Vec<String> {
    world.settle(&[&EndpointSlices, &LoadBalancers]);
    ingress_ips(world, name)
}

fn add(world: &mut World, name: &str, spec: Value) -> Vec<String> {
    create_service(world, name, spec, json!({}));
    settled_ips(world, name)
}

fn port(number: u16) -> Value {
    json!({"ports": [{"port": number}]})
}

fn annotate(world: &mut World, node: &str, annotations: Value) {
    world.merge(
        &format!("nodes//{node}"),
        json!({"metadata": {"annotations": annotations}}),
    );
}

fn run_pod(world: &mut World, app: &str, node: &str, host_port: Option<u16>) {
    let container = json!({"name": "c", "image": "i"});
    let meta = json!({"name": app, "namespace": "default", "labels": {"app": app}});
    world.create(
        "pods",
        json!({"metadata": meta, "spec": {"containers": [container]}}),
    );
    world.run_pod(app, node);
    let container = json!({"name": "c", "ports": [{"containerPort": 80, "hostPort": host_port}]});
    world.merge(
        &format!("pods/default/{app}"),
        json!({"spec": {"containers": [container]}, "status": {"podIP": "10.42.0.2"}}),
    );
}

#[track_caller]
fn assert_one_event(world: &World, text: &str) {
    let matching = world.events.iter().filter(|event| event.contains(text));
    assert_eq!(matching.count(), 1, "{:?}", world.events);
}

#[test]
fn the_later_service_waits_until_the_port_is_free() {
    let mut world = two_nodes();
    assert_eq!(add(&mut world, "an-older", port(81)), BOTH);
    assert_eq!(add(&mut world, "holder", port(80)), BOTH);
    assert_eq!(
        add(
            &mut world,
            "udp",
            json!({"ports": [{"port": 80, "protocol": "UDP"}]})
        ),
        BOTH
    );
    world.patch("services/default/an-older", json!({"spec": port(80)}));
    assert_eq!(settled_ips(&mut world, "an-older"), PENDING);
    assert_one_event(&world, "80/TCP is used by the Service default/holder");
    world.patch(
        "services/default/holder",
        json!({"spec": {"type": "NodePort"}}),
    );
    assert_eq!(settled_ips(&mut world, "an-older"), BOTH);
    let former = world.get("services/default/holder").unwrap();
    assert_eq!(former["status"]["conditions"][0], Value::Null);
}

#[test]
fn services_on_different_nodes_share_a_port() {
    let mut world = two_nodes();
    let local = json!({"externalTrafficPolicy": "Local"});
    for (name, address) in ["n1", "n2"].into_iter().zip(BOTH) {
        run_pod(&mut world, name, name, None);
        assert_eq!(add(&mut world, name, local.clone()), [address]);
        let pooled = format!("pool-{name}");
        create_service(&mut world, &pooled, port(81), json!({POOL_LABEL: name}));
        assert_eq!(settled_ips(&mut world, &pooled), [address]);
    }
    run_pod(&mut world, "late", "n1", None);
    assert_eq!(add(&mut world, "late", local), PENDING);
    world.remove("pods/default/n1");
    assert_eq!(
        settled_ips(&mut world, "late"),
        PENDING,
        "a restart frees no port"
    );
    assert_eq!(ingress_ips(&world, "n2"), ["10.0.0.2"]);
}

#[test]
fn the_node_and_the_ingress_keep_their_ports() {
    let mut world = two_nodes();
    assert_eq!(add(&mut world, "early", port(443)), BOTH);
    annotate(
        &mut world,
        "n1",
        json!({SERVES_INGRESS: "0a", CONTACT: r#"{"api":"[::]:6443"}"#}),
    );
    assert_eq!(add(&mut world, "git", port(22)), PENDING);
    assert_one_event(&world, "22/TCP is used by the node itself");
    assert_eq!(add(&mut world, "api", port(6443)), ["10.0.0.2"]);
    assert_eq!(add(&mut world, "web", port(80)), PENDING);
    assert_one_event(&world, "80/TCP is used by the built-in Ingress");
    assert_eq!(ingress_ips(&world, "early"), BOTH);
    annotate(&mut world, "n1", json!({SERVES_INGRESS: null}));
    assert_eq!(settled_ips(&mut world, "web"), BOTH);
}

#[test]
fn host_ports_node_ports_and_external_ips_are_not_taken() {
    let mut world = two_nodes();
    run_pod(&mut world, "other", "n1", Some(80));
    run_pod(&mut world, "web", "n2", Some(80));
    assert_eq!(add(&mut world, "web", port(80)), ["10.0.0.2"]);
    world.remove("pods/default/other");
    assert_eq!(settled_ips(&mut world, "web"), BOTH);
    run_pod(&mut world, "late", "n1", Some(80));
    assert_eq!(settled_ips(&mut world, "web"), BOTH);
    add(
        &mut world,
        "fixed",
        json!({"type": "NodePort", "ports": [{"port": 81, "nodePort": 30001}]}),
    );
    world.merge(
        "services/default/fixed",
        json!({"spec": {"externalIPs": ["10.0.0.1"]}}),
    );
    assert_eq!(add(&mut world, "a", port(30001)), PENDING);
    assert_eq!(add(&mut world, "b", port(81)), ["10.0.0.2"]);
}

#[test]
fn a_node_with_a_notice_is_listed_only_if_no_other_is() {
    let mut world = two_nodes();
    let notice = json!({"incarnation": "0a", "since": world.now, "deadline": world.now});
    let notice = json!({INCARNATION: "0a", TERMINATION_NOTICE: notice.to_string()});
    annotate(&mut world, "n1", notice.clone());
    assert_eq!(add(&mut world, "web", port(80)), ["10.0.0.2"]);
    annotate(&mut world, "n2", notice);
    assert_eq!(settled_ips(&mut world, "web"), BOTH);
}

#[test]
fn an_upgrade_keeps_the_service_that_got_the_visitors_and_opens_no_address() {
    let mut world = two_nodes();
    for name in ["idle", "used"] {
        create_service(&mut world, name, port(80), json!({}));
        let status = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}});
        world.merge(
            &format!("services/default/{name}"),
            json!({ "status": status }),
        );
    }
    run_pod(&mut world, "used", "n1", None);
    world.settle(&[&EndpointSlices]);
    assert_eq!(add(&mut world, "new", port(81)), BOTH);
    assert_eq!(ingress_ips(&world, "idle"), PENDING);
    assert_eq!(ingress_ips(&world, "used"), BOTH);
    for (name, expected) in [("used", json!("node")), ("new", Value::Null)] {
        let service = world.get(&format!("services/default/{name}")).unwrap();
        assert_eq!(service["metadata"]["annotations"][LISTEN_ON], expected);
    }
}

#[test]
fn a_service_in_use_goes_on_without_a_reserved_port() {
    let mut world = two_nodes();
    annotate(&mut world, "n1", json!({SERVES_INGRESS: "0a"}));
    for (name, reserved, free) in [("git", 22, 3000), ("web", 80, 8080)] {
        let spec = json!({"ports": [{"name": "a", "port": reserved}, {"name": "b", "port": free}]});
        create_service(&mut world, name, spec, json!({}));
        let status = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}});
        world.merge(
            &format!("services/default/{name}"),
            json!({ "status": status }),
        );
        assert_eq!(settled_ips(&mut world, name), BOTH);
        assert_one_event(&world, &format!("but not {reserved}/TCP"));
        let service = world
            .cache
            .get::<Service>(&ObjectKey::new("default", name))
            .unwrap();
        let assigned = ports::assigned_ports(service.status.as_ref().unwrap());
        assert_eq!(assigned, Some(BTreeSet::from([ports::Port::tcp(free)])));
    }
}

#[test]
fn services_that_add_each_others_port_keep_their_own() {
    let mut world = two_nodes();
    assert_eq!(add(&mut world, "a", port(81)), BOTH);
    assert_eq!(add(&mut world, "b", port(82)), BOTH);
    let ports = json!([{"name": "a", "port": 81}, {"name": "b", "port": 82}]);
    for key in ["services/default/a", "services/default/b"] {
        world.patch(key, json!({"spec": {"ports": ports}}));
    }
    for (name, event) in [("a", "81/TCP, but not 82"), ("b", "82/TCP, but not 81")] {
        assert_eq!(settled_ips(&mut world, name), BOTH);
        assert_one_event(&world, event);
    }
}

#[test]
fn a_local_load_balancer_follows_slices_that_others_write() {
    let mut world = World::new();
    for (node, address) in [("n1", "10.0.0.1"), ("n2", "10.0.0.2")] {
        let addresses = json!([{"type": "InternalIP", "address": address}]);
        create_node(&mut world, node, addresses, json!({}));
    }
    let spec = json!({"externalTrafficPolicy": "Local", "selector": null});
    create_service(&mut world, "web", spec, json!({}));
    let labels = json!({"kubernetes.io/service-name": "web"});
    let slice = json!({
        "metadata": {"name": "mine", "namespace": "default", "labels": labels},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.42.1.2"], "nodeName": "n2"}],
    });
    world.create("endpointslices.discovery.k8s.io", slice);
    world.settle(&[&LoadBalancers]);
    assert_eq!(ingress_ips(&world, "web"), ["10.0.0.2"]);
}
