//! [`Alphabet`]: makes Unicode classes small.
//!
//! `\p{L}` has 700 ranges, and `regex-lite` would copy them for each repetition of `\p{L}{1,256}`. But an expression can
//! tell only few groups of characters apart, such as letters, digits and the rest. So one character stands in for each
//! group, both in the expression and in the searched text.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use regex_syntax::hir::ClassUnicode;

use super::syntax::{Piece, Work};

/// The first characters that take two, three and four bytes in UTF-8.
const LENGTH_STARTS: [char; 3] = ['\u{80}', '\u{800}', '\u{10000}'];
/// An expression whose sets have at most this many ranges needs no stand-ins.
const PLAIN_RANGES_MAX: usize = 32;

/// The stand-ins for the characters beyond ASCII. A stand-in has as many bytes as the character that it replaces, so
/// the position of a match is also valid for the original text.
#[derive(Debug, Default)]
pub(super) struct Alphabet {
    /// The first character of each run of characters that share a stand-in, and that stand-in. Sorted. If this is empty,
    /// each character stands for itself.
    runs: Vec<(char, char)>,
}

impl Alphabet {
    pub(super) fn new(pieces: &[Piece], work: &mut Work) -> Result<Self, String> {
        let sets = pieces.iter().filter_map(|piece| match piece {
            Piece::Set(set) if !set.is_ascii() => Some(set),
            _ => None,
        });
        let sets: Vec<&ClassUnicode> = sets.collect();
        if sets
            .iter()
            .all(|set| set.ranges().len() <= PLAIN_RANGES_MAX)
        {
            return Ok(Self::default());
        }
        let ranges = sets.iter().flat_map(|set| set.iter());
        let bounds = ranges.flat_map(|range| {
            (range.end()..=char::MAX)
                .nth(1)
                .into_iter()
                .chain([range.start()])
        });
        let starts: BTreeSet<char> = bounds
            .filter(|c| !c.is_ascii())
            .chain(LENGTH_STARTS)
            .collect();
        work.add(starts.len() * (sets.len() + size_of::<(char, char)>()))?;
        let mut stand_ins = BTreeMap::new();
        let run = |start: char| {
            let memberships: Vec<bool> = sets.iter().map(|set| contains(set, start)).collect();
            let group = (start.len_utf8(), memberships);
            (start, *stand_ins.entry(group).or_insert(start))
        };
        let runs = starts.into_iter().map(run).collect();
        Ok(Self { runs })
    }

    /// Replaces each character by its stand-in.
    pub(super) fn translate<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.runs.is_empty() || text.is_ascii() {
            return Cow::Borrowed(text);
        }
        let stand_in = |c: char| {
            let earlier_runs = &self.runs[..self.runs.partition_point(|(start, _)| *start <= c)];
            earlier_runs.last().map_or(c, |(_, stand_in)| *stand_in)
        };
        Cow::Owned(text.chars().map(stand_in).collect())
    }

    /// Writes the expression for `regex-lite`.
    pub(super) fn write(&self, pieces: &[Piece]) -> String {
        let stand_ins: BTreeSet<char> = self.runs.iter().map(|(_, stand_in)| *stand_in).collect();
        let mut text = String::new();
        for piece in pieces {
            match piece {
                Piece::Syntax(syntax) => text += syntax,
                Piece::Set(set) => write_set(set, &stand_ins, &mut text),
            }
        }
        text
    }
}

fn write_set(set: &ClassUnicode, stand_ins: &BTreeSet<char>, text: &mut String) {
    let mut ranges: Vec<(char, char)> = set
        .iter()
        .map(|range| (range.start(), range.end()))
        .collect();
    if !stand_ins.is_empty() && !set.is_ascii() {
        ranges.retain(|(first, _)| first.is_ascii());
        if let Some((_, last)) = ranges.last_mut() {
            *last = (*last).min('\x7f');
        }
        let members = stand_ins.iter().filter(|c| contains(set, **c));
        ranges.extend(members.map(|c| (*c, *c)));
    }
    if let [(first, last)] = ranges[..]
        && first == last
        && first.is_alphanumeric()
    {
        return text.push(first);
    }
    text.push('[');
    // A class may not be empty, so exclude all characters instead.
    if ranges.is_empty() {
        text.push('^');
        ranges.push(('\0', char::MAX));
    }
    for (first, last) in ranges {
        let (first, last) = (u32::from(first), u32::from(last));
        write!(text, r"\x{{{first:x}}}-\x{{{last:x}}}").expect("a string can always be written to");
    }
    text.push(']');
}

fn contains(set: &ClassUnicode, c: char) -> bool {
    let ranges = set.ranges();
    let candidate = ranges.get(ranges.partition_point(|range| range.end() < c));
    candidate.is_some_and(|range| range.start() <= c)
}
