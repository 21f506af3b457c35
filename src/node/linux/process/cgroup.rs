//! Uses cgroups (version 1 or 2) to limit containers that run as plain processes. Without write access to cgroups there
//! are no limits.
//!
//! Only CPU and memory are limited.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kagero_agent::{Limits, Usage};
use kagero_containers::Cgroup;
use rustix::fs::{Access, access};

use super::super::cgroup_usage;
use crate::native::start::resources;

/// Where the kernel mounts cgroups.
const ROOT: &str = "/sys/fs/cgroup";
/// The parent cgroup of all containers' cgroups.
pub(super) const PARENT: &str = "kagero";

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
        let parent = dir.join(PARENT);
        // Root may have left the parent behind.
        dir.join("cgroup.procs").exists()
            && fs::create_dir_all(&parent).is_ok()
            && access(&parent, Access::WRITE_OK).is_ok()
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

    /// A container's cgroup, if this process can have any.
    pub(super) fn of(self, id: &str) -> Option<Cgroup> {
        (self != Self::None).then(|| Cgroup::at(&format!("{PARENT}/{id}")))
    }

    /// Creates a container's cgroup with its limits.
    pub(super) fn create(self, id: &str, limits: &Limits) -> io::Result<()> {
        self.dirs(id).iter().try_for_each(fs::create_dir_all)?;
        self.of(id)
            .map_or(Ok(()), |cgroup| cgroup.limit(&resources(limits, None)))
    }

    /// The cgroup's usage; `None` if there is no cgroup.
    pub(super) fn usage(self, id: &str) -> Option<Usage> {
        cgroup_usage::read(&self.of(id)?)
    }

    /// The processes in the cgroup; none if there is no cgroup.
    pub(super) fn pids(self, id: &str) -> Vec<i32> {
        let pids = self.of(id).and_then(|cgroup| cgroup.pids().ok());
        pids.unwrap_or_default()
    }

    /// Kills all processes in the cgroup, including those that have left their process group.
    pub(super) fn kill(self, id: &str) {
        if let Some(cgroup) = self.of(id) {
            cgroup.kill();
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
