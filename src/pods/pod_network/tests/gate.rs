//! Tests a pod's gate in both families.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::lab::Machine;
use crate::{Gate, Passage, Senders, socket_inside};

#[test]
fn a_held_connection_gets_in_before_its_client_tries_again() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24,fd42:0:0:1::/64", "a");
    let attach =
        |pod: &Machine, name| network.addresses(network.attach(&pod.path(), name, None).unwrap());
    let (pod, mate) = (Machine::in_user_namespace(), Machine::new());
    let (addresses, mates) = (attach(&pod, "pod"), attach(&mate, "mate"));
    let mut gate = Gate::open(&pod.path(), &addresses).unwrap();
    assert!(gate.listening_ports().unwrap().is_empty());
    pod.serve("[::]:80", "pod");
    pod.serve("127.0.0.1:81", "pod");
    assert_eq!(gate.listening_ports().unwrap(), [80].into());

    for (address, gateway) in addresses.iter().zip(network.addresses(network.gateway())) {
        let server = SocketAddr::new(*address, 80);
        gate.set(Passage::Mates, &mates).unwrap();
        mate.ask(&server.to_string()).unwrap();
        let probe = socket_inside(&pod.path(), server).unwrap();
        probe
            .connect_timeout(&server.into(), Duration::from_secs(5))
            .unwrap();
        let only_mate = Senders {
            has_visitor: false,
            mates: mates
                .iter()
                .copied()
                .filter(|it| it.is_ipv4() == address.is_ipv4())
                .collect(),
        };
        assert_eq!(gate.take_senders().unwrap(), only_mate);

        gate.set(Passage::Nothing, &mates).unwrap();
        let client = begin_connection(&node, server);
        while !gate.take_senders().unwrap().has_visitor {}
        assert_eq!(Vec::from_iter(gate.wanted_ports()), [80]);
        // The gate stays closed, so no repetition of the client's can get in.
        gate.release(|_| true);
        assert_eq!(answer(client), format!("pod saw {}", as_seen(gateway)));
    }
}

fn begin_connection(from: &Machine, server: SocketAddr) -> Socket {
    let socket = from
        .run(|| Socket::new(Domain::for_address(server), Type::STREAM, None))
        .unwrap();
    socket
        .connect_timeout(&server.into(), Duration::from_millis(100))
        .unwrap_err();
    socket
}

fn answer(mut socket: Socket) -> String {
    let mut text = String::new();
    socket
        .set_read_timeout(Some(Duration::from_secs(5)))
        .unwrap();
    socket.read_to_string(&mut text).unwrap();
    text
}

/// How a server at `[::]` sees an address.
fn as_seen(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().into(),
        IpAddr::V6(_) => address,
    }
}
