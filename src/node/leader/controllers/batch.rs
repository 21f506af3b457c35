//! Collects the controllers' writes into batches, and interprets the replies. Each batch is sent as one `Submit`
//! message. A *key* is the namespace and name of an object that a controller reconciles.

use std::time::Duration;

use kagero_control::Outcome;
use kagero_control::replica_set::failure_condition_patch;
use kagero_protocol::messages::SUBMIT_REQUESTS_MAX;
use kagero_resource::{Cache, Reply, Request, Status, Verb};

use super::pace::KeyWork;

/// Describes the writes of one reconciliation of one key. The requests themselves are in [`Batch::requests`].
pub(super) struct KeyWrites {
    /// The key, its controller, and how long the reconciliation took.
    pub(super) work: KeyWork,
    /// The number of requests in the `Submit` that belong to this key.
    pub(super) request_count: usize,
    /// Requests that create Events. Each is paired with the index of the write that the Event reports, counted among
    /// this key's requests. The Event is created only if that write succeeds.
    pub(super) events: Vec<(usize, Request)>,
    pub(super) requeue_after: Option<Duration>,
    /// Whether the controller had more writes than fit into one `Submit`.
    pub(super) is_truncated: bool,
}

/// The writes of several keys. Invariant: the `request_count`s in `keys` add up to `requests.len()`.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) keys: Vec<KeyWrites>,
    pub(super) requests: Vec<Request>,
}

impl Batch {
    /// Appends the requests of a reconciliation's outcome, up to the size limit of one `Submit`. The caller must then
    /// either push the returned value onto `keys`, or take the requests out of the batch again.
    pub(super) fn add(&mut self, work: KeyWork, outcome: Outcome) -> KeyWrites {
        let mut writes = KeyWrites {
            work,
            request_count: 0,
            events: Vec::new(),
            requeue_after: outcome.requeue_after,
            is_truncated: outcome.is_full(),
        };
        for write in outcome.writes.into_iter().take(SUBMIT_REQUESTS_MAX) {
            writes
                .events
                .extend(write.event.map(|event| (writes.request_count, event)));
            writes.request_count += 1;
            self.requests.push(write.request);
        }
        writes
    }

    /// Removes and returns the keys whose requests fit into one `Submit`. If the last key does not fit, that key stays
    /// in `self` with all its requests.
    pub(super) fn take_one_submit(&mut self) -> Self {
        let mut submit_batch = std::mem::take(self);
        if submit_batch.requests.len() > SUBMIT_REQUESTS_MAX {
            let last = submit_batch
                .keys
                .pop()
                .expect("every request belongs to a key");
            self.requests = submit_batch
                .requests
                .split_off(submit_batch.requests.len() - last.request_count);
            self.keys.push(last);
        }
        submit_batch
    }
}

/// Returns the Events to create, given the replies to one key's writes. `events` is [`KeyWrites::events`]. If a write
/// was rejected, also returns a patch that adds a failure condition to the reconciled object, such as a ReplicaSet.
/// Hundreds of writes may be rejected for the same reason, so only the first rejection is reported.
pub(super) fn events_of_replies(
    events: Vec<(usize, Request)>,
    replies: &[Result<Reply, Status>],
    cache: &Cache,
    now: jiff::Timestamp,
) -> (Vec<Request>, Option<Request>) {
    let (mut events_to_write, mut condition_patch, mut rejection) = (Vec::new(), None, None);
    for (index, event) in events {
        match replies.get(index) {
            Some(Ok(_)) => events_to_write.push(event),
            Some(Err(status)) if rejection.is_none() && is_content_rejection(status) => {
                rejection = Some(status);
                condition_patch = failure_condition_patch(cache, &event, status, now);
                events_to_write.extend(to_failure_event(event, status));
            }
            _ => {}
        }
    }
    (events_to_write, condition_patch)
}

/// Whether a write was rejected because of its content. This excludes 404 (Not Found), 409 (Conflict) and 429 (Too Many
/// Requests), which depend only on the timing of a write.
fn is_content_rejection(status: &Status) -> bool {
    (400..500).contains(&status.code) && !matches!(status.code, 404 | 409 | 429)
}

/// Converts the Event for a successful write into the Event for a rejected write. For example, `SuccessfulCreate`
/// becomes `FailedCreate`, as in Kubernetes.
fn to_failure_event(mut event: Request, status: &Status) -> Option<Request> {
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
