//! [`Hub`] reads a member's state once for all its followers. One job on the pool, a *round*, finds what has changed and
//! who needs it. Only those connections are woken. A member without followers does nothing, and holds nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::dial::slowdown_for;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::{Record, View};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

use super::network_copy::NetworkCopy;
use super::topics::{Subscription, Topics};

/// The pause between two rounds, in which changes gather.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Each connection lengthens the pause by this much, so a member sends at most 1,000 updates a second.
const ROUND_INTERVAL_PER_CONNECTION: Duration = Duration::from_millis(1);
/// The number of new connections that one round takes in.
const JOINS_PER_ROUND_MAX: usize = 512;

/// The changed keys with their records; `None` for a deleted key.
pub(super) type Changes = BTreeMap<String, Option<Record>>;

/// What a new connection wants.
pub(super) enum Join {
    Network(oneshot::Sender<watch::Receiver<View>>),
    Topic(Box<Subscription>),
}

/// What the followers have. Dropping it ends their connections.
#[derive(Default)]
pub(super) struct Hub {
    /// The state in the last round.
    view: Option<View>,
    network: NetworkCopy,
    topics: Topics,
    /// The factor for the followers' heartbeats.
    slowdown: Arc<AtomicU32>,
}

impl Hub {
    /// Starts the task, which ends with the last sender.
    pub(super) fn start(
        mut cluster_view: watch::Receiver<Option<ClusterView>>,
        threads: WorkerThreads,
        slowdown: Arc<AtomicU32>,
    ) -> mpsc::Sender<Join> {
        let (sender, mut joins) = mpsc::channel(JOINS_PER_ROUND_MAX);
        kagero_interfaces::task::spawn(async move {
            while let Some(first) = joins.recv().await {
                let hub = Self {
                    slowdown: slowdown.clone(),
                    ..Self::default()
                };
                hub.serve(vec![first], &mut joins, &mut cluster_view, &threads)
                    .await;
            }
        });
        sender
    }

    /// Runs rounds until no follower is left, or this node has no state.
    async fn serve(
        mut self,
        mut new: Vec<Join>,
        joins: &mut mpsc::Receiver<Join>,
        cluster_view: &mut watch::Receiver<Option<ClusterView>>,
        threads: &WorkerThreads,
    ) -> Option<()> {
        loop {
            let view = cluster_view.borrow_and_update().as_ref()?.view.clone();
            // A panic has been logged, and the followers connect again.
            self = threads
                .compute(move || self.round(view, new))
                .await
                .ok()??;
            sleep(
                ROUND_INTERVAL_MIN + ROUND_INTERVAL_PER_CONNECTION * self.connection_count() as u32,
            )
            .await;
            new = Vec::new();
            tokio::select! {
                biased;
                1.. = joins.recv_many(&mut new, JOINS_PER_ROUND_MAX) => {}
                changed = cluster_view.changed() => changed.ok()?,
                () = async {}, if self.topics.is_any_behind() => {}
            }
        }
    }

    fn connection_count(&self) -> usize {
        self.network.published.receiver_count() + self.topics.subscriptions.len()
    }

    /// Returns `None` if no follower is left.
    fn round(mut self, view: View, joins: Vec<Join>) -> Option<Self> {
        let earlier = self.view.take();
        let changes = earlier
            .iter()
            .flat_map(|earlier| view.changes_since(earlier));
        let changes = changes
            .map(|(key, record)| (key.to_owned(), record.cloned()))
            .collect();
        self.network.update(&view, &changes);
        for join in joins {
            match join {
                // The connection may have ended meanwhile.
                Join::Network(reply) => drop(reply.send(self.network.published.subscribe())),
                Join::Topic(subscription) => self.topics.subscriptions.push(*subscription),
            }
        }
        self.topics.update(earlier.as_ref(), &view, &changes);
        let slowdown = slowdown_for(view.range("nodes/").count());
        self.slowdown.store(slowdown, Ordering::Relaxed);
        self.view = Some(view);
        (self.connection_count() > 0).then_some(self)
    }
}
