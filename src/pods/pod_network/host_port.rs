//! Host ports that are forwarded to pods, and the sockets that reserve these ports on the host.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType, ipproto, sockopt};

use crate::address::IpFamily;

/// The transport protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP, the default.
    Tcp,
    /// UDP, for example for DNS and QUIC.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// The protocol's number in an IP header.
    pub const fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    /// The protocol that has this number in an IP header.
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            6 => Some(Self::Tcp),
            17 => Some(Self::Udp),
            132 => Some(Self::Sctp),
            _ => None,
        }
    }
}

/// A port on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    /// The host's address (`hostIP`). `None` means all addresses of the host.
    pub address: Option<IpAddr>,
    /// TCP, UDP or SCTP.
    pub protocol: Protocol,
    /// The port number (`hostPort`), 1 to 65535.
    pub port: u16,
}

impl Binding {
    /// Stands for all ports and protocols of a Service's address. The ports of its endpoints are 0 too.
    #[doc(hidden)]
    pub const fn all_ports(address: IpAddr) -> Self {
        Self {
            address: Some(address),
            protocol: Protocol::Tcp,
            port: 0,
        }
    }

    /// The address of a binding from [`Self::all_ports`].
    pub(crate) fn whole_address(self) -> Option<IpAddr> {
        self.address.filter(|_| self.port == 0)
    }
}

impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.protocol {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Sctp => "SCTP",
        };
        match self.address {
            Some(address) => write!(f, "{protocol} port {} of {address}", self.port),
            None => write!(f, "{protocol} port {}", self.port),
        }
    }
}

/// A host port and the pod's port to which it is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// The port on the host.
    pub host: Binding,
    /// The port in the pod (`containerPort`).
    pub pod_port: u16,
}

/// A socket that reserves a port. No program of the host can bind the port until this value is dropped.
#[derive(Debug)]
pub struct ReservedPort(OwnedFd);

impl Drop for ReservedPort {
    /// Shuts the socket down. Closing the socket is not enough, because a newly forked child process holds a copy of
    /// the socket until it calls `exec`. A shutdown frees only TCP ports. A UDP port may stay in use for a moment, so
    /// [`reserve_port`] retries.
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&self.0, Shutdown::Read);
    }
}

/// The number of attempts to bind a UDP port that seems to be in use, see [`ReservedPort`].
const UDP_BIND_ATTEMPTS: usize = 10;
const UDP_RETRY_DELAY: Duration = Duration::from_millis(5);

/// Reserves a port of one IP family in the calling thread's network namespace. Without the reservation, a host program
/// could listen on the port and never receive anything, because nftables forwards the packets to the pod.
///
/// Returns `None` if the kernel does not support the protocol. Then no other program can use the port either.
#[expect(
    clippy::disallowed_methods,
    reason = "the sleeps take at most 50 ms, and the kernel does not signal that a port is free"
)]
pub fn reserve_port(binding: Binding, family: IpFamily) -> Result<Option<ReservedPort>, Errno> {
    for _ in 1..UDP_BIND_ATTEMPTS {
        match try_reserve_port(binding, family) {
            Err(Errno::ADDRINUSE) if binding.protocol == Protocol::Udp => {
                std::thread::sleep(UDP_RETRY_DELAY);
            }
            other => return other,
        }
    }
    try_reserve_port(binding, family)
}

/// Whether a program in the calling thread's network namespace listens at this port in this IP family.
pub fn is_port_taken(binding: Binding, family: IpFamily) -> bool {
    let is_of_family = binding.address.is_none_or(|address| family.has(address));
    is_of_family && matches!(try_reserve_port(binding, family), Err(Errno::ADDRINUSE))
}

fn try_reserve_port(binding: Binding, family: IpFamily) -> Result<Option<ReservedPort>, Errno> {
    let (socket_type, protocol) = match binding.protocol {
        Protocol::Tcp => (SocketType::STREAM, ipproto::TCP),
        Protocol::Udp => (SocketType::DGRAM, ipproto::UDP),
        Protocol::Sctp => (SocketType::STREAM, ipproto::SCTP),
    };
    let socket = match rustix::net::socket_with(
        AddressFamily::from_raw(family.number().into()),
        socket_type,
        SocketFlags::CLOEXEC,
        Some(protocol),
    ) {
        Err(Errno::PROTONOSUPPORT) if binding.protocol == Protocol::Sctp => return Ok(None),
        other => other?,
    };
    if socket_type == SocketType::STREAM {
        sockopt::set_socket_reuseaddr(&socket, true)?; // ignores old connections in TIME_WAIT
    }
    if family == IpFamily::V6 {
        sockopt::set_ipv6_v6only(&socket, true)?; // the IPv4 port is reserved separately, if the pod needs it
    }
    let address = binding.address.unwrap_or(family.unspecified());
    rustix::net::bind(&socket, &SocketAddr::new(address, binding.port))?;
    if socket_type == SocketType::STREAM {
        rustix::net::listen(&socket, 0)?;
    }
    Ok(Some(ReservedPort(socket)))
}
