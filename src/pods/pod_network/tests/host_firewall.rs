//! Tests that Kagero detects a host firewall that drops pods' packets. The tests send real packets.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::lab::Machine;
use crate::{Backends, Binding, HostFirewall, Protocol, Services};

/// One pair of commands for ufw and one for firewalld. The first command adds rules that imitate that firewall, and the
/// second command removes the rules.
const FIREWALLS: [[&str; 2]; 2] = [
    ["iptables-nft -P INPUT DROP", "iptables-nft -P INPUT ACCEPT"],
    [
        "nft 'add table inet firewalld; add chain inet firewalld c { type filter hook input priority 10; }; add rule inet firewalld c drop'",
        "nft flush ruleset",
    ],
];
const OUTSIDE_ADDRESS: [u8; 4] = [198, 51, 100, 2];

fn open_detector(node: &Machine) -> HostFirewall {
    let pod_ranges = "10.42.0.0/16".parse().unwrap();
    let tunnel_ports = [7443, 7444];
    node.run(|| HostFirewall::open(pod_ranges, tunnel_ports))
        .unwrap()
}

/// Sends two packets, because the detector ignores a single dropped packet. The caller need not wait for delivery,
/// because the kernel handles a packet on a veth before `send` returns.
fn send_twice(from: &Machine, to: &str) {
    for _ in 0..2 {
        from.udp_to(to).send(b"?").unwrap();
    }
}

#[test]
fn dropped_dns_queries_are_reported_until_they_pass_again() {
    for [enable_command, disable_command] in FIREWALLS {
        let (node, _outside) = Machine::node_and_outside();
        let (network, pod) = (node.open_network("10.42.1.0/24", "a"), Machine::new());
        network.attach(&pod.path(), "pod", None).unwrap();
        let mut detector = open_detector(&node);
        let mut problem = || {
            detector.problem(&BTreeSet::new()).unwrap();
            send_twice(&pod, "10.42.1.1:53");
            detector.problem(&BTreeSet::new()).unwrap()
        };
        assert_eq!(problem(), None);
        node.sh(enable_command);
        let message = problem().unwrap();
        assert!(
            message.contains("`ufw allow from 10.42.0.0/16`"),
            "{message}"
        );
        node.sh(disable_command);
        // `nft flush ruleset` also removes the rule that leads to the DNS server, which a node then restores.
        network.repair().unwrap();
        assert_eq!(problem(), None);
    }
}

#[test]
fn a_blocked_tunnel_port_is_reported_only_if_a_node_sends_to_it() {
    let (node, outside) = Machine::node_and_outside();
    let mut detector = open_detector(&node);
    let [enable_ufw, _] = FIREWALLS[0];
    node.sh(enable_ufw);
    let nodes = BTreeSet::from([IpAddr::from(OUTSIDE_ADDRESS)]);
    send_twice(&outside, "198.51.100.1:7444");
    assert_eq!(
        detector.problem(&nodes).unwrap(),
        None,
        "nothing should be reported, because the sender was not a known node yet"
    );
    send_twice(&outside, "198.51.100.1:7444");
    let message = detector.problem(&nodes).unwrap().unwrap();
    assert!(message.contains("`ufw allow 7444/udp`"), "{message}");
}

#[test]
fn dropped_node_port_packets_for_a_remote_pod_are_reported_with_a_fix() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let range = "10.43.0.0/16".parse().unwrap();
    let mut services = node
        .run(|| Services::open(range, network.gateway()))
        .unwrap();
    let port = Binding {
        address: None,
        protocol: Protocol::Udp,
        port: 30_000,
    };
    let remote_backends = Backends {
        endpoints: [([10, 42, 2, 2].into(), 80)].into(),
        sticky: false,
    };
    services
        .replace(&BTreeMap::from([(port, remote_backends)]))
        .unwrap();
    let mut detector = open_detector(&node);
    let mut problem = || {
        send_twice(&outside, "198.51.100.1:30000");
        detector.problem(&BTreeSet::new()).unwrap()
    };
    node.sh("iptables-nft -P FORWARD DROP");
    let message = problem().unwrap();
    // Run the command that the message suggests.
    let command = message.split('`').nth(1).unwrap();
    node.sh(&command.replace("iptables", "iptables-nft"));
    assert_eq!(problem(), None);
}
