//! The production [`Network`]: TCP through tokio.
//!
//! `tls.rs` encrypts connections. Connecting has no timeout, with one exception: if a name has several addresses, an
//! address that does not answer must not keep the others from being tried.
#![expect(
    clippy::disallowed_types,
    reason = "the one place where sockets are real"
)]

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::time::timeout;

use super::network::{BoxStream, Listener, Network, Remote};

/// Connections that may wait to be accepted: the watchers of 5,000 nodes may reconnect at once. The kernel limits it to
/// `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

/// How long one of several addresses of a name is tried before the next. RFC 8305 starts the next attempt after 250 ms
/// and continues the first; here the first is given up, so it gets twice as long.
const ATTEMPT_MS_MAX: u64 = 500;

/// TCP keep-alive: an idle connection is probed after 15 s, then every 5 s. After 3 lost probes it is closed, so a peer
/// without power is detected after 30 s. A connection that is merely idle, such as a watch without events, stays open.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 3;

/// TCP with keep-alive, and without Nagle's algorithm.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

#[async_trait(?Send)]
impl Network for Tcp {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let mut last_error = no_address(address);
        for address in lookup_host(address).await? {
            match listen(address) {
                Ok(listener) => return Ok(Box::new(TcpAcceptor(listener))),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let mut last_error = no_address(address);
        let mut addresses = lookup_host(address).await?.peekable();
        while let Some(address) = addresses.next() {
            let attempt = async {
                let stream = TcpStream::connect(address).await?;
                configure(&stream)?;
                Ok(stream)
            };
            let connected = if addresses.peek().is_none() {
                attempt.await
            } else {
                let attempt_timeout = Duration::from_millis(ATTEMPT_MS_MAX);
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
}

/// A connection that another thread has opened.
pub(super) fn from_std(stream: std::net::TcpStream) -> io::Result<BoxStream> {
    stream.set_nonblocking(true)?;
    let stream = TcpStream::from_std(stream)?;
    configure(&stream)?;
    Ok(Box::new(stream))
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

fn no_address(name: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!("no address found for {name}"),
    )
}

/// Listens with a reusable address, so that a restarted node need not wait for the old process's connections to expire.
fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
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

    /// The next connection; one that died before it was accepted is skipped. Other errors are returned, and the caller
    /// must wait and try again (too many open files, for example).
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
