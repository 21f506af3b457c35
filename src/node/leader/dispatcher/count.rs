//! Counts the cluster's pods and nodes for the dashboards, in batches, so that other work is not delayed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_resource::cache::PodSummary;
use kagero_resource::cache::nodes::{is_ready, with_runtime};
use kagero_resource::{Cache, ObjectKey};

use super::Dispatcher;

/// How often a batch of pods is counted. With more than [`PODS_PER_BATCH_MAX`] pods, a count needs several batches.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of pods in one batch. Counting them takes about a millisecond.
const PODS_PER_BATCH_MAX: usize = 10_000;
const PHASES: [&str; 5] = ["pending", "running", "succeeded", "failed", "unknown"];

/// The progress of one count of all pods.
#[derive(Default)]
pub(super) struct PodCounter {
    /// The last pod that was counted.
    last: Option<ObjectKey>,
    pods_by_phase: BTreeMap<&'static str, i64>,
}

impl Dispatcher {
    /// Counts the next batch of pods, and updates the pod metrics once every pod has been counted. The node metrics are
    /// updated in every call.
    pub(super) fn count_pods(&mut self) {
        let Some(leading) = &self.leading else {
            return;
        };
        let nodes = with_runtime(&leading.cache);
        let (ready_nodes, unready_nodes): (Vec<_>, Vec<_>) =
            nodes.partition(|(_, node)| is_ready(node));
        let ready_names = ready_nodes
            .iter()
            .map(|(key, _)| key.name.as_str())
            .collect();
        // The label of this metric says whether the nodes are ready.
        let gauges = &self.metrics.nodes;
        gauges
            .with_label_values(&["true"])
            .set(ready_nodes.len() as i64);
        gauges
            .with_label_values(&["false"])
            .set(unready_nodes.len() as i64);
        let is_complete = self.pod_counter.advance(&leading.cache, &ready_names);
        if !is_complete {
            return;
        }
        let pods_by_phase = std::mem::take(&mut self.pod_counter).pods_by_phase;
        for phase in PHASES {
            let count = pods_by_phase.get(phase).copied().unwrap_or_default();
            self.metrics.pods.with_label_values(&[phase]).set(count);
        }
    }
}

impl PodCounter {
    /// Counts the next batch of pods. Returns whether the count is complete.
    fn advance(&mut self, cache: &Cache, ready_nodes: &BTreeSet<&str>) -> bool {
        let mut pods = cache.pod_summaries_after(self.last.as_ref());
        let mut last = None;
        for (key, pod) in pods.by_ref().take(PODS_PER_BATCH_MAX) {
            let phase = phase_label(pod, ready_nodes);
            *self.pods_by_phase.entry(phase).or_default() += 1;
            last = Some(key);
        }
        let is_complete = pods.next().is_none();
        self.last = last.cloned();
        is_complete
    }
}

/// The phase under which a pod is counted. A running pod on a node that is not ready counts as unknown.
fn phase_label(pod: &PodSummary, ready_nodes: &BTreeSet<&str>) -> &'static str {
    match pod.phase() {
        "Running"
            if pod
                .node_name()
                .is_some_and(|node| !ready_nodes.contains(node)) =>
        {
            "unknown"
        }
        "Running" => "running",
        "Succeeded" => "succeeded",
        "Failed" => "failed",
        "Pending" | "" => "pending",
        _ => "unknown",
    }
}
