//! [`Deployments`] rolls out a pod template by resizing ReplicaSets, one step per reconciliation.
//!
//! The arithmetic, annotations and messages are the same as in Kubernetes' deployment controller. Only the ReplicaSet
//! controller creates and deletes pods.

mod revision;
mod rollout;
mod scale;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kagero_resource::cache::pods::is_active;
use kagero_resource::cache::templates::HASH_LABEL;
use kagero_resource::cache::{Cached, Change, controller_of};
use kagero_resource::{Cache, ObjectKey, Request, Writer};
use rand::RngCore;

use super::claim::{ControllerRefManager, ManagedObjects, adopters, controlling_owners, may_adopt};
use super::replicas::{resolve_int_or_percent, time_until_available};
use super::trial::{is_on_trial, time_left};
use super::{Adopters, Controller, EventSource, Level, Outcome, ReconcileError, event};

pub(crate) use revision::{hash as template_hash, next_collision_count};

const KIND: &str = "Deployment";
const API_VERSION: &str = "apps/v1";
const COMPONENT: &str = "deployment-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:deployment-controller",
};

/// The controller of Deployments.
#[derive(Debug, Default)]
pub struct Deployments;

impl Controller for Deployments {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Deployment::KIND_PREFIX => vec![change.key.clone()],
            ReplicaSet::KIND_PREFIX => controlling_owners::<Deployment>(change),
            Pod::KIND_PREFIX => deployments_waiting_for(change, cache),
            _ => Vec::new(),
        }
    }

    fn may_adopt(&self, change: &Change, cache: &Cache) -> bool {
        may_adopt::<Deployment, ReplicaSet>(change, cache)
    }

    fn adopters(&self, set: &ObjectKey, cache: &Cache, last: Option<&ObjectKey>) -> Adopters {
        adopters::<Deployment, ReplicaSet>(set, cache, last)
    }

    fn kind_prefix(&self) -> &'static str {
        Deployment::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(deployment) = cache.get::<Deployment>(key) else {
            return Ok(outcome);
        };
        let spec = deployment.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<Deployment>(key))?;
        let owner = ControllerRefManager::of(WRITER, key, &**deployment)?;
        // Find the Deployment's ReplicaSets. This also adopts matching orphans, and releases those that no longer
        // match.
        let sets = owner.adopt_and_release::<ReplicaSet>(cache, |_| true, &mut outcome);
        if !outcome.writes.is_empty() {
            // Wait until adoptions and releases are stored: a second write to the same version of a ReplicaSet would
            // conflict.
            return Ok(outcome);
        }
        if owner.selects_by(HASH_LABEL) {
            // No new ReplicaSet could match this selector, so the controller would create ReplicaSets endlessly.
            return Err(ReconcileError::SelectsByHash(key.clone()));
        }
        let mut rollout = Rollout::new(cache, key, deployment, spec, sets);
        rollout.watch_trials(cache, now, &mut outcome);
        let mut step = Step {
            now,
            entropy,
            outcome,
            created_set_name: None,
        };
        if deployment.metadata.deletion_timestamp.is_none() {
            rollout.advance(cache, &mut step);
        }
        rollout.update_status(&mut step);
        Ok(step.outcome)
    }
}

/// The Deployment of a changed pod, if that Deployment has the strategy Recreate. Such a Deployment waits until all old
/// pods are gone.
fn deployments_waiting_for(change: &Change, cache: &Cache) -> Vec<ObjectKey> {
    let namespace = &change.key.namespace;
    let sets = change.owners.iter().filter(|owner| owner.controller);
    let sets = sets.filter_map(|o| cache.get::<ReplicaSet>(&ObjectKey::new(namespace, &o.name)));
    let owners = sets.filter_map(|set| controller_of(&set.metadata));
    let keys = owners.map(|owner| ObjectKey::new(namespace, &owner.name));
    keys.filter(|key| {
        let spec = cache.get::<Deployment>(key).and_then(|d| d.spec.as_ref());
        spec.is_some_and(is_recreate)
    })
    .collect()
}

fn is_recreate(spec: &DeploymentSpec) -> bool {
    let strategy = spec.strategy.as_ref().and_then(|s| s.type_.as_deref());
    strategy == Some("Recreate")
}

/// One reconciliation: its time, its random number generator, and the writes that it has collected.
struct Step<'a> {
    now: Timestamp,
    entropy: &'a mut dyn RngCore,
    outcome: Outcome,
    /// The name of the ReplicaSet that this step creates.
    created_set_name: Option<String>,
}

/// A Deployment with its ReplicaSets. `new` has the current template. `old` holds the others, oldest first.
struct Rollout<'a> {
    key: &'a ObjectKey,
    deployment: &'a Deployment,
    spec: &'a DeploymentSpec,
    /// The desired number of pods (`spec.replicas`).
    replicas: i32,
    /// The maximum number of pods above `replicas` during a roll-out. `replicas + max_surge` does not overflow.
    max_surge: i32,
    /// How far the number of available pods may fall below `replicas` during a roll-out.
    max_unavailable: i32,
    new: Option<(&'a ObjectKey, &'a Arc<ReplicaSet>)>,
    old: ManagedObjects<'a, ReplicaSet>,
    /// The pods of each ReplicaSet that would replace others, by the ReplicaSet's name.
    trials: BTreeMap<&'a str, Trials>,
}

/// How many pods of a ReplicaSet are on trial, and how many are available and past it.
#[derive(Clone, Copy, Default)]
struct Trials {
    running: i32,
    passed: i32,
}

impl<'a> Rollout<'a> {
    fn new(
        cache: &Cache,
        key: &'a ObjectKey,
        deployment: &'a Deployment,
        spec: &'a DeploymentSpec,
        mut sets: ManagedObjects<'a, ReplicaSet>,
    ) -> Self {
        sets.sort_by_key(|(key, set)| (set.metadata.creation_timestamp.clone(), *key));
        let new = sets
            .iter()
            .position(|(_, set)| revision::has_template(cache, set, deployment))
            .map(|index| sets.remove(index));
        let replicas = spec.replicas.unwrap_or(1).max(0);
        let (max_surge, max_unavailable) = max_surge_and_unavailable(spec, replicas);
        Self {
            key,
            deployment,
            spec,
            replicas,
            max_surge,
            max_unavailable,
            new,
            old: sets,
            trials: BTreeMap::new(),
        }
    }

    /// Looks at the pods of all ReplicaSets but the first that has any, which is also the first to shrink.
    fn watch_trials(&mut self, cache: &Cache, now: Timestamp, outcome: &mut Outcome) {
        let sets = self.all().filter(|(_, set)| spec_replicas(set) > 0);
        let count = |(key, set): (&'a ObjectKey, &Arc<ReplicaSet>)| {
            let seconds = set.spec.as_ref().and_then(|spec| spec.min_ready_seconds);
            let min_ready = Duration::from_secs(seconds.unwrap_or(0).try_into().unwrap_or(0));
            let uid = set.metadata.uid.as_deref().unwrap_or_default();
            let mut trials = Trials::default();
            let pods = cache.owned_by::<Pod>(&key.namespace, uid);
            for (_, pod) in pods.filter(|(_, pod)| is_active(pod)) {
                if is_on_trial(cache, pod, min_ready, now, outcome) {
                    // A pod that only waits for `minReadySeconds` has made progress.
                    let left = time_left(cache, pod, Duration::ZERO, now);
                    trials.running += i32::from(left != Some(Duration::ZERO));
                } else if time_until_available(pod, min_ready, now) == Some(Duration::ZERO) {
                    trials.passed += 1;
                }
            }
            (key.name.as_str(), trials)
        };
        self.trials = sets.skip(1).map(count).collect();
    }

    /// The number of a ReplicaSet's available pods for which older pods may go.
    fn proven_replicas(&self, set: &ReplicaSet) -> i32 {
        let name = set.metadata.name.as_deref().unwrap_or_default();
        let passed = self.trials.get(name).map_or(i32::MAX, |it| it.passed);
        available_replicas(set).min(passed)
    }

    /// All ReplicaSets, the new one last.
    fn all(&self) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<ReplicaSet>)> + Clone + '_ {
        self.old.iter().copied().chain(self.new)
    }

    /// Performs one step that brings the ReplicaSets closer to the Deployment's spec.
    fn advance(&self, cache: &Cache, step: &mut Step<'_>) {
        let has_written_new_set = self.sync_revision(step);
        if has_written_new_set {
            // Do not resize the ReplicaSet until the cache shows this write. Otherwise the two writes would conflict.
            return;
        }
        if self.spec.paused == Some(true) || self.has_replica_count_changed() {
            self.scale_proportionally(step);
            let is_rolling_out = false;
            return self.delete_old_sets(is_rolling_out, step);
        }
        let has_changed = if is_recreate(self.spec) {
            self.recreate(cache, step)
        } else {
            self.rolling_update(cache, step)
        };
        if !has_changed {
            let is_rolling_out = !self.is_complete();
            self.delete_old_sets(is_rolling_out, step);
        }
    }

    fn scaling_event(&self, step: &mut Step<'_>, message: &str) -> Request {
        let source = EventSource {
            component: COMPONENT,
            api_version: API_VERSION,
            kind: KIND,
            meta: &self.deployment.metadata,
        };
        event(
            source,
            Level::Normal,
            "ScalingReplicaSet",
            message,
            step.now,
            step.entropy,
        )
    }
}

/// `maxSurge` (percentages rounded up) and `maxUnavailable` (rounded down), as numbers of pods. They are never both 0,
/// because then no pod could be replaced (Kubernetes' `ResolveFenceposts`).
fn max_surge_and_unavailable(spec: &DeploymentSpec, replicas: i32) -> (i32, i32) {
    if is_recreate(spec) {
        return (0, 0);
    }
    let rolling = spec
        .strategy
        .as_ref()
        .and_then(|s| s.rolling_update.as_ref());
    let surge = rolling.and_then(|r| r.max_surge.as_ref());
    let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref());
    // Kubernetes' default for both values.
    let default_value = IntOrString::String("25%".into());
    let (round_up, round_down) = (true, false);
    let surge = resolve_int_or_percent(surge.unwrap_or(&default_value), replicas, round_up);
    let unavailable =
        resolve_int_or_percent(unavailable.unwrap_or(&default_value), replicas, round_down);
    if surge == 0 && unavailable == 0 {
        return (0, 1.min(replicas));
    }
    (surge.min(i32::MAX - replicas), unavailable.min(replicas))
}

/// The sum of pod counts, capped at `i32::MAX`. A spec may ask for `i32::MAX` pods, even if no cluster can run them.
fn saturating_sum(counts: impl Iterator<Item = i32>) -> i32 {
    counts.fold(0, i32::saturating_add)
}

/// The number of pods that a ReplicaSet should have.
fn spec_replicas(set: &ReplicaSet) -> i32 {
    set.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1)
}

/// The number of pods that a ReplicaSet has, according to its status. A client may write a negative count into a status.
/// Such a count is read as 0, so that the difference of two counts cannot overflow.
fn status_replicas(set: &ReplicaSet) -> i32 {
    set.status.as_ref().map_or(0, |s| s.replicas.max(0))
}

/// The number of a ReplicaSet's pods that are available and will stay. The status may still count pods that the
/// ReplicaSet is about to delete.
fn available_replicas(set: &ReplicaSet) -> i32 {
    let available = set.status.as_ref().and_then(|s| s.available_replicas);
    available.unwrap_or(0).max(0).min(spec_replicas(set))
}
