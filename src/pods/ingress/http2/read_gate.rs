//! [`ReadGate`] makes the task of an HTTP/2 connection yield after it has read a few kilobytes.
//!
//! Otherwise `h2` would read megabytes from each connection before other tasks can copy the frames and free its buffers.
//! The gate also ends a connection that goes on reading while the memory of the process is full, or whose table of
//! headers exceeds the budget.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};

use super::header_table::HeaderTable;
use crate::budget::Budget;

/// After this many bytes, one poll of a connection starts no further read.
const POLL_BYTES_MAX: usize = 16 << 10;
/// Each connection uses the [`MemoryCheck`] whenever it has read this many bytes. The check reads a file in `/proc`.
const CHECK_INTERVAL_BYTES: usize = 256 << 10;

/// Tells when the process has so little memory left that HTTP/2 connections must be closed.
#[derive(Clone, Copy, Debug)]
pub struct MemoryCheck {
    /// Returns the bytes that the process takes, or `None` if they are unknown.
    pub resident_bytes: fn() -> Option<u64>,
    /// Above this many bytes, memory is full.
    pub resident_bytes_max: u64,
}

impl MemoryCheck {
    /// Memory is never full.
    pub const NONE: Self = Self {
        resident_bytes: || None,
        resident_bytes_max: 0,
    };

    fn is_full(self) -> bool {
        (self.resident_bytes)() > Some(self.resident_bytes_max)
    }
}

/// What all HTTP/2 connections of a proxy share.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) memory: MemoryCheck,
    pub(crate) header_tables: Budget,
}

#[cfg(test)]
impl From<MemoryCheck> for Limits {
    fn from(memory: MemoryCheck) -> Self {
        let header_tables = Budget::new(0);
        Self {
            memory,
            header_tables,
        }
    }
}

/// Counts the bytes that one connection has read in its current poll. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadGate(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    poll_bytes: AtomicUsize,
    has_large_table: AtomicBool,
}

impl ReadGate {
    /// Returns a reader that obeys this gate. Use it only inside of [`Self::run`]. Frames begin after `preface_bytes`.
    pub(super) fn wrap<R>(
        &self,
        reader: R,
        preface_bytes: usize,
        limits: &Limits,
    ) -> GatedReader<R> {
        let gate = self.clone();
        GatedReader {
            reader,
            gate,
            memory: limits.memory,
            table: HeaderTable::new(preface_bytes, limits.header_tables.share()),
            bytes_since_check: 0,
        }
    }

    /// Whether the client should connect again, which empties its table of headers, before it must be cut off.
    pub(super) fn wants_new_table(&self, limits: &Limits) -> bool {
        self.0.has_large_table.load(Ordering::Relaxed) && limits.header_tables.is_short()
    }

    /// Awaits a connection, and restarts the count before each poll.
    pub(super) async fn run<T>(self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        poll_fn(|cx| {
            self.0.poll_bytes.store(0, Ordering::Relaxed);
            connection.as_mut().poll(cx)
        })
        .await
    }
}

/// A reader that obeys a [`ReadGate`].
#[derive(Debug)]
pub(super) struct GatedReader<R> {
    reader: R,
    gate: ReadGate,
    memory: MemoryCheck,
    table: HeaderTable,
    bytes_since_check: usize,
}

impl<R: AsyncRead + Unpin> AsyncRead for GatedReader<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            reader,
            gate,
            memory,
            table,
            bytes_since_check,
        } = self.get_mut();
        if gate.0.poll_bytes.load(Ordering::Relaxed) >= POLL_BYTES_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if *bytes_since_check >= CHECK_INTERVAL_BYTES {
            if memory.is_full() {
                tracing::warn!(
                    "closed an HTTP/2 connection of an Ingress, because this node's memory is nearly full"
                );
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            }
            *bytes_since_check = 0;
        }
        let filled_before = buffer.filled().len();
        let result = Pin::new(reader).poll_read(cx, buffer);
        let bytes = buffer.filled().len() - filled_before;
        if !table.admits(&buffer.filled()[filled_before..]) {
            tracing::debug!(
                "closed an HTTP/2 connection, because the tables of headers take too much memory"
            );
            buffer.set_filled(filled_before);
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        *bytes_since_check += bytes;
        gate.0
            .has_large_table
            .store(table.is_large(), Ordering::Relaxed);
        gate.0.poll_bytes.fetch_add(bytes, Ordering::Relaxed);
        result
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn each_poll_reads_a_limited_number_of_bytes() {
        let gate = ReadGate::default();
        let mut reader = gate.wrap(tokio::io::repeat(0), 0, &MemoryCheck::NONE.into());
        let mut reading = pin!(gate.run(async {
            for _ in 0..3 * POLL_BYTES_MAX / 1_024 {
                reader.read_exact(&mut [0; 1_024]).await.unwrap();
            }
        }));
        let mut cx = Context::from_waker(Waker::noop());
        let is_ready = [(); 3].map(|()| reading.as_mut().poll(&mut cx).is_ready());
        assert_eq!(is_ready, [false, false, true]);
    }

    #[tokio::test]
    async fn reading_much_fails_while_memory_is_full() {
        for (resident_bytes_max, is_allowed) in [(100, true), (99, false)] {
            let resident_bytes = || Some(100);
            let memory = MemoryCheck {
                resident_bytes,
                resident_bytes_max,
            };
            let (gate, bytes) = (ReadGate::default(), vec![0; 2 * CHECK_INTERVAL_BYTES]);
            let (mut reader, mut sink) =
                (gate.wrap(&bytes[..], 0, &memory.into()), tokio::io::sink());
            let copied = gate.run(tokio::io::copy(&mut reader, &mut sink)).await;
            assert_eq!(copied.is_ok(), is_allowed);
        }
    }
}
