//! CEL's functions on strings. Their indexes count characters, not bytes.

use std::sync::Arc;

use super::super::steps::Steps;
use super::super::value::Val;
use super::{EvalResult, format, index_value};
use crate::custom::pattern::{Pattern, Patterns};

/// The maximum length in bytes of a text that is searched with a regular expression compiled at run time.
const SEARCHED_BYTES_MAX: usize = 16 * 1024;
/// The cost in evaluation steps of compiling a regular expression at run time, which takes up to a millisecond.
const COMPILE_PATTERN_STEPS: usize = 10_000;
/// The additional cost for each byte of such a regular expression.
const COMPILE_STEPS_PER_BYTE: usize = 8;
/// The additional cost for each Unicode class in it, such as `\pL`.
const COMPILE_STEPS_PER_CLASS: usize = 5_000;

/// Functions whose first argument is the string `text`. `rest` holds the remaining arguments.
pub(super) fn call_on_text<'a>(
    name: &str,
    text: &str,
    rest: &[Val<'a>],
    steps: &mut Steps<'_>,
) -> Option<EvalResult<'a>> {
    Some(Ok(match (name, rest) {
        ("contains", [Val::Text(other)]) => Val::Bool(text.contains(&**other)),
        ("startsWith", [Val::Text(other)]) => Val::Bool(text.starts_with(&**other)),
        ("endsWith", [Val::Text(other)]) => Val::Bool(text.ends_with(&**other)),
        ("indexOf" | "lastIndexOf", [Val::Text(other), start @ ..]) => {
            return Some(index_of(name, text, other, start.first()));
        }
        ("matches" | "find" | "findAll", [Val::Text(pattern), limit @ ..]) => {
            let pattern = compile(text, pattern, steps);
            return Some(pattern.and_then(|pattern| search(name, text, &pattern, limit, steps)));
        }
        ("format", [values]) => return Some(format::format(text, &values.items()?).map(Val::text)),
        ("split", [Val::Text(separator), limit @ ..]) => split(text, separator, count_max(limit)),
        ("replace", [Val::Text(from), Val::Text(to), limit @ ..]) => {
            Val::text(text.replacen(&**from, to, count_max(limit)))
        }
        ("lowerAscii", []) => Val::text(text.to_ascii_lowercase()),
        ("upperAscii", []) => Val::text(text.to_ascii_uppercase()),
        ("jsonpatch.escapeKey", []) => Val::text(text.replace('~', "~0").replace('/', "~1")),
        ("strings.quote", []) => Val::text(quote(text)),
        ("trim", []) => Val::text(text.trim()),
        ("reverse", []) => Val::text(text.chars().rev().collect::<String>()),
        ("charAt", [Val::Int(index)]) => {
            let first = |at: usize| Val::text(text[at..].chars().take(1).collect::<String>());
            return Some(offset(text, *index).map(first));
        }
        ("substring", [Val::Int(start)]) => {
            return Some(offset(text, *start).map(|at| Val::text(&text[at..])));
        }
        ("substring", [Val::Int(start), Val::Int(end)]) => {
            return Some(substring(text, *start, *end));
        }
        _ => return None,
    }))
}

/// The limit in an optional last argument. A negative number means that there is none.
fn count_max(argument: &[Val<'_>]) -> usize {
    match argument {
        [Val::Int(limit)] => usize::try_from(*limit).unwrap_or(usize::MAX),
        _ => usize::MAX,
    }
}

/// The position in bytes of the character with this index. The index after the last character is valid too.
fn offset(text: &str, index: i64) -> Result<usize, String> {
    let mut offsets = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let found = usize::try_from(index)
        .ok()
        .and_then(|index| offsets.nth(index));
    found.ok_or_else(|| format!("index out of range: {index}"))
}

fn substring<'a>(text: &str, start: i64, end: i64) -> EvalResult<'a> {
    if start > end {
        return Err(format!(
            "invalid substring range. start: {start}, end: {end}"
        ));
    }
    Ok(Val::text(&text[offset(text, start)?..offset(text, end)?]))
}

/// `indexOf` searches forward from `start`, and `lastIndexOf` backward.
fn index_of<'a>(name: &str, text: &str, other: &str, start: Option<&Val<'_>>) -> EvalResult<'a> {
    let start = match start {
        Some(Val::Int(start)) if *start > text.chars().count() as i64 => {
            return Ok(index_value(None));
        }
        Some(Val::Int(start)) => Some(offset(text, *start)?),
        _ => None,
    };
    let found = if name == "indexOf" {
        let start = start.unwrap_or(0);
        text[start..].find(other).map(|at| start + at)
    } else {
        let mut end = start.map_or(text.len(), |start| text.len().min(start + other.len()));
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text[..end].rfind(other)
    };
    Ok(index_value(found.map(|at| text[..at].chars().count())))
}

/// The last of `count_max` parts holds the rest of the text. An empty separator gives the characters.
fn split<'a>(text: &str, separator: &str, count_max: usize) -> Val<'a> {
    let parts = text.splitn(
        count_max.saturating_add(usize::from(separator.is_empty())),
        separator,
    );
    let parts = parts.filter(|part| !separator.is_empty() || !part.is_empty());
    Val::list(parts.take(count_max).map(Val::text).collect())
}

/// The text as a string literal.
fn quote(text: &str) -> String {
    const SPECIAL: &str = "\x07\x08\x0c\n\r\t\x0b\\\"";
    const LETTERS: &[u8] = b"abfnrtv\\\"";
    let mut quoted = String::from('"');
    for c in text.chars() {
        match SPECIAL.find(c) {
            Some(index) => quoted.extend(['\\', char::from(LETTERS[index])]),
            None => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Compiles a regular expression at run time. The parser has already compiled those that are written out.
fn compile(text: &str, pattern: &str, steps: &mut Steps<'_>) -> Result<Arc<Pattern>, String> {
    if text.len() > SEARCHED_BYTES_MAX || pattern.len() > SEARCHED_BYTES_MAX {
        return Err("the text is too long to be searched".to_owned());
    }
    let class_count = pattern.matches(r"\p").chain(pattern.matches(r"\P")).count();
    steps.spend(COMPILE_PATTERN_STEPS + pattern.len() * COMPILE_STEPS_PER_BYTE)?;
    steps.spend(class_count * COMPILE_STEPS_PER_CLASS)?;
    Patterns::default().compile(pattern)
}

/// Runs one of [`super::SEARCHES`]. `limit` holds the arguments after the pattern.
pub(in crate::cel) fn search<'a>(
    name: &str,
    text: &str,
    pattern: &Pattern,
    limit: &[Val<'_>],
    steps: &mut Steps<'_>,
) -> EvalResult<'a> {
    steps.spend_on_regex(pattern.max_steps(text))?;
    if name == "matches" {
        return Ok(Val::Bool(pattern.matches(text)));
    }
    let searched = pattern.searchable(text);
    let mut ranges = pattern.find_all(&searched);
    if name == "find" {
        return Ok(Val::text(ranges.next().map_or("", |range| &text[range])));
    }
    let mut found = Vec::new();
    for range in ranges.take(count_max(limit)) {
        // The next search may read all of the remaining text, even for a short match.
        steps.spend_on_regex(pattern.max_steps(&text[range.end..]))?;
        steps.spend_on_items(1)?;
        found.push(Val::text(&text[range]));
    }
    Ok(Val::list(found))
}
