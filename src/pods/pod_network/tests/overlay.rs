//! Tests of the overlay: the VXLAN tunnel (device `kg0`) between the pods of two machines. Like a cloud, the test
//! network drops packets whose source is not a machine's address. Test servers answer `NAME saw CLIENT_ADDRESS`.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::lab::Machine;
use crate::{Backends, Binding, KernelError, Overlay, PodNetwork, Protocol, Range, Services};

const OVERLAY_PORT: u16 = 7443;

/// One of the two machines of a test. It has one pod, and an overlay to the other machine.
pub struct Node {
    pub machine: Machine,
    pub network: PodNetwork,
    overlay: Overlay,
    pub pod: Machine,
}

fn open_overlay(network: &PodNetwork, port: u16) -> Result<Overlay, KernelError> {
    Overlay::open(&[network.gateway()], network.mtu(), port, None)
}

impl Node {
    fn new(machine: Machine, range: &str, peers: &BTreeMap<Range, IpAddr>) -> Self {
        machine.sh("nft add table ip cloud; nft add chain ip cloud c '{ type filter hook prerouting priority -300; }'");
        machine.sh("nft add rule ip cloud c iifname eth0 ip saddr != 198.51.100.0/24 drop");
        let network = machine.open_network(range, "node");
        let pod = Machine::new();
        network.attach(&pod.path(), "pod", None).unwrap();
        let mut overlay = machine
            .run(|| open_overlay(&network, OVERLAY_PORT))
            .unwrap();
        overlay.set_peers(peers).unwrap();
        Self {
            machine,
            network,
            overlay,
            pod,
        }
    }

    /// Returns two nodes. Node 198.51.100.1 has the pod 10.42.1.2, and node 198.51.100.2 has the pod 10.42.2.2.
    pub fn pair() -> (Self, Self) {
        let (one, two) = Machine::node_and_outside();
        let ranges = ["10.42.1.0/24", "10.42.2.0/24"];
        let peer = |range: &str, last_octet| {
            BTreeMap::from([(range.parse().unwrap(), [198, 51, 100, last_octet].into())])
        };
        (
            Self::new(one, ranges[0], &peer(ranges[1], 2)),
            Self::new(two, ranges[1], &peer(ranges[0], 1)),
        )
    }
}

#[test]
fn pods_of_two_machines_reach_each_other() {
    let (mut one, mut two) = Node::pair();
    two.pod.serve("0.0.0.0:80", "server");
    assert_eq!(one.pod.ask("10.42.2.2:80").unwrap(), "server saw 10.42.1.2");
    let answer_to_host = one.machine.ask("10.42.2.2:80").unwrap();
    assert_eq!(
        answer_to_host, "server saw 10.42.1.1",
        "the host connects from its gateway address"
    );

    drop(one.overlay);
    one.overlay = one
        .machine
        .run(|| open_overlay(&one.network, OVERLAY_PORT))
        .unwrap();
    assert_eq!(
        one.pod.ask("10.42.2.2:80").unwrap(),
        "server saw 10.42.1.2",
        "the overlay survives a restart"
    );
    two.overlay.set_peers(&BTreeMap::new()).unwrap();
    assert!(
        one.pod.times_out("10.42.2.2:80"),
        "packets from a former peer are dropped"
    );
    one.overlay.set_peers(&BTreeMap::new()).unwrap();
    assert_eq!(one.machine.sh("ip route show dev kg0"), "");
    one.overlay.remove().unwrap();
    assert!(
        !one.machine
            .sh("ip -o link; nft list tables")
            .contains("kg0")
    );
}

#[test]
fn pods_of_other_machines_cannot_reach_a_nodes_dns_server() {
    let (one, two) = Node::pair();
    two.machine.serve("10.42.2.1:10253", "dns");
    two.machine.serve("10.42.2.1:6443", "api");
    assert!(two.pod.ask("10.42.2.1:53").is_ok());
    assert!(one.pod.ask("10.42.2.1:6443").is_ok());
    assert!(one.pod.times_out("10.42.2.1:53"));
}

/// An overlay packet that contains a UDP packet to 10.42.2.2, port 99, with the forged source address 10.42.1.9.
pub fn forged_packet() -> Vec<u8> {
    let mut packet = vec![0x0c, 0, 0, 1, 0, 0, 0, 0]; // the VXLAN-GPE header
    let mut ip_header = vec![0x45, 0, 0, 32, 0, 1, 0, 0, 64, 17, 0, 0];
    ip_header.extend([10, 42, 1, 9, 10, 42, 2, 2]);
    let words = ip_header
        .chunks(2)
        .map(|word| (u32::from(word[0]) << 8) | u32::from(word[1]));
    let sum: u32 = words.sum();
    let checksum = !(((sum >> 16) + (sum & 0xffff)) as u16);
    ip_header[10..12].copy_from_slice(&checksum.to_be_bytes());
    packet.extend(ip_header);
    packet.extend([0, 1, 0, 99, 0, 12, 0, 0]); // the UDP header
    packet.extend(b"evil");
    packet
}

/// A sender that reaches the overlay's port can impersonate any pod, and so bypass every NetworkPolicy. Even an
/// unprivileged pod could be such a sender, because its packets leave the machine with the node's address.
#[test]
fn a_pod_cannot_send_to_the_overlays_port() {
    let (one, two) = Node::pair();
    let socket = two.pod.listen_udp("0.0.0.0:99");
    let mut buffer = [0; 4];
    one.machine
        .udp_to("198.51.100.2:7443")
        .send(&forged_packet())
        .unwrap();
    let (_, from) = socket.recv_from(&mut buffer).unwrap();
    assert_eq!(
        from.ip().to_string(),
        "10.42.1.9",
        "a node may send to the overlay's port"
    );
    two.machine.sh("ip addr add 198.51.100.22/24 dev eth0");
    for node in ["198.51.100.2:7443", "198.51.100.22:7443"] {
        one.pod.udp_to(node).send(&forged_packet()).unwrap();
    }
    let received = socket.recv_from(&mut buffer);
    assert!(received.is_err(), "{received:?}");
}

#[test]
fn flushed_rules_for_the_overlays_port_are_repaired() {
    let (mut one, _two) = Node::pair();
    let rules = |node: &Node| {
        node.machine
            .sh("nft list table ip kagero_overlay; nft list table ip6 kagero_overlay")
    };
    let before = rules(&one);
    one.machine.sh("nft flush ruleset");
    one.overlay.repair().unwrap();
    assert_eq!(rules(&one), before);
}

#[test]
fn services_lead_to_pods_of_other_machines() {
    let (one, two) = Node::pair();
    two.pod.serve("0.0.0.0:80", "server");
    let gateway = one.network.gateway();
    let mut services = one
        .machine
        .run(|| Services::open("10.43.0.0/16".parse().unwrap(), gateway))
        .unwrap();
    let web = Binding {
        address: Some([10, 43, 0, 20].into()),
        protocol: Protocol::Tcp,
        port: 80,
    };
    let node_port = Binding {
        address: None,
        port: 30080,
        ..web
    };
    let backends = Backends {
        endpoints: [([10, 42, 2, 2].into(), 80)].into(),
        sticky: false,
    };
    services
        .replace(&BTreeMap::from([
            (web, backends.clone()),
            (node_port, backends),
        ]))
        .unwrap();
    assert_eq!(
        one.pod.ask("10.43.0.20:80").unwrap(),
        "server saw 10.42.1.2"
    );
    assert_eq!(
        one.machine.ask("10.43.0.20:80").unwrap(),
        "server saw 10.42.1.1"
    );
    assert_eq!(
        one.machine.ask("127.0.0.1:30080").unwrap(),
        "server saw 10.42.1.1"
    );
    let answer_to_neighbour = two.machine.ask("198.51.100.1:30080").unwrap();
    assert_eq!(
        answer_to_neighbour, "server saw 10.42.1.1",
        "the answer comes back through the node that was asked"
    );
}

#[test]
fn full_size_packets_are_not_fragmented() {
    let (one, two) = Node::pair();
    let text = "x".repeat(1_000_000);
    two.pod.serve("0.0.0.0:80", text.clone().leak());
    let answer = one.pod.ask("10.42.2.2:80").unwrap();
    assert_eq!(answer.len(), text.len() + " saw 10.42.1.2".len());
    let fragments = two.machine.sh("nstat -azs IpFragCreates");
    assert!(
        fragments
            .lines()
            .any(|line| line.split_whitespace().eq(["IpFragCreates", "0", "0.0"])),
        "{fragments}"
    );
}

#[test]
fn the_port_can_change_across_a_restart() {
    let (mut one, two) = Node::pair();
    two.pod.serve("0.0.0.0:80", "server");
    let mut reopen = |port| {
        one.overlay = one
            .machine
            .run(|| open_overlay(&one.network, port))
            .unwrap();
        one.overlay
            .set_peers(&BTreeMap::from([(
                "10.42.2.0/24".parse().unwrap(),
                [198, 51, 100, 2].into(),
            )]))
            .unwrap();
    };
    reopen(OVERLAY_PORT + 1);
    assert!(
        one.pod.times_out("10.42.2.2:80"),
        "the connection should time out, because the other machine uses another port"
    );
    reopen(OVERLAY_PORT);
    assert_eq!(one.pod.ask("10.42.2.2:80").unwrap(), "server saw 10.42.1.2");
}

/// When an address is removed, the kernel also removes all routes that have this address as their source.
#[test]
fn repair_restores_the_gateways_address_and_its_routes() {
    let (mut one, two) = Node::pair();
    two.pod.serve("0.0.0.0:80", "server");
    let (range, gateway) = ("10.43.0.0/16".parse().unwrap(), one.network.gateway());
    let services = one.machine.run(|| Services::open(range, gateway));
    let mut services = services.unwrap();
    let routes = |node: &Node| node.machine.sh("ip route | sort");
    let before = routes(&one);
    one.machine.sh("ip addr del 10.42.1.1/32 dev lo");
    // The routes to the local pod, to the other node and to Services are gone.
    assert_eq!(before.lines().count() - routes(&one).lines().count(), 3);
    assert!(one.network.repair().unwrap());
    one.overlay.repair().unwrap();
    services.repair().unwrap();
    assert_eq!(routes(&one), before);
    let received = one.machine.ask("10.42.2.2:80").unwrap();
    assert_eq!(received, "server saw 10.42.1.1");
    assert!(!one.network.repair().unwrap(), "nothing is left to repair");
}
