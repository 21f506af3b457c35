//! The history of a few figures of the whole cluster, for charts without Prometheus (`/kagero/v1/history`).
//!
//! The leader samples metrics that it keeps anyway (`sampler.rs`). The other members copy the samples (`copier.rs`), so
//! the history lives as long as any member does. The leader also keeps it in the object store (`saver.rs`). It is no
//! part of the replicated state, which must stand still while the cluster is idle.

mod copier;
mod sampler;
mod saver;
mod series;
mod table;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::task::spawn;
use kagero_interfaces::timers;
use kagero_protocol::wire::Answer;
use kagero_replica::metrics::{ClusterMetrics, MachineMetrics};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::rpc::RpcClient;
use serde::Serialize;
use tokio::sync::watch;

use self::saver::Saver;
use self::series::SERIES;
pub use self::table::Range;
use self::table::Table;
use kagero_epochs::archive::ownership::ArchiveOwner;

/// When the leader samples, within each step. That is far from both ends, so a late timer leaves no step empty.
const SAMPLE_OFFSET_MS: i64 = 2_000;
/// When a sample is copied and saved, within its step.
const COPY_OFFSET_MS: i64 = 3_000;

/// What the history needs from its node.
pub struct Dependencies {
    /// This node's name.
    pub node: String,
    /// This node's view of its cluster.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The leader's metrics of pods and nodes.
    pub cluster_metrics: ClusterMetrics,
    /// The leader's metrics of rented machines.
    pub machine_metrics: MachineMetrics,
    /// Asks the other members.
    pub rpc_client: Addr<RpcClient>,
    /// The object store, if there is one.
    pub archive_owner: Option<ArchiveOwner>,
    /// Dates the samples.
    pub clock: Rc<dyn Clock>,
}

/// One node's copy of the history.
pub struct History {
    deps: Dependencies,
    table: RefCell<Table>,
    saver: Saver,
}

/// The answer of `/kagero/v1/history`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Charts {
    node: String,
    /// When the first value's step begins, in Unix seconds.
    start: i64,
    step_seconds: i64,
    series: Vec<Chart>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'static str>,
}

#[derive(Serialize)]
struct Chart {
    name: &'static str,
    title: &'static str,
    unit: &'static str,
    values: Vec<Option<f32>>,
}

impl History {
    /// Starts the tasks that keep the history. Each has its own, so a slow store or member delays no sample.
    pub fn start(deps: Dependencies) -> Rc<Self> {
        let history = Rc::new(Self {
            deps,
            table: RefCell::default(),
            saver: Saver::default(),
        });
        spawn(history.clone().keep_sampling());
        spawn(history.clone().keep_copying());
        spawn(history.clone().keep_saving());
        history
    }

    /// All series, from the first sample within `range` until now. Needs no leader.
    pub fn charts(&self, range: Range) -> Charts {
        let table = self.table.borrow();
        let (start, steps) = table.steps(range, self.now());
        let charts = SERIES.iter().enumerate().map(|(column, series)| Chart {
            name: series.name,
            title: series.title,
            unit: series.unit,
            values: steps
                .iter()
                .map(|step| {
                    step.map(|values| values[column])
                        .filter(|value| value.is_finite())
                })
                .collect(),
        });
        let note = if steps.is_empty() {
            Some(
                "No samples yet. The leader takes one every 5 seconds, unless it runs an earlier release.",
            )
        } else if range == Range::Quarter && self.deps.archive_owner.is_none() {
            Some(
                "Without an object store (--snapshots), the history is lost when all members stop.",
            )
        } else {
            None
        };
        Charts {
            node: self.deps.node.clone(),
            start,
            step_seconds: range.step_seconds(),
            series: charts.collect(),
            note,
        }
    }

    /// Answers a member that has copied this node's table up to the version `after`.
    #[doc(hidden)]
    pub fn changes(&self, after: u32) -> Answer {
        let table = self.table.borrow();
        Answer::History {
            version: table.version(),
            rows: table.encode(after, self.now()),
        }
    }

    /// Unix seconds.
    fn now(&self) -> i64 {
        self.deps.clock.wall_time().as_second()
    }

    /// Sleeps until `offset_ms` into the next step, and for as long as this node has no replica. `None` if it stops.
    async fn next_step(&self, offset_ms: i64) -> Option<ClusterView> {
        let step_ms = Range::Hour.step_seconds() * 1_000;
        let passed_ms = self
            .deps
            .clock
            .wall_time()
            .as_millisecond()
            .rem_euclid(step_ms);
        timers::sleep(Duration::from_millis(
            (step_ms - passed_ms + offset_ms) as u64,
        ))
        .await;
        let mut cluster_view = self.deps.cluster_view.clone();
        cluster_view.wait_for(Option::is_some).await.ok()?.clone()
    }
}
