//! [`Inbox`]: the receiving half of a connection. It reads only when polled, so a busy caller slows the peer down
//! instead of filling a queue. If the caller stops polling, the sockets' buffers fill up and the peer's writes block.
//! When a write has blocked for [`super::WRITE_BLOCKED_MAX`], the peer closes the connection.
//!
//! An idle inbox holds no buffer, because a node may have thousands of idle connections.

use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::{Stream, StreamExt};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, ReadBuf, ReadHalf};
use tokio::time::{Instant, Sleep, sleep_until};

use super::budget::ConnectionUsage;
use super::outbox::{Phase, SharedState};
use super::shape::count_values;
use super::versions::read_refusal;
use super::{
    BoxStream, ConnectionError, FAREWELL_HEADER, FRAME_BYTES_MAX, HEADER_BYTES, HEARTBEAT_HEADER,
    REFUSAL_HEADER, SLOWDOWN_MAX, decode,
};

/// The maximum number of bytes that are read at once.
const READ_BYTES: usize = 16 << 10;

/// The shortest time between two reports of progress. A fast link delivers a whole frame in less.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The receiving half of a connection, as a `Stream` of messages. The stream ends after the peer's farewell (its
/// closing frame), after an error, or when the [`Outbox`](super::Outbox) is dropped. Dropping the inbox closes the
/// connection.
pub struct Inbox<R> {
    /// `None` after the connection has ended.
    read_half: Option<ReadHalf<BoxStream>>,
    buffer: BytesMut,
    /// The maximum size of a frame.
    frame_bytes_max: usize,
    /// The maximum number of MessagePack values in one message. `None` means the default limit.
    values_max: Option<usize>,
    /// Counts this connection's buffered bytes against the memory limit that all connections share.
    memory_usage: ConnectionUsage,
    /// Fires when the peer has been silent for too long. The timer is kept between polls. Tokio checks the sockets for
    /// new data before it fires a timer. So a caller that was busy for longer than the timeout still receives the data
    /// that arrived meanwhile.
    silence_timer: Option<Pin<Box<Sleep>>>,
    /// Since when bytes have arrived without a report of progress, and without the buffer running empty.
    arriving_since: Option<Instant>,
    /// The state that the inbox shares with the outbox and its writing task.
    shared: Rc<SharedState>,
    message: PhantomData<fn() -> R>,
}

impl<R> Inbox<R> {
    pub(super) fn new(
        read_half: ReadHalf<BoxStream>,
        shared: Rc<SharedState>,
        memory_usage: ConnectionUsage,
    ) -> Self {
        Self {
            read_half: Some(read_half),
            buffer: BytesMut::new(),
            frame_bytes_max: FRAME_BYTES_MAX,
            values_max: None,
            memory_usage,
            silence_timer: None,
            arriving_since: None,
            shared,
            message: PhantomData,
        }
    }

    /// Lowers the maximum frame size, for an untrusted peer. A larger frame closes the connection, and is not read.
    pub fn limit_frame_size(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = self.frame_bytes_max.min(frame_bytes_max);
    }

    /// Lowers the maximum number of MessagePack values in a message, for an untrusted peer that may send large frames.
    /// This limits CPU time, because decoding one value can take a microsecond.
    pub fn limit_values(&mut self, values_max: usize) {
        self.values_max = Some(values_max);
    }

    /// Whether a report of progress is due. It counts as made.
    fn take_progress(&mut self) -> bool {
        let heard_at = self.shared.heard_at.get();
        let since = self.arriving_since.unwrap_or(heard_at);
        let is_due = heard_at - since >= PROGRESS_INTERVAL;
        let since = if is_due { heard_at } else { since };
        self.arriving_since = (!self.buffer.is_empty()).then_some(since);
        is_due
    }

    fn end(&mut self, phase: Phase) {
        self.buffer = BytesMut::new();
        self.memory_usage.set_usage(0);
        self.silence_timer = None;
        if let Some(read_half) = self.read_half.take() {
            self.shared.release_read_half(read_half);
            self.shared.close(phase);
        }
    }
}

impl<R: DeserializeOwned> Inbox<R> {
    /// The next message. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<R, ConnectionError>> {
        StreamExt::next(self).await
    }

    /// Like [`Self::next`], and calls `on_progress` again and again while messages arrive slowly. The peer's questions
    /// wait behind them, so the caller must say unasked that it lives.
    #[doc(hidden)]
    pub async fn next_with_progress(
        &mut self,
        mut on_progress: impl FnMut(),
    ) -> Option<Result<R, ConnectionError>> {
        std::future::poll_fn(|cx| {
            let polled = self.poll_next_unpin(cx);
            if self.take_progress() {
                on_progress();
            }
            polled
        })
        .await
    }

    /// Returns the next message, or `None` after a farewell.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<R>, ConnectionError>> {
        loop {
            match self.take_frame()? {
                Some(Frame::Message(message)) => return Poll::Ready(Ok(Some(message))),
                Some(Frame::Farewell) => return Poll::Ready(Ok(None)),
                None => ready!(self.poll_read(cx))?,
            }
        }
    }

    /// The next complete frame that is not a heartbeat, if it has arrived.
    fn take_frame(&mut self) -> Result<Option<Frame<R>>, ConnectionError> {
        loop {
            let Some((header, body)) = self.buffer.split_first_chunk::<HEADER_BYTES>() else {
                return Ok(None);
            };
            let header = u32::from_be_bytes(*header);
            let bytes = header as usize;
            match header {
                HEARTBEAT_HEADER => self.buffer.advance(HEADER_BYTES),
                FAREWELL_HEADER => return Ok(Some(Frame::Farewell)),
                REFUSAL_HEADER => return read_refusal(&self.buffer).map_or(Ok(None), Err),
                _ if FAREWELL_HEADER - header <= SLOWDOWN_MAX => {
                    self.buffer.advance(HEADER_BYTES);
                    self.shared.on_slowdown(FAREWELL_HEADER - header);
                    self.silence_timer = None;
                }
                _ if bytes > self.frame_bytes_max => {
                    let max = self.frame_bytes_max;
                    return Err(ConnectionError::TooLarge { bytes, max });
                }
                _ if body.len() < bytes => return Ok(None),
                _ => {
                    if let Some(max) = self.values_max
                        && count_values(&body[..bytes]).is_ok_and(|values| values > max)
                    {
                        let reason = format!("it has more than {max} values");
                        return Err(ConnectionError::Decode(reason));
                    }
                    let message = decode(&body[..bytes])?;
                    self.buffer.advance(HEADER_BYTES + bytes);
                    self.memory_usage.set_usage(self.buffer.len());
                    return Ok(Some(Frame::Message(message)));
                }
            }
        }
    }

    /// Reads some bytes, or returns why the connection has ended.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ConnectionError>> {
        if self.buffer.is_empty() {
            // Free the buffer's memory while the connection is idle.
            self.buffer = BytesMut::new();
        }
        let mut chunk = [const { MaybeUninit::uninit() }; READ_BYTES];
        let mut chunk = ReadBuf::uninit(&mut chunk);
        let read_half = self
            .read_half
            .as_mut()
            .expect("polled only while the stream is open");
        if Pin::new(read_half).poll_read(cx, &mut chunk)?.is_ready() {
            if chunk.filled().is_empty() {
                return Poll::Ready(Err(ConnectionError::Gone(io::ErrorKind::UnexpectedEof)));
            }
            self.buffer.extend_from_slice(chunk.filled());
            if !self.memory_usage.set_usage(self.buffer.len()) {
                return Poll::Ready(Err(ConnectionError::OverBudget));
            }
            let now = Instant::now();
            self.shared.heard_at.set(now);
            let deadline = now + self.shared.timeouts().silence;
            if let Some(sleep) = &mut self.silence_timer {
                sleep.as_mut().reset(deadline);
            }
            return Poll::Ready(Ok(()));
        }
        if let Some(failure) = self.shared.take_write_error() {
            return Poll::Ready(Err(failure));
        }
        self.shared.wake_on_close(cx.waker());
        self.poll_silence(cx)
    }

    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ConnectionError>> {
        let silence = self.shared.timeouts().silence;
        let start_timer = || Box::pin(sleep_until(Instant::now() + silence));
        let silence_timer = self.silence_timer.get_or_insert_with(start_timer);
        ready!(silence_timer.as_mut().poll(cx));
        Poll::Ready(Err(ConnectionError::Silent(silence)))
    }
}

enum Frame<R> {
    Message(R),
    Farewell,
}

impl<R: DeserializeOwned> Stream for Inbox<R> {
    type Item = Result<R, ConnectionError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.read_half.is_none() {
            return Poll::Ready(None);
        }
        if self.shared.phase() == Phase::Closing {
            self.end(Phase::Closing);
            return Poll::Ready(None);
        }
        let polled = ready!(self.poll_message(cx));
        if !matches!(polled, Ok(Some(_))) {
            self.end(Phase::Closed);
        }
        Poll::Ready(polled.transpose())
    }
}

impl<R> fmt::Debug for Inbox<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = self.shared.phase();
        f.debug_struct("Inbox")
            .field("phase", &phase)
            .finish_non_exhaustive()
    }
}

impl<R> Drop for Inbox<R> {
    fn drop(&mut self) {
        self.end(Phase::Closing);
    }
}
