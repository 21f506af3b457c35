//! [`FreeSpace`]: checks the disk's free space while a layer is written, so that a pull fails before the disk is full
//! for other programs.

use std::fs::File;
use std::path::Path;

use rustix::fs::{StatVfs, fstatvfs};

use super::LayerError;

/// A hundredth of the disk's bytes and inodes stays free; this is the divisor.
const RESERVE_DIVISOR: u64 = 100;
/// How much may be written before the free space is read again.
const UNCHECKED_BYTES_MAX: u64 = 16 << 20;
/// What a file costs beside its content: an inode and the last, half empty block.
const FILE_OVERHEAD_BYTES: u64 = 4 << 10;

/// The free space of a disk.
pub(crate) struct FreeSpace {
    /// `None` if nothing has to stay free.
    directory: Option<File>,
    free: u64,
    unchecked_bytes: u64,
}

impl FreeSpace {
    /// The free space of the disk on which a directory is.
    pub fn of(directory: &Path) -> Result<Self, LayerError> {
        let open = File::open(directory);
        let directory = open.map_err(|error| {
            LayerError::Disk(format!("cannot open {}: {error}", directory.display()))
        })?;
        let mut space = Self {
            directory: Some(directory),
            free: 0,
            unchecked_bytes: 0,
        };
        space.check()?;
        Ok(space)
    }

    /// Performs no checks, for writers that may fill the disk. A write then fails when the disk is full.
    pub fn unlimited() -> Self {
        Self {
            directory: None,
            free: u64::MAX,
            unchecked_bytes: 0,
        }
    }

    /// How many bytes could be written when the free space was last read.
    pub fn free(&self) -> u64 {
        self.free
    }

    /// Counts a file that is about to be written, or a piece of one.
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
        self.free = free(&disk);
        // Some file systems create inodes on demand and report a total of 0.
        let has_free_inodes = disk.f_files == 0 || disk.f_favail > disk.f_files / RESERVE_DIVISOR;
        match (self.free, has_free_inodes) {
            (0, _) => Err(LayerError::Full(format!(
                "less than 1 in {RESERVE_DIVISOR} bytes of the disk is free"
            ))),
            (_, false) => Err(LayerError::Full(format!(
                "less than 1 in {RESERVE_DIVISOR} of the disk's inodes is free"
            ))),
            _ => Ok(()),
        }
    }
}

/// The free bytes, less the part that must stay free.
fn free(disk: &StatVfs) -> u64 {
    let blocks = disk
        .f_bavail
        .saturating_sub(disk.f_blocks / RESERVE_DIVISOR);
    blocks * disk.f_frsize
}
