//! [`AccessLog`]: a line for each request. A thread of its own writes them, so a slow disk delays no visitor.

mod entry;
mod line;
mod output;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{mem, thread};

pub use line::AccessLogFormat;
pub use output::AccessLogError;
use output::{LogFile, Output, Stream};
use tokio::time::{Instant, sleep};

/// The lines that may wait for the writer, about 20,000. It holds as much again while it writes.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// The writer collects lines for this long, so that a busy site causes ten writes a second.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The least time between two warnings about lost lines. They must not flood the node's log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a process that stops waits for the writer, whose disk may hang.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// An open access log. Clones write to the same one, and its thread ends with the last of them.
#[derive(Clone, Debug)]
pub struct AccessLog(Arc<Owner>);

#[derive(Debug)]
struct Owner {
    format: AccessLogFormat,
    /// The requests that will still get a line.
    open_entries: AtomicUsize,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified by the first line in an empty queue, and by the end of the log.
    filled: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    /// Whole lines, of at most [`QUEUE_BYTES_MAX`] together.
    lines: Vec<u8>,
    /// The lines that the writer has taken, and not yet written.
    taken_count: usize,
    /// The lines that are lost, and not yet reported.
    lost_count: usize,
    /// Why the output has refused some of those.
    error: Option<io::Error>,
    warned_at: Option<Instant>,
    is_closed: bool,
}

impl AccessLog {
    /// Appends to a file, which is rotated by its size. Creates the file and its folder.
    pub fn to_file(path: &Path, format: AccessLogFormat) -> Result<Self, AccessLogError> {
        Self::start(LogFile::create(path)?, format)
    }

    /// Writes to standard output.
    pub fn to_stdout(format: AccessLogFormat) -> Result<Self, AccessLogError> {
        Self::start(Stream(io::stdout()), format)
    }

    fn start(output: impl Output, format: AccessLogFormat) -> Result<Self, AccessLogError> {
        let shared = Arc::new(Shared::default());
        let for_writer = shared.clone();
        thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || for_writer.write_until_closed(output))
            .map_err(AccessLogError::Thread)?;
        Ok(Self(Arc::new(Owner {
            format,
            open_entries: AtomicUsize::new(0),
            shared,
        })))
    }

    /// Waits until all requests have ended and their lines are written, but at most two seconds. Reports what is lost.
    pub async fn flush(&self) {
        let (deadline, shared) = (Instant::now() + FLUSH_TIME_MAX, &self.0.shared);
        let is_busy = || {
            let has_requests = self.0.open_entries.load(Ordering::Acquire) > 0;
            let queue = shared.lock();
            has_requests || !queue.lines.is_empty() || queue.taken_count > 0
        };
        while is_busy() && Instant::now() < deadline {
            sleep(FLUSH_POLL_INTERVAL).await;
        }
        let mut queue = shared.lock();
        queue.lost_count += queue.taken_count + line_count(&mem::take(&mut queue.lines));
        report_loss(queue);
    }

    fn push(&self, line: &[u8]) {
        let shared = &self.0.shared;
        let mut queue = shared.lock();
        if queue.lines.len() + line.len() > QUEUE_BYTES_MAX {
            queue.lost_count += 1;
            // The writer may hang.
            return report_loss_if_due(queue);
        }
        if queue.lines.is_empty() {
            shared.filled.notify_one();
        }
        queue.lines.extend_from_slice(line);
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.filled.notify_one();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The writer's thread. It does not wake up while no request comes.
    fn write_until_closed(&self, mut output: impl Output) {
        loop {
            let is_idle = |queue: &mut Queue| {
                queue.lines.is_empty() && queue.lost_count == 0 && !queue.is_closed
            };
            let queue = self.filled.wait_while(self.lock(), is_idle);
            let queue = queue.unwrap_or_else(PoisonError::into_inner);
            let is_open = |queue: &mut Queue| !queue.is_closed;
            let waited = self.filled.wait_timeout_while(queue, BATCH_DELAY, is_open);
            let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let (lines, is_closed) = (mem::take(&mut queue.lines), queue.is_closed);
            queue.taken_count = line_count(&lines);
            drop(queue);

            let mut unwritten = &lines[..];
            let result = output.append(&mut unwritten);
            let mut queue = self.lock();
            queue.taken_count = 0;
            if let Err(error) = result {
                queue.lost_count += line_count(unwritten);
                queue.error = Some(error);
            }
            if is_closed {
                return report_loss(queue);
            }
            report_loss_if_due(queue);
        }
    }
}

fn line_count(lines: &[u8]) -> usize {
    memchr::memchr_iter(b'\n', lines).count()
}

fn report_loss_if_due(mut queue: MutexGuard<'_, Queue>) {
    let is_due = |time: Instant| time.elapsed() >= WARNING_INTERVAL;
    if queue.lost_count > 0 && queue.warned_at.is_none_or(is_due) {
        queue.warned_at = Some(Instant::now());
        report_loss(queue);
    }
}

/// Unlocks the queue first, because the node's log may be slow too.
fn report_loss(mut queue: MutexGuard<'_, Queue>) {
    let (lines, error) = (mem::take(&mut queue.lost_count), queue.error.take());
    drop(queue);
    match error {
        Some(error) => tracing::warn!(
            lines,
            "the access log has lost lines: {error}. Repair that, or change --ingress-access-log"
        ),
        None if lines > 0 => tracing::warn!(
            lines,
            "the access log has lost lines, because its disk or its reader is too slow for the requests"
        ),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Tells of each batch, and then waits for its result.
    struct HeldOutput(Sender<usize>, Receiver<io::Result<()>>);

    impl Output for HeldOutput {
        fn append(&mut self, lines: &mut &[u8]) -> io::Result<()> {
            if lines.is_empty() || self.0.send(line_count(lines)).is_err() {
                return Ok(());
            }
            self.1.recv().unwrap_or(Ok(()))
        }
    }

    #[test]
    fn lines_that_a_slow_or_full_disk_does_not_take_are_counted() {
        let ((batch_sender, batches), (results, result_receiver)) = (channel(), channel());
        let output = HeldOutput(batch_sender, result_receiver);
        let log = AccessLog::start(output, AccessLogFormat::Combined).unwrap();
        let next_batch = || batches.recv_timeout(Duration::from_secs(10)).unwrap();
        let lost_count = || log.0.shared.lock().lost_count;
        let line = "x".repeat(1_023) + "\n";
        log.push(line.as_bytes());
        assert_eq!(next_batch(), 1);
        let queue_lines = QUEUE_BYTES_MAX / line.len();
        (0..queue_lines + 7).for_each(|_| log.push(line.as_bytes()));
        assert_eq!(
            lost_count(),
            6,
            "the first loss is reported while the writer hangs"
        );

        results.send(Ok(())).unwrap();
        assert_eq!(next_batch(), queue_lines);
        log.push(line.as_bytes());
        results
            .send(Err(io::ErrorKind::StorageFull.into()))
            .unwrap();
        assert_eq!(next_batch(), 1, "the writer goes on after an error");
        assert_eq!(
            lost_count(),
            queue_lines + 6,
            "the next warning has to wait"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_hangs_does_not_hold_up_a_stop() {
        let ((batch_sender, batches), (_results, result_receiver)) = (channel(), channel());
        let output = HeldOutput(batch_sender, result_receiver);
        let log = AccessLog::start(output, AccessLogFormat::Combined).unwrap();
        log.push(b"line\n");
        batches.recv_timeout(Duration::from_secs(10)).unwrap();
        let started_at = Instant::now();
        log.flush().await;
        assert_eq!(started_at.elapsed().as_secs(), FLUSH_TIME_MAX.as_secs());
    }
}
