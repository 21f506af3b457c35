//! Uses cgroups (version 1 or 2) to limit containers that run as plain processes. Without write access to cgroups there
//! are no limits.
//!
//! Only CPU and memory are limited.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kagero_agent::{CPU_PERIOD_US, Limits, Usage};
use rustix::process::{Pid, Signal, kill_process};

use super::super::cgroup_usage;

/// Where the kernel mounts cgroups.
const ROOT: &str = "/sys/fs/cgroup";
/// The parent cgroup of all containers' cgroups.
const PARENT: &str = "kagero";

/// The version of cgroups that can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cgroups {
    /// Version 1: a hierarchy for each controller.
    V1,
    /// Version 2: one hierarchy for all controllers.
    V2,
    /// This process cannot write cgroups.
    None,
}

/// Finds out which cgroup version can be used.
pub(super) fn detect() -> Cgroups {
    let root = Path::new(ROOT);
    if root.join("cgroup.controllers").exists() {
        let parent = root.join(PARENT);
        // Each level must enable the controllers for its children. The result of this write can be ignored: without the
        // controllers, the write to `parent` below fails too.
        let _ = fs::write(root.join("cgroup.subtree_control"), "+cpu +memory");
        let is_enabled = fs::create_dir_all(&parent).is_ok()
            && fs::write(parent.join("cgroup.subtree_control"), "+cpu +memory").is_ok();
        return if is_enabled {
            Cgroups::V2
        } else {
            Cgroups::None
        };
    }
    let is_writable = |controller: &str| {
        let dir = root.join(controller);
        dir.join("cgroup.procs").exists() && fs::create_dir_all(dir.join(PARENT)).is_ok()
    };
    if is_writable("cpu") && is_writable("memory") && is_writable("cpuacct") {
        Cgroups::V1
    } else {
        Cgroups::None
    }
}

impl Cgroups {
    /// The directories of a container's cgroup.
    pub(super) fn dirs(self, id: &str) -> Vec<PathBuf> {
        let cgroup = |controller: &str| Path::new(ROOT).join(controller).join(PARENT).join(id);
        match self {
            Self::V1 => ["cpu", "memory", "cpuacct"].map(cgroup).to_vec(),
            Self::V2 => vec![Path::new(ROOT).join(PARENT).join(id)],
            Self::None => Vec::new(),
        }
    }

    /// Creates a container's cgroup with its limits.
    pub(super) fn create(self, id: &str, limits: &Limits) -> io::Result<()> {
        let dirs = self.dirs(id);
        for dir in &dirs {
            fs::create_dir_all(dir)?;
        }
        match (self, dirs.as_slice()) {
            (Self::V1, [cpu, memory, _]) => {
                fs::write(cpu.join("cpu.shares"), limits.cpu_shares.to_string())?;
                if let Some(quota) = limits.cpu_quota_us {
                    fs::write(cpu.join("cpu.cfs_period_us"), CPU_PERIOD_US.to_string())?;
                    fs::write(cpu.join("cpu.cfs_quota_us"), quota.to_string())?;
                }
                if let Some(bytes) = limits.memory_bytes {
                    fs::write(memory.join("memory.limit_in_bytes"), bytes.to_string())?;
                }
            }
            (Self::V2, [cgroup]) => {
                // Maps v1's range 2–262144 to v2's 1–10000, as runc does.
                let weight = 1 + (limits.cpu_shares.max(2) - 2) * 9_999 / 262_142;
                fs::write(cgroup.join("cpu.weight"), weight.to_string())?;
                if let Some(quota) = limits.cpu_quota_us {
                    fs::write(cgroup.join("cpu.max"), format!("{quota} {CPU_PERIOD_US}"))?;
                }
                if let Some(bytes) = limits.memory_bytes {
                    fs::write(cgroup.join("memory.max"), bytes.to_string())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The cgroup's usage; `None` if there is no cgroup.
    pub(super) fn usage(self, id: &str) -> Option<Usage> {
        match (self, self.dirs(id).as_slice()) {
            (Self::V1, [_, memory, cpuacct]) => cgroup_usage::read_v1(cpuacct, memory),
            (Self::V2, [cgroup]) => cgroup_usage::read_v2(cgroup),
            _ => None,
        }
    }

    /// Whether the kernel killed a process in the cgroup because of its memory limit.
    pub(super) fn was_oom_killed(self, id: &str) -> bool {
        // `memory_index` is the position of the memory controller's directory in `dirs`.
        let (memory_index, file) = match self {
            Self::V1 => (1, "memory.oom_control"),
            Self::V2 => (0, "memory.events"),
            Self::None => return false,
        };
        let text = fs::read_to_string(self.dirs(id)[memory_index].join(file));
        text.is_ok_and(|text| {
            cgroup_usage::parse_field(&text, "oom_kill").is_some_and(|kills| kills > 0)
        })
    }

    /// The processes in the cgroup; none if there is no cgroup.
    pub(super) fn pids(self, id: &str) -> Vec<i32> {
        let read = |dir: &PathBuf| fs::read_to_string(dir.join("cgroup.procs")).ok();
        let text = self.dirs(id).first().and_then(read).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Kills all processes in the cgroup, including those that have left their process group.
    pub(super) fn kill(self, id: &str) {
        for dir in self.dirs(id) {
            // Since Linux 5.14 a v2 cgroup can be killed as a whole; otherwise each listed process is killed.
            if fs::write(dir.join("cgroup.kill"), "1").is_ok() {
                continue;
            }
            let pids = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
            for pid in pids.lines().filter_map(|line| line.parse().ok()) {
                if let Some(pid) = Pid::from_raw(pid) {
                    // An error means that the process has ended.
                    let _ = kill_process(pid, Signal::KILL);
                }
            }
        }
    }

    /// Removes the cgroup. Fails with `ResourceBusy` while a process is in it.
    pub(super) fn remove(self, id: &str) -> io::Result<()> {
        for dir in self.dirs(id) {
            match fs::remove_dir(dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
