//! [`DaemonSets`] keeps one pod on each node on which the pod template may run. When the template changes, the
//! controller replaces the pods step by step.
//!
//! As in Kubernetes, each pod has a node affinity for exactly one node, and the scheduler binds the pod. If a node has
//! a termination notice (a warning that its machine will be shut down), the node keeps its pod but gets no new pod.

mod status;
#[cfg(test)]
mod tests;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetSpec};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Toleration};
use kagero_resource::cache::nodes::{selects_node, termination_notice_of, with_runtime};
use kagero_resource::cache::pods::{is_terminated, is_terminating, node_name};
use kagero_resource::cache::taints::{taints, tolerates};
use kagero_resource::cache::{Cached, CachedRevision, Change};
use kagero_resource::schema::json::ensure_object;
use kagero_resource::{Cache, Deletion, ObjectKey, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::claim::{ControllerRefManager, adopters, controlling_owners, may_adopt};
use super::history::{self, History, REVISION_LABEL};
use super::pod_control::{PodControl, Workload, is_namespace_terminating};
use super::replicas::time_until_available;
use super::{Adopters, Controller, Outcome, ReconcileError, trial};

const COMPONENT: &str = "daemonset-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:daemonset-controller",
};
const WORKLOAD: Workload = Workload {
    writer: WRITER,
    component: COMPONENT,
    api_version: "apps/v1",
    kind: "DaemonSet",
};
/// The pause before a failed pod is replaced. Without the pause, a node that rejects every pod would cause an endless
/// loop.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);
/// The keys and effects of the taints that every DaemonSet pod tolerates, as in Kubernetes.
const TOLERATED_TAINTS: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];

/// The controller of DaemonSets.
#[derive(Debug, Default)]
pub struct DaemonSets;

impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            DaemonSet::KIND_PREFIX => vec![change.key.clone()],
            Pod::KIND_PREFIX | CachedRevision::KIND_PREFIX => {
                controlling_owners::<DaemonSet>(change)
            }
            // A node's labels and taints decide which DaemonSets run on it. There are few DaemonSets, so check all.
            Node::KIND_PREFIX => {
                let all = cache.list::<DaemonSet>();
                all.map(|(key, _)| key.clone()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn may_adopt(&self, change: &Change, cache: &Cache) -> bool {
        may_adopt::<DaemonSet, Pod>(change, cache)
    }

    fn adopters(&self, pod: &ObjectKey, cache: &Cache, last: Option<&ObjectKey>) -> Adopters {
        adopters::<DaemonSet, Pod>(pod, cache, last)
    }

    fn kind_prefix(&self) -> &'static str {
        DaemonSet::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(set) = cache.get::<DaemonSet>(key) else {
            return Ok(outcome);
        };
        let spec = set.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<DaemonSet>(key))?;
        let owner = ControllerRefManager::of(WRITER, key, &**set)?;
        // Find the DaemonSet's pods. This also adopts matching orphans, and releases pods that no longer match.
        let pods = owner.adopt_and_release::<Pod>(cache, |_| true, &mut outcome);
        if !outcome.writes.is_empty() || set.metadata.deletion_timestamp.is_some() {
            // Wait until adoptions and releases are stored: a second write to the same version of a pod would conflict.
            return Ok(outcome);
        }
        if owner.selects_by(REVISION_LABEL) {
            // No new revision could match this selector, so the controller would create revisions endlessly.
            return Err(ReconcileError::SelectsByRevision(key.clone()));
        }
        let collisions = set.status.as_ref().and_then(|s| s.collision_count);
        let template = &spec.template;
        let history =
            history::sync::<DaemonSet>(WORKLOAD, &owner, cache, template, collisions, &mut outcome);
        let Some(history) = history else {
            return Ok(outcome);
        };
        let daemon_pods = DaemonPods::new(cache, key, set, spec, &history, pods, now);
        let mut control = PodControl::new(WORKLOAD, key, &set.metadata, now, entropy);
        if !is_namespace_terminating(cache, &key.namespace) {
            daemon_pods.sync_pods(&mut control, &mut outcome);
            if outcome.writes.is_empty() {
                daemon_pods.rolling_update(&mut control, &mut outcome);
            }
        }
        let pods = daemon_pods
            .nodes
            .values()
            .flat_map(|node_pods| &node_pods.pods);
        let tried = pods.clone().map(|(key, pod)| (*key, &***pod));
        trial::give_verdicts(cache, (WRITER, &set.metadata), tried, now, &mut outcome);
        daemon_pods.update_status(&mut outcome);
        let revisions_in_use: BTreeSet<&str> = pods
            .map(|(_, pod)| history::revision_label(&pod.metadata))
            .collect();
        history.clean_up(
            WORKLOAD,
            spec.revision_history_limit,
            &revisions_in_use,
            &mut outcome,
        );
        Ok(outcome)
    }
}

type OwnedPod<'a> = (&'a ObjectKey, &'a Arc<Pod>);

/// A node, and the DaemonSet's pods that run on it or were created for it.
#[derive(Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
struct NodePods<'a> {
    /// The DaemonSet should have a pod on this node.
    should_run: bool,
    /// A pod that already runs on this node may stay.
    may_stay: bool,
    /// The machine has a termination notice, so a new pod would have to end at once.
    has_termination_notice: bool,
    /// The pods that are not being deleted. Bound pods come first, and then older pods before newer ones.
    pods: Vec<OwnedPod<'a>>,
    /// A pod of the DaemonSet is still terminating on this node.
    has_terminating_pod: bool,
}

/// A DaemonSet and its pods on all nodes, during one reconciliation.
struct DaemonPods<'a> {
    cache: &'a Cache,
    key: &'a ObjectKey,
    set: &'a DaemonSet,
    spec: &'a DaemonSetSpec,
    /// The value of `REVISION_LABEL` on pods that have the current template.
    current_hash: String,
    nodes: BTreeMap<&'a str, NodePods<'a>>,
    now: Timestamp,
}

/// The node for which a pod was made, even if it is not bound yet.
fn target_node(pod: &Pod) -> Option<&str> {
    if let Some(node) = node_name(pod) {
        return Some(node);
    }
    let affinity = pod
        .spec
        .as_ref()?
        .affinity
        .as_ref()?
        .node_affinity
        .as_ref()?;
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    let mut fields = required
        .node_selector_terms
        .iter()
        .flat_map(|term| &term.match_fields);
    let field = fields.next()?.first()?;
    Some(field.values.as_ref()?.first()?)
}

impl<'a> DaemonPods<'a> {
    fn new(
        cache: &'a Cache,
        key: &'a ObjectKey,
        set: &'a DaemonSet,
        spec: &'a DaemonSetSpec,
        history: &History<'a>,
        pods: Vec<OwnedPod<'a>>,
        now: Timestamp,
    ) -> Self {
        let template_pod = Pod {
            spec: spec.template.spec.clone().map(with_tolerations),
            ..Pod::default()
        };
        let node_entry = |(key, node): (&'a ObjectKey, &'a Arc<Node>)| {
            (key.name.as_str(), check_node(&template_pod, node))
        };
        let mut nodes: BTreeMap<&str, NodePods<'a>> = with_runtime(cache).map(node_entry).collect();
        for (key, pod) in pods {
            // A pod whose node no longer exists gets a default entry. `may_stay` is false there, so the pod is deleted.
            let node_pods = nodes
                .entry(target_node(pod).unwrap_or_default())
                .or_default();
            if is_terminating(pod) {
                node_pods.has_terminating_pod = true;
            } else {
                node_pods.pods.push((key, pod));
            }
        }
        for node_pods in nodes.values_mut() {
            node_pods.pods.sort_by_key(|(key, pod)| {
                (
                    node_name(pod).is_none(),
                    pod.metadata.creation_timestamp.clone(),
                    *key,
                )
            });
        }
        Self {
            cache,
            key,
            set,
            spec,
            current_hash: history::revision_label(&history.latest().metadata).to_owned(),
            nodes,
            now,
        }
    }

    fn is_updated(&self, pod: &Pod) -> bool {
        history::revision_label(&pod.metadata) == self.current_hash
    }

    /// Whether the pod is available. If the pod only has to wait for `minReadySeconds`, requeues for that time.
    fn is_available(&self, pod: &Pod, outcome: &mut Outcome) -> bool {
        match time_until_available(pod, self.min_ready(), self.now) {
            Some(Duration::ZERO) => true,
            Some(remaining) => {
                outcome.requeue_within(remaining);
                false
            }
            None => false,
        }
    }

    fn min_ready(&self) -> Duration {
        let seconds = self.spec.min_ready_seconds.unwrap_or_default();
        Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
    }

    /// Creates missing pods. Deletes surplus pods, pods on the wrong node, and pods that have ended.
    fn sync_pods(&self, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        let (max_surge, _) = self.max_surge_and_unavailable();
        let has_surge = max_surge > 0;
        for (node, node_pods) in &self.nodes {
            let (ended, unfinished): (Vec<_>, Vec<_>) = node_pods
                .pods
                .iter()
                .copied()
                .partition(|(_, pod)| is_terminated(pod));
            let backoff = ended
                .iter()
                .map(|(_, pod)| self.remaining_backoff(pod))
                .max();
            if let Some(backoff) = backoff.filter(|backoff| !backoff.is_zero()) {
                outcome.requeue_within(backoff);
                continue;
            }
            for (key, pod) in &ended {
                control.delete(key, pod, Deletion::default(), outcome);
            }
            if !node_pods.may_stay {
                for (key, pod) in &unfinished {
                    control.delete(key, pod, Deletion::default(), outcome);
                }
            } else if unfinished.is_empty() {
                // Wait until the previous pod is gone: it may still hold host ports, and a node must not have two pods.
                if node_pods.should_run
                    && !node_pods.has_termination_notice
                    && !node_pods.has_terminating_pod
                    && ended.is_empty()
                    && !control.is_full()
                {
                    let pod = self.new_pod(node, control);
                    control.create(pod, outcome);
                }
            } else {
                // During an update with `maxSurge`, a node may have one old pod and one new pod.
                let (new, old): (Vec<_>, Vec<_>) = unfinished
                    .into_iter()
                    .partition(|(_, pod)| has_surge && self.is_updated(pod));
                for (key, pod) in new.iter().skip(1).chain(old.iter().skip(1)) {
                    control.delete(key, pod, Deletion::default(), outcome);
                }
            }
        }
    }

    /// How much longer an ended pod is kept. The delay prevents a fast loop of failures and replacements.
    fn remaining_backoff(&self, pod: &Pod) -> Duration {
        let created = pod.metadata.creation_timestamp.as_ref();
        let age = created.map(|time| self.now.duration_since(time.0));
        let age = age.and_then(|age| Duration::try_from(age).ok());
        FAILURE_BACKOFF.saturating_sub(age.unwrap_or_default())
    }

    /// Builds a pod that the scheduler can bind only to this node.
    fn new_pod(&self, node: &str, control: &mut PodControl<'_>) -> Value {
        let mut pod = control.replica(self.cache, Some(&self.spec.template));
        ensure_object(&mut pod["metadata"], "labels")[REVISION_LABEL] = json!(self.current_hash);
        let spec = self.spec.template.spec.clone().map(with_tolerations);
        pod["spec"] = json!(spec);
        let field = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        let terms = json!([{ "matchFields": [field] }]);
        let affinity = ensure_object(ensure_object(&mut pod["spec"], "affinity"), "nodeAffinity");
        // This replaces the template's required node affinity. `check_node` has already checked that the node satisfies
        // that affinity.
        affinity["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({ "nodeSelectorTerms": terms });
        pod
    }
}

/// Adds the tolerations that every DaemonSet pod gets automatically.
fn with_tolerations(mut spec: PodSpec) -> PodSpec {
    let network_taint = ("node.kubernetes.io/network-unavailable", "NoSchedule");
    let uses_host_network = spec.host_network == Some(true);
    let tolerated = TOLERATED_TAINTS
        .into_iter()
        .chain(uses_host_network.then_some(network_taint));
    let tolerations = spec.tolerations.get_or_insert_default();
    for (key, effect) in tolerated {
        let toleration = Toleration {
            key: Some(key.into()),
            operator: Some("Exists".into()),
            effect: Some(effect.into()),
            ..Toleration::default()
        };
        if !tolerations.contains(&toleration) {
            tolerations.push(toleration);
        }
    }
    spec
}

/// Whether a node's labels and taints allow it to get the pod.
pub(crate) fn admits(node: &Node, pod: &Pod) -> bool {
    check_node(pod, node).should_run
}

/// Decides whether a node should get the pod, and whether an existing pod may stay (Kubernetes'
/// `NodeShouldRunDaemonPod`). The caller fills in the result's `pods`.
fn check_node<'a>(template_pod: &Pod, node: &Node) -> NodePods<'a> {
    let spec = template_pod.spec.as_ref();
    let pinned_node = spec.and_then(|spec| spec.node_name.as_deref());
    let matches_name = pinned_node.is_none_or(|name| Some(name) == node.metadata.name.as_deref());
    let fits = matches_name && spec.is_none_or(|spec| selects_node(spec, node));
    let has_untolerated_taint = |effects: &[&str]| {
        let mut taints = taints(node).iter();
        taints.any(|taint| {
            effects.contains(&taint.effect.as_str()) && !tolerates(template_pod, taint)
        })
    };
    NodePods {
        should_run: fits && !has_untolerated_taint(&["NoSchedule", "NoExecute"]),
        has_termination_notice: termination_notice_of(node).is_some(),
        may_stay: fits && !has_untolerated_taint(&["NoExecute"]),
        ..NodePods::default()
    }
}
