//! Reconciles keys (namespaces and names of objects) outside of Raft's thread. One job on the other thread reconciles
//! several keys, and is called a *round*.
//!
//! One ReplicaSet may be compared with a hundred thousand pods, which takes seconds. If Raft's thread were blocked for
//! seconds, the leader would lose its leadership. The next leader would then be blocked by the same key.
//!
//! The other thread is used even in a small cluster, because a few large objects can make a reconciliation just as
//! slow.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::Message;
use kagero_control::{Controller, Outcome};
use kagero_env::worker_threads::catch_panic;
use kagero_resource::{Cache, ObjectKey};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::Instant;

/// The time after which a round starts no further key, so that the writes for the earlier keys are not delayed.
const ROUND_BUDGET: Duration = Duration::from_millis(5);
/// The cost of scanning one cached object, for [`scan_cost_bytes`]. It takes about as long as parsing this many bytes.
pub(super) const BYTES_PER_OBJECT: usize = 16;

/// A round: several keys that are reconciled one after another in one job.
pub(super) struct Round {
    pub(super) controllers: Arc<Vec<Box<dyn Controller>>>,
    pub(super) cache: Cache,
    /// The keys, each with the index of its controller.
    pub(super) keys: VecDeque<(usize, ObjectKey)>,
    /// The wall-clock time at which the round was started.
    pub(super) wall_time: jiff::Timestamp,
    /// The seed for the controllers' random numbers.
    pub(super) seed: u64,
}

/// The result of reconciling a key.
pub(super) struct Reconciled {
    /// The index of the controller.
    pub(super) controller: usize,
    pub(super) key: ObjectKey,
    pub(super) outcome: Result<Outcome, String>,
    /// How long the reconciliation took.
    pub(super) took: Duration,
}

/// A round has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct RoundEnded {
    /// Identifies the leadership in which the round began. If that leadership has ended, this message is ignored.
    pub(super) leadership_id: u64,
    pub(super) results: Vec<Reconciled>,
    /// Keys that did not fit into the time budget.
    pub(super) leftover_keys: VecDeque<(usize, ObjectKey)>,
}

/// Estimates the cost of scanning the cache for the keys that a change affects. The result is in bytes, because
/// [`WorkerThreads::run`](kagero_env::worker_threads::WorkerThreads::run) measures work in bytes to parse.
pub(super) fn scan_cost_bytes(cache: &Cache) -> usize {
    cache.len() * BYTES_PER_OBJECT
}

impl Round {
    /// Reconciles at least one key. Returns the results, and the keys that did not fit into the time budget.
    pub(super) fn run(mut self) -> (Vec<Reconciled>, VecDeque<(usize, ObjectKey)>) {
        let mut entropy = StdRng::seed_from_u64(self.seed);
        let began = Instant::now();
        let mut results = Vec::new();
        while let Some((controller, key)) = self.keys.pop_front() {
            let key_began = Instant::now();
            let reconciler = &self.controllers[controller];
            // A panic is caught, because otherwise the same object would crash every new leader.
            let outcome = catch_panic(|| {
                reconciler.reconcile(&self.cache, &key, self.wall_time, &mut entropy)
            })
            .map_err(|error| error.to_string())
            .and_then(|outcome| outcome.map_err(|error| error.to_string()));
            results.push(Reconciled {
                controller,
                key,
                outcome,
                took: key_began.elapsed(),
            });
            if began.elapsed() >= ROUND_BUDGET {
                break;
            }
        }
        (results, self.keys)
    }
}
