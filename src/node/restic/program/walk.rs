//! [`Walk`]: lists a folder that a pod may be changing. Each name is opened relative to its open directory and without
//! following a link, so nothing outside the folder is ever reached.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kagero_images::{FOLDER_DEPTH_MAX, path_of, read_xattrs};
use rustix::fs::{FileType, Mode, OFlags, open, openat, readlinkat};
use rustix::io::Errno;

use crate::wire::{Result, Trouble};

/// Linux's limit. A longer path could be saved, but not restored.
const PATH_BYTES_MAX: usize = 4095;

/// Anything but a socket, which its program makes anew.
#[derive(Hash)]
pub(crate) struct Entry {
    /// It begins with `.`, which is the folder.
    pub(crate) path: Box<Path>,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) links: u32,
    pub(crate) device: u64,
    pub(crate) inode: u64,
    /// The device that it stands for, if it is one.
    pub(crate) special_device: u64,
    /// 0 for all but files.
    pub(crate) size: u64,
    /// In nanoseconds since 1970.
    pub(crate) mtime: i128,
    pub(crate) ctime: i128,
    pub(crate) target: Option<Box<Path>>,
    pub(crate) attributes: Box<[(String, Vec<u8>)]>,
}

impl Entry {
    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }
}

/// Leads to the file of an [`Entry`], whatever has become of its name.
pub(crate) struct Handle(File);

impl Handle {
    pub(crate) fn open(&self) -> io::Result<File> {
        // A new access time would cost a write to the disk. Only root and the owner may avoid it.
        let with = |flags| open(path_of(&self.0), flags | OFlags::CLOEXEC, Mode::empty());
        Ok(with(OFlags::NOATIME)
            .or_else(|_| with(OFlags::RDONLY))?
            .into())
    }
}

pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Trouble {
    Trouble::Machine(format!("cannot back up {}: {error}", path.display()))
}

/// Yields each directory before its content, which is sorted by name. Skips what vanishes meanwhile.
pub(crate) struct Walk(Vec<Level>);

struct Level {
    dir: File,
    path: PathBuf,
    names: std::vec::IntoIter<OsString>,
}

impl Walk {
    pub(crate) fn new(folder: &Path) -> Result<Self> {
        Ok(Self(vec![Level {
            dir: File::open(folder).map_err(|error| unreadable(folder, &error))?,
            path: PathBuf::new(),
            names: vec![".".into()].into_iter(),
        }]))
    }

    fn enter(&mut self, name: &OsString, path: &Path) -> io::Result<Option<(Entry, Handle)>> {
        let depth = self.0.len() - 1;
        let dir = &self.0[depth].dir;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(openat(dir, name, flags, Mode::empty())?);
        let stat = file.metadata()?;
        let mut target = None;
        match FileType::from_raw_mode(stat.mode()) {
            FileType::Symlink => {
                let bytes = readlinkat(&file, "", Vec::new())?.into_bytes();
                target = Some(PathBuf::from(OsString::from_vec(bytes)).into());
            }
            FileType::Socket | FileType::Unknown => return Ok(None),
            _ => {}
        }
        let attributes = read_xattrs(&path_of(dir).join(name))?;
        if stat.is_dir() {
            if depth > FOLDER_DEPTH_MAX || path.as_os_str().len() > PATH_BYTES_MAX {
                return Err(io::Error::other(
                    "it is nested too deeply to be restored: move or remove it",
                ));
            }
            let names = fs::read_dir(path_of(&file))?.map(|entry| Ok(entry?.file_name()));
            let mut names: Vec<_> = names.collect::<io::Result<_>>()?;
            names.sort_unstable();
            names.dedup(); // a name that is replaced meanwhile may be listed twice
            self.0.push(Level {
                dir: file.try_clone()?,
                path: path.to_owned(),
                names: names.into_iter(),
            });
        }
        let time =
            |seconds, nanoseconds| i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds);
        let entry = Entry {
            path: path.into(),
            mode: stat.mode(),
            uid: stat.uid(),
            gid: stat.gid(),
            links: if stat.is_dir() {
                0
            } else {
                stat.nlink() as u32
            },
            device: stat.dev(),
            inode: stat.ino(),
            special_device: stat.rdev(),
            size: if stat.is_file() { stat.len() } else { 0 },
            mtime: time(stat.mtime(), stat.mtime_nsec()),
            ctime: time(stat.ctime(), stat.ctime_nsec()),
            target,
            attributes: attributes.into(),
        };
        Ok(Some((entry, Handle(file))))
    }
}

impl Iterator for Walk {
    type Item = Result<(Entry, Handle)>;

    fn next(&mut self) -> Option<Self::Item> {
        let has_vanished = |error: &_| {
            matches!(
                Errno::from_io_error(error),
                Some(Errno::NOENT | Errno::NODATA)
            )
        };
        loop {
            let level = self.0.last_mut()?;
            let Some(name) = level.names.next() else {
                self.0.pop();
                continue;
            };
            let path = level.path.join(&name);
            match self.enter(&name, &path) {
                Ok(Some(found)) => return Some(Ok(found)),
                Err(error) if name == "." || !has_vanished(&error) => {
                    return Some(Err(unreadable(&path, &error)));
                }
                _ => {}
            }
        }
    }
}
