//! Reconciles keys (namespaces and names of objects) outside of Raft's thread. The keys of one job are a *round*.
//!
//! One ReplicaSet may be compared with a hundred thousand pods, which takes seconds. If Raft's thread were blocked for
//! seconds, the leader would lose its leadership. The next leader would then be blocked by the same key.
//!
//! A small cluster uses another thread too, because a few large objects can make one key just as slow.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::Instant;

use crate::control::{Controller, Outcome};
use crate::env::worker_threads::catch_panic;
use crate::resource::{Cache, ObjectKey};

/// The time after which a round starts no further key, so that the writes for the earlier keys are not delayed.
const ROUND_BUDGET: Duration = Duration::from_millis(5);
/// Finding the keys that a change affects takes some time for each object in the cache. That time is about the time
/// needed to parse this many bytes.
pub(super) const BYTES_PER_OBJECT: usize = 16;

/// A round: several keys that are reconciled one after another in one job.
pub(super) struct Round {
    pub(super) controllers: Arc<Vec<Box<dyn Controller>>>,
    pub(super) cache: Cache,
    /// The keys, each with the index of its controller.
    pub(super) keys: VecDeque<(usize, ObjectKey)>,
    /// The wall-clock time at which the round was started.
    pub(super) wall: jiff::Timestamp,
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
    /// The host's `leadership_id` when the round began. If the id has changed, this message is ignored.
    pub(super) leadership_id: u64,
    pub(super) done: Vec<Reconciled>,
    /// Keys that did not fit into the time budget.
    pub(super) leftover_keys: VecDeque<(usize, ObjectKey)>,
}

/// Estimates the cost of scanning a cache, as a number of bytes to parse. This unit is used by
/// [`WorkerThreads::run`](crate::env::worker_threads::WorkerThreads::run).
pub(super) fn scan_cost_bytes(cache: &Cache) -> usize {
    cache.len() * BYTES_PER_OBJECT
}

impl Round {
    /// Reconciles at least one key. Returns the results, and the keys that did not fit into the time budget.
    pub(super) fn run(mut self) -> (Vec<Reconciled>, VecDeque<(usize, ObjectKey)>) {
        let mut entropy = StdRng::seed_from_u64(self.seed);
        let began = Instant::now();
        let mut done = Vec::new();
        while let Some((controller, key)) = self.keys.pop_front() {
            let key_began = Instant::now();
            let reconciler = &self.controllers[controller];
            // An object that makes its controller panic must not crash one leader after another.
            let outcome =
                catch_panic(|| reconciler.reconcile(&self.cache, &key, self.wall, &mut entropy))
                    .map_err(|error| error.to_string())
                    .and_then(|outcome| outcome.map_err(|error| error.to_string()));
            done.push(Reconciled {
                controller,
                key,
                outcome,
                took: key_began.elapsed(),
            });
            if began.elapsed() >= ROUND_BUDGET {
                break;
            }
        }
        (done, self.keys)
    }
}
