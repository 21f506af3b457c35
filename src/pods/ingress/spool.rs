//! [`Spool`]: keeps bodies of requests in files without a name, which disappear with the process. They are never
//! synced, so a body that comes quickly is gone before the kernel writes it.
//!
//! All calls to the file system run on other threads, which exist only meanwhile.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::budget::{Budget, Share};

/// All files together.
const BYTES_MAX: usize = 2 << 30;
/// A file counts as at least this large, which limits the open files.
const FILE_BYTES_MIN: usize = 4 << 20;
/// This much of the disk stays free, or a fifth of a small one. That is more than the node needs to keep its pods.
const FREE_BYTES_MIN: u64 = 5 << 30;
/// The size of the pieces in which a file is read.
const PIECE_BYTES: usize = 64 << 10;
/// So many threads read and write at once.
const THREADS_MAX: usize = 2;

/// A folder for the bodies that are too large for memory. Clones share its limits.
#[derive(Clone, Debug)]
pub struct Spool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    folder: PathBuf,
    budget: Budget,
    threads: Arc<Semaphore>,
    /// Whether the last write has failed, so that visitors cannot flood the log.
    is_failing: AtomicBool,
}

impl Spool {
    /// Touches nothing until a body needs a file.
    pub fn new(folder: PathBuf) -> Self {
        Self::with_limit(folder, BYTES_MAX)
    }

    pub(crate) fn with_limit(folder: PathBuf, bytes_max: usize) -> Self {
        Self(Arc::new(Shared {
            folder,
            budget: Budget::new(bytes_max),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            is_failing: AtomicBool::new(false),
        }))
    }

    /// For a body of `length` bytes. `None` if it could never fit.
    pub(crate) fn file_for(&self, length: u64) -> Option<SpoolFile> {
        (length <= self.0.budget.bytes() as u64).then(|| SpoolFile {
            spool: self.clone(),
            open: None,
            length: 0,
        })
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> T + Send + Sync + 'static,
    ) -> io::Result<T> {
        let shared = self.0.clone();
        let thread = shared.threads.clone().acquire_owned().await;
        #[expect(clippy::disallowed_methods, reason = "no simulation has an Ingress")]
        let result = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            work(&shared)
        });
        Ok(result.await?)
    }
}

impl Shared {
    /// Creates the file with its first bytes.
    fn write(&self, open: &mut Option<OpenFile>, at: usize, bytes: &[u8]) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.folder)?;
        let [size, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks * disk.f_frsize);
        if !has_room(size, free, bytes.len()) {
            return Err(io::Error::other("the disk is nearly full: free some space"));
        }
        let open = match open {
            Some(open) => open,
            None => open.insert(OpenFile::create(self)?),
        };
        let (file, share) = open.0.as_mut().expect("only dropping takes it");
        if !share.resize((at + bytes.len()).max(FILE_BYTES_MIN)) {
            return Err(io::Error::other("other uploads take all the room for them"));
        }
        file.write_all_at(bytes, at as u64)
    }
}

fn has_room(disk_bytes: u64, free_bytes: u64, wanted_bytes: usize) -> bool {
    free_bytes >= (disk_bytes / 5).min(FREE_BYTES_MIN) + wanted_bytes as u64
}

#[cfg(target_os = "linux")]
fn create_without_name(folder: &Path) -> io::Result<File> {
    use rustix::fs::{FsWord, Mode, OFlags, open, statfs};
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    if statfs(folder)?.f_type == TMPFS_MAGIC {
        return Err(io::Error::other("it is in memory: put it on a disk"));
    }
    let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(open(folder, flags, Mode::RUSR | Mode::WUSR)?.into())
}

#[cfg(not(target_os = "linux"))]
fn create_without_name(_: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Is closed on another thread, because that frees its blocks.
struct OpenFile(Option<(File, Share)>);

impl OpenFile {
    fn create(spool: &Shared) -> io::Result<Self> {
        let file = create_without_name(&spool.folder)?;
        Ok(Self(Some((file, spool.budget.share()))))
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if let (Some(file), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

/// The beginning of one body.
pub(crate) struct SpoolFile {
    spool: Spool,
    open: Option<OpenFile>,
    length: usize,
}

impl SpoolFile {
    /// Returns false, and keeps only what it had, if the disk does not take the bytes.
    pub(crate) async fn append(&mut self, bytes: Bytes) -> bool {
        let (mut open, at, count) = (self.open.take(), self.length, bytes.len());
        let writing = move |spool: &Shared| (spool.write(&mut open, at, &bytes), open);
        let result = self.spool.run(writing).await.and_then(|(result, open)| {
            self.open = open;
            result
        });
        let spool = &self.spool.0;
        let was_failing = spool.is_failing.swap(result.is_err(), Ordering::Relaxed);
        match &result {
            Ok(()) => self.length += count,
            Err(_) if was_failing => {}
            Err(error) => tracing::warn!(
                "slow uploads occupy their backends, because they cannot wait in {}: {error}",
                spool.folder.display()
            ),
        }
        result.is_ok()
    }

    pub(crate) fn into_reader(self) -> SpoolReader {
        SpoolReader {
            bytes_left: self.length,
            file: self,
            reading: None,
        }
    }
}

type Reading = Pin<Box<dyn Future<Output = io::Result<(Vec<u8>, OpenFile)>> + Send + Sync>>;

/// Returns the bytes of a [`SpoolFile`].
pub(crate) struct SpoolReader {
    file: SpoolFile,
    bytes_left: usize,
    reading: Option<Reading>,
}

impl SpoolReader {
    pub(crate) fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    pub(crate) fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let reading = self.reading.get_or_insert_with(|| {
            let (spool, open) = (self.file.spool.clone(), self.file.open.take());
            let at = (self.file.length - self.bytes_left) as u64;
            let mut piece = vec![0; self.bytes_left.min(PIECE_BYTES)];
            let read = move |_: &Shared| {
                let open = open.ok_or(io::ErrorKind::NotFound)?;
                let (file, _) = open.0.as_ref().expect("only dropping takes it");
                file.read_exact_at(&mut piece, at)?;
                Ok((piece, open))
            };
            Box::pin(async move { spool.run(read).await? })
        });
        let result = ready!(reading.as_mut().poll(cx));
        self.reading = None;
        let (piece, open) = result?;
        self.bytes_left -= piece.len();
        self.file.open = (self.bytes_left > 0).then_some(open);
        Poll::Ready(Ok(piece.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_the_disk_stays_free() {
        for (disk, spared) in [(10 << 30, 2 << 30), (1 << 40, 5 << 30)] {
            assert!(has_room(disk, spared + 9, 9) && !has_room(disk, spared + 9, 10));
        }
    }
}
