//! Messages in the body of a request or response: a flag, a length, and protobuf.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::RecvStream;

use super::Error;

/// The longest message that is read. It is gRPC's own default.
pub(super) const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The most bytes of headers that are read at once.
pub(super) const HEAD_BYTES_MAX: u32 = 64 << 10;
pub(super) const CONTENT_TYPE: &str = "application/grpc";
const PREFIX_BYTES: usize = 5;

pub(super) fn frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0); // not compressed
    frame.put_u32(message.len() as u32);
    frame.put_slice(message);
    frame.freeze()
}

/// Cuts a body into messages.
pub(super) struct Messages {
    pub body: RecvStream,
    buffer: BytesMut,
}

impl Messages {
    pub fn new(body: RecvStream) -> Self {
        Self {
            body,
            buffer: BytesMut::new(),
        }
    }

    /// The next message, or `None` at the end of the body. Cancelling it loses nothing.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(&[flag, length @ ..]) = self.buffer.first_chunk::<PREFIX_BYTES>() {
                let length = u32::from_be_bytes(length) as usize;
                if flag != 0 {
                    return Err(Error::Nonsense(
                        "a message is compressed, or is not gRPC".to_owned(),
                    ));
                }
                if length > MESSAGE_BYTES_MAX {
                    return Err(Error::Nonsense(format!(
                        "a message has {length} bytes, and the limit is {MESSAGE_BYTES_MAX}"
                    )));
                }
                if self.buffer.len() >= PREFIX_BYTES + length {
                    self.buffer.advance(PREFIX_BYTES);
                    return Ok(Some(self.buffer.split_to(length).freeze()));
                }
            }
            match self.body.data().await.transpose()? {
                Some(piece) => {
                    self.buffer.extend_from_slice(&piece);
                    self.body.flow_control().release_capacity(piece.len())?;
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => {
                    return Err(Error::Nonsense(
                        "it ends in the middle of a message".to_owned(),
                    ));
                }
            }
        }
    }
}
