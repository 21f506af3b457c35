//! The encrypted tunnel to pods on other machines: the kernel's WireGuard, set up by generic netlink (linux/wireguard.h).
//!
//! A machine has one device and one key pair. The private key exists only in the kernel and in the memory of the Kagero
//! processes on the machine, so a machine gets a new key when it reboots.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;

use rustix::io::Errno;

use crate::address::{IpFamily, Range, octets};
use crate::device_names::WIREGUARD_DEVICE;
use crate::error::{KernelError, Step};
use crate::links::{Links, ROUTE_LOCALNET};
use crate::netlink::{Attributes, Message, NetlinkFamily, Socket, body_and_attributes, flags};
use crate::wiring::device_index;

/// The pods' MTU leaves room for the headers of the overlay (the unencrypted tunnel), which need at least 36 bytes.
/// WireGuard's headers need up to 80 bytes. This constant is the difference.
const EXTRA_HEADER_BYTES: u32 = 44;
/// The kernel switches IPv6 off on a device with a smaller MTU.
const MTU_MIN: u32 = 1280;
/// The length of `struct genlmsghdr`.
const GENERIC_HEADER_BYTES: usize = 4;

/// Commands and attributes of a device (`WG_CMD_…`, `WGDEVICE_A_…`).
mod device {
    pub const GET: u8 = 0;
    pub const SET: u8 = 1;
    pub const NAME: u16 = 2;
    pub const PRIVATE_KEY: u16 = 3;
    pub const PUBLIC_KEY: u16 = 4;
    pub const PORT: u16 = 6;
    pub const PEERS: u16 = 8;
}

/// Attributes and flags of a peer (`WGPEER_…`), and the attributes of its ranges (`WGALLOWEDIP_A_…`).
mod peer {
    pub const PUBLIC_KEY: u16 = 1;
    pub const FLAGS: u16 = 3;
    pub const ENDPOINT: u16 = 4;
    pub const RANGES: u16 = 9;
    pub const REMOVE: u32 = 1;
    pub const REPLACE_RANGES: u32 = 2;
    pub const RANGE_FAMILY: u16 = 1;
    pub const RANGE_FIRST: u16 = 2;
    pub const RANGE_PREFIX: u16 = 3;
}

/// A machine's public key (Curve25519).
pub type PublicKey = [u8; 32];
/// The other machines, keyed by public key. Each value is the machine's address and its pod ranges.
pub type PeersByKey = BTreeMap<PublicKey, (IpAddr, Vec<Range>)>;

/// This machine's keys.
#[derive(Clone)]
pub struct WireGuardKey {
    private: [u8; 32],
    /// The public key, which the other machines need.
    pub public: PublicKey,
}

impl std::fmt::Debug for WireGuardKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WireGuardKey").finish_non_exhaustive()
    }
}

impl WireGuardKey {
    /// Reads the keys from the machine's WireGuard device. The first call creates the keys and the device. The device
    /// stays down until it has a peer. Returns `None` if the kernel has no WireGuard.
    pub fn of_machine() -> io::Result<Option<Self>> {
        // The lock keeps two nodes of one machine from both creating a key.
        let namespace = File::open("/proc/thread-self/ns/net")?;
        namespace.lock()?;
        match Links::open()?.create_wireguard(WIREGUARD_DEVICE) {
            Err(error) if error.errno == Errno::OPNOTSUPP => return Ok(None),
            creation_result => creation_result.map_err(|error| error.errno)?,
        }
        let mut settings = DeviceSettings::open()?;
        if let Some(key) = settings.key()? {
            return Ok(Some(key));
        }
        let mut private = [0; 32];
        File::open("/dev/urandom")?.read_exact(&mut private)?;
        settings.set(|device| device.bytes(device::PRIVATE_KEY, &private))?;
        Ok(Some(settings.key()?.ok_or(Errno::NOKEY)?))
    }

    /// Removes the machine's device and keys if they were never used. This cleans up after a node that is removed before
    /// its network was set up.
    pub fn remove_unused() -> io::Result<()> {
        let mut links = Links::open()?;
        // `WireGuard::open` gives the device an alias, so a device without an alias was never used.
        if links
            .find(WIREGUARD_DEVICE)?
            .is_some_and(|link| link.alias.is_none())
        {
            links
                .remove(WIREGUARD_DEVICE)
                .map_err(|error| error.errno)?;
        }
        Ok(())
    }
}

/// The WireGuard device while it is in use.
#[derive(Debug)]
pub struct WireGuard {
    settings: DeviceSettings,
    /// The device's index.
    pub device: u32,
    /// The peers that the kernel has, each with its address and pod ranges. These are unknown (`None`) if an earlier
    /// process added the peer.
    peers: BTreeMap<PublicKey, Option<(IpAddr, Vec<Range>)>>,
    port: u16,
}

impl WireGuard {
    /// Brings the device up, and creates it if needed. Existing connections continue. All machines use the same UDP port.
    pub fn open(
        links: &mut Links,
        key: &WireGuardKey,
        pods_mtu: u32,
        port: u16,
    ) -> Result<Self, KernelError> {
        let creation_result = links.create_wireguard(WIREGUARD_DEVICE);
        creation_result.step("create the WireGuard device")?;
        let mut settings = DeviceSettings::open().step("open WireGuard's netlink")?;
        let result = settings.set(|device| {
            let with_key = device.bytes(device::PRIVATE_KEY, &key.private);
            with_key.bytes(device::PORT, &port.to_ne_bytes())
        });
        result.step("set WireGuard's key and UDP port")?;
        let device = device_index(links, WIREGUARD_DEVICE)?;
        links
            .set_mtu(device, mtu(pods_mtu))
            .step("set WireGuard's MTU")?;
        // `route_localnet` lets a connection to `localhost:NODEPORT` reach pods on other machines.
        let bring_up_result = links.bring_up(device, Some("kagero"), &[(ROUTE_LOCALNET, 1)]);
        bring_up_result.step("listen at WireGuard's UDP port")?;
        let previous_peers = settings.peers().step("list WireGuard's peers")?;
        Ok(Self {
            settings,
            device,
            peers: previous_peers.into_iter().map(|key| (key, None)).collect(),
            port,
        })
    }

    /// Replaces all peers with `wanted`. Only the differences are sent to the kernel.
    pub fn set_peers(&mut self, wanted: PeersByKey) -> Result<(), KernelError> {
        let removed = self.peers.keys().filter(|key| !wanted.contains_key(*key));
        let removed = removed.map(|key| peer_attributes(key, peer::REMOVE));
        let changed = wanted.iter().filter(|(key, peer_state)| {
            self.peers.get(*key).and_then(Option::as_ref) != Some(*peer_state)
        });
        let changed = changed.map(|(key, (address, ranges))| {
            let ranges = ranges.iter().fold(Attributes::new(), |all, range| {
                all.nested(0, &range_attributes(*range))
            });
            peer_attributes(key, peer::REPLACE_RANGES)
                .bytes(peer::ENDPOINT, &socket_address(*address, self.port))
                .nested(peer::RANGES, &ranges)
        });
        for peer in removed.chain(changed) {
            let peers = Attributes::new().nested(0, &peer);
            let result = self
                .settings
                .set(|device| device.nested(device::PEERS, &peers));
            result.step("change a peer of WireGuard")?;
        }
        self.peers = wanted
            .into_iter()
            .map(|(key, peer_state)| (key, Some(peer_state)))
            .collect();
        Ok(())
    }
}

/// The device's MTU in bytes, given the pods' MTU.
pub fn mtu(pods_mtu: u32) -> u32 {
    pods_mtu.saturating_sub(EXTRA_HEADER_BYTES).max(MTU_MIN)
}

fn peer_attributes(key: &PublicKey, flags: u32) -> Attributes {
    let with_key = Attributes::new().bytes(peer::PUBLIC_KEY, key);
    with_key.number(peer::FLAGS, flags)
}

fn range_attributes(range: Range) -> Attributes {
    let family = u16::from(range.family().number());
    Attributes::new()
        .bytes(peer::RANGE_FAMILY, &family.to_ne_bytes())
        .bytes(peer::RANGE_FIRST, &octets(range.first()))
        .bytes(peer::RANGE_PREFIX, &[range.prefix()])
}

/// Encodes an address and a port as `struct sockaddr_in` or `sockaddr_in6`.
fn socket_address(address: IpAddr, port: u16) -> Vec<u8> {
    let family = u16::from(IpFamily::of(address).number());
    let address_fields = match address {
        IpAddr::V4(address) => [&address.octets()[..], &[0; 8]].concat(),
        IpAddr::V6(address) => [&[0; 4][..], &address.octets(), &[0; 4]].concat(),
    };
    [
        &family.to_ne_bytes()[..],
        &port.to_be_bytes(),
        &address_fields,
    ]
    .concat()
}

/// Reads and writes the settings of [`WIREGUARD_DEVICE`].
#[derive(Debug)]
struct DeviceSettings {
    socket: Socket,
    /// WireGuard's generic netlink family id, which the kernel assigns when it loads the module.
    family_id: u16,
}

impl DeviceSettings {
    fn open() -> Result<Self, Errno> {
        const CONTROLLER: u16 = 0x10;
        const GET_FAMILY: u8 = 3;
        const FAMILY_ID: u16 = 1;
        const FAMILY_NAME: u16 = 2;
        let mut socket = Socket::open(NetlinkFamily::Generic)?;
        let name = Attributes::new().text(FAMILY_NAME, "wireguard");
        let responses =
            socket.query(&generic_message(CONTROLLER, flags::ACK, GET_FAMILY, &name))?;
        let family_id = responses.first().and_then(|response| {
            let id = body_and_attributes(response, GENERIC_HEADER_BYTES)
                .1
                .get(FAMILY_ID)?;
            Some(u16::from_ne_bytes(id.try_into().ok()?))
        });
        let family_id = family_id.ok_or(Errno::NOENT)?;
        Ok(Self { socket, family_id })
    }

    /// Writes the settings that `change` adds to the request's attributes.
    fn set(&mut self, change: impl FnOnce(Attributes) -> Attributes) -> Result<(), Errno> {
        let attributes = change(Attributes::new().text(device::NAME, WIREGUARD_DEVICE));
        let message = generic_message(self.family_id, flags::ACK, device::SET, &attributes);
        self.socket.perform(&[message]).map_err(|error| error.errno)
    }

    /// Reads all settings. The first response has the keys. A long list of peers is spread over several responses.
    fn get(&mut self) -> Result<Vec<Vec<u8>>, Errno> {
        let name = Attributes::new().text(device::NAME, WIREGUARD_DEVICE);
        let request = generic_message(self.family_id, flags::DUMP, device::GET, &name);
        self.socket.query(&request)
    }

    fn key(&mut self) -> Result<Option<WireGuardKey>, Errno> {
        Ok(self.get()?.first().and_then(|response| {
            let attributes = body_and_attributes(response, GENERIC_HEADER_BYTES).1;
            Some(WireGuardKey {
                private: attributes.get(device::PRIVATE_KEY)?.try_into().ok()?,
                public: attributes.get(device::PUBLIC_KEY)?.try_into().ok()?,
            })
        }))
    }

    fn peers(&mut self) -> Result<BTreeSet<PublicKey>, Errno> {
        let responses = self.get()?;
        let attribute_lists = responses
            .iter()
            .map(|response| body_and_attributes(response, GENERIC_HEADER_BYTES).1);
        let peers = attribute_lists.flat_map(|attributes| attributes.inner(device::PEERS).iter());
        let keys =
            peers.filter_map(|(_, peer)| body_and_attributes(peer, 0).1.get(peer::PUBLIC_KEY));
        Ok(keys.filter_map(|key| key.try_into().ok()).collect())
    }
}

/// A message that begins with a `struct genlmsghdr` with the protocol version 1.
fn generic_message(family: u16, flags: u16, command: u8, attributes: &Attributes) -> Message {
    Message::new(family, flags, &[command, 1, 0, 0], attributes)
}
