//! The time and the extended attributes of a folder's entry: how they are read, written into an archive, and set again.
//!
//! What a pax header cannot say is written as an attribute in the namespace `kagero.`, which no file can have.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use kagero_image_format::layer::archive::Entry;
use rustix::fs::{Timespec, XattrFlags, lgetxattr, llistxattr, lsetxattr};
use rustix::io::Errno;

/// Linux's limit for the list of extended attribute names, and for one value.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// For all attributes of a file, each with its record. They share a header of 1 MiB with the list of its holes.
const ATTRIBUTES_BYTES_MAX: usize = 400 << 10;
const RECORD_BYTES: usize = 40;
/// Its value is the time in nanoseconds.
const BEFORE_1970: &str = "kagero.mtime";
/// Its value is a name with `=`, a zero, and the value.
const ODD_NAME: &str = "kagero.attribute";
const NANOSECONDS: i128 = 1_000_000_000;
/// These describe the machine and not the file, and its kernel sets them.
const MACHINES_OWN: [&str; 4] = [
    "security.selinux",
    "security.SMACK64",
    "security.ima",
    "security.evm",
];
/// Any other attribute is a setting of one kind of file system, such as `btrfs.compression`.
const PORTABLE: [&str; 4] = ["user.", "trusted.", "security.", "system.posix_acl_"];

/// Reads all extended attributes of a file, without following a link. Fails if they could not be restored.
pub fn read_xattrs(full_path: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    // Most files have none, and need no large buffer.
    if let Ok(0) | Err(Errno::NOTSUP) = llistxattr(full_path, &mut [0_u8; 1][..]) {
        return Ok(Vec::new());
    }
    let mut names = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = llistxattr(full_path, &mut names[..])?;
    names.truncate(length);
    let names = names.split(|byte| *byte == 0);
    let (mut attributes, mut bytes) = (Vec::new(), 0);
    for name in names.filter(|name| !name.is_empty()) {
        let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
        let length = lgetxattr(full_path, name, &mut value[..])?;
        let name = str::from_utf8(name).map_err(|_| {
            let name = OsStr::from_bytes(name).display();
            let message = format!("the name of its attribute {name} is not UTF-8");
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?;
        bytes += name.len() + length + RECORD_BYTES;
        if bytes > ATTRIBUTES_BYTES_MAX {
            return Err(io::Error::other(format!(
                "its extended attributes have more than {} KiB, and could not be restored: remove some",
                ATTRIBUTES_BYTES_MAX >> 10
            )));
        }
        attributes.push((name.to_owned(), value[..length].to_vec()));
    }
    Ok(attributes)
}

/// The pax records of an entry's attributes, and of its mtime in nanoseconds.
pub fn metadata_records<'a>(
    mtime: i128,
    attributes: impl Iterator<Item = (&'a str, &'a [u8])>,
) -> Vec<(String, Vec<u8>)> {
    let attribute = |name: &str, value| (format!("SCHILY.xattr.{name}"), value);
    let since = mtime.max(0);
    let time = format!("{}.{:09}", since / NANOSECONDS, since % NANOSECONDS);
    let mut records = vec![("mtime".to_owned(), time.into_bytes())];
    if mtime < 0 {
        records.push(attribute(BEFORE_1970, mtime.to_string().into_bytes()));
    }
    records.extend(attributes.map(|(name, value)| {
        if name.contains('=') {
            attribute(ODD_NAME, [name.as_bytes(), b"\0", value].concat())
        } else {
            attribute(name, value.to_vec())
        }
    }));
    records
}

pub(super) fn mtime(entry: &Entry) -> Timespec {
    let (seconds, nanoseconds) = entry.modified;
    let early = entry.attributes.iter().find(|it| it.0 == BEFORE_1970);
    let early = early.and_then(|(_, value)| str::from_utf8(value).ok()?.parse().ok());
    let time = early.unwrap_or(i128::from(seconds) * NANOSECONDS + i128::from(nanoseconds));
    Timespec {
        tv_sec: time.div_euclid(NANOSECONDS) as _,
        tv_nsec: time.rem_euclid(NANOSECONDS) as _,
    }
}

/// The names and values that the entry's file gets.
fn attributes(entry: &Entry) -> impl Iterator<Item = (&[u8], &[u8])> {
    let all = entry.attributes.iter().filter(|it| it.0 != BEFORE_1970);
    let all = all.map(
        |(name, value)| match value.iter().position(|byte| *byte == 0) {
            Some(at) if name == ODD_NAME => (&value[..at], &value[at + 1..]),
            _ => (name.as_bytes(), &value[..]),
        },
    );
    all.filter(|(name, _)| !is_among(name, &MACHINES_OWN))
}

fn is_among(name: &[u8], prefixes: &[&str]) -> bool {
    prefixes.iter().any(|it| name.starts_with(it.as_bytes()))
}

/// Whether Linux allows such attributes at all.
pub(super) fn has_valid_attributes(entry: &Entry) -> bool {
    attributes(entry)
        .all(|(name, value)| super::is_name(name) && value.len() <= ATTRIBUTE_BYTES_MAX)
}

pub(super) fn set_attributes(entry: &Entry, full_path: &Path) -> io::Result<()> {
    for (name, value) in attributes(entry) {
        let Err(error) = lsetxattr(full_path, name, value, XattrFlags::empty()) else {
            continue;
        };
        if error != Errno::NOTSUP || is_among(name, &PORTABLE) {
            return Err(io::Error::other(format!(
                "cannot set its attribute {}: {error}; it needs root, and a file system that takes it",
                OsStr::from_bytes(name).display()
            )));
        }
    }
    Ok(())
}
