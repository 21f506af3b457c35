//! Kubernetes' channels, which carry several streams over one WebSocket. Each message begins with its channel's number.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use kagero_interfaces::network::BoxStream;
use tokio::io::{ReadHalf, WriteHalf};

use super::websocket::{self, Incoming};

/// The subprotocol whose messages are bytes.
pub(super) const V4: &str = "v4.channel.k8s.io";
/// Like [`V4`], for browsers: a message is text, with the channel as a digit and the data in base64.
pub(super) const V4_BASE64: &str = "v4.base64.channel.k8s.io";
/// The first version in base64.
pub(super) const V1_BASE64: &str = "base64.channel.k8s.io";

/// Divides a connection that speaks `protocol` into its two directions.
pub(super) fn split(stream: BoxStream, protocol: &str) -> (Reader, Writer) {
    let (read, write) = tokio::io::split(stream);
    let is_base64 = [V4_BASE64, V1_BASE64].contains(&protocol);
    let reader = Reader {
        frames: websocket::Reader::new(read),
        is_base64,
        channel: None,
        undecoded: Vec::new(),
    };
    let frames = websocket::Writer::new(write);
    (reader, Writer { frames, is_base64 })
}

/// What a client has sent.
#[derive(Debug, PartialEq)]
pub(super) enum Received {
    /// A piece of a message. It may be empty.
    Data {
        channel: u8,
        bytes: Bytes,
        is_last: bool,
    },
    /// A ping, whose content the pong must repeat.
    Ping(Bytes),
}

/// Reads a client's messages in pieces.
pub(super) struct Reader {
    frames: websocket::Reader<ReadHalf<BoxStream>>,
    is_base64: bool,
    /// The channel of the message that has begun.
    channel: Option<u8>,
    /// The characters of a group of four that the previous piece has left incomplete.
    undecoded: Vec<u8>,
}

impl Reader {
    /// The next piece or ping; `None` if the client has closed the connection.
    pub(super) async fn next(&mut self) -> io::Result<Option<Received>> {
        loop {
            let (mut bytes, is_last) = match self.frames.next().await? {
                Some(Incoming::Piece { bytes, is_last, .. }) => (bytes, is_last),
                Some(Incoming::Ping(ping)) => return Ok(Some(Received::Ping(ping))),
                None => return Ok(None),
            };
            let mut channel = match self.channel {
                Some(channel) => channel,
                None if bytes.is_empty() => continue,
                None => bytes.get_u8(),
            };
            self.channel = (!is_last).then_some(channel);
            if self.is_base64 {
                channel = channel.wrapping_sub(b'0');
                bytes = self.decode(&bytes, is_last)?;
            }
            return Ok(Some(Received::Data {
                channel,
                bytes,
                is_last,
            }));
        }
    }

    fn decode(&mut self, piece: &[u8], is_last: bool) -> io::Result<Bytes> {
        // Some encoders break their lines.
        self.undecoded
            .extend(piece.iter().filter(|it| !matches!(it, b'\r' | b'\n')));
        let length = self.undecoded.len();
        let end = if is_last { length } else { length - length % 4 };
        let decoded = STANDARD.decode(self.undecoded.drain(..end));
        decoded.map(Bytes::from).map_err(|error| {
            let why = format!("a message must be a channel's digit and data in base64: {error}");
            io::Error::new(io::ErrorKind::InvalidData, why)
        })
    }
}

/// Writes to a client.
pub(super) struct Writer {
    /// For pongs, and to close the connection.
    pub(super) frames: websocket::Writer<WriteHalf<BoxStream>>,
    is_base64: bool,
}

impl Writer {
    /// Sends a message on a channel.
    pub(super) async fn send(&mut self, channel: u8, bytes: &[u8]) -> io::Result<()> {
        if !self.is_base64 {
            return self.frames.send_on_channel(channel, bytes).await;
        }
        let mut text = String::from(char::from(channel.wrapping_add(b'0')));
        STANDARD.encode_string(bytes, &mut text);
        self.frames.send_text(&text).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[actix::test]
    async fn base64_is_decoded_wherever_a_message_is_divided() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let (mut reader, mut writer) = split(Box::new(server), V4_BASE64);
        let frame = |first_byte: u8, text: &[u8]| {
            [&[first_byte, 0x80 + text.len() as u8, 0, 0, 0, 0], text].concat()
        };
        let message = b"4aGVs\r\nbG8=";
        for at in 0..=message.len() {
            // A text frame, and a last frame that continues it.
            let frames = [frame(0x01, &message[..at]), frame(0x80, &message[at..])];
            client.write_all(&frames.concat()).await.unwrap();
            let (mut whole, mut has_ended) = (Vec::new(), false);
            while !has_ended {
                let Some(Received::Data {
                    channel: 4,
                    bytes,
                    is_last,
                }) = reader.next().await.unwrap()
                else {
                    panic!("divided at {at}")
                };
                whole.extend(bytes);
                has_ended = is_last;
            }
            assert_eq!(whole, b"hello");
        }
        writer.send(1, b"hello\n").await.unwrap();
        let mut sent = [0; 11];
        client.read_exact(&mut sent).await.unwrap();
        assert_eq!(&sent, b"\x81\x091aGVsbG8K");
        client.write_all(&frame(0x81, b"0a?")).await.unwrap();
        assert_eq!(
            reader.next().await.unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }
}
