//! The handshake of a connection: each side sends one "hello" message, with a timeout.
//!
//! The connecting side sends its message first, so that the accepting side can check that message before it answers.
//! The callers define the content of the messages. This module only adds a preamble that identifies the protocol.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::versions::refuse_version;
use super::{BoxStream, ConnectionError, HEADER_BYTES, decode};

/// Timeout for sending or for receiving one handshake message.
pub const HELLO_MS_MAX: u64 = 2_000;

/// The maximum size of a handshake message.
pub const HELLO_BYTES_MAX: usize = 64 << 10;

/// The name of the protocol, with which the preamble begins. These bytes cannot be mistaken for the length of a frame,
/// or for the start of HTTP or TLS.
pub(crate) const MAGIC: [u8; 7] = *b"\xffkagero";
/// The version of the protocol, which is the last byte of the preamble.
pub(super) const VERSION: u8 = 2;
const PREAMBLE_BYTES: usize = MAGIC.len() + 1;

/// Sends a handshake message.
pub async fn write_hello<H: Serialize>(
    stream: &mut BoxStream,
    hello: &H,
) -> Result<(), ConnectionError> {
    write_hello_as(VERSION, stream, hello).await
}

/// Like [`write_hello`], but the preamble names this `version`.
pub(super) async fn write_hello_as<H: Serialize>(
    version: u8,
    stream: &mut BoxStream,
    hello: &H,
) -> Result<(), ConnectionError> {
    let mut buffer = Vec::from(MAGIC);
    buffer.push(version);
    buffer.extend([0; HEADER_BYTES]);
    rmp_serde::encode::write_named(&mut buffer, hello)
        .map_err(|error| ConnectionError::Encode(error.to_string()))?;
    let body_start = PREAMBLE_BYTES + HEADER_BYTES;
    let bytes = check_size(buffer.len() - body_start)?;
    buffer[PREAMBLE_BYTES..body_start].copy_from_slice(&(bytes as u32).to_be_bytes());
    let write = async {
        stream.write_all(&buffer).await?;
        Ok(stream.flush().await?)
    };
    with_timeout(HELLO_MS_MAX, write).await
}

/// Receives a handshake message. Any bytes after the message stay in the stream.
pub async fn read_hello<H: DeserializeOwned>(stream: &mut BoxStream) -> Result<H, ConnectionError> {
    let read = async {
        let first_byte = stream.read_u8().await?;
        check_preamble(first_byte, stream).await?;
        read_body(stream).await
    };
    with_timeout(HELLO_MS_MAX, read).await
}

/// Reads the rest of a preamble that began with `first_byte`. A node of another version is sent a refusal.
pub(crate) async fn check_preamble(
    first_byte: u8,
    stream: &mut BoxStream,
) -> Result<(), ConnectionError> {
    let mut preamble = [first_byte; PREAMBLE_BYTES];
    stream.read_exact(&mut preamble[1..]).await?;
    match preamble {
        [name @ .., _] if name != MAGIC => Err(ConnectionError::WrongProtocol),
        [.., VERSION] => Ok(()),
        [.., version] => Err(refuse_version(stream, version).await),
    }
}

/// Reads the part of a handshake message that follows the preamble.
pub(super) async fn read_body<H: DeserializeOwned>(
    stream: &mut BoxStream,
) -> Result<H, ConnectionError> {
    let mut body = vec![0; check_size(stream.read_u32().await? as usize)?];
    stream.read_exact(&mut body).await?;
    decode(&body)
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
