//! [`WriteTimeoutStream`]: a connection that fails if the other side reads nothing for too long.
//!
//! Without this limit, a client could request a large response and never read it. The connection to the client, the
//! connection to the backend, and their buffers would then never be released.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// A stream with a write timeout. Reads have no timeout. The stream also owns a guard of type `T`, such as a permit of
/// the connection limit. So the guard lives as long as the connection, even after an upgrade to WebSocket.
#[derive(Debug)]
pub(crate) struct WriteTimeoutStream<S, T> {
    stream: S,
    _guard: T,
    write_timeout: Duration,
    /// Runs while writes are blocked; `None` otherwise.
    stall_timer: Option<Pin<Box<Sleep>>>,
}

impl<S, T> WriteTimeoutStream<S, T> {
    pub(crate) fn new(stream: S, write_timeout: Duration, guard: T) -> Self {
        Self {
            stream,
            _guard: guard,
            write_timeout,
            stall_timer: None,
        }
    }

    /// Returns `write_result`, or a timeout error if writes have been pending for `write_timeout`.
    fn apply_timeout<R>(
        &mut self,
        cx: &mut Context<'_>,
        write_result: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if write_result.is_ready() {
            self.stall_timer = None;
            return write_result;
        }
        let write_timeout = self.write_timeout;
        let stall_timer = self
            .stall_timer
            .get_or_insert_with(|| Box::pin(sleep(write_timeout)));
        match stall_timer.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + Unpin, T: Unpin> AsyncRead for WriteTimeoutStream<S, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin, T: Unpin> AsyncWrite for WriteTimeoutStream<S, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let write_result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.apply_timeout(cx, write_result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let write_result = Pin::new(&mut self.stream).poll_write_vectored(cx, buffers);
        self.apply_timeout(cx, write_result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flush_result = Pin::new(&mut self.stream).poll_flush(cx);
        self.apply_timeout(cx, flush_result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shutdown_result = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.apply_timeout(cx, shutdown_result)
    }
}
