//! Finds the score in a case's output.

use anyhow::ensure;
use regex_lite::Regex;
use serde_json::Number;

/// What the tools of AtCoder's heuristic contests print. It takes all of `1,000` or `nan`, so that these are refused.
pub const PATTERN_DEFAULT: &str = r"\bScore\s*=\s*([-+]?\.?\w+(?:[-+.,]\d\w*)*)";

#[derive(Clone, Debug)]
pub struct ScorePattern {
    regex: Regex,
    /// Each match has this text, which is much faster to seek in a long log.
    literal: String,
}

impl ScorePattern {
    pub fn new(pattern: &str) -> anyhow::Result<Self> {
        let regex = Regex::new(pattern)?;
        ensure!(
            regex.captures_len() > 1,
            r"put the score in parentheses, as in 'total: (\d+)'"
        );
        let literal = leading_literal(pattern).to_owned();
        Ok(Self { regex, literal })
    }

    /// The text of the first match.
    pub fn first_in(&self, output: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(output);
        let found = text
            .lines()
            .find_map(|line| self.regex.captures(line)?.get(1))?;
        Some(found.as_str().trim().to_owned())
    }

    /// The text of the last score.
    pub fn last_in(&self, output: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(output);
        if !text.contains(&self.literal) {
            return None;
        }
        let lines = text.lines().rev();
        lines
            .filter(|line| line.contains(&self.literal))
            .find_map(|line| {
                let score = self.regex.captures_iter(line).last()?.get(1)?;
                Some(score.as_str().trim().to_owned())
            })
    }
}

/// The plain text with which each match begins. It may be empty.
fn leading_literal(pattern: &str) -> &str {
    if pattern.contains('|') {
        return "";
    }
    let rest = pattern.trim_start_matches('^').trim_start_matches(r"\b");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " :=_".contains(c);
    let (literal, after) = rest.split_at(rest.find(|c| !is_plain(c)).unwrap_or(rest.len()));
    // A repetition may leave the last character out, also across flags such as `(?i)`.
    let is_optional = after.starts_with(['?', '*', '{', '+']) || after.starts_with("(?");
    &literal[..literal.len().saturating_sub(is_optional.into())]
}

/// A finite number. Integers stay exact.
pub fn parse(text: &str) -> Option<Number> {
    let integer = text.parse().ok().and_then(Number::from_i128);
    integer.or_else(|| Number::from_f64(text.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_score_counts_and_is_never_misread() {
        let pattern = ScorePattern::new(PATTERN_DEFAULT).unwrap();
        for (output, expected) in [
            ("Score = 1\r\nScore = 2\r\nbye", Some("2")),
            ("Score=-1.5e+3, time = 2", Some("-1500.0")),
            ("[2 s] Score = 7.", Some("7")),
            ("Score = 9007199254740993", Some("9007199254740993")),
            ("Score = 1,000", None),
            ("Score = 5\nScore = nan", None),
            ("BestScore = 3", None),
        ] {
            let score = pattern
                .last_in(output.as_bytes())
                .and_then(|text| parse(&text));
            assert_eq!(
                score.map(|score| score.to_string()).as_deref(),
                expected,
                "{output}"
            );
        }
    }

    #[test]
    fn the_search_for_plain_text_misses_no_match() {
        for pattern in [
            r"totals? (\d)",
            r"sum (\d)x|none",
            r"(?i)TOTAL (\d)",
            r"^total (\d)",
        ] {
            let pattern = ScorePattern::new(pattern).unwrap();
            let line = b"total 7 sum 7x";
            assert_eq!(pattern.last_in(line).as_deref(), Some("7"), "{pattern:?}");
        }
        assert_eq!(leading_literal(PATTERN_DEFAULT), "Score");
        assert_eq!(leading_literal(r"a(\d)|b"), "");
    }
}
