//! Runs commands in containers. Connects the pipes and terminals from `kagero-containers` to a client's channels.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kagero_containers::{Containers, ExecDescription, StartError, State, resize};
use kagero_interfaces::exec::{
    AttachSpec, CommandIo, Exec, ExecError, ExecSpec, TerminalSize, exec_from_stream,
};
use kagero_interfaces::tcp;
use kagero_interfaces::weak_map::WeakMap;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::unix::pipe;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{NativeRuntime, run_blocking};

/// The maximum number of commands that can be starting in one pod at the same time.
///
/// A start normally takes milliseconds. But a container can suspend a command during its start, and that blocks a
/// thread for 20 seconds. With this limit, even a full node (110 pods) cannot use up all of tokio's 512 blocking
/// threads.
const STARTS_PER_POD_MAX: usize = 3;
/// The maximum number of commands that can be starting in all pods together. Each start runs a helper process, and
/// Raft's thread must still get the CPU.
const STARTS_MAX: usize = 8;
/// After this time a start no longer counts towards [`STARTS_MAX`]. So the suspended starts of 110 pods delay another
/// pod's probe by less than a second.
const SLOW_START_TIME: Duration = Duration::from_millis(20);

/// Limits how many commands start at once. To attach to a container counts as a start too.
///
/// A second limiter does the same for connections to pods' ports, so that a port that hangs does not delay probes.
pub(crate) struct ExecLimiter {
    /// One semaphore for each pod UID. It exists only while some command holds or awaits one of its permits.
    pods: WeakMap<Semaphore>,
    node: Semaphore,
}

impl Default for ExecLimiter {
    fn default() -> Self {
        Self {
            pods: WeakMap::default(),
            node: Semaphore::new(STARTS_MAX),
        }
    }
}

impl ExecLimiter {
    /// Runs `start` on a blocking thread, as soon as the limits allow another command to start in `container`.
    pub(crate) async fn start<T: Send + 'static>(
        &self,
        container: &str,
        start: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let pod_permit = self.for_container(container).acquire_owned().await;
        let pod_permit = pod_permit.expect("nothing closes a semaphore");
        let node_permit = self.node.acquire().await;
        let mut started = pin!(run_blocking(move || {
            // The blocking thread holds the permit, because the thread keeps running if the caller, such as a probe,
            // times out.
            let _permit = pod_permit;
            start()
        }));
        if let Ok(result) = timeout(SLOW_START_TIME, &mut started).await {
            return result;
        }
        drop(node_permit);
        started.await
    }

    /// The semaphore of this container's pod. A container's id begins with the UID of its pod (see `labels.rs`).
    fn for_container(&self, container: &str) -> Arc<Semaphore> {
        let pod_uid = container.split('.').next().unwrap_or_default();
        self.pods
            .get_or_create(pod_uid, || Semaphore::new(STARTS_PER_POD_MAX))
    }
}

pub(crate) fn engine_error(error: impl std::fmt::Display) -> ExecError {
    ExecError::Engine(error.to_string())
}

pub(crate) fn start_error(error: StartError) -> ExecError {
    match error {
        StartError::Command(text) => ExecError::Command(text),
        other => engine_error(other),
    }
}

/// Makes a pipe or a terminal non-blocking, so that async code can use it.
fn non_blocking(file: OwnedFd) -> io::Result<OwnedFd> {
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
        let started = self.start_in(id, move |containers, id| {
            containers.exec(id, &description).map_err(start_error)
        });
        connect_command(started.await?, spec).map_err(engine_error)
    }

    /// Runs `start` within the limits for commands, if the container runs.
    async fn start_in<T: Send + 'static>(
        &self,
        id: &str,
        start: impl FnOnce(&Containers, &str) -> Result<T, ExecError> + Send + 'static,
    ) -> Result<T, ExecError> {
        let (inner, owned_id) = (Arc::clone(&self.inner), id.to_owned());
        let start_if_running = move || match inner.containers.state(&owned_id) {
            Ok(Some(State::Running { .. })) => start(&inner.containers, &owned_id),
            Ok(_) => Err(ExecError::NotRunning(owned_id)),
            Err(error) => Err(engine_error(error)),
        };
        self.exec_limiter.start(id, start_if_running).await
    }

    pub(super) async fn attach_container(
        &self,
        id: &str,
        spec: &AttachSpec,
    ) -> Result<Exec, ExecError> {
        let closes_stdin = spec.stdin && spec.stdin_once;
        let attached = self.start_in(id, move |containers, id| {
            containers.attach(id, closes_stdin).map_err(engine_error)
        });
        let attached = attached.await?;
        let stdin = attached.stdin.filter(|_| spec.stdin);
        let terminal = stdin.as_ref().filter(|_| spec.terminal);
        let resize = terminal.map(resizer).transpose().map_err(engine_error)?;
        let command_io = command_io([stdin, attached.stdout, attached.stderr], resize);
        Ok(command_io.map_err(engine_error)?.connect_until_eof())
    }

    pub(super) async fn dial(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError> {
        let (inner, id) = (Arc::clone(&self.inner), sandbox_id.to_owned());
        let connection = self.port_limiter.start(sandbox_id, move || {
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
pub(crate) fn dial(namespace: Option<&Path>, port: u16) -> Result<std::net::TcpStream, ExecError> {
    let namespace = namespace.unwrap_or(Path::new("/proc/self/ns/net"));
    let connection = kagero_containers::connect(namespace, port);
    connection.map_err(|error| ExecError::Unreachable(format!("localhost:{port}: {error}")))
}

#[expect(
    clippy::disallowed_types,
    reason = "no simulation has network namespaces"
)]
pub(crate) fn exec_from_socket(stream: std::net::TcpStream) -> Result<Exec, ExecError> {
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
pub(crate) fn terminal_variables(has_terminal: bool) -> Vec<(String, String)> {
    let term = has_terminal.then(|| ("TERM".to_owned(), "xterm".to_owned()));
    term.into_iter().collect()
}

/// Connects a started command's input and output to a client.
pub(crate) fn connect_command(
    mut command: kagero_containers::Exec,
    spec: &ExecSpec,
) -> io::Result<Exec> {
    let terminal = command.stdout.as_ref().filter(|_| spec.terminal);
    let resize = terminal.map(resizer).transpose()?;
    let stdin = command.stdin.take().filter(|_| spec.stdin);
    let files = [stdin, command.stdout.take(), command.stderr.take()];
    let command_io = command_io(files, resize)?;
    // The exit file descriptor is not a pipe. `pipe::Receiver` is only used to wait until it becomes readable.
    let exit_watcher =
        pipe::Receiver::from_owned_fd_unchecked(command.exit_fd().map_err(io::Error::other)?)?;
    let mut command = KillOnDrop(Some(command));
    Ok(command_io.connect(async move {
        exit_watcher.readable().await.map_err(engine_error)?;
        command.wait()
    }))
}

/// A function that changes a terminal's size.
type Resizer = Box<dyn Fn(TerminalSize)>;

fn resizer(terminal: &OwnedFd) -> io::Result<Resizer> {
    let terminal = terminal.try_clone()?;
    // An error means that the command has ended.
    let set_size = move |size: TerminalSize| drop(resize(&terminal, size.rows, size.columns));
    Ok(Box::new(set_size))
}

fn command_io(files: [Option<OwnedFd>; 3], resize: Option<Resizer>) -> io::Result<CommandIo> {
    let [stdin, stdout, stderr] = files;
    Ok(CommandIo {
        stdin: stdin.map(async_writer).transpose()?,
        stdout: stdout.map(async_reader).transpose()?,
        stderr: stderr.map(async_reader).transpose()?,
        resize,
    })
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
        // A runtime that is shutting down has no threads left. The command is then killed on this thread.
        if tokio::runtime::Handle::try_current().is_ok() {
            tokio::task::spawn_blocking(move || drop(command));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[actix::test]
    async fn starts_in_all_pods_share_a_limit_that_slow_starts_do_not_use_up() {
        let exec_limiter = ExecLimiter::default();
        let permits = exec_limiter
            .node
            .try_acquire_many(STARTS_MAX as u32)
            .unwrap();
        let refused = timeout(2 * SLOW_START_TIME, exec_limiter.start("a.c.0", || ()));
        assert!(refused.await.is_err());
        drop(permits);

        // Each of these starts ends only when all of them have begun.
        let ids: Vec<String> = (0..=STARTS_MAX).map(|pod| format!("{pod}.c.0")).collect();
        let barrier = Arc::new(std::sync::Barrier::new(ids.len()));
        let starts = ids.iter().map(|id| {
            let barrier = Arc::clone(&barrier);
            exec_limiter.start(id, move || barrier.wait())
        });
        join_all(starts).await;
    }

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
    }
}
