//! [`Http2Body`]: a received body. A task copies its frames out of `h2`'s read buffers as soon as they arrive.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::{FlowControl, RecvStream};
use hyper::HeaderMap;
use hyper::body::{Body, Frame};

use crate::spawner::{OwnedTask, Spawner};

/// Waiting frames are joined into chunks of at most this many bytes. It is also the size of the largest frame.
const CHUNK_BYTES_MAX: usize = 16 << 10;

/// The body of a request or of a response. The flow-control window limits its unread bytes.
pub struct Http2Body {
    received: SharedReceived,
    flow_control: FlowControl,
    _copier: Option<OwnedTask>,
}

/// What has arrived and was not read yet.
#[derive(Default)]
struct Received {
    chunks: VecDeque<Vec<u8>>,
    /// The trailers or the error that follow the chunks.
    end: Option<Result<HeaderMap, h2::Error>>,
    /// Whether nothing more will arrive.
    is_complete: bool,
    reader: Option<Waker>,
}

impl Received {
    fn append(&mut self, bytes: &[u8]) {
        match self.chunks.back_mut() {
            Some(last) if last.len() + bytes.len() <= CHUNK_BYTES_MAX => {
                // `Vec` would double its capacity by itself, but also beyond the size of a chunk.
                last.reserve_exact((last.len() + bytes.len()).next_power_of_two() - last.len());
                last.extend_from_slice(bytes);
            }
            _ if bytes.is_empty() => {}
            _ => self.chunks.push_back(bytes.to_vec()),
        }
    }
}

#[derive(Clone, Default)]
struct SharedReceived(Arc<Mutex<Received>>);

impl SharedReceived {
    fn lock(&self) -> MutexGuard<'_, Received> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a change, and wakes the reader.
    fn update(&self, change: impl FnOnce(&mut Received)) {
        let mut received = self.lock();
        change(&mut received);
        if let Some(reader) = received.reader.take() {
            reader.wake();
        }
    }

    async fn copy_from(self, mut stream: RecvStream) {
        let end = loop {
            match stream.data().await {
                Some(Ok(bytes)) => self.update(|received| received.append(&bytes)),
                Some(Err(error)) => break Some(Err(error)),
                None => break stream.trailers().await.transpose(),
            }
        };
        self.update(|received| (received.end, received.is_complete) = (end, true));
    }
}

impl Http2Body {
    pub(super) fn new(mut stream: RecvStream, spawner: Spawner) -> Self {
        let (received, is_empty) = (SharedReceived::default(), stream.is_end_stream());
        received.lock().is_complete = is_empty;
        Self {
            flow_control: stream.flow_control().clone(),
            _copier: (!is_empty).then(|| spawner.spawn_owned(received.clone().copy_from(stream))),
            received,
        }
    }

    /// Lets the sender send this many more bytes.
    fn open_window(&mut self, bytes: usize) {
        // This fails only if `h2` has already released the bytes, because the stream was reset.
        let _ = self.flow_control.release_capacity(bytes);
    }
}

impl Drop for Http2Body {
    /// The unread bytes also count in the window of the connection, which other streams need.
    fn drop(&mut self) {
        let unread_bytes = self.received.lock().chunks.iter().map(Vec::len).sum();
        self.open_window(unread_bytes);
    }
}

impl Body for Http2Body {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let mut received = self.received.lock();
        if let Some(chunk) = received.chunks.pop_front() {
            drop(received);
            self.open_window(chunk.len());
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        if received.is_complete {
            return Poll::Ready(received.end.take().map(|end| end.map(Frame::trailers)));
        }
        received.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        let received = self.received.lock();
        received.is_complete && received.chunks.is_empty() && received.end.is_none()
    }
}
