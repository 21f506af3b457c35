//! [`NativeRuntime`]: runs containers without a container engine (`--runtime kagero`).
//!
//! This module connects the agent to the crates `kagero-images`, `kagero-containers` and `kagero-pod-network`. They
//! keep their state in files and in the kernel, so the state survives a restart of the agent. The runtime needs root.

mod attachments;
pub(super) mod exec;
mod labels;
mod limits;
mod mounts;
mod own_image;
pub(super) mod pod_files;
mod pod_logs;
mod probe;
mod settings;
pub(super) mod start;
mod stop;
mod usage;
mod users;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use kagero_agent::bounds::MESSAGE_BYTES_MAX;
use kagero_agent::devices::Attachments;
use kagero_agent::render::fingerprint;
use kagero_agent::{
    ContainerRecord, ContainerSpec, ContainerState, EXIT_CODE_UNKNOWN, Exit, Inventory, Limits,
    PodDiskUse, PodRef, PodUsage, SandboxRecord, SandboxSpec, SharedLimits, Supply, Volume,
};
use kagero_containers::{ContainerInfo, Containers, FencedPods, Settings, State};
use kagero_images::{Credentials, ImageError, ImageStore};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::machine::os_image;
use kagero_interfaces::runtime::stats::Stats;
use kagero_interfaces::runtime::{
    ContainerRuntime, Fence, FreezeError, Frozen, FrozenContainers, Gate, GateError, Gateway,
    ListError, LogError, LogPieces, LogQuery, NetworkError, PullError, RemoveError, ResizeError,
    RuntimeOptions, RuntimeVersion, SandboxError, StartError, StartedContainer, StartedSandbox,
    StopError, VersionError, VolumeError, credentials_of,
};
use kagero_interfaces::volumes::{
    CLOSED_MODE, RuntimeFolders, VolumeStore, run_blocking, run_blocking_with_permit,
};
use kagero_records::image_facts::ImageFacts;
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::warn;

use self::labels::Identity;
use self::users::UserRanges;
use super::fence::HostFence;
use super::freeze::Freezer;
use super::gate::HostGate;
use super::log_files::{self, Format, Reader};
use super::node_network::{self, NodeNetwork};

pub use own_image::import_program;
pub use probe::probe;
pub use settings::{check_settings, container_count};

/// Docker's configuration, which may have credentials for registries.
pub const DOCKER_CONFIG: &str = "/root/.docker/config.json";
/// The subcommand that this program runs, as a child process, to create a container.
pub const HELPER_SUBCOMMAND: &str = "container-helper";
/// The maximum number of log lines in a termination message (the kubelet's `MaxContainerTerminationMessageLogLines`).
const MESSAGE_LINES_MAX: u64 = 80;
/// How many threads do one kind of short work, such as finding an image. The agent asks for 512 at once, and so many
/// threads would leave Raft's thread almost no processor time.
const LOOKUP_THREADS_MAX: usize = 2;
/// How often the disk is checked. If it is nearly full, unused images are removed.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(300);
/// Delay before the keeper (the parent process of all containers) is restarted after it has exited.
const KEEPER_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs containers with Kagero's built-in runtime.
pub struct NativeRuntime {
    inner: Arc<Inner>,
    credentials: Credentials,
    clock: Rc<dyn Clock>,
    changed: Rc<watch::Sender<u64>>,
    /// Why the keeper cannot be started. Without it, no container starts, and no exit is noticed.
    keeper_problem: Rc<RefCell<Option<String>>>,
    tasks: Vec<actix_rt::task::JoinHandle<()>>,
    exec_limiter: exec::ExecLimiter,
    port_limiter: exec::ExecLimiter,
    freezer: Freezer,
    fence: HostFence,
}

/// The state that is shared with blocking threads.
struct Inner {
    /// An id that is different for each node of a machine, and the same after a restart.
    node_id: String,
    /// Random, and so different each time that the runtime is opened.
    opening_id: u32,
    settings: Settings,
    containers: Containers,
    images: ImageStore,
    volumes: VolumeStore,
    /// The maximum number of processes and threads in one container.
    pids_max: u64,
    /// The AppArmor profile of containers, if the host has one.
    app_armor: Option<String>,
    users: UserRanges,
    pod_logs: pod_logs::PodLogs,
    network: Arc<NodeNetwork>,
}

impl Drop for NativeRuntime {
    fn drop(&mut self) {
        self.tasks
            .iter()
            .for_each(actix_rt::task::JoinHandle::abort);
    }
}

impl NativeRuntime {
    /// Opens a node's containers; running ones keep running. Must be called inside an actix system.
    pub async fn open(options: RuntimeOptions, clock: Rc<dyn Clock>) -> io::Result<Self> {
        Self::open_with(std::env::current_exe()?, options, clock).await
    }

    /// Like [`Self::open`], for another program that links this crate, such as a test. `kagero` is the path of the
    /// program that creates the containers.
    pub async fn open_with(
        kagero: PathBuf,
        options: RuntimeOptions,
        clock: Rc<dyn Clock>,
    ) -> io::Result<Self> {
        let freezer = Freezer::open(&options.run_dir);
        let (program, run_dir) = (kagero.clone(), options.run_dir.clone());
        let open = move || {
            let inner = Inner::open(kagero, &options)?;
            limits::apply(&inner.settings.cgroup, options.reserved_memory_bytes);
            Ok::<_, io::Error>(inner)
        };
        let inner = Arc::new(run_blocking(open).await?);
        let Settings { state, cgroup, .. } = inner.settings.clone();
        let fence = HostFence::new(&program, &run_dir, FencedPods::Containers { state, cgroup });
        let credentials = machine_logins(Path::new(DOCKER_CONFIG));
        let changed = Rc::new(watch::Sender::new(0));
        let keeper_problem = Rc::default();
        let tasks = vec![
            kagero_interfaces::task::spawn(watch_exits(
                Arc::clone(&inner),
                Rc::clone(&changed),
                Rc::clone(&keeper_problem),
            )),
            kagero_interfaces::task::spawn(node_network::repair_loop(Arc::clone(&inner.network))),
            kagero_interfaces::task::spawn(image_gc_loop(Arc::clone(&inner), Rc::clone(&clock))),
        ];
        Ok(Self {
            inner,
            credentials,
            clock,
            changed,
            keeper_problem,
            tasks,
            exec_limiter: exec::ExecLimiter::default(),
            port_limiter: exec::ExecLimiter::default(),
            freezer,
            fence,
        })
    }

    /// The images of this machine.
    pub fn images(&self) -> &ImageStore {
        &self.inner.images
    }

    /// Runs `f` on a blocking thread.
    async fn offload<T: Send + 'static>(&self, f: impl FnOnce(&Inner) -> T + Send + 'static) -> T {
        let inner = Arc::clone(&self.inner);
        run_blocking(move || f(&inner)).await
    }
}

/// The machine's logins for registries. A power cut may have torn their file, and only some pulls need it.
fn machine_logins(file: &Path) -> Credentials {
    Credentials::from_docker_config(file).unwrap_or_else(|error| {
        warn!(%error, "images are pulled without the logins of {}; fix that file, and restart the node", file.display());
        Credentials::default()
    })
}

impl Inner {
    /// `kagero` is the path of the program that is run with [`HELPER_SUBCOMMAND`] to create a container.
    fn open(kagero: PathBuf, options: &RuntimeOptions) -> io::Result<Self> {
        check_settings(options)?;
        kagero_containers::vacate_enclosing_cgroup()?;
        let node_id = format!("{:016x}", fingerprint(&options.run_dir));
        let settings = Settings {
            state: options.data_dir.join(settings::STATE_DIR),
            helper: vec![kagero.into(), HELPER_SUBCOMMAND.into()],
            cgroup: format!("{}/{node_id}", limits::root_cgroup()),
            runtime: options.oci_runtime.clone(),
        };
        let containers = Containers::open(settings.clone()).map_err(io::Error::other)?;
        let sandboxes = containers.sandboxes().map_err(io::Error::other)?;
        let used_ranges = sandboxes
            .iter()
            .filter_map(|sandbox| sandbox.description.first_host_id);
        let image_options = kagero_images::Options {
            mirrors: options.registry_mirrors.clone(),
            ..kagero_images::Options::default()
        };
        let images = ImageStore::open(&options.image_dir, image_options);
        let folders = RuntimeFolders {
            images: options.image_dir.clone(),
            containers: settings.state.clone(),
        };
        let inner = Self {
            network: Arc::new(NodeNetwork::open(
                &options.run_dir,
                &node_id,
                options.over_ipv6,
            )),
            containers,
            settings,
            images: images.map_err(io::Error::other)?,
            volumes: VolumeStore::new(&options.run_dir, &options.data_dir)
                .for_host_processes(CLOSED_MODE)
                .with_runtime_folders(folders),
            pids_max: limits::container_pids_max(),
            app_armor: kagero_containers::load_app_armor().unwrap_or_else(|error| {
                warn!(%error, "containers run without AppArmor");
                None
            }),
            users: UserRanges::new(options, used_ranges.collect()),
            pod_logs: pod_logs::PodLogs::open(options),
            node_id,
            opening_id: u32::from_le_bytes(Entropy::from_system().bytes()),
        };
        if let Err(error) = inner.release_leaked() {
            warn!(%error, "cannot free what earlier pods held; the node's next start tries again");
        }
        Ok(inner)
    }

    /// Frees the addresses and images that pods have leaked because of a reboot or an interrupted start.
    fn release_leaked(&self) -> io::Result<()> {
        let sandboxes = self.containers.sandboxes().map_err(io::Error::other)?;
        // If the network cannot be opened now, the addresses are freed at a later start of the node.
        for pod in self.network.pods().unwrap_or_default().into_keys() {
            if sandboxes.iter().all(|sandbox| sandbox.id != pod) {
                self.network.detach(&pod)?;
            }
        }
        let containers = self.containers.list().map_err(io::Error::other)?;
        let mut holders = self.images.users().map_err(io::Error::other)?;
        holders.retain(|holder, _| holder.starts_with(&self.node_id));
        for container in containers {
            holders.remove(&self.image_holder(&container.id));
        }
        for holder in holders.into_keys() {
            self.images.release(&holder).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// The name under which a container marks images as in use. It includes the node's id, because the nodes of a
    /// machine share the image store.
    fn image_holder(&self, container: &str) -> String {
        format!("{}.{container}", self.node_id)
    }

    fn list(&self) -> io::Result<Inventory> {
        let addresses = self.network.pods()?;
        let sandboxes = self.containers.sandboxes().map_err(io::Error::other)?;
        let containers = self.containers.list().map_err(io::Error::other)?;
        self.rotate_logs_for_older_keeper(&containers);
        let sandbox_record = |sandbox: &kagero_containers::Sandbox| {
            let identity = Identity::parse(&sandbox.description.labels)?;
            let ips = addresses.get(&sandbox.id).cloned().unwrap_or_default();
            Some(SandboxRecord {
                id: sandbox.id.clone(),
                pod: identity.pod,
                attempt: identity.attempt,
                // A sandbox loses its address when the node gets another address range.
                running: (!ips.is_empty() || sandbox.description.host_network)
                    && sandbox.is_alive(),
                ips,
                created_at: identity.created_at,
                grace_seconds: identity.grace_seconds,
            })
        };
        Ok(Inventory {
            sandboxes: sandboxes.iter().filter_map(sandbox_record).collect(),
            containers: containers
                .into_iter()
                .filter_map(|info| self.to_record(info))
                .collect(),
        })
    }

    fn to_record(&self, info: ContainerInfo) -> Option<ContainerRecord> {
        let identity = Identity::parse(&info.labels)?;
        let details = identity.container?;
        let uid = &identity.pod.uid;
        let state = match info.state {
            State::Created => ContainerState::Created,
            State::Running { started_at, .. } => ContainerState::Running { started_at },
            State::Exited(exit) => {
                let code = exit.code.unwrap_or(EXIT_CODE_UNKNOWN);
                let mut message = self.volumes.message(uid, &details.name, identity.attempt);
                if message.is_empty() && details.message_from_log && code != 0 {
                    message = self.log_tail(&info.id);
                }
                let reason = match exit.code {
                    None => Some("ContainerStatusUnknown"),
                    Some(code) if code != 0 && exit.out_of_memory => Some("OOMKilled"),
                    Some(_) => None,
                };
                ContainerState::Exited(Exit {
                    code,
                    started_at: Some(exit.started_at),
                    finished_at: exit.finished_at,
                    reason: reason.map(str::to_owned),
                    message,
                })
            }
        };
        Some(ContainerRecord {
            id: info.id,
            pod: identity.pod,
            name: details.name,
            attempt: identity.attempt,
            sandbox_id: details.sandbox_id,
            spec_hash: details.spec_hash,
            limits: Some(Limits {
                cpu_shares: info.resources.cpu_shares.unwrap_or_default(),
                cpu_quota_us: info.resources.cpu_quota_us,
                memory_bytes: info.resources.memory_bytes,
                shared: info.group_limits.map(|group| SharedLimits {
                    cpu_shares: group.cpu_shares.unwrap_or_default(),
                    cpu_quota_us: group.cpu_quota_us,
                    memory_bytes: group.memory_bytes,
                }),
            }),
            image: details.image,
            image_id: details.image_id,
            state,
        })
    }

    fn open_log(&self, id: &str, query: &LogQuery) -> Result<Reader, LogError> {
        let path = self.containers.log(id);
        let path = path.map_err(|error| LogError::Engine(error.to_string()))?;
        Reader::open(Format::Cri, path, query).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => LogError::NotFound(id.to_owned()),
            _ => LogError::Engine(error.to_string()),
        })
    }

    /// The end of a container's log; "" if it cannot be read.
    fn log_tail(&self, id: &str) -> String {
        let query = LogQuery {
            tail_lines: Some(MESSAGE_LINES_MAX),
            ..LogQuery::default()
        };
        let Ok(mut reader) = self.open_log(id, &query) else {
            return String::new();
        };
        let mut text = Vec::new();
        while let Ok(Some(piece)) = reader.next() {
            text.extend(piece);
            let excess = text.len().saturating_sub(MESSAGE_BYTES_MAX);
            text.drain(..excess);
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    fn clean_up_after_node(&self) -> io::Result<()> {
        self.network.remove()?;
        let containers = self.containers.clone();
        containers.shut_down().map_err(io::Error::other)
    }
}

/// Increments `changed` whenever a container ends. Restarts the keeper (the containers' parent process) if it ends.
async fn watch_exits(
    inner: Arc<Inner>,
    changed: Rc<watch::Sender<u64>>,
    problem: Rc<RefCell<Option<String>>>,
) {
    loop {
        let thread_inner = Arc::clone(&inner);
        let socket = run_blocking(move || thread_inner.containers.watch());
        let result = match socket.await {
            Ok(socket) => {
                problem.take();
                forward_keeper_events(socket, &changed).await
            }
            Err(error) => Err(io::Error::other(error)),
        };
        if let Err(error) = result {
            warn!(%error, "the containers' keeper does not answer; starting it again");
        }
        tokio::time::sleep(KEEPER_RETRY_DELAY).await;
        let inner = Arc::clone(&inner);
        let reopened = run_blocking(move || {
            if inner.network.is_removed() {
                return Ok(None); // `clean_up_after_node` has ended the keeper on purpose
            }
            Containers::open(inner.settings.clone()).map(Some)
        });
        match reopened.await {
            Ok(Some(_)) => {}
            Ok(None) => return,
            Err(error) => {
                warn!(%error, "cannot start the containers' keeper");
                problem.replace(Some(error.to_string()));
            }
        }
        changed.send_modify(|count| *count += 1);
    }
}

/// Increments `changed` for each message of the keeper, until the keeper ends.
async fn forward_keeper_events(socket: OwnedFd, changed: &watch::Sender<u64>) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let read = move || {
        let mut message = [0; 256];
        while rustix::io::read(&socket, &mut message).is_ok_and(|bytes| bytes > 0) {
            if sender.send(()).is_err() {
                return;
            }
        }
    };
    // Not `spawn_blocking`: at shutdown, tokio would wait for this read to finish.
    std::thread::Builder::new()
        .name("keeper".to_owned())
        .spawn(read)?;
    while receiver.recv().await.is_some() {
        changed.send_modify(|count| *count += 1);
    }
    Ok(())
}

async fn image_gc_loop(inner: Arc<Inner>, clock: Rc<dyn Clock>) {
    loop {
        tokio::time::sleep(IMAGE_GC_INTERVAL).await;
        let (inner, now) = (Arc::clone(&inner), clock.wall_time().into());
        let collect = move || inner.images.collect(kagero_images::Limits::default(), now);
        match run_blocking(collect).await {
            Ok(collected) if collected.is_still_full => warn!(
                percent = collected.percent,
                "the disk of the images is nearly full, and all images are in use: free some space"
            ),
            Ok(_) => {}
            Err(error) => warn!(%error, "cannot remove unused images"),
        }
    }
}

fn pull_error(error: ImageError) -> PullError {
    let text = error.to_string();
    match error {
        ImageError::Name(_) => PullError::Name(text),
        ImageError::NotFound(_)
        | ImageError::Unauthorized(_)
        | ImageError::NoPlatform(_)
        | ImageError::Corrupt(_) => PullError::NotFound(text),
        ImageError::Unavailable(_) | ImageError::DiskFull(_) | ImageError::Store(_) => {
            PullError::Unavailable(text)
        }
    }
}

/// The version of a runtime that is part of this program.
pub(super) fn own_version(name: &str) -> RuntimeVersion {
    let system = rustix::system::uname();
    RuntimeVersion {
        runtime: format!("{name}://{}", env!("CARGO_PKG_VERSION")),
        kernel: system.release().to_string_lossy().into_owned(),
        os_image: os_image().to_owned(),
    }
}

#[async_trait(?Send)]
impl ContainerRuntime for NativeRuntime {
    fn name(&self) -> &'static str {
        "kagero"
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        match self.keeper_problem.borrow().clone() {
            Some(problem) => Err(VersionError::Unsupported(problem)),
            None => Ok(own_version(self.name())),
        }
    }

    async fn clean_up_after_node(&self) -> Result<(), RemoveError> {
        self.inner.volumes.unmount_all().await?;
        let lifted = self.fence.set(&BTreeMap::new());
        let result = lifted.and(self.offload(Inner::clean_up_after_node).await);
        result.map_err(|error| RemoveError::Engine(error.to_string()))
    }

    async fn use_pod_range(&self, range: Option<&str>) -> Result<(), NetworkError> {
        node_network::use_pod_range(&self.inner.network, range, &self.changed).await
    }

    fn note_listed_addresses(&self, addresses: Vec<IpAddr>) {
        self.inner.network.note_listed_addresses(addresses);
    }

    fn gateway(&self) -> watch::Receiver<Option<Gateway>> {
        self.inner.network.gateway()
    }

    fn network_warning(&self) -> watch::Receiver<Option<String>> {
        self.inner.network.warning()
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        let listed = self.offload(Inner::list).await;
        listed.map_err(|error| ListError::Unavailable(error.to_string()))
    }

    async fn write_volumes(&self, pod: &PodRef, volumes: &[Volume]) -> Result<(), VolumeError> {
        self.inner.volumes.write(&pod.uid, volumes).await
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RemoveError> {
        self.inner.volumes.remove(uid).await
    }

    fn volume_store(&self) -> Option<&VolumeStore> {
        Some(&self.inner.volumes)
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        let (spec, now) = (spec.clone(), self.clock.wall_time());
        self.offload(move |inner| inner.start_sandbox(&spec, now))
            .await
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError> {
        let id = id.to_owned();
        let removed = self.offload(move |inner| inner.remove_sandbox(&id)).await;
        removed.map_err(|error| RemoveError::Engine(error.to_string()))
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError> {
        self.start_with_devices(spec, Attachments::default()).await
    }

    async fn start_with_devices(
        &self,
        spec: &ContainerSpec,
        attachments: Attachments,
    ) -> Result<StartedContainer, StartError> {
        let (spec, now) = (spec.clone(), self.clock.wall_time());
        self.offload(move |inner| inner.start_container(&spec, attachments, now))
            .await
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), StopError> {
        self.stop(id, grace).await
    }

    async fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError> {
        let id = id.to_owned();
        let resized = self.offload(move |inner| inner.resize_container(&id, limits));
        resized.await
    }

    async fn freeze(&self, containers: &[ContainerRecord]) -> Result<Frozen, FreezeError> {
        let ids: Vec<String> = containers.iter().map(|one| one.id.clone()).collect();
        let (inner, searched_ids) = (Arc::clone(&self.inner), ids.clone());
        let find_pids = move || {
            let mut pids = BTreeSet::new();
            for id in &searched_ids {
                pids.extend(inner.containers.pids(id).map_err(io::Error::other)?);
            }
            Ok(pids)
        };
        self.freezer.freeze(&ids, find_pids).await
    }

    fn fence(&self) -> Option<&dyn Fence> {
        Some(&self.fence)
    }

    async fn gate(
        &self,
        sandbox_id: &str,
        addresses: &[IpAddr],
    ) -> Result<Rc<dyn Gate>, GateError> {
        let id = sandbox_id.to_owned();
        let sandbox = self
            .offload(move |inner| inner.containers.sandbox(&id))
            .await;
        let sandbox = sandbox.map_err(io::Error::other)?;
        let sandbox = sandbox.ok_or_else(|| io::Error::other("its sandbox is gone"))?;
        let namespace = sandbox.network().ok_or(GateError::Unsupported)?;
        Ok(Rc::new(HostGate::new(namespace, addresses)))
    }

    fn frozen(&self) -> Option<&FrozenContainers> {
        Some(&self.freezer.containers)
    }

    async fn remove_container(&self, id: &str) -> Result<(), RemoveError> {
        let id = id.to_owned();
        let removed = self.offload(move |inner| {
            inner.containers.remove(&id).map_err(io::Error::other)?;
            let holder = inner.image_holder(&id);
            inner.images.release(&holder).map_err(io::Error::other)
        });
        let removed = removed.await;
        removed.map_err(|error: io::Error| RemoveError::Engine(error.to_string()))
    }

    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError> {
        static PERMITS: Semaphore = Semaphore::const_new(LOOKUP_THREADS_MAX);
        if crate::self_image::is_meant(image) {
            let provided = self.provide_built_in_image().await.map(Some);
            return provided.map_err(|error| ListError::Unavailable(error.to_string()));
        }
        let (inner, image) = (Arc::clone(&self.inner), image.to_owned());
        let found = run_blocking_with_permit(&PERMITS, move || inner.images.find(&image)).await;
        let found = found.map_err(|error| ListError::Unavailable(error.to_string()))?;
        Ok(found.map(|image| image.id.to_string()))
    }

    async fn describe_image(&self, image: &str) -> Result<Option<ImageFacts>, ListError> {
        static PERMITS: Semaphore = Semaphore::const_new(LOOKUP_THREADS_MAX);
        let (inner, image) = (Arc::clone(&self.inner), image.to_owned());
        let found = run_blocking_with_permit(&PERMITS, move || inner.images.describe(&image)).await;
        let found = found.map_err(|error| ListError::Unavailable(error.to_string()))?;
        Ok(found.map(|(id, digest, configuration)| {
            let digest = digest.map(|digest| digest.to_string());
            ImageFacts::of(id.to_string(), digest, &configuration["config"])
        }))
    }

    /// Without this, the next boot would distrust the layers that were pulled since the last collection.
    async fn close(&self) {
        let now = self.clock.wall_time().into();
        let collect =
            move |inner: &Inner| inner.images.collect(kagero_images::Limits::default(), now);
        if let Err(error) = self.offload(collect).await {
            warn!(%error, "cannot write the newest images to the disk; after a reboot they are pulled again");
        }
    }

    fn share_images(&self, neighbours: kagero_images::Neighbours) {
        self.inner.images.share_with(neighbours);
    }

    async fn pull_image(&self, image: &str, secrets: &[Vec<u8>]) -> Result<String, PullError> {
        if crate::self_image::is_meant(image) {
            return self.provide_built_in_image().await;
        }
        let images = &self.inner.images;
        let credentials = credentials_of(secrets)?.and(self.credentials.clone());
        let pulled = images.pull_on_other_thread(image, credentials).await;
        let pulled = pulled.map_err(pull_error)?;
        Ok(pulled.id.to_string())
    }

    async fn pull_image_from(
        &self,
        registry: std::net::SocketAddr,
        image: &str,
    ) -> Result<String, PullError> {
        let (images, image) = (self.inner.images.clone(), image.to_owned());
        let pull = async move { images.pull_through(registry, &image).await };
        let pulled = kagero_images::run_on_pull_thread(pull).await;
        let pulled = pulled.map_err(|error| PullError::Unavailable(error.to_string()))?;
        Ok(pulled.map_err(pull_error)?.id.to_string())
    }

    async fn open_log(&self, id: &str, query: &LogQuery) -> Result<LogPieces, LogError> {
        let (inner, id_copy, query) = (Arc::clone(&self.inner), id.to_owned(), query.clone());
        let reader = log_files::run_on_log_thread(move || inner.open_log(&id_copy, &query)).await;
        let exited = stop::wait_for_exit(Arc::clone(&self.inner), id.to_owned(), self.changed());
        // The log also ends if the container's state cannot be read.
        Ok(log_files::stream(reader?, exited.map(drop)))
    }

    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
        self.exec_command(id, spec).await
    }

    async fn attach(&self, id: &str, spec: &AttachSpec) -> Result<Exec, ExecError> {
        self.attach_container(id, spec).await
    }

    async fn connect(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError> {
        self.dial(sandbox_id, port).await
    }

    async fn disk_usage(&self, uids: &[String]) -> (Option<Supply>, BTreeMap<String, PodDiskUse>) {
        let (disk, mut usage_by_pod) = self.inner.volumes.measure(uids).await;
        if uids.is_empty() {
            return (disk, usage_by_pod);
        }
        let pod_uids = uids.to_vec();
        let written_bytes = self.offload(move |inner| inner.disk_usage(&pod_uids)).await;
        for (uid, containers) in written_bytes {
            usage_by_pod.entry(uid).or_default().containers = containers;
        }
        (disk, usage_by_pod)
    }

    async fn stats(&self) -> Result<Stats, ListError> {
        self.offload(Inner::stats).await
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        let usage = self.offload(Inner::usage).await;
        usage.map_err(|error| ListError::Unavailable(error.to_string()))
    }
}
