//! The files in a container's directory: an OCI bundle, and some files that only Kagero uses.
//!
//! The *agent* is the node's process. The *keeper* is the parent process of all containers, and outlives the agent.
//!
//! | file | written by | holds |
//! |---|---|---|
//! | `config.json` | agent | the container's configuration (OCI runtime-spec) |
//! | `plan.json` | agent | the layers and volumes to mount as the container's file system |
//! | `group.json` | agent | the limits that the container shares with other containers |
//! | `layers/<n>`, `work` | agent | directories of the overlay |
//! | `upper` | agent | what the container writes: the overlay's top layer `root`, and a directory `<n>` for each `VOLUME` |
//! | `process.json` | keeper | the container's first process; written once the command was executed |
//! | `exit.json` | keeper | exit code, time, and whether memory ran out |
//! | `stdin` | keeper | a named pipe for the container's standard input, if the input stays open |
//! | `log`, `log.1` | keeper | the container's output, if it goes to a file; or links, see [`crate::pod_log`] |
//!
//! No file is synced, because a power cut also ends the container. So after one, any of them may be [`Found::Torn`].

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::devices::granted::Granted;
use crate::error::ignore_absence;
use crate::oci::{Config, Hook};
use crate::processes::Process;

// The names of the files and directories in the table above.
pub(crate) const CONFIG: &str = "config.json";
pub(crate) const PLAN: &str = "plan.json";
pub(crate) const GROUP: &str = "group.json";
pub(crate) const PROCESS: &str = "process.json";
pub(crate) const EXIT: &str = "exit.json";
pub(crate) const LOG: &str = "log";
pub(crate) const STDIN: &str = "stdin";
pub(crate) const LAYERS: &str = "layers";
pub(crate) const UPPER: &str = "upper";
pub(crate) const TOP_LAYER: &str = "upper/root";
pub(crate) const WORK: &str = "work";

/// The content of `plan.json`: the settings for which `config.json` has no fields. Most of them say how to mount the
/// container's root file system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Unpacked layers, lowest first.
    pub(crate) layers: Vec<PathBuf>,
    /// The `subPath` mounts and the shared mounts. Each of them is prepared in [`crate::config::VOLUMES_DIR`], in an entry that is named after
    /// the mount's `number`.
    pub(crate) volumes: Vec<SubPathVolume>,
    /// Images that are mounted as volumes.
    #[serde(default)]
    pub(crate) images: Vec<ImageVolume>,
    /// The directories of the image that are copied to [`UPPER`], and mounted from there.
    #[serde(default)]
    pub(crate) copies: Vec<ImageCopy>,
    /// Whether the container gets all devices of the host. True for a privileged container.
    pub(crate) devices: bool,
    /// The devices that it gets in any case.
    #[serde(default)]
    pub(crate) granted: Vec<Granted>,
    /// Its `createContainer` hooks.
    #[serde(default)]
    pub(crate) hooks: Vec<Hook>,
    /// The host uid that root in the container maps to.
    pub(crate) root_user: u32,
    /// Whether the container's standard input is a named pipe.
    pub(crate) stdin: bool,
    /// The external OCI runtime that runs the container, if any.
    pub(crate) runtime: Option<PathBuf>,
}

/// A `subPath` mount (see [`crate::MountSource::SubPath`]), or a shared mount of a whole file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SubPathVolume {
    /// The index of this mount in the container's list of mounts.
    pub(crate) number: usize,
    pub(crate) directory: PathBuf,
    /// Empty for `directory` itself.
    pub(crate) path: PathBuf,
    /// Whether the container's mounts below it are passed to the host.
    #[serde(default)]
    pub(crate) is_shared: bool,
}

/// A `VOLUME` of the image. See [`crate::MountSource::CopyOfImage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageCopy {
    /// The index of this mount in the container's list of mounts.
    pub(crate) number: usize,
    /// The path in the image.
    pub(crate) path: PathBuf,
}

/// An image that is mounted as a volume. See [`crate::MountSource::Image`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageVolume {
    /// The index of this mount in the container's list of mounts.
    pub(crate) number: usize,
    pub(crate) layers: Vec<PathBuf>,
    pub(crate) path: PathBuf,
}

/// The content of `process.json`: the first process of a container that has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartRecord {
    pub(crate) process: Process,
    pub(crate) started_at: Timestamp,
}

/// The content of `exit.json`: how a container ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExitRecord {
    /// The exit code, or 128 + signal number if a signal ended the container. `None` if it is unknown because the
    /// keeper had died.
    pub(crate) code: Option<i32>,
    pub(crate) finished_at: Timestamp,
    /// Whether the container had an OOM kill. Its cgroup knows that only until the next boot. `None` if the writer did
    /// not look, as keepers of older releases do not.
    pub(crate) out_of_memory: Option<bool>,
}

impl ExitRecord {
    pub(crate) fn now(code: Option<i32>) -> Self {
        let finished_at = Timestamp::now();
        Self {
            code,
            finished_at,
            out_of_memory: None,
        }
    }
}

/// What is in the place of a bundle's file.
pub(crate) enum Found<T> {
    Missing,
    /// Its name has reached the disk, but not all of its content: it is empty, cut short, or has zeros.
    Torn {
        written_at: Timestamp,
    },
    Whole(T),
}

/// Reads a file of the bundle. Complete JSON of another form is an error, because its container may be running.
pub(crate) fn find<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<Found<T>> {
    let path = directory.join(name);
    let found = fs::read(&path).and_then(|bytes| match serde_json::from_slice(&bytes) {
        Ok(value) => Ok(Found::Whole(value)),
        Err(error) if error.is_data() => Err(error.into()),
        Err(_) => {
            let written_at =
                Timestamp::try_from(fs::metadata(&path)?.modified()?).map_err(io::Error::other)?;
            Ok(Found::Torn { written_at })
        }
    });
    found.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(Found::Missing),
        kind => {
            let remedy = "if it is damaged, remove it and restart the node";
            let text = format!("{}: {error}; {remedy}", path.display());
            Err(io::Error::new(kind, text))
        }
    })
}

/// Like [`find`]; `None` if the file is missing or torn.
pub(crate) fn read<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<Option<T>> {
    Ok(match find(directory, name)? {
        Found::Whole(value) => Some(value),
        Found::Missing | Found::Torn { .. } => None,
    })
}

/// Writes a file of the bundle atomically: readers see the whole file or none.
pub(crate) fn write(directory: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    let temporary = directory.join(format!("{name}.new"));
    fs::write(&temporary, serde_json::to_vec(value)?)?;
    fs::rename(temporary, directory.join(name))
}

/// The length of the file that [`reserve_space`] reserves, in bytes.
const RESERVED_BYTES: usize = 256;

/// Reserves disk space for a small file, so that the file can be written later even if the disk has become full.
pub(crate) fn reserve_space(directory: &Path, name: &str) -> io::Result<()> {
    fs::write(
        directory.join(format!("{name}.new")),
        [b' '; RESERVED_BYTES],
    )
}

/// Like [`write()`], but in the space that [`reserve_space`] reserved, so that it also works on a full disk.
pub(crate) fn write_reserved(
    directory: &Path,
    name: &str,
    value: &impl Serialize,
) -> io::Result<()> {
    let temporary = directory.join(format!("{name}.new"));
    let mut text = serde_json::to_vec(value)?;
    // Pad with spaces, which JSON allows, to overwrite the rest of the reserved file.
    text.resize(text.len().max(RESERVED_BYTES), b' ');
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&temporary)?;
    file.write_all(&text)?;
    fs::rename(temporary, directory.join(name))
}

/// Removes a container's directory. It is safe to kill the agent during the removal. After a restart, the agent either
/// finds the container in its old state, or finds a directory without `config.json` and removes it.
pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    // Remove the writable layer first, because this step is slow and may fail. After a failure, `config.json` still
    // exists, so the agent finds the container and tries again.
    ignore_absence(fs::remove_dir_all(directory.join(UPPER)))?;
    ignore_absence(fs::remove_file(directory.join(CONFIG)))?;
    fs::remove_dir_all(directory)
}

/// Reads a container's `config.json` and `plan.json`. Fails if either is missing.
pub(crate) fn read_config_and_plan(directory: &Path) -> io::Result<(Config, Plan)> {
    let not_found_error = |name| io::Error::new(io::ErrorKind::NotFound, format!("no {name}"));
    let config = read(directory, CONFIG)?.ok_or_else(|| not_found_error(CONFIG))?;
    let plan = read(directory, PLAN)?.ok_or_else(|| not_found_error(PLAN))?;
    Ok((config, plan))
}

/// The id of a container or sandbox is its directory's name.
pub(crate) fn id_of(directory: &Path) -> String {
    let name = directory.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}
