//! [`Forger`]: the network of a compromised worker. Whenever the node sends a heartbeat to its leader, the forger adds
//! reports that the pods of all other nodes have failed. `checkers/forged.rs` checks that no forged report is stored.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use async_trait::async_trait;
use kagero::actors::protocol::node_messages::{PodNote, PodReport};
use kagero::actors::protocol::wire::{FromListener, ToLeader};
use kagero::env::network::{BoxStream, Listener, Network, Remote, Speaker};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The reason in all forged messages.
pub(crate) const FORGED: &str = "ForgedByAWorker";
/// The header of the frame that closes a connection. It has no body.
const CLOSE_HEADER: u32 = u32::MAX;
/// Size of the buffer between the node and the forger.
const BUFFER_BYTES: usize = 64 << 10;

/// Returns the pods that are not on this node.
type Victims = Rc<dyn Fn() -> Vec<Value>>;

/// A worker's network, with its TLS.
pub(crate) struct Forger {
    /// The network that the node would use.
    pub(crate) network: Rc<dyn Network>,
    /// The pods for which reports are forged.
    pub(crate) victims: Victims,
}

#[async_trait(?Send)]
impl Network for Forger {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let listener = self.network.listen(address).await?;
        Ok(Box::new(ForgingListener(listener, self.victims.clone())))
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect(address).await
    }

    async fn connect_to_any(&self, address: &str) -> io::Result<(BoxStream, Speaker)> {
        self.network.connect_to_any(address).await
    }

    fn fingerprint(&self) -> Option<String> {
        self.network.fingerprint()
    }

    fn is_worker(&self) -> bool {
        self.network.is_worker()
    }

    async fn listen_for_clients(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.network.listen_for_clients(address).await
    }

    async fn connect_client(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect_client(address).await
    }

    fn greet_clients(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        self.network.greet_clients(listener)
    }
}

struct ForgingListener(Box<dyn Listener>, Victims);

#[async_trait(?Send)]
impl Listener for ForgingListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        let (leader_stream, remote) = self.0.accept().await?;
        let (for_node, node_stream) = tokio::io::duplex(BUFFER_BYTES);
        let (mut from_leader, to_leader) = tokio::io::split(leader_stream);
        let (from_node, mut to_node) = tokio::io::split(node_stream);
        let victims = self.1.clone();
        // When one direction ends, for whatever reason, both ends see a closed connection.
        tokio::task::spawn_local(async move {
            tokio::select! {
                biased;
                _ = forward(from_node, to_leader, victims) => {}
                _ = tokio::io::copy(&mut from_leader, &mut to_node) => {}
            }
        });
        Ok((Box::new(for_node), remote))
    }
}

/// Passes the node's frames on, with forged ones between them.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    victims: Victims,
) -> io::Result<()> {
    loop {
        let header = from.read_u32().await?;
        let mut body = vec![
            0;
            if header == CLOSE_HEADER {
                0
            } else {
                header as usize
            }
        ];
        from.read_exact(&mut body).await?;
        let mut frames = header.to_be_bytes().to_vec();
        frames.extend(&body);
        if let Ok(FromListener::Link(ToLeader::Alive(_))) = rmp_serde::from_slice(&body) {
            for forged in victims().iter().flat_map(forged_messages) {
                let forged = rmp_serde::to_vec_named(&FromListener::Link(forged));
                let forged = forged.map_err(io::Error::other)?;
                frames.extend((forged.len() as u32).to_be_bytes());
                frames.extend(forged);
            }
        }
        to.write_all(&frames).await?;
        to.flush().await?;
    }
}

/// A forged status and a forged Event for a pod.
fn forged_messages(pod: &Value) -> [ToLeader; 2] {
    let text = |field: &str| {
        pod["metadata"][field]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let status = json!({ "phase": "Failed", "reason": FORGED });
    let report = PodReport {
        namespace: text("namespace"),
        name: text("name"),
        uid: text("uid"),
        status: status.to_string().into(),
        gone: false,
    };
    let note = PodNote {
        namespace: text("namespace"),
        name: text("name"),
        uid: text("uid"),
        is_warning: true,
        reason: FORGED.to_owned(),
        message: FORGED.to_owned(),
    };
    [ToLeader::Reports(vec![report]), ToLeader::Notes(vec![note])]
}
