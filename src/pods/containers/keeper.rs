//! The keeper: one process per node that is the parent of all containers and keeps running when the *agent* (the
//! node's main process) restarts. The keeper is similar to containerd's shim.
//!
//! The keeper starts a container's first process, copies the container's output into its log and writes the exit code
//! to a file. It does not know images, limits or restart policies, so it need not be restarted when the agent is
//! upgraded. If the keeper dies, containers keep running and the next keeper takes over their logs; their exit codes
//! are then unknown.

mod child;
mod log;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use rustix::event::Timespec;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions};
use serde::{Deserialize, Serialize};

use crate::bundle::{self, ExitRecord, StartRecord};
use crate::cgroup::{self, Cgroup};
use crate::inside::{Failure, Report};
use crate::oci::{Config, NamespaceKind};
use crate::wire::Wire;
use child::{Child, Stream};

/// The name of the keeper's socket in the node's state directory.
pub(crate) const SOCKET: &str = "keeper.sock";
/// The subdirectory of the state directory that has one directory for each container.
pub(crate) const CONTAINERS_DIR: &str = "containers";
/// The files in which an external OCI runtime writes the first process's pid and the runtime's errors.
pub(crate) const PID_FILE: &str = "pid";
pub(crate) const RUNTIME_LOG: &str = "runtime.log";
/// The kernel kills the keeper last when memory is short; -1000 would exempt it.
const KEEPER_OOM_SCORE: i32 = -999;
/// The maximum number of stored exit codes of unknown processes. A container's process is unknown until an external OCI
/// runtime, such as runc, reports its pid, and the process may end before that.
const UNKNOWN_EXITS_MAX: usize = 1_024;
/// The interval at which the keeper retries writing exit codes to the disk.
const RETRY_INTERVAL: Timespec = Timespec {
    tv_sec: 1,
    tv_nsec: 0,
};

/// Requests to the keeper.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Start a container. Two file descriptors may come with the request: the container's standard output and error.
    /// Without them, the keeper writes both outputs to the container's log.
    Start(StartRequest),
    /// Get a copy of a container's future output, and access to its input.
    Attach {
        directory: PathBuf,
        /// Whether the container's standard input ends when this client closes its copy.
        #[serde(rename = "last_input")]
        stdin_once: bool,
    },
    /// Get a message for every container that ends: its id and a newline. An empty line first confirms the request.
    Watch,
    /// Close the connection when the container in this directory has ended, or at once if the container is unknown.
    Wait(PathBuf),
    /// Exit, if no container runs.
    #[serde(rename = "End")]
    Exit,
}

/// A container to start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StartRequest {
    pub(crate) directory: PathBuf,
    pub(crate) command: Vec<PathBuf>,
    pub(crate) processes: PidNamespace,
    pub(crate) stdin: bool,
    pub(crate) terminal: bool,
    /// Whether the command is an external OCI runtime. Such a command exits as soon as the container runs.
    pub(crate) is_runtime: bool,
}

/// The pid namespace of a container.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum PidNamespace {
    Own,
    Host,
    /// The existing namespace that is mounted on this file.
    #[serde(rename = "Of")]
    Join(PathBuf),
}

/// Answers of the keeper.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The command runs.
    Started(StartRecord),
    /// The command was not executed.
    Failed(Failure),
    /// `outputs` is the number of attached output files. After them comes the input or the terminal, if there is one.
    Attached { outputs: usize },
}

/// The file that an epoll event belongs to. Each `i32` is the pid of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Listener,
    Client,
    Report(i32),
    Output(i32, Stream),
    End(i32),
}

struct Keeper {
    epoll: OwnedFd,
    listener: OwnedFd,
    own_pid_namespace: OwnedFd,
    /// The files in epoll, by the token that their events carry.
    sources: BTreeMap<u64, Source>,
    last_token: u64,
    /// Clients that have connected and not yet sent their request.
    clients: BTreeMap<u64, Wire>,
    /// The containers, by the pid of their first process.
    children: BTreeMap<i32, Child>,
    watchers: Vec<OwnedFd>,
    /// The exit codes of unknown processes, by pid; see [`UNKNOWN_EXITS_MAX`].
    unknown_exits: BTreeMap<i32, i32>,
    /// Exit records that could not be written to the disk yet, by container directory.
    unwritten_exits: BTreeMap<PathBuf, ExitRecord>,
}

/// Runs the keeper. Its standard input is the socket to listen on. If `cgroup` is empty, the keeper runs plain
/// (not isolated) processes instead of containers, and exits when the last process has ended.
pub(crate) fn run(state_dir: &Path, cgroup: &str) -> io::Result<()> {
    let is_plain = cgroup.is_empty();
    rustix::process::setsid()?;
    if !is_plain {
        kagero_system_calls::close_other_files_on_exec()?;
        cgroup::leave_service_cgroup(cgroup)?;
        crate::processes::set_oom_score(KEEPER_OOM_SCORE)?;
    }
    let listener = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?;
    rustix::stdio::dup2_stdin(std::fs::File::open("/dev/null")?)?;
    let mut keeper = Keeper {
        epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
        own_pid_namespace: std::fs::File::open("/proc/self/ns/pid")?.into(),
        listener,
        sources: BTreeMap::new(),
        last_token: 0,
        clients: BTreeMap::new(),
        children: BTreeMap::new(),
        watchers: Vec::new(),
        unknown_exits: BTreeMap::new(),
        unwritten_exits: BTreeMap::new(),
    };
    let token = keeper.new_token(Source::Listener);
    epoll::add(
        &keeper.epoll,
        &keeper.listener,
        EventData::new_u64(token),
        EventFlags::IN,
    )?;
    if !is_plain {
        keeper.adopt_containers(&state_dir.join(CONTAINERS_DIR))?;
    }
    let mut events = [MaybeUninit::uninit(); 64];
    loop {
        keeper.write_exit_files();
        let timeout = (!keeper.unwritten_exits.is_empty()).then_some(&RETRY_INTERVAL);
        let ready = match epoll::wait(&keeper.epoll, &mut events, timeout) {
            Err(Errno::INTR) => continue,
            ready => ready?.0,
        };
        let tokens: Vec<u64> = ready.iter().map(|event| event.data.u64()).collect();
        for token in tokens {
            // Handling an earlier event of this round may have removed the source of this event.
            if let Some(source) = keeper.sources.get(&token).copied() {
                keeper.on_event(token, source);
            }
        }
        let has_work = !keeper.children.is_empty() || !keeper.unwritten_exits.is_empty();
        if is_plain && !has_work && keeper.clients.is_empty() {
            return Ok(());
        }
    }
}

impl Keeper {
    fn new_token(&mut self, source: Source) -> u64 {
        self.last_token += 1;
        self.sources.insert(self.last_token, source);
        self.last_token
    }

    /// Adds a file to epoll.
    fn add_to_epoll(&mut self, file: impl AsFd, source: Source) -> io::Result<u64> {
        let token = self.new_token(source);
        epoll::add(&self.epoll, file, EventData::new_u64(token), EventFlags::IN)?;
        Ok(token)
    }

    fn on_event(&mut self, token: u64, source: Source) {
        match source {
            Source::Listener => {
                // A client that has disconnected already needs no answer.
                let flags = rustix::net::SocketFlags::CLOEXEC;
                if let Ok(client) = rustix::net::accept_with(&self.listener, flags)
                    && let Ok(token) = self.add_to_epoll(&client, Source::Client)
                {
                    self.clients.insert(token, client.into());
                }
            }
            Source::Client => {
                self.sources.remove(&token);
                if let Some(client) = self.clients.remove(&token) {
                    remove_from_epoll(&self.epoll, &client);
                    self.on_request(client);
                }
            }
            Source::Report(pid) => self.on_report(pid, token),
            Source::Output(pid, stream) => {
                if let Some(child) = self.children.get_mut(&pid)
                    && let Some(closed_output) = child.copy_output(stream)
                {
                    remove_from_epoll(&self.epoll, &closed_output);
                    self.sources.remove(&token);
                }
            }
            Source::End(pid) => {
                self.reap();
                // An adopted process was started by an earlier keeper, so this keeper cannot read its exit code.
                if self
                    .children
                    .get(&pid)
                    .is_some_and(|child| child.is_adopted)
                {
                    self.on_end(pid, None);
                }
            }
        }
    }

    fn on_request(&mut self, client: Wire) {
        match client.receive() {
            Ok(Some((Request::Start(start), files))) => {
                let result = self.start(start, files, client);
                if let Err((client, error)) = result {
                    refuse(&client, format!("cannot start a process: {error}"));
                }
            }
            Ok(Some((
                Request::Attach {
                    directory,
                    stdin_once,
                },
                _,
            ))) => {
                let mut children = self.children.values_mut();
                let child = children.find(|child| child.directory == directory);
                let attached = child
                    .ok_or_else(|| io::Error::other("the container does not run"))
                    .and_then(|child| child.attach(stdin_once));
                match attached {
                    Ok((outputs, files)) => {
                        let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
                        answer(&client, &Answer::Attached { outputs }, &files);
                    }
                    Err(error) => refuse(&client, error.to_string()),
                }
            }
            Ok(Some((Request::Watch, _))) => {
                let watcher: OwnedFd = client.into();
                if notify(&watcher, b"\n") {
                    self.watchers.push(watcher);
                }
            }
            Ok(Some((Request::Wait(directory), _))) => {
                let mut children = self.children.values_mut();
                if let Some(child) = children.find(|child| child.directory == directory) {
                    // Drop the connections that earlier agents have closed.
                    child.waiters.retain(is_connected);
                    child.waiters.push(client);
                }
            }
            Ok(Some((Request::Exit, _))) => {
                self.write_exit_files();
                if self.children.is_empty() && self.unwritten_exits.is_empty() {
                    std::process::exit(0);
                }
                refuse(&client, "there are containers".to_owned());
            }
            // Closing the connection is the answer to an invalid request.
            Ok(None) | Err(_) => {}
        }
    }

    fn start(
        &mut self,
        start: StartRequest,
        files: Vec<OwnedFd>,
        client: Wire,
    ) -> Result<(), (Wire, io::Error)> {
        if start.is_runtime
            && let Err(error) =
                rustix::process::set_child_subreaper(Some(rustix::process::getpid()))
        {
            return Err((client, error.into()));
        }
        let (pid, mut child) = match Child::start(start, files, &self.own_pid_namespace) {
            Ok(started) => started,
            Err(error) => return Err((client, error)),
        };
        child.client = Some(client);
        let registered = self.register(pid, &child);
        self.children.insert(pid, child);
        // Kill a child that could not be added to epoll, because the keeper would not notice its end.
        if let Err(error) = registered
            && let Some(mut child) = self.children.remove(&pid)
        {
            child.kill();
            let client = child.client.take();
            return client.map_or(Ok(()), |client| Err((client, error)));
        }
        Ok(())
    }

    /// Adds all files of a child to epoll.
    fn register(&mut self, pid: i32, child: &Child) -> io::Result<()> {
        self.add_to_epoll(&child.pidfd, Source::End(pid))?;
        if let Some(reports) = &child.reports {
            self.add_to_epoll(reports, Source::Report(pid))?;
        }
        for (stream, file) in child.outputs() {
            self.add_to_epoll(file, Source::Output(pid, stream))?;
        }
        Ok(())
    }

    /// Adds a container that already runs, even if it cannot be watched.
    fn keep(&mut self, pid: i32, child: Child) {
        if let Err(error) = self.register(pid, &child) {
            let path = child.directory.display();
            log_error(format_args!("cannot hear of {path}: {error}"));
        }
        self.children.insert(pid, child);
    }

    /// Removes all files of a child from epoll. Closing the files is not enough: if another process has them open too,
    /// epoll keeps reporting their events.
    fn unregister(&mut self, pid: i32, child: &Child) {
        remove_from_epoll(&self.epoll, &child.pidfd);
        if let Some(reports) = &child.reports {
            remove_from_epoll(&self.epoll, reports);
        }
        for (_, file) in child.outputs() {
            remove_from_epoll(&self.epoll, file);
        }
        self.sources.retain(|_, source| match source {
            Source::Report(owner_pid) | Source::Output(owner_pid, _) | Source::End(owner_pid) => {
                *owner_pid != pid
            }
            Source::Listener | Source::Client => true,
        });
    }

    /// Reads a report of a starting process. If the connection closes without a failure, the command was executed.
    fn on_report(&mut self, pid: i32, token: u64) {
        let Some(child) = self.children.get_mut(&pid) else {
            return;
        };
        let Some(reports) = &child.reports else {
            return;
        };
        match reports.receive() {
            Ok(Some((Report::Terminal, mut files))) => {
                if let Some(terminal) = files.pop() {
                    child.add_output(Stream::Terminal, terminal);
                    self.register_output(pid, Stream::Terminal);
                }
            }
            Ok(Some((Report::Failed(failure), _))) => child.failure = Some(failure),
            Ok(None) | Err(_) => {
                if let Some(reports) = child.reports.take() {
                    remove_from_epoll(&self.epoll, &reports);
                }
                self.sources.remove(&token);
                if child.failure.is_none() {
                    child.mark_running();
                }
            }
        }
    }

    fn register_output(&mut self, pid: i32, stream: Stream) {
        let token = self.new_token(Source::Output(pid, stream));
        let file = self
            .children
            .get(&pid)
            .and_then(|child| child.output(stream));
        if let Some(file) = file
            && let Err(error) =
                epoll::add(&self.epoll, file, EventData::new_u64(token), EventFlags::IN)
        {
            log_error(format_args!("cannot hear a terminal: {error}"));
        }
    }

    /// Collects the exit codes of all children that have ended. Does not block.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            let pid = pid.as_raw_nonzero().get();
            let code = crate::processes::exit_code(ExitStatus::from_raw(status.as_raw()));
            // Read the process's remaining reports first, because they say why it ended.
            while let Some(token) = self.epoll_token_of_reports(pid) {
                self.on_report(pid, token);
            }
            if self.children.contains_key(&pid) {
                self.on_end(pid, Some(code));
            } else if self.children.values().any(|child| child.is_runtime) {
                self.unknown_exits.insert(pid, code);
                while self.unknown_exits.len() > UNKNOWN_EXITS_MAX {
                    self.unknown_exits.pop_first();
                }
            }
        }
    }

    fn epoll_token_of_reports(&self, pid: i32) -> Option<u64> {
        self.children.get(&pid)?.reports.as_ref()?;
        let mut sources = self.sources.iter();
        sources
            .find(|(_, source)| **source == Source::Report(pid))
            .map(|(token, _)| *token)
    }

    fn on_end(&mut self, pid: i32, code: Option<i32>) {
        let Some(mut child) = self.children.remove(&pid) else {
            return;
        };
        self.unregister(pid, &child);
        if child.is_runtime {
            return self.on_runtime_end(child, code);
        }
        // If the configuration is missing, the container is being removed. The removal kills the processes.
        let config = bundle::read::<Config>(&child.directory, bundle::CONFIG).unwrap_or_default();
        if let Some(config) = &config {
            kill_remaining_processes(config);
        }
        child.finish_output();
        if let Some(failure) = child.failure.take() {
            return child.answer(&Answer::Failed(failure));
        }
        let cgroup = config.map(|config| Cgroup::at(&config.linux.cgroups_path));
        let record = ExitRecord {
            out_of_memory: cgroup.as_ref().map(Cgroup::had_oom_kill),
            ..ExitRecord::now(code)
        };
        let directory = child.directory;
        self.unwritten_exits.insert(directory.clone(), record);
        self.write_exit_files();
        if self.unwritten_exits.contains_key(&directory) {
            let path = directory.display();
            log_error(format_args!(
                "the disk does not take how {path} ended; trying again until it does"
            ));
        }
    }

    /// Writes the exit files and notifies the watchers. Writes that fail on a full disk are retried later.
    fn write_exit_files(&mut self) {
        let watchers = &mut self.watchers;
        self.unwritten_exits.retain(|directory, record| {
            // Retry a failed write, unless the container has been removed meanwhile.
            let written = bundle::write_reserved(directory, bundle::EXIT, record);
            if written.is_err() && directory.exists() {
                return true;
            }
            let id = directory.file_name().unwrap_or_default();
            let line = [id.as_encoded_bytes(), b"\n"].concat();
            watchers.retain(|watcher| notify(watcher, &line));
            false
        });
    }

    /// Handles the exit of an external OCI runtime. The keeper, a subreaper, then inherits the container's process.
    fn on_runtime_end(&mut self, mut child: Child, code: Option<i32>) {
        let pid = match child.take_over_from_runtime(code) {
            Ok(pid) => pid,
            Err(failure) => return child.answer(&Answer::Failed(failure)),
        };
        if let Some(code) = self.unknown_exits.remove(&pid) {
            child.mark_running();
            self.children.insert(pid, child);
            return self.on_end(pid, Some(code));
        }
        let pidfd = Pid::from_raw(pid)
            .ok_or(Errno::SRCH)
            .and_then(|pid| rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()));
        match pidfd {
            Ok(pidfd) => child.pidfd = pidfd,
            Err(error) => {
                let failure = Failure::Setup(format!("the container's process has gone: {error}"));
                return child.answer(&Answer::Failed(failure));
            }
        }
        child.mark_running();
        self.keep(pid, child);
    }

    /// Takes over the containers of an earlier keeper.
    fn adopt_containers(&mut self, containers: &Path) -> io::Result<()> {
        for entry in std::fs::read_dir(containers)? {
            let directory = entry?.path();
            let start_record =
                bundle::read::<StartRecord>(&directory, bundle::PROCESS).unwrap_or_default();
            let has_ended = directory.join(bundle::EXIT).exists();
            let Some(start_record) = start_record.filter(|_| !has_ended) else {
                continue;
            };
            if let Ok(pidfd) = start_record.process.open() {
                let child = Child::adopted(directory, start_record.process, pidfd);
                self.keep(start_record.process.pid, child);
            } else {
                let record = ExitRecord::now(None);
                // On a full disk, continue with the other containers. The next keeper tries again.
                if let Err(error) = bundle::write(&directory, bundle::EXIT, &record) {
                    log_error(format_args!(
                        "cannot write the end of {}: {error}",
                        directory.display()
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Kills the processes that remain after a container's first process has ended, because they could disturb the next
/// start. The kernel does this by itself only if the container has its own pid namespace.
fn kill_remaining_processes(config: &Config) {
    let pid_namespace = config.namespace(NamespaceKind::Pid);
    if pid_namespace.is_none_or(|namespace| namespace.path.is_some()) {
        Cgroup::at(&config.linux.cgroups_path).kill();
    }
}

/// Writes to the keeper's log. Ignores errors, because a full disk must not stop the keeper.
fn log_error(message: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{message}");
}

/// Sends a line to a watcher. Returns false if the watcher's buffer is full. The caller then closes the connection,
/// and the watcher lists all containers again.
fn notify(watcher: &OwnedFd, line: &[u8]) -> bool {
    let flags = rustix::net::SendFlags::DONTWAIT | rustix::net::SendFlags::NOSIGNAL;
    rustix::net::send(watcher, line, flags).is_ok()
}

/// Whether a client is still connected. This works only for a client that has finished sending.
fn is_connected(client: &Wire) -> bool {
    let read = rustix::net::recv(client, &mut [0; 1], rustix::net::RecvFlags::DONTWAIT);
    read == Err(Errno::AGAIN)
}

/// Removes a file from epoll. Does nothing if the file was never added.
fn remove_from_epoll(epoll: &OwnedFd, file: impl AsFd) {
    let _ = epoll::delete(epoll, file);
}

/// Answers a client. A client that has disconnected can read the result from the container's directory later.
fn answer(client: &Wire, answer: &Answer, files: &[std::os::fd::BorrowedFd<'_>]) {
    let _ = client.send(answer, files);
}

fn refuse(client: &Wire, reason: String) {
    answer(client, &Answer::Failed(Failure::Setup(reason)), &[]);
}
