//! `kubectl exec` and `kubectl attach`: connects a client to a command in a container, or to the container itself.
//!
//! The protocol is Kubernetes' `v5.channel.k8s.io`: the first byte of each message is the number of a channel. Before
//! v5, a client cannot close standard input. Before v4, the exit status is plain text instead of JSON. Browsers
//! speak v1 or v4 in base64.

mod by_spdy;

use std::future::{pending, ready};
use std::io;
use std::pin::pin;
use std::time::Duration;

use actix::Recipient;
use actix_web::HttpResponse;
use bytes::Bytes;
use futures::future::{FutureExt, select};
use kagero_api::ports::open_stream_message;
use kagero_interfaces::exec::{Exec, ExecError, ExecOutput, TerminalSize};
use kagero_interfaces::network::BoxStream;
use kagero_protocol::streams::{OpenStream, StreamTarget};
use kagero_resource::Status;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::channels::{self, Reader, Received, V1_BASE64, V4, V4_BASE64, Writer};
use super::logs;
use super::upgrade::{CLOSE_TIMEOUT, HEARTBEAT_INTERVAL, UpgradeRequest, upgrade_required};
use crate::context::ask;
use crate::objects::read;
use crate::request::call::Call;
use crate::request::query::Query;

const PROTOCOLS: [&str; 7] = [
    V5,
    V4,
    V4_BASE64,
    V1_BASE64,
    "v3.channel.k8s.io",
    "v2.channel.k8s.io",
    "channel.k8s.io",
];
const V5: &str = "v5.channel.k8s.io";

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
/// Closes the channel that the next byte names (v5).
const CLOSE: u8 = 255;

/// How long a command may keep reading its input after its client has disconnected. Ansible, for example, sends a file
/// to `tar` and closes the connection at once. Kubernetes lets such a command run forever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How many pings of the client may wait for a pong. Further pings are dropped, because one pong is enough.
const PINGS_MAX: usize = 4;
/// The longest message about the terminal's size, in bytes.
const RESIZE_BYTES_MAX: usize = 256;

/// Handles a request to `…/pods/<name>/exec` or `…/attach`. Newer clients use GET, and older clients use POST.
pub(crate) async fn connect(call: Call) -> Result<HttpResponse, Status> {
    let is_attach = call.path.subresource.as_deref() == Some("attach");
    let query = call.query.clone();
    let open_message = read::extract_newest(&call, move |pod| {
        let container = logs::select_container(pod, query.text("container"))?;
        open_stream_message(pod, stream_target(&query, is_attach, container)?)
    });
    let open_message = open_message.await?;
    let upgrade_request =
        UpgradeRequest::of(call.request.headers()).ok_or_else(upgrade_required)?;
    let protocol = match upgrade_request {
        UpgradeRequest::WebSocket { .. } => upgrade_request.choose(&PROTOCOLS)?,
        UpgradeRequest::Spdy { .. } => upgrade_request.choose(&[by_spdy::PROTOCOL])?,
    };
    let options = admission_options(&call.query, &open_message.target);
    let kind = match open_message.target {
        StreamTarget::Attach { .. } => "PodAttachOptions",
        _ => "PodExecOptions",
    };
    call.admit_connect(kind, options).await?;
    // Older clients use SPDY instead of a WebSocket. They open one stream for errors, and one stream for each flag
    // below that is set. With a terminal, there is no stream for `stderr`.
    let flags = ["stdin", "stdout", "stderr", "tty"].map(|name| call.query.flag(name));
    let [_, _, stderr, tty] = flags;
    let stream_count = 1 + flags.iter().filter(|flag| **flag).count() - usize::from(stderr && tty);
    let is_spdy = matches!(upgrade_request, UpgradeRequest::Spdy { .. });
    let reservation = call.context.budget.reserve_stream()?;
    let metrics_guard = call.begin_connect();
    let stream_opener = call.context.state.streams.clone();
    let switch = call.upgrade();
    let response = switch.accept(&upgrade_request, protocol, async move |stream| {
        let _guards = (reservation, metrics_guard);
        let result = if is_spdy {
            by_spdy::serve_session(stream, stream_count, &stream_opener, open_message).await
        } else {
            serve_session(stream, protocol, &stream_opener, open_message).await
        };
        if let Err(error) = result {
            tracing::debug!(%error, "a client of a container disconnected");
        }
    });
    Ok(response)
}

fn stream_target(
    query: &Query,
    is_attach: bool,
    container: String,
) -> Result<StreamTarget, Status> {
    let (stdin, terminal) = (query.flag("stdin"), query.flag("tty"));
    if is_attach {
        return Ok(StreamTarget::Attach { container, stdin });
    }
    let command: Vec<String> = query.all("command").map(str::to_owned).collect();
    if command.is_empty() {
        let message = "you must specify at least one command for the container";
        return Err(Status::bad_request(message));
    }
    Ok(StreamTarget::Exec {
        container,
        command,
        stdin,
        terminal,
    })
}

/// The request's options, as admission webhooks receive them.
fn admission_options(query: &Query, target: &StreamTarget) -> Value {
    let mut options = json!({});
    for flag in ["stdin", "stdout", "stderr", "tty"] {
        if query.flag(flag) {
            options[flag] = true.into();
        }
    }
    if let StreamTarget::Exec { command, .. } = target {
        options["command"] = json!(command);
    }
    if let StreamTarget::Exec { container, .. } | StreamTarget::Attach { container, .. } = target {
        options["container"] = json!(container);
    }
    options
}

/// Runs a session over a WebSocket: forwards input and output, and finally sends the exit status.
async fn serve_session(
    stream: BoxStream,
    protocol: &str,
    stream_opener: &Recipient<OpenStream>,
    open_message: OpenStream,
) -> io::Result<()> {
    let (mut reader, mut writer) = channels::split(stream, protocol);
    let should_drain_input = has_piped_stdin(&open_message.target);
    // Clients wait for a first message, which shows that the connection is open.
    writer.send(STDOUT, b"").await?;
    let final_status = match ask(stream_opener, open_message).await.flatten() {
        Ok(Exec {
            stdin,
            size,
            mut output,
        }) => {
            let (pings, pending_pings) = mpsc::channel(PINGS_MAX);
            let sinks = InputSinks { stdin, size, pings };
            let mut forwarding = pin!(sinks.forward_input(&mut reader));
            tokio::select! {
                biased;
                result = send_output(&mut writer, &mut output, pending_pings) => match result {
                    Ok(result) => exit_status(&result),
                    Err(error) => {
                        if should_drain_input {
                            drain_input(output, forwarding).await;
                        }
                        return Err(error);
                    }
                },
                result = &mut forwarding => {
                    // The client may be gone already.
                    if let Err(error) = &result {
                        let status = Status::bad_request(error.to_string()).to_json();
                        let _ = send_status(&mut writer, protocol, &status).await;
                    }
                    let _ = writer.frames.close().await;
                    if should_drain_input {
                        drain_input(output, ready(())).await;
                    }
                    return result;
                }
            }
        }
        Err(status) => status.to_json(),
    };
    send_status(&mut writer, protocol, &final_status).await?;
    writer.frames.close().await?;
    let client_closed = async { while let Ok(Some(_)) = reader.next().await {} };
    // If the client does not close the connection in time, the server closes it.
    let _ = timeout(CLOSE_TIMEOUT, client_closed).await;
    Ok(())
}

/// Tells the client how the session has ended.
async fn send_status(writer: &mut Writer, protocol: &str, status: &Value) -> io::Result<()> {
    if [V5, V4, V4_BASE64].contains(&protocol) {
        writer.send(STATUS, status.to_string().as_bytes()).await?;
    } else if status["status"] != "Success" {
        let text = status["message"].as_str().unwrap_or_default();
        writer.send(STATUS, text.as_bytes()).await?;
    }
    Ok(())
}

/// Whether the target is a command with standard input, but without a terminal.
fn has_piped_stdin(target: &StreamTarget) -> bool {
    matches!(target, StreamTarget::Exec { stdin, terminal, .. } if *stdin && !terminal)
}

/// Lets a command read the input that its client sent before disconnecting. `forwarding` delivers that input. The
/// command's output is discarded.
async fn drain_input(mut output: mpsc::Receiver<ExecOutput>, forwarding: impl Future) {
    let ended =
        async { while !matches!(output.recv().await, None | Some(ExecOutput::Ended(_))) {} };
    let forwarding = forwarding.then(|_| pending::<()>());
    let _ = timeout(DRAIN_TIMEOUT, select(pin!(ended), pin!(forwarding))).await;
}

/// Converts the result of a command to a Kubernetes `Status`.
fn exit_status(result: &Result<i32, ExecError>) -> Value {
    match result {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Err(error) => Status::internal(error.to_string()).to_json(),
    }
}

/// Sends the container's output to the client until the command ends. Returns the command's result.
async fn send_output(
    writer: &mut Writer,
    output: &mut mpsc::Receiver<ExecOutput>,
    mut pings: mpsc::Receiver<Bytes>,
) -> io::Result<Result<i32, ExecError>> {
    let mut heartbeat = interval(HEARTBEAT_INTERVAL);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Some(ping) = pings.recv() => writer.frames.pong(&ping).await?,
            _ = heartbeat.tick() => writer.frames.pong(b"").await?,
            output = output.recv() => match output {
                Some(ExecOutput::Stdout(bytes)) => writer.send(STDOUT, &bytes).await?,
                Some(ExecOutput::Stderr(bytes)) => writer.send(STDERR, &bytes).await?,
                Some(ExecOutput::Ended(ended)) => return Ok(ended),
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            },
        }
    }
}

/// The destinations of a client's messages: standard input, the terminal's size, and pings to answer.
struct InputSinks {
    stdin: Option<mpsc::Sender<Bytes>>,
    size: Option<watch::Sender<TerminalSize>>,
    pings: mpsc::Sender<Bytes>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ResizeMessage {
    width: u16,
    height: u16,
}

impl InputSinks {
    /// Forwards the client's messages until it disconnects.
    async fn forward_input(mut self, reader: &mut Reader) -> io::Result<()> {
        let mut resize_message = Vec::new();
        while let Some(received) = reader.next().await? {
            let (channel, bytes, is_last) = match received {
                Received::Ping(ping) => {
                    // If the queue is full, a pong is about to be sent anyway.
                    let _ = self.pings.try_send(ping);
                    continue;
                }
                Received::Data {
                    channel,
                    bytes,
                    is_last,
                } => (channel, bytes, is_last),
            };
            match channel {
                STDIN if !bytes.is_empty() => self.write_stdin(bytes).await,
                RESIZE => {
                    resize_message
                        .extend(bytes.iter().take(RESIZE_BYTES_MAX - resize_message.len()));
                    if is_last {
                        self.resize(&std::mem::take(&mut resize_message));
                    }
                }
                CLOSE if *bytes == [STDIN] => self.stdin = None,
                // Clients should not write to the other channels; such messages are ignored.
                _ => {}
            }
        }
        Ok(())
    }

    /// Resizes the terminal. `message` looks like `{"Width": 80, "Height": 24}`.
    fn resize(&self, message: &[u8]) {
        let size = serde_json::from_slice(message).ok();
        if let (Some(ResizeMessage { width, height }), Some(sizes)) = (size, &self.size) {
            sizes.send_replace(TerminalSize {
                rows: height,
                columns: width,
            });
        }
    }

    async fn write_stdin(&mut self, bytes: Bytes) {
        if let Some(stdin) = &self.stdin
            && stdin.send(bytes).await.is_err()
        {
            // The command has closed its input. The client may still send the rest.
            self.stdin = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use actix::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::task::JoinHandle;

    use super::*;

    /// Simulates a command that reads its whole input and then sends that input to the test.
    struct FakeStreamOpener(mpsc::Sender<Vec<u8>>);

    impl Actor for FakeStreamOpener {
        type Context = Context<Self>;
    }

    impl Handler<OpenStream> for FakeStreamOpener {
        type Result = Result<Exec, Status>;

        fn handle(&mut self, _: OpenStream, _: &mut Context<Self>) -> Self::Result {
            let (stdin, mut input) = mpsc::channel::<Bytes>(16);
            let (sender, output) = mpsc::channel(1);
            let input_sender = self.0.clone();
            actix_rt::spawn(async move {
                let mut whole_input = Vec::new();
                while let Some(piece) = input.recv().await {
                    whole_input.extend_from_slice(&piece);
                    // Like a real command, this one blocks until its output is read, and ends if its output is closed.
                    for _ in 0..3 {
                        let piece = ExecOutput::Stdout(Bytes::from_static(b"..."));
                        if sender.send(piece).await.is_err() {
                            return;
                        }
                    }
                }
                let _ = input_sender.send(whole_input).await;
                let _ = sender.send(ExecOutput::Ended(Ok(0))).await;
            });
            Ok(Exec {
                stdin: Some(stdin),
                size: None,
                output,
            })
        }
    }

    /// Starts a session that runs `tar`, and sends `abab` as its input. Returns the client's end of the connection and
    /// the server's task. `buffer_bytes` is how many unread bytes the connection can buffer.
    async fn start_session(
        input_sender: mpsc::Sender<Vec<u8>>,
        buffer_bytes: usize,
    ) -> (DuplexStream, JoinHandle<std::io::Result<()>>) {
        let stream_opener = FakeStreamOpener(input_sender).start().recipient();
        let open_message = OpenStream {
            node: "n1".to_owned(),
            namespace: "default".to_owned(),
            pod: "web".to_owned(),
            uid: "1".to_owned(),
            target: StreamTarget::Exec {
                container: "web".to_owned(),
                command: vec!["tar".to_owned()],
                stdin: true,
                terminal: false,
            },
        };
        let (mut client, server) = tokio::io::duplex(buffer_bytes);
        let server_task = actix_rt::spawn(async move {
            serve_session(Box::new(server), V4, &stream_opener, open_message).await
        });
        // Two binary WebSocket frames. Each has two header bytes, a mask of four zeros, channel 0 and the data `ab`.
        let frames = [0x82, 0x83, 0, 0, 0, 0, 0, b'a', b'b'].repeat(2);
        client.write_all(&frames).await.unwrap();
        (client, server_task)
    }

    /// Ansible's `k8s_cp` behaves like this.
    #[actix::test]
    async fn a_command_reads_the_input_sent_before_its_client_disconnected() {
        let (input_sender, mut received) = mpsc::channel(1);
        let (mut client, server_task) = start_session(input_sender, 1 << 10).await;
        let close_frame = [0x88, 0x80, 0, 0, 0, 0];
        client.write_all(&close_frame).await.unwrap();
        assert_eq!(received.recv().await.as_deref(), Some(&b"abab"[..]));
        server_task.await.unwrap().unwrap();
        let mut received_frames = Vec::new();
        client.read_to_end(&mut received_frames).await.unwrap();
        assert!(
            received_frames.ends_with(&[0x88, 2, 3, 232]),
            "the last frame must be a close frame with code 1000 (normal): {received_frames:?}"
        );
    }

    #[actix::test]
    async fn a_command_keeps_reading_after_its_client_stops_taking_output() {
        let (input_sender, mut received) = mpsc::channel(1);
        // The buffer is smaller than the command's output, so some output is still unsent when the client leaves.
        let (mut client, server_task) = start_session(input_sender, 16).await;
        client.read_u8().await.unwrap(); // the first byte shows that the session has started
        drop(client);
        assert_eq!(received.recv().await.as_deref(), Some(&b"abab"[..]));
        assert!(server_task.await.unwrap().is_err());
    }
}
