//! [`ProcessRuntime`]: runs containers as plain processes of the host, without a container engine.
//!
//! A pod uses the host's network, users and files. Images are ignored, except for the built-in ones. Without a mount
//! namespace, a volume cannot be mounted at the path that the pod asks for. So each container has a directory with
//! symbolic links to its volumes. The environment variable `CONTAINER_SANDBOX_MOUNT_POINT` holds the path of that
//! directory, as for HostProcess containers on Windows.
//!
//! This runtime does not support capabilities, read-only root file systems or terminals. It does not publish ports,
//! because a process can listen on any port of the host. It refuses read-only `hostPath` mounts.
//!
//! A container ends when its main process exits, and its other processes are then killed. Without cgroups, a process
//! survives if it has left the container's process group.

mod cgroup;
mod exec;
mod life;
mod links;
mod log;
mod message;
mod proc;
mod refusals;
mod state;
mod user;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_agent::{
    ContainerRecord, ContainerSpec, ContainerState, Exit, Inventory, Limits, PodRef, PodUsage,
    SandboxRecord, SandboxSpec, Usage, Volume,
};
use kagero_containers::{FencedPods, PlainProcesses};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::runtime::{
    ContainerRuntime, Fence, FreezeError, Frozen, FrozenContainers, ListError, LogError, LogPieces,
    LogQuery, PullError, RemoveError, ResizeError, RuntimeVersion, SandboxError, StartError,
    StartedContainer, StartedSandbox, StopError, VersionError, VolumeError,
};
use kagero_interfaces::volumes::{
    CLOSED_MODE, PASSABLE_MODE, VolumeStore, make_dirs, run_blocking,
};
use kagero_resource::image;
use tokio::sync::watch;
use tokio::task::consume_budget;

use self::cgroup::Cgroups;
use self::proc::{Process, STOP_POLL_INTERVAL};
use self::refusals::refuse_unsupported;
use self::state::{
    ContainerDirectory, SavedContainer, SavedExit, SavedSandbox, StartedProcess, load, paths_in,
    save,
};
use super::fence::HostFence;
use super::freeze::Freezer;
use super::native::exec::{ExecLimiter, dial, exec_from_socket};
use super::native::{HELPER_SUBCOMMAND, own_version};

/// The image (with any tag) that runs this program's own `web` command.
pub const WEB_IMAGE: &str = "kagero.dev/web";
/// How long a removal waits for a killed process to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs pods as processes.
///
/// Invariant: a container without an exit file is in `Supervision::supervised`. A container is added to that set when
/// it starts or, after a restart of the agent, when `list` first finds it.
pub struct ProcessRuntime {
    volumes: VolumeStore,
    pods_dir: PathBuf,
    /// The permission bits of the parent directories of a container's directory.
    dirs_mode: u32,
    /// The path of the `kagero` program.
    executable: PathBuf,
    /// Starts processes through the keeper, which is the parent process of all containers.
    keeper: PlainProcesses,
    cgroups: Cgroups,
    exec_limiter: ExecLimiter,
    port_limiter: ExecLimiter,
    freezer: Freezer,
    fence: HostFence,
    clock: Rc<dyn Clock>,
    supervision: Rc<Supervision>,
}

/// The state that the runtime shares with its supervising tasks.
#[derive(Debug)]
struct Supervision {
    /// The ids of the supervised containers. For each of them, a task waits for the exit and saves it.
    supervised: RefCell<BTreeSet<String>>,
    /// A counter that is incremented when a container's state may have changed.
    changed: watch::Sender<u64>,
}

impl ProcessRuntime {
    /// Stores state and logs under `run_dir` (a tmpfs), and disk volumes under `data_dir`. Two runtimes must not share
    /// a directory.
    pub fn new(run_dir: &Path, data_dir: &Path, clock: Rc<dyn Clock>) -> io::Result<Self> {
        Self::with_program(std::env::current_exe()?, run_dir, data_dir, clock)
    }

    /// Like [`Self::new`], for callers that are not the `kagero` program, such as tests. The argument `kagero` is the
    /// path of that program, which is started as the keeper.
    pub fn with_program(
        kagero: PathBuf,
        run_dir: &Path,
        data_dir: &Path,
        clock: Rc<dyn Clock>,
    ) -> io::Result<Self> {
        let pods_dir = run_dir.join("pods");
        // Only root can run processes as other users. Those users must be able to pass through the directories.
        let is_root = rustix::process::geteuid().is_root();
        let mode = if is_root { PASSABLE_MODE } else { CLOSED_MODE };
        make_dirs(&pods_dir, mode)?;
        fs::set_permissions(&pods_dir, fs::Permissions::from_mode(mode))?;
        state::forget_earlier_boots(&pods_dir);
        let (pods, cgroup) = (pods_dir.clone(), cgroup::PARENT.to_owned());
        Ok(Self {
            fence: HostFence::new(&kagero, run_dir, FencedPods::Plain { pods, cgroup }),
            volumes: VolumeStore::new(run_dir, data_dir).for_host_processes(mode),
            dirs_mode: mode,
            pods_dir,
            keeper: PlainProcesses {
                state: run_dir.join("keeper"),
                helper: vec![kagero.clone().into(), HELPER_SUBCOMMAND.into()],
            },
            executable: kagero,
            cgroups: cgroup::detect(),
            exec_limiter: ExecLimiter::default(),
            port_limiter: ExecLimiter::default(),
            freezer: Freezer::open(run_dir),
            clock,
            supervision: Rc::new(Supervision {
                supervised: RefCell::default(),
                changed: watch::Sender::new(0),
            }),
        })
    }

    fn directory(&self, id: &str) -> Option<ContainerDirectory> {
        ContainerDirectory::parse(&self.pods_dir, id)
    }

    /// The container's `command` followed by its `args`. Only [`WEB_IMAGE`] has a default command. For any other image
    /// without a `command`, the `args` alone are the command line, as for an image without an entry point.
    fn command_line(&self, spec: &ContainerSpec) -> Result<Vec<String>, StartError> {
        let mut line = spec.command.clone();
        let name = spec.image.split([':', '@']).next().unwrap_or_default();
        if line.is_empty() && name == WEB_IMAGE {
            line = vec![self.executable.display().to_string(), "web".to_owned()];
        }
        line.extend(spec.args.iter().cloned());
        if line.is_empty() {
            let image = &spec.image;
            return Err(StartError::Config(format!(
                "the process runtime needs a command: it cannot read the entry point of image {image:?}"
            )));
        }
        Ok(line)
    }

    /// The record of a container; `None` if it has not started. Begins to supervise the container if it has no saved
    /// exit.
    fn container_record(&self, directory: &ContainerDirectory) -> Option<ContainerRecord> {
        let saved: SavedContainer = load(&directory.state_file())?;
        let StartedProcess {
            process,
            started_at,
        } = directory.started()?;
        let exited = |exit: SavedExit| {
            ContainerState::Exited(Exit {
                code: exit.code,
                started_at: Some(started_at),
                finished_at: exit.finished_at,
                reason: exit.reason,
                message: message::read(directory, &saved, exit.code),
            })
        };
        let state = if let Some(exit) = load(&directory.exit_file()) {
            exited(exit)
        } else {
            self.supervise(directory, process);
            ContainerState::Running { started_at }
        };
        Some(ContainerRecord {
            id: directory.id.clone(),
            pod: saved.pod,
            name: saved.name,
            attempt: saved.attempt,
            sandbox_id: saved.sandbox_id,
            spec_hash: saved.spec_hash,
            limits: None,
            image_id: saved.image.clone(),
            image: saved.image,
            state,
        })
    }

    fn container_directories(&self, pod_dir: &Path) -> Vec<ContainerDirectory> {
        let uid = file_name(pod_dir);
        let dirs = paths_in(&pod_dir.join("containers"));
        let directory = |dir: &PathBuf| self.directory(&format!("{uid}.{}", file_name(dir)));
        dirs.iter().filter_map(directory).collect()
    }
}

/// A container's process. Returns `None` once the exit is saved, because the pid may then belong to another process.
fn process_without_saved_exit(directory: &ContainerDirectory) -> Option<Process> {
    let started = directory.started()?;
    (!directory.has_saved_exit()).then_some(started.process)
}

fn file_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn sandbox_id(pod: &PodRef, attempt: u32) -> String {
    format!("{}.{attempt}", pod.uid)
}

#[async_trait(?Send)]
impl ContainerRuntime for ProcessRuntime {
    fn name(&self) -> &'static str {
        "process"
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        Ok(own_version(self.name()))
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.supervision.changed.subscribe()
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        let mut inventory = Inventory::default();
        // A node may have thousands of containers, so other tasks run in between.
        for pod in paths_in(&self.pods_dir) {
            consume_budget().await;
            if let Some(saved) = load::<SavedSandbox>(&pod.join("sandbox.json")) {
                inventory.sandboxes.push(SandboxRecord {
                    id: sandbox_id(&saved.pod, saved.attempt),
                    pod: saved.pod,
                    attempt: saved.attempt,
                    running: true,
                    ips: Vec::new(),
                    created_at: saved.created_at,
                    grace_seconds: saved.grace_seconds,
                });
            }
            for directory in self.container_directories(&pod) {
                consume_budget().await;
                // A container that ended while no agent ran must not be reported as running.
                let is_unsupervised = !self.supervision.supervised.borrow().contains(&directory.id);
                if is_unsupervised
                    && let Some(process) = process_without_saved_exit(&directory)
                    && !process.is_alive()
                {
                    self.wait_for_saved_exit(&directory, process).await;
                }
                inventory
                    .containers
                    .extend(self.container_record(&directory));
            }
        }
        Ok(inventory)
    }

    async fn write_volumes(&self, pod: &PodRef, volumes: &[Volume]) -> Result<(), VolumeError> {
        self.volumes.write(&pod.uid, volumes).await
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RemoveError> {
        for directory in self.container_directories(&self.pods_dir.join(uid)) {
            self.remove_container(&directory.id).await?;
        }
        self.volumes.remove(uid).await
    }

    fn volume_store(&self) -> Option<&VolumeStore> {
        Some(&self.volumes)
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        let allowed = spec
            .users
            .check_host_users_allowed("that needs --runtime kagero");
        allowed.map_err(SandboxError::Engine)?;
        let dir = self.pods_dir.join(&spec.pod.uid);
        let saved = SavedSandbox {
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            created_at: self.clock.wall_time(),
            grace_seconds: spec.grace_seconds,
            boot_id: state::boot_id(),
        };
        make_dirs(&dir, self.dirs_mode)
            .and_then(|()| save(&dir.join("sandbox.json"), &saved))
            .map_err(|error| SandboxError::Engine(error.to_string()))?;
        Ok(StartedSandbox {
            id: sandbox_id(&spec.pod, spec.attempt),
            ips: Vec::new(),
        })
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError> {
        let Some((uid, _)) = id.rsplit_once('.') else {
            return Ok(());
        };
        let path = self.pods_dir.join(uid).join("sandbox.json");
        let saved: Option<SavedSandbox> = load(&path);
        if saved.is_some_and(|saved| sandbox_id(&saved.pod, saved.attempt) == id) {
            fs::remove_file(path).map_err(|error| RemoveError::Engine(error.to_string()))?;
        }
        Ok(())
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError> {
        let directory = ContainerDirectory::of(&self.pods_dir, spec);
        let command = self.build_command(&directory, spec)?;
        refuse_unsupported(spec)?;
        let config_error = |error: io::Error| StartError::Config(error.to_string());
        directory.remove().await.map_err(config_error)?;
        self.link_volumes(&directory, spec)
            .await
            .map_err(config_error)?;
        let log = self
            .prepare(&directory, spec, &command)
            .await
            .map_err(config_error)?;
        let program = command.argv[0].clone();
        let started = self.start(&directory, command, log).await;
        match started {
            Ok(started_at) => Ok(StartedContainer {
                id: directory.id,
                started_at,
            }),
            Err(error) => {
                self.kill_and_remove_cgroup(&directory.id)
                    .await
                    .map_err(config_error)?;
                // If this fails, the directory is removed at the next attempt, or together with the pod.
                let _ = directory.remove().await;
                Err(StartError::Command(format!("exec {program:?}: {error}")))
            }
        }
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), StopError> {
        if let Some(directory) = self.directory(id)
            && let Some(process) = process_without_saved_exit(&directory)
        {
            process.stop(grace).await;
            self.wait_for_saved_exit(&directory, process).await;
        }
        Ok(())
    }

    async fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError> {
        let usage = self.cgroups.usage(id).unwrap_or_default();
        ResizeError::check_memory_limit(limits.memory_bytes, usage.memory_bytes)?;
        let created = self.cgroups.create(id, &limits);
        created.map_err(|error| ResizeError::Engine(error.to_string()))
    }

    async fn freeze(&self, containers: &[ContainerRecord]) -> Result<Frozen, FreezeError> {
        let ids: Vec<String> = containers.iter().map(|one| one.id.clone()).collect();
        let directories = ids.iter().filter_map(|id| self.directory(id));
        let leaders = directories.filter_map(|directory| process_without_saved_exit(&directory));
        let leaders: Vec<Process> = leaders.collect();
        let (cgroups, searched_ids) = (self.cgroups, ids.clone());
        let find_pids = move || {
            let mut pids = proc::members_of_groups(&leaders)?;
            pids.extend(searched_ids.iter().flat_map(|id| cgroups.pids(id)));
            Ok(pids)
        };
        self.freezer.freeze(&ids, find_pids).await
    }

    fn fence(&self) -> Option<&dyn Fence> {
        Some(&self.fence)
    }

    fn frozen(&self) -> Option<&FrozenContainers> {
        Some(&self.freezer.containers)
    }

    async fn remove_container(&self, id: &str) -> Result<(), RemoveError> {
        let Some(directory) = self.directory(id) else {
            return Ok(());
        };
        let remove_error = |error: &dyn std::fmt::Display| RemoveError::Engine(error.to_string());
        if let Some(process) = process_without_saved_exit(&directory) {
            let killed = tokio::time::timeout(KILL_TIMEOUT, process.stop(Duration::ZERO)).await;
            killed.map_err(|_| remove_error(&"the process survived SIGKILL"))?;
            self.wait_for_saved_exit(&directory, process).await;
        }
        self.kill_and_remove_cgroup(id)
            .await
            .map_err(|error| remove_error(&error))?;
        let removed = directory.remove().await;
        removed.map_err(|error| remove_error(&error))
    }

    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError> {
        // This runtime ignores the image, but still refuses a name that other runtimes would refuse.
        Ok(image::parse(image).is_ok().then(|| image.to_owned()))
    }

    async fn pull_image(&self, image: &str, _: &[Vec<u8>]) -> Result<String, PullError> {
        image::parse(image).map_err(|error| PullError::invalid_name(image, error))?;
        Ok(image.to_owned())
    }

    async fn open_log(&self, id: &str, query: &LogQuery) -> Result<LogPieces, LogError> {
        let missing = || LogError::NotFound(id.to_owned());
        let directory = self.directory(id).ok_or_else(missing)?;
        let started = directory.started().ok_or_else(missing)?;
        let exit_file = directory.exit_file();
        let is_alive = move || !exit_file.exists() && started.process.is_alive();
        Ok(log::open(&directory, query.clone(), is_alive))
    }

    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
        let not_running = || ExecError::NotRunning(id.to_owned());
        let directory = self.directory(id).ok_or_else(not_running)?;
        let process = process_without_saved_exit(&directory).filter(|process| process.is_alive());
        let process = process.ok_or_else(not_running)?;
        self.exec_command(process, &directory, spec).await
    }

    async fn attach(&self, _: &str, _: &AttachSpec) -> Result<Exec, ExecError> {
        let text = "the process runtime cannot attach: its containers have no input, and their output is in their log (kubectl logs --follow)";
        Err(ExecError::Unsupported(text.to_owned()))
    }

    async fn connect(&self, id: &str, port: u16) -> Result<Exec, ExecError> {
        let connection = self.port_limiter.start(id, move || dial(None, port));
        exec_from_socket(connection.await?)
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        let mut pod_usages = Vec::new();
        for pod in paths_in(&self.pods_dir) {
            let mut containers = BTreeMap::new();
            for directory in self.container_directories(&pod) {
                consume_budget().await;
                let Some(saved) = load::<SavedContainer>(&directory.state_file()) else {
                    continue;
                };
                let Some(process_usage) =
                    process_without_saved_exit(&directory).and_then(Process::usage)
                else {
                    continue;
                };
                // The cgroup does not count memory that the process allocated before it was moved there. So take the
                // larger of the cgroup's usage and the process's usage.
                let cgroup_usage = self.cgroups.usage(&directory.id).unwrap_or_default();
                let usage = Usage {
                    cpu_nanos: cgroup_usage.cpu_nanos.max(process_usage.cpu_nanos),
                    memory_bytes: cgroup_usage.memory_bytes.max(process_usage.memory_bytes),
                };
                containers.insert(saved.name, usage);
            }
            if !containers.is_empty() {
                let uid = file_name(&pod);
                pod_usages.push(PodUsage { uid, containers });
            }
        }
        Ok(pod_usages)
    }
}

impl ProcessRuntime {
    /// Removes a container's cgroup. If processes are still in the cgroup, kills them and tries again.
    async fn kill_and_remove_cgroup(&self, id: &str) -> io::Result<()> {
        let removed = async {
            loop {
                let (cgroups, owned_id) = (self.cgroups, id.to_owned());
                match run_blocking(move || cgroups.remove(&owned_id)).await {
                    Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                        self.cgroups.kill(id);
                        tokio::time::sleep(STOP_POLL_INTERVAL).await;
                    }
                    other => return other,
                }
            }
        };
        let timeout_error = |_| io::Error::other("a process of the cgroup survived SIGKILL");
        tokio::time::timeout(KILL_TIMEOUT, removed)
            .await
            .map_err(timeout_error)?
    }
}
