//! [`Source`]: a Rust file, prepared for the style checks in `tests/repo/tidy.rs`. It holds the complete text, and a copy
//! without comments and literals.
//!
//! This is not a parser: the checks look only for words and braces.

use std::ops::Range;

/// One file.
#[derive(Debug)]
pub struct Source {
    /// Path from the top of the repository, with `/`.
    pub path: String,
    /// The text as written.
    pub text: String,
    /// A copy of `text` in which comments, strings and character literals are replaced by spaces. Byte offsets and line
    /// numbers are the same as in `text`.
    pub code: String,
    /// Byte ranges of items under `#[cfg(test)]`.
    test_ranges: Vec<Range<usize>>,
    /// Whether the whole file is test code.
    pub is_test: bool,
}

impl Source {
    /// Prepares a file's text for the checks. `is_test` is true if another file declares this module under
    /// `#[cfg(test)]`.
    pub fn new(path: &str, text: &str, is_test: bool) -> Self {
        let code = blank_non_code(text);
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
            test_ranges: test_item_ranges(&code),
            is_test: is_test || path.starts_with("tests/") || path.contains("/tests/"),
            code,
        }
    }

    /// The number of the line that contains the byte at `offset`, counted from 1.
    pub fn line(&self, offset: usize) -> usize {
        self.code[..offset].matches('\n').count() + 1
    }

    /// Whether this byte belongs to test code.
    pub fn in_test(&self, offset: usize) -> bool {
        self.is_test || self.test_ranges.iter().any(|range| range.contains(&offset))
    }

    /// The offsets at which `word` occurs in the code, except as part of a longer word. `word` may also be a path or
    /// other text.
    pub fn word_offsets<'a>(&'a self, word: &'a str) -> impl Iterator<Item = usize> + 'a {
        let found = self.code.match_indices(word).map(|(at, _)| at);
        found.filter(move |at| is_whole_word(&self.code, *at, word))
    }

    /// The modules that the file declares as `#[cfg(test)] mod name;`. Returns their file paths without `.rs`.
    pub fn test_modules(&self) -> Vec<String> {
        let module_names = self.test_ranges.iter().filter_map(|range| {
            let item = &self.code[range.clone()];
            let name = item.split("mod ").nth(1)?.trim_end().strip_suffix(';')?;
            Some(name.trim().to_owned())
        });
        let directory = self.module_directory();
        module_names
            .map(|name| format!("{directory}/{name}"))
            .collect()
    }

    /// The directory of the file's child modules: `a/b` for `a/b.rs`, and `a` for `a/mod.rs`.
    fn module_directory(&self) -> String {
        let stem = self.path.strip_suffix(".rs").unwrap_or(&self.path);
        let (directory, name) = stem.rsplit_once('/').unwrap_or(("", stem));
        match name {
            "mod" | "lib" | "main" => directory.to_owned(),
            _ => stem.to_owned(),
        }
    }
}

fn is_whole_word(code: &str, at: usize, word: &str) -> bool {
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
    let starts_with_word_char = word.chars().next().is_some_and(is_word_char);
    let ends_with_word_char = word.chars().next_back().is_some_and(is_word_char);
    let word_char_before = code[..at].chars().next_back().is_some_and(is_word_char);
    let word_char_after = code[at + word.len()..]
        .chars()
        .next()
        .is_some_and(is_word_char);
    let is_part_of_longer_word =
        (starts_with_word_char && word_char_before) || (ends_with_word_char && word_char_after);
    !is_part_of_longer_word
}

/// The offset after the `}` that matches the `{` at the offset `open`. Returns the end of the code if no `}` matches.
pub fn after_closing_brace(code: &str, open: usize) -> usize {
    let mut depth = 0_usize;
    for (at, byte) in code.bytes().enumerate().skip(open) {
        match byte {
            b'{' => depth += 1,
            b'}' if depth == 1 => return at + 1,
            b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    code.len()
}

/// The first `{` or `;` after `from` that is not inside parentheses or brackets: its offset, and the byte itself.
pub fn next_brace_or_semicolon(code: &str, from: usize) -> Option<(usize, u8)> {
    let mut depth = 0_usize;
    for (at, byte) in code.bytes().enumerate().skip(from) {
        match byte {
            b'(' | b'[' => depth += 1,
            b')' | b']' => depth = depth.saturating_sub(1),
            b'{' | b';' if depth == 0 => return Some((at, byte)),
            _ => {}
        }
    }
    None
}

/// The byte range of each item under `#[cfg(test)]`.
fn test_item_ranges(code: &str) -> Vec<Range<usize>> {
    const CFG_TEST: &str = "#[cfg(test)]";
    let range = |(at, _): (usize, &str)| match next_brace_or_semicolon(code, at + CFG_TEST.len()) {
        Some((open, b'{')) => at..after_closing_brace(code, open),
        Some((end, _)) => at..end + 1,
        None => at..code.len(),
    };
    code.match_indices(CFG_TEST).map(range).collect()
}

/// Replaces comments and literals by spaces.
fn blank_non_code(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut code = bytes.to_vec();
    let mut at = 0;
    while at < bytes.len() {
        let end = non_code_end(text, at);
        for byte in &mut code[at..end] {
            if *byte != b'\n' {
                *byte = b' ';
            }
        }
        at = end.max(at + 1);
    }
    String::from_utf8(code).expect("only whole characters are replaced")
}

/// The end of the comment or literal that begins at `at`; `at` itself if there is none.
fn non_code_end(text: &str, at: usize) -> usize {
    let Some(rest) = text.get(at..) else {
        return at;
    };
    match rest.as_bytes()[0] {
        b'/' if rest.starts_with("//") => at + rest.find('\n').unwrap_or(rest.len()),
        b'/' if rest.starts_with("/*") => at + block_comment_length(rest),
        b'"' => at + string_length(rest),
        b'r' if !continues_word(text, at) => at + raw_string_length(rest),
        b'\'' => at + char_literal_length(rest),
        _ => at,
    }
}

/// Whether the byte at `at` is preceded by a word character. Returns false for the `r` in `br"…"`, because this `r`
/// starts a raw string.
fn continues_word(text: &str, at: usize) -> bool {
    let mut before = text[..at].chars().rev();
    let Some(previous) = before.next() else {
        return false;
    };
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
    is_word_char(previous) && (previous != 'b' || before.next().is_some_and(is_word_char))
}

fn block_comment_length(rest: &str) -> usize {
    let (mut depth, mut at) = (0_usize, 0);
    while at < rest.len() {
        let here = &rest.as_bytes()[at..];
        if here.starts_with(b"/*") {
            (depth, at) = (depth + 1, at + 2);
        } else if here.starts_with(b"*/") {
            (depth, at) = (depth - 1, at + 2);
            if depth == 0 {
                return at;
            }
        } else {
            at += 1;
        }
    }
    at
}

fn string_length(rest: &str) -> usize {
    let mut escaped = false;
    for (at, byte) in rest.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    rest.len()
}

/// Length of a raw string such as `r"…"` or `r#"…"#`; 0 if there is none.
fn raw_string_length(rest: &str) -> usize {
    let hash_count = rest[1..].bytes().take_while(|byte| *byte == b'#').count();
    if rest.as_bytes().get(1 + hash_count) != Some(&b'"') {
        return 0;
    }
    let terminator = format!("\"{}", "#".repeat(hash_count));
    let body_start = 2 + hash_count;
    rest[body_start..]
        .find(&terminator)
        .map_or(rest.len(), |at| body_start + at + terminator.len())
}

/// Length of a character literal such as `'x'` or `'\n'`; 0 for a lifetime.
fn char_literal_length(rest: &str) -> usize {
    let mut inside = rest[1..].chars();
    match inside.next() {
        // The first 3 bytes are the quote, the backslash and the escaped character.
        Some('\\') => 3 + rest[3..].find('\'').map_or(0, |at| at + 1),
        Some(literal) if inside.next() == Some('\'') => 2 + literal.len_utf8(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_literals_are_blanked() {
        let text = concat!(
            "a // b\n",
            "c /* d /* e */ f */ g\n",
            "h \"i \\\" j\" k r#\"l \" m\"# n br\"o\" p\n",
            "q '━' r '\\'' s 't u '\\u{1F600}' v"
        );
        let code = blank_non_code(text);
        assert_eq!(code.len(), text.len());
        let words: Vec<_> = code.split_whitespace().collect();
        assert_eq!(
            words,
            [
                "a", "c", "g", "h", "k", "n", "b", "p", "q", "r", "s", "'t", "u", "v"
            ]
        );
    }

    #[test]
    fn items_under_cfg_test_are_recognised() {
        let text = "fn a() {}\n#[cfg(test)]\nmod tests { fn b() { 1 } }\nfn c() {}\n#[cfg(test)]\nmod checks;\n";
        let source = Source::new("src/consensus/raft/log.rs", text, false);
        let at = |word: &str| source.word_offsets(word).next().unwrap();
        assert!(!source.in_test(at("a")));
        assert!(source.in_test(at("b")));
        assert!(!source.in_test(at("c")));
        assert_eq!(source.test_modules(), ["src/consensus/raft/log/checks"]);
    }

    #[test]
    fn only_whole_words_match() {
        let source = Source::new("src/a.rs", "tokio my_tokio tokio::x tokios", false);
        assert_eq!(source.word_offsets("tokio").count(), 2);
        assert_eq!(source.word_offsets(".unwrap()").count(), 0);
    }
}
