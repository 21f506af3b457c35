//! The expressions of nftables rules. An expression is one instruction, as `nft --debug=netlink` prints it. Each
//! function in this file builds one or a few expressions.
//!
//! Instructions work on 16 registers, numbered 0 to 15, of four bytes each. Consecutive fields of a key use consecutive
//! registers. An IPv6 address takes four registers. A parameter named `to` is the register that receives the result. A
//! parameter named `scratch` is a register that the expressions may overwrite.
//!
//! In a call such as `.big_endian(1, …)`, the first number is the attribute's kind. Each expression has its own kinds, which
//! linux/netfilter/nf_tables.h lists as `NFTA_PAYLOAD_…`, `NFTA_CMP_…` and so on.

use std::net::IpAddr;

use super::Attributes;
use crate::address::{IpFamily, Range, octets};

/// One instruction of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expression(Attributes);

impl Expression {
    fn new(name: &str, data: &Attributes) -> Self {
        Self(Attributes::new().text(1, name).nested(2, data))
    }

    /// An expression whose attributes are all numbers, each given after its kind.
    fn of_numbers(name: &str, numbers: &[(u16, u32)]) -> Self {
        let add = |data: Attributes, &(kind, number): &(u16, u32)| data.big_endian(kind, number);
        Self::new(name, &numbers.iter().fold(Attributes::new(), add))
    }

    /// The encoded form, for a rule's list of expressions.
    pub fn attributes(&self) -> &Attributes {
        &self.0
    }
}

/// A register of four bytes, 0 to 15.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Register(pub u32);

impl Register {
    /// Returns the first free register after an address that starts in this register.
    pub fn after_address(self, family: IpFamily) -> Self {
        Self(self.0 + u32::from(family.address_bytes()) / 4)
    }

    /// The kernel's number for this register. The numbers start at `NFT_REG32_00`, which is 8.
    fn number(self) -> u32 {
        8 + self.0
    }
}

/// The decision of a rule about a packet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Drops the packet without an answer.
    Drop,
    /// Accepts the packet in this chain. Chains of later hooks and priorities still see it.
    Accept,
    /// Returns to the calling chain.
    Return,
    /// Runs another chain, then continues in this one.
    Jump(String),
    /// Continues in another chain and does not return.
    Goto(String),
}

/// A part of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The sender's address.
    Source(IpFamily),
    /// The receiver's address.
    Destination(IpFamily),
    /// The receiver's port.
    DestinationPort,
    /// The byte of TCP's header with SYN and ACK.
    TcpFlags,
    /// The sender's IPv4 address in ARP.
    ArpSender,
}

/// Metadata of a packet (`NFT_META_…`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meta {
    /// The packet mark, a number that rules can set and read.
    Mark = 3,
    /// The name of the device on which the packet arrived.
    InputDevice = 6,
    /// The name of the device on which the packet leaves.
    OutputDevice = 7,
    /// TCP, UDP, …
    Protocol = 16,
}

/// Reads a part of the packet.
pub fn payload(part: Part, to: Register) -> Expression {
    const NETWORK: u32 = 1;
    const TRANSPORT: u32 = 2;
    let (base, offset, length) = match part {
        Part::Source(IpFamily::V4) => (NETWORK, 12, 4),
        Part::Destination(IpFamily::V4) => (NETWORK, 16, 4),
        Part::Source(IpFamily::V6) => (NETWORK, 8, 16),
        Part::Destination(IpFamily::V6) => (NETWORK, 24, 16),
        Part::DestinationPort => (TRANSPORT, 2, 2),
        Part::TcpFlags => (TRANSPORT, 13, 1),
        Part::ArpSender => (NETWORK, 14, 4),
    };
    Expression::of_numbers(
        "payload",
        &[(1, to.number()), (2, base), (3, offset), (4, length)],
    )
}

/// Loads the source address, followed by the destination address.
pub fn both_addresses(family: IpFamily, to: Register) -> [Expression; 2] {
    [
        payload(Part::Source(family), to),
        payload(Part::Destination(family), to.after_address(family)),
    ]
}

/// Loads the key for looking up a port in a map. The key consists of the destination address (only if `address_family`
/// is set), the protocol, and the destination port. Also returns the next free register.
pub fn port_key(address_family: Option<IpFamily>, to: Register) -> (Vec<Expression>, Register) {
    let protocol = address_family.map_or(to, |family| to.after_address(family));
    let load_address = address_family.map(|family| payload(Part::Destination(family), to));
    let mut key = Vec::from_iter(load_address);
    key.push(meta(Meta::Protocol, protocol));
    key.push(payload(Part::DestinationPort, Register(protocol.0 + 1)));
    (key, Register(protocol.0 + 2))
}

/// Matches if the packet's `address` is inside `range` (with the `operator` [`equal`]) or outside it (with
/// [`differs`]).
pub fn compare_range(
    address: Part,
    operator: fn(Register, &[u8]) -> Expression,
    range: Range,
    scratch: Register,
) -> [Expression; 3] {
    let [load, mask] = masked(address, range.mask(), scratch);
    [load, mask, operator(scratch, &octets(range.first()))]
}

/// Loads an address of the packet, and keeps only the bits that are set in `mask`.
pub fn masked(address: Part, mask: IpAddr, to: Register) -> [Expression; 2] {
    let mask = octets(mask);
    [
        payload(address, to),
        bitwise(to, &mask, &vec![0; mask.len()]),
    ]
}

/// Loads metadata of the packet.
pub fn meta(key: Meta, to: Register) -> Expression {
    Expression::of_numbers("meta", &[(2, key as u32), (1, to.number())])
}

/// Matches packets that arrive by a device whose name begins with `prefix`.
pub fn arrives_by(prefix: &str, scratch: Register) -> [Expression; 2] {
    let device = meta(Meta::InputDevice, scratch);
    [device, equal(scratch, prefix.as_bytes())]
}

/// Matches packets that leave by a device whose name does not begin with `prefix`.
pub fn leaves_not_by(prefix: &str, scratch: Register) -> [Expression; 2] {
    let device = meta(Meta::OutputDevice, scratch);
    [device, differs(scratch, prefix.as_bytes())]
}

/// Sets the packet's mark to a register's value.
pub fn set_mark(from: Register) -> Expression {
    Expression::of_numbers("meta", &[(2, Meta::Mark as u32), (3, from.number())])
}

/// Matches if a register starts with these bytes.
pub fn equal(register: Register, bytes: &[u8]) -> Expression {
    compare(register, Operator::Equal, bytes)
}

/// Matches if a register does not start with these bytes.
pub fn differs(register: Register, bytes: &[u8]) -> Expression {
    compare(register, Operator::NotEqual, bytes)
}

/// Matches if the number in the register's first bytes is greater than or equal to `bytes`.
pub fn at_least(register: Register, bytes: &[u8]) -> Expression {
    compare(register, Operator::AtLeast, bytes)
}

/// Matches if the number in the register's first bytes is less than or equal to `bytes`.
pub fn at_most(register: Register, bytes: &[u8]) -> Expression {
    compare(register, Operator::AtMost, bytes)
}

/// The operator of a comparison (`NFT_CMP_…`).
#[derive(Clone, Copy)]
enum Operator {
    Equal = 0,
    NotEqual = 1,
    AtMost = 3,
    AtLeast = 5,
}

fn compare(register: Register, operator: Operator, bytes: &[u8]) -> Expression {
    let value = Attributes::new().bytes(1, bytes);
    let data = Attributes::new()
        .big_endian(1, register.number())
        .big_endian(2, operator as u32);
    Expression::new("cmp", &data.nested(3, &value))
}

/// Computes `register = (register & mask) ^ xor`. `mask` and `xor` must have the same length.
pub fn bitwise(register: Register, mask: &[u8], xor: &[u8]) -> Expression {
    let value = |bytes| Attributes::new().bytes(1, bytes);
    let data = Attributes::new()
        .big_endian(1, register.number())
        .big_endian(2, register.number())
        .big_endian(3, mask.len() as u32);
    Expression::new(
        "bitwise",
        &data.nested(4, &value(mask)).nested(5, &value(xor)),
    )
}

/// Loads a random number less than `modulus`, in the machine's byte order.
pub fn random(modulus: u32, to: Register) -> Expression {
    const RANDOM: u32 = 1;
    Expression::of_numbers("numgen", &[(1, to.number()), (2, modulus), (3, RANDOM)])
}

/// Hashes the address in `from` to a number less than `modulus`. The result is the same on every node.
pub fn hash(family: IpFamily, from: Register, modulus: u32, to: Register) -> Expression {
    const SEED: u32 = 0x6b61; // arbitrary; without a seed, the kernel picks a new one each time the rule is loaded
    let data = Attributes::new()
        .big_endian(1, from.number())
        .big_endian(2, to.number())
        .big_endian(3, family.address_bytes().into());
    Expression::new("hash", &data.big_endian(4, modulus).big_endian(5, SEED))
}

/// Refuses the packet by ICMP, so that the sender gets an error at once.
pub fn reject(family: IpFamily) -> Expression {
    const ICMP: u32 = 0;
    let port_unreachable = match family {
        IpFamily::V4 => 3,
        IpFamily::V6 => 4,
    };
    Expression::new(
        "reject",
        &Attributes::new()
            .big_endian(1, ICMP)
            .bytes(2, &[port_unreachable]),
    )
}

/// Refuses a TCP connection with a reset. Unlike ICMP messages, resets are not rate-limited by the kernel.
pub fn reset() -> Expression {
    const RESET: u32 = 1;
    Expression::new("reject", &Attributes::new().big_endian(1, RESET))
}

/// Matches if the set contains the key that begins in a register.
pub fn lookup(set: &str, key: Register) -> Expression {
    Expression::new("lookup", &set_and_key(set, key))
}

fn set_and_key(set: &str, key: Register) -> Attributes {
    Attributes::new().text(1, set).big_endian(2, key.number())
}

/// Matches if the set does not contain the key that begins in a register.
pub fn lookup_absent(set: &str, key: Register) -> Expression {
    const INVERTED: u32 = 1;
    Expression::new("lookup", &set_and_key(set, key).big_endian(5, INVERTED))
}

/// Looks up a key in the map named `set`, and loads the value into `to`. The rule ends if the map lacks the key.
pub fn map(set: &str, key: Register, to: Register) -> Expression {
    Expression::new("lookup", &set_and_key(set, key).big_endian(3, to.number()))
}

/// Applies the map's verdict for the key that begins in a register. Evaluation continues if the key is missing.
pub fn verdict_map(set: &str, key: Register) -> Expression {
    const VERDICT_REGISTER: u32 = 0;
    Expression::new(
        "lookup",
        &set_and_key(set, key).big_endian(3, VERDICT_REGISTER),
    )
}

/// Translates the destination to the address that begins in a register, and the port that follows it.
pub fn dnat(family: IpFamily, address: Register) -> Expression {
    let port = address.after_address(family);
    let data = new_destination(family, address);
    Expression::new("nat", &data.big_endian(5, port.number()))
}

/// Translates the destination to the address that begins in a register, and keeps the port.
pub fn dnat_address(family: IpFamily, address: Register) -> Expression {
    Expression::new("nat", &new_destination(family, address))
}

fn new_destination(family: IpFamily, address: Register) -> Attributes {
    const DESTINATION: u32 = 1;
    Attributes::new()
        .big_endian(1, DESTINATION)
        .big_endian(2, family.number().into())
        .big_endian(3, address.number())
}

/// Translates the destination to this address and port.
pub fn dnat_to(address: IpAddr, port: u16, scratch: Register) -> [Expression; 3] {
    let family = IpFamily::of(address);
    [
        constant(&octets(address), scratch),
        constant(&port.to_be_bytes(), scratch.after_address(family)),
        dnat(family, scratch),
    ]
}

/// Sends an unchanged copy of the packet to a machine in the same network.
pub fn duplicate_to(machine: IpAddr, scratch: Register) -> [Expression; 2] {
    let duplicate = Expression::of_numbers("dup", &[(1, scratch.number())]);
    [constant(&octets(machine), scratch), duplicate]
}

/// Loads these bytes.
fn constant(bytes: &[u8], to: Register) -> Expression {
    let data = Attributes::new()
        .big_endian(1, to.number())
        .nested(2, &Attributes::new().bytes(1, bytes));
    Expression::new("immediate", &data)
}

/// Translates the source address to itself, so that later chains cannot masquerade the connection.
pub fn keep_source(family: IpFamily, scratch: Register) -> [Expression; 2] {
    const SOURCE: u32 = 0;
    let data = Attributes::new()
        .big_endian(1, SOURCE)
        .big_endian(2, family.number().into())
        .big_endian(3, scratch.number());
    [
        payload(Part::Source(family), scratch),
        Expression::new("nat", &data),
    ]
}

/// Lowers the segment size that a TCP connection announces (MSS), so that its packets have at most `mtu` bytes.
pub fn clamp_mss(family: IpFamily, mtu: u32, scratch: Register) -> [Expression; 2] {
    const TCP_OPTION: u32 = 1;
    const MSS: u8 = 2;
    // The IP header and the TCP header together.
    let header_bytes = match family {
        IpFamily::V4 => 40,
        IpFamily::V6 => 60,
    };
    let size = ((mtu - header_bytes) as u16).to_be_bytes();
    // Attribute 3 is the offset of the value within the TCP option, and attribute 4 is the value's length.
    let option = Attributes::new()
        .bytes(2, &[MSS])
        .big_endian(3, 2)
        .big_endian(4, 2);
    let write = option
        .big_endian(6, TCP_OPTION)
        .big_endian(7, scratch.number());
    [constant(&size, scratch), Expression::new("exthdr", &write)]
}

/// Translates the source address to the address of the outgoing device.
///
/// The source port is random. If the kernel chose the next free port, two connections that start at the same time could
/// get the same port, and the kernel would drop the second connection (kubernetes#56903).
pub fn masquerade() -> Expression {
    const FULLY_RANDOM: u32 = 0x10;
    Expression::new("masq", &Attributes::new().big_endian(1, FULLY_RANDOM))
}

/// Matches if the destination is a local address from which the packet can be forwarded to a pod. `::1` does not match,
/// because Linux can forward packets from loopback only in IPv4 (with the setting `route_localnet`).
pub fn destination_is_local(family: IpFamily, scratch: Register) -> Vec<Expression> {
    const ADDRESS_TYPE: u32 = 3;
    const OF_DESTINATION: u32 = 2;
    const LOCAL: u32 = 2;
    let mut rule = vec![
        fib(ADDRESS_TYPE, OF_DESTINATION, scratch),
        equal(scratch, &LOCAL.to_ne_bytes()),
    ];
    if family == IpFamily::V6 {
        rule.extend(compare_range(
            Part::Destination(family),
            differs,
            family.loopback(),
            scratch,
        ));
    }
    rule
}

/// Matches if the route to the packet's source does not use the device on which the packet arrived.
pub fn source_is_forged(scratch: Register) -> [Expression; 2] {
    const DEVICE: u32 = 1;
    const OF_SOURCE: u32 = 1;
    const THROUGH_INPUT_DEVICE: u32 = 8;
    [
        fib(DEVICE, OF_SOURCE | THROUGH_INPUT_DEVICE, scratch),
        equal(scratch, &[0; 4]),
    ]
}

/// Looks up one of the packet's addresses in the routing table (FIB). `flags` select the address, and `result` selects
/// what is loaded.
fn fib(result: u32, flags: u32, to: Register) -> Expression {
    Expression::of_numbers("fib", &[(1, to.number()), (3, flags), (2, result)])
}

/// Matches if the state of the packet's connection is neither ESTABLISHED nor RELATED.
pub fn is_new_connection(scratch: Register) -> [Expression; 3] {
    const STATE: u32 = 0;
    const ESTABLISHED_OR_RELATED: u32 = 2 | 4;
    let state = Expression::of_numbers("ct", &[(2, STATE), (1, scratch.number())]);
    let masked = bitwise(scratch, &ESTABLISHED_OR_RELATED.to_ne_bytes(), &[0; 4]);
    [state, masked, equal(scratch, &[0; 4])]
}

/// Matches if the packet comes from the side that has begun its connection.
pub fn is_from_initiator(scratch: Register) -> [Expression; 2] {
    const DIRECTION: u32 = 1;
    const ORIGINAL: u8 = 0;
    let direction = Expression::of_numbers("ct", &[(2, DIRECTION), (1, scratch.number())]);
    [direction, equal(scratch, &[ORIGINAL])]
}

/// Sends a copy of the packet to the process that has subscribed to this group.
pub fn log_to_group(group: u16) -> Expression {
    Expression::new("log", &Attributes::new().bytes(1, &group.to_be_bytes()))
}

/// Matches if the destination of the packet's connection is translated.
pub fn is_translated(scratch: Register) -> [Expression; 3] {
    const STATUS: u32 = 2;
    const DESTINATION_NAT: u32 = 0x20;
    let status = Expression::of_numbers("ct", &[(2, STATUS), (1, scratch.number())]);
    let masked = bitwise(scratch, &DESTINATION_NAT.to_ne_bytes(), &[0; 4]);
    [status, masked, differs(scratch, &[0; 4])]
}

/// Adds the key that begins in a register to an expiring set, or restarts its time. The rule ends if the set is full.
pub fn remember(set: &str, key: Register) -> Expression {
    const UPDATE: u32 = 1;
    let data = Attributes::new().text(1, set).big_endian(3, UPDATE);
    Expression::new("dynset", &data.big_endian(4, key.number()))
}

/// Counts the packets that match the rule's earlier expressions.
pub fn counter() -> Expression {
    Expression::new("counter", &Attributes::new())
}

/// Ends the rule with a verdict.
pub fn verdict(verdict: &Verdict) -> Expression {
    Expression::new(
        "immediate",
        &Attributes::new()
            .big_endian(1, 0)
            .nested(2, &verdict_data(verdict)),
    )
}

/// Encodes a verdict, for use in a rule or as a map's value.
pub fn verdict_data(verdict: &Verdict) -> Attributes {
    // The codes are the kernel's `NF_DROP`, `NF_ACCEPT`, `NFT_RETURN`, `NFT_JUMP` and `NFT_GOTO`.
    let (code, chain) = match verdict {
        Verdict::Drop => (0, None),
        Verdict::Accept => (1, None),
        Verdict::Return => (-5, None),
        Verdict::Jump(chain) => (-3, Some(chain)),
        Verdict::Goto(chain) => (-4, Some(chain)),
    };
    let mut inner = Attributes::new().big_endian(1, code as u32);
    if let Some(chain) = chain {
        inner = inner.text(2, chain);
    }
    Attributes::new().nested(2, &inner)
}
