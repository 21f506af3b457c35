//! Backups through a member, for a node that has no key of the cluster, or no replica.
//!
//! | part | runs on |
//! |---|---|
//! | [`RemoteDepot`] finds a member, and asks it | the volume's node |
//! | [`DepotServer`] moves the frames | the member's lane `cluster`, which has the peer port |
//! | [`Lender`] checks who asks, limits the work, and calls the member's depot | the member's lane `node` |
//!
//! A connection carries one request at a time, and keeps the repository or the backup that was last opened on it. Bytes
//! travel as pieces, before the frame that they belong to, and only when the receiver waits for them.

mod client;
mod lender;
mod link;
mod server;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
pub use client::RemoteDepot;
use kagero_interfaces::repositories::Failure;
use kagero_records::claim_backups::Backup;
pub use lender::Lender;
pub use link::Members;
use serde::{Deserialize, Serialize};
pub use server::DepotServer;

use super::depot::{ClaimId, Holding, NewBackup};
use super::source::Source;

/// Raft's lane handles this much at a time, which takes some ten microseconds.
const PIECE_BYTES_MAX: usize = 32 << 10;
/// The time for one file to travel between the nodes.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

/// A frame to the member.
#[derive(Clone, Serialize, Deserialize)]
enum Ask {
    /// The first frame. To release 617c2f7c it is `Call::GetIdentity`.
    #[serde(rename = "Call")]
    Greet {
        id: u64,
        call: String,
    },
    Source(ClaimId),
    #[serde(rename = "Newest")]
    Compare(Holding),
    /// A member of release c41cf81e ends the connection.
    Confirm(Holding, Backup),
    Commit(Holding, NewBackup),
    NoteFailure(Holding, Failure),
    /// Opens a backup.
    Fetch(ClaimId, String),
    /// More of the open backup. No piece means its end.
    Continue,
    /// Opens a repository.
    Open(Holding),
    /// The pieces of the reply are JSON.
    List(String),
    Read(String, Option<Range<u64>>),
    /// Waits until the member has room for the pieces of a `Write`.
    Reserve,
    Piece(Bytes),
    Write(String),
}

/// A frame from the member.
#[derive(Serialize, Deserialize)]
enum Reply {
    /// What release 617c2f7c answers to `Greet`.
    #[serde(rename = "Answer")]
    Outdated {
        answer: Result<Outdated, Refusal>,
    },
    /// Answers `Greet`, in place of `Done`.
    NoStore {
        is_leading: bool,
    },
    Failed(Failure),
    Done,
    /// The file does not exist.
    Missing,
    Source(Box<Source>),
    Backup(Option<Backup>),
    /// Only to a node that has said what its folder's last backup is.
    Behind(Backup),
    Opened {
        name: String,
        password: String,
    },
    Fetching {
        bytes: Option<u64>,
    },
    Progress(u64),
    Piece(Bytes),
}

/// A part of `Answer::Identity`. Only a leader lists the members.
#[derive(Serialize, Deserialize)]
enum Outdated {
    Who { members: Vec<kagero_raft::PeerId> },
}

/// A `Status`, of which nothing is needed.
#[derive(Serialize, Deserialize)]
struct Refusal {}

/// A reply, and the pieces before it.
type Replied = (Reply, Vec<Bytes>);

/// Cuts bytes to the size of frames.
fn in_pieces(parts: &[Bytes]) -> impl Iterator<Item = Bytes> {
    parts.iter().flat_map(|part| {
        part.chunks(PIECE_BYTES_MAX)
            .map(|piece| part.slice_ref(piece))
    })
}
