//! [`NodeRoutes`]: the routes to the pods of other machines. A route goes through the overlay (VXLAN), through
//! WireGuard, or through no tunnel at all (a "plain" route, for `--pod-network direct`). A *peer* is another machine
//! together with its pod range.
//!
//! ```nft
//! table ip kagero_routes {
//!   set encrypted_24 { type ipv4_addr }   # the first address of each /24 behind WireGuard; each prefix length has its own set
//!   set direct_24    { type ipv4_addr }   # the same for plain routes
//!   chain arriving   { type filter hook prerouting;  ip saddr & /24 @encrypted_24 iifname != "kg1" drop }
//!   chain leaving    { type filter hook postrouting; ip daddr & /24 @encrypted_24 oifname != "kg1" drop }
//!   chain forward    { type filter hook forward; oifname "kg1" tcp option maxseg size set MSS }
//!   chain keep       { type nat hook postrouting priority 99; ip saddr PODS ip daddr & /24 @direct_24 snat to ip saddr }
//! }
//! ```
//!
//! These rules drop unencrypted packets to and from pods that require WireGuard. They also keep packets on plain routes
//! from being masqueraded.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use rustix::io::Errno;

use crate::address::{IpFamily, Range, Ranges, to_bits};
use crate::device_names::{DEVICE_PREFIX, VXLAN_DEVICE, WIREGUARD_DEVICE};
use crate::error::{KernelError, Step};
use crate::firewall::{address_element, elements};
use crate::host_port::Protocol;
use crate::links::{Links, Route};
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, clamp_mss, compare_range, differs, equal,
    keep_source, lookup, masked, meta, verdict,
};
use crate::netlink::nftables::{Field, HookPoint, Nftables, Transaction, ValueType};
use crate::overlay::Overlay;
use crate::wireguard::{self, PeersByKey, PublicKey, WireGuard, WireGuardKey};

/// All nodes on a machine share this table.
pub const TABLE: &str = "kagero_routes";
/// The chain that keeps source addresses on plain routes. It is written last. If this chain exists, the table counts as
/// loaded.
const LAST_CHAIN: &str = "keep";
const R0: Register = Register(0);

/// How packets travel to another machine's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Wrapped in UDP packets (VXLAN), without encryption.
    Overlay,
    /// Without a tunnel. The other machine must share a network with this machine, and have an address in the pods' family.
    Direct,
    /// Encrypted with the other machine's public key. If that key is unknown (`None`), the packets are dropped.
    WireGuard(Option<PublicKey>),
}

/// The pod ranges of the other machines, each with the machine's address and the way to reach it.
pub type PeerRanges = BTreeMap<Range, (IpAddr, Transport)>;

/// This machine's tunnel settings.
#[derive(Clone, Debug)]
pub struct RouteOptions {
    /// The overlay's UDP port, the same on all machines.
    pub overlay_port: u16,
    /// WireGuard's UDP port, the same on all machines.
    pub wireguard_port: u16,
    /// This machine's WireGuard key; `None` if the machine has no WireGuard.
    pub key: Option<WireGuardKey>,
    /// The pod ranges of the whole cluster, if packets for pods must never leave this machine unencrypted; otherwise
    /// `None`. A packet for these ranges is dropped if no peer has its destination address.
    pub always_encrypted: Option<Ranges>,
    /// The IPv6 address that other machines use for this machine. Set only if a local device has that address.
    pub own_ipv6: Option<Ipv6Addr>,
}

/// Routes to the pods of other machines. If several nodes share a machine, one node manages the routes for all of them.
///
/// A tunnel device is brought up when the first peer needs it. After an error the kernel's state is unknown, so the caller
/// must open a new `NodeRoutes`.
#[derive(Debug)]
pub struct NodeRoutes {
    links: Links,
    nftables: Nftables,
    gateways: Vec<IpAddr>,
    mtu: u32,
    options: RouteOptions,
    overlay: Option<Overlay>,
    wireguard: Option<WireGuard>,
    peers: PeerRanges,
    /// Peers that need a plain route, but share no network with this machine.
    unreachable_peers: BTreeSet<IpAddr>,
}

impl NodeRoutes {
    /// Opens netlink, and changes nothing yet. `gateways` are this node's own addresses in its pod ranges, and `mtu` is
    /// the pods' MTU. Both come from [`PodNetwork`](crate::PodNetwork).
    pub fn open(gateways: &[IpAddr], mtu: u32, options: RouteOptions) -> Result<Self, KernelError> {
        Ok(Self {
            links: Links::open().step("open netlink")?,
            nftables: Nftables::open().step("open nftables")?,
            gateways: gateways.to_vec(),
            mtu,
            options,
            overlay: None,
            wireguard: None,
            peers: PeerRanges::new(),
            unreachable_peers: BTreeSet::new(),
        })
    }

    /// Replaces all peers, including those of an earlier process. Ranges of a family in which this node has no pods are
    /// ignored.
    pub fn set_peers(&mut self, wanted: &PeerRanges) -> Result<(), KernelError> {
        self.peers = wanted.clone();
        let gateways = &self.gateways;
        self.peers
            .retain(|range, _| range.family().first_in(gateways).is_some());
        self.load_rules()?;
        self.sync_wireguard()?;
        self.write_routes()?;
        self.sync_overlay()
    }

    /// Why the pods of some peers cannot be reached, and what to do about it.
    pub fn problem(&self) -> Option<String> {
        let lacks_key = |transport: Transport| match transport {
            Transport::WireGuard(key) => key.is_none() || self.options.key.is_none(),
            Transport::Overlay | Transport::Direct => false,
        };
        if let Some((address, _)) = self
            .peers
            .values()
            .find(|(_, transport)| lacks_key(*transport))
        {
            let which = if self.options.key.is_none() {
                "this"
            } else {
                "that"
            };
            return Some(format!(
                "pods' packets to and from {address} are dropped, because they must be encrypted and {which} machine has no WireGuard key: give all nodes the same --pod-network, and kernels with WireGuard (Linux 5.6 or newer); --pod-network overlay needs none, and does not encrypt"
            ));
        }
        self.unreachable_peers.first().map(|address| {
            format!("--pod-network direct: {address} is on no network of this machine, so its pods cannot be reached; use --pod-network auto")
        })
    }

    /// Restores rules, devices and routes that another program has removed.
    pub fn repair(&mut self) -> Result<(), KernelError> {
        let family = IpFamily::of(self.gateways[0]);
        if self.needs_table() {
            let is_loaded = self.nftables.has_chain(family, TABLE, LAST_CHAIN);
            if !is_loaded.step("read nftables")? {
                self.load_rules()?;
            }
        }
        if let Some(device) = self.wireguard.as_ref().map(|wireguard| wireguard.device) {
            let found = self.links.find(WIREGUARD_DEVICE).step("find a device")?;
            if found.is_none_or(|link| link.index != device) {
                self.wireguard = None;
                self.sync_wireguard()?;
            }
        }
        if self.needs_table() {
            self.write_routes()?;
        }
        self.overlay.as_mut().map_or(Ok(()), Overlay::repair)
    }

    /// Whether [`TABLE`] is needed. Overlay routes do not need it, because the overlay has its own table.
    fn needs_table(&self) -> bool {
        let has_non_overlay_peers = self
            .peers
            .values()
            .any(|(_, transport)| *transport != Transport::Overlay);
        has_non_overlay_peers || self.options.always_encrypted.is_some()
    }

    fn sync_overlay(&mut self) -> Result<(), KernelError> {
        let peers = self
            .peers
            .iter()
            .filter(|(_, (_, transport))| *transport == Transport::Overlay);
        let peers: BTreeMap<_, _> = peers
            .map(|(range, (address, _))| (*range, *address))
            .collect();
        let has_device = self
            .links
            .find(VXLAN_DEVICE)
            .step("find a device")?
            .is_some();
        if peers.is_empty() && !has_device {
            self.overlay = None;
            return Ok(());
        }
        let RouteOptions {
            overlay_port,
            own_ipv6,
            ..
        } = self.options;
        let mut overlay = match self.overlay.take() {
            Some(overlay) => overlay,
            None => Overlay::open(&self.gateways, self.mtu, overlay_port, own_ipv6)?,
        };
        if peers.is_empty() {
            return overlay.remove();
        }
        overlay.set_peers(&peers)?;
        self.overlay = Some(overlay);
        Ok(())
    }

    fn sync_wireguard(&mut self) -> Result<(), KernelError> {
        let mut peers = PeersByKey::new();
        for (range, (address, transport)) in &self.peers {
            if let Transport::WireGuard(Some(key)) = transport {
                peers
                    .entry(*key)
                    .or_insert((*address, Vec::new()))
                    .1
                    .push(*range);
            }
        }
        let Some(key) = &self.options.key else {
            // An earlier process may have left the device, with peers that are no longer nodes.
            let removed = self.links.remove(WIREGUARD_DEVICE);
            return removed.step("remove the WireGuard device");
        };
        if self.wireguard.is_none() {
            let found = self.links.find(WIREGUARD_DEVICE).step("find a device")?;
            // The device gets its alias when it is first brought up.
            let was_used = found.is_some_and(|link| link.alias.is_some());
            if !peers.is_empty() || was_used {
                let port = self.options.wireguard_port;
                self.wireguard = Some(WireGuard::open(&mut self.links, key, self.mtu, port)?);
            }
        }
        self.wireguard
            .as_mut()
            .map_or(Ok(()), |wireguard| wireguard.set_peers(peers))
    }

    /// Updates the kernel's WireGuard routes and plain routes. Routes that are already correct are not written again.
    fn write_routes(&mut self) -> Result<(), KernelError> {
        let existing = self
            .links
            .routes_in_families_of(&self.gateways)
            .step("list routes")?;
        let wanted = self.wanted_routes(&existing);
        let wireguard_device = self.wireguard.as_ref().map(|wireguard| wireguard.device);
        let is_ours = |route: &&Route| {
            is_plain_route(route, &self.gateways) || Some(route.device) == wireguard_device
        };
        let our_routes: BTreeMap<_, _> = existing
            .iter()
            .filter(is_ours)
            .map(|route| (route.destination, route))
            .collect();
        for (range, route) in &wanted {
            if our_routes.get(range) != Some(&route) {
                let added = self.links.add_route(route);
                let is_invalid = added
                    .as_ref()
                    .is_err_and(|error| error.errno == Errno::INVAL);
                if let Some(address) = route.gateway.filter(|_| is_invalid) {
                    // The kernel refuses this next hop, e.g. a broadcast address. One bad node must not break the other routes.
                    self.unreachable_peers.insert(address);
                } else {
                    added.step("add the route to a node")?;
                }
            }
        }
        for (range, route) in our_routes {
            if !wanted.contains_key(&range) {
                self.links
                    .remove_route(route)
                    .step("remove the route to a node")?;
            }
        }
        Ok(())
    }

    /// Computes the desired routes. `existing` are the kernel's routes, which show the machine's own networks.
    fn wanted_routes(&mut self, existing: &[Route]) -> BTreeMap<Range, Route> {
        let networks = existing
            .iter()
            .filter(|route| route.gateway.is_none() && route.destination.prefix() > 0);
        let networks: Vec<_> = networks
            .filter(|route| !self.peers.contains_key(&route.destination))
            .collect();
        self.unreachable_peers.clear();
        let mut wanted = BTreeMap::new();
        for (range, (address, transport)) in &self.peers {
            let route = match (transport, &self.wireguard) {
                (Transport::WireGuard(Some(_)), Some(wireguard)) => {
                    Route::direct(*range, wireguard.device)
                }
                (Transport::Direct, _) => {
                    let peer_networks = networks
                        .iter()
                        .filter(|route| route.destination.contains(*address));
                    let Some(network) =
                        peer_networks.max_by_key(|route| route.destination.prefix())
                    else {
                        self.unreachable_peers.insert(*address);
                        continue;
                    };
                    Route {
                        gateway: Some(*address),
                        ..Route::direct(*range, network.device)
                    }
                }
                _ => continue,
            };
            wanted.insert(
                *range,
                Route {
                    source: range.family().first_in(&self.gateways),
                    ..route
                },
            );
        }
        wanted
    }

    fn load_rules(&mut self) -> Result<(), KernelError> {
        let tables: Vec<_> = self
            .gateways
            .iter()
            .map(|gateway| self.table(*gateway))
            .collect();
        self.nftables.commit_all(tables).step("write nftables")
    }

    /// Builds the table for the gateway's IP family, or deletes that table if it is not needed.
    fn table(&self, gateway: IpAddr) -> Transaction {
        let family = IpFamily::of(gateway);
        let table = Transaction::new(family, TABLE);
        if !self.needs_table() {
            return table.delete_table();
        }
        let mut table = add_chains(table.recreate_table(), wireguard::mtu(self.mtu));
        if let Some(pods) = self.options.always_encrypted.and_then(|all| all.of(family)) {
            table = table.add_rule("leaving", &drop_unencrypted_to_pods(pods));
        }
        // Group the ranges by (is a plain route, prefix length). Each group becomes one nftables set.
        let mut sets: BTreeMap<(bool, u8), Vec<Range>> = BTreeMap::new();
        for (range, (_, transport)) in &self.peers {
            if *transport != Transport::Overlay && range.family() == family {
                sets.entry((*transport == Transport::Direct, range.prefix()))
                    .or_default()
                    .push(*range);
            }
        }
        let (source, destination) = (Part::Source(family), Part::Destination(family));
        for ((is_direct, prefix), ranges) in sets {
            let name = format!(
                "{}_{prefix}",
                if is_direct { "direct" } else { "encrypted" }
            );
            let first_addresses: Vec<_> = ranges.iter().map(|range| range.first()).collect();
            table = table.add_set(&name, &[Field::Address], ValueType::None);
            table = table.add_elements(&name, &elements(family, &first_addresses, address_element));
            let matches_set = |part| is_in_set(part, ranges[0].mask(), &name);
            let drop_plain =
                |part, device| [matches_set(part), drop_unless_wireguard(device)].concat();
            table = if is_direct {
                let start = family.address_from_bits(to_bits(gateway) & to_bits(ranges[0].mask()));
                let own_range =
                    Range::new(start, prefix).expect("the mask has cleared the host bits");
                let from_pod = compare_range(source, equal, own_range, R0);
                table.add_rule(
                    LAST_CHAIN,
                    &[
                        &from_pod[..],
                        &matches_set(destination),
                        &keep_source(family, R0),
                    ]
                    .concat(),
                )
            } else {
                table
                    .add_rule("arriving", &drop_plain(source, Meta::InputDevice))
                    .add_rule("leaving", &drop_plain(destination, Meta::OutputDevice))
            };
        }
        table
    }
}

/// Adds the chains, and a rule that lowers TCP's segment size (MSS) to fit WireGuard's MTU. The rule is needed because the
/// pods' MTU is larger, and outside clients may never receive the kernel's ICMP "packet too big" message.
fn add_chains(table: Transaction, mtu: u32) -> Transaction {
    let tcp_to_tunnel = [
        meta(Meta::OutputDevice, R0),
        equal(R0, format!("{WIREGUARD_DEVICE}\0").as_bytes()),
        meta(Meta::Protocol, R0),
        equal(R0, &[Protocol::Tcp.number()]),
    ];
    let lower_mss = clamp_mss(table.family(), mtu, R0);
    // `LAST_CHAIN` has the priority 99, so it runs just before the chains that masquerade (priority 100).
    table
        .add_hook("arriving", "filter", HookPoint::PreRouting, -300)
        .add_hook("leaving", "filter", HookPoint::PostRouting, 0)
        .add_hook("forward", "filter", HookPoint::Forward, -150)
        .add_rule("forward", &[&tcp_to_tunnel[..], &lower_mss].concat())
        .add_hook(LAST_CHAIN, "nat", HookPoint::PostRouting, 99)
}

/// Drops packets that do not use the WireGuard device. `device` says whether the input or the output device is checked.
fn drop_unless_wireguard(device: Meta) -> [Expression; 3] {
    [
        meta(device, R0),
        differs(R0, format!("{WIREGUARD_DEVICE}\0").as_bytes()),
        verdict(&Verdict::Drop),
    ]
}

/// Drops packets for the range `pods` that would leave by a device that is not Kagero's, e.g. by the default route.
fn drop_unencrypted_to_pods(pods: Range) -> Vec<Expression> {
    let to_pods = compare_range(Part::Destination(pods.family()), equal, pods, R0);
    let by_other_devices = [
        meta(Meta::OutputDevice, R0),
        differs(R0, DEVICE_PREFIX.as_bytes()),
        differs(R0, b"lo\0"),
        verdict(&Verdict::Drop),
    ];
    [&to_pods[..], &by_other_devices].concat()
}

/// Removes the plain routes of the node with this gateway.
pub fn remove_plain_routes(links: &mut Links, gateway: IpAddr) -> Result<(), KernelError> {
    let routes = links.routes(IpFamily::of(gateway)).step("list routes")?;
    let mut plain = routes
        .iter()
        .filter(|route| is_plain_route(route, &[gateway]));
    plain
        .try_for_each(|route| links.remove_route(route))
        .step("remove the route to a node")
}

/// Whether a route is a plain route to another machine's pods. Only a plain route has a next hop (`route.gateway`) and
/// also uses one of this node's pod `gateways` as its source address.
fn is_plain_route(route: &Route, gateways: &[IpAddr]) -> bool {
    route.gateway.is_some()
        && route
            .source
            .is_some_and(|source| gateways.contains(&source))
}

/// Matches if the set contains the masked address.
fn is_in_set(address: Part, mask: IpAddr, set: &str) -> [Expression; 3] {
    let [load, mask] = masked(address, mask, R0);
    [load, mask, lookup(set, R0)]
}
