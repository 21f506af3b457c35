//! [`ReadGate`] limits how much of an HTTP/2 connection is read while one of its requests waits for authentication.
//!
//! In `h2`, each unread DATA frame keeps the whole buffer alive that it was read into. So tiny frames between large
//! ignored ones hold far more memory than the flow-control window allows. They cannot hold more than was read, though.
//! Copying the body would not help: hyper opens the window for what is read, so the client would just send more.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use hyper::body::Body;
use hyper::{Request, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes that are read after a waiting request has arrived: the connection's window, and room for other requests.
const WAITING_BYTES_MAX: u64 = 192 << 10;
/// Bytes that are read in one poll of the connection. `h2` reads all that it can before it hands out a new request.
const TURN_BYTES_MAX: u64 = 64 << 10;

/// The read limit of one connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadGate(Arc<Mutex<GateState>>);

#[derive(Debug, Default)]
struct GateState {
    /// HTTP/1 has no limit: it reads a body only on demand, and an upgraded connection has no more turns.
    is_http1: bool,
    bytes_read: u64,
    /// The value of `bytes_read` when the current poll of the connection began.
    turn_start: u64,
    /// The value of `bytes_read` at the arrival of each waiting request, oldest first.
    waiting_since: Vec<u64>,
    reader: Option<Waker>,
}

/// Counts a request as waiting until it is dropped.
#[derive(Debug)]
struct Waiting {
    gate: ReadGate,
    since: u64,
}

impl ReadGate {
    /// Returns a stream whose reads obey this gate.
    pub(crate) fn wrap<S>(&self, stream: S) -> GatedStream<S> {
        let gate = self.clone();
        GatedStream { stream, gate }
    }

    /// Must be called before each poll of the connection.
    pub(crate) fn start_turn(&self) {
        let mut state = self.state();
        state.turn_start = state.bytes_read;
    }

    /// Counts a request with a body as waiting, until it is dropped or its extensions are cleared.
    pub(crate) fn on_request<B: Body>(&self, request: &mut Request<B>) {
        let mut state = self.state();
        state.is_http1 = request.version() != Version::HTTP_2;
        if state.is_http1 || request.body().is_end_stream() {
            return;
        }
        let (gate, since) = (self.clone(), state.bytes_read);
        state.waiting_since.push(since);
        drop(state);
        let waiting = Arc::new(Waiting { gate, since });
        request.extensions_mut().insert(waiting);
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = self.gate.state();
        if let Ok(index) = state.waiting_since.binary_search(&self.since) {
            state.waiting_since.remove(index);
        }
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
    }
}

/// See [`ReadGate::wrap`].
#[derive(Debug)]
pub(crate) struct GatedStream<S> {
    stream: S,
    gate: ReadGate,
}

impl<S: AsyncRead + Unpin> AsyncRead for GatedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, gate } = self.get_mut();
        let mut state = gate.state();
        let oldest = state.waiting_since.first().copied();
        if oldest.is_some_and(|since| state.bytes_read - since >= WAITING_BYTES_MAX) {
            state.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if !state.is_http1 && state.bytes_read - state.turn_start >= TURN_BYTES_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        let result = Pin::new(stream).poll_read(cx, buffer);
        state.bytes_read += (buffer.filled().len() - before) as u64;
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GatedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_pauses_after_each_turn_and_while_a_request_waits() {
        let gate = ReadGate::default();
        let mut stream = gate.wrap(tokio::io::repeat(0));
        let mut read_turn = || {
            gate.start_turn();
            let (mut cx, mut bytes) = (Context::from_waker(Waker::noop()), [0; 4_096]);
            let reads = (0..100).take_while(|_| {
                let read = Pin::new(&mut stream).poll_read(&mut cx, &mut ReadBuf::new(&mut bytes));
                read.is_ready()
            });
            reads.count() as u64 * 4_096
        };
        let mut request = Request::new("body".to_owned());
        *request.version_mut() = Version::HTTP_2;
        gate.on_request(&mut request);
        assert_eq!((0..10).map(|_| read_turn()).sum::<u64>(), WAITING_BYTES_MAX);
        request.extensions_mut().clear();
        assert_eq!(read_turn(), TURN_BYTES_MAX);
        gate.on_request(&mut Request::new("HTTP/1.1".to_owned()));
        assert!(read_turn() > TURN_BYTES_MAX);
    }
}
