//! Commands in containers: connects the files of `kagero-containers` to a client's channels.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use kagero_containers::{ExecDescription, StartError, State, resize};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::unix::pipe;

use super::{NativeRuntime, aside};
use crate::env::exec::{AttachSpec, Ends, Exec, ExecError, ExecSpec, TerminalSize, of_stream};
use crate::env::tcp;

fn engine(error: impl std::fmt::Display) -> ExecError {
    ExecError::Engine(error.to_string())
}

/// Makes a pipe or a terminal non-blocking, so that it can be used without a thread.
pub(in crate::env) fn non_blocking(file: OwnedFd) -> io::Result<OwnedFd> {
    fcntl_setfl(&file, fcntl_getfl(&file)? | OFlags::NONBLOCK)?;
    Ok(file)
}

impl NativeRuntime {
    pub(super) async fn run(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
        let wanted = ExecDescription {
            command: spec.command.clone(),
            env: terminal_environment(spec.terminal),
            stdin: spec.stdin,
            terminal: spec.terminal,
        };
        let (parts, id) = (Arc::clone(&self.parts), id.to_owned());
        let started = aside(move || {
            let state = parts.containers.state(&id).map_err(engine)?;
            if !matches!(state, Some(State::Running { .. })) {
                return Err(ExecError::NotRunning(id));
            }
            let started = parts.containers.exec(&id, &wanted);
            started.map_err(|error| match error {
                StartError::Command(text) => ExecError::Command(text),
                other => engine(other),
            })
        });
        connect(started.await?, spec).map_err(engine)
    }
}

impl NativeRuntime {
    pub(super) async fn join(&self, id: &str, spec: &AttachSpec) -> Result<Exec, ExecError> {
        let (parts, id, spec) = (Arc::clone(&self.parts), id.to_owned(), *spec);
        let attached = aside(move || {
            let state = parts.containers.state(&id).map_err(engine)?;
            if !matches!(state, Some(State::Running { .. })) {
                return Err(ExecError::NotRunning(id));
            }
            let last_input = spec.stdin && spec.stdin_once;
            parts.containers.attach(&id, last_input).map_err(engine)
        });
        let attached = attached.await?;
        let stdin = attached.stdin.filter(|_| spec.stdin);
        let terminal = stdin.as_ref().filter(|_| spec.terminal);
        let terminal = terminal
            .map(OwnedFd::try_clone)
            .transpose()
            .map_err(engine)?;
        let ends = Ends {
            stdin: stdin.map(writer).transpose().map_err(engine)?,
            stdout: attached.stdout.map(reader).transpose().map_err(engine)?,
            stderr: attached.stderr.map(reader).transpose().map_err(engine)?,
            resize: terminal.map(resizer),
        };
        Ok(ends.connect_for_good())
    }

    pub(super) async fn dial(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError> {
        let (parts, id) = (Arc::clone(&self.parts), sandbox_id.to_owned());
        let dialled = aside(move || {
            let sandbox = parts.containers.sandbox(&id).map_err(engine)?;
            let sandbox = sandbox.ok_or(ExecError::NotRunning(id))?;
            let namespace = sandbox.network();
            dial(namespace.as_deref(), port)
        });
        opened(dialled.await?)
    }
}

/// Connects to `localhost` in a network namespace, or in that of this process. It blocks.
#[expect(
    clippy::disallowed_types,
    reason = "no simulation has network namespaces"
)]
pub(in crate::env) fn dial(
    namespace: Option<&Path>,
    port: u16,
) -> Result<std::net::TcpStream, ExecError> {
    let namespace = namespace.unwrap_or(Path::new("/proc/self/ns/net"));
    let dialled = kagero_containers::connect(namespace, port);
    dialled.map_err(|error| ExecError::Unreachable(format!("localhost:{port}: {error}")))
}

#[expect(
    clippy::disallowed_types,
    reason = "no simulation has network namespaces"
)]
pub(in crate::env) fn opened(stream: std::net::TcpStream) -> Result<Exec, ExecError> {
    tcp::opened(stream).map(of_stream).map_err(engine)
}

fn reader(file: OwnedFd) -> io::Result<Box<dyn AsyncRead + Unpin>> {
    let reader = pipe::Receiver::from_owned_fd_unchecked(non_blocking(file)?)?;
    Ok(Box::new(reader))
}

fn writer(file: OwnedFd) -> io::Result<Box<dyn AsyncWrite + Unpin>> {
    let writer = pipe::Sender::from_owned_fd_unchecked(non_blocking(file)?)?;
    Ok(Box::new(writer))
}

/// The environment variables for a terminal, as containerd sets them.
fn terminal_environment(has_terminal: bool) -> Vec<(String, String)> {
    let term = has_terminal.then(|| ("TERM".to_owned(), "xterm".to_owned()));
    term.into_iter().collect()
}

fn connect(mut command: kagero_containers::Exec, spec: &ExecSpec) -> io::Result<Exec> {
    let terminal = command.stdout.as_ref().filter(|_| spec.terminal);
    let terminal = terminal.map(OwnedFd::try_clone).transpose()?;
    let stdin = command.stdin.take().filter(|_| spec.stdin);
    let ends = Ends {
        stdin: stdin.map(writer).transpose()?,
        stdout: command.stdout.take().map(reader).transpose()?,
        stderr: command.stderr.take().map(reader).transpose()?,
        resize: terminal.map(resizer),
    };
    // A pipe receiver can wait for the readiness of any file. This file is never read.
    let end = pipe::Receiver::from_owned_fd_unchecked(command.end().map_err(io::Error::other)?)?;
    let mut command = Command(Some(command));
    Ok(ends.connect(async move {
        end.readable().await.map_err(engine)?;
        command.wait()
    }))
}

/// Changes a terminal's size.
pub(in crate::env) fn resizer(terminal: OwnedFd) -> Box<dyn Fn(TerminalSize)> {
    // An error means that the command has ended.
    Box::new(move |size| drop(resize(&terminal, size.rows, size.columns)))
}

/// Kills its command when dropped, on a thread that may wait for its end.
struct Command(Option<kagero_containers::Exec>);

impl Command {
    fn wait(&mut self) -> Result<i32, ExecError> {
        let command = self.0.as_mut();
        command.map_or(Ok(0), |command| command.wait().map_err(engine))
    }
}

impl Drop for Command {
    #[expect(clippy::disallowed_methods, reason = "no simulation has containers")]
    fn drop(&mut self) {
        let command = self.0.take();
        tokio::task::spawn_blocking(move || drop(command));
    }
}
