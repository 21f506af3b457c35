//! [`TlsNetwork`]: a [`Network`] with TLS on every connection. The certificates are derived from the cluster's secret.
//!
//! Members are the nodes that have the secret, and they prove this to each other. Workers do not have the secret. They
//! present a certificate that a member issued to them. A node without a certificate may also connect, to request a
//! certificate. The listening node learns the peer's role ([`PeerRole`]), and decides which messages the peer may send.
//!
//! The API server asks its clients for a certificate. The handshake succeeds even if the certificate is missing or
//! invalid, because only an HTTP response can explain what is wrong. `node/http/auth/identity.rs` then refuses the requests of
//! such clients.
//!
//! Kernel TLS is not used. It would save less than a second of CPU for each GiB, and would need `unsafe` code.

mod client;
mod crypto;
mod handshake_listener;
mod handshake_stream;
mod keys;
mod recheck;
mod verifiers;

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
pub use client::TlsClient;
pub use crypto::provider;
use handshake_listener::{HandshakeFn, HandshakeListener};
use handshake_stream::accept_tls;
use kagero_trust::ClusterSecret;
use keys::Keys;
pub use keys::WorkerCredentials;
use recheck::{PeerKind, Recheck};
use rustls::pki_types::ServerName;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio_rustls::{TlsConnector, TlsStream};
use verifiers::identify_peer;

use super::clock::Clock;
use super::entropy::Entropy;
use super::frames::{MAGIC, check_preamble};
use super::network::{BoxStream, Listener, Network, PeerRole};
use crate::task::Portable;

/// The TLS server name that all nodes use with each other. A node is identified by its certificate, not by this name.
const NODE_SERVER_NAME: &str = "node.kagero";
/// The API's certificate is replaced after this time.
const API_RENEW_INTERVAL: Duration = days(1);
/// The maximum number of addresses in `TlsNetwork::warned_addresses`.
const WARNED_ADDRESSES_MAX: usize = 100;

const fn days(number: u64) -> Duration {
    Duration::from_secs(number * 86_400)
}

/// The names and addresses in the API's certificate.
#[derive(Clone, Debug, Default)]
pub struct ServerNames {
    /// Host names in addition to the default ones, such as `kubernetes.default.svc`.
    pub names: Vec<String>,
    /// IP addresses.
    pub addresses: Vec<IpAddr>,
}

/// TLS over another network.
pub struct TlsNetwork {
    network: Rc<dyn Network>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    names: ServerNames,
    /// Shared with this network's twins on other threads.
    keys: watch::Sender<Keys>,
    /// When the API's certificate was made.
    issued_at: Cell<SystemTime>,
    /// Addresses of nodes with another secret, for which a warning was already logged.
    warned_addresses: RefCell<BTreeSet<String>>,
    /// See [`TlsNetwork::refusing_peers_with_two_secrets`].
    refuses_peers_with_two_secrets: bool,
}

impl TlsNetwork {
    /// TLS for a member of the cluster with this secret.
    pub fn new(
        network: Rc<dyn Network>,
        secret: &ClusterSecret,
        names: ServerNames,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
    ) -> io::Result<Self> {
        let now = SystemTime::from(clock.wall_time());
        let keys = Keys::new(secret, &names, now, &entropy)?;
        Ok(Self::with_keys(
            network,
            watch::Sender::new(keys),
            names,
            clock,
            entropy,
        ))
    }

    /// TLS for a worker: a node without the secret. A worker forwards the connections of API clients to another node.
    /// Until the worker has found such a node, it presents a throwaway certificate to clients.
    pub fn for_worker(
        network: Rc<dyn Network>,
        credentials: &WorkerCredentials,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
    ) -> io::Result<Self> {
        let now = SystemTime::from(clock.wall_time());
        let keys = Keys::of_worker(credentials, now, &entropy)?;
        let names = ServerNames::default();
        Ok(Self::with_keys(
            network,
            watch::Sender::new(keys),
            names,
            clock,
            entropy,
        ))
    }

    fn with_keys(
        network: Rc<dyn Network>,
        keys: watch::Sender<Keys>,
        names: ServerNames,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
    ) -> Self {
        Self {
            network,
            issued_at: Cell::new(SystemTime::from(clock.wall_time())),
            clock,
            entropy,
            names,
            keys,
            warned_addresses: RefCell::default(),
            refuses_peers_with_two_secrets: false,
        }
    }

    /// Connects only to nodes that trust a single secret. While the secret is being replaced, a node trusts two
    /// secrets. Such a node presents a second certificate, which links the authorities of both secrets. The node signs
    /// its handshake, so an attacker on the network cannot remove that certificate.
    #[must_use]
    pub fn refusing_peers_with_two_secrets(self) -> Self {
        Self {
            refuses_peers_with_two_secrets: true,
            ..self
        }
    }

    /// Replaces the worker's credentials with `credentials`. Open connections continue, except connections to members whose
    /// certificate authority is not in the new `credentials`.
    pub fn renew(&self, credentials: &WorkerCredentials) -> io::Result<()> {
        let now = SystemTime::from(self.clock.wall_time());
        self.keys
            .send_replace(Keys::of_worker(credentials, now, &self.entropy)?);
        Ok(())
    }

    /// Uses this secret from now on, and renews the API's certificate if it is a day old or if the clock has jumped.
    /// Call this regularly. Open connections continue, except those whose certificates are no longer valid. Returns
    /// whether the secret has changed.
    pub fn refresh(&self, secret: &ClusterSecret) -> io::Result<bool> {
        let now = SystemTime::from(self.clock.wall_time());
        let issued_at = self.issued_at.get();
        let age = now.duration_since(issued_at).unwrap_or(Duration::MAX);
        let has_changed = self.keys.borrow().secret.as_ref() != Some(secret);
        if has_changed || age > API_RENEW_INTERVAL {
            let keys = Keys::new(secret, &self.names, now, &self.entropy)?;
            self.keys.send_replace(keys);
            self.issued_at.set(now);
        }
        Ok(has_changed)
    }

    /// If a handshake failed because this node refused the peer's certificate (usually one from another secret),
    /// returns the reason as the error, and logs it once per address. Returns other errors unchanged.
    fn explain_error(&self, address: &str, error: io::Error) -> io::Error {
        let source = error
            .get_ref()
            .and_then(|source| source.downcast_ref::<rustls::Error>());
        let Some(rustls::Error::General(reason)) = source else {
            return error;
        };
        let mut warned_addresses = self.warned_addresses.borrow_mut();
        if warned_addresses.len() < WARNED_ADDRESSES_MAX
            && warned_addresses.insert(address.to_owned())
        {
            tracing::error!(address, "no connection to this node: {reason}");
        }
        io::Error::other(reason.clone())
    }
}

#[async_trait(?Send)]
impl Network for TlsNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let listener = self.network.listen(address).await?;
        let (keys, clock) = (self.keys.clone(), self.clock.clone());
        let handshake_fn: HandshakeFn = Rc::new(move |mut stream| {
            let recheck = Recheck::new(&keys, clock.clone(), PeerKind::Node);
            let config = keys.borrow().node_server.clone();
            let now = SystemTime::from(clock.wall_time());
            Box::pin(async move {
                let first_byte = stream.read_u8().await?;
                if first_byte == MAGIC[0] {
                    let checked = check_preamble(first_byte, &mut stream).await;
                    checked.map_err(io::Error::other)?;
                    return Err(io::Error::other("the node there has no cluster secret"));
                }
                let stream = accept_tls(config, Some(first_byte), stream).await?;
                let peer_role = identify_peer(stream.get_ref().1.peer_certificates(), now);
                Ok((recheck.guard(TlsStream::Server(stream)), None, peer_role))
            })
        });
        Ok(Box::new(HandshakeListener::new(listener, handshake_fn)))
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        match self.connect_to_any(address).await? {
            (stream, PeerRole::Member) => Ok(stream),
            _ => Err(io::Error::other(
                "the node there has no cluster secret, and answers only its leader",
            )),
        }
    }

    async fn connect_to_any(&self, address: &str) -> io::Result<(BoxStream, PeerRole)> {
        let stream = self.network.connect(address).await?;
        let recheck = Recheck::new(&self.keys, self.clock.clone(), PeerKind::Node);
        let connector = TlsConnector::from(self.keys.borrow().node_client.clone());
        let name =
            ServerName::try_from(NODE_SERVER_NAME).expect("the constant is a valid host name");
        match connector.connect(name, stream).await {
            Ok(stream) => {
                self.warned_addresses.borrow_mut().remove(address);
                let now = SystemTime::from(self.clock.wall_time());
                let chain = stream.get_ref().1.peer_certificates();
                // A node that trusts a single secret presents exactly one certificate.
                if self.refuses_peers_with_two_secrets && !matches!(chain, Some([_])) {
                    return Err(io::Error::other("the node there still trusts two secrets"));
                }
                let peer_role = identify_peer(chain, now);
                Ok((recheck.guard(TlsStream::Client(stream)), peer_role))
            }
            Err(error) => Err(self.explain_error(address, error)),
        }
    }

    fn listen_ahead(&self, address: std::net::SocketAddr) -> io::Result<Box<dyn Listener>> {
        self.network.listen_ahead(address)
    }

    async fn listen_for_clients(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.network.listen(address).await
    }

    async fn connect_without_tls(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect(address).await
    }

    async fn connect_to_backend(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect_to_backend(address).await
    }

    fn secret(&self) -> Option<ClusterSecret> {
        self.keys.borrow().secret.clone()
    }

    fn fingerprint(&self) -> Option<String> {
        Some(self.keys.borrow().fingerprint.clone())
    }

    fn is_worker(&self) -> bool {
        self.keys.borrow().secret.is_none()
    }

    fn portable(&self) -> Option<Portable<dyn Network>> {
        let (network, clock) = (self.network.portable()?, self.clock.portable()?);
        let (keys, names, generator) = (self.keys.clone(), self.names.clone(), self.entropy.fork());
        let refuses_peers_with_two_secrets = self.refuses_peers_with_two_secrets;
        Some(Box::new(move || {
            Rc::new(Self {
                refuses_peers_with_two_secrets,
                ..Self::with_keys(network(), keys, names, clock(), generator.into())
            })
        }))
    }

    fn with_client_handshake(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        let (keys, clock) = (self.keys.clone(), self.clock.clone());
        let handshake_fn: HandshakeFn = Rc::new(move |stream| {
            let recheck = Recheck::new(&keys, clock.clone(), PeerKind::User);
            let (config, authorities) = {
                let keys = keys.borrow();
                (keys.api_server.clone(), keys.authorities.clone())
            };
            let now = SystemTime::from(clock.wall_time());
            Box::pin(handshake_listener::handshake_with_client(
                stream,
                config,
                authorities,
                now,
                recheck,
            ))
        });
        Box::new(HandshakeListener::new(listener, handshake_fn))
    }
}
