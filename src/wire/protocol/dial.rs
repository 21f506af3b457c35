//! Connects nodes: the dialling node opens a connection and sends a [`Hello`] with its protocol version, then both
//! sides exchange frames. One deadline covers connecting and the hello.
//!
//! A *member* is a node that has the cluster's secret. A *worker* is a less trusted node that joined with a token.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use kagero_raft::PeerId;
use kagero_transport::frames;
use kagero_transport::frames::{
    Budget, Inbox, Outbox, probe_first_version, read_hello, write_hello,
};
pub use kagero_transport::frames::{ConnectionError, Incompatibility};
use kagero_transport::network::{BoxStream, Network, PeerRole};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::blob_sharing::BlobRequest;
use super::inquiry::Inquiry;
use super::wire::{FromDialler, FromListener, ToCaller};

/// While the cluster's secret is being rotated, no call is sent on a connection that is older than this.
pub const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for connecting to a node. Within one continent, connecting takes about 50 ms.
const DIAL_TIMEOUT_MS: u64 = 1_000;
/// The connections by which a member counts as alive wait for this many timeouts. Their handshakes may be queued behind
/// the state, on a slow link.
const VITAL_DIAL_TIMEOUTS: u32 = 5;
/// The maximum number of values (numbers, strings, lists and so on) to decode from one message of a worker. A worker
/// with 1,000 pods, each with three containers, sends about 25,000 values.
const WORKER_VALUES_MAX: usize = 1 << 16;

/// The first message on a connection.
#[derive(Debug, Serialize, Deserialize)]
struct Hello {
    /// The protocol version. It changes when the meaning of a frame changes, but not when fields or frames are added.
    protocol: u32,
    /// The id and the address of the dialling Raft peer. A receiver without a Raft configuration needs them to reply.
    from: Option<PeerIntroduction>,
    /// Whether the dialling node can read a slowdown ([`Outbox::slow_down`]).
    #[serde(default)]
    slows: bool,
    /// The connection has the frames of `node/volumes/backup/remote`, for the node of this name. Release 617c2f7c
    /// ignores this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    backups_of: Option<String>,
    /// The connection is only for this question. Release 617c2f7c ignores this too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inquiry: Option<Inquiry>,
    /// The connection is only for this request. Releases up to 0.2.0 ignore this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    blobs: Option<Box<BlobRequest>>,
    /// Whether the dialling node reads the packed updates of `node/distribution/follow/packing.rs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unpacks: bool,
    /// Whether the dialling node reads the warnings of [`ToCaller`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    reads_warnings: bool,
}

/// What a dialling node reads that earlier releases do not.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reads {
    /// It comes from [`dial_to_follow`].
    pub packed_updates: bool,
    /// It comes from [`dial_for_calls`].
    pub warnings: bool,
}

impl Hello {
    fn new() -> Self {
        Self {
            protocol: PROTOCOL_VERSION,
            from: None,
            slows: true,
            backups_of: None,
            inquiry: None,
            blobs: None,
            unpacks: false,
            reads_warnings: false,
        }
    }
}

/// The id of a Raft peer that dials, and how it is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIntroduction {
    /// The peer's Raft id. Each process of a node has a new id.
    pub id: PeerId,
    /// The peer's `Contact` (its name and addresses), encoded.
    pub contact: Bytes,
}

const PROTOCOL_VERSION: u32 = 1;
const NO_MEMBER: &str = "the node there has no cluster secret";
const NO_NODE: &str = "no node of this cluster answers there";

/// How many times less often a worker's connections check each other in a cluster with this many nodes. So 5,000 idle
/// nodes cost the members no more than 1,000.
pub fn slowdown_for(node_count: usize) -> u32 {
    (node_count.div_ceil(1_000) as u32).clamp(1, frames::SLOWDOWN_MAX)
}

/// Why a node could not be reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The connection could not be opened, or broke at once.
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    /// Connecting took too long.
    #[error("no connection within {DIAL_TIMEOUT_MS} ms")]
    TimedOut,
    /// The handshake succeeded, but the remote node is not the expected node.
    #[error("another node answers there")]
    OtherNode,
}

/// The two halves of a connection to another node.
pub type Connection = (Outbox<FromDialler>, Inbox<FromListener>);

/// Connects to the member at `address`. Fails if the node there is not a member. Must be called inside a `LocalSet`.
pub async fn dial(
    network: &dyn Network,
    address: &str,
    from: Option<PeerIntroduction>,
) -> Result<Connection, DialError> {
    match dial_any_role(network, address, from).await? {
        (connection, PeerRole::Member) => Ok(connection),
        _ => Err(io_error(NO_MEMBER)),
    }
}

/// Like [`dial`], for a node that follows the objects of the pods' network, and reads packed updates.
pub async fn dial_to_follow(network: &dyn Network, address: &str) -> Result<Connection, DialError> {
    let hello = Hello {
        unpacks: true,
        ..Hello::new()
    };
    match connect(network, address, hello, 1).await? {
        (stream, PeerRole::Member) => Ok(frames::open(stream)),
        _ => Err(io_error(NO_MEMBER)),
    }
}

/// Like [`dial`], for a connection about the backups of `node`.
pub async fn dial_for_backups(
    network: &dyn Network,
    address: &str,
    node: &str,
) -> Result<BoxStream, DialError> {
    let hello = Hello {
        backups_of: Some(node.to_owned()),
        ..Hello::new()
    };
    match connect(network, address, hello, 1).await? {
        (stream, PeerRole::Member) => Ok(stream),
        _ => Err(io_error(NO_MEMBER)),
    }
}

/// Like [`dial`], but succeeds only if the remote node is the expected one: a worker with this name and token, or a
/// member if `token` is `None`.
///
/// The check stops two attacks. A worker that has taken over another node's address does not receive that node's data.
/// A worker that registers with a member's address cannot make the leader send the worker's pods to that member.
pub async fn dial_node(
    network: &dyn Network,
    address: &str,
    node: &str,
    token: Option<&str>,
) -> Result<(Connection, PeerRole), DialError> {
    let (connection, peer_role) = dial_any_role(network, address, None).await?;
    expect_node(&peer_role, node, token).map(|()| (connection, peer_role))
}

/// Like [`dial_node`], for the leader's session.
pub async fn dial_for_session(
    network: &dyn Network,
    address: &str,
    node: &str,
    token: Option<&str>,
) -> Result<(Connection, PeerRole), DialError> {
    // Thousands of workers may be unreachable at once.
    let timeouts = token.map_or(VITAL_DIAL_TIMEOUTS, |_| 1);
    let (connection, peer_role) = open_any_role(network, address, Hello::new(), timeouts).await?;
    expect_node(&peer_role, node, token).map(|()| (connection, peer_role))
}

/// Like [`dial_node`], for one question.
pub(crate) async fn dial_for_inquiry(
    network: &dyn Network,
    address: &str,
    node: &str,
    token: Option<&str>,
    inquiry: Inquiry,
) -> Result<BoxStream, DialError> {
    let hello = Hello {
        inquiry: Some(inquiry),
        ..Hello::new()
    };
    let (stream, peer_role) = connect(network, address, hello, 1).await?;
    expect_node(&peer_role, node, token).map(|()| stream)
}

/// Like [`dial`], for one request about blobs. The remote node may be a worker.
pub(crate) async fn dial_for_blobs(
    network: &dyn Network,
    address: &str,
    request: BlobRequest,
) -> Result<BoxStream, DialError> {
    let hello = Hello {
        blobs: Some(Box::new(request)),
        ..Hello::new()
    };
    // A node that sends images to others may be slow to answer.
    match connect(network, address, hello, VITAL_DIAL_TIMEOUTS).await? {
        (stream, PeerRole::Member | PeerRole::Worker(_)) => Ok(stream),
        (_, PeerRole::Unauthenticated) => Err(io_error(NO_NODE)),
    }
}

fn expect_node(peer_role: &PeerRole, node: &str, token: Option<&str>) -> Result<(), DialError> {
    match peer_role {
        PeerRole::Member if token.is_none() => Ok(()),
        PeerRole::Worker(worker) if worker.node == node && token == Some(worker.token.as_str()) => {
            Ok(())
        }
        PeerRole::Unauthenticated => Err(io_error(NO_NODE)),
        _ => Err(DialError::OtherNode),
    }
}

fn io_error(reason: &str) -> DialError {
    ConnectionError::Io(reason.to_owned()).into()
}

/// Like [`dial`], but the remote node need not be a member. Also returns the role of the remote node.
pub async fn dial_any_role(
    network: &dyn Network,
    address: &str,
    from: Option<PeerIntroduction>,
) -> Result<(Connection, PeerRole), DialError> {
    let timeouts = from.as_ref().map_or(1, |_| VITAL_DIAL_TIMEOUTS);
    let hello = Hello {
        from,
        ..Hello::new()
    };
    open_any_role(network, address, hello, timeouts).await
}

/// The two halves of a connection that carries only calls.
pub type CallConnection = (Outbox<FromDialler>, Inbox<ToCaller>);

/// Like [`dial_any_role`], for calls.
pub async fn dial_for_calls(
    network: &dyn Network,
    address: &str,
) -> Result<(CallConnection, PeerRole), DialError> {
    let hello = Hello {
        reads_warnings: true,
        ..Hello::new()
    };
    open_any_role(network, address, hello, 1).await
}

async fn open_any_role<R: DeserializeOwned>(
    network: &dyn Network,
    address: &str,
    hello: Hello,
    timeouts: u32,
) -> Result<((Outbox<FromDialler>, Inbox<R>), PeerRole), DialError> {
    let (stream, peer_role) = connect(network, address, hello, timeouts).await?;
    let (outbox, mut inbox) = frames::open(stream);
    if peer_role != PeerRole::Member {
        inbox.limit_values(WORKER_VALUES_MAX);
    }
    Ok(((outbox, inbox), peer_role))
}

/// Opens a stream, and sends the hello. The first attempt has `timeouts` times [`DIAL_TIMEOUT_MS`]. It may be lost instead of
/// slow, so after each of these a new attempt runs beside it.
async fn connect(
    network: &dyn Network,
    address: &str,
    hello: Hello,
    timeouts: u32,
) -> Result<(BoxStream, PeerRole), DialError> {
    let attempt = || async {
        let (mut stream, peer_role) = network
            .connect_to_any(address)
            .await
            .map_err(ConnectionError::from)?;
        write_hello(&mut stream, &hello).await?;
        Ok::<_, ConnectionError>((stream, peer_role))
    };
    let later_attempts = async {
        let limit = Duration::from_millis(DIAL_TIMEOUT_MS);
        sleep(limit).await;
        for _ in 1..timeouts {
            if let Ok(connected) = timeout(limit, Box::pin(attempt())).await {
                return Ok(connected);
            }
        }
        Err(DialError::TimedOut)
    };
    let connected = tokio::select! {
        biased;
        connected = attempt() => connected,
        connected = later_attempts => connected?,
    };
    if matches!(connected, Err(ConnectionError::Gone(kind)) if kind != ErrorKind::ConnectionRefused)
        && let Some(incompatibility) = probe_first_version(network, address).await
    {
        incompatibility.log_once(address);
        return Err(ConnectionError::Incompatible(incompatibility).into());
    }
    Ok(connected?)
}

/// An incoming connection from another node, after the hello was read.
pub struct AcceptedConnection {
    /// Sends to the dialling node.
    pub outbox: Outbox<FromListener>,
    /// Receives from the dialling node.
    pub inbox: Inbox<FromDialler>,
    /// The Raft peer that dialled; `None` if the connection does not carry Raft messages.
    pub from: Option<PeerIntroduction>,
}

/// Sets up an incoming connection: reads the dialling node's hello, and checks its protocol version.
pub async fn receive_hello(stream: BoxStream) -> Result<AcceptedConnection, ConnectionError> {
    receive_hello_with_budget(stream, &Budget::default()).await
}

/// Like [`receive_hello`], but the connection shares a memory budget with other connections.
pub async fn receive_hello_with_budget(
    stream: BoxStream,
    budget: &Budget,
) -> Result<AcceptedConnection, ConnectionError> {
    match receive_any_hello(stream, budget).await? {
        Accepted::General(connection, _) => Ok(connection),
        Accepted::Backups(..) | Accepted::Inquiry(..) | Accepted::Blobs(..) => {
            Err(ConnectionError::WrongProtocol)
        }
    }
}

/// An incoming connection, by the frames that it carries.
pub enum Accepted {
    /// Those of `wire.rs`.
    General(AcceptedConnection, Reads),
    /// It comes from [`dial_for_backups`], with this name. Nothing has proved the name.
    Backups(BoxStream, String),
    /// It brings this question.
    Inquiry(BoxStream, Inquiry),
    /// It brings this request.
    Blobs(BoxStream, BlobRequest),
}

/// Like [`receive_hello_with_budget`], for all kinds of connections.
pub async fn receive_any_hello(
    mut stream: BoxStream,
    budget: &Budget,
) -> Result<Accepted, ConnectionError> {
    let hello: Hello = read_hello(&mut stream).await?;
    if hello.protocol != PROTOCOL_VERSION {
        let incompatibility = Incompatibility::of_messages(hello.protocol, PROTOCOL_VERSION);
        return Err(incompatibility.refuse(&mut stream).await);
    }
    if let Some(node) = hello.backups_of {
        return Ok(Accepted::Backups(stream, node));
    }
    if let Some(inquiry) = hello.inquiry {
        return Ok(Accepted::Inquiry(stream, inquiry));
    }
    if let Some(request) = hello.blobs {
        return Ok(Accepted::Blobs(stream, *request));
    }
    let (outbox, inbox) = frames::open_with_budget(stream, budget);
    if hello.slows {
        outbox.allow_slowdown();
    }
    Ok(Accepted::General(
        AcceptedConnection {
            outbox,
            inbox,
            from: hello.from,
        },
        Reads {
            packed_updates: hello.unpacks,
            warnings: hello.reads_warnings,
        },
    ))
}

impl DialError {
    /// Whether a Kagero of an incompatible version answers at the address. Dialling does not wait for the listener, so
    /// a refusal may also arrive as the first item of the connection's [`Inbox`].
    pub fn is_incompatible(&self) -> bool {
        matches!(self, Self::Connection(error) if error.is_incompatible())
    }

    /// Whether the remote machine reported that no process listens at the address.
    #[doc(hidden)]
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Connection(error) if error.is_gone())
    }
}
