//! Types that the agent and the container runtimes share: pods, sandboxes, containers, volumes and the inventory.
//!
//! The terms come from Kubernetes' Container Runtime Interface (CRI). Each runtime (Docker, processes, the simulator)
//! translates these types into its own types.

mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
pub use kagero_records::usage::{PodUsage, Usage};
use kagero_resource::cache::pods::ephemeral_containers;
use kagero_resource::cache::reads::{ReadTarget, objects_read_by};
use serde::{Deserialize, Serialize};
pub use volumes::*;

use super::hash::spec_hash;
use super::maps::{DataByName, ReferencedObjects};
use super::resolver::Resolver;

/// A pod's UID. On a node, it is the key for all data about the pod.
pub type Uid = String;

/// Identifies the pod that a sandbox, container or volume belongs to. Runtimes store these fields in labels, so that a
/// restarted agent recognises its own containers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodRef {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID.
    pub uid: Uid,
    /// Whether the pod must never run on two nodes at once. Such a pod may run only while the node has a lease (a
    /// time-limited permission) from the leader.
    #[serde(default)]
    pub unique: bool,
}

/// A pod that the leader wants on this node, with values derived from it. They are stored, because computing them is
/// slow for a large pod.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredPod {
    pub(super) pod: Pod,
    /// Whether it is certain that no other node has ever run this pod. In that case, a unique pod (see
    /// [`PodRef::unique`]) may start as soon as it gets its first lease.
    pub(super) never_ran: bool,
    /// The ConfigMaps, Secrets and PersistentVolumeClaims that the pod refers to.
    pub(super) reads: BTreeSet<ReadTarget>,
    /// The hash of each container's definition, by container name.
    pub(super) spec_hashes: BTreeMap<String, String>,
    /// About how much memory the pod takes (see [`super::DefinitionRoom`]); 0 if it was not measured.
    pub(super) bytes: u64,
    /// If the node has no memory for the definition: the requested bytes, the used bytes, and the limit.
    pub(super) lack_of_room: Option<(u64, u64, u64)>,
}

impl DesiredPod {
    /// Wraps a pod that is bound to this node. `never_ran` means that no other node can ever have run the pod.
    pub fn new(pod: Pod, never_ran: bool) -> Self {
        let spec = pod.spec.iter();
        let containers = spec.flat_map(|spec| {
            let init = spec.init_containers.iter().flatten();
            init.chain(&spec.containers)
        });
        let hash = |c: &Container| (c.name.clone(), spec_hash(c));
        let ephemeral = ephemeral_containers(&pod);
        Self {
            spec_hashes: containers.chain(&ephemeral).map(hash).collect(),
            reads: objects_read_by(&pod),
            pod,
            never_ran,
            bytes: 0,
            lack_of_room: None,
        }
    }

    /// The pod.
    pub fn pod(&self) -> &Pod {
        &self.pod
    }
}

/// A pod to run, with the objects that it refers to. Objects that do not exist are absent from the maps.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assignment {
    /// The pod, bound to this node.
    pub pod: Pod,
    /// The pod's ephemeral containers, converted to the type of ordinary containers.
    pub ephemeral: Vec<Container>,
    /// The ConfigMaps that it refers to, by name.
    pub config_maps: DataByName,
    /// The Secrets that it refers to, by name.
    pub secrets: DataByName,
    /// The PersistentVolumes that its PersistentVolumeClaims are bound to, by the claim's name.
    pub claims: DataByName,
}

impl Assignment {
    /// Moves out the objects that the pod refers to.
    pub(super) fn take_referenced(&mut self) -> ReferencedObjects {
        ReferencedObjects {
            config_maps: std::mem::take(&mut self.config_maps),
            secrets: std::mem::take(&mut self.secrets),
            claims: std::mem::take(&mut self.claims),
        }
    }

    /// Sets the objects that the pod refers to.
    pub(super) fn set_referenced(&mut self, referenced: ReferencedObjects) {
        (self.config_maps, self.secrets, self.claims) = (
            referenced.config_maps,
            referenced.secrets,
            referenced.claims,
        );
    }
}

/// A sandbox to create: the network namespace that a pod's containers share. Some runtimes keep the namespace alive
/// with a pause container. Other runtimes need no process for the namespace.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxSpec {
    /// The pod it belongs to.
    pub pod: PodRef,
    /// 0 for the first sandbox. Increases by one each time a dead sandbox is replaced.
    pub attempt: u32,
    /// The host name that the pod's containers see.
    pub hostname: String,
    /// Uses the host's network.
    pub host_network: bool,
    /// The containers' host name is the full name: `hostname` followed by `domain`.
    #[serde(default)]
    pub full_hostname: bool,
    /// Uses the host's process ids.
    pub host_pid: bool,
    /// Uses the host's shared memory and message queues.
    #[serde(default)]
    pub host_ipc: bool,
    /// Its containers see each other's processes.
    #[serde(default)]
    pub share_processes: bool,
    /// The pod's user namespace. It decides whether root in the containers is also root on the host.
    #[serde(default)]
    pub users: UserNamespaceMode,
    /// Ports to publish on the host; empty if `host_network` is set.
    pub ports: Vec<PortMapping>,
    /// Lines for the hosts file: address and names.
    pub host_aliases: Vec<(String, Vec<String>)>,
    /// The part of the pod's full name after the host name, e.g. `db.shop.svc.cluster.local`. Empty if the pod has no
    /// `subdomain`.
    #[serde(default)]
    pub domain: String,
    /// Its DNS configuration.
    #[serde(default)]
    pub resolver: Resolver,
    /// Sysctls for its own network and IPC namespaces.
    #[serde(default)]
    pub sysctls: BTreeMap<String, String>,
    /// The pod may access the cloud's metadata service. That service treats the pod's requests as if they came from the
    /// machine itself.
    #[serde(rename = "asks_cloud", default)]
    pub metadata_access: bool,
    /// The grace period for stopping its containers. It is used if the agent no longer has the pod's definition.
    pub grace_seconds: u64,
}

/// The user namespace of a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserNamespaceMode {
    /// The host's namespace.
    Host,
    /// Its own namespace if the node supports user namespaces, otherwise the host's.
    #[default]
    OwnIfPossible,
    /// The pod's own namespace (`hostUsers: false`). If the node cannot provide one, the pod does not start.
    Own,
}

impl UserNamespaceMode {
    /// Checks that the pod may run in the host's user namespace. Fails if the pod requires its own namespace. `reason`
    /// explains why this node cannot provide one.
    pub fn check_host_users_allowed(self, reason: &str) -> Result<(), String> {
        if self != Self::Own {
            return Ok(());
        }
        Err(format!(
            "the pod has hostUsers: false, but this node cannot give it users of its own: {reason}"
        ))
    }
}

/// The longest host name that Linux takes, in bytes.
const KERNEL_HOSTNAME_BYTES_MAX: usize = 64;

impl SandboxSpec {
    /// The host name of its containers, or why Linux would reject it.
    pub fn kernel_hostname(&self) -> Result<String, String> {
        if !self.full_hostname || self.domain.is_empty() {
            return Ok(self.hostname.clone());
        }
        let full = format!("{}.{}", self.hostname, self.domain);
        if full.len() > KERNEL_HOSTNAME_BYTES_MAX {
            return Err(format!(
                "the pod's full name {full} has {} characters, and a host name can have {KERNEL_HOSTNAME_BYTES_MAX}; shorten \
                 hostname or subdomain, or leave setHostnameAsFQDN out",
                full.len()
            ));
        }
        Ok(full)
    }
}

/// A container port that is published on the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortMapping {
    /// Port inside the sandbox.
    pub container_port: u16,
    /// Port on the host.
    pub host_port: u16,
    /// The host address to listen on; all addresses if absent.
    pub host_ip: Option<IpAddr>,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
}

/// A container to create and start inside a sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "Kubernetes' own switches")]
pub struct ContainerSpec {
    /// The pod it belongs to.
    pub pod: PodRef,
    /// The sandbox that it joins.
    pub sandbox_id: String,
    /// Its name in the pod.
    pub name: String,
    /// 0 for the first start, then one more for each restart.
    pub attempt: u32,
    /// Hash of the container's definition in the pod ([`super::render::spec_hash`]).
    pub spec_hash: String,
    /// The image's name, as written in the pod.
    pub image: String,
    /// Entrypoint. If empty, the image's entrypoint is used.
    pub command: Vec<String>,
    /// Arguments. If both `args` and `command` are empty, the image's arguments are used.
    pub args: Vec<String>,
    /// Working directory. If absent, the image's working directory is used.
    pub working_dir: Option<String>,
    /// Environment variables, in order. A later variable overrides an earlier variable of the same name.
    pub env: Vec<(String, String)>,
    /// Its mounts.
    pub mounts: Vec<Mount>,
    /// CPU and memory limits.
    pub limits: Limits,
    /// Its `oom_score_adj`. When memory runs out, the kernel kills processes with a higher score first.
    #[serde(default)]
    pub oom_score: i32,
    /// The user to run as: `uid[:gid]`, or `:gid` for the image's user with this group. If absent, the image's user.
    pub user: Option<String>,
    /// It may not run as root, even if the image's user is root.
    #[serde(default)]
    pub non_root: bool,
    /// Supplementary groups.
    pub groups: Vec<i64>,
    /// Has all privileges on the host.
    pub privileged: bool,
    /// Its root file system is read-only.
    pub read_only_root: bool,
    /// The container's programs cannot gain privileges, for example through `sudo`.
    #[serde(default)]
    pub no_new_privileges: bool,
    /// Whether it may use all system calls: its seccomp profile is `Unconfined`.
    #[serde(rename = "all_system_calls")]
    pub seccomp_unconfined: bool,
    /// Whether its AppArmor profile is `Unconfined`.
    #[serde(rename = "without_app_armor")]
    pub app_armor_unconfined: bool,
    /// Capabilities to add, without `CAP_`.
    pub capabilities_add: Vec<String>,
    /// Capabilities to drop, without `CAP_`.
    pub capabilities_drop: Vec<String>,
    /// Uses the host's process ids, as its sandbox does.
    pub host_pid: bool,
    /// Uses the host's shared memory and message queues, as its sandbox does.
    #[serde(default)]
    pub host_ipc: bool,
    /// Sees the processes of the pod's other containers.
    #[serde(default)]
    pub share_processes: bool,
    /// The id of another running container whose processes this container sees.
    #[serde(rename = "beside", default)]
    pub target_container_id: Option<String>,
    /// Standard input stays open.
    pub stdin: bool,
    /// Standard input is closed when the first attached client disconnects.
    #[serde(default)]
    pub stdin_once: bool,
    /// A terminal is allocated.
    pub tty: bool,
    /// The grace period for stopping the container. It is used if the agent no longer has the pod's definition.
    pub grace_seconds: u64,
    /// The path of the termination message file inside the container; `None` if there is no such file.
    pub message_path: Option<String>,
    /// If the container fails and its termination message file is empty, the end of its log becomes the message.
    pub message_from_log: bool,
}

/// The CPU and memory that a container may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// CPU weight relative to other containers, 2–262,144 (cgroup v1's `cpu.shares`; 1,024 for one CPU).
    pub cpu_shares: u64,
    /// Microseconds of CPU in each [`CPU_PERIOD_US`]; unlimited if absent.
    pub cpu_quota_us: Option<u64>,
    /// Bytes of memory; unlimited if absent.
    pub memory_bytes: Option<u64>,
    /// The limits for all containers of its pod together, if the pod has pod-level resources.
    #[serde(default)]
    pub shared: Option<SharedLimits>,
}

/// The CPU and memory that all containers of a pod may use together. The fields are those of [`Limits`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedLimits {
    /// CPU weight relative to other pods.
    pub cpu_shares: u64,
    /// Microseconds of CPU in each [`CPU_PERIOD_US`]; unlimited if absent.
    pub cpu_quota_us: Option<u64>,
    /// Bytes of memory; unlimited if absent.
    pub memory_bytes: Option<u64>,
}

/// The period of [`Limits::cpu_quota_us`] in microseconds (the default of the kernel and of Kubernetes).
pub const CPU_PERIOD_US: u64 = 100_000;

/// The number of user and group ids in a pod's own user namespace, as in Kubernetes.
pub const USER_IDS_PER_POD: u32 = 65_536;

/// When an image is pulled (`imagePullPolicy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    /// Before each start of the container.
    Always,
    /// Only if the node does not have it.
    IfNotPresent,
    /// Never; a missing image is an error.
    Never,
}

/// All sandboxes and containers that a runtime has on this node, stopped ones included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Sandboxes, in any order.
    pub sandboxes: Vec<SandboxRecord>,
    /// Containers, in any order.
    pub containers: Vec<ContainerRecord>,
}

/// A sandbox that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxRecord {
    /// The runtime's id for it.
    pub id: String,
    /// The pod it belongs to.
    pub pod: PodRef,
    /// From [`SandboxSpec::attempt`].
    pub attempt: u32,
    /// Whether the sandbox is alive, so that the pod's namespaces still exist.
    pub running: bool,
    /// The pod's addresses; empty on the host's network.
    pub ips: Vec<IpAddr>,
    /// When it was created.
    pub created_at: Timestamp,
    /// From [`SandboxSpec::grace_seconds`].
    pub grace_seconds: u64,
}

/// A container that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRecord {
    /// The runtime's id for it.
    pub id: String,
    /// The pod it belongs to.
    pub pod: PodRef,
    /// Its name in the pod.
    pub name: String,
    /// From [`ContainerSpec::attempt`].
    pub attempt: u32,
    /// The sandbox that it joined.
    pub sandbox_id: String,
    /// From [`ContainerSpec::spec_hash`].
    pub spec_hash: String,
    /// Its current limits; `None` if the runtime does not know them.
    pub limits: Option<Limits>,
    /// The image's name, as written in the pod when the container was created.
    pub image: String,
    /// The image's digest or id.
    pub image_id: String,
    /// Its state.
    pub state: ContainerState,
}

/// A container's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// Created but not started, because the start was interrupted.
    Created,
    /// It runs.
    Running {
        /// When it started.
        started_at: Timestamp,
    },
    /// It has ended.
    Exited(Exit),
}

/// How a container ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// Exit code; 128 + signal number if a signal ended it.
    pub code: i32,
    /// When it started; absent if it never ran.
    pub started_at: Option<Timestamp>,
    /// When it ended.
    pub finished_at: Timestamp,
    /// `OOMKilled`, `ContainerStatusUnknown` or `StartError`. If absent, the pod's status shows `Completed` for exit
    /// code 0, and `Error` for any other code.
    pub reason: Option<String>,
    /// The runtime's message about it, "" if none.
    pub message: String,
}

/// The exit code of a container whose real exit code is unknown (Kubernetes' `ContainerStatusUnknown`).
pub const EXIT_CODE_UNKNOWN: i32 = 137;

/// The grace period of a pod that sets no `terminationGracePeriodSeconds`.
pub const GRACE_DEFAULT: Duration = Duration::from_secs(30);
