//! Opens paths inside a volume that pods write to. A symbolic link may point to another place in the volume, but not
//! outside the volume. The kernel enforces this rule during the lookup (openat2(2), `RESOLVE_BENEATH`).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// The maximum number of tries for a lookup. A concurrent rename can make a lookup fail with `EAGAIN`, and openat2(2)
/// advises to try again.
const TRIES_MAX: usize = 16;

/// The real path, without symbolic links, of `relative_path` in the volume at `root`. Missing directories are created
/// with `mode`.
pub(super) fn resolve(root: &Path, relative_path: &str, mode: u32) -> io::Result<PathBuf> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty())?;
    let opened = match open_beneath(&root, Path::new(relative_path)) {
        Err(Errno::NOENT) => make_dirs_beneath(&root, relative_path, mode),
        opened => opened.map_err(io::Error::from),
    };
    let opened = opened.map_err(|error| sub_path_error(error, relative_path))?;
    std::fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd()))
}

/// Opens the file `relative_path` for reading, and fails if the path leads out of `root`. Never blocks, not even for a
/// FIFO.
pub fn open_file(root: &Path, relative_path: &Path) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty())?;
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = rustix::fs::openat2(
        &root,
        relative_path,
        flags,
        Mode::empty(),
        ResolveFlags::BENEATH,
    )?;
    Ok(file.into())
}

/// Creates an empty file at `relative_path` below `root`, unless something exists there. Missing directories get the
/// mode of `root`.
pub fn make_file(root: &Path, relative_path: &Path, mode: u32) -> io::Result<()> {
    let dirs_mode = std::fs::metadata(root)?.permissions().mode() & 0o7777;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty())?;
    let (dir, name) = (relative_path.parent(), relative_path.file_name());
    let name = name.ok_or(io::ErrorKind::InvalidFilename)?;
    let dir = dir.map_or_default(Path::to_string_lossy);
    let dir = make_dirs_beneath(&root, &dir, dirs_mode)?;
    // With `EXCL`, an existing symbolic link is not followed.
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    match rustix::fs::openat(dir, name, flags, Mode::RUSR | Mode::WUSR) {
        Err(Errno::EXIST) => Ok(()),
        // Set the mode explicitly, because the umask of this process would remove some of its bits.
        opened => Ok(rustix::fs::fchmod(opened?, Mode::from_raw_mode(mode))?),
    }
}

/// Whether nothing exists at `relative_path` below `root`. False if the path leads out of `root`.
pub(super) fn is_missing(root: &Path, relative_path: &Path) -> io::Result<bool> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty())?;
    match open_beneath(&root, relative_path) {
        Err(Errno::NOENT) => Ok(true),
        Ok(_) | Err(Errno::XDEV) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn open_beneath(root: &OwnedFd, path: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let mut tries = 1;
    loop {
        match rustix::fs::openat2(root, path, flags, Mode::empty(), ResolveFlags::BENEATH) {
            Err(Errno::AGAIN) if tries < TRIES_MAX => tries += 1,
            opened => return opened,
        }
    }
}

/// Walks down the path and creates missing directories. Each directory is created through the open file descriptor of
/// its parent. Returns the last directory.
fn make_dirs_beneath(root: &OwnedFd, relative_path: &str, mode: u32) -> io::Result<OwnedFd> {
    let mut path = PathBuf::new();
    let mut dir = root.try_clone()?;
    for part in Path::new(relative_path).components() {
        let Component::Normal(name) = part else {
            continue;
        };
        path.push(name);
        dir = match open_beneath(root, &path) {
            Err(Errno::NOENT) => make_dir_in(&dir, Path::new(name), mode)?,
            opened => opened?,
        };
    }
    Ok(dir)
}

fn make_dir_in(dir: &OwnedFd, name: &Path, mode: u32) -> io::Result<OwnedFd> {
    rustix::fs::mkdirat(dir, name, Mode::RWXU)?;
    // A pod may have replaced the new directory with a symbolic link. `NOFOLLOW` refuses such a link.
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let new_dir = rustix::fs::openat(dir, name, flags, Mode::empty())?;
    // Set the mode explicitly, because the umask of this process would remove some of its bits.
    rustix::fs::fchmod(&new_dir, Mode::from_raw_mode(mode))?;
    Ok(new_dir)
}

fn sub_path_error(error: io::Error, relative_path: &str) -> io::Error {
    let reason = match Errno::from_io_error(&error) {
        Some(Errno::XDEV) => "a symbolic link leads out of its volume".to_owned(),
        Some(Errno::NOSYS) => "a safe lookup needs Linux 5.6 or newer".to_owned(),
        _ => error.to_string(),
    };
    io::Error::new(error.kind(), format!("subPath {relative_path:?}: {reason}"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_link_cannot_lead_out_of_its_volume() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let (root, host) = (dir.join("volume"), dir.join("host"));
        fs::create_dir_all(root.join("a/real")).unwrap();
        fs::create_dir(&host).unwrap();
        fs::write(root.join("file"), "").unwrap();
        for (target, link) in [
            (host.to_str().unwrap(), "absolute"),
            ("../host", "up"),
            ("a/real", "within"),
            ("nowhere", "dangling"),
            ("/proc/self/root", "magic"),
        ] {
            symlink(target, root.join(link)).unwrap();
        }
        let lookup = |relative_path: &str| resolve(&root, relative_path, 0o750);
        assert_eq!(lookup("within").unwrap(), root.join("a/real"));
        assert_eq!(lookup("file").unwrap(), root.join("file"));
        assert_eq!(
            lookup("within/./new//b").unwrap(),
            root.join("a/real/new/b")
        );
        let metadata = fs::metadata(root.join("a/real/new/b")).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o7777, 0o750);
        for bad_path in [
            "absolute",
            "absolute/new",
            "up",
            "up/new",
            "magic",
            "magic/etc",
            "dangling",
        ] {
            let error = lookup(bad_path).unwrap_err().to_string();
            assert!(error.contains(bad_path), "{error}");
        }
        assert!(lookup("up").unwrap_err().to_string().contains("leads out"));
        assert_eq!(
            fs::read_dir(&host).unwrap().count(),
            0,
            "nothing should be created outside the volume"
        );
        assert!(!root.join("nowhere").exists());
    }
}
