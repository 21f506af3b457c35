//! Tests with a client outside the cluster, in both IP families: UDP flows, source ranges, and held addresses.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::lab::{Machine, ask_udp};
use crate::{
    AddressGuard, AddressUse, Backends, Binding, HostPort, PodNetwork, Protocol, Restrictions,
    Services, Sources, local_addresses,
};

/// A node with one pod, which answers at port 8080, and a visitor on the node's link.
struct Site {
    node: Machine,
    visitor: Machine,
    _pod: Machine,
    network: PodNetwork,
    services: Services,
    backends: Backends,
    /// The start of the link's addresses. The node's ends in 1, and the visitor's in 2.
    link: &'static str,
}

fn sites() -> [Site; 2] {
    [
        ("10.42.1.0/24", "10.43.0.0/16", "198.51.100."),
        ("fd42::/64", "fd43::/112", "2001:db8::"),
    ]
    .map(|(pods, cluster_ips, link)| {
        let (node, visitor) = Machine::node_and_outside();
        node.sh("ip addr add 2001:db8::1/64 dev eth0 nodad");
        visitor.sh("ip addr add 2001:db8::2/64 dev eth0 nodad");
        let (network, pod) = (node.open_network(pods, "a"), Machine::new());
        let address = network.attach(&pod.path(), "pod", None).unwrap();
        pod.serve("[::]:8080", "pod");
        pod.serve_udp("[::]:8080", "pod");
        let open = || Services::open(cluster_ips.parse().unwrap(), network.gateway());
        let mut services = node.run(open).unwrap();
        services.replace(&BTreeMap::new()).unwrap();
        let backends = Backends {
            endpoints: [(address, 8080)].into(),
            sticky: false,
        };
        Site {
            node,
            visitor,
            _pod: pod,
            network,
            services,
            backends,
            link,
        }
    })
}

impl Site {
    fn address(&self, host: u8) -> IpAddr {
        format!("{}{host}", self.link).parse().unwrap()
    }

    fn at(&self, host: u8, port: u16) -> String {
        SocketAddr::new(self.address(host), port).to_string()
    }

    fn binding(&self, host: Option<u8>, protocol: Protocol, port: u16) -> Binding {
        let address = host.map(|host| self.address(host));
        Binding {
            address,
            protocol,
            port,
        }
    }

    fn set_service(&mut self, binding: Binding, has_pod: bool) {
        let backends = if has_pod {
            self.backends.clone()
        } else {
            Backends::default()
        };
        self.services.update(&[(binding, backends)].into()).unwrap();
    }

    fn set_host_port(&self, host: Binding, has_pod: bool) {
        let port = has_pod.then_some(HostPort {
            host,
            pod_port: 8080,
        });
        self.network.publish("pod", port.as_slice()).unwrap();
    }

    /// The name of the server that answers the visitor.
    fn server(&self, host: u8, port: u16) -> String {
        let answer = self.visitor.ask(&self.at(host, port)).unwrap();
        answer.split(' ').next().unwrap().to_owned()
    }
}

#[test]
fn a_udp_client_that_sent_while_the_pod_was_away_reaches_it() {
    for mut site in sites() {
        site.node
            .sh("cd /proc/sys/net; echo 0 >ipv4/icmp_ratelimit; echo 0 >ipv6/icmp/ratelimit");
        for (port, host, is_service) in [
            (1, Some(1), true),
            (2, None, true),
            (3, Some(1), false),
            (4, None, false),
        ] {
            let binding = site.binding(host, Protocol::Udp, port);
            let client = site.visitor.udp_from(&site.at(2, 0), &site.at(1, port));
            for has_pod in [false, true, false, true] {
                if is_service {
                    site.set_service(binding, has_pod);
                } else {
                    site.set_host_port(binding, has_pod);
                }
                assert_eq!(ask_udp(&client).is_ok(), has_pod, "{binding}");
            }
        }
    }
}

#[test]
fn a_udp_client_that_sent_while_the_rules_were_gone_reaches_the_pod() {
    let [mut site, _] = sites();
    site.set_service(site.binding(None, Protocol::Udp, 1), true);
    site.set_host_port(site.binding(None, Protocol::Udp, 2), true);
    let clients = [1, 2].map(|port| site.visitor.udp_to(&site.at(1, port)));
    site.node.sh("nft delete table ip kagero-a");
    clients[1].send(b"?").unwrap();
    site.network.repair().unwrap();
    ask_udp(&clients[1]).unwrap();
    site.node.sh("nft delete table ip kagero_services");
    ask_udp(&clients[0]).unwrap_err();
    site.services.repair().unwrap();
    ask_udp(&clients[0]).unwrap();
}

#[test]
fn only_clients_in_the_source_ranges_are_served() {
    for mut site in sites() {
        let binding = site.binding(Some(1), Protocol::Tcp, 80);
        let changes = [(binding, site.backends.clone())].into();
        for (ranges, is_served) in [
            ("0.0.0.0/0 ::/0", true),
            ("198.51.100.2/32 2001:db8::2/128", true),
            (
                "198.51.100.0/24 198.51.100.0/30 2001:db8::/32 2001:db8::/126",
                true,
            ),
            (
                "198.51.100.0/32 198.51.100.4/30 2001:db8::/128 2001:db8::4/126",
                false,
            ),
        ] {
            let sources = Sources {
                ranges: ranges
                    .split(' ')
                    .map(|text| text.parse().unwrap())
                    .collect(),
                admits_itself: true,
            };
            let restrictions = Restrictions::from([(binding, sources)]);
            site.services
                .update_restricted(&changes, &restrictions)
                .unwrap();
            site.node.ask(&site.at(1, 80)).unwrap();
            if is_served {
                assert_eq!(site.server(1, 80), "pod", "{ranges}");
            } else {
                assert!(site.visitor.times_out(&site.at(1, 80)));
            }
        }
        assert!(site.node.sh("nft list ruleset").contains("@sources return"));
        site.node.sh("nft flush ruleset");
        site.services.repair().unwrap();
        assert!(site.visitor.times_out(&site.at(1, 80)));
        site.set_service(binding, true);
        assert_eq!(site.server(1, 80), "pod");
    }
}

#[test]
fn a_held_address_has_only_the_ports_of_its_owner() {
    for mut site in sites() {
        let held = site.address(9);
        let mut guard = site.node.run(|| AddressGuard::open("a")).unwrap();
        let ports = [(held, [443].into())].into();
        guard.set(&ports).unwrap();
        site.node.sh("nft flush ruleset");
        guard.set(&ports).unwrap();
        site.node.sh(&format!(
            "ip addr add {held} dev eth0 nodad preferred_lft 0"
        ));
        let listed = site.node.run(local_addresses).unwrap();
        assert!(listed.contains(&(held, AddressUse::Moving)));
        assert!(listed.contains(&(site.address(1), AddressUse::Machine)));
        assert!(listed.contains(&([127, 0, 0, 1].into(), AddressUse::Other)));

        site.node.serve("[::]:22", "ssh");
        site.node.serve("[::]:443", "api");
        let git = site.binding(Some(9), Protocol::Tcp, 22);
        site.set_service(git, true);
        site.set_service(site.binding(None, Protocol::Tcp, 30080), true);
        site.set_service(site.binding(None, Protocol::Tcp, 443), true);
        site.set_host_port(site.binding(None, Protocol::Tcp, 81), true);
        assert_eq!([22, 443].map(|port| site.server(9, port)), ["pod", "api"]);
        site.set_service(git, false);
        for (port, server) in [(22, "ssh"), (81, "pod"), (30080, "pod")] {
            assert_eq!(site.server(1, port), server);
            assert!(site.visitor.times_out(&site.at(9, port)), "{port}");
        }
        site.visitor.run(|| ping(held));
        guard.set(&BTreeMap::new()).unwrap();
        assert!(!site.node.sh("nft list tables").contains("guard"));
        guard.set(&ports).unwrap();
        site.network.remove().unwrap();
        assert_eq!(site.node.sh("nft list tables"), "");
    }
}

/// Sends an echo request, and panics unless it is answered.
fn ping(address: IpAddr) {
    use rustix::net::{self, AddressFamily, SocketType, ipproto, sockopt};
    std::fs::write("/proc/sys/net/ipv4/ping_group_range", "0 0").unwrap();
    let (family, protocol, echo) = match address {
        IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP, 8),
        IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6, 128),
    };
    let socket = net::socket(family, SocketType::DGRAM, Some(protocol)).unwrap();
    let timeout = Some(std::time::Duration::from_secs(5));
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, timeout).unwrap();
    net::connect(&socket, &SocketAddr::new(address, 0)).unwrap();
    rustix::io::write(&socket, &[echo, 0, 0, 0, 0, 0, 0, 0]).unwrap();
    assert_eq!(rustix::io::read(&socket, &mut [0; 8]), Ok(8));
}
