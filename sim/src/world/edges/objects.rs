//! A simulated object store, which outlives every machine. It is slow, and it sometimes answers with an error.
//!
//! A successful response is always correct. An operation that failed may have taken effect anyway, as if only the
//! response was lost. Like real stores, this store never loses objects by itself, and never serves old content.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::objects::{Objects, ObjectsError};
use rand::Rng;
use tokio::time::sleep;

use super::PauseSwitch;

/// One-way latency of an operation, minimum and maximum.
const LATENCY_MS: (u64, u64) = (5, 100);
/// Percentage of operations that fail before they take effect. The same percentage fails after taking effect.
const FAILURES_PERCENT: u64 = 2;
const URL: &str = "sim://bucket";

/// The stored objects. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Bucket {
    objects: Rc<RefCell<BTreeMap<String, Bytes>>>,
    extra_latency: Rc<Cell<Duration>>,
    /// The machines that have another percentage than [`FAILURES_PERCENT`].
    failures: Rc<RefCell<BTreeMap<String, u64>>>,
}

impl Bucket {
    /// Names of all objects with this prefix, in order.
    pub fn names(&self, prefix: &str) -> Vec<String> {
        let objects = self.objects.borrow();
        let names = objects.keys().filter(|name| name.starts_with(prefix));
        names.cloned().collect()
    }

    /// The content of an object.
    pub fn content(&self, name: &str) -> Option<Bytes> {
        self.objects.borrow().get(name).cloned()
    }

    /// Sets the time that is added to the one-way latency of each operation.
    pub fn set_extra_latency(&self, latency: Duration) {
        self.extra_latency.set(latency);
    }

    /// Sets how many of a machine's requests and responses fail. With 100 percent it does not reach the store.
    pub fn set_failures(&self, machine: &str, percent: u64) {
        self.failures
            .borrow_mut()
            .insert(machine.to_owned(), percent);
    }

    /// Removes all objects.
    pub fn empty(&self) {
        self.objects.take();
    }

    /// Flips a bit in the middle of an object.
    pub fn damage(&self, name: &str) {
        if let Some(content) = self.objects.borrow_mut().get_mut(name) {
            let mut bytes_copy = content.to_vec();
            let middle = bytes_copy.len() / 2;
            bytes_copy[middle] ^= 1;
            *content = bytes_copy.into();
        }
    }
}

/// The bucket as one machine's process sees it.
pub struct SimObjects {
    bucket: Bucket,
    machine: String,
    pause_switch: PauseSwitch,
    entropy: Entropy,
}

impl SimObjects {
    /// Creates a process's view of the bucket. Operations wait while `pause_switch` pauses the process.
    pub fn new(bucket: Bucket, machine: &str, pause_switch: PauseSwitch, entropy: Entropy) -> Self {
        Self {
            bucket,
            machine: machine.to_owned(),
            pause_switch,
            entropy,
        }
    }

    /// Simulates one direction of an operation, the request or the response: it takes time and may fail.
    async fn transmit(&self, operation: &'static str, name: &str) -> Result<(), ObjectsError> {
        self.pause_switch.wait_while_paused().await;
        let mut rng = self.entropy.clone();
        sleep(Duration::from_millis(
            rng.random_range(LATENCY_MS.0..=LATENCY_MS.1),
        ))
        .await;
        sleep(self.bucket.extra_latency.get()).await;
        self.pause_switch.wait_while_paused().await;
        let percent = self.bucket.failures.borrow().get(&self.machine).copied();
        if rng.random_range(0..100) >= percent.unwrap_or(FAILURES_PERCENT) {
            return Ok(());
        }
        Err(ObjectsError {
            operation,
            name: name.to_owned(),
            store: URL.to_owned(),
            reason: "out of order for a moment".to_owned(),
        })
    }

    /// Transmits the request, calls `apply` with the stored objects, and transmits the response.
    async fn perform<T>(
        &self,
        operation: &'static str,
        name: &str,
        apply: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T,
    ) -> Result<T, ObjectsError> {
        self.transmit(operation, name).await?;
        let result = apply(&mut self.bucket.objects.borrow_mut());
        self.transmit(operation, name).await?;
        Ok(result)
    }
}

#[async_trait(?Send)]
impl Objects for SimObjects {
    fn url(&self) -> &str {
        URL
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        let content = Bytes::from(pieces.concat());
        let create = |objects: &mut BTreeMap<String, Bytes>| {
            let is_absent = !objects.contains_key(name);
            if is_absent {
                objects.insert(name.to_owned(), content);
            }
            is_absent
        };
        self.perform("write", name, create).await
    }

    async fn read(&self, name: &str, _bytes_max: u64) -> Result<Option<Bytes>, ObjectsError> {
        let read = |objects: &mut BTreeMap<String, Bytes>| objects.get(name).cloned();
        self.perform("read", name, read).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        let list = |objects: &mut BTreeMap<String, Bytes>| {
            let names = objects.keys().filter(|name| name.starts_with(folder));
            names.cloned().collect()
        };
        self.perform("list", folder, list).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectsError> {
        let delete = |objects: &mut BTreeMap<String, Bytes>| drop(objects.remove(name));
        self.perform("delete", name, delete).await
    }
}
