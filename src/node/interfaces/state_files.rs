//! The files in which a member keeps the cluster's state between two copies: its journal, and the changes on its disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

/// Numbered files in memory that outlives the process, but not the boot. No call waits for a device.
pub trait JournalFolder: Send + Sync {
    /// Where the files are, for messages.
    fn place(&self) -> String;
    /// The numbers of the files, in ascending order.
    fn list(&self) -> io::Result<Vec<u64>>;
    /// Reads a whole file.
    fn read(&self, number: u64) -> io::Result<Vec<u8>>;
    /// Creates a file. What was written to it is there after a crash, without a flush.
    fn create(&self, number: u64) -> io::Result<Box<dyn io::Write + Send>>;
    /// Removes a file. Succeeds if it does not exist.
    fn remove(&self, number: u64) -> io::Result<()>;
}

/// Files on the disk that get their room first, and their content later. They are among the objects of the node's
/// [`Objects`](crate::objects::Objects), which lists, reads and deletes them. What a call has confirmed survives a power cut.
#[async_trait(?Send)]
pub trait ReservedFiles {
    /// Creates a file of zeros, whole or not at all, or lengthens it. A full disk cannot take this room away.
    async fn reserve(&self, name: &str, bytes: u64) -> io::Result<()>;
    /// Overwrites a part of a file. A power cut meanwhile may leave any part of `content` unwritten.
    async fn write_at(&self, name: &str, offset: u64, content: Vec<u8>) -> io::Result<()>;
}

/// A [`JournalFolder`] for nodes that share one process, as in the simulation. Clones share their files.
#[derive(Clone, Debug, Default)]
pub struct MemoryJournal(Arc<Mutex<MemoryFiles>>);

/// What a [`MemoryJournal`] holds.
#[derive(Debug, Default)]
pub struct MemoryFiles {
    /// The files, by their numbers.
    pub files: BTreeMap<u64, Vec<u8>>,
    /// Whether writes fail.
    pub is_full: bool,
}

impl MemoryJournal {
    /// Reads or changes the files.
    pub fn lock(&self) -> MutexGuard<'_, MemoryFiles> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl JournalFolder for MemoryJournal {
    fn place(&self) -> String {
        "memory://journal".to_owned()
    }

    fn list(&self) -> io::Result<Vec<u64>> {
        Ok(self.lock().files.keys().copied().collect())
    }

    fn read(&self, number: u64) -> io::Result<Vec<u8>> {
        let file = self.lock().files.get(&number).cloned();
        file.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn create(&self, number: u64) -> io::Result<Box<dyn io::Write + Send>> {
        self.lock().files.insert(number, Vec::new());
        Ok(Box::new(MemoryFile(self.clone(), number)))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.lock().files.remove(&number);
        Ok(())
    }
}

struct MemoryFile(MemoryJournal, u64);

impl io::Write for MemoryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut folder = self.0.lock();
        if folder.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some(file) = folder.files.get_mut(&self.1) {
            file.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
