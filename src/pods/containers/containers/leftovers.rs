//! Clears away what an earlier boot, or a killed *agent* (the node's process), has left in the state directory.
//!
//! No process survives a boot, and any file may be torn. So a container of an earlier boot is only a hint at its log
//! and its exit code, and is discarded if anything is wrong with it. Within one boot, a record that cannot be
//! understood is an error instead, because its container may be running. Volumes are not in these directories.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use jiff::Timestamp;
use rustix::net::SocketAddrUnix;
use tracing::warn;

use super::{Containers, SANDBOXES_DIR, list_directories};
use crate::bundle::{self, ExitRecord, Plan, id_of};
use crate::cgroup::Cgroup;
use crate::keeper::{self, CONTAINERS_DIR};
use crate::oci::ListedConfig;
use crate::state::State;
use crate::wire::Wire;
use crate::{pod_log, sandbox};

/// The file in the state directory that stores the machine's boot id.
const BOOT_ID_FILE: &str = "boot";

impl Containers {
    /// Afterwards, every sandbox has its namespaces, and every container can be listed and removed.
    pub(super) fn clear_leftovers(&self) -> io::Result<()> {
        let state = &self.settings.state;
        let boot_id = fs::read("/proc/sys/kernel/random/boot_id")?;
        let boot_file = state.join(BOOT_ID_FILE);
        let stored_id = fs::read(&boot_file).unwrap_or_default();
        let is_recorded = stored_id == boot_id;
        // If the file is gone or cut short, a living keeper proves that it is the same boot.
        let keeper = SocketAddrUnix::new(state.join(keeper::SOCKET))?;
        let is_same_boot =
            is_recorded || (boot_id.starts_with(&stored_id) && Wire::connect(&keeper).is_ok());
        for directory in list_directories(&state.join(CONTAINERS_DIR))? {
            let should_keep = if is_same_boot {
                self.is_whole(&directory)?
            } else {
                self.keep_as_ended(&directory).unwrap_or_else(|error| {
                    let (kind, path) = (error.kind(), directory.display());
                    warn!("discarding {path}, a container of an earlier boot: {kind}");
                    false
                })
            };
            if !should_keep {
                self.discard(&directory, |path| self.remove_remains(path))?;
            }
        }
        for directory in list_directories(&state.join(SANDBOXES_DIR))? {
            if !(is_same_boot && sandbox::is_alive(&directory)?) {
                self.discard(&directory, sandbox::remove)?;
            }
        }
        if !is_recorded {
            overwrite(&boot_file, &boot_id)?;
        }
        Ok(())
    }

    /// Whether a container has its labels, by which the agent knows it, and a record of its process if that may run.
    fn is_whole(&self, directory: &Path) -> io::Result<bool> {
        if bundle::read::<ListedConfig>(directory, bundle::CONFIG)?.is_none() {
            return Ok(false);
        }
        Ok(match self.state_of(directory, &id_of(directory))? {
            State::Created | State::Running { .. } => true,
            State::Exited(_) => directory.join(bundle::EXIT).exists(),
        })
    }

    /// Records the end of a container of an earlier boot, whose pid may be another process's. Returns whether the
    /// container is worth keeping.
    fn keep_as_ended(&self, directory: &Path) -> io::Result<bool> {
        if !directory.join(bundle::PROCESS).exists() {
            return Ok(false);
        }
        if !directory.join(bundle::EXIT).exists() {
            bundle::write_reserved(directory, bundle::EXIT, &ExitRecord::now(None))?;
        }
        // Its removal will need the plan.
        bundle::read::<Plan>(directory, bundle::PLAN)?;
        self.is_whole(directory)
    }

    /// Removes a container without relying on its records.
    fn remove_remains(&self, directory: &Path) -> io::Result<()> {
        let id = id_of(directory);
        let cgroup = Cgroup::at(&self.cgroup_path(&id));
        cgroup.kill();
        cgroup.remove()?;
        self.remove_group_if_empty(self.group_of(&id).as_ref())?;
        pod_log::remove(directory)?;
        bundle::remove(directory)
    }

    /// What `remove` fails on is moved aside, so that no listing meets it, and its id is free.
    fn discard(&self, path: &Path, remove: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let Err(error) = remove(path) else {
            return Ok(());
        };
        let name = format!("discarded-{}", Timestamp::now().as_nanosecond());
        let (aside, shown) = (self.settings.state.join(name), path.display());
        fs::rename(path, &aside).map_err(|error| {
            let text = format!("cannot clear away {shown}: {error}; remove it by hand");
            io::Error::new(error.kind(), text)
        })?;
        warn!(%error, "cannot remove {shown}; nothing needs it, so remove {} by hand", aside.display());
        Ok(())
    }
}

/// Reuses the file's space, because the disk may be full.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)
}
