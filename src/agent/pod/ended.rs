//! Pods that have ended. Such a pod stays on its node until it is deleted, so a node may have thousands of them. The
//! agent builds their status again only after something has changed.

use k8s_openapi::api::core::v1::PodStatus;

use super::super::types::{ContainerRecord, SandboxRecord};
use super::{PodState, Slot, TerminalPhase};

impl PodState {
    /// Whether the pod has ended and has no sandbox or running container left. Its status then changes only with a new
    /// definition, a new inventory (the runtime's list of sandboxes and containers), or a finished operation.
    pub(crate) fn has_fully_ended(&self) -> bool {
        let has_ended = |slot: &Slot| slot.current.is_none() || slot.exit().is_some();
        self.terminal_phase.is_some()
            && !self.gone
            && self.sandbox.is_none()
            && self.all_slots().all(has_ended)
    }

    /// Whether an inventory shows nothing new about this ended pod: it lists no sandbox, and each container is in the
    /// state that is already known.
    pub(super) fn is_unchanged_in(
        &self,
        sandboxes: &[SandboxRecord],
        containers: &[ContainerRecord],
    ) -> bool {
        let is_known = |container: &ContainerRecord| {
            let slot = self.slot(&container.name).into_iter();
            let mut instances = slot.flat_map(|slot| slot.current.iter().chain(&slot.previous));
            instances.any(|known| known.id == container.id && known.state == container.state)
        };
        sandboxes.is_empty() && containers.iter().all(is_known)
    }
}

/// The phase in a stored status, if that phase is final. A final phase never changes, whatever the containers do.
pub(super) fn terminal_phase_of(status: &PodStatus) -> Option<TerminalPhase> {
    let phase = match status.phase.as_deref() {
        Some("Succeeded") => "Succeeded",
        Some("Failed") => "Failed",
        _ => return None,
    };
    Some(TerminalPhase {
        phase,
        reason: status.reason.clone(),
        message: status.message.clone(),
    })
}
