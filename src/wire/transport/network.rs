//! Byte streams between machines. [`Network`] listens and connects, over TCP in production and in memory in the
//! simulator.
//!
//! Messages, heartbeats and timeouts are added in `frames.rs`.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_trust::{ClusterSecret, WorkerCertificate};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::task::Portable;

/// A connected byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> Stream for T {}

/// Any stream.
pub type BoxStream = Box<dyn Stream>;

/// A client's certificate. An invalid certificate does not fail the TLS handshake, because a failed handshake could not
/// tell the user what is wrong. Instead, the field `problem` holds the reason, and the API refuses the request with an
/// HTTP response.
pub use kagero_trust::ClientCertificate as Certificate;

/// The role of the other end of a connection between nodes, as proven by its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerRole {
    /// A node that has the cluster's secret. In a cluster without a secret, every peer counts as a member. Such a
    /// cluster accepts connections only from the local machine.
    Member,
    /// A worker: a node that only runs pods. It has joined with a token, and does not have the cluster's secret.
    Worker(Rc<WorkerCertificate>),
    /// A peer without a valid certificate. It may be a node that wants to exchange its join token for a certificate.
    Unauthenticated,
}

impl PeerRole {
    /// Makes this role again on another lane.
    pub fn portable(&self) -> Box<dyn FnOnce() -> Self + Send> {
        match self {
            Self::Member => Box::new(|| Self::Member),
            Self::Unauthenticated => Box::new(|| Self::Unauthenticated),
            Self::Worker(certificate) => {
                let certificate = WorkerCertificate::clone(certificate);
                Box::new(|| Self::Worker(Rc::new(certificate)))
            }
        }
    }
}

/// The other end of an accepted connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The peer's address.
    pub address: SocketAddr,
    /// The peer's certificate; `None` without TLS, or if the peer sent none.
    pub certificate: Option<Rc<Certificate>>,
    /// The peer's role. It only has a meaning on a connection between nodes.
    pub peer_role: PeerRole,
}

impl From<SocketAddr> for Remote {
    /// A client without a certificate.
    fn from(address: SocketAddr) -> Self {
        Self {
            address,
            certificate: None,
            peer_role: PeerRole::Member,
        }
    }
}

/// Opens listeners and connections.
#[async_trait(?Send)]
pub trait Network {
    /// Listens at `host:port` (IPv4, `[IPv6]` or a name; port 0 picks a free port).
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>>;
    /// Connects to the node at `host:port`, which must be a [`PeerRole::Member`]. The caller sets the timeout.
    async fn connect(&self, address: &str) -> io::Result<BoxStream>;

    /// Like [`Self::connect`], but also accepts a node that is not a member. Also returns the node's role.
    async fn connect_to_any(&self, address: &str) -> io::Result<(BoxStream, PeerRole)> {
        Ok((self.connect(address).await?, PeerRole::Member))
    }

    /// The cluster's secret; `None` if connections are not secured, or if this node is a worker.
    fn secret(&self) -> Option<ClusterSecret> {
        None
    }

    /// The fingerprint of the cluster's newest secret; `None` if there is no secret. Workers know the fingerprint,
    /// although they do not have the secret.
    fn fingerprint(&self) -> Option<String> {
        self.secret().map(|secret| secret.fingerprint())
    }

    /// Whether this node is a worker: the cluster has a secret, but this node does not have that secret.
    fn is_worker(&self) -> bool {
        false
    }

    /// Like [`Self::listen`], but for clients of the API. Connections are returned before the TLS handshake, so that
    /// this node can forward them unread to another node.
    async fn listen_for_clients(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.listen(address).await
    }

    /// Like [`Self::listen_for_clients`], at an address that this machine may get only later.
    fn listen_ahead(&self, _address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Like [`Self::connect`], but without the TLS that nodes use. It is used, for example, to forward a client of the
    /// API to another node.
    async fn connect_without_tls(&self, address: &str) -> io::Result<BoxStream> {
        self.connect(address).await
    }

    /// Like [`Self::connect_without_tls`], for a server that a user has named, such as a webhook. Only a few DNS lookups
    /// for such servers run at once.
    async fn connect_to_backend(&self, address: &str) -> io::Result<BoxStream> {
        self.connect_without_tls(address).await
    }

    /// Wraps `listener` so that it performs the TLS handshake with API clients. It is used for the connections that
    /// this node serves itself and does not forward.
    fn with_client_handshake(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        listener
    }

    /// This network for another thread; `None` if it works on one thread only.
    fn portable(&self) -> Option<Portable<dyn Network>> {
        None
    }
}

/// Accepts connections.
#[async_trait(?Send)]
pub trait Listener {
    /// The bound address.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// The next connection and its other end. Cancel-safe: no connection is lost if the future is dropped.
    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)>;
}
