//! [`States`]: a cache of containers' states. A list has no start and end times, so each container is inspected once
//! after a change.
//!
//! The engine does not answer for a container that it is working on, and an image can make that last for ever (with a
//! FIFO as `/etc/passwd`, which the engine opens). So each inspection has its own timeout, and one container that hangs
//! does not affect the others or the node.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as Listed};
use jiff::Timestamp;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::agent::{ContainerState, EXIT_CODE_UNKNOWN, Exit};

/// Timeout for inspecting one container; some hundred times what an idle engine needs.
pub(super) const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for all inspections of one listing together. Hundreds of containers may hang, and the states of the others
/// must be known soon.
pub(super) const INSPECT_ALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The first delay before a container without an answer is inspected again. It doubles each time, because each
/// unanswered request takes memory in the engine.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(60);
/// The longest of these delays.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3_600);

/// The last known state of each container, by id. It is valid as long as the container is listed with the same state.
#[derive(Default)]
pub(super) struct States(RefCell<BTreeMap<String, LastSeen>>);

struct LastSeen {
    listed: Listed,
    state: ContainerState,
    /// Set if the engine did not answer, and `state` was derived from the list.
    backoff: Option<Backoff>,
}

/// The delay before the next inspection, and when it ends.
#[derive(Clone, Copy)]
struct Backoff {
    delay: Duration,
    end: Instant,
}

impl Backoff {
    fn after(previous: Option<Self>) -> Self {
        let delay = previous.map_or(RETRY_DELAY_MIN, |previous| {
            (2 * previous.delay).min(RETRY_DELAY_MAX)
        });
        let end = Instant::now() + delay;
        Self { delay, end }
    }
}

impl States {
    /// Forgets all containers but these.
    pub(super) fn retain(&self, ids: &BTreeSet<&String>) {
        self.0.borrow_mut().retain(|id, _| ids.contains(id));
    }

    /// The state of a listed container: the cached state, otherwise the result of `inspection`, otherwise the state
    /// that the list shows. `None` if the container no longer exists. After `deadline` no container is inspected; the
    /// next listing continues from there.
    pub(super) async fn get_or_inspect(
        &self,
        id: &str,
        summary: &ContainerSummary,
        deadline: Instant,
        inspection: impl Future<Output = Result<Option<ContainerState>, String>>,
    ) -> Option<ContainerState> {
        let listed = summary.state?;
        let mut backoff = None;
        if let Some(cached) = self.0.borrow().get(id) {
            backoff = cached.backoff;
            if cached.listed == listed && backoff.is_none_or(|backoff| Instant::now() < backoff.end)
            {
                return Some(cached.state.clone());
            }
        }
        let inspect_deadline = Instant::now() + INSPECT_TIMEOUT;
        let answer = timeout_at(inspect_deadline.min(deadline), inspection).await;
        if answer.is_err() && deadline < inspect_deadline {
            return Some(state_from_summary(listed, summary));
        }
        let answer = answer.unwrap_or_else(|_| Err("no answer".to_owned()));
        let (state, backoff) = match answer {
            // If the container has ended since it was listed, the next listing shows another state, so this one is not
            // used for long.
            Ok(state) => (state?, None),
            Err(error) => {
                let backoff = Backoff::after(backoff);
                let seconds = backoff.delay.as_secs();
                warn!(
                    container = id,
                    error,
                    "cannot inspect a container; using its state from the list, next attempt in {seconds} s"
                );
                (state_from_summary(listed, summary), Some(backoff))
            }
        };
        let cached = LastSeen {
            listed,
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

/// The state as far as the list shows it. Its only time is that of the creation.
fn state_from_summary(listed: Listed, summary: &ContainerSummary) -> ContainerState {
    match listed {
        Listed::CREATED | Listed::EMPTY => ContainerState::Created,
        Listed::EXITED | Listed::DEAD => ContainerState::Exited(Exit {
            code: exit_code(summary).unwrap_or(EXIT_CODE_UNKNOWN),
            started_at: None,
            finished_at: created_at(summary),
            reason: None,
            message: "the container engine did not report when it ended".to_owned(),
        }),
        Listed::RUNNING
        | Listed::PAUSED
        | Listed::RESTARTING
        | Listed::REMOVING
        | Listed::STOPPING => ContainerState::Running {
            started_at: created_at(summary),
        },
    }
}

/// The exit code in `Exited (137) 2 minutes ago`.
fn exit_code(summary: &ContainerSummary) -> Option<i32> {
    let (_, rest) = summary.status.as_deref()?.split_once('(')?;
    rest.split_once(')')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(state: Listed, status: &str) -> ContainerSummary {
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
        let states = States::default();
        let listed = summary(Listed::RUNNING, "Up 2 minutes");
        let started_at = Timestamp::from_second(7).unwrap();
        let running = Some(ContainerState::Running { started_at });
        let began = Instant::now();
        let hanging = std::future::pending();
        assert_eq!(
            states
                .get_or_inspect("a", &listed, listing_deadline(), hanging)
                .await,
            running
        );
        assert_eq!(began.elapsed(), INSPECT_TIMEOUT);
        let unexpected_inspection = async { panic!("inspected again during the backoff") };
        assert_eq!(
            states
                .get_or_inspect("a", &listed, listing_deadline(), unexpected_inspection)
                .await,
            running
        );
        tokio::time::sleep(RETRY_DELAY_MIN).await;
        let answer = async { Ok(Some(ContainerState::Created)) };
        let result = states
            .get_or_inspect("a", &listed, listing_deadline(), answer)
            .await;
        assert_eq!(result, Some(ContainerState::Created));
        tokio::time::sleep(2 * RETRY_DELAY_MIN).await;
        let unexpected_inspection =
            async { panic!("inspected again although the state is cached") };
        assert_eq!(
            states
                .get_or_inspect("a", &listed, listing_deadline(), unexpected_inspection)
                .await,
            result
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_inspection_falls_back_to_the_listed_exit_code() {
        let states = States::default();
        let refused = || async { Err("layer does not exist".to_owned()) };
        let listed = summary(Listed::EXITED, "Exited (3) 2 minutes ago");
        match states
            .get_or_inspect("a", &listed, listing_deadline(), refused())
            .await
        {
            Some(ContainerState::Exited(exit)) => assert_eq!(exit.code, 3),
            other => panic!("{other:?}"),
        }
        let gone = async { Ok(None) };
        assert_eq!(
            states
                .get_or_inspect("b", &listed, listing_deadline(), gone)
                .await,
            None
        );
    }

    #[tokio::test(start_paused = true)]
    async fn inspections_of_a_hanging_container_back_off() {
        let states = States::default();
        let listed = summary(Listed::RUNNING, "Up 2 minutes");
        let mut inspected_at = Vec::new();
        let began = Instant::now();
        while began.elapsed() < Duration::from_hours(6) {
            let inspection = async {
                inspected_at.push(began.elapsed().as_secs() / 60);
                std::future::pending().await
            };
            states
                .get_or_inspect("a", &listed, listing_deadline(), inspection)
                .await;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(inspected_at, [0, 1, 3, 7, 15, 31, 63, 123, 183, 243, 303]);
    }

    /// Inspecting eight containers at a time for a second each would take two minutes for 1,000 containers, which is
    /// longer than any listing may take.
    #[tokio::test(start_paused = true)]
    async fn many_hanging_containers_delay_a_listing_by_seconds_only() {
        let states = States::default();
        let listed = summary(Listed::RUNNING, "Up 2 minutes");
        let began = Instant::now();
        let deadline = listing_deadline();
        for n in 0..1_000 {
            let hanging = std::future::pending();
            let id = n.to_string();
            assert!(
                states
                    .get_or_inspect(&id, &listed, deadline, hanging)
                    .await
                    .is_some()
            );
        }
        assert_eq!(began.elapsed(), INSPECT_ALL_TIMEOUT);
        // The next listing begins with the containers that were not inspected.
        let answer = async { Ok(Some(ContainerState::Created)) };
        let result = states
            .get_or_inspect("999", &listed, listing_deadline(), answer)
            .await;
        assert_eq!(result, Some(ContainerState::Created));
    }
}
