//! Tests which connections to the API's Service are reset. The clients only read, and the members never write.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "all of this is test code, with real sockets"
)]

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::lab::Machine;
use crate::{Backends, Binding, IpFamily, PodNetwork, Protocol, Range, Services};

const MEMBER_PORT: u16 = 6443;

/// A node with a client's pod, and with two pods that play members. The second address of the range is another Service.
struct Lab {
    node: Machine,
    pod: Machine,
    members: [(IpAddr, TcpListener, Machine); 2],
    range: Range,
    services: Services,
    now: Instant,
    _network: PodNetwork,
}

/// The client's end and the member's end.
struct Watch(TcpStream, TcpStream);

impl Lab {
    fn of_each_family() -> [Self; 2] {
        [
            ("10.42.1.0/24", "10.43.0.0/16"),
            ("fd42:0:0:1::/64", "fd43::/112"),
        ]
        .map(|(pods, range)| {
            let (node, _outside) = Machine::node_and_outside();
            let network = node.open_network(pods, "a");
            let (pod, range) = (Machine::new(), range.parse::<Range>().unwrap());
            network.attach(&pod.path(), "client", None).unwrap();
            let members = ["one", "two"].map(|name| {
                let member = Machine::new();
                let address = network.attach(&member.path(), name, None).unwrap();
                let listener = member.run(|| TcpListener::bind((address, MEMBER_PORT)));
                (address, listener.unwrap(), member)
            });
            assert_eq!(IpFamily::of(members[0].0), range.family());
            let services = node.run(|| Services::open(range, network.gateway()));
            Self {
                node,
                pod,
                members,
                range,
                services: services.unwrap(),
                now: Instant::now(),
                _network: network,
            }
        })
    }

    fn set_endpoints(&mut self, members: &[usize]) {
        let backends = Backends {
            endpoints: members
                .iter()
                .map(|n| (self.members[*n].0, MEMBER_PORT))
                .collect(),
            sticky: false,
        };
        let both = [1, 2].map(|offset| {
            let address = Some(self.range.at(offset));
            (
                Binding {
                    address,
                    protocol: Protocol::Tcp,
                    port: 443,
                },
                backends.clone(),
            )
        });
        self.services.replace(&BTreeMap::from(both)).unwrap();
    }

    /// Opens watches at one member: of the pod and of the host through the API's Service, and one through the other.
    fn watch(&mut self, member: usize) -> [Watch; 3] {
        self.set_endpoints(&[member]);
        [(&self.pod, 1), (&self.node, 1), (&self.pod, 2)].map(|(client, offset)| {
            let stream = client.run(|| TcpStream::connect((self.range.at(offset), 443)));
            Watch(stream.unwrap(), self.members[member].1.accept().unwrap().0)
        })
    }

    fn avoid(&mut self, members: &[usize]) {
        let addresses = members.iter().map(|n| self.members[*n].0);
        self.services
            .avoid(addresses.map(|it| it..=it).collect())
            .unwrap();
    }

    /// Two checks, this many seconds apart. Returns the members that have connections.
    fn check_for(&mut self, seconds: u64) -> Vec<IpAddr> {
        let [_, members] = [0, seconds].map(|seconds| {
            self.now += Duration::from_secs(seconds);
            let (api, now, services) = ((self.range.at(1), 443), self.now, &mut self.services);
            self.node
                .run(|| services.reset_lost_api_connections(api, now))
                .unwrap()
        });
        members.connected
    }
}

impl Watch {
    fn read(&self) -> Result<(), ErrorKind> {
        self.0
            .set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
        (&self.0).read_exact(&mut [0]).map_err(|error| error.kind())
    }

    fn assert_open(&self) {
        (&self.1).write_all(b"x").unwrap();
        assert_eq!(self.read(), Ok(()));
    }
}

fn assert_reset([of_pod, of_host, of_other_service]: &[Watch; 3]) {
    assert_eq!(
        [of_pod.read(), of_host.read()],
        [Err(ErrorKind::ConnectionReset); 2]
    );
    of_other_service.assert_open();
}

#[test]
fn connections_to_the_api_of_a_silent_member_are_reset_unless_the_silence_is_short() {
    for mut lab in Lab::of_each_family() {
        let [first, second] = [0, 1].map(|member| lab.watch(member));
        lab.set_endpoints(&[0, 1]);
        assert_eq!(lab.check_for(60), [lab.members[0].0, lab.members[1].0]);
        for avoided in [&[0][..], &[], &[0], &[]] {
            lab.avoid(avoided);
            lab.check_for(1);
        }
        first.iter().for_each(Watch::assert_open);

        lab.avoid(&[0]);
        assert_eq!(lab.check_for(2), [lab.members[1].0]);
        assert_reset(&first);
        second.iter().for_each(Watch::assert_open);

        lab.avoid(&[0, 1]);
        assert!(lab.check_for(2).is_empty());
        assert_reset(&second);
    }
}

#[test]
fn connections_to_the_api_of_a_removed_member_are_reset_once_there_is_another() {
    for mut lab in Lab::of_each_family() {
        let watches = lab.watch(0);
        lab.set_endpoints(&[]);
        lab.check_for(60);
        watches.iter().for_each(Watch::assert_open);
        // The endpoint was removed before the first listing, as while a node restarts.
        lab.set_endpoints(&[1]);
        lab.check_for(2);
        lab.check_for(2);
        assert_reset(&watches);
    }
}
