//! [`FreeSpace`]: checks the disk's free space while a layer is written. A pull fails before it fills the disk, so that
//! other programs can still write.

use std::fs::File;
use std::path::Path;

use rustix::fs::{StatVfs, fstatvfs};

use super::LayerError;

/// One hundredth of the disk's blocks and one hundredth of its inodes must stay free.
const KEEP_FREE_DIVISOR: u64 = 100;
/// How much may be written before the free space is read again.
const UNCHECKED_BYTES_MAX: u64 = 16 << 20;
/// The space that a file needs in addition to its content: an inode, and the unused part of its last block.
const FILE_OVERHEAD_BYTES: u64 = 4 << 10;

/// The free space of a disk.
pub(crate) struct FreeSpace {
    /// A directory on the disk to check. `None` turns the checks off.
    directory: Option<File>,
    free_bytes: u64,
    /// The bytes that were written since the last check.
    unchecked_bytes: u64,
}

impl FreeSpace {
    /// Reads the free space of the disk that holds `directory`.
    pub fn of(directory: &Path) -> Result<Self, LayerError> {
        let open_result = File::open(directory);
        let directory = open_result.map_err(|error| {
            LayerError::Disk(format!("cannot open {}: {error}", directory.display()))
        })?;
        let mut space = Self {
            directory: Some(directory),
            free_bytes: 0,
            unchecked_bytes: 0,
        };
        space.check()?;
        Ok(space)
    }

    /// Returns a `FreeSpace` that performs no checks, for writers that may fill the disk. A write then fails when the
    /// disk is full.
    pub fn unlimited() -> Self {
        Self {
            directory: None,
            free_bytes: u64::MAX,
            unchecked_bytes: 0,
        }
    }

    /// The number of bytes that were available for writing at the last check.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    /// Records that a file, or a piece of one, is about to be written. Fails if a check finds too little free space.
    pub fn consume(&mut self, bytes: u64) -> Result<(), LayerError> {
        self.unchecked_bytes += bytes + FILE_OVERHEAD_BYTES;
        if self.unchecked_bytes >= UNCHECKED_BYTES_MAX {
            self.check()?;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), LayerError> {
        self.unchecked_bytes = 0;
        let Some(directory) = &self.directory else {
            return Ok(());
        };
        let disk = fstatvfs(directory).map_err(|error| {
            LayerError::Disk(format!("cannot ask how much of the disk is free: {error}"))
        })?;
        self.free_bytes = usable_bytes(&disk);
        // Some file systems create inodes on demand and report a total of 0.
        let has_free_inodes = disk.f_files == 0 || disk.f_favail > disk.f_files / KEEP_FREE_DIVISOR;
        match (self.free_bytes, has_free_inodes) {
            (0, _) => Err(LayerError::Full(format!(
                "less than 1 in {KEEP_FREE_DIVISOR} bytes of the disk is free"
            ))),
            (_, false) => Err(LayerError::Full(format!(
                "less than 1 in {KEEP_FREE_DIVISOR} of the disk's inodes is free"
            ))),
            _ => Ok(()),
        }
    }
}

/// Returns the disk's free bytes, minus the 1 % that must stay free.
fn usable_bytes(disk: &StatVfs) -> u64 {
    let blocks = disk
        .f_bavail
        .saturating_sub(disk.f_blocks / KEEP_FREE_DIVISOR);
    blocks * disk.f_frsize
}
