//! Regular expressions from untrusted schemas. They are matched in linear time, and their memory is limited.
//!
//! Kubernetes uses Go's syntax. `syntax` reads it, and `alphabet` writes the same expression for `regex-lite`.

mod alphabet;
mod syntax;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use alphabet::Alphabet;
use regex_lite::{Regex, RegexBuilder};
use syntax::Work;

/// The size limits, in bytes, that are tried in turn when an expression is compiled. `regex-lite` does not report the
/// size of a compiled expression, so the smallest limit that succeeds is taken as the size. The largest limit refuses
/// expressions such as `(.{1000}){1000}`, which would take gigabytes.
const SIZE_LIMITS: [usize; 4] = [4 << 10, 16 << 10, 64 << 10, 256 << 10];
/// The memory limit, in bytes, for all regular expressions of one CustomResourceDefinition, including those in CEL
/// rules. Most definitions have fewer than ten different expressions.
const TOTAL_BYTES_MAX: usize = 4 << 20;
/// After this many invalid expressions, the remaining expressions of a definition are not compiled. Each attempt takes
/// up to a millisecond, and an error response could not list more failures anyway.
const FAILURES_MAX: usize = 100;
/// Estimated memory for one instruction of a compiled expression.
const INSTRUCTION_BYTES: usize = 32;
/// The maximum length of an expression, in bytes.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Each byte of an expression counts as at least this much memory. That limits the time to parse all expressions,
/// even those that compile to nothing, like `(…){0}`.
const BYTES_PER_TEXT_BYTE: usize = 16;

/// A compiled expression.
#[derive(Debug)]
pub struct Pattern {
    pub(super) text: String,
    /// Why Go would refuse the expression. Such an expression is read in the syntax of `regex-lite`, because stored
    /// definitions and policies may have it. New ones are refused.
    pub(crate) go_error: Option<String>,
    regex: Regex,
    alphabet: Alphabet,
    /// The estimated memory of the compiled expression.
    bytes: usize,
}

impl Pattern {
    pub(crate) fn matches(&self, text: &str) -> bool {
        self.regex.is_match(&self.searchable(text))
    }

    /// The form of a text that [`Self::find_all`] needs. Each character keeps its position.
    pub(crate) fn searchable<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.alphabet.translate(text)
    }

    /// All matches in a text from [`Self::searchable`], one after the other.
    pub(crate) fn find_all(&self, text: &str) -> impl Iterator<Item = Range<usize>> {
        self.regex.find_iter(text).map(|found| found.range())
    }

    /// The maximum number of steps that matching this text takes. One step runs one instruction for one byte.
    pub(crate) fn max_steps(&self, text: &str) -> usize {
        (text.len() + 1) * (self.bytes / INSTRUCTION_BYTES)
    }
}

/// The regular expressions of one definition. Equal expressions are compiled only once, because some definitions repeat
/// the same expression (the one for resource quantities) a thousand times.
///
/// The memory of the definition's CEL rules is also counted here (see `reserve`), so the rules and the regular
/// expressions share one limit.
#[derive(Debug, Default)]
pub struct Patterns {
    compiled: BTreeMap<String, Arc<Pattern>>,
    /// The memory that all regular expressions and CEL rules take, in bytes.
    pub(crate) bytes: usize,
    /// The number of regular expressions that failed to compile.
    failure_count: usize,
}

impl Patterns {
    /// Adds the memory of one regular expression or CEL rule to the total. Fails if the total would exceed
    /// `TOTAL_BYTES_MAX`.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), String> {
        if self.bytes + bytes > TOTAL_BYTES_MAX {
            return Err("all expressions together would take too much memory".to_owned());
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Compiles an expression, or says what is wrong with it.
    pub(crate) fn compile(&mut self, text: &str) -> Result<Arc<Pattern>, String> {
        if let Some(cached) = self.compiled.get(text) {
            return Ok(cached.clone());
        }
        if self.failure_count == FAILURES_MAX {
            return Err("too many other expressions are invalid".to_owned());
        }
        self.compile_new(text)
            .inspect_err(|_| self.failure_count += 1)
    }

    fn compile_new(&mut self, text: &str) -> Result<Arc<Pattern>, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!(
                "a regular expression may have at most {TEXT_BYTES_MAX} bytes"
            ));
        }
        let mut work = Work::default();
        let (alphabet, translated, go_error) = match translate(text, &mut work) {
            Ok((alphabet, translated)) => (alphabet, translated, None),
            Err(why) => (Alphabet::default(), text.to_owned(), Some(why)),
        };
        let compile_within = |size: &usize| {
            let regex = RegexBuilder::new(&translated).size_limit(*size).build();
            regex.map(|regex| (regex, *size))
        };
        let mut result = compile_within(&SIZE_LIMITS[0]);
        for size in &SIZE_LIMITS[1..] {
            result = result.or_else(|_| compile_within(size));
        }
        let (regex, bytes) =
            result.map_err(|error| go_error.clone().unwrap_or_else(|| error.to_string()))?;
        // Matching stores the position of each capturing group for each instruction, so the memory grows with the
        // number of groups. `captures_len` counts the whole match as one group.
        let matching_bytes = bytes * regex.captures_len();
        self.reserve(matching_bytes.max(text.len() * BYTES_PER_TEXT_BYTE) + work.0)?;
        let text = text.to_owned();
        let pattern = Arc::new(Pattern {
            text: text.clone(),
            go_error,
            regex,
            alphabet,
            bytes,
        });
        self.compiled.insert(text, pattern.clone());
        Ok(pattern)
    }
}

/// Translates Go's syntax to that of `regex-lite`.
fn translate(text: &str, work: &mut Work) -> Result<(Alphabet, String), String> {
    let pieces = syntax::parse(text, work)?;
    let alphabet = Alphabet::new(&pieces, work)?;
    let translated = alphabet.write(&pieces);
    Ok((alphabet, translated))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_syntax_is_accepted() {
        let mut patterns = Patterns::default();
        let cases = [
            (
                r"^(\d+|\*)(/\d+)?(\s+(\d+|\*)(/\d+)?){4}$",
                "* * * * */5",
                "* * *",
            ),
            (r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", "a-b", "-b"),
            (r"^[^[\]]+$", "ab", "a[b"),
            (r"^[[:alpha:]&&x]+$", "a&x", "1"),
            (r"^https?://\w+\.\w+", "http://a.b", "ftp://a.b"),
            (r"^\/[a-z\/]*$", "/a/b", "a"),
        ];
        for (text, matching, non_matching) in cases {
            let pattern = patterns
                .compile(text)
                .unwrap_or_else(|why| panic!("{text}: {why}"));
            assert!(
                pattern.matches(matching) && !pattern.matches(non_matching),
                "{text}"
            );
        }
    }

    #[test]
    fn pattern_that_takes_too_much_memory_is_refused() {
        let mut patterns = Patterns::default();
        assert!(patterns.compile("(.{1000}){1000}").is_err());
        assert!(patterns.compile("(").is_err());
        let first_error =
            (0..10_000).find_map(|n| patterns.compile(&format!("a{n}.{{900}}")).err());
        assert!(first_error.is_some_and(|why| why.contains("too much memory")));
        assert!(patterns.bytes <= TOTAL_BYTES_MAX);
    }

    #[test]
    fn groups_do_not_capture() {
        let groups = "()(?P<a>)".repeat(1_000);
        let pattern = Patterns::default().compile(&groups).unwrap();
        assert_eq!(pattern.regex.captures_len(), 1);
    }

    #[test]
    fn a_repeated_unicode_class_is_small_but_many_different_ones_are_refused() {
        let mut patterns = Patterns::default();
        patterns.compile(r"^[\p{L}\p{N}]{1,256}$").unwrap();
        assert!(patterns.bytes < 128 << 10, "{}", patterns.bytes);
        let error = patterns.compile(&r"\pL".repeat(1_000)).unwrap_err();
        assert!(error.contains("too many large classes"), "{error}");
    }

    #[test]
    fn a_stored_pattern_that_go_refuses_still_matches() {
        let pattern = Patterns::default().compile(r"(?x) ^\u0041$").unwrap();
        assert!(pattern.go_error.is_some());
        assert!(pattern.matches("A") && !pattern.matches("B"));
    }

    #[test]
    fn the_length_is_limited_even_if_expressions_compile_to_nothing() {
        let of_length = |bytes: usize| format!("({}){{0}}", "a".repeat(bytes - "(){0}".len()));
        let mut patterns = Patterns::default();
        let error = patterns
            .compile(&of_length(TEXT_BYTES_MAX + 1))
            .unwrap_err();
        assert!(error.contains("at most 16384 bytes"), "{error}");
        let accepted =
            (0..100).take_while(|n| patterns.compile(&of_length(TEXT_BYTES_MAX - n)).is_ok());
        assert_eq!(accepted.count(), 16);
    }

    #[test]
    fn nothing_is_compiled_after_many_failures() {
        let mut patterns = Patterns::default();
        for _ in 0..FAILURES_MAX {
            assert!(patterns.compile("(").is_err());
        }
        assert!(patterns.compile("a").is_err());
    }
}
