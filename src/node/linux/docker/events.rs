//! Increments a counter whenever the Docker engine reports a change of a container. The node's agent watches the
//! counter, and lists the containers to find out what has changed.

use std::rc::Rc;
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::EventsOptions;
use futures::StreamExt;
use jiff::Timestamp;
use tokio::sync::watch;
use tracing::{info, warn};

use super::{errors, labels};

/// Delay before the engine's event stream is opened again.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How long to wait after an event until the engine's container list shows the change. The wait is limited, so that a
/// hanging container does not block the events of other containers.
const LIST_UPDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The events after which the agent lists containers.
const EVENTS: [&str; 4] = ["start", "die", "destroy", "oom"];

/// Parses the engine's current time, as reported by `/info` (RFC 3339). The result is meant as the argument `since` of
/// [`watch_events`].
pub(super) fn engine_time(system_time: Option<&str>) -> Option<Timestamp> {
    match system_time?.parse() {
        Ok(time) => Some(time),
        Err(error) => {
            warn!(time = system_time, %error, "cannot parse the container engine's time");
            None
        }
    }
}

/// Increments `change_count` at every event after `since`, which is a time on the engine's clock. The engine replays
/// events from before the stream was opened, or from while it was broken. While the stream is broken, the counter is
/// also incremented at each attempt to reconnect, so the agent polls.
pub(super) async fn watch_events(
    docker: Docker,
    scope: String,
    mut since: Option<Timestamp>,
    change_count: Rc<watch::Sender<u64>>,
) {
    let label = format!("{}={scope}", labels::SCOPE);
    let filters = [
        ("type", vec!["container".to_owned()]),
        ("label", vec![label]),
        ("event", EVENTS.map(ToOwned::to_owned).to_vec()),
    ];
    // Remembered so that the same error is not logged at each attempt to reconnect.
    let mut last_error: Option<String> = None;
    loop {
        let filters = filters
            .clone()
            .map(|(key, values)| (key.to_owned(), values));
        let options = EventsOptions {
            since: since.map(unix_time),
            filters: Some(filters.into_iter().collect()),
            ..EventsOptions::default()
        };
        let mut events = docker.events(Some(options));
        while let Some(event) = events.next().await {
            let event = match event {
                Ok(event) => event,
                Err(error) => {
                    let reason = errors::text(&error);
                    if last_error.as_ref() != Some(&reason) {
                        warn!(error = %reason, "lost the container engine's event stream; listing containers every second instead");
                        last_error = Some(reason);
                    }
                    break;
                }
            };
            if last_error.take().is_some() {
                info!("the container engine's event stream works again");
            }
            let nanos = event.time_nano.map(i128::from);
            since = nanos
                .and_then(|nanos| Timestamp::from_nanosecond(nanos).ok())
                .or(since);
            if let Some(id) = event.actor.and_then(|actor| actor.id) {
                wait_until_listed(&docker, &id).await;
            }
            change_count.send_modify(|count| *count += 1);
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
        change_count.send_modify(|count| *count += 1);
    }
}

/// Waits until the engine's container list shows the change that an event reported.
///
/// The engine first reports a container's death, then releases the container's resources, and only then lists the
/// container as dead (moby 20.10, `handleContainerExit`). An `inspect` of the container blocks until that last step.
async fn wait_until_listed(docker: &Docker, id: &str) {
    let inspection = docker.inspect_container(id, None);
    // The result is not needed, only the wait.
    let _ = tokio::time::timeout(LIST_UPDATE_TIMEOUT, inspection).await;
}

/// Formats a time for `/events`: seconds of the Unix epoch with nanoseconds (Docker's API 1.41, parameter `since`).
fn unix_time(time: Timestamp) -> String {
    // Negative times are not supported, and no event is older than 1970.
    let time = time.max(Timestamp::UNIX_EPOCH);
    format!("{}.{:09}", time.as_second(), time.subsec_nanosecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engines_time_is_parsed_and_formatted() {
        let in_utc = engine_time(Some("2026-11-21T23:12:16.000000789Z")).unwrap();
        assert_eq!(unix_time(in_utc), "1795302736.000000789");
        let with_offset = engine_time(Some("2026-11-21T23:12:16.5+02:00")).unwrap();
        assert_eq!(unix_time(with_offset), "1795295536.500000000");
        assert_eq!(engine_time(Some("yesterday")), None);
        assert_eq!(engine_time(None), None);
        assert_eq!(unix_time(Timestamp::MIN), "0.000000000");
    }
}
