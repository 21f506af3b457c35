//! [`Outgoing`]: writes a message. Its head and as much of its body as is at hand go out in one write.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use hyper::header::{self, HeaderMap, HeaderName};
use tokio::io::AsyncWrite;

use super::head::{Framing, HEADERS_MAX, content_length, tokens};
use super::spelling::Spelling;
use crate::bodies::BodyError;

/// Most heads, and many whole messages, fit into so many bytes.
const FIRST_BUFFER_BYTES: usize = 1 << 10;
/// No more of a body is read while so many bytes wait to be written.
const WAITING_BYTES_MAX: usize = 16 << 10;
/// The most that the framing adds to a chunk, with the end of the body, in bytes.
const CHUNK_FRAMING_BYTES: usize = 32;
/// Fields that a receiver needs before the body (RFC 9110, 6.5.1).
const NEVER_TRAILERS: [HeaderName; 12] = [
    header::AUTHORIZATION,
    header::CACHE_CONTROL,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::HOST,
    header::MAX_FORWARDS,
    header::SET_COOKIE,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
];

/// Which side has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Connection(#[from] io::Error),
}

pub(super) struct Outgoing<B> {
    buffer: Vec<u8>,
    /// How much of `buffer` is written.
    written_bytes: usize,
    /// Whether `buffer` still begins with the head.
    has_head: bool,
    /// What is not in `buffer` yet. `None` after the body has ended or failed.
    body: Option<B>,
    /// A length counts down.
    framing: Framing,
    /// Only the trailers that the head announces are sent.
    trailer_names: Vec<HeaderName>,
}

/// The length of a body, if it is known. A body from HTTP/2 has it only in its header.
pub(crate) fn known_length(body: &impl Body, headers: &HeaderMap) -> Option<u64> {
    if body.is_end_stream() {
        return Some(0);
    }
    body.size_hint()
        .exact()
        .or_else(|| content_length(headers).ok()?)
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Outgoing<B> {
    /// `start` has the pieces of the lines before `headers`. `framing` replaces what `headers` say about it.
    pub(super) fn new(
        start: &[&[u8]],
        headers: &HeaderMap,
        spelling: &Spelling,
        framing: Framing,
        body: Option<B>,
    ) -> Self {
        let mut buffer = Vec::with_capacity(FIRST_BUFFER_BYTES);
        for piece in start {
            buffer.extend_from_slice(piece);
        }
        push_fields(&mut buffer, headers, Some(spelling), |name| {
            name != header::CONTENT_LENGTH && name != header::TRANSFER_ENCODING
        });
        let mut trailer_names = Vec::new();
        match framing {
            Framing::Length(length) => {
                write!(buffer, "Content-Length: {length}\r\n").expect("a Vec takes all");
            }
            Framing::Chunked => {
                buffer.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
                let names = tokens(headers, &header::TRAILER).take(HEADERS_MAX);
                let names = names.filter_map(|name| HeaderName::from_bytes(name).ok());
                trailer_names.extend(names.filter(|name| !NEVER_TRAILERS.contains(name)));
            }
            Framing::UntilClose => {}
        }
        buffer.extend_from_slice(b"\r\n");
        Self {
            buffer,
            written_bytes: 0,
            has_head: true,
            body,
            framing,
            trailer_names,
        }
    }

    /// The length of the message, if the buffer holds it from its first byte to its last.
    pub(super) fn whole_length(&self) -> Option<u64> {
        (self.has_head && self.body.is_none()).then_some(self.buffer.len() as u64)
    }

    pub(super) fn is_unsent(&self) -> bool {
        self.has_head && self.written_bytes == 0
    }

    /// Starts again from the first byte. Returns false if that is gone.
    pub(super) fn rewind(&mut self) -> bool {
        if self.has_head {
            self.written_bytes = 0;
        }
        self.has_head
    }

    /// Reads the body until it ends, or until the buffer has `bytes_max` bytes.
    pub(super) fn poll_gather(
        &mut self,
        cx: &mut Context<'_>,
        bytes_max: usize,
    ) -> Poll<Result<(), BodyError>> {
        while self.buffer.len() < bytes_max
            && let Some(body) = &mut self.body
        {
            let frame = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose();
            let is_last = body.is_end_stream();
            let pushed = frame.and_then(|frame| match frame.map(Frame::into_data) {
                Some(Ok(data)) if is_last => self.push(&data).and_then(|()| self.end(None)),
                Some(Ok(data)) => self.push(&data),
                Some(Err(frame)) => self.end(frame.trailers_ref()),
                None => self.end(None),
            });
            if pushed.is_err() {
                (self.body, self.has_head) = (None, false);
                return Poll::Ready(pushed);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the whole message. After the body has failed, another call writes what came before the failure.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<Result<(), WriteError>> {
        loop {
            let waits_for_body = self.poll_gather(cx, WAITING_BYTES_MAX)?.is_pending();
            while let rest @ [_, ..] = &self.buffer[self.written_bytes..] {
                match ready!(Pin::new(&mut *stream).poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::Error::from(io::ErrorKind::WriteZero).into())),
                    count => self.written_bytes += count,
                }
            }
            ready!(Pin::new(&mut *stream).poll_flush(cx))?;
            if self.body.is_none() {
                return Poll::Ready(Ok(()));
            }
            self.buffer.clear();
            (self.written_bytes, self.has_head) = (0, false);
            if waits_for_body {
                return Poll::Pending;
            }
        }
    }

    fn push(&mut self, data: &[u8]) -> Result<(), BodyError> {
        if data.len() >= WAITING_BYTES_MAX {
            // By itself, the buffer would double.
            self.buffer.reserve_exact(data.len() + CHUNK_FRAMING_BYTES);
        }
        match &mut self.framing {
            Framing::Length(left) => {
                let rest = left.checked_sub(data.len() as u64);
                *left = rest.ok_or(BodyError::Malformed("it is longer than announced"))?;
                self.buffer.extend_from_slice(data);
            }
            // An empty chunk would end the body.
            Framing::Chunked if data.is_empty() => {}
            Framing::Chunked => {
                write!(self.buffer, "{:x}\r\n", data.len()).expect("a Vec takes all");
                self.buffer.extend_from_slice(data);
                self.buffer.extend_from_slice(b"\r\n");
            }
            Framing::UntilClose => self.buffer.extend_from_slice(data),
        }
        Ok(())
    }

    fn end(&mut self, trailers: Option<&HeaderMap>) -> Result<(), BodyError> {
        self.body = None;
        match self.framing {
            Framing::Length(0) | Framing::UntilClose => {}
            Framing::Length(_) => return Err(BodyError::Malformed("it is cut off")),
            Framing::Chunked => {
                self.buffer.extend_from_slice(b"0\r\n");
                if let Some(trailers) = trailers {
                    push_fields(&mut self.buffer, trailers, None, |name| {
                        self.trailer_names.contains(name)
                    });
                }
                self.buffer.extend_from_slice(b"\r\n");
            }
        }
        Ok(())
    }
}

/// Without `spelling`, the names are in lower case.
fn push_fields(
    buffer: &mut Vec<u8>,
    fields: &HeaderMap,
    spelling: Option<&Spelling>,
    is_wanted: impl Fn(&HeaderName) -> bool,
) {
    for (name, value) in fields.iter().filter(|(name, _)| is_wanted(name)) {
        match spelling {
            Some(spelling) => spelling.push(buffer, name),
            None => buffer.extend_from_slice(name.as_str().as_bytes()),
        }
        buffer.extend_from_slice(b": ");
        buffer.extend_from_slice(value.as_bytes());
        buffer.extend_from_slice(b"\r\n");
    }
}
