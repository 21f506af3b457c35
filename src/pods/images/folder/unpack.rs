//! Writes the entries of a packed folder exactly as they are.
//!
//! Archives are untrusted. Each entry is made anew in a directory that this code has made and still holds open, so none
//! replaces another, and no link is followed. No other process writes to the folder meanwhile.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, lchown};
use std::path::{Component, Path, PathBuf};

use kagero_image_format::layer::archive::{Archive, Entry, EntryKind};
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timestamps, fremovexattr, linkat, makedev, mkdirat, mknodat,
    symlinkat, utimensat,
};
use rustix::io::Errno;

use super::metadata::{has_valid_attributes, mtime, set_attributes};
use super::{FOLDER_DEPTH_MAX, is_name, open_below, path_of};
use crate::layer::FreeSpace;

const BUFFER_BYTES: usize = 128 << 10;
/// Linux's limit for the target of a symbolic link.
const TARGET_BYTES_MAX: usize = 4095;

/// A directory whose content is being written.
struct Directory {
    file: File,
    path: PathBuf,
    /// It is applied last, or the content would change its time and inherit its default ACL.
    entry: Option<Entry>,
}

struct Unpacker {
    /// From the folder itself to the directory of the last entry.
    open: Vec<Directory>,
    space: FreeSpace,
}

/// The archive must have each directory directly before all that is below it.
pub(super) fn unpack(archive: impl Read, folder: &Path, space: FreeSpace) -> io::Result<()> {
    let file = File::open(folder)?;
    // The folder may have inherited them.
    for acl in ["system.posix_acl_default", "system.posix_acl_access"] {
        match fremovexattr(&file, acl) {
            Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let (path, entry) = (PathBuf::new(), None);
    let open = vec![Directory { file, path, entry }];
    let mut unpacker = Unpacker { open, space };
    let mut archive = Archive::new(archive);
    while let Some(entry) = archive.next_entry()? {
        let path = checked_path(&entry)?;
        unpacker.leave_while(|open| !path.starts_with(open))?;
        let added = unpacker.add(&path, entry, &mut archive);
        added.map_err(|error| about(&path, &error))?;
    }
    unpacker.leave_while(|_| true)
}

/// Fails if no disk could take the entry with these headers.
pub fn check_packed_entry(headers: &[u8]) -> io::Result<()> {
    let entry = Archive::new(headers).next_entry()?;
    checked_path(&entry.ok_or(io::ErrorKind::UnexpectedEof)?).map(drop)
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    let message = format!("{:?}: {error}", path.to_string_lossy());
    io::Error::new(error.kind(), message)
}

/// The entry's path below the folder.
fn checked_path(entry: &Entry) -> io::Result<PathBuf> {
    let checked = below(&entry.path).and_then(|path| {
        let is_valid = match &entry.kind {
            EntryKind::Directory => path.iter().count() <= FOLDER_DEPTH_MAX,
            _ if path.file_name().is_none() => false,
            EntryKind::Symlink(target) => {
                let target = target.as_os_str().as_bytes();
                (1..=TARGET_BYTES_MAX).contains(&target.len()) && !target.contains(&0)
            }
            _ => true,
        };
        // To `chown`, the largest id means "no change".
        if is_valid && entry.uid.max(entry.gid) < u32::MAX.into() && has_valid_attributes(entry) {
            return Ok(path);
        }
        Err(io::Error::other(
            "its depth, target, owner or attributes are out of bounds",
        ))
    });
    checked.map_err(|error| about(&entry.path, &error))
}

fn below(path: &Path) -> io::Result<PathBuf> {
    let parts = path.components().filter(|it| *it != Component::CurDir);
    let names = parts.map(|part| match part {
        Component::Normal(name) if is_name(name.as_bytes()) => Ok(name),
        Component::Normal(_) => Err(io::Error::other("no file can have this name")),
        _ => Err(leads_out()),
    });
    names.collect()
}

fn leads_out() -> io::Error {
    io::Error::other("its path leads out of the folder's directories")
}

impl Unpacker {
    fn leave_while(&mut self, is_done: impl Fn(&Path) -> bool) -> io::Result<()> {
        while let Some(directory) = self.open.pop_if(|open| is_done(&open.path)) {
            if let Some(entry) = &directory.entry {
                let set = set_metadata(entry, &path_of(&directory.file).join("."));
                set.map_err(|error| about(&entry.path, &error))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, entry: Entry, content: &mut impl Read) -> io::Result<()> {
        let Some(name) = path.file_name() else {
            self.open[0].entry = Some(entry);
            return Ok(());
        };
        self.consume(0)?;
        let parent = self.open.last();
        let parent = parent.filter(|parent| Some(&*parent.path) == path.parent());
        let dir = &parent.ok_or_else(leads_out)?.file;
        let full_path = path_of(dir).join(name);
        let make = |kind, device| mknodat(dir, name, kind, Mode::RUSR | Mode::WUSR, device);
        match &entry.kind {
            EntryKind::Directory => {
                mkdirat(dir, name, Mode::RWXU)?;
                let (file, path, entry) = (File::open(full_path)?, path.to_owned(), Some(entry));
                self.open.push(Directory { file, path, entry });
                return Ok(());
            }
            EntryKind::HardLink(target) => return self.link(&below(target)?, dir, name),
            EntryKind::File => self.copy(content, &create(&full_path)?)?,
            EntryKind::Sparse { size, segments } => {
                let mut file = create(&full_path)?;
                for segment in segments {
                    file.seek(SeekFrom::Start(segment.offset))?;
                    self.copy(content.take(segment.length), &file)?;
                }
                file.set_len(*size)?;
            }
            EntryKind::Symlink(target) => symlinkat(target, dir, name)?,
            EntryKind::Fifo => make(FileType::Fifo, 0)?,
            EntryKind::CharacterDevice(major, minor) => {
                make(FileType::CharacterDevice, makedev(*major, *minor))?;
            }
            EntryKind::BlockDevice(major, minor) => {
                make(FileType::BlockDevice, makedev(*major, *minor))?;
            }
        }
        set_metadata(&entry, &full_path)
    }

    fn link(&self, target: &Path, dir: &File, name: &OsStr) -> io::Result<()> {
        let (parent, first) = (target.parent(), target.file_name());
        let (parent, first) = parent.zip(first).ok_or_else(leads_out)?;
        let parent = open_below(&path_of(&self.open[0].file), parent)?;
        Ok(linkat(parent, first, dir, name, AtFlags::empty())?)
    }

    fn copy(&mut self, from: impl Read, mut to: &File) -> io::Result<()> {
        let mut from = BufReader::with_capacity(BUFFER_BYTES, from);
        loop {
            let piece = from.fill_buf()?;
            let length = piece.len();
            if length == 0 {
                return Ok(());
            }
            self.consume(length as u64)?;
            to.write_all(piece)?;
            from.consume(length);
        }
    }

    fn consume(&mut self, bytes: u64) -> io::Result<()> {
        self.space.consume(bytes).map_err(io::Error::other)
    }
}

fn create(full_path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    options.open(full_path)
}

/// The owner comes first, because changing it clears the setuid bit and the capabilities. The mode comes after the
/// attributes, because setting those may need the right to write.
fn set_metadata(entry: &Entry, full_path: &Path) -> io::Result<()> {
    lchown(full_path, Some(entry.uid as u32), Some(entry.gid as u32))?;
    set_attributes(entry, full_path)?;
    let times = Timestamps {
        last_access: mtime(entry),
        last_modification: mtime(entry),
    };
    utimensat(CWD, full_path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
    if matches!(entry.kind, EntryKind::Symlink(_)) {
        return Ok(());
    }
    fs::set_permissions(full_path, Permissions::from_mode(entry.mode))
}
