//! The VXLAN overlay: wraps packets for pods on other machines in UDP packets between the nodes' own addresses.
//!
//! Clouds drop packets whose source is not an address of the sending machine, so routes without a tunnel do not work in
//! a cloud. The overlay needs only one open UDP port, one device, and one route for each other node. It does not
//! encrypt, and source addresses can be forged on the open internet, so use `wireguard` between public addresses.
//!
//! The pods' IP family may differ from the nodes' family. For example, IPv6 pods can run on nodes that have only IPv4.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use crate::address::{IpFamily, Range};
use crate::device_names::{DEVICE_PREFIX, VXLAN_DEVICE};
use crate::error::{KernelError, Step};
use crate::firewall::{address_element, elements};
use crate::host_port::Protocol;
use crate::kernel;
use crate::links::{Link, Links, ROUTE_LOCALNET, Route};
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, arrives_by, differs, equal, is_new_connection,
    leaves_not_by, lookup, lookup_absent, meta, payload, verdict,
};
use crate::netlink::nftables::{Field, HookPoint, Nftables, Transaction, ValueType};
use crate::wiring::device_index;

/// The nftables table that restricts access to the overlay's port. All nodes on a machine share it.
pub const TABLE: &str = "kagero_overlay";
const NODES: &str = "nodes";

/// Routes to the pods of other machines. If several nodes share a machine, only one node manages the routes.
#[derive(Debug)]
pub struct Overlay {
    links: Links,
    nftables: Nftables,
    /// The index of the VXLAN device.
    device: u32,
    gateways: Vec<IpAddr>,
    own_ipv6: Option<Ipv6Addr>,
    port: u16,
    /// The address of the node that owns each range.
    peers: BTreeMap<Range, IpAddr>,
}

impl Overlay {
    /// Creates the device, or reuses the device and routes that an earlier process left. All nodes use the same UDP port.
    ///
    /// `gateways` are this node's own addresses in its pod ranges, and `mtu` is the pods' MTU. Both come from
    /// [`PodNetwork`](crate::PodNetwork). Until the first [`set_peers`](Self::set_peers), the overlay accepts packets
    /// only from the earlier process's peers.
    ///
    /// `own_ipv6` is the IPv6 address by which the other nodes know this machine. A machine often has several IPv6
    /// addresses, and the other nodes would drop packets from an address that they do not know.
    pub fn open(
        gateways: &[IpAddr],
        mtu: u32,
        port: u16,
        own_ipv6: Option<Ipv6Addr>,
    ) -> Result<Self, KernelError> {
        let mut links = Links::open().step("open netlink")?;
        let address_suffix = own_ipv6.map_or_default(|own_ipv6| format!(" of {own_ipv6}"));
        let alias = format!("kagero overlay at UDP port {port}{address_suffix}");
        let is_reusable = |link: &Link| link.alias.as_ref() == Some(&alias) && link.mtu == mtu;
        let previous = links.find(VXLAN_DEVICE).step("find the overlay's device")?;
        if !previous.as_ref().is_some_and(is_reusable) {
            links
                .remove(VXLAN_DEVICE)
                .step("remove the old overlay's device")?;
            links
                .create_vxlan(VXLAN_DEVICE, port, mtu)
                .step("create the overlay's device")?;
        }
        let device = device_index(&mut links, VXLAN_DEVICE)?;
        // `route_localnet` lets a connection to `localhost:NODEPORT` reach pods on other machines.
        links
            .bring_up(device, Some(&alias), &[(ROUTE_LOCALNET, 1)])
            .step("switch the overlay on")?;
        let nftables = Nftables::open().step("open nftables")?;
        let mut overlay = Self {
            links,
            nftables,
            device,
            gateways: gateways.to_vec(),
            own_ipv6,
            port,
            peers: BTreeMap::new(),
        };
        let routes = overlay.routes()?.into_iter();
        overlay.peers = routes
            .filter_map(|route| Some((route.destination, route.tunnel_remote?)))
            .collect();
        overlay.load_rules()?;
        Ok(overlay)
    }

    /// Replaces the peers, given as each node's pod range and address. Only differences are written.
    /// Ranges of a family in which this node has no pods are left out.
    pub fn set_peers(&mut self, wanted: &BTreeMap<Range, IpAddr>) -> Result<(), KernelError> {
        let mut wanted = wanted.clone();
        wanted.retain(|range, _| range.family().first_in(&self.gateways).is_some());
        let previous = std::mem::replace(&mut self.peers, wanted.clone());
        if previous == wanted {
            return Ok(());
        }
        self.load_rules()?; // before the routes change, block removed nodes and admit new nodes
        for range in previous.keys().filter(|range| !wanted.contains_key(range)) {
            self.links
                .remove_route(&Route::direct(*range, self.device))
                .step("remove the route to a node")?;
        }
        for (range, node) in wanted
            .iter()
            .filter(|(range, node)| previous.get(range) != Some(node))
        {
            self.add_route(*range, *node)?;
        }
        Ok(())
    }

    /// The kernel's routes through the overlay's device.
    fn routes(&mut self) -> Result<Vec<Route>, KernelError> {
        let mut routes = self
            .links
            .routes_in_families_of(&self.gateways)
            .step("list routes")?;
        routes.retain(|route| route.device == self.device);
        Ok(routes)
    }

    fn add_route(&mut self, range: Range, node: IpAddr) -> Result<(), KernelError> {
        let route = Route {
            source: range.family().first_in(&self.gateways),
            tunnel_remote: Some(node),
            tunnel_local: self.own_ipv6.filter(|_| node.is_ipv6()).map(IpAddr::V6),
            ..Route::direct(range, self.device)
        };
        self.links.add_route(&route).step("add the route to a node")
    }

    /// Restores the rules if another program has flushed them. Also restores the routes if a gateway address (this
    /// node's own address in its pod range) was removed. In that case, the kernel deletes the IPv4 routes and clears
    /// the IPv6 routes' source.
    pub fn repair(&mut self) -> Result<(), KernelError> {
        for family in kernel::supported_families() {
            let is_loaded = self.nftables.has_chain(family, TABLE, "forward");
            if !is_loaded.step("read nftables")? {
                self.load_rules()?;
            }
        }
        let routed_ranges = self
            .routes()?
            .into_iter()
            .filter(|route| route.source.is_some());
        let routed_ranges: BTreeSet<Range> = routed_ranges.map(|route| route.destination).collect();
        for (range, node) in self.peers.clone() {
            if !routed_ranges.contains(&range) {
                self.add_route(range, node)?;
            }
        }
        Ok(())
    }

    /// Removes the overlay's device, routes and rules.
    pub fn remove(mut self) -> Result<(), KernelError> {
        self.links
            .remove(VXLAN_DEVICE)
            .step("remove the overlay's device")?;
        let delete_table = |family| Transaction::new(family, TABLE).delete_table();
        self.nftables
            .commit_all(kernel::supported_families().into_iter().map(delete_table))
            .step("write nftables")
    }

    /// Writes a table for each IP family that the kernel supports. The device listens in all these families, even if
    /// the cluster uses only one.
    fn load_rules(&mut self) -> Result<(), KernelError> {
        let tables: Vec<_> = kernel::supported_families()
            .into_iter()
            .map(|family| self.table(family))
            .collect();
        self.nftables.commit_all(tables).step("write nftables")
    }

    /// Builds the table that lets only nodes send to the overlay's port. The port has no authentication and leads
    /// directly to the pods, so a pod that reached the port could impersonate any other pod. Separate rules block this
    /// machine's pods, because their packets are masqueraded and would look like the node's own packets to other nodes.
    fn table(&self, family: IpFamily) -> Transaction {
        const R0: Register = Register(0);
        let to_overlay = to_udp_port(self.port);
        let from_pod = arrives_by(DEVICE_PREFIX, R0);
        let drop = [verdict(&Verdict::Drop)];
        let from_non_node = [payload(Part::Source(family), R0), lookup_absent(NODES, R0)];
        let to_node = [payload(Part::Destination(family), R0), lookup(NODES, R0)];
        // Another node may have addresses that are not in the set `NODES`. So pods must not send to the overlay's port
        // at any address outside the pod network.
        let leaves_pod_network = leaves_not_by(DEVICE_PREFIX, R0);
        let drop_to_outside = [
            &to_overlay[..],
            &from_pod,
            &leaves_pod_network,
            &is_new_connection(R0),
            &drop,
        ]
        .concat();
        let nodes: BTreeSet<_> = self.peers.values().collect();
        let table = Transaction::new(family, TABLE)
            .recreate_table()
            .add_set(NODES, &[Field::Address], ValueType::None)
            .add_elements(NODES, &elements(family, nodes, address_element))
            .add_hook("input", "filter", HookPoint::Input, 0)
            .add_rule("input", &[&to_overlay[..], &from_non_node, &drop].concat())
            .add_rule("input", &[&to_overlay[..], &from_pod, &drop].concat())
            .add_hook("forward", "filter", HookPoint::Forward, 0)
            .add_rule(
                "forward",
                &[&to_overlay[..], &from_pod, &to_node, &drop].concat(),
            )
            .add_rule("forward", &drop_to_outside);
        let Some(own_ipv6) = self.own_ipv6.filter(|_| family == IpFamily::V6) else {
            return table;
        };
        // The other nodes have only `own_ipv6` in their set `NODES`. So drop overlay packets that are sent to any other
        // IPv6 address of this machine.
        let to_other_address = [
            payload(Part::Destination(family), R0),
            differs(R0, &own_ipv6.octets()),
        ];
        table.add_rule(
            "input",
            &[&to_overlay[..], &to_other_address, &drop].concat(),
        )
    }
}

/// Matches packets to this UDP port.
pub(crate) fn to_udp_port(port: u16) -> [Expression; 4] {
    const R0: Register = Register(0);
    [
        meta(Meta::Protocol, R0),
        equal(R0, &[Protocol::Udp.number()]),
        payload(Part::DestinationPort, R0),
        equal(R0, &port.to_be_bytes()),
    ]
}
