//! [`AuditLog`]: writes audit records as lines of JSON. A separate thread writes them, because the log's reader may be
//! slow and the node must not block. If the queue is full, lines are dropped, and the next line reports how many.

use std::cell::Cell;
use std::fmt;
use std::io::Write;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use serde_json::{Value, json};

/// The most lines in the queue: a few seconds of a busy node, about 1 MiB.
const WAITING_MAX: usize = 4_096;
/// The most bytes in the queue. Annotations of admission policies may make lines long.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// The most lines about unauthenticated clients in each period. journald drops all lines of a service after 10,000 in
/// 30 s, so an attacker could otherwise suppress the records of other requests.
const STRANGERS_LINES_MAX: u64 = 100;
const STRANGERS_PERIOD: Duration = Duration::from_secs(10);

/// Which requests get a line.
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
    lines: SyncSender<String>,
    /// The bytes of the queued lines.
    waiting: Arc<AtomicUsize>,
    missing: Rc<Cell<u64>>,
    /// The start of the current period, and the number of unauthenticated requests in it.
    strangers: Rc<Cell<(Duration, u64)>>,
}

impl AuditLog {
    /// Creates a log that writes to `out`.
    #[expect(
        clippy::disallowed_methods,
        reason = "it only writes what it is given, and the simulation has no such log"
    )]
    pub fn new(level: AuditLevel, mut out: impl Write + Send + 'static) -> Self {
        let (lines, next) = sync_channel::<String>(WAITING_MAX);
        let waiting = Arc::new(AtomicUsize::new(0));
        let bytes = waiting.clone();
        std::thread::spawn(move || {
            for line in next {
                bytes.fetch_sub(line.len(), Ordering::Relaxed);
                // The pipe is closed, so the log has no reader any more.
                if out.write_all(line.as_bytes()).is_err() {
                    return;
                }
            }
        });
        Self {
            level,
            lines,
            waiting,
            missing: Rc::default(),
            strangers: Rc::default(),
        }
    }

    /// Like [`Self::write`], for an unauthenticated client. These lines are rate-limited; the first line of the next
    /// period reports how many were dropped.
    pub fn write_of_stranger(&self, mut line: Value, now: Duration) {
        let (mut began, mut count) = self.strangers.get();
        if now.saturating_sub(began) >= STRANGERS_PERIOD {
            if count > STRANGERS_LINES_MAX {
                line["strangersLeftOut"] = json!(count - STRANGERS_LINES_MAX);
            }
            (began, count) = (now, 0);
        }
        self.strangers.set((began, count + 1));
        if count < STRANGERS_LINES_MAX {
            self.write(line);
        }
    }

    /// Queues a line. `line` must be a JSON object.
    pub fn write(&self, mut line: Value) {
        let missing = self.missing.get();
        if missing > 0 {
            line["missingBefore"] = json!(missing);
        }
        let line = format!("{line}\n");
        let bytes = line.len();
        // Counted before it is sent, because the other thread may be faster.
        let waiting = self.waiting.fetch_add(bytes, Ordering::Relaxed);
        let has_room = waiting + bytes <= WAITING_BYTES_MAX;
        let is_sent = has_room && self.lines.try_send(line).is_ok();
        if !is_sent {
            self.waiting.fetch_sub(bytes, Ordering::Relaxed);
        }
        self.missing.set(if is_sent { 0 } else { missing + 1 });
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

    /// A writer that accepts one line each time the test allows it.
    struct Slow(Receiver<()>, Sender<String>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.0.recv();
            let line = String::from_utf8_lossy(bytes).into_owned();
            self.1.send(line).map_err(io::Error::other)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn slow_reader_is_told_how_many_lines_are_missing() {
        let ((go, wait), (sender, written)) = (channel(), channel());
        let log = AuditLog::new(AuditLevel::All, Slow(wait, sender));
        // One line is being written, at most.
        let all = WAITING_MAX + 10;
        (0..all).for_each(|number| log.write(json!({ "number": number })));
        drop(go);
        let first = written.recv().unwrap();
        assert_eq!(first, "{\"number\":0}\n");
        let kept = 1 + written.iter().take(WAITING_MAX - 1).count();
        // By now the queue has space again.
        log.write(json!({}));
        let last = written
            .iter()
            .find(|line| line.contains("missing"))
            .unwrap();
        let last: Value = serde_json::from_str(&last).unwrap();
        let missing = last["missingBefore"].as_u64().unwrap() as usize;
        assert!(
            (9..=10).contains(&missing) && kept + missing >= all - 1,
            "{missing}"
        );
    }

    #[test]
    fn unauthenticated_clients_cannot_fill_the_log() {
        let ((go, wait), (sender, written)) = (channel(), channel());
        drop(go);
        let log = AuditLog::new(AuditLevel::All, Slow(wait, sender));
        for _ in 0..STRANGERS_LINES_MAX + 7 {
            log.write_of_stranger(json!({}), Duration::ZERO);
        }
        log.write_of_stranger(json!({}), STRANGERS_PERIOD);
        let last = written.iter().nth(STRANGERS_LINES_MAX as usize).unwrap();
        assert_eq!(last, "{\"strangersLeftOut\":7}\n");
    }
}
