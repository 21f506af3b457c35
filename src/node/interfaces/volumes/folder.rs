//! The folders of PersistentVolumes. A folder remains after its pods are deleted and after this process ends.

use std::ffi::CStr;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kagero_durable::sync_folder;
use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, chownat, openat};
use rustix::io::Errno;

use super::{EMPTY_DIR_MODE, GROUP_WRITE_BITS, make_dir, make_dirs, sized};
use crate::trees;

/// The directory that holds the folders of all PersistentVolumes, relative to the node's data directory.
pub(super) const STORAGE_DIR: &str = "storage";

/// Creates the folder `name` in `dir` and returns its path. As in k3s, every user may write to the folder. This is safe
/// because only the pods that mount the folder can reach it. An existing folder is left unchanged, so that a retry does
/// not undo stricter permissions that a database has set. `size` limits the folder's content, in bytes.
pub(super) fn make(
    dir: &Path,
    name: &str,
    parents_mode: u32,
    size: Option<u64>,
) -> io::Result<String> {
    let path = dir.join(validate_name(name)?);
    make_lasting_dirs(dir, parents_mode)?;
    if !path.is_dir() {
        make_dir(&path, EMPTY_DIR_MODE)?;
        sync_folder(&path)?; // for its mode
    }
    sync_folder(dir)?;
    size.map_or(Ok(()), |size| sized::make(&path, size))?;
    let path = path.canonicalize()?;
    let path = path.to_str().ok_or(io::ErrorKind::InvalidFilename)?;
    Ok(path.to_owned())
}

/// Like [`make_dirs`], but the new directories survive a power cut.
pub(super) fn make_lasting_dirs(path: &Path, mode: u32) -> io::Result<()> {
    let missing_count = path.ancestors().take_while(|dir| !dir.is_dir()).count();
    make_dirs(path, mode)?;
    let mut parents = path.ancestors().skip(1).take(missing_count);
    parents.try_for_each(sync_folder)
}

/// Removes the folder `name` in `dir`. Symbolic links are removed and never followed, even if `name` itself is a link.
pub(super) fn remove(dir: &Path, name: &str) -> io::Result<()> {
    let path = dir.join(validate_name(name)?);
    sized::remove(&path)?;
    match fs::symlink_metadata(&path) {
        Ok(metadata) if !metadata.is_dir() => fs::remove_file(&path),
        _ => trees::remove(&path),
    }
}

/// Checks that `name` is a single path component. The name cannot be trusted, because it comes from an API object.
pub(super) fn validate_name(name: &str) -> io::Result<&str> {
    let is_plain = !matches!(name, "" | "." | "..") && !name.contains('/');
    is_plain
        .then_some(name)
        .ok_or_else(|| io::ErrorKind::InvalidFilename.into())
}

/// If the folder `path` is directly in `dir` and has a file system of its own that limits its size (see `sized.rs`),
/// mounts that file system. Does nothing for other paths.
pub(super) fn mount_if_sized(dir: &Path, path: &Path) -> io::Result<()> {
    match dir.canonicalize() {
        Ok(storage_dir) if path.parent() == Some(&storage_dir) => sized::mount(path),
        _ => Ok(()),
    }
}

/// Checks that a volume's folder exists, and assigns the folder to the pod's `fsGroup`. A missing folder is never
/// created here, because an empty folder would hide the loss of data. If `sees_host` is false, the host's files might
/// be hidden from this process. A missing folder is then no error here, and the container engine reports it later.
pub(super) fn prepare(path: &Path, group: Option<u32>, sees_host: bool) -> io::Result<()> {
    let metadata = match fs::metadata(path) {
        Err(_) if !sees_host => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let message = format!(
                "the folder {} of its PersistentVolume is gone",
                path.display()
            );
            return Err(io::Error::new(error.kind(), message));
        }
        metadata => metadata?,
    };
    // A large volume is walked only once, not at each pod start.
    match group.filter(|_| metadata.is_dir()) {
        Some(group) => give_to_group(path, group, true),
        None => Ok(()),
    }
}

/// Assigns all in a folder to a pod's `fsGroup`. With `trusts_root`, as with `fsGroupChangePolicy: OnRootMismatch`, nothing
/// is done if the folder itself has that group.
pub(crate) fn give_to_group(path: &Path, group: u32, trusts_root: bool) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    if trusts_root && metadata.gid() == group {
        return Ok(());
    }
    set_group_recursively(
        &rustix::fs::open(path, DIR_FLAGS, Mode::empty())?,
        Gid::from_raw(group),
        0,
    )?;
    super::make_dir_with_group(
        path,
        metadata.mode() & 0o7777,
        GROUP_WRITE_BITS,
        Some(group),
    )
}

const DIR_FLAGS: OFlags = OFlags::DIRECTORY
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);
/// The maximum directory depth at which the group is changed. It is limited because each level keeps a file descriptor
/// open.
const DEPTH_MAX: usize = 200;

/// Changes the group of everything in a directory, and lets that group write. Never follows a symbolic link: pods may
/// write to the volume meanwhile.
fn set_group_recursively(dir: &OwnedFd, group: Gid, depth: usize) -> Result<(), Errno> {
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        match chownat(dir, name, None, Some(group), AtFlags::SYMLINK_NOFOLLOW) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(error),
        }
        if entry.file_type() == FileType::Directory && depth < DEPTH_MAX {
            match openat(dir, name, DIR_FLAGS, Mode::empty()) {
                Ok(subdir) => {
                    let mode = rustix::fs::fstat(&subdir)?.st_mode | GROUP_WRITE_BITS;
                    rustix::fs::fchmod(&subdir, Mode::from_raw_mode(mode & 0o7777))?;
                    set_group_recursively(&subdir, group, depth + 1)?;
                }
                // The entry was removed, or replaced with a link.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                Err(error) => return Err(error),
            }
        } else if entry.file_type() == FileType::RegularFile {
            grant_group_access(dir, name)?;
        }
    }
    Ok(())
}

/// Lets the owner and the group read and write a file. The file is opened only as a path (`O_PATH`), because a pod may
/// have replaced it with a device. A normal open of a device can do harm: for example, a watchdog device would restart
/// the machine.
fn grant_group_access(dir: &OwnedFd, name: &CStr) -> Result<(), Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(file) = openat(dir, name, flags, Mode::empty()) else {
        return Ok(());
    };
    let mode = rustix::fs::fstat(&file)?.st_mode;
    if FileType::from_raw_mode(mode) != FileType::RegularFile {
        return Ok(());
    }
    let fd_path = format!("/proc/self/fd/{}", file.as_raw_fd());
    rustix::fs::chmod(fd_path, Mode::from_raw_mode((mode | 0o660) & 0o7777))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn make_keeps_an_existing_folder_and_prepare_fails_for_a_removed_one() {
        let dir = tempfile::tempdir().unwrap();
        let storage_dir = dir.path().join("storage");
        let path = make(&storage_dir, "pvc-1_default_data", 0o700, None).unwrap();
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o7777;
        assert_eq!(mode(), EMPTY_DIR_MODE);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(Path::new(&path).join("table"), "rows").unwrap();
        assert_eq!(
            make(&storage_dir, "pvc-1_default_data", 0o700, None).unwrap(),
            path
        );
        assert_eq!(mode(), 0o700, "the stricter mode should be kept");
        prepare(Path::new(&path), None, true).unwrap();
        remove(&storage_dir, "pvc-1_default_data").unwrap();
        let error = prepare(Path::new(&path), None, true)
            .unwrap_err()
            .to_string();
        assert!(error.contains(&path), "{error}");
        remove(&storage_dir, "pvc-1_default_data").unwrap();
    }

    #[test]
    fn group_access_is_granted_only_to_regular_files() {
        let dir = tempfile::tempdir().unwrap();
        let dir_fd = rustix::fs::open(dir.path(), DIR_FLAGS, Mode::empty()).unwrap();
        let mode_after_grant = |name: &CStr, kind: FileType| {
            rustix::fs::mknodat(&dir_fd, name, kind, Mode::RUSR, 0).unwrap();
            grant_group_access(&dir_fd, name).unwrap();
            let metadata = rustix::fs::statat(&dir_fd, name, AtFlags::empty()).unwrap();
            metadata.st_mode & 0o777
        };
        assert_eq!(mode_after_grant(c"file", FileType::RegularFile), 0o660);
        assert_eq!(mode_after_grant(c"other", FileType::Fifo), 0o400);
    }

    #[test]
    fn removing_a_folder_deletes_nothing_outside_it() {
        let dir = tempfile::tempdir().unwrap();
        let (storage_dir, host) = (dir.path().join("storage"), dir.path().join("host"));
        fs::create_dir_all(&host).unwrap();
        fs::write(host.join("kept"), "").unwrap();
        let path = make(&storage_dir, "v", 0o700, None).unwrap();
        symlink(&host, Path::new(&path).join("link")).unwrap();
        symlink(&host, storage_dir.join("w")).unwrap();
        for name in ["v", "w"] {
            remove(&storage_dir, name).unwrap();
            assert!(fs::symlink_metadata(storage_dir.join(name)).is_err());
        }
        for name in ["", "..", "../host", "/"] {
            assert!(remove(&storage_dir, name).is_err(), "{name}");
        }
        assert!(host.join("kept").exists());
    }

    #[test]
    fn a_folder_is_given_to_the_pods_group_without_following_links() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let path = make(&dir.path().join("storage"), "v", 0o700, None).unwrap();
        let path = Path::new(&path);
        fs::create_dir(path.join("a")).unwrap();
        fs::write(path.join("a/b"), "").unwrap();
        fs::write(dir.path().join("host"), "").unwrap();
        symlink(dir.path().join("host"), path.join("link")).unwrap();
        prepare(path, Some(1_234), true).unwrap();
        for name in ["", "a", "a/b"] {
            assert_eq!(
                fs::metadata(path.join(name)).unwrap().gid(),
                1_234,
                "{name}"
            );
        }
        assert_ne!(fs::metadata(dir.path().join("host")).unwrap().gid(), 1_234);
    }
}
