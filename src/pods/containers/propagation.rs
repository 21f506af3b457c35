//! Checks that the host can pass mounts on. The kernel itself would accept the mount, and pass nothing on.

use std::fs;
use std::io;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::description::{Mount, MountSource, Propagation};
use crate::error::{Context, StartError};

/// Fails if `mount` asks for a propagation that the host's mount of its source does not allow.
pub(crate) fn check(mount: &Mount) -> Result<(), StartError> {
    let (MountSource::Host(path)
    | MountSource::SubPath {
        directory: path, ..
    }) = &mount.source
    else {
        return Ok(());
    };
    let sufficient_tags: &[&str] = match mount.propagation {
        Propagation::Private => return Ok(()),
        Propagation::FromHost => &["shared", "master"],
        Propagation::Shared => &["shared"],
    };
    let tags = tags_of(path).context(|| format!("cannot find the mount of {}", path.display()))?;
    if tags.iter().any(|tag| sufficient_tags.contains(&&**tag)) {
        return Ok(());
    }
    Err(StartError::Setup(format!(
        "mountPropagation at {} needs a shared mount, and {} is not on one: run `mount --make-rshared /` on the node",
        mount.destination,
        path.display()
    )))
}

/// The names of the optional fields in `mountinfo`, for the mount that `path` is on (proc_pid_mountinfo(5)).
fn tags_of(path: &Path) -> io::Result<Vec<String>> {
    const REQUIRED_FIELD_COUNT: usize = 6;
    let mount_id = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID)?.stx_mnt_id;
    let mounts = fs::read("/proc/thread-self/mountinfo")?;
    let (mounts, prefix) = (String::from_utf8_lossy(&mounts), format!("{mount_id} "));
    let line = mounts.lines().find(|line| line.starts_with(&prefix));
    let fields = line.ok_or(io::ErrorKind::NotFound)?.split(' ');
    let optional = fields
        .skip(REQUIRED_FIELD_COUNT)
        .take_while(|field| *field != "-");
    Ok(optional
        .filter_map(|field| Some(field.split_once(':')?.0.to_owned()))
        .collect())
}
