//! [`ProbeTracker`]: tracks the probes of a container from its start until it ends. It decides when each probe is due,
//! and what the results mean for the container (like the kubelet's `prober/worker.go`).
//!
//! There are two differences from the kubelet:
//! - The first probe begins as soon as the initial delay has passed. The kubelet may begin up to one period later.
//! - Until a container is ready for the first time, a failed readiness probe is repeated after 1, 2, 4 … seconds, up to
//!   the probe's period. So a rollout does not have to wait a whole period for each new container.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Probe};
use kagero_backoff::Backoff;

use super::super::checks::{ProbeKind, Verdict};
use super::super::render::fingerprint;

/// The period of a probe that sets no `periodSeconds` (Kubernetes' default).
const PERIOD_DEFAULT: Duration = Duration::from_secs(10);
const SUCCESS_THRESHOLD_DEFAULT: u32 = 1;
const FAILURE_THRESHOLD_DEFAULT: u32 = 3;
/// How far ahead probes are planned. It equals the time between two ticks of the agent's timer. Planning ahead lets
/// probes begin between two ticks.
const PLANNING_HORIZON: Duration = Duration::from_secs(1);
/// The pauses between the readiness probes of a container that has never been ready, unless its period is shorter.
const READINESS_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(65_536));
/// While a pod wakes, a failed probe is repeated after a tenth of the time so far, within these bounds.
const HURRIED_DELAY_MIN: Duration = Duration::from_millis(20);
const HURRIED_DELAY_MAX: Duration = Duration::from_millis(150);
/// For so long at most. Until then a failure does not count.
const HURRY_TIME: Duration = Duration::from_secs(30);

/// The state of one probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ProbeState {
    /// When the probe runs next.
    due: Duration,
    /// The probe was started, and its result has not arrived.
    in_flight: bool,
    /// Whether the probe's last run succeeded.
    passed: bool,
    /// How many runs in a row have had the same result as the last run.
    streak: u32,
}

/// Tracks the probes of a container from its start until it ends. A restarted container gets a new tracker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
pub(crate) struct ProbeTracker {
    /// The runtime's id of the container.
    pub(crate) id: String,
    /// Indexed by [`ProbeKind`].
    states: [ProbeState; 3],
    /// The container's startup probe has succeeded, or the container has no startup probe.
    pub(crate) started: bool,
    /// Whether the readiness probe counts as successful, after its thresholds are applied.
    passes_readiness: bool,
    /// The container has been ready at least once.
    was_ready: bool,
    /// The postStart hook has ended, or the container has no such hook. No probe runs while this is false.
    pub(crate) post_start_done: bool,
    /// Why the container must be stopped.
    pub(crate) fault: Option<Fault>,
    /// Since when a visitor has waited for the container to wake.
    hurried_since: Option<Duration>,
}

/// The probe or hook whose failure stops a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A startup or liveness probe reached its failure threshold.
    Probe(ProbeKind),
    /// The postStart hook failed.
    PostStart,
}

/// The container's definition of a probe.
pub(crate) fn probe_spec(container: &Container, kind: ProbeKind) -> Option<&Probe> {
    match kind {
        ProbeKind::Startup => container.startup_probe.as_ref(),
        ProbeKind::Liveness => container.liveness_probe.as_ref(),
        ProbeKind::Readiness => container.readiness_probe.as_ref(),
    }
}

fn positive_seconds(number: Option<i32>) -> Option<Duration> {
    let number = u64::try_from(number?).ok().filter(|number| *number > 0);
    number.map(Duration::from_secs)
}

fn period(probe: &Probe) -> Duration {
    positive_seconds(probe.period_seconds).unwrap_or(PERIOD_DEFAULT)
}

fn is_running(status: &ContainerStatus) -> bool {
    let state = status.state.as_ref();
    state.is_some_and(|state| state.running.is_some())
}

fn threshold_or_default(number: Option<i32>, default: u32) -> u32 {
    let number = number.and_then(|number| u32::try_from(number).ok());
    number.filter(|number| *number > 0).unwrap_or(default)
}

impl ProbeTracker {
    /// Begins to track a container that started at `started_at`. `stored_status` is the container's status in the
    /// store. If that status has the same container id, the agent was restarted and has probed this container before.
    /// The tracker then takes over the stored readiness.
    pub(crate) fn new(
        id: &str,
        container: &Container,
        stored_status: Option<&ContainerStatus>,
        started_at: Timestamp,
        now: Duration,
        wall_time: Timestamp,
    ) -> Self {
        let is_same_container = |status: &&ContainerStatus| {
            let stored_id = status.container_id.as_deref().unwrap_or_default();
            stored_id
                .rsplit_once("//")
                .is_some_and(|(_, stored_id)| stored_id == id)
        };
        let stored_status = stored_status.filter(is_same_container);
        let age = wall_time.duration_since(started_at);
        let age = Duration::try_from(age).unwrap_or_default();
        let probe_state = |kind| {
            let Some(probe) = probe_spec(container, kind) else {
                return ProbeState::default();
            };
            let delay = positive_seconds(probe.initial_delay_seconds).unwrap_or_default();
            // Without jitter, the probes of all containers would be due at once after a restart of the agent.
            let jitter = if stored_status.is_some() {
                period(probe).mul_f64(jitter_fraction(id, kind))
            } else {
                Duration::ZERO
            };
            ProbeState {
                due: now + delay.saturating_sub(age) + jitter,
                ..ProbeState::default()
            }
        };
        let was_ready = stored_status.is_some_and(|status| status.ready);
        Self {
            id: id.to_owned(),
            states: ProbeKind::ALL.map(probe_state),
            started: container.startup_probe.is_none()
                || stored_status.is_some_and(|status| status.started == Some(true)),
            passes_readiness: was_ready,
            was_ready,
            post_start_done: stored_status.is_some_and(is_running)
                || container
                    .lifecycle
                    .as_ref()
                    .is_none_or(|lifecycle| lifecycle.post_start.is_none()),
            fault: None,
            hurried_since: None,
        }
    }

    /// Probes the start and the readiness at once and often, whatever their delays and periods.
    pub(crate) fn hurry(&mut self, now: Duration) {
        self.hurried_since = Some(now);
        for kind in [ProbeKind::Startup, ProbeKind::Readiness] {
            self.states[kind as usize].due = now;
        }
    }

    /// Whether the container is ready for requests.
    pub(crate) fn is_ready(&self, container: &Container) -> bool {
        self.started && (container.readiness_probe.is_none() || self.passes_readiness)
    }

    /// Returns the probes that begin within the next second, with their start times. `is_terminating` means that the
    /// pod is being stopped, so only the readiness probe still runs.
    pub(crate) fn plan_due(
        &mut self,
        container: &Container,
        is_terminating: bool,
        now: Duration,
    ) -> Vec<(ProbeKind, Duration)> {
        if self.fault.is_some() {
            return Vec::new();
        }
        let mut planned = Vec::new();
        for kind in ProbeKind::ALL {
            let is_disabled = match kind {
                ProbeKind::Startup => self.started || is_terminating,
                ProbeKind::Liveness => !self.started || is_terminating,
                ProbeKind::Readiness => !self.started,
            };
            let probe_state = &mut self.states[kind as usize];
            if is_disabled
                || probe_state.in_flight
                || probe_state.due > now + PLANNING_HORIZON
                || probe_spec(container, kind).is_none()
            {
                continue;
            }
            probe_state.in_flight = true;
            probe_state.due = probe_state.due.max(now);
            planned.push((kind, probe_state.due));
        }
        planned
    }

    /// Records a probe's result. Returns how often that result came in a row, or 0 if it does not count; `None` if the probe could not be run.
    pub(crate) fn on_probed(
        &mut self,
        container: &Container,
        kind: ProbeKind,
        verdict: &Verdict,
        now: Duration,
    ) -> Option<u32> {
        let probe = probe_spec(container, kind)?;
        let probe_state = &mut self.states[kind as usize];
        probe_state.in_flight = false;
        probe_state.due = (probe_state.due + period(probe)).max(now);
        let passed = match verdict {
            Verdict::Succeeded | Verdict::Warned(_) => true,
            Verdict::Failed(_) => false,
            Verdict::Errored(_) => return None,
        };
        let hurried_for = self.hurried_since.map(|since| now.saturating_sub(since));
        let hurried_for = hurried_for
            .filter(|time| *time < HURRY_TIME && kind != ProbeKind::Liveness && !self.was_ready);
        if let Some(time) = hurried_for.filter(|_| !passed) {
            probe_state.due = now + (time / 10).clamp(HURRIED_DELAY_MIN, HURRIED_DELAY_MAX);
            return Some(0);
        }
        probe_state.streak = if probe_state.passed == passed {
            probe_state.streak.saturating_add(1)
        } else {
            1
        };
        probe_state.passed = passed;
        let streak = probe_state.streak;
        if kind == ProbeKind::Readiness && !passed && !self.was_ready {
            let retry_delay = READINESS_BACKOFF.delay(streak - 1);
            probe_state.due = probe_state.due.min(now + retry_delay);
        }
        let required_streak = if passed {
            threshold_or_default(probe.success_threshold, SUCCESS_THRESHOLD_DEFAULT)
        } else {
            threshold_or_default(probe.failure_threshold, FAILURE_THRESHOLD_DEFAULT)
        };
        if streak >= required_streak || hurried_for.is_some() {
            match (kind, passed) {
                (ProbeKind::Startup, true) => {
                    self.started = true;
                    probe_state.streak = 0;
                }
                (ProbeKind::Startup | ProbeKind::Liveness, false) => {
                    self.fault = Some(Fault::Probe(kind));
                }
                (ProbeKind::Liveness, true) => {}
                (ProbeKind::Readiness, _) => {
                    self.passes_readiness = passed;
                    self.was_ready |= passed;
                }
            }
        }
        Some(streak)
    }
}

/// A number from 0 to 1 that differs between probes, and is always the same for one probe.
fn jitter_fraction(id: &str, kind: ProbeKind) -> f64 {
    let hash = fingerprint(&(id, kind.name()));
    // Keep the top 53 bits of the hash, because an `f64` has 53 bits of precision.
    (hash >> 11) as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests;
