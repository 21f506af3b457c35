//! Lists the addresses of this machine (linux/if_addr.h).

use std::net::IpAddr;

use rustix::io::Errno;

use crate::address::{Range, read_address};
use crate::error::{KernelError, Step};
use crate::netlink::{Attributes, Message, NetlinkFamily, Socket, body_and_attributes, flags};

const GET_ADDRESS: u16 = 22;
/// The size of `struct ifaddrmsg`.
const BODY_BYTES: usize = 8;
// Attributes. On a point-to-point link, `ADDRESS` is that of the other end.
const ADDRESS: u16 = 1;
const LOCAL: u16 = 2;
// Flags. In IPv4, the bit of `TEMPORARY` marks a second address in a subnet.
const TEMPORARY: u8 = 0x01;
const DEPRECATED: u8 = 0x20;
/// Addresses with this scope or a higher one are valid only on their link or machine.
const SCOPE_LINK: u8 = 253;

/// What an address of this machine is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressUse {
    /// Other machines connect to this machine there.
    Machine,
    /// It moves between machines: a single address that is never chosen as a source.
    Moving,
    /// Loopback, link-local, and IPv6's temporary addresses.
    Other,
}

/// The addresses in the calling thread's network namespace.
pub fn local_addresses() -> Result<Vec<(IpAddr, AddressUse)>, KernelError> {
    let mut socket = Socket::open(NetlinkFamily::Route).step("open netlink")?;
    list(&mut socket).step("list this machine's addresses")
}

/// The addresses in the network namespace of a routing socket.
pub fn list(socket: &mut Socket) -> Result<Vec<(IpAddr, AddressUse)>, Errno> {
    let request = Message::new(
        GET_ADDRESS,
        flags::DUMP,
        &[0; BODY_BYTES],
        &Attributes::new(),
    );
    Ok(socket
        .query(&request)?
        .iter()
        .filter_map(|one| read(one))
        .collect())
}

fn read(response: &[u8]) -> Option<(IpAddr, AddressUse)> {
    let &[_, prefix, flags, scope] = response.first_chunk()?;
    let (_, attributes) = body_and_attributes(response, BODY_BYTES);
    let address = read_address(attributes.get(LOCAL).or_else(|| attributes.get(ADDRESS))?)?;
    let purpose = if flags & DEPRECATED != 0 && prefix == Range::single(address).prefix() {
        AddressUse::Moving
    } else if scope >= SCOPE_LINK || (address.is_ipv6() && flags & TEMPORARY != 0) {
        AddressUse::Other
    } else {
        AddressUse::Machine
    };
    Some((address, purpose))
}
