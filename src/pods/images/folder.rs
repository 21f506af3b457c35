//! Packs a folder into one compressed archive and unpacks it again. This is used to move and to back up volumes.
//!
//! The archive is a zstd-compressed tar stream. It keeps owners, modes, times, extended attributes, hard and symbolic
//! links, devices, and the holes of sparse files. Sockets are left out: programs recreate them.
//!
//! Packing and unpacking block, so run them on a separate thread.

mod metadata;
mod unpack;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

pub use metadata::{metadata_records, read_xattrs};
use rustix::fs::{Mode, OFlags, major, minor, open, openat};
use tar::{Builder, EntryType, Header};
pub use unpack::check_packed_entry;

use crate::layer::FreeSpace;

/// How deep the directories of a folder may be nested, so that it can be unpacked.
pub const FOLDER_DEPTH_MAX: usize = 256;
/// zstd's fastest regular level, because the archive must be sent to the other machine within seconds.
const COMPRESSION_LEVEL: i32 = 1;
/// Linux's limit for the name of a file or an attribute.
const NAME_BYTES_MAX: usize = 255;

/// Writes an archive of everything in a folder. If the folder changes meanwhile, the archive is inconsistent, but it
/// never holds a file from outside the folder.
pub fn pack_folder(folder: &Path, writer: impl Write) -> io::Result<()> {
    let mut packer = Packer {
        folder,
        archive: Builder::new(zstd::Encoder::new(writer, COMPRESSION_LEVEL)?),
        hard_links: BTreeMap::new(),
    };
    let mut pending = vec![PathBuf::from(".")];
    while let Some(path) = pending.pop() {
        let children = packer.add(&path).map_err(|error| {
            let message = format!("cannot pack {}: {error}", path.display());
            io::Error::new(error.kind(), message)
        })?;
        pending.extend(children);
    }
    packer.archive.into_inner()?.finish()?.flush()
}

/// Unpacks an archive from [`pack_folder`] into an empty folder, and syncs the folder to the disk. Fails if the archive
/// is truncated or the disk is too small. After a failure the folder is unusable. Unpacking normally leaves some of the
/// disk free. Set `may_fill_disk` if nothing else uses that disk.
pub fn unpack_folder(
    reader: impl BufRead,
    destination: &Path,
    may_fill_disk: bool,
) -> io::Result<()> {
    let mut decoder = zstd::Decoder::with_buffer(reader)?;
    let space = if may_fill_disk {
        FreeSpace::unlimited()
    } else {
        FreeSpace::of(destination).map_err(io::Error::other)?
    };
    unpack::unpack(&mut decoder, destination, space)?;
    // Read the stream to its end, to detect truncation.
    io::copy(&mut decoder, &mut io::sink())?;
    rustix::fs::syncfs(File::open(destination)?)?;
    Ok(())
}

struct Packer<'a, W: Write> {
    folder: &'a Path,
    archive: Builder<W>,
    /// For each file with several hard links, the path under which it was first packed. The key is (device, inode).
    hard_links: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<'_, W> {
    /// Adds one file or directory to the archive. For a directory, returns the paths of its children.
    fn add(&mut self, path: &Path) -> io::Result<Vec<PathBuf>> {
        // A container may replace any directory with a link at any time. So the parent is opened without following
        // links, and no call below follows the last name.
        let parent = open_below(self.folder, path.parent().unwrap_or(path))?;
        let full_path = path_of(&parent).join(path.file_name().unwrap_or(OsStr::new(".")));
        let metadata = fs::symlink_metadata(&full_path)?;
        let kind = metadata.file_type();
        if kind.is_dir() {
            if path.iter().skip(1).count() > FOLDER_DEPTH_MAX {
                return Err(io::Error::other(
                    "it is nested too deeply to be restored: move or remove it",
                ));
            }
            self.append_pax_header(&full_path, &metadata, None)?;
            self.add_entry_without_content(path, &metadata, EntryType::Directory)?;
            let entries = fs::read_dir(path_of(&open_below(self.folder, path)?))?;
            return entries
                .map(|entry| Ok(path.join(entry?.file_name())))
                .collect();
        }
        if kind.is_socket() {
            return Ok(Vec::new());
        }
        if metadata.nlink() > 1 {
            let inode = (metadata.dev(), metadata.ino());
            if let Some(first_path) = self.hard_links.get(&inode).cloned() {
                self.append_pax_header(&full_path, &metadata, Some(first_path.as_os_str()))?;
                self.add_entry_without_content(path, &metadata, EntryType::Link)?;
                return Ok(Vec::new());
            }
            self.hard_links.insert(inode, path.to_owned());
        }
        if kind.is_symlink() {
            let target = fs::read_link(&full_path)?;
            self.append_pax_header(&full_path, &metadata, Some(target.as_os_str()))?;
            self.add_entry_without_content(path, &metadata, EntryType::Symlink)?;
        } else if !kind.is_file() {
            let kind = match kind {
                kind if kind.is_char_device() => EntryType::Char,
                kind if kind.is_block_device() => EntryType::Block,
                _ => EntryType::Fifo,
            };
            self.append_pax_header(&full_path, &metadata, None)?;
            self.add_entry_without_content(path, &metadata, kind)?;
        } else {
            let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let mut file = File::from(open(&full_path, flags, Mode::empty())?);
            if !file.metadata()?.is_file() {
                return Err(io::Error::other("it was replaced meanwhile"));
            }
            self.append_pax_header(&full_path, &metadata, None)?;
            self.archive.append_file(path, &mut file)?;
        }
        Ok(Vec::new())
    }

    fn add_entry_without_content(
        &mut self,
        path: &Path,
        metadata: &Metadata,
        kind: EntryType,
    ) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_metadata(metadata);
        header.set_entry_type(kind);
        header.set_size(0);
        header.set_device_major(major(metadata.rdev()))?;
        header.set_device_minor(minor(metadata.rdev()))?;
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Writes the metadata that does not fit in the next entry's header: link target, exact time and attributes.
    fn append_pax_header(
        &mut self,
        full_path: &Path,
        metadata: &Metadata,
        target: Option<&OsStr>,
    ) -> io::Result<()> {
        let mtime =
            i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec());
        let attributes = read_xattrs(full_path)?;
        let attributes = attributes.iter().map(|(name, value)| (&**name, &**value));
        let mut records = metadata_records(mtime, attributes);
        if let Some(target) = target {
            records.push(("linkpath".to_owned(), target.as_bytes().to_vec()));
        }
        let records = records.iter().map(|(key, value)| (&**key, &**value));
        self.archive.append_pax_extensions(records)
    }
}

/// A path that leads to an open file or directory, wherever that is moved.
pub fn path_of(dir: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", dir.as_raw_fd()).into()
}

/// Opens a directory of the folder, and fails if any part of `path` is a symbolic link.
fn open_below(folder: &Path, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut dir = open(folder, flags, Mode::empty())?;
    for name in path {
        dir = openat(&dir, name, flags | OFlags::NOFOLLOW, Mode::empty())?;
    }
    Ok(dir)
}

fn is_name(name: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(&0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use rustix::fs::{CWD, FileType, XattrFlags, lsetxattr, makedev, mknodat};

    use super::*;

    #[test]
    fn a_directory_that_becomes_a_link_while_it_is_packed_is_not_followed() {
        let [folder, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let inner = folder.path().join("inner");
        fs::create_dir(&inner).unwrap();
        fs::write(inner.join("file"), "ours").unwrap();
        fs::write(outside.path().join("file"), "not ours").unwrap();
        let mut packer = Packer {
            folder: folder.path(),
            archive: Builder::new(Vec::new()),
            hard_links: BTreeMap::new(),
        };
        let children = packer.add(Path::new("./inner")).unwrap();
        fs::remove_dir_all(&inner).unwrap();
        symlink(outside.path(), &inner).unwrap();
        let error = packer.add(&children[0]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotADirectory);
    }

    /// Describes each file in a folder: the content and metadata that must survive packing.
    fn describe_files(folder: &Path) -> BTreeMap<PathBuf, String> {
        let mut descriptions = BTreeMap::new();
        let mut pending = vec![folder.to_owned()];
        while let Some(path) = pending.pop() {
            let metadata = fs::symlink_metadata(&path).unwrap();
            let content = match metadata.file_type() {
                kind if kind.is_dir() => {
                    pending.extend(
                        fs::read_dir(&path)
                            .unwrap()
                            .map(|entry| entry.unwrap().path()),
                    );
                    String::new()
                }
                kind if kind.is_symlink() => format!("{:?}", fs::read_link(&path).unwrap()),
                kind if kind.is_file() => format!("{:?}", fs::read(&path).unwrap()),
                _ => metadata.rdev().to_string(),
            };
            let mut attributes = read_xattrs(&path).unwrap();
            attributes.sort();
            let link_count = if metadata.is_dir() {
                0
            } else {
                metadata.nlink()
            };
            let text = format!(
                "{:o} {}:{} {}.{} {link_count} {attributes:?} {content}",
                metadata.mode(),
                metadata.uid(),
                metadata.gid(),
                metadata.mtime(),
                metadata.mtime_nsec(),
            );
            descriptions.insert(path.strip_prefix(folder).unwrap().to_owned(), text);
        }
        descriptions
    }

    fn pack_and_unpack(source: &Path, destination: &Path) -> io::Result<Vec<u8>> {
        let mut packed = Vec::new();
        pack_folder(source, &mut packed)?;
        fs::create_dir(destination)?;
        let may_fill_disk = false;
        unpack_folder(&packed[..], destination, may_fill_disk)?;
        Ok(packed)
    }

    #[test]
    fn a_folder_is_unchanged_after_packing_and_unpacking() {
        let dir = tempfile::tempdir().unwrap();
        let (source, destination) = (dir.path().join("from"), dir.path().join("to"));
        let long_path = format!("{}/{}", "d".repeat(120), "f".repeat(200));
        fs::create_dir_all(source.join("empty")).unwrap();
        fs::create_dir_all(source.join(&long_path).parent().unwrap()).unwrap();
        fs::write(source.join(&long_path), "far away").unwrap();
        fs::write(source.join("table"), "rows").unwrap();
        fs::write(source.join(".wh.table"), "an ordinary file, not a whiteout").unwrap();
        fs::write(source.join("a\nname"), "").unwrap();
        fs::hard_link(source.join("table"), source.join("same")).unwrap();
        symlink("../../etc//passwd", source.join("out")).unwrap();
        symlink("/".repeat(150), source.join("root")).unwrap();
        mknodat(CWD, source.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        let value = b"binary\n\0value";
        let set = |path: &Path, name: &str, value: &[u8]| {
            lsetxattr(path, name, value, XattrFlags::empty()).unwrap();
        };
        for name in ["user.a", "user.a=b", "user.overlay.origin", "trusted.a"] {
            set(&source.join("table"), name, value);
        }
        for (name, device) in [("whiteout", 0), ("device", makedev(4_000, 70_000))] {
            let kind = FileType::CharacterDevice;
            mknodat(CWD, source.join(name), kind, Mode::RUSR, device).unwrap();
        }
        for name in ["out", "pipe", "empty"] {
            set(&source.join(name), "trusted.overlay.opaque", b"y");
        }
        // The owner, user 7, the group, the mask and others may all read. Files that exist already do not get it.
        let rules = [1, 2, 4, 16, 32].map(|tag| [tag, 0, 4, 0, 7, 0, 0, 0]);
        let acl = [&[2, 0, 0, 0], rules.as_flattened()].concat();
        for directory in [dir.path(), &source.join("d".repeat(120))] {
            set(directory, "system.posix_acl_default", &acl);
        }
        set(&source.join("a\nname"), "system.posix_acl_access", &acl);
        let early = std::time::UNIX_EPOCH - std::time::Duration::from_millis(1_250);
        let table = File::open(source.join("table")).unwrap();
        table.set_modified(early).unwrap();
        fs::set_permissions(source.join("table"), fs::Permissions::from_mode(0o4640)).unwrap();
        chown(source.join("empty"), Some(999), Some(4_000_000_000)).unwrap();
        fs::set_permissions(&source, fs::Permissions::from_mode(0o1770)).unwrap();
        pack_and_unpack(&source, &destination).unwrap();
        assert_eq!(describe_files(&destination), describe_files(&source));
    }

    #[test]
    fn holes_are_kept_and_sockets_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let (source, destination) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir(&source).unwrap();
        let sparse = File::create(source.join("sparse")).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&sparse, b"end", 64 << 20).unwrap();
        mknodat(CWD, source.join("socket"), FileType::Socket, Mode::RUSR, 0).unwrap();
        let packed = pack_and_unpack(&source, &destination).unwrap();
        assert!(packed.len() < 1 << 10, "{} bytes", packed.len());
        let metadata = fs::metadata(destination.join("sparse")).unwrap();
        assert_eq!(metadata.len(), (64 << 20) + 3);
        assert!(metadata.blocks() < 1 << 10, "{} blocks", metadata.blocks());
        let content = fs::read(destination.join("sparse")).unwrap();
        assert!(content.ends_with(b"\0end"));
        assert!(!destination.join("socket").exists());
        // Holes need no room.
        sparse.set_len(8 << 40).unwrap();
        pack_and_unpack(&source, &dir.path().join("large")).unwrap();
    }

    #[test]
    fn a_truncated_archive_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (source, destination) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir(&source).unwrap();
        fs::write(source.join("table"), "rows".repeat(1_000)).unwrap();
        let packed = pack_and_unpack(&source, &destination).unwrap();
        for (number, length) in [0, 20, packed.len() - 1].into_iter().enumerate() {
            let destination = dir.path().join(number.to_string());
            fs::create_dir(&destination).unwrap();
            let may_fill_disk = true;
            let result = unpack_folder(&packed[..length], &destination, may_fill_disk);
            assert!(result.is_err(), "{length} of {} bytes", packed.len());
        }
    }

    #[test]
    fn an_entry_that_no_disk_can_take_fails_the_check() {
        let check = |key: &str, value: &[u8]| {
            let mut archive = Builder::new(Vec::new());
            let records = [("path", &b"./file"[..]), (key, value)];
            archive.append_pax_extensions(records).unwrap();
            let mut header = Header::new_gnu();
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, io::empty()).unwrap();
            check_packed_entry(archive.get_ref())
        };
        check("SCHILY.xattr.user.a", &vec![1; 64 << 10]).unwrap();
        check("SCHILY.xattr.user.a", &vec![1; 65 << 10]).unwrap_err();
        check("comment", &vec![1; 1 << 20]).unwrap_err();
        check("path", &[b'a'; 256]).unwrap_err();
        check("path", b"a/../b").unwrap_err();
        check("uid", b"4294967295").unwrap_err();
    }

    #[test]
    fn no_entry_is_unpacked_outside_the_folder() {
        let dir = tempfile::tempdir().unwrap();
        let (destination, host) = (dir.path().join("to"), dir.path().join("host"));
        fs::create_dir(&destination).unwrap();
        fs::create_dir(&host).unwrap();
        let mut archive = Builder::new(zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL).unwrap());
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
        let may_fill_disk = false;
        let error = unpack_folder(&packed[..], &destination, may_fill_disk)
            .unwrap_err()
            .to_string();
        assert!(error.contains("leads out"), "{error}");
        assert_eq!(fs::read_dir(&host).unwrap().count(), 0);
    }
}
