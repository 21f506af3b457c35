//! The replicated state machine: an ordered map with revisions, compare-and-set transactions and a watch history.
//!
//! The store depends on neither Raft nor Kubernetes: keys are strings, and values are opaque bytes. Every replica must
//! get the same result, so `apply` reads neither the clock nor random numbers. The node that proposes a command puts
//! the time and any random values into the command. There are no secondary indexes; readers build their own.
//!
//! The replicated state has two parts: the map ([`View`]) and the results of recent commands ([`Outcome`]). Two stores
//! that applied the same commands have the same replicated state. A [`Snapshot`] contains both parts. The watch history
//! is not replicated: each replica has its own, which starts empty.

mod apply;
mod command;
mod hash;
mod history;
mod kind_marks;
mod outcomes;
mod recall;
mod snapshot;
#[cfg(test)]
mod tests;
mod types;
mod view;

pub use apply::{Applied, Store, StoreUsage};
pub use command::{COMMAND_VERSION, CommandError};
pub use history::{Compacted, HISTORY_BYTES_MAX, HISTORY_EVENTS_MAX, HistoryBounds};
pub use outcomes::OUTCOMES_REMEMBERED_MAX;
pub use recall::RecallResult;
pub use snapshot::{Encoder, RestoreError, SNAPSHOT_VERSION, Snapshot, checksum};
pub use types::*;
pub use view::{RECORD_BYTES, View};
