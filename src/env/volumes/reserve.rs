//! Reserves part of the run directory for pods with small volume files (ConfigMaps, Secrets, tokens). Each pod may have
//! 16 MiB of such files. If the run directory were full, no pod could start or get a new token.
//!
//! A pod with large files may not grow into the reserve, but may always replace its files if they do not grow.

use std::io;
use std::path::Path;

use rustix::fs::statvfs;

use crate::agent::bounds::FILE_BYTES_MIN;
use crate::agent::{File, Volume, VolumeContent};
use crate::env::trees;

/// A pod whose files take at most this many bytes may use the reserve.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The reserve in bytes, enough for 110 such pods. It is at most a quarter of the file system.
const RESERVE_BYTES_MAX: u64 = 32 << 20;

/// The memory that the files use, in bytes. Each file is rounded up to whole pages.
fn memory_bytes(files: &[File]) -> u64 {
    let pages = |file: &File| file.content.len().next_multiple_of(FILE_BYTES_MIN) as u64;
    files.iter().map(pages).sum()
}

/// Whether a pod with these volumes must stay out of the reserve.
pub(super) fn is_large(volumes: &[Volume]) -> bool {
    let sizes = volumes.iter().map(|volume| match &volume.content {
        VolumeContent::Files(files) => memory_bytes(files),
        _ => 0,
    });
    sizes.sum::<u64>() > SMALL_BYTES_MAX
}

/// Fails if the volume at `path` would grow into the reserve with these files.
pub(super) fn check(run_dir: &Path, path: &Path, files: &[File]) -> io::Result<()> {
    let growth = memory_bytes(files).saturating_sub(trees::size(path));
    let space = statvfs(run_dir)?;
    let reserve = (space.f_blocks * space.f_frsize / 4).min(RESERVE_BYTES_MAX);
    let free = (space.f_bavail * space.f_frsize).saturating_sub(reserve);
    // A tmpfs without a limit reports no blocks.
    if growth <= free || space.f_blocks == 0 {
        return Ok(());
    }
    let message = format!(
        "it needs {growth} more bytes, and {} has {free} left for pods with large files: mount less, or enlarge that file system",
        run_dir.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}
