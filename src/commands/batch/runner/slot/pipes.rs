//! Notices a command that fails before a `|`, as the solver does in `./solve | ./judge`.
//!
//! The shell reports only a pipeline's last exit code. Not every `sh` has `pipefail`, and that option also fails a writer
//! whose reader has had enough. So each such command gets a trap, which notes its exit code in a file.

use std::path::Path;
use std::{fs, io};

use crate::bundle::Words;
use crate::shell::{self, Script, Writer};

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

/// The line with the traps, or `None` if it has no pipeline.
pub fn trapped(line: &str) -> Option<String> {
    let mut edits = Vec::new();
    for Writer { start, end, words } in Script::read(line).writers {
        let traps = traps(&words);
        let (open, close) = if line.contains("PIPESTATUS") {
            // Setting the traps overwrites that variable, so the command starts first. `&` alone would take its input away.
            (
                "{ ( ".to_owned(),
                format!(" ) <&9 & }} 9<&0; {traps}; wait $!"),
            )
        } else if line[start.at..end.at].contains("exec") {
            // It would replace the process that has the traps.
            (format!("{traps}; ( "), " )".to_owned())
        } else {
            (format!("{traps}; "), String::new())
        };
        if let Some(open) = start.spell(format!("{{ {open}"))
            && let Some(close) = end.spell(format!("{close}; }} "))
        {
            edits.extend([(start.at, open), (end.at, close)]);
        }
    }
    edits.sort_by_key(|(at, _)| *at);
    let mut text = (!edits.is_empty()).then(|| line.to_owned())?;
    for (at, insertion) in edits.into_iter().rev() {
        text.insert_str(at, &insertion);
    }
    Some(text)
}

/// Sets the traps for a command. It leaves `$?` as it was.
fn traps(command: &[String]) -> String {
    // The exit code of a line with several commands may be that of any of them.
    let has_several = |at: &usize| {
        shell::line_follows(&command[..*at]) && Script::read(&command[*at]).commands.len() > 1
    };
    let end = (0..command.len()).find(has_several);
    let mut words = Words::default();
    words.add_command(&command[..end.unwrap_or(command.len())]);
    let runs = |name: &str| {
        words
            .programs
            .iter()
            .any(|path| Path::new(path).ends_with(name))
    };
    let answers = ANSWERS.into_iter().filter(|(name, _)| runs(name));
    let harmless = answers.map(|(_, code)| code).chain([0, READER_LEFT]);
    let harmless = Vec::from_iter(harmless.map(|code| code.to_string())).join("|");
    [
        // Inside `$(…)`, bash 5.2 loses the first `;` after a here-document. These two mean the same without it.
        "kagero_code=$?; kagero_code=$kagero_code".to_owned(),
        // SIGPIPE may hit the shell while it reports a crash, as in `./solve 2>&1 | ./judge`.
        format!("trap 'exit $(($? > 128 ? $? : {READER_LEFT}))' PIPE"),
        format!(r#"trap 'kagero_code=$?; case $kagero_code in {harmless}) ;; *) echo $kagero_code >>"${VARIABLE}";; esac' EXIT"#),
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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Each line must do the same with the traps, and they must note that exit code.
    fn check(shells: &[&str], lines: &[(&str, Option<i32>)]) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("codes");
        for (line, expected) in lines.iter().copied() {
            for shell in shells {
                let [before, after] = [line, &trapped(line).expect(line)].map(|line| {
                    let mut command = Command::new(shell);
                    let output = command.args(["-c", line]).env(VARIABLE, &file).output();
                    output.map(|it| (it.status, it.stdout)).unwrap()
                });
                assert_eq!(before, after, "{shell}: {line}");
                assert_eq!(take_failure(&file).unwrap(), expected, "{shell}: {line}");
            }
        }
    }

    #[test]
    fn a_line_does_the_same_and_its_failed_writer_is_noticed() {
        let lines = [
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
            ("cat <<END\nit's a | b\nEND\nexit 8 | cat", Some(8)),
            (
                "cat <<-'A' <<B\n\t$(a | b)\n\tA\n$(exit 8 | cat)\nB",
                Some(8),
            ),
            ("echo \"Score = $(exit 3 | wc -l)\"", Some(3)),
            (r#"echo "`echo \"a|b\"; echo \`exit 3 | wc -l\``""#, Some(3)),
            ("echo $(case a in a|b) exit 3 | cat;; esac)", Some(3)),
            ("for i in a do b; do 2>&1 exit 3 | cat; done", Some(3)),
            ("((exit 3) | cat)", Some(3)),
            ("{ A=1 exec false; echo b; } | cat", Some(1)),
            ("</dev/null env A=1 timeout 9 grep a | wc -l", None),
            ("echo $(( $(echo a | grep -v -c '(') | 2 ))", None),
            (r#"echo "${A#'"'}"; exit 3 | cat"#, Some(3)),
            (
                "a=$(cat <<E | sh -c 'cat; exit 3' | cat\na\nE\n); echo $a",
                Some(3),
            ),
        ];
        check(&["sh", "bash"], &lines);
    }

    #[test]
    fn a_failed_writer_is_noticed_after_syntax_that_only_bash_has() {
        let lines = [
            "[[ a =~ ^(a|b)$ && ( a < b || b ) ]] && exit 3 | cat",
            "(( x = (1 | 2) << 1 )); echo $x $[1|2]; exit 3 | cat",
            "for ((i = 0; i < (1|2); i++)); do exit 3 | cat; done",
            "for i in a; { exit 3; } | cat",
            "function f { exit 3 | cat; }; function g() { f; }; g",
            r"echo $'it\'s | x'; exit 3 | cat",
            "case a in a) ;& b|c) echo b ;;& *) exit 3 | cat; esac",
            "shopt -s extglob\necho @(a|b); case a in +(a|b)) exit 3 | cat;; esac",
            "a=(1 '|' 2); echo ${a[1]}; exit 3 | cat",
            "cat <(exit 3 | cat) < <(echo a)",
            "time { exit 3; } |& cat >/dev/null",
            "exit 3 &>/dev/null <<<a | cat",
        ];
        check(&["bash"], &lines.map(|line| (line, Some(3))));
    }

    #[test]
    fn a_failed_writer_is_noticed_in_a_shell_that_the_line_starts() {
        let lines = [
            "timeout 5 sh -c 'exit 3 | cat'",
            r#"A=é; sh -ec "echo $A $(echo b) '|' \"c\" | (cat; exit 3) | cat""#,
            r"sh -c exit\ 3\|cat",
            r#"sh -c 'echo a; '"exit 3"' | cat' name | cat"#,
            r#"sh -c 'bash -c "sh -c \"exit 3 | cat\""'"#,
            "echo \"`sh -c 'exit 3 | cat'`\"",
            "echo a | xargs -n1 sh -c 'exit 3 | cat'",
            "cat <<END\n$(sh -c 'exit 3 | cat')\nEND",
            "echo 3 | xargs -I % sh -c 'exit % | cat'",
            "eval 'exit 3 | cat'",
        ];
        check(&["sh", "bash"], &lines.map(|line| (line, Some(3))));
        check(
            &["sh", "bash"],
            &[("sh -c 'yes | grep -v n | head -1'", None)],
        );
        check(
            &["bash"],
            &[(r"sh -c $'echo \'|\'\nexit 3 | cat'", Some(3))],
        );
    }

    #[test]
    fn a_started_shells_line_keeps_its_answers_and_its_placeholder() {
        let lines = [
            ("sh -c 'false && grep a' | cat", Some(1)),
            ("echo a | sh -c 'grep b' | cat", None),
            ("timeout 0.1 sh -c 'cd /; sleep 1' | cat", None),
            ("echo 7 | xargs -I X sh -c 'echo X | cat' 2>&1", None),
            ("echo 7 | xargs -rIi sh -c 'echo i | cat' 2>&1", None),
        ];
        check(&["sh", "bash"], &lines);
    }

    #[test]
    fn a_line_that_reads_pipestatus_is_watched_and_reads_the_same() {
        let lines = [
            ("exit 3 | cat; echo ${PIPESTATUS[@]}", Some(3)),
            ("true | false; echo ${PIPESTATUS[@]} | cat", None),
            ("set -e; sh -c 'exit 3' $PIPESTATUS | cat", Some(3)),
            (
                "set -e; { : | :; echo ${PIPESTATUS[@]}; false; :; } | cat",
                Some(1),
            ),
            (
                ": | false; if ((PIPESTATUS[1])); then echo $?; fi | cat",
                None,
            ),
            (
                "f() { echo $? ${PIPESTATUS[@]}; }; : | false; f | cat",
                None,
            ),
        ];
        check(&["bash"], &lines);
        let reads_input = "echo a ${PIPESTATUS:+} | (cat; exit 3) 2>&1 | cat";
        let lines = [
            (reads_input, Some(3)),
            ("yes ${PIPESTATUS:+} | cat | head -1", None),
        ];
        check(&["sh", "bash"], &lines);
    }

    #[test]
    fn a_line_without_a_pipeline_stays_as_it_is() {
        for line in [
            "a || b '|' >| c",
            "[[ a =~ ^(a|b)$ ]]",
            "(( x = 1 | 2 ))",
            r"echo $'it\'s | x'",
            "case a in a) ;& b|c) ;; esac",
            "ls @(a|b)",
            "sh -c a 'b | c'",
            r#"sh -c "a \| b '|'""#,
        ] {
            assert_eq!(trapped(line), None, "{line}");
        }
    }
}
