//! [`Server`]: the API server, with in-memory streams instead of sockets.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use actix::Addr;
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kagero::env::clock::{Clock, SystemClock};
use kagero::env::network::{BoxStream, Listener, Remote};
use kagero::http::State;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use crate::support::{self, Backend};

/// Capacity of a stream between client and server, in bytes.
pub const PIPE_BYTES: usize = 64 * 1024;

/// A listener whose connections come from a channel.
struct ChannelListener(mpsc::Receiver<DuplexStream>);

fn dummy_address() -> SocketAddr {
    "[::1]:1".parse().unwrap()
}

#[async_trait(?Send)]
impl Listener for ChannelListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(dummy_address())
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        match self.0.recv().await {
            Some(stream) => Ok((Box::new(stream), dummy_address().into())),
            None => std::future::pending().await,
        }
    }
}

/// A running API server.
pub struct Server {
    /// Passes the server's end of each new connection to the listener.
    new_connections: mpsc::Sender<DuplexStream>,
    /// The actor that stores the API objects, in place of a Raft cluster.
    pub backend: Addr<Backend>,
}

impl Server {
    /// Starts a server for at most 100 connections.
    pub fn start() -> Self {
        Self::start_with_limit(100)
    }

    /// Starts a server for at most this many connections.
    pub fn start_with_limit(connections_max: usize) -> Self {
        let clock = Rc::new(SystemClock::new());
        Self::start_with(connections_max, clock)
    }

    /// Starts a server with this connection limit and this clock.
    pub fn start_with(connections_max: usize, clock: Rc<dyn Clock>) -> Self {
        let backend = Backend::start_new();
        let state = State {
            connections_max,
            clock,
            ..support::state(&backend)
        };
        let (new_connections, receiver) = mpsc::channel(8);
        let listener = Box::new(ChannelListener(receiver));
        actix_rt::spawn(kagero::http::serve(listener, state));
        Self {
            new_connections,
            backend,
        }
    }

    /// Opens a connection, and returns the client's end as a stream of bytes.
    pub async fn stream(&self) -> DuplexStream {
        let (client_end, server_end) = duplex(PIPE_BYTES);
        self.new_connections.send(server_end).await.unwrap();
        client_end
    }

    /// Waits until the server has accepted all connections, that is, until the channel is empty.
    pub async fn await_accepted(&self) {
        while self.new_connections.capacity() < self.new_connections.max_capacity() {
            tokio::task::yield_now().await;
        }
    }

    /// Opens a connection, and returns an HTTP client that uses it.
    pub async fn client(&self) -> SendRequest<Full<Bytes>> {
        let (client, connection) = handshake(TokioIo::new(self.stream().await)).await.unwrap();
        actix_rt::spawn(async move {
            let _ = connection.await;
        });
        client
    }
}
