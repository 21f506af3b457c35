//! Notices a command that fails before a `|`, as the solver does in `./solve | ./judge`.
//!
//! The shell reports only a pipeline's last exit code. Not every `sh` has `pipefail`, and that option also fails a writer
//! whose reader has had enough. So each such command gets a trap, which notes its exit code in a file. A group such as
//! `{ ./solve; echo; }` also reports only its last exit code, so each command in it notes its own. So does each
//! command in `$(…)` and `<(…)`, whose output goes through a pipe too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use anyhow::ensure;

use crate::bundle::Words;
use crate::shell::{self, Place, Script, Span};

/// Names the file for the exit codes.
pub const VARIABLE: &str = "KAGERO_PIPE_CODES";
/// The exit code after SIGPIPE.
const READER_LEFT: i32 = 141;
/// Inside `$(…)`, bash 5.2 loses the first `;` after a here-document. These two commands mean the same without it.
const SAVE_CODE: &str = "kagero_code=$? kagero_last=${_-}; kagero_code=$kagero_code";
/// Sets `$?` and `$_` without ending a shell that has `set -e`.
const RESTORE_CODE: &str = r#"[ $kagero_code = 0 ] || (exit $kagero_code) && : "$kagero_last""#;
/// Exit codes that are no failure: nothing has matched, files differ, the time is up, or the line has ended its job.
const ANSWERS: [(&str, i32); 7] = [
    ("grep", 1),
    ("egrep", 1),
    ("fgrep", 1),
    ("diff", 1),
    ("cmp", 1),
    ("timeout", 124),
    ("wait", 143),
];

/// These commands fail in order to answer a question.
const QUESTIONS: [&str; 10] = [
    "[", "test", "read", "let", "expr", "getopts", "kill", "pgrep", "type", "which",
];

/// Refuses a line with a pipe that [`trapped`] cannot watch. `variables` are those that the run sets.
pub fn check(line: &str, variables: &BTreeMap<String, String>) -> anyhow::Result<()> {
    let script = Script::read(line);
    for (place, text) in edits(line, &script) {
        for mark in &place.placeholders {
            ensure!(
                !text.contains(mark),
                "with `xargs -I {mark}`, a crash before a `|` would go unnoticed: choose a placeholder such as % or @"
            );
        }
    }
    let is_in_variable = variables.values().any(|it| shell::may_be_pipeline(it));
    ensure!(
        !(script.has_unread && (script.has_quoted_pipeline || is_in_variable)),
        "a crash before a `|` would go unnoticed, because the pipeline is for another shell than sh or bash, or reaches \
         it only while the case runs: write the pipeline directly into the line, or start that shell as `bash -o pipefail`"
    );
    Ok(())
}

/// The line with the traps, or `None` if it has no pipeline.
pub fn trapped(line: &str) -> Option<String> {
    let script = Script::read(line);
    let edits = edits(line, &script);
    let mut text = (!edits.is_empty()).then(|| line.to_owned())?;
    for (place, insertion) in edits.into_iter().rev() {
        text.insert_str(place.at, &insertion);
    }
    Some(text)
}

/// What to insert where, in the line's order.
fn edits<'a>(line: &str, script: &'a Script) -> Vec<(&'a Place, String)> {
    let mut edits = Vec::new();
    for Span { start, end, words } in &script.writers {
        let traps = traps(&note(words, script));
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
        edits.push((start, start.spell(format!("{{ {open}"))));
        edits.push((end, end.spell(format!("{close}; }} "))));
    }
    for Span { start, end, words } in script.piped_steps() {
        if may_crash(words) {
            let close = format!(
                "; {SAVE_CODE}; {}; {RESTORE_CODE}; }} ",
                note(words, script)
            );
            edits.push((start, start.spell("{ ".to_owned())));
            edits.push((end, end.spell(close)));
        }
    }
    edits.sort_by_key(|(place, _)| place.at);
    edits
}

/// Whether this command's own exit code says that it has failed. Those of compound commands and assignments come from
/// the commands in them.
fn may_crash(command: &[String]) -> bool {
    let mut words = command.iter().skip_while(|word| shell::is_assignment(word));
    match words.next().map(String::as_str) {
        Some("command") => !words.any(|word| word == "-v"),
        program => program.is_some_and(|it| !QUESTIONS.contains(&it)),
    }
}

/// Sets the traps for a writer. It leaves `$?` as it was.
fn traps(note: &str) -> String {
    [
        SAVE_CODE.to_owned(),
        // SIGPIPE may hit the shell while it reports a crash, as in `./solve 2>&1 | ./judge`.
        format!("trap 'exit $(($? > 128 ? $? : {READER_LEFT}))' PIPE"),
        format!("trap 'kagero_code=$?; {note}' EXIT"),
        RESTORE_CODE.to_owned(),
    ]
    .join("; ")
}

/// Notes the saved exit code, if it is a failure of this command.
fn note(command: &[String], script: &Script) -> String {
    // The exit code of a line with several commands may be that of any of them.
    let has_several = |at: &usize| {
        shell::line_follows(&command[..*at]) && Script::read(&command[*at]).commands.len() > 1
    };
    let end = (0..command.len()).find(has_several);
    let mut words = Words::default();
    words.add_command(&command[..end.unwrap_or(command.len())]);
    // A group or a function has the exit code of its last command, which knows best whether that is an answer.
    let is_group = command
        .first()
        .is_none_or(|name| script.functions.contains(name));
    let runs = |name: &str| {
        let mut programs = words.programs.iter().chain(command.first());
        is_group && !script.may_end_early || programs.any(|path| Path::new(path).ends_with(name))
    };
    let answers = ANSWERS.into_iter().filter(|(name, _)| runs(name));
    let harmless = BTreeSet::from_iter(answers.map(|(_, code)| code).chain([0, READER_LEFT]));
    let harmless = String::from_iter(
        harmless
            .iter()
            .map(|code| format!("[ $kagero_code = {code} ] || ")),
    );
    // Without the file, as after `env -i`, the shell itself must fail.
    let write = format!(
        r#"{{ echo $kagero_code >>"${VARIABLE}"; }} 2>&- || {{ echo "exit code $kagero_code before a pipe" >&2; kill -USR1 $$; }}"#
    );
    harmless + &write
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
    fn expect(shells: &[&str], lines: &[(&str, Option<i32>)]) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("codes");
        for (line, expected) in lines.iter().copied() {
            check(line, &BTreeMap::new()).expect(line);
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
        expect(&["sh", "bash"], &lines);
    }

    #[test]
    fn a_failure_is_noticed_inside_a_writer_that_ends_well() {
        let failing = [
            "{ CRASH; echo $?; } | cat",
            "(CRASH # a comment\necho done) | cat",
            "for i in 1 2; do CRASH; echo $i; done | cat",
            "if true; then CRASH; echo; else :; fi | cat",
            "if false; then :; elif true; then CRASH; echo; fi | cat",
            "case a in a) CRASH;; esac | cat",
            "{ CRASH && echo a; echo b; } | cat",
            "{ false || CRASH; echo b; } | cat",
            "{ CRASH; false || true; } | cat",
            "{ [ -d / ] &&\nCRASH; echo b; } | cat",
            "{ echo a | CRASH; echo b; } | cat",
            "{ CRASH & wait; } | cat",
            "{ a=$(CRASH); echo $a; } | cat",
            "echo $(CRASH 2>/dev/null) | cat",
            "echo Score = $(CRASH) || exit 1",
            "if [ \"$(CRASH)\" = 1 ]; then echo; fi",
            "{ CRASH; echo; } | cat || exit 1",
            "{ CRASH & wait $!; echo; } | cat",
            "{ CRASH & wait; echo skill; } | cat",
            "cat <<E\n`CRASH`\nE",
            "echo \"`CRASH`\" | cat",
            "cat <<E | cat\n$(CRASH)\nE",
            "f() { CRASH; echo; }; f | cat",
            "f()\n{ CRASH; echo; }; g() { f; echo; }; { g; echo; } | cat",
            "sh -c \"CRASH; echo done\" | cat",
            "{ CRASH <<E\na\nE\necho; } | cat",
            "a=$({ CRASH <<E\na\nE\necho $?; } | cat); echo $a",
            "set -e; { CRASH; echo no; } | cat",
            "trap \"CRASH | cat\" EXIT",
            "trap -- \"{ CRASH; echo; } | cat\" EXIT; exit 4",
        ];
        let failing = failing.map(|line| line.replace("CRASH", "sh -c 'exit 3'"));
        expect(
            &["sh", "bash"],
            &failing.each_ref().map(|line| (&**line, Some(3))),
        );
        let healthy = [
            "{ cd /; a=1; echo $a $PWD; } | cat",
            "{ false && true || true; echo; } | cat",
            "{ { false; true; } || true; ! false; echo; } | cat",
            "if false; then :; elif false; true; then :; fi | cat",
            "until false; do break; done | cat",
            "echo a | while read a; do [ $a = b ] && continue; echo $a; done | cat",
            "{ n=$(grep -c a /dev/null); command -v no-such-program; echo $n; } | cat",
            "{ yes; yes; } | head -1",
            "{ rm none 2>/dev/null; echo $(cat none 2>/dev/null); } | cat; echo $(:)",
            "(cd /; timeout 0.1 sleep 9) | cat",
            "for f in / /none; do [ -d $f ] && echo $f; done | cat",
            "f() { grep -c a /dev/null; }; echo $(f); f | cat",
            "{ sleep 9 & kill $!; wait $!; echo; } 2>/dev/null | cat",
            "f() { false; echo; }; f; echo | cat",
            "a=$(false) || a=$(echo b); echo $a",
            "false; echo a | { false; cat; }",
            "{ cat <<E; echo b; } | cat\na\nE",
            "echo $(cat <<E\na\nE\n) | cat",
        ];
        expect(&["sh", "bash"], &healthy.map(|line| (line, None)));
        expect(&["bash"], &[("{ : /; cd $_; pwd; } | cat", None)]);
        let ending_early = [
            "{ false || exit 1; } | cat",
            "f() { false || return 1; }; f | cat",
            "set -eu; { false; [ a ]; } | cat",
            "sh -ec '{ false; [ a ]; } | cat'",
        ];
        expect(&["sh", "bash"], &ending_early.map(|line| (line, Some(1))));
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
            "cat <(sh -c 'exit 3') <<<$(</dev/null)",
            "time { exit 3; } |& cat >/dev/null",
            "exit 3 &>/dev/null <<<a | cat",
        ];
        expect(&["bash"], &lines.map(|line| (line, Some(3))));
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
            "A=1 command eval 'exit 3 | cat'",
        ];
        expect(&["sh", "bash"], &lines.map(|line| (line, Some(3))));
        expect(
            &["sh", "bash"],
            &[("sh -c 'yes | grep -v n | head -1'", None)],
        );
        expect(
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
            ("echo 7 | xargs -I FILE sh -c 'echo FILE | cat'", None),
            ("echo 7 | xargs -I X sh -c 'echo X'", None),
            ("env -i sh -c 'echo a | cat'", None),
            ("A='echo a'; sh -c \"$A\" | cat", None),
            ("A='set -o pipefail; : | :'; bash -c \"$A\" | cat", None),
        ];
        expect(&["sh", "bash"], &lines);
        let timed = "{ time -p echo a |& cat; } 2>/dev/null";
        expect(&["bash"], &[(timed, None)]);
    }

    #[test]
    fn a_shell_that_has_lost_the_file_fails_with_its_writer() {
        for shell in ["sh", "bash"] {
            let line = trapped(&format!("env -i {shell} -c 'exit 3 | cat'")).unwrap();
            let output = Command::new(shell).args(["-c", &line]).output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success(), "{said}");
            assert!(said.contains("exit code 3 before a pipe"), "{said}");
        }
    }

    #[test]
    fn a_bar_that_hides_no_crash_is_accepted() {
        for line in [
            r#"bash -c "./solve $KAGERO_CASE" | grep -E 'Score|Time'"#,
            r#"eval "$(opam env)"; ./solve | awk '$1 == 1 || $2 == 2'"#,
            r#"trap "rm -r $d" EXIT; ./solve | cut -d '|' -f1"#,
            "echo './solve | ./judge' >&2; ./solve | ./judge",
            "bash run.sh -s 5 | ./judge 'a|b'",
            r#"./solve | "$PYTHON" -c 'import re; print(re.findall("a|b", input()))'"#,
            "zsh -o pipefail -c './solve | ./judge'",
            r#"A='./solve | ./judge'; bash -o pipefail -c "$A""#,
            "bash -o pipefail <<END\n./solve | ./judge\nEND",
        ] {
            check(line, &BTreeMap::new()).expect(line);
        }
    }

    #[test]
    fn a_pipe_that_cannot_be_watched_is_refused() {
        for line in [
            r#"A='exit 3 | cat'; sh -c "$A""#,
            r#"A='exit 3 | cat'; eval "$A""#,
            r#"sh -c 'A="exit 3 | cat"; eval $A'"#,
            "eval exit 3 '|' cat",
            "${SHELL} -c 'exit 3 | cat'",
            "/bin/zsh -ec 'exit 3 | cat'",
            "flock lock -c 'exit 3 | cat'",
            r#"set -o pipefail; A='exit 3 | cat'; $SHELL -c "$A""#,
            "sh <<END\nexit 3 | cat\nEND",
            r#"env -S "sh -c 'exit 3 | cat'""#,
            r#"env -S"sh -c 'exit 3 | cat'""#,
            r#"env --split-string="sh -c 'exit 3 | cat'""#,
            "hyperfine './solve | ./judge'",
            "bash -s a <<<'exit 3 | cat'",
            "echo 'exit 3 | cat' | sh -e",
            "echo 'exit 3 | cat' | xargs -0 sh -c",
        ] {
            let refusal = check(line, &BTreeMap::new()).expect_err(line).to_string();
            assert!(refusal.contains("bash -o pipefail"), "{line}: {refusal}");
        }
        let variables = [("A".to_owned(), "exit 3 | cat".to_owned())].into();
        for (line, expected) in [
            ("eval $A", "bash -o pipefail"),
            ("ls | xargs -rIi sh -c 'cat i | wc'", "xargs -I i"),
            ("xargs -I X sh -c 'cat X | wc'", "xargs -I X"),
        ] {
            let refusal = check(line, &variables).expect_err(line).to_string();
            assert!(refusal.contains(expected), "{line}: {refusal}");
        }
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
        expect(&["bash"], &lines);
        let reads_input = "echo a ${PIPESTATUS:+} | (cat; exit 3) 2>&1 | cat";
        let lines = [
            (reads_input, Some(3)),
            ("yes ${PIPESTATUS:+} | cat | head -1", None),
        ];
        expect(&["sh", "bash"], &lines);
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
