//! Collects the controllers' writes into batches, and interprets the replies.

use std::time::Duration;

use super::pace::Work;
use crate::actors::protocol::messages::SUBMIT_REQUESTS_MAX;
use crate::control::Outcome;
use crate::control::replica_set::failure_condition_patch;
use crate::resource::{Cache, Reply, Request, Status, Verb};

/// One key's part of a submit.
pub(super) struct KeyWrites {
    pub(super) work: Work,
    /// How many of the submit's requests belong to it.
    pub(super) requests: usize,
    /// Events to write, each with the position of the request that must have succeeded.
    pub(super) events: Vec<(usize, Request)>,
    pub(super) requeue_after: Option<Duration>,
    /// The reconciler asked for more than one submit can carry.
    pub(super) is_truncated: bool,
}

/// The writes of one turn. Invariant: the counts in `keys` add up to the number of `requests`.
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

    /// Splits off the requests that fit into one submit. Some requests of the last key may remain.
    pub(super) fn split_first(&mut self) -> Self {
        let mut first = std::mem::take(self);
        if first.requests.len() > SUBMIT_REQUESTS_MAX {
            let last = first.keys.pop().expect("requests come with their keys");
            self.requests = first
                .requests
                .split_off(first.requests.len() - last.requests);
            self.keys.push(last);
        }
        first
    }
}

/// Returns the Events for writes that have a reply, and the note to record on an object whose write was rejected.
/// Hundreds of writes may be rejected for the same reason, so only the first rejection is reported.
pub(super) fn events_of_replies(
    events: Vec<(usize, Request)>,
    replies: &[Result<Reply, Status>],
    cache: &Cache,
    now: jiff::Timestamp,
) -> (Vec<Request>, Option<Request>) {
    let (mut to_write, mut failure_note, mut refusal) = (Vec::new(), None, None);
    for (index, event) in events {
        match replies.get(index) {
            Some(Ok(_)) => to_write.push(event),
            Some(Err(status)) if refusal.is_none() && is_refusal(status) => {
                refusal = Some(status);
                failure_note = failure_condition_patch(cache, &event, status, now);
                to_write.extend(failed_event(event, status));
            }
            _ => {}
        }
    }
    (to_write, failure_note)
}

/// Whether a write was rejected because of its content, rather than its timing.
fn is_refusal(status: &Status) -> bool {
    (400..500).contains(&status.code) && !matches!(status.code, 404 | 409 | 429)
}

/// Changes the Event for a successful write into one about its refusal, with Kubernetes' reasons.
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

/// The delay before retrying a write that was rejected as too early.
pub(super) fn retry_after(status: &Status) -> Option<Duration> {
    let details: serde_json::Value = serde_json::from_str(&status.details).ok()?;
    let seconds = details["retryAfterSeconds"].as_u64()?;
    (status.code == 429).then_some(Duration::from_secs(seconds))
}
