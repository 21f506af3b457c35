//! Sets the sizes of ReplicaSets, and distributes a change of `spec.replicas` over several of them.
//!
//! Scaling during a roll-out, or while the Deployment is paused, keeps the proportions between the old and new
//! ReplicaSets, so that a broken new template does not get all the new pods.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::ReplicaSet;
use kagero_resource::ObjectKey;
use serde_json::{Map, json};

use super::revision::{DESIRED_REPLICAS, MAX_REPLICAS};
use super::{Rollout, Step, WRITER, saturating_sum, spec_replicas};
use crate::patches::version_precondition;

impl Rollout<'_> {
    /// Sets a ReplicaSet's size, and records the Deployment's size in the ReplicaSet's annotations.
    pub(super) fn set_size(
        &self,
        key: &ObjectKey,
        set: &ReplicaSet,
        size: i32,
        step: &mut Step<'_>,
    ) {
        let old_size = spec_replicas(set);
        let annotations = self.size_annotations();
        let is_annotated = annotations
            .iter()
            .all(|(name, value)| annotation(set, name) == Some(value));
        if size == old_size && is_annotated {
            return;
        }
        let annotations: Map<_, _> = annotations
            .into_iter()
            .map(|(name, size)| (name.to_owned(), json!(size)))
            .collect();
        let mut meta = version_precondition(&set.metadata);
        meta.insert("annotations".into(), annotations.into());
        let patch = json!({"metadata": meta, "spec": {"replicas": size}});
        let patch = WRITER.patch::<ReplicaSet>(key, patch);
        if size == old_size {
            return step.outcome.write(patch);
        }
        let direction = if size > old_size { "up" } else { "down" };
        let message = format!(
            "Scaled {direction} replica set {} from {old_size} to {size}",
            key.name
        );
        let event = self.scaling_event(step, &message);
        step.outcome.write_with_event(patch, event);
    }

    /// Whether `spec.replicas` changed since the ReplicaSets were last sized.
    pub(super) fn has_replica_count_changed(&self) -> bool {
        let mut active_sets = self.all().filter(|(_, set)| spec_replicas(set) > 0);
        active_sets.any(|(_, set)| {
            let recorded_size =
                annotation(set, DESIRED_REPLICAS).and_then(|size| size.parse::<i32>().ok());
            recorded_size.is_some_and(|size| size != self.replicas)
        })
    }

    /// Scales the ReplicaSets to the size of the Deployment without moving pods from old to new.
    pub(super) fn scale_proportionally(&self, step: &mut Step<'_>) {
        let active_sets: Vec<_> = self
            .all()
            .filter(|(_, set)| spec_replicas(set) > 0)
            .collect();
        let single_set = match active_sets.as_slice() {
            [] => self.new.or(self.old.last().copied()),
            [single_set] => Some(*single_set),
            _ => None,
        };
        if let Some((key, set)) = single_set {
            return self.set_size(key, set, self.replicas, step);
        }
        if self.new.is_some_and(|(_, set)| self.has_all_replicas(set)) {
            for (key, set) in self.old.iter().filter(|(_, set)| spec_replicas(set) > 0) {
                self.set_size(key, set, 0, step);
            }
        } else if !super::is_recreate(self.spec) {
            self.distribute(active_sets, step);
        }
    }

    /// Whether this ReplicaSet alone has all the Deployment's pods, and all of them are available.
    fn has_all_replicas(&self, set: &ReplicaSet) -> bool {
        spec_replicas(set) == self.replicas
            && self.proven_replicas(set) == self.replicas
            && annotation(set, DESIRED_REPLICAS) == Some(&self.replicas.to_string())
    }

    /// Distributes the change of size over the ReplicaSets, in proportion to their sizes. The largest ReplicaSet gets
    /// its share first, and also gets the remainder from rounding.
    fn distribute(&self, mut sets: Vec<(&ObjectKey, &Arc<ReplicaSet>)>, step: &mut Step<'_>) {
        let total = saturating_sum(sets.iter().map(|(_, set)| spec_replicas(set)));
        let max_total = if self.replicas > 0 {
            self.replicas + self.max_surge
        } else {
            0
        };
        let change = max_total - total;
        sets.sort_by_key(|(_, set)| spec_replicas(set));
        // Put the largest ReplicaSet first. If two have the same size, the newer one comes first when scaling up, and
        // the older one when scaling down.
        if change > 0 {
            sets.reverse();
        } else {
            sets.sort_by_key(|(_, set)| -spec_replicas(set));
        }
        let mut remaining = change;
        let mut sizes = Vec::new();
        for (_, set) in &sets {
            let share = self.share_of(set, max_total);
            let share = if change > 0 {
                share.clamp(0, remaining)
            } else {
                share.clamp(remaining, 0)
            };
            remaining -= share;
            sizes.push(spec_replicas(set) + share);
        }
        if let Some(first) = sizes.first_mut() {
            *first = (*first + remaining).max(0);
        }
        for ((key, set), size) in sets.into_iter().zip(sizes) {
            self.set_size(key, set, size, step);
        }
    }

    /// The number of pods that a ReplicaSet must gain (or lose, if negative) to keep its proportion. `max_total` is the
    /// new maximum number of pods in all ReplicaSets together.
    fn share_of(&self, set: &ReplicaSet, max_total: i32) -> i32 {
        let size = spec_replicas(set);
        if self.replicas == 0 {
            return -size;
        }
        let recorded_max = annotation(set, MAX_REPLICAS).and_then(|max| max.parse::<i32>().ok());
        let old_max_total = recorded_max.filter(|max| *max > 0);
        let Some(old_max_total) =
            old_max_total.or_else(|| self.deployment.status.as_ref()?.replicas)
        else {
            return 0;
        };
        let (size, max_total, old_max_total) = (
            i64::from(size),
            i64::from(max_total),
            i64::from(old_max_total.max(1)),
        );
        // This is `size * max_total / old_max_total`, rounded to the nearest integer.
        let scaled = (2 * size * max_total + old_max_total) / (2 * old_max_total);
        i32::try_from(scaled - size).unwrap_or(i32::MAX)
    }
}

fn annotation<'a>(set: &'a ReplicaSet, name: &str) -> Option<&'a String> {
    set.metadata.annotations.as_ref()?.get(name)
}
