//! Addresses that move between two nodes, as a client in their network sees them.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "real sockets are the point here"
)]

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use super::lab::Machine;
use crate::moving::{Claim, Heard, Held, MovingAddresses, Said, Subnet, Tenure};

const PREFIXES: [&str; 2] = ["198.51.100.", "2001:db8::"];
const TIMEOUT: Duration = Duration::from_secs(5);

/// Three machines at one switch, with the numbers 1 to 3, and the switch.
fn network() -> ([Machine; 3], Machine) {
    let switch = Machine::new();
    switch.sh("ip link add br0 type bridge mcast_snooping 0; ip link set br0 up");
    let machines = [1, 2, 3].map(|n| {
        let machine = Machine::new();
        switch.sh(&format!(
            "ip link add p{n} type veth peer name eth0 netns {}; ip link set p{n} master br0 up",
            machine.path().display()
        ));
        machine.sh(&format!(
            "echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad; ip link set lo up
             ip link set eth0 address 02:00:00:00:00:0{n} up
             ip addr add 198.51.100.{n}/24 dev eth0; ip addr add 2001:db8::{n}/64 dev eth0 nodad"
        ));
        machine
    });
    (machines, switch)
}

fn ip(prefix: &str, number: u8) -> IpAddr {
    format!("{prefix}{number}").parse().unwrap()
}

fn open(machine: &Machine, address: IpAddr) -> MovingAddresses {
    machine.run(|| MovingAddresses::open("a", [Subnet::of(address, address).unwrap()]).unwrap())
}

fn web() -> Held {
    Held {
        ports: [80, 81].into(),
        ..Held::default()
    }
}

fn eventually(mut is_done: impl FnMut() -> bool) {
    let has_happened = (0..1_000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        is_done()
    });
    assert!(has_happened);
}

#[test]
fn an_open_connection_outlasts_a_move_and_new_ones_reach_the_new_holder() {
    for prefix in PREFIXES {
        let ([old, new, client], _switch) = network();
        let address = ip(prefix, 9);
        let (mut at_old, mut at_new) = (open(&old, address), open(&new, address));
        let listener = old.run(|| TcpListener::bind("[::]:81")).unwrap();
        new.serve("[::]:80", "new");
        assert_eq!(at_old.hold(&[(address, web())].into()), []);
        let connect = || TcpStream::connect_timeout(&(address, 81).into(), TIMEOUT);
        let (near, far) = (client.run(connect).unwrap(), listener.accept().unwrap().0);

        let (mut taken, mut finishing) = (web(), web());
        (taken.former_holder, finishing.is_finishing) = (Some(ip(prefix, 1)), true);
        assert_eq!(at_new.hold(&[(address, taken)].into()), []);
        assert_eq!(at_old.hold(&[(address, finishing.clone())].into()), []);
        let announcement = Said {
            announcements: vec![address],
            ..Said::default()
        };
        at_new.say(&announcement).unwrap();
        eventually(|| {
            client
                .sh(&format!("ip neigh show {address}"))
                .contains(":02 ")
        });
        for (mut from, mut to) in [(&near, &far), (&far, &near), (&near, &far)] {
            from.write_all(&[7; 9_000]).unwrap();
            to.set_read_timeout(Some(TIMEOUT)).unwrap();
            to.read_exact(&mut [0; 9_000]).unwrap();
        }
        let server = SocketAddr::new(address, 80).to_string();
        assert!(client.ask(&server).unwrap().starts_with("new saw"));

        assert_eq!(at_new.hold(&[].into()), []);
        assert_eq!(at_old.hold(&[(address, finishing)].into()), []);
        client.sh("ip neigh flush all");
        assert!(client.times_out(&server), "the old holder is silent");
    }
}

#[test]
fn other_ports_are_closed_and_an_address_that_is_not_renewed_ends() {
    let ([node, _, client], _switch) = network();
    node.serve("[::]:80", "web");
    node.serve("[::]:22", "ssh");
    for prefix in PREFIXES {
        let at = |number, port| SocketAddr::new(ip(prefix, number), port).to_string();
        let service = Held::default();
        let holdings = [(ip(prefix, 8), service), (ip(prefix, 9), web())].into();
        let mut addresses = open(&node, ip(prefix, 9));
        assert_eq!(addresses.hold(&holdings), []);
        assert!(client.ask(&at(9, 80)).is_ok() && node.ask(&at(9, 80)).is_ok());
        node.sh("nft flush ruleset");
        assert_eq!(addresses.hold(&holdings), []);
        open(&node, ip(prefix, 9)); // the next process does not take it for the machine's own
        assert!(client.times_out(&at(9, 22)) && client.times_out(&at(8, 80)));
        assert!(client.ask(&at(1, 22)).is_ok());
    }
    eventually(|| !node.sh("ip address").contains("deprecated"));
}

#[test]
fn an_address_that_the_kernel_refuses_leaves_the_others_alone() {
    let ([node, _, client], _switch) = network();
    node.serve("0.0.0.0:80", "web");
    let both = PREFIXES.map(|prefix| ip(prefix, 9));
    let subnets = node.run(|| both.map(|it| Subnet::of(it, it).unwrap()));
    let mut addresses = node.run(|| MovingAddresses::open("a", subnets)).unwrap();
    node.sh("echo 1 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6");
    let failures = addresses.hold(&both.map(|it| (it, web())).into());
    assert_eq!((failures.len(), failures[0].0), (1, both[1]));
    assert!(client.ask("198.51.100.9:80").is_ok());
}

#[test]
fn claims_and_a_strangers_answer_are_heard() {
    let ([one, other, _stranger], _switch) = network();
    for prefix in PREFIXES {
        let address = ip(prefix, 3);
        let (one, other) = (open(&one, address), open(&other, address));
        let claim = Claim {
            address,
            lease: 1,
            version: 2,
            node: 3,
            standing: Tenure::Named,
        };
        let said = Said {
            claims: vec![claim; 100],
            probes: vec![address],
            ..Said::default()
        };
        eventually(|| {
            let Heard { answers, claims } = one.listen().unwrap();
            assert_eq!(claims, [], "a node does not hear itself");
            one.say(&said).is_ok() && answers.contains(&(address, [2, 0, 0, 0, 0, 3]))
        });
        let claims = other.listen().unwrap().claims;
        assert_eq!(claims[..100], [(claim, ip(prefix, 1)); 100]);
    }
}

#[test]
fn a_range_must_be_free_and_on_the_link() {
    let (node, _outside) = Machine::node_and_outside();
    let find = |prefix, first| node.run(|| Subnet::of(ip(prefix, first), ip(prefix, 255)));
    let here = PREFIXES[0];
    assert_eq!(
        find(here, 3).unwrap().usable(),
        (ip(here, 1), ip(here, 254))
    );
    for (prefix, first, expected) in [
        (here, 1, "the address of this machine"),
        (here, 2, "the address of a router"),
        ("203.0.113.", 1, "off the link"),
        ("127.0.1.", 1, "off the link"),
    ] {
        let error = find(prefix, first).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
