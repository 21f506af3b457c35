//! Copies a directory of an image for its `VOLUME`, with owners, modes, times, links and extended attributes.
//!
//! The source is the container's new overlay, and the target is in the container's directory. No program can change
//! either of them yet, so both can be walked by their paths.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr,
    lsetxattr, mknodat, utimensat,
};
use rustix::io::Errno;

use super::mounts::within_root;
use super::root::open_within;

/// The most bytes in the value of an extended attribute, and in the list of their names (`linux/limits.h`).
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// Copies `path` of the image at `root` to the new path `target`. If the image has no such path, `target` becomes an
/// empty directory of the container's root user.
pub fn from_image(root: &OwnedFd, path: &Path, target: &Path) -> io::Result<()> {
    let source = match open_within(root, path, within_root()) {
        Err(Errno::NOENT) => {
            let owner = rustix::fs::fstat(root)?;
            fs::create_dir(target)?;
            return lchown(target, Some(owner.st_uid), Some(owner.st_gid));
        }
        source => source?,
    };
    let source = fs::read_link(format!("/proc/self/fd/{}", source.as_raw_fd()))?;
    let mut first_links: BTreeMap<(u64, u64), PathBuf> = BTreeMap::new();
    let (mut pending, mut copied) = (vec![(source, target.to_owned())], Vec::new());
    while let Some((source, target)) = pending.pop() {
        let file = source.symlink_metadata()?;
        let inode = (file.dev(), file.ino());
        if file.is_dir() {
            fs::create_dir(&target)?;
            for entry in fs::read_dir(&source)? {
                let name = entry?.file_name();
                pending.push((source.join(&name), target.join(name)));
            }
        } else if let Some(first) = first_links.get(&inode) {
            fs::hard_link(first, target)?;
            continue;
        } else {
            copy_file(&source, &target, &file)?;
            if file.nlink() > 1 {
                first_links.insert(inode, target.clone());
            }
        }
        copied.push((source, target, file));
    }
    // Only now, because each new entry changes the time of its directory, and would inherit its default ACL.
    let mut buffers = [(); 2].map(|()| vec![0; ATTRIBUTE_BYTES_MAX]);
    copied
        .iter()
        .try_for_each(|(source, target, file)| copy_metadata(source, target, file, &mut buffers))
}

fn copy_file(source: &Path, target: &Path, file: &Metadata) -> io::Result<()> {
    if file.is_file() {
        fs::copy(source, target).map(drop)
    } else if file.is_symlink() {
        symlink(fs::read_link(source)?, target)
    } else {
        let kind = FileType::from_raw_mode(file.mode());
        Ok(mknodat(CWD, target, kind, Mode::empty(), file.rdev())?)
    }
}

/// Sets the owner first, because that step clears the set-user-id bit and the file's capabilities.
fn copy_metadata(
    source: &Path,
    target: &Path,
    file: &Metadata,
    [names, value]: &mut [Vec<u8>; 2],
) -> io::Result<()> {
    lchown(target, Some(file.uid()), Some(file.gid()))?;
    if !file.is_symlink() {
        fs::set_permissions(target, fs::Permissions::from_mode(file.mode()))?;
    }
    let length = llistxattr(source, &mut names[..])?;
    for name in names[..length].split(|byte| *byte == 0) {
        if name.is_empty() {
            continue;
        }
        let length = lgetxattr(source, name, &mut value[..])?;
        match lsetxattr(target, name, &value[..length], XattrFlags::empty()) {
            // The disk cannot store this kind of attribute. The copy is still useful without it.
            Ok(()) | Err(Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let time = Timespec {
        tv_sec: file.mtime(),
        tv_nsec: file.mtime_nsec(),
    };
    let times = Timestamps {
        last_access: time,
        last_modification: time,
    };
    Ok(utimensat(CWD, target, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
