//! Ties a unique pod to its node, if a local volume keeps it there anyway.
//!
//! A tied pod runs without a lease. In return, it is never removed on the strength of a timeout: only by its node, with
//! its Node, or by `--force`. Both sides read the same annotation, which stays for the pod's life. So no later change of
//! a claim, a class or a template can start a second copy while the node is cut off.
//!
//! A volume that may fail over has a longer lease of its own, which also ends a tied pod (`volumes/failover.rs`).

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kagero_resource::cache::pods::{
    TIED, condition, is_active, is_tied, is_unique, node_name, phase,
};
use kagero_resource::cache::storage::{NODE_LOST_POLICY, RECREATE_EMPTY, class_of, folder_node};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;
use serde_json::json;

use super::eviction::asks_for_eviction;
use super::{COMPONENT, EventSource, Level, Outcome, WRITER, event};
use crate::mobility::{follows, holding_volumes};
use crate::patches::version_precondition;

/// The condition and the Event of a deleted pod that waits for its silent node.
const WAITING_FOR_NODE: &str = "WaitingForNode";

/// Ties the pods of a ready node that are due.
pub(super) fn tie_pods(cache: &Cache, key: &ObjectKey, node: &Node, outcome: &mut Outcome) {
    let pods = cache.pod_summaries_on(&key.name, None);
    let pods = pods.filter(|(_, pod)| pod.is_unique() && pod.has_claims());
    for (key, pod) in pods.filter_map(|(key, _)| Some((key, cache.get::<Pod>(key)?))) {
        if !outcome.is_full() && is_due(cache, node, pod) {
            let mut metadata = version_precondition(&pod.metadata);
            metadata.insert("annotations".into(), json!({ TIED: pod.metadata.uid }));
            outcome.write(WRITER.patch::<Pod>(key, json!({ "metadata": metadata })));
        }
    }
}

/// Whether the pod must be tied now.
pub(super) fn is_due(cache: &Cache, node: &Node, pod: &Pod) -> bool {
    // After a restore, a forgotten predecessor may still have a lease elsewhere. So the first pod of a volume must have
    // started under a lease. Later ones can only have predecessors on this node.
    let is_alone = |volume: &PersistentVolume| {
        phase(pod) == "Running"
            || folder_node(volume).is_some()
                && volume.metadata.creation_timestamp < pod.metadata.creation_timestamp
    };
    is_unique(pod)
        && is_active(pod)
        && !is_tied(pod)
        && !asks_for_eviction(node, pod)
        && holding_volumes(cache, pod)
            .any(|(claim, volume)| is_fixed(cache, claim, volume) && is_alone(volume))
}

/// Whether the volume is on a node's disk, and the cluster never replaces it while a pod may write to it.
fn is_fixed(cache: &Cache, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let is_local = volume.spec.as_ref().is_some_and(|spec| {
        spec.node_affinity.is_some() && (spec.local.is_some() || spec.host_path.is_some())
    });
    let policy =
        class_of(cache, claim).and_then(|class| class.parameters.as_ref()?.get(NODE_LOST_POLICY));
    is_local
        && policy.is_none_or(|policy| policy != RECREATE_EMPTY)
        && !follows(cache, claim, volume)
}

/// Says once why a deleted pod stays.
pub(super) fn explain_wait(
    key: &ObjectKey,
    pod: &Pod,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    if condition(pod, WAITING_FOR_NODE).is_some() {
        return;
    }
    let node = node_name(pod).unwrap_or_default();
    let message = format!(
        "The pod may still run on node {node}, which is not ready. It is removed when that node is back. If the machine \
         is off for good: kubectl delete node {node}"
    );
    let condition = json!({
        "type": WAITING_FOR_NODE,
        "status": "True",
        "message": message,
        "lastTransitionTime": time::text(now),
    });
    let patch = WRITER.merge_status::<Pod>(key, json!({ "conditions": [condition] }));
    let source = EventSource::core(COMPONENT, "Pod", &pod.metadata);
    let event = event(
        source,
        Level::Warning,
        WAITING_FOR_NODE,
        &message,
        now,
        entropy,
    );
    outcome.write_with_event(patch, event);
}
