//! [`Log`]: an output of which only the beginning and the end are kept if it is long.

use crate::protocol::OUTPUT_BYTES_MAX;
use crate::score::{ScorePattern, Scores};

/// What stays at each end of a log that is longer than [`OUTPUT_BYTES_MAX`].
const KEPT_BYTES: usize = 1 << 20;

#[derive(Default)]
pub struct Log<'a> {
    bytes: Vec<u8>,
    /// How many are missing after the first [`KEPT_BYTES`].
    left_out: usize,
    pattern: Option<&'a ScorePattern>,
    /// Where the bytes begin that were not searched for a score, and the scores before them.
    searched: usize,
    earlier_scores: Scores,
}

impl<'a> Log<'a> {
    pub fn new(pattern: Option<&'a ScorePattern>) -> Self {
        Self {
            pattern,
            ..Self::default()
        }
    }

    /// Those of all that was pushed.
    pub fn scores(&self) -> Scores {
        self.scores_before(self.bytes.len())
    }

    fn scores_before(&self, end: usize) -> Scores {
        let Some(pattern) = self.pattern else {
            return Scores::default();
        };
        let scores = pattern.scores_in(&self.bytes[self.searched..end]);
        scores.after(self.earlier_scores.clone())
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        if self.bytes.len() > OUTPUT_BYTES_MAX {
            // The unfinished line is searched later. If it is too long to stay whole, it is searched now too.
            let tail = self.bytes.len() - KEPT_BYTES;
            let last_break = self.bytes[tail..].iter().rposition(|byte| *byte == b'\n');
            let end = last_break.map_or(self.bytes.len(), |position| tail + position);
            self.earlier_scores = self.scores_before(end);
            self.searched = KEPT_BYTES + last_break.unwrap_or(0);
            self.shorten();
        }
    }

    pub fn is_shortened(&self) -> bool {
        self.left_out > 0
    }

    pub fn finish(mut self) -> Vec<u8> {
        if self.is_shortened() {
            self.shorten();
            // A line that is cut could show half of a score.
            let is_break = |byte: &u8| *byte == b'\n';
            let (head, tail) = self.bytes.split_at(KEPT_BYTES);
            let from = head.iter().rposition(is_break).unwrap_or(KEPT_BYTES);
            let to = KEPT_BYTES + tail.iter().position(is_break).unwrap_or(0);
            let note = format!("\n[{} bytes are left out]\n", self.left_out + to - from);
            self.bytes.splice(from..to, note.into_bytes());
        }
        self.bytes
    }

    fn shorten(&mut self) {
        let middle = KEPT_BYTES..self.bytes.len() - KEPT_BYTES;
        self.left_out += middle.len();
        self.bytes.drain(middle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_keeps_whole_lines_of_both_ends() {
        let (mut log, lines) = (Log::default(), "a line of the log\n".repeat(100_000));
        log.push(b"first\n");
        for _ in 0..20 {
            log.push(lines.as_bytes());
        }
        log.push(b"last\n");
        let text = String::from_utf8(log.finish()).unwrap();
        let (head, rest) = text.split_once("\n[").unwrap();
        let (count, tail) = rest.split_once(" bytes are left out]\n").unwrap();
        assert!(head.starts_with("first\n") && head.ends_with("\na line of the log"));
        assert!(tail.starts_with("\na line of the log\n") && tail.ends_with("\nlast\n"));
        assert!(text.len() < 3 * KEPT_BYTES);
        let whole = head.len() + count.parse::<usize>().unwrap() + tail.len();
        assert_eq!(whole, 11 + 20 * lines.len());
    }

    #[test]
    fn the_last_score_counts_wherever_it_is() {
        let pattern = ScorePattern::new(crate::score::PATTERN_DEFAULT).unwrap();
        let long = format!("{}\n", "x".repeat(1023)).repeat(OUTPUT_BYTES_MAX >> 10);
        let (long, half) = (long.as_str(), &long[..OUTPUT_BYTES_MAX / 2]);
        for pieces in [
            ["Score = 1\n", half, "Score = 23\n", long, long],
            ["Score = 4\n", long, "Score = 1\n", half, "Score = 23"],
            [long, "Score = 1\nScore = 2", "3\n", long, "\n"],
            ["Score = 1\n", long, "Score = 23\n", long, "# Score = 70"],
        ] {
            let mut log = Log::new(Some(&pattern));
            for piece in pieces {
                log.push(piece.as_bytes());
            }
            assert!(log.is_shortened());
            assert_eq!(log.scores().last_two(), [Some("23"), Some("1")]);
        }
    }
}
