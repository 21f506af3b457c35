//! Services: connections to a virtual address or a node port are sent to one of the endpoints, by nftables maps.
//!
//! ```nft
//! table ip kagero_services {
//!   map services       { type ipv4_addr . inet_proto . inet_service : verdict }                       # 10.43.0.20 . tcp . 80 : goto pick-3
//!   map endpoints      { type ipv4_addr . inet_proto . inet_service . mark : ipv4_addr . inet_service }  # … . 2 : 10.42.2.2 . 8080
//!   map node_ports     { type inet_proto . inet_service : verdict }                                   # tcp . 30080 : goto node-pick-3
//!   map node_endpoints { type inet_proto . inet_service . mark : ipv4_addr . inet_service }
//!   map whole          { type ipv4_addr : verdict }                                                   # all other ports: goto whole-pick-3
//!   map whole_endpoints { type ipv4_addr . mark : ipv4_addr }
//!   chain pick-3       { dnat to ip daddr . meta l4proto . th dport . numgen random mod 3 map @endpoints }
//!   chain stick-64     { dnat to ip daddr . meta l4proto . th dport . jhash ip saddr mod 64 seed … map @endpoints }
//!   chain outside-pick-3 { meta mark set meta mark | 0x4000; goto pick-3 }
//!   …
//! }
//! ```
//!
//! A *slot* is a numbered entry in the map `endpoints`. For each connection, a chain picks one of the Service's slots.
//! Services do not have chains of their own: all Services with three slots share the chain `pick-3`, and so on. So
//! adding an endpoint changes only one or two map elements, even with 10,000 Services. At that size, kube-proxy can
//! take minutes (kubernetes#139513). A Service without endpoints has no elements, and the chain `refuse` refuses its
//! connections at once.
//!
//! IPv6 has the same table in the family `ip6`.

pub mod api_connections;
pub mod chains;
pub mod sources;
mod tickle;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::os::fd::AsFd;

use self::api_connections::ApiConnections;
use self::chains::{AddressKind, LAST_CHAIN, base_table, chain_name};
use self::sources::{Restrictions, Sources};
use crate::address::{IpFamily, Range, octets, read_address};
use crate::conntrack::{Conntrack, Flow};
use crate::error::{KernelError, OpenError, Step};
use crate::firewall::{binding_key, destination_value};
use crate::host_port::{Binding, Protocol};
use crate::kernel::errno;
use crate::links::{LOOPBACK_INDEX, Links, Route, Veth};
use crate::namespace::Namespace;
use crate::netlink::expression::Verdict;
use crate::netlink::nftables::{Element, Nftables, Transaction, Value};
use crate::slots::{Endpoint, fill_evenly, fill_sticky, slot_count_for};
use crate::wiring::{check_no_overlap, device_index};

/// The nftables table of Services. Several nodes can run on one machine. They then share this table, and only one of
/// them writes it.
pub const TABLE: &str = "kagero_services";
const SERVICES: &str = "services";
const ENDPOINTS: &str = "endpoints";
const NODE_PORTS: &str = "node_ports";
const NODE_ENDPOINTS: &str = "node_endpoints";
const WHOLE: &str = "whole";
const WHOLE_ENDPOINTS: &str = "whole_endpoints";
/// The addresses on other machines to which new connections have lately been sent.
const IN_USE: &str = "in_use";
/// The network device that the route to IPv6 Services uses. Loopback cannot be used, because an IPv6 route to loopback
/// rejects all packets. The device is a veth, which every machine with pods supports. No packet passes through the
/// device, because the rules translate or refuse each packet earlier.
pub const DEVICE: &str = "kgs0";
const DEVICE_PEER: &str = "kgs1";
/// A transaction is full with this many map elements. Each takes about 200 bytes until the transaction is committed.
/// 10,000 Services with five endpoints fit into one transaction.
const TRANSACTION_ELEMENTS_MAX: usize = 65_536;

/// The endpoints that answer at a Service's address and port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backends {
    /// The pods to choose from. With the traffic policy `Local`, these are only this node's pods. If the set is empty,
    /// connections are refused.
    pub endpoints: BTreeSet<Endpoint>,
    /// True for `sessionAffinity: ClientIP`. A client keeps its endpoint as long as the endpoint exists, without a timeout.
    pub sticky: bool,
}

impl Backends {
    /// The number of elements that these endpoints take in the kernel's maps: at most 1,024 for each IP family.
    pub fn slot_count(&self) -> usize {
        // IPv6 addresses sort last, so endpoints of only one family need not be counted one by one.
        let is_ipv6 = |(address, _): &&Endpoint| address.is_ipv6();
        let ipv6_count = match self.endpoints.first().filter(is_ipv6) {
            Some(_) => self.endpoints.len(),
            None => self.endpoints.iter().rev().take_while(is_ipv6).count(),
        };
        let ipv4_count = self.endpoints.len() - ipv6_count;
        slot_count_for(ipv4_count, self.sticky) + slot_count_for(ipv6_count, self.sticky)
    }
}

/// The kernel's state for one Service port.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PortState {
    slots: Vec<Endpoint>,
    /// The endpoints that have no slot because of [`Services::avoid`].
    avoided: Vec<Endpoint>,
    sticky: bool,
    sources: Option<Sources>,
}

/// The Services of one machine in one IP family. If several nodes share the machine, only one node manages Services.
///
/// A [`Binding`] with an address is a ClusterIP, an external IP or a load balancer's address. A `Binding` without an
/// address is a port on all addresses of the machine. Addresses and endpoints of the other family are ignored.
#[derive(Debug)]
pub struct Services {
    links: Links,
    /// The route to the ClusterIPs. Its source address is the node's own address in its pod range (the "gateway").
    route: Route,
    nftables: Nftables,
    conntrack: Conntrack,
    /// The range of ClusterIPs (`--service-cidr`).
    range: Range,
    port_states: BTreeMap<Binding, PortState>,
    avoided: Vec<RangeInclusive<IpAddr>>,
    api_connections: ApiConnections,
    /// The nftables generation (the kernel's counter of rule changes) when the table was last checked. `None` until the
    /// first [`replace`](Self::replace).
    generation: Option<u32>,
    /// Whether the last attempt to write the whole table failed, so that some Services may be missing.
    is_incomplete: bool,
}

impl Services {
    /// Adds the route to Services in the calling thread's network namespace. `range` is the range of ClusterIPs
    /// (`--service-cidr`).
    ///
    /// An earlier process's rules stay until the first [`replace`](Self::replace). `gateway` is the node's address in
    /// its pod range. Programs on the host use it as their source address for Services, because pods on all nodes can
    /// reply to that address.
    pub fn open(range: Range, gateway: IpAddr) -> Result<Self, OpenError> {
        let mut links = Links::open().step("open netlink")?;
        check_no_overlap(&mut links, range)?;
        let device = match range.family() {
            IpFamily::V4 => LOOPBACK_INDEX,
            IpFamily::V6 => ensure_ipv6_device(&mut links)?,
        };
        let route = Route {
            source: Some(gateway),
            ..Route::direct(range, device)
        };
        links.add_route(&route).step("add the route to Services")?;
        Ok(Self {
            links,
            route,
            nftables: Nftables::open().step("open nftables")?,
            conntrack: Conntrack::open().step("open connection tracking")?,
            range,
            port_states: BTreeMap::new(),
            avoided: Vec::new(),
            api_connections: ApiConnections::default(),
            generation: None,
            is_incomplete: false,
        })
    }

    /// Replaces all Services. This is atomic up to about 65,000 map elements. A larger table is written in parts, and
    /// refuses connections to a Service until its part is written.
    pub fn replace(&mut self, wanted: &BTreeMap<Binding, Backends>) -> Result<(), KernelError> {
        self.replace_restricted(wanted, &Restrictions::new())
    }

    /// Like [`replace`](Self::replace), with bindings that only some clients may use.
    pub fn replace_restricted(
        &mut self,
        wanted: &BTreeMap<Binding, Backends>,
        restrictions: &Restrictions,
    ) -> Result<(), KernelError> {
        let removed = self
            .port_states
            .keys()
            .filter(|binding| !wanted.contains_key(binding));
        let mut changes: BTreeMap<_, _> = removed
            .map(|binding| (*binding, Backends::default()))
            .collect();
        changes.extend(wanted.clone());
        if self.generation.is_some() {
            return self.update_restricted(&changes, restrictions);
        }
        self.port_states = changes
            .iter()
            .filter_map(|(binding, backends)| {
                Some((
                    *binding,
                    self.desired_state(*binding, backends, restrictions)?,
                ))
            })
            .collect();
        self.load()
    }

    /// Changes the given Services, and removes the ones that have no endpoints. Only differences are written.
    /// The change of each binding is atomic.
    ///
    /// The first call after [`open`](Self::open) must be [`replace`](Self::replace).
    pub fn update(&mut self, changes: &BTreeMap<Binding, Backends>) -> Result<(), KernelError> {
        self.update_restricted(changes, &Restrictions::new())
    }

    /// Like [`update`](Self::update). A changed binding is open to all clients unless it is in `restrictions`.
    pub fn update_restricted(
        &mut self,
        changes: &BTreeMap<Binding, Backends>,
        restrictions: &Restrictions,
    ) -> Result<(), KernelError> {
        assert!(
            self.generation.is_some(),
            "`replace` must be called before `update`"
        );
        let (mut changed_ports, mut has_left_silent) = (BTreeMap::new(), false);
        let (mut difference, mut committed) = (Difference::default(), Ok(()));
        let family = self.range.family();
        for (binding, backends) in changes {
            if difference.is_full() {
                let part = std::mem::take(&mut difference).into_transaction(family);
                committed = committed.and_then(|()| self.nftables.commit(part));
            }
            let previous = self.port_states.get(binding);
            let state = self.desired_state(*binding, backends, restrictions);
            if previous != state.as_ref() {
                let mut slots = previous.iter().flat_map(|state| &state.slots);
                has_left_silent |= slots.any(|it| self.is_avoided(it));
                let address_kind = self.address_kind(*binding);
                difference.record_change((*binding, address_kind), previous, state.as_ref());
                changed_ports.insert(*binding, state);
            }
        }
        if changed_ports.is_empty() {
            return Ok(());
        }
        let committed =
            committed.and_then(|()| self.nftables.commit(difference.into_transaction(family)));
        let has_udp_change = changed_ports
            .keys()
            .any(|binding| binding.protocol == Protocol::Udp || binding.whole_address().is_some());
        let bindings: BTreeSet<_> = changed_ports.keys().copied().collect();
        for (binding, state) in changed_ports {
            match state {
                Some(state) => self.port_states.insert(binding, state),
                None => self.port_states.remove(&binding),
            };
        }
        if let Err(error) = committed {
            // Most likely another program flushed or changed the rules, so all of them must be written again.
            tracing::info!(%error, "updating the nftables table of Services failed; rewriting it");
            return self.load();
        }
        if has_left_silent {
            let is_silent = |address| self.avoided.iter().any(|it| it.contains(&address));
            self.conntrack
                .delete_unanswered_tcp_flows(family, is_silent)
                .step("redirect unanswered connections")?;
        }
        if has_udp_change {
            self.delete_stale_flows(|binding| bindings.contains(binding))
        } else {
            Ok(())
        }
    }

    /// Sends no new connections to these addresses, except for a binding that has no other endpoint. Connections that
    /// await their first answer go to another endpoint. Open ones and UDP flows stay. It replaces the addresses of the last call.
    #[doc(hidden)]
    pub fn avoid(&mut self, addresses: Vec<RangeInclusive<IpAddr>>) -> Result<(), KernelError> {
        if self.avoided == addresses {
            return Ok(());
        }
        self.avoided = addresses;
        let (mut changes, mut restrictions) = (BTreeMap::new(), Restrictions::new());
        for (binding, state) in &self.port_states {
            if !state.avoided.is_empty() || state.slots.iter().any(|it| self.is_avoided(it)) {
                let endpoints = state.slots.iter().chain(&state.avoided).copied().collect();
                let sticky = state.sticky;
                changes.insert(*binding, Backends { endpoints, sticky });
                restrictions.extend(state.sources.clone().map(|sources| (*binding, sources)));
            }
        }
        self.update_restricted(&changes, &restrictions)
    }

    /// The addresses on other machines that have had a new connection within 10 s, or would have had without
    /// [`avoid`](Self::avoid).
    #[doc(hidden)]
    pub fn addresses_in_use(&mut self) -> Result<Vec<IpAddr>, KernelError> {
        let elements = self.nftables.elements(self.range.family(), TABLE, IN_USE);
        let elements = elements.step("read nftables")?;
        let mut addresses: Vec<_> = elements
            .iter()
            .filter_map(|(key, _)| read_address(key))
            .collect();
        if !self.avoided.is_empty() {
            let avoided = self.port_states.values().flat_map(|state| &state.avoided);
            addresses.extend(avoided.map(|(address, _)| address));
        }
        Ok(addresses)
    }

    fn is_avoided(&self, (address, _): &Endpoint) -> bool {
        self.avoided.iter().any(|range| range.contains(address))
    }

    /// Reloads the table if another program has flushed it, and returns true in that case. Also restores the route to
    /// Services, which the kernel deletes when the gateway's address is removed. Call this method every two seconds: it
    /// is cheap if no rule has changed.
    pub fn repair(&mut self) -> Result<bool, KernelError> {
        self.links
            .add_route(&self.route)
            .step("add the route to Services")?;
        if self.is_incomplete {
            return self.load().map(|()| false);
        }
        let generation = self.nftables.generation().step("read nftables")?;
        if self.generation.is_none_or(|seen| seen == generation) {
            return Ok(false);
        }
        self.generation = Some(generation);
        if self
            .nftables
            .has_chain(self.range.family(), TABLE, LAST_CHAIN)
            .step("read nftables")?
        {
            return Ok(false);
        }
        self.load()?;
        Ok(true)
    }

    /// Removes all Services from the machine.
    pub fn remove(mut self) -> Result<(), KernelError> {
        let route = Route::direct(self.range, self.route.device);
        self.links
            .remove_route(&route)
            .step("remove the route to Services")?;
        if self.range.family() == IpFamily::V6 {
            self.links
                .remove(DEVICE)
                .step("remove the device of Services")?;
        }
        self.nftables
            .commit(Transaction::new(self.range.family(), TABLE).delete_table())
            .step("write nftables")
    }

    /// The desired state of a Service port; `None` if it has no endpoints in this family.
    fn desired_state(
        &self,
        binding: Binding,
        backends: &Backends,
        restrictions: &Restrictions,
    ) -> Option<PortState> {
        let family = self.range.family();
        if binding.address.is_some_and(|address| !family.has(address)) {
            return None;
        }
        let mut backends_in_family = backends.clone();
        backends_in_family
            .endpoints
            .retain(|(address, _)| family.has(*address));
        let endpoints = &mut backends_in_family.endpoints;
        let mut avoided: Vec<_> = endpoints
            .iter()
            .copied()
            .filter(|it| self.is_avoided(it))
            .collect();
        if avoided.len() == endpoints.len() {
            avoided.clear();
        }
        for endpoint in &avoided {
            endpoints.remove(endpoint);
        }
        Some(PortState {
            avoided,
            sources: restrictions.get(&binding).cloned(),
            ..build_port_state(self.port_states.get(&binding), &backends_in_family)?
        })
    }

    fn address_kind(&self, binding: Binding) -> AddressKind {
        match binding.address {
            None => AddressKind::NodePort,
            Some(_) if binding.whole_address().is_some() => AddressKind::Whole,
            Some(address) if self.range.contains(address) => AddressKind::ClusterIp,
            Some(_) => AddressKind::External,
        }
    }

    /// Replaces the whole table.
    fn load(&mut self) -> Result<(), KernelError> {
        self.is_incomplete = true;
        let mut transaction = base_table(self.range);
        let mut ports = self.port_states.iter().peekable();
        loop {
            let mut difference = Difference::default();
            while let Some((binding, state)) = ports.next_if(|_| !difference.is_full()) {
                difference.record_change(
                    (*binding, self.address_kind(*binding)),
                    None,
                    Some(state),
                );
            }
            self.nftables
                .commit(difference.append_additions_to(transaction))
                .step("write Services to nftables")?;
            if ports.peek().is_none() {
                break;
            }
            transaction = Transaction::new(self.range.family(), TABLE);
        }
        self.is_incomplete = false;
        self.generation = Some(self.nftables.generation().step("read nftables")?);
        self.delete_stale_flows(|_| true)
    }

    /// Deletes the UDP flows that lead to no current endpoint. Otherwise a flow keeps its destination as long as packets
    /// arrive, regardless of the rules (kubernetes#139628).
    fn delete_stale_flows(
        &mut self,
        is_changed: impl Fn(&Binding) -> bool,
    ) -> Result<(), KernelError> {
        let is_stale = |flow: &Flow, bindings: &[Binding]| {
            let whole = Binding::all_ports(flow.original_destination.0);
            let mut bindings = bindings.iter().chain([&whole]);
            bindings.clone().any(&is_changed)
                && match bindings.find_map(|one| self.port_states.get(one)) {
                    Some(state) => {
                        let target = flow.translated_destination;
                        let mut endpoints = state.slots.iter().chain(&state.avoided);
                        !endpoints.any(|it| [target, (target.0, 0)].contains(it))
                    }
                    None => flow.is_translated(),
                }
        };
        self.conntrack
            .delete_udp_flows(self.range.family(), is_stale)
            .step("end UDP flows to lost endpoints")
    }
}

/// Creates [`DEVICE`] if it is missing. Returns its index.
fn ensure_ipv6_device(links: &mut Links) -> Result<u32, KernelError> {
    if links
        .find(DEVICE)
        .step("look for the device of Services")?
        .is_none()
    {
        let namespace = Namespace::current().map_err(errno);
        let namespace = namespace.step("find the network namespace")?;
        let veth = Veth {
            name: DEVICE,
            address: [0x0a, 0x58, 0, 0, 0, 2], // both addresses and the MTU are arbitrary
            peer_name: DEVICE_PEER,
            peer_address: [0x0a, 0x58, 0, 0, 0, 3],
            peer_namespace: namespace.file().as_fd(),
            mtu: 1_500,
        };
        links
            .create_veth(&veth)
            .step("create the device of Services")?;
    }
    for name in [DEVICE_PEER, DEVICE] {
        let end = device_index(links, name)?;
        links
            .bring_up(end, None, &[])
            .step("switch the device of Services on")?;
    }
    device_index(links, DEVICE)
}

/// Assigns the endpoints to slots. Returns `None` if there are no endpoints.
fn build_port_state(previous: Option<&PortState>, backends: &Backends) -> Option<PortState> {
    let previous = previous
        .filter(|state| !state.sticky)
        .map_or(&[][..], |state| &state.slots);
    let slots = if backends.sticky {
        fill_sticky(&backends.endpoints)
    } else {
        fill_evenly(previous, &backends.endpoints)
    };
    (!slots.is_empty()).then_some(PortState {
        slots,
        avoided: Vec::new(),
        sticky: backends.sticky,
        sources: None,
    })
}

/// The elements to delete and to add, keyed by the name of their nftables map.
#[derive(Debug, Default)]
struct Difference {
    deleted: BTreeMap<&'static str, Vec<Element>>,
    added: BTreeMap<&'static str, Vec<Element>>,
}

impl Difference {
    fn is_full(&self) -> bool {
        let lists = self.deleted.values().chain(self.added.values());
        lists.map(Vec::len).sum::<usize>() >= TRANSACTION_ELEMENTS_MAX
    }

    fn record_change(
        &mut self,
        binding: (Binding, AddressKind),
        previous: Option<&PortState>,
        state: Option<&PortState>,
    ) {
        let [previous, wanted] = [previous, state].map(|state| {
            let all = state.iter().flat_map(|state| elements(binding, state));
            all.collect::<BTreeSet<_>>()
        });
        for (map, element) in previous.difference(&wanted) {
            self.deleted.entry(map).or_default().push(element.clone());
        }
        for (map, element) in wanted.difference(&previous) {
            self.added.entry(map).or_default().push(element.clone());
        }
    }

    /// Builds the transaction. Deletions come first, because changing an element's value means deleting the element and
    /// adding it again.
    fn into_transaction(self, family: IpFamily) -> Transaction {
        let start = Transaction::new(family, TABLE);
        let with_deletions = self
            .deleted
            .iter()
            .fold(start, |transaction, (map, elements)| {
                transaction.delete_elements(map, elements)
            });
        self.append_additions_to(with_deletions)
    }

    fn append_additions_to(&self, transaction: Transaction) -> Transaction {
        self.added
            .iter()
            .fold(transaction, |transaction, (map, elements)| {
                transaction.add_elements(map, elements)
            })
    }
}

/// The elements of one Service port, with the maps that they belong to.
fn elements(
    (binding, address_kind): (Binding, AddressKind),
    state: &PortState,
) -> Vec<(&'static str, Element)> {
    let whole_address = binding.whole_address();
    let key = whole_address.map_or_else(|| binding_key(binding), octets);
    let value = |address, port| match whole_address {
        Some(_) => Value::Fields(octets(address)),
        None => destination_value(address, port),
    };
    let (service_map, endpoint_map) = match address_kind {
        AddressKind::NodePort => (NODE_PORTS, NODE_ENDPOINTS),
        AddressKind::Whole => (WHOLE, WHOLE_ENDPOINTS),
        AddressKind::ClusterIp | AddressKind::External => (SERVICES, ENDPOINTS),
    };
    let chain = chain_name(state.slots.len(), state.sticky, address_kind);
    let mut elements = vec![(
        service_map,
        (key.clone(), Value::Verdict(Verdict::Goto(chain))),
    )];
    elements.extend(
        state
            .slots
            .iter()
            .enumerate()
            .map(|(slot, (address, port))| {
                let key = [&key[..], &(slot as u32).to_ne_bytes()].concat();
                (endpoint_map, (key, value(*address, *port)))
            }),
    );
    elements.extend(
        state
            .sources
            .iter()
            .flat_map(|sources| sources.elements(binding)),
    );
    elements
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const WEB: Binding = Binding {
        address: Some(IpAddr::V4(Ipv4Addr::new(10, 43, 0, 20))),
        protocol: Protocol::Tcp,
        port: 80,
    };

    /// Counts the map elements `(deleted, added)` when the endpoints change from `previous` to `wanted`. Each number in
    /// these ranges is the last octet of an endpoint's address.
    fn count_changes(previous: std::ops::Range<u8>, wanted: std::ops::Range<u8>) -> (usize, usize) {
        let backends = |endpoints: std::ops::Range<u8>| Backends {
            endpoints: endpoints
                .map(|last| (IpAddr::V4(Ipv4Addr::new(10, 42, 1, last)), 80))
                .collect(),
            sticky: false,
        };
        let previous = build_port_state(None, &backends(previous));
        let wanted = build_port_state(previous.as_ref(), &backends(wanted));
        let mut difference = Difference::default();
        difference.record_change(
            (WEB, AddressKind::ClusterIp),
            previous.as_ref(),
            wanted.as_ref(),
        );
        let count = |elements: BTreeMap<_, Vec<_>>| elements.values().map(Vec::len).sum();
        (count(difference.deleted), count(difference.added))
    }

    #[test]
    fn only_differences_are_written() {
        assert_eq!(count_changes(1..3, 1..3), (0, 0));
        assert_eq!(
            count_changes(1..3, 1..4),
            (1, 2),
            "the element that selects the chain is replaced, and one slot is added"
        );
        let no_endpoints = 1..1;
        assert_eq!(count_changes(1..3, no_endpoints), (3, 0));
        assert_eq!(
            count_changes(1..101, 2..101),
            (6, 6),
            "only the slots of the removed endpoint change"
        );
    }
}
