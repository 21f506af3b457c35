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
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Timeout for all inspections of one listing together. Hundreds of containers may hang, and the states of the others
/// must be known soon.
pub(super) const ANSWERS_MAX: Duration = Duration::from_secs(5);
/// The first delay before a container without an answer is inspected again. It doubles each time, because each
/// unanswered request takes memory in the engine.
const ASK_AGAIN: Duration = Duration::from_secs(60);
/// The longest of these delays.
const ASK_AGAIN_MAX: Duration = Duration::from_secs(3_600);

/// The last known state of each container, by id. It is valid as long as the container is listed with the same state.
#[derive(Default)]
pub(super) struct States(RefCell<BTreeMap<String, LastSeen>>);

struct LastSeen {
    listed: Listed,
    state: ContainerState,
    /// Set if the engine did not answer, and `state` was derived from the list.
    ask_again: Option<Pause>,
}

/// The delay before the next inspection, and when it ends.
#[derive(Clone, Copy)]
struct Pause {
    length: Duration,
    end: Instant,
}

impl Pause {
    fn after(before: Option<Self>) -> Self {
        let length = before.map_or(ASK_AGAIN, |before| (2 * before.length).min(ASK_AGAIN_MAX));
        let end = Instant::now() + length;
        Self { length, end }
    }
}

impl States {
    /// Forgets all containers but these.
    pub(super) fn retain(&self, ids: &BTreeSet<&String>) {
        self.0.borrow_mut().retain(|id, _| ids.contains(id));
    }

    /// The state of a listed container: the cached state, otherwise the result of `inspection`, otherwise the state
    /// that the list shows. `None` if the container no longer exists. After `until` no container is inspected; the next
    /// listing continues from there.
    pub(super) async fn of(
        &self,
        id: &str,
        summary: &ContainerSummary,
        until: Instant,
        inspection: impl Future<Output = Result<Option<ContainerState>, String>>,
    ) -> Option<ContainerState> {
        let listed = summary.state?;
        let mut pause = None;
        if let Some(known) = self.0.borrow().get(id) {
            pause = known.ask_again;
            if known.listed == listed && pause.is_none_or(|pause| Instant::now() < pause.end) {
                return Some(known.state.clone());
            }
        }
        let answer_until = Instant::now() + ANSWER_MAX;
        let answer = timeout_at(answer_until.min(until), inspection).await;
        if answer.is_err() && until < answer_until {
            return Some(as_listed(listed, summary));
        }
        let answer = answer.unwrap_or_else(|_| Err("no answer".to_owned()));
        let (state, ask_again) = match answer {
            // If the container has ended since it was listed, the next listing shows another state, so this one is not
            // used for long.
            Ok(state) => (state?, None),
            Err(error) => {
                let pause = Pause::after(pause);
                let seconds = pause.length.as_secs();
                warn!(
                    container = id,
                    error,
                    "cannot inspect a container; using its state from the list, next attempt in {seconds} s"
                );
                (as_listed(listed, summary), Some(pause))
            }
        };
        let known = LastSeen {
            listed,
            state: state.clone(),
            ask_again,
        };
        self.0.borrow_mut().insert(id.to_owned(), known);
        Some(state)
    }
}

/// When a listed container was created.
pub(super) fn created_at(summary: &ContainerSummary) -> Timestamp {
    let seconds = summary.created.unwrap_or_default();
    Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// The state as far as the list shows it. Its only time is that of the creation.
fn as_listed(listed: Listed, summary: &ContainerSummary) -> ContainerState {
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

    fn later() -> Instant {
        Instant::now() + ANSWERS_MAX
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_container_gets_its_listed_state_and_is_rarely_inspected() {
        let states = States::default();
        let listed = summary(Listed::RUNNING, "Up 2 minutes");
        let started_at = Timestamp::from_second(7).unwrap();
        let running = Some(ContainerState::Running { started_at });
        let began = Instant::now();
        let hangs = std::future::pending();
        assert_eq!(states.of("a", &listed, later(), hangs).await, running);
        assert_eq!(began.elapsed(), ANSWER_MAX);
        let not_asked = async { panic!("it was asked for again") };
        assert_eq!(states.of("a", &listed, later(), not_asked).await, running);
        tokio::time::sleep(ASK_AGAIN).await;
        let answer = async { Ok(Some(ContainerState::Created)) };
        let result = states.of("a", &listed, later(), answer).await;
        assert_eq!(result, Some(ContainerState::Created));
        tokio::time::sleep(2 * ASK_AGAIN).await;
        let not_asked = async { panic!("what is known is asked for again") };
        assert_eq!(states.of("a", &listed, later(), not_asked).await, result);
    }

    #[tokio::test(start_paused = true)]
    async fn container_that_cannot_be_inspected_ended_as_it_is_listed() {
        let states = States::default();
        let refused = || async { Err("layer does not exist".to_owned()) };
        let listed = summary(Listed::EXITED, "Exited (3) 2 minutes ago");
        match states.of("a", &listed, later(), refused()).await {
            Some(ContainerState::Exited(exit)) => assert_eq!(exit.code, 3),
            other => panic!("{other:?}"),
        }
        let gone = async { Ok(None) };
        assert_eq!(states.of("b", &listed, later(), gone).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn inspections_of_a_hanging_container_back_off() {
        let states = States::default();
        let listed = summary(Listed::RUNNING, "Up 2 minutes");
        let mut asked_at = Vec::new();
        let began = Instant::now();
        while began.elapsed() < Duration::from_hours(6) {
            let inspection = async {
                asked_at.push(began.elapsed().as_secs() / 60);
                std::future::pending().await
            };
            states.of("a", &listed, later(), inspection).await;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(asked_at, [0, 1, 3, 7, 15, 31, 63, 123, 183, 243, 303]);
    }

    /// Inspecting eight containers at a time for a second each would take two minutes for 1,000 containers, which is
    /// longer than any listing may take.
    #[tokio::test(start_paused = true)]
    async fn many_hanging_containers_delay_a_listing_by_seconds_only() {
        let states = States::default();
        let listed = summary(Listed::RUNNING, "Up 2 minutes");
        let began = Instant::now();
        let until = later();
        for n in 0..1_000 {
            let hangs = std::future::pending();
            let id = n.to_string();
            assert!(states.of(&id, &listed, until, hangs).await.is_some());
        }
        assert_eq!(began.elapsed(), ANSWERS_MAX);
        // The next listing begins with the containers that were not inspected.
        let answer = async { Ok(Some(ContainerState::Created)) };
        let result = states.of("999", &listed, later(), answer).await;
        assert_eq!(result, Some(ContainerState::Created));
    }
}
