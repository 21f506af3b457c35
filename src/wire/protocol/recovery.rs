//! The messages of a recovery from a lost majority. A recovery starts a new *epoch* (generation) of the cluster. The
//! new epoch continues the log of one surviving peer, the *winner*. First all survivors promise that only the winner
//! may begin the epoch. Then the winner begins it. `kagero_raft::recovery` explains why this is safe.

use std::collections::BTreeMap;

use actix::prelude::*;
use bytes::Bytes;
use kagero_raft::{ClusterId, PeerId, Position, Term};
use kagero_store::{Operation, Revision};
use serde::{Deserialize, Serialize};

/// Asks a peer to stop taking part in the current epoch, because a later epoch will start with the winner's log. The
/// answer is the position of the last entry in this peer's own log. After the promise, that log no longer changes.
#[derive(Message, Clone, Debug, Serialize, Deserialize)]
#[rtype(result = "Result<Position, PromiseRefused>")]
pub struct MakePromise {
    /// The cluster's id.
    pub cluster: u64,
    /// The epoch, and its winner.
    pub promise: Promise,
    /// The peer that must answer. Without this field, a proxy could forward the call to another member unnoticed,
    /// because a member's TLS certificate contains no node name. Earlier versions do not send this field.
    #[serde(default)]
    pub to: Option<PeerId>,
}

/// A peer's promise that only `winner` may begin `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The epoch that is to begin.
    pub epoch: u64,
    /// The only peer that may begin it.
    pub winner: PeerId,
}

/// Why a peer refuses to make a promise. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromiseRefused {
    /// The peer is not a member of the requested cluster.
    #[error("it is not a member of that cluster")]
    NotMember,
    /// The call was meant for another peer.
    #[error("another process answers at its address")]
    OtherPeer,
    /// The peer is already in the requested epoch, or in a later epoch.
    #[error("it belongs to epoch {0} already")]
    AlreadyBegun(u64),
    /// The peer promised the requested epoch to another winner, or it promised a later epoch.
    #[error("it promised epoch {} to {}", .0.epoch, .0.winner)]
    Promised(Promise),
    /// The peer is still in contact with a leader.
    #[error("it hears a leader")]
    LeaderAlive,
}

/// Begin the epoch that every survivor has promised to this peer.
#[derive(Message, Clone, Debug, Serialize, Deserialize)]
#[rtype(result = "Result<Revision, BeginRefused>")]
pub struct BeginEpoch {
    /// The cluster's id and the new epoch.
    pub cluster: ClusterId,
    /// A term that is at least as high as every survivor's term.
    pub term: Term,
    /// The encoded `Contact` (name and addresses) of each survivor, including the receiving peer.
    pub survivors: BTreeMap<PeerId, Bytes>,
    /// The writes that store a description of this recovery in the new epoch's state.
    pub record: Vec<Operation>,
}

/// Why a peer refuses to begin an epoch. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BeginRefused {
    /// The peer's latest promise is for another epoch or for another winner.
    #[error("that epoch is not promised to it (any more)")]
    NotPromised,
    /// The peer has no state from which the epoch could start.
    #[error("it holds no state")]
    NoState,
}
