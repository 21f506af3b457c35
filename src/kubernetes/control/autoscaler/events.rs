//! The Events of an autoscaler. Kubernetes repeats a warning at each check; here it is written once, when the failure
//! begins, so that a broken autoscaler causes no steady writes.

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
};
use kagero_resource::Request;
use rand::RngCore;

use crate::{EventSource, Level, event};

fn source(scaler: &HorizontalPodAutoscaler) -> EventSource<'_> {
    EventSource {
        component: "horizontal-pod-autoscaler",
        api_version: "autoscaling/v2",
        kind: "HorizontalPodAutoscaler",
        meta: &scaler.metadata,
    }
}

/// The Event about the workload's new size.
pub(super) fn rescaled(
    scaler: &HorizontalPodAutoscaler,
    message: &str,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Request {
    let reason = "SuccessfulRescale";
    event(source(scaler), Level::Normal, reason, message, now, entropy)
}

/// The warning about a failure that `status` reports, and the autoscaler's stored status does not.
pub(super) fn new_failure(
    scaler: &HorizontalPodAutoscaler,
    status: &HorizontalPodAutoscalerStatus,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Option<Request> {
    let stored = scaler.status.as_ref().and_then(|s| s.conditions.as_ref());
    let is_new = |condition: &&HorizontalPodAutoscalerCondition| {
        let mut stored = stored.into_iter().flatten();
        stored.all(|old| old.reason != condition.reason)
    };
    let mut changed = status.conditions.iter().flatten().filter(is_new);
    let (reason, message) = changed.find_map(|condition| {
        let reason = condition.reason.as_deref()?;
        let is_failure = reason.starts_with("Failed") || reason.starts_with("Invalid");
        is_failure.then_some((reason, condition.message.as_deref()?))
    })?;
    // The Event has only the cause, which follows the colon.
    let cause = message.split_once(": ").map_or(message, |(_, cause)| cause);
    Some(event(
        source(scaler),
        Level::Warning,
        reason,
        cause,
        now,
        entropy,
    ))
}
