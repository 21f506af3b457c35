//! Repairs a Node's Ready condition if the stored value differs from the value that the leader's session with that node
//! wrote.
//!
//! Another writer may overwrite the condition. For example, the session with the node's previous process may still mark
//! the node as silent, or a client may edit the Node. Without this repair, a node whose reported status does not change
//! would stay not ready forever.

use actix::prelude::*;

use super::NodeSession;

/// Whether the node is ready.
pub(super) struct Readiness {
    /// The value that this session last wrote.
    pub(super) written: bool,
    /// The value that this leader last saw in the store.
    pub(super) stored: bool,
}

/// The stored Ready condition has changed. The value says whether the Node is ready now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StoredReadinessChanged(pub(crate) bool);

impl NodeSession {
    /// If the stored condition differs from the written condition, forgets the last status. The session then writes the
    /// next status that the node reports, even if that status is unchanged. Does nothing while a write is pending.
    pub(super) fn repair_ready_condition(&mut self) {
        let is_idle = !self.is_writing && self.pending_status.is_none();
        if is_idle && self.readiness.written != self.readiness.stored {
            self.readiness.written = self.readiness.stored;
            self.last_status = None;
        }
    }
}

impl Handler<StoredReadinessChanged> for NodeSession {
    type Result = ();

    fn handle(
        &mut self,
        StoredReadinessChanged(ready): StoredReadinessChanged,
        _: &mut Self::Context,
    ) {
        self.readiness.stored = ready;
        self.repair_ready_condition();
    }
}
