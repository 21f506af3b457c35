//! [`Tally`] counts the ended pods of a Job, and makes sure that each pod is counted exactly once.
//!
//! A pod that ends is first listed in the Job's status (`uncountedTerminatedPods`). Then its tracking finalizer, which
//! has kept the pod from being deleted, is removed. Finally, the pod is added to `status.succeeded` or `status.failed`.
//! If these steps are interrupted, the next reconciliation continues them. A succeeded pod of an indexed Job is not
//! listed, because the status holds a set of completed indexes, and a set cannot count an index twice.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::batch::v1::UncountedTerminatedPods;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::indexes::Indexes;

use super::policy::{Verdict, verdict, was_stopped};
use super::{JobSync, OwnedPod, has_ended, is_tracked};

/// The maximum number of pods counted in one reconciliation, as in Kubernetes. This limits the list in the status.
const UNCOUNTED_MAX: usize = 500;
/// The positions of the two lists in `Tally::uncounted_uids`.
const SUCCEEDED: usize = 0;
const FAILED: usize = 1;
/// The annotation and label that hold a pod's completion index.
pub(super) const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotation that holds how often the pod's index had failed before the pod was created.
pub(super) const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";

/// A pod that has ended and still has the tracking finalizer.
#[derive(Clone)]
pub(super) struct EndedPod<'a> {
    pub(super) pod_entry: OwnedPod<'a>,
    index: Option<i32>,
    verdict: Verdict,
    /// How often the pod's completion index has failed, including this pod's failure.
    pub(super) failures: i32,
}

/// The results of a Job's pods.
#[derive(Default)]
pub(super) struct Tally<'a> {
    /// The values for `status.succeeded` and `status.failed`. For an indexed Job, `succeeded` counts indexes.
    pub(super) succeeded: i32,
    pub(super) failed: i32,
    /// The same counts, including pods that have ended and are not counted yet.
    pub(super) total_succeeded: i32,
    pub(super) total_failed: i32,
    /// The UIDs for `uncountedTerminatedPods`: `[succeeded, failed]`. A pod is listed until its finalizer is gone.
    uncounted_uids: [BTreeSet<String>; 2],
    /// Pods that may lose their finalizer once the status is written.
    pub(super) to_untrack: Vec<OwnedPod<'a>>,
    /// Whether some ended pods are left for the next reconciliation.
    has_postponed_pods: bool,
    pub(super) completed_indexes: Indexes,
    pub(super) failed_indexes: Indexes,
    /// For each index, the failed pod that must be replaced. The failed pod keeps its finalizer until its replacement
    /// exists, because only the failed pod records how often the index has failed.
    pub(super) to_replace: BTreeMap<i32, EndedPod<'a>>,
    /// The message for the Job's failure, if a pod matched a `FailJob` rule of the failure policy.
    pub(super) failure_message: Option<String>,
}

/// The pod's completion index.
pub(super) fn index_of(pod: &Pod) -> Option<i32> {
    number_annotation(pod, COMPLETION_INDEX)
}

fn number_annotation(pod: &Pod, name: &str) -> Option<i32> {
    pod.metadata.annotations.as_ref()?.get(name)?.parse().ok()
}

/// How often the pod's index had failed before the pod was created.
pub(super) fn failures_before(pod: &Pod) -> i32 {
    number_annotation(pod, INDEX_FAILURES).unwrap_or_default()
}

impl<'a> Tally<'a> {
    /// Counts the pods as they are now.
    pub(super) fn of(job_sync: &JobSync<'a>) -> Self {
        let mut tally = Self::from_status(job_sync);
        let ended = ended_pods(job_sync, &tally);
        for pod in &ended {
            tally.apply_result(job_sync, pod);
        }
        let result_condition = job_sync
            .condition("FailureTarget")
            .or(job_sync.condition("SuccessCriteriaMet"));
        if job_sync.spec.backoff_limit_per_index.is_some() && result_condition.is_none() {
            tally.find_pods_to_replace(job_sync, &ended);
        }
        // Unlike `tally.uncounted_uids`, these lists also get the pods that are left for the next reconciliation.
        let mut all_uids = tally.uncounted_uids.clone();
        for pod in ended {
            let (list, uid) = match pod.verdict {
                Verdict::Ignored => (None, None),
                // The pod's index is already in `completed_indexes`.
                Verdict::Succeeded if pod.index.is_some() => (None, None),
                Verdict::Succeeded => (Some(SUCCEEDED), pod.pod_entry.1.metadata.uid.clone()),
                _ => (Some(FAILED), pod.pod_entry.1.metadata.uid.clone()),
            };
            if let Some((list, uid)) = list.zip(uid.clone()) {
                all_uids[list].insert(uid);
            }
            let to_replace = pod.index.and_then(|index| tally.to_replace.get(&index));
            if to_replace.is_some_and(|to_replace| to_replace.pod_entry.0 == pod.pod_entry.0)
                || tally.to_untrack.len() >= UNCOUNTED_MAX
            {
                tally.has_postponed_pods = true;
                continue;
            }
            if let Some((list, uid)) = list.zip(uid) {
                tally.uncounted_uids[list].insert(uid);
            }
            tally.to_untrack.push(pod.pod_entry);
        }
        if job_sync.is_indexed() {
            tally.succeeded = tally.completed_indexes.len() as i32;
        }
        let uncounted = |list: usize| all_uids[list].len() as i32;
        tally.total_succeeded = tally.succeeded.saturating_add(uncounted(SUCCEEDED));
        tally.total_failed = tally.failed.saturating_add(uncounted(FAILED));
        tally
    }

    /// Reads the counts from the status. Pods in `uncountedTerminatedPods` that have lost their finalizer are added to
    /// the counts.
    fn from_status(job_sync: &JobSync<'a>) -> Self {
        let status = job_sync.job.status.clone().unwrap_or_default();
        let listed = status.uncounted_terminated_pods.unwrap_or_default();
        let tracked = job_sync.pods.iter().filter(|(_, pod)| is_tracked(pod));
        let tracked: BTreeSet<&str> = tracked
            .filter_map(|(_, pod)| pod.metadata.uid.as_deref())
            .collect();
        // Returns the number of listed pods that have lost their finalizer, and the UIDs of the other listed pods.
        let split = |listed: Option<Vec<String>>| {
            let uids = listed.into_iter().flatten();
            let (still_tracked, untracked): (BTreeSet<_>, BTreeSet<_>) =
                uids.partition(|uid| tracked.contains(&**uid));
            (untracked.len() as i32, still_tracked)
        };
        let (succeeded, tracked_succeeded) = split(listed.succeeded);
        let (failed, tracked_failed) = split(listed.failed);
        let parse = |text: Option<String>| {
            let indexes = Indexes::parse(&text.unwrap_or_default()).unwrap_or_default();
            indexes.below(job_sync.spec.completions.unwrap_or(i32::MAX))
        };
        Self {
            succeeded: status
                .succeeded
                .unwrap_or_default()
                .saturating_add(succeeded),
            failed: status.failed.unwrap_or_default().saturating_add(failed),
            uncounted_uids: [tracked_succeeded, tracked_failed],
            completed_indexes: parse(status.completed_indexes),
            failed_indexes: parse(status.failed_indexes),
            ..Self::default()
        }
    }

    /// Applies a pod's result to its index and to the whole Job.
    fn apply_result(&mut self, job_sync: &JobSync<'_>, pod: &EndedPod<'_>) {
        if let Some(index) = pod.index {
            let limit = job_sync.spec.backoff_limit_per_index;
            let is_exhausted = limit.is_some_and(|limit| pod.failures > limit);
            match pod.verdict {
                Verdict::Succeeded => self.completed_indexes.insert(index),
                Verdict::UsesRetry if is_exhausted => self.failed_indexes.insert(index),
                Verdict::FailsIndex if limit.is_some() => self.failed_indexes.insert(index),
                _ => {}
            }
        }
        if let Verdict::FailsJob(message) = &pod.verdict {
            self.failure_message.get_or_insert_with(|| message.clone());
        }
    }

    /// Fills `to_replace`. A failed pod is added unless another pod of the same index has already inherited its failure
    /// count.
    fn find_pods_to_replace(&mut self, job_sync: &JobSync<'_>, ended: &[EndedPod<'a>]) {
        let mut successor_failures = BTreeMap::<i32, i32>::new();
        for (_, pod) in job_sync.pods.iter().filter(|(_, pod)| !has_ended(pod)) {
            if let Some(index) = index_of(pod) {
                let failures = successor_failures.entry(index).or_default();
                *failures = failures_before(pod).max(*failures);
            }
        }
        for pod in ended {
            let Some(index) = pod.index else { continue };
            let recorded_failures = self.to_replace.get(&index).map(|other| other.failures);
            let inherited = successor_failures
                .get(&index)
                .copied()
                .max(recorded_failures);
            let is_done =
                self.completed_indexes.contains(index) || self.failed_indexes.contains(index);
            if !is_done && inherited.is_none_or(|failures| failures < pod.failures) {
                self.to_replace.insert(index, pod.clone());
            }
        }
    }

    /// Whether the status already has this pod's success, or the final result of its index.
    fn has_result_of(&self, pod: &Pod, index: Option<i32>) -> bool {
        let is_finished =
            |index| self.completed_indexes.contains(index) || self.failed_indexes.contains(index);
        let uid = pod.metadata.uid.as_ref();
        index.is_some_and(is_finished)
            || uid.is_some_and(|uid| self.uncounted_uids[SUCCEEDED].contains(uid))
    }

    /// The value for `status.uncountedTerminatedPods`.
    pub(super) fn uncounted(&self) -> UncountedTerminatedPods {
        let list = |uids: &BTreeSet<String>| {
            Some(uids.iter().cloned().collect::<Vec<_>>()).filter(|uids| !uids.is_empty())
        };
        UncountedTerminatedPods {
            succeeded: list(&self.uncounted_uids[SUCCEEDED]),
            failed: list(&self.uncounted_uids[FAILED]),
        }
    }

    /// Whether the status counts every pod that has ended.
    pub(super) fn counts_all_ended_pods(&self) -> bool {
        !self.has_postponed_pods
            && self.to_untrack.is_empty()
            && self.uncounted_uids.iter().all(BTreeSet::is_empty)
    }
}

/// The pods that have ended and still have the finalizer. `stored` has the counts of the Job's status.
fn ended_pods<'a>(job_sync: &JobSync<'a>, stored: &Tally<'_>) -> Vec<EndedPod<'a>> {
    let failure = job_sync.condition("FailureTarget");
    let failed_at = failure.and_then(|failure| failure.last_transition_time.as_ref());
    let pods = job_sync.pods.iter().copied();
    let ended = pods.filter(|(_, pod)| is_tracked(pod) && has_ended(pod));
    ended
        .map(|(key, pod)| {
            let index =
                index_of(pod).filter(|index| job_sync.is_indexed() && job_sync.has_index(*index));
            let verdict = if job_sync.is_indexed() && index.is_none() {
                Verdict::Ignored
            } else if failed_at.is_some_and(|at| was_stopped(pod, at.0))
                && !stored.has_result_of(pod, index)
            {
                Verdict::Stopped
            } else {
                verdict(job_sync.spec, key, pod)
            };
            let is_failure = !matches!(verdict, Verdict::Ignored | Verdict::Succeeded);
            EndedPod {
                pod_entry: (key, pod),
                index,
                failures: failures_before(pod).saturating_add(i32::from(is_failure)),
                verdict,
            }
        })
        .collect()
}
