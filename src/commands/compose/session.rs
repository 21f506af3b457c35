//! Runs a command in a container, with its input and output on this machine.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures::FutureExt;
use kagero_client::client::Client;
use kagero_client::exec::{Exec, Output, Reader, Writer};
use rustix::termios::{self, OptionalActions, Termios};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Three heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// With [`PIECE_BYTES_MAX`], this bounds the memory of a transfer.
const PIECES_MAX: usize = 8;
const PIECE_BYTES_MAX: usize = 240 << 10;

/// Writes a command's standard input, on a thread of its own. After an error, the command gets no more.
pub type Input = Box<dyn FnOnce(&mut dyn Write) -> anyhow::Result<()> + Send>;

/// Starts blocking work on a thread that does not hold up the end of the process.
pub fn aside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<impl Future<Output = anyhow::Result<T>>> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    Ok(receiver.map(|result| result.context("a thread has failed")))
}

/// Returns the exit code. The standard error goes to that of this process.
pub async fn run(
    client: &Client,
    (pod_path, container): (&str, &str),
    command: &[String],
    input: Option<Input>,
    stdout: &mut dyn Write,
) -> anyhow::Result<i32> {
    let exec = Exec {
        pod_path,
        container,
        command,
        has_input: input.is_some(),
        has_terminal: false,
    };
    converse(client, &exec, input, stdout).await
}

/// Like [`run`], with the input and the output of this process, and with a terminal if both are one.
pub async fn run_interactively(
    client: &Client,
    (pod_path, container): (&str, &str),
    command: &[String],
    has_input: bool,
    may_have_terminal: bool,
) -> anyhow::Result<i32> {
    let has_terminal =
        has_input && may_have_terminal && io::stdin().is_terminal() && io::stdout().is_terminal();
    let exec = Exec {
        pod_path,
        container,
        command,
        has_input,
        has_terminal,
    };
    let _raw = has_terminal.then(RawMode::enter).transpose()?;
    let input: Input = Box::new(|to| Ok(io::copy(&mut io::stdin(), to).map(drop)?));
    converse(client, &exec, has_input.then_some(input), &mut io::stdout()).await
}

async fn converse(
    client: &Client,
    exec: &Exec<'_>,
    input: Option<Input>,
    stdout: &mut dyn Write,
) -> anyhow::Result<i32> {
    let (reader, mut writer) = exec.open(client).await?;
    let sending = async {
        if let Some(input) = input {
            send(&mut writer, input, exec.has_terminal).await?;
        }
        std::future::pending().await
    };
    tokio::select! {
        code = receive(reader, stdout) => code,
        failed = sending => failed,
    }
}

/// A write fails only when the stream ends, and the reader knows why.
async fn send(writer: &mut Writer, input: Input, has_terminal: bool) -> anyhow::Result<()> {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let ended = aside(move || input(&mut Pieces(sender)))?;
    let mut resizes = signal(SignalKind::window_change())?;
    let mut is_resized = has_terminal;
    loop {
        if std::mem::take(&mut is_resized) {
            let size = termios::tcgetwinsize(io::stdout())?;
            if writer.resize(size.ws_col, size.ws_row).await.is_err() {
                return Ok(());
            }
        }
        tokio::select! {
            _ = resizes.recv() => is_resized = has_terminal,
            piece = pieces.recv() => match piece {
                Some(piece) if writer.send(&piece).await.is_ok() => {}
                Some(_) => return Ok(()),
                None => break,
            },
        }
    }
    ended.await??;
    writer.close_input().await.or(Ok(()))
}

async fn receive(mut reader: Reader, stdout: &mut dyn Write) -> anyhow::Result<i32> {
    loop {
        let Ok(output) = timeout(SILENCE_MAX, reader.next()).await else {
            bail!("the cluster has been silent for {SILENCE_MAX:?}");
        };
        match output.context("the command's stream has ended early")? {
            Output::Stdout(bytes) => stdout.write_all(&bytes).and_then(|()| stdout.flush())?,
            Output::Stderr(bytes) => io::stderr().write_all(&bytes)?,
            Output::Heartbeat => {}
            Output::Ended(ended) => return ended.map_err(|reason| anyhow!(reason)),
        }
    }
}

struct Pieces(mpsc::Sender<Vec<u8>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES_MAX)];
        let sent = self.0.blocking_send(piece.to_vec());
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes each key on at once. It holds the terminal's earlier settings.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> io::Result<Self> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
