//! What happens when two nodes speak different versions of their protocol: the listener refuses the dialler, tells it
//! why, and each of them logs that once.
//!
//! A *refusal* has the form of a handshake message, and contains an [`Incompatibility`]. It is the only such message
//! that a listener sends. Its form must stay the same in all versions.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::hello::{MAGIC, VERSION, read_body, write_hello, write_hello_as};
use super::{
    BoxStream, ConnectionError, HEADER_BYTES, HELLO_BYTES_MAX, HELLO_MS_MAX, decode, open,
};
use crate::network::Network;

/// The version of release f685bcdf. Its nodes send no refusal; they just close the connection.
const FIRST_VERSION: u8 = 1;
/// How long to wait for a node of [`FIRST_VERSION`]: two round trips, also between continents.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of incompatible peers that are logged. Strangers must not be able to fill the log.
const LOGGED_PEERS_MAX: usize = 100;
/// The maximum length of a version in a refusal, which comes from a peer and goes into the log.
const VERSION_CHARS_MAX: usize = 16;

thread_local! {
    /// The peers that [`Incompatibility::log_once`] has logged.
    static LOGGED_PEERS: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// The peer is a Kagero node, but speaks another version of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "an incompatible Kagero runs there: it speaks version {theirs} of the protocol between nodes, and this node version \
     {ours}; they cannot be in one cluster, see manual/docs/guides/upgrade.md"
)]
pub struct Incompatibility {
    /// The peer's version.
    pub theirs: String,
    /// This node's version.
    pub ours: String,
}

impl Incompatibility {
    /// The peer has another version of the frames.
    fn of_frames(theirs: u8) -> Self {
        Self {
            theirs: theirs.to_string(),
            ours: VERSION.to_string(),
        }
    }

    /// The peer has this node's version of the frames, but another version of the messages in them.
    pub fn of_messages(theirs: u32, ours: u32) -> Self {
        Self {
            theirs: format!("{VERSION}.{theirs}"),
            ours: format!("{VERSION}.{ours}"),
        }
    }

    /// Logs an error, unless one was logged for this peer before. For a peer that has dialled, pass only the IP address,
    /// because the port changes with each connection.
    pub fn log_once(&self, peer: impl Display) {
        let is_new = |logged: &mut BTreeSet<String>| {
            logged.len() < LOGGED_PEERS_MAX && logged.insert(peer.to_string())
        };
        if LOGGED_PEERS.with_borrow_mut(is_new) {
            tracing::error!("no connection with {peer}: {self}");
        }
    }

    /// Sends the refusal to a dialler. Returns the error for this side.
    pub async fn refuse(self, stream: &mut BoxStream) -> ConnectionError {
        let refusal = async {
            write_hello(stream, &self).await?;
            stream.shutdown().await?;
            // Closing with unread data would reset the connection, and the refusal could be lost.
            let mut unread = stream.take(HELLO_BYTES_MAX as u64);
            tokio::io::copy(&mut unread, &mut tokio::io::sink()).await?;
            Ok::<_, ConnectionError>(())
        };
        // A dialler that has left needs no refusal.
        let _ = timeout(Duration::from_millis(HELLO_MS_MAX / 4), refusal).await;
        ConnectionError::Incompatible(self)
    }
}

/// The handshake message of [`probe_first_version`].
#[derive(Serialize)]
struct ProbeHello {
    protocol: u32,
    from: Option<()>,
    probe: bool,
}

/// The part of a handshake message that tells a probe from a node of another version.
#[derive(Deserialize)]
struct Purpose {
    #[serde(default)]
    probe: bool,
}

/// The frame of [`FIRST_VERSION`] that asks a node who it is. Such a question changes nothing.
#[derive(Serialize)]
enum ProbeFrame {
    Call { id: u64, call: &'static str },
}

/// Refuses a dialler whose preamble, which has been read, names another `version`.
pub(super) async fn refuse_version(stream: &mut BoxStream, version: u8) -> ConnectionError {
    if let Ok(Purpose { probe: true }) = read_body(stream).await {
        return ConnectionError::Io("the peer only looked for an earlier version".to_owned());
    }
    Incompatibility::of_frames(version).refuse(stream).await
}

/// Finds out whether a node of release f685bcdf listens at `address`, by asking a question in that release's protocol.
/// Call this after a connection was closed without a word: a process that is ending does the same.
pub async fn probe_first_version(network: &dyn Network, address: &str) -> Option<Incompatibility> {
    let probe = async {
        let mut stream = network.connect_without_tls(address).await.ok()?;
        let hello = ProbeHello {
            protocol: 1,
            from: None,
            probe: true,
        };
        let written = write_hello_as(FIRST_VERSION, &mut stream, &hello).await;
        written.ok()?;
        let (outbox, mut inbox) = open::<ProbeFrame, IgnoredAny>(stream);
        inbox.limit_frame_size(HELLO_BYTES_MAX);
        outbox.send(&ProbeFrame::Call { id: 1, call: "Who" }).ok()?;
        inbox.next().await?.ok()
    };
    let answer = timeout(PROBE_TIMEOUT, probe).await.ok().flatten();
    answer.map(|_| Incompatibility::of_frames(FIRST_VERSION))
}

/// Reads the refusal at the start of `bytes`, and returns it as this side's error; `None` if it is not complete yet.
pub(super) fn read_refusal(bytes: &[u8]) -> Option<ConnectionError> {
    let after_preamble = bytes.get(MAGIC.len() + 1..)?;
    let (length, body) = after_preamble.split_first_chunk::<HEADER_BYTES>()?;
    let length = u32::from_be_bytes(*length) as usize;
    if !bytes.starts_with(&MAGIC) || length > HELLO_BYTES_MAX {
        return Some(ConnectionError::WrongProtocol);
    }
    let printable = |version: String| version.escape_default().take(VERSION_CHARS_MAX).collect();
    Some(match decode(body.get(..length)?) {
        Ok(Incompatibility { theirs, ours }) => ConnectionError::Incompatible(Incompatibility {
            theirs: printable(ours),
            ours: printable(theirs),
        }),
        Err(error) => error,
    })
}
