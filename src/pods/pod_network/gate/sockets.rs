//! Lists the TCP sockets of a network namespace, as `ss` does (linux/inet_diag.h).

use std::net::SocketAddr;

use rustix::io::Errno;

use crate::address::{IpFamily, read_address};
use crate::error::{KernelError, Step};
use crate::host_port::Protocol;
use crate::netlink::{Attributes, Message, NetlinkFamily, Socket, flags};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `struct inet_diag_req_v2`.
const REQUEST_BYTES: usize = 56;
const ESTABLISHED: u32 = 1 << 1;
const SYN_RECEIVED: u32 = 1 << 3;
const LISTEN: u32 = 1 << 10;

/// A socket's local and remote address.
type Ends = (SocketAddr, SocketAddr);

#[derive(Debug)]
pub(super) struct TcpSockets(Socket);

impl TcpSockets {
    /// For the calling thread's network namespace.
    pub(super) fn open() -> Result<Self, KernelError> {
        const STEP: &str = "list the pod's sockets, which needs the kernel's module tcp_diag";
        let mut sockets = Self(Socket::open(NetlinkFamily::Sockets).step(STEP)?);
        sockets.listening().step(STEP)?;
        Ok(sockets)
    }

    pub(super) fn listening(&mut self) -> Result<Vec<Ends>, Errno> {
        self.in_states(LISTEN)
    }

    /// One that a side has closed is not among them: some programs never close theirs.
    pub(super) fn connected(&mut self) -> Result<Vec<Ends>, Errno> {
        self.in_states(ESTABLISHED | SYN_RECEIVED)
    }

    fn in_states(&mut self, states: u32) -> Result<Vec<Ends>, Errno> {
        let mut found = Vec::new();
        // An IPv6 socket may serve IPv4 too.
        for family in [IpFamily::V4, IpFamily::V6] {
            let mut request = [0; REQUEST_BYTES];
            request[..2].copy_from_slice(&[family.number(), Protocol::Tcp.number()]);
            request[4..8].copy_from_slice(&states.to_ne_bytes());
            let dump = Message::new(
                SOCK_DIAG_BY_FAMILY,
                flags::DUMP,
                &request,
                &Attributes::new(),
            );
            found.extend(self.0.query(&dump)?.iter().filter_map(|it| ends(it)));
        }
        Ok(found)
    }
}

/// Reads a `struct inet_diag_msg`.
fn ends(message: &[u8]) -> Option<Ends> {
    let is_v4 = *message.first()? == IpFamily::V4.number();
    let end = |port_at: usize, address_at: usize| {
        let port = u16::from_be_bytes(*message.get(port_at..)?.first_chunk()?);
        let address = message.get(address_at..address_at + if is_v4 { 4 } else { 16 })?;
        Some(SocketAddr::new(read_address(address)?.to_canonical(), port))
    };
    end(4, 8).zip(end(6, 24))
}
