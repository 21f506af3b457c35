//! Decides the next operations of a pod by comparing its wanted definition with its state.
//!
//! [`PodState::plan`] runs after every input. It never starts an operation that is already in flight, so calling it
//! again changes nothing. Probes and hooks are planned in `watch.rs`.
//!
//! A *unique* pod must never run on two nodes at once, so it runs only while this node has a *lease* from the leader.
//! To *render* is to compute container specs and volume files from the pod's definition.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Container;

use super::super::operation::Operation;
use super::super::render;
use super::super::types::{Assignment, ContainerState, GRACE_DEFAULT, Volume};
use super::slot::{Slot, Waiting};
use super::{FilesState, InFlight, PodState, StepContext, TerminalPhase, should_restart};

/// How many graceful stops may be in flight for one container at the same time.
const STOPS_MAX: usize = 2;
/// The grace period of an evicted pod (the kubelet's `immediateEvictionGracePeriodSeconds`).
const GRACE_EVICTED: Duration = Duration::from_secs(1);

impl PodState {
    /// Starts all operations that are due. `may_kill` allows stopping a pod that the leader does not want. It is true
    /// once the leader has sent its full set of pods.
    pub(crate) fn plan(&mut self, may_kill: bool, step: &mut StepContext<'_>) {
        if self.in_flight.contains(&InFlight::RemovePod)
            || self.gone && !self.restart_if_undeleted(step)
        {
            return;
        }
        self.plan_probes(step);
        let is_fenced_off = self.fence_deadline().is_some_and(|end| end <= step.now);
        if self.has_exclusive_lease(step) && !is_fenced_off {
            self.ran_nowhere_else = true;
        } else {
            self.kill_without_lease(step);
        }
        if self.needs_inventory {
            return;
        }
        let Some(assignment) = self.desired.take() else {
            if may_kill {
                self.remove_stale(step);
                self.terminate(None, step);
            } else if self.halt_deadline.is_some() {
                self.halt(None, step);
            }
            return;
        };
        if self.is_state_known {
            self.judge_exits(&assignment, step.now, step.wall_time);
            self.update_terminal_phase(&assignment, step.wall_time);
            self.remove_stale(step);
            if self.halt_deadline.is_some() {
                self.halt(Some(&assignment), step);
            } else if assignment.pod.metadata.deletion_timestamp.is_some()
                || self.terminal_phase.is_some()
            {
                self.terminate(Some(&assignment), step);
            } else if !self.has_exclusive_lease(step) {
                self.wait_for_lease(&assignment, "at most one pod of this name may run");
            } else if self.fence_start_deadline() <= step.now {
                self.wait_for_lease(&assignment, "its volume may fail over");
            } else if self.runtime_backoff.is_over(step.now) {
                self.clear_lease_wait();
                self.run(&assignment, step);
            }
        }
        self.desired = Some(assignment);
    }

    /// Starts a deleted pod again if the leader sends the pod without a deletion timestamp. This only happens when the
    /// cluster was recovered from a state older than the deletion. The pod's containers are treated as lost. Returns
    /// whether the pod was started again.
    fn restart_if_undeleted(&mut self, step: &StepContext<'_>) -> bool {
        let is_deleted = self.is_deleted();
        let Some(assignment) = self.desired.take_if(|_| !is_deleted) else {
            return false;
        };
        // A pod that was rejected without its definition has no containers, so it would count as succeeded.
        let has_definition = self.definition_bytes.is_some();
        let rejection = self.terminal_phase.take_if(|_| !has_definition);
        *self = Self {
            definition_bytes: self.definition_bytes,
            last_operation_number: self.last_operation_number,
            leased_until: self.leased_until,
            fence: self.fence.take(),
            driver_volumes: self.driver_volumes.take(),
            halt_deadline: self.halt_deadline,
            reads: std::mem::take(&mut self.reads),
            spec_hashes: std::mem::take(&mut self.spec_hashes),
            ..Self::new(self.pod.clone(), step.wall_time)
        };
        self.store_assignment(assignment);
        self.terminal_phase = self.terminal_phase.take().or(rejection);
        self.restore_from_status(step.now, step.wall_time);
        true
    }

    /// Sets `terminal_phase` if the pod will never run again.
    fn update_terminal_phase(&mut self, assignment: &Assignment, wall_time: Timestamp) {
        if self.terminal_phase.is_some() {
            return;
        }
        self.terminal_phase = self
            .phase_if_deadline_exceeded(assignment, wall_time)
            .or_else(|| self.phase_if_init_failed(assignment))
            .or_else(|| self.phase_if_all_ended(assignment));
    }

    fn phase_if_deadline_exceeded(
        &self,
        assignment: &Assignment,
        wall_time: Timestamp,
    ) -> Option<TerminalPhase> {
        let seconds = assignment.pod.spec.as_ref()?.active_deadline_seconds?;
        let deadline = self
            .started_at
            .saturating_add(SignedDuration::from_secs(seconds))
            .expect("adding a duration saturates instead of failing");
        (wall_time >= deadline).then(|| TerminalPhase {
            phase: "Failed",
            reason: Some("DeadlineExceeded".to_owned()),
            message: Some(
                "Pod was active on the node longer than the specified deadline".to_owned(),
            ),
        })
    }

    fn phase_if_init_failed(&self, assignment: &Assignment) -> Option<TerminalPhase> {
        if self.has_main_started(assignment) {
            return None;
        }
        let has_failed_permanently = |init: &Container| {
            let code = self.slot(&init.name).and_then(Slot::effective_exit_code);
            let is_init = true;
            code.is_some_and(|code| code != 0 && !should_restart(assignment, code, init, is_init))
        };
        let has_failed = render::init_containers(assignment).any(has_failed_permanently);
        has_failed.then_some(TerminalPhase {
            phase: "Failed",
            reason: None,
            message: None,
        })
    }

    fn phase_if_all_ended(&self, assignment: &Assignment) -> Option<TerminalPhase> {
        let mut all_succeeded = true;
        for container in render::main_containers(assignment) {
            let code = self.slot(&container.name)?.effective_exit_code()?;
            let is_init = false;
            if should_restart(assignment, code, container, is_init) {
                return None;
            }
            all_succeeded &= code == 0;
        }
        Some(TerminalPhase {
            phase: if all_succeeded { "Succeeded" } else { "Failed" },
            reason: None,
            message: None,
        })
    }

    /// Removes the sandboxes and containers that newer ones have replaced.
    fn remove_stale(&mut self, step: &mut StepContext<'_>) {
        if !self.runtime_backoff.is_over(step.now) {
            return;
        }
        for id in self.stale_sandboxes.clone() {
            self.remove_sandbox(id, step);
        }
        for id in self.stale_containers.clone() {
            self.remove_container(id, step);
        }
    }

    pub(super) fn remove_sandbox(&mut self, id: String, step: &mut StepContext<'_>) {
        let entry = InFlight::RemoveSandbox(id.clone());
        if !self.in_flight.contains(&entry) {
            self.perform(entry, Operation::RemoveSandbox { id }, step);
        }
    }

    pub(super) fn remove_container(&mut self, id: String, step: &mut StepContext<'_>) {
        let entry = InFlight::RemoveContainer(id.clone());
        if !self.in_flight.contains(&entry) {
            self.perform(entry, Operation::RemoveContainer { id }, step);
        }
    }

    /// Stops all containers, sidecars last. Returns whether none runs or starts any more.
    pub(super) fn stop_containers(
        &mut self,
        assignment: Option<&Assignment>,
        grace: Duration,
        step: &mut StepContext<'_>,
    ) -> bool {
        let time_left = self.halt_deadline.map(|end| end.saturating_sub(step.now));
        let grace = time_left.map_or(grace, |time_left| time_left.min(grace));
        let running: Vec<(String, String)> = self.running_containers().collect();
        let init_containers = assignment.into_iter().flat_map(render::init_containers);
        let sidecar_names: BTreeSet<&String> = init_containers
            .filter(|init| render::is_sidecar(init))
            .map(|init| &init.name)
            .collect();
        let (sidecars, regular): (Vec<_>, Vec<_>) = running
            .into_iter()
            .partition(|(name, _)| sidecar_names.contains(name));
        let to_stop = if regular.is_empty() {
            sidecars
        } else {
            regular
        };
        for (_, id) in &to_stop {
            self.stop(id, grace, assignment, step);
        }
        to_stop.is_empty() && !self.has_start_in_flight()
    }

    pub(super) fn has_start_in_flight(&self) -> bool {
        self.in_flight
            .values()
            .any(|entry| matches!(entry, InFlight::Start(_)))
    }

    /// Stops all containers, and removes the sandbox. Returns whether that is done.
    pub(super) fn stop_all(
        &mut self,
        assignment: Option<&Assignment>,
        grace: Duration,
        step: &mut StepContext<'_>,
    ) -> bool {
        let is_sandbox = |entry: &InFlight| matches!(entry, InFlight::Sandbox(..));
        if !self.stop_containers(assignment, grace, step)
            || self.in_flight.values().any(is_sandbox)
            || !self.runtime_backoff.is_over(step.now)
        {
            return false;
        }
        if let Some(sandbox) = &self.sandbox {
            self.remove_sandbox(sandbox.id.clone(), step);
            return false;
        }
        true
    }

    /// Stops the pod. A pod that is deleted or unwanted is then removed completely.
    pub(super) fn terminate(
        &mut self,
        assignment: Option<&Assignment>,
        step: &mut StepContext<'_>,
    ) {
        if !self.stop_all(assignment, self.grace_period(assignment), step) {
            return;
        }
        // An unwanted pod can always be removed from this node. The removal of a deleted pod also tells the leader that
        // the pod runs on no node at all. For a unique pod, this node can be sure of that only with an exclusive lease.
        let should_remove = assignment.is_none_or(|a| {
            a.pod.metadata.deletion_timestamp.is_some() && self.has_exclusive_lease(step)
        });
        if should_remove || self.files_state == FilesState::ToRemove {
            self.remove_from_runtime(step);
        }
    }

    fn remove_from_runtime(&mut self, step: &mut StepContext<'_>) {
        let slots = self.all_slots();
        let instances = slots.flat_map(|slot| [slot.current.as_ref(), slot.previous.as_ref()]);
        let ids: Vec<String> = instances
            .flatten()
            .map(|instance| instance.id.clone())
            .filter(|id| !id.is_empty() && !self.removed_containers.contains(id))
            .collect();
        for id in &ids {
            self.remove_container(id.clone(), step);
        }
        if ids.is_empty() && self.in_flight.is_empty() && !self.holds_driver_volumes() {
            let uid = self.pod.uid.clone();
            self.perform(InFlight::RemovePod, Operation::RemovePod { uid }, step);
        }
    }

    pub(super) fn grace_period(&self, assignment: Option<&Assignment>) -> Duration {
        if self.is_evicted() {
            return GRACE_EVICTED;
        }
        let Some(assignment) = assignment else {
            // The pod was deleted by force, or its object is lost. Do not wait for a grace period that may take hours.
            return self.sandbox_grace_period().min(GRACE_DEFAULT);
        };
        let spec = assignment.pod.spec.as_ref();
        let deletion_grace = assignment.pod.metadata.deletion_grace_period_seconds;
        let seconds = deletion_grace.or_else(|| spec?.termination_grace_period_seconds);
        let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
        seconds.map_or(GRACE_DEFAULT, Duration::from_secs)
    }

    /// The grace period that the pod had when it started.
    pub(super) fn sandbox_grace_period(&self) -> Duration {
        let sandbox = self.sandbox.as_ref();
        sandbox.map_or(GRACE_DEFAULT, |s| Duration::from_secs(s.grace_seconds))
    }

    /// The name and the id of each running container.
    pub(super) fn running_containers(&self) -> impl Iterator<Item = (String, String)> {
        self.slots.iter().filter_map(|(name, slot)| {
            let current = slot.current.as_ref().filter(|c| c.is_running())?;
            Some((name.clone(), current.id.clone()))
        })
    }

    /// Stops a container. If a stop is already in flight, another stop begins only if it would send SIGKILL earlier.
    pub(super) fn stop(
        &mut self,
        id: &str,
        grace: Duration,
        assignment: Option<&Assignment>,
        step: &mut StepContext<'_>,
    ) {
        self.note_stop(id);
        let kill_at = step.now + grace;
        let is_stop = |entry: &&InFlight| matches!(entry, InFlight::Stop(..));
        let kills_early_enough =
            |entry: &InFlight| matches!(entry, InFlight::Stop(_, at) if *at <= kill_at);
        let stops = || self.in_flight.with_target(id).filter(is_stop);
        let is_first_stop = stops().next().is_none();
        // A client may shorten the grace period many times. After `STOPS_MAX` stops, only an immediate kill is added.
        let is_at_limit = !grace.is_zero() && stops().count() >= STOPS_MAX;
        if is_at_limit || stops().any(kills_early_enough) || !self.runtime_backoff.is_over(step.now)
        {
            return;
        }
        // A second stop does not run the preStop hook again, and a kill skips the hook.
        let assignment = assignment.filter(|_| is_first_stop && !grace.is_zero());
        let operation = Operation::StopContainer {
            id: id.to_owned(),
            grace,
            hook: self.pre_stop_check(id, assignment, step.node),
        };
        self.perform(InFlight::Stop(id.to_owned(), kill_at), operation, step);
    }

    /// Starts the pod in stages: volumes and sandbox, init containers, main containers. Returns at the first stage that
    /// is not complete.
    fn run(&mut self, assignment: &Assignment, step: &mut StepContext<'_>) {
        self.show_driver_obstacle(assignment);
        let has_volumes = self.ensure_volumes(assignment, step);
        let has_sandbox = self.ensure_sandbox(assignment, step);
        if !has_volumes || !has_sandbox || !self.obey_sleep(assignment, step) {
            return;
        }
        self.run_ephemeral(assignment, step);
        if self.stays_ended(assignment) {
            return;
        }
        let has_main_started = self.has_main_started(assignment);
        for init in render::init_containers(assignment) {
            let is_sidecar = render::is_sidecar(init);
            if !is_sidecar && (has_main_started || self.has_succeeded(&init.name)) {
                continue;
            }
            let is_init = true;
            self.ensure_container(assignment, init, is_init, step);
            let is_started = self.slot(&init.name).is_some_and(Slot::is_started);
            let may_continue = has_main_started || (is_sidecar && is_started);
            if !may_continue {
                return;
            }
        }
        for container in render::main_containers(assignment) {
            let is_init = false;
            if !self.ensure_container(assignment, container, is_init, step) {
                return;
            }
        }
    }

    /// Whether any main container was started in the current sandbox.
    pub(crate) fn has_main_started(&self, assignment: &Assignment) -> bool {
        let Some(sandbox) = &self.sandbox else {
            return false;
        };
        render::main_containers(assignment).any(|container| {
            let slot = self.slot(&container.name);
            let current = slot.and_then(|slot| slot.current.as_ref());
            current.is_some_and(|c| c.sandbox_id == sandbox.id)
        })
    }

    /// Whether a container ended with exit code 0 in the current sandbox.
    pub(super) fn has_succeeded(&self, name: &str) -> bool {
        let slot = self.slot(name);
        let current = slot.and_then(|slot| slot.current.as_ref());
        let Some((current, sandbox)) = current.zip(self.sandbox.as_ref()) else {
            return false;
        };
        current.sandbox_id == sandbox.id && current.exit().is_some_and(|exit| exit.code == 0)
    }

    /// Renders and writes the volumes if their inputs may have changed. Returns whether they were ever written.
    fn ensure_volumes(&mut self, assignment: &Assignment, step: &mut StepContext<'_>) -> bool {
        let is_writing = |entry: &InFlight| matches!(entry, InFlight::Volumes(_));
        let should_render = self.volumes_dirty && !self.in_flight.values().any(is_writing);
        if should_render && step.render_limiter.may_render(&self.pod.uid) {
            let context = self.context(assignment, step.node);
            // Render only once per change. Rendering a large pod at each step would keep the node busy.
            let (rendered, bytes) = render::volumes(&context);
            step.render_limiter.on_rendered(bytes);
            self.volumes_dirty = false;
            match rendered {
                Ok(volumes) => {
                    let hash = hash_volumes(&volumes);
                    if volumes.is_empty() || self.volumes_hash == Some(hash) {
                        self.volumes_hash = Some(hash);
                        self.last_error = None;
                    } else {
                        // An earlier error stays until this write has succeeded.
                        let pod = self.pod.clone();
                        let operation = Operation::WriteVolumes { pod, volumes };
                        self.perform(InFlight::Volumes(hash), operation, step);
                    }
                }
                Err(error) => {
                    self.last_error = Some(format!("MountVolume.SetUp failed: {error}"));
                }
            }
        }
        self.volumes_hash.is_some()
    }

    /// Starts the sandbox if needed, and returns whether it runs. A dead sandbox is replaced after its containers have
    /// been stopped.
    fn ensure_sandbox(&mut self, assignment: &Assignment, step: &mut StepContext<'_>) -> bool {
        let is_starting = |entry: &InFlight| matches!(entry, InFlight::Sandbox(..));
        if self.in_flight.values().any(is_starting) {
            return false;
        }
        let running_sandbox_id = self.sandbox.as_ref().filter(|sandbox| sandbox.running);
        let running_sandbox_id = running_sandbox_id.map(|sandbox| sandbox.id.clone());
        // A container is orphaned if it still runs although its sandbox is dead or replaced.
        let orphaned_ids = self.all_slots().filter_map(|slot| {
            let current = slot.current.as_ref().filter(|c| c.is_running())?;
            (running_sandbox_id.as_ref() != Some(&current.sandbox_id)).then(|| current.id.clone())
        });
        let orphaned_ids: Vec<String> = orphaned_ids.collect();
        for id in &orphaned_ids {
            self.stop(
                id,
                self.grace_period(Some(assignment)),
                Some(assignment),
                step,
            );
        }
        if !orphaned_ids.is_empty() {
            return false;
        }
        if running_sandbox_id.is_some() {
            return true;
        }
        if let Some(dead_sandbox) = &self.sandbox {
            self.remove_sandbox(dead_sandbox.id.clone(), step);
            return false;
        }
        if self.volumes_hash.is_none() || self.driver_obstacle().is_some() {
            return false;
        }
        if let Some(name) = &step.stopping_writer {
            self.last_error = Some(format!(
                "waiting for pod {name} to end, because it may still write to this pod's volume"
            ));
            return false;
        }
        let attempt = self.sandbox_attempt;
        let context = self.context(assignment, step.node);
        if let Err(error) = render::check_handler(&context) {
            self.last_error = Some(format!("Failed to create pod sandbox: {error}"));
            return false;
        }
        let spec = render::sandbox(&context, &self.pod, attempt);
        let entry = InFlight::Sandbox(attempt, spec.grace_seconds);
        self.perform(entry, Operation::StartSandbox(spec), step);
        false
    }

    /// Starts a container, or records why it waits. Returns whether the next container may start.
    pub(super) fn ensure_container(
        &mut self,
        assignment: &Assignment,
        container: &Container,
        is_init: bool,
        step: &mut StepContext<'_>,
    ) -> bool {
        if self.in_flight.is_starting(&container.name) {
            return !has_post_start(container);
        }
        let slot = self.slots.entry(container.name.clone()).or_default();
        if let Some(current) = &slot.current {
            let has_changed = self.spec_hashes.get(&container.name) != Some(&current.spec_hash);
            let sandbox = self.sandbox.as_ref().map(|sandbox| &sandbox.id);
            let is_in_old_sandbox = sandbox != Some(&current.sandbox_id);
            match &current.state {
                ContainerState::Running { .. } if has_changed || slot.is_asleep() => {
                    let id = current.id.clone();
                    let grace_period = self.grace_period(Some(assignment));
                    self.stop(&id, grace_period, Some(assignment), step);
                    return true;
                }
                ContainerState::Running { .. } => {
                    return self.maintain_running_container(assignment, container, step);
                }
                ContainerState::Created => {
                    let id = current.id.clone();
                    self.remove_container(id, step);
                    return true;
                }
                ContainerState::Exited(_) if slot.stays_ended() => return true,
                ContainerState::Exited(exit) => {
                    // An init container runs once in each sandbox. A container whose definition has changed runs
                    // again, regardless of the restart policy.
                    let must_run_again =
                        has_changed || slot.is_asleep() || (is_init && is_in_old_sandbox);
                    let code = slot.effective_exit_code().unwrap_or(exit.code);
                    if !must_run_again && !should_restart(assignment, code, container, is_init) {
                        return true;
                    }
                    if !must_run_again && !slot.restart_backoff.is_over(step.now) {
                        let message = format!(
                            "back-off {} restarting failed container={} pod={}_{}({})",
                            format_duration(slot.restart_backoff.delay()),
                            container.name,
                            self.pod.name,
                            self.pod.namespace,
                            self.pod.uid
                        );
                        slot.waiting = Some(Waiting {
                            reason: "CrashLoopBackOff",
                            message,
                        });
                        return true;
                    }
                }
            }
        }
        if self.ensure_images(assignment, container, step) {
            self.start(assignment, container, step);
        }
        let name = &container.name;
        let is_starting = self.in_flight.is_pulling(name) || self.in_flight.is_starting(name);
        !(is_starting && has_post_start(container))
    }

    fn start(
        &mut self,
        assignment: &Assignment,
        container: &Container,
        step: &mut StepContext<'_>,
    ) {
        let sandbox = self
            .sandbox
            .as_ref()
            .expect("the sandbox is started before any container");
        let slot = &self.slots[&container.name];
        if slot.has_config_error
            || self.driver_obstacle().is_some()
            || !step.render_limiter.may_render(&self.pod.uid)
        {
            return;
        }
        let attempt = slot.next_attempt();
        let context = self.context(assignment, step.node);
        let (rendered, bytes) =
            render::container(&context, &self.pod, &sandbox.id, container, attempt);
        step.render_limiter.on_rendered(bytes);
        match rendered {
            Ok(mut spec) => {
                let Ok(target_id) = self.target_container_id(assignment, &container.name) else {
                    return;
                };
                spec.target_container_id = target_id;
                let spec = Box::new(spec);
                let entry = InFlight::Start(spec.clone());
                self.perform(entry, Operation::StartContainer(spec), step);
            }
            Err(error) => {
                let slot = self.slots.entry(container.name.clone()).or_default();
                slot.has_config_error = true;
                slot.waiting = Some(Waiting {
                    reason: "CreateContainerConfigError",
                    message: error.to_string(),
                });
            }
        }
    }
}

/// Whether the container has a postStart hook. The following containers wait until that hook has ended.
fn has_post_start(container: &Container) -> bool {
    let lifecycle = container.lifecycle.as_ref();
    lifecycle.is_some_and(|lifecycle| lifecycle.post_start.is_some())
}

/// A hash that changes when the volumes change. Only comparable within this process.
fn hash_volumes(volumes: &[Volume]) -> u64 {
    let mut hasher = DefaultHasher::new();
    volumes.hash(&mut hasher);
    hasher.finish()
}

/// Formats a duration as Go does: `10s`, `1m20s`.
fn format_duration(duration: Duration) -> String {
    match (duration.as_secs() / 60, duration.as_secs() % 60) {
        (0, seconds) => format!("{seconds}s"),
        (minutes, seconds) => format!("{minutes}m{seconds}s"),
    }
}
