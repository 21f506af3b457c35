//! [`Workspace`]: what a case finds in its working directory. Each slot has folders of its own, with links to the sent files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use crate::protocol::Writable;

pub struct Workspace {
    sent: PathBuf,
    /// The names of the files in each folder. A folder sorts before those in it.
    folders: BTreeMap<PathBuf, BTreeSet<OsString>>,
    copies: Vec<(PathBuf, Vec<u8>)>,
}

impl Workspace {
    pub fn new(sent: PathBuf, writable: &Writable) -> io::Result<Self> {
        for folder in &writable.folders {
            fs::create_dir_all(sent.join(folder))?;
        }
        let (mut folders, mut unread) = (BTreeMap::new(), vec![PathBuf::new()]);
        while let Some(folder) = unread.pop() {
            let mut files = BTreeSet::new();
            for entry in fs::read_dir(sent.join(&folder))? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    unread.push(folder.join(entry.file_name()));
                } else {
                    files.insert(entry.file_name());
                }
            }
            folders.insert(folder, files);
        }
        let read = |path: &PathBuf| Ok((path.clone(), fs::read(sent.join(path))?));
        let copies = writable.files.iter().map(read).collect::<io::Result<_>>()?;
        Ok(Self {
            sent,
            folders,
            copies,
        })
    }

    /// Undoes what the last case did in `directory`. A clean folder is dated 1970, so an untouched one is not read.
    pub fn restore(&self, directory: &Path) -> io::Result<()> {
        for (folder, files) in &self.folders {
            let own = directory.join(folder);
            if fs::metadata(&own).and_then(|own| own.modified()).ok() == Some(UNIX_EPOCH) {
                continue;
            }
            fs::create_dir_all(&own)?;
            let mut missing: BTreeSet<_> = files.iter().collect();
            for entry in fs::read_dir(&own)? {
                let entry = entry?;
                let (kind, name) = (entry.file_type()?, entry.file_name());
                if kind.is_dir() {
                    if !self.folders.contains_key(&folder.join(name)) {
                        fs::remove_dir_all(entry.path())?;
                    }
                } else if !(kind.is_symlink() && missing.remove(&name)) {
                    fs::remove_file(entry.path())?;
                }
            }
            for name in missing {
                symlink(self.sent.join(folder).join(name), own.join(name))?;
            }
            File::open(own)?.set_modified(UNIX_EPOCH)?;
        }
        for (path, content) in &self.copies {
            let own = directory.join(path);
            fs::remove_file(&own).and_then(|()| fs::write(own, content))?;
        }
        Ok(())
    }
}
