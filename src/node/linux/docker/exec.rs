//! Runs commands in containers through the Docker engine's exec API. The engine cannot kill such a command. After the
//! client has disconnected, the command keeps running until it next writes output or reads input.

use std::fs::File;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::{AttachContainerOptions, ResizeContainerTTYOptions};
use futures::{Stream, StreamExt};
use kagero_interfaces::exec::{
    AttachSpec, EXEC_PIECES_MAX, Exec, ExecError, ExecOutput, ExecSpec, TerminalSize,
    exec_from_stream, forward_stdin,
};
use kagero_interfaces::network::Network;
use kagero_interfaces::tcp::Tcp;
use tokio::io::AsyncWrite;
use tokio::sync::{mpsc, watch};

use super::errors;
use crate::native::exec::{ExecLimiter, dial, exec_from_socket};

/// How many times the engine is asked for a command's exit code. The engine closes the command's output a moment before
/// the exit code is available.
const EXIT_CODE_TRIES: u32 = 50;
/// The delay between two requests for the exit code.
const EXIT_CODE_DELAY: Duration = Duration::from_millis(20);

fn to_exec_error(error: &Error, id: &str) -> ExecError {
    // A conflict means that the container is stopped or paused.
    if errors::is_missing(error) || errors::is_conflict(error) {
        return ExecError::NotRunning(id.to_owned());
    }
    ExecError::Engine(errors::text(error))
}

/// Starts a command in the container `id`.
pub(super) async fn start(docker: &Docker, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
    let options = CreateExecOptions {
        attach_stdin: Some(spec.stdin),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(spec.terminal),
        cmd: Some(spec.command.clone()),
        ..CreateExecOptions::default()
    };
    let created = docker.create_exec(id, options).await;
    let exec_id = created.map_err(|error| to_exec_error(&error, id))?.id;
    let options = StartExecOptions {
        tty: spec.terminal,
        ..StartExecOptions::default()
    };
    let started = docker.start_exec(&exec_id, Some(options)).await;
    let StartExecResults::Attached { output, input } =
        started.map_err(|error| to_exec_error(&error, id))?
    else {
        return Err(ExecError::Engine(
            "the engine detached a command".to_owned(),
        ));
    };
    let (engine, command) = (docker.clone(), exec_id.clone());
    let resize = async move |height: u16, width: u16| {
        let options = ResizeExecOptions { height, width };
        engine.resize_exec(&command, options).await
    };
    let size_sender = spec.terminal.then(|| forward_resizes(resize));
    let (docker, id) = (docker.clone(), id.to_owned());
    let exit_status = async move { wait_for_exit_code(&docker, &exec_id, &id).await };
    Ok(bridge_streams(
        output,
        input,
        spec.stdin,
        size_sender,
        exit_status,
    ))
}

/// Attaches to the input and output of the main process of the container `id`.
pub(super) async fn attach(
    docker: &Docker,
    id: &str,
    spec: &AttachSpec,
) -> Result<Exec, ExecError> {
    let options = AttachContainerOptions {
        stream: true,
        stdin: spec.stdin,
        stdout: true,
        stderr: true,
        ..AttachContainerOptions::default()
    };
    let attached = docker.attach_container(id, Some(options)).await;
    let attached = attached.map_err(|error| to_exec_error(&error, id))?;
    let (docker, id) = (docker.clone(), id.to_owned());
    let resize = async move |rows: u16, columns: u16| {
        let (h, w) = (rows.into(), columns.into());
        let options = ResizeContainerTTYOptions { h, w };
        docker.resize_container_tty(&id, options).await
    };
    let size_sender = spec.terminal.then(|| forward_resizes(resize));
    let exit_status = std::future::ready(Ok(0));
    Ok(bridge_streams(
        attached.output,
        attached.input,
        spec.stdin,
        size_sender,
        exit_status,
    ))
}

/// Connects to a port of the pod whose pause container is `id`. The connection is returned as an [`Exec`], whose input
/// and output carry the bytes. Connects from inside the pod's network namespace if this process may enter the
/// namespace. Otherwise connects to the pod's IP address.
pub(super) async fn connect(
    docker: &Docker,
    limiter: &ExecLimiter,
    id: &str,
    port: u16,
) -> Result<Exec, ExecError> {
    let inspected = docker.inspect_container(id, None).await;
    let inspected = inspected.map_err(|error| to_exec_error(&error, id))?;
    let pid = inspected.state.and_then(|state| state.pid);
    let pid = pid.filter(|pid| *pid > 0);
    let pid = pid.ok_or_else(|| ExecError::NotRunning(id.to_owned()))?;
    let namespace = PathBuf::from(format!("/proc/{pid}/ns/net"));
    if File::open(&namespace).is_ok() {
        let connection = limiter.start(id, move || dial(Some(&namespace), port));
        return exec_from_socket(connection.await?);
    }
    let networks = inspected
        .network_settings
        .and_then(|settings| settings.networks);
    let mut networks = networks.into_iter().flatten();
    let address = networks.find_map(|(_, network)| network.ip_address.filter(|ip| !ip.is_empty()));
    let address = format!("{}:{port}", address.as_deref().unwrap_or("localhost"));
    let connection = Tcp.connect(&address).await;
    let connection =
        connection.map_err(|error| ExecError::Unreachable(format!("{address}: {error}")));
    connection.map(exec_from_stream)
}

/// Wraps the engine's input and output streams of a command in an [`Exec`]. `exit_status` fetches the exit code after
/// the output has ended.
fn bridge_streams(
    mut output: Pin<Box<dyn Stream<Item = Result<LogOutput, Error>> + Send>>,
    input: Pin<Box<dyn AsyncWrite + Send>>,
    has_stdin: bool,
    size_sender: Option<watch::Sender<TerminalSize>>,
    exit_status: impl Future<Output = Result<i32, ExecError>> + 'static,
) -> Exec {
    // Keep `input` open even without stdin. The engine would treat a closed `input` as a disconnected client.
    let (stdin, unused_input) = if has_stdin {
        (Some(forward_stdin(input)), None)
    } else {
        (None, Some(input))
    };
    let (stdin, keep_stdin_open) = stdin.unzip();
    let (sender, receiver) = mpsc::channel(EXEC_PIECES_MAX);
    kagero_interfaces::task::spawn(async move {
        let _keep_open = (unused_input, keep_stdin_open);
        let ended = loop {
            let piece = tokio::select! {
                biased;
                () = sender.closed() => return,
                piece = output.next() => piece,
            };
            let piece = match piece {
                Some(Ok(LogOutput::StdErr { message })) => ExecOutput::Stderr(message),
                Some(Ok(piece)) => ExecOutput::Stdout(piece.into_bytes()),
                Some(Err(error)) => break Err(ExecError::Engine(errors::text(&error))),
                None => break exit_status.await,
            };
            if sender.send(piece).await.is_err() {
                return;
            }
        };
        drop(sender.send(ExecOutput::Ended(ended)).await);
    });
    Exec {
        stdin,
        size: size_sender,
        output: receiver,
    }
}

/// Returns a sender for the terminal's size. Each new size is passed to `resize`, as rows and columns.
fn forward_resizes(
    resize: impl AsyncFn(u16, u16) -> Result<(), Error> + 'static,
) -> watch::Sender<TerminalSize> {
    let (sender, mut sizes) = watch::channel(TerminalSize::default());
    kagero_interfaces::task::spawn(async move {
        while sizes.changed().await.is_ok() {
            let size = *sizes.borrow_and_update();
            // An error means that the command or the container has ended.
            let _ = resize(size.rows, size.columns).await;
        }
    });
    sender
}

async fn wait_for_exit_code(docker: &Docker, exec_id: &str, id: &str) -> Result<i32, ExecError> {
    for _ in 0..EXIT_CODE_TRIES {
        let inspected = docker.inspect_exec(exec_id).await;
        let inspected = inspected.map_err(|error| to_exec_error(&error, id))?;
        if let (Some(false), Some(code)) = (inspected.running, inspected.exit_code) {
            return Ok(code as i32);
        }
        tokio::time::sleep(EXIT_CODE_DELAY).await;
    }
    let text = "the engine does not say how the command ended";
    Err(ExecError::Engine(text.to_owned()))
}
