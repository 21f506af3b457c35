//! Notices a command that fails before a `|`, as the solver does in `./solve | ./judge`.
//!
//! The shell reports only a pipeline's last exit code. Not every `sh` has `pipefail`, and that option also fails a writer
//! whose reader has had enough. So each such command gets a trap, which notes its exit code in a file.

use std::mem::take;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

/// Names the file for the exit codes.
pub const VARIABLE: &str = "KAGERO_PIPE_CODES";
/// The exit code after SIGPIPE.
const READER_LEFT: i32 = 141;
/// Exit codes that are no failure: nothing has matched, files differ, or the time is up.
const ANSWERS: [(&str, i32); 6] = [
    ("grep", 1),
    ("egrep", 1),
    ("fgrep", 1),
    ("diff", 1),
    ("cmp", 1),
    ("timeout", 124),
];
/// Each stands before those with which it begins.
const OPERATORS: [&str; 21] = [
    "\\\n", "<<<", "<<", ">&", "<&", "&>", ">|", "|&", "&&", "||", ";;", "|", "&", ";", "(", ")",
    "<", ">", " ", "\t", "\n",
];

/// The line with the traps, or `None` if it has no pipeline.
pub fn trapped(line: &str) -> Option<String> {
    let mut edits = Vec::new();
    for writer in writers(line) {
        let command = &line[writer.clone()];
        // In a pipeline, `exec` only saves the process that has the traps.
        let exec = if command.starts_with("exec ") { 5 } else { 0 };
        let start = writer.start..writer.start + exec;
        edits.push((start, format!("{{ {}; ", traps(&command[exec..]))));
        edits.push((writer.end..writer.end, "; } ".to_owned()));
    }
    edits.sort_by_key(|(range, _)| range.start);
    let mut text = (!edits.is_empty()).then(|| line.to_owned())?;
    for (range, replacement) in edits.into_iter().rev() {
        text.replace_range(range, &replacement);
    }
    Some(text)
}

/// What stands before a command. It leaves `$?` as it was.
fn traps(command: &str) -> String {
    let program = command.split_whitespace().find(|word| !word.contains('='));
    let program = program.and_then(|path| path.rsplit('/').next());
    let answer = ANSWERS.iter().find(|(name, _)| Some(*name) == program);
    let answer = answer.map_or(0, |(_, code)| *code);
    [
        "kagero_code=$?".to_owned(),
        // SIGPIPE may hit the shell while it reports a crash, as in `./solve 2>&1 | ./judge`.
        format!("trap 'exit $(($? > 128 ? $? : {READER_LEFT}))' PIPE"),
        format!(r#"trap 'kagero_code=$?; case $kagero_code in 0|{answer}|{READER_LEFT}) ;; *) echo $kagero_code >>"${VARIABLE}";; esac' EXIT"#),
        "[ $kagero_code = 0 ] || (exit $kagero_code) && :".to_owned(),
    ]
    .join("; ")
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
    part: Part,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Part {
    #[default]
    Commands,
    /// Between `for` and `do`.
    LoopHead,
    /// Before a `)` of `case`, where `|` and `)` mean something else.
    Pattern,
}

/// Whether the text begins with a token whose syntax this file does not know. Most of these only bash has.
fn is_unknown(text: &str, token: &str) -> bool {
    let after = &text[token.len()..];
    let is_word = !OPERATORS.contains(&token);
    ["[[", "((", ";&", ";;&"]
        .iter()
        .any(|it| text.starts_with(it))
        || token == "function"
        || is_word && after.starts_with('(') && !after.starts_with("()")
        || token.contains("$'") && token.contains("\\'")
        || token.contains("$(") && token.contains("case ")
}

/// The commands whose output a `|` takes, up to the first unknown syntax or here-document. The shell ignores the exit
/// codes of `$(…)` in most places, so those are not searched.
fn writers(line: &str) -> Vec<Range<usize>> {
    let (mut found, mut outer, mut list) = (Vec::new(), Vec::new(), List::default());
    let (mut at, mut has_document, mut follows_compound) = (0, false, false);
    // Such a line checks its pipelines itself.
    while at < line.len() && !line.contains("PIPESTATUS") {
        let (start, token) = (at, token(&line[at..]));
        at += token.len();
        if [" ", "\t", "\\\n"].contains(&token) || token.starts_with('#') {
            continue;
        }
        if is_unknown(&line[start..], token) || has_document && token == "\n" {
            break;
        }
        has_document |= token == "<<";
        let may_be_keyword = take(&mut follows_compound) || list.command.is_none();
        let closes = match list.part {
            Part::Pattern => token == "esac",
            _ => token == ")" || may_be_keyword && ["fi", "done", "esac", "}"].contains(&token),
        };
        match (list.part, token) {
            _ if closes => {
                (list, follows_compound) = (outer.pop().unwrap_or_default(), true);
                // A function's body follows its `()` as a command of its own.
                if line[..start].trim_end().ends_with('(') {
                    list.command = None;
                }
            }
            (Part::Pattern, ")") | (Part::LoopHead, "do") => list = List::default(),
            (Part::Pattern | Part::LoopHead, _) => {}
            (_, ";;") => (list.command, list.part) = (None, Part::Pattern),
            (_, "|" | "|&") => found.extend(list.command.take().map(|command| command..start)),
            (_, ";" | "&" | "&&" | "||" | "\n") => list.command = None,
            (_, "then" | "elif" | "else" | "do" | "!") if may_be_keyword => list.command = None,
            _ => {
                list.command.get_or_insert(start);
                let part = match token {
                    "(" => Part::Commands,
                    "if" | "while" | "until" | "{" if may_be_keyword => Part::Commands,
                    "for" if may_be_keyword => Part::LoopHead,
                    "case" if may_be_keyword => Part::Pattern,
                    _ => continue,
                };
                outer.push(take(&mut list));
                list.part = part;
            }
        }
    }
    found
}

/// The operator, blank, comment or word with which the text begins.
fn token(text: &str) -> &str {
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
            ("set -e; false && :; echo $? | cat", None),
            ("echo a | LC_ALL=C /bin/grep b | wc -l", None),
            ("timeout 0.1 sleep 9 | cat", None),
            ("exec false | cat", Some(1)),
            ("set -- a; for i do exit 9 | cat; done", Some(9)),
            ("if true; then { exit 9; } fi | cat", Some(9)),
            ("cat <<END | false | cat\na | b\nEND", Some(1)),
            (
                "false | cat; echo $(case a in a|b) echo;; c|d) ;; esac)",
                Some(1),
            ),
            ("while :; do echo a; done | head -1", None),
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
        for line in [
            "a || b '|' >| c",
            "[[ a =~ ^(a|b)$ ]]",
            "(( x = 1 | 2 ))",
            "function f { a | b; }",
            r"echo $'it\'s | x'",
            "case a in a) ;& b|c) ;; esac",
            "ls @(a|b)",
            "a | b; echo $PIPESTATUS",
        ] {
            assert_eq!(trapped(line), None, "{line}");
        }
        for writer in ["a &>/dev/stdout ", "a <<<3 "] {
            let whole = 0..writer.len();
            assert_eq!(writers(&format!("{writer}| b")), [whole]);
        }
    }
}
