//! [`ContainerRuntime`]: the interface between a node's agent and its containers. It is implemented for Docker, for
//! plain processes, for the built-in runtime (named `kagero`) and for the simulator. Terms such as "sandbox" come from
//! Kubernetes' Container Runtime Interface (CRI).
//!
//! A runtime must not depend on state in memory: after a restart, [`ContainerRuntime::list`] must find everything
//! again. A runtime makes no decisions. The module `agent` decides what to restart, pull or remove.

mod fence;
mod freeze;
mod gate;
mod none;
mod spool;
pub mod stats;

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use jiff::Timestamp;
use kagero_images::{Credentials, Neighbours};
use tokio::sync::{mpsc, watch};

pub use self::fence::Fence;
pub use self::freeze::{FreezeError, Frozen, FrozenContainers};
#[doc(hidden)]
pub use self::gate::{Gate, GateError};
pub use self::none::NoRuntime;
pub use self::spool::spool;
use super::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use super::volumes::VolumeStore;
pub use super::volumes::{RemoveError, VolumeError};
use kagero_agent::devices::Attachments;
use kagero_agent::{
    ContainerRecord, ContainerSpec, Inventory, Limits, PodDiskUse, PodRef, PodUsage, SandboxSpec,
    Supply, Volume,
};
use kagero_records::image_facts::ImageFacts;
use kagero_resource::image::ReferenceError;

/// Runs containers. Every operation is idempotent. For example, removing a container that does not exist succeeds.
///
/// An instance only sees what belongs to its node, even if several nodes share the container engine.
#[async_trait(?Send)]
pub trait ContainerRuntime {
    /// The runtime's name, such as `docker` or `process`. It is also the scheme of `containerID` in a pod's status.
    fn name(&self) -> &'static str;

    /// False for [`NoRuntime`].
    fn runs_pods(&self) -> bool {
        true
    }

    /// Asks the container engine for its version. An error means that the runtime cannot run pods at the moment.
    async fn version(&self) -> Result<RuntimeVersion, VersionError>;

    /// Makes the runtime refuse new containers. Waits for containers that are being created, so that
    /// [`list`](Self::list) is complete afterwards. Most runtimes create containers immediately and have nothing to
    /// wait for.
    async fn close(&self) {}

    /// Cleans up for a node that will never run again. Called after all pods of the node were removed. Most runtimes
    /// only have to unmount volumes.
    async fn clean_up_after_node(&self) -> Result<(), RemoveError> {
        match self.volume_store() {
            Some(store) => store.unmount_all().await,
            None => Ok(()),
        }
    }

    /// Sets the IP ranges from which pods get their addresses. The argument is the Node's `spec.podCIDRs`, separated by
    /// commas, or `None`. Called before the first pod starts, and repeatedly while the node has contact with a leader.
    /// Pods with addresses from another range lose their sandboxes. Runtimes whose pods have no addresses of their own
    /// ignore the call.
    async fn use_pod_range(&self, _range: Option<&str>) -> Result<(), NetworkError> {
        Ok(())
    }

    /// Names the addresses that the cluster lists for this node's pods. After a reboot they are free, but proxies and
    /// Services still lead there, so new sandboxes get them last. Runtimes that assign no addresses ignore the call.
    fn note_listed_addresses(&self, _addresses: Vec<IpAddr>) {}

    /// The node's own address in the pod network, once it has one. Always `None` if pods use the host's or an engine's
    /// network.
    fn gateway(&self) -> watch::Receiver<Option<Gateway>> {
        watch::channel(None).1
    }

    /// Watches what the operator should know about the pods' network, such as a setting that had to be restored.
    fn network_warning(&self) -> watch::Receiver<Option<String>> {
        watch::channel(None).1
    }

    /// A counter that is incremented when a container's state may have changed. Changes may be missed, so the caller
    /// must also call [`list`](Self::list) from time to time.
    fn changed(&self) -> watch::Receiver<u64>;

    /// All sandboxes and containers of this node, stopped ones included.
    async fn list(&self) -> Result<Inventory, ListError>;

    /// Creates a pod's volumes. If a volume's files (from a ConfigMap, for example) already exist, each file is
    /// replaced atomically.
    async fn write_volumes(&self, pod: &PodRef, volumes: &[Volume]) -> Result<(), VolumeError>;

    /// Removes a pod's volumes and everything else that is stored for it.
    async fn remove_pod(&self, uid: &str) -> Result<(), RemoveError>;

    /// Where this runtime keeps volumes, if it has a disk.
    fn volume_store(&self) -> Option<&VolumeStore> {
        None
    }

    /// Creates the folder of a PersistentVolume on this node, unless it exists, and returns its path. The folder
    /// outlives pods and the node's process, until [`remove_folder`](Self::remove_folder) is called. `size` limits its
    /// content, in bytes.
    async fn make_folder(&self, name: &str, size: Option<u64>) -> Result<String, VolumeError> {
        let store = self.volume_store().ok_or_else(|| VolumeError::Write {
            volume: name.to_owned(),
            reason: format!("the runtime {:?} keeps no volumes", self.name()),
        })?;
        store.make_folder(name, size).await
    }

    /// Whether the folder of this PersistentVolume exists.
    fn has_folder(&self, name: &str) -> bool {
        self.volume_store()
            .is_none_or(|store| store.has_folder(name))
    }

    /// Removes the folder of this PersistentVolume, with everything in it.
    async fn remove_folder(&self, name: &str) -> Result<(), RemoveError> {
        match self.volume_store() {
            Some(store) => store.remove_folder(name).await,
            None => Ok(()),
        }
    }

    /// Creates and starts a sandbox. A failed start leaves no sandbox behind.
    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError>;

    /// Kills and removes a sandbox.
    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError>;

    /// Creates and starts a container in its sandbox. A failed start leaves no container behind.
    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError>;

    /// Like [`start_container`](Self::start_container), with what device plug-ins add.
    #[doc(hidden)]
    async fn start_with_devices(
        &self,
        _spec: &ContainerSpec,
        _attachments: Attachments,
    ) -> Result<StartedContainer, StartError> {
        Err(StartError::Config(format!(
            "the runtime {:?} cannot give a container devices: use --runtime kagero",
            self.name()
        )))
    }

    /// Sends SIGTERM, and SIGKILL after `grace`. Returns when the container has ended.
    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), StopError>;

    /// Changes the resource limits of a running container. Succeeds if the container has ended.
    async fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError>;

    /// Stops all processes of these running containers until the result is dropped. If the node's process dies
    /// meanwhile, its next process thaws them. Only one call may be in effect at a time.
    async fn freeze(&self, _containers: &[ContainerRecord]) -> Result<Frozen, FreezeError> {
        let name = self.name();
        Err(FreezeError(format!("the runtime {name:?} cannot do that")))
    }

    /// The containers that [`freeze`](Self::freeze) has stopped. They cannot answer probes.
    fn frozen(&self) -> Option<&FrozenContainers> {
        None
    }

    /// `None` if nothing can stop this runtime's containers without the node's process.
    #[doc(hidden)]
    fn fence(&self) -> Option<&dyn Fence> {
        None
    }

    /// The gate of a running sandbox, which has these addresses.
    #[doc(hidden)]
    async fn gate(
        &self,
        _sandbox_id: &str,
        _addresses: &[IpAddr],
    ) -> Result<Rc<dyn Gate>, GateError> {
        Err(GateError::Unsupported)
    }

    /// Removes a container and its log. A running container is killed first.
    async fn remove_container(&self, id: &str) -> Result<(), RemoveError>;

    /// The digest or id of an image, if the node has it.
    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError>;

    /// `None` if the node lacks the image, or the runtime ignores images.
    #[doc(hidden)]
    async fn describe_image(&self, _image: &str) -> Result<Option<ImageFacts>, ListError> {
        Ok(None)
    }

    /// Lets the runtime share public images with other nodes. One that does not pull them itself ignores the call.
    #[doc(hidden)]
    fn share_images(&self, _neighbours: Neighbours) {}

    /// Pulls an image. Returns its digest or id. `secrets` holds the content of the pod's `imagePullSecrets`, in
    /// Docker's format.
    async fn pull_image(&self, image: &str, secrets: &[Vec<u8>]) -> Result<String, PullError>;

    /// Pulls `REGISTRY/IMAGE` from this node's own registry, and keeps it under the name `image`. The default is for
    /// runtimes that ignore images.
    async fn pull_image_from(
        &self,
        _registry: std::net::SocketAddr,
        image: &str,
    ) -> Result<String, PullError> {
        self.pull_image(image, &[]).await
    }

    /// Streams the log of a container, running or not. The pieces may end in the middle of a line.
    async fn open_log(&self, id: &str, query: &LogQuery) -> Result<LogPieces, LogError>;

    /// Runs an additional command in a running container.
    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError>;

    /// Attaches to a running container's own input and output. Earlier output is not included.
    async fn attach(&self, id: &str, spec: &AttachSpec) -> Result<Exec, ExecError>;

    /// Connects to a TCP port of a sandbox, as a container in it would connect to `localhost`.
    async fn connect(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError>;

    /// Returns the free space on the pods' disk, and the disk usage of each pod in `uids`. A pod's usage includes its
    /// emptyDir volumes. It also includes logs and modified files, if the runtime stores them. Measuring several
    /// hundred thousand files takes a second.
    async fn disk_usage(&self, uids: &[String]) -> (Option<Supply>, BTreeMap<String, PodDiskUse>) {
        match self.volume_store() {
            Some(store) => store.measure(uids).await,
            None => (None, BTreeMap::new()),
        }
    }

    /// The current usage of each pod. Pods without known usage are absent.
    async fn usage(&self) -> Result<Vec<PodUsage>, ListError>;

    /// Everything that the node's metrics say about running containers. Called only for a request.
    async fn stats(&self) -> Result<stats::Stats, ListError> {
        Ok(stats::Stats::from_usage(
            self.list().await?,
            &self.usage().await?,
        ))
    }
}

/// The directories and settings of a node's runtime. Each runtime ignores the options that do not apply to it.
#[derive(Clone, Debug)]
pub struct RuntimeOptions {
    /// The directory for volumes in memory, which should be on a tmpfs. Its path also identifies the node on this
    /// machine.
    pub run_dir: PathBuf,
    /// The directory for volumes on disk, and for the files and logs of the `kagero` runtime's containers.
    pub data_dir: PathBuf,
    /// The directory for the images of the `kagero` runtime. All nodes of a machine share it.
    pub image_dir: PathBuf,
    /// For each registry, the URLs of mirrors that the `kagero` runtime tries first.
    pub registry_mirrors: BTreeMap<String, Vec<String>>,
    /// An external OCI runtime, such as `/usr/sbin/runc`. If it is set, the `kagero` runtime uses it to create
    /// containers.
    pub oci_runtime: Option<PathBuf>,
    /// Whether the traffic between pods on different machines may use IPv6. The longer IPv6 headers reduce the MTU.
    pub over_ipv6: bool,
    /// How much of the machine's memory is kept free from this node's pods, in bytes. Only the `kagero` runtime
    /// enforces this.
    pub reserved_memory_bytes: u64,
    /// The directory, normally `/var/log`, in whose `pods` and `containers` the `kagero` runtime keeps logs. With `None`
    /// they are in `data_dir`.
    pub log_dir: Option<PathBuf>,
    /// Whether the `kagero` runtime also gives user namespaces to pods that do not set `hostUsers`, if they need nothing
    /// of the host. A sandbox that exists keeps what it has.
    pub automatic_user_namespaces: bool,
}

/// The default of `--image-dir`.
pub const IMAGE_DIR: &str = "/var/lib/kagero/images";

impl RuntimeOptions {
    /// Default options for a node that keeps its run and data files in `directory`.
    pub fn in_directory(directory: &Path) -> Self {
        Self {
            run_dir: directory.to_owned(),
            data_dir: directory.join("data"),
            image_dir: IMAGE_DIR.into(),
            registry_mirrors: BTreeMap::new(),
            oci_runtime: None,
            over_ipv6: false,
            reserved_memory_bytes: 0,
            log_dir: None,
            automatic_user_namespaces: false,
        }
    }

    /// Locks the run directory until the returned file is dropped or this process ends. The run directory identifies a
    /// node's containers, so two processes with the same run directory would stop each other's containers.
    pub fn lock_run_dir(&self) -> anyhow::Result<File> {
        let path_text = self.run_dir.display();
        let lock = File::open(&self.run_dir).with_context(|| format!("--run-dir {path_text}"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => anyhow::bail!(
                "--run-dir {path_text}: another kagero process of this machine uses it; each node needs its own --name or --run-dir"
            ),
            Err(TryLockError::Error(error)) => {
                tracing::warn!(%error, "cannot lock --run-dir {path_text}; make sure that no other kagero process uses it");
            }
        }
        Ok(lock)
    }
}

/// A runtime's version, for the Node's `nodeInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeVersion {
    /// E.g. `docker://20.10.24`.
    pub runtime: String,
    /// The kernel's release, e.g. `6.1.0-18-amd64`.
    pub kernel: String,
    /// The display name of the operating system.
    pub os_image: String,
}

/// The addresses at which pods reach their own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gateway {
    /// The node's own address in the pod network.
    pub address: IpAddr,
    /// The node's address in the second IP family, if pods have both IPv4 and IPv6 addresses.
    pub second_address: Option<IpAddr>,
    /// The longest packet that pods send, in bytes.
    pub mtu: u32,
}

impl Gateway {
    /// The gateway's addresses: one for each IP family that pods use.
    pub fn addresses(self) -> impl Iterator<Item = IpAddr> {
        std::iter::once(self.address).chain(self.second_address)
    }
}

/// A sandbox that was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartedSandbox {
    /// The id that the runtime has given the sandbox.
    pub id: String,
    /// The pod's addresses; empty on the host's network.
    pub ips: Vec<IpAddr>,
}

/// A container that was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartedContainer {
    /// The id that the runtime has given the container.
    pub id: String,
    /// When it started.
    pub started_at: Timestamp,
}

/// Which part of a log to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Continue with new lines while the container runs.
    pub follow: bool,
    /// Prefix each line with its RFC 3339 time.
    pub timestamps: bool,
    /// Return only this many lines from the end of the log.
    pub tail_lines: Option<u64>,
    /// Only lines written after this time.
    pub since: Option<Timestamp>,
}

/// Pieces of a log. The channel closes at the end of the log; an error is the last item.
pub type LogPieces = mpsc::Receiver<Result<Bytes, LogError>>;

/// Capacity of a log stream's channel, in pieces. When it is full, reading waits for the client. It is
/// small, because every other node may pass on hundreds of clients that do not read.
pub const LOG_PIECES_MAX: usize = 2;

/// Parses the content of pull secrets, and merges their credentials.
pub fn credentials_of(secrets: &[Vec<u8>]) -> Result<Credentials, PullError> {
    let mut credentials = Credentials::default();
    for secret in secrets {
        let parsed = Credentials::from_secret(secret);
        credentials = credentials.and(
            parsed.map_err(|error| PullError::Unavailable(format!("imagePullSecrets: {error}")))?,
        );
    }
    Ok(credentials)
}

/// Why a runtime did not report its version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// No container engine answers.
    #[error("no container engine answers: {0}")]
    Unavailable(String),
    /// The container engine answers, but cannot be used.
    #[error("the container engine cannot be used: {0}")]
    Unsupported(String),
}

/// Why pods cannot have addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no network for pods: {0}")]
pub struct NetworkError(pub String);

/// Why containers, images or their usage could not be listed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// The engine does not answer.
    #[error("the container engine does not answer: {0}")]
    Unavailable(String),
}

/// Why a sandbox did not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SandboxError {
    /// A published port is in use on the host.
    #[error("host port in use: {0}")]
    PortInUse(String),
    /// The container engine returned an error or does not answer.
    #[error("cannot start the sandbox: {0}")]
    Engine(String),
}

/// Why a container did not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The image is not on the node, or not any more.
    #[error("no such image: {0}")]
    NoImage(String),
    /// The sandbox does not exist, or not any more.
    #[error("no such sandbox: {0}")]
    NoSandbox(String),
    /// The container's configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The command could not be executed.
    #[error("{0}")]
    Command(String),
    /// The container engine returned an error or does not answer.
    #[error("cannot start the container: {0}")]
    Engine(String),
}

/// Why a container did not stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopError {
    /// The engine does not answer, or the container survived SIGKILL.
    #[error("cannot stop the container: {0}")]
    Engine(String),
}

/// Why a container's limits did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResizeError {
    /// The container uses more memory than the new limit, so the kernel would kill it.
    #[error("attempting to set memory limit ({limit}) below current usage ({usage})")]
    InUse {
        /// The new limit in bytes.
        limit: u64,
        /// The container's memory usage in bytes.
        usage: u64,
    },
    /// The container engine or the kernel returned an error.
    #[error("cannot change the container's limits: {0}")]
    Engine(String),
}

impl ResizeError {
    /// Refuses a memory limit below what the container uses.
    pub fn check_memory_limit(limit: Option<u64>, usage: u64) -> Result<(), Self> {
        match limit {
            Some(limit) if limit < usage => Err(Self::InUse { limit, usage }),
            _ => Ok(()),
        }
    }
}

/// Why an image could not be pulled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The image name is malformed. The message contains the name and the reason.
    #[error("{0}")]
    Name(String),
    /// No registry has the image, or access to it was denied.
    #[error("{0}")]
    NotFound(String),
    /// The registry or the container engine does not answer.
    #[error("{0}")]
    Unavailable(String),
}

impl PullError {
    /// The error for a name that is not a valid image reference, worded as in the kubelet.
    pub fn invalid_name(image: &str, error: ReferenceError) -> Self {
        Self::Name(format!("couldn't parse image name {image:?}: {error}"))
    }
}

/// Why a log cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// No such container.
    #[error("no such container: {0}")]
    NotFound(String),
    /// The container engine or the file system returned an error.
    #[error("cannot read the log: {0}")]
    Engine(String),
}
