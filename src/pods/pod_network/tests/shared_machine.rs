//! Tests that a node can share the machine's network with Docker, firewalls, administrators and other Kagero nodes.
//!
//! Each `Machine` is a network namespace. Its test servers answer `NAME saw CLIENT_ADDRESS`, and `ask` returns that
//! answer. The names of Kagero's network devices begin with `kg`.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use super::lab::Machine;
use crate::{OpenError, PodNetwork, Services};

/// The nftables table of node `a` as `nft` prints it, which is what administrators will see.
const TABLE: &str = r#"table ip kagero-a {
	map ports {
		type inet_proto . inet_service : ipv4_addr . inet_service
	}

	map address_ports {
		type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service
	}

	set itself {
		type ipv4_addr . ipv4_addr
		elements = { 10.42.1.2 . 10.42.1.2 }
	}

	set cloud {
		type ipv4_addr
	}

	chain host_ports {
		dnat ip to ip daddr . meta l4proto . th dport map @address_ports
		dnat ip to meta l4proto . th dport map @ports
	}

	chain prerouting {
		type nat hook prerouting priority dstnat; policy accept;
		fib daddr type local jump host_ports
	}

	chain output {
		type nat hook output priority -100; policy accept;
		fib daddr type local jump host_ports
	}

	chain postrouting {
		type nat hook postrouting priority srcnat; policy accept;
		ip saddr . ip daddr @itself masquerade fully-random
		ip saddr 127.0.0.0/8 oifname "kg*" masquerade fully-random
		ip saddr 10.42.1.0/24 oifname != "kg*" masquerade fully-random
	}

	chain names_prerouting {
		type nat hook prerouting priority dstnat - 10; policy accept;
		ip daddr 10.42.1.1 udp dport 53 dnat to 10.42.1.1:10253
		ip daddr 10.42.1.1 tcp dport 53 dnat to 10.42.1.1:10253
	}

	chain names_output {
		type nat hook output priority -110; policy accept;
		ip daddr 10.42.1.1 udp dport 53 dnat to 10.42.1.1:10253
		ip daddr 10.42.1.1 tcp dport 53 dnat to 10.42.1.1:10253
	}

	chain forward {
		type filter hook forward priority filter; policy accept;
		iifname "kg*" ip daddr 169.254.169.254 th dport != 53 ip saddr != @cloud ct state ! established,related drop
		iifname "kg*" ip daddr 168.63.129.16 th dport != 53 ip saddr != @cloud ct state ! established,related drop
	}

	chain input {
		type filter hook input priority filter; policy accept;
		iifname "kg*" ip daddr 127.0.0.0/8 ct state ! established,related drop
		ip daddr 10.42.1.1 tcp dport 9 accept
		ip daddr 10.42.1.1 iifname != "kg*" iifname != "lo" ct state ! established,related drop
		iifname "kg0" ip daddr 10.42.1.1 th dport 10253 drop
		iifname "kg1" ip daddr 10.42.1.1 th dport 10253 drop
		iifname "kg*" ip saddr 127.0.0.0/8 drop
	}
}
"#;

#[test]
fn nft_understands_our_table() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    network.attach(&Machine::new().path(), "pod", None).unwrap();
    assert_eq!(node.sh("nft list table ip kagero-a"), TABLE);
}

/// Docker and ufw set the policy of the `FORWARD` chain to `DROP` on every machine that they run on.
#[test]
fn pods_have_connectivity_when_the_iptables_forward_policy_is_drop() {
    let (node, outside) = Machine::node_and_outside();
    node.sh("iptables -P FORWARD DROP; iptables -A FORWARD -i docker0 -j ACCEPT");
    let network = node.open_network("10.42.1.0/24", "a");
    let (one, two) = (Machine::new(), Machine::new());
    network.attach(&one.path(), "one", None).unwrap();
    network.attach(&two.path(), "two", None).unwrap();
    outside.serve("0.0.0.0:80", "outside");
    two.serve("0.0.0.0:80", "two");
    assert_eq!(
        one.ask("198.51.100.2:80").unwrap(),
        "outside saw 198.51.100.1"
    );
    assert_eq!(one.ask("10.42.1.3:80").unwrap(), "two saw 10.42.1.2");
    let rules = node.sh("iptables -S FORWARD");
    let our_rule = |direction| {
        format!("-A FORWARD {direction} kg+ -m comment --comment \"kagero pods\" -j ACCEPT\n")
    };
    let expected = format!(
        "-P FORWARD DROP\n{}{}-A FORWARD -i docker0 -j ACCEPT\n",
        our_rule("-o"),
        our_rule("-i")
    );
    assert_eq!(rules, expected, "iptables still reads the chain");

    drop(network);
    let network = node.open_network("10.42.1.0/24", "a");
    assert_eq!(
        node.sh("iptables -S FORWARD"),
        rules,
        "reopening adds no duplicate rules"
    );
    network.remove().unwrap();
    assert_eq!(
        node.sh("iptables -S FORWARD"),
        "-P FORWARD DROP\n-A FORWARD -i docker0 -j ACCEPT\n"
    );
}

#[test]
fn pods_have_connectivity_when_the_legacy_iptables_forward_policy_is_drop() {
    let (node, outside) = Machine::node_and_outside();
    outside.serve("0.0.0.0:80", "outside");
    node.sh("iptables-legacy -P FORWARD DROP");
    drop(node.open_network("10.42.1.0/24", "a"));
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    network.attach(&pod.path(), "pod", None).unwrap();
    assert_eq!(
        pod.ask("198.51.100.2:80").unwrap(),
        "outside saw 198.51.100.1"
    );
    assert_eq!(
        node.sh("iptables-legacy -S FORWARD").lines().count(),
        3,
        "the chain should have only its policy and our two rules, without duplicates"
    );
    network.remove().unwrap();
    assert_eq!(node.sh("iptables-legacy -S FORWARD"), "-P FORWARD DROP\n");
}

#[test]
fn flushed_rules_are_loaded_again() {
    let (node, outside) = Machine::node_and_outside();
    node.sh("iptables -P FORWARD DROP");
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    network.attach(&pod.path(), "pod", None).unwrap();
    outside.serve("0.0.0.0:80", "outside");
    assert!(!network.repair().unwrap(), "our own changes need no repair");

    node.sh("nft flush ruleset; iptables -P FORWARD DROP"); // as `systemctl restart nftables docker` does
    assert!(pod.times_out("198.51.100.2:80"));
    assert!(network.repair().unwrap());
    assert_eq!(
        pod.ask("198.51.100.2:80").unwrap(),
        "outside saw 198.51.100.1"
    );
    assert!(!network.repair().unwrap());
    node.sh("nft add table ip somebody_elses");
    assert!(!network.repair().unwrap());
}

#[test]
fn nodes_share_a_machine() {
    let (machine, outside) = Machine::node_and_outside();
    machine.sh("iptables -P FORWARD DROP");
    let (node_a, node_b) = (
        machine.open_network("10.42.1.0/24", "a"),
        machine.open_network("10.42.2.0/24", "b"),
    );
    let (one, two) = (Machine::new(), Machine::new());
    node_a.attach(&one.path(), "one", None).unwrap();
    node_b.attach(&two.path(), "two", None).unwrap();
    two.serve("0.0.0.0:80", "two");
    outside.serve("0.0.0.0:80", "outside");
    assert_eq!(one.ask("10.42.2.2:80").unwrap(), "two saw 10.42.1.2");
    assert_eq!(node_a.pods().len(), 1, "each node sees only its own pods");

    node_a.remove().unwrap();
    assert_eq!(
        two.ask("198.51.100.2:80").unwrap(),
        "outside saw 198.51.100.1",
        "the other node is not affected"
    );
    node_b.remove().unwrap();
    let leftovers = machine.sh("ip -o link; ip -o addr; ip route; nft list tables");
    assert!(
        !leftovers.contains("kg") && !leftovers.contains("10.42"),
        "{leftovers}"
    );
}

#[test]
fn a_range_that_overlaps_an_existing_route_is_refused() {
    let (machine, _outside) = Machine::node_and_outside();
    machine.sh("ip route add 10.42.0.0/16 via 198.51.100.2"); // for example, a company's VPN
    let before = machine.sh("ip addr; ip route");
    let error = machine
        .run(|| PodNetwork::open("10.42.1.0/24".parse().unwrap(), "a", crate::IpFamily::V4))
        .unwrap_err();
    let expected = "range 10.42.1.0/24 overlaps 10.42.0.0/16, which this machine reaches by eth0: choose another one";
    assert_eq!(error.to_string(), expected);
    assert_eq!(machine.sh("ip addr; ip route"), before);
    let gateway = machine.open_network("10.43.1.0/24", "a").gateway();
    let open_services =
        |range: &str| machine.run(|| Services::open(range.parse().unwrap(), gateway));
    assert!(matches!(
        open_services("10.42.0.0/16").unwrap_err(),
        OpenError::Overlaps { .. }
    ));
    open_services("10.44.0.0/16").unwrap();
    open_services("10.44.0.0/16").unwrap(); // the route from the first call does not count as an overlap
}

#[test]
fn a_vpn_that_takes_the_default_route_does_not_overlap_pods() {
    let (machine, _outside) = Machine::node_and_outside();
    machine.sh(
        "ip link add vpn type veth peer name far; ip link set vpn mtu 1400 up; ip link set far up",
    );
    machine.sh("ip route add 0.0.0.0/1 dev vpn; ip route add 128.0.0.0/1 dev vpn");
    let network = machine.open_network("10.42.1.0/24", "a");
    assert_eq!(network.mtu(), 1364, "packets should fit the VPN's MTU");
}

/// A former node on this machine may have had the same range, and that node's pods may still run.
#[test]
fn addresses_of_another_nodes_pods_are_not_allocated() {
    let (machine, _outside) = Machine::node_and_outside();
    let former_node = machine.open_network("10.42.1.0/24", "gone");
    let former_pod = Machine::new();
    former_node
        .attach(&former_pod.path(), "survivor", None)
        .unwrap();
    drop(former_node);
    let network = machine.open_network("10.42.1.0/24", "a");
    let address = network.attach(&Machine::new().path(), "pod", None).unwrap();
    assert_eq!(address.to_string(), "10.42.1.3");
    let error = network
        .attach(&Machine::new().path(), "other", Some([10, 42, 1, 2].into()))
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "address 10.42.1.2 is not free in 10.42.1.0/24"
    );
}

#[test]
fn check_range_accepts_routes_of_earlier_processes_and_refuses_other_routes() {
    let (machine, _outside) = Machine::node_and_outside();
    let check = || machine.run(|| crate::check_range("10.42.0.0/16".parse().unwrap()));
    let (network, pod) = (machine.open_network("10.42.1.0/24", "a"), Machine::new());
    network.attach(&pod.path(), "pod", None).unwrap();
    // A route to another node's pods, as an earlier Kagero process would leave it.
    machine.sh("ip route add 10.42.2.0/24 via 198.51.100.2 src 10.42.1.1");
    check().unwrap();
    machine.sh("ip route add 10.42.200.0/24 via 198.51.100.2");
    let message = check().unwrap_err().to_string();
    let expected = "10.42.0.0/16 overlaps 10.42.200.0/24";
    assert!(message.contains(expected), "{message}");
}

#[test]
fn forwarding_is_restored_and_router_advertisements_stay_accepted() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24,fd00:42:0:1::/64", "a");
    assert!(!network.repair().unwrap());
    node.sh("cd /proc/sys/net; echo 0 >ipv4/ip_forward; cd ipv6/conf; echo 0 >all/forwarding; echo 1 >eth0/accept_ra");
    assert!(network.repair().unwrap());
    let values = node.sh(
        "cd /proc/sys/net; cat ipv4/ip_forward ipv6/conf/all/forwarding ipv6/conf/eth0/accept_ra",
    );
    assert_eq!(values, "1\n1\n2\n");
    let expected = ["net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding"];
    assert_eq!(network.take_restored_settings(), expected.into());
    assert!(!network.repair().unwrap());
    assert!(network.take_restored_settings().is_empty());
}
