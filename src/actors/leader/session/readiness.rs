//! Detects that the stored Ready condition is not the one that this session wrote, and writes it again.
//!
//! Another writer may overwrite it: the session with the node's previous process, which was about to mark the node as
//! silent, or any client that may write Nodes. Without this check, a node whose description does not change would stay
//! not ready forever.

use actix::prelude::*;

use super::NodeSession;

/// Whether the node is ready.
pub(super) struct Readiness {
    /// As this session last wrote it.
    pub(super) written: bool,
    /// As this leader last saw it in the store.
    pub(super) stored: bool,
}

/// The stored Ready condition has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Stored(pub(crate) bool);

impl NodeSession {
    /// Adopts the stored condition, unless a write is still pending. If it differs from the one that this session
    /// wrote, the node's next description is written again.
    pub(super) fn compare_with_store(&mut self) {
        let is_idle = !self.is_writing && self.status.is_none();
        if is_idle && self.ready.written != self.ready.stored {
            self.ready.written = self.ready.stored;
            self.last_status = None;
        }
    }
}

impl Handler<Stored> for NodeSession {
    type Result = ();

    fn handle(&mut self, Stored(ready): Stored, _: &mut Self::Context) {
        self.ready.stored = ready;
        self.compare_with_store();
    }
}
