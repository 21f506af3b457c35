//! Turns an image's defaults and a container's description into the `config.json` of the OCI runtime specification.
//!
//! The defaults are those of containerd under a kubelet. This code is pure: it opens and creates nothing.

mod mounts;

use std::collections::BTreeMap;
use std::path::Path;

use crate::capabilities::{self, UnknownCapability};
use crate::description::{
    CPU_PERIOD_US, ContainerDescription, ImageConfig, NamespaceChoice, Resources,
};
use crate::oci::{
    Capabilities, Config, Cpu, DeviceRule, Linux, Memory, Namespace, NamespaceKind, Pids, Process,
    Rlimit, Root, VERSION,
};
use crate::seccomp;
use crate::users::User;

pub(crate) use mounts::REPLACEABLE_PROC_FILES;

/// The value of `PATH` if the image sets none. Docker uses the same value.
const PATH_DEFAULT: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The soft and hard limit of open files, as under k3s. A pod has no field for it, and many servers do not raise their
/// soft limit. With a limit of a billion, programs that close every possible file descriptor would hang.
const OPEN_FILES_LIMIT: u64 = 1 << 20;
/// The kernel's default for `cpu.shares`.
const CPU_SHARES_DEFAULT: u64 = 1_024;
/// Kernel files that reveal information about the host. They are hidden from containers, as under Docker.
const MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// Kernel files through which a process could change the host. They are read-only, as under Docker.
const READ_ONLY_PATHS: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

/// Why a container's description is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Neither the description nor the image name a program.
    #[error("no command is given, and the image has none")]
    NoCommand,
    /// A path is relative, but must start with `/`.
    #[error("{what} {path:?} is not absolute")]
    Relative {
        /// What the path is for.
        what: &'static str,
        /// The path.
        path: String,
    },
    /// A mount point is inside `/proc`. Such a mount could replace files that confine the container.
    #[error("nothing can be mounted on {0:?}: it is inside /proc")]
    Proc(String),
    /// See [`UnknownCapability`].
    #[error(transparent)]
    Capability(#[from] UnknownCapability),
    /// A sysctl would affect the host, and not only the container's namespaces.
    #[error("sysctl {0:?} is not the container's own: it would change the host")]
    Sysctl(String),
    /// A name or value contains a NUL byte, at which the kernel would truncate it.
    #[error("{0} contains a NUL byte")]
    Nul(&'static str),
}

/// The name of the root file system's mount point in a container's directory.
pub(crate) const ROOTFS_DIR: &str = "rootfs";
/// The directory where mounts of a `subPath`, of an image, and shared mounts are prepared. Each such mount has an entry
/// there, which is named after its index in the container's list of mounts.
pub(crate) const VOLUMES_DIR: &str = "volumes";

/// The annotation that holds the image's stop signal (image-spec, `conversion.md`).
pub(crate) const STOP_SIGNAL_ANNOTATION: &str = "org.opencontainers.image.stopSignal";

/// The paths of a container on the host: its directory and its cgroup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ContainerPaths<'a> {
    /// The container's directory, which contains [`ROOTFS_DIR`] and [`VOLUMES_DIR`].
    pub(crate) directory: &'a Path,
    /// The path of the container's cgroup, starting at the root of the hierarchy.
    pub(crate) cgroup: &'a str,
    /// Whether that hierarchy is cgroup v2.
    pub(crate) is_cgroup_v2: bool,
}

/// Generates the content of a container's `config.json`.
pub(crate) fn generate(
    image: &ImageConfig,
    description: &ContainerDescription,
    user: &User,
    container_paths: ContainerPaths<'_>,
) -> Result<Config, ConfigError> {
    let granted = capabilities::granted(
        description.privileged,
        &description.capabilities_add,
        &description.capabilities_drop,
    )?;
    let is_confined = !description.privileged;
    let paths_if_confined = |paths: &[&str]| -> Vec<String> {
        let selected = if is_confined { paths } else { &[] };
        selected.iter().map(|path| (*path).to_owned()).collect()
    };
    check_sysctls(description)?;
    let has_seccomp = is_confined && !description.unconfined_system_calls;
    let mut ids = user.ids.clone();
    for group in &description.additional_gids {
        if !ids.additional_gids.contains(group) {
            ids.additional_gids.push(*group);
        }
    }
    Ok(Config {
        oci_version: VERSION.to_owned(),
        process: Process {
            terminal: description.terminal,
            user: ids,
            args: command(image, description)?,
            env: environment(image, description, &user.home)?,
            cwd: working_dir(image, description)?,
            capabilities: Capabilities {
                bounding: granted.clone(),
                effective: granted.clone(),
                permitted: granted.clone(),
            },
            rlimits: vec![Rlimit {
                kind: "RLIMIT_NOFILE".to_owned(),
                soft: OPEN_FILES_LIMIT,
                hard: OPEN_FILES_LIMIT,
            }],
            no_new_privileges: description.no_new_privileges,
            oom_score_adj: description.oom_score,
            apparmor_profile: description.app_armor.clone().filter(|_| is_confined),
        },
        root: Root {
            path: container_paths.directory.join(ROOTFS_DIR),
            readonly: description.read_only_root,
        },
        // Set the host name only in a new UTS namespace. An existing namespace already has a host name.
        hostname: description
            .hostname
            .clone()
            .filter(|_| description.namespaces.uts == NamespaceChoice::New),
        mounts: mounts::all(description, container_paths.directory)?,
        annotations: annotations(image, description),
        hooks: BTreeMap::new(),
        linux: Linux {
            namespaces: namespaces(description, container_paths.is_cgroup_v2),
            cgroups_path: container_paths.cgroup.to_owned(),
            resources: oci_resources(&description.resources, description.privileged),
            devices: Vec::new(),
            rootfs_propagation: None,
            sysctl: description.sysctls.clone(),
            seccomp: has_seccomp.then(|| seccomp::default_profile(&granted)),
            masked_paths: paths_if_confined(&MASKED_PATHS),
            readonly_paths: paths_if_confined(&READ_ONLY_PATHS),
        },
    })
}

fn annotations(
    image: &ImageConfig,
    description: &ContainerDescription,
) -> BTreeMap<String, String> {
    let mut annotations = description.labels.clone();
    if !image.stop_signal.is_empty() {
        annotations.insert(STOP_SIGNAL_ANNOTATION.to_owned(), image.stop_signal.clone());
    }
    annotations
}

/// Returns the command line. The image's arguments are used only if the description has no command and no arguments.
fn command(
    image: &ImageConfig,
    description: &ContainerDescription,
) -> Result<Vec<String>, ConfigError> {
    let entrypoint = image.entrypoint.clone();
    let mut command = if description.command.is_empty() {
        entrypoint
    } else {
        description.command.clone()
    };
    if description.command.is_empty() && description.args.is_empty() {
        command.extend(image.cmd.iter().cloned());
    }
    command.extend(description.args.iter().cloned());
    if command.first().is_none_or(String::is_empty) {
        return Err(ConfigError::NoCommand);
    }
    if command.iter().any(|word| word.contains('\0')) {
        return Err(ConfigError::Nul("the command"));
    }
    Ok(command)
}

fn environment(
    image: &ImageConfig,
    description: &ContainerDescription,
    home: &str,
) -> Result<Vec<String>, ConfigError> {
    let mut variables: Vec<(String, String)> = vec![("PATH".to_owned(), PATH_DEFAULT.to_owned())];
    if let Some(hostname) = &description.hostname {
        variables.push(("HOSTNAME".to_owned(), hostname.clone()));
    }
    if description.terminal {
        variables.push(("TERM".to_owned(), "xterm".to_owned()));
    }
    variables.push(("HOME".to_owned(), home.to_owned()));
    let image_variables = image.env.iter();
    variables.extend(image_variables.map(|variable| {
        let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
        (name.to_owned(), value.to_owned())
    }));
    variables.extend(description.env.iter().cloned());
    // If a variable is set twice, it gets the last value and keeps the first position.
    let mut order: Vec<&str> = Vec::new();
    let mut values: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, value) in &variables {
        if name.contains('\0') || value.contains('\0') {
            return Err(ConfigError::Nul("the environment"));
        }
        if values.insert(name, value).is_none() {
            order.push(name);
        }
    }
    if values["HOME"].is_empty() {
        values.insert("HOME", home);
    }
    Ok(order
        .iter()
        .map(|name| format!("{name}={}", values[name]))
        .collect())
}

fn require_absolute(what: &'static str, path: &str) -> Result<String, ConfigError> {
    if path.starts_with('/') {
        Ok(path.to_owned())
    } else {
        let path = path.to_owned();
        Err(ConfigError::Relative { what, path })
    }
}

fn working_dir(
    image: &ImageConfig,
    description: &ContainerDescription,
) -> Result<String, ConfigError> {
    let path = description
        .working_dir
        .as_deref()
        .unwrap_or(&image.working_dir);
    // As in Docker, a relative path from the image starts at the root: "app" means "/app".
    let path = match path {
        "" => "/".to_owned(),
        path if description.working_dir.is_none() && !path.starts_with('/') => format!("/{path}"),
        path => path.to_owned(),
    };
    require_absolute("the working directory", &path)
}

fn namespaces(description: &ContainerDescription, is_cgroup_v2: bool) -> Vec<Namespace> {
    let choices = [
        (NamespaceKind::Network, &description.namespaces.network),
        (NamespaceKind::Ipc, &description.namespaces.ipc),
        (NamespaceKind::Uts, &description.namespaces.uts),
        (NamespaceKind::Pid, &description.namespaces.pid),
    ];
    let chosen = choices
        .into_iter()
        .filter_map(|(kind, choice)| match choice {
            NamespaceChoice::New => Some(Namespace { kind, path: None }),
            NamespaceChoice::Host => None,
            NamespaceChoice::Join(path) => Some(Namespace {
                kind,
                path: Some(path.clone()),
            }),
        });
    // As under containerd, programs that watch or manage the host find the host's cgroups.
    let sees_host_cgroups = description.privileged && is_cgroup_v2;
    let cgroups = (!sees_host_cgroups).then_some(NamespaceKind::Cgroup);
    let new = std::iter::once(NamespaceKind::Mount)
        .chain(cgroups)
        .map(|kind| Namespace { kind, path: None });
    let user = description.namespaces.users.clone().map(|users| Namespace {
        kind: NamespaceKind::User,
        path: Some(users.file),
    });
    user.into_iter().chain(chosen).chain(new).collect()
}

/// Converts limits to their form in `config.json`.
pub(crate) fn oci_resources(limits: &Resources, allow_all_devices: bool) -> crate::oci::Resources {
    let to_i64 = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let has_cpu_limit = limits.cpu_shares.is_some() || limits.cpu_quota_us.is_some();
    crate::oci::Resources {
        devices: vec![DeviceRule {
            allow: allow_all_devices,
            kind: None,
            major: None,
            minor: None,
            access: "rwm".to_owned(), // read, write and mknod
        }],
        memory: limits.memory_bytes.map(|bytes| Memory {
            limit: to_i64(bytes),
        }),
        cpu: has_cpu_limit.then(|| Cpu {
            shares: limits.cpu_shares.unwrap_or(CPU_SHARES_DEFAULT),
            quota: limits.cpu_quota_us.map(to_i64),
            period: limits.cpu_quota_us.map(|_| CPU_PERIOD_US),
        }),
        pids: limits.pids.map(|pids| Pids {
            limit: to_i64(pids),
        }),
    }
}

fn check_sysctls(description: &ContainerDescription) -> Result<(), ConfigError> {
    let is_own = |choice: &NamespaceChoice| *choice != NamespaceChoice::Host;
    let (has_own_network, has_own_ipc) = (
        is_own(&description.namespaces.network),
        is_own(&description.namespaces.ipc),
    );
    let mut names = description.sysctls.keys();
    match names.find(|name| !is_isolated_sysctl(name, has_own_network, has_own_ipc)) {
        Some(name) => Err(ConfigError::Sysctl(name.clone())),
        None => Ok(()),
    }
}

/// Whether a sysctl belongs to a network or IPC namespace that is not the host's.
pub(crate) fn is_isolated_sysctl(name: &str, has_own_network: bool, has_own_ipc: bool) -> bool {
    let ipc_prefixes = ["kernel.msg", "kernel.sem", "kernel.shm", "fs.mqueue."];
    let is_isolated = if name.starts_with("net.") {
        has_own_network
    } else {
        has_own_ipc && ipc_prefixes.iter().any(|prefix| name.starts_with(prefix))
    };
    // The name becomes a path below `/proc/sys`, so it must not be able to lead to another file.
    is_isolated && !name.contains('/') && !name.contains("..")
}

#[cfg(test)]
mod tests;
