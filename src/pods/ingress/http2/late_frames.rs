//! [`LateFrames`] hides the `WINDOW_UPDATE`s of streams that a client opens after the proxy's last `GOAWAY`.
//!
//! They must be ignored (RFC 9113, 6.8). `h2` 0.4.21 ends the connection with all its calls, and gRPC sends one with each
//! call. Remove this module when `a_call_that_crosses_the_goaway_ends_no_other` passes without it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use super::server::PREFACE;

const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
/// A receiver ignores frames of a type that it does not know.
const UNKNOWN: u8 = 0xef;
/// The answer to the ping that `h2` sends with its first `GOAWAY`. On reading it, `h2` takes no more streams.
const LAST_PONG: [u8; 17] = [
    0, 0, 8, PING, 1, 0, 0, 0, 0, 0x0b, 0x7b, 0xa2, 0xf0, 0x8b, 0x9b, 0xfe, 0x54,
];

/// Reads what a client sends, from its preface on.
pub(super) struct LateFrames<R> {
    reader: R,
    frames: Frames,
    /// The start of a frame that has come in parts, of at most [`LAST_PONG`]'s length.
    held: Vec<u8>,
    /// So many of those bytes are scanned, and wait for room in the caller's buffer.
    scanned_bytes: usize,
}

struct Frames {
    /// The bytes until the next frame.
    skip: usize,
    last_stream: u32,
    is_closed: bool,
}

impl Frames {
    /// Changes the late frames in `bytes`. Returns how many bytes may be passed on; the others must come again, with more.
    fn scan(&mut self, bytes: &mut [u8]) -> usize {
        let mut at = 0;
        loop {
            let skipped = self.skip.min(bytes.len() - at);
            (at, self.skip) = (at + skipped, self.skip - skipped);
            let rest = &mut bytes[at..];
            let Some(&[high, middle, low, kind, _, stream @ ..]) = rest.first_chunk::<HEAD_BYTES>()
            else {
                return at;
            };
            let stream = u32::from_be_bytes(stream) & (u32::MAX >> 1);
            match kind {
                PING if rest.len() < LAST_PONG.len() && LAST_PONG.starts_with(rest) => return at,
                PING => self.is_closed |= rest.starts_with(&LAST_PONG),
                HEADERS if !self.is_closed => self.last_stream = self.last_stream.max(stream),
                WINDOW_UPDATE if self.is_closed && stream > self.last_stream => rest[3] = UNKNOWN,
                _ => {}
            }
            self.skip = HEAD_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
        }
    }
}

impl<R> LateFrames<R> {
    pub(super) fn new(reader: R) -> Self {
        let frames = Frames {
            skip: PREFACE.len(),
            last_stream: 0,
            is_closed: false,
        };
        Self {
            reader,
            frames,
            held: Vec::new(),
            scanned_bytes: 0,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for LateFrames<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.scanned_bytes == 0 {
            if this.held.is_empty() {
                let start = buffer.filled().len();
                ready!(Pin::new(&mut this.reader).poll_read(cx, buffer))?;
                let read = &mut buffer.filled_mut()[start..];
                let passed = this.frames.scan(read);
                this.held.extend_from_slice(&read[passed..]);
                buffer.set_filled(start + passed);
                if passed > 0 || this.held.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
            let mut room = [0; LAST_PONG.len()];
            let mut more = ReadBuf::new(&mut room[this.held.len()..]);
            ready!(Pin::new(&mut this.reader).poll_read(cx, &mut more))?;
            this.held.extend_from_slice(more.filled());
            this.scanned_bytes = match more.filled() {
                [] => this.held.len(), // The connection has ended.
                _ => this.frames.scan(&mut this.held),
            };
        }
        let count = this.scanned_bytes.min(buffer.remaining());
        buffer.put_slice(this.held.drain(..count).as_slice());
        this.scanned_bytes -= count;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    fn frame(kind: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [
            &[0, 0, payload.len() as u8, kind, 0, 0, 0, 0, stream],
            payload,
        ]
        .concat()
    }

    #[tokio::test]
    async fn only_late_window_updates_change_however_the_bytes_are_split() {
        let update = |kind, stream| frame(kind, stream, &[0, 0, 0, 5]);
        let bytes = |late_kind| {
            let early = [frame(HEADERS, 1, &LAST_PONG), frame(PING, 0, &[0; 8])];
            let late = [frame(HEADERS, 5, b""), update(late_kind, 5)];
            let usual = [update(WINDOW_UPDATE, 0), update(WINDOW_UPDATE, 3)].concat();
            let last = frame(HEADERS, 3, b"a");
            let parts = [
                PREFACE,
                &early.concat(),
                &last,
                &LAST_PONG,
                &late.concat(),
                &usual,
                &[0; 5],
            ];
            parts.concat()
        };
        for (written, read) in (1..40).flat_map(|written| [1, 4, 100].map(|read| (written, read))) {
            let (mut client, server) = duplex(written);
            let sent = bytes(WINDOW_UPDATE);
            tokio::spawn(async move { client.write_all(&sent).await });
            let (mut reader, mut all, mut part) =
                (LateFrames::new(server), Vec::new(), vec![0; read]);
            while let count @ 1.. = reader.read(&mut part).await.unwrap() {
                all.extend_from_slice(&part[..count]);
            }
            assert_eq!(all, bytes(UNKNOWN), "{written} {read}");
        }
    }
}
