//! [`Disk`]: the part of a machine's disk that holds the node's copies of the cluster's state, and the changes after them.
//! It outlives processes and boots, but a power cut may undo whatever is not synced:
//!
//! - A new file is lost, complete, or torn: it then has its name, but only the first part of its content.
//! - Of a write into a reserved file, any sectors are lost.
//! - A deleted file comes back, until a later file in its folder is confirmed.
//!
//! If only the process ends during a write, the next process may read what a later power cut undoes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::objects::{Objects, ObjectsError};
use kagero_interfaces::state_files::ReservedFiles;
use rand::Rng;
use tokio::time::sleep;

#[cfg(test)]
#[path = "disk_tests.rs"]
mod tests;

/// The time of most syncs, and of one in [`SYNCS_PER_SLOW_ONE`].
const SYNC_MS: RangeInclusive<u64> = 1..=10;
const SLOW_SYNC_MS: RangeInclusive<u64> = 10..=300;
const SYNCS_PER_SLOW_ONE: u32 = 10;
/// Time of any other operation.
const ACCESS_TIME: Duration = Duration::from_millis(2);
/// How often a sync looks whether a stall has ended.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(20);
const SECTOR_BYTES: usize = 512;

/// The files of one machine. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Disk(Rc<RefCell<DiskState>>);

#[derive(Clone, Debug, Default)]
struct DiskState {
    /// What a process reads.
    files: BTreeMap<String, File>,
    /// The writes in progress, by the file's name, each with the new file that a power cut would leave.
    unfinished: BTreeMap<String, (Fate, Option<File>)>,
    /// What a power cut puts under these names, because their folder is not synced.
    unsynced_names: BTreeMap<String, Option<File>>,
    /// The sectors that a power cut puts back, by file and offset.
    unsynced_sectors: BTreeMap<(String, usize), Vec<u8>>,
    is_stalled: bool,
    is_full: bool,
    /// Whether writes and deletions are confirmed without being made (`EdgeBug::DropsLastCopy`).
    drops_changes: bool,
}

/// Zeros follow `written` up to `length`, and take no memory.
#[derive(Clone, Debug)]
struct File {
    written: Vec<u8>,
    length: usize,
}

impl File {
    fn of(written: Vec<u8>) -> Self {
        let length = written.len();
        Self { written, length }
    }

    fn part(&mut self, offset: usize, length: usize) -> &mut [u8] {
        let end = offset + length;
        assert!(end <= self.length, "a write must stay in the reserved room");
        self.written.resize(self.written.len().max(end), 0);
        &mut self.written[offset..end]
    }

    fn content(&self) -> Bytes {
        let mut content = vec![0; self.length];
        content[..self.written.len()].copy_from_slice(&self.written);
        content.into()
    }
}

/// What becomes of a write if the power fails before the write is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Lost,
    Torn,
    Complete,
}

impl Disk {
    /// Where a node says that its files are.
    pub const URL: &str = "sim://disk";

    /// Opens the disk for a new process. The writes that the previous process had begun are abandoned.
    pub fn open(&self, entropy: Entropy) -> Rc<OpenDisk> {
        self.abandon_writes();
        self.0.borrow_mut().drops_changes = false;
        let disk = self.clone();
        Rc::new(OpenDisk { disk, entropy })
    }

    /// Leaves the writes in progress unsynced, because their process has ended.
    pub fn abandon_writes(&self) {
        let mut state = self.0.borrow_mut();
        for (name, write) in std::mem::take(&mut state.unfinished) {
            if let (Fate::Complete, Some(file)) = write
                && !state.files.contains_key(&name)
            {
                state.files.insert(name.clone(), file);
                state.unsynced_names.entry(name).or_default();
            }
        }
    }

    /// Whether a write is in progress.
    pub fn is_writing(&self) -> bool {
        !self.0.borrow().unfinished.is_empty()
    }

    /// Undoes what is not synced, and ends a stall. Returns the name of a coverage counter for each effect.
    pub fn cut_power(&self) -> Vec<&'static str> {
        let mut state = self.0.borrow_mut();
        let mut counters = Vec::new();
        state.is_stalled = false;
        for (name, file) in std::mem::take(&mut state.unsynced_names) {
            state.files.remove(&name);
            if let Some(file) = file {
                counters.push("disk: deletion undone");
                state.files.insert(name, file);
            }
        }
        for ((name, offset), old) in std::mem::take(&mut state.unsynced_sectors) {
            if let Some(file) = state.files.get_mut(&name) {
                file.part(offset, old.len()).copy_from_slice(&old);
            }
        }
        for (name, (fate, remains)) in std::mem::take(&mut state.unfinished) {
            counters.push(match fate {
                Fate::Lost => "disk: write lost",
                Fate::Torn => "disk: write torn",
                Fate::Complete => "disk: write not confirmed",
            });
            if let Some(remains) = remains {
                state.files.entry(name).or_insert(remains);
            }
        }
        counters
    }

    /// A stalled disk confirms no write.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.0.borrow_mut().is_stalled = is_stalled;
    }

    /// A full disk takes only writes into reserved room.
    pub fn set_full(&self, is_full: bool) {
        self.0.borrow_mut().is_full = is_full;
    }

    /// Removes all files.
    pub fn erase(&self) {
        self.0.take();
    }

    /// Replaces all files by those that a power cut would leave on `other`.
    pub fn copy_from(&self, other: &Self) {
        let state = other.0.borrow().clone();
        self.0.replace(state);
        self.cut_power();
    }

    /// Confirms writes and deletions without making them, until the disk is opened again.
    pub fn drop_changes(&self) {
        self.0.borrow_mut().drops_changes = true;
    }
}

/// The disk as one process sees it.
pub struct OpenDisk {
    disk: Disk,
    entropy: Entropy,
}

impl OpenDisk {
    fn toss(&self) -> bool {
        self.entropy.clone().random()
    }

    fn draw_fate(&self) -> Fate {
        match (self.toss(), self.toss()) {
            (true, _) => Fate::Torn,
            (false, true) => Fate::Lost,
            (false, false) => Fate::Complete,
        }
    }

    /// Waits until a write is synced.
    async fn sync(&self, name: &str, fate: Fate, remains: Option<File>) {
        let (disk, mut rng) = (&self.disk.0, self.entropy.clone());
        disk.borrow_mut()
            .unfinished
            .insert(name.to_owned(), (fate, remains));
        let is_slow = rng.random_ratio(1, SYNCS_PER_SLOW_ONE);
        let millis = rng.random_range(if is_slow { SLOW_SYNC_MS } else { SYNC_MS });
        sleep(Duration::from_millis(millis)).await;
        while disk.borrow().is_stalled {
            sleep(STALL_POLL_INTERVAL).await;
        }
        let mut state = disk.borrow_mut();
        state.unfinished.remove(name);
        state.unsynced_sectors.retain(|(file, _), _| file != name);
    }

    /// Adds a file and syncs its folder. Returns false if the file exists.
    async fn add(&self, name: &str, file: File, fate: Fate) -> io::Result<bool> {
        sleep(ACCESS_TIME).await;
        if self.disk.0.borrow().is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let remains = match fate {
            Fate::Lost => None,
            Fate::Complete => Some(file.clone()),
            Fate::Torn => {
                let length = self
                    .entropy
                    .clone()
                    .random_range(0..file.written.len().max(1));
                Some(File::of(file.written[..length].to_vec()))
            }
        };
        self.sync(name, fate, remains).await;
        let mut state = self.disk.0.borrow_mut();
        let is_absent = !state.files.contains_key(name);
        if is_absent && !state.drops_changes {
            state.files.insert(name.to_owned(), file);
            state
                .unsynced_names
                .retain(|other, _| folder_of(other) != folder_of(name));
        }
        Ok(is_absent)
    }

    /// Changes what processes read, and notes the sectors that `fate` loses.
    fn overwrite(
        &self,
        name: &str,
        mut offset: usize,
        mut content: &[u8],
        fate: Fate,
    ) -> io::Result<()> {
        let state = &mut *self.disk.0.borrow_mut();
        if state.drops_changes {
            return Ok(());
        }
        let file = state.files.get_mut(name).ok_or(io::ErrorKind::NotFound)?;
        while !content.is_empty() {
            let (new, rest) =
                content.split_at(content.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
            let sector = file.part(offset, new.len());
            if *sector != *new && (fate == Fate::Lost || (fate == Fate::Torn && self.toss())) {
                let unsynced = state.unsynced_sectors.entry((name.to_owned(), offset));
                unsynced.or_insert_with(|| sector.to_vec());
            }
            sector.copy_from_slice(new);
            (offset, content) = (offset + new.len(), rest);
        }
        Ok(())
    }
}

fn folder_of(name: &str) -> Option<&str> {
    name.rsplit_once('/').map(|(folder, _)| folder)
}

#[async_trait(?Send)]
impl Objects for OpenDisk {
    fn url(&self) -> &str {
        Disk::URL
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        let added = self.add(name, File::of(pieces.concat()), self.draw_fate());
        added
            .await
            .map_err(|error| self.error("write", name, &error))
    }

    async fn read(&self, name: &str, _bytes_max: u64) -> Result<Option<Bytes>, ObjectsError> {
        sleep(ACCESS_TIME).await;
        Ok(self.disk.0.borrow().files.get(name).map(File::content))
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
        if !state.drops_changes
            && let Some(file) = state.files.remove(name)
            && self.toss()
        {
            state.unsynced_names.insert(name.to_owned(), Some(file));
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl ReservedFiles for OpenDisk {
    async fn reserve(&self, name: &str, bytes: u64) -> io::Result<()> {
        let (written, length) = (Vec::new(), bytes as usize);
        let fate = if self.toss() {
            Fate::Lost
        } else {
            Fate::Complete
        };
        self.add(name, File { written, length }, fate).await?;
        if let Some(file) = self.disk.0.borrow_mut().files.get_mut(name) {
            file.length = file.length.max(length);
        }
        Ok(())
    }

    async fn write_at(&self, name: &str, offset: u64, content: Vec<u8>) -> io::Result<()> {
        let fate = self.draw_fate();
        self.overwrite(name, offset as usize, &content, fate)?;
        self.sync(name, fate, None).await;
        Ok(())
    }
}
