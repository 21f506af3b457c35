//! One pod's part in sleep. `node/sleep.rs` gives the orders.
//!
//! A pod is *dormant* from the first stop for its sleep until it is ready again, or has failed to wake. All that time its
//! status says that it is ready and that its containers are asleep. The status also tells the node's next process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kagero_resource::cache::pods::condition;
use kagero_resource::cache::reads::ReadTarget;
use kagero_resource::cache::sleep::{self, SLEEPS_ALONG, WAKE_TIME_MAX};
use kagero_resource::cache::storage::annotation;

use super::super::gate::{GateReport, GateState};
use super::super::render;
use super::super::status::INITIALIZED;
use super::super::types::{Assignment, PodUsage, Uid, Usage};
use super::slot::Waiting;
use super::watch::probed_containers;
use super::{Ending, PodState, Slot, StepContext, should_restart};

/// The reason for which the containers wait if their turn does not come in time.
const WAITING_FOR_MEMORY: &str = "WaitingForMemory";
/// A program that does not listen by then is taken for one that never does. Until then it may be setting up a database.
const SILENCE_TIME: Duration = Duration::from_secs(60);
/// How long a stream waits for the same.
const STREAM_SILENCE_TIME: Duration = Duration::from_secs(10);
/// After this time a waking pod admits its mates although it is not ready, because it may need them to become so.
const MATES_TIME: Duration = Duration::from_secs(10);
const USAGE_INTERVAL: Duration = Duration::from_secs(10);

/// What the pod's group wants of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    /// Have a sandbox, but start no container.
    #[default]
    Stay,
    Run,
    /// Run, behind a closing gate.
    Close,
    Stop,
}

/// What is owed by a pod that had a fixed port when it was last put to sleep, and has had none since.
///
/// Only its past tells such a pod from a worker that never listens. So its status keeps this for the node's next process, as
/// the reason of the condition [`INITIALIZED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Listener {
    /// Nobody has used the pod, so its port may have been of no importance.
    Expected,
    Awaited,
    /// Its time to wake is over.
    Overdue,
}

impl Listener {
    fn reason(self) -> &'static str {
        match self {
            Self::Expected => "ListenerExpected",
            Self::Awaited => "ListenerAwaited",
            Self::Overdue => "ListenerOverdue",
        }
    }

    fn stored_in(pod: &Pod) -> Option<Self> {
        let reason = condition(pod, INITIALIZED)?.reason.as_deref()?;
        let all = [Self::Expected, Self::Awaited, Self::Overdue];
        all.into_iter().find(|it| it.reason() == reason)
    }
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct PodSleep {
    /// `None` once the annotation is gone.
    idle_time: Option<Duration>,
    pub(crate) group: Arc<str>,
    pub(crate) order: Order,
    is_restored: bool,
    is_dormant: bool,
    /// When it was last told to start.
    started_at: Duration,
    /// Since when all its containers are ready.
    up_since: Option<Duration>,
    /// `None` until its gate has reported.
    gate_state: Option<GateState>,
    listens: bool,
    /// Its sandbox is new, and has no gate yet.
    is_exposed: bool,
    has_broken_gate: bool,
    /// It has run for [`SILENCE_TIME`] without listening.
    is_silent: bool,
    listener: Option<Listener>,
    /// A visit that its group has not counted yet.
    pub(crate) is_visited: bool,
    had_visitor: bool,
    /// The mates that have connected to it.
    pub(crate) clients: BTreeSet<Uid>,
    /// It has woken, and some of its group are still starting.
    pub(crate) wakes_with_mates: bool,
    /// How many streams, such as `exec`, are open.
    pub(crate) stream_count: usize,
    /// What it used when it last ran, and when that was measured.
    memory: Option<(u64, Duration)>,
    /// What it uses since it was last told to start.
    used_bytes: u64,
}

impl PodSleep {
    /// A pod that has left sleep, or whose ports nobody sees, owes nothing.
    fn owed_listener(&self) -> Option<Listener> {
        self.listener
            .filter(|_| self.idle_time.is_some() && !self.has_broken_gate)
    }
}

impl Slot {
    /// Whether its newest instance is being stopped for a sleep, or was.
    pub(crate) fn is_asleep(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(|it| Some(it.attempt) == self.slept_attempt)
    }

    /// A start after a sleep is no restart.
    pub(crate) fn restart_count(&self) -> u32 {
        let attempt = self.current.as_ref().map_or(0, |it| it.attempt);
        attempt.saturating_sub(self.wake_count)
    }

    fn restore_sleep(&mut self, stored: &ContainerStatus) {
        let Some(current) = &self.current else { return };
        let restarts = u32::try_from(stored.restart_count).unwrap_or_default();
        self.wake_count = current.attempt.saturating_sub(restarts);
        let stored_id = stored.container_id.as_deref().unwrap_or_default();
        let is_stored = stored_id
            .rsplit_once("//")
            .is_some_and(|(_, id)| id == current.id);
        if sleep::is_asleep(stored) && (is_stored || !current.is_running()) {
            self.slept_attempt = Some(current.attempt);
        } else if stored
            .last_state
            .as_ref()
            .is_none_or(|it| it.terminated.is_none())
        {
            self.slept_attempt = self.previous.as_ref().map(|it| it.attempt);
        }
        // It may have been put to sleep while no leader listened, so its exit is not known to be its own.
        if self.is_asleep() || !self.is_running() {
            self.ending = Ending::Passing;
        }
    }
}

impl PodState {
    /// Follows the pod's definition. Only a pod whose containers all start again can sleep.
    pub(super) fn update_sleep(&mut self, assignment: &Assignment) {
        let restarts = |it| should_restart(assignment, 0, it, false);
        let idle_time = sleep::idle_time(&assignment.pod)
            .filter(|_| render::main_containers(assignment).all(restarts));
        let status = assignment.pod.status.iter();
        let mut stored = status.flat_map(|it| it.container_statuses.iter().flatten());
        if idle_time.is_some() || self.sleep.is_some() || stored.any(sleep::is_asleep) {
            let own = self.sleep.get_or_insert_default();
            (own.idle_time, own.group) = (idle_time, sleep::group_of(&assignment.pod).into());
        }
    }

    /// Takes over what the node's earlier process has reported. Later calls do nothing.
    pub(super) fn restore_sleep(
        own: Option<&mut PodSleep>,
        slots: &mut BTreeMap<String, Box<Slot>>,
        pod: &Pod,
        stored: &[ContainerStatus],
    ) {
        let Some(own) = own.filter(|it| !it.is_restored) else {
            return;
        };
        (own.is_restored, own.is_dormant) = (true, stored.iter().any(sleep::is_asleep));
        own.listener = Listener::stored_in(pod);
        for status in stored {
            if let Some(slot) = slots.get_mut(&status.name) {
                slot.restore_sleep(status);
            }
        }
    }

    /// `None` if the pod takes no orders: it has no part in sleep, its state is unknown, or it ends.
    pub(crate) fn living_sleep(&self) -> Option<&PodSleep> {
        let lives = self.is_state_known
            && self.is_active()
            && !self.is_deleted()
            && self.halt_deadline.is_none();
        self.sleep.as_deref().filter(|_| lives)
    }

    /// `None` if it must stay awake.
    pub(crate) fn idle_time(&self) -> Option<Duration> {
        let own = self.living_sleep().filter(|it| !it.has_broken_gate)?;
        own.idle_time.filter(|_| {
            self.desired
                .as_ref()
                .is_some_and(|it| !self.stays_ended(it))
        })
    }

    pub(crate) fn sleep_order(&self) -> Order {
        self.sleep.as_ref().map_or(Order::Run, |it| it.order)
    }

    /// Returns whether the order is new.
    pub(crate) fn set_sleep_order(&mut self, order: Order, now: Duration) -> bool {
        let Some(own) = self.sleep.as_mut().filter(|it| it.order != order) else {
            return false;
        };
        if order == Order::Run && own.order != Order::Close {
            (own.started_at, own.wakes_with_mates) = (now, own.is_dormant);
            own.used_bytes = 0;
            for slot in self.slots.values_mut() {
                slot.waiting.take_if(|it| it.reason == WAITING_FOR_MEMORY);
            }
        }
        own.is_dormant |= order == Order::Stop;
        own.order = order;
        true
    }

    /// Carries out the order. Returns whether containers may start.
    pub(super) fn obey_sleep(
        &mut self,
        assignment: &Assignment,
        step: &mut StepContext<'_>,
    ) -> bool {
        if self.sleep_order() == Order::Stop {
            self.stop_containers(Some(assignment), self.grace_period(Some(assignment)), step);
        }
        matches!(self.sleep_order(), Order::Run | Order::Close)
    }

    pub(crate) fn is_dormant(&self) -> bool {
        self.sleep.as_ref().is_some_and(|it| it.is_dormant)
            && self.terminal_phase.is_none()
            && !self.is_deleted()
    }

    /// Whether it is dormant, and nothing of it runs.
    pub(crate) fn is_fast_asleep(&self) -> bool {
        self.is_dormant() && !self.all_slots().any(Slot::is_running) && !self.has_start_in_flight()
    }

    /// Whether a connection to the dormant pod would wake it.
    pub(crate) fn can_be_woken(&self) -> bool {
        self.sandbox.as_ref().is_some_and(|it| it.running)
            && self.sleep.as_ref().is_some_and(|it| !it.is_exposed)
            && !self.has_obstacle()
    }

    /// Whether its status has a reason why it does not run.
    pub(crate) fn has_obstacle(&self) -> bool {
        let is_stuck = |slot: &Slot| slot.waiting.is_some() || slot.ending == Ending::Failed;
        self.all_slots().any(is_stuck) || self.last_error.is_some() && self.sandbox.is_none()
    }

    fn is_up(&self) -> bool {
        self.desired.as_ref().is_some_and(|assignment| {
            probed_containers(assignment).all(|container| {
                self.slot(&container.name).is_some_and(|slot| {
                    let is_ready = slot.tracker.is_some() && slot.is_ready(container);
                    is_ready && !slot.is_asleep() || slot.ending == Ending::Completed
                })
            })
        })
    }

    /// Notes whether it has woken, or failed to. Returns whether that changes its status.
    pub(crate) fn note_waking(&mut self, now: Duration) -> bool {
        let (is_up, has_obstacle) = (self.is_up(), self.has_obstacle());
        let Some(own) = &mut self.sleep else {
            return false;
        };
        own.up_since = is_up.then(|| own.up_since.unwrap_or(now));
        let is_awaited = own.owed_listener() >= Some(Listener::Awaited);
        let has_had_time = own.up_since.is_some_and(|it| now >= it + SILENCE_TIME);
        own.is_silent = !own.listens && !is_awaited && (own.is_silent || has_had_time);
        let is_late = own.order == Order::Run && now >= own.started_at + WAKE_TIME_MAX;
        let has_failed = is_awaited && is_late && is_up && own.gate_state == Some(GateState::Open);
        let is_news =
            has_failed && own.listener.replace(Listener::Overdue) != Some(Listener::Overdue);
        if is_news {
            let message = "The pod has not woken: its program does not listen as it did before its sleep. Read its log";
            self.pending_events
                .push((true, "Failed", message.to_owned()));
        }
        let is_over = own.order == Order::Run && (is_up || has_obstacle) || is_late;
        is_over && std::mem::take(&mut own.is_dormant) || is_news
    }

    /// Then it is not ready, whatever its probes say.
    pub(crate) fn has_failed_to_listen(&self) -> bool {
        self.sleep
            .as_ref()
            .is_some_and(|it| it.owed_listener() == Some(Listener::Overdue))
    }

    /// The reason for the condition [`INITIALIZED`].
    pub(crate) fn listener_reason(&self) -> Option<&'static str> {
        self.sleep.as_ref()?.owed_listener().map(Listener::reason)
    }

    /// Its definition and the objects that it reads, if it may sleep. Only a leader can order a storage driver's volumes.
    pub(crate) fn definition_to_save(&self) -> Option<(&Pod, &BTreeSet<ReadTarget>)> {
        self.living_sleep()?.idle_time?;
        let assignment = self.desired.as_ref()?;
        self.driver_volumes
            .is_none()
            .then_some((&assignment.pod, &self.reads))
    }

    /// Whether it would still run without a leader, if it were not asleep.
    pub(crate) fn runs_without_leader(&self) -> bool {
        self.sandbox.as_ref().is_some_and(|it| it.running)
            && !self.needs_lease()
            && self.fence.is_none()
    }

    /// Whether it has finished its start, so that it may be stopped.
    pub(crate) fn is_settled(&self) -> bool {
        self.sleep.as_ref().is_some_and(|own| {
            let listens = own.listens;
            !own.is_dormant && own.up_since.is_some() && (listens || own.is_silent)
        })
    }

    /// Whether a stream into the pod need not wait for it to wake.
    pub(crate) fn takes_streams(&self, now: Duration) -> bool {
        self.living_sleep().is_none_or(|own| {
            let has_had_time = now >= own.started_at + STREAM_SILENCE_TIME;
            let is_blind = own.has_broken_gate || self.has_obstacle();
            !own.is_dormant && (self.is_settled() || has_had_time || is_blind)
        })
    }

    /// Whether anything could wake it. Nothing can wake a lone worker.
    pub(crate) fn takes_visitors(&self) -> bool {
        let own = self.sleep.as_ref();
        own.is_some_and(|it| it.had_visitor || it.listens)
    }

    pub(crate) fn sleeps_along(&self) -> bool {
        self.desired
            .as_ref()
            .is_some_and(|it| annotation(&it.pod.metadata, SLEEPS_ALONG) == Some("true"))
    }

    pub(crate) fn serves(&self, mate: &Self) -> bool {
        self.sleep
            .as_ref()
            .is_some_and(|it| it.clients.contains(&mate.pod.uid))
    }

    /// Whether a failure may only mean that a mate has not woken yet.
    pub(super) fn may_miss_mates(&self, now: Duration) -> bool {
        self.sleep
            .as_ref()
            .is_some_and(|it| it.wakes_with_mates && now < it.started_at + WAKE_TIME_MAX)
    }

    /// Whether somebody works in the pod.
    pub(crate) fn is_in_use(&self) -> bool {
        let mut debuggers = self.desired.iter().flat_map(|it| &it.ephemeral);
        self.sleep.as_ref().is_some_and(|it| it.stream_count > 0)
            || debuggers.any(|it| self.slot(&it.name).is_none_or(|slot| slot.exit().is_none()))
    }

    /// Makes its status say that it gets no turn. Returns whether that is new.
    pub(crate) fn wait_for_memory(&mut self) -> bool {
        let (Some(own), Some(assignment)) = (&mut self.sleep, &self.desired) else {
            return false;
        };
        let mut is_new = std::mem::take(&mut own.is_dormant);
        for container in render::main_containers(assignment) {
            let slot = self.slots.entry(container.name.clone()).or_default();
            if !slot.is_running() && slot.waiting.is_none() {
                let message = "its machine lacks the memory, and the pods that could sleep are in use. It starts when one of them \
                               is idle; otherwise stop some, or give the machine more memory";
                slot.waiting = Some(Waiting {
                    reason: WAITING_FOR_MEMORY,
                    message: message.to_owned(),
                });
                is_new = true;
            }
        }
        is_new
    }

    pub(crate) fn wanted_gate_state(&self, now: Duration) -> GateState {
        let started_at = self.sleep.as_ref().map_or(now, |it| it.started_at);
        match self.sleep_order() {
            Order::Close | Order::Stop if !self.is_fast_asleep() => GateState::Closing,
            Order::Run if self.is_dormant() && now >= started_at + MATES_TIME => GateState::Closing,
            _ if self.is_dormant() => GateState::Closed,
            _ => GateState::Open,
        }
    }

    pub(crate) fn gate_state(&self) -> Option<GateState> {
        self.sleep.as_ref()?.gate_state
    }

    pub(super) fn note_new_sandbox(&mut self) {
        if let Some(own) = &mut self.sleep {
            (own.is_exposed, own.gate_state, own.listens) = (true, None, false);
        }
    }

    /// Returns whether the pod or its group must react before the next tick.
    pub(crate) fn on_gate_report(&mut self, report: Result<GateReport, String>) -> bool {
        let Some(own) = &mut self.sleep else {
            return false;
        };
        let report = match report {
            Ok(report) => report,
            Err(why) => {
                if !std::mem::replace(&mut own.has_broken_gate, true) {
                    let message = format!("The pod stays awake: {why}");
                    self.pending_events.push((true, "CannotSleep", message));
                }
                (own.gate_state, own.listens) = (None, false);
                return true;
            }
        };
        (own.is_exposed, own.has_broken_gate) = (false, false);
        own.is_visited |= report.was_visited;
        own.had_visitor |= report.was_visited;
        match report.state {
            GateState::Closing if own.order == Order::Close => {
                own.listener = report.has_fixed_port.then_some(Listener::Expected);
            }
            GateState::Open if report.has_fixed_port => own.listener = None,
            _ => {}
        }
        if own.had_visitor || !own.clients.is_empty() {
            own.listener = own.listener.map(|it| it.max(Listener::Awaited));
        }
        let before = (own.gate_state, own.listens);
        (own.gate_state, own.listens) = (Some(report.state), report.listens);
        before != (own.gate_state, own.listens) || report.was_visited && own.order != Order::Run
    }

    /// What it will need after its start, as far as that is known, and whether that was measured.
    pub(crate) fn memory_need(&self) -> (u64, bool) {
        match self.sleep.as_ref().and_then(|it| it.memory) {
            Some((bytes, _)) => (bytes, true),
            None => (self.allocated().memory_bytes, false),
        }
    }

    /// What it uses now, as far as that is known. Of a pod that never sleeps, only the request is.
    pub(crate) fn used_bytes(&self) -> u64 {
        match &self.sleep {
            _ if !self.all_slots().any(Slot::is_running) => 0,
            Some(own) => own.used_bytes,
            None => self.allocated().memory_bytes,
        }
    }

    /// While it starts, that is always so.
    pub(crate) fn wants_usage(&self, now: Duration) -> bool {
        let Some(own) = self.living_sleep().filter(|it| it.order == Order::Run) else {
            return false;
        };
        match own.memory.filter(|(_, at)| *at >= own.started_at) {
            Some((_, at)) => now >= at + USAGE_INTERVAL,
            None => self.is_settled() || now < own.started_at + WAKE_TIME_MAX,
        }
    }

    pub(crate) fn note_usage(&mut self, usage: Option<&PodUsage>, now: Duration) {
        let is_settled = self.is_settled();
        if let Some(own) = &mut self.sleep {
            let containers = usage.iter().flat_map(|it| it.containers.values());
            own.used_bytes = containers.map(|it| it.memory_bytes).sum();
            own.memory = is_settled.then_some((own.used_bytes, now)).or(own.memory);
        }
    }

    /// Zeros, if it sleeps. Autoscalers would take missing figures for a fault.
    pub(crate) fn usage_in_sleep(&self) -> Option<PodUsage> {
        let assignment = self.desired.as_ref().filter(|_| self.is_fast_asleep())?;
        let containers =
            probed_containers(assignment).map(|it| (it.name.clone(), Usage::default()));
        Some(PodUsage {
            uid: self.pod.uid.clone(),
            containers: containers.collect(),
        })
    }
}
