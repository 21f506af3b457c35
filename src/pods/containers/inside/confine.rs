//! Drops the rights of a process in a container: sets its limits, capabilities, seccomp filter and user. This code is
//! used both for the container's first process and for commands started by `kubectl exec`.

use std::io;
use std::os::fd::BorrowedFd;

use rustix::fs::{FileType, Mode, Uid};
use rustix::io::Errno;
use rustix::process::{Gid, Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, CapabilitySets};

use super::{Context, Failure};
use crate::bundle::Plan;
use crate::capabilities;
use crate::oci::Config;
use crate::seccomp;

/// An upper bound for the number of capabilities that the kernel knows.
const CAPABILITIES_MAX: u8 = 64;
/// The umask of a container's processes.
pub(super) const UMASK: u32 = 0o022;

/// Replaces the settings that depend on how the node was started: the umask, ignored signals and limits. Must be called
/// before entering the user namespace, where no limit can be raised.
pub(super) fn reset_inherited_settings(config: &Config) -> Result<(), Failure> {
    rustix::process::umask(Mode::from(UMASK));
    kagero_system_calls::reset_signals();
    set_rlimits(config)
}

/// Sets the command's AppArmor profile. Must be called before entering the container's namespaces.
pub(super) fn set_app_armor_profile(config: &Config) -> Result<(), Failure> {
    let Some(profile) = &config.process.apparmor_profile else {
        return Ok(());
    };
    crate::app_armor::use_for_next_program(profile).context(|| {
        format!("cannot use the AppArmor profile {profile} (a restart of kagero loads it again)")
    })
}

/// Enters the working directory, and checks that it is inside the container. Otherwise a path such as `/proc/self/fd/7`
/// could lead to an open directory of the host (CVE-2024-21626).
pub(super) fn enter_working_directory(path: &str) -> Result<(), Failure> {
    let change_directory = || -> io::Result<bool> {
        std::env::set_current_dir(path)?;
        // For a directory outside of the container's root, the kernel returns a path that is not absolute.
        let is_inside_container = std::env::current_dir()?.is_absolute();
        Ok(is_inside_container)
    };
    match change_directory() {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::Setup(format!(
            "the working directory {path:?} leads out of the container"
        ))),
        Err(error) => Err(Failure::Setup(format!(
            "cannot enter the working directory {path:?}: {error}"
        ))),
    }
}

/// Gives those of `files` that are pipes to the container's user, so that it can open `/dev/stdout`. Must be called
/// before entering the user namespace.
pub(super) fn chown_pipes<'a>(
    files: impl IntoIterator<Item = BorrowedFd<'a>>,
    config: &Config,
    plan: &Plan,
) -> Result<(), Failure> {
    let owner = Uid::from_raw(config.process.user.uid + plan.root_user);
    // Root of a user namespace can change a file only if the namespace also has the file's group.
    let group = Gid::from_raw(plan.root_user);
    for file in files {
        let chown_if_pipe = || -> Result<(), Errno> {
            let kind = FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode);
            if matches!(kind, FileType::Fifo) {
                rustix::fs::fchown(file, Some(owner), Some(group))?;
            }
            Ok(())
        };
        chown_if_pipe().context(|| "cannot give the standard files to the user".to_owned())?;
    }
    Ok(())
}

/// Drops all rights that the configuration does not grant. The seccomp filter is loaded before the process switches to
/// the container's user. After the switch, loading the filter would need `no_new_privs`, which breaks `sudo`.
pub(super) fn confine(config: &Config) -> Result<(), Failure> {
    let kept_capabilities = limit_bounding_set(&config.process.capabilities.bounding)?;
    if config.process.no_new_privileges {
        rustix::thread::set_no_new_privs(true).context(|| "cannot set no_new_privs".to_owned())?;
    }
    if let Some(profile) = &config.linux.seccomp {
        let program = seccomp::compile(profile).context(|| "seccomp".to_owned())?;
        kagero_system_calls::filter_system_calls(&program)
            .context(|| "cannot filter system calls".to_owned())?;
    }
    let user = &config.process.user;
    let groups: Vec<Gid> = user
        .additional_gids
        .iter()
        .copied()
        .map(Gid::from_raw)
        .collect();
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    let become_user = || -> Result<(), Errno> {
        rustix::thread::set_thread_groups(&groups)?;
        rustix::thread::set_thread_res_gid(gid, gid, gid)?;
        rustix::thread::set_thread_res_uid(uid, uid, uid)
    };
    become_user().context(|| format!("cannot become user {}:{}", user.uid, user.gid))?;
    limit_permitted_set(kept_capabilities).context(|| "cannot give up capabilities".to_owned())
}

/// Drops all capabilities except `kept`. This must happen before `exec`, because `exec` resolves the program's path
/// with the caller's capabilities. With `SYS_PTRACE`, the path could reach the host's files through `/proc/<pid>/root`,
/// where `<pid>` is another container that is still starting in the same pid namespace.
fn limit_permitted_set(kept: CapabilitySet) -> Result<(), Errno> {
    let remaining = rustix::thread::capabilities(None)?.permitted & kept;
    let sets = CapabilitySets {
        effective: remaining,
        permitted: remaining,
        inheritable: CapabilitySet::empty(),
    };
    rustix::thread::set_capabilities(None, sets)
}

fn set_rlimits(config: &Config) -> Result<(), Failure> {
    for limit in &config.process.rlimits {
        let resource = match limit.kind.as_str() {
            "RLIMIT_NOFILE" => Resource::Nofile,
            "RLIMIT_NPROC" => Resource::Nproc,
            "RLIMIT_CORE" => Resource::Core,
            other => return Err(Failure::Setup(format!("unknown limit {other}"))),
        };
        let rlimit = |hard: u64| Rlimit {
            current: Some(limit.soft.min(hard)),
            maximum: Some(hard),
        };
        let result = match setrlimit(resource, rlimit(limit.hard)) {
            // Raising the hard limit needs CAP_SYS_RESOURCE. Without that capability, keep the current hard limit.
            Err(Errno::PERM) => {
                let current_max = getrlimit(resource).maximum.unwrap_or(limit.hard);
                setrlimit(resource, rlimit(current_max.min(limit.hard)))
            }
            result => result,
        };
        result.context(|| format!("cannot set {}", limit.kind))?;
    }
    Ok(())
}

/// Removes all capabilities except `kept` from the bounding set, so that even root lacks the removed capabilities after
/// `exec`. Returns `kept` as a set.
fn limit_bounding_set(kept: &[String]) -> Result<CapabilitySet, Failure> {
    let mut kept_numbers = Vec::new();
    for name in kept {
        kept_numbers.push(capabilities::number_of(name).context(|| "capabilities".to_owned())?);
    }
    let drop_others = || -> Result<(), Errno> {
        for number in 0..CAPABILITIES_MAX {
            let capability = CapabilitySet::from_bits_retain(1 << number);
            if kept_numbers.contains(&number) {
                continue;
            }
            match rustix::thread::remove_capability_from_bounding_set(capability) {
                // This number is above the kernel's last capability.
                Err(Errno::INVAL) => break,
                other => other?,
            }
        }
        // Clear the inheritable set. Otherwise a program with file capabilities could regain the dropped capabilities
        // (CVE-2022-24769).
        let current = rustix::thread::capabilities(None)?;
        let inheritable = CapabilitySet::empty();
        rustix::thread::set_capabilities(
            None,
            CapabilitySets {
                inheritable,
                ..current
            },
        )?;
        rustix::thread::clear_ambient_capability_set()
    };
    drop_others().context(|| "cannot drop capabilities".to_owned())?;
    let bits = kept_numbers
        .iter()
        .fold(0_u64, |bits, number| bits | (1_u64 << *number));
    Ok(CapabilitySet::from_bits_retain(bits))
}
