//! Removes directories that containers have written to, whatever their depth. Never follows a symbolic link.
//!
//! `std::fs::remove_dir_all` keeps a file descriptor open for each level, so a pod could create a directory that is too
//! deep to be removed. This module first moves a directory's subdirectories to the top of the tree, and then removes
//! the directory. So only a few file descriptors are open at any time.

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
pub fn remove(path: &Path) -> io::Result<()> {
    let top = match open_dir(rustix::fs::CWD, path) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    let mut move_count = 0;
    // Repeat until no subdirectory is left, because one pass may miss the directories that it moves to the top.
    while remove_files(&top, |name| flatten_into(&top, name, &mut move_count))? {}
    std::fs::remove_dir(path)
}

/// The disk space that a directory and its content use, in bytes. Files that change meanwhile may not be counted.
pub fn size(path: &Path) -> u64 {
    let mut pending = vec![path.to_owned()];
    let mut blocks = 0;
    while let Some(path) = pending.pop() {
        let Ok(metadata) = path.symlink_metadata() else {
            continue;
        };
        blocks += metadata.blocks();
        if metadata.is_dir() {
            let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
            pending.extend(entries.map(|entry| entry.path()));
        }
    }
    blocks * BLOCK_BYTES
}

fn open_dir(dir: impl std::os::fd::AsFd, path: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(dir, path, flags, Mode::empty())
}

/// Removes a directory's files, and passes its subdirectories to `on_dir`. Returns whether any subdirectory was found.
fn remove_files(
    dir: &OwnedFd,
    mut on_dir: impl FnMut(&CStr) -> Result<(), Errno>,
) -> Result<bool, Errno> {
    let mut has_subdirs = false;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        match unlinkat(dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(Errno::ISDIR) => {
                has_subdirs = true;
                on_dir(name)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(has_subdirs)
}

/// Moves the subdirectories of the directory `name` into `top`. They are renamed to `~1`, `~2` and so on; `move_count`
/// holds the last number used. Then removes `name` and its files.
fn flatten_into(top: &OwnedFd, name: &CStr, move_count: &mut u64) -> Result<(), Errno> {
    let dir = open_dir(top, name)?;
    remove_files(&dir, |subdir| {
        loop {
            *move_count += 1;
            match renameat(&dir, subdir, top, format!("~{move_count}")) {
                // An entry with this name exists already: try the next number.
                Err(Errno::NOTDIR | Errno::NOTEMPTY | Errno::EXIST) => {}
                result => return result,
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
    fn removes_a_tree_deeper_than_the_open_file_limit() {
        let dir = tempfile::tempdir().unwrap();
        let (root, host) = (dir.path().join("volume"), dir.path().join("host"));
        fs::create_dir(&root).unwrap();
        fs::create_dir(&host).unwrap();
        fs::write(host.join("kept"), "").unwrap();
        // The first moved directory would get this name.
        fs::write(root.join("~1"), "").unwrap();
        let mut deepest = open_dir(rustix::fs::CWD, &root).unwrap();
        for _ in 0..5_000 {
            rustix::fs::mkdirat(&deepest, "d", Mode::RWXU).unwrap();
            deepest = open_dir(&deepest, "d").unwrap();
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
