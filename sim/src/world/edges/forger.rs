//! [`Forger`]: the network of a compromised worker (a node that only runs pods). Whenever the node sends a heartbeat to
//! its leader, the forger adds false reports. They say that the pods of all other nodes have failed.
//! `checkers/forged.rs` checks that no forged report is stored.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_interfaces::network::{BoxStream, Listener, Network, PeerRole, Remote};
use kagero_protocol::node_messages::{PodEvent, PodReport};
use kagero_protocol::wire::{FromListener, ToLeader};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The `reason` field of all forged messages, by which the checker recognises them.
pub(crate) const FORGED_REASON: &str = "ForgedByAWorker";
/// A frame's header normally holds the length of its body. The highest ones close or slow down the connection, and have none.
const SPECIAL_HEADER_MIN: u32 = u32::MAX - kagero_interfaces::frames::SLOWDOWN_MAX;
/// Size of the buffer between the node and the forger.
const BUFFER_BYTES: usize = 64 << 10;

/// A function that returns the pods of all other nodes.
type ListVictimPods = Rc<dyn Fn() -> Vec<Value>>;

/// Wraps a worker's network, and inserts forged messages before TLS encrypts the traffic.
pub(crate) struct Forger {
    /// The node's real network, including TLS.
    pub(crate) network: Rc<dyn Network>,
    /// The pods for which reports are forged.
    pub(crate) victim_pods: ListVictimPods,
}

#[async_trait(?Send)]
impl Network for Forger {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let listener = self.network.listen(address).await?;
        let victim_pods = self.victim_pods.clone();
        Ok(Box::new(ForgingListener {
            listener,
            victim_pods,
        }))
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect(address).await
    }

    async fn connect_to_any(&self, address: &str) -> io::Result<(BoxStream, PeerRole)> {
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

    async fn connect_without_tls(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect_without_tls(address).await
    }

    fn with_client_handshake(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        self.network.with_client_handshake(listener)
    }
}

/// Inserts the forger into each accepted connection. Heartbeats use such a connection, because the leader opens it.
struct ForgingListener {
    listener: Box<dyn Listener>,
    victim_pods: ListVictimPods,
}

#[async_trait(?Send)]
impl Listener for ForgingListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        let (leader_stream, remote) = self.listener.accept().await?;
        let (node_end, forger_end) = tokio::io::duplex(BUFFER_BYTES);
        let (mut from_leader, to_leader) = tokio::io::split(leader_stream);
        let (from_node, mut to_node) = tokio::io::split(forger_end);
        let victim_pods = self.victim_pods.clone();
        // When one direction ends, for whatever reason, both ends see a closed connection.
        tokio::task::spawn_local(async move {
            tokio::select! {
                biased;
                _ = forward_with_forgeries(from_node, to_leader, victim_pods) => {}
                _ = tokio::io::copy(&mut from_leader, &mut to_node) => {}
            }
        });
        Ok((Box::new(node_end), remote))
    }
}

/// Forwards the node's frames to the leader, and adds forged frames after each heartbeat.
async fn forward_with_forgeries(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    victim_pods: ListVictimPods,
) -> io::Result<()> {
    loop {
        let header = from.read_u32().await?;
        let mut body = vec![
            0;
            if header >= SPECIAL_HEADER_MIN {
                0
            } else {
                header as usize
            }
        ];
        from.read_exact(&mut body).await?;
        let mut frames = header.to_be_bytes().to_vec();
        frames.extend(&body);
        if let Ok(FromListener::Session(ToLeader::Alive(_))) = rmp_serde::from_slice(&body) {
            for message in victim_pods().iter().flat_map(forged_messages) {
                let forged_body = rmp_serde::to_vec_named(&FromListener::Session(message));
                let forged_body = forged_body.map_err(io::Error::other)?;
                frames.extend((forged_body.len() as u32).to_be_bytes());
                frames.extend(forged_body);
            }
        }
        to.write_all(&frames).await?;
        to.flush().await?;
    }
}

/// A forged status and a forged Event for a pod.
fn forged_messages(pod: &Value) -> [ToLeader; 2] {
    let metadata_field = |field: &str| {
        pod["metadata"][field]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let status = json!({ "phase": "Failed", "reason": FORGED_REASON });
    let report = PodReport {
        namespace: metadata_field("namespace"),
        name: metadata_field("name"),
        uid: metadata_field("uid"),
        status: status.to_string().into(),
        gone: false,
    };
    let event = PodEvent {
        namespace: metadata_field("namespace"),
        name: metadata_field("name"),
        uid: metadata_field("uid"),
        is_warning: true,
        reason: FORGED_REASON.to_owned(),
        message: FORGED_REASON.to_owned(),
    };
    [
        ToLeader::Reports(vec![report]),
        ToLeader::PodEvents(vec![event]),
    ]
}
