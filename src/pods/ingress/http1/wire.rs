//! [`Wire`]: a connection, and the bytes that were read from it and are not used yet.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use kagero_http_client::AbruptEndAllowed;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::head::HeadError;
use crate::bodies::HEAD_BYTES_MAX;

/// The size of a new connection's read buffer, in bytes.
const BUFFER_BYTES_MIN: usize = 8 << 10;
/// The size after a read has filled the buffer. The proxy holds that much for each body that its receiver does not take.
const BUFFER_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Wire<S> {
    pub(super) stream: S,
    pub(super) input: BytesMut,
    buffer_bytes: usize,
    /// So many bytes of `input` are known to hold no whole head.
    searched_bytes: usize,
}

impl<S: AsyncRead + Unpin> Wire<S> {
    pub(super) fn new(stream: S, first_bytes: &[u8]) -> Self {
        Self {
            stream,
            input: first_bytes.into(),
            buffer_bytes: BUFFER_BYTES_MIN,
            searched_bytes: 0,
        }
    }

    /// Reads once. Returns false if the other side has closed the connection.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let missing = self.buffer_bytes.saturating_sub(self.input.len());
        self.input.reserve(missing.max(1));
        let mut stream = AbruptEndAllowed(&mut self.stream);
        let count = ready!(pin!(stream.read_buf(&mut self.input)).poll(cx))?;
        self.buffer_bytes = if self.input.len() < BUFFER_BYTES_MIN {
            BUFFER_BYTES_MIN
        } else {
            BUFFER_BYTES_MAX
        };
        Poll::Ready(Ok(count > 0))
    }

    /// Reads until `parse` has taken a head from the input.
    pub(super) fn poll_head<T>(
        &mut self,
        cx: &mut Context<'_>,
        parse: impl Fn(&mut BytesMut) -> Result<Option<T>, HeadError>,
    ) -> Poll<Result<T, HeadError>> {
        loop {
            if self.may_hold_head()
                && let Some(head) = parse(&mut self.input)?
            {
                self.searched_bytes = 0;
                return Poll::Ready(Ok(head));
            }
            self.searched_bytes = self.input.len();
            if self.input.len() >= HEAD_BYTES_MAX {
                return Poll::Ready(Err(HeadError::TooLarge));
            }
            if !ready!(self.poll_read(cx))? {
                return Poll::Ready(Err(HeadError::Closed));
            }
        }
    }

    /// Keeps a head that arrives byte by byte from being parsed again for each byte.
    fn may_hold_head(&self) -> bool {
        let ends_head = |end| match self.input[..=end] {
            [.., last, b'\r', b'\n', b'\r', b'\n']
            | [.., last, b'\r', b'\n', b'\n']
            | [.., last, b'\n', b'\r', b'\n']
            | [.., last, b'\n', b'\n'] => last != b'\n', // empty lines may precede a head
            _ => false,
        };
        match self.searched_bytes {
            0 => !self.input.is_empty(),
            searched => (searched..self.input.len()).any(ends_head),
        }
    }
}
