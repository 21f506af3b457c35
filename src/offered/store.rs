//! The replicated state machine: an ordered map with revisions, compare-and-set transactions and a watch
//! history.

pub use kagero_store::{
    Applied, COMMAND_VERSION, Command, CommandError, Compacted, Compare, Encoder, Event,
    HISTORY_BYTES_MAX, HISTORY_EVENTS_MAX, HistoryBounds, OUTCOMES_REMEMBERED_MAX, Operation,
    Outcome, ProposalId, RECORD_BYTES, RecallResult, Record, RestoreError, Revision,
    SNAPSHOT_VERSION, Snapshot, Store, StoreUsage, Transaction, View, checksum,
};
