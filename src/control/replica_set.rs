//! [`ReplicaSets`] keeps the wanted number of pods of one template, adopts pods that match and releases those that no
//! longer do. A pod whose machine has a termination notice serves until another pod is ready in its place.
//! [`ReplicationControllers`] does the same for the older kind ReplicationController.
//!
//! Unlike Kubernetes, it does not remember which pods it just created: a key is reconciled again only after the cache
//! shows its writes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec, ReplicationController};
use rand::RngCore;
use serde_json::{Value, json};

use super::claim::{Claims, ControllerRefManager, adopters, is_orphan, managers};
use super::notice::{announced, brings_volume, grace_seconds};
use super::patches::omit_zero;
use super::pod_control::{BURST_PODS_MAX, Maker, PodControl, is_ending, owners_on};
use super::replicas::{available_in, deletion_order};
use super::{Adopters, Controller, Outcome, ReconcileError};
use crate::resource::cache::nodes::eviction;
use crate::resource::cache::pods::{is_active, is_ready, is_terminating, node_name, phase};
use crate::resource::cache::{Cached, Change};
use crate::resource::request::time;
use crate::resource::{Cache, Deletion, ObjectKey, Request, Status, Verb, Writer};

/// The user that creates and deletes the pods of ReplicaSets.
pub const WRITER: Writer = Writer {
    user: "system:kagero:replicaset-controller",
};
const MAKER: Maker = Maker {
    writer: WRITER,
    component: "replicaset-controller",
    api_version: "apps/v1",
    kind: "ReplicaSet",
};
/// How many failed pods of a ReplicaSet are kept for inspection, the newest ones. Without a limit, every pod that a
/// node refuses would stay for ever.
const FAILED_KEPT_MAX: usize = 20;
/// How many deleted pods that a finalizer holds a ReplicaSet may have, in addition to its wanted pods.
const HELD_SPARE: usize = 100;
/// If more than this many pods that were created within [`FAILURES_COUNT_FOR`] have failed, the next ones are created
/// slowly. The same cause may make any number of pods fail, and each pod costs the cluster some writes.
const FAILURES_FREE: usize = 5;
const FAILURES_COUNT_FOR: Duration = Duration::from_secs(600);
/// How many pods are then created at once.
const FAILURE_BURST: usize = 10;
/// None are created while the newest failed pod is younger than this.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The template may name a node that has a termination notice. This is the pause between two checks of that node.
const PINNED_RETRY: Duration = Duration::from_secs(5);

/// The controller of ReplicaSets.
#[derive(Debug, Default)]
pub struct ReplicaSets;

/// The controller of ReplicationControllers.
#[derive(Debug, Default)]
pub struct ReplicationControllers;

/// The fields of a spec that describe the wanted pods.
struct Wanted<'a> {
    replicas: i32,
    min_ready: Duration,
    template: Option<&'a PodTemplateSpec>,
}

/// The numbers in its status.
#[derive(PartialEq, Eq)]
struct Counts {
    replicas: i32,
    labeled: i32,
    ready: i32,
    available: i32,
    observed_generation: Option<i64>,
    /// It has the condition [`FAILURE`].
    fails: bool,
}

/// The condition of a set that misses pods because one could not be created.
const FAILURE: &str = "ReplicaFailure";

/// A kind that keeps a number of equal pods.
trait Replicated: Claims {
    const MAKER: Maker;
    fn wanted(&self) -> Option<Wanted<'_>>;
    fn counts(&self) -> Option<Counts>;
}

macro_rules! replicated {
    ($kind:ident, $controller:ident, $maker:expr) => {
        impl Replicated for $kind {
            const MAKER: Maker = $maker;

            fn wanted(&self) -> Option<Wanted<'_>> {
                let spec = self.spec.as_ref()?;
                let seconds = u64::try_from(spec.min_ready_seconds.unwrap_or_default());
                Some(Wanted {
                    replicas: spec.replicas.unwrap_or(1),
                    min_ready: Duration::from_secs(seconds.unwrap_or_default()),
                    template: spec.template.as_ref(),
                })
            }

            fn counts(&self) -> Option<Counts> {
                let status = self.status.as_ref()?;
                let mut conditions = status.conditions.iter().flatten();
                Some(Counts {
                    fails: conditions.any(|condition| condition.type_ == FAILURE),
                    replicas: status.replicas,
                    labeled: status.fully_labeled_replicas.unwrap_or_default(),
                    ready: status.ready_replicas.unwrap_or_default(),
                    available: status.available_replicas.unwrap_or_default(),
                    observed_generation: status.observed_generation,
                })
            }
        }

        impl Controller for $controller {
            fn name(&self) -> &'static str {
                $kind::MAKER.component
            }

            fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
                match change.prefix.as_str() {
                    $kind::PREFIX => vec![change.key.clone()],
                    Pod::PREFIX => managers::<$kind>(change),
                    // The node may have got a termination notice, or lost it.
                    Node::PREFIX => owners_on($kind::MAKER.kind, change, cache),
                    _ => Vec::new(),
                }
            }

            fn may_adopt(&self, change: &Change, cache: &Cache) -> bool {
                is_orphan::<Pod>(change, cache)
            }

            fn adopters(
                &self,
                pod: &ObjectKey,
                cache: &Cache,
                last: Option<&ObjectKey>,
            ) -> Adopters {
                adopters::<$kind, Pod>(pod, cache, last)
            }

            fn prefix(&self) -> &'static str {
                $kind::PREFIX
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

replicated!(ReplicaSet, ReplicaSets, MAKER);
replicated!(
    ReplicationController,
    ReplicationControllers,
    Maker {
        writer: Writer {
            user: "system:kagero:replication-controller",
        },
        component: "replication-controller",
        api_version: "v1",
        kind: "ReplicationController",
    }
);

fn reconcile<T: Replicated>(
    cache: &Cache,
    key: &ObjectKey,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Result<Outcome, ReconcileError> {
    let mut outcome = Outcome::default();
    let Some(set) = cache.get::<T>(key) else {
        return Ok(outcome);
    };
    let wanted = set
        .wanted()
        .ok_or_else(|| ReconcileError::no_spec::<T>(key))?;
    let owner = ControllerRefManager::of(T::MAKER.writer, key, &**set)?;
    let mut pods = owner.claim::<Pod>(cache, is_active, &mut outcome);
    if !outcome.writes.is_empty() {
        // Adopting and releasing pods comes first: a second write to the same version would conflict.
        return Ok(outcome);
    }
    let failed = failed(&pods);
    // Past its grace period, only a finalizer keeps a pod.
    let ended = |pod: &Pod| {
        pod.metadata
            .deletion_timestamp
            .as_ref()
            .is_some_and(|at| at.0 < now)
    };
    let held = pods.iter().filter(|(_, pod)| ended(pod)).count();
    pods.retain(|(_, pod)| is_active(pod));
    let mut doomed = BTreeSet::new();
    if set.meta().deletion_timestamp.is_none() && !is_ending(cache, &key.namespace) {
        for (key, pod) in failed.iter().skip(FAILED_KEPT_MAX).take(BURST_PODS_MAX) {
            let delete = T::MAKER.writer.delete::<Pod>(key, &pod.metadata);
            outcome.write(delete);
        }
        let mut pause = Pause::after(&failed, now);
        // A finalizer may hold pods forever. They are replaced, but only up to a limit.
        let most = usize::try_from(wanted.replicas).unwrap_or_default() + HELD_SPARE;
        if held > most {
            pause.burst = 0;
        }
        let mut control = PodControl::new(T::MAKER, key, set.meta(), now, entropy);
        doomed = scale(
            cache,
            &wanted,
            &pods,
            &pause,
            now,
            &mut control,
            &mut outcome,
        );
    }
    update_status(key, &**set, &wanted, &pods, &doomed, now, &mut outcome);
    Ok(outcome)
}

/// The failed pods that are not being deleted, the newest first.
fn failed<'a>(pods: &[(&'a ObjectKey, &'a Arc<Pod>)]) -> Vec<(&'a ObjectKey, &'a Arc<Pod>)> {
    let has_failed = |pod: &Pod| phase(pod) == "Failed" && !is_terminating(pod);
    let failed = pods.iter().copied().filter(|(_, pod)| has_failed(pod));
    let mut failed: Vec<_> = failed.collect();
    failed.sort_by_key(|(key, pod)| (Reverse(created(pod)), *key));
    failed
}

fn created(pod: &Pod) -> Timestamp {
    let created = pod.metadata.creation_timestamp.as_ref();
    created.map_or(Timestamp::UNIX_EPOCH, |created| created.0)
}

/// How fast pods are created after others have failed.
struct Pause {
    /// How many pods at once.
    burst: usize,
    /// How long to wait before that.
    wait: Duration,
}

impl Pause {
    fn after(failed: &[(&ObjectKey, &Arc<Pod>)], now: Timestamp) -> Self {
        let age = |pod: &Pod| Duration::try_from(now - created(pod)).unwrap_or_default();
        let recent = failed
            .iter()
            .take_while(|(_, pod)| age(pod) < FAILURES_COUNT_FOR);
        let mut pause = Self {
            burst: BURST_PODS_MAX,
            wait: Duration::ZERO,
        };
        if recent.count() > FAILURES_FREE {
            let newest = failed.first().map_or(FAILURE_PAUSE, |(_, pod)| age(pod));
            pause.burst = FAILURE_BURST;
            pause.wait = FAILURE_PAUSE.saturating_sub(newest);
        }
        pause
    }
}

/// Creates or deletes pods until the wanted number will stay. Pods with a termination notice are deleted as others
/// become ready. Returns the names of the deleted pods.
fn scale<'a>(
    cache: &Cache,
    target: &Wanted<'_>,
    pods: &[(&'a ObjectKey, &'a Arc<Pod>)],
    pause: &Pause,
    now: Timestamp,
    control: &mut PodControl<'_>,
    outcome: &mut Outcome,
) -> BTreeSet<&'a ObjectKey> {
    let wanted = usize::try_from(target.replicas).unwrap_or_default();
    let leaves = |pod: &Pod| announced(cache, pod).is_some();
    let (leaving, staying): (Vec<_>, Vec<_>) =
        pods.iter().copied().partition(|(_, pod)| leaves(pod));
    let missing = wanted.saturating_sub(staying.len());
    if missing > 0 && is_pinned_to_leaving(cache, target.template) {
        // Each new pod would have to leave at once, and would be missing again.
        outcome.requeue_within(PINNED_RETRY);
    } else if missing > 0 && !pause.wait.is_zero() {
        outcome.requeue_within(pause.wait);
    } else {
        for _ in 0..missing.min(pause.burst) {
            if control.is_full() {
                break;
            }
            let pod = control.generated(cache, target.template);
            control.create(pod, outcome);
        }
    }
    let serving = staying.iter().filter(|(_, pod)| is_ready(pod)).count();
    let spare = (serving + leaving.len()).saturating_sub(wanted);
    let excess = staying.len().saturating_sub(wanted).min(BURST_PODS_MAX);
    let going = first_to_go(&leaving, spare).into_iter();
    let going = going.chain(first_to_go(&staying, excess));
    let mut doomed = BTreeSet::new();
    for (pod_key, pod) in going.take(BURST_PODS_MAX) {
        let end = announced(cache, pod);
        let deletion = Deletion {
            grace_period_seconds: end
                .map(|eviction| grace_seconds(pod, &eviction, now, brings_volume(cache, pod))),
            ..Deletion::default()
        };
        control.delete(pod_key, pod, deletion, outcome);
        doomed.insert(pod_key);
    }
    doomed
}

/// Whether the template itself names a node, bypassing the scheduler, and that node has a termination notice.
fn is_pinned_to_leaving(cache: &Cache, template: Option<&PodTemplateSpec>) -> bool {
    let pod = template.and_then(|t| t.spec.as_ref());
    let node = pod.and_then(|pod| pod.node_name.as_deref());
    let node = node.and_then(|node| cache.get::<Node>(&ObjectKey::new("", node)));
    node.is_some_and(|node| eviction(node).is_some())
}

/// The first `count` pods in order of deletion. There may be a hundred thousand pods, and usually none is deleted.
fn first_to_go<'a>(
    pods: &[(&'a ObjectKey, &'a Arc<Pod>)],
    count: usize,
) -> Vec<(&'a ObjectKey, &'a Arc<Pod>)> {
    if count == 0 {
        return Vec::new();
    }
    let mut mates = BTreeMap::<Option<&str>, usize>::new();
    for (_, pod) in pods {
        *mates.entry(node_name(pod)).or_default() += 1;
    }
    let ranked = |pod: &'a Arc<Pod>| (&**pod, mates[&node_name(pod)]);
    let mut order = pods.to_vec();
    order.sort_by(|a, b| deletion_order(ranked(a.1), ranked(b.1)));
    order.truncate(count);
    order
}

/// Counts the present pods, but those that were just deleted no longer count as ready: a Deployment relies on this
/// status, and must never believe that more pods serve than do.
fn update_status<T: Replicated>(
    key: &ObjectKey,
    set: &T,
    wanted: &Wanted<'_>,
    pods: &[(&ObjectKey, &Arc<Pod>)],
    doomed: &BTreeSet<&ObjectKey>,
    now: Timestamp,
    outcome: &mut Outcome,
) {
    let template = wanted.template.and_then(|t| t.metadata.as_ref());
    let template_labels = template.and_then(|m| m.labels.clone()).unwrap_or_default();
    let (mut labeled, mut ready, mut available) = (0, 0, 0);
    for (pod_key, pod) in pods {
        // Both are sorted, and there may be many of both.
        let mut labels = pod.metadata.labels.iter().flatten();
        let mut expected = template_labels.iter();
        labeled += i32::from(expected.all(|label| labels.any(|other| other == label)));
        if doomed.contains(pod_key) {
            continue;
        }
        ready += i32::from(is_ready(pod));
        match available_in(pod, wanted.min_ready, now) {
            Some(Duration::ZERO) => available += 1,
            Some(left) => outcome.requeue_within(left),
            None => {}
        }
    }
    let before = set.counts();
    let is_whole = pods.len() as i32 >= wanted.replicas;
    let counts = Counts {
        fails: !is_whole && before.as_ref().is_some_and(|before| before.fails),
        replicas: pods.len() as i32,
        labeled,
        ready,
        available,
        observed_generation: set.meta().generation,
    };
    if before.as_ref() != Some(&counts) {
        let mut status = json!({
            "replicas": counts.replicas,
            "fullyLabeledReplicas": omit_zero(labeled),
            "readyReplicas": omit_zero(ready),
            "availableReplicas": omit_zero(available),
            "observedGeneration": counts.observed_generation,
        });
        if !counts.fails {
            status["conditions"] = Value::Null;
        }
        outcome.write(T::MAKER.writer.patch_status::<T>(key, status));
    }
}

/// Records in a set's status that one of its pods was refused, unless the status already shows that. `event` is the
/// Event that was planned for the pod's creation.
pub fn refused(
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
        "type": FAILURE,
        "status": "True",
        "reason": reason,
        "message": refusal.message,
        "lastTransitionTime": time::text(now),
    });
    match set["kind"].as_str()? {
        ReplicaSet::KIND => note::<ReplicaSet>(cache, &key, &condition),
        ReplicationController::KIND => note::<ReplicationController>(cache, &key, &condition),
        _ => None,
    }
}

fn note<T: Replicated>(cache: &Cache, key: &ObjectKey, condition: &Value) -> Option<Request> {
    let fails = cache.get::<T>(key)?.counts().is_some_and(|c| c.fails);
    let status = json!({ "conditions": [condition] });
    (!fails).then(|| T::MAKER.writer.patch_status::<T>(key, status))
}

#[cfg(test)]
mod tests;
