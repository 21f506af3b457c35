//! [`ClusterDirectory`]: the temporary directory of a local cluster, which `kagero dev` or `kagero demo` runs.
//!
//! The process that owns the directory locks a file in it. The kernel releases the lock when that process ends, even
//! after a crash. `leftovers.rs` removes directories that are no longer locked.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::trees;
use rand::RngCore;

use super::{RuntimeChoice, runtime_name};

/// The directory's name is this prefix and eight hexadecimal digits.
pub(super) const NAME_PREFIX: &str = "kagero-";
/// The file that is locked by the process that owns the directory.
pub(super) const LOCK_FILE: &str = "lock";
/// The file with the name of the runtime that runs the pods.
pub(super) const RUNTIME_FILE: &str = "runtime";
/// How many names are tried for a directory. Each has 32 random bits, so the first one is nearly always free.
const NAME_TRIES_MAX: usize = 8;

/// A directory that is removed when this value is dropped.
#[derive(Debug)]
pub struct ClusterDirectory {
    path: PathBuf,
    /// Stays locked as long as this value exists.
    _lock: File,
    /// Whether to keep the directory on drop, so that the next start of `dev` or `demo` can remove leftover pods.
    should_keep: bool,
}

impl ClusterDirectory {
    /// Creates a directory for nodes whose pods run on `runtime`. A location in memory (tmpfs) is preferred.
    pub fn create(entropy: &mut Entropy, runtime: RuntimeChoice) -> anyhow::Result<Self> {
        // If this process runs as root, pods may run as other users. These users must be able to reach the pods' files.
        let is_root = rustix::process::geteuid().is_root();
        let others_may_enter = runtime == RuntimeChoice::Process && is_root;
        let mode = if others_may_enter { 0o711 } else { 0o700 };
        let mut last_error = None;
        for parent in parent_candidates() {
            for _ in 0..NAME_TRIES_MAX {
                let path = parent.join(format!("{NAME_PREFIX}{:08x}", entropy.next_u32()));
                match Self::create_and_lock(&path, mode) {
                    Ok(Some(lock)) => {
                        let directory = Self {
                            path,
                            _lock: lock,
                            should_keep: false,
                        };
                        fs::write(directory.path.join(RUNTIME_FILE), runtime_name(runtime))?;
                        return Ok(directory);
                    }
                    Ok(None) => {} // another process has removed the directory; try another name
                    Err(error) => {
                        last_error = Some((path, error));
                        break;
                    }
                }
            }
        }
        let (path, error) = last_error.context("no name for a directory is free")?;
        Err(error).with_context(|| format!("creating {}", path.display()))
    }

    /// Creates the directory and locks it. Returns `None` if another process removed the directory before it was
    /// locked. That can happen because an unlocked directory looks abandoned.
    pub(super) fn create_and_lock(path: &Path, mode: u32) -> io::Result<Option<File>> {
        fs::DirBuilder::new().mode(0o700).create(path)?;
        // Set the mode explicitly, so that the umask has no effect.
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
        let lock = match create_private_file(&path.join(LOCK_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            lock => lock?,
        };
        Ok(try_lock_file(&lock)?.then_some(lock))
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory's name. It identifies the cluster on this machine.
    pub fn id(&self) -> String {
        let name = self.path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    /// Keeps the directory when this value is dropped, because some of the cluster's pods may remain.
    pub fn keep(&mut self) {
        self.should_keep = true;
    }

    /// Removes the directory.
    pub fn remove(self) -> anyhow::Result<()> {
        let result = trees::remove(&self.path);
        result.with_context(|| format!("removing {}", self.path.display()))
    }
}

impl Drop for ClusterDirectory {
    fn drop(&mut self) {
        if !self.should_keep {
            // If this fails, the next start of `dev` or `demo` removes the rest.
            let _ = trees::remove(&self.path);
        }
    }
}

/// The directories in which a cluster's directory may be created, the preferred one first.
pub(super) fn parent_candidates() -> Vec<PathBuf> {
    let xdg_runtime_dir = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let shared_memory_dir = PathBuf::from("/dev/shm");
    xdg_runtime_dir
        .into_iter()
        .chain([shared_memory_dir, std::env::temp_dir()])
        .collect()
}

/// Locks a lock file. Returns false if another process holds the lock, or has removed the file.
pub(super) fn try_lock_file(lock: &File) -> io::Result<bool> {
    match lock.try_lock() {
        Ok(()) => Ok(lock.metadata()?.nlink() > 0),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Creates a new file that no other user can read or write.
pub(super) fn create_private_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(0o600);
    options.open(path)
}
