//! Reads the packets that the rules of a gate have logged (linux/netfilter/nfnetlink_log.h).

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};

use rustix::io::Errno;

use crate::address::{octets, read_address};
use crate::error::{KernelError, Step};
use crate::host_port::Protocol;
use crate::netlink::{Attributes, Message, NetlinkFamily, Socket, body_and_attributes};

/// Each network namespace has its own groups. `ulogd` and its like use the first few.
pub(super) const LOG_GROUP: u16 = 0x6b67;
/// `NFNL_SUBSYS_ULOG`, and `NFULNL_MSG_CONFIG`.
const CONFIGURE: u16 = 4 << 8 | 1;
/// A flood must not keep the reader busy for ever.
const READS_MAX: usize = 256;

/// An IP packet.
#[derive(Debug)]
pub(super) struct Packet {
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    protocol: u8,
    header_bytes: usize,
    bytes: Vec<u8>,
}

impl Packet {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (header_bytes, protocol, addresses) = match bytes.first()? >> 4 {
            4 => (
                usize::from(bytes[0] & 0xf) * 4,
                bytes.get(9)?,
                bytes.get(12..20)?,
            ),
            _ => (40, bytes.get(6)?, bytes.get(8..40)?),
        };
        let (source, destination) = addresses.split_at(addresses.len() / 2);
        Some(Self {
            source: read_address(source)?,
            destination: read_address(destination)?,
            protocol: *protocol,
            header_bytes,
            bytes: bytes.to_vec(),
        })
    }

    /// The source and the destination port. `None` unless it has a whole TCP header.
    pub(super) fn tcp_ports(&self) -> Option<(u16, u16)> {
        let header: &[u8; 20] = self.bytes.get(self.header_bytes..)?.first_chunk()?;
        let port = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        (self.protocol == Protocol::Tcp.number()).then(|| (port(0), port(2)))
    }

    /// A packet that has never left the machine has no checksum yet. Call this only if [`Self::tcp_ports`] has a result.
    pub(super) fn with_tcp_checksum(mut self) -> Vec<u8> {
        const CHECKSUM: std::ops::Range<usize> = 16..18;
        let segment = &mut self.bytes[self.header_bytes..];
        segment[CHECKSUM].fill(0);
        let covered = [
            &octets(self.source)[..],
            &octets(self.destination),
            &[0, self.protocol],
            &(segment.len() as u16).to_be_bytes(),
            segment,
            &[0], // pads an odd length
        ]
        .concat();
        let words = covered.as_chunks().0.iter();
        let mut sum: u32 = words.map(|word| u32::from(u16::from_be_bytes(*word))).sum();
        while sum > 0xffff {
            sum = (sum & 0xffff) + (sum >> 16);
        }
        segment[CHECKSUM].copy_from_slice(&(!(sum as u16)).to_be_bytes());
        self.bytes
    }
}

#[derive(Debug)]
pub(super) struct PacketLog(Socket);

impl PacketLog {
    /// Subscribes to [`LOG_GROUP`] in the calling thread's network namespace.
    pub(super) fn open() -> Result<Self, KernelError> {
        const COMMAND: u16 = 1;
        const BIND: u8 = 1;
        const MODE: u16 = 2;
        const COPY_PACKET: u8 = 2;
        const COPIED_BYTES_MAX: u32 = 1_600;
        const BATCH_SIZE: u16 = 5;
        let mode = [&COPIED_BYTES_MAX.to_be_bytes()[..], &[COPY_PACKET, 0]].concat();
        let attributes = Attributes::new()
            .bytes(COMMAND, &[BIND])
            .bytes(MODE, &mode)
            .big_endian(BATCH_SIZE, 1);
        let [high, low] = LOG_GROUP.to_be_bytes();
        let bind = Message::new(CONFIGURE, 0, &[0, 0, high, low], &attributes).with_ack();
        let mut socket = Socket::open(NetlinkFamily::Netfilter).step("open netlink in the pod")?;
        let bound = socket.perform(&[bind]);
        bound.step("ask for held packets, which needs the kernel's module nfnetlink_log")?;
        Ok(Self(socket))
    }

    pub(super) fn duplicate(&self) -> io::Result<OwnedFd> {
        self.0.as_fd().try_clone_to_owned()
    }

    /// The packets that have arrived.
    pub(super) fn read(&self) -> Result<Vec<Packet>, Errno> {
        const PAYLOAD: u16 = 9;
        let mut packets = Vec::new();
        for _ in 0..READS_MAX {
            let messages = match self.0.notifications() {
                Ok(Some(messages)) => messages,
                Ok(None) => break,
                // The queue has overflowed. The clients of the lost packets try again.
                Err(Errno::NOBUFS) => continue,
                Err(other) => return Err(other),
            };
            let payloads = messages.iter();
            let payloads = payloads.filter_map(|it| body_and_attributes(it, 4).1.get(PAYLOAD));
            packets.extend(payloads.filter_map(Packet::parse));
        }
        Ok(packets)
    }
}
