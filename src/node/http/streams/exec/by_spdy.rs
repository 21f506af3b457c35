//! `exec` and `attach` for kubectl before version 1.31. Such a client opens one SPDY stream for each channel and names
//! the channel in a header.

use std::future::ready;
use std::io;
use std::pin::pin;
use std::time::Duration;

use actix::Recipient;
use bytes::{Buf, Bytes};
use kagero_interfaces::exec::{Exec, ExecError, ExecOutput};
use kagero_interfaces::network::BoxStream;
use kagero_protocol::streams::OpenStream;
use serde_json::Value;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{CLOSE_TIMEOUT, InputSinks, PINGS_MAX, drain_input, exit_status, has_piped_stdin};
use crate::context::ask;
use crate::streams::spdy::{Frame, Reader, Writer};

/// The only SPDY subprotocol that reports the exit status as JSON. kubectl has offered it since 2016.
pub(super) const PROTOCOL: &str = "v4.channel.k8s.io";
/// How long a client may take to open its streams (the kubelet's `DefaultStreamCreationTimeout`).
const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The ids of the streams that a client opens, one for each value of the header `streamtype`. A stream that the client
/// does not need is `None`.
#[derive(Clone, Copy, Debug, Default)]
struct StreamIds {
    error: Option<u32>,
    stdin: Option<u32>,
    stdout: Option<u32>,
    stderr: Option<u32>,
    resize: Option<u32>,
}

impl StreamIds {
    /// Waits until the client has opened `stream_count` streams.
    async fn accept(
        reader: &mut Reader<ReadHalf<BoxStream>>,
        writer: &mut Writer<WriteHalf<BoxStream>>,
        stream_count: usize,
    ) -> io::Result<Self> {
        let mut streams = Self::default();
        let mut opened_count = 0;
        while opened_count < stream_count {
            match reader.next().await? {
                Some(Frame::Open { stream, headers }) => {
                    let kind = headers.get("streamtype").map(String::as_str);
                    let slot = match kind.unwrap_or_default() {
                        "error" => &mut streams.error,
                        "stdin" => &mut streams.stdin,
                        "stdout" => &mut streams.stdout,
                        "stderr" => &mut streams.stderr,
                        "resize" => &mut streams.resize,
                        other => {
                            let text = format!("an unknown stream {other:?}");
                            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                        }
                    };
                    *slot = Some(stream);
                    opened_count += 1;
                    writer.reply(stream).await?;
                }
                Some(Frame::Ping(id)) => writer.pong(id).await?,
                Some(_) => {}
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
        Ok(streams)
    }

    fn iter(&self) -> impl Iterator<Item = u32> {
        let all = [
            self.stdin,
            self.stdout,
            self.stderr,
            self.resize,
            self.error,
        ];
        all.into_iter().flatten()
    }
}

/// Runs a session over SPDY: forwards input and output, and finally sends the exit status on the error stream.
pub(super) async fn serve_session(
    stream: BoxStream,
    stream_count: usize,
    stream_opener: &Recipient<OpenStream>,
    open_message: OpenStream,
) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    let (mut reader, mut writer) = (Reader::new(read), Writer::new(write));
    let accept_streams = StreamIds::accept(&mut reader, &mut writer, stream_count);
    let streams = timeout(STREAM_CREATION_TIMEOUT, accept_streams).await??;
    // A command with piped input may finish reading that input after the client has disconnected.
    let should_drain_input = has_piped_stdin(&open_message.target);
    let final_status: Value = match ask(stream_opener, open_message).await.flatten() {
        Ok(Exec {
            stdin,
            size,
            mut output,
        }) => {
            let (pings, pending_pings) = mpsc::channel(PINGS_MAX);
            let sinks = InputSinks { stdin, size, pings };
            let mut forwarding = pin!(forward_input(&mut reader, streams, sinks));
            tokio::select! {
                biased;
                result = send_output(&mut writer, streams, &mut output, pending_pings) => match result {
                    Ok(result) => exit_status(&result),
                    Err(error) => {
                        if should_drain_input {
                            drain_input(output, forwarding).await;
                        }
                        return Err(error);
                    }
                },
                result = &mut forwarding => {
                    if should_drain_input {
                        drain_input(output, ready(())).await;
                    }
                    return result;
                }
            }
        }
        Err(status) => status.to_json(),
    };
    if let Some(error_stream) = streams.error {
        let (text, is_last) = (final_status.to_string(), false);
        writer
            .send_data(error_stream, text.as_bytes(), is_last)
            .await?;
    }
    for stream in streams.iter() {
        let is_last = true;
        writer.send_data(stream, b"", is_last).await?;
    }
    let client_closed = async { while let Ok(Some(_)) = reader.next().await {} };
    // If the client does not close the connection in time, the server closes it.
    let _ = timeout(CLOSE_TIMEOUT, client_closed).await;
    Ok(())
}

async fn send_output(
    writer: &mut Writer<WriteHalf<BoxStream>>,
    streams: StreamIds,
    output: &mut mpsc::Receiver<ExecOutput>,
    mut pings: mpsc::Receiver<Bytes>,
) -> io::Result<Result<i32, ExecError>> {
    loop {
        let (stream, bytes) = tokio::select! {
            biased;
            Some(mut ping) = pings.recv() => {
                writer.pong(ping.get_u32()).await?;
                continue;
            }
            output = output.recv() => match output {
                Some(ExecOutput::Stdout(bytes)) => (streams.stdout, bytes),
                Some(ExecOutput::Stderr(bytes)) => (streams.stderr, bytes),
                Some(ExecOutput::Ended(ended)) => return Ok(ended),
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            },
        };
        if let Some(stream) = stream {
            let is_last = false;
            writer.send_data(stream, &bytes, is_last).await?;
        }
    }
}

/// Forwards the client's messages until it disconnects.
async fn forward_input(
    reader: &mut Reader<ReadHalf<BoxStream>>,
    streams: StreamIds,
    mut sinks: InputSinks,
) -> io::Result<()> {
    while let Some(frame) = reader.next().await? {
        match frame {
            Frame::Ping(id) => {
                // If the queue is full, a pong is about to be sent anyway.
                let _ = sinks
                    .pings
                    .try_send(Bytes::copy_from_slice(&id.to_be_bytes()));
            }
            Frame::Data {
                stream,
                bytes,
                is_last,
            } if Some(stream) == streams.stdin => {
                if !bytes.is_empty() {
                    sinks.write_stdin(bytes).await;
                }
                if is_last {
                    sinks.stdin = None;
                }
            }
            Frame::Data { stream, bytes, .. } if Some(stream) == streams.resize => {
                sinks.resize(&bytes);
            }
            _ => {}
        }
    }
    Ok(())
}
