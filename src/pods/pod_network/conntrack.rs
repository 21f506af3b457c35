//! Lists and deletes entries of the kernel's connection tracking (linux/netfilter/nfnetlink_conntrack.h).
//!
//! A TCP client notices that its server is gone, but a UDP client does not. As long as a UDP client keeps sending, the
//! kernel forwards its packets to the old server, even if the rules have changed. In kubernetes#139628 this lasted 13
//! hours. So the UDP flows (tracked connections) to a removed server must be deleted. So must those that began while there
//! was no server: the kernel remembers that they are not translated.
//!
//! A TCP connection that a dead machine never answers is remembered for two minutes. Its repeated first packets go to that
//! machine, and so does each new connection that happens to get the same source port.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustix::io::Errno;

use crate::address::{IpFamily, read_address};
use crate::host_port::{Binding, Protocol};
use crate::local_addresses;
use crate::netlink::{
    Attributes, Message, NetlinkError, NetlinkFamily, ReceivedAttributes, Socket,
    body_and_attributes, flags,
};

/// `NFNL_SUBSYS_CTNETLINK`.
const SUBSYSTEM: u16 = 1;

// Kinds of messages.
const GET: u16 = 1;
const DELETE: u16 = 2;

// Attributes of a flow. `ORIGINAL` and `REPLY` each hold a tuple: the addresses, protocol and ports of one direction.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const ID: u16 = 12;
const FILTER: u16 = 25;
const STATUS_MASK: u16 = 26;

// Bits of `STATUS`.
const SEEN_REPLY: u32 = 1 << 1;
const DESTINATION_TRANSLATED: u32 = 1 << 5;

// Attributes within a tuple.
const TUPLE_ADDRESSES: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;

const TCP: u8 = 6;
const UDP: u8 = 17;
/// The size of `struct nfgenmsg`, which comes before the attributes of a message.
const BODY_BYTES: usize = 4;

/// Access to the tracked connections of one network namespace.
#[derive(Debug)]
pub struct Conntrack {
    socket: Socket,
    /// Lists the addresses of the same namespace.
    routing: Socket,
}

/// A tracked flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The address and port of the client.
    pub source: (IpAddr, u16),
    /// The destination address and port of the first packet, before translation.
    pub original_destination: (IpAddr, u16),
    /// The destination after translation.
    pub translated_destination: (IpAddr, u16),
    /// The addresses and ports of the first packet, by which the kernel finds the flow.
    tuple: Attributes,
    /// The same with the flow's id, so that a new flow between the same endpoints is not deleted by mistake.
    key: Attributes,
}

impl Flow {
    /// Whether a rule has changed the destination.
    pub fn is_translated(&self) -> bool {
        self.original_destination != self.translated_destination
    }
}

impl Conntrack {
    /// Opens netlink sockets in the calling thread's network namespace.
    pub fn open() -> Result<Self, Errno> {
        Ok(Self {
            socket: Socket::open(NetlinkFamily::Netfilter)?,
            routing: Socket::open(NetlinkFamily::Route)?,
        })
    }

    /// Deletes the UDP flows that were translated (DNAT) to `address`. Flows that start at `address` are kept.
    pub fn delete_udp_flows_to(&mut self, address: IpAddr) -> Result<(), NetlinkError> {
        let flows = self.udp_flows(IpFamily::of(address))?;
        // Filter here and not in the kernel, because a bug in many kernel versions inverts the filter for IPv6
        // addresses.
        let flows_to_address = flows
            .iter()
            .filter(|flow| flow.translated_destination.0 == address);
        self.delete(flows_to_address.filter(|flow| flow.is_translated()))
    }

    /// Deletes the UDP flows that are stale, so that the current rules apply to their next packet. `is_stale` also gets
    /// the bindings that match the flow: that of its address, and then that of all addresses if it is for this machine.
    pub fn delete_udp_flows(
        &mut self,
        family: IpFamily,
        is_stale: impl Fn(&Flow, &[Binding]) -> bool,
    ) -> Result<(), NetlinkError> {
        let local = local_addresses::list(&mut self.routing)?;
        let local: BTreeSet<_> = local.into_iter().map(|(address, _)| address).collect();
        let flows = self.udp_flows(family)?;
        self.delete(flows.iter().filter(|flow| {
            let (address, port) = flow.original_destination;
            let is_local = address.is_loopback() || local.contains(&address);
            let bindings = [Some(address), None].map(|address| Binding {
                address,
                protocol: Protocol::Udp,
                port,
            });
            is_stale(flow, if is_local { &bindings } else { &bindings[..1] })
        }))
    }

    /// Deletes the TCP flows that were translated to a silent address and have had no answer, so that the current rules
    /// apply to their next packet.
    pub(crate) fn delete_unanswered_tcp_flows(
        &mut self,
        family: IpFamily,
        is_silent: impl Fn(IpAddr) -> bool,
    ) -> Result<(), NetlinkError> {
        let mask = DESTINATION_TRANSLATED | SEEN_REPLY;
        let flows = self.flows(family, TCP, None, Some((DESTINATION_TRANSLATED, mask)))?;
        self.delete(
            flows
                .iter()
                .filter(|flow| is_silent(flow.translated_destination.0)),
        )
    }

    /// The TCP flows to an address and port of a Service that an endpoint has answered.
    pub(crate) fn answered_tcp_flows(&mut self, to: (IpAddr, u16)) -> Result<Vec<Flow>, Errno> {
        let status = DESTINATION_TRANSLATED | SEEN_REPLY;
        let mut flows = self.flows(IpFamily::of(to.0), TCP, Some(to.1), Some((status, status)))?;
        flows.retain(|flow| flow.original_destination == to);
        Ok(flows)
    }

    /// Deletes whichever flow now has the addresses and ports of `flow`, in either direction.
    pub(crate) fn delete_tuple(&mut self, flow: &Flow) -> Result<(), NetlinkError> {
        self.delete_by(IpFamily::of(flow.source.0), &flow.tuple)
    }

    /// All UDP flows of a family.
    fn udp_flows(&mut self, family: IpFamily) -> Result<Vec<Flow>, Errno> {
        self.flows(family, UDP, None, None)
    }

    /// The flows of a protocol. `port` is their destination port before translation. `status` is the value that their
    /// status must have under a mask, and that mask.
    fn flows(
        &mut self,
        family: IpFamily,
        protocol: u8,
        port: Option<u16>,
        status: Option<(u32, u32)>,
    ) -> Result<Vec<Flow>, Errno> {
        const PROTOCOL_NUMBER: u16 = 1;
        const ORIGINAL_FLAGS: u16 = 1;
        const REPLY_FLAGS: u16 = 2;
        const FILTER_BY_PROTOCOL: u32 = 1 << 3;
        const DESTINATION_PORT: u16 = 3;
        const FILTER_BY_DESTINATION_PORT: u32 = 1 << 5;
        let mut protocol = Attributes::new().bytes(PROTOCOL_NUMBER, &[protocol]);
        let mut flags = FILTER_BY_PROTOCOL;
        if let Some(port) = port {
            protocol = protocol.bytes(DESTINATION_PORT, &port.to_be_bytes());
            flags |= FILTER_BY_DESTINATION_PORT;
        }
        let tuple = Attributes::new().nested(TUPLE_PROTOCOL, &protocol);
        let filter = Attributes::new()
            .number(ORIGINAL_FLAGS, flags)
            .number(REPLY_FLAGS, 0);
        let mut attributes = Attributes::new()
            .nested(ORIGINAL, &tuple)
            .nested(FILTER, &filter);
        if let Some((value, mask)) = status {
            attributes = attributes
                .bytes(STATUS, &value.to_be_bytes())
                .bytes(STATUS_MASK, &mask.to_be_bytes());
        }
        // Kernels before 5.15 ignore the status in a query.
        let has_status = |flow: &ReceivedAttributes| {
            status.is_none_or(|(value, mask)| {
                let bits = flow.get(STATUS).and_then(|bits| bits.try_into().ok());
                bits.is_some_and(|bits| u32::from_be_bytes(bits) & mask == value)
            })
        };
        let responses = self
            .socket
            .query(&message(family, GET, flags::DUMP, &attributes))?;
        Ok(responses
            .iter()
            .map(|response| body_and_attributes(response, BODY_BYTES).1)
            .filter(has_status)
            .filter_map(|flow| read_flow(family, flow))
            .collect())
    }

    /// Deletes flows. Flows that have already ended are ignored.
    fn delete<'a>(
        &mut self,
        flows: impl IntoIterator<Item = &'a Flow>,
    ) -> Result<(), NetlinkError> {
        let mut flows = flows.into_iter();
        flows.try_for_each(|flow| self.delete_by(IpFamily::of(flow.source.0), &flow.key))
    }

    fn delete_by(&mut self, family: IpFamily, key: &Attributes) -> Result<(), NetlinkError> {
        match self
            .socket
            .perform(&[message(family, DELETE, flags::ACK, key)])
        {
            Err(error) if error.errno != Errno::NOENT => Err(error),
            _ => Ok(()),
        }
    }
}

fn message(family: IpFamily, kind: u16, flags: u16, attributes: &Attributes) -> Message {
    Message::new(
        SUBSYSTEM << 8 | kind,
        flags,
        &[family.number(), 0, 0, 0],
        attributes,
    )
}

fn read_flow(family: IpFamily, attributes: ReceivedAttributes) -> Option<Flow> {
    const SOURCE: u16 = 1;
    const DESTINATION: u16 = 2;
    // The kind of an attribute is `SOURCE` or `DESTINATION` plus an offset. The offset is 0 for an IPv4 address, 2 for
    // an IPv6 address, and 1 for a port.
    let address_offset = if family == IpFamily::V6 { 2 } else { 0 };
    let endpoint = |direction: u16, side: u16| {
        let tuple = attributes.inner(direction);
        let address = read_address(tuple.inner(TUPLE_ADDRESSES).get(address_offset + side)?)?;
        let port = <[u8; 2]>::try_from(tuple.inner(TUPLE_PROTOCOL).get(side + 1)?).ok()?;
        Some((address, u16::from_be_bytes(port)))
    };
    let tuple = Attributes::new().nested_bytes(ORIGINAL, attributes.get(ORIGINAL)?);
    let key = tuple.clone().bytes(ID, attributes.get(ID)?);
    Some(Flow {
        source: endpoint(ORIGINAL, SOURCE)?,
        tuple,
        original_destination: endpoint(ORIGINAL, DESTINATION)?,
        translated_destination: endpoint(REPLY, SOURCE)?,
        key,
    })
}
