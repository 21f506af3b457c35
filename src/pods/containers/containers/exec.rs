//! Runs additional commands in a running container, for `kubectl exec`. Supports standard input, a resizable terminal
//! and exit codes. A *helper process* enters the container and starts the command there.

pub(crate) mod plain;

use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::fs::MemfdFlags;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use rustix::termios::{Winsize, tcsetwinsize};
use serde::Serialize;

use super::Containers;
use crate::bundle::{self, Plan};
use crate::error::{Context, Error, StartError};
use crate::helper;
use crate::inside::{ExecReport, ExecRequest, Failure, open_null_input};
use crate::oci::Config;
use crate::processes::exit_code;
use crate::wire::Wire;

/// The timeout for starting a command. Without a timeout, a process in the container could send SIGSTOP to the new
/// process before `exec`, and the calling thread would block forever.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A command to run in a container, with the container's user, directory and environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecDescription {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Environment variables in addition to the container's.
    pub env: Vec<(String, String)>,
    /// Whether the command gets a standard input.
    pub stdin: bool,
    /// Whether the command gets a terminal. [`Exec::stdout`] is then the terminal's master side, which can be read and
    /// written.
    pub terminal: bool,
}

/// A command that runs in a container. Dropping this value kills the command.
#[derive(Debug)]
pub struct Exec {
    /// The command's input, if it has a standard input or a terminal. Without a terminal, closing this file makes the
    /// command read end of file.
    pub stdin: Option<OwnedFd>,
    /// The command's standard output. With a terminal, it includes standard error.
    pub stdout: Option<OwnedFd>,
    /// The command's standard error; `None` with a terminal.
    pub stderr: Option<OwnedFd>,
    /// The master side of the command's terminal.
    terminal: Option<OwnedFd>,
    /// The helper process, which is the command's parent. With an external OCI runtime, this is the runtime's process,
    /// which exits with the command's exit code. For a plain process, the helper has become the command.
    helper: Child,
    /// The connection to the helper process; `None` with an external OCI runtime and for a plain process.
    connection: Option<Wire>,
    /// Whether the command and its children are in a process group that has the id of `helper`.
    leads_process_group: bool,
}

impl Exec {
    /// Waits until the command ends. Returns its exit code, or 128 + the signal's number if a signal ended the command.
    pub fn wait(&mut self) -> Result<i32, Error> {
        let mut wait = || -> io::Result<i32> {
            let Some(connection) = &self.connection else {
                return self.helper.wait().map(exit_code);
            };
            match connection.receive()? {
                Some((ExecReport::Ended(code), _)) => Ok(code),
                other => Err(io::Error::other(format!("the helper ended: {other:?}"))),
            }
        };
        wait().context(|| "cannot wait for the command".to_owned())
    }

    /// Returns a file that becomes readable when the command has ended. Use it to avoid blocking a thread in
    /// [`wait`](Self::wait).
    pub fn exit_fd(&self) -> Result<OwnedFd, Error> {
        let open_fd = || -> io::Result<OwnedFd> {
            let Some(connection) = &self.connection else {
                let pid = i32::try_from(self.helper.id()).map_err(io::Error::other)?;
                let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::NotFound)?;
                return Ok(pidfd_open(pid, PidfdFlags::empty())?);
            };
            connection.as_fd().try_clone_to_owned()
        };
        open_fd().context(|| "cannot wait for the command".to_owned())
    }

    /// Sets the window size of the command's terminal.
    pub fn resize(&self, rows: u16, columns: u16) -> Result<(), Error> {
        match &self.terminal {
            Some(terminal) => resize(terminal, rows, columns),
            None => Ok(()),
        }
    }
}

impl Drop for Exec {
    fn drop(&mut self) {
        // Once the helper has been waited for, its id may belong to another process.
        if self.leads_process_group && matches!(self.helper.try_wait(), Ok(None)) {
            // An error means that the helper has not created the group yet.
            let _ = kill_process_group(Pid::from_child(&self.helper), Signal::KILL);
        }
        // Killing the helper also ends the command. Errors are ignored, because the helper may already have ended.
        let _ = self.helper.kill();
        let _ = self.helper.wait();
    }
}

/// Sets the window size of a terminal.
pub fn resize(terminal: &OwnedFd, rows: u16, columns: u16) -> Result<(), Error> {
    let size = Winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    tcsetwinsize(terminal, size).context(|| "cannot resize the terminal".to_owned())
}

/// The pipes for a command's standard input, output and error. `child_ends` go to the command, and this process keeps
/// the other ends.
struct Pipes {
    child_ends: [OwnedFd; 3],
    stdin: Option<OwnedFd>,
    stdout: OwnedFd,
    stderr: OwnedFd,
}

fn create_pipes(has_stdin: bool) -> io::Result<Pipes> {
    let (stdin, our_stdin) = if has_stdin {
        let (read, write) = pipe_with(PipeFlags::CLOEXEC)?;
        (read, Some(write))
    } else {
        (open_null_input()?, None)
    };
    let (our_stdout, stdout) = pipe_with(PipeFlags::CLOEXEC)?;
    let (our_stderr, stderr) = pipe_with(PipeFlags::CLOEXEC)?;
    Ok(Pipes {
        child_ends: [stdin, stdout, stderr],
        stdin: our_stdin,
        stdout: our_stdout,
        stderr: our_stderr,
    })
}

/// Writes the request to an in-memory file, because the request may be too long for one message to the helper.
fn write_to_memfd(request: &impl Serialize) -> io::Result<OwnedFd> {
    let file = rustix::fs::memfd_create("command", MemfdFlags::CLOEXEC)?;
    let mut file = std::fs::File::from(file);
    file.write_all(&serde_json::to_vec(request)?)?;
    io::Seek::rewind(&mut file)?;
    Ok(file.into())
}

pub(crate) fn start(
    containers: &Containers,
    id: &str,
    description: &ExecDescription,
) -> Result<Exec, StartError> {
    if description.command.is_empty() {
        return Err(crate::config::ConfigError::NoCommand.into());
    }
    let context = || format!("cannot run a command in {id}");
    let directory = containers.directory(id)?;
    let plan: Option<Plan> = bundle::read(&directory, bundle::PLAN).context(context)?;
    let Some(plan) = plan else {
        return Err(StartError::Setup(format!("there is no container {id:?}")));
    };
    if let Some(runtime) = &plan.runtime {
        return start_with_external_runtime(containers, id, description, runtime);
    }
    let request = ExecRequest {
        args: description.command.clone(),
        env: description.env.clone(),
        terminal: description.terminal,
    };
    let (connection, helper_end) = Wire::pair().context(context)?;
    let mut helper = containers.helper_command(helper::EXEC, &directory);
    let helper = helper
        .stdin(OwnedFd::from(helper_end))
        .stdout(Stdio::null())
        .spawn()
        .context(context)?;
    let pipes = create_pipes(description.stdin).context(context)?;
    let memfd = write_to_memfd(&request).context(context)?;
    let [stdin, stdout, stderr] = &pipes.child_ends;
    let files = [memfd.as_fd(), stdin.as_fd(), stdout.as_fd(), stderr.as_fd()];
    let mut exec = Exec {
        stdin: pipes.stdin,
        stdout: Some(pipes.stdout),
        stderr: Some(pipes.stderr),
        terminal: None,
        helper,
        connection: None,
        leads_process_group: false,
    };
    // The message is empty, because the files contain the whole request.
    connection.send(&(), &files).context(context)?;
    let set_timeout =
        |timeout| set_socket_timeout(&connection, Timeout::Recv, timeout).map_err(io::Error::from);
    set_timeout(Some(START_TIMEOUT)).context(context)?;
    let report = connection.receive().context(context)?;
    set_timeout(None).context(context)?;
    match report {
        Some((ExecReport::Started, mut files)) => {
            if let Some(terminal) = files.pop() {
                let clone_terminal = || terminal.try_clone().context(context);
                exec.stdin = Some(clone_terminal()?);
                exec.stdout = Some(clone_terminal()?);
                exec.stderr = None;
                exec.terminal = Some(terminal);
            }
            exec.connection = Some(connection);
            Ok(exec)
        }
        Some((ExecReport::Failed(Failure::Command(text)), _)) => Err(StartError::Command(text)),
        Some((ExecReport::Failed(Failure::Setup(text)), _)) => Err(StartError::Setup(text)),
        other => Err(StartError::Setup(format!("the helper ended: {other:?}"))),
    }
}

/// Runs the command with an external OCI runtime (`runc exec`), which enters the container by itself.
fn start_with_external_runtime(
    containers: &Containers,
    id: &str,
    description: &ExecDescription,
    runtime: &std::path::Path,
) -> Result<Exec, StartError> {
    if description.terminal {
        let runtime = runtime.display();
        return Err(StartError::Setup(format!(
            "a terminal is not possible yet with --oci-runtime {runtime}"
        )));
    }
    let context = || format!("cannot run a command in {id}");
    let directory = containers.directory(id)?;
    let config: Option<Config> = bundle::read(&directory, bundle::CONFIG).context(context)?;
    let mut command = Command::new(runtime);
    command
        .args(containers.runtime_options(&directory))
        .arg("exec");
    if let Some(config) = config {
        command.args(["--cwd", &config.process.cwd]);
    }
    for (name, value) in &description.env {
        command.arg("--env").arg(format!("{name}={value}"));
    }
    let pipes = create_pipes(description.stdin).context(context)?;
    let [stdin, stdout, stderr] = pipes.child_ends;
    command
        .arg(id)
        .args(&description.command)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr);
    Ok(Exec {
        stdin: pipes.stdin,
        stdout: Some(pipes.stdout),
        stderr: Some(pipes.stderr),
        terminal: None,
        helper: command.spawn().context(context)?,
        connection: None,
        leads_process_group: false,
    })
}
