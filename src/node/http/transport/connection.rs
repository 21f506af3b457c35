//! [`Connection`]: a client's HTTP/1 connection, with limits on the memory that the client can make a node hold.
//!
//! The connection is closed if its client stops reading, because a response stays in memory until it is read. A client
//! that reads a container's log is an exception, and may pause for hours. The connection is also closed if the client
//! has disconnected, even if some of its data is still unread. Bytes that arrive while no request is in progress count
//! towards the memory limit for request heads (the request line and headers).

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use kagero_interfaces::memory::Reservation;
use kagero_interfaces::network::BoxStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf, Take};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::connections::Activity;

/// How long a client may read nothing from a list or a watch before its connection is closed. The unread data may keep
/// a whole old version of the cluster state in memory. The client can list again, or resume the watch from the last
/// change that it saw.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of one read. While a request is in progress, hyper reads once more to detect a disconnect. So hyper
/// buffers at most this many bytes of the requests that follow.
const READ_BYTES_MAX: u64 = 16 << 10;

/// When hyper stops reading during a request, the connection itself reads up to this many bytes, to detect a
/// disconnect. The exact number does not matter.
const READ_AHEAD_BYTES_MAX: usize = 1 << 10;

/// How long a closing connection still reads and discards the client's data. Closing a socket with unread data resets
/// the connection, and the client might then not receive the last response.
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// The write timeout for a client that does not read. Shared by a connection and its handlers.
#[derive(Clone, Default)]
pub(crate) struct SharedWriteTimeout(Rc<Cell<WriteTimeout>>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum WriteTimeout {
    /// A pending write fails [`STALL_TIMEOUT`] after the client last read something.
    #[default]
    Standard,
    /// A pending write fails at this time.
    Until(Instant),
    /// No timeout.
    Unlimited,
}

impl SharedWriteTimeout {
    /// Makes writes time out at `until`, as long as the guard lives.
    pub(crate) fn set(&self, until: Instant) -> WriteTimeoutGuard {
        self.0.set(WriteTimeout::Until(until));
        WriteTimeoutGuard(self.clone())
    }

    /// Disables the timeout, as long as the guard lives.
    pub(crate) fn disable(&self) -> WriteTimeoutGuard {
        self.0.set(WriteTimeout::Unlimited);
        WriteTimeoutGuard(self.clone())
    }
}

/// Restores the standard timeout when it is dropped, because the connection may serve other requests.
pub(crate) struct WriteTimeoutGuard(SharedWriteTimeout);

impl WriteTimeoutGuard {
    /// Called when something was written. Moves the deadline to [`STALL_TIMEOUT`] from now, but not beyond `end`.
    pub(crate) fn extend(&self, end: Option<Instant>) {
        let next_deadline = Instant::now() + STALL_TIMEOUT;
        let until = end.map_or(next_deadline, |end| end.min(next_deadline));
        self.0.0.set(WriteTimeout::Until(until));
    }
}

impl Drop for WriteTimeoutGuard {
    fn drop(&mut self) {
        self.0.0.set(WriteTimeout::Standard);
    }
}

/// Times out a response that waits for its reader: on a connection of HTTP/1, or on a stream of HTTP/2.
#[derive(Default)]
pub(super) struct WriteTimer {
    /// When the pending write times out with [`WriteTimeout::Standard`].
    standard_deadline: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl WriteTimer {
    /// Called when the client has read something.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Called while a write is pending. Marks the request as stalled, and is ready when its time is up.
    pub(super) fn poll_stalled(&mut self, activity: &Activity, cx: &mut Context<'_>) -> Poll<()> {
        // A log stream has no timeout and does not count as stalled, because it keeps no old cluster state in memory.
        activity.set_stalled(activity.controls.write_timeout.0.get() != WriteTimeout::Unlimited);
        self.poll_expired(activity, cx)
    }

    /// Like [`Self::poll_stalled`], for a response that keeps hardly any memory.
    pub(super) fn poll_expired(&mut self, activity: &Activity, cx: &mut Context<'_>) -> Poll<()> {
        let default_deadline = || Instant::now() + STALL_TIMEOUT;
        let until = match activity.controls.write_timeout.0.get() {
            WriteTimeout::Standard => *self.standard_deadline.get_or_insert_with(default_deadline),
            WriteTimeout::Until(until) => until,
            WriteTimeout::Unlimited => {
                self.clear();
                return Poll::Pending;
            }
        };
        self.timer.take_if(|timer| timer.deadline() != until);
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(sleep_until(until)));
        timer.as_mut().poll(cx)
    }
}

/// A client's connection.
pub(crate) struct Connection {
    stream: Take<BoxStream>,
    /// Tracks whether a request is in progress, and whether its response is stalled (waits for the client to read).
    activity: Rc<Activity>,
    /// The part of the next request's head that has arrived, while no request is in progress.
    head: Reservation,
    /// Bytes that were read ahead and not passed to hyper yet.
    read_ahead: Vec<u8>,
    /// Whether hyper waits for data.
    is_hyper_waiting: bool,
    /// Whether hyper has found no data since the last flush. A disconnect then wakes this task anyway.
    has_just_looked: bool,
    /// Fires when `read_ahead` has been full for too long.
    read_ahead_full_timer: Option<Pin<Box<Sleep>>>,
    write_timer: WriteTimer,
    /// Fires when a closed connection has been read for long enough.
    linger_timer: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    /// Creates a connection with the standard write timeout.
    pub(crate) fn new(stream: BoxStream, activity: Rc<Activity>, head: Reservation) -> Self {
        Self {
            stream: stream.take(READ_BYTES_MAX),
            activity,
            head,
            read_ahead: Vec::new(),
            is_hyper_waiting: false,
            has_just_looked: false,
            read_ahead_full_timer: None,
            write_timer: WriteTimer::default(),
            linger_timer: None,
        }
    }

    /// Puts back the first bytes, which were read to tell the version of HTTP.
    pub(super) fn beginning_with(self, read_ahead: Vec<u8>) -> Self {
        Self { read_ahead, ..self }
    }

    /// Returns the underlying stream, for another protocol. `buffered` holds the bytes that hyper has already read from
    /// the stream.
    pub(crate) fn into_inner(self, buffered: Bytes) -> BoxStream {
        let buffered = [&buffered, &*self.read_ahead].concat();
        let (reader, writer) = tokio::io::split(self.stream.into_inner());
        Box::new(tokio::io::join(
            io::Cursor::new(buffered).chain(reader),
            writer,
        ))
    }

    /// Fails a write or flush that has been pending for longer than the write timeout.
    fn apply_write_timeout<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        self.finish_head();
        if written.is_ready() {
            self.write_timer.clear();
            return written;
        }
        let expired = self.write_timer.poll_stalled(&self.activity, cx);
        expired.map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Like [`Self::apply_write_timeout`], for a write. A completed write shows that the client is still connected, so
    /// `read_ahead_full_timer` is reset.
    fn finish_write(
        &mut self,
        written: Poll<io::Result<usize>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.read_ahead_full_timer = None;
        }
        self.apply_write_timeout(written, cx)
    }

    /// Releases the memory that is counted for the request's head, once hyper has parsed the head. Called at each read,
    /// and also at each write and flush, because hyper may not read again before the end of the response.
    fn finish_head(&mut self) {
        if self.activity.take_new_request_flag() {
            self.head.clear();
        }
    }

    /// Fails if the client of the request in progress has disconnected. hyper stops checking this once it has read
    /// bytes that follow the request, so a watch without events would stay open for hours.
    fn check_disconnect(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.read_ahead.len() < READ_AHEAD_BYTES_MAX {
            let mut bytes = [0; READ_AHEAD_BYTES_MAX];
            let mut buf = ReadBuf::new(&mut bytes[self.read_ahead.len()..]);
            let Poll::Ready(read) = Pin::new(self.stream.get_mut()).poll_read(cx, &mut buf) else {
                return Ok(());
            };
            read?;
            if buf.filled().is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.read_ahead.extend_from_slice(buf.filled());
            if std::mem::take(&mut self.is_hyper_waiting) {
                cx.waker().wake_by_ref();
            }
        }
        // The read-ahead buffer is full, so a disconnect can no longer be detected. Close the connection if nothing is
        // written within `STALL_TIMEOUT`. A client that only pipelines its requests reads a part of a response within
        // that time.
        let read_ahead_full_timer = || Box::pin(sleep(STALL_TIMEOUT));
        match self
            .read_ahead_full_timer
            .get_or_insert_with(read_ahead_full_timer)
            .as_mut()
            .poll(cx)
        {
            Poll::Ready(()) => Err(io::ErrorKind::TimedOut.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Reads and drops what still arrives, until the client closes its side too.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let linger_timer = self
            .linger_timer
            .get_or_insert_with(|| Box::pin(sleep(LINGER_TIMEOUT)));
        if linger_timer.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let mut bytes = [0; 4 << 10];
        let mut buf = ReadBuf::new(&mut bytes);
        let read = ready!(Pin::new(self.stream.get_mut()).poll_read(cx, &mut buf));
        if read.is_err() || buf.filled().is_empty() {
            return Poll::Ready(());
        }
        // Let other tasks run in between, because a client may send without end.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.finish_head();
        let filled_before = buf.filled().len();
        if self.read_ahead.is_empty() {
            // A body may follow directly after a short head, and must not count as part of it.
            let read_limit = match self.head.uncounted_bytes_left() as u64 {
                uncounted @ 1.. if !self.activity.has_request_in_progress() => uncounted,
                _ => READ_BYTES_MAX,
            };
            self.stream.set_limit(read_limit);
            let read = Pin::new(&mut self.stream).poll_read(cx, buf);
            self.is_hyper_waiting = read.is_pending();
            self.has_just_looked = read.is_pending();
            ready!(read)?;
        } else {
            let copied = self.read_ahead.len().min(buf.remaining());
            buf.put_slice(&self.read_ahead[..copied]);
            self.read_ahead.drain(..copied);
            self.read_ahead_full_timer = None;
        }
        let bytes_read = buf.filled().len() - filled_before;
        if !self.activity.has_request_in_progress() && self.head.grow(bytes_read).is_err() {
            let message =
                "this node has too many unfinished requests, and this one has a long head";
            return Poll::Ready(Err(io::Error::other(message)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(self.stream.get_mut()).poll_write(cx, bytes);
        self.finish_write(written, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(self.stream.get_mut()).poll_write_vectored(cx, pieces);
        self.finish_write(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.get_ref().is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_just_looked = std::mem::take(&mut self.has_just_looked);
        let flushed = Pin::new(self.stream.get_mut()).poll_flush(cx);
        if flushed.is_ready() {
            self.activity.set_stalled(false);
        }
        ready!(self.apply_write_timeout(flushed, cx))?;
        if self.activity.has_request_in_progress() && !has_just_looked {
            self.check_disconnect(cx)?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger_timer.is_none() {
            ready!(Pin::new(self.stream.get_mut()).poll_shutdown(cx))?;
        }
        self.poll_linger(cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::memory::{Class, Memory};
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::time::{advance, pause, timeout};

    use super::super::connections::Connections;
    use super::*;

    #[tokio::test]
    async fn client_that_reads_nothing_is_cut_off_unless_it_follows_a_log() {
        pause();
        let (server_end, _client_end) = duplex(8);
        let (slot, _) = Connections::new(1, Memory::default()).add([127, 0, 0, 1].into());
        let head = Memory::default().empty_reservation(Class::Bodies);
        let mut connection = Connection::new(Box::new(server_end), slot.activity(), head);
        let no_timeout_guard = connection.activity.controls.write_timeout.disable();
        let write = timeout(2 * STALL_TIMEOUT, connection.write_all(b"more than fits"));
        assert!(write.await.is_err(), "the write should still be pending");
        assert!(!slot.activity().is_stalled());
        drop(no_timeout_guard);
        let started_at = Instant::now();
        let error = connection.write_all(b"x").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(started_at.elapsed() >= STALL_TIMEOUT);
        assert!(slot.activity().is_stalled());
        advance(STALL_TIMEOUT).await;
    }

    #[tokio::test]
    async fn a_body_does_not_count_towards_the_limit_for_heads() {
        let memory = Memory::default();
        let _stuck = memory
            .reserve(Class::Bodies, memory.share(Class::Bodies))
            .unwrap();
        let (server_end, mut client_end) = duplex(64 << 10);
        let (slot, _) = Connections::new(1, Memory::default()).add([127, 0, 0, 1].into());
        let mut connection = Connection::new(
            Box::new(server_end),
            slot.activity(),
            memory.empty_reservation(Class::Bodies),
        );
        // A short head, and the data after it.
        client_end.write_all(&vec![b'x'; 20 << 10]).await.unwrap();
        let mut bytes = vec![0; 20 << 10];
        let read = connection.read(&mut bytes).await.unwrap();
        let _in_progress = slot.activity().begin();
        connection.read_exact(&mut bytes[read..]).await.unwrap();
    }

    #[tokio::test]
    async fn client_that_keeps_sending_and_reads_nothing_is_cut_off() {
        pause();
        let (server_end, mut client_end) = duplex(64 << 10);
        let (slot, _) = Connections::new(1, Memory::default()).add([127, 0, 0, 1].into());
        let head = Memory::default().empty_reservation(Class::Bodies);
        let mut connection = Connection::new(Box::new(server_end), slot.activity(), head);
        let in_progress = slot.activity().begin();
        client_end
            .write_all(&[b'x'; READ_AHEAD_BYTES_MAX])
            .await
            .unwrap();
        connection.flush().await.unwrap();
        advance(STALL_TIMEOUT / 2).await;
        connection.write_all(b"an event").await.unwrap();
        connection.flush().await.unwrap();
        advance(STALL_TIMEOUT / 2).await;
        connection.flush().await.unwrap();
        advance(STALL_TIMEOUT).await;
        let error = connection.flush().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(in_progress);
        let mut bytes = [0; READ_AHEAD_BYTES_MAX];
        connection.read_exact(&mut bytes).await.unwrap();
        assert_eq!(
            bytes, [b'x'; READ_AHEAD_BYTES_MAX],
            "no byte should be lost"
        );
    }
}
