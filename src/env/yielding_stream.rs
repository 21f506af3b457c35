//! [`yielding_stream`] makes the task that reads a connection yield after a few kilobytes.
//!
//! hyper and `h2` discard some input without returning to their caller, such as `103` heads, or spaces after a chunk's
//! size. tokio interrupts them only after 128 reads, which may be megabytes. `turns.rs` cannot shorten such a poll.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf, Take};

use super::network::{BoxStream, Stream};

/// The reader yields whenever it has read this many bytes.
const YIELD_INTERVAL_BYTES: u64 = 16 << 10;

/// Wraps a connection whose other end may be hostile. Start TLS on the result, because rustls discards input too.
pub fn yielding_stream(stream: impl Stream) -> BoxStream {
    let (reader, writer) = tokio::io::split(stream);
    let reader = YieldingReader(reader.take(YIELD_INTERVAL_BYTES));
    Box::new(tokio::io::join(reader, writer))
}

/// The limit of the `Take` is the number of bytes until the next yield.
struct YieldingReader<R>(Take<R>);

impl<R: AsyncRead + Unpin> AsyncRead for YieldingReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.0.limit() == 0 {
            self.0.set_limit(YIELD_INTERVAL_BYTES);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn all_bytes_arrive_and_each_poll_reads_only_some() {
        let sent: Vec<u8> = (0..250).cycle().take(40 << 10).collect();
        let mut stream = yielding_stream(io::Cursor::new(sent.clone()));
        let (mut received, mut polls) = (vec![0; sent.len()], 0);
        let mut reading = pin!(stream.read_exact(&mut received));
        let counted = poll_fn(|cx| {
            polls += 1;
            reading.as_mut().poll(cx)
        });
        counted.await.unwrap();
        assert_eq!((polls, received), (3, sent));
    }
}
