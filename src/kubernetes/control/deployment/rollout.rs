//! Moves pods from the old ReplicaSets to the new one: step by step (RollingUpdate), or all at once (Recreate).
//! Each reconciliation makes one step. The next change of a ReplicaSet triggers the next step.
//!
//! The check against `maxSurge` uses the larger of each ReplicaSet's `spec.replicas` and `status.replicas`. So the
//! limit also covers surplus pods that have not been deleted yet.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::Cache;
use kagero_resource::cache::pods::is_terminated;

use super::{Rollout, Step, available_replicas, saturating_sum, spec_replicas, status_replicas};

impl Rollout<'_> {
    /// One step of a rolling update. Returns whether there was anything to change.
    pub(super) fn rolling_update(&self, cache: &Cache, step: &mut Step<'_>) -> bool {
        let size = self.allowed_size_of_new_set();
        let Some((key, set)) = self.new else {
            self.create_replica_set(cache, size, step);
            return true;
        };
        if size != spec_replicas(set) {
            self.set_size(key, set, size, step);
            return true;
        }
        self.shrink_old_sets(set, step)
    }

    /// The size that the new ReplicaSet may have now (Kubernetes' `NewRSNewReplicas`).
    ///
    /// The size does not grow until the status of every ReplicaSet is up to date: a ReplicaSet that was just scaled
    /// down may have created pods that its status does not count yet.
    fn allowed_size_of_new_set(&self) -> i32 {
        let current = self.new.map_or(0, |(_, set)| spec_replicas(set));
        if current <= self.replicas && self.all().any(|(_, set)| has_stale_status(set)) {
            return current;
        }
        let total = saturating_sum(
            self.all()
                .map(|(_, set)| spec_replicas(set).max(status_replicas(set))),
        );
        if current > self.replicas {
            return self.replicas;
        }
        let allowed_growth = (self.replicas + self.max_surge - total).max(0);
        current + allowed_growth.min(self.replicas - current)
    }

    /// Shrinks the old ReplicaSets. First removes their unavailable pods. Then removes as many available pods as
    /// `maxUnavailable` allows. Returns whether any ReplicaSet was changed.
    fn shrink_old_sets(&self, new: &ReplicaSet, step: &mut Step<'_>) -> bool {
        let total = saturating_sum(self.all().map(|(_, set)| spec_replicas(set)));
        let min_available = self.replicas - self.max_unavailable;
        let unavailable_new_pods = spec_replicas(new) - self.proven_replicas(new);
        let mut removable_pods = total - unavailable_new_pods - min_available;
        let mut sizes: Vec<_> = self.old.iter().map(|(_, set)| spec_replicas(set)).collect();
        for (size, (_, set)) in sizes.iter_mut().zip(&self.old) {
            let unavailable = (*size - available_replicas(set)).clamp(0, removable_pods.max(0));
            *size -= unavailable;
            removable_pods -= unavailable;
        }
        let total_available = saturating_sum(self.all().map(|(_, set)| self.proven_replicas(set)));
        let mut removable_available_pods = (total_available - min_available).min(removable_pods);
        for size in &mut sizes {
            let removed = (*size).clamp(0, removable_available_pods.max(0));
            *size -= removed;
            removable_available_pods -= removed;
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

    /// One step of the strategy Recreate: the new pods start when the last old pod has ended. Returns false if there is
    /// nothing to change and nothing to wait for.
    pub(super) fn recreate(&self, cache: &Cache, step: &mut Step<'_>) -> bool {
        let mut has_changed = false;
        for (key, set) in self.old.iter().filter(|(_, set)| spec_replicas(set) > 0) {
            self.set_size(key, set, 0, step);
            has_changed = true;
        }
        if has_changed
            || self
                .old
                .iter()
                .any(|(_, set)| has_unfinished_pods(cache, set))
        {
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

/// Whether the ReplicaSet controller has not yet seen this ReplicaSet's current spec.
fn has_stale_status(set: &ReplicaSet) -> bool {
    let observed = set.status.as_ref().and_then(|s| s.observed_generation);
    observed < set.metadata.generation
}

fn has_unfinished_pods(cache: &Cache, set: &ReplicaSet) -> bool {
    let uid = set.metadata.uid.as_deref().unwrap_or_default();
    let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
    let mut pods = cache.owned_by::<Pod>(namespace, uid);
    pods.any(|(_, pod)| !is_terminated(pod))
}
