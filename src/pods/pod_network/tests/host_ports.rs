//! Tests of host ports: which clients can reach them, and conflicts with other users of a port.
//!
//! Each `Machine` is a network namespace. Its test servers answer `NAME saw CLIENT_ADDRESS`, and `ask` returns that
//! answer.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_types,
    reason = "all of this is test code"
)]

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};

use super::lab::{Machine, ask_udp};
use crate::{Binding, HostPort, Protocol, PublishError};

/// A TCP port at all addresses of the host, which is forwarded to `pod_port`.
fn tcp(port: u16, pod_port: u16) -> HostPort {
    HostPort {
        host: Binding {
            address: None,
            protocol: Protocol::Tcp,
            port,
        },
        pod_port,
    }
}

fn udp(port: u16, pod_port: u16) -> HostPort {
    HostPort {
        host: Binding {
            address: None,
            protocol: Protocol::Udp,
            port,
        },
        pod_port,
    }
}

#[test]
fn a_host_port_is_reached_from_everywhere() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (web, other) = (Machine::new(), Machine::new());
    network.attach(&web.path(), "web", None).unwrap();
    network.attach(&other.path(), "other", None).unwrap();
    web.serve("0.0.0.0:80", "web");
    web.serve_udp("0.0.0.0:53", "web");
    network
        .publish("web", &[tcp(8080, 80), udp(8053, 53)])
        .unwrap();

    assert_eq!(
        outside.ask("198.51.100.1:8080").unwrap(),
        "web saw 198.51.100.2",
        "the client's address is kept"
    );
    assert_eq!(
        node.ask("198.51.100.1:8080").unwrap(),
        "web saw 198.51.100.1"
    );
    assert_eq!(
        node.ask("127.0.0.1:8080").unwrap(),
        "web saw 10.42.1.1",
        "localhost works"
    );
    assert_eq!(other.ask("198.51.100.1:8080").unwrap(), "web saw 10.42.1.3");
    assert_eq!(
        web.ask("198.51.100.1:8080").unwrap(),
        "web saw 10.42.1.1",
        "a pod reaches itself"
    );
    assert_eq!(
        ask_udp(&outside.udp_to("198.51.100.1:8053")).unwrap(),
        "web saw 198.51.100.2"
    );
    assert_eq!(
        ask_udp(&node.udp_to("127.0.0.1:8053")).unwrap(),
        "web saw 10.42.1.1"
    );

    network.publish("web", &[tcp(8081, 80)]).unwrap();
    assert_eq!(
        outside.ask("198.51.100.1:8080").unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );
    assert_eq!(
        outside.ask("198.51.100.1:8081").unwrap(),
        "web saw 198.51.100.2"
    );
}

#[test]
fn a_host_port_can_be_limited_to_one_address_of_the_host() {
    let (node, outside) = Machine::node_and_outside();
    node.sh("ip addr add 198.51.100.7/24 dev eth0");
    let network = node.open_network("10.42.1.0/24", "a");
    let (one, two) = (Machine::new(), Machine::new());
    network.attach(&one.path(), "one", None).unwrap();
    network.attach(&two.path(), "two", None).unwrap();
    one.serve("0.0.0.0:80", "one");
    two.serve("0.0.0.0:80", "two");
    let host_port_at = |last_octet| {
        let address = Some(IpAddr::from([198, 51, 100, last_octet]));
        HostPort {
            host: Binding {
                address,
                protocol: Protocol::Tcp,
                port: 80,
            },
            pod_port: 80,
        }
    };
    network.publish("one", &[host_port_at(1)]).unwrap();
    network.publish("two", &[host_port_at(7)]).unwrap();
    assert_eq!(
        outside.ask("198.51.100.1:80").unwrap(),
        "one saw 198.51.100.2"
    );
    assert_eq!(
        outside.ask("198.51.100.7:80").unwrap(),
        "two saw 198.51.100.2"
    );
    let error = network.publish("one", &[host_port_at(8)]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "TCP port 80 of 198.51.100.8: the host has no such address"
    );
    drop(network);

    let network = node.open_network("10.42.1.0/24", "a");
    assert_eq!(
        outside.ask("198.51.100.7:80").unwrap(),
        "two saw 198.51.100.2",
        "the host port survives a restart"
    );
    network.detach("two").unwrap();
    assert_eq!(
        outside.ask("198.51.100.7:80").unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );
}

/// Conformance: `hostport-no-conflict`.
#[test]
fn pods_can_share_a_host_port_if_address_or_protocol_differ() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let host_port_at = |address: [u8; 4], protocol| HostPort {
        host: Binding {
            address: Some(address.into()),
            protocol,
            port: 80,
        },
        pod_port: 80,
    };
    let host_address = [198, 51, 100, 1];
    let pods = [
        ("loopback", host_port_at([127, 0, 0, 1], Protocol::Tcp)),
        ("tcp", host_port_at(host_address, Protocol::Tcp)),
        ("udp", host_port_at(host_address, Protocol::Udp)),
    ];
    let pods = pods.map(|(name, port)| {
        let pod = Machine::new();
        network.attach(&pod.path(), name, None).unwrap();
        pod.serve("0.0.0.0:80", name);
        pod.serve_udp("0.0.0.0:80", name);
        network.publish(name, &[port]).unwrap();
        pod
    });
    let udp_answer = ask_udp(&outside.udp_to("198.51.100.1:80")).unwrap();
    assert!(udp_answer.starts_with("udp saw"), "{udp_answer}");
    for (client, address, name) in [
        (&node, "127.0.0.1:80", "loopback"),
        (&node, "198.51.100.1:80", "tcp"),
        (&outside, "198.51.100.1:80", "tcp"),
        (&pods[0], "198.51.100.1:80", "tcp"),
    ] {
        let answer = client.ask(address).unwrap();
        assert!(
            answer.starts_with(&format!("{name} saw")),
            "{address}: {answer}"
        );
    }
}

#[test]
fn a_port_has_one_owner() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (one, two) = (Machine::new(), Machine::new());
    network.attach(&one.path(), "one", None).unwrap();
    network.attach(&two.path(), "two", None).unwrap();
    one.serve("0.0.0.0:80", "one");
    node.serve("0.0.0.0:81", "the host's own server");

    let error = network
        .publish("one", &[tcp(80, 80), tcp(81, 80)])
        .unwrap_err();
    assert_eq!(error.to_string(), "TCP port 81 is in use on the host");
    assert_eq!(
        outside.ask("198.51.100.1:80").unwrap_err().kind(),
        ErrorKind::ConnectionRefused,
        "a failed publish changes nothing"
    );
    assert_eq!(
        outside.ask("198.51.100.1:81").unwrap(),
        "the host's own server saw 198.51.100.2"
    );

    network.publish("one", &[tcp(80, 80)]).unwrap();
    assert!(matches!(
        network.publish("two", &[tcp(80, 80)]),
        Err(PublishError::PortInUse(_))
    ));
    let bind_result = node.run(|| TcpListener::bind("0.0.0.0:80")).map(drop);
    assert_eq!(
        bind_result.unwrap_err().kind(),
        ErrorKind::AddrInUse,
        "a server on the host cannot bind the reserved port"
    );
    drop(network);

    let network = node.open_network("10.42.1.0/24", "a");
    let bind_result = node.run(|| TcpListener::bind("0.0.0.0:80")).map(drop);
    assert_eq!(
        bind_result.unwrap_err().kind(),
        ErrorKind::AddrInUse,
        "the port should still be reserved after a restart"
    );
    network.detach("one").unwrap();
    network.publish("two", &[tcp(80, 80)]).unwrap();
    network.publish("two", &[]).unwrap();
    node.run(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    assert!(matches!(
        network.publish("one", &[]),
        Err(PublishError::NotAttached(_))
    ));
}

/// CVE-2020-8558: with `route_localnet`, other machines on the network could reach servers on the host's 127.0.0.1.
#[test]
fn a_pod_does_not_reach_the_hosts_loopback() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    network.attach(&pod.path(), "pod", None).unwrap();
    node.serve("127.0.0.1:6443", "secret");
    // Make the pod send packets for 127.0.0.1 to the host.
    pod.sh("ip addr del 127.0.0.1/8 dev lo; ip route flush table local");
    pod.sh("ip route add local 10.42.1.2 dev eth0 table local; ip route add 127.0.0.1 via 10.42.1.1 dev eth0");
    pod.sh("echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet");
    assert!(pod.times_out("127.0.0.1:6443"));
    node.sh("nft flush chain ip kagero-a input");
    assert_eq!(
        pod.ask("127.0.0.1:6443").unwrap(),
        "secret saw 10.42.1.2",
        "the pod should reach the server once the blocking rule is flushed"
    );
}

#[test]
fn a_pod_cannot_reach_the_clouds_metadata_service_except_for_dns() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    network.attach(&pod.path(), "pod", None).unwrap();
    outside.sh("ip addr add 169.254.169.254/32 dev lo");
    node.sh("ip route add 169.254.169.254 via 198.51.100.2");
    outside.serve("0.0.0.0:80", "identity");
    outside.serve("0.0.0.0:32526", "settings");
    outside.serve("0.0.0.0:53", "dns");
    let metadata_answer = "identity saw 198.51.100.1";
    assert_eq!(node.ask("169.254.169.254:80").unwrap(), metadata_answer);
    assert!(pod.times_out("169.254.169.254:80"));
    assert!(pod.times_out("169.254.169.254:32526"));
    let dns_answer = pod.ask("169.254.169.254:53").unwrap();
    assert_eq!(dns_answer, "dns saw 198.51.100.1");
    node.sh("nft flush chain ip kagero-a forward");
    let unfiltered_answer = pod.ask("169.254.169.254:80").unwrap();
    assert_eq!(
        unfiltered_answer, metadata_answer,
        "no rule should block the pod now"
    );
}

#[test]
fn udp_clients_of_a_dead_pod_do_not_reach_a_new_pod_with_the_same_address() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (old, new) = (Machine::new(), Machine::new());
    let address = network.attach(&old.path(), "old", None).unwrap();
    old.serve_udp("0.0.0.0:53", "old");
    network.publish("old", &[udp(53, 53)]).unwrap();
    let client = outside.udp_to("198.51.100.1:53");
    assert_eq!(ask_udp(&client).unwrap(), "old saw 198.51.100.2");

    network.detach("old").unwrap();
    network.attach(&new.path(), "new", Some(address)).unwrap();
    new.serve_udp("0.0.0.0:53", "new");
    assert_eq!(
        ask_udp(&client).unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );
}

/// Between `fork` and `exec`, a child process holds copies of all sockets. These copies must not keep a port reserved.
#[test]
fn a_released_port_is_free_at_once_even_while_child_processes_start() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    network.attach(&Machine::new().path(), "pod", None).unwrap();
    let is_done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(std::sync::atomic::Ordering::Relaxed) {
                drop(std::process::Command::new("true").status());
            }
        });
        for _ in 0..100 {
            network.publish("pod", &[tcp(80, 80), udp(80, 80)]).unwrap();
            network.publish("pod", &[]).unwrap();
        }
        is_done.store(true, std::sync::atomic::Ordering::Relaxed);
    });
}
