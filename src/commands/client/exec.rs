//! A command in a container: a WebSocket (RFC 6455) with Kubernetes' channels.

use std::io;

use base64::Engine;
use bytes::{Buf, BytesMut};
use kagero_transport::entropy::Entropy;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::client::{Client, ClientError};

const READ_BYTES: usize = 32 << 10;
/// A node's frames are much shorter.
const FRAME_BYTES_MAX: usize = 4 << 20;
/// So that the length of each sent frame fits into two bytes.
const PIECE_BYTES: usize = 60 << 10;
const FINAL_BINARY: u8 = 0x82;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;
const MASKED: u8 = 0x80;
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// What to run, and where.
pub struct Exec<'a> {
    /// The pod's path in the API.
    pub pod_path: &'a str,
    /// The container's name.
    pub container: &'a str,
    /// The program and its arguments.
    pub command: &'a [String],
    /// Whether the command gets a standard input.
    pub has_input: bool,
    /// Whether it gets a terminal, which merges its two outputs.
    pub has_terminal: bool,
}

impl Exec<'_> {
    /// Starts the command.
    pub async fn open(&self, client: &Client) -> Result<(Reader, Writer), ClientError> {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("container", self.container)
            .append_pair("stdin", &self.has_input.to_string())
            .append_pair("tty", &self.has_terminal.to_string())
            .extend_pairs([("stdout", "true"), ("stderr", "true")])
            .extend_pairs(self.command.iter().map(|word| ("command", word)))
            .finish();
        let entropy = Entropy::from_system();
        let key = base64::prelude::BASE64_STANDARD.encode(entropy.bytes::<16>());
        let headers = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", &key),
            ("sec-websocket-protocol", "v5.channel.k8s.io"),
        ];
        let path = format!("{}/exec?{query}", self.pod_path);
        let (read, write) = tokio::io::split(client.upgrade(&path, &headers).await?);
        let reader = Reader {
            stream: Box::new(read),
            frames: BytesMut::new(),
        };
        let stream = Box::new(write);
        Ok((reader, Writer { stream, entropy }))
    }
}

/// What the node sends.
pub enum Output {
    /// A piece of the standard output.
    Stdout(BytesMut),
    /// A piece of the standard error.
    Stderr(BytesMut),
    /// The API's member lives. That says nothing about the command.
    Heartbeat,
    /// The command's exit code, or why it has none.
    Ended(Result<i32, String>),
}

/// The receiving half.
pub struct Reader {
    stream: Box<dyn AsyncRead + Unpin>,
    frames: BytesMut,
}

impl Reader {
    /// Loses nothing if it is cancelled.
    pub async fn next(&mut self) -> io::Result<Output> {
        let (kind, mut payload) = loop {
            if let Some(frame) = take_frame(&mut self.frames) {
                break frame;
            }
            if self.frames.len() > FRAME_BYTES_MAX {
                return Err(io::Error::other("a frame is too long"));
            }
            self.frames.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.frames).await? == 0 {
                return Err(io::Error::other("the connection was closed"));
            }
        };
        match (kind, payload.try_get_u8()) {
            (FINAL_BINARY, Ok(STDOUT)) => Ok(Output::Stdout(payload)),
            (FINAL_BINARY, Ok(STDERR)) => Ok(Output::Stderr(payload)),
            (FINAL_BINARY, Ok(STATUS)) => Ok(Output::Ended(exit_code(&payload))),
            (PING | PONG, _) => Ok(Output::Heartbeat),
            _ => Err(io::Error::other(format!(
                "the stream ended with a frame of kind {kind:#x}"
            ))),
        }
    }
}

fn exit_code(status: &[u8]) -> Result<i32, String> {
    let status: Value = serde_json::from_slice(status).unwrap_or_default();
    if status["status"] == "Success" {
        return Ok(0);
    }
    let code = status["details"]["causes"][0]["message"].as_str();
    let code = code.filter(|_| status["reason"] == "NonZeroExitCode");
    code.and_then(|code| code.parse().ok()).ok_or_else(|| {
        let message = status["message"].as_str();
        message.unwrap_or("the node ended the stream").to_owned()
    })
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

/// The sending half.
pub struct Writer {
    stream: Box<dyn AsyncWrite + Unpin>,
    entropy: Entropy,
}

impl Writer {
    /// Writes to the command's standard input.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send_on(STDIN, bytes).await
    }

    /// Ends the standard input.
    pub async fn close_input(&mut self) -> io::Result<()> {
        self.send_on(CLOSE, &[STDIN]).await
    }

    /// Sets the terminal's size.
    pub async fn resize(&mut self, columns: u16, rows: u16) -> io::Result<()> {
        let size = json!({"Width": columns, "Height": rows});
        self.send_on(RESIZE, size.to_string().as_bytes()).await
    }

    async fn send_on(&mut self, channel: u8, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(PIECE_BYTES) {
            let length = (piece.len() as u16 + 1).to_be_bytes();
            let mut frame = match length {
                [0, short @ ..126] => vec![FINAL_BINARY, MASKED | short],
                [high, low] => vec![FINAL_BINARY, MASKED | 0x7e, high, low],
            };
            let mask = self.entropy.bytes::<4>();
            frame.extend(mask);
            let start = frame.len();
            frame.push(channel);
            frame.extend_from_slice(piece);
            for (index, byte) in frame[start..].iter_mut().enumerate() {
                *byte ^= mask[index % 4];
            }
            self.stream.write_all(&frame).await?;
        }
        self.stream.flush().await
    }
}
