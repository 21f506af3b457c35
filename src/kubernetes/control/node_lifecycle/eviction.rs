//! Eviction by NoExecute taints: which pods of a node are deleted, when, and how.
//!
//! The default delay differs from Kubernetes. When a node stops sending heartbeats, its pods are replaced after seconds
//! instead of five minutes, because Kagero expects nodes to die. A pod can set a toleration to change this delay.
//! A pod that can run on no other node is not replaced: it may well keep running, and its replacement could only wait.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::{is_terminated, is_terminating, is_tied, is_unique};
use kagero_resource::cache::shutdown::last_shutdown;
use kagero_resource::cache::taints::{
    DEFAULT_TOLERATION_SECONDS, NOT_READY, UNREACHABLE, taints, tolerations,
};
use kagero_resource::{Cache, Deletion, ObjectKey, Verb};
use rand::RngCore;

use super::{EventSource, Health, Level, NO_EXECUTE, Outcome, WRITER, event, ties};
use crate::lost_pods;
use crate::mobility::{can_move, holding_volumes};
use crate::volumes::awaits_backup;
use crate::volumes::drivers::OUT_OF_SERVICE;

const COMPONENT: &str = "taint-eviction-controller";
/// The time from a node becoming unready until its pods are evicted. A node becomes unready 10 s after its last
/// heartbeat, so its pods are replaced after 15 s. That time is enough for a process to restart or the network to
/// recover.
const EVICTION_DELAY: Duration = Duration::from_secs(DEFAULT_TOLERATION_SECONDS as u64);
/// In a full outage (no node is ready), unready nodes keep their pods. This is the time until the next check.
const OUTAGE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How often to check whether a pod of an unready node can still run nowhere else.
const HELD_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long the pods that cannot move wait for a machine that has shut down. A physical machine boots for some minutes.
const REBOOT_TIME_MAX: SignedDuration = SignedDuration::from_mins(15);

/// Evicts pods that do not tolerate the node's NoExecute taints, or whose toleration has expired.
///
/// If no node at all is ready, the pods stay on their unready nodes: replacements would have nowhere to
/// run, and the fault is more likely on the leader's side of the network. Kubernetes has the same rule for a zone that
/// is completely down. Kubernetes also evicts more slowly when more than half of a zone is unready. Kagero does not
/// slow down, because losing one of two nodes is an ordinary event.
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
    // A "health taint" is `NOT_READY` or `UNREACHABLE`. The health taints stored on the node are ignored here. Instead,
    // the current health taint is derived from the node's `Ready` condition. So an outdated taint evicts no pods, and
    // pods are replaced even if the taint cannot be written.
    let current_health_taint = health.taint_key.map(|key| health_taint(node, key));
    let other_taints = taints(node).iter().filter(|taint| !is_health_taint(taint));
    for taint in other_taints
        .chain(&current_health_taint)
        .filter(|t| t.effect == NO_EXECUTE)
    {
        let is_due_to_health = is_health_taint(taint);
        if is_due_to_health && is_full_outage {
            outcome.requeue_within(OUTAGE_RETRY_DELAY);
            continue;
        }
        let added_at = taint.time_added.as_ref().map_or(now, |time| time.0);
        let tainted_since = if is_due_to_health {
            health.since.unwrap_or(added_at)
        } else {
            added_at
        };
        let elapsed = Duration::try_from(now.duration_since(tainted_since)).unwrap_or_default();
        let is_lost = is_due_to_health || taint.key == OUT_OF_SERVICE && !health.is_ready();
        let is_affected =
            |pod: &Pod| !is_terminated(pod) || is_lost && stays_until_node_confirms_removal(pod);
        let pods = cache.pods_on(&key.name);
        for (pod_key, pod) in pods.filter(|(_, pod)| is_affected(pod)) {
            if outcome.is_full() {
                return;
            }
            let has_own_delay = tolerations(pod, taint).next().is_some();
            // A drain would end with the pod, as if its volumes were saved.
            let waits = || {
                awaits_backup(cache, node, pod) || !has_own_delay && is_held(cache, node, pod, now)
            };
            if is_due_to_health && waits() {
                // The claim may be deleted, or get another volume. Neither is a change of the node or the pod.
                outcome.requeue_within(HELD_RETRY_DELAY);
                continue;
            }
            match toleration_duration(pod, taint, is_due_to_health) {
                None => {}
                Some(duration) if duration > elapsed => {
                    outcome.requeue_within(duration.saturating_sub(elapsed));
                }
                Some(_) => evict_pod(cache, pod_key, pod, is_lost, now, entropy, outcome),
            }
        }
    }
}

/// Whether the pod waits for its unready node.
fn is_held(cache: &Cache, node: &Node, pod: &Pod, now: Timestamp) -> bool {
    let may_be_rebooting =
        last_shutdown(node).is_some_and(|time| now.duration_since(time) < REBOOT_TIME_MAX);
    !is_terminating(pod)
        && (holding_volumes(cache, pod).next().is_some()
            || may_be_rebooting && !can_move(cache, pod))
}

/// Whether the pod's tolerations ask for its replacement when its node is lost.
pub(super) fn asks_for_eviction(node: &Node, pod: &Pod) -> bool {
    let health_taints = [NOT_READY, UNREACHABLE].map(|key| health_taint(node, key));
    let mut matching = health_taints
        .iter()
        .flat_map(|taint| tolerations(pod, taint));
    matching.any(|toleration| toleration.toleration_seconds.is_some())
}

/// The node's NoExecute taint with this key. If the node does not have the taint yet, returns a new one.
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

/// Whether the pod stays until its node reports that the pod is completely removed. A lost node never sends this
/// report. Only a unique pod that is being deleted waits for it. A unique pod, such as a StatefulSet's, must never run
/// on two machines at once.
fn stays_until_node_confirms_removal(pod: &Pod) -> bool {
    is_unique(pod) && is_terminating(pod)
}

/// How long the pod tolerates the taint. `None` means forever.
fn toleration_duration(pod: &Pod, taint: &Taint, is_due_to_health: bool) -> Option<Duration> {
    let seconds = |s: i64| Duration::from_secs(u64::try_from(s).unwrap_or_default());
    let mut matching = tolerations(pod, taint).peekable();
    if matching.peek().is_none() {
        return Some(if is_due_to_health {
            EVICTION_DELAY
        } else {
            Duration::ZERO
        });
    }
    // The shortest `tolerationSeconds` applies. Tolerations without that field are ignored (core/v1 `Toleration`).
    matching
        .filter_map(|t| t.toleration_seconds)
        .min()
        .map(seconds)
}

/// Deletes a pod, normally with its own grace period. But a lost (unready) node cannot confirm that a pod has ended. So
/// a pod on such a node is deleted without a grace period, even if the pod is already being deleted. A tied pod is
/// not, because no lease ends it. Nor is a pod that stays for its last words.
fn evict_pod(
    cache: &Cache,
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
    if is_terminating(pod) && is_tied(pod) {
        return ties::explain_wait(key, pod, now, entropy, outcome);
    }
    let deletion = Deletion {
        grace_period_seconds: (node_is_lost && !is_tied(pod)).then_some(0),
        ..Deletion::default()
    };
    let retirement = lost_pods::retire(cache, (key, pod), WRITER, now);
    let delete = match retirement.filter(|_| node_is_lost) {
        Some(request) if matches!(request.verb, Verb::Delete(_)) => request,
        Some(request) => return outcome.write(request),
        None => WRITER.delete_with_options::<Pod>(key, &pod.metadata, deletion),
    };
    let source = EventSource::core(COMPONENT, "Pod", &pod.metadata);
    let message = format!("Marking for deletion Pod {key}");
    let reason = "TaintManagerEviction";
    let event = event(source, Level::Normal, reason, &message, now, entropy);
    outcome.write_with_event(delete, event);
}
