//! [`Channel`]: the protocol's framing on the socket between a slot and its parent.

use std::io;

use bytes::BytesMut;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::RELAY_BYTES;
use crate::protocol::{decode, encode};

pub struct Channel {
    stream: UnixStream,
    buffer: BytesMut,
}

impl Channel {
    pub fn new(stream: std::os::unix::net::UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self {
            stream: UnixStream::from_std(stream)?,
            buffer: BytesMut::new(),
        })
    }

    pub async fn send(&mut self, message: impl Serialize) -> io::Result<()> {
        let mut bytes = Vec::new();
        encode(&message, &mut bytes);
        drop(message);
        self.stream.write_all(&bytes).await
    }

    pub async fn next<T: DeserializeOwned>(&mut self) -> anyhow::Result<Option<T>> {
        let message = receive(&mut self.stream, &mut self.buffer).await;
        // Otherwise each slot would keep the memory of its largest message.
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        message
    }
}

/// The next message; `None` if the other side is gone. Cancel-safe.
pub async fn receive<T: DeserializeOwned>(
    reader: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
) -> anyhow::Result<Option<T>> {
    loop {
        if let Some(message) = decode(buffer)? {
            return Ok(Some(message));
        }
        buffer.reserve(RELAY_BYTES);
        // A process that was killed resets its socket.
        if let Ok(0) | Err(_) = reader.read_buf(buffer).await {
            return Ok(None);
        }
    }
}
