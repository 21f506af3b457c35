//! The scheduler's Events, with the same wording as in Kubernetes.

use k8s_openapi::api::core::v1::Pod;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::entropy::Entropy;
use kagero_resource::{ObjectKey, Request};
use kagero_schedule::{Binding, Proposal};

/// The Event for a pod that was bound to a node.
pub(super) fn scheduled(
    pod: &Pod,
    binding: &Binding,
    now: jiff::Timestamp,
    entropy: &mut Entropy,
) -> Request {
    let Binding { pod: key, node } = binding;
    let ObjectKey { namespace, name } = key;
    let message = format!("Successfully assigned {namespace}/{name} to {node}");
    event(
        source(pod),
        Level::Normal,
        "Scheduled",
        &message,
        now,
        entropy,
    )
}

/// The Event for a pod that fits on no node.
pub(super) fn unschedulable(
    pod: &Pod,
    message: &str,
    now: jiff::Timestamp,
    entropy: &mut Entropy,
) -> Request {
    event(
        source(pod),
        Level::Warning,
        "FailedScheduling",
        message,
        now,
        entropy,
    )
}

fn source(pod: &Pod) -> EventSource<'_> {
    EventSource::core("default-scheduler", "Pod", &pod.metadata)
}

/// The Event for a pod that is evicted in favour of a pod with a higher priority.
pub(super) fn preempted(
    victim: &Pod,
    preemptor: Option<&Pod>,
    node: &str,
    now: jiff::Timestamp,
    entropy: &mut Entropy,
) -> Request {
    let uid = preemptor.and_then(|preemptor| preemptor.metadata.uid.as_deref());
    let message = format!(
        "Preempted by pod {} on node {node}",
        uid.unwrap_or_default()
    );
    event(
        source(victim),
        Level::Normal,
        "Preempted",
        &message,
        now,
        entropy,
    )
}

/// The Event for a pod whose move begins. Kubernetes has none.
pub(super) fn spreading(
    proposal: &Proposal,
    now: jiff::Timestamp,
    entropy: &mut Entropy,
) -> Request {
    let message = format!(
        "The pod shares its machine with other replicas, and goes once a replacement is ready on {}",
        proposal.target
    );
    event(
        source(&proposal.pod),
        Level::Normal,
        "Spreading",
        &message,
        now,
        entropy,
    )
}
