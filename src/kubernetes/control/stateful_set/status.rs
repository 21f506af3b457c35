//! Writes the status of a StatefulSet: its replica counts and the names of two revisions. The "current revision" is the
//! pod template from before the latest update, and the "update revision" is the newest template.

use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use kagero_resource::cache::pods::{is_ready, is_terminating};
use serde_json::json;

use super::{StatefulPods, WRITER, revision_name_of_pod};
use crate::Outcome;
use crate::patches::omit_zero;

impl StatefulPods<'_> {
    /// Writes the status if it changed.
    pub(super) fn update_status(&self, outcome: &mut Outcome) {
        let pods = || self.pods.values().map(|(_, pod)| pod);
        let (mut current_revision, update_revision) =
            (self.current_revision_name(), self.update_revision_name());
        let ready_pods = || pods().filter(|pod| is_ready(pod) && !is_terminating(pod));
        let count_with_revision = |revision_name: &str| {
            let live_pods = pods().filter(|pod| !is_terminating(pod));
            live_pods
                .filter(|pod| revision_name_of_pod(pod) == revision_name)
                .count() as i32
        };
        let (replicas, ready_count) = (pods().count() as i32, ready_pods().count() as i32);
        let available_count = ready_pods()
            .filter(|pod| self.is_available(pod, outcome))
            .count() as i32;
        let (mut current_count, updated_count) = (
            count_with_revision(current_revision),
            count_with_revision(update_revision),
        );
        let is_rollout_complete = updated_count == replicas && ready_count == replicas;
        if self.is_rolling_update()
            && is_rollout_complete
            && self.partition() <= self.ordinals().start
        {
            // All pods are updated and ready, so the update revision becomes the current revision.
            (current_revision, current_count) = (update_revision, updated_count);
        }
        let old_status = self.set.status.clone().unwrap_or_default();
        let non_zero = |count: i32| Some(count).filter(|count| *count > 0);
        let status = StatefulSetStatus {
            replicas,
            ready_replicas: non_zero(ready_count),
            available_replicas: non_zero(available_count),
            current_replicas: non_zero(current_count),
            updated_replicas: non_zero(updated_count),
            current_revision: Some(current_revision.to_owned()),
            update_revision: Some(update_revision.to_owned()),
            observed_generation: self.set.metadata.generation,
            ..old_status
        };
        if self.set.status.as_ref() == Some(&status) {
            return;
        }
        let patch = json!({
            "collisionCount": status.collision_count.unwrap_or_default(),
            "replicas": replicas,
            "readyReplicas": omit_zero(ready_count),
            "availableReplicas": omit_zero(available_count),
            "currentReplicas": omit_zero(current_count),
            "updatedReplicas": omit_zero(updated_count),
            "currentRevision": current_revision,
            "updateRevision": update_revision,
            "observedGeneration": status.observed_generation,
        });
        outcome.write(WRITER.patch_status::<StatefulSet>(self.key, patch));
    }
}
