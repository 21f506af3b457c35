//! [`Decoder`]: reads a body, and removes its framing.

use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use hyper::body::{Frame, SizeHint};
use tokio::io::AsyncRead;

use super::head::{Framing, HEADERS_MAX, HeadText, parse_number};
use super::wire::Wire;
use crate::bodies::{BodyError, BoxedBody, text_body};

/// The maximum size of a body's chunk extensions and trailers together, in bytes. No limit of a route counts them.
const METADATA_BYTES_MAX: usize = 32 << 10;
/// The longest line that holds only the size of a chunk: 16 digits and CRLF.
const SIZE_LINE_BYTES_MAX: usize = 18;
/// Smaller parts of a body are copied, so that they do not keep a whole read buffer in memory.
const SHARED_BYTES_MIN: usize = 4 << 10;

pub(super) struct Decoder {
    next: Next,
    metadata_bytes_left: usize,
    /// So many bytes of the input are known to hold no end of a line.
    searched_bytes: usize,
    trailers: Vec<u8>,
}

/// What the decoder expects. The numbers are bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Rest(u64),
    AllUntilClose,
    ChunkSize,
    Chunk(u64),
    Trailer,
}

/// Takes a body from `input` if all of it is there.
pub(super) fn take_whole_body(input: &mut BytesMut, framing: Framing) -> Option<BoxedBody> {
    match framing {
        Framing::Length(0) => Some(BoxedBody::default()),
        Framing::Length(length) if length <= input.len() as u64 => {
            Some(text_body(take(input, length)))
        }
        _ => None,
    }
}

fn take(input: &mut BytesMut, bytes_max: u64) -> Bytes {
    let count = bytes_max.min(input.len() as u64) as usize;
    if count >= SHARED_BYTES_MIN {
        return input.split_to(count).freeze();
    }
    let copy = Bytes::copy_from_slice(&input[..count]);
    input.advance(count);
    copy
}

impl Decoder {
    pub(super) fn new(framing: Framing) -> Self {
        Self {
            next: match framing {
                Framing::Length(length) => Next::Rest(length),
                Framing::Chunked => Next::ChunkSize,
                Framing::UntilClose => Next::AllUntilClose,
            },
            metadata_bytes_left: METADATA_BYTES_MAX,
            searched_bytes: 0,
            trailers: Vec::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next == Next::Rest(0)
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        match self.next {
            Next::Rest(length) => SizeHint::with_exact(length),
            _ => SizeHint::new(),
        }
    }

    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        wire: &mut Wire<impl AsyncRead + Unpin>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            let frame = self.decode(&mut wire.input)?;
            if frame.is_some() || self.is_done() {
                return Poll::Ready(frame.map(Ok));
            }
            if !ready!(wire.poll_read(cx))? {
                if self.next != Next::AllUntilClose {
                    return Poll::Ready(Some(Err(BodyError::Malformed("it is cut off"))));
                }
                self.next = Next::Rest(0);
            }
        }
    }

    /// Returns `None` at the end of the body, and if it needs more input.
    fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame<Bytes>>, BodyError> {
        while !input.is_empty() {
            match &mut self.next {
                Next::Rest(0) => break,
                Next::ChunkSize | Next::Chunk(0) | Next::Trailer => {
                    let Some(length) = self.line_length(input)? else {
                        break;
                    };
                    let trailers = self.on_line(&input[..length])?;
                    input.advance(length);
                    if trailers.is_some() {
                        return Ok(trailers);
                    }
                }
                Next::Rest(left) | Next::Chunk(left) => {
                    let data = take(input, *left);
                    *left -= data.len() as u64;
                    return Ok(Some(Frame::data(data)));
                }
                Next::AllUntilClose => return Ok(Some(Frame::data(take(input, u64::MAX)))),
            }
        }
        Ok(None)
    }

    /// The length of the first line with its end. `None` if it is not complete.
    fn line_length(&mut self, input: &[u8]) -> Result<Option<usize>, BodyError> {
        let end = (self.searched_bytes..input.len()).find(|index| input[*index] == b'\n');
        let length = end.map(|end| end + 1);
        let free_bytes = if self.next == Next::Trailer {
            0
        } else {
            SIZE_LINE_BYTES_MAX
        };
        let counted = length.unwrap_or(input.len()).saturating_sub(free_bytes);
        let left = self.metadata_bytes_left.checked_sub(counted);
        let left = left.ok_or(BodyError::Malformed(
            "its chunk extensions or trailers are too long",
        ))?;
        match length {
            Some(_) => (self.searched_bytes, self.metadata_bytes_left) = (0, left),
            None => self.searched_bytes = input.len(),
        }
        Ok(length)
    }

    /// Returns the trailers after their last line.
    fn on_line(&mut self, line: &[u8]) -> Result<Option<Frame<Bytes>>, BodyError> {
        // A proxy in front may read a lone CR or LF differently.
        let text = line
            .strip_suffix(b"\r\n")
            .filter(|text| !text.contains(&b'\r'));
        let text = text.ok_or(BodyError::Malformed("a line does not end with CRLF"))?;
        match self.next {
            Next::ChunkSize => {
                let digits = text.split(|byte| *byte == b';').next().unwrap_or_default();
                self.next = match parse_number(digits.trim_ascii_end(), 16) {
                    Some(0) => Next::Trailer,
                    Some(size) => Next::Chunk(size),
                    None => return Err(BodyError::Malformed("a chunk has no size")),
                };
            }
            Next::Trailer if !text.is_empty() => self.trailers.extend_from_slice(line),
            Next::Trailer if self.trailers.is_empty() => self.next = Next::Rest(0),
            Next::Trailer => {
                self.trailers.extend_from_slice(line);
                let trailers = parse_trailers(&self.trailers);
                let trailers = trailers.ok_or(BodyError::Malformed("a trailer cannot be read"))?;
                self.next = Next::Rest(0);
                return Ok(Some(trailers));
            }
            _ if text.is_empty() => self.next = Next::ChunkSize,
            _ => return Err(BodyError::Malformed("a chunk is longer than its size")),
        }
        Ok(None)
    }
}

fn parse_trailers(text: &[u8]) -> Option<Frame<Bytes>> {
    let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let httparse::Status::Complete((_, fields)) =
        httparse::parse_headers(text, &mut fields).ok()?
    else {
        return None;
    };
    let trailers = HeadText::new(text).ok()?.headers(fields, 0).ok()?;
    Some(Frame::trailers(trailers))
}
