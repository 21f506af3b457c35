//! Converts a [`PodState`] into a Kubernetes `PodStatus`: phase, conditions, container statuses.
//!
//! A [`Slot`] is the agent's state for one container, and an [`Instance`] is one start of that container.
//!
//! `qosClass` is not set here, because it is already set when the pod is created.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container, ContainerState as ApiState, ContainerStateRunning, ContainerStateTerminated,
    ContainerStateWaiting, ContainerStatus, HostIP, PodCondition, PodIP, PodStatus,
    ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kagero_resource::cache::endings::{CONDITION, ENDED};
use kagero_resource::cache::pods::are_readiness_gates_met;
use kagero_resource::cache::sleep::ASLEEP;
use kagero_resource::request::time::whole_second;

use super::bounds::{
    ALL_MESSAGES_BYTES_MAX, IMAGE_NAME_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MIN,
};
use super::pod::{
    Ending, Instance, PodState, RESIZE_IN_PROGRESS, RESIZE_PENDING, Slot, should_restart,
};
use super::render::{self, NodeInfo, truncated};
use super::types::{Assignment, ContainerState, Exit};

/// A condition that only the pod's node writes.
pub(super) const INITIALIZED: &str = "Initialized";

/// Builds the status to report to the leader.
pub(super) fn status(
    pod_state: &PodState,
    assignment: &Assignment,
    node: &NodeInfo,
    wall_time: Timestamp,
) -> PodStatus {
    let terminal_phase = pod_state.terminal_phase.as_ref();
    let summary = PodStatus {
        message: terminal_phase.and_then(|e| e.message.clone()),
        observed_generation: assignment.pod.metadata.generation,
        phase: terminal_phase.map(|e| e.phase.to_owned()),
        reason: terminal_phase.and_then(|e| e.reason.clone()),
        start_time: Some(api_time(pod_state.started_at)),
        ..PodStatus::default()
    };
    if pod_state.is_rejected() {
        // kubectl would show a waiting container's reason instead of the pod's.
        return summary;
    }
    let context = pod_state.context(assignment, node);
    let host_ips = context.host_ips();
    let previous = pod_state.reported.as_ref().map(|report| &report.status);
    let previous = previous.or(assignment.pod.status.as_ref());
    let has_sandbox = pod_state.sandbox.as_ref().is_some_and(|one| one.running);
    let uses_host_network = context.spec().host_network == Some(true);
    let pod_ips = if has_sandbox || uses_host_network || !pod_state.ips.is_empty() {
        context.pod_ips()
    } else {
        // After a reboot, only the stored status knows the address that the pod had.
        let stored = previous.and_then(|status| status.pod_ips.as_ref());
        let stored = stored.into_iter().flatten();
        stored.map(|address| address.ip.clone()).collect()
    };
    let builder = StatusBuilder::new(pod_state, assignment, node, previous);
    let phase = builder.phase();
    let init: Vec<ContainerStatus> = render::init_containers(assignment)
        .map(|container| builder.init_container_status(container))
        .collect();
    let ephemeral = assignment.ephemeral.iter();
    let ephemeral: Vec<_> = ephemeral
        .map(|container| builder.ordinary_container_status(container))
        .collect();
    PodStatus {
        ephemeral_container_statuses: (!ephemeral.is_empty()).then_some(ephemeral),
        conditions: Some(builder.conditions(phase, wall_time)),
        container_statuses: Some(
            render::main_containers(assignment)
                .map(|container| builder.ordinary_container_status(container))
                .collect(),
        ),
        host_ip: host_ips.first().cloned(),
        host_ips: Some(host_ips.into_iter().map(|ip| HostIP { ip }).collect()),
        init_container_statuses: (!init.is_empty()).then_some(init),
        phase: Some(phase.to_owned()),
        pod_ip: pod_ips.first().cloned(),
        pod_ips: (!pod_ips.is_empty())
            .then(|| pod_ips.into_iter().map(|ip| PodIP { ip }).collect()),
        ..summary
    }
}

/// The pod-level resources in effect; `None` during a resize, or if the pod has no pod-level resources.
pub(super) fn resources(pod_state: &PodState, status: &PodStatus) -> Option<ResourceRequirements> {
    let conditions = status.conditions.iter().flatten();
    let mut names = conditions.map(|condition| condition.type_.as_str());
    let is_resizing = names.any(|name| [RESIZE_PENDING, RESIZE_IN_PROGRESS].contains(&name));
    pod_state
        .pod_level_resources
        .clone()
        .filter(|_| !is_resizing)
}

fn api_time(timestamp: Timestamp) -> Time {
    Time(whole_second(timestamp))
}

/// Builds one status. Values that depend on all containers are computed only once, because a pod may have hundreds of
/// containers.
struct StatusBuilder<'a> {
    pod_state: &'a PodState,
    assignment: &'a Assignment,
    node: &'a NodeInfo,
    /// Names of the init containers that have not finished.
    unfinished_init_containers: Vec<&'a str>,
    /// The maximum size of one container's message, in bytes.
    message_bytes_max: usize,
    /// The status that was last reported.
    previous: Option<&'a PodStatus>,
}

impl<'a> StatusBuilder<'a> {
    fn new(
        pod_state: &'a PodState,
        assignment: &'a Assignment,
        node: &'a NodeInfo,
        previous: Option<&'a PodStatus>,
    ) -> Self {
        let has_main_started = pod_state.has_main_started(assignment);
        let is_past_init = pod_state.stays_ended(assignment) || pod_state.is_dormant();
        let init = render::init_containers(assignment);
        let unfinished_init_containers =
            init.filter(|init| !is_past_init && !pod_state.is_initialized(has_main_started, init));
        let main_count = render::main_containers(assignment).count();
        let container_count = main_count + render::init_containers(assignment).count();
        let bytes_per_container = ALL_MESSAGES_BYTES_MAX / container_count.max(1);
        Self {
            pod_state,
            assignment,
            node,
            unfinished_init_containers: unfinished_init_containers
                .map(|init| init.name.as_str())
                .collect(),
            message_bytes_max: bytes_per_container.clamp(MESSAGE_BYTES_MIN, MESSAGE_BYTES_MAX),
            previous,
        }
    }

    fn slot(&self, container: &Container) -> Option<&Slot> {
        self.pod_state.slot(&container.name)
    }

    /// The phase by the rules of the kubelet's `getPhase`: Pending until all containers have started once, then
    /// Running.
    fn phase(&self) -> &'static str {
        if let Some(terminal_phase) = &self.pod_state.terminal_phase {
            return terminal_phase.phase;
        }
        if !self.is_initialized() {
            return "Pending";
        }
        let mut main_containers = render::main_containers(self.assignment);
        if self.pod_state.is_dormant()
            || main_containers.all(|c| self.slot(c).is_some_and(has_started_once))
        {
            "Running"
        } else {
            "Pending"
        }
    }

    fn is_initialized(&self) -> bool {
        self.unfinished_init_containers.is_empty()
    }

    /// The four conditions that the kubelet always sets, plus the conditions for a resize and for an eviction. The
    /// stored pod keeps its conditions of other types. If you add a type here, also add it to `CONDITIONS` in
    /// `node/leader/session/guard.rs`.
    fn conditions(&self, phase: &str, wall_time: Timestamp) -> Vec<PodCondition> {
        let old = self
            .previous
            .and_then(|status| status.conditions.as_deref());
        let old = old.unwrap_or_default();
        let has_ended = matches!(phase, "Succeeded" | "Failed");
        let completed_reason = (phase == "Succeeded").then_some("PodCompleted");
        let unready = self.unready_containers();
        let ready = unready.is_empty() && !has_ended;
        let gates_pass = are_readiness_gates_met(&self.assignment.pod);
        let containers_ready = if phase == "Failed" {
            ConditionValue {
                is_true: false,
                reason: Some("PodFailed"),
                message: String::new(),
            }
        } else {
            ConditionValue {
                is_true: ready,
                reason: completed_reason.or(Some("ContainersNotReady")),
                message: format!("containers with unready status: [{}]", unready.join(" ")),
            }
        };
        let initialized = ConditionValue {
            is_true: self.is_initialized() || completed_reason.is_some(),
            reason: completed_reason.or(Some("ContainersNotInitialized")),
            message: format!(
                "containers with incomplete status: [{}]",
                self.unfinished_init_containers.join(" ")
            ),
        };
        let pod_ready = if ready && !gates_pass {
            ConditionValue {
                is_true: false,
                reason: Some("ReadinessGatesNotReady"),
                message: "a readiness gate does not hold".to_owned(),
            }
        } else {
            containers_ready.clone()
        };
        let scheduled = ConditionValue {
            is_true: true,
            reason: None,
            message: String::new(),
        };
        let standard_conditions = [
            ("PodScheduled", scheduled),
            (INITIALIZED, initialized),
            (CONDITION, containers_ready),
            ("Ready", pod_ready),
        ];
        let conditions = standard_conditions.iter().map(|(name, value)| {
            let old = old.iter().find(|condition| condition.type_ == *name);
            value.condition(name, old, completed_reason.is_some(), wall_time)
        });
        let mut conditions: Vec<_> = conditions.collect();
        if let Some(reason) = self.pod_state.listener_reason().filter(|_| !has_ended) {
            conditions[1].reason = Some(reason.to_owned());
        }
        self.list_ended_containers(&mut conditions[2]);
        if let Some(fence) = self.pod_state.fence.as_ref().filter(|_| !has_ended) {
            fence.answer(&mut conditions[0]);
        }
        let resize_condition = self.resize_condition().filter(|_| !has_ended);
        for mut condition in resize_condition
            .into_iter()
            .chain(self.eviction_condition())
        {
            let before = old.iter().find(|old| old.type_ == condition.type_);
            let since = before.and_then(|before| before.last_transition_time.clone());
            condition.last_transition_time = Some(since.unwrap_or_else(|| api_time(wall_time)));
            conditions.push(condition);
        }
        conditions
    }

    fn list_ended_containers(&self, condition: &mut PodCondition) {
        let ended = render::main_containers(self.assignment)
            .filter(|it| self.slot(it).is_some_and(Slot::stays_ended));
        let names: Vec<_> = ended.map(|it| it.name.as_str()).collect();
        if !names.is_empty() {
            condition.reason = Some(ENDED.to_owned());
            condition.message = Some(names.join(" "));
        }
    }

    /// If the node has ended the pod: the condition that informs controllers about it.
    fn eviction_condition(&self) -> Option<PodCondition> {
        let terminal_phase = self.pod_state.terminal_phase.as_ref()?;
        let is_disrupted = self.pod_state.is_evicted() || self.pod_state.was_ended_by_halt();
        is_disrupted.then(|| PodCondition {
            type_: "DisruptionTarget".to_owned(),
            status: "True".to_owned(),
            reason: Some("TerminationByKubelet".to_owned()),
            message: terminal_phase.message.clone(),
            ..PodCondition::default()
        })
    }

    /// The condition for a resize that is not yet applied to the containers; `None` if there is no such resize.
    fn resize_condition(&self) -> Option<PodCondition> {
        let condition = |name: &str, reason: Option<&str>, message: Option<&String>| PodCondition {
            type_: name.to_owned(),
            status: "True".to_owned(),
            reason: reason.map(ToOwned::to_owned),
            message: message.map(|message| self.shorten(message)),
            ..PodCondition::default()
        };
        if let Some(postponed) = &self.pod_state.postponed_resize {
            return Some(condition(
                RESIZE_PENDING,
                Some(postponed.reason),
                Some(&postponed.message),
            ));
        }
        let slot_with_pending_resize = |container: &&Container| {
            let slot = self.slot(container)?;
            self.pod_state
                .pending_limits(slot.current.as_ref()?, container)?;
            Some(slot)
        };
        let slot = self
            .long_running_containers()
            .find_map(|container| slot_with_pending_resize(&container))?;
        let error = slot.resize_error.as_ref();
        Some(condition(RESIZE_IN_PROGRESS, error.map(|_| "Error"), error))
    }

    /// The containers that run as long as the pod.
    fn long_running_containers(&self) -> impl Iterator<Item = &Container> {
        let sidecars = render::init_containers(self.assignment).filter(|c| render::is_sidecar(c));
        sidecars.chain(render::main_containers(self.assignment))
    }

    /// The resources of a container that was started. During a resize, these are the previously reported resources. Otherwise
    /// they are the resources in the container's definition.
    fn resources(&self, container: &Container) -> Option<ResourceRequirements> {
        let current = self.slot(container)?.current.as_ref()?;
        let is_postponed = self.pod_state.postponed_resize.is_some();
        if is_postponed || self.pod_state.pending_limits(current, container).is_some() {
            let init = self.previous?.init_container_statuses.iter().flatten();
            let mut statuses = init.chain(self.previous?.container_statuses.iter().flatten());
            return statuses
                .find(|status| status.name == container.name)?
                .resources
                .clone();
        }
        let requested = container.resources.as_ref()?;
        let cpu_and_memory = |amounts: &Option<BTreeMap<String, Quantity>>| {
            let mut amounts = amounts.clone()?;
            amounts.retain(|name, _| ["cpu", "memory"].contains(&name.as_str()));
            (!amounts.is_empty()).then_some(amounts)
        };
        let resources = ResourceRequirements {
            claims: None,
            limits: cpu_and_memory(&requested.limits),
            requests: cpu_and_memory(&requested.requests),
        };
        (resources != ResourceRequirements::default()).then_some(resources)
    }

    fn unready_containers(&self) -> Vec<String> {
        let is_halted = self.pod_state.halt_deadline.is_some();
        // A container that has done its work does not keep requests from the others.
        let has_others = !self.pod_state.stays_ended(self.assignment);
        let is_well = |slot: &Slot, container| {
            self.is_ready(slot, container) || has_others && slot.ending == Ending::Completed
        };
        let empty = Slot::default();
        self.long_running_containers()
            .filter(|c| is_halted || !is_well(self.slot(c).unwrap_or(&empty), c))
            .map(|c| c.name.clone())
            .collect()
    }

    fn is_asleep(&self, slot: &Slot) -> bool {
        self.pod_state.is_dormant() && !slot.stays_ended()
    }

    fn is_ready(&self, slot: &Slot, container: &Container) -> bool {
        if self.is_asleep(slot) {
            self.pod_state.can_be_woken()
        } else {
            slot.is_ready(container) && !slot.is_asleep() && !self.pod_state.has_failed_to_listen()
        }
    }

    fn init_container_status(&self, container: &Container) -> ContainerStatus {
        let is_init = true;
        self.container_status(container, is_init)
    }

    /// The status of a main container or an ephemeral container.
    fn ordinary_container_status(&self, container: &Container) -> ContainerStatus {
        let is_init = false;
        self.container_status(container, is_init)
    }

    fn container_status(&self, container: &Container, is_init: bool) -> ContainerStatus {
        let empty = Slot::default();
        let slot = self.slot(container).unwrap_or(&empty);
        let current = slot.current.as_ref();
        let will_restart = !slot.stays_ended()
            && slot
                .effective_exit_code()
                .is_some_and(|code| should_restart(self.assignment, code, container, is_init));
        let is_ending = self.pod_state.terminal_phase.is_some() || self.pod_state.is_deleted();
        let pending_restart = slot.waiting.as_ref().filter(|_| will_restart && !is_ending);
        let terminated = |instance: &Instance| {
            let exit = instance.exit()?;
            Some(ApiState {
                terminated: Some(self.terminated(instance, exit)),
                ..ApiState::default()
            })
        };
        let is_asleep = self.is_asleep(slot)
            && self
                .long_running_containers()
                .any(|it| it.name == container.name);
        let previous = slot
            .previous
            .as_ref()
            .filter(|it| Some(it.attempt) != slot.slept_attempt);
        let (state, last_state) = match current.map(|c| (c, &c.state)) {
            _ if is_asleep && !self.pod_state.has_obstacle() => (asleep_state(), None),
            _ if is_asleep || slot.is_asleep() && !slot.is_running() && !is_ending => {
                (self.waiting_state(slot), None)
            }
            Some((_, ContainerState::Running { started_at })) if slot.is_up() || is_ending => {
                let running = ContainerStateRunning {
                    started_at: Some(api_time(*started_at)),
                };
                let state = ApiState {
                    running: Some(running),
                    ..ApiState::default()
                };
                (state, previous.and_then(terminated))
            }
            Some((instance, ContainerState::Exited(_))) if pending_restart.is_none() => (
                terminated(instance).unwrap_or_default(),
                previous.and_then(terminated),
            ),
            Some((instance, ContainerState::Exited(_))) => {
                (self.waiting_state(slot), terminated(instance))
            }
            Some((_, ContainerState::Created | ContainerState::Running { .. })) | None => {
                (self.waiting_state(slot), previous.and_then(terminated))
            }
        };
        let resources = self.resources(container);
        let has_succeeded = slot.exit().is_some_and(|exit| exit.code == 0);
        let ready = if is_init && !render::is_sidecar(container) {
            has_succeeded
        } else if is_asleep {
            self.pod_state.can_be_woken()
        } else {
            slot.is_ready(container) && !self.pod_state.has_failed_to_listen()
        };
        ContainerStatus {
            allocated_resources: resources.as_ref().and_then(|all| all.requests.clone()),
            resources,
            container_id: current.and_then(|instance| self.container_id(instance)),
            image: truncated(
                container.image.as_deref().unwrap_or_default(),
                IMAGE_NAME_BYTES_MAX,
            ),
            image_id: current.map_or_else(String::new, |c| {
                truncated(&c.image_id, IMAGE_NAME_BYTES_MAX)
            }),
            last_state: Some(last_state.unwrap_or_default()),
            name: container.name.clone(),
            ready,
            restart_count: i32::try_from(slot.restart_count()).unwrap_or(i32::MAX),
            started: Some(is_asleep || slot.is_started()),
            state: Some(state),
            ..ContainerStatus::default()
        }
    }

    fn container_id(&self, instance: &Instance) -> Option<String> {
        let id = &instance.id;
        (!id.is_empty()).then(|| format!("{}://{id}", self.node.runtime))
    }

    fn waiting_state(&self, slot: &Slot) -> ApiState {
        let has_init_containers = render::init_containers(self.assignment).next().is_some();
        let waiting = match &slot.waiting {
            Some(waiting) => ContainerStateWaiting {
                reason: Some(waiting.reason.to_owned()),
                message: Some(self.shorten(&waiting.message)),
            },
            None => ContainerStateWaiting {
                reason: Some(
                    if has_init_containers {
                        "PodInitializing"
                    } else {
                        "ContainerCreating"
                    }
                    .to_owned(),
                ),
                message: self
                    .pod_state
                    .last_error
                    .as_deref()
                    .map(|last_error| self.shorten(last_error)),
            },
        };
        ApiState {
            waiting: Some(waiting),
            ..ApiState::default()
        }
    }

    /// Truncates a message to the length that fits into the status.
    fn shorten(&self, message: &str) -> String {
        truncated(message, self.message_bytes_max)
    }

    fn terminated(&self, instance: &Instance, exit: &Exit) -> ContainerStateTerminated {
        let default_reason = if exit.code == 0 { "Completed" } else { "Error" };
        ContainerStateTerminated {
            container_id: self.container_id(instance),
            exit_code: exit.code,
            finished_at: Some(api_time(exit.finished_at)),
            message: (!exit.message.is_empty()).then(|| self.shorten(&exit.message)),
            reason: Some(
                exit.reason
                    .clone()
                    .unwrap_or_else(|| default_reason.to_owned()),
            ),
            signal: None,
            // Use 1970-01-01 for a container that never ran, as the kubelet does. Go clients would print a missing time
            // as 0001-01-01.
            started_at: Some(api_time(exit.started_at.unwrap_or(Timestamp::UNIX_EPOCH))),
        }
    }
}

fn asleep_state() -> ApiState {
    let waiting = ContainerStateWaiting {
        reason: Some(ASLEEP.to_owned()),
        message: None,
    };
    ApiState {
        waiting: Some(waiting),
        ..ApiState::default()
    }
}

fn has_started_once(slot: &Slot) -> bool {
    slot.is_up() || slot.exit().is_some()
}

/// A condition's value, with the reason if it is false.
#[derive(Clone)]
struct ConditionValue {
    is_true: bool,
    reason: Option<&'static str>,
    message: String,
}

impl ConditionValue {
    fn condition(
        &self,
        name: &str,
        old: Option<&PodCondition>,
        has_pod_succeeded: bool,
        wall_time: Timestamp,
    ) -> PodCondition {
        let status = if self.is_true { "True" } else { "False" };
        let unchanged = old.filter(|old| old.status == status);
        let since = unchanged.and_then(|old| old.last_transition_time.clone());
        let has_reason =
            !self.is_true || (has_pod_succeeded && self.reason == Some("PodCompleted"));
        PodCondition {
            last_transition_time: Some(since.unwrap_or_else(|| api_time(wall_time))),
            message: (!self.is_true && !has_pod_succeeded && !self.message.is_empty())
                .then(|| self.message.clone()),
            reason: self.reason.filter(|_| has_reason).map(ToOwned::to_owned),
            status: status.to_owned(),
            type_: name.to_owned(),
            ..PodCondition::default()
        }
    }
}
