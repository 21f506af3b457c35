//! [`DisruptionBudgets`] computes how many pods of each PodDisruptionBudget may be evicted now.
//!
//! The result is `status.disruptionsAllowed`. Each eviction request checks and lowers that number
//! (`kubernetes/resource/plan/eviction.rs`). A budget does not protect against the failure of a machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::api::policy::v1::{
    PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kagero_resource::cache::pods::{is_active, is_ready};
use kagero_resource::cache::{Cached, Change, controller_of};
use kagero_resource::request::time::whole_second;
use kagero_resource::selector::Labels;
use kagero_resource::{Cache, Deletion, ObjectKey, Request, ResourceName, Verb, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::patches::version_precondition;
use super::replicas::resolve_int_or_percent;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:disruption-controller",
};
/// An eviction adds its pod to `status.disruptedPods`. If the pod's deletion never appears in the cache, the pod stays
/// in that list for this long (Kubernetes' `DeletionTimeout`).
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_secs(120);

/// How often a pod that its budget holds asks again. Such pods are few and wait briefly, so no index finds them.
pub(crate) const BUDGET_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How a controller takes a pod off its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Removal {
    /// `None` for the pod's own grace period.
    pub(crate) grace_seconds: Option<i64>,
    /// An eviction charges the pod's budget in the same transaction, and fails if another pod was quicker.
    pub(crate) is_eviction: bool,
}

impl Removal {
    pub(crate) fn request(self, writer: Writer, key: &ObjectKey, pod: &Pod) -> Request {
        if !self.is_eviction {
            let deletion = Deletion {
                grace_period_seconds: self.grace_seconds,
                ..Deletion::default()
            };
            return writer.delete_with_options::<Pod>(key, &pod.metadata, deletion);
        }
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": key.name, "namespace": key.namespace},
            "deleteOptions": {"gracePeriodSeconds": self.grace_seconds, "preconditions": {"uid": pod.metadata.uid}},
        });
        let (pods, verb) = (ResourceName::of::<Pod>(), Verb::Create(eviction));
        writer
            .request(pods, &key.namespace, Some(&key.name), verb)
            .on("eviction")
    }
}

/// The controller of PodDisruptionBudgets.
#[derive(Debug, Default)]
pub struct DisruptionBudgets;

impl Controller for DisruptionBudgets {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    /// If a budget changed, returns that budget. If a pod or a pod's owner changed, returns all budgets of the
    /// namespace, because a pod whose labels changed may have left or entered any budget.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            PodDisruptionBudget::KIND_PREFIX => vec![change.key.clone()],
            Pod::KIND_PREFIX
            | Deployment::KIND_PREFIX
            | ReplicaSet::KIND_PREFIX
            | StatefulSet::KIND_PREFIX
            | ReplicationController::KIND_PREFIX => {
                let budgets = cache.in_namespace::<PodDisruptionBudget>(&change.key.namespace);
                budgets.map(|(key, _)| key.clone()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        PodDisruptionBudget::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(budget) = cache.get::<PodDisruptionBudget>(key) else {
            return Ok(outcome);
        };
        let spec = budget.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<PodDisruptionBudget>(key))?;
        let old_status = budget.status.clone().unwrap_or_default();
        let pods = selected_pods(cache, key, spec)?;
        let disrupted = still_disrupted(&old_status, &pods, now, &mut outcome);
        let healthy = pods.iter().filter(|(key, pod)| {
            is_active(pod) && is_ready(pod) && !disrupted.contains_key(&key.name)
        });
        let healthy = healthy.count() as i32;
        let (expected, desired) = expected_and_desired_healthy(cache, &pods, spec);
        let allowed = if expected > 0 {
            healthy.saturating_sub(desired).max(0)
        } else {
            0
        };
        let mut status = PodDisruptionBudgetStatus {
            current_healthy: healthy,
            desired_healthy: desired,
            expected_pods: expected,
            disruptions_allowed: allowed,
            disrupted_pods: Some(disrupted).filter(|pods| !pods.is_empty()),
            observed_generation: budget.metadata.generation,
            conditions: old_status.conditions.clone(),
        };
        sync_condition(&mut status, now);
        if budget.status.as_ref() != Some(&status) {
            let mut patch = json!(status);
            // A merge patch removes an entry only if the patch sets the entry to null.
            let previously_disrupted = old_status.disrupted_pods.into_iter().flatten();
            for (name, _) in previously_disrupted {
                if patch["disruptedPods"][&name].is_null() {
                    patch["disruptedPods"][&name] = Value::Null;
                }
            }
            // Patch only this version of the budget. If an eviction has lowered `disruptionsAllowed` in the meantime,
            // the new status is outdated, and the patch must fail.
            let patch =
                json!({ "metadata": version_precondition(&budget.metadata), "status": patch });
            outcome.write(WRITER.patch::<PodDisruptionBudget>(key, patch).on("status"));
        }
        Ok(outcome)
    }
}

type PodEntry<'a> = (&'a ObjectKey, &'a Arc<Pod>);

fn selected_pods<'a>(
    cache: &'a Cache,
    key: &'a ObjectKey,
    spec: &PodDisruptionBudgetSpec,
) -> Result<Vec<PodEntry<'a>>, ReconcileError> {
    let Some(selector) = &spec.selector else {
        return Ok(Vec::new());
    };
    let selector = Labels::of(selector).map_err(|reason| ReconcileError::InvalidSelector {
        kind: "PodDisruptionBudget",
        key: key.clone(),
        reason,
    })?;
    let pods = cache.pods_matching(&key.namespace, |pod| selector.matches(pod.labels()));
    Ok(pods.collect())
}

/// The evicted pods whose deletion the cache does not show yet, each with the time of its eviction.
fn still_disrupted(
    old_status: &PodDisruptionBudgetStatus,
    pods: &[PodEntry<'_>],
    now: Timestamp,
    outcome: &mut Outcome,
) -> BTreeMap<String, Time> {
    let active_pods = pods.iter().filter(|(_, pod)| is_active(pod));
    let active_pods: BTreeSet<&str> = active_pods.map(|(key, _)| key.name.as_str()).collect();
    let mut disrupted = old_status.disrupted_pods.clone().unwrap_or_default();
    disrupted.retain(|name, evicted_at| {
        let remaining = DELETION_TIMEOUT - now.duration_since(evicted_at.0);
        let remaining = Duration::try_from(remaining).unwrap_or_default();
        let is_pending = active_pods.contains(name.as_str()) && !remaining.is_zero();
        if is_pending {
            outcome.requeue_within(remaining);
        }
        is_pending
    });
    disrupted
}

/// How many pods there should be, and how many of them must be healthy.
fn expected_and_desired_healthy(
    cache: &Cache,
    pods: &[PodEntry<'_>],
    spec: &PodDisruptionBudgetSpec,
) -> (i32, i32) {
    let round_up = true;
    if let Some(max_unavailable) = &spec.max_unavailable {
        let expected = expected_pod_count(cache, pods);
        return (
            expected,
            (expected - resolve_int_or_percent(max_unavailable, expected, round_up)).max(0),
        );
    }
    match &spec.min_available {
        Some(IntOrString::Int(min_available)) => (pods.len() as i32, *min_available),
        Some(percent) => {
            let expected = expected_pod_count(cache, pods);
            (
                expected,
                resolve_int_or_percent(percent, expected, round_up),
            )
        }
        None => (pods.len() as i32, 1),
    }
}

/// The sum of the desired replicas of the pods' controllers. A pod that has no scalable controller adds 1 to the sum.
fn expected_pod_count(cache: &Cache, pods: &[PodEntry<'_>]) -> i32 {
    let mut replicas_by_uid = BTreeMap::new();
    for (key, pod) in pods {
        let scale = controller_of(&pod.metadata).and_then(|owner| {
            let key = ObjectKey::new(&key.namespace, &owner.name);
            controller_uid_and_replicas(cache, &key, &owner.kind)
        });
        let (uid, replicas) = scale.unwrap_or((pod.metadata.uid.as_deref(), 1));
        replicas_by_uid.insert(uid, replicas);
    }
    replicas_by_uid.into_values().fold(0, i32::saturating_add)
}

/// The UID and the desired replicas of a pod's controller. For a ReplicaSet that belongs to a Deployment, both values
/// come from the Deployment.
fn controller_uid_and_replicas<'a>(
    cache: &'a Cache,
    key: &ObjectKey,
    kind: &str,
) -> Option<(Option<&'a str>, i32)> {
    let (meta, replicas) = match kind {
        "ReplicaSet" => {
            let set = cache.get::<ReplicaSet>(key)?;
            // Use the Deployment's replicas, so that a roll-out with several ReplicaSets is counted only once.
            let deployment = controller_of(&set.metadata).and_then(|owner| {
                cache.get::<Deployment>(&ObjectKey::new(&key.namespace, &owner.name))
            });
            match deployment {
                Some(deployment) => (&deployment.metadata, deployment.spec.as_ref()?.replicas),
                None => (&set.metadata, set.spec.as_ref()?.replicas),
            }
        }
        "StatefulSet" => {
            let set = cache.get::<StatefulSet>(key)?;
            (&set.metadata, set.spec.as_ref()?.replicas)
        }
        "ReplicationController" => {
            let controller = cache.get::<ReplicationController>(key)?;
            (&controller.metadata, controller.spec.as_ref()?.replicas)
        }
        _ => return None,
    };
    Some((meta.uid.as_deref(), replicas.unwrap_or(1)))
}

/// Updates the condition `DisruptionAllowed`.
fn sync_condition(status: &mut PodDisruptionBudgetStatus, now: Timestamp) {
    const CONDITION_TYPE: &str = "DisruptionAllowed";
    let (value, reason) = if status.disruptions_allowed > 0 {
        ("True", "SufficientPods")
    } else {
        ("False", "InsufficientPods")
    };
    let conditions = status.conditions.get_or_insert_default();
    let existing = conditions
        .iter()
        .find(|condition| condition.type_ == CONDITION_TYPE);
    let last_transition = existing.filter(|existing| existing.status == value);
    let last_transition = last_transition.map(|existing| existing.last_transition_time.clone());
    conditions.retain(|condition| condition.type_ != CONDITION_TYPE);
    conditions.push(Condition {
        type_: CONDITION_TYPE.into(),
        status: value.into(),
        reason: reason.into(),
        message: String::new(),
        last_transition_time: last_transition.unwrap_or(Time(whole_second(now))),
        observed_generation: status.observed_generation,
    });
}

#[cfg(test)]
mod tests;
