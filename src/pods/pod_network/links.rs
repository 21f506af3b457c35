//! Manages the links (devices), addresses and routes of a network namespace by netlink (linux/rtnetlink.h, if_link.h).
//!
//! All operations are idempotent: an existing object is overwritten or left as it is. The exception is
//! [`Links::create_veth`], which fails if the name exists.

use std::net::IpAddr;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::io::Errno;

use crate::address::{IpFamily, Range, octets, read_address};
use crate::netlink::{
    Attributes, Message, NetlinkError, NetlinkFamily, Socket, body_and_attributes, flags,
};

const CREATE_NEW: u16 = flags::CREATE | flags::EXCLUSIVE;
const OVERWRITE: u16 = flags::CREATE | flags::REPLACE;

/// Kinds of messages.
mod kind {
    pub const NEW_LINK: u16 = 16;
    pub const DELETE_LINK: u16 = 17;
    pub const GET_LINK: u16 = 18;
    pub const SET_LINK: u16 = 19;
    pub const NEW_ADDRESS: u16 = 20;
    pub const DELETE_ADDRESS: u16 = 21;
    pub const NEW_ROUTE: u16 = 24;
    pub const DELETE_ROUTE: u16 = 25;
    pub const GET_ROUTE: u16 = 26;
    pub const NEW_NEIGHBOUR: u16 = 28;
}

/// Attributes of links (`IFLA_…`).
mod link {
    pub const ADDRESS: u16 = 1;
    pub const NAME: u16 = 3;
    pub const MTU: u16 = 4;
    /// For a veth, the index of the other end.
    pub const PEER: u16 = 5;
    pub const INFO: u16 = 18;
    pub const INFO_KIND: u16 = 1;
    pub const INFO_DATA: u16 = 2;
    pub const ALIAS: u16 = 20;
    pub const GROUP: u16 = 27;
    pub const PROTOCOLS: u16 = 26;
    pub const NAMESPACE: u16 = 28;
    /// The next four attributes are nested in the [`INFO_DATA`] of a VXLAN device.
    pub const VXLAN_LEARNING: u16 = 7;
    pub const VXLAN_PORT: u16 = 15;
    pub const VXLAN_METADATA: u16 = 25;
    pub const VXLAN_GPE: u16 = 27;
    /// Within the [`INFO_DATA`] of a veth: the other end.
    pub const VETH_PEER: u16 = 1;
    /// Within the IPv4 part of [`PROTOCOLS`]: the settings known as `net.ipv4.conf.DEVICE.…`.
    pub const SETTINGS: u16 = 1;
    /// `IFF_UP`.
    pub const UP: u32 = 1;
}

/// Attributes of addresses (`IFA_…`), neighbours (`NDA_…`) and routes (`RTA_…`).
mod attribute {
    pub const ADDRESS: u16 = 1;
    pub const LOCAL: u16 = 2;
    pub const LIFETIMES: u16 = 6;
    pub const ADDRESS_FLAGS: u16 = 8;
    pub const NEIGHBOUR: u16 = 1;
    pub const NEIGHBOUR_LINK_ADDRESS: u16 = 2;
    pub const DESTINATION: u16 = 1;
    pub const DEVICE: u16 = 4;
    pub const GATEWAY: u16 = 5;
    pub const SOURCE: u16 = 7;
    pub const TUNNEL_KIND: u16 = 21;
    pub const TUNNEL: u16 = 22;
    /// Within [`TUNNEL`]: the id in the tunnel's header, and the remote machine's address.
    pub const TUNNEL_ID: u16 = 1;
    pub const TUNNEL_REMOTE: u16 = 2;
    /// Within [`TUNNEL`]: this machine's address, and whether packets have a checksum.
    pub const TUNNEL_LOCAL: u16 = 3;
    pub const TUNNEL_FLAGS: u16 = 6;
}

/// The id of the setting `net.ipv4.conf.DEVICE.rp_filter` (`IPV4_DEVCONF_…` of linux/ip.h).
pub const RP_FILTER: u16 = 8;
/// The id of the setting `net.ipv4.conf.DEVICE.route_localnet`.
pub const ROUTE_LOCALNET: u16 = 26;

/// An arbitrary, otherwise unused device group. Devices are moved into it so that they can be deleted together.
const DELETION_GROUP: u32 = 0x6b67_7030;

/// In each namespace, loopback is the first device.
pub const LOOPBACK_INDEX: u32 = 1;

/// An Ethernet address.
pub type LinkAddress = [u8; 6];

/// A network device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its index in its namespace, from 1.
    pub index: u32,
    /// Its name, e.g. `eth0`.
    pub name: String,
    /// Its alias, a free-form text.
    pub alias: Option<String>,
    /// Its MTU in bytes.
    pub mtu: u32,
    /// For a veth, the other end's index in that end's namespace.
    pub peer: Option<u32>,
    /// Its Ethernet address; a tunnel has none.
    pub ethernet: Option<LinkAddress>,
}

/// Both ends of a veth to create.
#[derive(Clone, Copy, Debug)]
pub struct Veth<'a> {
    /// The name of the end that stays in this namespace.
    pub name: &'a str,
    /// The Ethernet address of this end. If the kernel chose a random address, systemd-udevd would later replace it.
    pub address: LinkAddress,
    /// The other end's name.
    pub peer_name: &'a str,
    /// The other end's Ethernet address.
    pub peer_address: LinkAddress,
    /// The other end's namespace.
    pub peer_namespace: BorrowedFd<'a>,
    /// The MTU in bytes.
    pub mtu: u32,
}

/// Where packets for a range go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The destination range.
    pub destination: Range,
    /// The index of the outgoing device.
    pub device: u32,
    /// The next hop; `None` if the destination is directly on the device's link.
    pub gateway: Option<IpAddr>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    /// For a tunnel, the remote machine's address.
    pub tunnel_remote: Option<IpAddr>,
    /// For a tunnel, this machine's address. `None` lets the kernel choose.
    pub tunnel_local: Option<IpAddr>,
}

impl Route {
    /// A route to addresses that the device reaches without a gateway.
    pub const fn direct(destination: Range, device: u32) -> Self {
        Self {
            destination,
            device,
            gateway: None,
            source: None,
            tunnel_remote: None,
            tunnel_local: None,
        }
    }
}

/// Access to the links, addresses and routes of one network namespace.
#[derive(Debug)]
pub struct Links(Socket);

impl Links {
    /// Opens a netlink socket in the calling thread's network namespace.
    pub fn open() -> Result<Self, Errno> {
        Socket::open(NetlinkFamily::Route).map(Self)
    }

    fn perform(&mut self, message: Message) -> Result<(), NetlinkError> {
        self.0.perform(&[message.with_ack()])
    }

    /// Creates, changes or deletes the devices that `link` describes.
    fn change_link(
        &mut self,
        kind: u16,
        flags: u16,
        link: &Attributes,
    ) -> Result<(), NetlinkError> {
        self.perform(Message::new(kind, flags, &link_body(0, 0, 0), link))
    }

    fn query_links(&mut self, flags: u16, selector: &Attributes) -> Result<Vec<Link>, Errno> {
        let request = Message::new(kind::GET_LINK, flags, &link_body(0, 0, 0), selector);
        let responses = self.0.query(&request)?;
        Ok(responses.iter().filter_map(|one| read_link(one)).collect())
    }

    /// All devices.
    pub fn list(&mut self) -> Result<Vec<Link>, Errno> {
        self.query_links(flags::DUMP, &Attributes::new())
    }

    /// Finds a device by name.
    pub fn find(&mut self, name: &str) -> Result<Option<Link>, Errno> {
        match self.query_links(flags::ACK, &Attributes::new().text(link::NAME, name)) {
            Ok(links) => Ok(links.into_iter().next()),
            Err(Errno::NODEV) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// Lists the unicast routes of a family in the main table.
    pub fn routes(&mut self, family: IpFamily) -> Result<Vec<Route>, Errno> {
        let request = Message::new(
            kind::GET_ROUTE,
            flags::DUMP,
            &route_body(Range::whole_family(family), 0),
            &Attributes::new(),
        );
        Ok(self
            .0
            .query(&request)?
            .iter()
            .filter_map(|response| read_route(family, response))
            .collect())
    }

    /// Calls [`routes`](Self::routes) for the family of each address, and joins the results.
    pub fn routes_in_families_of(&mut self, addresses: &[IpAddr]) -> Result<Vec<Route>, Errno> {
        let mut all = Vec::new();
        for address in addresses {
            all.extend(self.routes(IpFamily::of(*address))?);
        }
        Ok(all)
    }

    /// Creates both ends of a veth, without bringing them up. Fails with `EEXIST` if one of the names is taken.
    pub fn create_veth(&mut self, veth: &Veth) -> Result<(), NetlinkError> {
        let end_attributes = |name, address: &LinkAddress| {
            let name_attribute = Attributes::new()
                .text(link::NAME, name)
                .bytes(link::ADDRESS, address);
            name_attribute.number(link::MTU, veth.mtu)
        };
        let peer = end_attributes(veth.peer_name, &veth.peer_address);
        let peer = peer.number(link::NAMESPACE, veth.peer_namespace.as_raw_fd() as u32);
        let peer = [&link_body(0, 0, 0)[..], peer.as_bytes()].concat();
        let data = Attributes::new().bytes(link::VETH_PEER, &peer);
        let info = Attributes::new()
            .text(link::INFO_KIND, "veth")
            .nested(link::INFO_DATA, &data);
        let attributes = end_attributes(veth.name, &veth.address).nested(link::INFO, &info);
        self.change_link(kind::NEW_LINK, CREATE_NEW, &attributes)
    }

    /// Brings a device up and sets its alias. `settings` are pairs of an IPv4 setting, such as [`RP_FILTER`], and its
    /// value.
    pub fn bring_up(
        &mut self,
        device: u32,
        alias: Option<&str>,
        settings: &[(u16, u32)],
    ) -> Result<(), NetlinkError> {
        let mut attributes = Attributes::new();
        if let Some(alias) = alias {
            attributes = attributes.text(link::ALIAS, alias);
        }
        if !settings.is_empty() {
            let values = settings
                .iter()
                .fold(Attributes::new(), |all, (setting, value)| {
                    all.number(*setting, *value)
                });
            let ipv4 = Attributes::new().nested(link::SETTINGS, &values);
            attributes = attributes.nested(
                link::PROTOCOLS,
                &Attributes::new().nested(IpFamily::V4.number().into(), &ipv4),
            );
        }
        self.perform(Message::new(
            kind::SET_LINK,
            0,
            &link_body(device, link::UP, link::UP),
            &attributes,
        ))
    }

    /// Removes a device and its routes, and for a veth also the other end. Succeeds if the device does not exist.
    pub fn remove(&mut self, name: &str) -> Result<(), NetlinkError> {
        let name_attribute = Attributes::new().text(link::NAME, name);
        let removed = self.change_link(kind::DELETE_LINK, 0, &name_attribute);
        ignore_errno(removed, Errno::NODEV)
    }

    /// Like [`remove`](Self::remove) for several devices. This is faster than one call per device, because the kernel waits
    /// only once for packets in flight.
    pub fn remove_all(&mut self, names: &[String]) -> Result<(), NetlinkError> {
        if let [name] = names {
            return self.remove(name);
        }
        let deletion_group = Attributes::new().number(link::GROUP, DELETION_GROUP);
        for name in names {
            let attributes = deletion_group.clone().text(link::NAME, name);
            let moved = self.change_link(kind::SET_LINK, 0, &attributes);
            ignore_errno(moved, Errno::NODEV)?;
        }
        let removed = self.change_link(kind::DELETE_LINK, 0, &deletion_group);
        ignore_errno(removed, Errno::NODEV)
    }

    /// Adds a single address (/32 or /128) to a device. Returns false if the device already has it.
    pub fn add_address(&mut self, device: u32, address: IpAddr) -> Result<bool, NetlinkError> {
        let added = self.perform(address_message(
            kind::NEW_ADDRESS,
            CREATE_NEW,
            device,
            address,
        ));
        match added {
            Err(error) if error.errno == Errno::EXIST => Ok(false),
            added => added.map(|()| true),
        }
    }

    /// Adds or renews a single, deprecated address, which the kernel removes after `seconds`.
    pub fn lease_address(
        &mut self,
        device: u32,
        address: IpAddr,
        seconds: u32,
    ) -> Result<(), NetlinkError> {
        let (body, attributes) = address_parts(device, address);
        let lifetimes = [0, seconds, 0, 0].map(u32::to_ne_bytes); // preferred, valid, two timestamps
        let attributes = attributes.bytes(attribute::LIFETIMES, lifetimes.as_flattened());
        let message = Message::new(kind::NEW_ADDRESS, OVERWRITE, &body, &attributes);
        self.perform(message)
    }

    /// Removes an address from a device. Succeeds if the device does not have it.
    pub fn remove_address(&mut self, device: u32, address: IpAddr) -> Result<(), NetlinkError> {
        let removed = self.perform(address_message(kind::DELETE_ADDRESS, 0, device, address));
        ignore_errno(removed, Errno::ADDRNOTAVAIL)
    }

    /// Adds a permanent neighbour entry, so that no ARP or neighbour discovery is needed.
    pub fn add_neighbour(
        &mut self,
        device: u32,
        address: IpAddr,
        link: LinkAddress,
    ) -> Result<(), NetlinkError> {
        const PERMANENT: u16 = 0x80;
        let mut body = [0; 12]; // `struct ndmsg`: family, device index, state
        body[0] = IpFamily::of(address).number();
        body[4..8].copy_from_slice(&device.to_ne_bytes());
        body[8..10].copy_from_slice(&PERMANENT.to_ne_bytes());
        let attributes = Attributes::new()
            .bytes(attribute::NEIGHBOUR, &octets(address))
            .bytes(attribute::NEIGHBOUR_LINK_ADDRESS, &link);
        self.perform(Message::new(
            kind::NEW_NEIGHBOUR,
            OVERWRITE,
            &body,
            &attributes,
        ))
    }

    /// Adds a route. An existing route with the same destination is replaced.
    pub fn add_route(&mut self, route: &Route) -> Result<(), NetlinkError> {
        self.perform(route_message(kind::NEW_ROUTE, OVERWRITE, route))
    }

    /// Removes a route. Succeeds if it does not exist.
    pub fn remove_route(&mut self, route: &Route) -> Result<(), NetlinkError> {
        ignore_errno(
            self.perform(route_message(kind::DELETE_ROUTE, 0, route)),
            Errno::SRCH,
        )
    }

    /// Adds a route that answers "unreachable" for each address of `range` that has no more specific route.
    pub fn add_unreachable_route(&mut self, range: Range) -> Result<(), NetlinkError> {
        self.perform(unreachable_message(kind::NEW_ROUTE, OVERWRITE, range))
    }

    /// Removes the route that `add_unreachable_route` added. Succeeds if the route does not exist.
    pub fn remove_unreachable_route(&mut self, range: Range) -> Result<(), NetlinkError> {
        let removed = self.perform(unreachable_message(kind::DELETE_ROUTE, 0, range));
        ignore_errno(removed, Errno::SRCH)
    }

    /// Sets a device's MTU in bytes.
    pub fn set_mtu(&mut self, device: u32, mtu: u32) -> Result<(), NetlinkError> {
        let (body, attributes) = (
            link_body(device, 0, 0),
            Attributes::new().number(link::MTU, mtu),
        );
        self.perform(Message::new(kind::SET_LINK, 0, &body, &attributes))
    }

    /// Creates a WireGuard device unless it exists. Does not bring it up. Fails with `EOPNOTSUPP` if the kernel has no WireGuard.
    pub fn create_wireguard(&mut self, name: &str) -> Result<(), NetlinkError> {
        let info = Attributes::new().text(link::INFO_KIND, "wireguard");
        let attributes = Attributes::new()
            .text(link::NAME, name)
            .nested(link::INFO, &info);
        let created = self.change_link(kind::NEW_LINK, CREATE_NEW, &attributes);
        ignore_errno(created, Errno::EXIST)
    }

    /// Creates a VXLAN device that takes the remote machine's address from each packet's route.
    ///
    /// It carries bare IP packets (VXLAN-GPE), so it needs no Ethernet addresses, learning or ARP.
    pub fn create_vxlan(&mut self, name: &str, port: u16, mtu: u32) -> Result<(), NetlinkError> {
        let data = Attributes::new()
            .bytes(link::VXLAN_METADATA, &[1])
            .bytes(link::VXLAN_GPE, &[]);
        let data = data
            .bytes(link::VXLAN_LEARNING, &[0])
            .bytes(link::VXLAN_PORT, &port.to_be_bytes());
        let info = Attributes::new()
            .text(link::INFO_KIND, "vxlan")
            .nested(link::INFO_DATA, &data);
        let attributes = Attributes::new()
            .text(link::NAME, name)
            .number(link::MTU, mtu)
            .nested(link::INFO, &info);
        self.change_link(kind::NEW_LINK, CREATE_NEW, &attributes)
    }
}

fn route_message(kind: u16, flags: u16, route: &Route) -> Message {
    const SCOPE_LINK: u8 = 253;
    let scope = if route.gateway.is_some() {
        0
    } else {
        SCOPE_LINK
    };
    let mut attributes = Attributes::new()
        .bytes(attribute::DESTINATION, &octets(route.destination.first()))
        .number(attribute::DEVICE, route.device);
    if let Some(gateway) = route.gateway {
        attributes = attributes.bytes(attribute::GATEWAY, &octets(gateway));
    }
    if let Some(source) = route.source {
        attributes = attributes.bytes(attribute::SOURCE, &octets(source));
    }
    if let Some(remote) = route.tunnel_remote {
        attributes = with_tunnel(attributes, route.tunnel_local, remote);
    }
    let body = route_body(route.destination, scope);
    Message::new(kind, flags, &body, &attributes)
}

/// Adds the tunnel's attributes to the attributes of a route.
fn with_tunnel(route: Attributes, local: Option<IpAddr>, remote: IpAddr) -> Attributes {
    const ENCAP_IPV4: u16 = 2;
    const ENCAP_IPV6: u16 = 4;
    const CHECKSUM: u16 = 1;
    let mut tunnel = Attributes::new()
        .bytes(attribute::TUNNEL_ID, &VXLAN_ID.to_be_bytes())
        .bytes(attribute::TUNNEL_REMOTE, &octets(remote));
    if let Some(local) = local {
        tunnel = tunnel.bytes(attribute::TUNNEL_LOCAL, &octets(local));
    }
    if remote.is_ipv6() {
        // IPv6 requires a UDP checksum. The other machine would drop packets that have none.
        tunnel = tunnel.bytes(attribute::TUNNEL_FLAGS, &CHECKSUM.to_be_bytes());
    }
    let kind = if remote.is_ipv6() {
        ENCAP_IPV6
    } else {
        ENCAP_IPV4
    };
    route
        .bytes(attribute::TUNNEL_KIND, &kind.to_ne_bytes())
        .nested(attribute::TUNNEL, &tunnel)
}

fn unreachable_message(kind: u16, flags: u16, range: Range) -> Message {
    const UNREACHABLE: u8 = 7;
    let mut body = route_body(range, 0);
    body[7] = UNREACHABLE; // the route's type
    let attributes = Attributes::new().bytes(attribute::DESTINATION, &octets(range.first()));
    Message::new(kind, flags, &body, &attributes)
}

/// The VXLAN network identifier. All clusters can use the same identifier, because each machine accepts VXLAN packets
/// only from the nodes of its cluster.
const VXLAN_ID: u64 = 7;

fn ignore_errno(result: Result<(), NetlinkError>, ignored: Errno) -> Result<(), NetlinkError> {
    match result {
        Err(error) if error.errno == ignored => Ok(()),
        other => other,
    }
}

const LINK_BODY_BYTES: usize = 16;

/// Builds a `struct ifinfomsg`: the device's index (or 0 for none), its new flags, and the mask of flags to change.
fn link_body(device: u32, flags: u32, flag_mask: u32) -> [u8; LINK_BODY_BYTES] {
    let mut body = [0; LINK_BODY_BYTES];
    body[4..8].copy_from_slice(&device.to_ne_bytes());
    body[8..12].copy_from_slice(&flags.to_ne_bytes());
    body[12..].copy_from_slice(&flag_mask.to_ne_bytes());
    body
}

fn read_link(response: &[u8]) -> Option<Link> {
    let (body, attributes) = body_and_attributes(response, LINK_BODY_BYTES);
    Some(Link {
        index: u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?),
        name: attributes.text(link::NAME)?.to_owned(),
        alias: attributes.text(link::ALIAS).map(str::to_owned),
        mtu: attributes.number(link::MTU)?,
        peer: attributes.number(link::PEER),
        ethernet: attributes
            .get(link::ADDRESS)
            .and_then(|it| it.try_into().ok()),
    })
}

const ROUTE_BODY_BYTES: usize = 12;
const TABLE_MAIN: u8 = 254;
const UNICAST: u8 = 1;

fn read_route(family: IpFamily, response: &[u8]) -> Option<Route> {
    /// The flag of cached routes, in which the kernel keeps data such as the path MTU to one address.
    const CACHED: u32 = 0x200;
    let (body, attributes) = body_and_attributes(response, ROUTE_BODY_BYTES); // see `route_body`
    let flags = u32::from_ne_bytes(body.get(8..)?.try_into().ok()?);
    // Check the family, because a kernel without the requested family returns the routes of all other families.
    let is_main_unicast = body[0] == family.number()
        && body[4] == TABLE_MAIN
        && body[7] == UNICAST
        && flags & CACHED == 0;
    let address = |bytes: Option<&[u8]>| read_address(bytes?);
    let start = address(attributes.get(attribute::DESTINATION)).unwrap_or(family.unspecified());
    let tunnel = attributes.inner(attribute::TUNNEL);
    is_main_unicast.then_some(Route {
        destination: Range::new(start, body[1])?, // `body[1]` is the prefix length
        device: attributes.number(attribute::DEVICE)?,
        gateway: address(attributes.get(attribute::GATEWAY)),
        source: address(attributes.get(attribute::SOURCE)),
        tunnel_remote: address(tunnel.get(attribute::TUNNEL_REMOTE)),
        tunnel_local: address(tunnel.get(attribute::TUNNEL_LOCAL))
            .filter(|local| !local.is_unspecified()),
    })
}

/// Builds a `struct rtmsg`: family, prefix, two unused bytes, table, protocol, scope, type, and four bytes of flags.
fn route_body(destination: Range, scope: u8) -> [u8; ROUTE_BODY_BYTES] {
    const PROTOCOL_STATIC: u8 = 4;
    [
        destination.family().number(),
        destination.prefix(),
        0,
        0,
        TABLE_MAIN,
        PROTOCOL_STATIC,
        scope,
        UNICAST,
        0,
        0,
        0,
        0,
    ]
}

/// Builds a message that consists of a `struct ifaddrmsg` and the address.
fn address_message(kind: u16, flags: u16, device: u32, address: IpAddr) -> Message {
    let (body, attributes) = address_parts(device, address);
    Message::new(kind, flags, &body, &attributes)
}

fn address_parts(device: u32, address: IpAddr) -> ([u8; 8], Attributes) {
    const NO_DUPLICATE_DETECTION: u32 = 0x2;
    const NO_ROUTE: u32 = 0x200;
    let host = Range::single(address);
    let mut body = [host.family().number(), host.prefix(), 0, 0, 0, 0, 0, 0];
    body[4..].copy_from_slice(&device.to_ne_bytes());
    let mut attributes = Attributes::new()
        .bytes(attribute::LOCAL, &octets(address))
        .bytes(attribute::ADDRESS, &octets(address));
    if address.is_ipv6() {
        // Skip duplicate address detection, which would make the address unusable for a second.
        attributes = attributes.number(attribute::ADDRESS_FLAGS, NO_DUPLICATE_DETECTION | NO_ROUTE);
    }
    (body, attributes)
}
