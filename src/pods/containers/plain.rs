//! [`PlainProcesses`] runs programs of the host as children of a *keeper*. The keeper is a separate process that
//! records their exit codes, even while the node's main process restarts.
//!
//! A *plain* process is not isolated, and starting it does not need root. The keeper of plain processes is started when
//! the first process is needed, and exits when its last process has ended.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use jiff::Timestamp;
use rustix::net::SocketAddrUnix;
use serde::{Deserialize, Serialize};

use crate::bundle::{self, ExitRecord, StartRecord};
use crate::helper;
use crate::inside::{Failure, Report};
use crate::keeper::{Answer, PidNamespace, Request, SOCKET, StartRequest};
use crate::wire::{self, Wire};

/// The file with the command. It is removed before the command runs, because the environment may contain secrets.
const COMMAND_FILE: &str = "command.json";
/// The maximum number of attempts to start a process. An attempt fails if the keeper is exiting because its last
/// process has just ended.
const ATTEMPTS_MAX: usize = 5;

/// A program of the host and its settings. The program runs in its own process group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlainCommand {
    /// The program and its arguments; not empty.
    #[serde(rename = "line")]
    pub argv: Vec<String>,
    /// The complete environment. If a variable is set twice, the last value is used.
    pub env: Vec<(String, String)>,
    /// The working directory.
    pub working_dir: PathBuf,
    /// The uid and, optionally, the gid to run as. With `None`, the program runs as the keeper's user.
    pub user: Option<(u32, Option<u32>)>,
    /// The directories of the cgroups that the process joins before the program is executed.
    pub cgroups: Vec<PathBuf>,
}

impl PlainCommand {
    /// Moves the calling helper process into the cgroups, and returns the command that the helper must execute.
    pub(crate) fn prepare(self) -> io::Result<Command> {
        let mut command = Command::new(&self.argv[0]);
        command
            .args(&self.argv[1..])
            .env_clear()
            .envs(self.env)
            .current_dir(self.working_dir);
        if let Some((uid, gid)) = self.user {
            command.uid(uid);
            if let Some(gid) = gid {
                command.gid(gid);
            }
        }
        for cgroup in self.cgroups {
            // The pid 0 stands for the writing process.
            fs::write(cgroup.join("cgroup.procs"), "0")?;
        }
        Ok(command)
    }
}

/// A client for the keeper of a node's plain processes. Each process has its own directory, which the caller removes.
#[derive(Clone, Debug)]
pub struct PlainProcesses {
    /// A directory for the keeper's socket and log.
    pub state: PathBuf,
    /// The program and leading arguments that start a helper process, such as the keeper. See
    /// [`Settings::helper`](crate::Settings).
    pub helper: Vec<OsString>,
}

impl PlainProcesses {
    /// Starts a process that writes to `output`, and returns once its command runs. `directory` must not exist yet.
    pub fn start(&self, directory: &Path, command: &PlainCommand, output: &File) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(directory)?;
        bundle::write(directory, COMMAND_FILE, command)?;
        let helper_args = self.helper.iter().map(PathBuf::from);
        let request = Request::Start(StartRequest {
            directory: directory.to_owned(),
            command: helper_args
                .chain([helper::PLAIN_PROCESS.into(), directory.to_owned()])
                .collect(),
            processes: PidNamespace::Host,
            stdin: false,
            terminal: false,
            is_runtime: false,
        });
        // A retry cannot run the command twice: only the process that removes `COMMAND_FILE` executes the command.
        for _ in 0..ATTEMPTS_MAX {
            let keeper = self.connect_or_start_keeper()?;
            let sent = keeper.send(&request, &[output.as_fd(), output.as_fd()]);
            match sent.and_then(|()| keeper.receive()) {
                Ok(Some((Answer::Started(_), _))) => return Ok(()),
                Ok(Some((Answer::Failed(failure), _))) => return Err(io::Error::other(failure)),
                _ => {}
            }
        }
        let log = self.state.join(helper::KEEPER_LOG);
        Err(io::Error::other(format!(
            "the keeper does not answer; see {}",
            log.display()
        )))
    }

    /// Returns the pid of a process, its start time in clock ticks since boot, and the time when its command was
    /// executed.
    pub fn start_record(directory: &Path) -> Option<(i32, u64, Timestamp)> {
        let StartRecord {
            process,
            started_at,
        } = bundle::read(directory, bundle::PROCESS).ok()??;
        Some((process.pid, process.start_ticks, started_at))
    }

    /// The exit code of a process and the time of its end, once the keeper has recorded them.
    pub fn exit_record(directory: &Path) -> Option<(i32, Timestamp)> {
        let record: ExitRecord = bundle::read(directory, bundle::EXIT).ok()??;
        Some((record.code?, record.finished_at))
    }

    /// Returns a socket that the keeper closes when the process has ended, or at once if the keeper does not know the
    /// process. Fails if there is no keeper.
    pub fn wait(&self, directory: &Path) -> io::Result<OwnedFd> {
        let state = File::open(&self.state)?;
        let keeper = Wire::connect(&socket_address(&state)?)?;
        keeper.send(&Request::Wait(directory.to_owned()), &[])?;
        Ok(keeper.into())
    }

    fn connect_or_start_keeper(&self) -> io::Result<Wire> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.state)?;
        let state = File::open(&self.state)?;
        state.lock()?;
        let address = socket_address(&state)?;
        if let Ok(keeper) = Wire::connect(&address) {
            return Ok(keeper);
        }
        let socket = wire::listen(&self.state.join(SOCKET), &address)?;
        // Connect to the socket before the keeper starts, because a keeper without clients and processes exits.
        let keeper = Wire::connect(&address)?;
        let mut starter = Command::new(&self.helper[0]);
        starter
            .args(&self.helper[1..])
            .arg(helper::START_KEEPER)
            .arg(&self.state);
        starter.env_clear().stdin(socket).status()?;
        Ok(keeper)
    }
}

/// A short address for the keeper's socket, valid while the directory `state` is open. The socket's real path may
/// exceed the limit of 107 bytes for an address.
fn socket_address(state: &File) -> io::Result<SocketAddrUnix> {
    let path = format!("/proc/self/fd/{}/{SOCKET}", state.as_raw_fd());
    Ok(SocketAddrUnix::new(path)?)
}

/// Replaces this helper process with the command that is stored in `directory`. If that fails, reports the reason to
/// the keeper.
pub(crate) fn become_process(directory: &Path) -> io::Result<()> {
    // Standard input is the connection to the keeper. Duplicate it to a number above the standard streams (0 to 2).
    let keeper = Wire::from(rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?);
    let error = load_command(directory).map_or_else(|error| error, |mut command| command.exec());
    keeper.send(&Report::Failed(Failure::Command(error.to_string())), &[])
}

fn load_command(directory: &Path) -> io::Result<Command> {
    let description: PlainCommand =
        bundle::read(directory, COMMAND_FILE)?.ok_or(io::ErrorKind::NotFound)?;
    fs::remove_file(directory.join(COMMAND_FILE))?;
    let mut command = description.prepare()?;
    command.stdin(Stdio::null()).process_group(0);
    Ok(command)
}
