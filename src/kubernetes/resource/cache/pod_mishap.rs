//! [`Mishap`]: what a pod's summary keeps of its crashes and its eviction, for the list of problems.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::pods::condition;

/// One or two crashes happen while a database starts.
const RESTARTS_MIN: i32 = 3;
/// A container that has run longer has not crashed *again*.
const SHORT_RUN_MAX: SignedDuration = SignedDuration::from_mins(10);

/// Each has its time, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mishap {
    CrashedAgain(u32),
    Evicted(u32),
}

impl Mishap {
    pub(super) fn of(pod: &Pod) -> Option<Self> {
        let status = pod.status.as_ref()?;
        if status.reason.as_deref() == Some("Evicted") {
            let ended = condition(pod, "DisruptionTarget").or(condition(pod, "Ready"))?;
            let time = ended.last_transition_time.as_ref()?;
            return Some(Self::Evicted(time.0.as_second().try_into().ok()?));
        }
        let containers = [&status.init_container_statuses, &status.container_statuses];
        let last = containers
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(crashed_again_at)
            .max()?;
        Some(Self::CrashedAgain(last.as_second().try_into().ok()?))
    }

    pub(super) fn crashed_again_at(self) -> Option<Timestamp> {
        let Self::CrashedAgain(second) = self else {
            return None;
        };
        Timestamp::from_second(second.into()).ok()
    }

    pub(super) fn evicted_at(self) -> Option<Timestamp> {
        let Self::Evicted(second) = self else {
            return None;
        };
        Timestamp::from_second(second.into()).ok()
    }
}

fn crashed_again_at(container: &ContainerStatus) -> Option<Timestamp> {
    let states = [&container.state, &container.last_state];
    let exit = states
        .into_iter()
        .flatten()
        .find_map(|state| state.terminated.as_ref())?;
    let (started, ended) = (exit.started_at.as_ref()?.0, exit.finished_at.as_ref()?.0);
    // A container that ends with its machine has another reason.
    let has_crashed = matches!(exit.reason.as_deref(), Some("Error" | "OOMKilled"));
    let is_again =
        container.restart_count >= RESTARTS_MIN && ended.duration_since(started) < SHORT_RUN_MAX;
    (has_crashed && is_again).then_some(ended)
}
