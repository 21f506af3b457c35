//! The server side of WebSocket framing (RFC 6455), for streaming bytes. Long messages are delivered in pieces, so a
//! client cannot make the node buffer much. Extensions are not supported.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};

/// The longest piece of a message, in bytes.
const PIECE_BYTES_MAX: usize = 16 << 10;
/// The longest header of a server's frame, in bytes.
const HEADER_BYTES_MAX: usize = 10;
/// The longest payload of a control frame, in bytes (RFC 6455, 5.5).
const CONTROL_BYTES_MAX: u64 = 125;

// The opcodes of frames.
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
/// The flag that marks the last frame of a message.
const FIN: u8 = 0x80;
/// The flag in a frame's second byte that marks a masked payload. Clients must mask all frames.
const MASKED: u8 = 0x80;
/// The bits of a frame's first byte that hold the opcode.
const OPCODE_BITS: u8 = 0x0f;
/// The bit that is set in the opcodes of all control frames.
const CONTROL_BIT: u8 = 0x08;
/// The status code for "normal closure".
const CLOSE_NORMAL: u16 = 1_000;

/// A piece of data or a ping from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    /// A piece of a message. Text is treated like bytes.
    Piece {
        /// At most 16 KiB.
        bytes: Bytes,
        /// Whether this is the first piece of its message.
        is_first: bool,
        /// Whether this is the last piece of its message.
        is_last: bool,
    },
    /// A ping. The server must answer with a pong that has the same content.
    Ping(Bytes),
}

/// The frame that is being read.
#[derive(Debug, Default)]
struct Frame {
    /// The flag [`FIN`] and the opcode.
    first_byte: u8,
    mask: [u8; 4],
    /// How many bytes of the payload were already returned to the caller.
    consumed_bytes: u64,
    length: u64,
}

/// Reads a client's frames.
pub struct Reader<R> {
    stream: R,
    buffer: BytesMut,
    frame: Option<Frame>,
    /// Whether the next piece of data is the first piece of a message.
    is_at_message_start: bool,
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// `stream` must be at the start of a frame.
    pub fn new(stream: R) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
            frame: None,
            is_at_message_start: true,
        }
    }

    /// The next piece; `None` if the client has closed the connection. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Option<Incoming>> {
        loop {
            if self.frame.is_none() {
                self.frame = self.parse_header()?;
            }
            if let Some(frame) = self.frame.take() {
                match frame.first_byte & OPCODE_BITS {
                    CONTINUATION | TEXT | BINARY => {
                        if let Some(piece) = self.take_piece(frame) {
                            return Ok(Some(piece));
                        }
                    }
                    opcode if self.buffer.len() as u64 >= frame.length => {
                        let bytes = self.take_unmasked(&frame, frame.length as usize);
                        match opcode {
                            PING => return Ok(Some(Incoming::Ping(bytes))),
                            CLOSE => return Ok(None),
                            PONG => continue,
                            _ => return Err(invalid_data("an unknown WebSocket frame")),
                        }
                    }
                    // The payload of this control frame has not arrived completely.
                    _ => self.frame = Some(frame),
                }
            }
            self.buffer.reserve(PIECE_BYTES_MAX);
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Reads a frame's header, if all of it has arrived.
    fn parse_header(&mut self) -> io::Result<Option<Frame>> {
        let [first_byte, length_byte, ..] = self.buffer[..] else {
            return Ok(None);
        };
        // The values 126 and 127 mean that the real length follows in 2 or 8 bytes.
        let extra_length_bytes = match length_byte & !MASKED {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        if length_byte & MASKED == 0 {
            return Err(invalid_data("a WebSocket frame of a client is not masked"));
        }
        // The header consists of the first two bytes, the extra length bytes, and a mask of four bytes.
        if self.buffer.len() < 2 + extra_length_bytes + 4 {
            return Ok(None);
        }
        self.buffer.advance(2);
        let length = match extra_length_bytes {
            2 => self.buffer.get_u16().into(),
            8 => self.buffer.get_u64(),
            _ => u64::from(length_byte & !MASKED),
        };
        if first_byte & CONTROL_BIT != 0 && length > CONTROL_BYTES_MAX {
            return Err(invalid_data("a control frame of a WebSocket is too long"));
        }
        let mut mask = [0; 4];
        self.buffer.copy_to_slice(&mut mask);
        Ok(Some(Frame {
            first_byte,
            mask,
            consumed_bytes: 0,
            length,
        }))
    }

    /// Takes the part of a data frame that has arrived. `None` if there is nothing new.
    fn take_piece(&mut self, mut frame: Frame) -> Option<Incoming> {
        let remaining = frame.length - frame.consumed_bytes;
        let available = (self.buffer.len().min(PIECE_BYTES_MAX) as u64).min(remaining);
        if available == 0 && remaining > 0 {
            self.frame = Some(frame);
            return None;
        }
        let bytes = self.take_unmasked(&frame, available as usize);
        frame.consumed_bytes += available;
        let is_last = available == remaining && frame.first_byte & FIN != 0;
        let is_first = std::mem::replace(&mut self.is_at_message_start, is_last);
        if available < remaining {
            self.frame = Some(frame);
        }
        Some(Incoming::Piece {
            bytes,
            is_first,
            is_last,
        })
    }

    fn take_unmasked(&mut self, frame: &Frame, length: usize) -> Bytes {
        let mut bytes = self.buffer.split_to(length);
        for (index, byte) in bytes.iter_mut().enumerate() {
            *byte ^= frame.mask[(frame.consumed_bytes as usize + index) % 4];
        }
        bytes.freeze()
    }
}

/// Writes the header of a frame that is a whole message.
fn put_header(frame: &mut BytesMut, opcode: u8, length: usize) {
    frame.put_u8(FIN | opcode);
    // The values 126 and 127 mean that the real length follows in 2 or 8 bytes.
    match length {
        0..126 => frame.put_u8(length as u8),
        126..0x1_0000 => {
            frame.put_u8(126);
            frame.put_u16(length as u16);
        }
        _ => {
            frame.put_u8(127);
            frame.put_u64(length as u64);
        }
    }
}

/// Writes frames to a client.
pub(crate) struct Writer<W>(W);

impl<W: AsyncWrite + Unpin> Writer<W> {
    pub(crate) fn new(stream: W) -> Self {
        Self(stream)
    }

    /// Sends one frame, whose payload is the two `parts` joined together.
    async fn send_frame(&mut self, opcode: u8, parts: [&[u8]; 2]) -> io::Result<()> {
        let length = parts[0].len() + parts[1].len();
        let mut frame = BytesMut::with_capacity(HEADER_BYTES_MAX + length);
        put_header(&mut frame, opcode, length);
        for part in parts {
            frame.put_slice(part);
        }
        self.0.write_all(&frame).await?;
        self.0.flush().await
    }

    /// Sends a binary message.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send_frame(BINARY, [&[], bytes]).await
    }

    /// Sends a text message.
    pub(crate) async fn send_text(&mut self, text: &str) -> io::Result<()> {
        self.send_frame(TEXT, [&[], text.as_bytes()]).await
    }

    /// Sends text messages, each given in parts. Short parts are written together, and long ones are not copied.
    pub(crate) async fn send_texts(&mut self, messages: Vec<Vec<Bytes>>) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(PIECE_BYTES_MAX, &mut self.0);
        let mut header = BytesMut::with_capacity(HEADER_BYTES_MAX);
        for parts in messages {
            header.clear();
            put_header(&mut header, TEXT, parts.iter().map(Bytes::len).sum());
            out.write_all(&header).await?;
            for part in parts {
                out.write_all(&part).await?;
            }
        }
        out.flush().await
    }

    /// Sends a message whose first byte is a channel number. Kubernetes uses channels to separate stdout, stderr and
    /// other streams.
    pub(crate) async fn send_on_channel(&mut self, channel: u8, bytes: &[u8]) -> io::Result<()> {
        self.send_frame(BINARY, [&[channel], bytes]).await
    }

    /// Sends a pong, either to answer a ping or as a keep-alive.
    pub(crate) async fn pong(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send_frame(PONG, [&[], bytes]).await
    }

    /// Sends a close frame and shuts down the connection.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.send_frame(CLOSE, [&CLOSE_NORMAL.to_be_bytes(), &[]])
            .await?;
        self.0.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a masked frame, as a client sends it.
    fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4];
        let mut frame = vec![first_byte];
        match payload.len() {
            length @ 0..126 => frame.push(MASKED | length as u8),
            length @ 126..0x1_0000 => {
                frame.push(MASKED + 126);
                frame.extend((length as u16).to_be_bytes());
            }
            length => {
                frame.push(MASKED + 127);
                frame.extend((length as u64).to_be_bytes());
            }
        }
        frame.extend(mask);
        frame.extend(
            payload
                .iter()
                .enumerate()
                .map(|(index, byte)| byte ^ mask[index % 4]),
        );
        frame
    }

    /// Passes `sent` to a `Reader` in parts of `buffer_bytes` bytes, and returns everything that the reader yields.
    async fn read(sent: &[u8], buffer_bytes: usize) -> io::Result<Vec<Incoming>> {
        let (mut client, server) = tokio::io::duplex(buffer_bytes);
        let sending = async move {
            // The reader may have stopped early.
            let _ = client.write_all(sent).await;
        };
        let reading = async {
            let (mut reader, mut received) = (Reader::new(server), Vec::new());
            while let Some(incoming) = reader.next().await? {
                received.push(incoming);
            }
            Ok(received)
        };
        tokio::join!(sending, reading).1
    }

    #[actix::test]
    async fn long_messages_are_delivered_in_bounded_pieces() {
        for (buffer_bytes, length) in [(1, 300), (7, 300), (4_096, 70_000), (1 << 20, 70_000)] {
            let long_payload: Vec<u8> = (0..length).map(|n: u32| n as u8).collect();
            let sent = [
                frame(TEXT, b"he"),
                frame(FIN | PING, b"?"),
                frame(FIN | CONTINUATION, b"llo"),
                frame(FIN | BINARY, &long_payload),
                frame(FIN | BINARY, b""),
                frame(FIN | CLOSE, b""),
            ]
            .concat();
            let mut messages = vec![Vec::new()];
            for incoming in read(&sent, buffer_bytes).await.unwrap() {
                match incoming {
                    Incoming::Ping(bytes) => assert_eq!(bytes, "?"),
                    Incoming::Piece {
                        bytes,
                        is_first,
                        is_last,
                    } => {
                        assert!(bytes.len() <= PIECE_BYTES_MAX);
                        let message = messages.last_mut().unwrap();
                        assert_eq!(is_first, message.is_empty());
                        message.extend(bytes);
                        if is_last {
                            messages.push(Vec::new());
                        }
                    }
                }
            }
            // The third message is empty. The fourth entry is the buffer for a next message, which never came.
            assert_eq!(
                messages,
                [b"hello".to_vec(), long_payload.clone(), vec![], vec![]]
            );
        }
    }

    #[actix::test]
    async fn invalid_frame_ends_the_connection() {
        let unmasked = [FIN | BINARY, 1, b'x'];
        assert!(read(&unmasked, 64).await.is_err());
        assert!(read(&frame(FIN | PING, &[0; 126]), 1_024).await.is_err());
        let unknown_opcode = 0xb;
        assert!(read(&frame(FIN | unknown_opcode, b""), 64).await.is_err());
    }
}
