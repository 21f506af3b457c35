//! Saves the state that the process runtime needs after a restart, as small JSON files in the run directory.
//!
//! The files are `pods/<uid>/sandbox.json` and `pods/<uid>/containers/<name>.<attempt>/{state,env,exit}.json`. A
//! container's log is in the same directory as its state. Reads and writes block, but on a tmpfs they take only
//! microseconds. `pods/containers/fence.rs` knows this layout too.
#![expect(clippy::disallowed_methods, reason = "these files end with their boot")]

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kagero_agent::{ContainerSpec, PodRef};
use kagero_containers::PlainProcesses;
use kagero_interfaces::trees;
use kagero_interfaces::volumes::run_blocking;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::proc::Process;

/// A pod's sandbox (the environment that its containers share). In this runtime a sandbox is only a record, because
/// processes use the host's network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedSandbox {
    pub(super) pod: PodRef,
    pub(super) attempt: u32,
    pub(super) created_at: Timestamp,
    pub(super) grace_seconds: u64,
    /// The boot in which it was made; `None` if an older release made it.
    pub(super) boot_id: Option<String>,
}

/// A container that was started, or is about to be. Its environment is in a separate file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedContainer {
    pub(super) pod: PodRef,
    pub(super) name: String,
    pub(super) attempt: u32,
    pub(super) sandbox_id: String,
    pub(super) spec_hash: String,
    pub(super) image: String,
    /// The location of the container's termination message file.
    #[serde(default)]
    pub(super) message: Option<MessageLocation>,
    /// Whether the end of the log becomes the message if the container fails and the message file is empty.
    #[serde(default)]
    pub(super) message_from_log: bool,
}

/// The location of the termination message file.
///
/// The file is opened without following symbolic links that lead out of `root`, because the container could have
/// created such a link. That rule would also block the links with which this runtime mounts volumes. So for a file in a
/// volume, `root` is the volume's own directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MessageLocation {
    /// A directory that the container cannot replace.
    pub(super) root: PathBuf,
    /// The path below `root`.
    pub(super) path: PathBuf,
    pub(super) in_volume: bool,
}

/// The process of a container.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct StartedProcess {
    pub(super) process: Process,
    pub(super) started_at: Timestamp,
}

/// How a container ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedExit {
    pub(super) code: i32,
    pub(super) finished_at: Timestamp,
    pub(super) reason: Option<String>,
}

/// A container's id and directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ContainerDirectory {
    /// `<uid>.<name>.<attempt>`.
    pub(super) id: String,
    pub(super) dir: PathBuf,
}

impl ContainerDirectory {
    pub(super) fn of(pods_dir: &Path, spec: &ContainerSpec) -> Self {
        Self::new(pods_dir, &spec.pod.uid, &spec.name, spec.attempt)
    }

    fn new(pods_dir: &Path, uid: &str, name: &str, attempt: u32) -> Self {
        let dir = pods_dir.join(uid).join("containers");
        Self {
            id: format!("{uid}.{name}.{attempt}"),
            dir: dir.join(format!("{name}.{attempt}")),
        }
    }

    /// The directory of the container with this id; `None` if the id does not have the form `<uid>.<name>.<attempt>`.
    pub(super) fn parse(pods_dir: &Path, id: &str) -> Option<Self> {
        let mut parts = id.rsplitn(3, '.');
        let attempt = parts.next()?.parse().ok()?;
        let name = parts.next()?;
        let uid = parts.next()?;
        let is_valid_part = |part: &str| !part.is_empty() && !part.contains('/') && part != "..";
        (is_valid_part(name) && is_valid_part(uid)).then(|| Self::new(pods_dir, uid, name, attempt))
    }

    pub(super) fn state_file(&self) -> PathBuf {
        self.dir.join("state.json")
    }

    /// The environment variables with which the container was started, as a list of names and values.
    pub(super) fn env_file(&self) -> PathBuf {
        self.dir.join("env.json")
    }

    pub(super) fn exit_file(&self) -> PathBuf {
        self.dir.join("exit.json")
    }

    pub(super) fn has_saved_exit(&self) -> bool {
        load::<SavedExit>(&self.exit_file()).is_some()
    }

    /// The file in which the keeper (the parent process of all containers) records the state of the process.
    pub(super) fn keeper_file(&self) -> PathBuf {
        self.dir.join("kept")
    }

    /// The container's process and its start time; `None` until the command has been executed.
    pub(super) fn started(&self) -> Option<StartedProcess> {
        let Some((pid, start_ticks, started_at)) =
            PlainProcesses::start_record(&self.keeper_file())
        else {
            // Older versions had no keeper, and saved the process in the state file.
            return load(&self.state_file());
        };
        let process = Process { pid, start_ticks };
        Some(StartedProcess {
            process,
            started_at,
        })
    }

    pub(super) fn log_file(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The directory below which the container's mounts are linked.
    pub(super) fn root(&self) -> PathBuf {
        self.dir.join("root")
    }

    /// Removes the directory, which may contain a million files. The directory is renamed first. Otherwise a task that
    /// lists the containers meanwhile could mistake it for an exited container, and write an exit file into it.
    pub(super) async fn remove(&self) -> io::Result<()> {
        let dir = self.dir.clone();
        let mut name = dir.clone().into_os_string();
        name.push(".removed");
        let renamed_dir = PathBuf::from(name);
        run_blocking(move || {
            // An interrupted removal may have left a directory with this name.
            trees::remove(&renamed_dir)?;
            match fs::rename(&dir, &renamed_dir) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                renamed => renamed.and_then(|()| trees::remove(&renamed_dir)),
            }
        })
        .await
    }
}

/// The kernel's id of this boot.
pub(super) fn boot_id() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// Does for a run directory on a disk what a boot does for one in memory: removes the sandboxes of earlier boots, and
/// their containers. Only a power cut tears a file, so a torn one is of an earlier boot too.
pub(super) fn forget_earlier_boots(pods_dir: &Path) {
    let this_boot = boot_id();
    let is_earlier = |saved: SavedSandbox| saved.boot_id.is_some() && saved.boot_id != this_boot;
    for pod in paths_in(pods_dir) {
        let file = pod.join("sandbox.json");
        if file.exists() && load(&file).is_none_or(is_earlier) {
            let removed = trees::remove(&pod.join("containers"));
            if let Err(error) = removed.and(fs::remove_file(file)) {
                tracing::warn!(%error, "cannot remove what an earlier boot left in {}", pod.display());
            }
        }
    }
}

/// Reads a file; `None` if it is missing or incomplete.
pub(super) fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Writes a file atomically. Only its owner may read it, because environment variables may hold secrets.
pub(super) fn save(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(value)?;
    let temporary = path.with_extension("tmp");
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(&temporary)?.write_all(&json)?;
    fs::rename(temporary, path)
}

/// The sorted paths of a directory's entries; empty if the directory does not exist.
pub(super) fn paths_in(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_being_removed_is_not_a_container() {
        let pods_dir = Path::new("/pods");
        assert!(ContainerDirectory::parse(pods_dir, "uid.c.0").is_some());
        assert_eq!(ContainerDirectory::parse(pods_dir, "uid.c.0.removed"), None);
    }

    #[test]
    fn only_the_pods_of_earlier_boots_are_forgotten() {
        let pod = PodRef {
            namespace: "n".into(),
            name: "p".into(),
            uid: "u".into(),
            unique: false,
        };
        let of_boot = |boot_id| {
            let saved = SavedSandbox {
                pod: pod.clone(),
                attempt: 0,
                created_at: Timestamp::UNIX_EPOCH,
                grace_seconds: 0,
                boot_id,
            };
            serde_json::to_vec(&saved).unwrap()
        };
        for (text, entries_left) in [
            (of_boot(boot_id()), 2),
            (of_boot(None), 2),
            (of_boot(Some("earlier".into())), 0),
            (Vec::new(), 0),
        ] {
            let pods_dir = tempfile::tempdir().unwrap();
            let dir = pods_dir.path().join("u");
            fs::create_dir_all(dir.join("containers/c.0")).unwrap();
            fs::write(dir.join("sandbox.json"), text).unwrap();
            forget_earlier_boots(pods_dir.path());
            assert_eq!(paths_in(&dir).len(), entries_left);
        }
    }

    #[tokio::test]
    async fn an_interrupted_removal_is_finished_by_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let directory = ContainerDirectory::parse(dir.path(), "uid.c.0").unwrap();
        let containers = directory.dir.parent().unwrap();
        fs::create_dir_all(containers.join("c.0.removed/root")).unwrap();
        fs::create_dir_all(directory.root()).unwrap();
        directory.remove().await.unwrap();
        assert!(paths_in(containers).is_empty());
        directory.remove().await.unwrap();
    }
}
