//! Sets the metadata of unpacked files from the archive's entries: owner, mode, extended attributes and time.

use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;

use kagero_image_format::layer::archive::Entry;
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags, fchmod, fchown,
    fsetxattr, futimens, openat, statat,
};
use rustix::io::Errno;

/// Sets all metadata of a file or directory, except for its modification time. The owner is set first, because changing
/// the owner clears the setuid bit and the capabilities.
pub(super) fn set_metadata(entry: &Entry, file: impl AsFd) -> rustix::io::Result<()> {
    let (uid, gid) = owner(entry)?;
    fchown(&file, Some(uid), Some(gid))?;
    fchmod(&file, Mode::from(entry.mode))?;
    set_attributes(entry, |name, value| {
        fsetxattr(&file, name, value, XattrFlags::empty())
    })
}

/// Gives a regular file the owner and mode of a hard link's entry, as containerd does. Usually they are the same, and
/// the file keeps its capabilities.
pub(super) fn set_metadata_of_link(
    entry: &Entry,
    parent: impl AsFd,
    name: &OsStr,
) -> rustix::io::Result<()> {
    let stat = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let present = (
        u64::from(stat.st_uid),
        u64::from(stat.st_gid),
        stat.st_mode & 0o7777,
    );
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile
        || present == (entry.uid, entry.gid, entry.mode)
    {
        return Ok(());
    }
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    set_metadata(entry, openat(parent, name, flags, Mode::empty())?)
}

/// Sets a file's times. `modified` is the seconds since 1970 and the nanoseconds.
pub(super) fn set_time(file: impl AsFd, modified: (i64, u32)) -> rustix::io::Result<()> {
    futimens(file, &to_timestamps(modified))
}

/// Converts an entry's user and group ids to the kernel's 32-bit ids. Refuses `u32::MAX`, which `chown` treats as "do
/// not change".
pub(super) fn owner(entry: &Entry) -> rustix::io::Result<(Uid, Gid)> {
    let to_u32 = |id: u64| {
        u32::try_from(id)
            .ok()
            .filter(|id| *id != u32::MAX)
            .ok_or(Errno::OVERFLOW)
    };
    let (uid, gid) = (to_u32(entry.uid)?, to_u32(entry.gid)?);
    Ok((Uid::from_raw(uid), Gid::from_raw(gid)))
}

/// Sets three kinds of extended attributes: capabilities, access control lists and `user.*`. Skips all others, such as
/// the build machine's SELinux labels and the attributes that control overlayfs.
fn set_attributes(
    entry: &Entry,
    set_attribute: impl Fn(&OsStr, &[u8]) -> rustix::io::Result<()>,
) -> rustix::io::Result<()> {
    for (name, value) in &entry.attributes {
        let name_bytes = name.as_bytes();
        let is_user_attribute =
            name_bytes.starts_with(b"user.") && !name_bytes.starts_with(b"user.overlay.");
        if is_user_attribute || name_bytes.starts_with(b"system.posix_acl_") {
            match set_attribute(name, value) {
                Err(Errno::NOTSUP) => {} // these attributes are optional, and tmpfs lacks them before Linux 6.6
                other => other?,
            }
        } else if name_bytes == b"security.capability" {
            set_attribute(name, value)?;
        }
    }
    Ok(())
}

/// Uses one time as both the access time and the modification time.
pub(super) fn to_timestamps((seconds, nanoseconds): (i64, u32)) -> Timestamps {
    let time = Timespec {
        tv_sec: seconds,
        tv_nsec: nanoseconds.into(),
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}
