//! Evicts a pod, because the node is short of a resource or because the pod exceeded a limit. The Pod object
//! stays in the phase `Failed` until it is deleted.

use super::{PodState, Slot, TerminalPhase};

/// The reason in an evicted pod's status.
const EVICTED: &str = "Evicted";

/// What happens to a pod's files on the node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FilesState {
    /// The files stay as long as the pod exists.
    #[default]
    Kept,
    /// The files are removed as soon as the containers have ended, because other pods need the disk space.
    ToRemove,
    /// The files have been removed.
    Removed,
}

impl PodState {
    /// Ends the pod at once. If `frees_disk` is true, the pod's files are removed too. Without that removal a full disk
    /// would stay full, and all other pods would be evicted as well.
    pub(crate) fn evict(&mut self, message: String, frees_disk: bool) {
        let is_warning = true;
        self.pending_events
            .push((is_warning, EVICTED, message.clone()));
        if frees_disk {
            self.files_state = FilesState::ToRemove;
        }
        self.terminal_phase = Some(TerminalPhase {
            phase: "Failed",
            reason: Some(EVICTED.to_owned()),
            message: Some(message),
        });
    }

    /// Whether the pod was evicted.
    pub(crate) fn is_evicted(&self) -> bool {
        let phase = self.terminal_phase.as_ref();
        phase.and_then(|phase| phase.reason.as_deref()) == Some(EVICTED)
    }

    /// Whether the pod was evicted but has not yet freed its resources.
    pub(crate) fn is_being_evicted(&self) -> bool {
        let is_running = self.all_slots().any(Slot::is_running);
        self.is_evicted() && (is_running || self.files_state == FilesState::ToRemove)
    }

    /// Called when the runtime has removed the pod's files. Returns true if they were removed only to free disk space
    /// after an eviction. In that case the pod still exists, and must not be reported as gone.
    pub(super) fn finish_freeing_disk(&mut self) -> bool {
        let was_freeing_disk = self.files_state == FilesState::ToRemove;
        if was_freeing_disk {
            self.files_state = FilesState::Removed;
        }
        was_freeing_disk
    }
}
