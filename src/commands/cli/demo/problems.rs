//! [`PodProblems`]: explains in one line why pods do not run. The line shows the most frequent `waiting.reason` in the
//! pods' statuses, or the cluster's newest warning Event.
//!
//! A pod that is still being created does not count as a problem.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

/// The demo gives up if the image pulls of all pods have been failing for this long. This allows for two retries: a
/// node retries a pull after 10 s, and again 20 s later.
pub const NO_IMAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The waiting reasons of containers whose image could not be pulled.
const PULL_FAILURE_REASONS: [&str; 4] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
];
/// The waiting reasons of containers that are being created.
const CREATING_REASONS: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// How many characters of a message are shown at most. A message from a container engine may fill a page.
const MESSAGE_CHARS_MAX: usize = 300;

/// The problems of the pods that should run.
#[derive(Debug, Default)]
pub struct PodProblems {
    /// Uids of the pods whose image could not be pulled.
    pods_without_image: BTreeSet<String>,
    /// Since when the image pulls of all pods have been failing; `None` if that is not the case now.
    no_image_since: Option<Instant>,
}

impl PodProblems {
    /// Records which of the pods cannot pull their image. Returns the most frequent problem, in the form
    /// `2 pods: REASON: message`.
    pub fn observe_pods(&mut self, pods: &[Value], now: Instant) -> Option<String> {
        let mut messages_by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut all_lack_image = true;
        for pod in pods {
            let uid = pod["metadata"]["uid"].as_str().unwrap_or_default();
            let waiting = waiting_reason(pod);
            if let Some((reason, message)) = waiting {
                messages_by_reason.entry(reason).or_default().push(message);
                if PULL_FAILURE_REASONS.contains(&reason) {
                    self.pods_without_image.insert(uid.to_owned());
                }
            }
            if has_started_container(pod) {
                self.pods_without_image.remove(uid);
            }
            all_lack_image &= self.pods_without_image.contains(uid);
        }
        if !all_lack_image || pods.is_empty() {
            self.no_image_since = None;
        } else if self.no_image_since.is_none() {
            self.no_image_since = Some(now);
        }
        let (reason, messages) = messages_by_reason
            .iter()
            .max_by_key(|(_, messages)| messages.len())?;
        let message = messages.last().copied().unwrap_or_default();
        Some(format_problem(messages.len(), reason, message))
    }

    /// Whether the demo should give up, because no pod can get its image.
    pub fn should_give_up(&self, now: Instant) -> bool {
        let since = self.no_image_since;
        since.is_some_and(|since| now.duration_since(since) >= NO_IMAGE_TIMEOUT)
    }
}

/// The newest warning among these events, as `REASON: message`.
pub fn newest_warning(events: &[Value]) -> Option<String> {
    let warnings = events.iter().filter(|event| event["type"] == "Warning");
    let time = |event: &&Value| {
        let times = [&event["lastTimestamp"], &event["eventTime"]];
        let time = times.into_iter().find_map(Value::as_str);
        time.unwrap_or_default().to_owned()
    };
    let event = warnings.max_by_key(time)?;
    let text = |field: &str| event[field].as_str().unwrap_or_default();
    Some(format!("{}: {}", text("reason"), one_line(text("message"))))
}

/// Reason and message of the first container that waits because of a problem.
fn waiting_reason(pod: &Value) -> Option<(&str, &str)> {
    let lists = ["initContainerStatuses", "containerStatuses"].map(|list| &pod["status"][list]);
    let containers = lists.into_iter().filter_map(Value::as_array).flatten();
    let mut waiting = containers.map(|container| &container["state"]["waiting"]);
    waiting.find_map(|waiting| {
        let reason = waiting["reason"].as_str()?;
        let message = waiting["message"].as_str().unwrap_or_default();
        (!CREATING_REASONS.contains(&reason)).then_some((reason, message))
    })
}

fn has_started_container(pod: &Value) -> bool {
    let containers = pod["status"]["containerStatuses"].as_array();
    containers.into_iter().flatten().any(|container| {
        let state = &container["state"];
        !state["running"].is_null() || !state["terminated"].is_null()
    })
}

fn format_problem(count: usize, reason: &str, message: &str) -> String {
    let pods = if count == 1 { "pod" } else { "pods" };
    match one_line(message).as_str() {
        "" => format!("{count} {pods}: {reason}"),
        message => format!("{count} {pods}: {reason}: {message}"),
    }
}

/// Puts a message on one line and limits its length.
fn one_line(message: &str) -> String {
    let words: Vec<_> = message.split_whitespace().collect();
    words.join(" ").chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, state: Value) -> Value {
        json!({"metadata": {"uid": uid}, "status": {"containerStatuses": [{"state": state}]}})
    }

    fn waiting(uid: &str, reason: &str) -> Value {
        pod(
            uid,
            json!({"waiting": {"reason": reason, "message": "no\n such"}}),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn the_most_frequent_waiting_reason_is_reported() {
        let now = Instant::now();
        let mut problems = PodProblems::default();
        let creating = waiting("a", "ContainerCreating");
        assert_eq!(
            problems.observe_pods(std::slice::from_ref(&creating), now),
            None
        );
        let pods = [
            creating,
            waiting("b", "ErrImagePull"),
            waiting("c", "CrashLoopBackOff"),
            waiting("d", "ErrImagePull"),
        ];
        let reported = problems.observe_pods(&pods, now);
        assert_eq!(reported.as_deref(), Some("2 pods: ErrImagePull: no such"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_demo_gives_up_when_no_pod_can_pull_its_image() {
        let started_at = Instant::now();
        let mut problems = PodProblems::default();
        let pod_a = waiting("a", "ErrImagePull");
        let _ = problems.observe_pods(
            &[pod_a.clone(), waiting("b", "ContainerCreating")],
            started_at,
        );
        assert!(
            !problems.should_give_up(started_at + NO_IMAGE_TIMEOUT),
            "the demo should not give up while pod b may still get its image"
        );
        let both_failing = [pod_a, waiting("b", "ImagePullBackOff")];
        let _ = problems.observe_pods(&both_failing, started_at);
        // While a pull is repeated, the container counts as being created.
        let retrying = [waiting("a", "ContainerCreating"), both_failing[1].clone()];
        let _ = problems.observe_pods(&retrying, started_at + NO_IMAGE_TIMEOUT / 2);
        assert!(!problems.should_give_up(started_at + NO_IMAGE_TIMEOUT / 2));
        assert!(problems.should_give_up(started_at + NO_IMAGE_TIMEOUT));
        let one_running = [pod("a", json!({"running": {}})), both_failing[1].clone()];
        let _ = problems.observe_pods(&one_running, started_at + NO_IMAGE_TIMEOUT);
        assert!(!problems.should_give_up(started_at + NO_IMAGE_TIMEOUT * 2));
    }

    #[test]
    fn the_newest_warning_is_reported_and_normal_events_are_not() {
        let event = |kind: &str, time: &str, reason: &str| json!({"type": kind, "lastTimestamp": time, "reason": reason, "message": "m"});
        let events = [
            event("Warning", "2026-01-01T00:00:02Z", "FailedScheduling"),
            event("Warning", "2026-01-01T00:00:01Z", "Failed"),
            event("Normal", "2026-01-01T00:00:03Z", "Pulling"),
        ];
        let reported = newest_warning(&events);
        assert_eq!(reported.as_deref(), Some("FailedScheduling: m"));
        assert_eq!(newest_warning(&events[2..]), None);
    }
}
