//! The production [`Network`]: TCP through tokio.
//!
//! Encryption is added in `tls.rs`. Connecting has no timeout, with one exception: if a host name has several
//! addresses, each address except the last is tried only for a limited time.
#![expect(
    clippy::disallowed_types,
    reason = "this module wraps the real sockets for all other modules"
)]

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use rustix::net::sockopt;
#[cfg(target_os = "linux")]
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::network::{BoxStream, Listener, Network, Remote};
use crate::task::Portable;

/// The maximum number of connections that wait to be accepted. It is large, because the watchers of 5,000 nodes may
/// reconnect at once. The kernel caps the value at `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

/// The timeout for connecting to one address, if the host name has more addresses to try. RFC 8305 starts the next
/// attempt after 250 ms, in parallel with the first. This code cancels the first attempt instead, and therefore gives
/// it twice as much time.
const ATTEMPT_TIMEOUT_MS: u64 = 500;

/// TCP keep-alive: an idle connection is probed after 15 s, then every 5 s, and is closed after 3 lost probes. So a
/// peer that has lost power is detected after 30 s. An idle connection to a live peer, such as a quiet watch, stays
/// open.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 3;

/// The maximum number of unsent bytes that the kernel buffers for one connection. By default Linux allows 4 MB, so a
/// few hundred clients that stop reading would use up the kernel's memory for TCP. Raft's connections would then lose
/// packets too. Bytes that were sent but not yet acknowledged do not count, so the limit does not slow down
/// long-distance connections.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// How many lookups of one queue in [`LOOKUP_QUEUES`] may run at once.
const LOOKUPS_PER_QUEUE_MAX: usize = 8;
/// Limits the DNS lookups for servers that users name, such as webhooks. Each lookup blocks one of tokio's 512 threads,
/// which the lookups of peers and the pods' files also need. A name always has the same queue, so one name whose
/// lookups hang delays few others. Many such names delay all.
static LOOKUP_QUEUES: [Semaphore; 16] = [const { Semaphore::const_new(LOOKUPS_PER_QUEUE_MAX) }; 16];

/// TCP with keep-alive, and without Nagle's algorithm.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

#[async_trait(?Send)]
impl Network for Tcp {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let mut last_error = no_address_error(address);
        for address in lookup_host(address).await? {
            match listen(address) {
                Ok(listener) => return Ok(Box::new(TcpAcceptor(listener))),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    #[cfg(target_os = "linux")]
    fn listen_ahead(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let socket = reusable_socket(address)?;
        SockRef::from(&socket).set_freebind_v4(true)?; // it holds for IPv6 too
        socket.bind(address)?;
        Ok(Box::new(TcpAcceptor(socket.listen(BACKLOG)?)))
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        connect_to_first(address, lookup_host(address).await?).await
    }

    async fn connect_to_backend(&self, address: &str) -> io::Result<BoxStream> {
        if let Ok(socket_address) = address.parse() {
            return connect_to_first(address, std::iter::once(socket_address)).await;
        }
        let name = address.to_owned();
        let addresses =
            limit_lookups(lookup_queue(address), move || name.to_socket_addrs()).await?;
        connect_to_first(address, addresses).await
    }

    fn portable(&self) -> Option<Portable<dyn Network>> {
        Some(Box::new(|| Rc::new(Self)))
    }
}

/// The queue of the host in `host:port`.
fn lookup_queue(address: &str) -> &'static Semaphore {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(host);
    &LOOKUP_QUEUES[hash as usize % LOOKUP_QUEUES.len()]
}

/// Runs `lookup` on another thread as soon as `queue` has a permit.
#[expect(
    clippy::disallowed_methods,
    reason = "the simulation has its own network, and never calls this"
)]
async fn limit_lookups<T: Send + 'static>(
    queue: &'static Semaphore,
    lookup: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let permit = queue.acquire().await.map_err(io::Error::other)?;
    // The thread holds the permit, because a lookup continues after its caller has given up.
    spawn_blocking(move || {
        let _permit = permit;
        lookup()
    })
    .await?
}

/// Connects to the first of a name's addresses that answers.
async fn connect_to_first(
    name: &str,
    addresses: impl Iterator<Item = SocketAddr>,
) -> io::Result<BoxStream> {
    let mut last_error = no_address_error(name);
    let mut addresses = addresses.peekable();
    while let Some(address) = addresses.next() {
        let attempt = async {
            let stream = TcpStream::connect(address).await?;
            configure(&stream)?;
            Ok(stream)
        };
        let connected = if addresses.peek().is_none() {
            attempt.await
        } else {
            let attempt_timeout = Duration::from_millis(ATTEMPT_TIMEOUT_MS);
            let timed_out = |_| Err(io::ErrorKind::TimedOut.into());
            timeout(attempt_timeout, attempt)
                .await
                .unwrap_or_else(timed_out)
        };
        match connected {
            Ok(stream) => return Ok(Box::new(stream)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Connects a socket that another thread has made, for example in another network namespace.
#[doc(hidden)]
pub async fn connect_socket(
    socket: std::net::TcpStream,
    address: SocketAddr,
) -> io::Result<BoxStream> {
    socket.set_nonblocking(true)?;
    let stream = TcpSocket::from_std_stream(socket).connect(address).await?;
    configure(&stream)?;
    Ok(Box::new(stream))
}

/// Wraps a blocking connection that another thread has opened.
pub fn from_std(stream: std::net::TcpStream) -> io::Result<BoxStream> {
    stream.set_nonblocking(true)?;
    let stream = TcpStream::from_std(stream)?;
    configure(&stream)?;
    Ok(Box::new(stream))
}

/// Turns off Nagle's algorithm, turns on keep-alive, and limits the unsent bytes.
fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    sockopt::set_socket_keepalive(stream, true)?;
    #[cfg(target_os = "linux")]
    SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    Ok(())
}

fn no_address_error(name: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!("no address found for {name}"),
    )
}

/// A socket with `SO_REUSEADDR`, so that a restarted node need not wait for the old process's connections to expire.
fn reusable_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = reusable_socket(address)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[derive(Debug)]
struct TcpAcceptor(TcpListener);

#[async_trait(?Send)]
impl Listener for TcpAcceptor {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Accepts the next connection. Skips connections that were closed before they were accepted. After any other error
    /// (for example, too many open files), the caller must wait and try again.
    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        loop {
            match self.0.accept().await {
                Ok((stream, from)) if configure(&stream).is_ok() => {
                    return Ok((Box::new(stream), from.into()));
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests;
