//! Packs a folder into one compressed archive and unpacks it again. This moves a volume to another machine.
//!
//! The archive is a zstd-compressed tar stream. It keeps owners, modes, times, extended attributes, hard and symbolic
//! links, and the holes of sparse files. Sockets and devices are left out: they hold no data, and programs recreate them.
//!
//! Both functions block: call them on a thread of their own.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, BufRead, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{OFlags, lgetxattr, llistxattr};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

use crate::layer::{FreeSpace, unpack_plain};

/// zstd's fastest regular level: the archive must leave the machine within seconds.
const LEVEL: i32 = 1;
/// Linux's limit for the list of extended attribute names, and for one value.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// Writes an archive of everything in a folder. Nothing may change the folder meanwhile.
pub fn pack_folder(folder: &Path, to: impl Write) -> io::Result<()> {
    let mut packing = Packing {
        folder,
        archive: Builder::new(zstd::Encoder::new(to, LEVEL)?),
        linked: BTreeMap::new(),
    };
    let mut waiting = vec![PathBuf::from(".")];
    while let Some(path) = waiting.pop() {
        let below = packing.add(&path).map_err(|error| {
            let message = format!("cannot pack {}: {error}", path.display());
            io::Error::new(error.kind(), message)
        })?;
        waiting.extend(below);
    }
    packing.archive.into_inner()?.finish()?.flush()
}

/// Unpacks an archive of [`pack_folder`] into an empty folder and syncs it to the disk. Fails if the archive is truncated
/// or the disk is too small, and the folder is then unusable. Set `may_fill_disk` if the folder has a disk to itself.
pub fn unpack_folder(from: impl BufRead, to: &Path, may_fill_disk: bool) -> io::Result<()> {
    let refused = |error: crate::layer::LayerError| io::Error::other(error.to_string());
    let mut plain = zstd::Decoder::with_buffer(from)?;
    let space = if may_fill_disk {
        FreeSpace::unwatched()
    } else {
        FreeSpace::of(to).map_err(refused)?
    };
    unpack_plain(&mut plain, to, space, false).map_err(refused)?;
    // Read the stream to its end, to detect truncation.
    io::copy(&mut plain, &mut io::sink())?;
    rustix::fs::syncfs(File::open(to)?)?;
    Ok(())
}

struct Packing<'a, W: Write> {
    folder: &'a Path,
    archive: Builder<W>,
    /// The first path of each file that has several hard links, by device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packing<'_, W> {
    /// Adds one file or directory. Returns the directory's entries.
    fn add(&mut self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let place = self.folder.join(path);
        let found = fs::symlink_metadata(&place)?;
        let kind = found.file_type();
        if kind.is_dir() {
            self.describe(&place, &found, None)?;
            self.add_empty(path, &found, EntryType::Directory)?;
            let entries = fs::read_dir(&place)?;
            return entries
                .map(|entry| Ok(path.join(entry?.file_name())))
                .collect();
        }
        if kind.is_socket() || kind.is_block_device() || kind.is_char_device() {
            return Ok(Vec::new());
        }
        if found.nlink() > 1 {
            let inode = (found.dev(), found.ino());
            if let Some(first) = self.linked.get(&inode).cloned() {
                self.describe(&place, &found, Some(first.as_os_str()))?;
                self.add_empty(path, &found, EntryType::Link)?;
                return Ok(Vec::new());
            }
            self.linked.insert(inode, path.to_owned());
        }
        if kind.is_symlink() {
            let target = fs::read_link(&place)?;
            self.describe(&place, &found, Some(target.as_os_str()))?;
            self.add_empty(path, &found, EntryType::Symlink)?;
        } else if kind.is_fifo() {
            self.describe(&place, &found, None)?;
            self.add_empty(path, &found, EntryType::Fifo)?;
        } else {
            let not_a_link = i32::try_from(OFlags::NOFOLLOW.bits()).unwrap_or_default();
            let mut options = OpenOptions::new();
            let mut file = options.read(true).custom_flags(not_a_link).open(&place)?;
            self.describe(&place, &found, None)?;
            self.archive.append_file(path, &mut file)?;
        }
        Ok(Vec::new())
    }

    fn add_empty(&mut self, path: &Path, found: &Metadata, kind: EntryType) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_metadata(found);
        header.set_entry_type(kind);
        header.set_size(0);
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Writes the metadata that does not fit in the next entry's header: link target, exact time and attributes.
    fn describe(
        &mut self,
        place: &Path,
        found: &Metadata,
        target: Option<&OsStr>,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        if let Some(target) = target {
            records.push(("linkpath".to_owned(), target.as_bytes().to_vec()));
        }
        if found.mtime() >= 0 && found.mtime_nsec() != 0 {
            let time = format!("{}.{:09}", found.mtime(), found.mtime_nsec());
            records.push(("mtime".to_owned(), time.into_bytes()));
        }
        if !found.is_symlink() {
            for (name, value) in attributes(place)? {
                let name = name.into_string().map_err(|name| {
                    let message =
                        format!("the name of its attribute {} is not UTF-8", name.display());
                    io::Error::new(io::ErrorKind::InvalidData, message)
                })?;
                records.push((format!("SCHILY.xattr.{name}"), value));
            }
        }
        let records = records.iter().map(|(key, value)| (&**key, &**value));
        self.archive.append_pax_extensions(records)
    }
}

/// The extended attributes of a file. Those of the machine itself, such as SELinux labels, are left out when it is unpacked.
fn attributes(place: &Path) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let mut names = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = match llistxattr(place, &mut names[..]) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        length => length?,
    };
    names.truncate(length);
    let names = names.split(|byte| *byte == 0);
    let mut found = Vec::new();
    for name in names.filter(|name| !name.is_empty()) {
        let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
        let length = lgetxattr(place, name, &mut value[..])?;
        value.truncate(length);
        found.push((OsString::from_vec(name.to_vec()), value));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use rustix::fs::{CWD, FileType, Mode, XattrFlags, mknodat, setxattr};

    use super::*;

    /// The content and metadata that must survive packing, by path.
    fn described(folder: &Path) -> BTreeMap<PathBuf, String> {
        let mut all = BTreeMap::new();
        let mut waiting = vec![folder.to_owned()];
        while let Some(path) = waiting.pop() {
            let found = fs::symlink_metadata(&path).unwrap();
            let content = match found.file_type() {
                kind if kind.is_dir() => {
                    waiting.extend(
                        fs::read_dir(&path)
                            .unwrap()
                            .map(|entry| entry.unwrap().path()),
                    );
                    String::new()
                }
                kind if kind.is_symlink() => format!("{:?}", fs::read_link(&path).unwrap()),
                kind if kind.is_file() => format!("{:?}", fs::read(&path).unwrap()),
                kind => format!("{kind:?}"),
            };
            let attributes = if found.is_symlink() {
                Vec::new()
            } else {
                attributes(&path).unwrap()
            };
            let links = if found.is_dir() { 0 } else { found.nlink() };
            let text = format!(
                "{:o} {}:{} {}.{} {links} {attributes:?} {content}",
                found.mode(),
                found.uid(),
                found.gid(),
                found.mtime(),
                found.mtime_nsec(),
            );
            all.insert(path.strip_prefix(folder).unwrap().to_owned(), text);
        }
        all
    }

    fn moved(from: &Path, to: &Path) -> io::Result<Vec<u8>> {
        let mut packed = Vec::new();
        pack_folder(from, &mut packed)?;
        fs::create_dir(to)?;
        unpack_folder(&packed[..], to, false)?;
        Ok(packed)
    }

    #[test]
    fn a_folder_is_unchanged_after_packing_and_unpacking() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let long = format!("{}/{}", "d".repeat(120), "f".repeat(200));
        fs::create_dir_all(from.join("empty")).unwrap();
        fs::create_dir_all(from.join(&long).parent().unwrap()).unwrap();
        fs::write(from.join(&long), "far away").unwrap();
        fs::write(from.join("table"), "rows").unwrap();
        fs::write(from.join(".wh.table"), "no whiteout").unwrap();
        fs::write(from.join("a\nname"), "").unwrap();
        fs::hard_link(from.join("table"), from.join("same")).unwrap();
        symlink("../../etc//passwd", from.join("out")).unwrap();
        symlink("/".repeat(150), from.join("root")).unwrap();
        mknodat(CWD, from.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        let value = b"binary\n\0value";
        setxattr(from.join("table"), "user.a", value, XattrFlags::empty()).unwrap();
        fs::set_permissions(from.join("table"), fs::Permissions::from_mode(0o4640)).unwrap();
        chown(from.join("empty"), Some(999), Some(4_000_000_000)).unwrap();
        fs::set_permissions(&from, fs::Permissions::from_mode(0o1770)).unwrap();
        moved(&from, &to).unwrap();
        assert_eq!(described(&to), described(&from));
    }

    #[test]
    fn holes_are_kept_and_sockets_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir(&from).unwrap();
        let sparse = File::create(from.join("sparse")).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&sparse, b"end", 64 << 20).unwrap();
        mknodat(CWD, from.join("socket"), FileType::Socket, Mode::RUSR, 0).unwrap();
        let packed = moved(&from, &to).unwrap();
        assert!(packed.len() < 1 << 10, "{} bytes", packed.len());
        let found = fs::metadata(to.join("sparse")).unwrap();
        assert_eq!(found.len(), (64 << 20) + 3);
        assert!(found.blocks() < 1 << 10, "{} blocks", found.blocks());
        let content = fs::read(to.join("sparse")).unwrap();
        assert!(content.ends_with(b"\0end"));
        assert!(!to.join("socket").exists());
    }

    #[test]
    fn a_truncated_archive_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir(&from).unwrap();
        fs::write(from.join("table"), "rows".repeat(1_000)).unwrap();
        let packed = moved(&from, &to).unwrap();
        for (number, length) in [0, 20, packed.len() - 1].into_iter().enumerate() {
            let to = dir.path().join(number.to_string());
            fs::create_dir(&to).unwrap();
            let unpacked = unpack_folder(&packed[..length], &to, true);
            assert!(unpacked.is_err(), "{length} of {} bytes", packed.len());
        }
    }

    #[test]
    fn no_name_leads_out_of_the_folder() {
        let dir = tempfile::tempdir().unwrap();
        let (to, host) = (dir.path().join("to"), dir.path().join("host"));
        fs::create_dir(&to).unwrap();
        fs::create_dir(&host).unwrap();
        let mut archive = Builder::new(zstd::Encoder::new(Vec::new(), LEVEL).unwrap());
        let mut add = |path: &str, kind, target: Option<&Path>| {
            let records = [("path", path.as_bytes())];
            let target = target.map(|target| ("linkpath", target.as_os_str().as_bytes()));
            let records = records.into_iter().chain(target);
            archive.append_pax_extensions(records).unwrap();
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(0o600);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, io::empty()).unwrap();
        };
        add("link", EntryType::Symlink, Some(&host));
        add("link/file", EntryType::Regular, None);
        add("../host/file", EntryType::Regular, None);
        let packed = archive.into_inner().unwrap().finish().unwrap();
        let refused = unpack_folder(&packed[..], &to, false)
            .unwrap_err()
            .to_string();
        assert!(refused.contains("leads out"), "{refused}");
        assert_eq!(fs::read_dir(&host).unwrap().count(), 0);
    }
}
