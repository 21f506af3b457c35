//! Tests of a pod's connectivity, and of the state that remains after a crash.
//!
//! Each `Machine` is a network namespace. Its test servers answer `NAME saw CLIENT_ADDRESS`, and `ask` returns that
//! answer. A pod's device on the host is named `kgp` plus the pod's address in hexadecimal.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use super::lab::Machine;
use crate::AttachError;

#[test]
fn a_pod_reaches_its_host_other_pods_and_the_outside() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (one, two) = (Machine::new(), Machine::new());
    assert_eq!(
        network.attach(&one.path(), "one", None).unwrap(),
        IpAddr::from([10, 42, 1, 2])
    );
    assert_eq!(
        network.attach(&two.path(), "two", None).unwrap(),
        IpAddr::from([10, 42, 1, 3])
    );
    node.serve("0.0.0.0:80", "node");
    outside.serve("0.0.0.0:80", "outside");
    two.serve("0.0.0.0:80", "two");

    assert_eq!(
        one.ask("127.0.0.1:80").unwrap_err().kind(),
        std::io::ErrorKind::ConnectionRefused,
        "the pod's loopback should be up, so the connection should be refused"
    );
    assert_eq!(one.ask("10.42.1.1:80").unwrap(), "node saw 10.42.1.2");
    assert_eq!(one.ask("198.51.100.1:80").unwrap(), "node saw 10.42.1.2");
    assert_eq!(
        one.ask("10.42.1.3:80").unwrap(),
        "two saw 10.42.1.2",
        "pods see each other's addresses"
    );
    assert_eq!(
        one.ask("198.51.100.2:80").unwrap(),
        "outside saw 198.51.100.1",
        "packets to the outside are masqueraded"
    );
    assert_eq!(node.ask("10.42.1.3:80").unwrap(), "two saw 10.42.1.1");
    for client in [&one, &node] {
        let error = client.ask("10.42.1.99:80").unwrap_err();
        assert_eq!(
            error.kind(),
            std::io::ErrorKind::HostUnreachable,
            "an unused address fails at once"
        );
    }
}

#[test]
fn only_allowed_pods_reach_the_clouds_metadata_service() {
    const METADATA_SERVICE: &str = "169.254.169.254:80";
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (one, two) = (Machine::new(), Machine::new());
    for (pod, name) in [(&one, "one"), (&two, "two")] {
        network.attach(&pod.path(), name, None).unwrap();
    }
    outside.sh("ip address add 169.254.169.254/32 dev lo");
    node.sh("ip route add 169.254.169.254/32 via 198.51.100.2");
    outside.serve("0.0.0.0:80", "cloud");
    network.set_metadata_access("two", true).unwrap();
    assert!(one.times_out(METADATA_SERVICE));
    assert_eq!(two.ask(METADATA_SERVICE).unwrap(), "cloud saw 198.51.100.1");
    assert_eq!(
        node.ask(METADATA_SERVICE).unwrap(),
        "cloud saw 198.51.100.1"
    );
    drop(network);
    let network = node.open_network("10.42.1.0/24", "a");
    assert!(
        two.ask(METADATA_SERVICE).is_ok(),
        "access survives a restart"
    );
    network.detach("two").unwrap();
    let three = Machine::new();
    let reused_address = network.attach(&three.path(), "three", Some([10, 42, 1, 3].into()));
    assert_eq!(reused_address.unwrap(), IpAddr::from([10, 42, 1, 3]));
    assert!(
        three.times_out(METADATA_SERVICE),
        "a new pod does not inherit access"
    );
}

#[test]
fn a_pods_mtu_leaves_room_for_the_overlays_headers() {
    let (node, _outside) = Machine::node_and_outside();
    node.sh("ip link set eth0 mtu 1460"); // as in Google's cloud
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    network.attach(&pod.path(), "pod", None).unwrap();
    assert!(
        pod.sh("ip link show eth0").contains("mtu 1424 "),
        "{}",
        pod.sh("ip link")
    );
}

#[test]
fn a_pod_gets_the_address_that_it_asks_for_or_else_a_free_address() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/29", "a");
    let pods: Vec<_> = (0..5).map(|_| Machine::new()).collect();
    let fixed_address = IpAddr::from([10, 42, 1, 4]);
    assert_eq!(
        network
            .attach(&pods[0].path(), "0", Some(fixed_address))
            .unwrap(),
        fixed_address
    );
    let conflict_error = network
        .attach(&pods[1].path(), "1", Some(fixed_address))
        .unwrap_err();
    assert_eq!(
        conflict_error.to_string(),
        "address 10.42.1.4 is not free in 10.42.1.0/29"
    );
    // The network address, the gateway, the broadcast address, and an address outside the range.
    for last_octet in [0, 1, 7, 8] {
        let attach_error = network
            .attach(
                &pods[1].path(),
                "1",
                Some(IpAddr::from([10, 42, 1, last_octet])),
            )
            .unwrap_err();
        assert!(
            matches!(attach_error, AttachError::NotFree { .. }),
            "{last_octet}: {attach_error}"
        );
    }
    let allocated: Vec<_> = (1..5)
        .map(|pod| {
            network
                .attach(&pods[pod].path(), &pod.to_string(), None)
                .unwrap()
        })
        .collect();
    assert_eq!(
        allocated,
        [2, 3, 5, 6].map(|last| IpAddr::from([10, 42, 1, last]))
    );
    let full_error = network
        .attach(&Machine::new().path(), "5", None)
        .unwrap_err();
    assert!(matches!(full_error, AttachError::Full(_)), "{full_error}");

    network.detach("3").unwrap();
    assert_eq!(
        network.attach(&Machine::new().path(), "5", None).unwrap(),
        IpAddr::from([10, 42, 1, 5])
    );
}

#[test]
fn a_pod_keeps_its_address_and_connections_over_a_restart() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (pod, dead_pod) = (Machine::new(), Machine::new());
    let address = network
        .attach(&pod.path(), "pod", Some(IpAddr::from([10, 42, 1, 9])))
        .unwrap();
    network.attach(&dead_pod.path(), "dead", None).unwrap();
    pod.serve_udp("0.0.0.0:53", "pod");
    let udp_socket = node.udp_to("10.42.1.9:53");
    drop(network); // like a killed process, `drop` cleans nothing up

    let network = node.open_network("10.42.1.0/24", "a");
    let expected = BTreeMap::from([
        ("pod".to_owned(), address),
        ("dead".to_owned(), IpAddr::from([10, 42, 1, 2])),
    ]);
    assert_eq!(network.pods(), expected);
    assert_eq!(
        super::lab::ask_udp(&udp_socket).unwrap(),
        "pod saw 10.42.1.1"
    );
    network.detach("dead").unwrap();
    assert_eq!(
        dead_pod.sh("ip -o link"),
        dead_pod.sh("ip -o link show lo"),
        "nothing but loopback is left inside"
    );
    assert_eq!(
        network.attach(&pod.path(), "pod", None).unwrap(),
        address,
        "attaching again changes nothing"
    );
    assert_eq!(
        network
            .attach(&Machine::new().path(), "next", None)
            .unwrap(),
        IpAddr::from([10, 42, 1, 10])
    );
}

#[test]
fn a_recreated_pod_keeps_its_address() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let old = Machine::new();
    let address = network.attach(&old.path(), "pod", None).unwrap();
    let new = Machine::new();
    assert_eq!(
        network.attach(&new.path(), "pod", None).unwrap(),
        address,
        "the address is kept while the old namespace exists"
    );
    drop(new);
    let newest = Machine::new();
    assert_eq!(
        network.attach(&newest.path(), "pod", None).unwrap(),
        address,
        "the address is kept after the old namespace is gone"
    );
    newest.serve("0.0.0.0:80", "newest");
    assert_eq!(
        node.ask(&format!("{address}:80")).unwrap(),
        "newest saw 10.42.1.1"
    );
}

#[test]
fn an_unfinished_device_of_a_killed_process_is_removed() {
    let (node, _outside) = Machine::node_and_outside();
    node.sh("ip link add kgp0a2a0102 type veth peer name other"); // unfinished: it has no alias yet
    node.sh("ip link add kgp0a2a0202 type veth peer name another"); // outside our range, so it must stay
    let network = node.open_network("10.42.1.0/24", "a");
    assert_eq!(network.pods(), BTreeMap::new());
    let leftovers = node.sh("ip -o link");
    assert!(!leftovers.contains("kgp0a2a0102"), "{leftovers}");
    assert!(leftovers.contains("kgp0a2a0202"), "{leftovers}");
}

#[test]
fn wrong_namespaces_are_refused() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let routes = node.sh("ip route");
    let attach_error = |path: &Path| network.attach(path, "pod", None).unwrap_err().to_string();
    assert!(attach_error(&node.path()).ends_with("that is the host's own network namespace"));
    assert!(
        attach_error(Path::new("/proc/self/ns/mnt"))
            .starts_with("/proc/self/ns/mnt: no network namespace")
    );
    assert!(
        attach_error(Path::new("/nowhere"))
            .starts_with("/nowhere: no network namespace: No such file")
    );
    assert!(
        network
            .attach(&Machine::new().path(), "two words", None)
            .is_err()
    );
    assert_eq!(node.sh("ip route"), routes);
    assert_eq!(
        network.attach(&Machine::new().path(), "pod", None).unwrap(),
        IpAddr::from([10, 42, 1, 2])
    );
}

#[test]
fn a_pod_that_has_an_eth0_already_is_refused_and_left_alone() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    pod.sh("ip link add eth0 type veth peer name other");
    let links = pod.sh("ip -o link");
    let attach_error = network.attach(&pod.path(), "pod", None).unwrap_err();
    assert_eq!(
        attach_error.to_string(),
        "cannot connect the pod: create the pod's device: File exists (os error 17)"
    );
    assert_eq!(pod.sh("ip -o link"), links);
    assert_eq!(network.pods(), BTreeMap::new());
    let pod_addresses = node.sh("nft list set ip kagero-a itself");
    assert!(!pod_addresses.contains("10.42.1.2"), "{pod_addresses}");
}

#[test]
fn other_machines_do_not_reach_the_nodes_dns_server() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    node.serve(&format!("{}:10253", network.gateway()), "dns");
    assert_eq!(node.ask("10.42.1.1:53").unwrap(), "dns saw 10.42.1.1");
    outside.sh("ip route add 10.42.1.0/24 via 198.51.100.1");
    assert!(outside.times_out("10.42.1.1:53"));
}

#[test]
fn a_pod_may_have_a_user_namespace() {
    let (node, outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::in_user_namespace();
    network.attach(&pod.path(), "pod", None).unwrap();
    outside.serve("0.0.0.0:80", "outside");
    assert_eq!(
        pod.ask("198.51.100.2:80").unwrap(),
        "outside saw 198.51.100.1"
    );
}

#[test]
fn a_pod_can_be_attached_by_a_thread_inside_its_namespace() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pod = Machine::new();
    let address = pod
        .run(|| network.attach(Path::new("/proc/thread-self/ns/net"), "pod", None))
        .unwrap();
    pod.serve("0.0.0.0:80", "pod");
    assert_eq!(
        node.ask(&format!("{address}:80")).unwrap(),
        "pod saw 10.42.1.1"
    );
}

#[test]
fn a_pod_cannot_forge_its_source_address() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let (spoofer, other) = (Machine::new(), Machine::new());
    network.attach(&spoofer.path(), "spoofer", None).unwrap();
    network.attach(&other.path(), "other", None).unwrap();
    spoofer.sh("ip addr add 10.42.1.77/32 dev eth0");
    let listener = other.listen_udp("0.0.0.0:53");
    spoofer
        .udp_from("10.42.1.77:0", "10.42.1.3:53")
        .send(b"lie")
        .unwrap();
    spoofer
        .udp_from("10.42.1.2:0", "10.42.1.3:53")
        .send(b"truth")
        .unwrap();
    let mut buffer = [0; 9];
    let size = listener.recv(&mut buffer).unwrap();
    assert_eq!(
        &buffer[..size],
        b"truth",
        "the forged packet should be dropped, so the genuine packet should arrive first"
    );
}

#[test]
fn concurrently_detached_pods_are_all_removed() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pods: Vec<_> = (0..20)
        .map(|pod| (pod.to_string(), Machine::new()))
        .collect();
    for (name, machine) in &pods {
        network.attach(&machine.path(), name, None).unwrap();
    }
    std::thread::scope(|scope| {
        for (name, _) in &pods[1..] {
            scope.spawn(|| network.detach(name).unwrap());
        }
    });
    assert_eq!(network.pods().into_keys().collect::<Vec<_>>(), ["0"]);
    let devices = node.sh("ip -o link");
    assert_eq!(devices.matches("kgp").count(), 1, "{devices}");
    for (name, machine) in &pods {
        network.attach(&machine.path(), name, None).unwrap();
    }
}
