//! [`AuditLog`]: lines for people who must know later who did what. A thread of its own writes them, because whoever reads them
//! may be slow, and the node must not wait. If too many wait, the next line says how many are missing.

use std::cell::Cell;
use std::fmt;
use std::io::Write;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use serde_json::{Value, json};

/// Lines that may wait: some seconds of a busy node, about 1 MiB.
const WAITING_MAX: usize = 4_096;
/// Their longest sum in bytes. Annotations of admission policies may make lines long.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// Lines about clients without credentials in each period. journald drops all lines of a service after 10,000 in 30 s, so
/// anybody could otherwise hide what others do.
const STRANGERS_LINES_MAX: u64 = 100;
const STRANGERS_PERIOD: Duration = Duration::from_secs(10);

/// Which requests get a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditLevel {
    /// Those that change something, that read Secrets, that lead into containers, and that are refused.
    Writes,
    /// Every one.
    All,
}

/// A log. Clones write to the same one.
#[derive(Clone)]
pub struct AuditLog {
    /// Which requests it wants.
    pub level: AuditLevel,
    lines: SyncSender<String>,
    /// The bytes of the lines that wait.
    waiting: Arc<AtomicUsize>,
    missing: Rc<Cell<u64>>,
    /// When the present period began, and how many requests strangers have sent in it.
    strangers: Rc<Cell<(Duration, u64)>>,
}

impl AuditLog {
    /// A log that is written here.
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
                // A closed pipe: nobody reads it any more.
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

    /// Like [`Self::write`], about a client without credentials. If there are too many, the next one says how many were left out.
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

    /// Writes a line, which is an object.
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

    /// Takes a line whenever it may.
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
        let ((go, wait), (tell, told)) = (channel(), channel());
        let log = AuditLog::new(AuditLevel::All, Slow(wait, tell));
        // One line is being written, at most.
        let all = WAITING_MAX + 10;
        (0..all).for_each(|number| log.write(json!({ "number": number })));
        drop(go);
        let first = told.recv().unwrap();
        assert_eq!(first, "{\"number\":0}\n");
        let kept = 1 + told.iter().take(WAITING_MAX - 1).count();
        // By now there is room again.
        log.write(json!({}));
        let last = told.iter().find(|line| line.contains("missing")).unwrap();
        let last: Value = serde_json::from_str(&last).unwrap();
        let missing = last["missingBefore"].as_u64().unwrap() as usize;
        assert!(
            (9..=10).contains(&missing) && kept + missing >= all - 1,
            "{missing}"
        );
    }

    #[test]
    fn strangers_cannot_fill_the_log() {
        let ((go, wait), (tell, told)) = (channel(), channel());
        drop(go);
        let log = AuditLog::new(AuditLevel::All, Slow(wait, tell));
        for _ in 0..STRANGERS_LINES_MAX + 7 {
            log.write_of_stranger(json!({}), Duration::ZERO);
        }
        log.write_of_stranger(json!({}), STRANGERS_PERIOD);
        let last = told.iter().nth(STRANGERS_LINES_MAX as usize).unwrap();
        assert_eq!(last, "{\"strangersLeftOut\":7}\n");
    }
}
