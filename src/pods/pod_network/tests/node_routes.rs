//! Tests of the three kinds of routes between two machines: overlay (a VXLAN tunnel, device `kg0`), direct (no tunnel)
//! and WireGuard (device `kg1`). The WireGuard tests need a kernel that supports WireGuard.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::net::IpAddr;

use super::lab::Machine;
use crate::{NodeRoutes, PodNetwork, Ranges, RouteOptions, Transport, WireGuardKey};

/// The ranges of all pods.
const CLUSTER_POD_RANGES: &str = "10.42.0.0/16,fd42::/48";

/// A machine with a pod that answers `pod saw CLIENT_ADDRESS` at port 80. Machine number N has the addresses
/// 198.51.100.N and 2001:db8::N. Its pod has the addresses 10.42.N.2 and fd42:0:0:N::2.
struct Node {
    machine: Machine,
    network: PodNetwork,
    routes: NodeRoutes,
    key: Option<WireGuardKey>,
    pod: Machine,
}

fn ranges(number: u8) -> String {
    format!("10.42.{number}.0/24,fd42:0:0:{number}::/64")
}

fn open_routes(machine: &Machine, network: &PodNetwork, key: Option<WireGuardKey>) -> NodeRoutes {
    let options = RouteOptions {
        overlay_port: 7443,
        wireguard_port: 7444,
        always_encrypted: key.as_ref().map(|_| CLUSTER_POD_RANGES.parse().unwrap()),
        key,
        own_ipv6: None,
    };
    let gateways: Vec<_> = network.ranges().all().map(|range| range.at(1)).collect();
    machine
        .run(|| NodeRoutes::open(&gateways, network.mtu(), options))
        .unwrap()
}

impl Node {
    fn pair_without_keys() -> [Self; 2] {
        Self::pair(false)
    }

    fn pair_with_keys() -> [Self; 2] {
        Self::pair(true)
    }

    /// Returns machines 1 and 2. They get WireGuard keys if `with_keys` is true.
    fn pair(with_keys: bool) -> [Self; 2] {
        let (one, two) = Machine::node_and_outside();
        [(one, 1), (two, 2)].map(|(machine, number)| {
            machine.sh(&format!("ip addr add 2001:db8::{number}/64 dev eth0 nodad; ip addr add fe80::{number}/64 dev eth0 nodad"));
            let key = with_keys.then(|| machine.run(WireGuardKey::of_machine).unwrap().unwrap());
            let (network, pod) = (machine.open_network(&ranges(number), "node"), Machine::new());
            network.attach(&pod.path(), "pod", None).unwrap();
            pod.serve("[::]:80", "pod");
            let routes = open_routes(&machine, &network, key.clone());
            Self { machine, network, routes, key, pod }
        })
    }

    /// Makes the machine with this number the only peer. Both pod ranges of the peer are routed to `address`. If
    /// `address` is `None`, each range is routed to the peer's address in the range's own family.
    fn set_only_peer(&mut self, number: u8, address: Option<&str>, transport: Transport) {
        let ranges: Ranges = ranges(number).parse().unwrap();
        let default_address = [
            format!("198.51.100.{number}"),
            format!("2001:db8::{number}"),
        ];
        let peers = ranges
            .all()
            .zip(default_address)
            .map(|(range, default_address)| {
                let address: IpAddr = address.unwrap_or(&default_address).parse().unwrap();
                (range, (address, transport))
            });
        let (routes, peers) = (&mut self.routes, peers.collect());
        self.machine.run(|| routes.set_peers(&peers)).unwrap();
    }

    fn restart(&mut self) {
        self.routes = open_routes(&self.machine, &self.network, self.key.clone());
    }

    fn repair(&mut self) {
        let routes = &mut self.routes;
        self.machine.run(|| routes.repair()).unwrap();
    }

    /// Checks that this machine's pod reaches machine 2's pod in both families, and that the source address is kept.
    #[track_caller]
    fn assert_connected(&self) {
        assert_eq!(
            self.pod.ask("10.42.2.2:80").unwrap(),
            "pod saw ::ffff:10.42.1.2"
        );
        assert_eq!(
            self.pod.ask("[fd42:0:0:2::2]:80").unwrap(),
            "pod saw fd42:0:0:1::2"
        );
    }
}

#[test]
fn direct_routes_keep_the_pods_addresses_and_can_replace_the_overlay() {
    let [mut one, mut two] = Node::pair_without_keys();
    for transport in [
        Transport::Overlay,
        Transport::Direct,
        Transport::Overlay,
        Transport::Direct,
    ] {
        one.restart();
        one.set_only_peer(2, None, transport);
        two.set_only_peer(1, None, transport);
        one.assert_connected();
        let has_overlay = one.machine.sh("ip -o link").contains("kg0");
        assert_eq!(has_overlay, transport == Transport::Overlay);
    }
    one.machine
        .sh("nft delete table ip kagero_routes; ip route del 10.42.2.0/24");
    one.repair();
    one.assert_connected();
    assert_eq!(one.routes.problem(), None);

    two.set_only_peer(3, Some("203.0.113.3"), Transport::Direct);
    assert!(
        two.routes
            .problem()
            .unwrap()
            .contains("203.0.113.3 is on no network")
    );
    one.network.remove().unwrap();
    for node in [&one.machine, &two.machine] {
        let routes = node.sh("ip route; ip -6 route");
        assert!(
            !routes.contains("via 2001:db8") && !routes.contains("/24 via"),
            "{routes}"
        );
    }
}

#[test]
fn packets_that_cannot_be_encrypted_are_dropped_in_both_directions() {
    let [mut one, mut two] = Node::pair_without_keys();
    // Machine 1's default route leads to machine 2, which sends without encryption. So a leaked packet would arrive.
    two.set_only_peer(1, None, Transport::Direct);
    one.set_only_peer(2, None, Transport::Direct);
    let socket_of_two = two.pod.listen_udp("0.0.0.0:99");
    one.set_only_peer(2, None, Transport::WireGuard(Some([7; 32])));
    assert!(
        one.routes
            .problem()
            .unwrap()
            .contains("this machine has no WireGuard key")
    );
    let socket_of_one = one.pod.listen_udp("0.0.0.0:99");
    socket_of_one.send_to(b"secret", "10.42.2.2:99").unwrap();
    socket_of_two.send_to(b"forged", "10.42.1.2:99").unwrap();
    // Each pod sends a second packet below. If that packet is the first to arrive, the packet above was dropped.
    assert!(one.pod.times_out("10.42.2.2:80"));
    one.set_only_peer(2, None, Transport::Direct);
    socket_of_one.send_to(b"second", "10.42.2.2:99").unwrap();
    socket_of_two.send_to(b"second", "10.42.1.2:99").unwrap();
    for socket in [socket_of_two, socket_of_one] {
        let mut buffer = [0; 6];
        socket.recv(&mut buffer).unwrap();
        assert_eq!(&buffer, b"second");
    }
}

/// These tests need WireGuard, so they run on Debian's kernel (see `tests/tools/debian-kernel`).
mod debian_kernel {
    use super::*;

    fn connect_by_wireguard(one: &mut Node, two: &mut Node, addresses: [&str; 2]) {
        let transport = |node: &Node| Transport::WireGuard(node.key.as_ref().map(|key| key.public));
        two.set_only_peer(1, Some(addresses[0]), transport(one));
        one.set_only_peer(2, Some(addresses[1]), transport(two));
    }

    /// Makes the machine drop all packets that arrive at `eth0`, except unfragmented WireGuard packets and ICMPv6 (for
    /// neighbour discovery).
    fn allow_only_wireguard(node: &Node) {
        node.machine.sh("nft add table inet wire; nft add chain inet wire c '{ type filter hook prerouting priority -450; }'");
        node.machine
            .sh("nft add rule inet wire c iifname eth0 ip frag-off and 0x3fff != 0 drop");
        node.machine
            .sh("nft add rule inet wire c iifname eth0 exthdr frag exists drop");
        node.machine.sh("nft add rule inet wire c udp dport 7444 accept; nft add rule inet wire c meta l4proto ipv6-icmp accept");
        node.machine
            .sh("nft add rule inet wire c iifname eth0 drop");
    }

    #[test]
    #[ignore = "needs tests/tools/debian-kernel"]
    fn wireguard_carries_ipv4_and_ipv6_over_ipv4_or_ipv6() {
        let [mut one, mut two] = Node::pair_with_keys();
        allow_only_wireguard(&one);
        allow_only_wireguard(&two);
        // Drop the ICMP errors for packets that are too big. Then only the limit on TCP's segment size makes packets fit.
        two.machine
            .sh("nft add chain inet wire o '{ type filter hook output priority 0; }'");
        two.machine.sh("nft add rule inet wire o icmp type destination-unreachable drop; nft add rule inet wire o icmpv6 type packet-too-big drop");
        let text = "x".repeat(100_000).leak();
        two.pod.serve("[::]:81", text);
        for addresses in [
            ["198.51.100.1", "198.51.100.2"],
            ["2001:db8::1", "2001:db8::2"],
        ] {
            connect_by_wireguard(&mut one, &mut two, addresses);
            one.assert_connected();
            assert!(
                one.machine
                    .sh("wg show kg1 endpoints")
                    .contains(addresses[1])
            );
            for server in ["10.42.2.2:81", "[fd42:0:0:2::2]:81"] {
                assert!(one.pod.ask(server).unwrap().starts_with(&*text));
            }
        }
        assert_eq!(
            one.machine.ask("10.42.2.2:80").unwrap(),
            "pod saw ::ffff:10.42.1.1"
        );
        assert_eq!(one.routes.problem(), None);
    }

    #[test]
    #[ignore = "needs tests/tools/debian-kernel"]
    fn wireguard_survives_restarts_and_blocks_former_peers() {
        let addresses = ["198.51.100.1", "198.51.100.2"];
        let [mut one, mut two] = Node::pair_with_keys();
        assert_eq!(
            one.machine.sh("ss -Hul"),
            "",
            "no port is open without a peer"
        );
        connect_by_wireguard(&mut one, &mut two, addresses);
        one.assert_connected();

        let reread_key = one.machine.run(WireGuardKey::of_machine).unwrap();
        assert_eq!(reread_key.unwrap().public, one.key.as_ref().unwrap().public);
        one.restart();
        connect_by_wireguard(&mut one, &mut two, addresses);
        one.assert_connected();

        one.machine.sh("ip link delete kg1");
        one.repair();
        one.assert_connected();

        // Simulate a reboot of the first machine, which gives the machine a new key.
        one.machine.sh("ip link delete kg1");
        one.key = one.machine.run(WireGuardKey::of_machine).unwrap();
        one.restart();
        two.restart();
        connect_by_wireguard(&mut one, &mut two, addresses);
        one.assert_connected();
        assert_eq!(two.machine.sh("wg show kg1 peers").lines().count(), 1);

        two.restart();
        two.set_only_peer(3, Some("198.51.100.3"), Transport::Overlay);
        assert_eq!(
            two.machine.sh("wg show kg1 peers; ip route show dev kg1"),
            ""
        );
        assert!(one.pod.times_out("10.42.2.2:80"));
        // The second machine now has no route to the first machine's pods, and must not use its default route for them.
        two.machine.sh("ip route add default via 198.51.100.1");
        let sent = two.machine.udp_to("10.42.1.2:99").send(b"secret");
        assert_eq!(
            sent.unwrap_err().kind(),
            std::io::ErrorKind::PermissionDenied
        );

        one.network.remove().unwrap();
        let leftovers = one.machine.sh("ip -o link; nft list tables");
        assert!(
            !leftovers.contains(" kg") && !leftovers.contains("kagero"),
            "{leftovers}"
        );
        one.machine.run(WireGuardKey::of_machine).unwrap();
        one.machine.run(WireGuardKey::remove_unused).unwrap();
        assert_eq!(one.machine.sh("wg show interfaces"), "");
    }
}

#[test]
fn a_peer_at_the_broadcast_address_is_reported_without_failing_set_peers() {
    let [mut one, _two] = Node::pair_without_keys();
    let range: crate::Range = "10.42.3.0/24".parse().unwrap();
    let broadcast: IpAddr = "198.51.100.255".parse().unwrap();
    let peers = std::collections::BTreeMap::from([(range, (broadcast, Transport::Direct))]);
    let routes = &mut one.routes;
    one.machine.run(|| routes.set_peers(&peers)).unwrap();
    assert!(one.routes.problem().unwrap().contains("198.51.100.255"));
}
