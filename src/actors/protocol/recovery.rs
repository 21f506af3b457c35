//! The messages of a recovery from a lost majority: promising a new epoch, and starting it. `crate::raft::recovery`
//! explains why they are safe.

use std::collections::BTreeMap;

use actix::prelude::*;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::raft::{ClusterId, PeerId, Position, Term};
use crate::store::{Operation, Revision};

/// Asks a peer to stop taking part in the current epoch, because a later epoch will start with the winner's log. The
/// answer is the end of this peer's own log, which no longer changes afterwards.
#[derive(Message, Clone, Debug, Serialize, Deserialize)]
#[rtype(result = "Result<Position, PromiseRefused>")]
pub struct MakePromise {
    /// The cluster.
    pub cluster: u64,
    /// The epoch, and its winner.
    pub promise: Promise,
    /// The peer that is asked. Members' certificates name no node, so a relay could pass the call to another member.
    /// Earlier versions do not send it.
    #[serde(default)]
    pub to: Option<PeerId>,
}

/// The promise of one epoch to one winner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The epoch that is to begin.
    pub epoch: u64,
    /// The only peer that may begin it.
    pub winner: PeerId,
}

/// Why a peer does not promise. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromiseRefused {
    /// It is not a member of that cluster.
    #[error("it is not a member of that cluster")]
    NotMember,
    /// The call was meant for another peer.
    #[error("another process answers at its address")]
    OtherPeer,
    /// It is in that epoch already, or in a later one.
    #[error("it belongs to epoch {0} already")]
    Begun(u64),
    /// It promised this epoch to another winner, or it promised a later epoch.
    #[error("it promised epoch {} to {}", .0.epoch, .0.winner)]
    Promised(Promise),
    /// It still has a leader.
    #[error("it hears a leader")]
    LeaderLives,
}

/// Begin the epoch that every survivor has promised to this peer.
#[derive(Message, Clone, Debug, Serialize, Deserialize)]
#[rtype(result = "Result<Revision, BeginRefused>")]
pub struct BeginEpoch {
    /// The cluster and the epoch that begins.
    pub cluster: ClusterId,
    /// A term that is at least as high as every survivor's term.
    pub term: Term,
    /// The contacts of the survivors, including the receiving peer.
    pub survivors: BTreeMap<PeerId, Bytes>,
    /// The record of the recovery.
    pub record: Vec<Operation>,
}

/// Why a peer does not begin an epoch. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BeginRefused {
    /// Its latest promise is not for this epoch with itself as the winner.
    #[error("that epoch is not promised to it (any more)")]
    NotPromised,
    /// It has no state to begin with.
    #[error("it holds no state")]
    NoState,
}
