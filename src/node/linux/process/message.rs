//! Reads a container's termination message from the file at `terminationMessagePath`. That file is in the container's
//! own directory, or in one of its volumes. If the file is empty, the end of the log may be used instead.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kagero_agent::{ContainerSpec, Mount, MountSource};
use kagero_interfaces::volumes::beneath::{make_file, open_file};
use kagero_interfaces::volumes::message::{read_file_tail, read_tail};
use kagero_interfaces::volumes::{VolumeStore, make_dirs};

use super::links::path_inside;
use super::state::{ContainerDirectory, MessageLocation, SavedContainer};

/// The mode of the message file. All users may write to it, because the container may run as another user.
const FILE_MODE: u32 = 0o666;
/// The maximum number of log bytes in a termination message (the kubelet's `MaxContainerTerminationMessageLogLength`).
const LOG_BYTES_MAX: usize = 2_048;

impl MessageLocation {
    /// Locates the termination message file. Returns `None` if the container has no such file. Also returns `None` if
    /// the file is in an image volume, or in a `hostPath` volume, whose directories other processes could replace.
    pub(super) fn of(
        volumes: &VolumeStore,
        directory: &ContainerDirectory,
        spec: &ContainerSpec,
    ) -> Option<Self> {
        let path = to_relative_path(spec.message_path.as_deref()?);
        let path_below_mount =
            |mount: &Mount| path.strip_prefix(to_relative_path(&mount.target)).ok();
        let mounts = spec.mounts.iter();
        let mounts = mounts.filter_map(|mount| Some((path_below_mount(mount)?, mount)));
        let innermost_mount =
            mounts.min_by_key(|(path_in_mount, _)| path_in_mount.components().count());
        let location = match innermost_mount {
            Some((path_in_mount, mount)) => Self {
                root: match &mount.source {
                    MountSource::Volume(name) => volumes.path(&spec.pod.uid, name),
                    MountSource::HostPath { .. } | MountSource::Image(_) => return None,
                },
                path: Path::new(&mount.sub_path).join(path_in_mount),
                in_volume: true,
            },
            None => Self {
                root: directory.root(),
                path: path.to_owned(),
                in_volume: false,
            },
        };
        // A path without a file name refers to a mount point or to the root directory, so it cannot be a file.
        location.path.file_name()?;
        Some(location)
    }

    /// Creates the empty message file, unless its path already exists.
    pub(super) fn create_file(&self, dirs_mode: u32) -> io::Result<()> {
        let file = path_inside(&self.root, &self.path.to_string_lossy())?;
        if self.in_volume {
            return make_file(&self.root, &self.path, FILE_MODE);
        }
        if file.exists() {
            return Ok(());
        }
        if let Some(dir) = file.parent() {
            make_dirs(dir, dirs_mode)?;
        }
        fs::write(&file, "")?;
        fs::set_permissions(&file, fs::Permissions::from_mode(FILE_MODE))
    }
}

fn to_relative_path(path: &str) -> &Path {
    Path::new(path.trim_start_matches('/'))
}

/// The termination message of a container that ended with the exit code `code`; "" if there is no message.
pub(super) fn read(directory: &ContainerDirectory, saved: &SavedContainer, code: i32) -> String {
    let location = saved.message.as_ref();
    // A file that was removed, is not readable, or was replaced by a link to a file of the host counts as empty.
    let content = location.and_then(|file| open_file(&file.root, &file.path).ok());
    let content = content
        .and_then(|file| read_file_tail(file).ok())
        .unwrap_or_default();
    if !content.is_empty() || !saved.message_from_log || code == 0 {
        return content;
    }
    let log = read_tail(&directory.log_file()).unwrap_or_default();
    let mut start = log.len().saturating_sub(LOG_BYTES_MAX);
    while !log.is_char_boundary(start) {
        start += 1;
    }
    log[start..].to_owned()
}
