//! [`DockerRuntime`]: runs pods on a Docker engine, through the crate bollard. Each pod has a pause container, and the
//! pod's other containers join the network namespace of the pause container.
//!
//! The pause container's image is built from this program ([`image`]), so it needs no registry. Containers outlive the
//! node's agent; their labels say which pod they belong to. The engine's restart policies, health checks and statistics
//! are not used. Containers' disk usage is never requested, because that is very slow.

mod attachments;
mod create;
mod creations;
mod errors;
mod events;
mod exec;
mod facts;
mod freeze;
mod helper;
mod image;
mod labels;
mod log;
mod network;
mod pushed_image;
mod self_image;
mod shared_folders;
mod start;
mod states;
mod tar_stream;
mod usage;

pub use image::Program;
pub use network::{can_use_pod_network, is_engine_local};

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bollard::Docker;
use bollard::auth::DockerCredentials;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerSummary, ContainerSummaryStateEnum, ContainerUpdateBody,
};
use bollard::query_parameters::{
    CreateContainerOptions, CreateImageOptions, InspectImageOptions, ListContainersOptions,
    RemoveContainerOptions, StopContainerOptions,
};
use futures::StreamExt;
use jiff::Timestamp;
use kagero_agent::devices::Attachments;
use kagero_agent::{
    CPU_PERIOD_US, ContainerRecord, ContainerSpec, ContainerState, Exit, Inventory, Limits, PodRef,
    PodUsage, SandboxRecord, SandboxSpec, Volume,
};
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::runtime::stats::Stats;
use kagero_interfaces::runtime::{
    ContainerRuntime, FreezeError, Frozen, FrozenContainers, Gate, GateError, Gateway, ListError,
    LogError, LogPieces, LogQuery, NetworkError, PullError, RemoveError, ResizeError,
    RuntimeVersion, SandboxError, StartError, StartedContainer, StartedSandbox, StopError,
    VersionError, VolumeError, credentials_of,
};
use kagero_interfaces::volumes::{VolumeStore, run_blocking};
use kagero_records::image_facts::ImageFacts;
use kagero_resource::image as image_reference;
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;

use self::labels::{Identity, Role};
use super::gate::HostGate;
use super::node_network::{self, NodeNetwork};

/// The image of pause containers, without its tag.
const PAUSE_IMAGE: &str = "kagero.dev/pause";
/// How many containers are inspected concurrently, so that a hanging container does not delay the others.
const INSPECTIONS_MAX: usize = 8;
/// How long to wait until the engine begins a response. This is long, because a stop waits for the grace period.
/// Callers set shorter timeouts.
const RESPONSE_TIMEOUT_SECONDS: u64 = 3_600;

/// Settings of a [`DockerRuntime`].
#[derive(Clone, Debug)]
pub struct DockerOptions {
    /// Identifies this agent's containers. Must be unique among all agents that use the engine, and the same after a
    /// restart.
    pub scope: String,
    /// The directory for volumes in memory. It should be on a tmpfs.
    pub run_dir: PathBuf,
    /// The directory for volumes on disk.
    pub data_dir: PathBuf,
    /// The program that pause containers run.
    pub program: Program,
    /// The arguments of `program`.
    pub pause_args: Vec<String>,
    /// Whether pods get addresses from the node's range instead of the engine's bridge.
    pub use_pod_network: bool,
    /// Whether pods' packets to other machines may travel over IPv6, whose longer headers reduce the MTU.
    pub over_ipv6: bool,
}

impl DockerOptions {
    /// The default settings of a node. Pause containers run this program's `pause` command.
    pub fn new(scope: &str, run_dir: &Path, data_dir: &Path) -> std::io::Result<Self> {
        Ok(Self {
            scope: scope.to_owned(),
            run_dir: run_dir.to_path_buf(),
            data_dir: data_dir.to_path_buf(),
            program: Program::current()?,
            pause_args: vec!["pause".to_owned()],
            use_pod_network: network::can_use_pod_network(),
            over_ipv6: false,
        })
    }
}

/// Runs pods on a Docker engine.
pub struct DockerRuntime {
    docker: Docker,
    options: DockerOptions,
    volumes: VolumeStore,
    /// The name of the pause image. The cell is replaced when the engine no longer has that image.
    pause_image: RefCell<Rc<OnceCell<String>>>,
    states: states::StateCache,
    creations: creations::Creations,
    start_locks: start::StartLocks,
    frozen: FrozenContainers,
    port_limiter: super::native::exec::ExecLimiter,
    change_count: Rc<watch::Sender<u64>>,
    tasks: Vec<actix_rt::task::JoinHandle<()>>,
    /// `None` if pods use the engine's bridge.
    network: Option<Arc<NodeNetwork>>,
}

/// An entry of the engine's container list. A pause container is reported as a sandbox.
enum Record {
    Sandbox(SandboxRecord),
    Container(Box<ContainerRecord>),
}

impl Drop for DockerRuntime {
    fn drop(&mut self) {
        self.tasks
            .iter()
            .for_each(actix_rt::task::JoinHandle::abort);
    }
}

impl DockerRuntime {
    /// Connects to the engine at `DOCKER_HOST` or `/var/run/docker.sock`. Must be called inside an actix system.
    pub async fn connect(options: DockerOptions) -> Result<Self, VersionError> {
        let docker = Docker::connect_with_local_defaults()
            .map_err(|error| VersionError::Unavailable(error.to_string()))?
            .with_timeout(Duration::from_secs(RESPONSE_TIMEOUT_SECONDS));
        let docker = docker.negotiate_version().await;
        let docker = docker.map_err(|error| VersionError::Unavailable(error.to_string()))?;
        let info = docker.info().await;
        let info = info.map_err(|error| VersionError::Unavailable(errors::text(&error)))?;
        let change_count = Rc::new(watch::Sender::new(0));
        let event_task = kagero_interfaces::task::spawn(events::watch_events(
            docker.clone(),
            options.scope.clone(),
            events::engine_time(info.system_time.as_deref()),
            Rc::clone(&change_count),
        ));
        let network = network::open(&options).await;
        let repair_task = network.clone().map(node_network::repair_loop);
        let tasks = std::iter::once(event_task).chain(repair_task.map(actix_rt::spawn));
        Ok(Self {
            docker,
            volumes: VolumeStore::new(&options.run_dir, &options.data_dir),
            options,
            pause_image: RefCell::default(),
            states: states::StateCache::default(),
            creations: creations::Creations::default(),
            start_locks: start::StartLocks::default(),
            frozen: FrozenContainers::default(),
            port_limiter: super::native::exec::ExecLimiter::default(),
            change_count,
            tasks: tasks.collect(),
            network,
        })
    }

    fn pause_command(&self) -> Vec<String> {
        let mut command = vec![self.options.program.path_in_image()];
        command.extend(self.options.pause_args.iter().cloned());
        command
    }

    /// Imports the pause image, unless the engine already has the image. If several nodes share an engine, call this
    /// method once before starting the nodes, so that the image is imported only once.
    pub async fn ensure_pause_image(&self) -> Result<String, PullError> {
        self.ensure_self_image(PAUSE_IMAGE, &self.pause_command())
            .await
    }

    /// The name of the pause image. The engine is only asked the first time.
    async fn pause_image(&self) -> Result<String, SandboxError> {
        let cell = Rc::clone(&self.pause_image.borrow());
        let image = cell
            .get_or_try_init(|| self.ensure_pause_image())
            .await
            .cloned();
        image.map_err(|error| SandboxError::Engine(error.to_string()))
    }

    async fn create_sandbox(&self, spec: &SandboxSpec) -> Result<String, SandboxError> {
        let scope = &self.options.scope;
        let name = Identity::of_sandbox(spec).name(scope);
        let hostname = create::check_sandbox(spec).map_err(SandboxError::Engine)?;
        for is_last_try in [false, true] {
            let image = self.pause_image().await?;
            let command = self.pause_command();
            let mut body = create::sandbox_body(spec, &hostname, scope, &image, command);
            if self.pod_network_for(spec).is_some() {
                network::disable_network(&mut body);
            }
            match self.create(&name, body).await {
                // Another build of this program, using the same engine, has removed the image.
                Err(error) if errors::is_missing(&error) && !is_last_try => {
                    self.pause_image.replace(Rc::default());
                }
                created => return created.map_err(|error| errors::to_sandbox_error(&error)),
            }
        }
        unreachable!("the last try returns")
    }

    /// Creates a container, and first removes any leftover container with the same name. The creation runs in its own
    /// task, because the engine continues even if the caller gives up. [`ContainerRuntime::close`] waits for that task.
    async fn create(&self, name: &str, body: ContainerCreateBody) -> Result<String, Error> {
        let Some(guard) = self.creations.begin() else {
            return Err(errors::runtime_closed());
        };
        let (docker, name) = (self.docker.clone(), name.to_owned());
        let creation = kagero_interfaces::task::spawn(async move {
            let created = create_container(&docker, &name, body).await;
            drop(guard);
            created
        });
        // The task is only cancelled when the actix arbiter stops, and then this future is dropped too.
        creation
            .await
            .unwrap_or_else(|_| Err(errors::runtime_closed()))
    }

    async fn list_own_containers(&self) -> Result<Vec<ContainerSummary>, ListError> {
        let label = format!("{}={}", labels::SCOPE, self.options.scope);
        let list = list_by(&self.docker, "label", label).await;
        list.map_err(|error| ListError::Unavailable(errors::text(&error)))
    }

    /// Converts a listed container to a record; `None` if the container is gone or has invalid labels. After
    /// `deadline`, no more requests are sent to the engine.
    async fn to_record(
        &self,
        summary: &ContainerSummary,
        addresses: &network::PodAddresses,
        deadline: Instant,
    ) -> Option<Record> {
        let labels = summary.labels.as_ref();
        let identity = Identity::parse(|key| labels.and_then(|labels| labels.get(key)))?;
        let (id, listed_state) = (summary.id.clone()?, summary.state?);
        let Role::Container {
            name,
            sandbox_id,
            spec_hash,
            image,
            message_from_log,
        } = identity.role
        else {
            let (ips, connected) = network::sandbox_addresses(summary, addresses.get(&id));
            return Some(Record::Sandbox(SandboxRecord {
                id,
                pod: identity.pod,
                attempt: identity.attempt,
                running: listed_state == ContainerSummaryStateEnum::RUNNING && connected,
                ips,
                created_at: states::created_at(summary),
                grace_seconds: identity.grace_seconds,
            }));
        };
        let uid = &identity.pod.uid;
        if listed_state == ContainerSummaryStateEnum::PAUSED {
            let resumed = self.start_locks.resume(&self.docker, uid, &id);
            // If resuming the container times out, the next listing tries again.
            let resume_deadline = deadline.min(Instant::now() + states::INSPECT_TIMEOUT);
            let _ = tokio::time::timeout_at(resume_deadline, resumed).await;
        }
        let read_message = || self.volumes.message(uid, &name, identity.attempt);
        let inspection = self.inspect(&id, read_message, message_from_log);
        let state = self
            .states
            .get_or_inspect(&id, summary, deadline, inspection)
            .await?;
        Some(Record::Container(Box::new(ContainerRecord {
            id,
            pod: identity.pod,
            name,
            attempt: identity.attempt,
            sandbox_id,
            spec_hash,
            limits: None,
            image,
            image_id: summary.image_id.clone().unwrap_or_default(),
            state,
        })))
    }

    /// Returns a container's state, or `None` if the container is gone. `read_message` reads the termination message.
    async fn inspect(
        &self,
        id: &str,
        read_message: impl Fn() -> String,
        message_from_log: bool,
    ) -> Result<Option<ContainerState>, String> {
        let inspected = match self.docker.inspect_container(id, None).await {
            Ok(inspected) => inspected,
            Err(error) if errors::is_missing(&error) => return Ok(None),
            Err(error) => return Err(errors::text(&error)),
        };
        let mut state = to_container_state(&inspected.state.unwrap_or_default());
        if let ContainerState::Exited(exit) = &mut state {
            exit.message.push_str(&read_message());
            if exit.message.is_empty() && message_from_log && exit.code != 0 {
                exit.message = log::last_lines(&self.docker, id).await;
            }
        }
        Ok(Some(state))
    }
}

/// All containers that match a filter, stopped ones included.
async fn list_by(
    docker: &Docker,
    filter: &str,
    value: String,
) -> Result<Vec<ContainerSummary>, Error> {
    let filters = [(filter.to_owned(), vec![value])];
    let options = ListContainersOptions {
        all: true,
        filters: Some(filters.into_iter().collect()),
        ..ListContainersOptions::default()
    };
    docker.list_containers(Some(options)).await
}

async fn create_container(
    docker: &Docker,
    name: &str,
    body: ContainerCreateBody,
) -> Result<String, Error> {
    let options = || CreateContainerOptions {
        name: Some(name.to_owned()),
        ..CreateContainerOptions::default()
    };
    let mut created = docker.create_container(Some(options()), body.clone()).await;
    if let Err(error) = &created
        && errors::is_conflict(error)
        && errors::text(error).contains("name")
    {
        force_remove(docker, name).await?;
        created = docker.create_container(Some(options()), body).await;
    }
    created.map(|created| created.id)
}

async fn force_remove(docker: &Docker, id: &str) -> Result<(), Error> {
    let options = RemoveContainerOptions {
        force: true,
        v: true,
        ..RemoveContainerOptions::default()
    };
    let removed = docker.remove_container(id, Some(options)).await;
    removed.or_else(start::ignore_if_ended)
}

fn to_container_state(state: &bollard::models::ContainerState) -> ContainerState {
    // For an event that has not happened yet, the engine reports a time in the year 1.
    let time = |text: &Option<String>| {
        let time: Option<Timestamp> = text.as_deref().and_then(|text| text.parse().ok());
        time.filter(|time| time.as_second() > 0)
    };
    let started_at = time(&state.started_at);
    if state.running == Some(true) {
        let started_at = started_at.unwrap_or(Timestamp::UNIX_EPOCH);
        return ContainerState::Running { started_at };
    }
    let Some(finished_at) = time(&state.finished_at) else {
        return ContainerState::Created;
    };
    ContainerState::Exited(Exit {
        code: state.exit_code.map_or(0, |code| code as i32),
        started_at,
        finished_at,
        reason: (state.oom_killed == Some(true)).then(|| "OOMKilled".to_owned()),
        message: state.error.clone().unwrap_or_default(),
    })
}

#[async_trait(?Send)]
impl ContainerRuntime for DockerRuntime {
    fn name(&self) -> &'static str {
        "docker"
    }

    async fn close(&self) {
        self.creations.close().await;
    }

    async fn clean_up_after_node(&self) -> Result<(), RemoveError> {
        self.volumes.unmount_all().await?;
        let Some(network) = self.network.clone() else {
            return Ok(());
        };
        let removed = run_blocking(move || network.remove()).await;
        removed.map_err(|error| RemoveError::Engine(error.to_string()))
    }

    async fn use_pod_range(&self, range: Option<&str>) -> Result<(), NetworkError> {
        match &self.network {
            Some(network) => node_network::use_pod_range(network, range, &self.change_count).await,
            None => Ok(()),
        }
    }

    fn note_listed_addresses(&self, addresses: Vec<IpAddr>) {
        if let Some(network) = &self.network {
            network.note_listed_addresses(addresses);
        }
    }

    fn gateway(&self) -> watch::Receiver<Option<Gateway>> {
        let network = self.network.as_ref();
        network.map_or_else(|| watch::channel(None).1, |network| network.gateway())
    }

    async fn gate(
        &self,
        sandbox_id: &str,
        addresses: &[IpAddr],
    ) -> Result<Rc<dyn Gate>, GateError> {
        if self.network.is_none() || addresses.is_empty() {
            return Err(GateError::Unsupported);
        }
        let namespace = self.network_namespace(sandbox_id).await;
        let namespace = namespace.map_err(std::io::Error::other)?;
        Ok(Rc::new(HostGate::new(namespace, addresses)))
    }

    fn network_warning(&self) -> watch::Receiver<Option<String>> {
        let network = self.network.as_deref();
        network.map_or_else(|| watch::channel(None).1, NodeNetwork::warning)
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        let info = self.docker.info().await;
        let info = info.map_err(|error| VersionError::Unavailable(errors::text(&error)))?;
        let version = info.server_version.unwrap_or_default();
        Ok(RuntimeVersion {
            runtime: format!("docker://{version}"),
            kernel: info.kernel_version.unwrap_or_default(),
            os_image: info.operating_system.unwrap_or_default(),
        })
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.change_count.subscribe()
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        let mut inventory = Inventory::default();
        let addresses = self.pod_addresses().await?;
        let summaries = self.list_own_containers().await?;
        let ids: BTreeSet<_> = summaries.iter().filter_map(|s| s.id.as_ref()).collect();
        self.states.retain(&ids);
        self.free_leaked_addresses(&addresses, &ids).await;
        let deadline = Instant::now() + states::INSPECT_ALL_TIMEOUT;
        let conversions = summaries
            .iter()
            .map(|summary| self.to_record(summary, &addresses, deadline));
        let mut records = futures::stream::iter(conversions).buffered(INSPECTIONS_MAX);
        while let Some(record) = records.next().await {
            match record {
                Some(Record::Sandbox(sandbox)) => inventory.sandboxes.push(sandbox),
                Some(Record::Container(container)) => inventory.containers.push(*container),
                None => {}
            }
        }
        Ok(inventory)
    }

    async fn write_volumes(&self, pod: &PodRef, volumes: &[Volume]) -> Result<(), VolumeError> {
        self.volumes.write(&pod.uid, volumes).await
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RemoveError> {
        self.start_locks.forget(uid);
        self.volumes.remove(uid).await
    }

    fn volume_store(&self) -> Option<&VolumeStore> {
        Some(&self.volumes)
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        let id = self.create_sandbox(spec).await?;
        match self.start_pause_container(&id, spec).await {
            Ok(ips) => Ok(StartedSandbox { id, ips }),
            Err(error) => {
                // If the removal fails too, the agent finds the sandbox at its next listing.
                let _ = self.remove_sandbox(&id).await;
                Err(error)
            }
        }
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError> {
        let disconnected = self.disconnect(id).await;
        disconnected.map_err(|error| RemoveError::Engine(error.to_string()))?;
        self.remove_container(id).await
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError> {
        self.start(spec, Attachments::default()).await
    }

    async fn start_with_devices(
        &self,
        spec: &ContainerSpec,
        attachments: Attachments,
    ) -> Result<StartedContainer, StartError> {
        self.start(spec, attachments).await
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), StopError> {
        let seconds = i32::try_from(grace.as_secs()).unwrap_or(i32::MAX);
        let options = StopContainerOptions {
            t: Some(seconds),
            ..StopContainerOptions::default()
        };
        let stopped = self.docker.stop_container(id, Some(options)).await;
        let stopped = stopped.map(drop).or_else(start::ignore_if_ended);
        stopped.map_err(|error| StopError::Engine(errors::text(&error)))
    }

    async fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError> {
        let usage = usage::read_container(id).unwrap_or_default();
        ResizeError::check_memory_limit(limits.memory_bytes, usage.memory_bytes)?;
        let memory = limits.memory_bytes.map(|bytes| bytes as i64);
        let update = ContainerUpdateBody {
            cpu_shares: Some(limits.cpu_shares as i64),
            cpu_period: limits.cpu_quota_us.map(|_| CPU_PERIOD_US as i64),
            cpu_quota: limits.cpu_quota_us.map(|quota| quota as i64),
            memory,
            memory_swap: memory,
            ..ContainerUpdateBody::default()
        };
        match self.docker.update_container(id, update).await {
            Err(error) if !errors::is_missing(&error) => {
                Err(ResizeError::Engine(errors::text(&error)))
            }
            _ => Ok(()),
        }
    }

    async fn freeze(&self, containers: &[ContainerRecord]) -> Result<Frozen, FreezeError> {
        self.pause(containers).await
    }

    fn frozen(&self) -> Option<&FrozenContainers> {
        Some(&self.frozen)
    }

    async fn remove_container(&self, id: &str) -> Result<(), RemoveError> {
        let removed = force_remove(&self.docker, id).await;
        removed.map_err(|error| RemoveError::Engine(errors::text(&error)))
    }

    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError> {
        if crate::self_image::is_meant(image) {
            let provided = self.provide_built_in_image().await.map(Some);
            return provided.map_err(|error| ListError::Unavailable(error.to_string()));
        }
        if image_reference::parse(image).is_err() {
            return Ok(None);
        }
        match self
            .docker
            .inspect_image(image, None::<InspectImageOptions>)
            .await
        {
            Ok(inspected) => Ok(inspected.id),
            Err(error) if errors::is_missing(&error) => Ok(None),
            Err(Error::DockerResponseServerError {
                status_code: 400, ..
            }) => Ok(None),
            Err(error) => Err(ListError::Unavailable(errors::text(&error))),
        }
    }

    async fn describe_image(&self, image: &str) -> Result<Option<ImageFacts>, ListError> {
        let described = facts::describe(&self.docker, image).await;
        described
            .map(Some)
            .map_err(|error| ListError::Unavailable(errors::text(&error)))
    }

    async fn pull_image(&self, image: &str, secrets: &[Vec<u8>]) -> Result<String, PullError> {
        if crate::self_image::is_meant(image) {
            return self.provide_built_in_image().await;
        }
        let parts =
            image_reference::parse(image).map_err(|error| PullError::invalid_name(image, error))?;
        // Without a tag the engine would pull all tags.
        let has_tag_or_digest = parts.tag.or(parts.digest).is_some();
        let options = CreateImageOptions {
            from_image: Some(image.to_owned()),
            tag: (!has_tag_or_digest).then(|| "latest".to_owned()),
            ..CreateImageOptions::default()
        };
        let login = credentials_of(secrets)?.password(image);
        let login = login.map(|(username, password)| DockerCredentials {
            username: Some(username),
            password: Some(password),
            ..DockerCredentials::default()
        });
        let mut progress = self.docker.create_image(Some(options), None, login);
        while let Some(step) = progress.next().await {
            step.map_err(|error| errors::to_pull_error(&error))?;
        }
        let image_id = self.find_image(image).await;
        let image_id = image_id.map_err(|error| PullError::Unavailable(error.to_string()))?;
        let message = || format!("{image} was pulled, but the engine does not have it");
        image_id.ok_or_else(|| PullError::NotFound(message()))
    }

    async fn pull_image_from(
        &self,
        registry: std::net::SocketAddr,
        image: &str,
    ) -> Result<String, PullError> {
        self.pull_and_rename(&format!("{registry}/{image}"), image)
            .await
    }

    async fn open_log(&self, id: &str, query: &LogQuery) -> Result<LogPieces, LogError> {
        log::open(&self.docker, id, query).await
    }

    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
        exec::start(&self.docker, id, spec).await
    }

    async fn attach(&self, id: &str, spec: &AttachSpec) -> Result<Exec, ExecError> {
        exec::attach(&self.docker, id, spec).await
    }

    async fn connect(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError> {
        exec::connect(&self.docker, &self.port_limiter, sandbox_id, port).await
    }

    async fn stats(&self) -> Result<Stats, ListError> {
        Ok(usage::read_stats(self.list_own_containers().await?).await)
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        Ok(usage::read_pods(&self.list_own_containers().await?))
    }
}
