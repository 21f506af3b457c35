//! Reserves loopback ports for servers that a test starts later.
//!
//! A test must not find a port by opening and closing a listener. The kernel may then give the same port to the next
//! caller, and one of the two servers fails to start.

use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// Reserves a TCP port on loopback until this process ends, and returns its address. The kernel no longer picks this
/// port when a program asks for any free one. A server can listen on it if the server sets `SO_REUSEADDR`, as Kagero,
/// tokio and Go do. While no server listens, the kernel refuses connections.
///
/// # Panics
/// If loopback has no free port.
pub fn reserve_address() -> SocketAddr {
    let reserve = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
        let address = socket.local_addr()?.as_socket();
        // The open socket is the reservation. It never listens.
        std::mem::forget(socket);
        address.ok_or_else(|| std::io::Error::other("the socket has no IP address"))
    };
    reserve().expect("loopback should have a free port")
}

/// Calls [`reserve_address`] `N` times. Returns each address as `127.0.0.1:PORT`.
pub fn reserve_addresses<const N: usize>() -> [String; N] {
    [(); N].map(|()| reserve_address().to_string())
}
