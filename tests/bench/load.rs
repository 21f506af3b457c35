//! The load, which is the same for every store: a fixed number of requests in flight, and its results.
//!
//! The loop is closed: a new request starts when another ends. So the results are throughput and latency at a given
//! concurrency, not latency at a given request rate.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use tokio::time::Instant;

/// Number of different values.
const STREAM_BYTES: usize = 1 << 16;

/// A future that stays on this thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + 'a>>;

/// A client of a store. It allows many requests at a time.
pub trait Store {
    /// Writes a value; returns when the store reports that it is committed.
    fn put(&self, key: String, value: Bytes) -> LocalFuture<'_, ()>;
    /// Reads a value linearizably; returns its length.
    fn get(&self, key: String) -> LocalFuture<'_, usize>;
    /// Opens this many watches of all keys. Each change that one of them receives adds 1 to `seen`.
    fn watch(&self, watches: usize, seen: Rc<Cell<u64>>) -> LocalFuture<'_, ()>;
}

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// Writes.
    Put,
    /// Linearizable reads.
    Get,
}

/// The result of a round.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Number of finished requests.
    pub done: u64,
    /// Duration of the round.
    pub took: Duration,
    /// Duration of each request in microseconds, unordered.
    pub micros: Vec<u32>,
}

/// The keys and values of the load.
#[derive(Clone, Copy, Debug)]
pub struct Dataset {
    /// Number of keys.
    pub keys: u64,
    /// Size of a value in bytes.
    pub value_bytes: usize,
}

impl Dataset {
    /// The key for request number `turn`. The order looks random, covers all keys evenly, and is the same for every store.
    pub fn key(&self, turn: u64) -> String {
        let hash = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        format!("bench/key/{:010}", hash % self.keys)
    }

    /// The value for request number `turn`. It is a slice of one random buffer, so it costs no time to create, and no
    /// store can compress it.
    pub fn value(&self, turn: u64) -> Bytes {
        static STREAM: OnceLock<Bytes> = OnceLock::new();
        let stream = STREAM.get_or_init(|| {
            let mut state = 1_u64;
            let bytes = (0..self.value_bytes + STREAM_BYTES).map(|_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state as u8
            });
            bytes.collect()
        });
        let start = turn as usize % STREAM_BYTES;
        stream.slice(start..start + self.value_bytes)
    }
}

/// Keeps `outstanding` requests in flight over the connections for the given time.
pub async fn drive(
    connections: &[Rc<dyn Store>],
    request_type: RequestType,
    dataset: Dataset,
    outstanding: usize,
    duration: Duration,
) -> Result<Outcome> {
    let started_at = Instant::now();
    let deadline = started_at + duration;
    let turns = Rc::new(Cell::new(0_u64));
    let micros = Rc::new(RefCell::new(Vec::new()));
    let mut runners = Vec::new();
    for runner in 0..outstanding {
        let store = connections[runner % connections.len()].clone();
        let (turns, micros) = (turns.clone(), micros.clone());
        runners.push(tokio::task::spawn_local(async move {
            while Instant::now() < deadline {
                let turn = turns.replace(turns.get() + 1);
                let (key, value) = (dataset.key(turn), dataset.value(turn));
                let sent_at = Instant::now();
                match request_type {
                    RequestType::Put => store.put(key, value).await?,
                    RequestType::Get => {
                        let bytes = store.get(key).await?;
                        anyhow::ensure!(bytes == dataset.value_bytes, "a value of {bytes} bytes");
                    }
                }
                micros
                    .borrow_mut()
                    .push(sent_at.elapsed().as_micros() as u32);
            }
            Ok(())
        }));
    }
    for runner in runners {
        runner.await??;
    }
    let micros = micros.take();
    Ok(Outcome {
        done: micros.len() as u64,
        took: started_at.elapsed(),
        micros,
    })
}

/// Writes every key once, so that reads find a value.
pub async fn fill(store: &dyn Store, dataset: Dataset) -> Result<()> {
    for key in 0..dataset.keys {
        // `Dataset::key` would need many turns to reach every key.
        let name = format!("bench/key/{key:010}");
        store.put(name, dataset.value(key)).await?;
    }
    Ok(())
}

impl Outcome {
    /// Requests per second.
    pub fn rate(&self) -> f64 {
        self.done as f64 / self.took.as_secs_f64()
    }

    /// The time in microseconds within which this share of the requests ended.
    pub fn percentile(&self, quantile: f64) -> u32 {
        let mut sorted = self.micros.clone();
        sorted.sort_unstable();
        let at = ((sorted.len() as f64 * quantile) as usize).min(sorted.len().saturating_sub(1));
        sorted.get(at).copied().unwrap_or(0)
    }

    /// Adds the results of another round.
    pub fn merge(&mut self, other: Self) {
        self.done += other.done;
        self.took += other.took;
        self.micros.extend(other.micros);
    }
}
