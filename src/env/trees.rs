//! Removes directories that containers have written to, whatever their depth. Never follows a symbolic link.
//!
//! `std::fs::remove_dir_all` keeps a file open for each level, so a pod could create a directory that is too deep to be
//! removed. Here a directory's subdirectories are moved to the top before it is removed, which needs few open files.

use std::ffi::CStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, openat, renameat, unlinkat};
use rustix::io::Errno;

/// The unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Removes a directory and everything in it; succeeds if it does not exist. Blocks until it is done, which takes a
/// second for several hundred thousand files.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let top = match open(rustix::fs::CWD, path) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    let mut moved = 0;
    // Directories that were moved to the top during a pass may only be listed in the next pass.
    while empty(&top, |name| dissolve(&top, name, &mut moved))? {}
    std::fs::remove_dir(path)
}

/// How much disk a directory takes with everything in it, bytes. Files that change meanwhile may be missing.
pub(super) fn size(path: &Path) -> u64 {
    let mut waiting = vec![path.to_owned()];
    let mut blocks = 0;
    while let Some(path) = waiting.pop() {
        let Ok(found) = path.symlink_metadata() else {
            continue;
        };
        blocks += found.blocks();
        if found.is_dir() {
            let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
            waiting.extend(entries.map(|entry| entry.path()));
        }
    }
    blocks * BLOCK_BYTES
}

fn open(dir: impl std::os::fd::AsFd, path: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(dir, path, flags, Mode::empty())
}

/// Removes a directory's files, and passes its subdirectories to `on_dir`. Returns whether there were any.
fn empty(dir: &OwnedFd, mut on_dir: impl FnMut(&CStr) -> Result<(), Errno>) -> Result<bool, Errno> {
    let mut any = false;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        match unlinkat(dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(Errno::ISDIR) => {
                any = true;
                on_dir(name)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(any)
}

/// Moves the subdirectories of `name` into `top`, and removes the rest of it.
fn dissolve(top: &OwnedFd, name: &CStr, moved: &mut u64) -> Result<(), Errno> {
    let dir = open(top, name)?;
    empty(&dir, |below| {
        loop {
            *moved += 1;
            match renameat(&dir, below, top, format!("~{moved}")) {
                // The name is taken: try the next one.
                Err(Errno::NOTDIR | Errno::NOTEMPTY | Errno::EXIST) => {}
                done => return done,
            }
        }
    })?;
    unlinkat(top, name, AtFlags::REMOVEDIR)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn removes_what_is_deeper_than_files_may_be_open() {
        let dir = tempfile::tempdir().unwrap();
        let (root, host) = (dir.path().join("volume"), dir.path().join("host"));
        fs::create_dir(&root).unwrap();
        fs::create_dir(&host).unwrap();
        fs::write(host.join("kept"), "").unwrap();
        fs::write(root.join("~1"), "").unwrap();
        let mut deepest = open(rustix::fs::CWD, &root).unwrap();
        for _ in 0..5_000 {
            rustix::fs::mkdirat(&deepest, "d", Mode::RWXU).unwrap();
            deepest = open(&deepest, "d").unwrap();
        }
        rustix::fs::symlinkat(&host, &deepest, "link").unwrap();
        symlink(&host, root.join("link")).unwrap();
        fs::create_dir_all(root.join("a/b/c")).unwrap();
        fs::write(root.join("a/b/file"), "").unwrap();
        remove(&root).unwrap();
        assert!(!root.exists());
        assert!(host.join("kept").exists());
        remove(&root).unwrap();
    }
}
