//! Finds the scores in a case's outputs, and [`decide`]s which one counts.

use std::fmt;
use std::sync::LazyLock;

use anyhow::ensure;
use regex_lite::{Captures, Regex};
use serde::{Deserialize, Serialize};
use serde_json::Number;

/// What the tools of AtCoder's heuristic contests print. It takes all of `1,000` or `nan`, so that these are refused.
pub const PATTERN_DEFAULT: &str = r"\bScore\s*=\s*([-+]?\.?\w+(?:[-+.,]\d\w*)*)";

/// What stands between the digits of one number, in some language or locale.
const SEPARATOR: &str = "(?:[.,_'\u{2019}\u{a0}\u{2009}\u{202f}\u{ff0c}]|[eE][-+]?)";
/// A number at the start of a text. A plain space also stands between two numbers, so it joins only groups of three.
static NUMBER: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = format!(r"^[-+]?(?:\d{{1,3}}(?: \d{{3}}\b)+|\d+)(?:{SEPARATOR}\d+)*");
    Regex::new(&pattern).expect("the pattern is valid")
});
/// The sign and the first digits of a number whose rest follows the text.
static NUMBER_HEAD: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(&format!(r"(?:\B-)?(?:\d+{SEPARATOR})*$")).expect("the pattern is valid")
});

/// The same for a rest that begins with a group of three digits, which a plain space may join.
static GROUPED_HEAD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?:\B-)?\b\d{1,3}(?: \d{3})* $").expect("the pattern is valid"));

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

    pub fn as_str(&self) -> &str {
        self.regex.as_str()
    }

    /// The text of the first match.
    pub fn first_in(&self, output: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(output);
        let found = text
            .lines()
            .find_map(|line| self.regex.captures(line)?.get(1))?;
        Some(found.as_str().trim().to_owned())
    }

    pub fn scores_in(&self, output: &[u8]) -> Scores {
        let (text, mut scores) = (String::from_utf8_lossy(output), Scores::default());
        if !text.contains(&self.literal) {
            return scores;
        }
        for line in text.lines().rev() {
            let series = if is_comment(line) {
                &mut scores.comments
            } else {
                &mut scores.plain
            };
            if series.earlier.is_none() && line.contains(&self.literal) {
                let matches: Vec<_> = self.regex.captures_iter(line).collect();
                let matches = matches.iter().rev();
                series.extend_back(matches.map_while(|found| whole_number(line, found)));
            }
        }
        scores
    }
}

/// Whether a line has the form of a comment in an answer. A judge's heading, as in `### Score` or `#12 Score`, does not.
fn is_comment(line: &str) -> bool {
    let rest = line.trim_start().strip_prefix('#');
    rest.is_some_and(|rest| !rest.starts_with(|c: char| c == '#' || c.is_ascii_digit()))
}

/// What matters of a row of scores, however long it is.
#[derive(Clone, Debug, Default)]
struct Series {
    last: Option<String>,
    /// The latest that differs from the last.
    earlier: Option<String>,
}

impl Series {
    /// Adds scores that were printed before all that it has seen, the latest first.
    fn extend_back(&mut self, scores: impl Iterator<Item = String>) {
        for score in scores {
            match &self.last {
                None => self.last = Some(score),
                Some(last) if self.earlier.is_none() && differ(last, &score) => {
                    self.earlier = Some(score);
                }
                Some(_) => {}
            }
        }
    }

    fn after(mut self, before: Self) -> Self {
        self.extend_back(before.last.into_iter().chain(before.earlier));
        self
    }
}

/// The scores of one output.
#[derive(Clone, Debug, Default)]
pub struct Scores {
    plain: Series,
    /// Those in lines that begin with `#`, which testers copy from the solver's answer.
    comments: Series,
}

impl Scores {
    /// Joins the scores of two pieces of one output.
    pub fn after(self, before: Self) -> Self {
        Self {
            plain: self.plain.after(before.plain),
            comments: self.comments.after(before.comments),
        }
    }

    #[cfg(test)]
    pub fn last_two(&self) -> [Option<&str>; 2] {
        [self.plain.last.as_deref(), self.plain.earlier.as_deref()]
    }
}

/// The scores of one command.
#[derive(Debug)]
pub struct Printed {
    pub stdout: Scores,
    pub stderr: Scores,
}

/// Where a command has printed its score. Nothing else tells a judge's score from a solver's claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Place {
    /// In no plain line.
    Comment,
    Stdout,
    Stderr,
    Both,
}

impl Place {
    /// Whether `other` has a score on an output that is silent here. That output may be the judge's.
    pub fn lacks(self, other: Self) -> bool {
        self != other && self != Self::Both && other != Self::Comment
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(match self {
            Self::Comment => "in a `#` comment",
            Self::Stdout => "on standard output",
            Self::Stderr => "on standard error",
            Self::Both => "on both outputs",
        })
    }
}

impl Printed {
    pub fn place(&self) -> Option<Place> {
        match self
            .ranks()
            .map(|outputs| outputs.map(|it| it.last.is_some()))
        {
            [[true, true], _] => Some(Place::Both),
            [[true, false], _] => Some(Place::Stdout),
            [[false, true], _] => Some(Place::Stderr),
            [_, [false, false]] => None,
            _ => Some(Place::Comment),
        }
    }

    /// Standard output and standard error: first their plain lines, then their comments.
    fn ranks(&self) -> [[&Series; 2]; 2] {
        let Self { stdout, stderr } = self;
        [
            [&stdout.plain, &stderr.plain],
            [&stdout.comments, &stderr.comments],
        ]
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct Decision {
    pub score: Option<String>,
    /// A different score of less authority.
    pub overruled: Option<String>,
    /// A different score that an output has before the one that counts.
    pub superseded: Option<String>,
}

/// The different scores in which the two outputs of a command end.
#[derive(Debug, PartialEq)]
pub struct Disagreement {
    stdout: String,
    stderr: String,
}

impl fmt::Display for Disagreement {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let Self { stdout, stderr } = self;
        write!(
            formatter,
            "two scores, {stdout:.40} on standard output and {stderr:.40} on standard error: name the judge with --scorer, \
             match only its line with --score, or silence the solver's line"
        )
    }
}

/// Which score of a case counts:
///
/// 1. The scorer's, if there is one. No solver writes to its outputs, so its standard error is a log, and comes second.
/// 2. One in a comment only if there is no other.
/// 3. The last of an output.
///
/// Between the command's two outputs nothing decides: `./tester ./solve` judges on standard error, `./solve | ./judge`
/// on standard output, and in both the other output may have the solver's claim.
pub fn decide(command: &Printed, scorer: Option<&Printed>) -> Result<Decision, Disagreement> {
    let mut ranks = scorer.unwrap_or(command).ranks().into_iter();
    let highest = ranks.find_map(|[stdout, stderr]| {
        let score = stdout.last.as_ref().or(stderr.last.as_ref())?;
        Some((score, [stdout, stderr]))
    });
    let Some((score, outputs)) = highest else {
        return Ok(Decision::default());
    };
    let differs = |other: &String| differ(score, other);
    if scorer.is_none()
        && let Some(stderr) = outputs[1].last.clone().filter(differs)
    {
        let stdout = score.clone();
        return Err(Disagreement { stdout, stderr });
    }
    let all = scorer.into_iter().chain([command]);
    let all = all.flat_map(Printed::ranks).flatten();
    let mut earlier = outputs.iter().filter_map(|series| series.earlier.clone());
    Ok(Decision {
        score: Some(score.clone()),
        overruled: all.filter_map(|series| series.last.clone()).find(differs),
        superseded: earlier.find(differs),
    })
}

/// By value, so that `5` agrees with `5.0`.
fn differ(one: &str, other: &str) -> bool {
    match parse(one).zip(parse(other)) {
        Some((one, other)) if one.is_f64() || other.is_f64() => one.as_f64() != other.as_f64(),
        Some((one, other)) => one != other,
        None => one != other,
    }
}

/// The first group, widened where the match begins or ends inside a number: `(\d+)` must not make 1 of `1,234`.
/// A pattern that spells out the neighbouring digits has said that they are no part of the score.
fn whole_number(line: &str, captures: &Captures) -> Option<String> {
    let (all, group) = (captures.get(0)?, captures.get(1)?);
    let (mut start, mut end) = (group.end() - group.as_str().trim_start().len(), group.end());
    if let Some(number) = NUMBER.find(&line[start..]) {
        let is_spelt_out = line[end..all.end()].contains(|c: char| c.is_ascii_digit());
        if !is_spelt_out {
            end = end.max(start + number.end());
        }
        if start == all.start() && number.as_str().starts_with(|c: char| c.is_ascii_digit()) {
            let digits = number.as_str().bytes().take_while(u8::is_ascii_digit);
            let is_group = digits.count() == 3;
            let head = GROUPED_HEAD.find(&line[..start]).filter(|_| is_group);
            start = head.or_else(|| NUMBER_HEAD.find(&line[..start]))?.start();
        }
    }
    Some(line[start..end].trim().to_owned())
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

    fn last(pattern: &ScorePattern, output: &str) -> Option<String> {
        pattern.scores_in(output.as_bytes()).plain.last
    }

    /// Standard output and standard error, in which `=` is short for `Score = `.
    fn printed(outputs: [&str; 2]) -> Printed {
        let pattern = ScorePattern::new(PATTERN_DEFAULT).unwrap();
        let [stdout, stderr] =
            outputs.map(|text| pattern.scores_in(text.replace('=', "Score = ").as_bytes()));
        Printed { stdout, stderr }
    }

    fn decision(texts: [&str; 3]) -> Decision {
        let [score, overruled, superseded] =
            texts.map(|text| (!text.is_empty()).then(|| text.to_owned()));
        Decision {
            score,
            overruled,
            superseded,
        }
    }

    #[test]
    fn the_last_score_counts_and_is_never_misread() {
        let pattern = ScorePattern::new(PATTERN_DEFAULT).unwrap();
        for (output, expected) in [
            ("Score = 1\r\nScore = 2\r\nbye", Some("2")),
            ("Score=-1.5e+3, time = 2", Some("-1500.0")),
            ("[2 s] Score = 7.", Some("7")),
            ("Score = 9007199254740993", Some("9007199254740993")),
            ("Score = 1,000", None),
            ("Score = 1 234 567", None),
            ("Score = 1'234", None),
            ("Score = 1_234", None),
            ("Score = 1\u{202f}234", None),
            ("Score = 1234 567 steps", Some("1234")),
            ("Score = 12 34", Some("12")),
            ("Score = 5\nScore = nan", None),
            ("BestScore = 3", None),
        ] {
            let score = last(&pattern, output).and_then(|text| parse(&text));
            assert_eq!(
                score.map(|score| score.to_string()).as_deref(),
                expected,
                "{output}"
            );
        }
    }

    #[test]
    fn a_pattern_does_not_cut_a_number() {
        for (pattern, line, expected) in [
            (r"total: (\d+)", "total: 1,234,567.", "1,234,567"),
            (r"total: (\d+),", "total: 1,234, fine", "1,234"),
            (r"total:(\s*\d+)", "total: 12.5e-3 s", "12.5e-3"),
            (r"total: (\d+)", "total: 12, 345 steps", "12"),
            (r"total: (\d+) \d", "total: 12 345", "12"),
            (r"(\d+) points", "case 7: 1,234 points", "1,234"),
            (r"(\d+) points", "got -1 points", "-1"),
            (r"(\d+)$", "case-7", "7"),
            (r"(\d+) points", "got 1 234 567 points", "1 234 567"),
            (r"(\d+)$", "7 2500", "2500"),
            (r"^\d+ (\d+)$", "7 250", "250"),
            (r"^\d+,(\d+),\d", "7,250,100", "250"),
        ] {
            let found = last(&ScorePattern::new(pattern).unwrap(), line);
            assert_eq!(found.as_deref(), Some(expected), "{pattern} in {line}");
        }
    }

    #[test]
    fn a_comment_beats_no_score_and_the_last_of_an_output_counts() {
        for (outputs, expected) in [
            (["", ""], ["", "", ""]),
            (["=5", ""], ["5", "", ""]),
            (["", "=5"], ["5", "", ""]),
            (["=5", "=5.0"], ["5", "", ""]),
            (["# =70", "=0"], ["0", "70", ""]),
            (["=0", " \t#=70"], ["0", "70", ""]),
            (["=0\n# =70", ""], ["0", "70", ""]),
            (["# =5", "=5"], ["5", "", ""]),
            (["# =60\n# =70", "=70"], ["70", "", ""]),
            (["# =70", ""], ["70", "", ""]),
            (["# =60\n# =70", ""], ["70", "", "60"]),
            (["case #1: =5", "# =70"], ["5", "70", ""]),
            (["", "=60\n=70\n=0\n=0"], ["0", "", "70"]),
            (["", "=70\r=0"], ["0", "", "70"]),
            (["=5", "=4\n=5"], ["5", "", "4"]),
            (["=5\n=5.0", ""], ["5.0", "", ""]),
        ] {
            let decided = decide(&printed(outputs), None);
            assert_eq!(decided, Ok(decision(expected)), "{outputs:?}");
        }
    }

    #[test]
    fn no_output_of_a_command_overrules_the_other() {
        for (outputs, expected) in [
            (["=0", "=70"], ["0", "70"]),
            (["=70", "=70\n=0"], ["70", "0"]),
            (["=0\n# =70", "=70"], ["0", "70"]),
            (["# =1", "# =2"], ["1", "2"]),
            (["### =0", "=70"], ["0", "70"]),
            (["#12 =0", "=70"], ["0", "70"]),
            (["=nan", "=inf"], ["nan", "inf"]),
            (
                ["=9007199254740993", "=9007199254740992"],
                ["9007199254740993", "9007199254740992"],
            ),
        ] {
            let [stdout, stderr] = expected.map(str::to_owned);
            let decided = decide(&printed(outputs), None);
            assert_eq!(decided, Err(Disagreement { stdout, stderr }));
        }
    }

    #[test]
    fn only_a_scorer_counts_and_its_standard_output_comes_first() {
        for (command, scorer, expected) in [
            (["=70", "=71"], ["=0", ""], ["0", "70", ""]),
            (["", "=4\n=5"], ["", "=5"], ["5", "", ""]),
            (["=70", ""], ["# =0", ""], ["0", "70", ""]),
            (["=70", ""], ["", ""], ["", "", ""]),
            (["", ""], ["=5", "=6"], ["5", "6", ""]),
            (["", ""], ["# =70", "=0"], ["0", "70", ""]),
            (["", ""], ["=4\n=5", ""], ["5", "", "4"]),
        ] {
            let decided = decide(&printed(command), Some(&printed(scorer)));
            assert_eq!(decided, Ok(decision(expected)), "{command:?} {scorer:?}");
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
            let found = last(&pattern, "total 7 sum 7x");
            assert_eq!(found.as_deref(), Some("7"), "{pattern:?}");
        }
        assert_eq!(leading_literal(PATTERN_DEFAULT), "Score");
        assert_eq!(leading_literal(r"a(\d)|b"), "");
    }
}
