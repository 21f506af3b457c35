//! Types for `config.json` of the OCI runtime specification. They cover only the fields that Kagero uses.
//!
//! Field names and meanings are the specification's (github.com/opencontainers/runtime-spec, `config.md` and
//! `config-linux.md`). A file with any other field is refused, because ignoring a setting could weaken
//! the container's isolation. The keeper of an older release reads these files too, so a field that it does not know is
//! written only for an external runtime that needs it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The version of the specification that is followed.
pub const VERSION: &str = "1.0.2";

/// All of `config.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Config {
    /// The version of the specification. Kagero writes [`VERSION`].
    pub oci_version: String,
    /// The command and what it may do.
    pub process: Process,
    /// The root file system.
    pub root: Root,
    /// The host name, if the container has its own UTS namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// What is mounted, in order.
    pub mounts: Vec<Mount>,
    /// Arbitrary metadata, such as the container's labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The hooks that an external runtime runs, by stage.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hooks: BTreeMap<String, Vec<Hook>>,
    /// The Linux-specific settings.
    pub linux: Linux,
}

/// A program of the host that runs at one stage of a container's life. It reads the container's state from its input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hook {
    /// Its absolute path.
    pub path: String,
    /// Its arguments, beginning with its name.
    pub args: Vec<String>,
    /// Its whole environment, each as `NAME=value`.
    pub env: Vec<String>,
    /// Its time limit, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
}

/// The part of [`Config`] that a listing needs. Most of the file is the seccomp profile, which is slow to decode.
#[derive(Deserialize)]
pub(crate) struct ListedConfig {
    #[serde(default)]
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) linux: ListedLinux,
}

#[derive(Deserialize)]
pub(crate) struct ListedLinux {
    pub(crate) resources: Resources,
}

/// The command and what it may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Process {
    /// Whether the process has a terminal.
    #[serde(default)]
    pub terminal: bool,
    /// The user that the process runs as.
    pub user: User,
    /// The program and its arguments.
    pub args: Vec<String>,
    /// The environment variables, each as `NAME=value`.
    pub env: Vec<String>,
    /// Its working directory.
    pub cwd: String,
    /// The capabilities that the process keeps.
    pub capabilities: Capabilities,
    /// The resource limits of the process (`setrlimit`).
    #[serde(default)]
    pub rlimits: Vec<Rlimit>,
    /// The process cannot gain privileges by executing programs.
    #[serde(default)]
    pub no_new_privileges: bool,
    /// The OOM score adjustment, from −1,000 (never killed) to 1,000 (killed first when memory is short).
    #[serde(default)]
    pub oom_score_adj: i32,
    /// The name of its AppArmor profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apparmor_profile: Option<String>,
}

/// A user's numeric ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct User {
    /// The user.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The supplementary groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additional_gids: Vec<u32>,
}

/// Sets of capability names (`CAP_…`). Kagero's own runtime requires the three sets to be equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Capabilities {
    /// The upper bound on the capabilities that the process and its children can ever have.
    pub bounding: Vec<String>,
    /// The capabilities that are in effect.
    pub effective: Vec<String>,
    /// The capabilities that the process may make effective.
    pub permitted: Vec<String>,
}

/// A limit of `setrlimit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rlimit {
    /// The name of the limit, such as `RLIMIT_NOFILE`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The limit that is in effect.
    pub soft: u64,
    /// The highest limit that the process may set.
    pub hard: u64,
}

/// The root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Root {
    /// Where it is on the host.
    pub path: PathBuf,
    /// Whether the root file system is read-only.
    #[serde(default)]
    pub readonly: bool,
}

/// One mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mount {
    /// Where it appears in the container.
    pub destination: String,
    /// The type of the mount, such as `proc`, `tmpfs` or `bind`.
    #[serde(rename = "type")]
    pub kind: String,
    /// A path on the host, or the name of the file system.
    pub source: PathBuf,
    /// Its options, as in mount(8).
    #[serde(default)]
    pub options: Vec<String>,
}

/// The Linux-specific settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Linux {
    /// The namespaces that the container does not share with the host.
    pub namespaces: Vec<Namespace>,
    /// The path of the container's cgroup, starting at the root of the cgroup hierarchy.
    pub cgroups_path: String,
    /// The resource limits.
    pub resources: Resources,
    /// The device files that an external runtime creates in addition to the usual ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    /// The propagation type that an external runtime gives to the container's mount tree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rootfs_propagation: Option<String>,
    /// The sysctls to set in the container's namespaces.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctl: BTreeMap<String, String>,
    /// The system calls that the container may use. `None` allows all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp: Option<Seccomp>,
    /// Paths whose content is hidden, so that they look empty in the container.
    #[serde(default)]
    pub masked_paths: Vec<String>,
    /// Paths that cannot be written.
    #[serde(default)]
    pub readonly_paths: Vec<String>,
}

/// A device file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Device {
    /// Its absolute path.
    pub path: PathBuf,
    /// `b` for a block device, `c` for a character device.
    #[serde(rename = "type")]
    pub kind: char,
    /// The major number.
    pub major: u32,
    /// The minor number.
    pub minor: u32,
    /// Its permission bits.
    pub file_mode: u32,
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
}

/// A namespace: a new one, or one that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Namespace {
    /// Its kind.
    #[serde(rename = "type")]
    pub kind: NamespaceKind,
    /// The file of an existing namespace; `None` for a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
}

/// The kinds of namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NamespaceKind {
    /// Process ids.
    Pid,
    /// Interfaces, addresses, ports.
    Network,
    /// Shared memory and message queues.
    Ipc,
    /// The host name.
    Uts,
    /// Mounts.
    Mount,
    /// The view of cgroups.
    Cgroup,
    /// User ids.
    User,
}

/// The resource limits of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    /// The rules that say which devices the container may open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceRule>,
    /// Memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Memory>,
    /// Processors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Cpu>,
    /// Processes and threads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pids: Option<Pids>,
}

/// A rule for devices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceRule {
    /// Whether the rule allows (`true`) or denies (`false`) the access.
    pub allow: bool,
    /// `b` or `c`; `None` for both.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<char>,
    /// `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub major: Option<u32>,
    /// `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minor: Option<u32>,
    /// The operations that the rule covers: any of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
}

/// Memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Memory {
    /// The memory limit in bytes.
    pub limit: i64,
}

/// Processors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cpu {
    /// The container's share of CPU time relative to other containers, from 2 to 262,144. One CPU equals 1,024.
    pub shares: u64,
    /// Microseconds of processor time in each period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<i64>,
    /// The length of a period in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<u64>,
}

/// Processes and threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pids {
    /// The maximum number of processes and threads.
    pub limit: i64,
}

/// The system calls that a container may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Seccomp {
    /// The action for system calls that no rule matches.
    pub default_action: SeccompAction,
    /// The error that a refused call returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_errno_ret: Option<u32>,
    /// The processor architectures whose programs may run, such as `SCMP_ARCH_X86_64`.
    #[serde(default)]
    pub architectures: Vec<String>,
    /// The rules. The first one that matches a call applies.
    pub syscalls: Vec<SeccompRule>,
}

/// What happens to a system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeccompAction {
    /// The call is allowed.
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
    /// The call returns an error.
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
}

/// A rule for system calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SeccompRule {
    /// The names of the system calls.
    pub names: Vec<String>,
    /// What happens to these calls.
    pub action: SeccompAction,
    /// The error that is returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errno_ret: Option<u32>,
    /// Conditions, all of which must be true.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<SeccompArgument>,
}

/// A condition for one argument of a system call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SeccompArgument {
    /// The position of the argument. The first argument has index 0.
    pub index: u32,
    /// The value that the argument is compared with. For [`SeccompOperator::MaskedEqual`], this is the mask.
    pub value: u64,
    /// For [`SeccompOperator::MaskedEqual`], the value that the masked argument is compared with.
    #[serde(default)]
    pub value_two: u64,
    /// The comparison operator.
    pub op: SeccompOperator,
}

/// How an argument is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeccompOperator {
    /// `argument == value`
    #[serde(rename = "SCMP_CMP_EQ")]
    Equal,
    /// `argument != value`
    #[serde(rename = "SCMP_CMP_NE")]
    NotEqual,
    /// `argument & value == value_two`
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEqual,
}

impl Config {
    /// Returns the container's namespace of this kind; `None` if it uses the host's.
    pub fn namespace(&self, kind: NamespaceKind) -> Option<&Namespace> {
        let mut namespaces = self.linux.namespaces.iter();
        namespaces.find(|namespace| namespace.kind == kind)
    }
}
