//! File locks between the processes of one machine. A lock is released when its process ends.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// A locked file. Dropping it releases the lock.
#[derive(Debug)]
pub(crate) struct Lock(File);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockKind {
    /// Any number of processes may hold it at the same time.
    Shared,
    /// While one process holds it, no other process can take a lock of either kind.
    Exclusive,
}

impl Lock {
    /// Takes the lock without waiting. Returns `None` if another process holds it.
    pub fn try_take(path: &Path, kind: LockKind) -> io::Result<Option<Self>> {
        let operation = match kind {
            LockKind::Shared => FlockOperation::NonBlockingLockShared,
            LockKind::Exclusive => FlockOperation::NonBlockingLockExclusive,
        };
        Self::take(path, operation)
    }

    /// Waits until the lock is free, and takes it.
    pub fn wait(path: &Path, kind: LockKind) -> io::Result<Self> {
        let operation = match kind {
            LockKind::Shared => FlockOperation::LockShared,
            LockKind::Exclusive => FlockOperation::LockExclusive,
        };
        loop {
            if let Some(lock) = Self::take(path, operation)? {
                return Ok(lock);
            }
        }
    }

    fn take(path: &Path, operation: FlockOperation) -> io::Result<Option<Self>> {
        loop {
            let file = OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .open(path)?;
            match flock(&file, operation) {
                Err(Errno::WOULDBLOCK) => return Ok(None),
                Err(Errno::INTR) => continue,
                other => other?,
            }
            // The previous holder may have removed the file, and a lock on a removed file protects nothing. So try
            // again unless `path` still names the locked file.
            if std::fs::metadata(path).is_ok_and(|current_file| {
                file.metadata()
                    .is_ok_and(|locked_file| locked_file.ino() == current_file.ino())
            }) {
                return Ok(Some(Self(file)));
            }
        }
    }

    /// Downgrades an exclusive lock to a shared one. The downgrade is not atomic, so another process may take the lock in
    /// between. Returns false in that case.
    pub fn downgrade(&self) -> io::Result<bool> {
        match flock(&self.0, FlockOperation::NonBlockingLockShared) {
            Err(Errno::WOULDBLOCK) => Ok(false),
            other => other.map(|()| true).map_err(Into::into),
        }
    }
}
