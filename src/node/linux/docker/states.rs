//! [`StateCache`]: a cache of containers' states. Docker's container list does not include start and end times, so each
//! container is inspected once after its state has changed.
//!
//! The Docker engine does not answer requests about a container while it is working on that container. With a malicious
//! image, the engine may never finish: for example, the engine blocks when it opens an `/etc/passwd` that is a FIFO. So
//! each inspection has its own timeout, and one hanging container does not affect other containers or the node.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as ListedState};
use jiff::Timestamp;
use kagero_agent::{ContainerState, EXIT_CODE_UNKNOWN, Exit};
use kagero_backoff::Backoff;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

/// Timeout for inspecting one container. An idle engine needs only a few milliseconds.
pub(super) const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for all inspections during one listing of the containers. Even if hundreds of containers hang, the states of
/// the other containers must be reported soon.
pub(super) const INSPECT_ALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before the first retry of a failed inspection. The delay doubles with each failure, because the engine
/// keeps each unanswered request in memory.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(60);
/// The longest delay before a failed inspection is retried.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3_600);
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);

/// The last known state of each container, by id. An entry is valid until Docker's list shows another state.
#[derive(Default)]
pub(super) struct StateCache(RefCell<BTreeMap<String, CacheEntry>>);

struct CacheEntry {
    /// The state that Docker's list showed when this entry was made.
    listed_state: ListedState,
    state: ContainerState,
    /// Set if the engine did not answer, and `state` was derived from the list.
    backoff: Option<Pause>,
}

/// The delay before the next inspection, and the time at which the delay ends.
#[derive(Clone, Copy)]
struct Pause {
    delay: Duration,
    end: Instant,
}

impl Pause {
    fn after(previous: Option<Self>) -> Self {
        let delay = previous.map_or(RETRY_DELAY_MIN, |previous| BACKOFF.after(previous.delay));
        let end = Instant::now() + delay;
        Self { delay, end }
    }
}

impl StateCache {
    /// Removes the entries of all containers that are not in `ids`.
    pub(super) fn retain(&self, ids: &BTreeSet<&String>) {
        self.0.borrow_mut().retain(|id, _| ids.contains(id));
    }

    /// Returns the state of a listed container, or `None` if the container no longer exists.
    ///
    /// Uses the cached state if it is valid, and otherwise runs `inspection`. If the inspection fails or `deadline`
    /// passes, derives the state from `summary`. Containers skipped because of `deadline` are inspected in the next
    /// listing.
    pub(super) async fn get_or_inspect(
        &self,
        id: &str,
        summary: &ContainerSummary,
        deadline: Instant,
        inspection: impl Future<Output = Result<Option<ContainerState>, String>>,
    ) -> Option<ContainerState> {
        let listed_state = summary.state?;
        let mut previous_backoff = None;
        if let Some(cached) = self.0.borrow().get(id) {
            previous_backoff = cached.backoff;
            let is_fresh = previous_backoff.is_none_or(|backoff| Instant::now() < backoff.end);
            if cached.listed_state == listed_state && is_fresh {
                return Some(cached.state.clone());
            }
        }
        let inspect_deadline = Instant::now() + INSPECT_TIMEOUT;
        let result = timeout_at(inspect_deadline.min(deadline), inspection).await;
        if result.is_err() && deadline < inspect_deadline {
            return Some(state_from_summary(listed_state, summary));
        }
        let result = result.unwrap_or_else(|_| Err("no answer".to_owned()));
        let (state, backoff) = match result {
            // The container may have ended since it was listed. Then the next listing shows another state, which
            // invalidates this cache entry.
            Ok(state) => (state?, None),
            Err(error) => {
                let backoff = Pause::after(previous_backoff);
                let seconds = backoff.delay.as_secs();
                warn!(
                    container = id,
                    error,
                    "cannot inspect a container; using its state from the list, next attempt in {seconds} s"
                );
                (state_from_summary(listed_state, summary), Some(backoff))
            }
        };
        let cached = CacheEntry {
            listed_state,
            state: state.clone(),
            backoff,
        };
        self.0.borrow_mut().insert(id.to_owned(), cached);
        Some(state)
    }
}

/// When a listed container was created.
pub(super) fn created_at(summary: &ContainerSummary) -> Timestamp {
    let seconds = summary.created.unwrap_or_default();
    Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Derives a state from the container's entry in Docker's list. The entry has only the creation time, so that time is
/// also used as the start or end time.
fn state_from_summary(listed_state: ListedState, summary: &ContainerSummary) -> ContainerState {
    match listed_state {
        ListedState::CREATED | ListedState::EMPTY => ContainerState::Created,
        ListedState::EXITED | ListedState::STOPPED | ListedState::DEAD => {
            ContainerState::Exited(Exit {
                code: exit_code(summary).unwrap_or(EXIT_CODE_UNKNOWN),
                started_at: None,
                finished_at: created_at(summary),
                reason: None,
                message: "the container engine did not report when it ended".to_owned(),
            })
        }
        ListedState::RUNNING
        | ListedState::PAUSED
        | ListedState::RESTARTING
        | ListedState::REMOVING
        | ListedState::STOPPING => ContainerState::Running {
            started_at: created_at(summary),
        },
    }
}

/// Parses the exit code from a status text such as `Exited (137) 2 minutes ago`.
fn exit_code(summary: &ContainerSummary) -> Option<i32> {
    let (_, rest) = summary.status.as_deref()?.split_once('(')?;
    rest.split_once(')')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(state: ListedState, status: &str) -> ContainerSummary {
        ContainerSummary {
            state: Some(state),
            status: Some(status.to_owned()),
            created: Some(7),
            ..ContainerSummary::default()
        }
    }

    fn listing_deadline() -> Instant {
        Instant::now() + INSPECT_ALL_TIMEOUT
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_container_gets_its_listed_state_and_is_rarely_inspected() {
        let states = StateCache::default();
        let entry = summary(ListedState::RUNNING, "Up 2 minutes");
        let started_at = Timestamp::from_second(7).unwrap();
        let running = Some(ContainerState::Running { started_at });
        let start = Instant::now();
        let hanging = std::future::pending();
        assert_eq!(
            states
                .get_or_inspect("a", &entry, listing_deadline(), hanging)
                .await,
            running
        );
        assert_eq!(start.elapsed(), INSPECT_TIMEOUT);
        let unexpected_inspection = async { panic!("inspected again during the backoff") };
        assert_eq!(
            states
                .get_or_inspect("a", &entry, listing_deadline(), unexpected_inspection)
                .await,
            running
        );
        tokio::time::sleep(RETRY_DELAY_MIN).await;
        let answer = async { Ok(Some(ContainerState::Created)) };
        let result = states
            .get_or_inspect("a", &entry, listing_deadline(), answer)
            .await;
        assert_eq!(result, Some(ContainerState::Created));
        tokio::time::sleep(2 * RETRY_DELAY_MIN).await;
        let unexpected_inspection =
            async { panic!("inspected again although the state is cached") };
        assert_eq!(
            states
                .get_or_inspect("a", &entry, listing_deadline(), unexpected_inspection)
                .await,
            result
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_inspection_falls_back_to_the_listed_exit_code() {
        let states = StateCache::default();
        let failed_inspection = || async { Err("layer does not exist".to_owned()) };
        let entry = summary(ListedState::EXITED, "Exited (3) 2 minutes ago");
        match states
            .get_or_inspect("a", &entry, listing_deadline(), failed_inspection())
            .await
        {
            Some(ContainerState::Exited(exit)) => assert_eq!(exit.code, 3),
            other => panic!("{other:?}"),
        }
        let removed_container = async { Ok(None) };
        assert_eq!(
            states
                .get_or_inspect("b", &entry, listing_deadline(), removed_container)
                .await,
            None
        );
    }

    #[tokio::test(start_paused = true)]
    async fn inspections_of_a_hanging_container_back_off() {
        let states = StateCache::default();
        let entry = summary(ListedState::RUNNING, "Up 2 minutes");
        let mut inspection_minutes = Vec::new();
        let start = Instant::now();
        while start.elapsed() < Duration::from_hours(6) {
            let inspection = async {
                inspection_minutes.push(start.elapsed().as_secs() / 60);
                std::future::pending().await
            };
            states
                .get_or_inspect("a", &entry, listing_deadline(), inspection)
                .await;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(
            inspection_minutes,
            [0, 1, 3, 7, 15, 31, 63, 123, 183, 243, 303]
        );
    }

    /// All inspections of one listing share a deadline. Without that deadline, 1,000 hanging containers would delay the
    /// listing by two minutes: the runtime runs eight inspections at a time, and each takes one second.
    #[tokio::test(start_paused = true)]
    async fn many_hanging_containers_delay_a_listing_by_seconds_only() {
        let states = StateCache::default();
        let entry = summary(ListedState::RUNNING, "Up 2 minutes");
        let start = Instant::now();
        let deadline = listing_deadline();
        for n in 0..1_000 {
            let hanging = std::future::pending();
            let id = n.to_string();
            assert!(
                states
                    .get_or_inspect(&id, &entry, deadline, hanging)
                    .await
                    .is_some()
            );
        }
        assert_eq!(start.elapsed(), INSPECT_ALL_TIMEOUT);
        // The next listing inspects the containers that were skipped.
        let answer = async { Ok(Some(ContainerState::Created)) };
        let result = states
            .get_or_inspect("999", &entry, listing_deadline(), answer)
            .await;
        assert_eq!(result, Some(ContainerState::Created));
    }
}
