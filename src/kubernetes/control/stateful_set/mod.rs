//! [`StatefulSets`] maintains pods with stable names (`db-0`, `db-1`, …), and the volume claims of these pods.
//!
//! Pods are created in ascending order and deleted in descending order, one at a time, unless `podManagementPolicy` is
//! `Parallel`.
//!
//! Each pod is a *unique* pod, which may run on only one machine at a time. A deleted pod stays in the API until no
//! machine can run it any more (`node/leader/dispatcher/unique.rs`). So this controller can safely create the
//! replacement as soon as the pod's name is free.

mod claims;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kagero_resource::cache::pods::{is_terminated, is_terminating};
use kagero_resource::cache::{Cached, CachedRevision, Change};
use kagero_resource::schema::json::ensure_object;
use kagero_resource::{Cache, Deletion, ObjectKey, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::claim::{ControllerRefManager, adopters, controlling_owners, may_adopt};
use super::history::{self, History, REVISION_LABEL};
use super::pod_control::{PodControl, Workload, is_namespace_terminating};
use super::replicas::{resolve_int_or_percent, time_until_available};
use super::trial::is_on_trial;
use super::{Adopters, Controller, Outcome, ReconcileError};

const COMPONENT: &str = "statefulset-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:statefulset-controller",
};
const WORKLOAD: Workload = Workload {
    writer: WRITER,
    component: COMPONENT,
    api_version: "apps/v1",
    kind: "StatefulSet",
};
const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The controller of StatefulSets.
#[derive(Debug, Default)]
pub struct StatefulSets;

impl Controller for StatefulSets {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            StatefulSet::KIND_PREFIX => vec![change.key.clone()],
            Pod::KIND_PREFIX | CachedRevision::KIND_PREFIX => {
                let mut keys = controlling_owners::<StatefulSet>(change);
                // The set may be waiting for this pod's name to become free, even if the set does not own the pod.
                let set = parse_pod_name(&change.key.name).map(|(set, _)| set);
                let set = set.map(|set| ObjectKey::new(&change.key.namespace, set));
                keys.extend(set.filter(|set| cache.get::<StatefulSet>(set).is_some()));
                keys.dedup();
                keys
            }
            _ => Vec::new(),
        }
    }

    fn may_adopt(&self, change: &Change, cache: &Cache) -> bool {
        may_adopt::<StatefulSet, Pod>(change, cache)
    }

    fn adopters(&self, pod: &ObjectKey, cache: &Cache, last: Option<&ObjectKey>) -> Adopters {
        adopters::<StatefulSet, Pod>(pod, cache, last)
    }

    fn kind_prefix(&self) -> &'static str {
        StatefulSet::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(set) = cache.get::<StatefulSet>(key) else {
            return Ok(outcome);
        };
        let spec = set.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<StatefulSet>(key))?;
        let owner = ControllerRefManager::of(WRITER, key, &**set)?;
        let has_name_of_this_set = |pod: &Pod| {
            let name = pod.metadata.name.as_deref().and_then(parse_pod_name);
            name.is_some_and(|(set, _)| set == key.name)
        };
        let pods = owner.adopt_and_release::<Pod>(cache, has_name_of_this_set, &mut outcome);
        if !outcome.writes.is_empty() || set.metadata.deletion_timestamp.is_some() {
            // Finish adopting and releasing pods first: a second write to the same pod version would conflict.
            return Ok(outcome);
        }
        if owner.selects_by(REVISION_LABEL) {
            // No new revision could match this selector, so the controller would create revisions endlessly.
            return Err(ReconcileError::SelectsByRevision(key.clone()));
        }
        let collision_count = set.status.as_ref().and_then(|s| s.collision_count);
        let template = &spec.template;
        let history = history::sync::<StatefulSet>(
            WORKLOAD,
            &owner,
            cache,
            template,
            collision_count,
            &mut outcome,
        );
        let Some(history) = history else {
            return Ok(outcome);
        };
        let pods_by_ordinal = pods.into_iter().filter_map(|(key, pod)| {
            let (_, ordinal) = parse_pod_name(&key.name)?;
            Some((ordinal, (key, pod)))
        });
        let stateful_pods = StatefulPods::new(
            cache,
            key,
            set,
            spec,
            history,
            pods_by_ordinal.collect(),
            now,
        );
        let mut control = PodControl::new(WORKLOAD, key, &set.metadata, now, entropy);
        if !is_namespace_terminating(cache, &key.namespace) {
            stateful_pods.sync_claim_owners(&mut outcome);
            stateful_pods.advance(&mut control, &mut outcome);
        }
        stateful_pods.update_status(&mut outcome);
        let revisions_in_use = stateful_pods.revisions_in_use();
        let limit = spec.revision_history_limit;
        stateful_pods
            .history
            .clean_up(WORKLOAD, limit, &revisions_in_use, &mut outcome);
        Ok(outcome)
    }
}

/// Splits a pod's name into the name of its StatefulSet and its ordinal.
fn parse_pod_name(pod: &str) -> Option<(&str, i32)> {
    let (set, ordinal) = pod.rsplit_once('-')?;
    let number: i32 = ordinal.parse().ok()?;
    // Reject `db-01` and `db-+1`: only `db-1` is the pod with ordinal 1.
    (number.to_string() == ordinal).then_some((set, number))
}

/// The name of the revision whose template the pod has.
fn revision_name_of_pod(pod: &Pod) -> &str {
    history::revision_label(&pod.metadata)
}

type OwnedPod<'a> = (&'a ObjectKey, &'a Arc<Pod>);

/// A StatefulSet and its pods, by ordinal, during one reconciliation.
struct StatefulPods<'a> {
    cache: &'a Cache,
    key: &'a ObjectKey,
    set: &'a StatefulSet,
    spec: &'a StatefulSetSpec,
    history: History<'a>,
    /// The revision that the pods had before the latest update began (`status.currentRevision`).
    current_revision: &'a CachedRevision,
    pods: BTreeMap<i32, OwnedPod<'a>>,
    now: Timestamp,
}

fn revision_name(revision: &CachedRevision) -> &str {
    revision.metadata.name.as_deref().unwrap_or_default()
}

impl<'a> StatefulPods<'a> {
    fn new(
        cache: &'a Cache,
        key: &'a ObjectKey,
        set: &'a StatefulSet,
        spec: &'a StatefulSetSpec,
        history: History<'a>,
        pods: BTreeMap<i32, OwnedPod<'a>>,
        now: Timestamp,
    ) -> Self {
        let status = set.status.as_ref();
        let stored_name = status.and_then(|status| status.current_revision.as_deref());
        let current = stored_name.and_then(|name| history.named(name));
        Self {
            current_revision: current.unwrap_or(history.latest()),
            cache,
            key,
            set,
            spec,
            history,
            pods,
            now,
        }
    }

    /// The name of the revision that the pods had before the latest update began.
    fn current_revision_name(&self) -> &'a str {
        revision_name(self.current_revision)
    }

    /// The names of the revisions that must be kept: the current revision, and the revision of each pod.
    fn revisions_in_use(&self) -> BTreeSet<&str> {
        let pods = self.pods.values();
        let mut names: BTreeSet<&str> = pods.map(|(_, pod)| revision_name_of_pod(pod)).collect();
        names.insert(self.current_revision_name());
        names
    }

    /// The name of the revision to which the pods are updated (`status.updateRevision`).
    fn update_revision_name(&self) -> &'a str {
        revision_name(self.history.latest())
    }

    /// The ordinals of the pods that should exist.
    fn ordinals(&self) -> std::ops::Range<i32> {
        let start = self
            .spec
            .ordinals
            .as_ref()
            .and_then(|o| o.start)
            .unwrap_or(0);
        start..start.saturating_add(self.spec.replicas.unwrap_or(1))
    }

    /// The first ordinal that gets the new template.
    fn partition(&self) -> i32 {
        let strategy = self.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let partition = rolling.and_then(|rolling| rolling.partition).unwrap_or(0);
        self.ordinals().start.saturating_add(partition)
    }

    fn is_rolling_update(&self) -> bool {
        let strategy = self.spec.update_strategy.as_ref();
        strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("OnDelete")
    }

    /// Whether the pod has been ready for `minReadySeconds`. If the pod is ready but not yet for long enough, schedules
    /// another reconciliation for the moment when the pod becomes available.
    fn is_available(&self, pod: &Pod, outcome: &mut Outcome) -> bool {
        let wait =
            time_until_available(pod, self.min_ready(), self.now).filter(|_| !is_terminating(pod));
        if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
            outcome.requeue_within(wait);
        }
        wait == Some(Duration::ZERO)
    }

    fn min_ready(&self) -> Duration {
        let seconds = self.spec.min_ready_seconds.unwrap_or_default();
        Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
    }

    /// Takes the next step. Creates missing pods first, then deletes surplus pods, then replaces pods that have an old
    /// template.
    fn advance(&self, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        let is_ordered = self.spec.pod_management_policy.as_deref() != Some("Parallel");
        for ordinal in self.ordinals() {
            let is_available = match self.pods.get(&ordinal) {
                None if control.is_full() || outcome.is_full() => return,
                None => {
                    self.create(ordinal, control, outcome);
                    false
                }
                Some((key, pod)) if is_terminated(pod) && !is_terminating(pod) => {
                    control.delete(key, pod, Deletion::default(), outcome);
                    false
                }
                Some((_, pod)) => self.is_available(pod, outcome),
            };
            if is_ordered && !is_available {
                return;
            }
        }
        if self.scale_down(is_ordered, control, outcome) && self.is_rolling_update() {
            self.update_next_pods(control, outcome);
        }
    }

    /// Deletes surplus pods, starting with the highest ordinal. Returns whether no surplus pod is left.
    fn scale_down(
        &self,
        is_ordered: bool,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) -> bool {
        let desired_ordinals = self.ordinals();
        let surplus_pods = || {
            self.pods
                .iter()
                .filter(|(ordinal, _)| !desired_ordinals.contains(ordinal))
        };
        let mut unready_pods =
            surplus_pods().filter(|(_, (_, pod))| !self.is_available(pod, &mut Outcome::default()));
        let first_unready = unready_pods.next().map(|(ordinal, _)| *ordinal);
        for (ordinal, (key, pod)) in surplus_pods().rev() {
            // As in Kubernetes, ordered scaling deletes an unready pod only if no surplus pod with a lower ordinal is
            // unready too. If several pods are unready, a deletion could break the application, so an operator must
            // intervene.
            let must_wait_for_readiness =
                !self.is_available(pod, outcome) && first_unready != Some(*ordinal);
            if is_ordered && (is_terminating(pod) || must_wait_for_readiness) {
                return false;
            }
            if !is_terminating(pod) {
                control.delete(key, pod, Deletion::default(), outcome);
            }
            if is_ordered {
                return false;
            }
        }
        surplus_pods().next().is_none()
    }

    /// How many pods may be unavailable during an update. Kubernetes rounds a percentage down, although its manual says up.
    fn max_unavailable(&self) -> usize {
        let strategy = self.spec.update_strategy.as_ref();
        let max = strategy.and_then(|it| it.rolling_update.as_ref()?.max_unavailable.as_ref());
        let (replicas, round_up) = (self.spec.replicas.unwrap_or(1), false);
        let max = max.map_or(1, |max| resolve_int_or_percent(max, replicas, round_up));
        max.max(1) as usize
    }

    /// Deletes outdated pods, from the highest ordinal down, as far as `maxUnavailable` allows. No pod may be surplus.
    fn update_next_pods(&self, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        let is_updated = |pod: &Pod| revision_name_of_pod(pod) == self.update_revision_name();
        let is_outdated = |ordinal: i32, pod: &Pod| ordinal >= self.partition() && !is_updated(pod);
        if !self
            .pods
            .iter()
            .any(|(ordinal, (_, pod))| is_outdated(*ordinal, pod))
        {
            return;
        }
        let (mut unavailable_count, mut outdated) = (self.ordinals().len(), Vec::new());
        for (ordinal, (key, pod)) in self.pods.iter().rev() {
            let is_available = self.is_available(pod, outcome)
                && !(is_updated(pod)
                    && is_on_trial(self.cache, pod, self.min_ready(), self.now, outcome));
            unavailable_count -= usize::from(is_available);
            if is_outdated(*ordinal, pod) && !is_terminating(pod) && !is_terminated(pod) {
                outdated.push((key, pod, is_available));
            }
        }
        // To replace an unavailable pod costs nothing, and may be what fixes it. So it need not wait for others like it.
        let fixable_count = outdated
            .iter()
            .filter(|(.., is_available)| !is_available)
            .count();
        let (mut pending_count, max) = (unavailable_count - fixable_count, self.max_unavailable());
        for (key, pod, is_available) in outdated {
            let count = if is_available {
                unavailable_count
            } else {
                pending_count
            };
            if count < max {
                control.delete(key, pod, Deletion::default(), outcome);
                unavailable_count += usize::from(is_available);
                pending_count += 1;
            }
        }
    }

    /// Creates the pod with this ordinal, and its claims. A pod whose ordinal is below the partition gets the template
    /// from before the update.
    fn create(&self, ordinal: i32, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        let keeps_old_template = self.is_rolling_update() && ordinal < self.partition();
        let old_template = keeps_old_template
            .then(|| self.current_revision.template())
            .flatten();
        let revision = if old_template.is_some() {
            self.current_revision_name()
        } else {
            self.update_revision_name()
        };
        let template = old_template.as_ref().unwrap_or(&self.spec.template);
        let name = format!("{}-{ordinal}", self.key.name);
        let mut pod = control.pod(Some(template), &name);
        let labels = ensure_object(&mut pod["metadata"], "labels");
        labels[REVISION_LABEL] = json!(revision);
        labels[POD_NAME_LABEL] = json!(name);
        labels[POD_INDEX_LABEL] = json!(ordinal.to_string());
        pod["spec"]["hostname"] = json!(name);
        pod["spec"]["subdomain"] = json!(self.spec.service_name);
        self.add_claim_volumes(ordinal, &mut pod["spec"]);
        self.create_claims(ordinal, control, outcome);
        control.create(pod, outcome);
    }
}

/// The name of a claim: `<template name>-<set name>-<ordinal>`, for example `data-db-0`.
fn claim_name(template: &PersistentVolumeClaim, set: &str, ordinal: i32) -> String {
    let template = template.metadata.name.as_deref().unwrap_or_default();
    format!("{template}-{set}-{ordinal}")
}

/// The pod's volumes, except those that have the same name as a claim template.
fn volumes_without_claim_template(
    volumes: &Value,
    templates: &[PersistentVolumeClaim],
) -> Vec<Value> {
    let has_claim_template = |volume: &Value| {
        let mut names = templates.iter().map(|template| &template.metadata.name);
        names.any(|name| volume["name"] == json!(name))
    };
    let volumes = volumes.as_array().into_iter().flatten();
    volumes
        .filter(|volume| !has_claim_template(volume))
        .cloned()
        .collect()
}
