//! [`AuditLog`]: writes audit records as lines of JSON. A separate thread writes them, because the log's reader may be
//! slow and the node must not block. If the queue is full, lines are dropped, and the next line reports how many.

use std::fmt;
use std::io::Write;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};

/// The maximum number of queued lines. A busy node writes this many lines (about 1 MiB) in a few seconds.
const QUEUE_LINES_MAX: usize = 4_096;
/// The maximum number of queued bytes. Lines can be long, because admission policies may add annotations to them.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of lines about unauthenticated clients per [`ANONYMOUS_PERIOD`]. Once a service has logged 10,000
/// lines in 30 s, journald drops its further lines. Without this limit, an attacker could suppress the records of other
/// requests.
const ANONYMOUS_LINES_MAX: u64 = 100;
const ANONYMOUS_PERIOD: Duration = Duration::from_secs(10);

/// Which requests are recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditLevel {
    /// Requests that change something, read Secrets, connect to containers, or are refused.
    Writes,
    /// All requests.
    All,
}

/// An audit log. Clones write to the same log.
#[derive(Clone)]
pub struct AuditLog {
    /// Which requests are recorded.
    pub level: AuditLevel,
    queue: SyncSender<String>,
    /// The bytes of the queued lines.
    queued_bytes: Arc<AtomicUsize>,
    /// The number of lines that were dropped since the last line that was queued.
    dropped_lines: Arc<AtomicU64>,
    /// The start of the current rate-limiting period, and the number of unauthenticated requests in it.
    anonymous_period: Arc<Mutex<(Duration, u64)>>,
}

impl AuditLog {
    /// Creates a log that writes to `out`.
    #[expect(
        clippy::disallowed_methods,
        reason = "the thread only writes queued lines, and the simulation has no audit log"
    )]
    pub fn new(level: AuditLevel, mut out: impl Write + Send + 'static) -> Self {
        let (queue, receiver) = sync_channel::<String>(QUEUE_LINES_MAX);
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let thread_queued_bytes = queued_bytes.clone();
        std::thread::spawn(move || {
            for line in receiver {
                thread_queued_bytes.fetch_sub(line.len(), Ordering::Relaxed);
                // A write error means that the pipe is closed, so the log has no reader any more.
                if out.write_all(line.as_bytes()).is_err() {
                    return;
                }
            }
        });
        Self {
            level,
            queue,
            queued_bytes,
            dropped_lines: Arc::default(),
            anonymous_period: Arc::default(),
        }
    }

    /// Like [`Self::write`], for an unauthenticated client. These lines are rate-limited; the first line of the next
    /// period reports the number of dropped lines as `strangersLeftOut`.
    pub fn write_anonymous(&self, mut line: Value, now: Duration) {
        let mut period = self
            .anonymous_period
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (mut period_start, mut count) = *period;
        if now.saturating_sub(period_start) >= ANONYMOUS_PERIOD {
            if count > ANONYMOUS_LINES_MAX {
                line["strangersLeftOut"] = json!(count - ANONYMOUS_LINES_MAX);
            }
            (period_start, count) = (now, 0);
        }
        *period = (period_start, count + 1);
        if count < ANONYMOUS_LINES_MAX {
            self.write(line);
        }
    }

    /// Queues a line, which must be a JSON object. If earlier lines were dropped, adds their number as `missingBefore`.
    pub fn write(&self, mut line: Value) {
        let dropped_lines = self.dropped_lines.swap(0, Ordering::Relaxed);
        if dropped_lines > 0 {
            line["missingBefore"] = json!(dropped_lines);
        }
        let line = format!("{line}\n");
        let bytes = line.len();
        // Add the bytes before sending the line, because the writer thread may subtract them immediately.
        let queued_bytes = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits_in_queue = queued_bytes + bytes <= QUEUE_BYTES_MAX;
        let is_queued = fits_in_queue && self.queue.try_send(line).is_ok();
        if !is_queued {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.dropped_lines
                .fetch_add(dropped_lines + 1, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AuditLog({:?})", self.level)
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A writer that shows each line to the test, and then blocks until the test drops the sender of the permits.
    struct SlowWriter {
        permits: Receiver<()>,
        sender: Sender<String>,
    }

    impl Write for SlowWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let line = String::from_utf8_lossy(bytes).into_owned();
            self.sender.send(line).map_err(io::Error::other)?;
            let _ = self.permits.recv();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_log_reports_how_many_lines_were_dropped_for_a_slow_reader() {
        let ((permit_sender, permits), (sender, written_lines)) = (channel(), channel());
        let log = AuditLog::new(AuditLevel::All, SlowWriter { permits, sender });
        // Once the writer thread is stuck in the first line, nothing leaves the queue.
        log.write(json!({ "number": 0 }));
        assert_eq!(written_lines.recv().unwrap(), "{\"number\":0}\n");
        (1..=QUEUE_LINES_MAX + 10).for_each(|number| log.write(json!({ "number": number })));
        drop(permit_sender);
        for number in 1..=QUEUE_LINES_MAX {
            let line = written_lines.recv().unwrap();
            assert_eq!(line, format!("{{\"number\":{number}}}\n"));
        }
        log.write(json!({}));
        assert_eq!(written_lines.recv().unwrap(), "{\"missingBefore\":10}\n");
    }

    #[test]
    fn unauthenticated_clients_cannot_fill_the_log() {
        let ((permit_sender, permits), (sender, written_lines)) = (channel(), channel());
        drop(permit_sender);
        let log = AuditLog::new(AuditLevel::All, SlowWriter { permits, sender });
        for _ in 0..ANONYMOUS_LINES_MAX + 7 {
            log.write_anonymous(json!({}), Duration::ZERO);
        }
        log.write_anonymous(json!({}), ANONYMOUS_PERIOD);
        let last = written_lines
            .iter()
            .nth(ANONYMOUS_LINES_MAX as usize)
            .unwrap();
        assert_eq!(last, "{\"strangersLeftOut\":7}\n");
    }
}
