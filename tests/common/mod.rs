//! [`RuntimeDir`]: a directory for the runtime that runs containers as plain processes. The processes are killed at the
//! end of the test, even if the test fails.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

/// A temporary directory; dropping it kills the processes that were started from it.
pub struct RuntimeDir(tempfile::TempDir);

impl RuntimeDir {
    /// Creates a new directory.
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for RuntimeDir {
    fn drop(&mut self) {
        for pod in dir_entries(&self.path().join("run/pods")) {
            let uid = file_name(&pod);
            for container in dir_entries(&pod.join("containers")) {
                kill_container(&container);
                // Remove the container's cgroups. Cgroup v1 has one tree per controller. Cgroup v2 has a single tree,
                // which `.` selects.
                for controller in ["cpu", "memory", "cpuacct", "."] {
                    let cgroup = format!(
                        "/sys/fs/cgroup/{controller}/kagero/{uid}.{}",
                        file_name(&container)
                    );
                    let _ = std::fs::remove_dir(cgroup);
                }
            }
        }
    }
}

/// Kills the process group of the container with this directory, unless the container has exited.
fn kill_container(container: &Path) {
    let has_exited = container.join("exit.json").exists();
    let Ok(text) = std::fs::read_to_string(container.join("kept/process.json")) else {
        return;
    };
    let state: Value = serde_json::from_str(&text).unwrap_or_default();
    if !has_exited && let Some(pid) = state["process"]["pid"].as_i64() {
        let process_group = format!("-{pid}");
        let mut kill = Command::new("kill");
        let _ = kill
            .args(["-KILL", "--", &process_group])
            .stderr(Stdio::null())
            .status();
    }
}

fn dir_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}
