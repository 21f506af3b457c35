//! Pods that have ended. Such a pod stays on its node until it is deleted, so a node may have thousands of them. The
//! agent builds their status again only after something has changed, and does not keep their definitions.

use k8s_openapi::api::core::v1::PodStatus;
use kagero_resource::cache::pods::is_terminated;

use super::super::operation::Report;
use super::super::render::fingerprint;
use super::super::types::{Assignment, ContainerRecord, SandboxRecord};
use super::{PodState, Slot, TerminalPhase};

/// The reasons of a rejected pod, as in the kubelet. The first is followed by a resource.
const OUT_OF: &str = "OutOf";
const NODE_PORTS: &str = "NodePorts";

/// Whether a pod needs more reports, and whether it is *compact*: its definition was replaced by an empty one.
///
/// A `u64` is the hash of the last reported status. It is only set while the report itself is dropped to save memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportState {
    /// The status may differ from the last report.
    Open(Option<u64>),
    /// The pod has ended, and nothing has changed since the last report was built.
    Final,
    /// The pod is compact, so no status can be built until the leader sends the definition again.
    Compact(Option<u64>),
    /// The last report says that the pod is gone, so no more reports are needed.
    Gone,
    /// Like `Gone`, and the pod is compact.
    GoneAndCompact,
}

impl ReportState {
    /// The leader has sent the pod's definition, so the pod is not compact any more.
    pub(super) fn on_definition_stored(&mut self) {
        *self = match *self {
            Self::Open(hash) | Self::Compact(hash) => Self::Open(hash),
            Self::Final => Self::Open(None),
            Self::Gone | Self::GoneAndCompact => Self::Gone,
        };
    }

    fn is_compact(self) -> bool {
        matches!(self, Self::Compact(_) | Self::GoneAndCompact)
    }
}

impl PodState {
    /// Ends the pod with `OutOfpods`, `OutOfcontainers` or `OutOfdefinitions`: the node is full.
    pub(crate) fn reject(&mut self, resource: &str, requested: u64, used: u64, capacity: u64) {
        let amounts = format!("requested: {requested}, used: {used}, capacity: {capacity}");
        let why = format!("Node didn't have enough resource: {resource}, {amounts}");
        self.reject_because(format!("{OUT_OF}{resource}"), &why);
    }

    /// Ends the pod, because another has one of its host ports.
    pub(crate) fn reject_for_port(&mut self, why: &str) {
        self.reject_because(NODE_PORTS.to_owned(), why);
    }

    /// Ends the pod before anything of it has started.
    fn reject_because(&mut self, reason: String, why: &str) {
        self.terminal_phase = Some(TerminalPhase {
            phase: "Failed",
            reason: Some(reason),
            message: Some(format!("Pod was rejected: {why}")),
        });
    }

    /// Whether this node has rejected the pod.
    pub(crate) fn is_rejected(&self) -> bool {
        let phase = self.terminal_phase.as_ref();
        let reason = phase.and_then(|phase| phase.reason.as_deref());
        reason.is_some_and(|reason| reason.starts_with(OUT_OF) || reason == NODE_PORTS)
    }

    /// Whether the runtime has no sandbox or container of this pod, and no operation is in flight.
    pub(crate) fn is_empty_on_node(&self) -> bool {
        let is_empty = |slot: &Slot| slot.current.is_none() && slot.previous.is_none();
        self.is_state_known
            && self.sandbox.is_none()
            && self.all_slots().all(is_empty)
            && self.stale_sandboxes.is_empty()
            && self.stale_containers.is_empty()
            && self.in_flight.is_empty()
    }

    /// Drops the definition and the last report of a pod that has ended, if the stored pod has its final phase too.
    /// A decoded pod can take megabytes. The leader sends the definition again with each change, such as the deletion.
    pub(crate) fn compact_if_ended(&mut self) {
        if self.gone {
            return self.compact_if_reported_gone();
        }
        let assignment = self.desired.as_ref();
        let is_stored = assignment.is_some_and(|assignment| is_terminated(&assignment.pod));
        let is_final = self.report_state == ReportState::Final;
        if !is_final || !is_stored || self.is_deleted() || !self.in_flight.is_empty() {
            return;
        }
        let Some(report) = self.reported.take() else {
            return;
        };
        self.report_state = ReportState::Compact(Some(fingerprint(&report.status)));
        self.desired = Some(Assignment::default());
        self.drop_derived_data();
    }

    /// Drops the data that only a pod with a definition needs.
    fn drop_derived_data(&mut self) {
        self.reads.clear();
        self.pull_secrets = None;
        self.slots.retain(|_, slot| {
            slot.current.is_some() || slot.previous.is_some() || slot.waiting.is_some()
        });
    }

    /// Keeps only the deletion timestamp of a pod that was reported as gone. A finalizer may keep such a pod in the
    /// store for any time, and the pod does not count towards the node's limits.
    fn compact_if_reported_gone(&mut self) {
        if self.report_state != ReportState::Gone {
            return;
        }
        let Some(assignment) = &mut self.desired else {
            return;
        };
        let deleted_at = assignment.pod.metadata.deletion_timestamp.take();
        *assignment = Assignment::default();
        assignment.pod.metadata.deletion_timestamp = deleted_at;
        self.reported = None;
        self.report_state = ReportState::GoneAndCompact;
        self.spec_hashes.clear();
        self.drop_derived_data();
    }

    /// Whether the pod is wanted, and its definition was dropped.
    pub(crate) fn is_compact(&self) -> bool {
        self.report_state.is_compact() && self.desired.is_some()
    }

    /// Whether the pod's status must be built, because it may differ from the last report.
    pub(crate) fn should_build_status(&self) -> bool {
        self.is_state_known && matches!(self.report_state, ReportState::Open(_))
    }

    /// Records the newest report. Returns whether it differs from the previous report.
    pub(crate) fn record_report(&mut self, report: &Report) -> bool {
        let has_same_hash = matches!(
            self.report_state,
            ReportState::Open(Some(hash)) if hash == fingerprint(&report.status)
        );
        self.report_state = if report.gone {
            ReportState::Gone
        } else if self.has_fully_ended() {
            ReportState::Final
        } else {
            ReportState::Open(None)
        };
        if self.reported.as_ref() == Some(report) {
            return false;
        }
        self.reported = Some(report.clone());
        report.gone || !has_same_hash
    }

    /// Makes the next report count as a change.
    pub(crate) fn forget_report(&mut self) {
        self.reported = None;
        self.report_state = if self.report_state.is_compact() {
            ReportState::Compact(None)
        } else {
            ReportState::Open(None)
        };
    }

    /// Whether the pod has ended and has no sandbox or running container left. Its status then changes only with a new
    /// definition, a new inventory (the runtime's list of sandboxes and containers), or a finished operation.
    fn has_fully_ended(&self) -> bool {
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
