//! [`EndedPods`] limits the number of pods that have succeeded or failed, like Kubernetes' `terminated-pod-gc-threshold`.
//!
//! The namespace with the most loses its oldest, so one namespace's Jobs do not remove the logs of the others.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::{Cached, Change, PodSummary};
use kagero_resource::{Cache, Deletion, ObjectKey, Writer};
use rand::RngCore;

use super::{Controller, OUTCOME_WRITES_MAX, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:pod-garbage-collector",
};
/// Kubernetes' default.
const COUNT_MAX: usize = 12_500;
/// One ended pod may stay for so many bytes of the state's quota. Ordinary ones then take about a sixth of it.
const QUOTA_BYTES_PER_POD: u64 = 32 << 10;

/// The controller. Its only key is the empty one.
#[derive(Debug)]
pub struct EndedPods {
    count_max: usize,
}

impl EndedPods {
    /// For a state that may take so many bytes; 0 means any number.
    pub fn new(state_quota: u64) -> Self {
        let fitting = Some((state_quota / QUOTA_BYTES_PER_POD) as usize).filter(|count| *count > 0);
        Self {
            count_max: fitting.unwrap_or(COUNT_MAX).min(COUNT_MAX),
        }
    }
}

/// A Job has not yet counted a pod with its finalizer.
fn may_go(pod: &PodSummary) -> bool {
    matches!(pod.phase(), "Succeeded" | "Failed") && !pod.has_finalizers()
}

impl Controller for EndedPods {
    fn name(&self) -> &'static str {
        "ended-pod-collector"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let is_due = change.kind_prefix == Pod::KIND_PREFIX
            && cache.len() > self.count_max
            && cache.pod_summary(&change.key).is_some_and(may_go);
        if is_due {
            self.initial_keys()
        } else {
            Vec::new()
        }
    }

    fn kind_prefix(&self) -> &'static str {
        ""
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![ObjectKey::new("", "")]
    }

    fn reconcile(
        &self,
        cache: &Cache,
        _key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut by_namespace = BTreeMap::<&str, Vec<_>>::new();
        for (key, pod) in cache
            .pod_summaries_after(None)
            .filter(|(_, pod)| may_go(pod))
        {
            by_namespace
                .entry(&key.namespace)
                .or_default()
                .push((pod.created_second(), key));
        }
        let mut outcome = Outcome::default();
        let count: usize = by_namespace.values().map(Vec::len).sum();
        if count <= self.count_max {
            return Ok(outcome);
        }
        // Each pod with the number of its namespace's newer ones.
        let mut ranked = Vec::new();
        for mut pods in by_namespace.into_values() {
            pods.sort_unstable();
            ranked.extend(pods.into_iter().rev().map(|(_, key)| key).enumerate());
        }
        ranked.sort_unstable();
        for (_, key) in ranked[self.count_max..]
            .iter()
            .rev()
            .take(OUTCOME_WRITES_MAX)
        {
            if let Some(pod) = cache.get::<Pod>(key) {
                let deletion = Deletion {
                    grace_period_seconds: Some(0),
                    ..Deletion::default()
                };
                outcome.write(WRITER.delete_with_options::<Pod>(key, &pod.metadata, deletion));
            }
        }
        if count > self.count_max + OUTCOME_WRITES_MAX {
            outcome.requeue_within(std::time::Duration::from_secs(1));
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::world::{Reconcile, World};

    #[test]
    fn the_namespace_with_the_most_ended_pods_loses_its_oldest() {
        let mut world = World::new();
        world.create("namespaces", json!({"metadata": {"name": "quiet"}}));
        for (namespace, name, phase, finalizers) in [
            ("quiet", "oldest", "Failed", json!([])),
            ("default", "running", "Running", json!([])),
            ("default", "uncounted", "Succeeded", json!(["a.example/b"])),
            ("default", "z", "Succeeded", json!([])),
            ("default", "y", "Failed", json!([])),
            ("default", "x", "Succeeded", json!([])),
            ("default", "w", "Succeeded", json!([])),
        ] {
            let meta = json!({"name": name, "namespace": namespace, "finalizers": finalizers});
            world.create(
                "pods",
                json!({"metadata": meta, "spec": {"containers": [{"name": "c", "image": "i"}]}}),
            );
            world.merge(
                &format!("pods/{namespace}/{name}"),
                json!({"status": {"phase": phase}}),
            );
            world.advance_clock(Duration::from_secs(1));
        }
        world.settle(&[&EndedPods::new(3 * QUOTA_BYTES_PER_POD)]);
        let names: Vec<_> = world
            .cache
            .list::<Pod>()
            .map(|(key, _)| key.name.clone())
            .collect();
        assert_eq!(names, ["running", "uncounted", "w", "x", "oldest"]);
    }
}
