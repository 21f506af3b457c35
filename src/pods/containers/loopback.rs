//! Brings up the loopback interface of a network namespace, as every container runtime does, and connects to servers
//! that listen on it.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The loopback interface is the first one of its namespace.
const LOOPBACK_INDEX: i32 = 1;
// From `linux/netlink.h`, `linux/rtnetlink.h` and `linux/if.h`.
const RTM_NEWLINK: u16 = 16;
const NLM_F_REQUEST_AND_ACK: u16 = 1 | 4;
const IFF_UP: u32 = 1;
const HEADER_BYTES: usize = 16;
const MESSAGE_BYTES: u32 = 32;

/// Brings up the loopback interface in the network namespace of the calling thread.
pub(crate) fn bring_up() -> io::Result<()> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None, // NETLINK_ROUTE
    )?;
    // The message is a netlink header (`nlmsghdr`), followed by the interface's settings (`ifinfomsg`).
    let mut message = Vec::new();
    message.extend(MESSAGE_BYTES.to_ne_bytes());
    message.extend(RTM_NEWLINK.to_ne_bytes());
    message.extend(NLM_F_REQUEST_AND_ACK.to_ne_bytes());
    message.extend([0; 8]); // sequence number and port: not needed for a single message
    message.extend([0; 4]); // address family and type of the interface: any
    message.extend(LOOPBACK_INDEX.to_ne_bytes());
    message.extend(IFF_UP.to_ne_bytes()); // the new values of the flags
    message.extend(IFF_UP.to_ne_bytes()); // the mask of the flags to change
    rustix::net::send(&socket, &message, SendFlags::empty())?;
    let mut answer = [0; 64];
    let (length, _) = rustix::net::recv(&socket, &mut answer, RecvFlags::empty())?;
    // After its header, the answer holds 0 for success, or a negative errno.
    let error = answer[..length].get(HEADER_BYTES..HEADER_BYTES + 4);
    let error = error.and_then(|bytes| bytes.try_into().ok());
    match error.map(i32::from_ne_bytes) {
        Some(0) => Ok(()),
        Some(error) => Err(io::Error::from_raw_os_error(-error)),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// How long [`connect`] tries each address. If a server's queue of new connections is full, Linux would try for two
/// minutes, and block two threads meanwhile.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Connects to a TCP port on `localhost` of the given network namespace. The returned connection can be used from
/// outside that namespace.
#[expect(
    clippy::disallowed_types,
    reason = "no simulation has network namespaces"
)]
pub fn connect(namespace: &Path, port: u16) -> io::Result<std::net::TcpStream> {
    let namespace = File::open(namespace)?;
    // Use a separate thread, because a thread that enters the namespace may be unable to leave it again.
    let thread = std::thread::Builder::new().spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        let connect = |address| std::net::TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
        connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
            .or_else(|_| connect(SocketAddr::from((Ipv6Addr::LOCALHOST, port))))
    })?;
    let result = thread.join();
    result.unwrap_or_else(|_| Err(io::Error::other("the thread that connects has panicked")))
}
