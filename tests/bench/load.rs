//! Generates the same load for every store, with a fixed number of requests in flight, and collects the results.
//!
//! The load is a closed loop: a new request starts only when another ends. So the results are throughput and latency at
//! a given concurrency, not latency at a given request rate.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use tokio::time::Instant;

/// Number of different values. Each value begins at a different offset in one random buffer.
const DISTINCT_VALUES: usize = 1 << 16;
/// How many requests in flight share a key in [`RequestType::ContendedUpdate`].
const WRITERS_PER_KEY: u64 = 4;
/// A round of creates ends after this many, because all their values stay in memory.
const CREATES_PER_ROUND_MAX: usize = 20_000;

/// It continues from round to round, so that each create has a new key, and each update a new value.
static NEXT_REQUEST_NUMBER: AtomicU64 = AtomicU64::new(0);

/// A future that stays on this thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + 'a>>;

/// A client of a store. It allows many requests at a time.
pub trait Store {
    /// Like [`Self::put`], for a key that does not exist.
    fn create(&self, key: String, value: Bytes) -> LocalFuture<'_, ()> {
        self.put(key, value)
    }
    /// Replaces a value; returns when the store reports that it is committed.
    fn put(&self, key: String, value: Bytes) -> LocalFuture<'_, ()>;
    /// Reads a value linearizably; returns its length.
    fn get(&self, key: String) -> LocalFuture<'_, usize>;
    /// Opens `watch_count` watches of all keys. Each change that a watch receives adds 1 to `event_count`.
    fn watch(&self, watch_count: usize, event_count: Rc<Cell<u64>>) -> LocalFuture<'_, ()>;
}

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// Writes of new keys.
    Create,
    /// Writes of existing keys. No two requests in flight have the same key.
    DisjointUpdate,
    /// Writes of existing keys that other requests write at the same time. Only in the API can these conflict.
    ContendedUpdate,
    /// Linearizable reads.
    Get,
}

/// The result of a round, which is one call of [`run_load`].
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Number of finished requests.
    pub request_count: u64,
    /// Duration of the round.
    pub elapsed: Duration,
    /// Duration of each request in microseconds, unordered.
    pub latencies_micros: Vec<u32>,
}

/// The keys and values of the load.
#[derive(Clone, Copy, Debug)]
pub struct Dataset {
    /// Number of keys.
    pub keys: u64,
    /// Size of a value in bytes.
    pub value_bytes: usize,
}

fn key(index: u64) -> String {
    format!("bench/key/{index:010}")
}

impl Dataset {
    /// The value for a request. The value is a slice of one random buffer, so it costs no time to create, and no
    /// store can compress it.
    pub fn value(&self, request_number: u64) -> Bytes {
        static RANDOM_BYTES: OnceLock<Bytes> = OnceLock::new();
        let random_bytes = RANDOM_BYTES.get_or_init(|| {
            // A xorshift random number generator.
            let mut state = 1_u64;
            let bytes = (0..self.value_bytes + DISTINCT_VALUES).map(|_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state as u8
            });
            bytes.collect()
        });
        let start = request_number as usize % DISTINCT_VALUES;
        random_bytes.slice(start..start + self.value_bytes)
    }
}

/// Keeps `concurrency` requests in flight over the connections for the given time.
pub async fn run_load(
    connections: &[Rc<dyn Store>],
    request_type: RequestType,
    dataset: Dataset,
    concurrency: usize,
    duration: Duration,
) -> Result<Outcome> {
    let started_at = Instant::now();
    let deadline = started_at + duration;
    anyhow::ensure!(
        concurrency as u64 <= dataset.keys,
        "{concurrency} requests in flight need as many keys; raise --keys"
    );
    let requests_per_task = match request_type {
        RequestType::Create => CREATES_PER_ROUND_MAX.div_ceil(concurrency) as u64,
        _ => u64::MAX,
    };
    let latencies_micros = Rc::new(RefCell::new(Vec::new()));
    let mut tasks = Vec::new();
    for task_index in 0..concurrency {
        let store = connections[task_index % connections.len()].clone();
        let latencies_micros = latencies_micros.clone();
        let (task, task_count) = (task_index as u64, concurrency as u64);
        tasks.push(tokio::task::spawn_local(async move {
            for turn in (0..requests_per_task).take_while(|_| Instant::now() < deadline) {
                let request_number = NEXT_REQUEST_NUMBER.fetch_add(1, Ordering::Relaxed);
                let key = key(match request_type {
                    RequestType::Create => dataset.keys + request_number,
                    RequestType::ContendedUpdate => task / WRITERS_PER_KEY,
                    // Each task goes round its own keys.
                    RequestType::DisjointUpdate | RequestType::Get => {
                        task + task_count * (turn % (dataset.keys / task_count))
                    }
                });
                let value = dataset.value(request_number);
                let sent_at = Instant::now();
                match request_type {
                    RequestType::Create => store.create(key, value).await?,
                    RequestType::DisjointUpdate | RequestType::ContendedUpdate => {
                        store.put(key, value).await?;
                    }
                    RequestType::Get => {
                        let bytes = store.get(key).await?;
                        anyhow::ensure!(bytes == dataset.value_bytes, "a value of {bytes} bytes");
                    }
                }
                latencies_micros
                    .borrow_mut()
                    .push(sent_at.elapsed().as_micros() as u32);
            }
            Ok(())
        }));
    }
    for task in tasks {
        task.await??;
    }
    let latencies_micros = latencies_micros.take();
    Ok(Outcome {
        request_count: latencies_micros.len() as u64,
        elapsed: started_at.elapsed(),
        latencies_micros,
    })
}

/// Writes every key once, so that reads find a value.
pub async fn fill(store: &dyn Store, dataset: Dataset) -> Result<()> {
    for index in 0..dataset.keys {
        let value = dataset.value(NEXT_REQUEST_NUMBER.fetch_add(1, Ordering::Relaxed));
        store.create(key(index), value).await?;
    }
    Ok(())
}

impl Outcome {
    /// Requests per second.
    pub fn rate(&self) -> f64 {
        self.request_count as f64 / self.elapsed.as_secs_f64()
    }

    /// The latency at `quantile`, in microseconds. For example, 0.99 gives the 99th percentile.
    pub fn percentile(&self, quantile: f64) -> u32 {
        let mut sorted = self.latencies_micros.clone();
        sorted.sort_unstable();
        let index = ((sorted.len() as f64 * quantile) as usize).min(sorted.len().saturating_sub(1));
        sorted.get(index).copied().unwrap_or(0)
    }

    /// Adds the results of another round.
    pub fn merge(&mut self, other: Self) {
        self.request_count += other.request_count;
        self.elapsed += other.elapsed;
        self.latencies_micros.extend(other.latencies_micros);
    }
}
