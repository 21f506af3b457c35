//! The handshake of a connection: each side sends one "hello" message, with a timeout.
//!
//! The connecting side sends its message first, so that the accepting side can check that message before it answers.
//! The callers define the content of the messages. This module only adds a preamble that identifies the protocol.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{BoxStream, ConnectionError, HEADER_BYTES, decode};

/// Timeout for sending or for receiving one handshake message.
pub const HELLO_MS_MAX: u64 = 2_000;

/// The maximum size of a handshake message.
pub const HELLO_BYTES_MAX: usize = 64 << 10;

/// The name and version of the protocol. These bytes cannot be mistaken for a frame header, or for the start of HTTP
/// or TLS.
const PREAMBLE: [u8; 8] = *b"\xffkagero\x02";

/// Sends a handshake message.
pub async fn write_hello<H: Serialize>(
    stream: &mut BoxStream,
    hello: &H,
) -> Result<(), ConnectionError> {
    let mut buffer = Vec::from(PREAMBLE);
    buffer.extend([0; HEADER_BYTES]);
    rmp_serde::encode::write_named(&mut buffer, hello)
        .map_err(|error| ConnectionError::Encode(error.to_string()))?;
    let body_start = PREAMBLE.len() + HEADER_BYTES;
    let bytes = check_size(buffer.len() - body_start)?;
    buffer[PREAMBLE.len()..body_start].copy_from_slice(&(bytes as u32).to_be_bytes());
    let write = async {
        stream.write_all(&buffer).await?;
        Ok(stream.flush().await?)
    };
    with_timeout(HELLO_MS_MAX, write).await
}

/// Receives a handshake message. Any bytes after the message stay in the stream.
pub async fn read_hello<H: DeserializeOwned>(stream: &mut BoxStream) -> Result<H, ConnectionError> {
    let read = async {
        let mut preamble = [0; PREAMBLE.len()];
        stream.read_exact(&mut preamble).await?;
        if preamble != PREAMBLE {
            return Err(ConnectionError::WrongProtocol);
        }
        let mut body = vec![0; check_size(stream.read_u32().await? as usize)?];
        stream.read_exact(&mut body).await?;
        decode(&body)
    };
    with_timeout(HELLO_MS_MAX, read).await
}

fn check_size(bytes: usize) -> Result<usize, ConnectionError> {
    let max = HELLO_BYTES_MAX;
    let fits = bytes <= max;
    fits.then_some(bytes)
        .ok_or(ConnectionError::TooLarge { bytes, max })
}

async fn with_timeout<T>(
    timeout_ms: u64,
    operation: impl Future<Output = Result<T, ConnectionError>>,
) -> Result<T, ConnectionError> {
    let duration = Duration::from_millis(timeout_ms);
    let timed_out = |_| Err(ConnectionError::Silent(duration));
    timeout(duration, operation).await.unwrap_or_else(timed_out)
}
