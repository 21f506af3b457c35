//! The status of a StatefulSet: the numbers of replicas, and the names of the old and the new revision.

use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use serde_json::json;

use super::{StatefulPods, WRITER, revision};
use crate::control::Outcome;
use crate::control::patches::omit_zero;
use crate::resource::cache::pods::{is_ready, is_terminating};

impl StatefulPods<'_> {
    /// Writes the status if it changed.
    pub(super) fn update_status(&self, outcome: &mut Outcome) {
        let pods = || self.pods.values().map(|(_, pod)| pod);
        let (mut current, update) = (self.current_revision_name(), self.update_revision_name());
        let serving = || pods().filter(|pod| is_ready(pod) && !is_terminating(pod));
        let count = |revision_name: &str| {
            let alive = pods().filter(|pod| !is_terminating(pod));
            alive.filter(|pod| revision(pod) == revision_name).count() as i32
        };
        let (replicas, ready) = (pods().count() as i32, serving().count() as i32);
        let available = serving()
            .filter(|pod| self.is_available(pod, outcome))
            .count() as i32;
        let (mut current_count, updated_count) = (count(current), count(update));
        let is_complete = updated_count == replicas && ready == replicas;
        if self.is_rolling_update() && is_complete && self.partition() <= self.ordinals().start {
            (current, current_count) = (update, updated_count);
        }
        let before = self.set.status.clone().unwrap_or_default();
        let non_zero = |count: i32| Some(count).filter(|count| *count > 0);
        let status = StatefulSetStatus {
            replicas,
            ready_replicas: non_zero(ready),
            available_replicas: non_zero(available),
            current_replicas: non_zero(current_count),
            updated_replicas: non_zero(updated_count),
            current_revision: Some(current.to_owned()),
            update_revision: Some(update.to_owned()),
            observed_generation: self.set.metadata.generation,
            ..before
        };
        if self.set.status.as_ref() == Some(&status) {
            return;
        }
        let patch = json!({
            "replicas": replicas,
            "readyReplicas": omit_zero(ready),
            "availableReplicas": omit_zero(available),
            "currentReplicas": omit_zero(current_count),
            "updatedReplicas": omit_zero(updated_count),
            "currentRevision": current,
            "updateRevision": update,
            "observedGeneration": status.observed_generation,
        });
        outcome.write(WRITER.patch_status::<StatefulSet>(self.key, patch));
    }
}
