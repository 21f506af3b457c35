//! [`Outbox`]: the sending half of a connection. It is a bounded queue of encoded frames, with a task that writes them.
//!
//! The task writes all queued frames in one batch. `send` never waits: if the queue is full, the message is refused.
//! Only the caller knows whether to resend it; Raft, for example, tolerates lost messages.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::mem;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    BoxStream, ConnectionError, FAREWELL_HEADER, FRAME_BYTES_MAX, HEADER_BYTES, HEARTBEAT_HEADER,
    SLOWDOWN_MAX, Timeouts, WRITE_BLOCKED_MAX,
};
use crate::timers;

/// The maximum number of queued messages. It is enough for all messages that a node sends in one iteration of its event
/// loop. A longer queue means that the peer cannot keep up.
pub const OUTBOX_MESSAGES_MAX: usize = 4_096;

/// The maximum number of queued bytes, including the bytes that are being written. It is twice the largest frame, so
/// that a frame can be queued while another frame is being written.
pub const OUTBOX_BYTES_MAX: usize = 2 * (FRAME_BYTES_MAX + HEADER_BYTES);

/// [`Outbox::send_when_ready`] waits until at most this many bytes are unsent. This amount keeps the connection busy
/// without using much memory.
pub const OUTBOX_READY_BYTES_MAX: usize = 256 << 10;

/// How long a closed connection still reads and discards incoming data. Otherwise the kernel would answer unread bytes
/// with a TCP reset. The reset could arrive before the farewell (the closing frame), and the peer would think that this
/// process has died.
const LINGER_MS_MAX: u64 = 1_000;

/// Why a message was not queued. No part of it was sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// [`OUTBOX_MESSAGES_MAX`] or [`OUTBOX_BYTES_MAX`] is reached. The caller may try again later.
    #[error("the send queue is full")]
    Full,
    /// The connection has ended. The receiving half (the inbox) returns the reason.
    #[error("the connection is closed")]
    Closed,
    /// The message is larger than a frame can be.
    #[error("a message of {bytes} bytes is larger than {FRAME_BYTES_MAX}")]
    TooLarge {
        /// Its encoded size.
        bytes: usize,
    },
    /// The message cannot be encoded as MessagePack.
    #[error("cannot encode a message: {0}")]
    Encode(String),
}

/// The sending half of a connection. When the outbox is dropped, the queued messages and a farewell (the closing frame)
/// are still sent. Then the connection is closed.
pub struct Outbox<S> {
    shared: Rc<SharedState>,
    message: PhantomData<fn(S)>,
}

impl<S> Outbox<S> {
    pub(super) fn new(shared: Rc<SharedState>) -> Self {
        Self {
            shared,
            message: PhantomData,
        }
    }

    /// Sends fewer heartbeats from now on, and waits longer for the peer's ([`Timeouts::relaxed`]).
    pub fn relax(&self) {
        self.slow_down(1);
    }

    /// Notes that the peer can read a slowdown. A peer that has sent one can.
    pub fn allow_slowdown(&self) {
        self.shared.peer_reads_slowdown.set(true);
    }

    /// Like [`Self::relax`], but both ends also multiply their timeouts by `factor`, if the peer is able to.
    pub fn slow_down(&self, factor: u32) {
        if self.shared.peer_reads_slowdown.get() {
            let factor = factor.clamp(1, SLOWDOWN_MAX);
            if self.shared.slowdown.replace(Some(factor)) != Some(factor) {
                self.shared.push_header(FAREWELL_HEADER - factor);
            }
        } else {
            self.shared.slowdown.set(Some(1));
        }
    }

    /// The factor that either end has last set with [`Self::slow_down`].
    pub fn slowdown(&self) -> u32 {
        self.shared.slowdown.get().unwrap_or(1)
    }

    /// For how long the stream has not taken all that was queued; `None` while it keeps up.
    #[doc(hidden)]
    pub fn backlog_age(&self) -> Option<Duration> {
        Some(self.shared.writing_since.get()?.elapsed())
    }

    /// Whether the connection has ended, so that nothing can be sent.
    pub fn is_closed(&self) -> bool {
        self.shared.phase.get() != Phase::Open
    }
}

impl<S: Serialize> Outbox<S> {
    /// Queues a message. Never waits.
    pub fn send(&self, message: &S) -> Result<(), SendError> {
        self.push(message)
    }

    fn push(&self, message: &impl Serialize) -> Result<(), SendError> {
        if self.is_closed() {
            return Err(SendError::Closed);
        }
        self.shared.queue.borrow_mut().push(message)?;
        self.shared.has_work.notify_one();
        Ok(())
    }

    /// Waits until no more than [`OUTBOX_READY_BYTES_MAX`] bytes are unsent, then queues a message. For senders that
    /// can wait but must not lose anything, such as a log stream.
    pub async fn send_when_ready(&self, message: &S) -> Result<(), SendError> {
        self.send_successor(message).await
    }

    /// Like [`Self::send_when_ready`], for a message of the type that succeeds a released `S`.
    #[doc(hidden)]
    pub async fn send_successor(&self, message: &impl Serialize) -> Result<(), SendError> {
        self.shared.wait_until_drained().await;
        self.push(message)
    }
}

impl<S> fmt::Debug for Outbox<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = self.shared.phase.get();
        f.debug_struct("Outbox")
            .field("phase", &phase)
            .finish_non_exhaustive()
    }
}

impl<S> Drop for Outbox<S> {
    fn drop(&mut self) {
        self.shared.close(Phase::Closing);
    }
}

/// The state of a connection. A connection never returns to an earlier phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Both halves are in use.
    Open,
    /// The inbox or the outbox was dropped. The queued frames are still sent, followed by a farewell.
    Closing,
    /// The peer is gone or has sent a farewell, so nothing more is sent.
    Closed,
}

/// State that both halves of a connection share with its writing task.
pub(super) struct SharedState {
    queue: RefCell<Queue>,
    has_work: Notify,
    /// Notified when something was written, or when the connection ended.
    write_progress: Notify,
    phase: Cell<Phase>,
    /// `None` until the connection is relaxed.
    slowdown: Cell<Option<u32>>,
    peer_reads_slowdown: Cell<bool>,
    /// When the inbox last read some bytes.
    pub(super) heard_at: Cell<Instant>,
    /// Since when the writing task has had frames to write.
    writing_since: Cell<Option<Instant>>,
    write_error: RefCell<Option<ConnectionError>>,
    inbox_waker: RefCell<Option<Waker>>,
    released_read_half: RefCell<Option<ReadHalf<BoxStream>>>,
}

impl SharedState {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self {
            queue: RefCell::default(),
            has_work: Notify::new(),
            write_progress: Notify::new(),
            phase: Cell::new(Phase::Open),
            slowdown: Cell::new(None),
            peer_reads_slowdown: Cell::new(false),
            heard_at: Cell::new(Instant::now()),
            writing_since: Cell::new(None),
            write_error: RefCell::default(),
            inbox_waker: RefCell::default(),
            released_read_half: RefCell::default(),
        })
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        self.slowdown.get().map_or_default(Timeouts::relaxed)
    }

    /// Takes the peer's slowdown. Any write starts this end's heartbeat timer and the peer's silence timer anew.
    pub(super) fn on_slowdown(&self, factor: u32) {
        self.peer_reads_slowdown.set(true);
        if self.slowdown.replace(Some(factor)) != Some(factor)
            && self.queue.borrow().frames.is_empty()
        {
            self.push_header(HEARTBEAT_HEADER);
        }
    }

    fn push_header(&self, header: u32) {
        self.queue.borrow_mut().frames.put_u32(header);
        self.has_work.notify_one();
    }

    /// Ends the connection and wakes the tasks that wait for either half.
    pub(super) fn close(&self, phase: Phase) {
        self.phase.set(self.phase.get().max(phase));
        self.has_work.notify_one();
        self.write_progress.notify_waiters();
        if let Some(inbox_waker) = self.inbox_waker.take() {
            inbox_waker.wake();
        }
    }

    /// Waits until at most [`OUTBOX_READY_BYTES_MAX`] bytes are unsent, or the connection has ended.
    async fn wait_until_drained(&self) {
        loop {
            // Register first, then check, so that no notification is missed in between.
            let mut write_progress = std::pin::pin!(self.write_progress.notified());
            write_progress.as_mut().enable();
            let unsent_bytes = self.queue.borrow().unsent_bytes();
            if unsent_bytes <= OUTBOX_READY_BYTES_MAX || self.phase.get() != Phase::Open {
                return;
            }
            write_progress.await;
        }
    }

    /// Hands the stream's read half from the inbox to the writing task, which needs it for [`linger`].
    pub(super) fn release_read_half(&self, read: ReadHalf<BoxStream>) {
        *self.released_read_half.borrow_mut() = Some(read);
        self.has_work.notify_one();
    }

    async fn wait_for_read_half(&self) -> ReadHalf<BoxStream> {
        loop {
            if let Some(read) = self.released_read_half.take() {
                return read;
            }
            self.has_work.notified().await;
        }
    }

    /// Returns why writing failed. Later calls return `None`.
    pub(super) fn take_write_error(&self) -> Option<ConnectionError> {
        self.write_error.take()
    }

    /// Registers the waker of the task that polls the inbox. That task is woken when the connection ends.
    pub(super) fn wake_on_close(&self, inbox_waker: &Waker) {
        *self.inbox_waker.borrow_mut() = Some(inbox_waker.clone());
    }

    /// Waits for the next thing to write.
    async fn next_write(&self) -> NextWrite {
        loop {
            let frames = self.queue.borrow_mut().take();
            match self.phase.get() {
                Phase::Closed => return NextWrite::Nothing,
                _ if !frames.is_empty() => return NextWrite::Frames(frames),
                Phase::Closing => return NextWrite::Farewell,
                Phase::Open => self.has_work.notified().await,
            }
        }
    }
}

enum NextWrite {
    Frames(BytesMut),
    Farewell,
    /// The connection is closed, so the writing task ends.
    Nothing,
}

/// Frames that are not yet being written.
///
/// Invariants: `frames` holds `message_count` complete messages, and that count is at most [`OUTBOX_MESSAGES_MAX`].
/// `unsent_bytes()` is at most [`OUTBOX_BYTES_MAX`].
#[derive(Debug, Default)]
struct Queue {
    frames: BytesMut,
    message_count: usize,
    /// The bytes that the writing task has taken from the queue, but has not written yet.
    bytes_in_flight: usize,
}

impl Queue {
    fn push<S: Serialize>(&mut self, message: &S) -> Result<(), SendError> {
        if self.message_count >= OUTBOX_MESSAGES_MAX {
            return Err(SendError::Full);
        }
        let start = self.frames.len();
        let pushed = self.encode(start, message);
        match pushed {
            Ok(()) => self.message_count += 1,
            Err(_) => self.frames.truncate(start),
        }
        pushed
    }

    fn encode<S: Serialize>(&mut self, start: usize, message: &S) -> Result<(), SendError> {
        // A placeholder for the header, which is filled in when the length is known.
        self.frames.put_u32(0);
        rmp_serde::encode::write_named(&mut (&mut self.frames).writer(), message)
            .map_err(|error| SendError::Encode(error.to_string()))?;
        let bytes = self.frames.len() - start - HEADER_BYTES;
        if bytes > FRAME_BYTES_MAX {
            return Err(SendError::TooLarge { bytes });
        }
        if self.frames.len() + self.bytes_in_flight > OUTBOX_BYTES_MAX {
            return Err(SendError::Full);
        }
        let header = u32::try_from(bytes).expect("a frame is far smaller than 4 GiB");
        self.frames[start..start + HEADER_BYTES].copy_from_slice(&header.to_be_bytes());
        Ok(())
    }

    fn unsent_bytes(&self) -> usize {
        self.frames.len() + self.bytes_in_flight
    }

    fn take(&mut self) -> BytesMut {
        self.message_count = 0;
        self.bytes_in_flight = self.frames.len();
        mem::take(&mut self.frames)
    }
}

/// The writing task. It runs until the connection ends.
pub(super) async fn run_writer(mut stream: WriteHalf<BoxStream>, shared: Rc<SharedState>) {
    match write_frames(&mut stream, &shared).await {
        Ok(()) => linger(&shared).await,
        Err(error) => {
            *shared.write_error.borrow_mut() = Some(error);
            shared.close(Phase::Closed);
        }
    }
}

async fn write_frames(
    stream: &mut WriteHalf<BoxStream>,
    shared: &SharedState,
) -> Result<(), ConnectionError> {
    loop {
        let heartbeat_at = timers::deadline(shared.timeouts().heartbeat);
        match timeout_at(heartbeat_at, shared.next_write()).await {
            Ok(NextWrite::Frames(frames)) => write_all(stream, frames, shared).await?,
            Err(_idle) => write_header(stream, HEARTBEAT_HEADER, shared).await?,
            Ok(NextWrite::Farewell) => {
                write_header(stream, FAREWELL_HEADER, shared).await?;
                break;
            }
            Ok(NextWrite::Nothing) => break,
        }
    }
    with_timeout(shared, stream.shutdown()).await
}

/// Writes all frames. The timeout restarts after each partial write, so a slow connection does not count as dead.
async fn write_all(
    stream: &mut WriteHalf<BoxStream>,
    mut frames: BytesMut,
    shared: &SharedState,
) -> Result<(), ConnectionError> {
    let since = shared.writing_since.get().unwrap_or_else(Instant::now);
    shared.writing_since.set(Some(since));
    while frames.has_remaining() {
        let written = with_timeout(shared, stream.write(&frames)).await?;
        if written == 0 {
            return Err(ConnectionError::Gone(io::ErrorKind::WriteZero));
        }
        frames.advance(written);
        shared.queue.borrow_mut().bytes_in_flight = frames.len();
        shared.write_progress.notify_waiters();
    }
    with_timeout(shared, stream.flush()).await?;
    if shared.queue.borrow().frames.is_empty() {
        shared.writing_since.set(None);
    }
    Ok(())
}

async fn write_header(
    stream: &mut WriteHalf<BoxStream>,
    header: u32,
    shared: &SharedState,
) -> Result<(), ConnectionError> {
    let write = async {
        stream.write_all(&header.to_be_bytes()).await?;
        stream.flush().await
    };
    with_timeout(shared, write).await
}

/// Waits for a write until the peer is silent, and at most for [`WRITE_BLOCKED_MAX`].
async fn with_timeout<T>(
    shared: &SharedState,
    io: impl Future<Output = io::Result<T>>,
) -> Result<T, ConnectionError> {
    let mut io = std::pin::pin!(io);
    let mut blocked = Duration::ZERO;
    while blocked < WRITE_BLOCKED_MAX {
        let silence = shared.timeouts().silence;
        if let Ok(done) = timeout(silence, &mut io).await {
            return Ok(done?);
        }
        if shared.heard_at.get().elapsed() >= silence {
            return Err(ConnectionError::Silent(silence));
        }
        blocked += silence;
    }
    Err(ConnectionError::Silent(blocked))
}

/// Reads and discards incoming data until the peer also closes the connection. [`LINGER_MS_MAX`] explains why.
async fn linger(shared: &SharedState) {
    let drain = async {
        let mut read = shared.wait_for_read_half().await;
        let mut sink = [0; 1 << 12];
        while matches!(read.read(&mut sink).await, Ok(1..)) {}
    };
    let _ = timeout(Duration::from_millis(LINGER_MS_MAX), drain).await;
}
