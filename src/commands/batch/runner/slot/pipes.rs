//! Notices a command that fails before a `|`, as the solver does in `./solve | ./judge`.
//!
//! The shell reports only a pipeline's last exit code. Not every `sh` has `pipefail`, and that option also fails a writer
//! whose reader has had enough. So each such command gets a trap, which notes its exit code in a file.

use std::ops::Range;
use std::path::Path;
use std::{fs, io};

/// Names the file for the exit codes.
pub const VARIABLE: &str = "KAGERO_PIPE_CODES";
/// The exit code after SIGPIPE.
const READER_LEFT: i32 = 141;
/// With exit code 1, these say that nothing matched or that files differ.
const ONE_IS_AN_ANSWER: [&str; 5] = ["grep", "egrep", "fgrep", "diff", "cmp"];

/// The line with the traps, or `None` if it has no pipeline.
pub fn trapped(line: &str) -> Option<String> {
    let mut insertions = Vec::new();
    for writer in writers(line) {
        let program = line[writer.clone()].split_whitespace().next()?;
        let answer = i32::from(ONE_IS_AN_ANSWER.contains(&program));
        let trap = format!(
            r#"{{ trap 'code=$?; case $code in 0|{answer}|{READER_LEFT}) ;; *) echo $code >>"${VARIABLE}";; esac' EXIT; "#
        );
        insertions.extend([(writer.start, trap), (writer.end, "; } ".to_owned())]);
    }
    insertions.sort_by_key(|(at, _)| *at);
    let mut text = (!insertions.is_empty()).then(|| line.to_owned())?;
    for (at, insertion) in insertions.iter().rev() {
        text.insert_str(*at, insertion);
    }
    Some(text)
}

/// The first exit code that the traps have noted. Removes the file.
pub fn take_failure(file: &Path) -> io::Result<Option<i32>> {
    let codes = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    fs::remove_file(file)?;
    Ok(codes.lines().find_map(|code| code.parse().ok()))
}

/// A list of commands: the whole line, or the inside of a compound command.
#[derive(Default)]
struct List {
    /// Where the present command began. `None` before its first word.
    command: Option<usize>,
    is_case: bool,
    /// Whether a pattern of `case` is being read, in which `|` and `)` mean something else.
    is_in_pattern: bool,
}

/// The commands whose output a `|` takes. The shell ignores the exit codes of `$(…)` in most places, so those are not searched.
fn writers(line: &str) -> Vec<Range<usize>> {
    let (mut found, mut outer, mut list) = (Vec::new(), Vec::new(), List::default());
    let mut at = 0;
    while at < line.len() {
        let (start, token) = (at, token(&line[at..]));
        at += token.len();
        let is_first = list.command.is_none();
        match token {
            // The text of a here-document is no shell syntax.
            "<<" => break,
            " " | "\t" | "\\\n" => {}
            _ if token.starts_with('#') => {}
            "esac" if list.is_in_pattern => list = outer.pop().unwrap_or_default(),
            _ if list.is_in_pattern => list.is_in_pattern = token != ")",
            ";;" => (list.command, list.is_in_pattern) = (None, list.is_case),
            "|" | "|&" => found.extend(list.command.take().map(|command| command..start)),
            ";" | "&" | "&&" | "||" | "\n" => list.command = None,
            "then" | "elif" | "else" | "do" | "!" if is_first => {}
            ")" => {
                list = outer.pop().unwrap_or_default();
                // A function's body follows its `()` as a command of its own.
                if line[..start].trim_end().ends_with('(') {
                    list.command = None;
                }
            }
            "fi" | "done" | "esac" | "}" if is_first => list = outer.pop().unwrap_or_default(),
            _ => {
                list.command.get_or_insert(start);
                let opens = ["if", "while", "until", "for", "case", "{"].contains(&token);
                if token == "(" || is_first && opens {
                    outer.push(std::mem::take(&mut list));
                    (list.is_case, list.is_in_pattern) = (token == "case", token == "case");
                }
            }
        }
    }
    found
}

/// The operator, blank, comment or word with which the text begins.
fn token(text: &str) -> &str {
    const OPERATORS: [&str; 19] = [
        "\\\n", "<<", ">&", "<&", ">|", "|&", "&&", "||", ";;", "|", "&", ";", "(", ")", "<", ">",
        " ", "\t", "\n",
    ];
    if text.starts_with('#') {
        return text.lines().next().unwrap_or(text);
    }
    let operator = OPERATORS.into_iter().find(|one| text.starts_with(one));
    operator
        .unwrap_or_else(|| &text[..unquoted(text.as_bytes(), 0, b"|&;()<> \t\n").min(text.len())])
}

/// The position of the first of `ends` from `at` on, outside of quotes and substitutions.
fn unquoted(text: &[u8], mut at: usize, ends: &[u8]) -> usize {
    let is_in_quotes = ends == b"\"";
    while let Some(byte) = text.get(at).filter(|byte| !ends.contains(byte)) {
        at = match (byte, text.get(at + 1)) {
            (b'\\', _) => at + 1,
            (b'\'', _) if !is_in_quotes => {
                at + 1
                    + text[at + 1..]
                        .iter()
                        .take_while(|one| **one != b'\'')
                        .count()
            }
            (b'"', _) => unquoted(text, at + 1, b"\""),
            (b'`', _) => unquoted(text, at + 1, b"`"),
            (b'$', Some(b'(')) => unquoted(text, at + 2, b")"),
            (b'$', Some(b'{')) => unquoted(text, at + 2, b"}"),
            (b'(', _) if !is_in_quotes => unquoted(text, at + 1, b")"),
            _ => at,
        } + 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_line_does_the_same_and_its_failed_writer_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("codes");
        for (line, expected) in [
            ("echo é|cat", None),
            ("yes | head -1", None),
            ("echo a | grep b | wc -l", None),
            ("{ false || true; } | cat", None),
            ("echo a | false", None),
            ("false | cat", Some(1)),
            ("grep --no-such-flag 2>/dev/null | cat", Some(2)),
            ("echo a | sh -c 'kill -SEGV $$' 2>&1 >&2 | true", Some(139)),
            (
                "cd / && A='|' sh -c \"exit 3\" </dev/null |\n cat; echo b",
                Some(3),
            ),
            ("set -e; (echo a; exit 4) | cat", Some(4)),
            ("for n in 1 2; do echo $n; false; done | cat", Some(1)),
            ("if true; then exit 5 | cat; fi | cat", Some(5)),
            ("case a in (b|a) exit 6 | cat;; c) ;; esac | cat", Some(6)),
            ("f() { exit 7 | cat; }; f # a | b\n! true | cat", Some(7)),
            (
                "echo \"$(echo ')' | cat) ${A:-|}\" $((1 | 2)) `echo | cat` \\| done | cat",
                None,
            ),
            ("exit 8 | cat <<END\na | b\nEND", Some(8)),
        ] {
            for shell in ["sh", "bash"] {
                let [before, after] = [line, &trapped(line).unwrap()].map(|line| {
                    let mut command = Command::new(shell);
                    let output = command.args(["-c", line]).env(VARIABLE, &file).output();
                    output.map(|it| (it.status, it.stdout)).unwrap()
                });
                assert_eq!(before, after, "{shell}: {line}");
                assert_eq!(take_failure(&file).unwrap(), expected, "{shell}: {line}");
            }
        }
        assert_eq!(trapped("a || b '|' >| c"), None);
    }
}
