//! [`StartEpoch`]: the message that starts a new epoch (a generation of the cluster) from a backup.

use actix::Message;
use kagero_raft::{ClusterId, Configuration, Index, Term};
use kagero_store::{Operation, Store};

/// Begin an epoch with this state. The receiving peer becomes the only voter, and must not be in a cluster yet.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct StartEpoch {
    /// The cluster and the epoch that begins.
    pub cluster: ClusterId,
    /// The first configuration of the new epoch.
    pub configuration: Configuration,
    /// The state from the backup.
    pub store: Store,
    /// The log begins after this index.
    pub index: Index,
    /// All terms of the new epoch are higher than this term.
    pub term: Term,
    /// The writes that store a description of this restore in the new epoch's state.
    pub record: Vec<Operation>,
}
