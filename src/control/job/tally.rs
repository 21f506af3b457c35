//! [`Tally`] counts the pods of a Job that have ended, each once.
//!
//! A pod that ends is first listed in the status (`uncountedTerminatedPods`), then loses its finalizer, and is then
//! added to a counter. If these steps are interrupted, the next reconciliation continues them. A succeeded index needs
//! no such list, because adding it to a set twice is harmless.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::batch::v1::UncountedTerminatedPods;
use k8s_openapi::api::core::v1::Pod;

use super::policy::{Verdict, verdict};
use super::{Owned, Run, is_over, is_tracked};
use crate::resource::indexes::Indexes;

/// The maximum number of pods counted in one reconciliation, as in Kubernetes, because the status lists them.
const UNCOUNTED_MAX: usize = 500;
/// A pod's completion index, as its annotation and label.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// How often the pod's index had failed before the pod was created.
pub(super) const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";

/// A pod that has ended and still has the finalizer.
#[derive(Clone)]
pub(super) struct Ended<'a> {
    pub(super) owned: Owned<'a>,
    index: Option<i32>,
    verdict: Verdict,
    /// How often its index has failed, this pod included.
    pub(super) failures: i32,
}

/// The results of a Job's pods.
#[derive(Default)]
pub(super) struct Tally<'a> {
    /// Succeeded pods (or indexes) and failed pods that the status counts as numbers.
    pub(super) succeeded: i32,
    pub(super) failed: i32,
    /// The same counts, including pods that have ended and are not counted yet.
    pub(super) all_succeeded: i32,
    pub(super) all_failed: i32,
    /// UIDs of succeeded and failed pods that the status names until their finalizer is gone.
    named: [BTreeSet<String>; 2],
    /// Pods that may lose their finalizer once the status is written.
    pub(super) counted: Vec<Owned<'a>>,
    /// Whether some ended pods are left for the next reconciliation.
    is_partial: bool,
    pub(super) completed: Indexes,
    pub(super) failed_indexes: Indexes,
    /// For each index, the failed pod that the next pod of this index replaces. It keeps its finalizer until then,
    /// because only it knows how often the index has failed.
    pub(super) to_replace: BTreeMap<i32, Ended<'a>>,
    /// The message of the rule in the failure policy that ends the Job.
    pub(super) fatal: Option<String>,
}

/// The pod's completion index.
pub(super) fn index_of(pod: &Pod) -> Option<i32> {
    annotated(pod, INDEX)
}

fn annotated(pod: &Pod, name: &str) -> Option<i32> {
    pod.metadata.annotations.as_ref()?.get(name)?.parse().ok()
}

fn failures_before(pod: &Pod) -> i32 {
    annotated(pod, INDEX_FAILURES).unwrap_or_default()
}

impl<'a> Tally<'a> {
    /// Counts the pods as they are now.
    pub(super) fn of(run: &Run<'a>) -> Self {
        let mut tally = Self::from_status(run);
        let ended = ended(run);
        for pod in &ended {
            tally.apply_result(run, pod);
        }
        let is_ending = run
            .condition("FailureTarget")
            .or(run.condition("SuccessCriteriaMet"));
        if run.spec.backoff_limit_per_index.is_some() && is_ending.is_none() {
            tally.find_replaced(run, &ended);
        }
        let mut uids = tally.named.clone();
        for pod in ended {
            let (list, uid) = match pod.verdict {
                Verdict::Ignored => (None, None),
                // The pod's index is already in the set of succeeded indexes.
                Verdict::Succeeds if pod.index.is_some() => (None, None),
                Verdict::Succeeds => (Some(0), pod.owned.1.metadata.uid.clone()),
                _ => (Some(1), pod.owned.1.metadata.uid.clone()),
            };
            if let Some((list, uid)) = list.zip(uid.clone()) {
                uids[list].insert(uid);
            }
            let waits = pod.index.and_then(|index| tally.to_replace.get(&index));
            if waits.is_some_and(|waits| waits.owned.0 == pod.owned.0)
                || tally.counted.len() >= UNCOUNTED_MAX
            {
                tally.is_partial = true;
                continue;
            }
            if let Some((list, uid)) = list.zip(uid) {
                tally.named[list].insert(uid);
            }
            tally.counted.push(pod.owned);
        }
        if run.is_indexed() {
            tally.succeeded = tally.completed.len() as i32;
        }
        tally.all_succeeded = tally.succeeded + uids[0].len() as i32;
        tally.all_failed = tally.failed + uids[1].len() as i32;
        tally
    }

    /// Reads the counts from the status. Listed pods that have lost their finalizer are added to the counters.
    fn from_status(run: &Run<'a>) -> Self {
        let status = run.job.status.clone().unwrap_or_default();
        let named = status.uncounted_terminated_pods.unwrap_or_default();
        let tracked = run.pods.iter().filter(|(_, pod)| is_tracked(pod));
        let tracked: BTreeSet<&str> = tracked
            .filter_map(|(_, pod)| pod.metadata.uid.as_deref())
            .collect();
        let split = |named: Option<Vec<String>>| {
            let uids = named.into_iter().flatten();
            let (left, done): (BTreeSet<_>, BTreeSet<_>) =
                uids.partition(|uid| tracked.contains(&**uid));
            (done.len() as i32, left)
        };
        let (succeeded, succeeded_left) = split(named.succeeded);
        let (failed, failed_left) = split(named.failed);
        let parse = |text: Option<String>| {
            let indexes = Indexes::parse(&text.unwrap_or_default()).unwrap_or_default();
            indexes.below(run.spec.completions.unwrap_or(i32::MAX))
        };
        Self {
            succeeded: status.succeeded.unwrap_or_default() + succeeded,
            failed: status.failed.unwrap_or_default() + failed,
            named: [succeeded_left, failed_left],
            completed: parse(status.completed_indexes),
            failed_indexes: parse(status.failed_indexes),
            ..Self::default()
        }
    }

    /// Applies a pod's result to its index and to the whole Job.
    fn apply_result(&mut self, run: &Run<'_>, pod: &Ended<'_>) {
        if let Some(index) = pod.index {
            let limit = run.spec.backoff_limit_per_index;
            let is_spent = limit.is_some_and(|limit| pod.failures > limit);
            match pod.verdict {
                Verdict::Succeeds => self.completed.insert(index),
                Verdict::Counts if is_spent => self.failed_indexes.insert(index),
                Verdict::FailsIndex if limit.is_some() => self.failed_indexes.insert(index),
                _ => {}
            }
        }
        if let Verdict::FailsJob(message) = &pod.verdict {
            self.fatal.get_or_insert_with(|| message.clone());
        }
    }

    /// Finds the failed pods that the next pod of the same index must replace.
    fn find_replaced(&mut self, run: &Run<'_>, ended: &[Ended<'a>]) {
        let mut heirs = BTreeMap::<i32, i32>::new();
        for (_, pod) in run.pods.iter().filter(|(_, pod)| !is_over(pod)) {
            if let Some(index) = index_of(pod) {
                let failures = heirs.entry(index).or_default();
                *failures = failures_before(pod).max(*failures);
            }
        }
        for pod in ended {
            let Some(index) = pod.index else { continue };
            let known = self.to_replace.get(&index).map(|other| other.failures);
            let inherited = heirs.get(&index).copied().max(known);
            let is_done = self.completed.contains(index) || self.failed_indexes.contains(index);
            if !is_done && inherited.is_none_or(|failures| failures < pod.failures) {
                self.to_replace.insert(index, pod.clone());
            }
        }
    }

    /// The pods that the status names.
    pub(super) fn uncounted(&self) -> UncountedTerminatedPods {
        let list = |uids: &BTreeSet<String>| {
            Some(uids.iter().cloned().collect::<Vec<_>>()).filter(|uids| !uids.is_empty())
        };
        UncountedTerminatedPods {
            succeeded: list(&self.named[0]),
            failed: list(&self.named[1]),
        }
    }

    /// Whether the status counts every pod that has ended.
    pub(super) fn is_settled(&self) -> bool {
        !self.is_partial && self.counted.is_empty() && self.named.iter().all(BTreeSet::is_empty)
    }
}

/// The pods that have ended and still have the finalizer.
fn ended<'a>(run: &Run<'a>) -> Vec<Ended<'a>> {
    let pods = run.pods.iter().copied();
    let ended = pods.filter(|(_, pod)| is_tracked(pod) && is_over(pod));
    ended
        .map(|(key, pod)| {
            let index = index_of(pod).filter(|index| run.is_indexed() && run.has_index(*index));
            let verdict = if run.is_indexed() && index.is_none() {
                Verdict::Ignored
            } else {
                verdict(run.spec, key, pod)
            };
            let counts = !matches!(verdict, Verdict::Ignored | Verdict::Succeeds);
            Ended {
                owned: (key, pod),
                index,
                failures: failures_before(pod) + i32::from(counts),
                verdict,
            }
        })
        .collect()
}
