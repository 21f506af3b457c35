//! Data types of the store: commands, transactions, records and events.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The store's revision. It grows by one for each transaction that changes something. A new store has the revision 0.
pub type Revision = u64;

/// The unique id of a proposal. With this id, the store recognises a repeated proposal and does not execute it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProposalId {
    /// The id of the process that made the proposal. A node gets a new id each time it starts.
    pub origin: u64,
    /// A counter that this process increases with each proposal.
    pub sequence: u64,
}

/// The content of a log entry for the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// Used to recognise a repeated proposal, and to find the request that waits for the answer.
    pub id: ProposalId,
    /// The proposer's wall clock, milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// What to change.
    pub transaction: Transaction,
}

/// A compare-and-set transaction. It is applied completely or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// Conditions that must all be true.
    pub compare: Vec<Compare>,
    /// If all conditions are true, these operations are applied in order, at one revision.
    pub operations: Vec<Operation>,
}

/// A condition: the key was last modified at exactly this revision (0: the key does not exist).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compare {
    /// The key.
    pub key: String,
    /// Its expected modification revision.
    pub mod_revision: Revision,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Operation {
    /// Sets a key.
    Put {
        /// The key.
        key: String,
        /// Its new value.
        value: Bytes,
    },
    /// Removes a key. Removing a key that does not exist changes nothing.
    Delete {
        /// The key.
        key: String,
    },
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The transaction was applied.
    Committed {
        /// The store's revision after the transaction.
        revision: Revision,
    },
    /// A comparison failed, so nothing was changed.
    Conflict {
        /// The first key whose comparison failed.
        key: String,
        /// The revision at which that key was last modified, or 0 if the key does not exist.
        actual: Revision,
    },
}

/// A key's current state.
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Revision at which the key was created.
    pub create_revision: Revision,
    /// Revision of its last change.
    pub mod_revision: Revision,
    /// The number of times that the key was written. It is 1 after the key is created.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

impl PartialEq for Record {
    /// Skips comparing the bytes if both values point to the same memory. This shortcut matters because finding the
    /// differences between two states of the store also compares the unchanged records next to each change.
    fn eq(&self, other: &Self) -> bool {
        let metadata =
            |record: &Self| (record.create_revision, record.mod_revision, record.version);
        let is_same_memory = std::ptr::eq::<[u8]>(self.value.as_ref(), other.value.as_ref());
        metadata(self) == metadata(other) && (is_same_memory || self.value == other.value)
    }
}

/// One change of one key, for watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The revision of the change. All events of one transaction have the same revision.
    pub revision: Revision,
    /// The key.
    pub key: Arc<str>,
    /// The record before the change, `None` if the key did not exist.
    pub previous: Option<Record>,
    /// The record after the change, `None` if the key was deleted.
    pub current: Option<Record>,
}
