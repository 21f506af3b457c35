//! Makes the mount points for mounts inside a read-only volume, such as a Secret inside a ConfigMap. A runtime cannot
//! make them, because it sees the volume read-only.
//!
//! The kernel detaches a container's mount when the host removes or replaces its mount point. So each volume has a list
//! of the files that are mount points, and updates of the volume keep these files.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use super::{Mount, MountSource, VolumeStore, beneath, files};

/// The type of tmpfs in `statfs`.
const TMPFS_MAGIC: u64 = 0x0102_1994;

impl VolumeStore {
    /// Makes the mount points that a container with these `mounts` needs in read-only volumes. Changes only volumes that
    /// end with the pod: a read-only claim, file server or host path is never written to.
    pub fn make_mount_points(&self, uid: &str, mounts: &[Mount]) -> io::Result<()> {
        for inner in mounts {
            let Some((outer, rest)) = enclosing_mount(inner, mounts) else {
                continue;
            };
            let (MountSource::Volume(name), true) = (&outer.source, outer.read_only) else {
                continue;
            };
            let path = Path::new(&outer.sub_path).join(rest);
            let made = self.make_mount_point(uid, inner, &self.path(uid, name), &path);
            made.map_err(|error| {
                let target = &inner.target;
                let text = format!("cannot mount {target} inside volume {name}: {error}");
                io::Error::new(error.kind(), text)
            })?;
        }
        Ok(())
    }

    /// Makes the mount point for `mount` at `path` in the volume at `root`.
    fn make_mount_point(
        &self,
        uid: &str,
        mount: &Mount,
        root: &Path,
        path: &Path,
    ) -> io::Result<()> {
        let volume = fs::metadata(root)?;
        let is_on_file_server = volume.dev() != fs::metadata(root.join(".."))?.dev()
            && rustix::fs::statfs(root)?.f_type as u64 != TMPFS_MAGIC;
        if is_on_file_server
            || path.is_absolute()
            || path.components().any(|part| part == Component::ParentDir)
        {
            return Ok(());
        }
        let is_file = !matches!(mount.source, MountSource::Image(_))
            && fs::metadata(self.resolve(uid, mount)?).is_ok_and(|source| !source.is_dir());
        // A link that leads out of the volume is left to the runtime, which follows it inside the container. The lookup
        // also refuses a NUL byte, which would split an entry of the list.
        let is_missing = beneath::is_missing(root, path)?;
        files::note_mount(root, path)?;
        if is_file && !listed_files(root)?.contains(&root.join(path)) {
            let mut list = fs::File::options()
                .create(true)
                .append(true)
                .open(list_path(root))?;
            let entry = format!("{}\0", path.display());
            list.write_all(entry.as_bytes())?;
        }
        if !is_missing {
            return Ok(());
        }
        if is_file {
            beneath::make_file(root, path, 0o644)
        } else {
            beneath::resolve(root, &path.to_string_lossy(), volume.mode() & 0o7777).map(drop)
        }
    }
}

/// The deepest mount that contains `inner`, and the path of `inner` in it.
fn enclosing_mount<'a>(inner: &'a Mount, mounts: &'a [Mount]) -> Option<(&'a Mount, &'a Path)> {
    let enclosing = mounts.iter().filter_map(|outer| {
        let rest = Path::new(&inner.target).strip_prefix(&outer.target).ok()?;
        (!rest.as_os_str().is_empty()).then_some((outer, rest))
    });
    enclosing.min_by_key(|(_, rest)| rest.as_os_str().len())
}

/// The list of the volume at `root`. It is in the pod's directory, where containers cannot reach it.
fn list_path(root: &Path) -> PathBuf {
    let name = root.file_name().unwrap_or_default().to_string_lossy();
    root.with_file_name(format!("../{name}.mount-points"))
}

/// The files that are mount points in the volume at `root`.
pub(super) fn listed_files(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    match fs::read_to_string(list_path(root)) {
        Ok(list) => Ok(list
            .split_terminator('\0')
            .map(|path| root.join(path))
            .collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}
