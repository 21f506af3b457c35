//! [`Pinger`] sends ICMP echo requests that must not be fragmented. The other machine's kernel answers them, so it
//! needs no node. The calls block, and need root.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, Timeout};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, ipproto};
use tokio::time::Instant;

/// The size of a packet that every network carries (RFC 791).
pub(super) const SMALL_BYTES: u32 = 68;
/// One lost packet must not look like a small MTU.
const ATTEMPTS: usize = 3;
/// The wait for an answer while the round trip is not known, and the least wait afterwards.
const WAIT_MAX: Duration = Duration::from_millis(400);
const WAIT_MIN: Duration = Duration::from_millis(60);

pub(super) struct Pinger {
    socket: OwnedFd,
    ip: IpAddr,
    wait: Duration,
}

impl Pinger {
    /// `None` if the machine does not answer a small packet.
    pub fn reach(ip: IpAddr) -> io::Result<Option<Self>> {
        let open = |family, protocol| {
            rustix::net::socket_with(
                family,
                SocketType::RAW,
                SocketFlags::CLOEXEC,
                Some(protocol),
            )
        };
        // `PROBE` ignores what the kernel has learned about the path, which may be out of date.
        let socket = if ip.is_ipv4() {
            let socket = open(AddressFamily::INET, ipproto::ICMP)?;
            sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
            socket
        } else {
            let socket = open(AddressFamily::INET6, ipproto::ICMPV6)?;
            sockopt::set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::PROBE)?;
            socket
        };
        rustix::net::connect(&socket, &SocketAddr::new(ip, 0))?;
        let mut pinger = Self {
            socket,
            ip,
            wait: WAIT_MAX,
        };
        let started_at = Instant::now();
        let is_reached = pinger.passes(SMALL_BYTES)?;
        pinger.wait = (started_at.elapsed() * 2).clamp(WAIT_MIN, WAIT_MAX);
        Ok(is_reached.then_some(pinger))
    }

    /// Whether a packet of this size, with its IP header, is answered.
    pub fn passes(&self, bytes: u32) -> io::Result<bool> {
        let request = self.request(bytes as usize);
        sockopt::set_socket_timeout(&self.socket, Timeout::Recv, Some(self.wait))?;
        for _ in 0..ATTEMPTS {
            match self.exchange(&request) {
                Ok(()) => return Ok(true),
                Err(
                    Errno::AGAIN
                    | Errno::INTR
                    | Errno::MSGSIZE
                    | Errno::NOBUFS
                    | Errno::HOSTUNREACH,
                ) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }

    /// An echo request (RFC 792, RFC 4443). All but its first four bytes are zero, so the checksum is a constant. In
    /// IPv6 the kernel computes it.
    fn request(&self, bytes: usize) -> Vec<u8> {
        let (mut request, header_bytes) = if self.ip.is_ipv4() {
            (vec![8, 0, !8, !0], 20)
        } else {
            (vec![128], 40)
        };
        request.resize(bytes - header_bytes, 0);
        request
    }

    /// Waits for an echo reply of the request's size. The socket gets all ICMP packets from the other machine, and
    /// those of any machine that came before it was connected.
    fn exchange(&self, request: &[u8]) -> Result<(), Errno> {
        // Only in IPv4 does a raw socket deliver the IP header.
        let (start, reply_type) = if self.ip.is_ipv4() { (20, 0) } else { (0, 129) };
        let mut reply = vec![0; start + request.len()];
        rustix::io::write(&self.socket, request)?;
        let sent_at = Instant::now();
        loop {
            let (bytes, _, sender) =
                rustix::net::recvfrom(&self.socket, &mut reply[..], RecvFlags::empty())?;
            let sender = sender.map(SocketAddr::try_from).transpose()?;
            let is_from_peer = sender.is_some_and(|sender| sender.ip() == self.ip);
            if is_from_peer && bytes == reply.len() && reply[start] == reply_type {
                return Ok(());
            }
            if sent_at.elapsed() > self.wait {
                return Err(Errno::AGAIN);
            }
        }
    }
}
