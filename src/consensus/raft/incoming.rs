//! The part of a snapshot that a follower has received so far. The code that receives it is in `snapshot.rs`.

use bytes::BytesMut;

use super::types::{Configuration, Index, PeerId, Term};

/// A snapshot that is being received.
///
/// Invariant: `data.len() ≤ total`.
#[derive(Clone, Debug)]
pub struct IncomingSnapshot {
    /// The leader that sends the snapshot. Chunks from two leaders must not be mixed, because each leader may encode
    /// the same state differently.
    pub from: PeerId,
    /// Index of the last entry that the snapshot includes.
    pub index: Index,
    /// Term of that entry.
    pub term: Term,
    /// The configuration at that entry.
    pub configuration: Configuration,
    /// Size of the whole snapshot, in bytes.
    pub total: u64,
    /// The bytes received so far.
    pub data: BytesMut,
}
