//! [`Tickler`] sends "tickle ACKs", as CTDB and Pacemaker do after a failover: an acknowledgement with a wrong sequence
//! number, which its receiver answers with the right one (RFC 9293, 3.10.7.4).

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};

use crate::address::{IpFamily, octets};
use crate::host_port;
use crate::kernel::errno;

/// `IPPROTO_RAW`: the sender writes the IP header too, and so chooses the source address.
const RAW: i32 = 255;
const TCP: u8 = host_port::Protocol::Tcp.number();
const SEGMENT_BYTES: u8 = 20;
const ACK: u8 = 0x10;
const HOPS: u8 = 64;

/// A raw socket in the calling thread's network namespace.
pub(super) struct Tickler(Socket);

impl Tickler {
    pub(super) fn open(family: IpFamily) -> Result<Self, Errno> {
        let domain = match family {
            IpFamily::V4 => Domain::IPV4,
            IpFamily::V6 => Domain::IPV6,
        };
        let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(RAW)));
        socket.map(Self).map_err(errno)
    }

    /// Tickles `client` in the name of `server`.
    pub(super) fn tickle(&self, server: (IpAddr, u16), client: (IpAddr, u16)) -> io::Result<()> {
        let to = SocketAddr::new(client.0, 0).into();
        self.0.send_to(&packet(server, client), &to).map(drop)
    }
}

fn packet(from: (IpAddr, u16), to: (IpAddr, u16)) -> Vec<u8> {
    let addresses = [octets(from.0), octets(to.0)].concat();
    let mut segment = [0; SEGMENT_BYTES as usize];
    segment[..2].copy_from_slice(&from.1.to_be_bytes());
    segment[2..4].copy_from_slice(&to.1.to_be_bytes());
    segment[12..14].copy_from_slice(&[(SEGMENT_BYTES / 4) << 4, ACK]);
    let sum = checksum(&[&addresses[..], &[0, TCP, 0, SEGMENT_BYTES], &segment].concat());
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    let header: &[u8] = match IpFamily::of(to.0) {
        // The kernel fills in the length and the checksum.
        IpFamily::V4 => &[0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, TCP, 0, 0],
        IpFamily::V6 => &[0x60, 0, 0, 0, 0, SEGMENT_BYTES, TCP, HOPS],
    };
    [header, &addresses, &segment].concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks().0.iter().copied().map(u16::from_be_bytes);
    !words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}
