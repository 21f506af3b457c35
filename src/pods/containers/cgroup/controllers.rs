//! Finds out whether the kernel offers the cgroup controllers that containers need.

use std::path::Path;
use std::{fs, io};

use super::{CGROUP_ROOT, CONTROLLERS, CONTROLLERS_V2};

/// The names of the controllers that containers need and this machine lacks.
#[derive(Debug, thiserror::Error)]
#[error("{CGROUP_ROOT} lacks cgroup controllers that containers need: {}; {}", .0.join(", "), remedy(.0))]
pub struct MissingControllers(Vec<&'static str>);

fn remedy(missing: &[&str]) -> &'static str {
    if missing == ["memory"] {
        "add `cgroup_enable=memory` to the kernel's command line (on Raspberry Pi OS: \
         `sed -i '1s/$/ cgroup_enable=memory/' /boot/firmware/cmdline.txt`) or remove `cgroup_disable=memory` from it, and reboot"
    } else {
        "remove `cgroup_disable` from the kernel's command line (Raspberry Pi OS needs `cgroup_enable=memory`) and reboot, \
         or mount them with `mount -t cgroup2 none /sys/fs/cgroup`. In a container, its host must delegate them"
    }
}

/// Checks this machine's controllers. Changes nothing, and needs no privileges.
pub fn check_controllers() -> Result<(), MissingControllers> {
    let root = Path::new(CGROUP_ROOT);
    // `/proc/cgroups` would mislead: newer kernels list only the controllers of cgroup v1 there.
    let missing: Vec<_> = if let Ok(offered) = fs::read_to_string(root.join("cgroup.controllers")) {
        let is_missing = |name: &&str| !offered.split_whitespace().any(|word| word == *name);
        CONTROLLERS_V2.into_iter().filter(is_missing).collect()
    } else {
        let is_missing = |name: &&str| !root.join(name).join("cgroup.procs").exists();
        CONTROLLERS.into_iter().filter(is_missing).collect()
    };
    if missing.is_empty() {
        Ok(())
    } else {
        Err(MissingControllers(missing))
    }
}

/// Adds the cause and the remedy to an error, if controllers are missing.
pub(super) fn explain(error: io::Error) -> io::Error {
    match check_controllers() {
        Ok(()) => error,
        Err(missing) => io::Error::new(error.kind(), format!("{missing} ({error})")),
    }
}
