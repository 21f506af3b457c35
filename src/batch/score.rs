//! Finds the score in a case's output.

use anyhow::ensure;
use regex_lite::Regex;
use serde_json::Number;

/// What the tools of AtCoder's heuristic contests print. It takes all of `1,000` or `nan`, so that these are refused.
pub const PATTERN_DEFAULT: &str = r"\bScore\s*=\s*([-+]?\.?\w+(?:[-+.,]\d\w*)*)";

#[derive(Clone, Debug)]
pub struct ScorePattern(Regex);

impl ScorePattern {
    pub fn new(pattern: &str) -> anyhow::Result<Self> {
        let regex = Regex::new(pattern)?;
        ensure!(
            regex.captures_len() > 1,
            r"put the score in parentheses, as in 'total: (\d+)'"
        );
        Ok(Self(regex))
    }

    /// The text of the first match.
    pub fn first_in(&self, output: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(output);
        let found = text
            .lines()
            .find_map(|line| self.0.captures(line)?.get(1))?;
        Some(found.as_str().trim().to_owned())
    }

    /// The text of the last score.
    pub fn last_in(&self, output: &[u8]) -> Option<String> {
        String::from_utf8_lossy(output)
            .lines()
            .rev()
            .find_map(|line| {
                let score = self.0.captures_iter(line).last()?.get(1)?;
                Some(score.as_str().trim().to_owned())
            })
    }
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
}
