//! Node life cycle: taints nodes that are not ready, marks their pods as not ready until the node is back, and evicts
//! pods that do not tolerate the taints. It also drains a node whose machine has a termination notice (an announcement
//! that the machine will soon be stopped).
//!
//! This controller sees no heartbeats. The leader detects missing heartbeats in its session (its connection) with each
//! node, and writes the node's `Ready` condition. This controller acts only on that condition.

mod eviction;
mod notice;
#[cfg(test)]
mod tests;
mod ties;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rand::RngCore;
use serde_json::json;

pub(super) use notice::CORDONED_FOR_NOTICE;

use kagero_resource::cache::nodes;
use kagero_resource::cache::pods::{
    are_readiness_gates_met, condition, is_ready, is_terminated, node_name,
};
use kagero_resource::cache::taints::{
    EVICTING, MANAGED_TAINT_KEYS, NOT_READY, PRESSURE_TAINTS, UNREACHABLE, UNSCHEDULABLE, taints,
};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey, PatchType, ResourceName, Verb, Writer};

use super::patches::version_precondition;
use super::{Controller, EventSource, Level, Outcome, ReconcileError, event};

const COMPONENT: &str = "node-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:node-controller",
};
const NO_SCHEDULE: &str = "NoSchedule";
const PREFER_NO_SCHEDULE: &str = "PreferNoSchedule";
const NO_EXECUTE: &str = "NoExecute";
/// The `reason` of a pod's `Ready` condition, if this controller set the condition to false.
const NOT_READY_REASON: &str = "NodeNotReady";

/// The controller of nodes.
#[derive(Debug, Default)]
pub struct NodeLifecycle;

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    /// If a node changed, returns that node. If a pod changed, returns the pod's node, but only if this controller may
    /// have to act on that node's pods.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        if change.kind_prefix == Node::KIND_PREFIX {
            return vec![change.key.clone()];
        }
        if change.kind_prefix != Pod::KIND_PREFIX {
            return Vec::new();
        }
        let pod = cache.get::<Pod>(&change.key);
        let key = pod.and_then(|pod| node_name(pod));
        let key = key.map(|node| ObjectKey::new("", node));
        // The write that marks a pod as not ready may arrive after the node has recovered. It must then be undone.
        let is_pod_marked_not_ready = pod.is_some_and(|pod| is_marked_not_ready(pod));
        let needs_reconcile = |node: &Node| {
            is_pod_marked_not_ready
                || !Health::of(node).is_ready()
                || nodes::termination_notice_of(node).is_some()
                || taints(node).iter().any(|t| t.effect == NO_EXECUTE)
                || pod.is_some_and(|pod| ties::is_due(cache, node, pod))
        };
        key.filter(|key| {
            cache
                .get::<Node>(key)
                .is_some_and(|node| needs_reconcile(node))
        })
        .into_iter()
        .collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Node::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(node) = cache.get::<Node>(key) else {
            return Ok(outcome);
        };
        let health = Health::of(node);
        let has_patched_node = notice::sync_cordon(key, node, now, entropy, &mut outcome);
        if !has_patched_node {
            sync_taints(key, node, &health, now, entropy, &mut outcome);
        }
        if health.is_ready() {
            restore_pod_readiness(cache, key, now, &mut outcome);
            ties::tie_pods(cache, key, node, &mut outcome);
        } else {
            mark_pods_not_ready(cache, key, now, entropy, &mut outcome);
        }
        // A pod may be evicted both by a termination notice and by a taint. The notice is handled first, because that
        // eviction gives the pod a grace period.
        notice::evict(cache, key, node, now, entropy, &mut outcome);
        eviction::evict(cache, key, node, &health, now, entropy, &mut outcome);
        Ok(outcome)
    }
}

/// The state of a node's `Ready` condition, and the time of the condition's last transition.
struct Health {
    /// The taint key for an unready node, `NOT_READY` or `UNREACHABLE`; `None` if the node is ready.
    taint_key: Option<&'static str>,
    since: Option<Timestamp>,
}

impl Health {
    /// A node that has never reported its status counts as not ready.
    fn of(node: &Node) -> Self {
        let ready = nodes::condition(node, "Ready");
        let since = ready.and_then(|c| c.last_transition_time.as_ref());
        let taint_key = match ready.map(|c| c.status.as_str()) {
            Some("True") => None,
            Some("Unknown") => Some(UNREACHABLE),
            _ => Some(NOT_READY),
        };
        Self {
            taint_key,
            since: since.map(|time| time.0),
        }
    }

    fn is_ready(&self) -> bool {
        self.taint_key.is_none()
    }
}

/// Sets the taints that follow from the node's conditions, cordon and termination notice. Other taints stay. Every
/// NoExecute taint gets a `timeAdded` if it has none, because `tolerationSeconds` is measured from that time.
fn sync_taints(
    key: &ObjectKey,
    node: &Node,
    health: &Health,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    let wanted = wanted_taints(node, health);
    let is_managed = |taint: &Taint| MANAGED_TAINT_KEYS.contains(&taint.key.as_str());
    let has_key_and_effect =
        |taint: &Taint, (key, effect)| taint.key == key && taint.effect == effect;
    let before = taints(node);
    let mut after = before.to_vec();
    after
        .retain(|taint| !is_managed(taint) || wanted.iter().any(|&w| has_key_and_effect(taint, w)));
    for &(key, effect) in &wanted {
        if !after
            .iter()
            .any(|taint| has_key_and_effect(taint, (key, effect)))
        {
            after.push(Taint {
                key: key.into(),
                effect: effect.into(),
                ..Taint::default()
            });
        }
    }
    for taint in after.iter_mut().filter(|t| t.effect == NO_EXECUTE) {
        taint.time_added.get_or_insert(Time(now));
    }
    if after == before {
        return;
    }
    let patch =
        json!({"metadata": version_precondition(&node.metadata), "spec": {"taints": after}});
    let patch = WRITER.patch::<Node>(key, patch);
    let has_health_taint = |taints: &[Taint]| {
        taints
            .iter()
            .any(|t| matches!(t.key.as_str(), NOT_READY | UNREACHABLE))
    };
    let event_reason = match (has_health_taint(before), has_health_taint(&after)) {
        (false, true) => "NodeNotReady",
        (true, false) => "NodeReady",
        _ => return outcome.write(patch),
    };
    let source = EventSource::core(COMPONENT, "Node", &node.metadata);
    let message = format!("Node {} status is now: {event_reason}", key.name);
    // A node that has not reported its status yet is new, so the Event announces its registration instead.
    let (event_reason, message) = if event_reason == "NodeNotReady" && health.since.is_none() {
        let message = format!(
            "Node {0} event: Registered Node {0} in Controller",
            key.name
        );
        ("RegisteredNode", message)
    } else {
        (event_reason, message)
    };
    let event = event(source, Level::Normal, event_reason, &message, now, entropy);
    outcome.write_with_event(patch, event);
}

/// The key and effect of each taint that this controller wants the node to have.
fn wanted_taints(node: &Node, health: &Health) -> Vec<(&'static str, &'static str)> {
    let mut wanted = Vec::new();
    if nodes::termination_notice_of(node).is_some() {
        wanted.push((EVICTING, NO_SCHEDULE));
    }
    if node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true) {
        wanted.push((UNSCHEDULABLE, NO_SCHEDULE));
    }
    for (condition, taint) in PRESSURE_TAINTS {
        let found = nodes::condition(node, condition).filter(|found| found.status == "True");
        wanted.extend(found.map(|found| match found.reason.as_deref() {
            // Most pods write little, so such a node is better for them than none. Any other would evict them.
            Some(nodes::DISK_NEARLY_FULL) => (taint, PREFER_NO_SCHEDULE),
            _ => (taint, NO_SCHEDULE),
        }));
    }
    if let Some(taint) = health.taint_key {
        wanted.push((taint, NO_SCHEDULE));
        wanted.push((taint, NO_EXECUTE));
    }
    wanted
}

/// Sets `Ready` to false on the pods of an unready node, because the node itself cannot report this change.
fn mark_pods_not_ready(
    cache: &Cache,
    node: &ObjectKey,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    let pods = cache.pods_on(&node.name);
    for (key, pod) in pods.filter(|(_, pod)| is_ready(pod) && !is_terminated(pod)) {
        if outcome.is_full() {
            return;
        }
        let condition = json!({
            "type": "Ready",
            "status": "False",
            "reason": NOT_READY_REASON,
            "message": format!("Node {} is not ready", node.name),
            "lastTransitionTime": time::text(now),
        });
        let patch = WRITER.merge_status::<Pod>(key, json!({ "conditions": [condition] }));
        let source = EventSource::core(COMPONENT, "Pod", &pod.metadata);
        let event = event(
            source,
            Level::Warning,
            NOT_READY_REASON,
            "Node is not ready",
            now,
            entropy,
        );
        outcome.write_with_event(patch, event);
    }
}

/// Undoes [`mark_pods_not_ready`] for a node that is ready again. The node would not correct the condition itself: it
/// sends its pod statuses again only after its session with the leader has broken. Each patch applies only to the pod
/// version that was read, because the node may report a status at the same time.
fn restore_pod_readiness(cache: &Cache, node: &ObjectKey, now: Timestamp, outcome: &mut Outcome) {
    let pods = cache.pod_summaries_on(&node.name, None);
    let pods = pods.filter(|(_, pod)| !pod.is_ready());
    let pods = pods.filter_map(|(key, _)| Some((key, cache.get::<Pod>(key)?)));
    for (key, pod) in
        pods.filter(|(_, pod)| is_marked_not_ready(pod) && is_reported_ready_by_node(pod))
    {
        if outcome.is_full() {
            return;
        }
        let condition = json!({
            "type": "Ready",
            "status": "True",
            "reason": null,
            "message": null,
            "lastTransitionTime": time::text(now),
        });
        let patch = json!({
            "metadata": version_precondition(&pod.metadata),
            "status": { "conditions": [condition] },
        });
        let request = WRITER.request(
            ResourceName::of::<Pod>(),
            &key.namespace,
            Some(&key.name),
            Verb::Patch(PatchType::StrategicMerge, patch),
        );
        outcome.write(request.on("status"));
    }
}

/// Whether this controller marked the pod as not ready, and its node has not reported otherwise since.
fn is_marked_not_ready(pod: &Pod) -> bool {
    let ready = condition(pod, "Ready");
    ready.is_some_and(|c| c.status == "False" && c.reason.as_deref() == Some(NOT_READY_REASON))
        && !is_terminated(pod)
}

/// Whether the node's last report shows the pod as ready: its containers are ready, and its readiness gates are met.
fn is_reported_ready_by_node(pod: &Pod) -> bool {
    let containers = condition(pod, "ContainersReady");
    containers.is_some_and(|condition| condition.status == "True") && are_readiness_gates_met(pod)
}
