//! A node's nftables tables, one for each IP family of its pods. They masquerade pod traffic and forward host ports.
//!
//! ```nft
//! table ip kagero-NODE {
//!   map ports          { type inet_proto . inet_service : ipv4_addr . inet_service }              # a port on all the host's addresses
//!   map address_ports  { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service }  # a port on one address of the host
//!   set itself         { type ipv4_addr . ipv4_addr }                                             # (pod, same pod) for each pod
//!   set cloud          { type ipv4_addr }                                                         # pods that may use the metadata service
//!   chain host_ports   { dnat to ip daddr . meta l4proto . th dport map @address_ports
//!                        dnat to meta l4proto . th dport map @ports }
//!   chain names_prerouting { type nat hook prerouting priority -110                               # before all nodes' host ports
//!                        ip daddr GATEWAY udp dport 53 dnat to GATEWAY:10253; … }                 # the same in names_output
//!   chain prerouting   { type nat hook prerouting priority dstnat; fib daddr type local jump host_ports }
//!   chain output       { type nat hook output priority -100; fib daddr type local jump host_ports }
//!   chain postrouting  { type nat hook postrouting priority srcnat
//!                        ip saddr . ip daddr @itself masquerade              # a pod connects to its own host port
//!                        ip saddr 127.0.0.0/8 oifname "kg*" masquerade       # localhost:PORT on the host
//!                        ip saddr RANGE oifname != "kg*" masquerade }        # from pods to the outside
//!   chain forward      { type filter hook forward priority filter                                 # blocks the cloud's metadata service
//!                        iifname "kg*" ip daddr 169.254.169.254 th dport != 53 ip saddr != @cloud ct state new drop; … }
//!   chain input        { type filter hook input priority filter
//!                        # pods cannot reach the host's 127.0.0.1, and other machines cannot reach the pods' DNS server
//!                        iifname "kg*" ip daddr 127.0.0.0/8 ct state != established,related drop
//!                        ip daddr GATEWAY iifname != "kg*" iifname != "lo" ct state != established,related drop
//!                        iifname "kg0" ip daddr GATEWAY th dport 10253 drop; … }
//! }
//! ```
//!
//! The table `ip6 kagero-NODE` is the same, with two more rules:
//!
//! ```nft
//!   chain sources      { type filter hook prerouting priority raw
//!                        iifname "kgp*" fib saddr . iif oif missing drop }   # forged source; IPv6 has no `rp_filter`
//!   chain input        { ip6 daddr ::1 meta l4proto . th dport @ports reject }  # so that clients of localhost try 127.0.0.1
//! ```
//!
//! The tables of other programs must also accept the pods' packets. Docker and ufw set the policy DROP on iptables'
//! chain `FORWARD`, so this module inserts two accept rules at the start of that chain.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rustix::io::Errno;

use crate::address::{IpFamily, Range, Ranges, gateway, octets, read_address};
use crate::device_names::{DEVICE_PREFIX, POD_DEVICE_PREFIX, VXLAN_DEVICE, WIREGUARD_DEVICE};
use crate::host_port::{Binding, Protocol};
use crate::netlink::NetlinkError;
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, arrives_by, both_addresses, compare_range,
    destination_is_local, differs, dnat, dnat_to, equal, is_new_connection, lookup, lookup_absent,
    map, masquerade, meta, payload, port_key, reject, source_is_forged, verdict,
};
use crate::netlink::nftables::{
    Element, Field, HookPoint, Nftables, Transaction, Value, ValueType,
};

const PORTS: &str = "ports";
const ADDRESS_PORTS: &str = "address_ports";
const HAIRPIN_SET: &str = "itself";
const METADATA_CLIENTS: &str = "cloud";
/// The table that contains iptables' chain `FORWARD`.
const IPTABLES_TABLE: &str = "filter";
const FORWARD: &str = "FORWARD";
const RULE_COMMENT: &str = "kagero pods";
pub const DNS_PORT: u16 = 53;
/// The port at which a node's DNS server listens. Pods send their queries to port 53 of the gateway, and the node's table
/// translates that. So port 53 of the machine is free for a pod, such as a DNS server for the local network.
pub const DNS_SERVER_PORT: u16 = 10_253;

/// A host port, together with the pod address and pod port to which it is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Forwarding {
    /// The port on the host.
    pub binding: Binding,
    /// The pod's address. The host port is forwarded only in the IP family of this address.
    pub address: IpAddr,
    /// The port in the pod.
    pub port: u16,
}

impl Forwarding {
    /// The host port and its IP family. Only one program or pod can use this pair at a time.
    pub fn host_key(&self) -> (Binding, IpFamily) {
        (self.binding, IpFamily::of(self.address))
    }
}

/// One node's tables. Methods identify a pod by its address in the first of `ranges`, and update all the tables.
#[derive(Debug)]
pub struct Firewall {
    nftables: Nftables,
    table: String,
    guard_table: String,
    ranges: Ranges,
}

impl Firewall {
    /// Opens nftables in the calling thread's network namespace. Changes nothing yet.
    pub fn open(node: &str, ranges: Ranges) -> Result<Self, Errno> {
        Ok(Self {
            nftables: Nftables::open()?,
            table: format!("kagero-{node}"),
            guard_table: crate::address_guard::table_name(node),
            ranges,
        })
    }

    /// Reads the forwarded host ports that an earlier process left in the tables.
    pub fn forwardings(&mut self) -> Result<Vec<Forwarding>, Errno> {
        let mut all = Vec::new();
        for family in self.ranges.families() {
            all.extend(self.nftables.elements(family, &self.table, PORTS)?);
            all.extend(self.nftables.elements(family, &self.table, ADDRESS_PORTS)?);
        }
        Ok(all.iter().filter_map(read_forwarding).collect())
    }

    /// The pods to which an earlier process gave access to the cloud's metadata service.
    pub fn metadata_clients(&mut self) -> Result<Vec<IpAddr>, Errno> {
        let family = self.ranges.first().family();
        let all = self
            .nftables
            .elements(family, &self.table, METADATA_CLIENTS)?;
        Ok(all
            .iter()
            .filter_map(|(key, _)| read_address(key))
            .collect())
    }

    /// Replaces the tables atomically. `metadata_clients` lists the pods that may access the cloud's metadata service.
    pub fn load(
        &mut self,
        pods: &[IpAddr],
        metadata_clients: &[IpAddr],
        forwardings: &[Forwarding],
    ) -> Result<(), NetlinkError> {
        let (pods, metadata_clients) = (self.addresses(pods), self.addresses(metadata_clients));
        self.change(|table, range| {
            add_forwardings(base_table(table, range), forwardings)
                .add_elements(
                    HAIRPIN_SET,
                    &elements(range.family(), &pods, hairpin_element),
                )
                .add_elements(
                    METADATA_CLIENTS,
                    &elements(range.family(), &metadata_clients, address_element),
                )
        })
    }

    /// Deletes the tables, and those for addresses that a killed process of this node held.
    pub fn remove(&mut self) -> Result<(), NetlinkError> {
        let guards = [IpFamily::V4, IpFamily::V6]
            .map(|family| Transaction::new(family, &self.guard_table).delete_table());
        self.nftables.commit_all(guards)?;
        self.change(|table, _| table.delete_table())
    }

    /// Removes a table that all nodes of the machine share.
    pub fn remove_table(&mut self, family: IpFamily, table: &str) -> Result<(), NetlinkError> {
        self.nftables
            .commit(Transaction::new(family, table).delete_table())
    }

    /// Lets a pod reach itself through its host ports.
    pub fn add_pod(&mut self, pod: IpAddr) -> Result<(), NetlinkError> {
        let pod = self.addresses(&[pod]);
        self.change(|table, range| {
            table.add_elements(
                HAIRPIN_SET,
                &elements(range.family(), &pod, hairpin_element),
            )
        })
    }

    /// Allows or denies a pod access to the cloud's metadata service.
    pub fn set_metadata_access(
        &mut self,
        pod: IpAddr,
        is_allowed: bool,
    ) -> Result<(), NetlinkError> {
        let pod = self.addresses(&[pod]);
        self.change(|table, range| {
            let pod = elements(range.family(), &pod, address_element);
            if is_allowed {
                table.add_elements(METADATA_CLIENTS, &pod)
            } else {
                table.delete_elements(METADATA_CLIENTS, &pod)
            }
        })
    }

    /// Removes pods and their host ports from the tables' sets and maps.
    pub fn remove_pods(
        &mut self,
        pods: &[IpAddr],
        forwardings: &[Forwarding],
    ) -> Result<(), NetlinkError> {
        let pods = self.addresses(pods);
        self.change(|table, range| {
            delete_forwardings(table, forwardings).delete_elements(
                HAIRPIN_SET,
                &elements(range.family(), &pods, hairpin_element),
            )
        })
    }

    /// Removes and adds host ports in one transaction.
    pub fn update_forwardings(
        &mut self,
        removed: &[Forwarding],
        added: &[Forwarding],
    ) -> Result<(), NetlinkError> {
        self.change(|table, _| add_forwardings(delete_forwardings(table, removed), added))
    }

    /// The addresses of these pods in all IP families.
    fn addresses(&self, pods: &[IpAddr]) -> Vec<IpAddr> {
        pods.iter()
            .flat_map(|pod| self.ranges.addresses(*pod))
            .collect()
    }

    /// Applies `changes` to the table of each IP family, in one atomic commit.
    fn change(
        &mut self,
        changes: impl Fn(Transaction, Range) -> Transaction,
    ) -> Result<(), NetlinkError> {
        let transaction_for =
            |range: Range| changes(Transaction::new(range.family(), &self.table), range);
        self.nftables
            .commit_all(self.ranges.all().map(transaction_for))
    }

    /// The nftables generation, which changes whenever any process changes any rule.
    pub fn generation(&mut self) -> Result<u32, Errno> {
        self.nftables.generation()
    }

    /// Whether the tables exist and are complete.
    pub fn is_loaded(&mut self) -> Result<bool, Errno> {
        for family in self.ranges.families() {
            if !self.nftables.has_chain(family, &self.table, INPUT_CHAIN)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds rules to iptables' and ip6tables' chain `FORWARD` that accept packets from and to Kagero's devices. Does nothing
    /// if that chain does not exist. Returns true if a rule was added.
    pub fn add_accept_rules(&mut self) -> Result<bool, NetlinkError> {
        let accept = |device| {
            [
                meta(device, R0),
                equal(R0, DEVICE_PREFIX.as_bytes()),
                verdict(&Verdict::Accept),
            ]
        };
        let mut was_missing = false;
        for family in self.ranges.families() {
            // Two rules are needed, one for each direction.
            let handles = self.accept_rule_handles(family)?;
            let Some(handles) = handles.filter(|handles| handles.len() < 2) else {
                continue;
            };
            let changes = delete_accept_rules(family, &handles)
                .insert_rule(FORWARD, &accept(Meta::InputDevice), RULE_COMMENT)
                .insert_rule(FORWARD, &accept(Meta::OutputDevice), RULE_COMMENT);
            self.nftables.commit(changes)?;
            was_missing = true;
        }
        Ok(was_missing)
    }

    /// Whether other nodes have tables on this machine.
    pub fn has_other_nodes(&mut self) -> Result<bool, Errno> {
        let mut tables = self.nftables.tables(IpFamily::V4)?;
        tables.extend(self.nftables.tables(IpFamily::V6)?);
        Ok(tables
            .iter()
            .any(|table| table.starts_with("kagero-") && *table != self.table))
    }

    /// Removes the rules that [`add_accept_rules`](Self::add_accept_rules) added.
    pub fn remove_accept_rules(&mut self, family: IpFamily) -> Result<(), NetlinkError> {
        let handles = self.accept_rule_handles(family)?.unwrap_or_default();
        self.nftables.commit(delete_accept_rules(family, &handles))
    }

    /// The handles of our rules in the chain `FORWARD`; `None` if there is no such chain.
    fn accept_rule_handles(&mut self, family: IpFamily) -> Result<Option<Vec<u64>>, Errno> {
        if !self.nftables.has_chain(family, IPTABLES_TABLE, FORWARD)? {
            return Ok(None);
        }
        self.nftables
            .rules_with_comment(family, IPTABLES_TABLE, FORWARD, RULE_COMMENT)
            .map(Some)
    }
}

fn delete_accept_rules(family: IpFamily, rules: &[u64]) -> Transaction {
    let empty = Transaction::new(family, IPTABLES_TABLE);
    rules.iter().fold(empty, |transaction, rule| {
        transaction.delete_rule(FORWARD, *rule)
    })
}

const R0: Register = Register(0);
/// If this chain exists, the table counts as loaded.
const INPUT_CHAIN: &str = "input";

/// Recreates a node's table with empty sets. nftables calls the hook priorities `raw` (-300), `dstnat` (-100), `filter`
/// (0) and `srcnat` (100).
fn base_table(table: Transaction, range: Range) -> Transaction {
    use Field::{Address, Port, Protocol};
    let (family, gateway) = (range.family(), gateway(range));
    let pod_port = ValueType::Fields(&[Address, Port]);
    let jump = verdict(&Verdict::Jump("host_ports".to_owned()));
    let to_host_ports = [destination_is_local(family, R0), vec![jump]].concat();
    let translate = |set, address_family| {
        let (key, _) = port_key(address_family, R0);
        [key, vec![map(set, R0, R0), dnat(family, R0)]].concat()
    };
    let table = table
        .recreate_table()
        .add_set(PORTS, &[Protocol, Port], pod_port)
        .add_set(ADDRESS_PORTS, &[Address, Protocol, Port], pod_port)
        .add_set(HAIRPIN_SET, &[Address, Address], ValueType::None)
        .add_set(METADATA_CLIENTS, &[Address], ValueType::None)
        .add_chain("host_ports")
        .add_rule("host_ports", &translate(ADDRESS_PORTS, Some(family)))
        .add_rule("host_ports", &translate(PORTS, None))
        .add_hook("prerouting", "nat", HookPoint::PreRouting, -100)
        .add_rule("prerouting", &to_host_ports)
        .add_hook("output", "nat", HookPoint::Output, -100)
        .add_rule("output", &to_host_ports)
        .add_hook("postrouting", "nat", HookPoint::PostRouting, 100);
    let dns_hooks = [
        ("names_prerouting", HookPoint::PreRouting),
        ("names_output", HookPoint::Output),
    ];
    let table = dns_hooks.into_iter().fold(table, |table, (chain, point)| {
        // Each node of a machine forwards host ports at all addresses, the gateways of the others included.
        let [udp, tcp] = redirect_dns(gateway, (gateway, DNS_SERVER_PORT));
        let table = table.add_hook(chain, "nat", point, -110);
        table.add_rule(chain, &udp).add_rule(chain, &tcp)
    });
    let table = masquerade_rules(range)
        .iter()
        .fold(table, |table, rule| table.add_rule("postrouting", rule))
        .add_hook("forward", "filter", HookPoint::Forward, 0);
    let table = METADATA_SERVICES
        .into_iter()
        .filter(|service| family.has(*service))
        .fold(table, |table, service| {
            table.add_rule("forward", &drop_to_metadata(service))
        })
        .add_hook(INPUT_CHAIN, "filter", HookPoint::Input, 0)
        .add_rule(INPUT_CHAIN, &guard_loopback(family))
        .add_rule(INPUT_CHAIN, &accept_probes(gateway))
        .add_rule(INPUT_CHAIN, &drop_from_outside(gateway))
        .add_rule(INPUT_CHAIN, &drop_tunneled_dns(gateway, VXLAN_DEVICE))
        .add_rule(INPUT_CHAIN, &drop_tunneled_dns(gateway, WIREGUARD_DEVICE));
    match family {
        IpFamily::V4 => table.add_rule(INPUT_CHAIN, &drop_from_loopback()),
        IpFamily::V6 => table
            .add_hook("sources", "filter", HookPoint::PreRouting, -300)
            .add_rule("sources", &drop_forged_source()),
    }
}

/// The rules that send the queries for port 53 of `asked` to a server's address and port.
pub fn redirect_dns(asked: IpAddr, (server, port): (IpAddr, u16)) -> [Vec<Expression>; 2] {
    [Protocol::Udp, Protocol::Tcp].map(|protocol| {
        let is_query = [
            payload(Part::Destination(IpFamily::of(asked)), R0),
            equal(R0, &octets(asked)),
            meta(Meta::Protocol, R0),
            equal(R0, &[protocol.number()]),
            payload(Part::DestinationPort, R0),
            equal(R0, &DNS_PORT.to_be_bytes()),
        ];
        [&is_query[..], &dnat_to(server, port, R0)].concat()
    })
}

/// The masquerade rules: for packets from a pod to itself, from the host's 127.0.0.1 to pods, and from pods to the
/// outside.
fn masquerade_rules(range: Range) -> Vec<Vec<Expression>> {
    let (family, loopback) = (range.family(), range.family().loopback());
    let to_itself = [
        &both_addresses(family, R0)[..],
        &[lookup(HAIRPIN_SET, R0), masquerade()],
    ]
    .concat();
    let masquerade_from = |range, operator: fn(Register, &[u8]) -> Expression| {
        let output_match = [
            meta(Meta::OutputDevice, R0),
            operator(R0, DEVICE_PREFIX.as_bytes()),
            masquerade(),
        ];
        [
            compare_range(Part::Source(family), equal, range, R0),
            output_match,
        ]
        .concat()
    };
    let from_localhost = (family == IpFamily::V4).then(|| masquerade_from(loopback, equal));
    let to_outside = masquerade_from(range, differs);
    [Some(to_itself), from_localhost, Some(to_outside)]
        .into_iter()
        .flatten()
        .collect()
}

/// Blocks certain new connections to the host's loopback addresses.
///
/// IPv4: drops connections from pods. `localhost:PORT` on the host needs the kernel setting `route_localnet`, but that
/// setting also lets pods reach host programs that listen on 127.0.0.1 and trust every client (CVE-2020-8558).
///
/// IPv6: rejects connections to a host port at `::1`, because Linux cannot forward them to a pod. Otherwise clients
/// would connect to the socket that reserves the port, and hang.
fn guard_loopback(family: IpFamily) -> Vec<Expression> {
    let to_loopback = compare_range(Part::Destination(family), equal, family.loopback(), R0);
    let (selector, action) = match family {
        IpFamily::V4 => (
            arrives_by(DEVICE_PREFIX, R0).to_vec(),
            verdict(&Verdict::Drop),
        ),
        IpFamily::V6 => (
            [port_key(None, R0).0, vec![map(PORTS, R0, R0)]].concat(),
            reject(family),
        ),
    };
    let if_new = is_new_connection(R0);
    [&selector[..], &to_loopback, &if_new, &[action]].concat()
}

/// Drops pods' packets with the forged source 127.0.0.1. `route_localnet` lets them in, and programs may trust them.
fn drop_from_loopback() -> Vec<Expression> {
    let family = IpFamily::V4;
    let from_our_device = arrives_by(DEVICE_PREFIX, R0);
    let from_loopback = compare_range(Part::Source(family), equal, family.loopback(), R0);
    let drop = [verdict(&Verdict::Drop)];
    [&from_our_device[..], &from_loopback, &drop].concat()
}

/// Drops a pod's packet unless the route to its source address leads to that pod. This also drops link-local sources.
fn drop_forged_source() -> Vec<Expression> {
    let from_pod = arrives_by(POD_DEVICE_PREFIX, R0);
    [
        &from_pod[..],
        &source_is_forged(R0),
        &[verdict(&Verdict::Drop)],
    ]
    .concat()
}

/// The metadata services: the address that all clouds use, Azure's second address, and the IPv6 addresses of AWS and Google.
const METADATA_SERVICES: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Blocks pods from a metadata service. The service gives any client the machine's identity (which can start and stop
/// machines) and its user data (which may contain the cluster's secret). Blocking port 80 is not enough, because
/// Azure's service also uses port 32526. So only the DNS port stays open. Pods may still reply to the service's
/// address, because Azure's load balancer sends its probes from there.
fn drop_to_metadata(service: IpAddr) -> Vec<Expression> {
    let family = IpFamily::of(service);
    let to_service = [
        meta(Meta::InputDevice, R0),
        equal(R0, DEVICE_PREFIX.as_bytes()),
        payload(Part::Destination(family), R0),
        equal(R0, &octets(service)),
        payload(Part::DestinationPort, R0),
        differs(R0, &DNS_PORT.to_be_bytes()),
        payload(Part::Source(family), R0),
        lookup_absent(METADATA_CLIENTS, R0),
    ];
    let drop = [verdict(&Verdict::Drop)];
    [&to_service[..], &is_new_connection(R0), &drop].concat()
}

/// Lets the probes of `suspicion` reach their closed port. With direct routes, they arrive at the machine's own device.
fn accept_probes(gateway: IpAddr) -> Vec<Expression> {
    const DISCARD_PORT: u16 = 9;
    vec![
        payload(Part::Destination(IpFamily::of(gateway)), R0),
        equal(R0, &octets(gateway)),
        meta(Meta::Protocol, R0),
        equal(R0, &[Protocol::Tcp.number()]),
        payload(Part::DestinationPort, R0),
        equal(R0, &DISCARD_PORT.to_be_bytes()),
        verdict(&Verdict::Accept),
    ]
}

/// Drops new connections to the pods' gateway from devices that are not Kagero's. Linux accepts packets for that
/// address on every device, so other machines on the same network could otherwise use the pods' DNS server.
fn drop_from_outside(gateway: IpAddr) -> Vec<Expression> {
    const LOOPBACK_DEVICE: &[u8; 16] = b"lo\0\0\0\0\0\0\0\0\0\0\0\0\0\0"; // a device's name has 16 bytes
    let from_other_device = [
        payload(Part::Destination(IpFamily::of(gateway)), R0),
        equal(R0, &octets(gateway)),
        meta(Meta::InputDevice, R0),
        differs(R0, DEVICE_PREFIX.as_bytes()),
        meta(Meta::InputDevice, R0),
        differs(R0, LOOPBACK_DEVICE),
    ];
    let drop = [verdict(&Verdict::Drop)];
    [&from_other_device[..], &is_new_connection(R0), &drop].concat()
}

/// Drops DNS queries that arrive through a tunnel. Pods always use the DNS server of their own machine, so such a query
/// may come from an outside host that uses another node as its router.
fn drop_tunneled_dns(gateway: IpAddr, tunnel: &str) -> Vec<Expression> {
    vec![
        meta(Meta::InputDevice, R0),
        equal(R0, format!("{tunnel:\0<16}").as_bytes()), // a device's name has 16 bytes
        payload(Part::Destination(IpFamily::of(gateway)), R0),
        equal(R0, &octets(gateway)),
        payload(Part::DestinationPort, R0),
        equal(R0, &DNS_SERVER_PORT.to_be_bytes()),
        verdict(&Verdict::Drop),
    ]
}

/// Converts each address of `family` into a set element with the function `element`. Skips the other addresses.
pub fn elements<'a>(
    family: IpFamily,
    addresses: impl IntoIterator<Item = &'a IpAddr>,
    element: fn(IpAddr) -> Element,
) -> Vec<Element> {
    let addresses = addresses.into_iter().copied();
    addresses
        .filter(|ip| family.has(*ip))
        .map(element)
        .collect()
}

/// An address as an element of a set.
pub fn address_element(address: IpAddr) -> Element {
    (octets(address), Value::None)
}

/// An element with a pod's address as both source and destination. It matches "hairpin" packets, from a pod to itself.
pub fn hairpin_element(pod: IpAddr) -> Element {
    (octets(pod).repeat(2), Value::None)
}

/// Encodes a port in network byte order, padded to four bytes.
pub fn port_field(port: u16) -> [u8; 4] {
    let [high, low] = port.to_be_bytes();
    [high, low, 0, 0]
}

/// Encodes a host port as a map key, in the same layout as the key that [`port_key`] loads from a packet.
pub fn binding_key(binding: Binding) -> Vec<u8> {
    let address = binding.address.map_or_default(octets);
    let protocol = [binding.protocol.number(), 0, 0, 0];
    [&address[..], &protocol, &port_field(binding.port)].concat()
}

/// Encodes the address and port to which a connection is forwarded, as the value of a map element.
pub fn destination_value(address: IpAddr, port: u16) -> Value {
    Value::Fields([&octets(address)[..], &port_field(port)].concat())
}

fn read_forwarding((key, value): &Element) -> Option<Forwarding> {
    let Value::Fields(value) = value else {
        return None;
    };
    let (host, &[protocol, _, _, _, high, low, _, _]) = key.split_last_chunk()?;
    let binding = Binding {
        address: read_address(host),
        protocol: Protocol::from_number(protocol)?,
        port: u16::from_be_bytes([high, low]),
    };
    let (pod, &[high, low, _, _]) = value.split_last_chunk()?;
    Some(Forwarding {
        binding,
        address: read_address(pod)?,
        port: u16::from_be_bytes([high, low]),
    })
}

/// Converts the host ports of `family` into the elements of the two maps `ports` and `address_ports`.
fn elements_by_map(
    family: IpFamily,
    forwardings: &[Forwarding],
) -> [(&'static str, Vec<Element>); 2] {
    let elements_with = |has_address: bool| {
        let matching = forwardings.iter().filter(|forwarding| {
            family.has(forwarding.address) && forwarding.binding.address.is_some() == has_address
        });
        matching
            .map(|forwarding| {
                (
                    binding_key(forwarding.binding),
                    destination_value(forwarding.address, forwarding.port),
                )
            })
            .collect()
    };
    [
        (PORTS, elements_with(false)),
        (ADDRESS_PORTS, elements_with(true)),
    ]
}

fn add_forwardings(changes: Transaction, forwardings: &[Forwarding]) -> Transaction {
    elements_by_map(changes.family(), forwardings)
        .iter()
        .fold(changes, |transaction, (map, elements)| {
            transaction.add_elements(map, elements)
        })
}

fn delete_forwardings(changes: Transaction, forwardings: &[Forwarding]) -> Transaction {
    elements_by_map(changes.family(), forwardings)
        .iter()
        .fold(changes, |transaction, (map, elements)| {
            transaction.delete_elements(map, elements)
        })
}
