//! Eviction by NoExecute taints: which pods of a node are deleted, when, and how.
//!
//! It differs from Kubernetes in one number. A pod without its own toleration for a silent node is replaced after
//! seconds, not after five minutes, because Kagero expects nodes to die.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use rand::RngCore;

use super::{Health, Level, NO_EXECUTE, Outcome, WRITER, event, pod_source};
use crate::resource::cache::nodes::is_ready;
use crate::resource::cache::pods::{is_terminated, is_terminating, is_unique};
use crate::resource::cache::taints::{NOT_READY, UNREACHABLE, taints, tolerations};
use crate::resource::{Cache, Deletion, ObjectKey};

const COMPONENT: &str = "taint-eviction-controller";
/// Time from a node's transition to not ready until its pods are evicted. The transition follows 10 s of silence, so
/// pods are replaced 15 s after the last heartbeat: time enough for a process to restart or for the network to recover.
const EVICTION_DELAY: Duration = Duration::from_secs(5);
/// While no node at all is ready, nothing is evicted; this is the pause until the next check.
const OUTAGE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Evicts pods that do not tolerate the node's NoExecute taints, or no longer do.
///
/// While no node at all is ready, no pod is evicted because of a silent node: replacements would have nowhere to run,
/// and the fault is more likely on the leader's side of the network. Kubernetes has the same rule for a zone that is
/// wholly down. It also slows down when more than half of a zone is silent; Kagero does not, because losing one of two
/// nodes is an ordinary event.
pub(super) fn evict(
    cache: &Cache,
    key: &ObjectKey,
    node: &Node,
    health: &Health,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    let is_no_node_ready = || !cache.list::<Node>().any(|(_, n)| is_ready(n));
    let is_full_outage = !health.is_ready() && is_no_node_ready();
    let is_health_taint = |taint: &Taint| matches!(taint.key.as_str(), NOT_READY | UNREACHABLE);
    // The node's condition decides, not this controller's own taints: an outdated taint must not evict pods, and a
    // taint that cannot be written must not prevent their replacement.
    let current_health_taint = health.taint.map(|key| health_taint(node, key));
    let other_taints = taints(node).iter().filter(|taint| !is_health_taint(taint));
    for taint in other_taints
        .chain(&current_health_taint)
        .filter(|t| t.effect == NO_EXECUTE)
    {
        let is_for_health = is_health_taint(taint);
        if is_for_health && is_full_outage {
            outcome.requeue_within(OUTAGE_RETRY_DELAY);
            continue;
        }
        let added = taint.time_added.as_ref().map_or(now, |time| time.0);
        let start = if is_for_health {
            health.since.unwrap_or(added)
        } else {
            added
        };
        let elapsed = Duration::try_from(now.duration_since(start)).unwrap_or_default();
        let is_affected = |pod: &Pod| !is_terminated(pod) || is_for_health && waits_for_node(pod);
        let pods = cache.pods_on(&key.name);
        for (pod_key, pod) in pods.filter(|(_, pod)| is_affected(pod)) {
            if outcome.is_full() {
                return;
            }
            match tolerated_for(pod, taint, is_for_health) {
                None => {}
                Some(tolerated_for) if tolerated_for > elapsed => {
                    outcome.requeue_within(tolerated_for.saturating_sub(elapsed));
                }
                Some(_) => delete_pod(pod_key, pod, is_for_health, now, entropy, outcome),
            }
        }
    }
}

/// The taint that a node has for its health, or will get.
fn health_taint(node: &Node, key: &str) -> Taint {
    let is_match = |taint: &&Taint| taint.key == key && taint.effect == NO_EXECUTE;
    let new_taint = || Taint {
        key: key.to_owned(),
        effect: NO_EXECUTE.to_owned(),
        ..Taint::default()
    };
    taints(node)
        .iter()
        .find(is_match)
        .cloned()
        .unwrap_or_else(new_taint)
}

/// Whether the pod stays until its node reports that it is completely removed. This applies to a unique pod that is
/// being deleted. A lost node never reports that.
fn waits_for_node(pod: &Pod) -> bool {
    is_unique(pod) && is_terminating(pod)
}

/// How long the pod tolerates the taint; `None` for ever.
fn tolerated_for(pod: &Pod, taint: &Taint, is_for_health: bool) -> Option<Duration> {
    let seconds = |s: i64| Duration::from_secs(u64::try_from(s).unwrap_or_default());
    let mut matching = tolerations(pod, taint).peekable();
    if matching.peek().is_none() {
        return Some(if is_for_health {
            EVICTION_DELAY
        } else {
            Duration::ZERO
        });
    }
    // The shortest limit counts; a toleration without a limit does not change it (core/v1 `Toleration`).
    matching
        .filter_map(|t| t.toleration_seconds)
        .min()
        .map(seconds)
}

/// Deletes a pod. On a node that is not ready, the pod gets no grace period, even if it is being deleted already,
/// because no agent can confirm that it has ended. On other nodes it is deleted as a client would do it.
fn delete_pod(
    key: &ObjectKey,
    pod: &Pod,
    node_is_lost: bool,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    // If the grace period is 0 already, a finalizer holds the pod, and deleting it again changes nothing.
    let is_force_deleted = pod.metadata.deletion_grace_period_seconds == Some(0);
    if is_terminating(pod) && (is_force_deleted || !node_is_lost) {
        return;
    }
    let deletion = Deletion {
        grace_period_seconds: node_is_lost.then_some(0),
        ..Deletion::default()
    };
    let delete = WRITER.delete_with_options::<Pod>(key, &pod.metadata, deletion);
    let source = pod_source(COMPONENT, pod);
    let message = format!("Marking for deletion Pod {key}");
    let reason = "TaintManagerEviction";
    let event = event(source, Level::Normal, reason, &message, now, entropy);
    outcome.write_with_event(delete, event);
}
