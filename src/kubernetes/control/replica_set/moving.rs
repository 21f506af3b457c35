//! Carries out the [`Move`] that the scheduler has given a pod: starts one more pod, and evicts the old one once the new
//! one is available on a machine with fewer replicas.
//!
//! So each move that succeeds makes the replicas more even, and one that fails leaves its mark. Neither can repeat for ever.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::budgets::{Budgets, Consent};
use kagero_resource::cache::pods::{condition, is_active, node_name};
use kagero_resource::cache::spreading::{CREATED_FOR_MOVE, Move, MovePhase, hindrance};
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::trial::TRIAL_TIME;
use kagero_resource::{Cache, Deletion, ObjectKey};

use super::{DesiredPods, ReplicatedKind, WRITER};
use crate::disruption::{BUDGET_CHECK_INTERVAL, Removal};
use crate::notice::NoticedPod;
use crate::pod_control::PodControl;
use crate::{Level, Outcome, trial};

/// How long a replacement may take to get ready. It is enough to pull a large image.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a move that waits checks the machines and the Deployment.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

type PodEntry<'a> = (&'a ObjectKey, &'a Arc<Pod>);

/// A running move.
pub(super) struct Attempt<'a> {
    set: &'a ReplicaSet,
    mark: Move,
    old: PodEntry<'a>,
    /// The replacement, also if it has ended.
    new: Option<PodEntry<'a>>,
}

/// What a step of a move has done.
#[derive(Default)]
pub(super) struct Progress<'a> {
    pub(super) deleted: BTreeSet<&'a ObjectKey>,
    /// The set has exactly its replicas beside the replacement, which scaling would delete.
    pub(super) is_running: bool,
}

enum Step {
    Create,
    Wait(Duration),
    Finish(Removal),
    /// The set lacks pods or loses a machine, so the replacement stays as a replica like the others.
    Yield,
    /// The move is not wanted any more.
    Cancel,
    Fail(&'static str),
}

impl<'a> Attempt<'a> {
    /// `pods` are all pods of the set.
    pub(super) fn find(set: &'a ReplicaSet, pods: &[PodEntry<'a>]) -> Option<Self> {
        let (old, mark) = pods.iter().find_map(|entry| {
            let mark = Move::of(entry.1).filter(|mark| mark.phase == MovePhase::Running)?;
            is_active(entry.1).then_some((*entry, mark))
        })?;
        let id = mark.id();
        let is_new =
            |(_, pod): &PodEntry<'_>| annotation(&pod.metadata, CREATED_FOR_MOVE) == Some(&*id);
        let new = pods.iter().copied().find(is_new);
        Some(Self {
            set,
            mark,
            old,
            new,
        })
    }

    /// Takes the next step. `pods` are the set's active pods.
    pub(super) fn advance(
        self,
        cache: &Cache,
        desired: &DesiredPods<'_>,
        pods: &[PodEntry<'a>],
        now: Timestamp,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) -> Progress<'a> {
        let (key, pod) = self.old;
        let unmark = || WRITER.patch::<Pod>(key, self.mark.removal_patch());
        let step = self.next_step(cache, desired, pods, now);
        let is_running = matches!(step, Step::Create | Step::Wait(_) | Step::Finish(_));
        let (mut deleted, mut unwanted) = (BTreeSet::new(), None);
        match step {
            Step::Create => {
                let mut new = control.replica(cache, desired.template);
                new["metadata"]["annotations"][CREATED_FOR_MOVE] = self.mark.id().into();
                control.create(new, outcome);
            }
            Step::Wait(time) => outcome.requeue_within(time),
            Step::Finish(removal) => {
                control.remove(key, pod, removal, outcome);
                deleted.insert(key);
            }
            Step::Yield => outcome.write(unmark()),
            Step::Cancel => {
                unwanted = self.new;
                outcome.write(unmark());
            }
            Step::Fail(why) => {
                unwanted = self.new;
                let failed = Move {
                    phase: MovePhase::Failed,
                    ..self.mark.clone()
                };
                let message = format!("Pod {} stays on its machine, because {why}", key.name);
                let event = control.event(Level::Warning, "FailedSpreading", &message);
                outcome.write_with_event(WRITER.patch::<Pod>(key, failed.patch()), event);
            }
        }
        if let Some((key, pod)) = unwanted.filter(|(_, pod)| is_active(pod)) {
            control.delete(key, pod, Deletion::default(), outcome);
            deleted.insert(key);
        }
        Progress {
            deleted,
            is_running,
        }
    }

    fn next_step(
        &self,
        cache: &Cache,
        desired: &DesiredPods<'_>,
        pods: &[PodEntry<'a>],
        now: Timestamp,
    ) -> Step {
        let old = self.old.1;
        let is_replica = |(key, _): &&PodEntry<'_>| self.new.is_none_or(|(new, _)| new != *key);
        let replicas = pods.iter().filter(is_replica).count();
        let wanted = usize::try_from(desired.replicas).unwrap_or_default();
        if replicas < wanted
            || pods
                .iter()
                .any(|(_, pod)| NoticedPod::of(cache, pod).is_some())
        {
            return Step::Yield;
        }
        if replicas > wanted || hindrance(cache, self.set, old).is_some() {
            return Step::Cancel;
        }
        let min_ready = desired.min_ready.max(TRIAL_TIME);
        let elapsed = Duration::try_from(now.duration_since(self.mark.since)).unwrap_or_default();
        let wait_or_fail = |time: Duration, why| {
            if elapsed < START_TIMEOUT + min_ready {
                Step::Wait(time.min(CHECK_INTERVAL))
            } else {
                Step::Fail(why)
            }
        };
        let Some((_, new)) = self.new else {
            let is_refused = self.set.counts().is_some_and(|it| it.has_failure);
            return if is_refused || elapsed >= START_TIMEOUT {
                Step::Fail("its replacement cannot be created")
            } else {
                Step::Create
            };
        };
        if !is_active(new) {
            return Step::Fail("its replacement has ended");
        }
        if condition(new, "PodScheduled")
            .is_some_and(|it| it.reason.as_deref() == Some("Unschedulable"))
        {
            return Step::Fail("no machine has room for its replacement");
        }
        let neighbours = |of: &Pod| {
            pods.iter()
                .filter(|(_, pod)| node_name(pod) == node_name(of))
                .count()
        };
        if node_name(new).is_some() && neighbours(new) >= neighbours(old) {
            return Step::Fail("its replacement got no emptier machine");
        }
        let time_left = trial::time_left(cache, new, min_ready, now).unwrap_or(CHECK_INTERVAL);
        if !time_left.is_zero() {
            return wait_or_fail(time_left, "its replacement did not get ready");
        }
        match Budgets::of(cache).ask(old) {
            Consent::Refused => {
                wait_or_fail(BUDGET_CHECK_INTERVAL, "its disruption budget holds it")
            }
            consent => Step::Finish(Removal {
                grace_seconds: None,
                is_eviction: consent == Consent::Given,
            }),
        }
    }
}

#[cfg(test)]
mod tests;
