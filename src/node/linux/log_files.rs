//! Reads containers' log files, and follows their rotation. Supports the files of Docker's log driver `json-file` and
//! the files of Kagero's own runtime.
//!
//! Reading the files is more reliable than Docker's log API, which can hang or lose the end of a log if a file is
//! rotated while a client follows the log. So that API is only used if this process has no permission to read the
//! files.
//!
//! A reader that falls behind by more than one rotation misses some lines, because their file has been deleted.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use kagero_interfaces::runtime::{LOG_PIECES_MAX, LogError, LogPieces, LogQuery};
use kagero_interfaces::volumes::run_blocking_with_permit;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc};

/// How often a followed log is checked for new entries.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of bytes that are read at once. Nodes keep about eight pieces for a client that does not read.
const PIECE_BYTES: usize = 32 << 10;
/// The longest entry in bytes. Docker splits lines after 16 KiB, and JSON escaping can turn each byte into six bytes.
const ENTRY_BYTES_MAX: usize = 256 << 10;
/// How many threads read logs at once. Hundreds of clients may ask for logs, and Raft's thread must still get the CPU.
/// Also, a search for the last lines may take 10 MB of memory.
const READING_THREADS_MAX: usize = 2;

static READ_PERMITS: Semaphore = Semaphore::const_new(READING_THREADS_MAX);

/// Runs `read`, which opens or reads a log, on a blocking thread. If [`READING_THREADS_MAX`] threads are already
/// reading, waits for one of them to finish.
pub(super) async fn run_on_log_thread<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> T {
    run_blocking_with_permit(&READ_PERMITS, read).await
}

/// The format of a file's entries, one per line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// Docker's format: `{"log":"text\n","stream":"stdout","time":"…"}`.
    Json,
    /// The CRI format: `TIME stdout F text`. With `P` in place of `F`, the line continues in the next entry.
    Cri,
}

/// One entry of a file: a line of the log, or a part of a long line. Only the last part ends with a line break.
struct Entry<'a> {
    text: Cow<'a, [u8]>,
    time: Cow<'a, str>,
}

#[derive(Deserialize)]
struct JsonEntry<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    #[serde(borrow)]
    time: Cow<'a, str>,
}

impl Format {
    /// The file that has the entries before those of the file at `path`, if there is one.
    fn rotated(self, path: &Path) -> Option<PathBuf> {
        match self {
            Self::Json => Some(path.with_extension("log.1")).filter(|rotated| rotated.exists()),
            Self::Cri => kagero_containers::rotated_log(path),
        }
    }

    /// Reads an entry; `None` if it is damaged.
    fn parse(self, line: &[u8]) -> Option<Entry<'_>> {
        match self {
            Self::Json => {
                let entry: JsonEntry<'_> = serde_json::from_slice(line).ok()?;
                let text = match entry.log {
                    Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
                    Cow::Owned(text) => Cow::Owned(text.into_bytes()),
                };
                let time = entry.time;
                Some(Entry { text, time })
            }
            Self::Cri => {
                let mut fields = line.splitn(4, |byte| *byte == b' ');
                let time = std::str::from_utf8(fields.next()?).ok()?.into();
                let (_stream, tag, text) = (fields.next()?, fields.next()?, fields.next()?);
                let text = if tag == b"P" {
                    text.strip_suffix(b"\n").unwrap_or(text)
                } else {
                    text
                };
                Some(Entry {
                    text: text.into(),
                    time,
                })
            }
        }
    }
}

/// A log that is being read.
pub(super) struct Reader {
    format: Format,
    /// The path of the current log file.
    path: PathBuf,
    /// The files to read, the oldest first. The last file was the current log file at the time when it was opened.
    files: VecDeque<File>,
    /// The beginning of an entry that is not complete yet.
    unparsed: Vec<u8>,
    /// The offset in the last file at which reading stops; `None` if the log is followed.
    end: Option<u64>,
    /// Whether each line is prefixed with its time.
    timestamps: bool,
    /// Entries from before this time are skipped.
    since: Option<Timestamp>,
    at_line_start: bool,
}

impl Reader {
    /// Opens a log at the first line that the query requests. If the query has `tail_lines`, this reads the whole log
    /// to count the lines.
    pub(super) fn open(format: Format, path: PathBuf, query: &LogQuery) -> io::Result<Self> {
        let mut files = open_all(format, &path)?;
        if let Some(lines) = query.tail_lines {
            seek_tail(format, &mut files, lines)?;
        }
        let last = files.back().expect("the current file was opened");
        let end = (!query.follow).then(|| last.metadata()).transpose()?;
        Ok(Self {
            format,
            path,
            end: end.map(|meta| meta.len()),
            files,
            unparsed: Vec::new(),
            timestamps: query.timestamps,
            since: query.since,
            at_line_start: true,
        })
    }

    /// Whether the reader waits for new lines at the end of the log.
    pub(super) fn is_following(&self) -> bool {
        self.end.is_none()
    }

    /// Returns the next piece of the log, or `None` at the log's current end. A piece is empty if the query filters out
    /// all of its lines.
    pub(super) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            let is_last = self.files.len() == 1;
            let Some(file) = self.files.front_mut() else {
                return Ok(None);
            };
            let mut bytes_max = PIECE_BYTES as u64;
            if let Some(end) = self.end.filter(|_| is_last) {
                bytes_max = bytes_max.min(end.saturating_sub(file.stream_position()?));
            }
            let old_length = self.unparsed.len();
            file.take(bytes_max).read_to_end(&mut self.unparsed)?;
            if self.unparsed.len() > old_length {
                return Ok(Some(self.take_complete_entries()));
            } else if !is_last {
                self.files.pop_front();
                self.unparsed.clear();
            } else if self.end.is_some() || !self.open_newer_files()? {
                return Ok(None);
            }
        }
    }

    /// Removes the complete entries from `unparsed`, and returns their text.
    fn take_complete_entries(&mut self) -> Vec<u8> {
        let mut text = Vec::new();
        let complete_bytes = self.unparsed.iter().rposition(|byte| *byte == b'\n');
        let complete_bytes = complete_bytes.map_or(0, |at| at + 1);
        for line in self.unparsed[..complete_bytes].split_inclusive(|byte| *byte == b'\n') {
            // Skip damaged entries, as Docker does.
            let Some(entry) = self.format.parse(line) else {
                continue;
            };
            let starts_line =
                std::mem::replace(&mut self.at_line_start, entry.text.ends_with(b"\n"));
            if self.timestamps || self.since.is_some() {
                let Ok(time) = entry.time.parse::<Timestamp>() else {
                    continue;
                };
                if self.since.is_some_and(|since| time < since) {
                    continue;
                }
                if self.timestamps && starts_line {
                    text.extend(format!("{time:.9} ").into_bytes());
                }
            }
            text.extend(&*entry.text);
        }
        self.unparsed.drain(..complete_bytes);
        if self.unparsed.len() > ENTRY_BYTES_MAX {
            self.unparsed.clear();
        }
        text
    }

    /// Opens the files that a rotation has created since the last file was opened. Returns whether there are such
    /// files.
    fn open_newer_files(&mut self) -> io::Result<bool> {
        let inode = |file: &File| file.metadata().map(|meta| meta.ino());
        let last_inode = self.files.back().map(inode).transpose()?;
        match std::fs::metadata(&self.path) {
            Ok(current) if Some(current.ino()) == last_inode => return Ok(false),
            // A rotation has renamed the file, and is about to create the next one.
            Err(_) if self.format.rotated(&self.path).is_some() => return Ok(false),
            _ => {}
        }
        let mut files = open_all(self.format, &self.path)?;
        if files.front().map(inode).transpose()? == last_inode {
            files.pop_front();
        }
        // Keep the last file, because lines may have been added since it was read.
        self.files.extend(files);
        Ok(true)
    }
}

/// Opens the files of a log, the oldest first. Retries if the log is rotated meanwhile, so that no file is missed or
/// opened twice.
fn open_all(format: Format, path: &Path) -> io::Result<VecDeque<File>> {
    loop {
        let current = File::open(path)?;
        let inode = current.metadata()?.ino();
        let older = match format.rotated(path).map(File::open) {
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => None,
            opened => opened.transpose()?,
        };
        // If the log was rotated between the two opens, `older` and `current` are the same file. Then start again.
        if std::fs::metadata(path).is_ok_and(|meta| meta.ino() == inode) {
            return Ok(older.into_iter().chain([current]).collect());
        }
    }
}

/// Positions `files` at the start of the last `lines` lines. Drops the files that end before that position.
fn seek_tail(format: Format, files: &mut VecDeque<File>, lines: u64) -> io::Result<()> {
    // For each of the last lines: the index of its file, and its position in that file.
    let mut line_starts = VecDeque::new();
    let mut at_line_start = true;
    for (index, file) in files.iter_mut().enumerate() {
        let mut offset = 0;
        let mut reader = io::BufReader::with_capacity(PIECE_BYTES, file);
        let mut line = Vec::new();
        while read_entry(&mut reader, &mut line)? {
            if at_line_start {
                line_starts.push_back((index, offset));
                if line_starts.len() as u64 > lines {
                    line_starts.pop_front();
                }
            }
            offset += line.len() as u64;
            let entry = format.parse(&line);
            at_line_start = entry.is_some_and(|entry| entry.text.ends_with(b"\n"));
        }
    }
    let last = files.len() - 1;
    let end = files[last].metadata()?.len();
    let (index, offset) = line_starts.front().copied().unwrap_or((last, end));
    files.drain(..index);
    for (index, file) in files.iter_mut().enumerate() {
        let start = if index == 0 { offset } else { 0 };
        file.seek(SeekFrom::Start(start))?;
    }
    Ok(())
}

/// Reads an entry. Returns false at the end of the file, or if the last entry is not complete yet.
fn read_entry(file: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    file.take(ENTRY_BYTES_MAX as u64).read_until(b'\n', line)?;
    Ok(line.ends_with(b"\n") || line.len() == ENTRY_BYTES_MAX)
}

/// Streams a log. If the reader follows the log, new lines are sent until `container_exit` completes.
pub(super) fn stream(
    mut reader: Reader,
    container_exit: impl Future<Output = ()> + 'static,
) -> LogPieces {
    let (sender, receiver) = mpsc::channel(LOG_PIECES_MAX);
    kagero_interfaces::task::spawn(async move {
        let mut container_exit = std::pin::pin!(container_exit);
        let mut expects_more = reader.is_following();
        loop {
            let next;
            (next, reader) = run_on_log_thread(move || (reader.next(), reader)).await;
            let piece = match next {
                // Stop if the client has disconnected. Otherwise a query that filters out every line would read the
                // whole log (up to 20 MB) for nothing.
                Ok(Some(_)) if sender.is_closed() => return,
                Ok(Some(piece)) if piece.is_empty() => continue,
                Ok(Some(piece)) => Ok(piece.into()),
                Ok(None) if !expects_more => return,
                Ok(None) => {
                    tokio::select! {
                        biased;
                        () = sender.closed() => return,
                        // The container has exited, so its output is complete. Read the rest, then stop.
                        () = &mut container_exit => expects_more = false,
                        () = tokio::time::sleep(POLL_INTERVAL) => {}
                    }
                    continue;
                }
                // The log was removed with its container.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return,
                Err(error) => Err(LogError::Engine(error.to_string())),
            };
            let has_failed = piece.is_err();
            if sender.send(piece).await.is_err() || has_failed {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;

    use super::*;

    fn append_entry(path: &PathBuf, text: &str) {
        let time = "2026-01-02T03:04:05.5Z";
        let entry = serde_json::json!({"log": text, "stream": "stdout", "time": time});
        let mut file = fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(path)
            .unwrap();
        writeln!(file, "{entry}").unwrap();
    }

    fn rotate(path: &PathBuf) {
        #[expect(clippy::disallowed_methods, reason = "a test rotates its log")]
        fs::rename(path, path.with_extension("log.1")).unwrap();
        fs::write(path, "").unwrap();
    }

    fn read_to_end(reader: &mut Reader) -> String {
        let mut text = Vec::new();
        while let Some(piece) = reader.next().unwrap() {
            text.extend(piece);
        }
        String::from_utf8(text).unwrap()
    }

    fn read(path: &Path, tail_lines: Option<u64>) -> String {
        let query = LogQuery {
            tail_lines,
            ..LogQuery::default()
        };
        read_to_end(&mut Reader::open(Format::Json, path.to_owned(), &query).unwrap())
    }

    #[tokio::test]
    async fn the_number_of_reading_threads_is_limited() {
        use std::sync::atomic::{AtomicUsize, Ordering};
        static ACTIVE_READERS: AtomicUsize = AtomicUsize::new(0);
        let read = || {
            let other_readers = ACTIVE_READERS.fetch_add(1, Ordering::SeqCst);
            (0..100).for_each(|_| std::thread::yield_now());
            ACTIVE_READERS.fetch_sub(1, Ordering::SeqCst);
            other_readers
        };
        let other_readers =
            futures::future::join_all((0..100).map(|_| run_on_log_thread(read))).await;
        assert!(
            other_readers
                .iter()
                .all(|other_readers| *other_readers < READING_THREADS_MAX)
        );
    }

    #[test]
    fn a_follower_misses_nothing_when_files_are_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.log");
        append_entry(&path, "1\n");
        rotate(&path);
        append_entry(&path, "2\n");
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        let mut follower = Reader::open(Format::Json, path.clone(), &query).unwrap();
        assert_eq!(read_to_end(&mut follower), "1\n2\n");
        // Line 3 is written after the follower's last read, and before the next rotation.
        append_entry(&path, "3\n");
        rotate(&path);
        append_entry(&path, "4\n");
        assert_eq!(read_to_end(&mut follower), "3\n4\n");
        assert_eq!(read_to_end(&mut follower), "");
        rotate(&path);
        append_entry(&path, "5\n");
        rotate(&path);
        append_entry(&path, "6\n");
        assert_eq!(read_to_end(&mut follower), "5\n6\n");
    }

    #[test]
    fn a_follower_of_a_pods_log_waits_while_it_is_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let write =
            |text: &str| fs::write(&path, format!("2026-01-02T03:04:05Z stdout F {text}\n"));
        write("1").unwrap();
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        let open = || Reader::open(Format::Cri, path.clone(), &query).unwrap();
        let mut follower = open();
        #[expect(clippy::disallowed_methods, reason = "a test rotates its log")]
        fs::rename(&path, path.with_extension("log.20260102-030405")).unwrap();
        assert_eq!(read_to_end(&mut follower), "1\n");
        write("2").unwrap();
        assert_eq!(read_to_end(&mut follower), "2\n");
        assert_eq!(read_to_end(&mut open()), "1\n2\n");
    }

    #[test]
    fn a_line_that_spans_two_files_counts_as_one_line_of_the_tail() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.log");
        append_entry(&path, "a\n");
        append_entry(&path, "long ");
        rotate(&path);
        append_entry(&path, "line\n");
        append_entry(&path, "z\n");
        for (lines, expected) in [
            (0, ""),
            (1, "z\n"),
            (2, "long line\nz\n"),
            (9, "a\nlong line\nz\n"),
        ] {
            assert_eq!(read(&path, Some(lines)), expected, "{lines}");
        }
        assert_eq!(read(&path, None), "a\nlong line\nz\n");
    }

    #[test]
    fn only_the_first_part_of_a_line_gets_a_timestamp() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.log");
        append_entry(&path, "a ");
        append_entry(&path, "b\n");
        // Append a damaged entry and an incomplete entry.
        fs::OpenOptions::new()
            .append(true)
            .open(&path)
            .unwrap()
            .write_all(b"{}\n{\"log\"")
            .unwrap();
        let mut query = LogQuery {
            timestamps: true,
            ..LogQuery::default()
        };
        let mut reader = Reader::open(Format::Json, path.clone(), &query).unwrap();
        assert_eq!(
            read_to_end(&mut reader),
            "2026-01-02T03:04:05.500000000Z a b\n"
        );
        query.since = Some("2026-01-02T03:04:06Z".parse().unwrap());
        assert_eq!(
            read_to_end(&mut Reader::open(Format::Json, path, &query).unwrap()),
            ""
        );
    }

    #[test]
    fn partial_cri_entries_are_joined_into_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let text = "2026-01-02T03:04:05.5Z stdout P a \n2026-01-02T03:04:05.6Z stdout F b c\n\
                    damaged\n2026-01-02T03:04:06Z stderr F \n2026-01-02T03:04:06Z stdout F \u{ff}\n";
        fs::write(&path, text).unwrap();
        let read = |query: LogQuery| {
            read_to_end(&mut Reader::open(Format::Cri, path.clone(), &query).unwrap())
        };
        assert_eq!(read(LogQuery::default()), "a b c\n\n\u{ff}\n");
        let last_two_lines = LogQuery {
            tail_lines: Some(2),
            timestamps: true,
            ..LogQuery::default()
        };
        let stamp = "2026-01-02T03:04:06.000000000Z ";
        assert_eq!(read(last_two_lines), format!("{stamp}\n{stamp}\u{ff}\n"));
    }
}
