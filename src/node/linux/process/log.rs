//! Container logs. Each process writes directly to its log file, so logging continues while the agent is not running.
//!
//! This has three consequences:
//! - Lines have no timestamps of their own. If the query asks for `timestamps`, each line gets the file's modification
//!   time at the moment when the line is read.
//! - With `since`, the result is the whole file, or nothing if the file was not modified after that time.
//! - There is no backpressure. The log is on a tmpfs, so everything that a process writes stays in memory until the
//!   log is next trimmed (its older part is freed). That memory counts towards the container's memory limit.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use kagero_interfaces::runtime::{LOG_PIECES_MAX, LogError, LogPieces, LogQuery};
use kagero_interfaces::volumes::run_blocking;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use tokio::sync::mpsc;

use super::super::log_files::run_on_log_thread;
use super::state::ContainerDirectory;

/// The number of bytes that remain after a log is trimmed. A log is trimmed when it reaches twice this length. The
/// value is a multiple of the page size, because the kernel frees whole pages.
const LOG_BYTES_KEPT: u64 = 4 << 20;
/// How often the length of a running container's log is checked, with one `fstat`.
const TRIM_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of bytes that are read at once. Nodes keep about eight pieces for a client that does not read.
const PIECE_BYTES: usize = 32 << 10;
/// How often a followed file is checked for new lines.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The largest page size, in bytes. Only whole pages can be freed.
const PAGE_BYTES: u64 = 64 << 10;

/// Trims a log whenever it is too long, until the future `process_exit` completes. Returns that future's output.
pub(super) async fn trim_until<T>(
    directory: &ContainerDirectory,
    process_exit: impl Future<Output = T>,
) -> T {
    let log = directory.log_file();
    let trim = async {
        let mut length_at_last_trim = 0;
        loop {
            tokio::time::sleep(TRIM_INTERVAL).await;
            // If the log is missing, it was removed with its container.
            let Ok(current_length) = fs::metadata(&log).map(|meta| meta.len()) else {
                continue;
            };
            // Trimming punches a hole into the file, and does not change its length. So a long file is trimmed again
            // only if it has grown enough since the last trim, or if it was emptied.
            if current_length > 2 * LOG_BYTES_KEPT
                && (current_length > length_at_last_trim + LOG_BYTES_KEPT
                    || current_length < length_at_last_trim)
            {
                length_at_last_trim = current_length;
                trim_in_background(log.clone()).await;
            }
        }
    };
    let process_exit = std::pin::pin!(process_exit);
    let trim = std::pin::pin!(trim);
    match futures::future::select(process_exit, trim).await {
        futures::future::Either::Left((value, _)) => value,
        futures::future::Either::Right((never, _)) => never,
    }
}

/// Trims a log on another thread, because freeing a gigabyte takes a while.
pub(super) async fn trim_in_background(log: PathBuf) {
    let log_path = log.display().to_string();
    if let Err(error) = run_blocking(move || trim_if_long(&log)).await
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(log = log_path, %error, "cannot cut a long container log");
    }
}

/// Frees the older part of a log that is too long, by punching a hole into the file. Concurrent writes are not lost.
fn trim_if_long(log: &Path) -> io::Result<()> {
    let mut file = fs::OpenOptions::new().read(true).write(true).open(log)?;
    let length = file.metadata()?.len();
    let start = first_data_offset(&mut file)?;
    if length - start <= 2 * LOG_BYTES_KEPT {
        return Ok(());
    }
    let end = (length - LOG_BYTES_KEPT) / PAGE_BYTES * PAGE_BYTES;
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match rustix::fs::fallocate(&file, hole, 0, end) {
        // The file system does not support holes: empty the log.
        Err(Errno::OPNOTSUPP) => file.set_len(0),
        other => Ok(other?),
    }
}

/// The position of the first byte that was not freed; the file's end if there is none.
fn first_data_offset(file: &mut fs::File) -> io::Result<u64> {
    match rustix::fs::seek(&*file, rustix::fs::SeekFrom::Data(0)) {
        Ok(start) => Ok(start),
        Err(Errno::NXIO) => Ok(file.metadata()?.len()),
        // The file system does not support holes, so there are none.
        Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(0),
        Err(error) => Err(error.into()),
    }
}

/// Streams a log. If the query follows the log, the stream waits for new lines as long as `is_running` returns true.
pub(super) fn open(
    directory: &ContainerDirectory,
    query: LogQuery,
    is_running: impl Fn() -> bool + 'static,
) -> LogPieces {
    let log = directory.log_file();
    let (sender, receiver) = mpsc::channel(LOG_PIECES_MAX);
    kagero_interfaces::task::spawn(async move {
        let log_error = |error: io::Error| LogError::Engine(error.to_string());
        let (path, owned_query) = (log.clone(), query.clone());
        // Searching for lines may read the whole file.
        let range = match run_on_log_thread(move || requested_range(&path, &owned_query)).await {
            Ok(range) => range,
            // If the receiver is gone, nobody needs the error.
            Err(error) => return drop(sender.send(Err(log_error(error))).await),
        };
        let reader = Reader {
            path: log,
            offset: range.start,
            timestamps: query.timestamps,
            at_line_start: true,
        };
        let end = if query.follow { u64::MAX } else { range.end };
        if let Err(error) = stream(reader, end, is_running, &sender).await {
            drop(sender.send(Err(log_error(error))).await);
        }
    });
    receiver
}

/// The requested part of a log: positions in the file.
fn requested_range(path: &Path, query: &LogQuery) -> io::Result<Range<u64>> {
    let mut file = fs::File::open(path)?;
    let end = file.metadata()?.len();
    if query.since.is_some_and(|since| modified_at(&file) < since) {
        return Ok(end..end);
    }
    let mut first_offset = first_data_offset(&mut file)?;
    if first_offset > 0 {
        // The log was trimmed in the middle of a line.
        first_offset = next_line_offset(&mut file, first_offset, end)?;
    }
    let start = match query.tail_lines {
        None => first_offset,
        Some(lines) => tail_start(&mut file, first_offset, end, lines)?,
    };
    Ok(start..end)
}

fn modified_at(file: &fs::File) -> Timestamp {
    let time = file.metadata().and_then(|meta| meta.modified()).ok();
    time.and_then(|time| Timestamp::try_from(time).ok())
        .unwrap_or(Timestamp::MIN)
}

/// The position after the end of the line that contains `from`; `end` if the line is not complete.
fn next_line_offset(file: &mut fs::File, from: u64, end: u64) -> io::Result<u64> {
    let mut offset = from;
    while offset < end {
        let piece = read_at(file, offset, end)?;
        if let Some(index) = piece.iter().position(|byte| *byte == b'\n') {
            return Ok(offset + index as u64 + 1);
        }
        if piece.is_empty() {
            break;
        }
        offset += piece.len() as u64;
    }
    Ok(end)
}

/// Searches backwards from `end` for the start of the last `lines` lines. The result is never before `first_offset`.
fn tail_start(file: &mut fs::File, first_offset: u64, end: u64, lines: u64) -> io::Result<u64> {
    if lines == 0 {
        return Ok(end);
    }
    let (mut offset, mut line_breaks) = (end, 0);
    while offset > first_offset {
        let from = offset.saturating_sub(PIECE_BYTES as u64).max(first_offset);
        let piece = read_at(file, from, offset)?;
        for (index, _) in piece.iter().enumerate().rev().filter(|(_, b)| **b == b'\n') {
            let line_start = from + index as u64 + 1;
            // The line break at the very end does not separate two lines.
            if line_start == end {
                continue;
            }
            line_breaks += 1;
            if line_breaks == lines {
                return Ok(line_start);
            }
        }
        offset = from;
    }
    Ok(first_offset)
}

/// The next bytes between two positions, at most [`PIECE_BYTES`].
fn read_at(file: &mut fs::File, from: u64, end: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(from))?;
    let mut piece = Vec::new();
    let bytes = end.saturating_sub(from).min(PIECE_BYTES as u64);
    file.take(bytes).read_to_end(&mut piece)?;
    Ok(piece)
}

/// Reads a log piece by piece.
struct Reader {
    path: PathBuf,
    offset: u64,
    timestamps: bool,
    at_line_start: bool,
}

impl Reader {
    /// Returns the next piece, which is empty at the end of the log. If the file has become shorter, reading restarts
    /// at the beginning. If the data at `offset` was trimmed, reading continues after the trimmed part.
    fn next(&mut self, end: u64) -> io::Result<Vec<u8>> {
        let mut file = fs::File::open(&self.path)?;
        if file.metadata()?.len() < self.offset {
            self.offset = 0;
        }
        self.offset = self.offset.max(first_data_offset(&mut file)?);
        let piece = read_at(&mut file, self.offset, end)?;
        if !self.timestamps {
            self.offset += piece.len() as u64;
            return Ok(piece);
        }
        let stamp = format!("{:.9} ", modified_at(&file));
        let mut stamped = Vec::with_capacity(piece.len());
        for line in piece.split_inclusive(|byte| *byte == b'\n') {
            // Timestamps can make a piece much longer: an empty line grows from 1 to 32 bytes. So stop when the piece
            // is full, and leave the remaining lines for the next piece.
            if stamped.len() >= PIECE_BYTES {
                break;
            }
            if self.at_line_start {
                stamped.extend(stamp.as_bytes());
            }
            self.offset += line.len() as u64;
            stamped.extend(line);
            self.at_line_start = line.ends_with(b"\n");
        }
        Ok(stamped)
    }
}

/// Sends the log up to `end`. If `end` is [`u64::MAX`], continues while the process runs.
async fn stream(
    mut reader: Reader,
    end: u64,
    is_running: impl Fn() -> bool,
    sender: &mpsc::Sender<Result<Bytes, LogError>>,
) -> io::Result<()> {
    loop {
        // Check `is_running` before reading, so that the last lines of a process that has just ended are still read.
        let is_last_read = end < u64::MAX || !is_running();
        let next;
        (next, reader) = run_on_log_thread(move || (reader.next(end), reader)).await;
        let piece = match next {
            // The log was removed with its container.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            piece => piece?,
        };
        if !piece.is_empty() {
            if sender.send(Ok(piece.into())).await.is_err() {
                return Ok(());
            }
        } else if is_last_read {
            return Ok(());
        } else {
            tokio::select! {
                biased;
                () = sender.closed() => return Ok(()),
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn read_log(path: &Path, tail_lines: Option<u64>) -> String {
        let query = LogQuery {
            tail_lines,
            ..LogQuery::default()
        };
        let range = requested_range(path, &query).unwrap();
        let mut file = fs::File::open(path).unwrap();
        let mut text = Vec::new();
        let mut offset = range.start;
        while offset < range.end {
            let piece = read_at(&mut file, offset, range.end).unwrap();
            offset += piece.len() as u64;
            text.extend(piece);
        }
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn tail_returns_the_last_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        fs::write(&path, "a\nbb\nccc\n").unwrap();
        for (lines, expected) in [(0, ""), (1, "ccc\n"), (2, "bb\nccc\n"), (9, "a\nbb\nccc\n")] {
            assert_eq!(read_log(&path, Some(lines)), expected);
        }
        fs::write(&path, "a\nb").unwrap();
        assert_eq!(read_log(&path, Some(1)), "b");
        fs::write(&path, "").unwrap();
        assert_eq!(read_log(&path, Some(3)), "");
    }

    #[test]
    fn timestamps_do_not_make_pieces_much_longer() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        fs::write(&path, "\n".repeat(10_000)).unwrap();
        let mut reader = Reader {
            path,
            offset: 0,
            timestamps: true,
            at_line_start: true,
        };
        let mut text = Vec::new();
        while reader.offset < 10_000 {
            let piece = reader.next(u64::MAX).unwrap();
            assert!(piece.len() < 2 * PIECE_BYTES, "{} bytes", piece.len());
            text.extend(piece);
        }
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text.matches("Z \n").count(), 10_000);
    }

    #[test]
    fn a_long_tail_is_found_over_many_pieces() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let lines: Vec<String> = (0..50_000).map(|n| format!("line {n}\n")).collect();
        fs::write(&path, lines.concat()).unwrap();
        assert_eq!(read_log(&path, Some(30_000)), lines[20_000..].concat());
        assert_eq!(read_log(&path, None), lines.concat());
    }

    #[test]
    fn trimming_frees_the_older_part_and_keeps_the_newer_part() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let lines: Vec<String> = (0..2_000_000).map(|n| format!("line {n}\n")).collect();
        let text = lines.concat();
        assert!(text.len() as u64 > 4 * LOG_BYTES_KEPT);
        fs::write(&path, &text).unwrap();
        trim_if_long(&path).unwrap();
        let allocated_bytes = fs::metadata(&path).unwrap().blocks() * 512;
        assert!(
            allocated_bytes <= LOG_BYTES_KEPT + 2 * PAGE_BYTES,
            "{allocated_bytes} bytes"
        );
        assert_eq!(read_log(&path, Some(2)), "line 1999998\nline 1999999\n");
        let remaining_text = read_log(&path, None);
        assert!(remaining_text.len() as u64 > LOG_BYTES_KEPT - PAGE_BYTES);
        assert!(remaining_text.starts_with("line ") && text.ends_with(&remaining_text));
        // A second trim finds nothing to free.
        trim_if_long(&path).unwrap();
        assert_eq!(read_log(&path, None), remaining_text);
    }
}
