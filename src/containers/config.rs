//! Turns an image's defaults and a container's description into the `config.json` of the OCI runtime specification.
//!
//! The defaults are Docker's. This code is pure: it opens and creates nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::capabilities::{self, UnknownCapability};
use crate::description::{
    CPU_PERIOD_US, ContainerDescription, ImageConfig, MountSource, NamespaceChoice, Resources,
};
use crate::oci::{
    Capabilities, Config, Cpu, DeviceRule, Linux, Memory, Mount, Namespace, NamespaceKind, Pids,
    Process, Rlimit, Root, VERSION,
};
use crate::seccomp;
use crate::users::User;

/// The value of `PATH` if the image sets none. Docker uses the same value.
const PATH_DEFAULT: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The soft and hard limit of open files, as in systemd and Docker 25 or newer. Higher limits slow down programs that
/// close every possible file descriptor.
const OPEN_FILES_SOFT_LIMIT: u64 = 1_024;
const OPEN_FILES_HARD_LIMIT: u64 = 524_288;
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
/// The directory where mounts of [`MountSource::SubPath`] and [`MountSource::Image`] are prepared. Each such mount has
/// an entry there, which is named after its index in the container's list of mounts.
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
                soft: OPEN_FILES_SOFT_LIMIT,
                hard: OPEN_FILES_HARD_LIMIT,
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
        mounts: mounts(description, container_paths.directory)?,
        annotations: annotations(image, description),
        linux: Linux {
            namespaces: namespaces(description),
            cgroups_path: container_paths.cgroup.to_owned(),
            resources: oci_resources(&description.resources, description.privileged),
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

fn mount(destination: &str, kind: &str, source: &str, options: &[&str]) -> Mount {
    Mount {
        destination: destination.to_owned(),
        kind: kind.to_owned(),
        source: PathBuf::from(source),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
    }
}

/// The mount point of the shared memory of a pod's containers.
const DEV_SHM: &str = "/dev/shm";

/// All mounts of a container: first the kernel's file systems, then the requested mounts. These are sorted by depth,
/// so that no volume hides a mount inside it.
fn mounts(description: &ContainerDescription, directory: &Path) -> Result<Vec<Mount>, ConfigError> {
    let mut mounts = kernel_mounts(description);
    let is_at_dev_shm = |requested: &crate::description::Mount| {
        Path::new(&requested.destination)
            .components()
            .eq(Path::new(DEV_SHM).components())
    };
    if description.mounts.iter().any(is_at_dev_shm) {
        // Remove the default mount. Otherwise, tools such as `df` would show it instead of the requested mount.
        mounts.retain(|mount| mount.destination != DEV_SHM);
    }
    let mut by_depth: Vec<_> = description.mounts.iter().enumerate().collect();
    by_depth.sort_by_key(|(_, requested)| Path::new(&requested.destination).components().count());
    for (number, requested) in by_depth {
        let staging_path = directory.join(VOLUMES_DIR).join(number.to_string());
        mounts.push(convert_mount(
            requested,
            staging_path,
            description.privileged,
        )?);
    }
    Ok(mounts)
}

/// The file systems of the kernel, as Docker mounts them.
fn kernel_mounts(description: &ContainerDescription) -> Vec<Mount> {
    const RESTRICTED_OPTIONS: [&str; 3] = ["nosuid", "noexec", "nodev"];
    let restricted_with = |more: &[&'static str]| [RESTRICTED_OPTIONS.as_slice(), more].concat();
    let access = if description.privileged { "rw" } else { "ro" };
    let mut mounts = vec![mount("/proc", "proc", "proc", &RESTRICTED_OPTIONS)];
    if description.privileged {
        mounts.push(mount(
            "/dev",
            "bind",
            "/dev",
            &["rbind", "rslave", "nosuid"],
        ));
    } else {
        let options = ["nosuid", "strictatime", "mode=755", "size=65536k"];
        mounts.push(mount("/dev", "tmpfs", "tmpfs", &options));
        let options = [
            "nosuid",
            "noexec",
            "newinstance",
            "ptmxmode=0666",
            "mode=0620",
            "gid=5", // the group `tty`
        ];
        mounts.push(mount("/dev/pts", "devpts", "devpts", &options));
    }
    // A privileged container with the host's IPC namespace already gets `/dev/mqueue` and `/dev/shm` from the host's
    // `/dev`.
    if description.namespaces.ipc != NamespaceChoice::Host || !description.privileged {
        mounts.push(mount(
            "/dev/mqueue",
            "mqueue",
            "mqueue",
            &RESTRICTED_OPTIONS,
        ));
        mounts.push(match &description.namespaces.shared_memory {
            Some(shared) => Mount {
                source: shared.clone(),
                ..mount(DEV_SHM, "bind", "", &restricted_with(&["bind"]))
            },
            None => mount(
                DEV_SHM,
                "tmpfs",
                "shm",
                &restricted_with(&["mode=1777", "size=65536k"]),
            ),
        });
    }
    mounts.push(mount("/sys", "sysfs", "sysfs", &restricted_with(&[access])));
    mounts.push(mount(
        "/sys/fs/cgroup",
        "cgroup",
        "cgroup",
        &restricted_with(&["relatime", access]),
    ));
    mounts
}

/// Converts one mount of the description. For [`MountSource::SubPath`] and [`MountSource::Image`], the runtime first
/// mounts the source at `staging_path`, and the container gets a bind mount of that path.
fn convert_mount(
    requested: &crate::description::Mount,
    staging_path: PathBuf,
    privileged: bool,
) -> Result<Mount, ConfigError> {
    let destination = require_absolute("the mount", &requested.destination)?;
    if Path::new(&destination).starts_with("/proc") {
        return Err(ConfigError::Proc(destination));
    }
    let is_image = matches!(requested.source, MountSource::Image { .. });
    let access = if requested.read_only || is_image {
        "ro"
    } else {
        "rw"
    };
    let bind = |source: PathBuf| {
        let mut bind = mount(&destination, "bind", "", &["rbind", "rprivate", access]);
        if !privileged {
            bind.options.push("nodev".to_owned());
        }
        if is_image {
            bind.options.push("noexec".to_owned()); // Kubernetes mounts image volumes with `noexec`
        }
        Mount { source, ..bind }
    };
    Ok(match &requested.source {
        MountSource::Host(path) => bind(path.clone()),
        MountSource::SubPath { .. } | MountSource::Image { .. } => bind(staging_path),
        MountSource::Memory { bytes } => {
            let options = ["nosuid", "nodev", access, "mode=1777"];
            let mut tmpfs = mount(&destination, "tmpfs", "tmpfs", &options);
            let size = bytes.map(|bytes| format!("size={bytes}"));
            tmpfs.options.extend(size);
            tmpfs
        }
    })
}

fn namespaces(description: &ContainerDescription) -> Vec<Namespace> {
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
    let always_new = [NamespaceKind::Mount, NamespaceKind::Cgroup];
    let always_new = always_new
        .into_iter()
        .map(|kind| Namespace { kind, path: None });
    let user = description.namespaces.users.clone().map(|users| Namespace {
        kind: NamespaceKind::User,
        path: Some(users.file),
    });
    user.into_iter().chain(chosen).chain(always_new).collect()
}

/// Converts limits to their form in `config.json`.
pub(crate) fn oci_resources(limits: &Resources, allow_all_devices: bool) -> crate::oci::Resources {
    let to_i64 = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let has_cpu_limit = limits.cpu_shares.is_some() || limits.cpu_quota_us.is_some();
    crate::oci::Resources {
        devices: vec![DeviceRule {
            allow: allow_all_devices,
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
