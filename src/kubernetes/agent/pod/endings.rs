//! Lets a container stay ended in a pod that lives on (`kubernetes/resource/cache/endings.rs`).
//!
//! Only the container's own exit counts. What its node, its machine or a fence has ended starts again, and so does any
//! doubtful case. The pod's status carries the verdict to the node's next process.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kagero_resource::cache::endings::{self, COMPLETED};
use kagero_resource::cache::storage::annotation;

use super::super::render;
use super::super::types::{Assignment, ContainerState, Exit};
use super::slot::STATUS_UNKNOWN;
use super::{Instance, Order, PodState, Slot};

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

    /// Takes over the end of its container from the pod's stored status.
    pub(super) fn restore_ending(&mut self, pod: &Pod, stored: &ContainerStatus) -> Option<()> {
        let name = endings::ended(pod).find(|name| *name == stored.name)?;
        let rule = endings::rules(pod).find(|rule| rule.container == name)?;
        let known = stored.state.as_ref()?.terminated.as_ref()?;
        let is_same = u32::try_from(stored.restart_count) == Ok(self.restart_count());
        let current = self.current.as_mut().filter(|_| is_same)?;
        if let ContainerState::Exited(exit) = &mut current.state {
            // A power cut may have torn the runtime's record.
            (exit.code, exit.reason) = (known.exit_code, known.reason.clone());
            self.ending = final_ending(&rule, exit.code);
        }
        Some(())
    }

    /// Ends a container without a start.
    fn inherit_completion(&mut self, spec_hash: String, wall_time: Timestamp) {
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
        self.ending = Ending::Completed;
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
    pub(super) fn judge_exits(
        &mut self,
        assignment: &Assignment,
        now: Duration,
        wall_time: Timestamp,
    ) {
        let may_miss_mates = self.may_miss_mates(now);
        let sandbox = self.sandbox.as_ref().filter(|sandbox| sandbox.running);
        let has_lease = self.fence.is_some() || self.pod.unique;
        for rule in endings::rules(&assignment.pod) {
            let name = rule.container;
            let is_main = render::main_containers(assignment).any(|it| it.name == name);
            let Some(spec_hash) = self.spec_hashes.get(name).filter(|_| is_main) else {
                continue;
            };
            let slot = self.slots.entry(name.to_owned()).or_default();
            let inherited = annotation(&assignment.pod.metadata, COMPLETED).unwrap_or_default();
            if slot.current.is_none() && inherited.split(' ').any(|it| it == name) {
                slot.inherit_completion(spec_hash.clone(), wall_time);
            }
            let Some((current, exit)) = slot.current.as_ref().zip(slot.exit()) else {
                continue;
            };
            let (code, reason) = (exit.code, exit.reason.as_deref());
            // A container that went down with its machine has outlived its sandbox.
            let is_own = sandbox.is_some_and(|it| it.id == current.sandbox_id)
                && reason != Some(STATUS_UNKNOWN)
                && !(may_miss_mates && code != 0)
                && !(has_lease && code == EXIT_CODE_KILLED && reason.is_none());
            slot.ending = match slot.ending {
                _ if *spec_hash != current.spec_hash => Ending::Passing,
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
        let is_for_sleep = self.sleep_order() == Order::Stop;
        for slot in self.slots.values_mut() {
            if let Some(current) = slot
                .current
                .as_ref()
                .filter(|it| it.is_running() && it.id == id)
            {
                slot.ending = Ending::Passing;
                if is_for_sleep {
                    slot.slept_attempt = Some(current.attempt);
                }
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
