//! Tests of IPv6-only and dual-stack pods.
//!
//! Each `Machine` is a network namespace. Its test servers answer `NAME saw CLIENT_ADDRESS`, and `ask` returns that
//! answer. The names of Kagero's network devices begin with `kg`.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::lab::{Machine, ask_udp};
use crate::{
    AllowRule, Backends, Binding, HostPort, IpFamily, Overlay, Peers, PodNetwork, PodPolicy,
    Policies, Protocol, Services,
};

const IPV6_ONLY: &str = "fd42:0:0:1::/64";
const DUAL_STACK: &str = "10.42.1.0/24,fd42:0:0:1::/64";
const NODE_NAME: &str = "a";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Returns a node and an outside machine. Besides their IPv4 addresses, they have 2001:db8::1 and 2001:db8::2.
fn dual_stack_machines() -> (Machine, Machine) {
    let (node, outside) = Machine::node_and_outside();
    node.sh("ip addr add 2001:db8::1/64 dev eth0 nodad; ip route add default via 2001:db8::2");
    outside.sh("ip addr add 2001:db8::2/64 dev eth0 nodad");
    // A forwarding machine uses its link-local address for neighbour discovery. Add that address by hand, because the
    // automatic address is ready only after a second.
    node.sh("ip addr add fe80::1/64 dev eth0 nodad");
    outside.sh("ip addr add fe80::2/64 dev eth0 nodad");
    (node, outside)
}

/// A new pod that answers at port 80, by TCP and UDP, over IPv4 and IPv6.
fn attach_pod(network: &PodNetwork, name: &'static str) -> Machine {
    let pod = Machine::new();
    network.attach(&pod.path(), name, None).unwrap();
    pod.serve("[::]:80", name);
    pod.serve_udp("[::]:80", name);
    pod
}

fn binding_at(address: Option<&str>, protocol: Protocol, port: u16) -> Binding {
    Binding {
        address: address.map(ip),
        protocol,
        port,
    }
}

/// Opens the Services on a node whose pod range is `fd42:0:0:1::/64`. This adds the route to the ClusterIPs.
fn open_services(node: &Machine) -> Services {
    let service_range = "fd43::/112".parse().unwrap();
    let gateway = ip("fd42:0:0:1::1");
    node.run(|| Services::open(service_range, gateway)).unwrap()
}

fn is_refused(client: &Machine, server: &str) -> bool {
    client
        .ask(server)
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[test]
fn after_a_restart_a_pod_reaches_its_host_other_pods_and_the_outside() {
    for ranges in [IPV6_ONLY, DUAL_STACK, "fd42:0:0:1::/64,10.42.1.0/24"] {
        let (node, outside) = dual_stack_machines();
        node.sh("ip6tables -P FORWARD DROP");
        let network = node.open_network(ranges, NODE_NAME);
        let (one, _two) = (attach_pod(&network, "one"), attach_pod(&network, "two"));
        node.serve("[::]:80", "node");
        outside.serve("[::]:80", "outside");
        let pods = network.pods();
        drop(network);
        let network = node.open_network(ranges, NODE_NAME);
        assert_eq!(network.pods(), pods);
        for (server, answer) in [
            ("[fd42:0:0:1::1]:80", "node saw fd42:0:0:1::2"),
            ("[fd42:0:0:1::3]:80", "two saw fd42:0:0:1::2"),
            ("[2001:db8::2]:80", "outside saw 2001:db8::1"),
        ] {
            assert_eq!(one.ask(server).unwrap(), answer, "{ranges}");
        }
        assert_eq!(one.ask("10.42.1.3:80").is_ok(), ranges != IPV6_ONLY);
        // Add the route and the rules for Services too, to check that `remove` also deletes them.
        open_services(&node).replace(&BTreeMap::new()).unwrap();
        network.remove().unwrap();
        let leftovers = node.sh("ip -o link; ip -o addr; ip -6 route; nft list ruleset");
        assert!(
            !leftovers.contains("kg") && !leftovers.contains("fd4"),
            "{leftovers}"
        );
    }
}

#[test]
fn a_pod_cannot_forge_its_address_or_reach_the_metadata_service() {
    let (node, outside) = dual_stack_machines();
    let network = node.open_network(DUAL_STACK, NODE_NAME);
    let (spoofer, other) = (
        attach_pod(&network, "spoofer"),
        attach_pod(&network, "other"),
    );
    spoofer.sh("ip addr add fd42:0:0:1::77 dev eth0 nodad; ip addr add fe80::77 dev eth0 nodad");
    let device = spoofer.sh("ip -o link show eth0");
    let link_local = format!("[fe80::77%{}]:0", device.split(':').next().unwrap());
    for (machine, server) in [
        (&other, "[fd42:0:0:1::3]:99"),
        (&node, "[fd42:0:0:1::1]:99"),
    ] {
        let listener = machine.listen_udp("[::]:99");
        for source in ["[fd42:0:0:1::77]:0", &link_local, "[fd42:0:0:1::2]:0"] {
            spoofer.udp_from(source, server).send(b"?").unwrap();
        }
        let (_, first_sender) = listener.recv_from(&mut [0]).unwrap();
        assert_eq!(
            first_sender.ip(),
            ip("fd42:0:0:1::2"),
            "the forged packets should be dropped, so the genuine packet should arrive first"
        );
    }

    outside.sh("ip addr add fd00:ec2::254 dev lo");
    outside.serve("[::]:80", "cloud");
    assert!(other.times_out("[fd00:ec2::254]:80"));
    network.set_metadata_access("other", true).unwrap();
    assert_eq!(
        other.ask("[fd00:ec2::254]:80").unwrap(),
        "cloud saw 2001:db8::1"
    );
}

#[test]
fn a_pod_without_an_ipv6_address_cannot_give_itself_one() {
    let (node, outside) = dual_stack_machines();
    node.sh("echo 1 >/proc/sys/net/ipv6/conf/all/forwarding");
    let network = node.open_network("10.42.1.0/24", NODE_NAME);
    let pod = attach_pod(&network, "pod");
    pod.sh("ip addr add fd99::1 dev eth0 nodad; ip route add default via fe80::1 dev eth0");
    pod.sh("ip neigh add fe80::1 lladdr 0a:58:00:00:00:01 dev eth0");
    let listener = outside.listen_udp("[::]:53");
    node.udp_from("[::]:0", "[2001:db8::2]:53")
        .send(b"?")
        .unwrap();
    listener.recv(&mut [0]).unwrap(); // neighbour discovery is now done, so it cannot reorder packets
    pod.udp_from("[::]:0", "[2001:db8::2]:53")
        .send(b"?")
        .unwrap();
    node.udp_from("[::]:0", "[2001:db8::2]:53")
        .send(b"?")
        .unwrap();
    assert_eq!(
        listener.recv_from(&mut [0]).unwrap().1.ip(),
        ip("2001:db8::1"),
        "the pod's packet should be dropped, so the node's packet should arrive first"
    );
}

/// Sends one router advertisement to all neighbours: "I am your router for half an hour".
const ADVERTISE_COMMAND: &str = r#"perl -MSocket=:all -e '
    socket my $raw, AF_INET6, SOCK_RAW, 58 or die $!;
    setsockopt $raw, IPPROTO_IPV6, IPV6_MULTICAST_HOPS, 255 or die $!;
    my $all = pack_sockaddr_in6(0, inet_pton(AF_INET6, "ff02::1"), $ARGV[0]);
    send $raw, pack("CCnCCnNN", 134, 0, 0, 64, 0, 1800, 0, 0), 0, $all or die $!
    ' $(ip -o link show eth0 | cut -d: -f1)"#;

#[test]
fn router_advertisements_still_work_after_forwarding_is_enabled() {
    let (node, outside) = dual_stack_machines();
    node.sh("ip -6 route del default");
    outside.serve("[::]:80", "outside");
    let advertise = || {
        outside.sh(ADVERTISE_COMMAND);
        node.ask("[2001:db8::2]:80").unwrap(); // the answer arrives after the advertisement
    };
    let has_route = || node.sh("ip -6 route show default").contains("proto ra");
    advertise();
    assert!(has_route());
    let _network = node.open_network(IPV6_ONLY, NODE_NAME);
    assert!(has_route(), "the advertised route stays");
    node.sh("ip -6 route del default");
    advertise();
    assert!(has_route(), "a new advertisement is accepted");
}

#[test]
fn opening_an_ipv6_network_fails_if_the_machine_is_unsuitable() {
    let (node, _outside) = dual_stack_machines();
    let open_error = || {
        let opened = node.run(|| PodNetwork::open(DUAL_STACK.parse().unwrap(), "a", IpFamily::V6));
        opened.unwrap_err().to_string()
    };
    node.sh("ip link set eth0 mtu 1300");
    assert!(open_error().contains("MTU of 1336"), "{}", open_error());
    node.sh("ip route add fd42::/48 via 2001:db8::2");
    assert!(
        open_error().contains("fd42:0:0:1::/64 overlaps fd42::/48"),
        "{}",
        open_error()
    );
    node.sh("echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6");
    assert!(
        open_error().contains("IPv6 is switched off"),
        "{}",
        open_error()
    );
}

#[test]
fn host_ports_lead_to_a_pod_in_each_family() {
    let (node, outside) = dual_stack_machines();
    let network = node.open_network(DUAL_STACK, NODE_NAME);
    let web = attach_pod(&network, "web");
    let port = |address, port| HostPort {
        host: binding_at(address, Protocol::Tcp, port),
        pod_port: 80,
    };
    let ports = [
        port(None, 8080),
        port(Some("2001:db8::1"), 8081),
        port(Some("0.0.0.0"), 8082),
    ];
    network.publish("web", &ports).unwrap();
    drop(network);
    let network = node.open_network(DUAL_STACK, NODE_NAME);
    for server in ["[2001:db8::1]:8080", "[2001:db8::1]:8081"] {
        assert_eq!(outside.ask(server).unwrap(), "web saw 2001:db8::2");
        assert_eq!(web.ask(server).unwrap(), "web saw fd42:0:0:1::1");
    }
    assert!(outside.ask("198.51.100.1:8080").is_ok());
    assert!(is_refused(&outside, "198.51.100.1:8081"));
    assert!(outside.ask("198.51.100.1:8082").is_ok());
    assert!(is_refused(&outside, "[2001:db8::1]:8082"));
    assert!(
        is_refused(&node, "[::1]:8080"),
        "::1 is refused, so clients of localhost try 127.0.0.1"
    );
    let refused = network.publish("web", &[port(Some("::1"), 8080)]);
    assert!(refused.unwrap_err().to_string().contains("use 127.0.0.1"));
    network.detach("web").unwrap();
    assert!(is_refused(&outside, "[2001:db8::1]:8080"));
}

#[test]
fn services_follow_their_endpoints() {
    let (node, outside) = dual_stack_machines();
    // The kernel refuses UDP packets with an ICMP message. Turn off the ICMP rate limit, which has been seen to drop
    // even the first message.
    node.sh("echo >/proc/sys/net/ipv6/icmp/ratemask");
    let network = node.open_network(DUAL_STACK, NODE_NAME);
    let pods = ["2", "3", "4"].map(|name| attach_pod(&network, name));
    let mut services = open_services(&node);
    // Makes the given pods the endpoints. A pod is given by its name, which is also the last number of its addresses.
    // `sticky` stands for `sessionAffinity: ClientIP`.
    let mut set_endpoints = |pod_numbers: &[u8], sticky| {
        let addresses = pod_numbers
            .iter()
            .flat_map(|number| network.addresses([10, 42, 1, *number].into()));
        let backends = Backends {
            endpoints: addresses.map(|address| (address, 80)).collect(),
            sticky,
        };
        let bindings = [
            binding_at(Some("fd43::20"), Protocol::Tcp, 80),
            binding_at(Some("fd43::20"), Protocol::Udp, 80),
            binding_at(Some("10.43.0.20"), Protocol::Tcp, 80),
            binding_at(None, Protocol::Tcp, 30080),
        ];
        services
            .replace(&bindings.map(|binding| (binding, backends.clone())).into())
            .unwrap();
    };
    let (client, web) = (&pods[0], "[fd43::20]:80");
    let distinct_answer_count = || {
        let received = (0..40).map(|_| client.ask(web).unwrap());
        received.collect::<BTreeSet<_>>().len()
    };
    let (sticky, not_sticky) = (true, false);
    set_endpoints(&[2, 3, 4], not_sticky);
    assert_eq!(distinct_answer_count(), 3);
    set_endpoints(&[2, 3, 4], sticky);
    assert_eq!(distinct_answer_count(), 1);
    set_endpoints(&[3], not_sticky);
    assert_eq!(node.ask(web).unwrap(), "3 saw fd42:0:0:1::1");
    assert_eq!(
        outside.ask("[2001:db8::1]:30080").unwrap(),
        "3 saw 2001:db8::2"
    );
    assert!(is_refused(&node, "[::1]:30080"));
    let udp_socket = client.udp_from("[::]:0", web);
    assert_eq!(ask_udp(&udp_socket).unwrap(), "3 saw fd42:0:0:1::2");
    set_endpoints(&[4], not_sticky);
    assert_eq!(ask_udp(&udp_socket).unwrap(), "4 saw fd42:0:0:1::2");
    set_endpoints(&[], not_sticky);
    assert!(is_refused(client, web) && is_refused(&node, web));
    assert_eq!(
        ask_udp(&udp_socket).unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );
}

#[test]
fn a_whole_address_forwards_all_ports() {
    let (node, _outside) = dual_stack_machines();
    let network = node.open_network(IPV6_ONLY, NODE_NAME);
    let [server, client] = ["2", "3"].map(|name| attach_pod(&network, name));
    let backends = Backends {
        endpoints: [(ip("fd42:0:0:1::2"), 0)].into(),
        sticky: true,
    };
    let whole = [(Binding::all_ports(ip("fd43::20")), backends)];
    open_services(&node).replace(&whole.into()).unwrap();
    let web = "[fd43::20]:80";
    assert_eq!(client.ask(web).unwrap(), "2 saw fd42:0:0:1::3");
    assert_eq!(server.ask(web).unwrap(), "2 saw fd42:0:0:1::1");
    let udp_socket = client.udp_from("[::]:0", web);
    assert_eq!(ask_udp(&udp_socket).unwrap(), "2 saw fd42:0:0:1::3");
}

#[test]
fn a_policy_is_enforced_in_both_families() {
    let (node, _outside) = dual_stack_machines();
    let network = node.open_network(DUAL_STACK, NODE_NAME);
    let [_server, allowed_client, blocked_client] =
        ["2", "3", "4"].map(|name| attach_pod(&network, name));
    let addresses = |last| network.addresses([10, 42, 1, last].into());
    // Lets only `peers` connect to pod 2.
    let allow = |peers| {
        let client_policies = (3..=4)
            .flat_map(addresses)
            .map(|pod| (pod, PodPolicy::default()));
        let rule = AllowRule {
            peers,
            ports: BTreeSet::new(),
        };
        let server_policy = PodPolicy {
            ingress: Some([rule].into()),
            egress: None,
        };
        let server_policies = addresses(2)
            .into_iter()
            .map(|pod| (pod, server_policy.clone()));
        let policies: BTreeMap<_, _> = client_policies.chain(server_policies).collect();
        for family in network.ranges().families() {
            node.run(|| Policies::open(family))
                .unwrap()
                .replace(policies.clone())
                .unwrap();
        }
    };
    let [ipv4, ipv6] = ["10.42.1.2:80", "[fd42:0:0:1::2]:80"];
    allow(Peers::Pods(Arc::new(addresses(3).into_iter().collect())));
    for server in [ipv4, ipv6] {
        assert!(allowed_client.ask(server).is_ok() && blocked_client.times_out(server));
    }
    allow(Peers::Block {
        range: "::/0".parse().unwrap(),
        except: ["fd42:0:0:1::4/128".parse().unwrap()].into(),
    });
    assert!(allowed_client.ask(ipv6).is_ok());
    assert!(allowed_client.times_out(ipv4) && blocked_client.times_out(ipv6));
}

/// Sets up machine number 1 or 2: its network, an overlay (tunnel) to the other machine, and a dual-stack pod.
/// `underlay` is the IP family of the tunnel's outer packets.
fn join_overlay(
    machine: &Machine,
    node_number: u8,
    underlay: IpFamily,
) -> (PodNetwork, Overlay, Machine) {
    let ranges = |number| {
        format!("10.42.{number}.0/24,fd42:0:0:{number}::/64")
            .parse()
            .unwrap()
    };
    let address = |number| match underlay {
        IpFamily::V4 => format!("198.51.100.{number}"),
        IpFamily::V6 => format!("2001:db8::{number}"),
    };
    // Add a second address, which the other machine does not know. By default the kernel would use it as the source.
    machine.sh(&format!(
        "ip addr add 2001:db8::{node_number}0/64 dev eth0 nodad"
    ));
    let network = machine
        .run(|| PodNetwork::open(ranges(node_number), "a", underlay))
        .unwrap();
    let gateways = network.addresses(network.gateway());
    let open = || {
        Overlay::open(
            &gateways,
            network.mtu(),
            7443,
            address(node_number).parse().ok(),
        )
    };
    let mut overlay = machine.run(open).unwrap();
    let other_number = 3 - node_number;
    let peers = ranges(other_number)
        .all()
        .map(|range| (range, ip(&address(other_number))));
    overlay.set_peers(&peers.collect()).unwrap();
    let pod = attach_pod(&network, "pod");
    (network, overlay, pod)
}

#[test]
fn the_overlay_carries_ipv4_and_ipv6_over_ipv4_or_ipv6() {
    for (underlay, mtu) in [(IpFamily::V4, 1464), (IpFamily::V6, 1444)] {
        let (one, two) = dual_stack_machines();
        let (network, mut overlay, client) = join_overlay(&one, 1, underlay);
        let (server_network, _, server) = join_overlay(&two, 2, underlay);
        assert_eq!(network.mtu(), mtu);
        let text = "x".repeat(1_000_000).leak();
        server.serve("[::]:81", text);
        for address in server_network.addresses(ip("10.42.2.2")) {
            let answer = client.ask(&SocketAddr::new(address, 81).to_string());
            assert!(
                answer.unwrap().len() > text.len(),
                "{address} in {underlay}"
            );
        }
        let counts = two.sh("nstat -as IpFragCreates Ip6FragCreates Ip6FragFails");
        assert!(!counts.contains("Frag"), "{counts}");

        let backends = Backends {
            endpoints: [(ip("fd42:0:0:2::2"), 80)].into(),
            sticky: false,
        };
        let node_port = BTreeMap::from([(binding_at(None, Protocol::Tcp, 30080), backends)]);
        open_services(&one).replace(&node_port).unwrap();
        assert_eq!(
            two.ask("[2001:db8::1]:30080").unwrap(),
            "pod saw fd42:0:0:1::1"
        );

        let routes = || one.sh("ip -6 route | grep fd42 | sort");
        let before = routes();
        one.sh("ip addr del fd42:0:0:1::1/128 dev lo");
        assert!(network.repair().unwrap());
        overlay.repair().unwrap();
        // The route to the Services had the deleted address as its source. Opening the Services again restores the
        // route.
        open_services(&one);
        assert_eq!(routes(), before);
    }
}

/// The overlay's device listens at all IPv4 and IPv6 addresses of the machine. So firewall rules must drop a tunnel
/// packet if its source or its destination is not a node's known address.
#[test]
fn the_overlay_accepts_packets_only_between_the_known_addresses_of_nodes() {
    for (underlay, sender, destination) in [
        (IpFamily::V4, "[2001:db8::1]:0", "[2001:db8::2]:7443"),
        (IpFamily::V6, "198.51.100.1:0", "198.51.100.2:7443"),
        (IpFamily::V6, "[2001:db8::10]:0", "[2001:db8::2]:7443"),
        (IpFamily::V6, "[2001:db8::1]:0", "[2001:db8::20]:7443"),
    ] {
        let (one, two) = dual_stack_machines();
        let (_, _, client) = join_overlay(&one, 1, underlay);
        let (_, _, server) = join_overlay(&two, 2, underlay);
        let listener = server.listen_udp("0.0.0.0:99");
        two.serve("[::]:7443", "node");
        one.ask(destination).unwrap(); // completes neighbour discovery, which could otherwise reorder packets
        one.udp_from(sender, destination)
            .send(&super::overlay::forged_packet())
            .unwrap();
        client.udp_to("10.42.2.2:99").send(b"real").unwrap();
        let (_, first_sender) = listener.recv_from(&mut [0; 4]).unwrap();
        assert_eq!(
            first_sender.ip(),
            ip("10.42.1.2"),
            "from {sender} to {destination}"
        );
    }
}
