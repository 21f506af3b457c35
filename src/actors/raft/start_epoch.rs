//! [`StartEpoch`]: the message that starts a new epoch from a backup.

use actix::Message;

use crate::raft::{ClusterId, Configuration, Index, Term};
use crate::store::{Operation, Store};

/// Begin an epoch with this state, as its only voter. Only for a peer that is in no cluster.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct StartEpoch {
    /// The cluster and the epoch that begins.
    pub cluster: ClusterId,
    /// Its first configuration.
    pub configuration: Configuration,
    /// The state from the archive.
    pub store: Store,
    /// The log begins after this index.
    pub index: Index,
    /// The epoch's terms are higher than this one.
    pub term: Term,
    /// The record of the restore.
    pub record: Vec<Operation>,
}
