//! Types for running commands in containers ([`ContainerRuntime::exec`](super::runtime::ContainerRuntime::exec)), and
//! the bounded channels that connect a client to such a command.
//!
//! A slow client causes backpressure: the channel fills, then the command's pipe, and then the command blocks.

use std::future::Future;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, watch};

use super::network::BoxStream;

/// Capacity of each channel, in pieces.
pub const EXEC_PIECES_MAX: usize = 16;
/// The longest piece of output, in bytes. With [`EXEC_PIECES_MAX`] a command holds at most 256 KiB.
const PIECE_BYTES_MAX: usize = 16 << 10;
/// After a command has ended, its outputs count as ended once they have been idle for this long. Background processes
/// that it started may keep them open forever.
const OUTPUT_IDLE_TIMEOUT: Duration = Duration::from_millis(500);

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
    /// The container reads the end of its input when this client closes it.
    pub stdin_once: bool,
    /// The container has a terminal.
    pub terminal: bool,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Its height.
    pub rows: u16,
    /// Its width.
    pub columns: u16,
}

/// The client's side of a running command, of an attached container, or of a connection to a pod's port.
#[derive(Debug)]
pub struct Exec {
    /// The command's standard input. Dropping it closes the input, unless the command has a terminal.
    pub stdin: Option<mpsc::Sender<Bytes>>,
    /// The terminal's size, if the command has one.
    pub size: Option<watch::Sender<TerminalSize>>,
    /// What the command writes. [`ExecOutput::Ended`] comes last. Dropping this kills the command, except under Docker,
    /// whose API cannot do that.
    pub output: mpsc::Receiver<ExecOutput>,
}

/// An event that a client receives from a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecOutput {
    /// A piece of standard output.
    Stdout(Bytes),
    /// A piece of standard error.
    Stderr(Bytes),
    /// It has ended with this exit code: 128 + signal number if a signal ended it. 0 for a connection, which has no
    /// exit code.
    Ended(Result<i32, ExecError>),
}

/// Why a command does not run in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ExecError {
    /// There is no such container, or it does not run.
    #[error("container {0} does not run")]
    NotRunning(String),
    /// The command cannot be executed. Docker reports that by the exit codes 126 and 127 instead.
    #[error("{0}")]
    Command(String),
    /// No server in the pod takes the connection.
    #[error("cannot connect to {0}")]
    Unreachable(String),
    /// This runtime cannot do that.
    #[error("{0}")]
    Unsupported(String),
    /// The container engine returned an error or does not answer.
    #[error("cannot run a command in the container: {0}")]
    Engine(String),
}

/// Wraps a connection as an [`Exec`]. It ends when the server has sent everything.
pub(super) fn of_stream(stream: BoxStream) -> Exec {
    let (read, write) = tokio::io::split(stream);
    let command_io = CommandIo {
        stdin: Some(Box::new(write)),
        stdout: Some(Box::new(read)),
        stderr: None,
        resize: None,
    };
    command_io.connect_until_eof()
}

/// The runtime's side of a running command.
pub(super) struct CommandIo {
    pub(super) stdin: Option<Box<dyn AsyncWrite + Unpin>>,
    pub(super) stdout: Option<Box<dyn AsyncRead + Unpin>>,
    pub(super) stderr: Option<Box<dyn AsyncRead + Unpin>>,
    /// Changes the terminal's size.
    pub(super) resize: Option<Box<dyn Fn(TerminalSize)>>,
}

impl CommandIo {
    /// Copies between the command and a client until the command ends or the client leaves. `ended` waits for the
    /// command's end, and kills it when dropped before.
    pub(super) fn connect(
        self,
        ended: impl Future<Output = Result<i32, ExecError>> + 'static,
    ) -> Exec {
        self.copy_until(Some(ended))
    }

    /// Copies in both directions until the outputs end or the client leaves.
    pub(super) fn connect_until_eof(self) -> Exec {
        self.copy_until(None::<std::future::Ready<_>>)
    }

    fn copy_until(
        self,
        ended: Option<impl Future<Output = Result<i32, ExecError>> + 'static>,
    ) -> Exec {
        let (sender, output) = mpsc::channel(EXEC_PIECES_MAX);
        let (end_sender, end_receiver) = watch::channel(false);
        let stdout = copy(
            self.stdout,
            ExecOutput::Stdout,
            sender.clone(),
            end_receiver.clone(),
        );
        let stderr = copy(
            self.stderr,
            ExecOutput::Stderr,
            sender.clone(),
            end_receiver,
        );
        actix_rt::spawn(async move {
            let run = async {
                let end = async {
                    let Some(ended) = ended else { return Ok(0) };
                    let ended = ended.await;
                    end_sender.send_replace(true);
                    ended
                };
                let ((), (), ended) = tokio::join!(stdout, stderr, end);
                // An error means that the client has left.
                let _ = sender.send(ExecOutput::Ended(ended)).await;
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = run => {}
            }
        });
        Exec {
            stdin: self.stdin.map(feed),
            size: self.resize.map(follow_size),
            output,
        }
    }
}

/// Writes what the client sends; closes `stdin` when the client does.
pub(super) fn feed(mut stdin: impl AsyncWrite + Unpin + 'static) -> mpsc::Sender<Bytes> {
    let (sender, mut pieces) = mpsc::channel::<Bytes>(EXEC_PIECES_MAX);
    actix_rt::spawn(async move {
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
        // It may have ended meanwhile.
        let _ = stdin.shutdown().await;
    });
    sender
}

/// Sets a terminal's size whenever the client changes it. The initial size is set before the client gets the command.
pub(super) fn follow_size(resize: Box<dyn Fn(TerminalSize)>) -> watch::Sender<TerminalSize> {
    let (sender, mut sizes) = watch::channel(TerminalSize::default());
    actix_rt::spawn(async move {
        while sizes.changed().await.is_ok() {
            let size = *sizes.borrow_and_update();
            resize(size);
        }
    });
    sender
}

/// Forwards one output until it ends, or until it has been idle for [`OUTPUT_IDLE_TIMEOUT`] after the command's end.
async fn copy(
    output: Option<Box<dyn AsyncRead + Unpin>>,
    to_output: fn(Bytes) -> ExecOutput,
    sender: mpsc::Sender<ExecOutput>,
    mut ended: watch::Receiver<bool>,
) {
    let Some(mut output) = output else { return };
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(PIECE_BYTES_MAX);
        let mut limited = (&mut output).take(PIECE_BYTES_MAX as u64);
        let idle_timeout = async {
            // An error means that the client has disconnected, so the command's end will never be signalled.
            let _ = ended.wait_for(|ended| *ended).await;
            tokio::time::sleep(OUTPUT_IDLE_TIMEOUT).await;
        };
        let read = tokio::select! {
            biased;
            read = limited.read_buf(&mut buffer) => read,
            () = idle_timeout => return,
        };
        // A terminal signals its end with a read error.
        if !matches!(read, Ok(1..))
            || sender
                .send(to_output(buffer.split().freeze()))
                .await
                .is_err()
        {
            return;
        }
    }
}
