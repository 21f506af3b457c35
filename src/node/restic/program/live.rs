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

use rustic_core::repofile::SnapshotFile;
use rustix::fs::{SeekFrom, seek, statfs};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use crate::directories::Directories;
use crate::held::{self, BLOCK_BYTES, Fingerprint, LARGE_BYTES_MIN, Uploaded};
use crate::pieces::Grain;
use crate::walk::{Entry, Handle, unreadable};
use crate::wire::{Result, Trouble};
use crate::writer::{Content, Earlier, Writer};

/// It covers coarse timestamps (up to 1 s), and direct writes on their way to the disk, for which nothing can wait.
const SETTLE_NANOSECONDS: i128 = 3_000_000_000;
/// tmpfs and ramfs never write a page back, so their times tell nothing about writes through `mmap`.
const MEMORY_MAGICS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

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

pub(crate) fn boot_id() -> Result<String> {
    const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
    let boot = std::fs::read_to_string(BOOT_ID);
    let boot = boot.map_err(|error| Trouble::Machine(format!("cannot read {BOOT_ID}: {error}")))?;
    Ok(boot.trim().to_owned())
}

pub(crate) fn has_true_times(folder: &Path) -> Result<bool> {
    let disk = statfs(folder).map_err(|error| unreadable(folder, &error.into()))?;
    Ok(!MEMORY_MAGICS.contains(&(i128::from(disk.f_type) as u32)))
}

pub(crate) fn has_settled(entry: &Entry, time: i128) -> bool {
    entry.ctime + SETTLE_NANOSECONDS < time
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

pub(crate) struct Scan<'a> {
    /// The time of the new snapshot.
    start: i128,
    /// That of the earlier one, if its times can be trusted.
    earlier_start: Option<i128>,
    noted: &'a mut Noted,
    grain: Grain,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(
        folder: &Path,
        snapshot: &SnapshotFile,
        trusted: Option<&SnapshotFile>,
        noted: &'a mut Noted,
    ) -> Result<Self> {
        let time = |snapshot: &SnapshotFile| snapshot.time.timestamp().as_nanosecond();
        Ok(Self {
            start: if has_true_times(folder)? {
                time(snapshot)
            } else {
                0
            },
            // A snapshot of release c41cf81e is 1 ns younger than its scan.
            earlier_start: trusted.map(|trusted| time(trusted) - 1),
            noted,
            grain: Grain::default(),
        })
    }

    pub(crate) fn add(&mut self, mut entry: Entry, handle: &Handle, to: &mut Writer) -> Result<()> {
        self.noted.directories.add(&entry);
        let (earlier, grain) = (to.earlier(&entry), self.grain.next(&entry));
        if entry.size == 0 {
            return to.add(&entry, earlier, Content::NothingNew);
        }
        let (is_settled, is_changing) =
            (has_settled(&entry, self.start), entry.ctime >= self.start);
        let open = || {
            if is_settled {
                write_back(await_writes(handle.open()?)?)
            } else {
                handle.open()
            }
        };
        let is_unchanged = match &earlier {
            Some(earlier) if !is_changing => self.is_unchanged(&entry, earlier, open),
            _ => Ok(false),
        };
        let is_unchanged = is_unchanged.map_err(|error| unreadable(&entry.path, &error))?;
        if is_changing {
            entry.ctime = now();
        } else if is_settled {
            self.noted.settled.insert(identity(&entry));
        } else {
            self.noted.recent.insert(identity(&entry));
        }
        let is_noted = entry.size >= LARGE_BYTES_MIN || !(is_settled || is_changing);
        let uploaded = &mut self.noted.uploaded;
        let mut uploaded = is_noted.then(|| uploaded.entry(entry.path.clone()).or_default());
        if is_unchanged {
            return to.add(&entry, earlier, Content::NothingNew);
        }
        let file = open().map_err(|error| unreadable(&entry.path, &error))?;
        let mut blocks = (0..entry.size).step_by(BLOCK_BYTES as usize).map(|offset| {
            let block = held::read_block(&file, offset, BLOCK_BYTES.min(entry.size - offset));
            let block = block.map_err(|error| unreadable(&entry.path, &error))?;
            if let Some(uploaded) = &mut uploaded {
                uploaded.blocks.push(held::fingerprint(&block));
            }
            Ok(block)
        });
        to.add(&entry, earlier, Content::Blocks(&mut blocks, grain))
    }

    fn is_unchanged(
        &self,
        entry: &Entry,
        earlier: &Earlier,
        open: impl Fn() -> io::Result<File>,
    ) -> io::Result<bool> {
        let Some(start) = self.earlier_start.filter(|_| earlier.looks_like(entry)) else {
            return Ok(false);
        };
        if has_settled(entry, start) {
            return Ok(true);
        }
        let mut uploaded = Uploaded::default();
        uploaded.set_chunks(&earlier.pieces);
        uploaded.matches(&open()?, entry.size)
    }
}

/// A `write` sets the times as it begins, and holds a lock that this call needs. On XFS, reading needs it.
pub(crate) fn await_writes(file: File) -> io::Result<File> {
    match seek(&file, SeekFrom::Data(0)) {
        Ok(_) | Err(Errno::NXIO | Errno::INVAL) => Ok(file),
        Err(error) => Err(error.into()),
    }
}

/// A write through `mmap` sets the times only if its page is clean. A disk that has turned read-only takes no write.
pub(crate) fn write_back(file: File) -> io::Result<File> {
    match file.sync_data() {
        Err(error) if error.kind() != io::ErrorKind::ReadOnlyFilesystem => Err(error),
        _ => Ok(file),
    }
}
