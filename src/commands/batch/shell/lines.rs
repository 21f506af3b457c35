//! Which words of a command are a line for a shell, as the last one is in `sh -c './solve | ./judge'`.

use super::{Script, is_assignment};

/// The command after these words runs in the same shell.
const KEEP_SHELL: [&str; 4] = ["command", "builtin", "time", "-p"];
/// These run the line after `-c`, by rules of their own or with the user's shell.
const FOREIGN_SHELLS: [&str; 7] = ["zsh", "ksh", "ash", "fish", "flock", "script", "su"];
/// A `|` in their arguments belongs to a pattern.
const FILTERS: [&str; 6] = ["grep", "egrep", "rg", "sed", "awk", "jq"];
/// The option with which a shell itself reports a crash before a `|`.
const PIPEFAIL: &str = "pipefail";

pub fn is_shell(program: &str) -> bool {
    is_among(program, &["sh", "bash", "dash"])
}

fn is_among(program: &str, names: &[&str]) -> bool {
    let name = program.rsplit('/').next();
    name.is_some_and(|it| names.contains(&it))
}

/// Whether a `|` in the word after these belongs to a pattern.
pub(super) fn pattern_follows(words: &[String]) -> bool {
    words.iter().any(|word| is_among(word, &FILTERS))
}

pub(super) fn prints(words: &[String]) -> bool {
    ["echo", "printf"]
        .iter()
        .any(|it| arguments_of(it, words).is_some())
}

/// Whether this command makes one text of its arguments, which a shell may read.
pub(super) fn joins_words(words: &[String]) -> bool {
    prints(words) || arguments_of("eval", words).is_some()
}

/// The words after `builtin`, if that is the command.
fn arguments_of<'a>(builtin: &str, words: &'a [String]) -> Option<&'a [String]> {
    let is_prefix = |word: &str| is_assignment(word) || KEEP_SHELL.contains(&word);
    let program = words.iter().position(|word| !is_prefix(word))?;
    (words[program] == builtin).then(|| &words[program + 1..])
}

/// Whether this command runs lines that are not written in it, as a shell does that reads its input.
pub(super) fn hides_lines(words: &[String]) -> bool {
    let reads_input = |shell: usize| {
        let is_option = |word: &&String| word.starts_with(['-', '+']) || word.starts_with("/dev/");
        let rest = &words[shell + 1..];
        let options = Vec::from_iter(rest.iter().take_while(is_option));
        options.len() == rest.len() || options.iter().any(|it| *it == "-s")
    };
    let shell = words.iter().rposition(|word| is_shell(word));
    arguments_of("eval", words).is_some_and(|it| it.len() > 1) || shell.is_some_and(reads_input)
}

/// Whether the word after these is a line for a program whose syntax is not that of `sh`, or not known.
pub(super) fn foreign_line_follows(words: &[String]) -> bool {
    let is_foreign = |word: &String| word.starts_with('$') || is_among(word, &FOREIGN_SHELLS);
    let is_option =
        |word: &String| word.starts_with('-') && !word.starts_with("--") && word.ends_with('c');
    words.last().is_some_and(is_option) && words.iter().any(is_foreign)
}

/// Whether a shell that is given this text could hide a crash before a `|`.
pub fn may_be_pipeline(text: &str) -> bool {
    text.contains('|') && !text.contains(PIPEFAIL) && !Script::read(text).writers.is_empty()
}

/// Whether this word is a pipeline whichever program gets it, as it is for `env -S` or `hyperfine`. It starts a local
/// program or a shell, which a pattern such as `a|b` does not.
pub(super) fn is_surely_pipeline(word: &str) -> bool {
    let value = match word.strip_prefix('-') {
        Some(long) if long.starts_with('-') => long.split_once('=').map(|(_, value)| value),
        Some(short) => short.get(1..),
        None => Some(word),
    };
    let writers = value
        .filter(|it| may_be_pipeline(it))
        .map(|it| Script::read(it).writers);
    writers.into_iter().flatten().any(|writer| {
        let is_local = |program: &String| program.starts_with("./") || program.starts_with("../");
        writer.words.first().is_some_and(is_local) || !writer.start.quotes.is_empty()
    })
}

pub(super) fn has_pipefail(words: &[String]) -> bool {
    words.iter().any(|word| word == PIPEFAIL)
}

/// Whether the word after these is a line for the shell, as after `eval`, `trap`, `sh -c` or `timeout 5 bash -o pipefail -ec`.
pub fn line_follows(words: &[String]) -> bool {
    let Some(shell) = words.iter().rposition(|word| is_shell(word)) else {
        let mut arguments = ["eval", "trap"]
            .into_iter()
            .filter_map(|it| arguments_of(it, words));
        return arguments.any(|it| it.is_empty() || it == ["--"]);
    };
    let (mut options, mut takes_line) = (words[shell + 1..].iter(), false);
    while let Some(option) = options.next() {
        let is_short = !option.starts_with("--");
        let lacks_value = is_short && option.ends_with(['o', 'O']) && options.next().is_none();
        if !option.starts_with(['-', '+']) || lacks_value {
            return false;
        }
        takes_line |= is_short && option.contains('c');
    }
    takes_line
}

/// The text that `xargs` replaces in the rest of these words.
pub(super) fn placeholder(words: &[String]) -> Option<String> {
    let mut options = words.iter().skip_while(|word| !word.ends_with("xargs"));
    let attached = options.find_map(|word| {
        let short = || Some(word.strip_prefix('-')?.split_once('I')?.1);
        word.strip_prefix("--replace=").or_else(short)
    })?;
    if attached.is_empty() {
        options.next().cloned()
    } else {
        Some(attached.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_follows_a_shells_options() {
        for (words, expected) in [
            ("sh -c", true),
            ("timeout 5 /bin/bash --norc -o pipefail -ec", true),
            ("bash -c -e", true),
            ("bash -c -o", false),
            ("sh -c line", false),
            ("sh script -c", false),
            ("bash --norc", false),
            ("python3 -c", false),
            ("eval", true),
            ("A=1 command eval", true),
            ("echo eval", false),
            ("trap --", true),
            ("trap line", false),
        ] {
            let words: Vec<_> = words.split(' ').map(str::to_owned).collect();
            assert_eq!(line_follows(&words), expected, "{words:?}");
        }
    }
}
