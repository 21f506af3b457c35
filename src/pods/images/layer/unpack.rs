//! Writes the entries of an archive into a directory, in the form that overlayfs expects for a layer.
//!
//! Archives are untrusted. Every path is resolved with the layer's directory as root (`openat2`, `RESOLVE_IN_ROOT`), so
//! that links cannot lead out of it. No other process writes to the directory meanwhile.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use kagero_image_format::layer::archive::{Archive, Entry, EntryKind};
use kagero_image_format::layer::sparse::Segment;
use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, ResolveFlags, XattrFlags, chmodat, chownat, fchmod, fsetxattr,
    futimens, linkat, makedev, mkdirat, mknodat, open, openat, openat2, readlink, readlinkat,
    statat, symlinkat, unlinkat,
};
use rustix::io::Errno;

use super::LayerError;
use super::free_space::FreeSpace;
use super::metadata::{owner, set_metadata, set_metadata_of_link, set_time, to_timestamps};

/// The attribute that makes a directory opaque. If it is `y`, overlayfs hides the directory's content in lower layers.
pub(crate) const OPAQUE_ATTRIBUTE: &str = "trusted.overlay.opaque";
/// The prefix of a whiteout: the entry `.wh.name` in an archive deletes `name` from the lower layers.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// An entry with this name makes its directory opaque. Other `.wh..wh.` names come from the old aufs and are ignored.
const WHITEOUT_OPAQUE: &[u8] = b".wh..wh..opq";
const AUFS_PREFIX: &[u8] = b".wh..wh.";
const BUFFER_BYTES: usize = 128 << 10;
/// The maximum nesting depth of directories. Removing a layer needs one open file for each level.
pub(crate) const DEPTH_MAX: usize = 256;
/// The maximum number of symbolic links followed in one path, as in the kernel.
const LINKS_MAX: usize = 40;
/// The maximum total length of the directory paths that are kept in memory.
const PATH_LIST_BYTES_MAX: usize = 8 << 20;

/// What the store must remember about an unpacked layer.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LayerSummary {
    /// The total length of all files.
    pub bytes: u64,
    /// Directories that contain entries of the archive, but have no entry of their own. The empty path is the root. They
    /// are created with mode 0755 and owner root. `correction.rs` later restores their metadata from the lower layers.
    pub implicit_dirs: BTreeSet<PathBuf>,
}

/// An open directory of the layer.
struct Directory {
    fd: OwnedFd,
    /// The path relative to the layer's root, with links resolved.
    path: PathBuf,
}

struct LayerWriter {
    root: Rc<OwnedFd>,
    /// Where the layer's directory is on the disk.
    root_path: PathBuf,
    /// Caches the previous entry's directory, by its path in the archive. The next entry is usually in the same one.
    last_directory: Option<(PathBuf, Rc<Directory>)>,
    space: FreeSpace,
    buffer: Vec<u8>,
    /// The modification times of directories. They are set last, because adding a file would change them.
    directory_times: Vec<(PathBuf, (i64, u32))>,
    /// The memory used by `directory_times` and by `summary.implicit_dirs`; see [`PATH_LIST_BYTES_MAX`].
    directory_times_bytes: usize,
    implicit_dirs_bytes: usize,
    summary: LayerSummary,
}

/// Writes every entry of an archive into an empty directory that no other process uses yet.
pub(crate) fn unpack(
    archive: impl Read,
    directory: &Path,
    space: FreeSpace,
) -> Result<LayerSummary, LayerError> {
    let root_fd = open(
        directory,
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    );
    let root_fd = root_fd.map_err(|error| errno_error(directory, error))?;
    fchmod(&root_fd, Mode::from(0o755)).map_err(|error| errno_error(directory, error))?;
    let root_path = path_of(&root_fd).map_err(|error| errno_error(directory, error))?;
    let mut layer = LayerWriter {
        root: Rc::new(root_fd),
        root_path,
        last_directory: None,
        space,
        buffer: vec![0; BUFFER_BYTES],
        directory_times: Vec::new(),
        directory_times_bytes: 0,
        implicit_dirs_bytes: 0,
        summary: LayerSummary::default(),
    };
    layer.summary.implicit_dirs.insert(PathBuf::new());
    let mut archive = Archive::new(archive);
    while let Some(entry) = archive
        .next_entry()
        .map_err(|error| LayerError::from_read_error(&error))?
    {
        layer.space.consume(0)?; // counts the entry's inode, even if it has no content
        layer.write_entry(&entry, &mut archive)?;
    }
    layer.set_times()?;
    Ok(layer.summary)
}

impl LayerWriter {
    fn write_entry(
        &mut self,
        entry: &Entry,
        archive: &mut Archive<impl Read>,
    ) -> Result<(), LayerError> {
        let path = normalize_or_reject(&entry.path)?;
        let Some(name) = path.file_name() else {
            return self.set_root_metadata(entry);
        };
        let to_error = |error| errno_error(&path, error);
        let directory = self
            .ensure_directory(path.parent().unwrap_or(Path::new("")), 0)
            .map_err(to_error)?;
        let parent = &directory.fd;
        if let Some(deleted) = name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            return create_whiteout(parent, name, OsStr::from_bytes(deleted)).map_err(to_error);
        }
        match &entry.kind {
            EntryKind::File => {
                let file = self.create_file(parent, name).map_err(to_error)?;
                let size = self.copy_content(archive, &file, &path, u64::MAX)?;
                self.summary.bytes += size;
                set_metadata(entry, &file)
                    .and_then(|()| set_time(&file, entry.modified))
                    .map_err(to_error)
            }
            EntryKind::Sparse { size, segments } => {
                let file = self.create_file(parent, name).map_err(to_error)?;
                self.copy_segments(archive, &file, &path, *size, segments)?;
                set_metadata(entry, &file)
                    .and_then(|()| set_time(&file, entry.modified))
                    .map_err(to_error)
            }
            EntryKind::HardLink(to) => {
                self.make_hard_link(parent, name, &path, to)?;
                set_metadata_of_link(entry, parent, name).map_err(to_error)
            }
            EntryKind::Directory => self
                .make_directory(&directory, name, entry)
                .map_err(to_error),
            _ => self
                .make_special_file(parent, name, entry)
                .map_err(to_error),
        }
    }

    fn set_root_metadata(&mut self, entry: &Entry) -> Result<(), LayerError> {
        if entry.kind != EntryKind::Directory {
            return Err(LayerError::Broken(format!(
                "{} should be a directory",
                quoted(&entry.path)
            )));
        }
        let root = Rc::clone(&self.root);
        let result = set_metadata(entry, &root);
        self.record_dir_entry(Path::new(""), entry.modified)
            .and(result)
            .map_err(|error| errno_error(&entry.path, error))
    }

    /// Opens a directory, and creates it and its parents if they are missing. `link_count` counts the symbolic links
    /// followed so far.
    fn ensure_directory(
        &mut self,
        path: &Path,
        link_count: usize,
    ) -> rustix::io::Result<Rc<Directory>> {
        if let Some((cached_path, directory)) = &self.last_directory
            && cached_path == path
        {
            return Ok(Rc::clone(directory));
        }
        let directory = match self.open(path) {
            Err(Errno::NOENT | Errno::NOTDIR) => {
                let (parent_directory, name) =
                    path.parent().zip(path.file_name()).ok_or(Errno::NOENT)?;
                let parent_directory = self.ensure_directory(parent_directory, link_count)?;
                if let Some(target) = link_target(&parent_directory.fd, name)? {
                    if link_count == LINKS_MAX {
                        return Err(Errno::LOOP);
                    }
                    // The link points to a directory that this layer does not have yet, so create the link's target.
                    let target = normalize_in_root(&parent_directory.path.join(target));
                    return self.ensure_directory(&target, link_count + 1);
                }
                self.make_implicit_directory(&parent_directory, name)?;
                self.open(path)?
            }
            other => other?,
        };
        let directory = Rc::new(directory);
        self.last_directory = Some((path.to_owned(), Rc::clone(&directory)));
        Ok(directory)
    }

    fn make_implicit_directory(
        &mut self,
        parent_directory: &Directory,
        name: &OsStr,
    ) -> rustix::io::Result<()> {
        let parent = &parent_directory.fd;
        let make = || mkdirat(parent, name, Mode::from(0o755));
        match make() {
            Err(Errno::EXIST) if is_whiteout(parent, name)? => {
                unlinkat(parent, name, AtFlags::empty())?;
                make()?;
                make_opaque(parent, name)?;
            }
            other => other?,
        }
        // `mkdirat` applies the umask, so set the mode again.
        chmodat(parent, name, Mode::from(0o755), AtFlags::empty())?;
        let path = parent_directory.path.join(name);
        self.implicit_dirs_bytes += path.as_os_str().len();
        if self.implicit_dirs_bytes > PATH_LIST_BYTES_MAX {
            return Err(Errno::TOOBIG);
        }
        self.summary.implicit_dirs.insert(path);
        Ok(())
    }

    fn open(&self, path: &Path) -> rustix::io::Result<Directory> {
        let path = if path.as_os_str().is_empty() {
            Path::new(".")
        } else {
            path
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_XDEV;
        let fd = openat2(&*self.root, path, flags, Mode::empty(), resolve)?;
        let path = path_of(&fd)?
            .strip_prefix(&self.root_path)
            .map_err(|_| Errno::XDEV)?
            .to_owned();
        if path.components().count() > DEPTH_MAX {
            return Err(Errno::NAMETOOLONG);
        }
        Ok(Directory { fd, path })
    }

    fn create_file(&mut self, parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<File> {
        let flags =
            OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let create = || openat(parent, name, flags, Mode::from(0o600));
        let file = match create() {
            Err(Errno::EXIST) => {
                self.remove(parent, name)?;
                create()
            }
            other => other,
        };
        file.map(File::from)
    }

    /// Removes an existing file, because the later of two entries with the same name wins.
    fn remove(&mut self, parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<()> {
        self.last_directory = None; // the cached directory may be the one that is removed
        if !is_directory(parent, name)? {
            return unlinkat(parent, name, AtFlags::empty());
        }
        let path = Path::new("/proc/self/fd")
            .join(parent.as_raw_fd().to_string())
            .join(name);
        std::fs::remove_dir_all(path)
            .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
    }

    /// Copies at most `length` bytes of an entry's content. Returns the number of bytes copied.
    fn copy_content(
        &mut self,
        from: &mut impl Read,
        mut to: &File,
        path: &Path,
        length: u64,
    ) -> Result<u64, LayerError> {
        let (mut from, mut copied) = (from.take(length), 0);
        loop {
            let bytes_read = match from.read(&mut self.buffer) {
                Ok(0) => return Ok(copied),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                other => other.map_err(|error| LayerError::from_read_error(&error))?,
            };
            self.space.consume(bytes_read as u64)?;
            to.write_all(&self.buffer[..bytes_read])
                .map_err(|error| write_error(path, &error))?;
            copied += bytes_read as u64;
        }
    }

    fn copy_segments(
        &mut self,
        from: &mut impl Read,
        mut to: &File,
        path: &Path,
        size: u64,
        segments: &[Segment],
    ) -> Result<(), LayerError> {
        // The disk must have room for a sparse file's full size, because a later copy of the file may have no holes.
        if size > self.space.free_bytes() {
            return Err(LayerError::Full(format!(
                "{} is a sparse file with a full size of {size} bytes",
                quoted(path)
            )));
        }
        let to_error = |error| write_error(path, &error);
        for Segment { offset, length } in segments {
            to.seek(SeekFrom::Start(*offset)).map_err(to_error)?;
            self.summary.bytes += self.copy_content(from, to, path, *length)?;
        }
        to.set_len(size).map_err(to_error)
    }

    fn make_hard_link(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        path: &Path,
        to: &Path,
    ) -> Result<(), LayerError> {
        let to = normalize_or_reject(to)?;
        if to == path {
            return Ok(());
        }
        // The kernel returns EPERM for a hard link to a directory, even if the caller is root.
        let to_error = |error| match error {
            Errno::PERM => errno_error(path, Errno::ISDIR),
            error => errno_error(path, error),
        };
        let Some(target_name) = to.file_name() else {
            return Err(to_error(Errno::ISDIR));
        };
        // Do not create the target's directory. If the directory is missing, the archive is broken.
        let directory = self
            .open(to.parent().unwrap_or(Path::new("")))
            .map_err(to_error)?;
        let link = || linkat(&directory.fd, target_name, parent, name, AtFlags::empty());
        match link() {
            Err(Errno::EXIST) => self
                .remove(parent, name)
                .and_then(|()| link())
                .map_err(to_error),
            Err(Errno::NOENT) => {
                let reason = format!(
                    "{} is a link to {}, which the layer does not have",
                    quoted(path),
                    quoted(&to)
                );
                Err(LayerError::Broken(reason))
            }
            other => other.map_err(to_error),
        }
    }

    fn make_directory(
        &mut self,
        parent_directory: &Directory,
        name: &OsStr,
        entry: &Entry,
    ) -> rustix::io::Result<()> {
        let parent = &parent_directory.fd;
        let make = || mkdirat(parent, name, Mode::from(0o755));
        match make() {
            Err(Errno::EXIST) if !is_directory(parent, name)? => {
                let was_whited_out = is_whiteout(parent, name)?;
                self.remove(parent, name)?;
                make()?;
                if was_whited_out {
                    make_opaque(parent, name)?;
                }
            }
            Err(Errno::EXIST) => {}
            other => other?,
        }
        set_metadata(entry, &open_directory(parent, name)?)?;
        self.record_dir_entry(&parent_directory.path.join(name), entry.modified)
    }

    /// Records that the archive has its own entry for this directory.
    fn record_dir_entry(&mut self, path: &Path, modified: (i64, u32)) -> rustix::io::Result<()> {
        if self.summary.implicit_dirs.remove(path) {
            self.implicit_dirs_bytes = self
                .implicit_dirs_bytes
                .saturating_sub(path.as_os_str().len());
        }
        self.directory_times_bytes += path.as_os_str().len() + size_of::<(PathBuf, (i64, u32))>();
        self.directory_times.push((path.to_owned(), modified));
        if self.directory_times_bytes > PATH_LIST_BYTES_MAX {
            // Set the times of all directories now, to limit the memory use. Directories that get more files later will
            // have a wrong time.
            return self.set_times_of_directories();
        }
        Ok(())
    }

    fn set_times(&mut self) -> Result<(), LayerError> {
        self.set_times_of_directories()
            .map_err(|error| errno_error(Path::new("."), error))
    }

    fn set_times_of_directories(&mut self) -> rustix::io::Result<()> {
        self.directory_times_bytes = 0;
        for (path, modified) in std::mem::take(&mut self.directory_times) {
            match self.open(&path) {
                // A later entry has replaced the directory.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                directory => futimens(&directory?.fd, &to_timestamps(modified))?,
            }
        }
        Ok(())
    }

    fn make_special_file(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &Entry,
    ) -> rustix::io::Result<()> {
        let mknod = |kind, major, minor| {
            mknodat(parent, name, kind, Mode::from(0o600), makedev(major, minor))
        };
        let make = || match &entry.kind {
            EntryKind::Symlink(to) => symlinkat(to.as_os_str(), parent, name),
            EntryKind::CharacterDevice(major, minor) => {
                mknod(FileType::CharacterDevice, *major, *minor)
            }
            EntryKind::BlockDevice(major, minor) => mknod(FileType::BlockDevice, *major, *minor),
            _ => mknod(FileType::Fifo, 0, 0),
        };
        match make() {
            Err(Errno::EXIST) => self.remove(parent, name).and_then(|()| make())?,
            other => other?,
        }
        let (uid, gid) = owner(entry)?;
        chownat(
            parent,
            name,
            Some(uid),
            Some(gid),
            AtFlags::SYMLINK_NOFOLLOW,
        )?;
        if !matches!(entry.kind, EntryKind::Symlink(_)) {
            chmodat(parent, name, Mode::from(entry.mode), AtFlags::empty())?;
        }
        rustix::fs::utimensat(
            parent,
            name,
            &to_timestamps(entry.modified),
            AtFlags::SYMLINK_NOFOLLOW,
        )
    }
}

/// Removes `.` and `..` from a link's target. As in a container, `..` at the root stays at the root.
fn normalize_in_root(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir => {
                normalized.pop();
            }
            _ => {}
        }
    }
    normalized
}

/// Returns an entry's path relative to the layer's root, without `.` and `..`. Fails if the path leaves the layer.
fn normalize_or_reject(path: &Path) -> Result<PathBuf, LayerError> {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir if !normalized.pop() => {
                return Err(LayerError::Broken(format!(
                    "the path {} leads out of the layer",
                    quoted(path)
                )));
            }
            _ => {}
        }
    }
    Ok(normalized)
}

/// Where an open directory is on the disk.
fn path_of(directory: &OwnedFd) -> rustix::io::Result<PathBuf> {
    let link = format!("/proc/self/fd/{}", directory.as_raw_fd());
    let path = readlink(link, Vec::new())?;
    Ok(PathBuf::from(OsString::from_vec(path.into_bytes())))
}

/// Returns the target of a symbolic link, or `None` if `name` is missing or is not a symbolic link.
fn link_target(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<Option<PathBuf>> {
    match readlinkat(parent, name, Vec::new()) {
        Ok(target) => Ok(Some(PathBuf::from(OsString::from_vec(target.into_bytes())))),
        Err(Errno::INVAL | Errno::NOENT) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Creates a whiteout, which in overlayfs is a character device with the number 0. It hides only files of lower layers.
fn create_whiteout(parent: &OwnedFd, name: &OsStr, deleted: &OsStr) -> rustix::io::Result<()> {
    if name.as_bytes() == WHITEOUT_OPAQUE {
        return fsetxattr(parent, OPAQUE_ATTRIBUTE, b"y", XattrFlags::empty());
    }
    if name.as_bytes().starts_with(AUFS_PREFIX) {
        return Ok(());
    }
    if matches!(deleted.as_bytes(), b"" | b"." | b"..") {
        return Err(Errno::INVAL);
    }
    match mknodat(parent, deleted, FileType::CharacterDevice, Mode::empty(), 0) {
        Err(Errno::EXIST) if is_directory(parent, deleted)? => make_opaque(parent, deleted),
        Err(Errno::EXIST) => Ok(()),
        other => other,
    }
}

fn open_directory(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    openat(parent, name, flags, Mode::empty())
}

fn make_opaque(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<()> {
    fsetxattr(
        open_directory(parent, name)?,
        OPAQUE_ATTRIBUTE,
        b"y",
        XattrFlags::empty(),
    )
}

fn is_directory(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<bool> {
    let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
}

fn is_whiteout(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<bool> {
    let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0)
}

/// A path, quoted and escaped for messages, because the archive may contain any characters.
fn quoted(path: &Path) -> String {
    format!("{:?}", path.to_string_lossy())
}

fn errno_error(path: &Path, error: Errno) -> LayerError {
    let display_path: OsString = if path.as_os_str().is_empty() {
        "/".into()
    } else {
        path.into()
    };
    write_error(Path::new(&display_path), &error.into())
}

/// Classifies a write error: a full disk, another disk error, or a broken or hostile archive.
fn write_error(path: &Path, error: &io::Error) -> LayerError {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    let text = format!("{}: {error}", quoted(path));
    match (error.kind(), Errno::from_io_error(error)) {
        (StorageFull | QuotaExceeded | FileTooLarge, _) => LayerError::Full(text),
        (
            _,
            Some(
                Errno::PERM
                | Errno::ACCESS
                | Errno::ROFS
                | Errno::IO
                | Errno::NOTSUP
                | Errno::MFILE,
            ),
        ) => LayerError::Disk(text),
        _ => LayerError::Broken(text),
    }
}
