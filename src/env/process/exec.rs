//! Runs `exec` commands for a container. A command gets the user, working directory, environment and cgroup of the
//! container's main process.
//!
//! The environment is read from `/proc`, because the runtime does not save it. Some programs overwrite their
//! environment's memory, to change the title that `ps` shows. In such a container, `exec` commands get only a part of
//! the environment.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;

use rustix::process::Signal;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;

use super::cgroup::Cgroups;
use super::proc::{Process, exit_code};
use crate::env::exec::{CommandIo, Exec, ExecError, ExecSpec};
use crate::env::native::{non_blocking, resizer};
use crate::env::volumes::run_blocking_with_permit;

/// How many threads start commands at once. Hundreds of clients may request commands at the same time, and Raft's
/// thread must still get the CPU.
const STARTING_THREADS_MAX: usize = 4;

static START_PERMITS: Semaphore = Semaphore::const_new(STARTING_THREADS_MAX);

fn engine_error(error: impl std::fmt::Display) -> ExecError {
    ExecError::Engine(error.to_string())
}

/// Starts a command, and returns its input and output.
pub(super) async fn start(
    main_process: Process,
    id: &str,
    cgroups: Cgroups,
    spec: &ExecSpec,
) -> Result<Exec, ExecError> {
    let (id, owned_spec) = (id.to_owned(), spec.clone());
    let spawned = run_blocking_with_permit(&START_PERMITS, move || {
        spawn(main_process, &id, cgroups, &owned_spec)
    });
    let (mut running_command, terminal) = spawned.await?;
    let child = &mut running_command.child;
    let mut command_io = CommandIo {
        stdin: child.stdin.take().map(|stdin| Box::new(stdin) as _),
        stdout: child.stdout.take().map(|stdout| Box::new(stdout) as _),
        stderr: child.stderr.take().map(|stderr| Box::new(stderr) as _),
        resize: None,
    };
    if let Some(terminal) = terminal {
        let duplicate_fd = || terminal.try_clone().map_err(engine_error);
        if spec.stdin {
            let stdin =
                pipe::Sender::from_owned_fd_unchecked(duplicate_fd()?).map_err(engine_error)?;
            command_io.stdin = Some(Box::new(stdin));
        }
        let stdout =
            pipe::Receiver::from_owned_fd_unchecked(duplicate_fd()?).map_err(engine_error)?;
        command_io.stdout = Some(Box::new(stdout));
        command_io.resize = Some(resizer(terminal));
    }
    Ok(command_io.connect(running_command.wait()))
}

/// Starts a command in the container's cgroup. Returns the command and its terminal. This blocks for some milliseconds.
fn spawn(
    main_process: Process,
    id: &str,
    cgroups: Cgroups,
    spec: &ExecSpec,
) -> Result<(RunningCommand, Option<OwnedFd>), ExecError> {
    let [program, args @ ..] = &*spec.command else {
        return Err(ExecError::Command("no command is given".to_owned()));
    };
    let mut command = Command::new(program);
    command.args(args);
    inherit_from(main_process, &mut command).map_err(engine_error)?;
    let terminal = if spec.terminal {
        command.env("TERM", "xterm");
        let terminal = kagero_containers::give_terminal(command.as_std_mut());
        Some(terminal.and_then(non_blocking).map_err(engine_error)?)
    } else {
        let stdin = if spec.stdin {
            Stdio::piped()
        } else {
            Stdio::null()
        };
        command
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.process_group(0);
        None
    };
    let started = command.spawn();
    let child =
        started.map_err(|error| ExecError::Command(format!("exec {program:?}: {error}")))?;
    // Dropping `command` closes this process's copies of the child's side of the terminal. A read from the terminal
    // only sees EOF once all those copies are closed.
    drop(command);
    let process = child.id().and_then(|pid| i32::try_from(pid).ok());
    let process = process.and_then(Process::with_pid);
    let process = process.ok_or_else(|| engine_error("the process is not in /proc"))?;
    let running_command = RunningCommand {
        process,
        child,
        has_ended: false,
    };
    // Moving a process into the cgroup fails if the process has already ended. That is not an error.
    if let Err(error) = cgroups.move_process_group(id, process.pid)
        && process.is_alive()
    {
        return Err(engine_error(error));
    }
    Ok((running_command, terminal))
}

/// Gives a command the user, directory and environment of a running process.
fn inherit_from(process: Process, command: &mut Command) -> io::Result<()> {
    let process = procfs::process::Process::new(process.pid).map_err(io::Error::other)?;
    let environment = process.environ().map_err(io::Error::other)?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    command.env_clear().env("PATH", path).envs(environment);
    command.current_dir(process.cwd().map_err(io::Error::other)?);
    if rustix::process::geteuid().is_root() {
        let status = process.status().map_err(io::Error::other)?;
        command.uid(status.euid).gid(status.egid);
    }
    Ok(())
}

/// A running command. If this value is dropped before the command exits, the command's process group is killed.
struct RunningCommand {
    process: Process,
    child: Child,
    has_ended: bool,
}

impl RunningCommand {
    async fn wait(mut self) -> Result<i32, ExecError> {
        let status = self.child.wait().await.map_err(engine_error)?;
        self.has_ended = true;
        Ok(exit_code(status))
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        if !self.has_ended {
            self.process.signal(Signal::KILL);
        }
    }
}
