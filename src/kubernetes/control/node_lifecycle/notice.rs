//! Drains a node whose machine has a termination notice (an announcement that the machine will soon be stopped). The
//! node gets no new pods, and the pods that leave it are deleted before the machine stops.
//!
//! The ReplicaSet controller creates replacements before the pods are deleted (`replica_set.rs`).

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kagero_resource::cache::budgets::Budgets;
use kagero_resource::cache::nodes::{
    TERMINATION_NOTICE, TerminationNotice, announced_termination_of, termination_notice_of,
};
use kagero_resource::cache::pods::is_active;
use kagero_resource::cache::shutdown::{DRAINED, is_drained, shuts_down};
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;
use serde_json::{Value, json};

use super::{Level, Outcome, WRITER, event};
use crate::EventSource;
use crate::notice::{Fate, NoticedPod};
use crate::patches::version_precondition;

const COMPONENT: &str = "node-eviction-controller";
/// This annotation is "true" if this controller cordoned the node because of a termination notice. It is "false" if the
/// node was already cordoned by an operator. When the notice is withdrawn, the controller removes only its own cordon.
pub(crate) const CORDONED_FOR_NOTICE: &str = "kagero.dev/cordoned-for-eviction";
/// How often to check whether the leaving pods can still move. The other nodes may begin to shut down too.
const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Cordons a node when its termination notice is in force, and removes the cordon when the notice is withdrawn. If an
/// operator removes the cordon earlier, the node is not cordoned again. Returns whether a write was added. Other writes
/// to the node must then wait until the cache shows that write.
pub(super) fn sync_cordon(
    key: &ObjectKey,
    node: &Node,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) -> bool {
    if bring_into_force(key, node, now, outcome) {
        return true;
    }
    let notice = termination_notice_of(node);
    let annotations = node.metadata.annotations.as_ref();
    let has_handled_notice = annotations.is_some_and(|all| all.contains_key(CORDONED_FOR_NOTICE));
    let is_cordoned = node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true);
    let (event_reason, message) = match &notice {
        Some(notice) if !has_handled_notice => {
            let deadline = notice.deadline;
            let message = format!(
                "The machine of node {} will be terminated by {deadline}",
                key.name
            );
            ("NodeEvicting", message)
        }
        None if has_handled_notice => {
            let message = format!(
                "The machine of node {} will not be terminated any more",
                key.name
            );
            ("NodeNotEvicting", message)
        }
        _ => return false,
    };
    let mut metadata = version_precondition(&node.metadata);
    let mut patch = json!({});
    let annotation_value = match (&notice, is_cordoned) {
        (Some(_), true) => json!("false"),
        (Some(_), false) => {
            patch["spec"] = json!({ "unschedulable": true });
            json!("true")
        }
        (None, _) => {
            if annotations
                .and_then(|all| all.get(CORDONED_FOR_NOTICE))
                .map(String::as_str)
                == Some("true")
            {
                patch["spec"] = json!({ "unschedulable": null });
            }
            Value::Null
        }
    };
    let mut annotations = json!({ CORDONED_FOR_NOTICE: annotation_value });
    if announced_termination_of(node).is_none() {
        // The annotation may still hold an outdated notice, which was meant for an earlier process of this node.
        annotations[TERMINATION_NOTICE] = Value::Null;
    }
    metadata.insert("annotations".into(), annotations);
    patch["metadata"] = metadata.into();
    let patch = WRITER.patch::<Node>(key, patch);
    let source = EventSource::core(COMPONENT, "Node", &node.metadata);
    let event = event(source, Level::Normal, event_reason, &message, now, entropy);
    outcome.write_with_event(patch, event);
    true
}

/// Brings a notice that was given long ahead into force when its time has come. Returns whether a write was added.
fn bring_into_force(key: &ObjectKey, node: &Node, now: Timestamp, outcome: &mut Outcome) -> bool {
    let Some(notice) = announced_termination_of(node).filter(|notice| !notice.is_in_force()) else {
        return false;
    };
    let wait = notice.time_until_drain(now);
    if !wait.is_zero() {
        outcome.requeue_within(wait);
        return false;
    }
    let notice = TerminationNotice {
        since: now,
        ..notice
    };
    let mut metadata = version_precondition(&node.metadata);
    let annotations = json!({ TERMINATION_NOTICE: notice.encode() });
    metadata.insert("annotations".into(), annotations);
    outcome.write(WRITER.patch::<Node>(key, json!({ "metadata": metadata })));
    true
}

/// Deletes each pod that leaves the node, when its [`Fate`] says so. Tells a node that shuts down when none is left.
pub(super) fn evict(
    cache: &Cache,
    key: &ObjectKey,
    node: &Node,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    let Some(notice) = termination_notice_of(node) else {
        return;
    };
    let (mut all_stay, mut budgets) = (true, Budgets::of(cache));
    for (pod_key, pod) in cache.pods_on(&key.name).filter(|(_, pod)| is_active(pod)) {
        if outcome.is_full() {
            return;
        }
        let Some(noticed) = NoticedPod::of(cache, pod) else {
            continue;
        };
        let is_replaced = false; // Only the ReplicaSet controller knows better.
        let fate = noticed.fate(budgets.ask(pod), is_replaced, now);
        all_stay &= fate == Fate::Stays;
        if let Fate::Waits(wait) = fate {
            if let Some(wait) = wait {
                outcome.requeue_within(wait);
            }
            continue;
        }
        budgets.charge(pod);
        let Fate::Goes(removal) = fate else { continue };
        let delete = removal.request(WRITER, pod_key, pod);
        let time = removal
            .grace_seconds
            .map(|grace| format!("; the pod has {grace} s to end"));
        let message = format!(
            "The machine of node {} will be terminated{}",
            key.name,
            time.unwrap_or_default()
        );
        let source = EventSource::core(COMPONENT, "Pod", &pod.metadata);
        let event = event(source, Level::Normal, "Evicted", &message, now, entropy);
        outcome.write_with_event(delete, event);
    }
    if !shuts_down(node) || outcome.is_full() {
        return;
    }
    if !all_stay {
        outcome.requeue_within(SHUTDOWN_CHECK_INTERVAL);
    }
    if all_stay != is_drained(node) {
        let annotations = json!({ DRAINED: all_stay.then_some(notice.deadline) });
        outcome.write(
            WRITER.patch::<Node>(key, json!({ "metadata": { "annotations": annotations } })),
        );
    }
}

#[cfg(test)]
mod tests;
