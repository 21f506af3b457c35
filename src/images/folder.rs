//! Packs a folder into one compressed archive and unpacks it again. This is used to move and to back up volumes.
//!
//! The archive is a zstd-compressed tar stream. It keeps owners, modes, times, extended attributes, hard and symbolic
//! links, and the holes of sparse files. Sockets and devices are left out: they hold no data, and programs recreate them.
//!
//! Packing and unpacking block, so run them on a separate thread.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, lgetxattr, llistxattr, open, openat};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

use crate::layer::{FreeSpace, unpack_uncompressed};

/// How deep the directories of a folder may be nested, so that it can be unpacked.
pub const FOLDER_DEPTH_MAX: usize = crate::layer::DEPTH_MAX;
/// zstd's fastest regular level, because the archive must be sent to the other machine within seconds.
const COMPRESSION_LEVEL: i32 = 1;
/// Linux's limit for the list of extended attribute names, and for one value.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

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
    let to_io_error = |error: crate::layer::LayerError| io::Error::other(error.to_string());
    let mut decoder = zstd::Decoder::with_buffer(reader)?;
    let space = if may_fill_disk {
        FreeSpace::unlimited()
    } else {
        FreeSpace::of(destination).map_err(to_io_error)?
    };
    // Whiteouts (`.wh.*` entries that delete files) exist only in image layers. In a volume, they are ordinary files.
    let has_whiteouts = false;
    unpack_uncompressed(&mut decoder, destination, space, has_whiteouts).map_err(to_io_error)?;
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
        let parent = self.open_dir(path.parent().unwrap_or(path))?;
        let full_path = path_of(&parent).join(path.file_name().unwrap_or(OsStr::new(".")));
        let metadata = fs::symlink_metadata(&full_path)?;
        let kind = metadata.file_type();
        if kind.is_dir() {
            self.append_pax_header(&full_path, &metadata, None)?;
            self.add_entry_without_content(path, &metadata, EntryType::Directory)?;
            let entries = fs::read_dir(path_of(&self.open_dir(path)?))?;
            return entries
                .map(|entry| Ok(path.join(entry?.file_name())))
                .collect();
        }
        if kind.is_socket() || kind.is_block_device() || kind.is_char_device() {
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
        } else if kind.is_fifo() {
            self.append_pax_header(&full_path, &metadata, None)?;
            self.add_entry_without_content(path, &metadata, EntryType::Fifo)?;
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

    /// Opens a directory of the folder, and fails if any part of `path` is a symbolic link.
    fn open_dir(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut dir = open(self.folder, flags, Mode::empty())?;
        for name in path {
            dir = openat(&dir, name, flags | OFlags::NOFOLLOW, Mode::empty())?;
        }
        Ok(dir)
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
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Writes the metadata that does not fit in the next entry's header: link target, exact time and attributes.
    fn append_pax_header(
        &mut self,
        full_path: &Path,
        metadata: &Metadata,
        target: Option<&OsStr>,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        if let Some(target) = target {
            records.push(("linkpath".to_owned(), target.as_bytes().to_vec()));
        }
        if metadata.mtime() >= 0 && metadata.mtime_nsec() != 0 {
            let time = format!("{}.{:09}", metadata.mtime(), metadata.mtime_nsec());
            records.push(("mtime".to_owned(), time.into_bytes()));
        }
        if !metadata.is_symlink() {
            for (name, value) in read_xattrs(full_path)? {
                records.push((format!("SCHILY.xattr.{name}"), value));
            }
        }
        let records = records.iter().map(|(key, value)| (&**key, &**value));
        self.archive.append_pax_extensions(records)
    }
}

/// A path that leads to an open file or directory, wherever that is moved.
pub fn path_of(dir: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", dir.as_raw_fd()).into()
}

/// Reads all extended attributes of a file. Machine-specific attributes, such as SELinux labels, are dropped later,
/// during unpacking.
pub fn read_xattrs(full_path: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    // Most files have none, and need no large buffer.
    if let Ok(0) | Err(Errno::NOTSUP) = llistxattr(full_path, &mut [0_u8; 1][..]) {
        return Ok(Vec::new());
    }
    let mut names = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = llistxattr(full_path, &mut names[..])?;
    names.truncate(length);
    let names = names.split(|byte| *byte == 0);
    let mut attributes = Vec::new();
    for name in names.filter(|name| !name.is_empty()) {
        let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
        let length = lgetxattr(full_path, name, &mut value[..])?;
        let name = str::from_utf8(name).map_err(|_| {
            let name = OsStr::from_bytes(name).display();
            let message = format!("the name of its attribute {name} is not UTF-8");
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?;
        attributes.push((name.to_owned(), value[..length].to_vec()));
    }
    Ok(attributes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use rustix::fs::{CWD, FileType, XattrFlags, mknodat, setxattr};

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
                kind => format!("{kind:?}"),
            };
            let attributes = if metadata.is_symlink() {
                Vec::new()
            } else {
                read_xattrs(&path).unwrap()
            };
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
        setxattr(source.join("table"), "user.a", value, XattrFlags::empty()).unwrap();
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
