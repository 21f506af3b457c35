//! [`ReadGate`] limits how much of an HTTP/2 connection is read while one of its requests waits for authentication.
//!
//! In the crate `h2`, each unread DATA frame keeps its whole read buffer in memory. An attacker can send tiny DATA
//! frames between large frames that `h2` ignores. The tiny frames then hold far more memory than the flow-control
//! window allows. However, the buffers cannot hold more bytes than were read from the connection. So a limit on reading
//! also limits the memory.
//!
//! It would not help to read the body early and copy it, in order to free these buffers. hyper opens the flow-control
//! window when the body is read, so the client would just send more.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use hyper::body::Body;
use hyper::{Request, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How many more bytes may be read after a request has begun to wait for authentication. The limit is larger than the
/// connection's flow-control window, so that other requests can still arrive.
const WAITING_BYTES_MAX: u64 = 192 << 10;
/// How many bytes may be read in one poll of the connection. Without this limit, `h2` would read all available data
/// before it returns a new request.
const POLL_BYTES_MAX: u64 = 64 << 10;

/// The read limit of one connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadGate(Arc<Mutex<GateState>>);

#[derive(Debug, Default)]
struct GateState {
    /// Whether the connection uses HTTP/1. If so, no limit applies. None is needed, because hyper reads an HTTP/1 body
    /// only on demand. A limit would even be harmful: after a protocol upgrade, `start_poll` is no longer called, so
    /// [`POLL_BYTES_MAX`] would block the connection forever.
    is_http1: bool,
    bytes_read: u64,
    /// The value of `bytes_read` when the current poll of the connection began.
    bytes_at_poll_start: u64,
    /// The value of `bytes_read` at the arrival of each waiting request, oldest first.
    bytes_at_arrivals: Vec<u64>,
    read_waker: Option<Waker>,
}

/// A guard: a request counts as waiting until this guard is dropped.
#[derive(Debug)]
struct WaitingRequest {
    gate: ReadGate,
    bytes_at_arrival: u64,
}

impl ReadGate {
    /// Returns a stream whose reads obey this gate.
    pub(crate) fn wrap<S>(&self, stream: S) -> GatedStream<S> {
        let gate = self.clone();
        GatedStream { stream, gate }
    }

    /// Restarts the count for [`POLL_BYTES_MAX`]. Must be called before each poll of the connection.
    pub(crate) fn start_poll(&self) {
        let mut state = self.state();
        state.bytes_at_poll_start = state.bytes_read;
    }

    /// Marks a request as waiting if it has a body. The mark is removed when the request is dropped or its extensions are
    /// cleared.
    pub(crate) fn on_request<B: Body>(&self, request: &mut Request<B>) {
        let mut state = self.state();
        state.is_http1 = request.version() != Version::HTTP_2;
        if state.is_http1 || request.body().is_end_stream() {
            return;
        }
        let (gate, bytes_at_arrival) = (self.clone(), state.bytes_read);
        state.bytes_at_arrivals.push(bytes_at_arrival);
        drop(state);
        let guard = Arc::new(WaitingRequest {
            gate,
            bytes_at_arrival,
        });
        request.extensions_mut().insert(guard);
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WaitingRequest {
    fn drop(&mut self) {
        let mut state = self.gate.state();
        if let Ok(index) = state
            .bytes_at_arrivals
            .binary_search(&self.bytes_at_arrival)
        {
            state.bytes_at_arrivals.remove(index);
        }
        if let Some(read_waker) = state.read_waker.take() {
            read_waker.wake();
        }
    }
}

/// A stream whose reads obey a [`ReadGate`].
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
        let oldest_arrival = state.bytes_at_arrivals.first().copied();
        if oldest_arrival.is_some_and(|bytes_at_arrival| {
            state.bytes_read - bytes_at_arrival >= WAITING_BYTES_MAX
        }) {
            state.read_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if !state.is_http1 && state.bytes_read - state.bytes_at_poll_start >= POLL_BYTES_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let filled_before = buffer.filled().len();
        let result = Pin::new(stream).poll_read(cx, buffer);
        state.bytes_read += (buffer.filled().len() - filled_before) as u64;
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
    fn reading_is_limited_per_poll_and_while_a_request_waits() {
        let gate = ReadGate::default();
        let mut stream = gate.wrap(tokio::io::repeat(0));
        // Reads until the gate blocks, but makes at most 100 reads. Returns the number of bytes read.
        let mut poll_connection = || {
            gate.start_poll();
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
        assert_eq!(
            (0..10).map(|_| poll_connection()).sum::<u64>(),
            WAITING_BYTES_MAX
        );
        request.extensions_mut().clear();
        assert_eq!(poll_connection(), POLL_BYTES_MAX);
        gate.on_request(&mut Request::new("HTTP/1.1".to_owned()));
        assert!(poll_connection() > POLL_BYTES_MAX);
    }
}
