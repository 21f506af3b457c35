//! An `exec` stream to a runner: a WebSocket (RFC 6455) with Kubernetes' channels, whose standard input and output
//! carry the messages.

use std::fmt::Write;
use std::time::Duration;

use base64::Engine;
use bytes::{Buf, BytesMut};
use kagero_client::client::Client;
use kagero_io::entropy::Entropy;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

use crate::protocol::{Report, decode};

/// Many heartbeats, because a runner gets the processor only after the applications.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 32 << 10;
/// A node's frames are much shorter.
const FRAME_BYTES_MAX: usize = 4 << 20;
/// So that the length of each sent frame fits into two bytes.
const PIECE_BYTES: usize = 60 << 10;
const FINAL_BINARY: u8 = 0x82;
const MASKED: u8 = 0x80;
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;

/// Why a stream to a runner has ended.
#[derive(Debug)]
pub enum Loss {
    /// The network, a node or the pod has gone.
    Cut(String),
    /// The node says that the runner has ended, and the runner did not announce that.
    Died(String),
    /// The runner says that it cannot work.
    Broken(String),
    /// The run cannot go on.
    Fatal(anyhow::Error),
}

fn cut(reason: impl ToString) -> Loss {
    Loss::Cut(reason.to_string())
}

/// `command` must need no escaping in a URL.
pub async fn open(
    client: &Client,
    pod_path: &str,
    command: &[String],
) -> Result<(Reader, Writer), Loss> {
    let mut path = format!("{pod_path}/exec?container=runner&stdin=true&stdout=true&stderr=true");
    for word in command {
        write!(path, "&command={word}").expect("a string takes any text");
    }
    let entropy = Entropy::from_system();
    let key = base64::prelude::BASE64_STANDARD.encode(entropy.bytes::<16>());
    let headers = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", &key),
        ("sec-websocket-protocol", "v5.channel.k8s.io"),
    ];
    let (read, write) = tokio::io::split(client.upgrade(&path, &headers).await.map_err(cut)?);
    let reader = Reader {
        stream: Box::new(read),
        frames: BytesMut::new(),
        messages: BytesMut::new(),
        complaint: String::new(),
    };
    Ok((
        reader,
        Writer {
            stream: Box::new(write),
            entropy,
        },
    ))
}

pub struct Reader {
    stream: Box<dyn AsyncRead + Unpin>,
    frames: BytesMut,
    messages: BytesMut,
    /// The last text on the relay's standard error.
    complaint: String,
}

impl Reader {
    pub async fn next(&mut self) -> Result<Report, Loss> {
        let mut deadline = Instant::now() + SILENCE_MAX;
        loop {
            if let Some(report) = decode(&mut self.messages).map_err(cut)? {
                return Ok(report);
            }
            let Some((kind, payload)) = take_frame(&mut self.frames) else {
                self.read_more(deadline).await?;
                continue;
            };
            match (kind, &payload[..]) {
                (FINAL_BINARY, [STDOUT, bytes @ ..]) => {
                    self.messages.extend_from_slice(bytes);
                    deadline = Instant::now() + SILENCE_MAX;
                }
                (FINAL_BINARY, [STDERR, text @ ..]) => {
                    self.complaint = String::from_utf8_lossy(text).into_owned();
                }
                (FINAL_BINARY, [STATUS, status @ ..]) => return Err(self.loss(status)),
                // The node's own heartbeats say nothing about the runner.
                (0x89 | 0x8a, _) => {}
                _ => {
                    return Err(cut(format!(
                        "the stream ended with a frame of kind {kind:#x}"
                    )));
                }
            }
        }
    }

    async fn read_more(&mut self, deadline: Instant) -> Result<(), Loss> {
        if self.frames.len() > FRAME_BYTES_MAX {
            return Err(cut("a frame is too long"));
        }
        self.frames.reserve(READ_BYTES);
        match timeout_at(deadline, self.stream.read_buf(&mut self.frames)).await {
            Err(_) => Err(cut(format!("no sign of life for {SILENCE_MAX:?}"))),
            Ok(Ok(0)) => Err(cut("the connection was closed")),
            Ok(read) => read.map(drop).map_err(cut),
        }
    }

    fn loss(&self, status: &[u8]) -> Loss {
        let status: Value = serde_json::from_slice(status).unwrap_or_default();
        if status["status"] == "Success" || status["reason"] == "NonZeroExitCode" {
            return Loss::Died(format!("its process ended. {}", self.complaint));
        }
        cut(status["message"]
            .as_str()
            .unwrap_or("the node ended the stream"))
    }
}

/// The first byte and the payload of the first frame, if all of it has arrived. A server does not mask.
fn take_frame(buffer: &mut BytesMut) -> Option<(u8, BytesMut)> {
    let mut rest = &buffer[..];
    let kind = rest.try_get_u8().ok()?;
    let length = match rest.try_get_u8().ok()? {
        126 => rest.try_get_u16().ok()?.into(),
        127 => rest.try_get_u64().ok()? as usize,
        length => length.into(),
    };
    rest.get(..length)?;
    buffer.advance(buffer.len() - rest.len());
    Some((kind, buffer.split_to(length)))
}

pub struct Writer {
    stream: Box<dyn AsyncWrite + Unpin>,
    entropy: Entropy,
}

impl Writer {
    /// Sends encoded messages.
    pub async fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        for piece in bytes.chunks(PIECE_BYTES) {
            let length = (piece.len() as u16 + 1).to_be_bytes();
            let mut frame = match length {
                [0, short @ ..126] => vec![FINAL_BINARY, MASKED | short],
                [high, low] => vec![FINAL_BINARY, MASKED | 0x7e, high, low],
            };
            let mask = self.entropy.bytes::<4>();
            frame.extend(mask);
            let start = frame.len();
            frame.push(STDIN);
            frame.extend_from_slice(piece);
            for (index, byte) in frame[start..].iter_mut().enumerate() {
                *byte ^= mask[index % 4];
            }
            self.stream.write_all(&frame).await?;
        }
        self.stream.flush().await
    }
}
