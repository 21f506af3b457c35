//! An in-memory network: streams between addresses in one process.
//!
//! A connection is refused if nothing listens at the address, or if either node is cut off. Data is never lost; only
//! the simulation tests lost data. [`Wires::network_as`] gives a node a role, such as member or worker. Other nodes
//! trust that role without TLS.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_trust::{ADMINS, ClusterSecret};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use crate::env::network::{BoxStream, Certificate, Listener, Network, Remote, Speaker};

/// Bytes in transit in each direction of a stream.
const STREAM_BYTES: usize = 64 << 10;

/// A network. Clones are the same network.
#[derive(Clone, Default)]
pub(crate) struct Wires {
    listeners: Rc<RefCell<Listeners>>,
    /// The addresses of nodes that are cut off. Such a node can connect only to itself. Open connections stay open.
    pub(crate) cut_off: Rc<RefCell<BTreeSet<String>>>,
}

/// The listeners by address. Each has a channel for new connections (with the client's role), and its own role.
type Listeners = BTreeMap<String, (mpsc::UnboundedSender<(DuplexStream, Speaker)>, Speaker)>;

impl Wires {
    /// This network, for a node's environment.
    pub(crate) fn network(&self) -> Rc<dyn Network> {
        Rc::new(self.clone())
    }

    /// The same network, as seen by the node at this address, which may be cut off.
    pub(crate) fn network_of(&self, own_address: String) -> Rc<dyn Network> {
        let wires = self.clone();
        Rc::new(NodeNetwork { wires, own_address })
    }

    /// The same network, as seen by a node with the role `speaker`. The node gets `secret` only if it is a member.
    pub(crate) fn network_as(&self, speaker: Speaker, secret: &ClusterSecret) -> Rc<dyn Network> {
        Rc::new(AuthenticatedNetwork {
            wires: self.clone(),
            secret: (speaker == Speaker::Member).then(|| secret.clone()),
            speaker,
        })
    }

    fn open_stream(&self, address: &str, speaker: Speaker) -> io::Result<(BoxStream, Speaker)> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let listener = self.listeners.borrow().get(address).cloned();
        let (client_end, server_end) = duplex(STREAM_BYTES);
        let (listener, listener_role) = listener.ok_or_else(refused)?;
        let sent = listener.send((server_end, speaker));
        sent.map_err(|_| refused())?;
        Ok((Box::new(client_end), listener_role))
    }

    fn bind(&self, address: &str, speaker: Speaker) -> io::Result<Box<dyn Listener>> {
        let (sender, incoming) = mpsc::unbounded_channel();
        let local = address.parse().map_err(io::Error::other)?;
        let previous = self
            .listeners
            .borrow_mut()
            .insert(address.to_owned(), (sender, speaker));
        if previous.is_some_and(|(earlier, _)| !earlier.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        Ok(Box::new(MemoryListener { local, incoming }))
    }
}

/// The network of an authenticated node.
struct AuthenticatedNetwork {
    wires: Wires,
    speaker: Speaker,
    secret: Option<ClusterSecret>,
}

#[async_trait(?Send)]
impl Network for AuthenticatedNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.wires.bind(address, self.speaker.clone())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        match self.connect_to_any(address).await? {
            (stream, Speaker::Member) => Ok(stream),
            _ => Err(io::Error::other("no member answers there")),
        }
    }

    async fn connect_to_any(&self, address: &str) -> io::Result<(BoxStream, Speaker)> {
        self.wires.open_stream(address, self.speaker.clone())
    }

    fn secret(&self) -> Option<ClusterSecret> {
        self.secret.clone()
    }

    fn is_worker(&self) -> bool {
        self.secret.is_none()
    }

    /// All clients are administrators.
    fn greet_clients(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(AdminListener(listener))
    }
}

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

/// The network of a node that may be cut off.
struct NodeNetwork {
    wires: Wires,
    own_address: String,
}

#[async_trait(?Send)]
impl Network for NodeNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.wires.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        if self.own_address == address {
            return Ok(self.wires.open_stream(address, Speaker::Member)?.0);
        }
        if self.wires.cut_off.borrow().contains(&self.own_address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        self.wires.connect(address).await
    }
}

#[async_trait(?Send)]
impl Network for Wires {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.bind(address, Speaker::Member)
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        if self.cut_off.borrow().contains(address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(self.open_stream(address, Speaker::Member)?.0)
    }
}

struct MemoryListener {
    local: SocketAddr,
    incoming: mpsc::UnboundedReceiver<(DuplexStream, Speaker)>,
}

#[async_trait(?Send)]
impl Listener for MemoryListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        let stream = self.incoming.recv().await;
        let (stream, speaker) = stream.ok_or_else(|| io::Error::from(io::ErrorKind::AddrInUse))?;
        let remote = Remote {
            speaker,
            ..self.local.into()
        };
        Ok((Box::new(stream), remote))
    }
}
