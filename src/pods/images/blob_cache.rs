//! [`BlobCache`]: the blobs of public images that this machine keeps for other nodes, as their registry sent them.
//!
//! The files are not synced, and nothing depends on them: each reader checks the digest. All functions block on disk I/O.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kagero_image_format::digest::{Digest, Hasher};
use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use rustix::io::Errno;

use crate::garbage::{Limits, percent_used};
use crate::layers::{FOLDER_MODE, ignore_missing};

/// A blob that no node has read for this long is removed.
const UNUSED_DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// A folder of blobs, each in a file that is named after its digest.
#[derive(Clone, Debug)]
pub struct BlobCache(PathBuf);

impl BlobCache {
    /// The cache of the image store in `directory`. The first blob creates its folder.
    pub fn of_store(directory: &Path) -> Self {
        Self(directory.join("cache"))
    }

    /// The digests of all blobs, the most recently used first.
    pub fn list(&self) -> io::Result<Vec<Digest>> {
        let mut blobs = self.last_uses()?;
        blobs.sort_by_key(|(_, last_use)| Reverse(*last_use));
        Ok(blobs.into_iter().map(|(digest, _)| digest).collect())
    }

    /// Opens a blob for another node, which counts as a use.
    pub fn open(&self, digest: &Digest, now: SystemTime) -> io::Result<CachedBlob> {
        let path = self.0.join(digest.as_str());
        let file = File::open(&path)?;
        file.set_modified(now)?;
        Ok(CachedBlob {
            file,
            path,
            hasher: Hasher::with_algorithm_of(digest),
            digest: digest.clone(),
        })
    }

    /// Creates a file without a name, which disappears unless [`Self::keep`] gives it one.
    pub(crate) fn draft(&self) -> io::Result<File> {
        kagero_durable::create_folders(&self.0, FOLDER_MODE)?;
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        Ok(rustix::fs::open(&self.0, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Whether a new blob would outlive the next garbage collection. A draft must have been made before.
    pub(crate) fn has_room(&self) -> io::Result<bool> {
        Ok(percent_used(&self.0)? < Limits::default().high_percent)
    }

    /// Turns a draft with this digest into a blob.
    pub(crate) fn keep(&self, draft: &File, digest: &Digest) -> io::Result<()> {
        let from = format!("/proc/self/fd/{}", draft.as_raw_fd());
        let to = self.0.join(digest.as_str());
        match rustix::fs::linkat(CWD, from, CWD, to, AtFlags::SYMLINK_FOLLOW) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes the blobs that have not been used for a week.
    pub(crate) fn remove_unused(&self, now: SystemTime) -> io::Result<()> {
        self.remove_if(|last_use| last_use + UNUSED_DURATION_MAX < now)
    }

    /// Removes all blobs.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.remove_if(|_| true)
    }

    fn remove_if(&self, should_go: impl Fn(SystemTime) -> bool) -> io::Result<()> {
        for (digest, last_use) in self.last_uses()? {
            if should_go(last_use) {
                ignore_missing(fs::remove_file(self.0.join(digest.as_str())))?;
            }
        }
        Ok(())
    }

    fn last_uses(&self) -> io::Result<Vec<(Digest, SystemTime)>> {
        let mut blobs = Vec::new();
        let entries = match fs::read_dir(&self.0) {
            Ok(entries) => entries,
            Err(error) => return ignore_missing(Err(error)).map(|()| blobs),
        };
        for entry in entries {
            let entry = entry?;
            let Ok(digest) = entry.file_name().to_string_lossy().parse() else {
                continue;
            };
            match entry.metadata() {
                Ok(metadata) => blobs.push((digest, metadata.modified()?)),
                Err(error) => ignore_missing(Err(error))?,
            }
        }
        Ok(blobs)
    }
}

/// A blob that is being read.
pub struct CachedBlob {
    file: File,
    path: PathBuf,
    digest: Digest,
    hasher: Hasher,
}

impl CachedBlob {
    /// Reads up to `bytes_max` further bytes; none at the end. There, a damaged blob is removed, and the call fails.
    pub fn next_chunk(&mut self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::new();
        (&self.file).take(bytes_max).read_to_end(&mut chunk)?;
        self.hasher.update(&chunk);
        if chunk.is_empty() && self.hasher.clone().finish() != self.digest {
            ignore_missing(fs::remove_file(&self.path))?;
            let text = format!("{} was damaged, and is removed", self.path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(chunk)
    }
}
