//! *Halts* a pod: stops it because its node stops, although the leader may still want it. The node's next process
//! starts it again, as its restart policy says.
//!
//! Many programs exit with 0 at SIGTERM. Such an exit must never count as finished work, even if no leader hears of the
//! halt. So it is reported as a failure, and removed from the runtime: for the next process the container is lost, as
//! after a power cut.

use std::time::Duration;

use super::super::render;
use super::super::types::{Assignment, ContainerState};
use super::{InFlight, Instance, PodState, Slot, StepContext};

/// The reason and the message of a pod that a halt has ended, as in the kubelet.
const TERMINATED: &str = "Terminated";
const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// 128 + SIGTERM.
const EXIT_CODE_TERMINATED: i32 = 143;

/// What a halt did to a container that runs to completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    Signalled,
    /// The runtime has recorded the exit code 0.
    FalseSuccess,
}

impl Slot {
    /// Turns the success of an interrupted container into a failure.
    pub(super) fn correct_exit(&mut self, observed: &mut Instance) {
        if let ContainerState::Exited(exit) = &mut observed.state
            && exit.code == 0
            && self.interruption.is_some()
        {
            exit.code = EXIT_CODE_TERMINATED;
            exit.reason = Some(TERMINATED.to_owned());
            self.interruption = Some(Interruption::FalseSuccess);
        }
    }
}

impl PodState {
    /// Plans the halt. `assignment` is `None` if no leader has told this process about the pod.
    pub(super) fn halt(&mut self, assignment: Option<&Assignment>, step: &mut StepContext<'_>) {
        let policy = assignment.map(|a| a.pod.spec.as_ref()?.restart_policy.as_deref());
        let always_restarts = matches!(policy, Some(None | Some("Always")));
        let may_finish = |name: &String| {
            let mut containers = assignment
                .into_iter()
                .flat_map(|it| render::init_containers(it).chain(render::main_containers(it)));
            let own_policy = containers.find(|it| it.name == *name);
            let own_policy = own_policy.and_then(|it| it.restart_policy.as_deref());
            !always_restarts || own_policy.is_some_and(|policy| policy != "Always")
        };
        if self.terminal_phase.is_none() {
            for (name, slot) in &mut self.slots {
                if slot.is_running() && may_finish(name) {
                    slot.interruption = Some(Interruption::Signalled);
                }
            }
        }
        let was_interrupted = self.all_slots().any(|slot| slot.interruption.is_some());
        if let Some(end) = self
            .terminal_phase
            .as_mut()
            .filter(|end| was_interrupted && end.reason.is_none())
        {
            end.reason = Some(TERMINATED.to_owned());
            end.message = Some(MESSAGE.to_owned());
        }
        if self.runtime_backoff.is_over(step.now) {
            let ids: Vec<String> = self.false_successes().cloned().collect();
            for id in ids {
                self.remove_container(id, step);
            }
        }
        if assignment.is_some() {
            self.terminate(assignment, step);
        } else {
            // The pod keeps its files.
            self.stop_all(None, self.sandbox_grace_period(), step);
        }
    }

    fn false_successes(&self) -> impl Iterator<Item = &String> {
        let slots = self
            .all_slots()
            .filter(|slot| slot.interruption == Some(Interruption::FalseSuccess));
        let ids = slots.filter_map(|slot| Some(&slot.current.as_ref()?.id));
        ids.filter(|id| !self.removed_containers.contains(*id))
    }

    /// Whether a halt has ended the pod for good.
    pub(crate) fn was_ended_by_halt(&self) -> bool {
        let end = self.terminal_phase.as_ref();
        end.and_then(|end| end.reason.as_deref()) == Some(TERMINATED)
    }

    /// The pod's grace period, unless its halt is complete. No halt waits for a pull.
    pub(crate) fn unfinished_halt(&self) -> Option<Duration> {
        let is_busy = self.sandbox.is_some()
            || self.all_slots().any(Slot::is_running)
            || self.false_successes().next().is_some()
            || self
                .in_flight
                .values()
                .any(|entry| !matches!(entry, InFlight::Image(..) | InFlight::Hook(..)));
        is_busy.then(|| {
            self.grace_period(self.desired.as_ref())
                .max(self.sandbox_grace_period())
        })
    }
}
