//! Moves pods from the old ReplicaSets to the new one: step by step (RollingUpdate), or all at once (Recreate).
//!
//! For each ReplicaSet it counts the pods that should exist or that do exist, whichever is more, so that the limits
//! hold for real pods and not only for specs. Each reconciliation makes one step; the next change of a ReplicaSet
//! triggers the next one.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;

use super::{Rollout, Step, available_replicas, spec_replicas, status_replicas, total};
use crate::resource::Cache;
use crate::resource::cache::pods::is_terminated;

impl Rollout<'_> {
    /// One step of a rolling update. Returns whether there was anything to change.
    pub(super) fn roll(&self, cache: &Cache, step: &mut Step<'_>) -> bool {
        let size = self.new_size();
        let Some((key, set)) = self.new else {
            self.create_replica_set(cache, size, step);
            return true;
        };
        if size != spec_replicas(set) {
            self.set_size(key, set, size, step);
            return true;
        }
        self.shrink_old(set, step)
    }

    /// The size that the new ReplicaSet may have now (`NewRSNewReplicas`).
    ///
    /// It does not grow until the controller of every ReplicaSet has seen its present size: a ReplicaSet that was just
    /// made smaller may have created pods that its status does not count yet.
    fn new_size(&self) -> i32 {
        let current = self.new.map_or(0, |(_, set)| spec_replicas(set));
        if current <= self.replicas && self.all().any(|(_, set)| has_stale_status(set)) {
            return current;
        }
        let total = total(
            self.all()
                .map(|(_, set)| spec_replicas(set).max(status_replicas(set))),
        );
        if current > self.replicas {
            return self.replicas;
        }
        let room = (self.replicas + self.max_surge - total).max(0);
        current + room.min(self.replicas - current)
    }

    /// Shrinks the old ReplicaSets: first by the pods that are not available anyway, then by as many as may be missing.
    /// Returns whether any was changed.
    fn shrink_old(&self, new: &ReplicaSet, step: &mut Step<'_>) -> bool {
        let total = total(self.all().map(|(_, set)| spec_replicas(set)));
        let min_available = self.replicas - self.max_unavailable;
        let unavailable_new = spec_replicas(new) - available_replicas(new);
        let removable = total - unavailable_new - min_available;
        let mut sizes: Vec<_> = self.old.iter().map(|(_, set)| spec_replicas(set)).collect();
        let mut remaining = removable;
        for (size, (_, set)) in sizes.iter_mut().zip(&self.old) {
            let unavailable = (*size - available_replicas(set)).clamp(0, remaining.max(0));
            *size -= unavailable;
            remaining -= unavailable;
        }
        let total_available = super::total(self.all().map(|(_, set)| available_replicas(set)));
        let mut budget = (total_available - min_available).min(remaining);
        for size in &mut sizes {
            let removed = (*size).clamp(0, budget.max(0));
            *size -= removed;
            budget -= removed;
        }
        let mut has_changed = false;
        for (size, (key, set)) in sizes.into_iter().zip(&self.old) {
            if size != spec_replicas(set) {
                self.set_size(key, set, size, step);
                has_changed = true;
            }
        }
        has_changed
    }

    /// One step of strategy Recreate: the new pods start when the last old one has gone.
    pub(super) fn recreate(&self, cache: &Cache, step: &mut Step<'_>) -> bool {
        let mut has_changed = false;
        for (key, set) in self.old.iter().filter(|(_, set)| spec_replicas(set) > 0) {
            self.set_size(key, set, 0, step);
            has_changed = true;
        }
        if has_changed || self.old.iter().any(|(_, set)| has_pods(cache, set)) {
            return true;
        }
        match self.new {
            None => self.create_replica_set(cache, self.replicas, step),
            Some((key, set)) if spec_replicas(set) != self.replicas => {
                self.set_size(key, set, self.replicas, step);
            }
            Some(_) => return false,
        }
        true
    }
}

/// Whether its controller has not seen its present spec yet.
fn has_stale_status(set: &ReplicaSet) -> bool {
    let observed = set.status.as_ref().and_then(|s| s.observed_generation);
    observed < set.metadata.generation
}

fn has_pods(cache: &Cache, set: &ReplicaSet) -> bool {
    let uid = set.metadata.uid.as_deref().unwrap_or_default();
    let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
    let mut pods = cache.owned_by::<Pod>(namespace, uid);
    pods.any(|(_, pod)| !is_terminated(pod))
}
