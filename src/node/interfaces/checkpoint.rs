//! [`Checkpoint`]: stores a few bytes that the node can read again after its process restarts.
//!
//! The bytes need not survive a reboot. [`FileCheckpoint`] writes them to the node's directory for runtime files, which
//! should be a tmpfs, so that nothing is written to a disk.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

/// Stores one byte string across restarts of the process.
pub trait Checkpoint {
    /// Replaces the stored bytes atomically.
    fn put(&self, bytes: &[u8]) -> io::Result<()>;
    /// The stored bytes; `None` if there are none or they cannot be read.
    fn get(&self) -> Option<Vec<u8>>;
}

/// Stores the bytes in a file that only the node's user can read.
#[derive(Clone, Debug)]
pub struct FileCheckpoint {
    path: PathBuf,
}

impl FileCheckpoint {
    /// Uses the file at this path. Its folder is created by the first `put`.
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }
}

impl Checkpoint for FileCheckpoint {
    #[expect(clippy::disallowed_methods, reason = "a checkpoint ends with its boot")]
    fn put(&self, bytes: &[u8]) -> io::Result<()> {
        if let Some(folder) = self.path.parent() {
            fs::create_dir_all(folder)?;
        }
        let temporary_path = self.path.with_extension("tmp");
        let mut options = fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let written = options.open(&temporary_path)?.write_all(bytes);
        // The part that was written would keep the file system full.
        written.or_else(|error| fs::remove_file(&temporary_path).and(Err(error)))?;
        fs::rename(temporary_path, &self.path)
    }

    fn get(&self) -> Option<Vec<u8>> {
        fs::read(&self.path).ok()
    }
}

/// Stores nothing: the next process starts without a checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoCheckpoint;

impl Checkpoint for NoCheckpoint {
    fn put(&self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn get(&self) -> Option<Vec<u8>> {
        None
    }
}

/// Stores the bytes in memory, for tests.
#[cfg(any(test, feature = "testing"))]
#[derive(Debug, Default)]
pub struct MemoryCheckpoint(std::cell::RefCell<Option<Vec<u8>>>);

#[cfg(any(test, feature = "testing"))]
impl Checkpoint for MemoryCheckpoint {
    fn put(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.replace(Some(bytes.to_vec()));
        Ok(())
    }

    fn get(&self) -> Option<Vec<u8>> {
        self.0.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn get_returns_the_bytes_of_the_last_put() {
        let folder = std::env::temp_dir().join(format!("kagero-checkpoint-{}", std::process::id()));
        let checkpoint = FileCheckpoint::new(folder.join("run").join("leases"));
        assert_eq!(checkpoint.get(), None);
        for bytes in [b"a much longer text".as_slice(), b"b"] {
            checkpoint.put(bytes).unwrap();
            assert_eq!(checkpoint.get().as_deref(), Some(bytes));
        }
        fs::remove_dir_all(folder).unwrap();
    }
}
