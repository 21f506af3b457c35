//! An in-memory network: streams between addresses in one process.
//!
//! A connection is refused if nothing listens at the address, or if the test has cut either node off from the network.
//! Data is never lost. [`TestNet::network_as`] gives a node a role, such as member or worker. Other nodes trust that
//! role without TLS.

#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_trust::{ADMINS, ClusterSecret};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Mutex, mpsc};

use crate::network::{BoxStream, Certificate, Listener, Network, PeerRole, Remote};

/// The size of a stream's buffer in each direction, in bytes.
const STREAM_BUFFER_BYTES: usize = 64 << 10;
/// A slow link delivers this much at once, like a record of TLS.
const RECORD_BYTES: usize = 16 << 10;

/// An in-memory network. All clones refer to the same network.
#[derive(Clone, Default)]
pub struct TestNet {
    listeners: Rc<RefCell<Listeners>>,
    /// The addresses of nodes that are cut off. Such a node can connect only to itself. Open connections stay open.
    pub cut_off: Rc<RefCell<BTreeSet<String>>>,
    /// The bits per second that reach an address. The connections take turns at the lock.
    slow_links: Rc<RefCell<BTreeMap<String, Rc<Mutex<u32>>>>>,
}

/// Returns a stream whose writes reach `far` over a slow link.
fn behind_slow_link(far: DuplexStream, link: Rc<Mutex<u32>>) -> DuplexStream {
    let (near, relayed) = duplex(STREAM_BUFFER_BYTES);
    let (mut from_near, mut to_near) = tokio::io::split(relayed);
    let (mut from_far, mut to_far) = tokio::io::split(far);
    let forth = async move {
        let mut record = vec![0; RECORD_BYTES];
        while let Ok(bytes @ 1..) = from_near.read(&mut record).await {
            let bits_per_second = link.lock().await;
            tokio::time::sleep(Duration::from_secs(8 * bytes as u64) / *bits_per_second).await;
            drop(bits_per_second);
            if to_far.write_all(&record[..bytes]).await.is_err() {
                return;
            }
        }
    };
    crate::task::spawn(async move {
        tokio::select! {
            () = forth => {}
            _ = tokio::io::copy(&mut from_far, &mut to_near) => {}
        }
    });
    near
}

/// The listeners by address. Each value has two parts: a channel that delivers new connections together with the
/// client's role, and the role of the listening node.
type Listeners = BTreeMap<String, (mpsc::UnboundedSender<(DuplexStream, PeerRole)>, PeerRole)>;

impl TestNet {
    /// Returns this network as a trait object, for a node's `Env`.
    pub fn network(&self) -> Rc<dyn Network> {
        Rc::new(self.clone())
    }

    /// The same network, as seen by the node at `own_address`. A test can cut this node off through `cut_off`.
    pub fn network_of(&self, own_address: String) -> Rc<dyn Network> {
        let net = self.clone();
        Rc::new(NodeNetwork { net, own_address })
    }

    /// The same network, as seen by a node with the role `peer_role`. The node gets `secret` only if it is a member.
    pub fn network_as(&self, peer_role: PeerRole, secret: &ClusterSecret) -> Rc<dyn Network> {
        Rc::new(AuthenticatedNetwork {
            net: self.clone(),
            secret: (peer_role == PeerRole::Member).then(|| secret.clone()),
            peer_role,
        })
    }

    /// Makes the later connections to `address` share a link of this speed.
    pub fn slow_down(&self, address: String, bits_per_second: u32) {
        let link = Rc::new(Mutex::new(bits_per_second));
        self.slow_links.borrow_mut().insert(address, link);
    }

    /// Connects as a node with the role `peer_role`. Returns the stream and the role of the listening node.
    fn open_stream(&self, address: &str, peer_role: PeerRole) -> io::Result<(BoxStream, PeerRole)> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let listener = self.listeners.borrow().get(address).cloned();
        let (client_end, server_end) = duplex(STREAM_BUFFER_BYTES);
        let (listener, listener_role) = listener.ok_or_else(refused)?;
        let sent = listener.send((server_end, peer_role));
        sent.map_err(|_| refused())?;
        let client_end = match self.slow_links.borrow().get(address) {
            Some(link) => behind_slow_link(client_end, link.clone()),
            None => client_end,
        };
        Ok((Box::new(client_end), listener_role))
    }

    fn bind(&self, address: &str, peer_role: PeerRole) -> io::Result<Box<dyn Listener>> {
        let (sender, incoming) = mpsc::unbounded_channel();
        let local = address.parse().map_err(io::Error::other)?;
        let previous = self
            .listeners
            .borrow_mut()
            .insert(address.to_owned(), (sender, peer_role));
        if previous.is_some_and(|(old_sender, _)| !old_sender.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        Ok(Box::new(MemoryListener { local, incoming }))
    }
}

/// The network of an authenticated node.
struct AuthenticatedNetwork {
    net: TestNet,
    peer_role: PeerRole,
    secret: Option<ClusterSecret>,
}

#[async_trait(?Send)]
impl Network for AuthenticatedNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.net.bind(address, self.peer_role.clone())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        match self.connect_to_any(address).await? {
            (stream, PeerRole::Member) => Ok(stream),
            _ => Err(io::Error::other("no member answers there")),
        }
    }

    async fn connect_to_any(&self, address: &str) -> io::Result<(BoxStream, PeerRole)> {
        self.net.open_stream(address, self.peer_role.clone())
    }

    fn secret(&self) -> Option<ClusterSecret> {
        self.secret.clone()
    }

    fn is_worker(&self) -> bool {
        self.secret.is_none()
    }

    /// Treats every API client as an administrator.
    fn with_client_handshake(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(AdminListener(listener))
    }
}

/// A listener that gives every client an administrator's certificate.
struct AdminListener(Box<dyn Listener>);

#[async_trait(?Send)]
impl Listener for AdminListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        let (stream, remote) = self.0.accept().await?;
        let certificate = Some(Rc::new(Certificate {
            user: "admin".to_owned(),
            groups: vec![ADMINS.to_owned()],
            problem: None,
        }));
        Ok((
            stream,
            Remote {
                certificate,
                ..remote
            },
        ))
    }
}

/// The network as one node sees it. It knows the node's own address, so that a test can cut the node off.
struct NodeNetwork {
    net: TestNet,
    own_address: String,
}

#[async_trait(?Send)]
impl Network for NodeNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        if self.own_address == address {
            return Ok(self.net.open_stream(address, PeerRole::Member)?.0);
        }
        if self.net.cut_off.borrow().contains(&self.own_address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        self.net.connect(address).await
    }
}

#[async_trait(?Send)]
impl Network for TestNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.bind(address, PeerRole::Member)
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        if self.cut_off.borrow().contains(address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(self.open_stream(address, PeerRole::Member)?.0)
    }
}

struct MemoryListener {
    local: SocketAddr,
    incoming: mpsc::UnboundedReceiver<(DuplexStream, PeerRole)>,
}

#[async_trait(?Send)]
impl Listener for MemoryListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        let stream = self.incoming.recv().await;
        let (stream, peer_role) =
            stream.ok_or_else(|| io::Error::from(io::ErrorKind::AddrInUse))?;
        let remote = Remote {
            peer_role,
            ..self.local.into()
        };
        Ok((Box::new(stream), remote))
    }
}
