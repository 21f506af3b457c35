//! Types for running commands in containers (`ContainerRuntime::exec`), and
//! the bounded channels that connect a client to such a command.
//!
//! A slow client causes backpressure: first the channel fills up, then the command's pipe fills up, and then the
//! command blocks.

use std::future::Future;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot, watch};

use super::network::BoxStream;

/// The capacity of each channel, as a number of pieces (chunks of bytes). A stream copies about this many pieces in one
/// pass over the ready tasks, and a node may have a thousand streams.
pub const EXEC_PIECES_MAX: usize = 2;
/// The longest piece of output, in bytes. A full channel of [`EXEC_PIECES_MAX`] pieces holds at most 32 KiB.
const PIECE_BYTES_MAX: usize = 16 << 10;
/// After a command has exited, its stdout and stderr are closed once they have been idle for this long. Waiting for
/// EOF is not enough, because the command's background processes may keep the pipes open forever.
const OUTPUT_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// After a command's output has ended or its [`Exec`] was dropped, it has this long to read the last queued pieces of input.
const INPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A command for a container. It gets the container's user, groups, rights, limits, directory and environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecSpec {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether the command reads the client's input; otherwise its input is empty.
    pub stdin: bool,
    /// Whether the command has a terminal, which merges standard error into standard output.
    pub terminal: bool,
}

/// How a client attaches to a container's own input and output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttachSpec {
    /// The client writes to the container's input.
    pub stdin: bool,
    /// When this client closes its input, the container's stdin is closed too.
    pub stdin_once: bool,
    /// The container has a terminal.
    pub terminal: bool,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// The height.
    pub rows: u16,
    /// The width.
    pub columns: u16,
}

/// The client's side of a running command, of an attached container, or of a connection to a pod's port.
#[derive(Debug)]
pub struct Exec {
    /// The command's standard input. Dropping the sender closes the input, unless the command has a terminal.
    pub stdin: Option<mpsc::Sender<Bytes>>,
    /// Sets the terminal's size; `None` if the command has no terminal.
    pub size: Option<watch::Sender<TerminalSize>>,
    /// The command's output. The last event is [`ExecOutput::Ended`]. Dropping the receiver kills the command, except
    /// under Docker, whose API cannot kill commands.
    pub output: mpsc::Receiver<ExecOutput>,
}

/// An event that a client receives from a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecOutput {
    /// A piece of standard output.
    Stdout(Bytes),
    /// A piece of standard error.
    Stderr(Bytes),
    /// The command has ended with this exit code, or has failed with this error. If a signal ended the command, the
    /// code is 128 + the signal's number. For a connection to a port, the code is always 0.
    Ended(Result<i32, ExecError>),
}

/// Why running a command, attaching or connecting to a port has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ExecError {
    /// The container does not exist or is not running.
    #[error("container {0} does not run")]
    NotRunning(String),
    /// The command cannot be executed. Under Docker, such a command gets the exit code 126 or 127 instead of this
    /// error.
    #[error("{0}")]
    Command(String),
    /// No server in the pod accepts the connection.
    #[error("cannot connect to {0}")]
    Unreachable(String),
    /// The runtime does not support the requested operation.
    #[error("{0}")]
    Unsupported(String),
    /// The container engine returned an error or does not answer.
    #[error("cannot run a command in the container: {0}")]
    Engine(String),
}

/// Wraps a connection to a pod's port as an [`Exec`]. The `Exec` ends when the server closes its side of the
/// connection, and with an error if the connection breaks.
pub fn exec_from_stream(stream: BoxStream) -> Exec {
    let (read, write) = tokio::io::split(stream);
    let command_io = CommandIo {
        stdin: Some(Box::new(write)),
        stdout: Some(Box::new(read)),
        stderr: None,
        resize: None,
    };
    command_io.copy_until(None::<std::future::Ready<_>>, ReadError::Breaks)
}

/// What it means if a command's output cannot be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadError {
    /// A terminal reports its end as an error.
    Ends,
    Breaks,
}

/// The runtime's side of a running command.
pub struct CommandIo {
    /// The command's standard input.
    pub stdin: Option<Box<dyn AsyncWrite + Unpin>>,
    /// Its standard output.
    pub stdout: Option<Box<dyn AsyncRead + Unpin>>,
    /// Its standard error.
    pub stderr: Option<Box<dyn AsyncRead + Unpin>>,
    /// Changes the terminal's size.
    pub resize: Option<Box<dyn Fn(TerminalSize)>>,
}

impl CommandIo {
    /// Copies data between the command and a client until the command exits or the client disconnects. The future
    /// `exit` must wait for the command's exit. Dropping that future earlier must kill the command.
    pub fn connect(self, exit: impl Future<Output = Result<i32, ExecError>> + 'static) -> Exec {
        self.copy_until(Some(exit), ReadError::Ends)
    }

    /// Copies data in both directions until stdout and stderr reach EOF, or the client disconnects.
    pub fn connect_until_eof(self) -> Exec {
        self.copy_until(None::<std::future::Ready<_>>, ReadError::Ends)
    }

    fn copy_until(
        self,
        exit: Option<impl Future<Output = Result<i32, ExecError>> + 'static>,
        read_error: ReadError,
    ) -> Exec {
        let (sender, output) = mpsc::channel(EXEC_PIECES_MAX);
        let (exited_sender, exited_receiver) = watch::channel(false);
        let stdout = forward_output(
            self.stdout,
            ExecOutput::Stdout,
            sender.clone(),
            exited_receiver.clone(),
        );
        let stderr = forward_output(
            self.stderr,
            ExecOutput::Stderr,
            sender.clone(),
            exited_receiver,
        );
        let (stdin, keep_stdin_open) = self.stdin.map(forward_stdin).unzip();
        crate::task::spawn(async move {
            let _keep_stdin_open = keep_stdin_open;
            let run_to_end = async {
                let wait_for_exit = async {
                    let Some(exit) = exit else { return Ok(0) };
                    let exit_code = exit.await;
                    exited_sender.send_replace(true);
                    exit_code
                };
                let (stdout, stderr, exit_code) = tokio::join!(stdout, stderr, wait_for_exit);
                let exit_code = match stdout.and(stderr) {
                    Err(error) if read_error == ReadError::Breaks => Err(ExecError::Unreachable(
                        format!("the pod's port any longer: {error}"),
                    )),
                    _ => exit_code,
                };
                // An error means that the client has disconnected.
                let _ = sender.send(ExecOutput::Ended(exit_code)).await;
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = run_to_end => {}
            }
        });
        Exec {
            stdin,
            size: self.resize.map(forward_resizes),
            output,
        }
    }
}

/// Forwards the client's input to `stdin`. Closes `stdin` when the client drops the returned sender.
///
/// The command may never read that input. So `stdin` is also closed [`INPUT_DRAIN_TIMEOUT`] after the second result,
/// a guard, is dropped. Keep the guard for as long as the output is forwarded.
pub fn forward_stdin(
    mut stdin: impl AsyncWrite + Unpin + 'static,
) -> (mpsc::Sender<Bytes>, oneshot::Receiver<()>) {
    let (sender, mut pieces) = mpsc::channel::<Bytes>(EXEC_PIECES_MAX);
    let (mut guard_sender, guard) = oneshot::channel();
    let give_up = async move {
        guard_sender.closed().await;
        tokio::time::sleep(INPUT_DRAIN_TIMEOUT).await;
    };
    let copy = async move {
        while let Some(piece) = pieces.recv().await {
            let written = async {
                stdin.write_all(&piece).await?;
                stdin.flush().await
            };
            let written: io::Result<()> = written.await;
            if written.is_err() {
                // The command does not read any more.
                return;
            }
        }
        // An error means that the command has already exited.
        let _ = stdin.shutdown().await;
    };
    crate::task::spawn(async move {
        tokio::select! {
            biased;
            () = copy => {}
            () = give_up => {}
        }
    });
    (sender, guard)
}

/// Sets a terminal's size whenever the client changes it. The initial size must already be set.
pub(super) fn forward_resizes(resize: Box<dyn Fn(TerminalSize)>) -> watch::Sender<TerminalSize> {
    let (sender, mut sizes) = watch::channel(TerminalSize::default());
    crate::task::spawn(async move {
        while sizes.changed().await.is_ok() {
            let size = *sizes.borrow_and_update();
            resize(size);
        }
    });
    sender
}

/// Forwards stdout or stderr to the client. Stops at EOF, or when the command has exited and the output has been idle
/// for [`OUTPUT_IDLE_TIMEOUT`].
async fn forward_output(
    output: Option<Box<dyn AsyncRead + Unpin>>,
    to_event: fn(Bytes) -> ExecOutput,
    sender: mpsc::Sender<ExecOutput>,
    mut has_exited: watch::Receiver<bool>,
) -> io::Result<()> {
    let Some(mut output) = output else {
        return Ok(());
    };
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(PIECE_BYTES_MAX);
        let mut limited_output = (&mut output).take(PIECE_BYTES_MAX as u64);
        let idle_timeout = async {
            // An error means that the client has disconnected, so the command's end will never be signalled.
            let _ = has_exited.wait_for(|has_exited| *has_exited).await;
            tokio::time::sleep(OUTPUT_IDLE_TIMEOUT).await;
        };
        let read = tokio::select! {
            biased;
            read = limited_output.read_buf(&mut buffer) => read,
            () = idle_timeout => return Ok(()),
        };
        if read? == 0
            || sender
                .send(to_event(buffer.split().freeze()))
                .await
                .is_err()
        {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix::test]
    async fn a_connection_that_is_reset_ends_with_an_error() {
        let reset = io::Error::from(io::ErrorKind::ConnectionReset);
        let pieces = futures::stream::iter([Ok(Bytes::from("half")), Err(reset)]);
        let stream = tokio::io::join(tokio_util::io::StreamReader::new(pieces), tokio::io::sink());
        let mut output = exec_from_stream(Box::new(stream)).output;
        assert!(matches!(output.recv().await, Some(ExecOutput::Stdout(_))));
        assert!(matches!(
            output.recv().await,
            Some(ExecOutput::Ended(Err(_)))
        ));
    }

    /// Regression test: each client that left unread input behind kept a task and an open file.
    #[actix::test]
    async fn unread_input_is_dropped_soon_after_its_client_has_gone() {
        tokio::time::pause();
        let (stream, mut pod) = tokio::io::duplex(1);
        let exec = exec_from_stream(Box::new(stream));
        let stdin = exec.stdin.unwrap();
        stdin.send(Bytes::from("abc")).await.unwrap();
        tokio::time::sleep(INPUT_DRAIN_TIMEOUT * 2).await;
        assert!(!stdin.is_closed(), "the client is still there");
        drop((stdin, exec.output));
        tokio::time::sleep(INPUT_DRAIN_TIMEOUT * 2).await;
        let mut input = String::new();
        pod.read_to_string(&mut input).await.unwrap();
        assert_eq!(input, "a");
    }
}
