//! [`SimFolders`]: the folders of a machine's PersistentVolumes, and the node's records about them. They outlive
//! processes and boots.
//!
//! A folder holds one number, which is 0 while the folder is empty. A change takes time, and happens at once in the
//! middle of that time. So a power cut never tears it, as [`FolderDisk`] requires.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use kagero_agent::PodRef;
use kagero_interfaces::objects::Pieces;
use kagero_interfaces::volumes::FolderDisk;
use tokio::time::sleep;

/// The time before a change takes effect, and again until it is confirmed.
const CHANGE_LATENCY: Duration = Duration::from_millis(15);
/// The start of each folder's path.
pub(super) const STORAGE_DIR: &str = "/storage/";

/// A container that writes to a claim's folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeWriter {
    /// The container's pod.
    pub pod: PodRef,
    /// The name of the pod's volume. Scenarios name a volume after its claim.
    pub claim: String,
    /// The folder's name.
    pub folder: String,
}

/// A container has read its folder, and written a new number to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeWrite {
    /// The container.
    pub writer: VolumeWriter,
    /// The number that it read; 0 if the folder was empty or missing.
    pub found: u64,
    /// The number that it wrote.
    pub written: u64,
}

/// The folders of one machine. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SimFolders(Arc<Mutex<FolderState>>);

#[derive(Clone, Debug, Default)]
struct FolderState {
    folders: BTreeMap<String, u64>,
    records: BTreeMap<String, Vec<u8>>,
    /// The folders at the last call of [`SimFolders::return_to_previous_boot`].
    at_previous_boot: BTreeMap<String, u64>,
}

impl SimFolders {
    /// Writes a number to a container's folder. If the folder was removed, the number is lost.
    pub fn write(&self, writer: VolumeWriter, written: u64) -> VolumeWrite {
        let mut state = self.state();
        let content = state.folders.get_mut(&writer.folder);
        let found = content.map_or(0, |content| std::mem::replace(content, written));
        VolumeWrite {
            writer,
            found,
            written,
        }
    }

    /// Removes all folders and records.
    pub fn erase(&self) {
        *self.state() = FolderState::default();
    }

    /// Replaces all folders and records by those of `other`.
    pub fn copy_from(&self, other: &Self) {
        let state = other.state().clone();
        *self.state() = state;
    }

    /// Replaces only the records by those of `other` (`EdgeBug::RollbackSparesRecords`).
    pub fn copy_records_from(&self, other: &Self) {
        let records = other.state().records.clone();
        self.state().records = records;
    }

    /// The number in each folder.
    pub fn contents(&self) -> BTreeMap<String, u64> {
        self.state().folders.clone()
    }

    /// Gives each folder the content that it had at the previous boot (`EdgeBug::ReturnsOldFolders`).
    pub fn return_to_previous_boot(&self) {
        let mut state = self.state();
        let newest = state.folders.clone();
        for (name, old) in std::mem::replace(&mut state.at_previous_boot, newest) {
            state
                .folders
                .entry(name)
                .and_modify(|content| *content = old);
        }
    }

    fn state(&self) -> MutexGuard<'_, FolderState> {
        self.0.lock().expect("a panic ends the run")
    }

    pub(crate) fn content(&self, name: &str) -> io::Result<u64> {
        let content = self.state().folders.get(name).copied();
        content.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    async fn change<T>(&self, apply: impl FnOnce(&mut FolderState) -> T) {
        sleep(CHANGE_LATENCY).await;
        apply(&mut self.state());
        sleep(CHANGE_LATENCY).await;
    }
}

#[async_trait(?Send)]
impl FolderDisk for SimFolders {
    async fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().folders.keys().cloned().collect())
    }

    fn exists(&self, name: &str) -> bool {
        self.state().folders.contains_key(name)
    }

    async fn is_empty(&self, name: &str) -> io::Result<bool> {
        Ok(self.content(name)? == 0)
    }

    async fn make(&self, name: &str, _size: Option<u64>) -> io::Result<String> {
        self.change(|state| *state.folders.entry(name.to_owned()).or_default())
            .await;
        Ok(format!("{STORAGE_DIR}{name}"))
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|state| state.folders.remove(name)).await;
        Ok(())
    }

    fn pack(&self, name: &str) -> Pieces {
        let packed = self
            .content(name)
            .map(|number| Bytes::from(number.to_string()));
        stream::iter([packed]).boxed_local()
    }

    async fn unpack(&self, name: &str, _size: Option<u64>, pieces: Pieces) -> io::Result<String> {
        let pieces: Vec<Bytes> = pieces.try_collect().await?;
        let number = String::from_utf8_lossy(&pieces.concat()).parse();
        let number = number.map_err(io::Error::other)?;
        self.change(|state| state.folders.insert(name.to_owned(), number))
            .await;
        Ok(format!("{STORAGE_DIR}{name}"))
    }

    async fn records(&self) -> io::Result<BTreeMap<String, Vec<u8>>> {
        Ok(self.state().records.clone())
    }

    async fn write_record(&self, name: &str, content: Option<Vec<u8>>) -> io::Result<()> {
        let write = |state: &mut FolderState| match content {
            Some(content) => state.records.insert(name.to_owned(), content),
            None => state.records.remove(name),
        };
        self.change(write).await;
        Ok(())
    }
}
