//! A member's journal and its reserved files, in folders of this machine.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use kagero_interfaces::state_files::{JournalFolder, ReservedFiles};
use kagero_interfaces::task::run_blocking;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs, statfs};
use rustix::io::Errno;

const FILE_MODE: u32 = 0o600;
/// The journal leaves this much of its file system to others, but at most a quarter. systemd needs 16 MiB in `/run`.
const SPARED_BYTES: u64 = 20 << 20;
/// The free room is measured again after this many bytes.
const MEASURE_AFTER_BYTES: usize = 256 << 10;

/// Whether writes to `folder` reach no disk.
pub fn is_in_memory(folder: &Path) -> bool {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    statfs(folder).is_ok_and(|system| system.f_type == TMPFS_MAGIC)
}

/// The journal in this folder, which must exist.
pub struct RunJournal(pub PathBuf);

impl RunJournal {
    fn path(&self, number: u64) -> PathBuf {
        self.0.join(number.to_string())
    }
}

impl JournalFolder for RunJournal {
    fn place(&self) -> String {
        self.0.display().to_string()
    }

    fn list(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let name = entry?.file_name();
            numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn read(&self, number: u64) -> io::Result<Vec<u8>> {
        fs::read(self.path(number))
    }

    fn create(&self, number: u64) -> io::Result<Box<dyn Write + Send>> {
        let mut options = File::options();
        options.write(true).create_new(true).mode(FILE_MODE);
        Ok(Box::new(SparingFile {
            file: options.open(self.path(number))?,
            unmeasured: MEASURE_AFTER_BYTES,
        }))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        match fs::remove_file(self.path(number)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

/// A file that does not fill its file system.
struct SparingFile {
    file: File,
    unmeasured: usize,
}

impl Write for SparingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unmeasured += bytes.len();
        if self.unmeasured >= MEASURE_AFTER_BYTES {
            self.unmeasured = 0;
            let system = fstatvfs(&self.file)?;
            let spared = SPARED_BYTES.min(system.f_blocks * system.f_frsize / 4);
            // A tmpfs without a limit reports no blocks.
            if system.f_blocks > 0
                && system.f_bavail * system.f_frsize < spared + bytes.len() as u64
            {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The reserved files below this folder.
pub struct DiskFiles(pub PathBuf);

fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // Such a file system cannot promise room. If it runs out, a later write says so.
        Err(Errno::OPNOTSUPP) => file.set_len(bytes),
        result => Ok(result?),
    }
}

#[async_trait(?Send)]
impl ReservedFiles for DiskFiles {
    async fn reserve(&self, name: &str, bytes: u64) -> io::Result<()> {
        let path = self.0.join(name);
        run_blocking(move || match File::options().write(true).open(&path) {
            Ok(file) => allocate(&file, bytes).and_then(|()| file.sync_all()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                kagero_durable::write_with(&path, FILE_MODE, |file| allocate(file, bytes))
            }
            Err(error) => Err(error),
        })
        .await
    }

    async fn write_at(&self, name: &str, offset: u64, content: Vec<u8>) -> io::Result<()> {
        let path = self.0.join(name);
        run_blocking(move || {
            // Opened each time: a write to a file that somebody has removed must fail.
            let file = File::options().write(true).open(path)?;
            file.write_all_at(&content, offset)?;
            file.sync_data()
        })
        .await
    }
}
