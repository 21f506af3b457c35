//! Takes the samples, while this node leads. It reads gauges and no objects, so its cost does not depend on the pods.

use std::rc::Rc;

use kagero_replica::raft::cluster_view::ClusterView;
use prometheus::core::Collector;
use tokio::time::Instant;

use super::series::Values;
use super::{History, SAMPLE_OFFSET_MS};

/// A silent node keeps its gauges. They count for this long after its last report.
const USAGE_AGE_MS_MAX: i64 = 30_000;

impl History {
    pub(super) async fn keep_sampling(self: Rc<Self>) {
        let mut previous = None;
        while let Some(cluster_view) = self.next_step(SAMPLE_OFFSET_MS).await {
            let state = &cluster_view.soft_state;
            if !state.is_leading {
                continue;
            }
            let (term, revision) = ((state.cluster, state.term), cluster_view.view.revision());
            let writes = previous
                .replace((term, revision, Instant::now()))
                .filter(|(earlier_term, ..)| *earlier_term == term)
                .map(|(_, earlier, at)| (revision - earlier) as f64 / at.elapsed().as_secs_f64());
            let values = self.sample(&cluster_view, writes);
            self.table.borrow_mut().record(values, self.now());
        }
    }

    /// In the order of `SERIES`. `writes` is `None` for the first sample of a term.
    fn sample(&self, cluster_view: &ClusterView, writes: Option<f64>) -> Values {
        let (metrics, state) = (&self.deps.cluster_metrics, &cluster_view.soft_state);
        let (usage, now_ms) = (metrics.usage.borrow(), self.now() * 1_000);
        // A new leader has heard only some of the nodes, and their sum would look like a drop.
        let has_usage = |node: &str| {
            let age_ms = usage.get(node).map(|usage| now_ms - usage.at_ms);
            writes.is_some() && age_ms.is_some_and(|age_ms| age_ms <= USAGE_AGE_MS_MAX)
        };
        let values = [
            sum(&metrics.nodes, &|ready| ready == "true"),
            sum(&metrics.nodes, &|ready| ready == "false"),
            sum(&metrics.pods, &|phase| phase == "running"),
            sum(&metrics.pods, &|phase| phase == "pending"),
            sum(&metrics.pods, &|phase| phase == "failed"),
            sum(&metrics.cpu, &has_usage),
            sum(&metrics.memory, &has_usage),
            writes,
            Some(state.term as f64),
            Some(state.configuration.voters.len() as f64),
            Some(cluster_view.view.memory_bytes() as f64),
            // The gauge is 0 without prices, and until this leader has listed the machines.
            Some(self.deps.machine_metrics.cost.get()).filter(|cost| *cost > 0.0),
        ];
        values.map(|value| value.map_or(f32::NAN, |value| value as f32))
    }
}

/// The sum of the gauges whose label is chosen; `None` if the leader has set none of them yet.
fn sum(gauges: &dyn Collector, is_chosen: &dyn Fn(&str) -> bool) -> Option<f64> {
    let families = gauges.collect();
    let gauges = families.first()?.get_metric().iter();
    gauges
        .filter(|gauge| {
            gauge
                .get_label()
                .iter()
                .any(|label| is_chosen(label.value()))
        })
        .map(|gauge| gauge.get_gauge().get_value())
        .reduce(|sum, value| sum + value)
}
