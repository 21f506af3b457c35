//! [`Tail`]: the end of a log, of a bounded size however much is added.

use std::collections::VecDeque;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Enough for most stack traces.
pub const TAIL_LINES_MAX: usize = 100;
/// With the lines' times. Encoded, this is still a small write, which no lagging member holds up.
pub const TAIL_BYTES_MAX: usize = 8 << 10;
/// With the line break. One long line must not push out all others.
const LINE_BYTES_MAX: usize = 2 << 10;

/// Each line begins with its time and a space, as with `kubectl logs --timestamps`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// Only the last may lack its line break.
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
}

/// The value in the store. A log need not be UTF-8.
#[derive(Serialize, Deserialize)]
struct Stored {
    base64: String,
}

/// The options of `kubectl logs`.
#[derive(Clone, Copy, Debug, Default)]
pub struct TailQuery {
    /// Whether the lines keep their times.
    pub timestamps: bool,
    /// Only this many lines from the end.
    pub tail_lines: Option<u64>,
    /// Only lines from this time on.
    pub since: Option<Timestamp>,
    /// Only this many bytes from the start.
    pub limit_bytes: Option<u64>,
}

impl Tail {
    /// Adds the next piece of the log, which may begin or end within a line.
    pub fn push(&mut self, piece: &[u8]) {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            let is_unfinished = self.lines.back().is_some_and(|line| !line.ends_with(b"\n"));
            let unfinished = is_unfinished.then(|| self.lines.pop_back()).flatten();
            let mut line = unfinished.unwrap_or_default();
            self.bytes -= line.len();
            let text = part.strip_suffix(b"\n").unwrap_or(part);
            let room = (LINE_BYTES_MAX - 1).saturating_sub(line.len());
            line.extend_from_slice(&text[..text.len().min(room)]);
            line.extend_from_slice(&part[text.len()..]);
            self.bytes += line.len();
            self.lines.push_back(line);
            while self.lines.len() > TAIL_LINES_MAX || self.bytes > TAIL_BYTES_MAX {
                self.bytes -= self.lines.pop_front().map_or(0, |line| line.len());
            }
        }
    }

    /// Whether the log has no line.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The value for the store.
    pub fn encode(&self) -> Vec<u8> {
        let text: Vec<u8> = self.lines.iter().flatten().copied().collect();
        let base64 = STANDARD.encode(text);
        serde_json::to_vec(&Stored { base64 }).expect("it has only a string")
    }

    /// `None` if the value has another format.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let stored: Stored = serde_json::from_slice(value).ok()?;
        let mut tail = Self::default();
        tail.push(&STANDARD.decode(stored.base64).ok()?);
        Some(tail)
    }

    /// What the node would have sent, if its log had only these lines.
    pub fn select(&self, query: TailQuery) -> Vec<u8> {
        let count = |limit: Option<u64>| limit.map_or(usize::MAX, |limit| limit as usize);
        let skipped = self.lines.len().saturating_sub(count(query.tail_lines));
        let mut selected = Vec::new();
        for line in self.lines.iter().skip(skipped) {
            let (time, text) = split_time(line).unzip();
            if time.is_none() || time >= query.since {
                selected.extend_from_slice(text.filter(|_| !query.timestamps).unwrap_or(line));
            }
        }
        selected.truncate(count(query.limit_bytes));
        selected
    }
}

fn split_time(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let space = line.iter().position(|byte| *byte == b' ')?;
    let time = str::from_utf8(&line[..space]).ok()?.parse().ok()?;
    Some((time, &line[space + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail_of(log: &[u8], piece_bytes: usize) -> Tail {
        let mut tail = Tail::default();
        log.chunks(piece_bytes).for_each(|piece| tail.push(piece));
        Tail::decode(&tail.encode()).unwrap()
    }

    #[test]
    fn only_the_end_is_kept_however_the_log_is_split() {
        let whole = |log: &str, piece_bytes| {
            tail_of(log.as_bytes(), piece_bytes).select(TailQuery::default())
        };
        let long = "x".repeat(5_000) + "\n";
        let cut = "x".repeat(LINE_BYTES_MAX - 1) + "\n";
        for piece_bytes in [1, 7, 100_000] {
            let short_lines = "early\n".to_owned() + &"a\n".repeat(TAIL_LINES_MAX);
            assert_eq!(
                whole(&short_lines, piece_bytes),
                b"a\n".repeat(TAIL_LINES_MAX)
            );
            let long_lines = long.repeat(6) + "end";
            assert_eq!(
                whole(&long_lines, piece_bytes),
                (cut.repeat(3) + "end").as_bytes()
            );
        }
    }

    #[test]
    fn the_options_of_kubectl_apply() {
        let log =
            b"2027-01-01T00:00:01.5Z one\n2027-01-01T00:00:02Z \xff two\n2027-01-01T00:00:03Z \n";
        let select = |change: fn(&mut TailQuery)| {
            let mut query = TailQuery::default();
            change(&mut query);
            tail_of(log, 5).select(query)
        };
        assert_eq!(select(|_| {}), b"one\n\xff two\n\n");
        assert_eq!(select(|query| query.timestamps = true), log);
        assert_eq!(select(|query| query.tail_lines = Some(2)), b"\xff two\n\n");
        assert_eq!(select(|query| query.tail_lines = Some(0)), b"");
        assert_eq!(select(|query| query.limit_bytes = Some(2)), b"on");
        let since = select(|query| query.since = "2027-01-01T00:00:02Z".parse().ok());
        assert_eq!(since, b"\xff two\n\n");
    }
}
