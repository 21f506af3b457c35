//! Runs additional commands for plain processes, which are not isolated. A helper process takes the command's user,
//! cgroups and terminal, and then executes the command.
//!
//! The node's main process must not do these steps itself, because they need `fork`. A fork copies the page tables of
//! the whole process. Meanwhile all its threads stop at their next page fault, and afterwards each page that they write
//! causes a fault. Rust's standard library starts the helper with `posix_spawn`, which copies nothing.

use std::fs::File;
use std::io::{self, BufReader};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

use super::{Exec, START_TIMEOUT, create_pipes, write_to_memfd};
use crate::error::{Context, StartError};
use crate::helper;
use crate::inside::Failure;
use crate::plain::{PlainCommand, PlainProcesses};
use crate::wire::Wire;

impl PlainProcesses {
    /// Starts a command as a child of this process, not of the keeper. Returns once the command runs.
    pub fn exec(
        &self,
        command: &PlainCommand,
        has_stdin: bool,
        has_terminal: bool,
    ) -> Result<Exec, StartError> {
        let context = || "cannot run a command".to_owned();
        let memfd = write_to_memfd(command).context(context)?;
        let (connection, helper_end) = Wire::pair().context(context)?;
        // The program is named by a path. For a name that must be searched in `PATH`, `spawn` would fork.
        let helper = Command::new(&self.helper[0])
            .args(&self.helper[1..])
            .args([helper::PLAIN_EXEC, "/"])
            .env_clear()
            .stdin(OwnedFd::from(helper_end))
            .stdout(Stdio::null())
            .spawn()
            .context(context)?;
        let mut exec = Exec {
            stdin: None,
            stdout: None,
            stderr: None,
            terminal: None,
            helper,
            connection: None,
            leads_process_group: true,
        };
        let [stdin, stdout, stderr] =
            open_streams(&mut exec, has_stdin, has_terminal).context(context)?;
        let files = [memfd.as_fd(), stdin.as_fd(), stdout.as_fd(), stderr.as_fd()];
        connection.send(&has_terminal, &files).context(context)?;
        set_socket_timeout(&connection, Timeout::Recv, Some(START_TIMEOUT)).context(context)?;
        // The connection closes without a message when the helper has executed the command.
        match connection.receive::<Failure>().context(context)? {
            None => Ok(exec),
            Some((Failure::Command(text), _)) => Err(StartError::Command(text)),
            Some((Failure::Setup(text), _)) => Err(StartError::Setup(text)),
        }
    }
}

/// Gives `exec` its ends of new pipes or of a new terminal. Returns the command's standard input, output and error.
fn open_streams(exec: &mut Exec, has_stdin: bool, has_terminal: bool) -> io::Result<[OwnedFd; 3]> {
    if !has_terminal {
        let pipes = create_pipes(has_stdin)?;
        exec.stdin = pipes.stdin;
        exec.stdout = Some(pipes.stdout);
        exec.stderr = Some(pipes.stderr);
        return Ok(pipes.child_ends);
    }
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = openpt(flags)?;
    unlockpt(&master)?;
    let slave = ioctl_tiocgptpeer(&master, flags)?;
    exec.stdin = Some(master.try_clone()?);
    exec.stdout = Some(master.try_clone()?);
    exec.terminal = Some(master);
    Ok([slave.try_clone()?, slave.try_clone()?, slave])
}

/// Replaces this helper process with the command that its parent sends. If that fails, reports the reason to the parent.
pub(crate) fn become_command() -> io::Result<()> {
    // Standard input is the connection to the parent. Duplicate it to a number above the standard streams (0 to 2).
    let parent = Wire::from(rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?);
    let failure = match receive_command(&parent) {
        Ok(mut command) => {
            let error = command.exec();
            let program = command.get_program().to_string_lossy();
            Failure::Command(format!("exec {program:?}: {error}"))
        }
        Err(error) => Failure::Setup(error.to_string()),
    };
    parent.send(&failure, &[])
}

fn receive_command(parent: &Wire) -> io::Result<Command> {
    let message = parent.receive::<bool>()?;
    let (has_terminal, files) = message.ok_or(io::ErrorKind::UnexpectedEof)?;
    let Ok([memfd, stdin, stdout, stderr]) = <[OwnedFd; 4]>::try_from(files) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let description: PlainCommand = serde_json::from_reader(BufReader::new(File::from(memfd)))?;
    let mut command = description.prepare()?;
    command.stdin(stdin).stdout(stdout).stderr(stderr);
    if has_terminal {
        // The new session is also a new process group.
        kagero_system_calls::give_terminal(&mut command);
    } else {
        command.process_group(0);
    }
    Ok(command)
}
