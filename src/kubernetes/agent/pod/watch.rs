//! Watches a pod's running containers: runs their probes when they are due, runs their hooks, and stops a container
//! whose probe or postStart hook has failed. A [`Slot`] is the agent's state for one container of the pod.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, LifecycleHandler};
use kagero_resource::cache::sleep;

use super::super::checks::{Check, EventContent, PlannedProbe, ProbeKind, Verdict};
use super::super::operation::{Action, Operation};
use super::super::render::{self, Context, NodeInfo};
use super::super::types::{Assignment, ContainerState, EXIT_CODE_UNKNOWN};
use super::probes::{Fault, ProbeTracker, probe_spec};
use super::{InFlight, Instance, PodState, Slot, StepContext, should_restart};

/// The timeout of a probe that sets no `timeoutSeconds` (Kubernetes' default).
const PROBE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
/// The longest message of an Event, in bytes (Kubernetes' `NoteLengthLimit`). Messages are truncated to this length,
/// because a probe's command may print 10 KB.
const EVENT_MESSAGE_BYTES_MAX: usize = 1_024;
/// How long a deleted pod goes on serving before SIGTERM. Its node learns of the deletion before the other nodes learn
/// that its endpoint is gone, and many servers drop their requests at the signal.
const ENDPOINT_REMOVAL_WAIT: Duration = Duration::from_secs(1);

fn post_start_hook(container: &Container) -> Option<&LifecycleHandler> {
    container.lifecycle.as_ref()?.post_start.as_ref()
}

impl Slot {
    /// Whether the container runs and its postStart hook has ended. Until then, the status shows it as being created.
    pub(crate) fn is_up(&self) -> bool {
        self.is_running()
            && self
                .tracker
                .as_ref()
                .is_none_or(|tracker| tracker.post_start_done)
    }

    /// Whether the container is up (see [`Self::is_up`]), and its startup probe has succeeded.
    pub(crate) fn is_started(&self) -> bool {
        self.is_up() && self.tracker.as_ref().is_none_or(|tracker| tracker.started)
    }

    /// Whether the container is ready for requests.
    pub(crate) fn is_ready(&self, container: &Container) -> bool {
        let tracker = self.tracker.as_ref();
        let passes_probe = tracker.is_some_and(|tracker| tracker.is_ready(container));
        self.is_started() && (passes_probe || container.readiness_probe.is_none())
    }

    /// The exit code that the restart policy is applied to. A container that was stopped because a probe or a hook had
    /// failed counts as failed, whatever its own exit code is.
    pub(crate) fn effective_exit_code(&self) -> Option<i32> {
        let code = self.exit()?.code;
        let has_fault = |tracker: &ProbeTracker| tracker.fault.is_some();
        let was_stopped_for_fault = self.tracker.as_ref().is_some_and(has_fault);
        Some(if was_stopped_for_fault && code == 0 {
            EXIT_CODE_UNKNOWN
        } else {
            code
        })
    }
}

impl PodState {
    /// Plans the probes that begin within the next second.
    pub(super) fn plan_probes(&mut self, step: &mut StepContext<'_>) {
        let Some(assignment) = self.desired.as_ref().filter(|_| self.is_state_known) else {
            return;
        };
        let is_terminating = assignment.pod.metadata.deletion_timestamp.is_some()
            || self.terminal_phase.is_some()
            || self.halt_deadline.is_some();
        let is_waking = self.is_dormant();
        let context = Context {
            assignment,
            node: step.node,
            ips: &self.ips,
        };
        let status = assignment.pod.status.as_ref();
        let statuses = status.into_iter().flat_map(|status| {
            let init = status.init_container_statuses.iter().flatten();
            init.chain(status.container_statuses.iter().flatten())
        });
        for container in probed_containers(assignment) {
            let slot = self.slots.get_mut(&container.name);
            let Some(slot) = slot.filter(|slot| !slot.is_asleep()) else {
                continue;
            };
            let Some(Instance { id, state, .. }) = &slot.current else {
                continue;
            };
            let ContainerState::Running { started_at } = state else {
                continue;
            };
            let tracked_id = slot.tracker.as_ref().map(|tracker| &tracker.id);
            if tracked_id != Some(id) {
                let stored = statuses
                    .clone()
                    .find(|status| status.name == container.name);
                let stored = stored.filter(|status| !sleep::is_asleep(status));
                let mut tracker =
                    ProbeTracker::new(id, container, stored, *started_at, step.now, step.wall_time);
                if is_waking {
                    tracker.hurry(step.now);
                }
                slot.tracker = Some(tracker);
            }
            let Some(tracker) = slot
                .tracker
                .as_mut()
                .filter(|tracker| tracker.post_start_done)
            else {
                continue;
            };
            for (kind, at) in tracker.plan_due(container, is_terminating, step.now) {
                let Some(probe) = probe_spec(container, kind) else {
                    continue;
                };
                let timeout = probe
                    .timeout_seconds
                    .and_then(|seconds| u64::try_from(seconds).ok());
                match render::probe(&context, container, probe) {
                    Ok(check) => step.actions.push(Action::Probe(Box::new(PlannedProbe {
                        uid: self.pod.uid.clone(),
                        container: container.name.clone(),
                        id: id.clone(),
                        kind,
                        at,
                        timeout: timeout.map_or(PROBE_TIMEOUT_DEFAULT, Duration::from_secs),
                        check,
                    }))),
                    Err(reason) => {
                        let verdict = Verdict::Errored(reason);
                        tracker.on_probed(container, kind, &verdict, step.now);
                        self.pending_events.extend(probe_event(kind, &verdict, 1));
                    }
                }
            }
        }
    }

    /// Records a probe's result. Returns whether the pod must be planned again before the next tick.
    pub(crate) fn on_probed(
        &mut self,
        planned_probe: &PlannedProbe,
        verdict: &Verdict,
        now: Duration,
    ) -> bool {
        let Some(assignment) = &self.desired else {
            return false;
        };
        let container = probed_containers(assignment)
            .find(|container| container.name == planned_probe.container);
        let slot = self.slots.get_mut(&planned_probe.container);
        let tracker = slot
            .filter(|slot| !slot.is_asleep())
            .and_then(|slot| slot.tracker.as_mut());
        let tracker = tracker.filter(|tracker| tracker.id == planned_probe.id);
        let Some((container, tracker)) = container.zip(tracker) else {
            return false;
        };
        let state =
            |tracker: &ProbeTracker| (tracker.started, tracker.is_ready(container), tracker.fault);
        let (before, fault_before) = (state(tracker), tracker.fault);
        let streak = tracker.on_probed(container, planned_probe.kind, verdict, now);
        self.pending_events.extend(probe_event(
            planned_probe.kind,
            verdict,
            streak.unwrap_or(1),
        ));
        let after = state(tracker);
        if tracker.fault != fault_before {
            let name = &container.name;
            let is_init = render::is_sidecar(container);
            let suffix = if should_restart(assignment, EXIT_CODE_UNKNOWN, container, is_init) {
                ", will be restarted"
            } else {
                ""
            };
            let kind = planned_probe.kind.name().to_lowercase();
            let message = format!("Container {name} failed {kind} probe{suffix}");
            let is_warning = false;
            self.pending_events.push((is_warning, "Killing", message));
        }
        before != after || streak == Some(0) || !self.pending_events.is_empty()
    }

    /// Maintains a running container: applies new limits, runs the postStart hook, and stops the container if a probe
    /// or the hook has failed.
    ///
    /// Returns whether the next container may start. The kubelet starts containers one by one, and some pods use a
    /// postStart hook to delay their other containers.
    pub(super) fn maintain_running_container(
        &mut self,
        assignment: &Assignment,
        container: &Container,
        step: &mut StepContext<'_>,
    ) -> bool {
        self.resize(container, step);
        let slot = self.slot(&container.name);
        let Some(tracker) = slot.and_then(|slot| slot.tracker.as_ref()) else {
            return true;
        };
        let id = tracker.id.clone();
        if let Some(fault) = tracker.fault {
            let probe = match fault {
                Fault::Probe(kind) => probe_spec(container, kind),
                Fault::PostStart => None,
            };
            let probe_grace = probe.and_then(|probe| probe.termination_grace_period_seconds);
            let probe_grace = probe_grace.and_then(|seconds| u64::try_from(seconds).ok());
            let grace = probe_grace
                .map_or_else(|| self.grace_period(Some(assignment)), Duration::from_secs);
            self.stop(&id, grace, Some(assignment), step);
            return true;
        }
        let Some(hook) = post_start_hook(container).filter(|_| !tracker.post_start_done) else {
            return true;
        };
        let in_flight_hook = InFlight::Hook(container.name.clone(), id.clone());
        if !self.in_flight.contains(&in_flight_hook) {
            match render::hook(&self.context(assignment, step.node), container, hook) {
                Ok(check) => {
                    let check = Box::new(check);
                    self.perform(in_flight_hook, Operation::RunHook { id, check }, step);
                }
                Err(reason) => self.on_hook_ended(&container.name, &id, Some(&reason)),
            }
        }
        false
    }

    /// Called when a postStart hook has ended, with the reason if it failed.
    pub(super) fn on_hook_ended(&mut self, container: &str, id: &str, failure: Option<&str>) {
        let slot = self.slots.get_mut(container);
        let tracker = slot.and_then(|slot| slot.tracker.as_mut());
        let Some(tracker) = tracker.filter(|tracker| tracker.id == id) else {
            return;
        };
        match failure {
            None => tracker.post_start_done = true,
            Some(reason) => {
                tracker.fault = Some(Fault::PostStart);
                let message = format!("PostStartHook failed: {reason}");
                let is_warning = true;
                self.pending_events
                    .push((is_warning, "FailedPostStartHook", message));
            }
        }
    }

    /// Renders the preStop hook of a running container. Without a hook, it may have to wait for [`ENDPOINT_REMOVAL_WAIT`].
    pub(super) fn pre_stop_check(
        &self,
        id: &str,
        assignment: Option<&Assignment>,
        node: &NodeInfo,
    ) -> Option<Box<Check>> {
        let assignment = assignment?;
        let has_id = |container: &&Container| {
            let slot = self.slot(&container.name);
            let current = slot.and_then(|slot| slot.current.as_ref());
            current.is_some_and(|current| current.id == id)
        };
        let container = probed_containers(assignment).find(has_id)?;
        let lifecycle = container.lifecycle.as_ref();
        let Some(hook) = lifecycle.and_then(|lifecycle| lifecycle.pre_stop.as_ref()) else {
            let must_wait = !render::is_sidecar(container) && self.may_get_requests(assignment);
            return must_wait.then(|| Box::new(Check::Sleep(ENDPOINT_REMOVAL_WAIT)));
        };
        let check = render::hook(&self.context(assignment, node), container, hook);
        // Like Kubernetes, stop the container without the hook if the hook cannot be run.
        check.ok().map(Box::new)
    }

    /// Whether a deleted or halted pod passes a readiness probe, and has the time to wait until requests for it have ceased.
    fn may_get_requests(&self, assignment: &Assignment) -> bool {
        let passes_probe = |container: &Container| {
            let slot = self.slot(&container.name);
            container.readiness_probe.is_some() && slot.is_some_and(|slot| slot.is_ready(container))
        };
        (assignment.pod.metadata.deletion_timestamp.is_some() || self.halt_deadline.is_some())
            && self.grace_period(Some(assignment)) > 2 * ENDPOINT_REMOVAL_WAIT
            && probed_containers(assignment).any(passes_probe)
    }

    /// Adds an action to `actions` for each Kubernetes Event that has not been written yet.
    pub(crate) fn emit_events(&mut self, actions: &mut Vec<Action>) {
        for (is_warning, reason, message) in std::mem::take(&mut self.pending_events) {
            actions.push(Action::WriteEvent(Box::new(EventContent {
                pod: self.pod.clone(),
                is_warning,
                reason,
                message: render::truncated(&message, EVENT_MESSAGE_BYTES_MAX),
            })));
        }
    }
}

/// The containers that may have probes and hooks: all but ordinary init containers.
pub(super) fn probed_containers(assignment: &Assignment) -> impl Iterator<Item = &Container> {
    let init = render::init_containers(assignment).filter(|init| render::is_sidecar(init));
    init.chain(render::main_containers(assignment))
}

/// The Event for a probe's result, if any. `streak` is how many times in a row the probe has had this result. Only the
/// first, second, fourth, eighth … failure is reported. Similarly, Kubernetes counts repeated Events instead of storing
/// each one.
fn probe_event(kind: ProbeKind, verdict: &Verdict, streak: u32) -> Option<super::PendingEvent> {
    let kind = kind.name();
    let (reason, text) = match verdict {
        Verdict::Succeeded => return None,
        Verdict::Warned(text) => ("ProbeWarning", format!("{kind} probe warning: {text}")),
        Verdict::Failed(text) => ("Unhealthy", format!("{kind} probe failed: {text}")),
        Verdict::Errored(text) => {
            let text = format!("{kind} probe errored and resulted in unknown state: {text}");
            ("Unhealthy", text)
        }
    };
    let is_warning = true;
    streak
        .is_power_of_two()
        .then_some((is_warning, reason, text))
}
