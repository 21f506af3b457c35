//! Reserves part of the run directory for pods with small volume files (ConfigMaps, Secrets, tokens). Each pod may have
//! 16 MiB of such files. If the run directory were full, no pod could start or get a new token.
//!
//! A pod with large files may not use the reserved space. But it may always replace its files if they do not grow: the
//! reserve then holds the old and the new files for a moment.

use std::io;
use std::path::Path;

use kagero_agent::bounds::FILE_BYTES_MIN;
use kagero_agent::{File, Volume, VolumeContent};
use rustix::fs::statvfs;

use crate::trees;

/// A pod whose files take at most this many bytes may use the reserved space.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The size of the reserved space, enough for 110 pods with small files. At most a quarter of the file system is
/// reserved.
const RESERVE_BYTES_MAX: u64 = 32 << 20;

/// The memory that the files use, in bytes. Each file is rounded up to whole pages.
fn memory_bytes(files: &[File]) -> u64 {
    let rounded_size = |file: &File| file.content.len().next_multiple_of(FILE_BYTES_MIN) as u64;
    files.iter().map(rounded_size).sum()
}

/// Whether the files in a pod's volumes are too large for the pod to use the reserved space.
pub(super) fn has_large_files(volumes: &[Volume]) -> bool {
    let sizes = volumes.iter().map(|volume| match &volume.content {
        VolumeContent::Files(files) => memory_bytes(files),
        _ => 0,
    });
    sizes.sum::<u64>() > SMALL_BYTES_MAX
}

/// Fails if replacing the files in `path` with `files` would use reserved space.
pub(super) fn check(run_dir: &Path, path: &Path, files: &[File]) -> io::Result<()> {
    let growth = memory_bytes(files).saturating_sub(trees::size(path));
    let file_system = statvfs(run_dir)?;
    let reserved_bytes = (file_system.f_blocks * file_system.f_frsize / 4).min(RESERVE_BYTES_MAX);
    let usable_bytes = (file_system.f_bavail * file_system.f_frsize).saturating_sub(reserved_bytes);
    // A tmpfs without a limit reports no blocks.
    if growth <= usable_bytes || file_system.f_blocks == 0 {
        return Ok(());
    }
    let message = format!(
        "No space left on device: it needs {growth} more bytes, and {} has {usable_bytes} left for pods with large files: mount less, or enlarge that file system",
        run_dir.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}
