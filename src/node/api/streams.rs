//! Connects a client to a command, a container or a port in a pod: the node that received the API request (the
//! *dialler*) relays between the client and the pod's node (the *listener*).
//!
//! Both nodes keep reading from their connection even while the client or the pod is slow, because a connection counts
//! as dead if a node stops reading. Flow control limits how much each node buffers (`wire/protocol/streams.rs`).

use std::collections::VecDeque;

use actix::prelude::*;
use bytes::Bytes;
use kagero_interfaces::exec::{EXEC_PIECES_MAX, Exec, ExecError, ExecOutput, TerminalSize};
use kagero_interfaces::frames::{Inbox, Outbox};
use kagero_protocol::errors::stopping;
use kagero_protocol::streams::{ConnectStream, FromPod, OpenStream, STREAM_CHUNKS_MAX, ToPod};
use kagero_protocol::wire::{FromDialler, FromListener};
use kagero_replica::cancellation::Cancellable;
use kagero_resource::Status;
use kagero_resource::cache::sleep::WAKE_TIME_MAX;
use tokio::sync::{mpsc, watch};

use super::logs::{PodConnector, unreachable_error, why_broken};

/// How long the pod's node may take to wake the pod, and to connect to it.
const OPEN_TIMEOUT_MS: u64 = WAKE_TIME_MAX.as_millis() as u64 + 20_000;

impl Handler<OpenStream> for PodConnector {
    type Result = Cancellable<Result<Exec, Status>>;

    fn handle(&mut self, open: OpenStream, _: &mut Self::Context) -> Self::Result {
        let (connector, node) = (self.clone(), open.node.clone());
        Cancellable::new(async move {
            let request = FromDialler::Stream(ToPod::Open(open));
            let ((outbox, inbox), first_frame) =
                connector.open(&node, request, OPEN_TIMEOUT_MS).await?;
            match first_frame {
                Some(Ok(FromListener::Stream(FromPod::Opened { stdin, terminal }))) => {
                    Ok(start_relay(outbox, inbox, stdin, terminal))
                }
                Some(Ok(FromListener::Stream(FromPod::Refused(status)))) => Err(status),
                other => Err(unreachable_error(&node, why_broken(other))),
            }
        })
    }
}

/// Starts relaying over a connection to the pod's node, and returns the channels for the client.
fn start_relay(
    outbox: Outbox<FromDialler>,
    inbox: Inbox<FromListener>,
    has_stdin: bool,
    has_terminal: bool,
) -> Exec {
    let (stdin, inputs) = mpsc::channel(EXEC_PIECES_MAX);
    let (size, size_changes) = watch::channel(TerminalSize::default());
    let (outputs, output) = mpsc::channel(EXEC_PIECES_MAX);
    let client_end = ClientEnd {
        inputs: has_stdin.then_some(inputs),
        size_changes: has_terminal.then_some(size_changes),
        outputs,
    };
    kagero_interfaces::task::spawn(client_end.relay_until_end(outbox, inbox));
    Exec {
        stdin: has_stdin.then_some(stdin),
        size: has_terminal.then_some(size),
        output,
    }
}

/// The relay's ends of the channels to and from the client.
struct ClientEnd {
    inputs: Option<mpsc::Receiver<Bytes>>,
    size_changes: Option<watch::Receiver<TerminalSize>>,
    outputs: mpsc::Sender<ExecOutput>,
}

/// Receives the next chunk, or `None` at the end. Waits forever if there is no channel.
async fn next_chunk(chunks: &mut Option<mpsc::Receiver<Bytes>>) -> Option<Bytes> {
    match chunks {
        Some(chunks) => chunks.recv().await,
        None => std::future::pending().await,
    }
}

async fn next_size(
    size_changes: &mut Option<watch::Receiver<TerminalSize>>,
) -> Option<TerminalSize> {
    let Some(size_changes) = size_changes else {
        return std::future::pending().await;
    };
    size_changes.changed().await.ok()?;
    Some(*size_changes.borrow_and_update())
}

impl ClientEnd {
    /// Relays chunks in both directions until the stream ends or the client disconnects. If a frame cannot be sent, the
    /// connection is broken, and the next read from the inbox reports that.
    async fn relay_until_end(
        mut self,
        outbox: Outbox<FromDialler>,
        mut inbox: Inbox<FromListener>,
    ) {
        let mut queued_chunks: VecDeque<ExecOutput> = VecDeque::new();
        // The number of input chunks that may still be sent without an acknowledgement (`InputAck`).
        let mut credits = STREAM_CHUNKS_MAX;
        let mut has_ended = false;
        while !has_ended || !queued_chunks.is_empty() {
            tokio::select! {
                biased;
                () = self.outputs.closed() => return,
                Ok(permit) = self.outputs.reserve(), if !queued_chunks.is_empty() => {
                    permit.send(queued_chunks.pop_front().expect("the queue is not empty"));
                    drop(outbox.send(&FromDialler::Stream(ToPod::OutputAck(1))));
                }
                frame = inbox.next(), if !has_ended => match frame {
                    Some(Ok(FromListener::Stream(FromPod::InputAck(count)))) => credits += count,
                    Some(Ok(FromListener::Stream(FromPod::Output(output))))
                        if queued_chunks.len() < STREAM_CHUNKS_MAX =>
                    {
                        has_ended = matches!(output, ExecOutput::Ended(_));
                        queued_chunks.push_back(output);
                    }
                    other => {
                        let reason = why_broken(other);
                        let text = format!("the connection to the pod's node broke off: {reason}");
                        queued_chunks.push_back(ExecOutput::Ended(Err(ExecError::Engine(text))));
                        has_ended = true;
                    }
                },
                chunk = next_chunk(&mut self.inputs), if credits > 0 && !has_ended => {
                    let frame = if let Some(chunk) = chunk {
                        credits -= 1;
                        ToPod::Input(chunk)
                    } else {
                        self.inputs = None;
                        ToPod::InputEnded
                    };
                    drop(outbox.send(&FromDialler::Stream(frame)));
                }
                size = next_size(&mut self.size_changes), if !has_ended => match size {
                    Some(size) => drop(outbox.send(&FromDialler::Stream(ToPod::Size(size)))),
                    None => self.size_changes = None,
                },
            }
        }
    }
}

/// Runs on the pod's node: connects to the pod, and relays until the stream ends or the client disconnects.
pub async fn serve_stream(
    agent: Recipient<ConnectStream>,
    open: OpenStream,
    outbox: &Outbox<FromListener>,
    inbox: &mut Inbox<FromDialler>,
) {
    let pod = format!("{}/{}", open.namespace, open.pod);
    let opened = tokio::select! {
        biased;
        // The client's node sends nothing before the stream is open, so any input means that it has disconnected.
        _ = inbox.next() => return tracing::debug!(pod, "a client disconnected before its stream was open"),
        opened = agent.send(ConnectStream(open)) => opened,
    };
    let last_frame = match opened.unwrap_or_else(|_| Err(stopping())) {
        Ok(exec) => match PodEnd::new(exec).relay_until_end(outbox, inbox).await {
            Some(ended) => FromPod::Output(ended),
            None => return tracing::debug!(pod, "a client disconnected"),
        },
        Err(status) => FromPod::Refused(status),
    };
    if let Err(error) = outbox
        .send_when_ready(&FromListener::Stream(last_frame))
        .await
    {
        tracing::debug!(pod, %error, "a client disconnected");
    }
}

/// The relay on the pod's node. `exec` holds the channels to and from the pod.
struct PodEnd {
    exec: Exec,
    /// Input that the pod has not read yet.
    queued_chunks: VecDeque<Bytes>,
    /// Whether the client has closed its input.
    has_input_ended: bool,
}

impl PodEnd {
    fn new(exec: Exec) -> Self {
        Self {
            exec,
            queued_chunks: VecDeque::new(),
            has_input_ended: false,
        }
    }

    /// Relays until the stream ends, and returns how it ended. Returns `None` if the client has disconnected.
    async fn relay_until_end(
        mut self,
        outbox: &Outbox<FromListener>,
        inbox: &mut Inbox<FromDialler>,
    ) -> Option<ExecOutput> {
        let send = |frame: FromPod| outbox.send(&FromListener::Stream(frame)).ok();
        send(FromPod::Opened {
            stdin: self.exec.stdin.is_some(),
            terminal: self.exec.size.is_some(),
        })?;
        // The number of output chunks that may still be sent without an acknowledgement (`OutputAck`).
        let mut credits = STREAM_CHUNKS_MAX;
        loop {
            if self.has_input_ended && self.queued_chunks.is_empty() {
                self.exec.stdin = None;
            }
            let stdin = self.exec.stdin.clone();
            let has_input = !self.queued_chunks.is_empty();
            tokio::select! {
                biased;
                frame = inbox.next() => match frame {
                    Some(Ok(FromDialler::Stream(frame))) => {
                        self.on_frame(frame, &mut credits)?;
                    }
                    _ => return None,
                },
                is_written = write_next_chunk(stdin, &mut self.queued_chunks), if has_input => {
                    if !is_written {
                        // The command has closed its input. The client is not notified, and may still send more input.
                        self.exec.stdin = None;
                    }
                    send(FromPod::InputAck(1))?;
                }
                output = self.exec.output.recv(), if credits > 0 => match output {
                    Some(ended @ ExecOutput::Ended(_)) => return Some(ended),
                    Some(output) => {
                        credits -= 1;
                        send(FromPod::Output(output))?;
                    }
                    None => {
                        let text = "the container runtime did not report an exit status".to_owned();
                        return Some(ExecOutput::Ended(Err(ExecError::Engine(text))));
                    }
                },
            }
        }
    }

    /// Handles a frame from the client's node. Returns `None` if that node breaks the protocol: it exceeds the flow
    /// control limit, or opens the stream a second time.
    fn on_frame(&mut self, frame: ToPod, credits: &mut usize) -> Option<()> {
        match frame {
            ToPod::Input(chunk) if self.queued_chunks.len() < STREAM_CHUNKS_MAX => {
                self.queued_chunks.push_back(chunk);
            }
            ToPod::InputEnded => self.has_input_ended = true,
            ToPod::Size(size) => {
                if let Some(size_sender) = &self.exec.size {
                    size_sender.send_replace(size);
                }
            }
            ToPod::OutputAck(count) => *credits += count,
            ToPod::Input(_) | ToPod::Open(_) => return None,
        }
        Some(())
    }
}

/// Writes the first queued chunk to `stdin`. If `stdin` is closed, drops the chunk and returns false.
async fn write_next_chunk(
    stdin: Option<mpsc::Sender<Bytes>>,
    queued_chunks: &mut VecDeque<Bytes>,
) -> bool {
    let permit = match &stdin {
        Some(stdin) => stdin.reserve().await.ok(),
        None => None,
    };
    let both = permit.zip(queued_chunks.pop_front());
    both.map(|(permit, chunk)| permit.send(chunk)).is_some()
}

#[cfg(test)]
mod tests;
