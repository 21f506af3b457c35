//! Collects the controllers' writes into batches, and interprets the replies.

use std::time::Duration;

use super::pace::Work;
use crate::actors::protocol::messages::SUBMIT_REQUESTS_MAX;
use crate::control::Outcome;
use crate::control::replica_set::failure_condition_patch;
use crate::resource::{Cache, Reply, Request, Status, Verb};

/// The writes that the reconciliation of one key adds to a `Submit` message.
pub(super) struct KeyWrites {
    pub(super) work: Work,
    /// The number of requests in the `Submit` that belong to this key.
    pub(super) requests: usize,
    /// Events, each with the index of a request of this key. An Event is written only if its request succeeds.
    pub(super) events: Vec<(usize, Request)>,
    pub(super) requeue_after: Option<Duration>,
    /// The reconciler asked for more than one submit can carry.
    pub(super) is_truncated: bool,
}

/// The writes of several keys. Invariant: the counts in `keys` add up to the number of `requests`.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) keys: Vec<KeyWrites>,
    pub(super) requests: Vec<Request>,
}

impl Batch {
    /// Adds the writes of an outcome, truncated to the size limit of one submit.
    pub(super) fn add(&mut self, work: Work, outcome: Outcome) -> KeyWrites {
        let mut writes = KeyWrites {
            work,
            requests: 0,
            events: Vec::new(),
            requeue_after: outcome.requeue_after,
            is_truncated: outcome.is_full(),
        };
        for write in outcome.writes.into_iter().take(SUBMIT_REQUESTS_MAX) {
            writes
                .events
                .extend(write.event.map(|event| (writes.requests, event)));
            writes.requests += 1;
            self.requests.push(write.request);
        }
        writes
    }

    /// Removes and returns the keys whose requests fit into one submit. If the last key does not fit, that key stays
    /// in `self` with all its requests.
    pub(super) fn split_first(&mut self) -> Self {
        let mut first = std::mem::take(self);
        if first.requests.len() > SUBMIT_REQUESTS_MAX {
            let last = first.keys.pop().expect("every request belongs to a key");
            self.requests = first
                .requests
                .split_off(first.requests.len() - last.requests);
            self.keys.push(last);
        }
        first
    }
}

/// Returns the Events to write after these replies. If a write was rejected, also returns a patch that records the
/// failure as a condition of the owner. Hundreds of writes may be rejected for the same reason, so only the first
/// rejection is reported.
pub(super) fn events_of_replies(
    events: Vec<(usize, Request)>,
    replies: &[Result<Reply, Status>],
    cache: &Cache,
    now: jiff::Timestamp,
) -> (Vec<Request>, Option<Request>) {
    let (mut events_to_write, mut condition_patch, mut refusal) = (Vec::new(), None, None);
    for (index, event) in events {
        match replies.get(index) {
            Some(Ok(_)) => events_to_write.push(event),
            Some(Err(status)) if refusal.is_none() && is_refusal(status) => {
                refusal = Some(status);
                condition_patch = failure_condition_patch(cache, &event, status, now);
                events_to_write.extend(failed_event(event, status));
            }
            _ => {}
        }
    }
    (events_to_write, condition_patch)
}

/// Whether a write was rejected because of its content, rather than its timing.
fn is_refusal(status: &Status) -> bool {
    (400..500).contains(&status.code) && !matches!(status.code, 404 | 409 | 429)
}

/// Converts the Event for a successful write into the Event for a rejected write. For example, `SuccessfulCreate`
/// becomes `FailedCreate`, as in Kubernetes.
fn failed_event(mut event: Request, status: &Status) -> Option<Request> {
    let Verb::Create(object) = &mut event.verb else {
        return None;
    };
    let (reason, message_prefix) = match object["reason"].as_str()? {
        "SuccessfulCreate" => ("FailedCreate", "Error creating"),
        "SuccessfulDelete" => ("FailedDelete", "Error deleting"),
        "ScalingReplicaSet" => (
            "ReplicaSetCreateError",
            "Failed to create or scale a replica set",
        ),
        "SuccessfulRescale" => ("FailedRescale", "Cannot change the size"),
        _ => return None,
    };
    object["reason"] = reason.into();
    object["type"] = "Warning".into();
    object["message"] = format!("{message_prefix}: {}", status.message).into();
    Some(event)
}

/// Returns the retry delay that a 429 (Too Many Requests) response asks for.
pub(super) fn retry_after(status: &Status) -> Option<Duration> {
    let details: serde_json::Value = serde_json::from_str(&status.details).ok()?;
    let seconds = details["retryAfterSeconds"].as_u64()?;
    (status.code == 429).then_some(Duration::from_secs(seconds))
}
