//! Runs commands in containers. Connects the pipes and terminals from `kagero-containers` to a client's channels.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use kagero_containers::{ExecDescription, StartError, State, resize};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::unix::pipe;
use tokio::sync::Semaphore;

use super::{NativeRuntime, run_blocking};
use crate::env::exec::{
    AttachSpec, CommandIo, Exec, ExecError, ExecSpec, TerminalSize, exec_from_stream,
};
use crate::env::tcp;

/// The maximum number of commands that can be starting in one pod at the same time.
///
/// A start normally takes milliseconds. But a container can suspend a command during its start, and that blocks a
/// thread for 20 seconds. With this limit, even a full node (110 pods) cannot use up all of tokio's 512 blocking
/// threads.
const STARTS_PER_POD_MAX: usize = 3;

/// Limits how many commands start at once, with one semaphore for each pod UID. A pod's semaphore exists only while
/// some command holds or awaits one of its permits.
#[derive(Default)]
pub(super) struct ExecLimiter(RefCell<BTreeMap<String, Weak<Semaphore>>>);

impl ExecLimiter {
    /// The semaphore of this container's pod. A container's id begins with the UID of its pod (see `labels.rs`).
    fn for_container(&self, container: &str) -> Arc<Semaphore> {
        let pod_uid = container.split('.').next().unwrap_or_default();
        let mut pods = self.0.borrow_mut();
        pods.retain(|_, semaphore| semaphore.strong_count() > 0);
        let existing = pods.get(pod_uid).and_then(Weak::upgrade);
        let semaphore = existing.unwrap_or_else(|| Arc::new(Semaphore::new(STARTS_PER_POD_MAX)));
        pods.insert(pod_uid.to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}

fn engine_error(error: impl std::fmt::Display) -> ExecError {
    ExecError::Engine(error.to_string())
}

/// Makes a pipe or a terminal non-blocking, so that async code can use it.
pub(in crate::env) fn non_blocking(file: OwnedFd) -> io::Result<OwnedFd> {
    fcntl_setfl(&file, fcntl_getfl(&file)? | OFlags::NONBLOCK)?;
    Ok(file)
}

impl NativeRuntime {
    pub(super) async fn exec_command(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
        let description = ExecDescription {
            command: spec.command.clone(),
            env: terminal_variables(spec.terminal),
            stdin: spec.stdin,
            terminal: spec.terminal,
        };
        let permit = self
            .exec_limiter
            .for_container(id)
            .acquire_owned()
            .await
            .map_err(engine_error)?;
        let (inner, id) = (Arc::clone(&self.inner), id.to_owned());
        let started = run_blocking(move || {
            let state = inner.containers.state(&id).map_err(engine_error)?;
            if !matches!(state, Some(State::Running { .. })) {
                return Err(ExecError::NotRunning(id));
            }
            let started = inner.containers.exec(&id, &description);
            // The blocking thread holds the permit, because the thread keeps running if the caller, such as a probe,
            // times out.
            drop(permit);
            started.map_err(|error| match error {
                StartError::Command(text) => ExecError::Command(text),
                other => engine_error(other),
            })
        });
        connect_command(started.await?, spec).map_err(engine_error)
    }
}

impl NativeRuntime {
    pub(super) async fn attach_container(
        &self,
        id: &str,
        spec: &AttachSpec,
    ) -> Result<Exec, ExecError> {
        let (inner, id, spec) = (Arc::clone(&self.inner), id.to_owned(), *spec);
        let attached = run_blocking(move || {
            let state = inner.containers.state(&id).map_err(engine_error)?;
            if !matches!(state, Some(State::Running { .. })) {
                return Err(ExecError::NotRunning(id));
            }
            let closes_stdin = spec.stdin && spec.stdin_once;
            inner
                .containers
                .attach(&id, closes_stdin)
                .map_err(engine_error)
        });
        let attached = attached.await?;
        let stdin = attached.stdin.filter(|_| spec.stdin);
        let terminal = stdin.as_ref().filter(|_| spec.terminal);
        let terminal = terminal
            .map(OwnedFd::try_clone)
            .transpose()
            .map_err(engine_error)?;
        let command_io = CommandIo {
            stdin: stdin.map(async_writer).transpose().map_err(engine_error)?,
            stdout: attached
                .stdout
                .map(async_reader)
                .transpose()
                .map_err(engine_error)?,
            stderr: attached
                .stderr
                .map(async_reader)
                .transpose()
                .map_err(engine_error)?,
            resize: terminal.map(resizer),
        };
        Ok(command_io.connect_until_eof())
    }

    pub(super) async fn dial(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError> {
        let (inner, id) = (Arc::clone(&self.inner), sandbox_id.to_owned());
        let connection = run_blocking(move || {
            let sandbox = inner.containers.sandbox(&id).map_err(engine_error)?;
            let sandbox = sandbox.ok_or(ExecError::NotRunning(id))?;
            let namespace = sandbox.network();
            dial(namespace.as_deref(), port)
        });
        exec_from_socket(connection.await?)
    }
}

/// Connects to `localhost` in a network namespace. `None` means the namespace of this process. This function blocks.
#[expect(
    clippy::disallowed_types,
    reason = "no simulation has network namespaces"
)]
pub(in crate::env) fn dial(
    namespace: Option<&Path>,
    port: u16,
) -> Result<std::net::TcpStream, ExecError> {
    let namespace = namespace.unwrap_or(Path::new("/proc/self/ns/net"));
    let connection = kagero_containers::connect(namespace, port);
    connection.map_err(|error| ExecError::Unreachable(format!("localhost:{port}: {error}")))
}

#[expect(
    clippy::disallowed_types,
    reason = "no simulation has network namespaces"
)]
pub(in crate::env) fn exec_from_socket(stream: std::net::TcpStream) -> Result<Exec, ExecError> {
    tcp::from_std(stream)
        .map(exec_from_stream)
        .map_err(engine_error)
}

fn async_reader(file: OwnedFd) -> io::Result<Box<dyn AsyncRead + Unpin>> {
    let async_reader = pipe::Receiver::from_owned_fd_unchecked(non_blocking(file)?)?;
    Ok(Box::new(async_reader))
}

fn async_writer(file: OwnedFd) -> io::Result<Box<dyn AsyncWrite + Unpin>> {
    let async_writer = pipe::Sender::from_owned_fd_unchecked(non_blocking(file)?)?;
    Ok(Box::new(async_writer))
}

/// The environment variables for a terminal, as containerd sets them.
fn terminal_variables(has_terminal: bool) -> Vec<(String, String)> {
    let term = has_terminal.then(|| ("TERM".to_owned(), "xterm".to_owned()));
    term.into_iter().collect()
}

/// Connects a started command's input and output to a client.
fn connect_command(mut command: kagero_containers::Exec, spec: &ExecSpec) -> io::Result<Exec> {
    let terminal = command.stdout.as_ref().filter(|_| spec.terminal);
    let terminal = terminal.map(OwnedFd::try_clone).transpose()?;
    let stdin = command.stdin.take().filter(|_| spec.stdin);
    let command_io = CommandIo {
        stdin: stdin.map(async_writer).transpose()?,
        stdout: command.stdout.take().map(async_reader).transpose()?,
        stderr: command.stderr.take().map(async_reader).transpose()?,
        resize: terminal.map(resizer),
    };
    // The exit file descriptor is not a pipe. `pipe::Receiver` is only used to wait until it becomes readable.
    let exit_watcher =
        pipe::Receiver::from_owned_fd_unchecked(command.exit_fd().map_err(io::Error::other)?)?;
    let mut command = KillOnDrop(Some(command));
    Ok(command_io.connect(async move {
        exit_watcher.readable().await.map_err(engine_error)?;
        command.wait()
    }))
}

/// Returns a function that changes the terminal's size.
pub(in crate::env) fn resizer(terminal: OwnedFd) -> Box<dyn Fn(TerminalSize)> {
    // An error means that the command has ended.
    Box::new(move |size| drop(resize(&terminal, size.rows, size.columns)))
}

/// Kills the command when dropped. The kill runs on a blocking thread, because it waits until the command has exited.
struct KillOnDrop(Option<kagero_containers::Exec>);

impl KillOnDrop {
    fn wait(&mut self) -> Result<i32, ExecError> {
        let command = self.0.as_mut();
        command.map_or(Ok(0), |command| command.wait().map_err(engine_error))
    }
}

impl Drop for KillOnDrop {
    #[expect(clippy::disallowed_methods, reason = "no simulation has containers")]
    fn drop(&mut self) {
        let command = self.0.take();
        tokio::task::spawn_blocking(move || drop(command));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_starts_are_limited_for_each_pod_separately() {
        let exec_limiter = ExecLimiter::default();
        // A container's id has the form `POD_UID.NAME.ATTEMPT`.
        let try_acquire = |container: &str| {
            exec_limiter
                .for_container(container)
                .try_acquire_owned()
                .ok()
        };
        let permits: Vec<_> = (0..9)
            .filter_map(|n| try_acquire(&format!("a.c{n}.0")))
            .collect();
        assert_eq!(permits.len(), STARTS_PER_POD_MAX);
        assert!(try_acquire("b.c0.0").is_some());
        drop(permits);
        assert!(try_acquire("a.c0.0").is_some());
        assert_eq!(
            exec_limiter.0.borrow().len(),
            1,
            "idle pods should be removed"
        );
    }
}
