//! Typed messages over any byte stream, with batched writes, heartbeats and timeouts. [`open`] splits a stream into an
//! [`Outbox`] and an [`Inbox`].
//!
//! A frame is a big-endian `u32` length, followed by that many bytes of MessagePack with named fields. Length 0 is a
//! heartbeat. Length `u32::MAX` is a "farewell": the last frame of a connection that is closed on purpose. If a stream
//! ends without a farewell, the connection counts as lost. The lengths just below announce a "slowdown": both ends
//! multiply their timeouts by the difference.
//!
//! This module does not reconnect or encrypt. Reconnecting is the caller's job (see [`Backoff`]). Encryption is the job
//! of the underlying stream.

mod backoff;
mod budget;
mod hello;
mod inbox;
mod outbox;
mod shape;
#[cfg(test)]
mod tests;
mod versions;

use std::io;
use std::time::Duration;

use serde::de::DeserializeOwned;

pub use backoff::{BACKOFF_MS_MAX, Backoff, FIRST_BACKOFF_MS_MAX};
pub use budget::{Budget, UNFINISHED_BYTES_MAX};
pub use hello::{HELLO_BYTES_MAX, HELLO_MS_MAX, read_hello, write_hello};
pub(crate) use hello::{MAGIC, check_preamble};
pub use inbox::Inbox;
pub use outbox::{
    OUTBOX_BYTES_MAX, OUTBOX_MESSAGES_MAX, OUTBOX_READY_BYTES_MAX, Outbox, SendError,
};
pub use shape::{MESSAGE_DEPTH_MAX, MESSAGE_VALUES_MAX};
pub use versions::{Incompatibility, probe_first_version};

use super::network::BoxStream;

/// The maximum size of a frame. It easily fits an API object of 1.5 MB. Larger data, such as a snapshot, must be sent
/// in chunks, so that Raft's heartbeats and votes never wait long behind one frame.
pub const FRAME_BYTES_MAX: usize = 8 << 20;

/// A heartbeat is sent after this long without a message.
pub const HEARTBEAT_MS: u64 = 1_000;

/// A peer that sends nothing for this long counts as dead. That is the time of four heartbeats.
pub const SILENCE_MS_MAX: u64 = 4_000;

/// How long a write may be blocked while the peer is heard. A socket takes more only when up to 200 KB have left it, which
/// needs a minute at 27 kbit/s.
const WRITE_BLOCKED_MAX: Duration = Duration::from_secs(60);

/// The size of a frame's header in bytes.
const HEADER_BYTES: usize = size_of::<u32>();

/// The text of a decoding error is truncated to this many characters, because the text may quote untrusted input from
/// the peer.
const DECODE_ERROR_CHARS_MAX: usize = 200;

/// The header of a heartbeat, which has no content.
const HEARTBEAT_HEADER: u32 = 0;

/// The header of a farewell, the last frame of a connection that is closed in an orderly way.
const FAREWELL_HEADER: u32 = u32::MAX;

/// The largest factor of [`Outbox::slow_down`].
pub const SLOWDOWN_MAX: u32 = 5;

/// The first bytes of a refusal (see `versions.rs`), read as a header.
const REFUSAL_HEADER: u32 = u32::from_be_bytes([MAGIC[0], MAGIC[1], MAGIC[2], MAGIC[3]]);

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// A heartbeat is sent after this long without a message.
    pub heartbeat: Duration,
    /// The peer counts as silent after this long without a single byte.
    pub silence: Duration,
}

impl Timeouts {
    /// For the connections of which a member has thousands. Their heartbeats would take most of its time. With a slowdown
    /// of 1, a peer with the default timeouts still hears them in time.
    fn relaxed(slowdown: u32) -> Self {
        Self {
            heartbeat: Duration::from_millis(2_500) * slowdown,
            silence: Duration::from_secs(6) * slowdown,
        }
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(HEARTBEAT_MS),
            silence: Duration::from_millis(SILENCE_MS_MAX),
        }
    }
}

/// Why a connection failed to open, or ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionError {
    /// The connection was refused, reset, or ended without a farewell. The peer's machine answers, so probably only the
    /// peer's process is gone. This is a hint for Raft (`raft::Input::Unreachable`), not a proof: a proxy or firewall
    /// can cause the same errors.
    #[error("the peer closed the connection or is not running ({0})")]
    Gone(io::ErrorKind),
    /// Nothing arrived for this long. The peer may be dead, unreachable or overloaded.
    #[error("no data from the peer for {} ms", .0.as_millis())]
    Silent(Duration),
    /// The peer announced a frame above the limit.
    #[error("a frame of {bytes} bytes is larger than {max}")]
    TooLarge {
        /// The announced size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The peer uses another protocol.
    #[error("the peer does not speak this protocol")]
    WrongProtocol,
    /// The peer uses another version of this protocol.
    #[error(transparent)]
    Incompatible(Incompatibility),
    /// The node's memory [`Budget`] for partly received messages is used up, and this peer uses more than its share.
    #[error("the peer has too many bytes of unfinished messages")]
    OverBudget,
    /// A frame could not be decoded as the expected message.
    #[error("cannot decode a message: {0}")]
    Decode(String),
    /// A message could not be encoded as MessagePack.
    #[error("cannot encode a message: {0}")]
    Encode(String),
    /// Any other error: no route, unknown name, no more sockets.
    #[error("the connection failed: {0}")]
    Io(String),
}

impl ConnectionError {
    /// Whether the peer's process is (very probably) gone, not merely unreachable.
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Gone(_))
    }

    /// Whether the peer sent something that no node would send.
    pub fn is_protocol_error(&self) -> bool {
        matches!(
            self,
            Self::TooLarge { .. }
                | Self::WrongProtocol
                | Self::Incompatible(_)
                | Self::OverBudget
                | Self::Decode(_)
        )
    }

    /// Whether the peer is a Kagero node of an incompatible version.
    pub fn is_incompatible(&self) -> bool {
        matches!(self, Self::Incompatible(_))
    }
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind as Kind;
        match error.kind() {
            kind @ (Kind::ConnectionRefused
            | Kind::ConnectionReset
            | Kind::ConnectionAborted
            | Kind::BrokenPipe
            | Kind::NotConnected
            | Kind::WriteZero
            | Kind::UnexpectedEof) => Self::Gone(kind),
            _ => Self::Io(error.to_string()),
        }
    }
}

/// Decodes a message, unless it is nested too deeply or has too many values (see `shape.rs`).
fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, ConnectionError> {
    shape::check(message).map_err(|reason| ConnectionError::Decode(reason.to_string()))?;
    rmp_serde::from_slice(message).map_err(|error| {
        let reason = error
            .to_string()
            .chars()
            .take(DECODE_ERROR_CHARS_MAX)
            .collect();
        ConnectionError::Decode(reason)
    })
}

/// Turns a stream into a connection that sends messages `S` and receives messages `R`, with the default [`Timeouts`].
/// This function must be called inside a `LocalSet`, because it spawns the writing task. Reading happens when the
/// [`Inbox`] is polled. Dropping either half closes the connection.
pub fn open<S, R>(stream: BoxStream) -> (Outbox<S>, Inbox<R>) {
    open_with_budget(stream, &Budget::default())
}

/// Like [`open`], but the connection shares the memory limit `budget` with other connections.
pub fn open_with_budget<S, R>(stream: BoxStream, budget: &Budget) -> (Outbox<S>, Inbox<R>) {
    let (read, write) = tokio::io::split(stream);
    let shared = outbox::SharedState::new();
    crate::task::spawn(outbox::run_writer(write, shared.clone()));
    let inbox = Inbox::new(read, shared.clone(), budget.add_connection());
    (Outbox::new(shared), inbox)
}
