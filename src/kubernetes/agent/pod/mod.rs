//! [`PodState`] is the state of one pod on this node, from its sandbox to the end of its last container.
//!
//! `on_inventory` and `on_performed` update the state from the runtime, `plan.rs` decides what to do next, and
//! `../status.rs` turns the state into a `PodStatus`. An *inventory* is the runtime's list of sandboxes and containers.

mod drivers;
mod ended;
mod endings;
mod ephemeral;
mod evicted;
mod failures;
mod fence;
mod halt;
mod images;
mod in_flight;
mod plan;
mod probes;
mod render_limit;
mod resize;
mod restart;
mod sleep;
mod slot;
mod unique;
mod watch;

use ended::{ReportState, terminal_phase_of};
pub(super) use endings::Ending;
use evicted::FilesState;
pub(super) use fence::Enforcement;
use fence::PodFence;
use in_flight::{InFlight, InFlightOperations};
pub(super) use render_limit::RenderLimiter;
use resize::ResizeObstacle;
pub(super) use resize::{RESIZE_IN_PROGRESS, RESIZE_PENDING};
pub(super) use restart::should_restart;
pub(super) use sleep::Order;
use sleep::PodSleep;
pub(super) use slot::{Instance, Slot};

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, ResourceRequirements};
use kagero_csi::mounter::PodVolumes;
use kagero_resource::ObjectKey;
use kagero_resource::cache::pods::{Requests, ephemeral_containers};
use kagero_resource::cache::reads::ReadTarget;
use slot::RetryTimer;

use super::maps::{Data, Maps};
use super::operation::{Action, Operation, Outcome, Report};
use super::render::{self, Context, NodeInfo};
use super::types::{
    Assignment, ContainerRecord, ContainerState, DesiredPod, PodRef, SandboxRecord,
};

/// The state that the methods of [`PodState`] share during one step of the agent.
pub(super) struct StepContext<'a> {
    pub(super) now: Duration,
    pub(super) wall_time: Timestamp,
    pub(super) node: &'a NodeInfo,
    pub(super) last_ticket: &'a mut u64,
    pub(super) actions: &'a mut Vec<Action>,
    /// Whether unique pods (pods that must never run on two nodes at once) may start, because no other node runs them.
    pub(super) may_start_unique: bool,
    pub(super) render_limiter: &'a mut RenderLimiter,
    /// The name of a pod that must end before this pod starts, because it may still write to this pod's volume.
    pub(super) stopping_writer: Option<String>,
}

/// The fields of an [`EventContent`](super::checks::EventContent): whether it is a warning, the reason and the message.
type PendingEvent = (bool, &'static str, String);

/// The final phase of a pod that will not run again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TerminalPhase {
    /// `Succeeded` or `Failed`.
    pub(super) phase: &'static str,
    pub(super) reason: Option<String>,
    pub(super) message: Option<String>,
}

/// One pod on this node.
///
/// Invariants:
/// - At most one operation is in flight for each container, sandbox and container image. The one exception is a second
///   stop of a container, if that stop sends SIGKILL earlier than the first.
/// - Once `terminal_phase` is set, nothing starts any more.
/// - If `gone` is set, neither sandbox nor container is left.
/// - A unique pod that is not tied starts nothing without a lease (a temporary permission from the leader).
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
pub(super) struct PodState {
    pub(super) pod: PodRef,
    /// The definition that the leader wants; `None` if the leader does not want the pod.
    pub(super) desired: Option<Assignment>,
    /// About how much memory `desired` takes; `None` if the node had no room for the definition.
    pub(super) definition_bytes: Option<u64>,
    /// The ConfigMaps and Secrets that `desired` refers to.
    reads: BTreeSet<ReadTarget>,
    /// The Secrets in `imagePullSecrets`, which are the same for all containers; `None` until a pull needs them.
    pull_secrets: Option<Vec<Arc<Data>>>,
    /// The hash of each container in `desired`, by name.
    spec_hashes: BTreeMap<String, String>,
    pub(super) sandbox: Option<SandboxRecord>,
    /// Why the sandbox or the volumes could not be created.
    pub(super) last_error: Option<String>,
    /// Addresses of the newest sandbox.
    pub(super) ips: Vec<IpAddr>,
    /// The containers, by name. Boxed, because a `BTreeMap` always allocates room for at least 11 values.
    pub(super) slots: BTreeMap<String, Box<Slot>>,
    pub(super) terminal_phase: Option<TerminalPhase>,
    pub(super) started_at: Timestamp,
    /// The runtime has removed everything that belongs to the pod.
    pub(super) gone: bool,
    /// The last report to the leader.
    pub(super) reported: Option<Report>,
    /// Whether more reports are needed, and what was dropped to save memory (see `ended.rs`).
    report_state: ReportState,
    /// The CPU and memory that the node has allocated to the pod.
    allocated: Option<Requests>,
    /// The resources that the pod's current definition requests.
    requested: Option<Requests>,
    /// The pod-level resources (`spec.resources`).
    pub(super) pod_level_resources: Option<ResourceRequirements>,
    /// Why the node has not allocated the requested resources.
    pub(super) postponed_resize: Option<ResizeObstacle>,
    files_state: FilesState,
    sandbox_attempt: u32,
    /// The ids of sandboxes that a newer sandbox has replaced. They must be removed.
    stale_sandboxes: BTreeSet<String>,
    stale_containers: BTreeSet<String>,
    /// The ids of containers that the runtime has removed, but that are still in `slots`.
    removed_containers: BTreeSet<String>,
    in_flight: InFlightOperations,
    runtime_backoff: RetryTimer,
    /// The volumes must be rendered again, which means computed from the pod's definition.
    volumes_dirty: bool,
    volumes_hash: Option<u64>,
    /// An inventory has shown the pod's state, so that its status can be reported.
    is_state_known: bool,
    /// The agent's `ended_operation_count` when this pod's last operation ended. Older inventories are ignored.
    last_operation_number: u64,
    /// A stop has ended, so the containers' states are unknown until the next inventory.
    needs_inventory: bool,
    /// When a unique pod's lease ends; `None` if it never had one here, or lost it.
    pub(super) leased_until: Option<Duration>,
    /// For a unique pod: the pod cannot have run on another node, because this node has held a lease without a gap
    /// since it started the pod.
    pub(super) ran_nowhere_else: bool,
    /// The pod is unique, but needs no lease (see `unique.rs`).
    pub(super) is_tied: bool,
    /// Set if one of its volumes has a lease.
    pub(super) fence: Option<Box<PodFence>>,
    /// Set once it has a part in sleep.
    pub(super) sleep: Option<Box<PodSleep>>,
    /// Set if storage drivers have volumes for it.
    driver_volumes: Option<Box<PodVolumes>>,
    /// Set once the node stops its pods (see `halt.rs`): when the containers are killed at the latest.
    pub(super) halt_deadline: Option<Duration>,
    /// Events to write in the next step.
    pending_events: Vec<PendingEvent>,
    /// The earliest time to repeat the kill of a unique pod that has no lease.
    next_kill_at: Duration,
}

impl PodState {
    /// A pod without any known state.
    pub(super) fn new(pod: PodRef, wall_time: Timestamp) -> Self {
        Self {
            pod,
            desired: None,
            definition_bytes: Some(0),
            reads: BTreeSet::new(),
            pull_secrets: None,
            spec_hashes: BTreeMap::new(),
            sandbox: None,
            last_error: None,
            ips: Vec::new(),
            slots: BTreeMap::new(),
            terminal_phase: None,
            started_at: wall_time,
            gone: false,
            reported: None,
            report_state: ReportState::Open(None),
            files_state: FilesState::default(),
            sandbox_attempt: 0,
            stale_sandboxes: BTreeSet::new(),
            stale_containers: BTreeSet::new(),
            removed_containers: BTreeSet::new(),
            in_flight: InFlightOperations::default(),
            runtime_backoff: RetryTimer::quick(),
            volumes_dirty: true,
            volumes_hash: None,
            is_state_known: false,
            allocated: None,
            requested: None,
            pod_level_resources: None,
            postponed_resize: None,
            last_operation_number: 0,
            needs_inventory: false,
            leased_until: None,
            ran_nowhere_else: false,
            is_tied: false,
            fence: None,
            sleep: None,
            driver_volumes: None,
            halt_deadline: None,
            pending_events: Vec::new(),
            next_kill_at: Duration::ZERO,
        }
    }

    /// Stores the definition that the leader wants.
    pub(super) fn set_desired(&mut self, wanted: DesiredPod, maps: &Maps) {
        (self.reads, self.spec_hashes) = (wanted.reads, wanted.spec_hashes);
        let mut assignment = Assignment {
            ephemeral: ephemeral_containers(&wanted.pod),
            pod: wanted.pod,
            ..Assignment::default()
        };
        let is_admitted = |container: &Container| self.spec_hashes.contains_key(&container.name);
        assignment.ephemeral.retain(is_admitted);
        assignment.set_referenced(maps.lookup(&self.reads));
        self.add_driver_folders(&mut assignment);
        self.store_assignment(assignment);
        self.definition_bytes = wanted.lack_of_room.is_none().then_some(wanted.bytes);
        if let Some((requested, used, capacity)) = wanted.lack_of_room
            && self.terminal_phase.is_none()
        {
            self.reject("definitions", requested, used, capacity);
        }
    }

    /// Updates the pod's ConfigMaps, Secrets and claims if it refers to any of `changed`. Returns whether it does.
    pub(super) fn on_maps_changed(&mut self, changed: &BTreeSet<ReadTarget>, maps: &Maps) -> bool {
        let is_affected = !self.reads.is_disjoint(changed);
        if is_affected && let Some(assignment) = &mut self.desired {
            // A pod may refer to thousands of objects, so only the changed ones are looked up.
            let mut referenced = assignment.take_referenced();
            maps.copy_to(&mut referenced, self.reads.intersection(changed));
            assignment.set_referenced(referenced);
            self.request_rendering();
        }
        is_affected
    }

    fn store_assignment(&mut self, assignment: Assignment) {
        if self.desired.is_none()
            && let Some(status) = &assignment.pod.status
        {
            if let Some(start) = &status.start_time {
                self.started_at = start.0;
            }
            self.terminal_phase = terminal_phase_of(status);
        }
        // Most updates need no rendering, because they only contain the status that this node has reported.
        let old = self.desired.as_ref();
        let has_changed = old.is_none_or(|old| !render::renders_the_same(old, &assignment));
        if has_changed {
            self.update_requests(&assignment);
        }
        self.update_sleep(&assignment);
        self.desired = Some(assignment);
        self.report_state.on_definition_stored();
        if has_changed {
            self.request_rendering();
        }
    }

    /// Stores the sandbox's addresses. Rendered files may contain them.
    fn set_ips(&mut self, ips: &[IpAddr]) {
        if self.ips != ips {
            self.ips = ips.to_vec();
            self.volumes_dirty = true;
        }
    }

    /// Requests that volumes and containers are rendered again, because their inputs may have changed.
    fn request_rendering(&mut self) {
        self.pull_secrets = None;
        self.volumes_dirty = true;
        for slot in self.slots.values_mut() {
            slot.has_config_error = false;
        }
    }

    /// The number of containers in the pod's definition.
    pub(super) fn container_count(&self) -> u64 {
        self.spec_hashes.len() as u64
    }

    /// Whether the pod counts towards the node's limit of pods.
    pub(super) fn is_active(&self) -> bool {
        self.desired.is_some() && self.terminal_phase.is_none() && !self.gone
    }

    /// Whether the pod is being deleted.
    pub(super) fn is_deleted(&self) -> bool {
        let assignment = self.desired.as_ref();
        assignment.is_some_and(|a| a.pod.metadata.deletion_timestamp.is_some())
    }

    /// Whether the pod is meant to end, but still has a container that runs or is being started.
    pub(super) fn is_stopping(&self) -> bool {
        let is_start = |entry: &InFlight| matches!(entry, InFlight::Start(_));
        (!self.is_active() || self.is_deleted())
            && (self.all_slots().any(Slot::is_running) || self.in_flight.values().any(is_start))
    }

    /// Whether the pod may use this claim. A pod whose definition never reached this process may use any claim of its
    /// namespace.
    pub(super) fn may_use_claim(&self, claim: &ObjectKey) -> bool {
        let is_unknown = self.desired.is_none() && self.spec_hashes.is_empty();
        self.pod.namespace == claim.namespace
            && (is_unknown || self.reads.contains(&ReadTarget::Claim(claim.clone())))
    }

    /// Whether the pod is completely removed and the leader no longer wants it.
    pub(super) fn is_forgettable(&self) -> bool {
        self.gone && self.desired.is_none()
    }

    pub(super) fn context<'a>(
        &'a self,
        assignment: &'a Assignment,
        node: &'a NodeInfo,
    ) -> Context<'a> {
        Context {
            assignment,
            node,
            ips: &self.ips,
        }
    }

    /// Whether an init container has finished or, if it is a sidecar, has started. The caller passes the result of
    /// [`Self::has_main_started`], so that the main containers are not scanned again for each init container.
    pub(super) fn is_initialized(&self, has_main_started: bool, init: &Container) -> bool {
        let Some(slot) = self.slot(&init.name) else {
            return false;
        };
        if has_main_started {
            return true;
        }
        if render::is_sidecar(init) {
            return slot.is_started() || (self.terminal_phase.is_some() && slot.current.is_some());
        }
        let has_succeeded = slot.exit().is_some_and(|exit| exit.code == 0);
        has_succeeded && (self.sandbox.is_none() || self.has_succeeded(&init.name))
    }

    /// Updates the state from the runtime's sandboxes and containers of this pod. `ended_operation_count` is the number
    /// of operations that had ended when the listing began. Returns false if the listing is outdated.
    pub(super) fn on_inventory(
        &mut self,
        ended_operation_count: u64,
        sandboxes: Vec<SandboxRecord>,
        containers: Vec<ContainerRecord>,
        now: Duration,
        wall_time: Timestamp,
    ) -> bool {
        if ended_operation_count < self.last_operation_number {
            return false;
        }
        self.needs_inventory = false;
        if self.report_state == ReportState::Final && !self.is_unchanged_in(&sandboxes, &containers)
        {
            self.report_state = ReportState::Open(None);
        }
        self.observe_sandboxes(sandboxes);
        self.observe_containers(containers, now, wall_time);
        if !self.is_state_known {
            self.restore_from_status(now, wall_time);
        }
        true
    }

    fn observe_sandboxes(&mut self, mut sandboxes: Vec<SandboxRecord>) {
        let is_starting = |entry: &InFlight| matches!(entry, InFlight::Sandbox(..));
        if self.in_flight.values().any(is_starting) {
            return;
        }
        sandboxes.sort_by_key(|sandbox| (sandbox.running, sandbox.attempt));
        self.sandbox = sandboxes.pop();
        self.stale_sandboxes = sandboxes.into_iter().map(|sandbox| sandbox.id).collect();
        if let Some(sandbox) = &self.sandbox {
            self.sandbox_attempt = self.sandbox_attempt.max(sandbox.attempt + 1);
            let ips = sandbox.ips.clone();
            if !ips.is_empty() {
                self.set_ips(&ips);
            }
        }
    }

    fn observe_containers(
        &mut self,
        mut containers: Vec<ContainerRecord>,
        now: Duration,
        wall_time: Timestamp,
    ) {
        let present_ids: BTreeSet<String> = containers.iter().map(|c| c.id.clone()).collect();
        self.stale_containers.retain(|id| present_ids.contains(id));
        containers.sort_by_key(|container| container.attempt);
        for container in containers {
            if self.in_flight.is_starting(&container.name)
                || self.stale_containers.contains(&container.id)
            {
                continue;
            }
            let slot = self.slots.entry(container.name.clone()).or_default();
            let is_older = |i: &Instance| container.attempt < i.attempt && container.id != i.id;
            if slot.current.as_ref().is_some_and(is_older) {
                let is_previous = slot.previous.as_ref().is_none_or(|p| p.id == container.id);
                if is_previous {
                    slot.previous = Some(container.into());
                } else {
                    self.stale_containers.insert(container.id);
                }
                continue;
            }
            if let Some(old) = slot.on_observed(container.into(), now) {
                self.stale_containers.insert(old.id);
            }
        }
        for (name, slot) in &mut self.slots {
            let is_lost = slot
                .current
                .as_ref()
                .is_some_and(|c| !present_ids.contains(&c.id));
            if is_lost && !self.in_flight.is_starting(name) {
                slot.on_vanished(now, wall_time);
            }
        }
    }

    /// Called with the first inventory. If the pod's status shows a container as started, but the runtime does not have
    /// that container, the container is recorded as ended.
    pub(super) fn restore_from_status(&mut self, now: Duration, wall_time: Timestamp) {
        let Some(assignment) = &self.desired else {
            return;
        };
        self.is_state_known = true;
        let (own, pod) = (self.sleep.as_deref_mut(), &assignment.pod);
        let Some(status) = &pod.status else {
            return Self::restore_sleep(own, &mut self.slots, pod, &[]);
        };
        let statuses = |list: &Option<Vec<ContainerStatus>>| list.clone().unwrap_or_default();
        let mut stored_statuses = statuses(&status.init_container_statuses);
        stored_statuses.extend(statuses(&status.container_statuses));
        stored_statuses.extend(statuses(&status.ephemeral_container_statuses));
        Self::restore_sleep(own, &mut self.slots, pod, &stored_statuses);
        let containers = render::init_containers(assignment);
        let containers = containers.chain(render::main_containers(assignment));
        for container in containers.chain(&assignment.ephemeral) {
            let slot = self.slots.entry(container.name.clone()).or_default();
            let status = stored_statuses
                .iter()
                .find(|status| status.name == container.name);
            if let (None, Some(status)) = (&slot.current, status) {
                let hash = self.spec_hashes.get(&container.name).cloned();
                slot.restore_from_status(status, hash.unwrap_or_default(), now, wall_time);
            }
            if let Some(status) = status {
                slot.restore_ending(&assignment.pod, status);
            }
        }
    }

    /// The container with this name.
    pub(super) fn slot(&self, name: &str) -> Option<&Slot> {
        self.slots.get(name).map(Box::as_ref)
    }

    /// All containers of the pod.
    pub(super) fn all_slots(&self) -> impl Iterator<Item = &Slot> {
        self.slots.values().map(Box::as_ref)
    }

    /// An operation of this pod has ended. `ended_operation_count` counts the ended operations of all pods, including
    /// this one. Returns whether the pod needs a new inventory before it can continue.
    pub(super) fn on_performed(
        &mut self,
        ticket: u64,
        ended_operation_count: u64,
        outcome: Outcome,
        now: Duration,
        wall_time: Timestamp,
    ) -> bool {
        let Some(entry) = self.in_flight.remove(ticket) else {
            return false;
        };
        if outcome == Outcome::Skipped {
            return false;
        }
        self.last_operation_number = ended_operation_count;
        if self.report_state == ReportState::Final {
            self.report_state = ReportState::Open(None);
        }
        if let Outcome::Failed { failure, message } = outcome {
            self.on_failed(entry, failure, message, now, wall_time);
            return true;
        }
        let mut should_relist = false;
        match (entry, outcome) {
            (InFlight::Volumes(hash), _) => {
                self.volumes_hash = Some(hash);
                self.last_error = None;
            }
            (InFlight::Sandbox(attempt, grace_seconds), Outcome::SandboxStarted { id, ips }) => {
                self.on_sandbox_started(SandboxRecord {
                    id,
                    pod: self.pod.clone(),
                    attempt,
                    running: true,
                    ips,
                    created_at: wall_time,
                    grace_seconds,
                });
            }
            (InFlight::RemoveSandbox(id), _) => {
                self.stale_sandboxes.remove(&id);
                self.sandbox.take_if(|sandbox| sandbox.id == id);
            }
            (InFlight::Image(container, image), Outcome::ImageReady { image_id }) => {
                let slot = self.slots.entry(container).or_default();
                slot.pull_backoff.reset();
                slot.waiting.take_if(|waiting| waiting.is_image_error());
                slot.images.insert(image, image_id);
            }
            (InFlight::Start(spec), Outcome::ContainerStarted { id, started_at }) => {
                self.runtime_backoff.reset();
                self.on_start_attempt(&spec, id, ContainerState::Running { started_at }, now);
            }
            (InFlight::Stop(..), _) => {
                self.needs_inventory = true;
                should_relist = true;
            }
            (InFlight::RemoveContainer(id), _) => self.on_removed(&id),
            (InFlight::RemovePod, _) => self.gone = !self.finish_freeing_disk(),
            (InFlight::Hook(name, id), _) => self.on_hook_ended(&name, &id, None),
            (InFlight::Resize(name, id, limits), _) => self.on_resized(&name, &id, limits),
            (entry, outcome) => panic!("{entry:?} cannot end as {outcome:?}"),
        }
        should_relist
    }

    fn on_sandbox_started(&mut self, sandbox: SandboxRecord) {
        self.last_error = None;
        self.runtime_backoff.reset();
        self.set_ips(&sandbox.ips);
        self.note_new_sandbox();
        self.sandbox_attempt = sandbox.attempt + 1;
        let old = self.sandbox.replace(sandbox);
        self.stale_sandboxes.extend(old.map(|sandbox| sandbox.id));
    }

    fn on_start_attempt(
        &mut self,
        spec: &super::types::ContainerSpec,
        id: String,
        state: ContainerState,
        now: Duration,
    ) {
        let slot = self.slots.entry(spec.name.clone()).or_default();
        let instance = Instance {
            id,
            attempt: spec.attempt,
            sandbox_id: spec.sandbox_id.clone(),
            spec_hash: spec.spec_hash.clone(),
            limits: Some(spec.limits),
            image: spec.image.clone(),
            image_id: slot.images.get(&spec.image).cloned().unwrap_or_default(),
            state,
        };
        let old = slot.on_started(instance, now);
        let old = old.map(|old| old.id).filter(|id| !id.is_empty());
        self.stale_containers.extend(old);
    }

    fn on_removed(&mut self, id: &str) {
        self.stale_containers.remove(id);
        for slot in self.slots.values_mut() {
            slot.current
                .take_if(|c| c.id == id && c.state == ContainerState::Created);
            let instances = [slot.current.as_ref(), slot.previous.as_ref()];
            if instances.into_iter().flatten().any(|c| c.id == id) {
                // The container stays in the pod's status, although the runtime has removed it.
                self.removed_containers.insert(id.to_owned());
            }
        }
    }

    fn perform(&mut self, entry: InFlight, operation: Operation, step: &mut StepContext<'_>) {
        *step.last_ticket += 1;
        let ticket = *step.last_ticket;
        step.render_limiter
            .hold_bytes(ticket, &self.pod.uid, operation.bytes());
        self.in_flight.insert(ticket, entry);
        step.actions.push(Action::Perform {
            ticket,
            uid: self.pod.uid.clone(),
            operation,
        });
    }
}
