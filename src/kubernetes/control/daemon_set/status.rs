//! The status of a DaemonSet: the number of nodes that should run its pod, and the numbers of nodes where that pod is
//! scheduled, ready and up to date.

use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use kagero_resource::cache::endings::is_complete;
use kagero_resource::cache::pods::is_ready;
use serde_json::json;

use super::{DaemonPods, WRITER};
use crate::Outcome;
use crate::patches::omit_zero;

impl DaemonPods<'_> {
    /// Writes the status if it changed.
    pub(super) fn update_status(&self, outcome: &mut Outcome) {
        let old_status = self.set.status.clone().unwrap_or_default();
        let mut status = DaemonSetStatus {
            observed_generation: self.set.metadata.generation,
            collision_count: old_status.collision_count,
            conditions: old_status.conditions.clone(),
            ..DaemonSetStatus::default()
        };
        let (mut available_nodes, mut updated_nodes) = (0, 0);
        for node_pods in self.nodes.values() {
            if !node_pods.should_run {
                status.number_misscheduled += i32::from(!node_pods.pods.is_empty());
                continue;
            }
            status.desired_number_scheduled += 1;
            status.current_number_scheduled += i32::from(!node_pods.pods.is_empty());
            let pods = || node_pods.pods.iter().map(|(_, pod)| pod);
            status.number_ready += i32::from(pods().any(|pod| is_ready(pod) || is_complete(pod)));
            available_nodes += i32::from(pods().any(|pod| self.is_available(pod, outcome)));
            updated_nodes += i32::from(pods().any(|pod| self.is_updated(pod)));
        }
        let if_positive = |count: i32| Some(count).filter(|count| *count > 0);
        status.number_available = if_positive(available_nodes);
        status.updated_number_scheduled = if_positive(updated_nodes);
        status.number_unavailable = if_positive(status.desired_number_scheduled - available_nodes);
        if self.set.status.as_ref() == Some(&status) {
            return;
        }
        let patch = json!({
            "currentNumberScheduled": status.current_number_scheduled,
            "desiredNumberScheduled": status.desired_number_scheduled,
            "numberMisscheduled": status.number_misscheduled,
            "numberReady": status.number_ready,
            "numberAvailable": omit_zero(available_nodes),
            "numberUnavailable": omit_zero(status.desired_number_scheduled - available_nodes),
            "updatedNumberScheduled": omit_zero(updated_nodes),
            "observedGeneration": status.observed_generation,
        });
        outcome.write(WRITER.patch_status::<DaemonSet>(self.key, patch));
    }
}
