//! Lets the nodes of a cluster download each blob of a public image once. A blob is a layer, a manifest or a configuration.
//!
//! The leader's `tracker` knows which nodes hold which blobs. It gives a node that wants a blob either a holder, or the turn
//! to download the blob while the others wait. It lives in memory: the holders tell each new leader what they have.
//! [`BlobServer`] answers other nodes, and [`BlobClient`] asks them for this node's pulls (`pods/images/sharing.rs`).
//!
//! Members read from any holder. Workers accept only members' connections, so they read through the leader. A holder need
//! not be trusted, because each reader checks the digest.

mod client;
mod server;
mod tracker;

use bytes::Bytes;
use kagero_images::Digest;
use kagero_interfaces::frames::Inbox;
use kagero_interfaces::network::Network;
use kagero_protocol::blob_sharing::{BlobRequest, ToAsker, request_blobs};
use kagero_protocol::dial::DialError;

pub use client::BlobClient;
pub use server::BlobServer;

/// Why a request about blobs has failed.
#[derive(Debug, thiserror::Error)]
enum SharingError {
    #[error(transparent)]
    Unreachable(#[from] DialError),
    #[error("no leader answers")]
    NoLeader,
    #[error("the connection has ended")]
    Closed,
    #[error("the other node runs an earlier release")]
    Outdated,
    #[error("the other node has sent the wrong kind of frame")]
    WrongFrame,
    #[error("{0}")]
    Refused(String),
}

impl SharingError {
    /// Whether the same request may work later.
    fn may_pass(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Closed)
    }
}

async fn next_frame(inbox: &mut Inbox<ToAsker>) -> Result<ToAsker, SharingError> {
    match inbox.next().await.ok_or(SharingError::Closed)? {
        Ok(ToAsker::Answer(_)) => Err(SharingError::Outdated),
        Ok(ToAsker::End(Some(reason))) => Err(SharingError::Refused(reason)),
        Ok(frame) => Ok(frame),
        Err(error) => Err(DialError::from(error).into()),
    }
}

/// Passes on the chunks that arrive until the end. `pass_on` returns whether more are wanted.
async fn forward_chunks(
    inbox: &mut Inbox<ToAsker>,
    pass_on: impl AsyncFn(Bytes) -> bool,
) -> Result<(), SharingError> {
    loop {
        match next_frame(inbox).await? {
            ToAsker::Chunk(chunk) => {
                if !pass_on(chunk).await {
                    return Err(SharingError::Closed);
                }
            }
            ToAsker::End(_) => return Ok(()),
            ToAsker::Grant(_) | ToAsker::Answer(_) => return Err(SharingError::WrongFrame),
        }
    }
}

/// Reads a blob from the holder at `address`.
async fn read_blob(
    network: &dyn Network,
    address: &str,
    blob: Digest,
    pass_on: impl AsyncFn(Bytes) -> bool,
) -> Result<(), SharingError> {
    let (_outbox, mut inbox) = request_blobs(network, address, BlobRequest::Read(blob)).await?;
    forward_chunks(&mut inbox, pass_on).await
}
