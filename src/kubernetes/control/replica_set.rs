//! [`ReplicaSets`] keeps the desired number of pods of one template. It adopts pods that match the selector, and
//! releases pods that no longer match. If a pod's machine will soon be stopped (it has a termination notice), the pod
//! keeps running until a replacement is ready. So does a pod that is moved to spread the replicas (`moving.rs`).
//! [`ReplicationControllers`] manages the older kind ReplicationController
//! in the same way. In this file, a "set" is an object of either kind.
//!
//! Unlike Kubernetes' controller, this controller need not remember which pods it has just created: a set is reconciled
//! again only after the cache shows the previous writes.

mod moving;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::budgets::Budgets;
use kagero_resource::cache::endings::{has_ended, is_complete};
use kagero_resource::cache::nodes::termination_notice_of;
use kagero_resource::cache::pods::{
    is_active, is_ready, is_terminated, is_terminating, node_name, phase,
};
use kagero_resource::cache::{Cached, Change, controller_of};
use kagero_resource::request::time;
use kagero_resource::{Cache, Deletion, ObjectKey, Request, Status, Verb, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use self::moving::{Attempt, Progress};
use super::claim::{ControllerRefManager, HasSelector, adopters, controlling_owners, may_adopt};
use super::notice::{Fate, NoticedPod};
use super::patches::omit_zero;
use super::pod_control::{
    BURST_PODS_MAX, PodControl, Workload, is_namespace_terminating, workloads_on_node,
};
use super::replicas::{deletion_order, time_until_available};
use super::{Adopters, Controller, Outcome, ReconcileError, completions, trial};

/// The user that creates and deletes the pods of ReplicaSets.
pub const WRITER: Writer = Writer {
    user: "system:kagero:replicaset-controller",
};
const WORKLOAD: Workload = Workload {
    writer: WRITER,
    component: "replicaset-controller",
    api_version: "apps/v1",
    kind: "ReplicaSet",
};
/// How many failed pods a ReplicaSet keeps for inspection. Older ones are deleted. Without a limit, every pod that a
/// node refuses to run would stay forever.
const FAILED_PODS_KEPT_MAX: usize = 20;
/// A "held" pod is a deleted pod whose grace period has ended, but which a finalizer still keeps. A ReplicaSet stops
/// creating pods when it has more held pods than `replicas` plus this number.
const EXTRA_HELD_PODS_MAX: usize = 100;
/// Pod creation is throttled if more than this many recent pods have failed. A pod is recent if it is younger than
/// [`FAILURE_WINDOW`]. Without throttling, a fault that makes every new pod fail would cause an endless flood of
/// writes.
const FAILURES_BEFORE_THROTTLE: usize = 5;
const FAILURE_WINDOW: Duration = Duration::from_secs(600);
/// While creation is throttled, at most this many pods are created at once.
const THROTTLED_BURST: usize = 10;
/// While creation is throttled, no pod is created until the newest failed pod has reached this age.
const THROTTLED_DELAY: Duration = Duration::from_secs(10);
/// If the template's `nodeName` pins the pods to a node with a termination notice, no pods are created, and the node is
/// checked again after this delay.
const PINNED_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The controller of ReplicaSets.
#[derive(Debug, Default)]
pub struct ReplicaSets;

/// The controller of ReplicationControllers.
#[derive(Debug, Default)]
pub struct ReplicationControllers;

/// The fields of a spec that describe the wanted pods.
struct DesiredPods<'a> {
    replicas: i32,
    min_ready: Duration,
    template: Option<&'a PodTemplateSpec>,
}

/// The numbers in a set's status.
#[derive(PartialEq, Eq)]
struct StatusCounts {
    replicas: i32,
    fully_labeled: i32,
    ready: i32,
    available: i32,
    /// `None` for a ReplicationController, which lacks the field.
    terminating: Option<i32>,
    observed_generation: Option<i64>,
    /// Whether the set has the condition [`FAILURE_CONDITION`].
    has_failure: bool,
}

/// The condition of a set that has too few pods because a pod could not be created.
const FAILURE_CONDITION: &str = "ReplicaFailure";

/// A kind that maintains a number of identical pods: ReplicaSet or ReplicationController.
trait ReplicatedKind: HasSelector {
    const WORKLOAD: Workload;
    fn desired(&self) -> Option<DesiredPods<'_>>;
    fn counts(&self) -> Option<StatusCounts>;
    /// Only a ReplicaSet's pods are spread again.
    fn as_replica_set(&self) -> Option<&ReplicaSet>;
}

macro_rules! impl_replicated_kind {
    ($kind:ident, $controller:ident, $workload:expr, $terminating:expr, $as_replica_set:expr) => {
        impl ReplicatedKind for $kind {
            const WORKLOAD: Workload = $workload;

            fn desired(&self) -> Option<DesiredPods<'_>> {
                let spec = self.spec.as_ref()?;
                let seconds = u64::try_from(spec.min_ready_seconds.unwrap_or_default());
                Some(DesiredPods {
                    replicas: spec.replicas.unwrap_or(1),
                    min_ready: Duration::from_secs(seconds.unwrap_or_default()),
                    template: spec.template.as_ref(),
                })
            }

            fn as_replica_set(&self) -> Option<&ReplicaSet> {
                $as_replica_set(self)
            }

            fn counts(&self) -> Option<StatusCounts> {
                let status = self.status.as_ref()?;
                let mut conditions = status.conditions.iter().flatten();
                Some(StatusCounts {
                    has_failure: conditions.any(|condition| condition.type_ == FAILURE_CONDITION),
                    replicas: status.replicas,
                    fully_labeled: status.fully_labeled_replicas.unwrap_or_default(),
                    ready: status.ready_replicas.unwrap_or_default(),
                    available: status.available_replicas.unwrap_or_default(),
                    terminating: $terminating(status),
                    observed_generation: status.observed_generation,
                })
            }
        }

        impl Controller for $controller {
            fn name(&self) -> &'static str {
                $kind::WORKLOAD.component
            }

            fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
                match change.kind_prefix.as_str() {
                    $kind::KIND_PREFIX => vec![change.key.clone()],
                    Pod::KIND_PREFIX => controlling_owners::<$kind>(change),
                    // The node's termination notice may have been added or withdrawn.
                    Node::KIND_PREFIX if cache.may_concern_notice(change) => {
                        workloads_on_node($kind::WORKLOAD.kind, change, cache)
                    }
                    _ => Vec::new(),
                }
            }

            fn may_adopt(&self, change: &Change, cache: &Cache) -> bool {
                may_adopt::<$kind, Pod>(change, cache)
            }

            fn adopters(
                &self,
                pod: &ObjectKey,
                cache: &Cache,
                last: Option<&ObjectKey>,
            ) -> Adopters {
                adopters::<$kind, Pod>(pod, cache, last)
            }

            fn kind_prefix(&self) -> &'static str {
                $kind::KIND_PREFIX
            }

            fn reconcile(
                &self,
                cache: &Cache,
                key: &ObjectKey,
                now: Timestamp,
                entropy: &mut dyn RngCore,
            ) -> Result<Outcome, ReconcileError> {
                reconcile::<$kind>(cache, key, now, entropy)
            }
        }
    };
}

impl_replicated_kind!(
    ReplicaSet,
    ReplicaSets,
    WORKLOAD,
    terminating_replicas,
    Some
);
impl_replicated_kind!(
    ReplicationController,
    ReplicationControllers,
    Workload {
        writer: Writer {
            user: "system:kagero:replication-controller",
        },
        component: "replication-controller",
        api_version: "v1",
        kind: "ReplicationController",
    },
    |_| None,
    |_| None
);

fn terminating_replicas(status: &ReplicaSetStatus) -> Option<i32> {
    status.terminating_replicas
}

fn reconcile<T: ReplicatedKind>(
    cache: &Cache,
    key: &ObjectKey,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Result<Outcome, ReconcileError> {
    let mut outcome = Outcome::default();
    let Some(set) = cache.get::<T>(key) else {
        return Ok(outcome);
    };
    let desired = set
        .desired()
        .ok_or_else(|| ReconcileError::no_spec::<T>(key))?;
    let marked = completions::template(set.meta(), desired.template);
    let desired = DesiredPods {
        template: marked.as_ref().or(desired.template),
        ..desired
    };
    let owner = ControllerRefManager::of(T::WORKLOAD.writer, key, &**set)?;
    let mut pods = owner.adopt_and_release::<Pod>(cache, is_active, &mut outcome);
    if !outcome.writes.is_empty() {
        // Finish adopting and releasing pods first. A second write to the same version of a pod would conflict.
        return Ok(outcome);
    }
    let failed = failed_pods(&pods);
    let attempt = set
        .as_replica_set()
        .and_then(|set| Attempt::find(set, &pods));
    // A deleted pod that still exists after its grace period is held by a finalizer.
    let is_past_grace = |pod: &Pod| {
        pod.metadata
            .deletion_timestamp
            .as_ref()
            .is_some_and(|at| at.0 < now)
    };
    let held_count = pods.iter().filter(|(_, pod)| is_past_grace(pod)).count();
    let terminating = pods
        .iter()
        .filter(|(_, pod)| is_terminating(pod) && !is_terminated(pod));
    let terminating = terminating.count() as i32;
    pods.retain(|(_, pod)| is_active(pod));
    let active = pods.iter().map(|(_, pod)| &***pod);
    if let Some(patch) = completions::record(set.meta(), desired.replicas, active) {
        outcome.write(T::WORKLOAD.writer.patch::<T>(key, patch));
    }
    let mut deleted = BTreeSet::new();
    if set.meta().deletion_timestamp.is_none() && !is_namespace_terminating(cache, &key.namespace) {
        for (key, pod) in failed
            .iter()
            .skip(FAILED_PODS_KEPT_MAX)
            .take(BURST_PODS_MAX)
        {
            let delete = T::WORKLOAD.writer.delete::<Pod>(key, &pod.metadata);
            outcome.write(delete);
        }
        let mut throttle = Throttle::from_failures(&failed, now);
        // A finalizer may hold pods forever. Held pods are replaced, but only up to a limit.
        let held_max = usize::try_from(desired.replicas).unwrap_or_default() + EXTRA_HELD_PODS_MAX;
        if held_count > held_max {
            throttle.burst = 0;
        }
        let mut control = PodControl::new(T::WORKLOAD, key, set.meta(), now, entropy);
        let progress = attempt.map_or_else(Progress::default, |attempt| {
            attempt.advance(cache, &desired, &pods, now, &mut control, &mut outcome)
        });
        deleted = progress.deleted;
        // A move ends as soon as there is anything to scale. Scaling does not wait for the write that records the end.
        if !progress.is_running {
            let mut remaining = pods.clone();
            remaining.retain(|(key, _)| !deleted.contains(key));
            deleted.extend(scale(
                cache,
                &desired,
                &remaining,
                &throttle,
                now,
                &mut control,
                &mut outcome,
            ));
        }
        let staying = pods.iter().filter(|(key, _)| !deleted.contains(key));
        let staying = staying.map(|(key, pod)| (*key, &***pod));
        let workload = (T::WORKLOAD.writer, workload_of(cache, key, set.meta()));
        trial::give_verdicts(cache, workload, staying, now, &mut outcome);
    }
    update_status(
        key,
        &**set,
        &desired,
        (&pods, terminating),
        &deleted,
        now,
        &mut outcome,
    );
    Ok(outcome)
}

/// The set's Deployment, or else the set, which keeps its copy of an annotation that the Deployment has lost.
fn workload_of<'a>(cache: &'a Cache, key: &ObjectKey, set: &'a ObjectMeta) -> &'a ObjectMeta {
    let owner = controller_of(set).filter(|owner| owner.kind == Deployment::KIND);
    let key = owner.map(|owner| ObjectKey::new(&key.namespace, &owner.name));
    let deployment = key.and_then(|key| cache.get::<Deployment>(&key));
    deployment.map_or(set, |it| &it.metadata)
}

/// The failed pods that are not being deleted, the newest first.
fn failed_pods<'a>(pods: &[(&'a ObjectKey, &'a Arc<Pod>)]) -> Vec<(&'a ObjectKey, &'a Arc<Pod>)> {
    let has_failed = |pod: &Pod| phase(pod) == "Failed" && !is_terminating(pod);
    let failed = pods.iter().copied().filter(|(_, pod)| has_failed(pod));
    let mut failed: Vec<_> = failed.collect();
    failed.sort_by_key(|(key, pod)| (Reverse(creation_time(pod)), *key));
    failed
}

fn creation_time(pod: &Pod) -> Timestamp {
    let creation_time = pod.metadata.creation_timestamp.as_ref();
    creation_time.map_or(Timestamp::UNIX_EPOCH, |creation_time| creation_time.0)
}

/// How fast pods are created after others have failed.
struct Throttle {
    /// How many pods may be created at once.
    burst: usize,
    /// How long to wait before creating pods.
    wait: Duration,
}

impl Throttle {
    fn from_failures(failed: &[(&ObjectKey, &Arc<Pod>)], now: Timestamp) -> Self {
        let age = |pod: &Pod| Duration::try_from(now - creation_time(pod)).unwrap_or_default();
        let recent = failed
            .iter()
            .take_while(|(_, pod)| age(pod) < FAILURE_WINDOW);
        let mut throttle = Self {
            burst: BURST_PODS_MAX,
            wait: Duration::ZERO,
        };
        if recent.count() > FAILURES_BEFORE_THROTTLE {
            let newest_age = failed.first().map_or(THROTTLED_DELAY, |(_, pod)| age(pod));
            throttle.burst = THROTTLED_BURST;
            throttle.wait = THROTTLED_DELAY.saturating_sub(newest_age);
        }
        throttle
    }
}

/// Creates or deletes pods to reach the desired number. Pods that leave a machine with a notice do not count. Such a
/// pod is removed when a replacement is ready, and its [`Fate`] says so. Returns the keys of the deleted pods.
fn scale<'a>(
    cache: &Cache,
    desired_pods: &DesiredPods<'_>,
    pods: &[(&'a ObjectKey, &'a Arc<Pod>)],
    throttle: &Throttle,
    now: Timestamp,
    control: &mut PodControl<'_>,
    outcome: &mut Outcome,
) -> BTreeSet<&'a ObjectKey> {
    let desired = usize::try_from(desired_pods.replicas).unwrap_or_default();
    let has_notice = |pod: &Pod| NoticedPod::of(cache, pod).is_some_and(|it| it.leaves());
    let (pods_with_notice, pods_without_notice): (Vec<_>, Vec<_>) =
        pods.iter().copied().partition(|(_, pod)| has_notice(pod));
    let missing_count = desired.saturating_sub(pods_without_notice.len());
    if missing_count > 0 && is_pinned_to_node_with_notice(cache, desired_pods.template) {
        // Each new pod would be evicted from that node at once, and would have to be replaced again.
        outcome.requeue_within(PINNED_RETRY_DELAY);
    } else if missing_count > 0 && !throttle.wait.is_zero() {
        outcome.requeue_within(throttle.wait);
    } else {
        for _ in 0..missing_count.min(throttle.burst) {
            if control.is_full() {
                break;
            }
            let pod = control.replica(cache, desired_pods.template);
            control.create(pod, outcome);
        }
    }
    let ready_count = pods_without_notice
        .iter()
        .filter(|(_, pod)| is_ready(pod) || has_ended(pod))
        .count();
    // The pods with a notice that are no longer needed, because enough other pods are ready.
    let replaced_count = (ready_count + pods_with_notice.len()).saturating_sub(desired);
    let surplus_count = pods_without_notice.len().saturating_sub(desired);
    let (mut deleted, mut budgets) = (BTreeSet::new(), Budgets::of(cache));
    for (pod_key, pod) in pods_to_delete(&pods_with_notice, replaced_count.min(BURST_PODS_MAX)) {
        let is_replaced = true;
        match NoticedPod::of(cache, pod).map(|it| it.fate(budgets.ask(pod), is_replaced, now)) {
            Some(Fate::Goes(removal)) => {
                budgets.charge(pod);
                control.remove(pod_key, pod, removal, outcome);
                deleted.insert(pod_key);
            }
            Some(Fate::Waits(Some(wait))) => outcome.requeue_within(wait),
            Some(Fate::Waits(None) | Fate::Stays) | None => {}
        }
    }
    let surplus_count = surplus_count.min(BURST_PODS_MAX - deleted.len());
    for (pod_key, pod) in pods_to_delete(&pods_without_notice, surplus_count) {
        control.delete(pod_key, pod, Deletion::default(), outcome);
        deleted.insert(pod_key);
    }
    deleted
}

/// Whether the template itself names a node, bypassing the scheduler, and that node has a termination notice.
fn is_pinned_to_node_with_notice(cache: &Cache, template: Option<&PodTemplateSpec>) -> bool {
    let pod = template.and_then(|t| t.spec.as_ref());
    let node = pod.and_then(|pod| pod.node_name.as_deref());
    let node = node.and_then(|node| cache.get::<Node>(&ObjectKey::new("", node)));
    node.is_some_and(|node| termination_notice_of(node).is_some())
}

/// The first `count` pods in deletion order. Usually `count` is 0; then the pods (perhaps 100,000) are not sorted.
fn pods_to_delete<'a>(
    pods: &[(&'a ObjectKey, &'a Arc<Pod>)],
    count: usize,
) -> Vec<(&'a ObjectKey, &'a Arc<Pod>)> {
    if count == 0 {
        return Vec::new();
    }
    let mut pods_per_node = BTreeMap::<Option<&str>, usize>::new();
    for (_, pod) in pods {
        *pods_per_node.entry(node_name(pod)).or_default() += 1;
    }
    let with_pods_on_node = |pod: &'a Arc<Pod>| (&**pod, pods_per_node[&node_name(pod)]);
    let mut order = pods.to_vec();
    order.sort_by(|a, b| deletion_order(with_pods_on_node(a.1), with_pods_on_node(b.1)));
    order.truncate(count);
    order
}

/// Writes the pod counts to the set's status. Pods in `deleted` no longer count as ready, because a Deployment relies
/// on this status and must never see more ready pods than there really are.
fn update_status<T: ReplicatedKind>(
    key: &ObjectKey,
    set: &T,
    desired: &DesiredPods<'_>,
    (pods, terminating): (&[(&ObjectKey, &Arc<Pod>)], i32),
    deleted: &BTreeSet<&ObjectKey>,
    now: Timestamp,
    outcome: &mut Outcome,
) {
    let template = desired.template.and_then(|t| t.metadata.as_ref());
    let template_labels = template.and_then(|m| m.labels.clone()).unwrap_or_default();
    let (mut fully_labeled, mut ready, mut available) = (0, 0, 0);
    for (pod_key, pod) in pods {
        // Both label maps are sorted and may be large, so compare them in a single pass.
        let mut labels = pod.metadata.labels.iter().flatten();
        let mut expected = template_labels.iter();
        fully_labeled += i32::from(expected.all(|label| labels.any(|other| other == label)));
        if deleted.contains(pod_key) {
            continue;
        }
        ready += i32::from(is_ready(pod) || is_complete(pod));
        match time_until_available(pod, desired.min_ready, now) {
            Some(Duration::ZERO) => available += 1,
            Some(time_left) => outcome.requeue_within(time_left),
            None => {}
        }
    }
    let before = set.counts();
    let has_all_pods = pods.len() as i32 >= desired.replicas;
    let counts = StatusCounts {
        has_failure: !has_all_pods && before.as_ref().is_some_and(|before| before.has_failure),
        replicas: pods.len() as i32,
        fully_labeled,
        ready,
        available,
        terminating: (T::KIND_PREFIX == ReplicaSet::KIND_PREFIX).then_some(terminating),
        observed_generation: set.meta().generation,
    };
    if before.as_ref() != Some(&counts) {
        let mut status = json!({
            "replicas": counts.replicas,
            "fullyLabeledReplicas": omit_zero(fully_labeled),
            "readyReplicas": omit_zero(ready),
            "availableReplicas": omit_zero(available),
            "observedGeneration": counts.observed_generation,
        });
        if let Some(count) = counts.terminating {
            status["terminatingReplicas"] = count.into();
        }
        if !counts.has_failure {
            status["conditions"] = Value::Null;
        }
        outcome.write(T::WORKLOAD.writer.patch_status::<T>(key, status));
    }
}

/// Builds the patch that adds the condition `ReplicaFailure` after the creation or deletion of a set's pod was refused.
/// Returns `None` if the set already has the condition. `event` is the Event that would have reported the write's
/// success; it identifies the set and the kind of write.
pub fn failure_condition_patch(
    cache: &Cache,
    event: &Request,
    refusal: &Status,
    now: Timestamp,
) -> Option<Request> {
    let Verb::Create(event) = &event.verb else {
        return None;
    };
    let set = &event["involvedObject"];
    let key = ObjectKey::new(set["namespace"].as_str()?, set["name"].as_str()?);
    let reason = match event["reason"].as_str()? {
        "SuccessfulCreate" => "FailedCreate",
        "SuccessfulDelete" => "FailedDelete",
        _ => return None,
    };
    let condition = json!({
        "type": FAILURE_CONDITION,
        "status": "True",
        "reason": reason,
        "message": refusal.message,
        "lastTransitionTime": time::text(now),
    });
    match set["kind"].as_str()? {
        ReplicaSet::KIND => add_condition::<ReplicaSet>(cache, &key, &condition),
        ReplicationController::KIND => {
            add_condition::<ReplicationController>(cache, &key, &condition)
        }
        _ => None,
    }
}

fn add_condition<T: ReplicatedKind>(
    cache: &Cache,
    key: &ObjectKey,
    condition: &Value,
) -> Option<Request> {
    let has_failure = cache.get::<T>(key)?.counts().is_some_and(|c| c.has_failure);
    let status = json!({ "conditions": [condition] });
    (!has_failure).then(|| T::WORKLOAD.writer.patch_status::<T>(key, status))
}

#[cfg(test)]
mod tests;
