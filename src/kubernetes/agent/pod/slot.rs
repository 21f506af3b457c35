//! A [`Slot`] is the state of one container of a pod across all its restarts. Each start of the container is an
//! [`Instance`]. The slot keeps the current and the previous instance, and the back-off times.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerStatus;
use kagero_backoff::Backoff;

use super::super::types::{ContainerRecord, ContainerState, EXIT_CODE_UNKNOWN, Exit, Limits};
use super::endings::Ending;
use super::halt::Interruption;
use super::probes::ProbeTracker;

/// The first delay between restarts and between pulls, as in the kubelet.
const BACKOFF_FIRST: Duration = Duration::from_secs(10);
/// The longest delay between restarts and between pulls, as in the kubelet.
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// If a container ran for at least this many seconds, its restart delay is reset.
const BACKOFF_RESET_SECONDS: i64 = 600;
/// The first delay after an error of the runtime. Such errors are usually temporary.
const RUNTIME_BACKOFF_FIRST: Duration = Duration::from_secs(1);
/// The longest delay after errors of the runtime.
const RUNTIME_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The reason of an exit that nobody has seen.
pub(super) const STATUS_UNKNOWN: &str = "ContainerStatusUnknown";

/// The current delay of a [`Backoff`], and when it ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryTimer {
    backoff: Backoff,
    delay: Duration,
    until: Duration,
}

impl RetryTimer {
    /// The back-off for crashes and image pulls: 10 s, 20 s … 300 s.
    pub(crate) fn slow() -> Self {
        Self {
            backoff: Backoff::new(BACKOFF_FIRST, BACKOFF_MAX),
            delay: Duration::ZERO,
            until: Duration::ZERO,
        }
    }

    /// The back-off for errors of the runtime: 1 s … 30 s.
    pub(crate) fn quick() -> Self {
        Self {
            backoff: Backoff::new(RUNTIME_BACKOFF_FIRST, RUNTIME_BACKOFF_MAX),
            ..Self::slow()
        }
    }

    /// Whether the delay has passed.
    pub(crate) fn is_over(&self, now: Duration) -> bool {
        now >= self.until
    }

    /// The time until the delay ends.
    pub(crate) fn remaining(&self, now: Duration) -> Duration {
        self.until.saturating_sub(now)
    }

    /// The current delay.
    pub(crate) fn delay(&self) -> Duration {
        self.delay
    }

    /// Starts the current delay now.
    pub(crate) fn start_delay(&mut self, now: Duration) {
        self.until = now + self.delay;
    }

    /// Doubles the delay.
    pub(crate) fn lengthen(&mut self) {
        self.delay = self.backoff.after(self.delay);
    }

    /// Counts a failure: doubles the delay and starts it now.
    pub(crate) fn fail(&mut self, now: Duration) {
        self.lengthen();
        self.start_delay(now);
    }

    /// Ends the back-off after a success.
    pub(crate) fn reset(&mut self) {
        self.delay = Duration::ZERO;
        self.until = Duration::ZERO;
    }
}

/// One start of a container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Instance {
    /// The runtime's id; "" if the container could not be created.
    pub(crate) id: String,
    pub(crate) attempt: u32,
    pub(crate) sandbox_id: String,
    pub(crate) spec_hash: String,
    /// The CPU and memory limits; `None` if the runtime does not report them.
    pub(crate) limits: Option<Limits>,
    pub(crate) image: String,
    pub(crate) image_id: String,
    pub(crate) state: ContainerState,
}

impl Instance {
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, ContainerState::Running { .. })
    }

    pub(crate) fn exit(&self) -> Option<&Exit> {
        match &self.state {
            ContainerState::Exited(exit) => Some(exit),
            ContainerState::Created | ContainerState::Running { .. } => None,
        }
    }
}

impl From<ContainerRecord> for Instance {
    fn from(record: ContainerRecord) -> Self {
        Self {
            id: record.id,
            attempt: record.attempt,
            sandbox_id: record.sandbox_id,
            spec_hash: record.spec_hash,
            limits: record.limits,
            image: record.image,
            image_id: record.image_id,
            state: record.state,
        }
    }
}

/// Why a container does not run, as its status shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Waiting {
    /// Whether the container waits because of a problem with an image.
    pub(crate) fn is_image_error(&self) -> bool {
        self.reason.contains("Image")
    }
}

/// One container of a pod. Invariant: `previous`, if any, is an earlier attempt than `current`.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    /// The newest instance.
    pub(crate) current: Option<Instance>,
    /// The previous instance, which has ended. It is shown in `lastState` and by `kubectl logs --previous`.
    pub(crate) previous: Option<Instance>,
    /// Why the container has not been started or restarted yet.
    pub(crate) waiting: Option<Waiting>,
    /// The images for the next start that are already on the node. Maps the image's name in the pod to the image's id.
    pub(crate) images: BTreeMap<String, String>,
    /// The container's spec could not be computed from the pod's definition. The agent tries again only after the
    /// definition, or an object that it refers to, has changed.
    pub(crate) has_config_error: bool,
    /// Tracks the probes and the postStart hook of the newest instance; `None` if this agent never saw the container
    /// run.
    pub(crate) tracker: Option<ProbeTracker>,
    /// Delays restarts.
    pub(crate) restart_backoff: RetryTimer,
    /// Delays pulls.
    pub(crate) pull_backoff: RetryTimer,
    /// Delays the retry of a failed resize.
    pub(crate) resize_backoff: RetryTimer,
    /// Why the last resize failed.
    pub(crate) resize_error: Option<String>,
    /// Set once a halt has cut the work of the newest instance short.
    pub(crate) interruption: Option<Interruption>,
    pub(crate) ending: Ending,
    /// How often this process has restarted the container by its rule `on-failure`.
    pub(crate) retries: u32,
    /// The last attempt that was stopped for a sleep.
    pub(crate) slept_attempt: Option<u32>,
    /// How many of its attempts began after a sleep.
    pub(crate) wake_count: u32,
}

impl Default for Slot {
    fn default() -> Self {
        Self {
            current: None,
            previous: None,
            waiting: None,
            images: BTreeMap::new(),
            has_config_error: false,
            tracker: None,
            restart_backoff: RetryTimer::slow(),
            pull_backoff: RetryTimer::slow(),
            resize_backoff: RetryTimer::quick(),
            resize_error: None,
            interruption: None,
            ending: Ending::Open,
            retries: 0,
            slept_attempt: None,
            wake_count: 0,
        }
    }
}

impl Slot {
    pub(crate) fn is_running(&self) -> bool {
        self.current.as_ref().is_some_and(Instance::is_running)
    }

    pub(crate) fn exit(&self) -> Option<&Exit> {
        self.current.as_ref().and_then(Instance::exit)
    }

    pub(crate) fn next_attempt(&self) -> u32 {
        match &self.current {
            Some(current) if current.state == ContainerState::Created => current.attempt,
            Some(current) => current.attempt + 1,
            None => self
                .previous
                .as_ref()
                .map_or(0, |previous| previous.attempt + 1),
        }
    }

    /// Records the state that the runtime reports for the newest instance. Returns an older instance to remove, if any.
    pub(crate) fn on_observed(
        &mut self,
        mut observed: Instance,
        now: Duration,
    ) -> Option<Instance> {
        self.correct_exit(&mut observed);
        let was_running = self.is_running();
        let observed_exit = observed.exit().cloned();
        let mut to_remove = None;
        let matches_observed = |c: &Instance| c.id == observed.id && c.attempt == observed.attempt;
        let is_same_instance = self.current.as_ref().is_some_and(matches_observed);
        if !is_same_instance {
            self.ending = Ending::Open;
        } else if self.stays_ended() {
            return None;
        }
        if is_same_instance && observed.limits.is_none() {
            observed.limits = self.current.as_ref().and_then(|current| current.limits);
        }
        if !is_same_instance && let Some(replaced) = self.current.replace(observed.clone()) {
            to_remove = self.previous.replace(replaced);
        }
        self.current = Some(observed);
        if let Some(exit) = observed_exit
            && (was_running || !is_same_instance)
        {
            self.on_ended(&exit, now);
        }
        to_remove
    }

    /// Called when the runtime no longer has the newest container. Marks the container as exited.
    pub(crate) fn on_vanished(&mut self, now: Duration, wall_time: Timestamp) {
        let Some(current) = &mut self.current else {
            return;
        };
        let started_at = match &current.state {
            ContainerState::Running { started_at } => Some(*started_at),
            ContainerState::Created => None,
            ContainerState::Exited(_) => return,
        };
        let exit = unknown_exit(started_at, wall_time);
        current.state = ContainerState::Exited(exit.clone());
        self.on_ended(&exit, now);
    }

    fn on_ended(&mut self, exit: &Exit, now: Duration) {
        let started_at = exit.started_at.unwrap_or(exit.finished_at);
        if exit.finished_at.as_second() - started_at.as_second() >= BACKOFF_RESET_SECONDS {
            self.restart_backoff.reset();
        }
        self.restart_backoff.start_delay(now);
        self.waiting = None;
    }

    /// Records a new start. If the start failed, the state of `instance` is `Exited`. Returns an older instance to
    /// remove, if any.
    pub(crate) fn on_started(&mut self, instance: Instance, now: Duration) -> Option<Instance> {
        if self.is_asleep() {
            (self.wake_count, self.tracker) = (self.wake_count + 1, None);
        } else if self.exit().is_some() {
            self.restart_backoff.lengthen();
        }
        self.waiting = None;
        self.images.clear();
        if self.current.as_ref().is_some_and(|c| c.exit().is_none()) {
            // The previous start was interrupted, and the runtime has removed that container.
            self.current = None;
        }
        self.on_observed(instance, now)
    }

    /// Restores a container's state from the pod's status, when the runtime no longer has the container. Without this,
    /// a container with restart policy `Never` would run again after a reboot.
    pub(crate) fn restore_from_status(
        &mut self,
        status: &ContainerStatus,
        spec_hash: String,
        now: Duration,
        wall_time: Timestamp,
    ) {
        let state = status.state.clone().unwrap_or_default();
        let last_state = status.last_state.clone().unwrap_or_default();
        let exit = if let Some(terminated) = state.terminated.or(last_state.terminated) {
            Exit {
                code: terminated.exit_code,
                // `status.rs` writes 1970-01-01 for a container that never ran.
                started_at: terminated
                    .started_at
                    .map(|t| t.0)
                    .filter(|t| *t != Timestamp::UNIX_EPOCH),
                finished_at: terminated.finished_at.map_or(wall_time, |t| t.0),
                reason: terminated.reason,
                message: terminated.message.unwrap_or_default(),
            }
        } else if let Some(running) = state.running {
            unknown_exit(running.started_at.map(|t| t.0), wall_time)
        } else {
            return;
        };
        let id = status.container_id.as_deref().unwrap_or_default();
        let instance = Instance {
            id: id.rsplit_once("//").map_or(id, |(_, id)| id).to_owned(),
            attempt: u32::try_from(status.restart_count).unwrap_or_default(),
            sandbox_id: String::new(),
            spec_hash,
            limits: None,
            image: status.image.clone(),
            image_id: status.image_id.clone(),
            state: ContainerState::Exited(exit),
        };
        self.on_observed(instance, now);
    }
}

fn unknown_exit(started_at: Option<Timestamp>, wall_time: Timestamp) -> Exit {
    Exit {
        code: EXIT_CODE_UNKNOWN,
        started_at,
        finished_at: wall_time,
        reason: Some(STATUS_UNKNOWN.to_owned()),
        message: "The container could not be located".to_owned(),
    }
}
