//! [`Containers`], the API of this crate. It holds only settings. All state is in files in the *state directory*, so
//! the *agent* (the node's process) finds its containers again after a restart.
//!
//! All functions wait for the kernel or for the *keeper*, the parent process of all containers. Call them from a thread
//! that may block.

pub(crate) mod exec;
mod group;
mod leftovers;
mod open;
mod start;

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::process::Signal;

use crate::bundle::{self, ExitRecord, Found, Plan, StartRecord, id_of};
use crate::cgroup::{self, Cgroup, Usage};
use crate::config::{self, ConfigError, STOP_SIGNAL_ANNOTATION};
use crate::error::{Context, Error, StartError, ignore_absence};
use crate::keeper::{self, Answer, CONTAINERS_DIR, Request};
use crate::oci::{Config, ListedConfig, Resources};
use crate::sandbox::{self, Sandbox, SandboxDescription};
use crate::state::{ContainerInfo, Exit, State};
use crate::wire::Wire;
use crate::{description, helper};
use open::unmount_all;

/// The subdirectory of the state directory that has one directory for each sandbox.
const SANDBOXES_DIR: &str = "sandboxes";
/// The file in the state directory on which this program is mounted read-only. All *helper processes* execute this
/// file. They do the work that needs a separate process, such as creating namespaces.
const PROGRAM_FILE: &str = "program";
/// The maximum number of attempts to send a watch request. An attempt fails if the keeper dies meanwhile.
const WATCH_TRIES_MAX: u32 = 10;
/// The maximum length of an id. A file name may have at most 255 bytes.
const ID_BYTES_MAX: usize = 200;
/// The number of the first real-time signal that programs with glibc can use.
const SIGRTMIN: i32 = 34;
/// How long a killed container may take to end. The kernel must first free the container's memory.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// Where containers are kept and which runtime runs them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The directory for all state and for the containers' writable layers. The path may be at most 90 bytes long and
    /// must not be on an overlay file system.
    pub state: PathBuf,
    /// The program and leading arguments that start a helper process. The program must pass all further arguments to
    /// [`run_helper`](crate::run_helper).
    pub helper: Vec<OsString>,
    /// The parent cgroup of all containers, e.g. `/kagero`.
    pub cgroup: String,
    /// Another OCI runtime instead of Kagero's own: `runc`, `crun`, or one with the same command line.
    pub runtime: Option<PathBuf>,
}

/// Where a container's output goes.
#[derive(Debug)]
pub enum Output {
    /// To the file `log` in the container's directory, see [`Containers::log`].
    Log,
    /// To a file where log shippers look for it. [`Containers::log`] finds it too.
    PodLog(crate::PodLog),
    /// To files that the caller has opened.
    Files {
        /// The container's standard output.
        stdout: OwnedFd,
        /// The container's standard error.
        stderr: OwnedFd,
    },
}

/// The client's ends of a running container's standard input, output and error.
#[derive(Debug)]
pub struct AttachedStreams {
    /// The container's output from now on. The container never waits for a client: a slow client is disconnected.
    pub stdout: Option<OwnedFd>,
    /// The container's standard error; `None` if the container has a terminal.
    pub stderr: Option<OwnedFd>,
    /// The container's standard input, if it has one. Pass this file to [`resize`](crate::resize) to resize a terminal.
    pub stdin: Option<OwnedFd>,
}

/// The node's containers and sandboxes.
#[derive(Clone, Debug)]
pub struct Containers {
    settings: Settings,
}

impl Containers {
    /// The command that starts the named helper process, with `directory` as its argument.
    pub(crate) fn helper_command(&self, helper_name: &str, directory: &Path) -> Command {
        let mut command = Command::new(self.settings.state.join(PROGRAM_FILE));
        command
            .args(&self.settings.helper[1..])
            .arg(helper_name)
            .arg(directory)
            .env_clear();
        command
    }

    pub(crate) fn directory(&self, id: &str) -> Result<PathBuf, Error> {
        self.entry(CONTAINERS_DIR, id)
    }

    fn entry(&self, parent: &str, id: &str) -> Result<PathBuf, Error> {
        Ok(self.settings.state.join(parent).join(checked_id(id)?))
    }

    /// Sends a request to the keeper. Returns the connection, on which the answer will arrive.
    fn send_request(&self, request: &Request, files: &[BorrowedFd<'_>]) -> io::Result<Wire> {
        let keeper = self.connect()?;
        keeper.send(request, files)?;
        Ok(keeper)
    }

    /// Creates a sandbox: the namespaces that the containers of a pod share.
    pub fn create_sandbox(
        &self,
        id: &str,
        description: &SandboxDescription,
    ) -> Result<Sandbox, Error> {
        let directory = self.entry(SANDBOXES_DIR, id)?;
        let (has_own_network, has_own_ipc) = (!description.host_network, !description.host_ipc);
        let mut names = description.sysctls.keys();
        if let Some(name) =
            names.find(|name| !config::is_isolated_sysctl(name, has_own_network, has_own_ipc))
        {
            let error = ConfigError::Sysctl(name.clone());
            return Err(io::Error::other(error)).context(|| format!("cannot make sandbox {id}"));
        }
        let spawn_helper = |stdin: Stdio| {
            self.helper_command(helper::SANDBOX, &directory)
                .arg(&self.settings.cgroup)
                .stdin(stdin)
                .spawn()
        };
        Sandbox::create(directory.clone(), description, spawn_helper)
            .context(|| format!("cannot make sandbox {id}"))
    }

    /// Lists all sandboxes, except those that are still being created.
    pub fn sandboxes(&self) -> Result<Vec<Sandbox>, Error> {
        let find = || -> io::Result<Vec<Sandbox>> {
            let mut found = Vec::new();
            for directory in list_directories(&self.settings.state.join(SANDBOXES_DIR))? {
                found.extend(Sandbox::find(directory)?);
            }
            Ok(found)
        };
        find().context(|| "cannot list sandboxes".to_owned())
    }

    /// The sandbox with this id, if it exists.
    pub fn sandbox(&self, id: &str) -> Result<Option<Sandbox>, Error> {
        let directory = self.entry(SANDBOXES_DIR, id)?;
        Sandbox::find(directory).context(|| format!("cannot read sandbox {id}"))
    }

    /// Removes a sandbox. Its containers must have been removed first. Succeeds if the sandbox does not exist.
    pub fn remove_sandbox(&self, id: &str) -> Result<(), Error> {
        let directory = self.entry(SANDBOXES_DIR, id)?;
        sandbox::remove(&directory).context(|| format!("cannot remove sandbox {id}"))
    }

    /// The options that precede each subcommand of an external OCI runtime, such as runc.
    pub(crate) fn runtime_options(&self, directory: &Path) -> [OsString; 4] {
        let root = self.settings.state.join("runtime");
        let log = directory.join(keeper::RUNTIME_LOG);
        ["--root".into(), root.into(), "--log".into(), log.into()]
    }

    /// All containers, exited ones included.
    pub fn list(&self) -> Result<Vec<ContainerInfo>, Error> {
        let list = || -> io::Result<Vec<ContainerInfo>> {
            let mut found = Vec::new();
            for directory in list_directories(&self.settings.state.join(CONTAINERS_DIR))? {
                // If `config.json` is missing, another thread is creating or removing the container right now.
                let Some(config) = bundle::read::<ListedConfig>(&directory, bundle::CONFIG)? else {
                    continue;
                };
                let id = id_of(&directory);
                let mut labels = config.annotations;
                labels.remove(STOP_SIGNAL_ANNOTATION);
                let state = self.state_of(&directory, &id)?;
                let resources = description::Resources::from_oci(&config.linux.resources);
                let group_limits = self.group_of(&id).map(|group| group.resources);
                found.push(ContainerInfo {
                    id,
                    state,
                    resources,
                    group_limits,
                    labels,
                });
            }
            Ok(found)
        };
        list().context(|| "cannot list containers".to_owned())
    }

    /// Whether a container runs, or how it ended; `None` if the container does not exist.
    pub fn state(&self, id: &str) -> Result<Option<State>, Error> {
        let directory = self.directory(id)?;
        if !directory.exists() {
            return Ok(None);
        }
        let state = self.state_of(&directory, id);
        state
            .map(Some)
            .context(|| format!("cannot read the state of {id}"))
    }

    fn state_of(&self, directory: &Path, id: &str) -> io::Result<State> {
        // A torn record still proves that the container has started, or ended.
        let (pid, started_at) = match bundle::find::<StartRecord>(directory, bundle::PROCESS)? {
            Found::Missing => return Ok(State::Created),
            Found::Torn { written_at } => (None, written_at),
            Found::Whole(record) => (Some(record.process.pid), record.started_at),
        };
        let exit = bundle::find::<ExitRecord>(directory, bundle::EXIT)?;
        let (code, finished_at, out_of_memory) = match (exit, pid) {
            (Found::Missing, Some(pid)) => return Ok(State::Running { pid, started_at }),
            (Found::Missing, None) => (None, started_at, None),
            (Found::Torn { written_at }, _) => (None, written_at, None),
            (Found::Whole(record), _) => (record.code, record.finished_at, record.out_of_memory),
        };
        Ok(State::Exited(Exit {
            code,
            out_of_memory: out_of_memory
                .unwrap_or_else(|| Cgroup::at(&self.cgroup_path(id)).had_oom_kill()),
            started_at,
            finished_at,
        }))
    }

    /// Returns a socket that receives a container's id and a newline whenever a container ends. End of file means that
    /// the keeper has died. In that case, call this function again, and use [`list`](Self::list) to find the containers
    /// that ended meanwhile.
    pub fn watch(&self) -> Result<OwnedFd, Error> {
        let mut tries = 0;
        let watch = loop {
            tries += 1;
            match self.connect().and_then(open::watch) {
                // A dying keeper still accepts connections and then drops them. The retry reaches a new keeper.
                Err(error) if is_connection_lost(&error) && tries < WATCH_TRIES_MAX => {}
                other => break other,
            }
        };
        watch.context(|| "cannot watch containers".to_owned())
    }

    /// Waits up to `wait_max` for a container to end. Returns `None` if it is still running or does not exist.
    pub fn wait(&self, id: &str, wait_max: Duration) -> Result<Option<Exit>, Error> {
        let started_at = Instant::now();
        let watch = self.watch()?;
        loop {
            match self.state(id)? {
                Some(State::Exited(exit)) => return Ok(Some(exit)),
                None => return Ok(None),
                Some(State::Created | State::Running { .. }) => {}
            }
            let remaining = wait_max.saturating_sub(started_at.elapsed());
            let mut poll_fds = [PollFd::new(&watch, PollFlags::IN)];
            let timeout = remaining.try_into().ok();
            let ready_count = match rustix::event::poll(&mut poll_fds, timeout.as_ref()) {
                Err(Errno::INTR) => continue,
                result => result.context(|| format!("cannot wait for {id}"))?,
            };
            if ready_count == 0 {
                return Ok(None);
            }
            // The content does not matter, because the loop reads the container's state again.
            let mut received = [0; 256];
            if rustix::io::read(&watch, &mut received)
                .context(|| format!("cannot wait for {id}"))?
                == 0
            {
                return Err(io::Error::from(io::ErrorKind::ConnectionReset))
                    .context(|| "the keeper has ended".to_owned());
            }
        }
    }

    /// Sends a signal to a container's first process. Succeeds if the container has ended or does not exist.
    pub fn signal(&self, id: &str, signal: i32) -> Result<(), Error> {
        let directory = self.directory(id)?;
        let send = || -> io::Result<()> {
            let Some(start_record) = bundle::read::<StartRecord>(&directory, bundle::PROCESS)?
            else {
                return Ok(());
            };
            match start_record.process.open() {
                Ok(process) => match kagero_system_calls::send_signal(process.as_fd(), signal) {
                    Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => Ok(()),
                    sent => sent,
                },
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            }
        };
        send().context(|| format!("cannot signal {id}"))
    }

    /// Sends the image's stop signal to a container.
    pub fn send_stop_signal(&self, id: &str) -> Result<(), Error> {
        let config: Option<ListedConfig> = bundle::read(&self.directory(id)?, bundle::CONFIG)
            .context(|| format!("cannot read {id}"))?;
        let signal =
            config.and_then(|mut config| config.annotations.remove(STOP_SIGNAL_ANNOTATION));
        self.signal(id, parse_stop_signal(signal.as_deref()))
    }

    /// Sends the stop signal, kills the container after the grace period, and waits until it has ended.
    pub fn stop(&self, id: &str, grace_period: Duration) -> Result<Option<Exit>, Error> {
        if !grace_period.is_zero() {
            self.send_stop_signal(id)?;
            if let Some(exit) = self.wait(id, grace_period)? {
                return Ok(Some(exit));
            }
        }
        self.signal(id, Signal::KILL.as_raw())?;
        self.wait(id, KILL_TIMEOUT)
    }

    /// Removes a container with its log and writable layer, and kills it if it is running. Succeeds if it does not exist.
    pub fn remove(&self, id: &str) -> Result<(), Error> {
        let directory = self.directory(id)?;
        match self.state(id)? {
            None => return Ok(()),
            Some(State::Running { .. }) => drop(self.stop(id, Duration::ZERO)?),
            Some(State::Created | State::Exited(_)) => {}
        }
        let remove = || -> io::Result<()> {
            let plan = bundle::read::<Plan>(&directory, bundle::PLAN)?.unwrap_or_default();
            if let Some(runtime) = &plan.runtime {
                let mut delete = Command::new(runtime);
                delete
                    .args(self.runtime_options(&directory))
                    .args(["delete", "--force", id]);
                // Ignore the exit status: the runtime fails if it never created the container. The code below cleans up.
                // The runtime may also have been uninstalled since.
                ignore_absence(delete.stdin(Stdio::null()).output().map(drop))?;
            }
            let cgroup = Cgroup::at(&self.cgroup_path(id));
            // If the container uses the host's pid namespace, its other processes may outlive its first process.
            cgroup.kill();
            cgroup.remove()?;
            self.remove_group_if_empty(self.group_of(id).as_ref())?;
            crate::pod_log::remove(&directory)?;
            bundle::remove(&directory)
        };
        remove().context(|| format!("cannot remove {id}"))
    }

    /// Updates a container's CPU and memory limits. Limits that are `None` stay unchanged. Succeeds if the container
    /// does not exist.
    pub fn set_limits(&self, id: &str, requested: &description::Resources) -> Result<(), Error> {
        let directory = self.directory(id)?;
        let update = || -> io::Result<()> {
            let Some(mut config) = bundle::read::<Config>(&directory, bundle::CONFIG)? else {
                return Ok(());
            };
            let allow_all_devices = false; // has no effect, because only the CPU and memory limits are used
            let requested = config::oci_resources(requested, allow_all_devices);
            let limits = &mut config.linux.resources;
            limits.cpu = requested.cpu.or(limits.cpu);
            limits.memory = requested.memory.or(limits.memory);
            let new_limits = Resources {
                cpu: limits.cpu,
                memory: limits.memory,
                ..Resources::default()
            };
            Cgroup::at(&self.cgroup_path(id)).resize_container(&new_limits)?;
            // Store the new limits, because `list` reads them from `config.json`.
            bundle::write(&directory, bundle::CONFIG, &config)
        };
        update().context(|| format!("cannot limit {id}"))
    }

    /// The ids of all processes of a container; none if it does not exist.
    pub fn pids(&self, id: &str) -> Result<Vec<i32>, Error> {
        let pids = Cgroup::at(&self.cgroup_path(id)).pids();
        pids.context(|| format!("cannot list the processes of {id}"))
    }

    /// Returns a container's resource usage; `None` if it does not exist.
    pub fn usage(&self, id: &str) -> Option<Usage> {
        Cgroup::at(&self.cgroup_path(id)).usage()
    }

    /// Connects to a running container's output and input. If `stdin_once` is true, closing the returned `stdin` also
    /// closes the container's input, so the container reads end of file.
    pub fn attach(&self, id: &str, stdin_once: bool) -> Result<AttachedStreams, Error> {
        let request = Request::Attach {
            directory: self.directory(id)?,
            stdin_once,
        };
        let attach = || match self.send_request(&request, &[])?.receive()? {
            Some((Answer::Attached { outputs }, files)) => {
                // `outputs` is the number of output files. They come first, followed by the input file.
                let mut files = files.into_iter();
                let stdout = files.next().filter(|_| outputs > 0);
                let stderr = if outputs > 1 { files.next() } else { None };
                Ok(AttachedStreams {
                    stdout,
                    stderr,
                    stdin: files.next(),
                })
            }
            Some((Answer::Failed(failure), _)) => Err(io::Error::other(failure)),
            other => Err(io::Error::other(format!("the keeper ended: {other:?}"))),
        };
        attach().context(|| format!("cannot attach to {id}"))
    }

    /// Runs an additional command in a running container.
    pub fn exec(
        &self,
        id: &str,
        description: &exec::ExecDescription,
    ) -> Result<exec::Exec, StartError> {
        exec::start(self, id, description)
    }

    /// Stops the keeper and removes the state directory. Containers must have been removed first. Idempotent.
    pub fn shut_down(self) -> Result<(), Error> {
        let state = &self.settings.state;
        if !state.exists() {
            return Ok(());
        }
        let shut_down = || -> io::Result<()> {
            // An earlier attempt may have failed halfway. If `PROGRAM_FILE` is gone, no keeper runs, and no keeper can
            // be started.
            if state.join(PROGRAM_FILE).exists() {
                let answer = self.send_request(&Request::Exit, &[])?.receive()?;
                if let Some((Answer::Failed(failure), _)) = answer {
                    return Err(io::Error::other(failure));
                }
                for directory in list_directories(&state.join(SANDBOXES_DIR))? {
                    sandbox::remove(&directory)?;
                }
                unmount_all(&state.join(PROGRAM_FILE))?;
            }
            ignore_absence(fs::remove_dir_all(state))?;
            cgroup::remove_all(&self.settings.cgroup)
        };
        shut_down().context(|| format!("cannot remove {}", state.display()))
    }
}

/// Checks that an id can be the name of a directory and of a cgroup.
fn checked_id(id: &str) -> Result<&str, Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !id.is_empty()
        && id.len() <= ID_BYTES_MAX
        && !id.starts_with('.')
        && id.bytes().all(is_allowed)
    {
        return Ok(id);
    }
    let error = io::Error::new(
        io::ErrorKind::InvalidInput,
        "a name may have only letters, digits, '-', '_' and '.'",
    );
    Err(error).context(|| format!("{id:?} is not a valid name"))
}

fn list_directories(parent: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(parent)? {
        paths.push(entry?.path());
    }
    paths.sort();
    Ok(paths)
}

/// Parses a signal, written like `SIGQUIT`, `QUIT` or `3`, to its number. An unknown signal becomes SIGTERM.
fn parse_stop_signal(text: Option<&str>) -> i32 {
    let text = text.unwrap_or_default();
    let known_signals = [
        ("HUP", Signal::HUP),
        ("INT", Signal::INT),
        ("QUIT", Signal::QUIT),
        ("KILL", Signal::KILL),
        ("USR1", Signal::USR1),
        ("USR2", Signal::USR2),
        ("WINCH", Signal::WINCH),
        ("PWR", Signal::POWER),
    ];
    let short_name = text.strip_prefix("SIG").unwrap_or(text);
    let named_signal = known_signals.iter().find(|(name, _)| *name == short_name);
    // Images that run systemd as their first process use SIGRTMIN+3 as the stop signal.
    let parse_real_time_signal =
        || Some(SIGRTMIN + short_name.strip_prefix("RTMIN+")?.parse::<i32>().ok()?);
    let number = named_signal
        .map(|(_, signal)| signal.as_raw())
        .or_else(|| text.parse().ok());
    number
        .or_else(parse_real_time_signal)
        .unwrap_or(Signal::TERM.as_raw())
}

fn is_connection_lost(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}
