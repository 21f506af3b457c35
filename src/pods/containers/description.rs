//! Plain data that describes a container to start: the image's defaults ([`ImageConfig`]) and the container's own
//! settings ([`ContainerDescription`]).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::oci::Hook;

/// The defaults from an image's configuration (image-spec, `config.md`). Fields that the image does not set are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// The user, in one of the forms `user`, `uid`, `user:group` and `uid:gid`; root if empty.
    pub user: String,
    /// Environment variables, each as `NAME=value`.
    pub env: Vec<String>,
    /// The program and its first arguments.
    pub entrypoint: Vec<String>,
    /// Further arguments, or the program if there is no entry point.
    pub cmd: Vec<String>,
    /// The working directory; `/` if empty.
    pub working_dir: String,
    /// The signal that asks the program to end; `SIGTERM` if empty.
    pub stop_signal: String,
}

/// A container to start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each switch is independent of the others"
)]
pub struct ContainerDescription {
    /// If not empty, replaces both the image's entry point and the image's arguments.
    pub command: Vec<String>,
    /// If not empty, replaces the image's arguments.
    pub args: Vec<String>,
    /// Environment variables in addition to the image's. If a name appears twice, the later value wins.
    pub env: Vec<(String, String)>,
    /// Working directory instead of the image's. It is created if it is missing.
    pub working_dir: Option<String>,
    /// Replaces the image's user. Has the same forms as [`ImageConfig::user`].
    pub user: Option<String>,
    /// The ids of supplementary groups. They are added to the user's groups from the image's `/etc/group`.
    pub additional_gids: Vec<u32>,
    /// The volumes to mount into the container, in any order.
    pub mounts: Vec<Mount>,
    /// Devices of the host, in addition to the usual ones.
    pub devices: Vec<HostDevice>,
    /// The hooks of each stage, such as `createContainer`. Kagero's own OCI runtime has only that one.
    pub hooks: BTreeMap<String, Vec<Hook>>,
    /// The container's limits of CPU, memory and processes.
    pub resources: Resources,
    /// A group of containers with shared limits, which apply in addition to the container's own.
    pub group: Option<Group>,
    /// Capabilities to add, named with or without `CAP_`. `ALL` stands for every capability.
    pub capabilities_add: Vec<String>,
    /// Capabilities to drop.
    pub capabilities_drop: Vec<String>,
    /// Allows all capabilities, all system calls and all devices of the host (`privileged: true`).
    pub privileged: bool,
    /// Makes the root file system read-only.
    pub read_only_root: bool,
    /// Prevents programs like `sudo` from gaining rights.
    pub no_new_privileges: bool,
    /// Allows all system calls (`seccompProfile: Unconfined`).
    pub unconfined_system_calls: bool,
    /// The container's AppArmor profile, from [`crate::load_app_armor`]. Ignored for a privileged container.
    pub app_armor: Option<String>,
    /// The host name, if the container has its own UTS namespace.
    pub hostname: Option<String>,
    /// The sysctls to set in the container's own namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Whether the container gets a terminal instead of pipes.
    pub terminal: bool,
    /// Whether the container's standard input stays open for [`attach`](crate::Containers::attach).
    pub stdin: bool,
    /// The container's namespaces.
    pub namespaces: Namespaces,
    /// The `oom_score_adj`, from −1,000 (never killed) to 1,000 (killed first when memory is short).
    pub oom_score: i32,
    /// Arbitrary metadata of the caller, returned by [`list`](crate::Containers::list).
    pub labels: BTreeMap<String, String>,
}

/// A device that a container may open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostDevice {
    /// Absolute path in the container.
    pub destination: PathBuf,
    /// A device of the host, or a directory of devices.
    pub source: PathBuf,
    /// Any of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
    /// `b` or `c`, and the major and minor number; `None` for those of `source`.
    pub number: Option<(char, u32, u32)>,
    /// The permission bits; `None` for those of `source`.
    pub mode: Option<u32>,
    /// Whose file it is in the container.
    pub owner: DeviceOwner,
}

/// The owner of a [`HostDevice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceOwner {
    /// The ids that its source has.
    AsOnHost,
    /// This user and group; `None` for the container's own.
    Given(Option<u32>, Option<u32>),
}

/// Limits that several containers share. The group is removed with its last member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The group's name, which must not be a container's id. All containers with this group name are members.
    pub name: String,
    /// The total limits of all members. [`Resources::pids`] is not supported for a group.
    pub resources: Resources,
}

/// The limits of a container; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// The container's share of CPU time relative to other containers, from 2 to 262,144. A request of one CPU equals
    /// 1,024.
    pub cpu_shares: Option<u64>,
    /// Microseconds of processor time in each [`CPU_PERIOD_US`].
    pub cpu_quota_us: Option<u64>,
    /// The maximum amount of memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// The maximum number of processes and threads.
    pub pids: Option<u64>,
}

impl Resources {
    /// Converts the limits from their form in `config.json`.
    pub(crate) fn from_oci(limits: &crate::oci::Resources) -> Self {
        let to_u64 = |number: i64| u64::try_from(number).ok();
        Self {
            cpu_shares: limits.cpu.map(|cpu| cpu.shares),
            cpu_quota_us: limits.cpu.and_then(|cpu| to_u64(cpu.quota?)),
            memory_bytes: limits.memory.and_then(|memory| to_u64(memory.limit)),
            pids: limits.pids.and_then(|pids| to_u64(pids.limit)),
        }
    }
}

/// The length of the period to which [`Resources::cpu_quota_us`] applies, in microseconds (Kubernetes' default).
pub const CPU_PERIOD_US: u64 = 100_000;

/// A file, directory or file system that is mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// Absolute path in the container. Missing directories are created.
    pub destination: String,
    /// What is mounted.
    pub source: MountSource,
    /// Whether the mount is read-only, with the mounts that are below its source when the container starts.
    pub read_only: bool,
    /// Which later mounts below a source on the host are passed on.
    pub propagation: Propagation,
}

impl Mount {
    /// A mount that passes no later mounts on.
    pub fn new(destination: impl Into<String>, source: MountSource, read_only: bool) -> Self {
        Self {
            destination: destination.into(),
            source,
            read_only,
            propagation: Propagation::Private,
        }
    }

    /// Whether another mount at `path` would be passed to the host through this one. It would hide the host's file
    /// there, such as `/dev/shm`, even after the container has ended.
    pub fn passes_to_host(&self, path: &str) -> bool {
        self.propagation == Propagation::Shared && Path::new(path).starts_with(&self.destination)
    }
}

/// The direction in which later mounts are passed between the host and a container (mount_namespaces(7)).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// In neither direction.
    #[default]
    Private,
    /// From the host to the container. The source must be on a mount that is shared, or that receives mounts itself.
    FromHost,
    /// In both directions. The source must be on a shared mount.
    Shared,
}

/// The source of a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountSource {
    /// A file or directory of the host. Links in the path are followed.
    Host(PathBuf),
    /// A path inside a volume (`subPath`). A symbolic link that leads out of the volume is refused, even if another
    /// container creates the link while this container starts.
    SubPath {
        /// The volume's directory on the host.
        directory: PathBuf,
        /// The path to mount, relative to `directory`.
        path: PathBuf,
    },
    /// The files of an image, read-only.
    Image {
        /// The image's unpacked layers, the lowest first.
        layers: Vec<PathBuf>,
        /// The relative path in the image to mount; empty for the whole image. Links that lead out of the image are
        /// refused.
        path: PathBuf,
    },
    /// A directory on the host's disk that starts as a copy of what the container's image has at the destination, and
    /// is removed with the container. It is made for an image's `VOLUME`, and hides no mount of another kind.
    CopyOfImage,
    /// An empty tmpfs, which is removed with the container.
    Memory {
        /// The maximum size in bytes; `None` for half of the machine's memory.
        bytes: Option<u64>,
    },
}

/// The namespaces of a container. By default, a container gets new namespaces, but uses the host's user namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// Interfaces, addresses and ports.
    pub network: NamespaceChoice,
    /// Shared memory and message queues.
    pub ipc: NamespaceChoice,
    /// The host name.
    pub uts: NamespaceChoice,
    /// Process ids.
    pub pid: NamespaceChoice,
    /// The user namespace; `None` for the host's.
    pub users: Option<UserNamespace>,
    /// The directory that a pod's containers share at `/dev/shm`. With `None`, the container gets its own tmpfs there.
    pub shared_memory: Option<PathBuf>,
}

/// A user namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserNamespace {
    /// The file on which the user namespace is mounted.
    pub file: PathBuf,
    /// The host uid of root in the namespace. Each id N in the namespace, up to 65,535, maps to `first_host_id + N`.
    pub first_host_id: u32,
}

/// Which namespace of one kind a container uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum NamespaceChoice {
    /// A new namespace for this container.
    #[default]
    New,
    /// The host's namespace.
    Host,
    /// An existing namespace, identified by its file.
    Join(PathBuf),
}
