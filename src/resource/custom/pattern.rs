//! Regular expressions from untrusted schemas. They are matched in linear time, and their memory is limited.
//!
//! Kubernetes uses Go's syntax, in which `\d`, `\w` and `\s` match only ASCII. `regex-lite` does the same.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use regex_lite::{Regex, RegexBuilder};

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
/// The maximum length of an expression, in bytes. The time to parse it grows with the square of the number of named groups.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Each byte of an expression counts as at least this much memory. That limits the time to parse all expressions,
/// even those that compile to nothing, like `(…){0}`.
const BYTES_PER_TEXT_BYTE: usize = 16;

/// A compiled expression.
#[derive(Debug)]
pub struct Pattern {
    pub(super) text: String,
    regex: Regex,
    /// The estimated memory of the compiled expression.
    bytes: usize,
}

impl Pattern {
    pub(crate) fn matches(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// The first match; "" if there is none.
    pub(crate) fn find<'a>(&self, text: &'a str) -> &'a str {
        self.regex.find(text).map_or("", |found| found.as_str())
    }

    /// All matches, one after the other.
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
        let translated = translate_go_syntax(text);
        let compile_within = |size: &usize| {
            let regex = RegexBuilder::new(&translated).size_limit(*size).build();
            regex.map(|regex| (regex, *size))
        };
        let mut result = compile_within(&SIZE_LIMITS[0]);
        for size in &SIZE_LIMITS[1..] {
            result = result.or_else(|_| compile_within(size));
        }
        let (regex, bytes) = result.map_err(|error| error.to_string())?;
        // Matching stores the position of each capturing group for each instruction, so the memory grows with the
        // number of groups. `captures_len` counts the whole match as one group.
        let matching_bytes = bytes * regex.captures_len();
        self.reserve(matching_bytes.max(text.len() * BYTES_PER_TEXT_BYTE))?;
        let text = text.to_owned();
        let pattern = Arc::new(Pattern {
            text: text.clone(),
            regex,
            bytes,
        });
        self.compiled.insert(text, pattern.clone());
        Ok(pattern)
    }
}

/// Translates Go's syntax to the syntax of `regex-lite`. Inside a character class, Go reads `[`, `&&`, `--` and `~~` as
/// literals, but `regex-lite` needs a backslash before them. Unnamed groups become non-capturing groups, because
/// nothing reads the captured text, and capturing takes much memory.
fn translate_go_syntax(text: &str) -> String {
    let mut translated = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    let mut in_class = false;
    while let Some(c) = chars.next() {
        match c {
            '\\' => {
                translated.push(c);
                translated.extend(chars.next());
                continue;
            }
            '(' if !in_class && chars.peek() != Some(&'?') => {
                translated.push_str("(?:");
                continue;
            }
            '[' if !in_class => {
                in_class = true;
                translated.push(c);
                translated.extend(chars.next_if_eq(&'^'));
                // A `]` at the start of a class is a literal.
                if chars.next_if_eq(&']').is_some() {
                    translated.push_str("\\]");
                }
                continue;
            }
            // A named class such as `[:alpha:]` is copied unchanged.
            '[' if chars.peek() == Some(&':') => {
                translated.push(c);
                for c in chars.by_ref() {
                    translated.push(c);
                    if c == ']' {
                        break;
                    }
                }
                continue;
            }
            '[' => translated.push('\\'),
            ']' => in_class = false,
            '&' | '-' | '~' if in_class && chars.peek() == Some(&c) => translated.push('\\'),
            _ => {}
        }
        translated.push(c);
    }
    translated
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
    fn unnamed_groups_do_not_capture_and_too_many_named_groups_are_refused() {
        let mut patterns = Patterns::default();
        let unnamed_groups = patterns.compile(&"()".repeat(2_000)).unwrap();
        assert_eq!(unnamed_groups.regex.captures_len(), 1);
        assert!(patterns.compile(r"^[(]\((?P<a>b)$").unwrap().matches("((b"));
        let named_groups: Vec<String> = (0..1_000).map(|n| format!("(?P<g{n}>)")).collect();
        assert!(patterns.compile(&named_groups.concat()).is_err());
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
