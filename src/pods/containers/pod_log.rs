//! A container's log at the place where log shippers look for it, and the rotation of logs.
//!
//! The file is `/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log`, and `/var/log/containers` has a link to it, both
//! as the kubelet names them. The file itself must be there, because a shipper sees only `/var/log`. In the container's
//! own directory, `log` is a link to it. So each line is written once, and whoever has the directory finds the log.
//!
//! **An older keeper** may still run after an upgrade. It writes through the link. When the file is full, it renames
//! `log` to `log.1` and opens `log` again, which would take the log away from the shippers. So `log.1` is made as a hard
//! link of the link `log`. Renaming one to the other then does nothing, and the older keeper only reopens the file,
//! which the agent rotates for it. The keeper of this release removes `log.1`, and rotates the file itself.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use jiff::Timestamp;
use rustix::time::{ClockId, clock_gettime};

use crate::bundle::{LOG, UPPER};
use crate::containers::Containers;
use crate::error::{Context, Error, ignore_absence};

/// At this size a log is rotated, also by Docker. This is the kubelet's `containerLogMaxSize`.
pub const FILE_BYTES_MAX: u64 = 10 << 20;
/// The name of the rotated file of a log that is in the container's directory.
const ROTATED_LOG: &str = "log.1";
const PODS_DIR: &str = "pods";
const LINKS_DIR: &str = "containers";
/// Beside each log is a link to its container's directory. Its name is this prefix and the attempt.
const OWNER_PREFIX: &str = ".owner-";
/// The longest name of a file.
const NAME_BYTES_MAX: usize = 255;
// The modes are those of the kubelet and containerd.
const PODS_DIR_MODE: u32 = 0o750;
const DIR_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o640;

/// Held while a log is created or removed, because removing a pod's last log also removes the pod's directory.
static DIRECTORIES: Mutex<()> = Mutex::new(());

/// Names the log of one attempt to run a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodLog {
    /// The parent of the directories `pods` and `containers`, normally `/var/log`.
    pub root: PathBuf,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's UID.
    pub uid: String,
    /// The container's name.
    pub container: String,
    /// How often the container was restarted.
    pub attempt: u32,
}

impl PodLog {
    /// Creates the directories of all logs in `root`. Removes the logs whose containers have vanished with a restart of
    /// the machine, as happens if the containers' directories were in memory. Other logs may belong to other nodes.
    pub fn prepare(root: &Path) -> io::Result<()> {
        make_root(root)?;
        rustix::fs::access(root.join(PODS_DIR), rustix::fs::Access::WRITE_OK)?;
        let booted_at = Timestamp::now().as_second() - clock_gettime(ClockId::Boottime).tv_sec;
        remove_orphans(root, booted_at)
    }

    fn path(&self) -> PathBuf {
        // A pod's name may have 253 bytes. Shippers need the UID at the end more than the end of the name.
        let suffix = format!("_{}", self.uid);
        let pod = file_name(format!("{}_{}", self.namespace, self.pod), &suffix);
        let directory = self.root.join(PODS_DIR).join(pod).join(&self.container);
        directory.join(format!("{}.log", self.attempt))
    }

    /// Creates the file and its links, for the container whose directory is `directory`.
    pub(crate) fn create(&self, directory: &Path) -> io::Result<()> {
        let path = self.path();
        // These links come first, so that removing the container removes whatever follows.
        symlink(&path, directory.join(LOG))?;
        fs::hard_link(directory.join(LOG), directory.join(ROTATED_LOG))?;
        let _held = DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner);
        make_root(&self.root)?;
        let parents: Vec<&Path> = path.ancestors().skip(1).take(2).collect();
        for parent in parents.into_iter().rev() {
            make_directory(parent, DIR_MODE)?;
        }
        // An earlier container with this name may have vanished without being removed.
        remove_files(&path)?;
        symlink(directory, owner_link(&path))?;
        open_for_append(&path)?;
        shipper_link(&path).map_or(Ok(()), |link| symlink(&path, link))
    }

    /// The beginning of the error if [`Self::create`] fails.
    pub(crate) fn failure(&self) -> String {
        format!(
            "cannot create the log {} (with --pod-log-files=false, logs are in --data-dir)",
            self.path().display()
        )
    }
}

impl Containers {
    /// The path of a container's log file, which has CRI's format. At 10 MiB it is renamed, see [`rotated_log`].
    pub fn log(&self, id: &str) -> Result<PathBuf, Error> {
        Ok(resolve(self.directory(id)?.join(LOG)))
    }

    /// The paths where a container uses disk space: its writable layer and its two log files. They need not exist.
    pub fn written_paths(&self, id: &str) -> Result<[PathBuf; 3], Error> {
        let log = self.log(id)?;
        let rotated = rotated_log(&log).unwrap_or_else(|| log.with_extension("1"));
        Ok([self.directory(id)?.join(UPPER), log, rotated])
    }

    /// Rotates a running container's log if it is full, and if the keeper is too old to do that itself.
    pub fn rotate_log_for_older_keeper(&self, id: &str) -> Result<(), Error> {
        let rotated = rotate_for_older_keeper(&self.directory(id)?, Timestamp::now());
        rotated.context(|| format!("cannot rotate the log of {id}"))
    }
}

fn rotate_for_older_keeper(directory: &Path, now: Timestamp) -> io::Result<()> {
    let Ok(path) = fs::read_link(directory.join(ROTATED_LOG)) else {
        return Ok(());
    };
    if fs::metadata(&path).is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        rotate(&path, now)?;
    }
    Ok(())
}

/// The path of the file for the entry `log` of a container's directory.
fn resolve(log: PathBuf) -> PathBuf {
    fs::read_link(&log).unwrap_or(log)
}

/// Like [`resolve`], for the keeper. Tells the agent that the keeper rotates this log.
pub(crate) fn take_over(log: PathBuf) -> io::Result<PathBuf> {
    let for_older_keeper = log.with_file_name(ROTATED_LOG);
    if for_older_keeper.is_symlink() {
        fs::remove_file(for_older_keeper)?;
    }
    Ok(resolve(log))
}

/// Opens a log, and creates it if it is missing.
pub(crate) fn open_for_append(path: &Path) -> io::Result<File> {
    let file = File::options().create(true).append(true).open(path)?;
    // The umask of the node's service would hide the file from the group.
    file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    Ok(file)
}

/// Renames a log and returns the new, empty file. The file of the rotation before is removed.
pub(crate) fn rotate(path: &Path, now: Timestamp) -> io::Result<File> {
    let rotated = if path.ends_with(LOG) {
        path.with_file_name(ROTATED_LOG)
    } else {
        path.with_extension(format!("log.{}", now.strftime("%Y%m%d-%H%M%S")))
    };
    remove_rotated(path)?;
    fs::rename(path, &rotated)?;
    // After a failure, readers still expect the current log under its name.
    open_for_append(path).or_else(|error| fs::rename(&rotated, path).and(Err(error)))
}

/// The file that has the entries before those of the log at `path`, if there is one.
pub fn rotated_log(path: &Path) -> Option<PathBuf> {
    rotated_logs(path).max()
}

fn rotated_logs(path: &Path) -> impl Iterator<Item = PathBuf> {
    let prefix = format!("{}.", name_of(path));
    let siblings = entries(path.parent().unwrap_or(path));
    siblings.filter(move |sibling| name_of(sibling).starts_with(&prefix))
}

fn remove_rotated(path: &Path) -> io::Result<()> {
    rotated_logs(path).try_for_each(|rotated| remove_file(&rotated))
}

/// Removes what the container with this directory has outside of it.
pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    fs::read_link(directory.join(LOG)).map_or(Ok(()), |path| remove_log(&path))
}

/// Removes a log with its links, and the directories of its container and its pod if they are empty then.
fn remove_log(path: &Path) -> io::Result<()> {
    let _held = DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner);
    remove_files(path)?;
    for directory in path.ancestors().skip(1).take(2) {
        if entries(directory).next().is_none() {
            ignore_absence(fs::remove_dir(directory))?;
        }
    }
    Ok(())
}

fn remove_files(path: &Path) -> io::Result<()> {
    shipper_link(path).map_or(Ok(()), |link| remove_file(&link))?;
    remove_rotated(path)?;
    remove_file(path)?;
    remove_file(&owner_link(path))
}

/// Removes the logs that were created before `before`, in seconds since 1970, and whose containers do not exist.
fn remove_orphans(root: &Path, before: i64) -> io::Result<()> {
    let containers = entries(&root.join(PODS_DIR)).flat_map(|pod| entries(&pod));
    let files: Vec<PathBuf> = containers.flat_map(|one| entries(&one)).collect();
    for owner in files {
        let Some(attempt) = name_of(&owner).strip_prefix(OWNER_PREFIX) else {
            continue;
        };
        let is_old = fs::symlink_metadata(&owner).is_ok_and(|link| link.mtime() < before);
        if is_old && matches!(owner.try_exists(), Ok(false)) {
            remove_log(&owner.with_file_name(format!("{attempt}.log")))?;
        }
    }
    Ok(())
}

fn owner_link(path: &Path) -> PathBuf {
    let attempt = name_of(path).trim_end_matches(".log");
    path.with_file_name(format!("{OWNER_PREFIX}{attempt}"))
}

/// The link `containers/POD_NAMESPACE_CONTAINER-ID.log` for the log at `path`. Shippers expect an id of 64 hexadecimal
/// digits. It is made of the pod's UID, the attempt and a hash of the container's name.
fn shipper_link(path: &Path) -> Option<PathBuf> {
    let container_dir = path.parent()?;
    let pod_dir = container_dir.parent()?;
    let root = pod_dir.parent()?.parent()?;
    let (namespace, rest) = name_of(pod_dir).split_once('_')?;
    let (pod, uid) = rest.rsplit_once('_')?;
    let container = name_of(container_dir);
    let attempt: u32 = name_of(path).strip_suffix(".log")?.parse().ok()?;
    let digits: String = uid.chars().filter(char::is_ascii_hexdigit).collect();
    let hash = container.bytes().fold(0_u64, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(byte.into())
    });
    let suffix = format!("_{namespace}_{container}-{digits:0>32.32}{hash:016x}{attempt:016x}.log");
    Some(
        root.join(LINKS_DIR)
            .join(file_name(pod.to_owned(), &suffix)),
    )
}

/// Joins two parts of a file's name, and shortens the first if the name would be too long. Names are ASCII.
fn file_name(mut start: String, end: &str) -> String {
    start.truncate(NAME_BYTES_MAX.saturating_sub(end.len()));
    start + end
}

fn name_of(path: &Path) -> &str {
    let name = path.file_name().unwrap_or_default();
    name.to_str().unwrap_or_default()
}

/// The entries of a directory; none if it does not exist, or is a file.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn make_root(root: &Path) -> io::Result<()> {
    make_directory(root, DIR_MODE)?;
    make_directory(&root.join(PODS_DIR), PODS_DIR_MODE)?;
    make_directory(&root.join(LINKS_DIR), DIR_MODE)
}

/// Creates a directory with this mode, whatever the umask is. An existing directory keeps its mode.
fn make_directory(path: &Path, mode: u32) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode))),
    }
}

fn remove_file(path: &Path) -> io::Result<()> {
    ignore_absence(fs::remove_file(path))
}

#[cfg(test)]
mod tests;
