//! [`Scan`]: reads a folder while its pod runs, and decides which files need not be read again.
//!
//! Equal inode, size, ctime and mtime prove a file unchanged only if any change after its reading must have moved its
//! ctime. That depends on how old the ctime was at the snapshot's time, when the scan began:
//!
//! | the file was | its ctime was | the next scan |
//! |---|---|---|
//! | settled | older than [`SETTLE_NANOSECONDS`] | trusts its times |
//! | recent | younger | compares its content, if its times are equal |
//! | changing | later | reads it: it is stored with the present as its ctime, which matches nothing |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use rustic_core::repofile::SnapshotFile;
use rustix::fs::{SeekFrom, seek, statfs};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use crate::directories::Directories;
use crate::held::{self, BLOCK_BYTES, Fingerprint, LARGE_BYTES_MIN, Uploaded};
use crate::repository::Opened;
use crate::source::{Blocks, Content, Entries};
use crate::walk::{Entry, Handle, Walk, unreadable};
use crate::wire::Result;

/// It covers coarse timestamps (up to 1 s), and direct writes on their way to the disk, for which nothing can wait.
const SETTLE_NANOSECONDS: i128 = 3_000_000_000;
/// A tmpfs never writes a page back, so its times tell nothing about writes through `mmap`.
const TMPFS_MAGIC: i128 = 0x0102_1994;

/// What a scan has seen. `hold` needs it, since it must not wait for the store.
#[derive(Default)]
pub(crate) struct Noted {
    /// The [`identity`] of each settled file, and of each recent one.
    pub(crate) settled: BTreeSet<Fingerprint>,
    pub(crate) recent: BTreeSet<Fingerprint>,
    /// The files that are large or recent.
    pub(crate) uploaded: BTreeMap<Box<Path>, Uploaded>,
    pub(crate) directories: Directories,
}

#[derive(Clone, Default)]
pub(crate) struct Notes(Arc<Mutex<Noted>>);

impl Notes {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Noted> {
        self.0.lock().expect("a panic ends the process")
    }
}

pub(crate) fn now() -> i128 {
    let time = clock_gettime(ClockId::Realtime);
    i128::from(time.tv_sec) * 1_000_000_000 + i128::from(time.tv_nsec)
}

pub(crate) fn identity(entry: &Entry) -> Fingerprint {
    let numbers = [
        entry.inode.into(),
        entry.size.into(),
        entry.ctime,
        entry.mtime,
    ]
    .map(i128::to_le_bytes);
    held::fingerprint(&[numbers.as_flattened(), entry.path.as_os_str().as_bytes()].concat())
}

pub(crate) struct Scan {
    pub(crate) opened: Arc<Opened>,
    pub(crate) parent: Option<SnapshotFile>,
    /// The time of the new snapshot.
    pub(crate) start: i128,
    pub(crate) notes: Notes,
    /// The parent's recent files, once one is needed.
    pub(crate) doubtful: Option<BTreeMap<Box<Path>, Uploaded>>,
}

impl Scan {
    pub(crate) fn entries(mut self, folder: &Path, walk: Walk) -> io::Result<Entries> {
        if i128::from(statfs(folder)?.f_type) == TMPFS_MAGIC {
            self.start = 0;
        }
        Ok(Box::new(walk.map(move |found| {
            let (entry, handle) = found?;
            let (entry, blocks) = self.add(entry, handle)?;
            Ok((entry, Content::Blocks(blocks)))
        })))
    }

    fn add(&mut self, mut entry: Entry, handle: Handle) -> Result<(Entry, Blocks)> {
        self.notes.lock().directories.add(&entry);
        if entry.size == 0 {
            return Ok((entry, Box::new(std::iter::empty())));
        }
        let is_settled = entry.ctime + SETTLE_NANOSECONDS < self.start;
        let open = move || {
            if is_settled {
                settle(handle.open()?)
            } else {
                handle.open()
            }
        };
        let mut is_changing = entry.ctime >= self.start;
        if let Some(earlier) = self.doubted(&entry)? {
            let is_same = open().and_then(|file| earlier.matches(&file, entry.size));
            is_changing |= !is_same.map_err(|error| unreadable(&entry.path, &error))?;
        }
        let mut noted = self.notes.lock();
        if is_changing {
            entry.ctime = now();
        } else if is_settled {
            noted.settled.insert(identity(&entry));
        } else {
            noted.recent.insert(identity(&entry));
        }
        if entry.size >= LARGE_BYTES_MIN || !(is_settled || is_changing) {
            noted
                .uploaded
                .insert(entry.path.clone(), Uploaded::default());
        }

        let (path, size, notes, mut file) =
            (entry.path.clone(), entry.size, self.notes.clone(), None);
        let mut read = move |offset: u64| {
            let file = match &mut file {
                Some(file) => file,
                None => file.insert(open()?),
            };
            held::read_block(file, offset, BLOCK_BYTES.min(size - offset))
        };
        let blocks = (0..size).step_by(BLOCK_BYTES as usize).map(move |offset| {
            let block = read(offset).map_err(|error| unreadable(&path, &error))?;
            if let Some(uploaded) = notes.lock().uploaded.get_mut(&path) {
                uploaded.blocks.push(held::fingerprint(&block));
            }
            Ok(block.into())
        });
        Ok((entry, Box::new(blocks)))
    }

    /// The parent's content of a file that may have changed without a trace.
    fn doubted(&mut self, entry: &Entry) -> Result<Option<Uploaded>> {
        let Some(parent) = &self.parent else {
            return Ok(None);
        };
        // A complete snapshot is 1 ns younger than its scan.
        let time = parent.time.timestamp().as_nanosecond();
        let recent = time - 1 - SETTLE_NANOSECONDS..time;
        if !recent.contains(&entry.ctime) {
            return Ok(None);
        }
        if self.doubtful.is_none() {
            let files = self.doubtful.insert(BTreeMap::new());
            self.opened
                .visit(&parent.id.to_hex(), &mut |path, node, chunks| {
                    if node
                        .meta
                        .ctime
                        .is_some_and(|ctime| recent.contains(&ctime.as_nanosecond()))
                    {
                        files.entry(path.into()).or_default().set_chunks(&chunks);
                    }
                    Ok(())
                })?;
        }
        Ok(self
            .doubtful
            .as_mut()
            .and_then(|files| files.remove(&entry.path)))
    }
}

/// Ends the changes that have set the file's times already.
fn settle(file: File) -> io::Result<File> {
    // A `write` sets them as it begins, and holds a lock that this call needs. On XFS, reading needs it.
    match seek(&file, SeekFrom::Data(0)) {
        Ok(_) | Err(Errno::NXIO | Errno::INVAL) => {}
        Err(error) => return Err(error.into()),
    }
    // A write through `mmap` sets them only if its page is clean. A disk that has turned read-only takes no write.
    match file.sync_data() {
        Err(error) if error.kind() != io::ErrorKind::ReadOnlyFilesystem => Err(error),
        _ => Ok(file),
    }
}
