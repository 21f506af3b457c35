//! A container's log in Kubernetes' own format: `2026-12-19T17:39:48.123456789Z stdout F text`, one entry per line.
//!
//! `F` marks the end of a line. `P` marks a partial line: one that is longer than [`ENTRY_TEXT_BYTES_MAX`] or has no
//! final newline. With these tags, readers can reconstruct the exact output. The format is that of CRI and of the
//! kubelet's `logs.go`.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use jiff::Timestamp;

use crate::pod_log::{self, FILE_BYTES_MAX};

/// The maximum length of the text in one entry, as in containerd.
const ENTRY_TEXT_BYTES_MAX: usize = 16 << 10;

/// Turns one of a container's outputs into log entries, and buffers the line that has not ended yet.
#[derive(Debug, Default)]
pub(super) struct LineBuffer {
    pub(super) unfinished: Vec<u8>,
}

impl LineBuffer {
    /// Appends entries for these bytes to `entries`.
    pub(super) fn push(
        &mut self,
        stream: &str,
        bytes: &[u8],
        now: Timestamp,
        entries: &mut Vec<u8>,
    ) {
        // Format the time only once. `bytes` may hold 65,536 empty lines, and the logs of all other containers wait
        // until this call returns.
        let prefix = prefix(stream, now);
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend_from_slice(piece);
            while self.unfinished.len() > ENTRY_TEXT_BYTES_MAX {
                let rest = self.unfinished.split_off(ENTRY_TEXT_BYTES_MAX);
                let ends_line = rest == b"\n";
                let tag = if ends_line { "F" } else { "P" };
                append_entry(&prefix, tag, &self.unfinished, entries);
                self.unfinished = if ends_line { Vec::new() } else { rest };
            }
            if let Some(line) = self.unfinished.strip_suffix(b"\n") {
                append_entry(&prefix, "F", line, entries);
                self.unfinished.clear();
            }
        }
        // Free the buffer's memory, because most containers write rarely.
        if self.unfinished.is_empty() {
            self.unfinished = Vec::new();
        }
    }

    /// Called when the output has ended. Appends an entry for the unfinished last line, if there is one.
    pub(super) fn finish(&mut self, stream: &str, now: Timestamp, entries: &mut Vec<u8>) {
        let unfinished = std::mem::take(&mut self.unfinished);
        if !unfinished.is_empty() {
            append_entry(&prefix(stream, now), "P", &unfinished, entries);
        }
    }
}

/// The prefix of an entry: the time and the name of the output.
fn prefix(stream: &str, now: Timestamp) -> String {
    format!("{now:.9} {stream} ")
}

fn append_entry(prefix: &str, tag: &str, text: &[u8], entries: &mut Vec<u8>) {
    for part in [prefix.as_bytes(), tag.as_bytes(), b" ", text] {
        entries.extend_from_slice(part);
    }
    entries.push(b'\n');
}

/// The file that entries go to.
#[derive(Debug)]
pub(super) struct Log {
    path: PathBuf,
    file: File,
    length: u64,
    /// The number of bytes that were lost since the last successful write.
    lost_bytes: u64,
}

impl Log {
    /// Opens a log for appending. If `path` is a link, the file that it names is written and rotated.
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let path = pod_log::take_over(path)?;
        let file = pod_log::open_for_append(&path)?;
        let length = file.metadata()?.len();
        Ok(Self {
            path,
            file,
            length,
            lost_bytes: 0,
        })
    }

    /// Writes whole entries or none. If the disk is full, entries are dropped and the container keeps running. When
    /// there is space again, an entry reports how much was lost.
    pub(super) fn write(&mut self, entries: &[u8], now: Timestamp) {
        if entries.is_empty() {
            return;
        }
        let mut buffer = Vec::new();
        if self.lost_bytes > 0 {
            let note = format!(
                "kagero: {} bytes of this log are lost: the disk did not take them",
                self.lost_bytes
            );
            append_entry(&prefix("stderr", now), "F", note.as_bytes(), &mut buffer);
        }
        buffer.extend_from_slice(entries);
        if self.file.write_all(&buffer).is_ok() {
            self.length += buffer.len() as u64;
            self.lost_bytes = 0;
        } else {
            self.lost_bytes += entries.len() as u64;
            // Cut off a half-written entry, because it would corrupt the next entry. If that fails too, readers skip
            // the broken line.
            let _ = self.file.set_len(self.length);
        }
        // If the rotation fails, the old file keeps growing.
        if self.length >= FILE_BYTES_MAX
            && let Ok(file) = pod_log::rotate(&self.path, now)
        {
            (self.file, self.length) = (file, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns the log entries for these pieces of output, without the time and the output's name.
    fn entries(pieces: &[&[u8]]) -> Vec<String> {
        let mut lines = LineBuffer::default();
        let mut entries = Vec::new();
        let now = Timestamp::UNIX_EPOCH;
        for piece in pieces {
            lines.push("stdout", piece, now, &mut entries);
        }
        lines.finish("stdout", now, &mut entries);
        let text = String::from_utf8(entries).unwrap();
        let without_prefix = |line: &str| {
            let prefix = "1970-01-01T00:00:00.000000000Z stdout ";
            line.strip_prefix(prefix).unwrap().to_owned()
        };
        text.lines().map(without_prefix).collect()
    }

    #[test]
    fn lines_are_joined_across_chunks() {
        assert_eq!(
            entries(&[b"one\ntw", b"o\n", b"\nend"]),
            ["F one", "F two", "F ", "P end"]
        );
    }

    #[test]
    fn long_lines_are_split_into_partial_entries() {
        let longest_text = vec![b'x'; ENTRY_TEXT_BYTES_MAX];
        let longest_line = [longest_text.as_slice(), b"\n"].concat();
        let full_entry = format!("F {}", "x".repeat(ENTRY_TEXT_BYTES_MAX));
        assert_eq!(entries(&[&longest_line]), std::slice::from_ref(&full_entry));
        assert_eq!(entries(&[&longest_text, b"\n"]), [full_entry]);
        let partial_entry = format!("P {}", "x".repeat(ENTRY_TEXT_BYTES_MAX));
        assert_eq!(
            entries(&[&longest_text, b"y\n"]),
            [partial_entry, "F y".to_owned()]
        );
    }

    /// Formatting a time for each would delay the logs of all other containers.
    #[test]
    fn many_empty_lines_share_one_formatted_time() {
        let (lines, mut entries) = (vec![b'\n'; 64 << 10], Vec::new());
        let allocations = allocation_counter::measure(|| {
            LineBuffer::default().push("stdout", &lines, Timestamp::UNIX_EPOCH, &mut entries);
        });
        assert!(entries.ends_with(b" stdout F \n"));
        assert!(allocations.count_total < 100, "{allocations:?}");
    }

    #[test]
    fn a_full_log_is_rotated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let mut log = Log::open(path.clone()).unwrap();
        let now = Timestamp::UNIX_EPOCH;
        log.write(&vec![b'\n'; FILE_BYTES_MAX as usize], now);
        log.write(b"new\n", now);
        assert_eq!(fs::read(&path).unwrap(), b"new\n");
        assert_eq!(
            fs::metadata(path.with_extension("1")).unwrap().len(),
            FILE_BYTES_MAX
        );
    }
}
