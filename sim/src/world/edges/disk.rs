//! [`Disk`]: the part of a machine's disk that holds the node's copies of the cluster's state. It outlives processes
//! and boots.
//!
//! A write takes time. If only the process ends meanwhile, the write has no effect. If the power fails, the write may
//! be lost, complete, or torn: the file then has its name, but only the first part of its content.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kagero_env::entropy::Entropy;
use kagero_env::objects::{Objects, ObjectsError};
use rand::Rng;
use tokio::time::sleep;

/// Time to write and sync a file, minimum and maximum.
const WRITE_MS: (u64, u64) = (5, 300);
/// Time of any other operation.
const ACCESS_TIME: Duration = Duration::from_millis(5);
const URL: &str = "sim://disk";

/// The files of one machine. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Disk(Rc<RefCell<DiskState>>);

#[derive(Debug, Default)]
struct DiskState {
    files: BTreeMap<String, Bytes>,
    /// The writes in progress, by the file's name.
    unfinished: BTreeMap<String, UnfinishedWrite>,
    /// Whether writes and deletions are confirmed without being made (`EdgeBug::DropsLastCopy`).
    drops_changes: bool,
}

/// What remains of a write if the power fails before the write is confirmed.
#[derive(Debug)]
enum UnfinishedWrite {
    Lost,
    Torn(Bytes),
    Complete(Bytes),
}

impl Disk {
    /// Opens the disk for a new process. The writes that the previous process had begun are abandoned.
    pub fn open(&self, entropy: Entropy) -> Rc<dyn Objects> {
        self.abandon_writes();
        self.0.borrow_mut().drops_changes = false;
        let disk = self.clone();
        Rc::new(OpenDisk { disk, entropy })
    }

    /// Forgets the writes in progress, because their process has ended.
    pub fn abandon_writes(&self) {
        self.0.borrow_mut().unfinished.clear();
    }

    /// Whether a write is in progress.
    pub fn is_writing(&self) -> bool {
        !self.0.borrow().unfinished.is_empty()
    }

    /// Interrupts the writes in progress. Returns the name of a coverage counter for each of them.
    pub fn cut_power(&self) -> Vec<&'static str> {
        let mut state = self.0.borrow_mut();
        let mut counters = Vec::new();
        for (name, write) in std::mem::take(&mut state.unfinished) {
            let (counter, remains) = match write {
                UnfinishedWrite::Lost => ("disk: write lost", None),
                UnfinishedWrite::Torn(part) => ("disk: write torn", Some(part)),
                UnfinishedWrite::Complete(content) => ("disk: write not confirmed", Some(content)),
            };
            counters.push(counter);
            if let Some(remains) = remains {
                state.files.entry(name).or_insert(remains);
            }
        }
        counters
    }

    /// Removes all files.
    pub fn erase(&self) {
        self.0.take();
    }

    /// Confirms writes and deletions without making them, until the disk is opened again.
    pub fn drop_changes(&self) {
        self.0.borrow_mut().drops_changes = true;
    }
}

/// The disk as one process sees it.
struct OpenDisk {
    disk: Disk,
    entropy: Entropy,
}

#[async_trait(?Send)]
impl Objects for OpenDisk {
    fn url(&self) -> &str {
        URL
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        let (content, mut rng) = (Bytes::from(pieces.concat()), self.entropy.clone());
        let write = match rng.random_range(0..4) {
            0 => UnfinishedWrite::Lost,
            1 => UnfinishedWrite::Complete(content.clone()),
            _ => UnfinishedWrite::Torn(content.slice(..rng.random_range(0..content.len().max(1)))),
        };
        let disk = &self.disk.0;
        disk.borrow_mut().unfinished.insert(name.to_owned(), write);
        let write_ms = rng.random_range(WRITE_MS.0..=WRITE_MS.1);
        sleep(Duration::from_millis(write_ms)).await;
        let mut state = disk.borrow_mut();
        state.unfinished.remove(name);
        let is_absent = !state.files.contains_key(name);
        if is_absent && !state.drops_changes {
            state.files.insert(name.to_owned(), content);
        }
        Ok(is_absent)
    }

    async fn read(&self, name: &str, _bytes_max: u64) -> Result<Option<Bytes>, ObjectsError> {
        sleep(ACCESS_TIME).await;
        Ok(self.disk.0.borrow().files.get(name).cloned())
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        sleep(ACCESS_TIME).await;
        let state = self.disk.0.borrow();
        let names = state.files.keys().filter(|name| name.starts_with(folder));
        Ok(names.cloned().collect())
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectsError> {
        sleep(ACCESS_TIME).await;
        let mut state = self.disk.0.borrow_mut();
        if !state.drops_changes {
            state.files.remove(name);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_power_cut_loses_tears_or_completes_only_the_write_in_progress() {
        let mut sim = turmoil::Builder::new().build();
        sim.client("client", async {
            let content = || vec![Bytes::from_static(b"content")];
            let mut outcomes = BTreeSet::new();
            for seed in 0..20 {
                let disk = Disk::default();
                let objects = disk.open(Entropy::from_seed(seed));
                assert!(objects.create("old", content()).await?);
                assert_eq!(objects.create("new", content()).now_or_never(), None);
                assert!(disk.is_writing());
                let counters = disk.cut_power();
                let objects = disk.open(Entropy::from_seed(seed));
                assert_eq!(objects.read("old", 100).await?, content().pop());
                let new = objects.read("new", 100).await?;
                outcomes.insert((counters, new.map(|bytes| bytes == content()[0])));
            }
            let expected = [
                (vec!["disk: write lost"], None),
                (vec!["disk: write not confirmed"], Some(true)),
                (vec!["disk: write torn"], Some(false)),
            ];
            assert_eq!(outcomes, expected.into());
            Ok(())
        });
        sim.run().unwrap();
    }
}
