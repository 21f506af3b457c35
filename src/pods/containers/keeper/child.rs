//! [`Child`]: what the *keeper* (the parent process of all containers) holds for one container: its first process, its
//! outputs and the clients attached to them.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use jiff::Timestamp;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{CWD, FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use rustix::thread::{UnshareFlags, move_into_link_name_space};

use super::log::{LineBuffer, Log};
use super::{Answer, PID_FILE, PidNamespace, RUNTIME_LOG, StartRequest, answer};
use crate::bundle::{self, STDIN, StartRecord};
use crate::inside::Failure;
use crate::processes::{Process, kill_stopped_children};
use crate::wire::Wire;

/// The number of bytes copied at once: the capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;
/// The maximum number of chunks copied after a container has ended. Together, these chunks hold more than the largest
/// pipe that users can create (1 MiB).
const LAST_CHUNKS_MAX: usize = 32;
/// If a signal stops a child before `exec`, the keeper is blocked. After this time, the child is killed.
const STOPPED_CHILD_TIMEOUT: Duration = Duration::from_secs(1);

/// An output of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    Stdout,
    Stderr,
    Terminal,
}

impl Stream {
    /// The name of this output in the log, and of its named pipe in the container's directory. If the keeper dies, the
    /// next keeper reopens the pipe.
    const fn name(self) -> &'static str {
        match self {
            Self::Stdout | Self::Terminal => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

#[derive(Debug)]
struct Output {
    stream: Stream,
    file: OwnedFd,
    lines: LineBuffer,
    attached_clients: Vec<OwnedFd>,
}

#[derive(Debug)]
pub(super) struct Child {
    pub(super) directory: PathBuf,
    /// The pid and start time. They are stored because `/proc` no longer has them after the process is reaped.
    process: Process,
    /// Readable once the process has ended.
    pub(super) pidfd: OwnedFd,
    /// The connection on which the process reports a failure or sends its terminal, until it executes the command.
    pub(super) reports: Option<Wire>,
    /// The client that waits for the start.
    pub(super) client: Option<Wire>,
    /// The clients that wait for the container's end. Their connections close when this `Child` is dropped.
    pub(super) waiters: Vec<Wire>,
    /// Why the start failed. The keeper sends this to the client after the process has ended.
    pub(super) failure: Option<Failure>,
    /// Whether an earlier keeper started the container.
    pub(super) is_adopted: bool,
    /// Whether the process is an external OCI runtime that has not exited yet.
    pub(super) is_runtime: bool,
    outputs: Vec<Output>,
    log: Option<Log>,
    input: Option<OwnedFd>,
}

fn open(path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(
        path,
        flags | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
}

/// Creates a named pipe and opens its read end.
fn create_pipe(path: &Path) -> io::Result<OwnedFd> {
    match rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::from(0o600), 0) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    open(path, OFlags::RDONLY | OFlags::NONBLOCK)
}

impl Child {
    /// Starts a process. Returns its pid and the new `Child`. `files` are the process's standard output and error. If
    /// `files` is empty, the output goes to the container's log.
    pub(super) fn start(
        start: StartRequest,
        files: Vec<OwnedFd>,
        own_pid_namespace: &OwnedFd,
    ) -> io::Result<(i32, Self)> {
        let open_null = || open(Path::new("/dev/null"), OFlags::RDWR);
        let (mut outputs, mut log) = (Vec::new(), None);
        let mut client_files = files.into_iter();
        let (stdout, stderr) =
            if let (Some(stdout), Some(stderr)) = (client_files.next(), client_files.next()) {
                (stdout, stderr)
            } else {
                log = Some(Log::open(start.directory.join(bundle::LOG))?);
                if start.terminal {
                    (open_null()?, open_null()?)
                } else {
                    let mut open_pipe = |stream: Stream| {
                        let path = start.directory.join(stream.name());
                        outputs.push(Output::new(stream, create_pipe(&path)?));
                        // Opened for reading too, so that the container gets no SIGPIPE while no keeper runs.
                        open(&path, OFlags::RDWR)
                    };
                    (open_pipe(Stream::Stdout)?, open_pipe(Stream::Stderr)?)
                }
            };
        let input = if start.stdin && !start.terminal {
            let path = start.directory.join(STDIN);
            drop(create_pipe(&path)?);
            Some(open(&path, OFlags::RDWR)?)
        } else {
            None
        };
        let (reports, remote_end) = Wire::pair()?;
        let stdin = if start.is_runtime {
            open_null()?
        } else {
            remote_end.into()
        };
        let os_child = spawn(&start, own_pid_namespace, [stdin, stdout, stderr])?;
        let pid = i32::try_from(os_child.id()).map_err(io::Error::other)?;
        let child = Self {
            directory: start.directory,
            process: Process::of(pid).ok_or(io::ErrorKind::NotFound)?,
            pidfd: pidfd_open(Pid::from_child(&os_child), PidfdFlags::empty())?,
            reports: (!start.is_runtime).then_some(reports),
            client: None,
            waiters: Vec::new(),
            failure: None,
            is_adopted: false,
            is_runtime: start.is_runtime,
            outputs,
            log,
            input,
        };
        Ok((pid, child))
    }

    /// A container that an earlier keeper started.
    pub(super) fn adopted(directory: PathBuf, process: Process, pidfd: OwnedFd) -> Self {
        let streams = [Stream::Stdout, Stream::Stderr];
        let outputs = streams.into_iter().filter_map(|stream| {
            let path = directory.join(stream.name());
            let file = open(&path, OFlags::RDONLY | OFlags::NONBLOCK).ok()?;
            Some(Output::new(stream, file))
        });
        Self {
            outputs: outputs.collect(),
            log: Log::open(directory.join(bundle::LOG)).ok(),
            input: open(&directory.join(STDIN), OFlags::RDWR).ok(),
            directory,
            process,
            pidfd,
            reports: None,
            client: None,
            waiters: Vec::new(),
            failure: None,
            is_adopted: true,
            is_runtime: false,
        }
    }

    pub(super) fn outputs(&self) -> impl Iterator<Item = (Stream, &OwnedFd)> {
        self.outputs
            .iter()
            .map(|output| (output.stream, &output.file))
    }

    pub(super) fn output(&self, wanted_stream: Stream) -> Option<&OwnedFd> {
        let mut outputs = self.outputs();
        outputs
            .find(|(stream, _)| *stream == wanted_stream)
            .map(|(_, file)| file)
    }

    pub(super) fn add_output(&mut self, stream: Stream, file: OwnedFd) {
        self.outputs.push(Output::new(stream, file));
    }

    pub(super) fn kill(&self) {
        // Ignore the error: the process may have ended already.
        let _ = pidfd_send_signal(&self.pidfd, Signal::KILL);
    }

    /// Called when the container's command has started to run. Writes `process.json`, then answers the client.
    pub(super) fn mark_running(&mut self) {
        let record_start = || -> io::Result<StartRecord> {
            let start_record = StartRecord {
                process: self.process,
                started_at: Timestamp::now(),
            };
            bundle::reserve_space(&self.directory, bundle::EXIT)?;
            bundle::write(&self.directory, bundle::PROCESS, &start_record)?;
            Ok(start_record)
        };
        match record_start() {
            Ok(start_record) => self.answer(&Answer::Started(start_record)),
            // Without `process.json` the node's process could not find the container again.
            Err(error) => {
                self.kill();
                let message = format!("cannot write down the container's process: {error}");
                self.failure = Some(Failure::Setup(message));
            }
        }
    }

    pub(super) fn answer(&mut self, response: &Answer) {
        if let Some(client) = self.client.take() {
            answer(&client, response, &[]);
        }
    }

    /// Copies available output to the log and to attached clients. Returns the output's file when that output has ended.
    pub(super) fn copy_output(&mut self, stream: Stream) -> Option<OwnedFd> {
        let index = self
            .outputs
            .iter()
            .position(|output| output.stream == stream)?;
        match self.outputs[index].copy_output(self.log.as_mut()) {
            CopyOutcome::Data | CopyOutcome::NoData => None,
            CopyOutcome::EndOfFile => {
                let mut output = self.outputs.remove(index);
                output.finish(self.log.as_mut());
                Some(output.file)
            }
        }
    }

    /// Copies the rest of the output after the container's end. If the container uses the host's pid namespace, some of
    /// its processes may still be writing. Their further output is lost.
    pub(super) fn finish_output(&mut self) {
        for mut output in std::mem::take(&mut self.outputs) {
            for _ in 0..LAST_CHUNKS_MAX {
                if output.copy_output(self.log.as_mut()) != CopyOutcome::Data {
                    break;
                }
            }
            output.finish(self.log.as_mut());
        }
    }

    /// Attaches a client. Returns how many outputs there are, and the client's files: one for each output, then the
    /// input or the terminal if there is one. If `stdin_once` is true, the container's input ends when this client
    /// closes it.
    pub(super) fn attach(&mut self, stdin_once: bool) -> io::Result<(usize, Vec<OwnedFd>)> {
        let mut files = Vec::new();
        for output in &mut self.outputs {
            let (local_end, remote_end) = rustix::net::socketpair(
                AddressFamily::UNIX,
                SocketType::STREAM,
                SocketFlags::CLOEXEC,
                None,
            )?;
            output.attached_clients.push(local_end);
            files.push(remote_end);
        }
        let outputs = files.len();
        if let Some(terminal) = self.output(Stream::Terminal) {
            files.push(terminal.try_clone()?);
        } else if self.input.is_some() {
            files.push(open(&self.directory.join(STDIN), OFlags::WRONLY)?);
            if stdin_once {
                self.input = None;
            }
        }
        Ok((outputs, files))
    }

    /// Called when an external OCI runtime has exited. Reads the pid of the container's first process from the runtime's
    /// pid file. If the runtime failed, reads the reason from the runtime's log.
    pub(super) fn take_over_from_runtime(&mut self, code: Option<i32>) -> Result<i32, Failure> {
        if code != Some(0) {
            let log = fs::read_to_string(self.directory.join(RUNTIME_LOG)).unwrap_or_default();
            let reason = log.lines().last().unwrap_or("it does not say why");
            return Err(Failure::Setup(format!("the OCI runtime failed: {reason}")));
        }
        let pid = fs::read_to_string(self.directory.join(PID_FILE)).unwrap_or_default();
        let pid = pid
            .trim()
            .parse()
            .map_err(|_| Failure::Setup("the OCI runtime named no process".to_owned()))?;
        self.is_runtime = false;
        // If the process has already ended, use the start time 0, which matches no real process.
        self.process = Process::of(pid).unwrap_or(Process {
            pid,
            start_ticks: 0,
        });
        Ok(pid)
    }
}

/// Starts the process in its pid namespace. A thread cannot change its own pid namespace, only that of its future
/// children. So this thread selects the namespace before the start, and selects the keeper's own again afterwards.
fn spawn(
    start: &StartRequest,
    own_pid_namespace: &OwnedFd,
    files: [OwnedFd; 3],
) -> io::Result<std::process::Child> {
    let [stdin, stdout, stderr] = files;
    let mut command = Command::new(&start.command[0]);
    command
        .args(&start.command[1..])
        .env_clear()
        .current_dir("/");
    // External OCI runtimes need `PATH` to find their helper programs.
    command.env(
        "PATH",
        "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    );
    command.stdin(stdin).stdout(stdout).stderr(stderr);
    match &start.processes {
        PidNamespace::Own => kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWPID)?,
        PidNamespace::Join(path) => {
            return spawn_in_shared_namespace(
                &mut command,
                &fs::File::open(path)?,
                own_pid_namespace,
            );
        }
        PidNamespace::Host => return command.spawn(),
    }
    let child = command.spawn();
    move_into_link_name_space(own_pid_namespace.as_fd(), None)?;
    child
}

/// Starts a process in a pid namespace that is shared with other containers. Those containers could send SIGSTOP to the
/// process before `exec`, which would block this thread. A second thread kills the process in that case.
fn spawn_in_shared_namespace(
    command: &mut Command,
    pid_namespace: &fs::File,
    own_pid_namespace: &OwnedFd,
) -> io::Result<std::process::Child> {
    let thread_path = fs::canonicalize("/proc/thread-self")?;
    // Until exec, the child has this process' command line.
    let command_line = fs::read("/proc/self/cmdline")?;
    std::thread::scope(|scope| -> io::Result<std::process::Child> {
        // The sender is dropped when this closure returns, which ends the second thread.
        let (_sender, receiver) = mpsc::channel::<()>();
        // Start the thread first: after the switch of the pid namespace below, the kernel refuses new threads.
        std::thread::Builder::new().spawn_scoped(scope, move || {
            while receiver.recv_timeout(STOPPED_CHILD_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
                kill_stopped_children(&thread_path, &command_line);
            }
        })?;
        move_into_link_name_space(pid_namespace.as_fd(), None)?;
        let child = command.spawn();
        move_into_link_name_space(own_pid_namespace.as_fd(), None)?;
        child
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyOutcome {
    Data,
    NoData,
    EndOfFile,
}

impl Output {
    fn new(stream: Stream, file: OwnedFd) -> Self {
        Self {
            stream,
            file,
            lines: LineBuffer::default(),
            attached_clients: Vec::new(),
        }
    }

    fn copy_output(&mut self, log: Option<&mut Log>) -> CopyOutcome {
        if self.stream == Stream::Terminal
            && let Some(outcome) = why_unreadable(&self.file)
        {
            return outcome;
        }
        let mut bytes = vec![0; CHUNK_BYTES];
        let length = match rustix::io::read(&self.file, &mut bytes) {
            Ok(0) | Err(Errno::IO) => return CopyOutcome::EndOfFile, // EIO: no process has the terminal open
            Ok(length) => length,
            Err(Errno::AGAIN | Errno::INTR) => return CopyOutcome::NoData,
            Err(_) => return CopyOutcome::EndOfFile,
        };
        let chunk = &bytes[..length];
        if let Some(log) = log {
            let (mut entries, now) = (Vec::new(), Timestamp::now());
            self.lines
                .push(self.stream.name(), chunk, now, &mut entries);
            log.write(&entries, now);
        }
        // A container never waits for an attached client: one that reads too slowly is disconnected.
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        self.attached_clients
            .retain(|client| rustix::net::send(client, chunk, flags) == Ok(chunk.len()));
        CopyOutcome::Data
    }

    fn finish(&mut self, log: Option<&mut Log>) {
        if let Some(log) = log {
            let (mut entries, now) = (Vec::new(), Timestamp::now());
            self.lines.finish(self.stream.name(), now, &mut entries);
            log.write(&entries, now);
        }
    }
}

/// Returns why a terminal cannot be read now, or `None` if a read would not block. This check is needed because the
/// terminal is in blocking mode: attached clients share the file, and so its mode. If no process has the terminal open,
/// the result is `EndOfFile` without a read. A program could reopen the terminal just before the read, which would then
/// block the keeper.
fn why_unreadable(file: &OwnedFd) -> Option<CopyOutcome> {
    let mut poll_fds = [PollFd::new(file, PollFlags::IN)];
    if rustix::event::poll(&mut poll_fds, Some(&Timespec::default())).is_err() {
        return Some(CopyOutcome::NoData);
    }
    let events = poll_fds[0].revents();
    if events.contains(PollFlags::IN) {
        return None;
    }
    let is_closed = events.intersects(PollFlags::HUP | PollFlags::ERR);
    Some(if is_closed {
        CopyOutcome::EndOfFile
    } else {
        CopyOutcome::NoData
    })
}
