//! Tests of Services with real connections: load balancing, refusal, and changes of endpoints.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use super::lab::{Machine, ask_udp};
use crate::netlink::nftables::{Nftables, Transaction};
use crate::{Backends, Binding, IpFamily, PodNetwork, Protocol, Services};

/// The ClusterIP and port of the Service under test.
const WEB: &str = "10.43.0.20:80";
/// Session affinity is on.
const STICKY: bool = true;
/// Session affinity is off.
const NOT_STICKY: bool = false;

/// A node with the pods 10.42.1.2, .3 and .4, which are named "2", "3" and "4". Each pod answers `NAME saw
/// CLIENT_ADDRESS` at port 8080, by TCP and UDP.
struct Node {
    machine: Machine,
    outside: Machine,
    pods: Vec<Machine>,
    network: PodNetwork,
    services: Services,
}

impl Node {
    fn new() -> Self {
        let (node, outside) = Machine::node_and_outside();
        let network = node.open_network("10.42.1.0/24", "a");
        let pods = ["2", "3", "4"].map(|name| {
            let pod = Machine::new();
            network.attach(&pod.path(), name, None).unwrap();
            pod.serve("0.0.0.0:8080", name);
            pod.serve_udp("0.0.0.0:8080", name);
            pod
        });
        let mut services = open_services(&node, &network);
        services.replace(&BTreeMap::new()).unwrap();
        Self {
            machine: node,
            outside,
            pods: pods.into(),
            network,
            services,
        }
    }

    /// Sets a Service's endpoints, each given by the last octet of its address. `sticky` turns on session affinity.
    fn set_endpoints(&mut self, binding: Binding, endpoints: &[u8], sticky: bool) {
        self.services
            .update(&BTreeMap::from([(binding, backends(endpoints, sticky))]))
            .unwrap();
    }
}

fn open_services(node: &Machine, network: &PodNetwork) -> Services {
    node.run(|| Services::open("10.43.0.0/16".parse().unwrap(), network.gateway()))
        .unwrap()
}

fn backends(endpoints: &[u8], sticky: bool) -> Backends {
    let endpoints = endpoints
        .iter()
        .map(|last| ([10, 42, 1, *last].into(), 8080))
        .collect();
    Backends { endpoints, sticky }
}

fn binding_at(address: &str, protocol: Protocol) -> Binding {
    let (address, port) = address.split_once(':').unwrap();
    Binding {
        address: address.parse().ok(),
        protocol,
        port: port.parse().unwrap(),
    }
}

/// Connects many times, and returns the servers that answered.
fn answering_servers(client: &Machine, server: &str) -> BTreeSet<String> {
    let name = |answer: String| answer.split(' ').next().unwrap().to_owned();
    (0..40).map(|_| name(client.ask(server).unwrap())).collect()
}

fn names<const N: usize>(names: [&str; N]) -> BTreeSet<String> {
    names.map(str::to_owned).into()
}

#[test]
fn new_connections_avoid_some_addresses_but_never_the_last_endpoint() {
    const ONLY: &str = "10.43.0.21:80";
    let mut node = Node::new();
    node.set_endpoints(binding_at(WEB, Protocol::Udp), &[3], NOT_STICKY);
    let flow = node.machine.udp_to(WEB);
    assert!(ask_udp(&flow).unwrap().starts_with('3'));
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        node.set_endpoints(binding_at(WEB, protocol), &[2, 3], NOT_STICKY);
    }
    node.set_endpoints(binding_at(ONLY, Protocol::Tcp), &[3], NOT_STICKY);
    let third = [10, 42, 1, 3].into();
    node.services.avoid(vec![third..=third]).unwrap();
    assert_eq!(answering_servers(&node.machine, WEB), names(["2"]));
    assert_eq!(answering_servers(&node.machine, ONLY), names(["3"]));
    assert!(ask_udp(&flow).unwrap().starts_with('3'), "a flow stays");
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2, 3, 4], NOT_STICKY);
    assert_eq!(answering_servers(&node.machine, WEB), names(["2", "4"]));
    assert_eq!(node.services.addresses_in_use().unwrap(), [third; 2]);
    node.services.avoid(Vec::new()).unwrap();
    assert_eq!(
        answering_servers(&node.machine, WEB),
        names(["2", "3", "4"])
    );
    assert!(
        node.services.addresses_in_use().unwrap().is_empty(),
        "all are local"
    );
}

#[test]
fn a_connection_that_a_silent_endpoint_has_not_answered_goes_to_another() {
    let mut node = Node::new();
    let web = binding_at(WEB, Protocol::Tcp);
    node.pods[1].sh("nft 'add table ip off; add chain ip off in { type filter hook input priority 0; policy drop; }'");
    node.set_endpoints(web, &[3], NOT_STICKY);
    let Node {
        machine, services, ..
    } = &mut node;
    let answer = std::thread::scope(|scope| {
        let asking = scope.spawn(|| machine.ask_within(WEB, Duration::from_secs(20)));
        while machine.sh("ss -Htn state syn-sent").is_empty() {
            assert!(!asking.is_finished(), "the endpoint is not silent");
        }
        let third = [10, 42, 1, 3].into();
        services.avoid(vec![third..=third]).unwrap();
        let changes = BTreeMap::from([(web, backends(&[2, 3], NOT_STICKY))]);
        services.update(&changes).unwrap();
        asking.join().unwrap()
    });
    assert!(answer.unwrap().starts_with('2'));
}

#[test]
fn connections_are_balanced_among_the_endpoints() {
    let mut node = Node::new();
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2, 3, 4], NOT_STICKY);
    assert_eq!(
        answering_servers(&node.pods[0], WEB),
        names(["2", "3", "4"]),
        "a pod reaches all endpoints, including itself"
    );
    assert_eq!(
        answering_servers(&node.machine, WEB),
        names(["2", "3", "4"]),
        "the host reaches all endpoints"
    );
    assert_eq!(
        node.machine
            .ask(WEB)
            .unwrap()
            .split_once(" saw ")
            .unwrap()
            .1,
        "10.42.1.1",
        "the host connects from its gateway address"
    );

    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[3], NOT_STICKY);
    assert_eq!(answering_servers(&node.pods[0], WEB), names(["3"]));
    assert_eq!(
        node.pods[0].ask(WEB).unwrap(),
        "3 saw 10.42.1.2",
        "the client's address is kept"
    );
}

#[test]
fn a_service_without_endpoints_refuses_at_once() {
    let mut node = Node::new();
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2], NOT_STICKY);
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[], NOT_STICKY);
    for client in [&node.pods[0], &node.machine] {
        // The kernel limits the rate of ICMP errors. Make many attempts, to show that the refusals do not depend on
        // ICMP.
        for address in [WEB, "10.43.0.20:81", "10.43.9.9:80"].repeat(10) {
            assert_eq!(
                client.ask(address).unwrap_err().kind(),
                ErrorKind::ConnectionRefused,
                "{address}"
            );
        }
    }
}

#[test]
fn a_node_port_is_reached_from_outside_and_by_localhost() {
    let mut node = Node::new();
    node.set_endpoints(
        Binding {
            address: None,
            protocol: Protocol::Tcp,
            port: 30080,
        },
        &[2, 3],
        NOT_STICKY,
    );
    assert_eq!(
        answering_servers(&node.outside, "198.51.100.1:30080"),
        names(["2", "3"])
    );
    assert_eq!(
        answering_servers(&node.machine, "127.0.0.1:30080"),
        names(["2", "3"])
    );
    assert_eq!(
        answering_servers(&node.pods[2], "198.51.100.1:30080"),
        names(["2", "3"])
    );
    let answer = node.outside.ask("198.51.100.1:30080").unwrap();
    assert!(
        answer.ends_with(" saw 198.51.100.2"),
        "the client's address is kept: {answer}"
    );
}

/// With session affinity, a client always reaches the same endpoint, at a ClusterIP and at a node port.
///
/// Conformance: `service-affinity-clusterip`, `service-affinity-nodeport`.
#[test]
fn session_affinity_keeps_a_client_on_one_endpoint() {
    let mut node = Node::new();
    let node_port = Binding {
        address: None,
        protocol: Protocol::Tcp,
        port: 30080,
    };
    node.set_endpoints(node_port, &[2, 3, 4], STICKY);
    assert_eq!(
        answering_servers(&node.pods[0], "198.51.100.1:30080").len(),
        1
    );
    assert_eq!(
        answering_servers(&node.outside, "198.51.100.1:30080").len(),
        1
    );
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2, 3, 4], STICKY);
    let before = answering_servers(&node.pods[0], WEB);
    assert_eq!(before.len(), 1);
    let unused_endpoint = [2, 3, 4]
        .into_iter()
        .find(|last| !before.contains(&last.to_string()))
        .unwrap();
    let remaining: Vec<_> = [2, 3, 4]
        .into_iter()
        .filter(|last| *last != unused_endpoint)
        .collect();
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &remaining, STICKY);
    assert_eq!(
        answering_servers(&node.pods[0], WEB),
        before,
        "removing another endpoint does not move a sticky client"
    );
}

#[test]
fn udp_flows_move_away_from_a_removed_endpoint() {
    let mut node = Node::new();
    let dns = binding_at("10.43.0.10:53", Protocol::Udp);
    node.set_endpoints(dns, &[2], NOT_STICKY);
    let client = node.pods[2].udp_to("10.43.0.10:53");
    assert_eq!(ask_udp(&client).unwrap(), "2 saw 10.42.1.4");
    node.set_endpoints(dns, &[3], NOT_STICKY);
    assert_eq!(
        ask_udp(&client).unwrap(),
        "3 saw 10.42.1.4",
        "the same socket reaches the new endpoint"
    );
    node.set_endpoints(dns, &[], NOT_STICKY);
    assert_eq!(
        ask_udp(&client).unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );
    node.set_endpoints(dns, &[2], NOT_STICKY);
    assert_eq!(ask_udp(&client).unwrap(), "2 saw 10.42.1.4");
}

#[test]
fn a_whole_address_forwards_each_port_that_has_no_binding_of_its_own() {
    const ANY: &str = "10.43.0.20:8080";
    let mut node = Node::new();
    let lead_to = |node: &mut Node, pods: &[u8]| {
        let endpoints = pods.iter().map(|last| ([10, 42, 1, *last].into(), 0));
        let backends = Backends {
            endpoints: endpoints.collect(),
            sticky: false,
        };
        let whole = Binding::all_ports([10, 43, 0, 20].into());
        node.services.update(&[(whole, backends)].into()).unwrap();
    };
    lead_to(&mut node, &[2]);
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[3], NOT_STICKY);
    assert_eq!(node.pods[2].ask(ANY).unwrap(), "2 saw 10.42.1.4");
    assert_eq!(node.pods[2].ask(WEB).unwrap(), "3 saw 10.42.1.4");
    assert_eq!(node.pods[0].ask(ANY).unwrap(), "2 saw 10.42.1.1");
    let client = node.pods[2].udp_to(ANY);
    assert_eq!(ask_udp(&client).unwrap(), "2 saw 10.42.1.4");
    lead_to(&mut node, &[3]);
    assert_eq!(ask_udp(&client).unwrap(), "3 saw 10.42.1.4");
    lead_to(&mut node, &[2, 3]);
    assert_eq!(answering_servers(&node.machine, ANY), names(["2", "3"]));
    lead_to(&mut node, &[]);
    let refused = [node.pods[2].ask(ANY), ask_udp(&client)];
    assert_eq!(
        refused.map(|it| it.unwrap_err().kind()),
        [ErrorKind::ConnectionRefused; 2]
    );
}

#[test]
fn services_survive_a_restart_and_a_flush() {
    let mut node = Node::new();
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2], NOT_STICKY);
    node.services = open_services(&node.machine, &node.network);
    assert_eq!(
        answering_servers(&node.pods[1], WEB),
        names(["2"]),
        "the old rules should stay until the first call of `replace`"
    );
    let wanted = BTreeMap::from([(
        binding_at("10.43.0.21:80", Protocol::Tcp),
        backends(&[3], NOT_STICKY),
    )]);
    node.services.replace(&wanted).unwrap();
    assert_eq!(
        node.pods[1].ask(WEB).unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );
    assert_eq!(
        answering_servers(&node.pods[1], "10.43.0.21:80"),
        names(["3"])
    );

    node.machine.sh("nft flush ruleset");
    assert!(node.services.repair().unwrap());
    assert!(!node.services.repair().unwrap());
    node.network.repair().unwrap();
    assert_eq!(
        answering_servers(&node.pods[1], "10.43.0.21:80"),
        names(["3"])
    );
    node.machine.sh("nft delete table ip kagero_services");
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2], NOT_STICKY);
    assert_eq!(
        answering_servers(&node.pods[1], "10.43.0.21:80"),
        names(["3"]),
        "an update also restores a deleted table"
    );
    assert_eq!(answering_servers(&node.pods[1], WEB), names(["2"]));
}

#[test]
fn a_service_is_reached_at_an_external_ip() {
    let mut node = Node::new();
    node.set_endpoints(
        binding_at("198.51.100.1:80", Protocol::Tcp),
        &[2, 3],
        NOT_STICKY,
    );
    assert_eq!(
        answering_servers(&node.outside, "198.51.100.1:80"),
        names(["2", "3"])
    );
    assert_eq!(
        answering_servers(&node.pods[2], "198.51.100.1:80"),
        names(["2", "3"])
    );
}

#[test]
fn removing_the_last_node_removes_the_rules_and_routes_of_services() {
    let mut node = Node::new();
    node.set_endpoints(binding_at(WEB, Protocol::Tcp), &[2], NOT_STICKY);
    drop(node.services);
    node.network.remove().unwrap();
    let leftovers = node.machine.sh("nft list tables; ip route");
    assert!(
        !leftovers.contains("kagero") && !leftovers.contains("10.43"),
        "{leftovers}"
    );
}

/// This test needs SCTP, so it runs on Debian's kernel (see `tests/tools/debian-kernel`).
mod debian_kernel {
    use std::io::{Read, Write};
    use std::net::SocketAddr;

    use rustix::net::{self, AddressFamily, SocketType, ipproto};

    use super::*;

    #[test]
    #[ignore = "needs tests/tools/debian-kernel"]
    fn a_service_forwards_sctp() {
        let mut node = Node::new();
        node.set_endpoints(binding_at(WEB, Protocol::Sctp), &[2], NOT_STICKY);
        let socket = |pod: &Machine| {
            let sctp = Some(ipproto::SCTP);
            pod.run(|| net::socket(AddressFamily::INET, SocketType::STREAM, sctp))
        };
        let [server, client] = [0, 1].map(|pod| socket(&node.pods[pod]).unwrap());
        net::bind(&server, &SocketAddr::from(([10, 42, 1, 2], 8080))).unwrap();
        net::listen(&server, 1).unwrap();
        net::connect(&client, &WEB.parse::<SocketAddr>().unwrap()).unwrap();
        let mut client = std::fs::File::from(client);
        client.write_all(b"hello").unwrap();
        let mut buffer = [0; 5];
        let mut accepted = std::fs::File::from(net::accept(&server).unwrap());
        accepted.read_exact(&mut buffer).unwrap();
        assert_eq!(&buffer, b"hello");
    }
}

/// Regression test: a transaction was too large for the netlink socket, and the node then served no Service at all.
#[test]
fn a_transaction_that_is_larger_than_the_send_buffer_is_written() {
    // The names alone take 20 MB. At first the buffer has 16 MiB: Linux doubles `SEND_BUFFER_BYTES`.
    let chain = "c".repeat(200);
    let table = Transaction::new(IpFamily::V4, "large").recreate_table();
    let transaction = (0..100_000).fold(table, |table, _| table.add_chain(&chain));
    let mut nftables = Machine::new().run(Nftables::open).unwrap();
    nftables.commit(transaction).unwrap();
    assert!(nftables.has_chain(IpFamily::V4, "large", &chain).unwrap());
}

/// Regression test: one transaction for millions of slots took more than 1 GB.
#[test]
fn more_services_than_fit_into_one_transaction_are_loaded_and_changed() {
    let mut node = Node::new();
    // Each port has 64 slots, so the table needs two transactions.
    let ports_leading_to = |pod: u8| {
        let binding = |port| binding_at(&format!("10.43.0.20:{port}"), Protocol::Tcp);
        let entry = |port: u16| (binding(port), backends(&[pod], STICKY));
        (1..=1_100).map(entry).collect::<BTreeMap<_, _>>()
    };
    let answering_pods = |node: &Node| {
        ["10.43.0.20:1", "10.43.0.20:1100"]
            .map(|address| node.pods[0].ask(address).unwrap()[..1].to_owned())
    };
    node.services = open_services(&node.machine, &node.network);
    node.services.replace(&ports_leading_to(3)).unwrap();
    assert_eq!(answering_pods(&node), ["3", "3"]);
    node.services.update(&ports_leading_to(4)).unwrap();
    assert_eq!(answering_pods(&node), ["4", "4"]);
}
