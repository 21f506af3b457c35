//! Lets a container stay ended in a pod that lives on (`resource/cache/endings.rs`).
//!
//! Only the container's own exit counts. What its node, its machine or a fence has ended starts again, and so does any
//! doubtful case. The pod's status carries the verdict to the node's next process.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerStatus;
use kagero_resource::cache::endings::{self, COMPLETED};
use kagero_resource::cache::storage::annotation;

use super::super::render;
use super::super::types::{Assignment, ContainerState, Exit};
use super::slot::STATUS_UNKNOWN;
use super::{Instance, PodState, Slot};

/// 128 + SIGKILL.
const EXIT_CODE_KILLED: i32 = 137;

/// What the end of a container's newest instance means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It has not ended, or has no rule.
    #[default]
    Open,
    /// The pod's restart policy decides.
    Passing,
    /// It stays ended, and has done its work.
    Completed,
    /// It stays ended, and is missed.
    Failed,
}

impl Slot {
    pub(crate) fn stays_ended(&self) -> bool {
        matches!(self.ending, Ending::Completed | Ending::Failed)
    }

    /// Takes over an end that this process has not seen: that in the stored status, or in the pod that this one replaces.
    pub(super) fn restore_ending(
        &mut self,
        assignment: &Assignment,
        (name, spec_hash): (&str, String),
        stored: Option<&ContainerStatus>,
        wall_time: Timestamp,
    ) {
        let pod = &assignment.pod;
        let Some(rule) = endings::rules(pod).find(|rule| rule.container == name) else {
            return;
        };
        let inherited = annotation(&pod.metadata, COMPLETED).unwrap_or_default();
        let exit = match &mut self.current {
            None if inherited.split_whitespace().any(|it| it == name) => {
                let exit = Exit {
                    code: 0,
                    started_at: None,
                    finished_at: wall_time,
                    reason: None,
                    message: "It has completed in the pod that this one replaces".to_owned(),
                };
                self.current = Some(Instance {
                    id: String::new(),
                    attempt: 0,
                    sandbox_id: String::new(),
                    spec_hash,
                    limits: None,
                    image: String::new(),
                    image_id: String::new(),
                    state: ContainerState::Exited(exit),
                });
                0
            }
            Some(Instance {
                attempt,
                state: ContainerState::Exited(exit),
                ..
            }) if endings::ended(pod).any(|it| it == name) => {
                let stored = stored.filter(|it| u32::try_from(it.restart_count) == Ok(*attempt));
                let Some(stored) = stored.and_then(|it| it.state.as_ref()?.terminated.as_ref())
                else {
                    return;
                };
                // A power cut may have torn the runtime's record.
                (exit.code, exit.reason) = (stored.exit_code, stored.reason.clone());
                exit.code
            }
            _ => return,
        };
        self.ending = final_ending(&rule, exit);
    }
}

fn final_ending(rule: &endings::Rule<'_>, code: i32) -> Ending {
    if rule.is_completed_by(code) {
        Ending::Completed
    } else {
        Ending::Failed
    }
}

impl PodState {
    /// Decides about each new exit of a container that has a rule.
    pub(super) fn judge_exits(&mut self, assignment: &Assignment) {
        let sandbox = self.sandbox.as_ref().filter(|sandbox| sandbox.running);
        let has_lease = self.fence.is_some() || self.pod.unique;
        for rule in endings::rules(&assignment.pod) {
            let is_main = render::main_containers(assignment).any(|it| it.name == rule.container);
            let Some(slot) = self.slots.get_mut(rule.container).filter(|_| is_main) else {
                continue;
            };
            let Some((current, exit)) = slot.current.as_ref().zip(slot.exit()) else {
                continue;
            };
            let (code, reason) = (exit.code, exit.reason.as_deref());
            // A container that went down with its machine has outlived its sandbox.
            let is_own = sandbox.is_some_and(|it| it.id == current.sandbox_id)
                && reason != Some(STATUS_UNKNOWN)
                && !(has_lease && code == EXIT_CODE_KILLED && reason.is_none());
            let has_changed = self.spec_hashes.get(rule.container) != Some(&current.spec_hash);
            slot.ending = match slot.ending {
                _ if has_changed => Ending::Passing,
                Ending::Open if !is_own => Ending::Passing,
                Ending::Open if rule.policy.restarts_after(code, slot.retries) => {
                    slot.retries = slot.retries.saturating_add(1);
                    Ending::Passing
                }
                Ending::Open => final_ending(&rule, code),
                known => known,
            };
        }
    }

    /// Notes that the container with this id does not end by itself.
    pub(super) fn note_stop(&mut self, id: &str) {
        for slot in self.slots.values_mut() {
            if slot.is_running() && slot.current.as_ref().is_some_and(|it| it.id == id) {
                slot.ending = Ending::Passing;
            }
        }
    }

    /// Whether no container will start again. The pod keeps its address, and its init containers have no work.
    pub(crate) fn stays_ended(&self, assignment: &Assignment) -> bool {
        render::main_containers(assignment)
            .all(|it| self.slot(&it.name).is_some_and(Slot::stays_ended))
            && !render::init_containers(assignment).any(render::is_sidecar)
    }
}
