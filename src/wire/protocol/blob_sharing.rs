//! The connections over which nodes share the blobs of public images (`node/distribution/sharing`). Each serves one
//! [`BlobRequest`], which is in its hello. The asker closes it.

use bytes::Bytes;
use kagero_image_format::Digest;
use kagero_transport::frames::{self, Inbox, Outbox};
use kagero_transport::network::Network;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::dial::{DialError, dial_for_blobs};
use super::images::BLOB_CHUNK_BYTES;
use super::wire::Call;

/// The most blobs that a node announces. They must fit into a hello, also with SHA-512.
pub const ANNOUNCED_BLOBS_MAX: usize = 400;

/// What a connection is for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BlobRequest {
    /// To the leader, which answers [`ToAsker::Grant`]. The turn lasts as long as the connection.
    Turn(TurnRequest),
    /// From a member to a holder, which answers with chunks and [`ToAsker::End`].
    Read(Digest),
    /// To the leader, which answers [`ToAsker::End`]: this node has these blobs.
    Announce(Holder, Vec<Digest>),
}

/// A node that has blobs, or may keep some.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// Its name.
    pub node: String,
    /// The address of its peer port.
    pub address: String,
}

/// A node wants a blob.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TurnRequest {
    /// That node.
    pub asker: Holder,
    /// The URL of the registry from which it would download the blob.
    pub registry: String,
    /// The blob.
    pub blob: Digest,
    /// Its size, or the most that it may have.
    pub size: u64,
    /// The node that has failed to deliver it in the asker's last turn.
    pub failed_holder: Option<String>,
}

/// Where the asker gets the blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grant {
    /// From the registry. It should keep the blob.
    Registry,
    /// From another node. A member reads it there. For a worker, the leader does, and passes it on after this frame.
    Neighbour {
        /// That node.
        holder: Holder,
        /// Whether the cluster needs another holder.
        should_keep: bool,
    },
}

/// Frames from the side that listens.
#[derive(Debug, Serialize, Deserialize)]
pub enum ToAsker {
    /// The turn begins.
    Grant(Grant),
    /// The next bytes of the blob.
    Chunk(Bytes),
    /// The last frame, with the reason if the request has failed.
    End(Option<String>),
    /// A release that shares no blobs has answered [`FromAsker::Call`].
    #[serde(skip_serializing)]
    Answer(IgnoredAny),
}

/// Frames from the side that dialled.
#[derive(Debug, Serialize, Deserialize)]
pub enum FromAsker {
    /// The first frame. A release that shares no blobs reads it as `FromDialler::Call`, and others ignore it.
    Call {
        /// Any number.
        id: u64,
        /// A call that every node may make.
        call: Box<Call>,
    },
    /// The asker has kept the blob, which ends its turn.
    Kept,
}

/// The two halves of the asker's end.
pub type BlobConnection = (Outbox<FromAsker>, Inbox<ToAsker>);

/// Sends a request to the node at `address`.
pub async fn request_blobs(
    network: &dyn Network,
    address: &str,
    request: BlobRequest,
) -> Result<BlobConnection, DialError> {
    let stream = dial_for_blobs(network, address, request).await?;
    let (outbox, mut inbox): BlobConnection = frames::open(stream);
    inbox.limit_frame_size(2 * BLOB_CHUNK_BYTES as usize);
    let (id, call) = (1, Box::new(Call::GetIdentity));
    // If the connection is broken, the inbox says so.
    drop(outbox.send(&FromAsker::Call { id, call }));
    Ok((outbox, inbox))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Answer, FromDialler, FromListener};

    #[test]
    fn an_earlier_release_answers_the_first_frame_and_is_recognised_by_that() {
        let (id, call) = (1, Box::new(Call::GetIdentity));
        let first = rmp_serde::to_vec_named(&FromAsker::Call { id, call }).unwrap();
        let read: FromDialler = rmp_serde::from_slice(&first).unwrap();
        assert!(matches!(read, FromDialler::Call { id: 1, .. }));
        let answer = Ok(Answer::Agreed);
        let answer = rmp_serde::to_vec_named(&FromListener::Answer { id, answer }).unwrap();
        let read: ToAsker = rmp_serde::from_slice(&answer).unwrap();
        assert!(matches!(read, ToAsker::Answer(_)));
    }
}
