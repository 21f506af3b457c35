//! Removes directories that containers have written to, whatever their depth. Never follows a symbolic link, and
//! never enters a mount: what a container has mounted there (`mountPropagation: Bidirectional`) is unmounted.
//!
//! `std::fs::remove_dir_all` keeps a file descriptor open for each level, so a pod could create a directory that is too
//! deep to be removed. This module first moves a directory's subdirectories to the top of the tree, and then removes
//! the directory. So only a few file descriptors are open at any time.

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Dir, Mode, OFlags, StatxAttributes, StatxFlags, openat, renameat, statx, unlinkat,
};
use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};

/// The unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Removes a directory and everything in it; succeeds if it does not exist. Blocks until it is done, which takes a
/// second for several hundred thousand files.
pub fn remove(path: &Path) -> io::Result<()> {
    match remove_entry(CWD, path) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        Err(Errno::NOTEMPTY | Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let top = open_dir(CWD, path)?;
    let mut move_count = 0;
    // Repeat until no subdirectory is left, because one pass may miss the directories that it moves to the top.
    while remove_files(&top, |name| flatten_into(&top, name, &mut move_count))? {}
    std::fs::remove_dir(path)
}

/// The disk space that a directory and its content use, in bytes. Files that change meanwhile may not be counted,
/// and other file systems that are mounted in it are not.
pub fn size(path: &Path) -> u64 {
    let mut pending = vec![path.to_owned()];
    let (mut blocks, mut device) = (0, None);
    while let Some(path) = pending.pop() {
        let Ok(metadata) = path.symlink_metadata() else {
            continue;
        };
        if metadata.is_dir()
            && *device.get_or_insert(metadata.dev()) != metadata.dev()
            && is_mount(&path)
        {
            continue;
        }
        blocks += metadata.blocks();
        if metadata.is_dir() {
            let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
            pending.extend(entries.map(|entry| entry.path()));
        }
    }
    blocks * BLOCK_BYTES
}

/// Whether something is mounted on a path. A subvolume of Btrfs is no mount, though it has its own device number.
pub(crate) fn is_mount(path: &Path) -> bool {
    let file = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    file.is_ok_and(|file| file.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

fn open_dir(dir: impl AsFd, path: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(dir, path, flags, Mode::empty())
}

/// Removes a directory's files, and passes each subdirectory with content to `on_dir`. Returns whether there was one.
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
        match remove_entry(dir.as_fd(), Path::new(OsStr::from_bytes(name.to_bytes()))) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(Errno::NOTEMPTY | Errno::EXIST) => {
                has_subdirs = true;
                on_dir(name)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(has_subdirs)
}

/// Removes a file or an empty directory. First unmounts whatever is mounted on it, also if the directory is not empty.
fn remove_entry(dir: BorrowedFd<'_>, name: &Path) -> Result<(), Errno> {
    loop {
        let removed = match unlinkat(dir, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => unlinkat(dir, name, AtFlags::REMOVEDIR),
            removed => removed,
        };
        if removed != Err(Errno::BUSY) {
            return removed;
        }
        let path = if dir.as_raw_fd() == CWD.as_raw_fd() {
            name.to_owned()
        } else {
            Path::new(&format!("/proc/self/fd/{}", dir.as_raw_fd())).join(name)
        };
        detach(&path)?;
    }
}

/// Removes the topmost mount at `path`, with all mounts below it.
pub(crate) fn detach(path: &Path) -> Result<(), Errno> {
    // A pod may have mounted a shared tree of the host here. Its originals would be unmounted with it.
    mount_change(
        path,
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )?;
    unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)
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
    fn what_is_mounted_in_a_tree_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (root, remote) = (dir.path().join("volume"), dir.path().join("remote"));
        fs::create_dir(&remote).unwrap();
        fs::write(remote.join("film"), "kept").unwrap();
        for path in ["top", "a/b/deep", "a/b/deep"] {
            fs::create_dir_all(root.join(path)).unwrap();
            rustix::mount::mount_bind(&remote, root.join(path)).expect("this test needs root");
        }
        fs::write(root.join("a/file"), "").unwrap();
        rustix::mount::mount_bind(remote.join("film"), root.join("a/file")).unwrap();
        rustix::mount::mount_bind(&remote, &root).unwrap();
        remove(&root).unwrap();
        assert!(!root.exists());
        assert_eq!(fs::read_to_string(remote.join("film")).unwrap(), "kept");
    }

    #[test]
    fn removes_a_tree_deeper_than_the_open_file_limit() {
        let dir = tempfile::tempdir().unwrap();
        let (root, host) = (dir.path().join("volume"), dir.path().join("host"));
        fs::create_dir(&root).unwrap();
        fs::create_dir(&host).unwrap();
        fs::write(host.join("kept"), "").unwrap();
        // The first moved directory would get this name.
        fs::write(root.join("~1"), "").unwrap();
        let mut deepest = open_dir(CWD, &root).unwrap();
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
