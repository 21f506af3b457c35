//! Guesses which programs and files a command needs. It knows only the commonest syntax of the shell; `--send` names
//! what it misses.

use std::mem::take;

/// After these words, and their options, comes another command.
const PREFIXES: &str =
    "! { if then else elif while until do exec command time env nice timeout xargs stdbuf";
/// The shell has these commands itself.
const BUILT_IN: &str = "! { } if then else elif fi while until for do done case esac exec command time : . [ [[ break cd \
    continue echo eval exit export false getopts kill local printf pwd read readonly return set shift source test trap true \
    type ulimit umask unset wait";

#[derive(Debug, Default, PartialEq)]
pub struct Words {
    pub programs: Vec<String>,
    /// Any of these may name a file.
    pub arguments: Vec<String>,
    /// The targets of `>`.
    pub outputs: Vec<String>,
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|one| one == word)
}

pub fn is_shell(program: &str) -> bool {
    is_among(
        program.rsplit('/').next().unwrap_or(program),
        "sh bash dash",
    )
}

impl Words {
    /// Adds a simple command.
    pub fn add_command(&mut self, words: &[String]) {
        let mut expects_program = true;
        for (index, word) in words.iter().enumerate() {
            if let [.., shell, flag] = &words[..index]
                && is_shell(shell)
                && flag.starts_with('-')
                && flag.ends_with('c')
            {
                self.add_script(word);
            } else if !expects_program
                || word.contains('=')
                || index > 0 && word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            {
                let value = word.split_once('=').map_or(&**word, |(_, value)| value);
                self.arguments.push(value.to_owned());
            } else {
                expects_program = is_among(word, PREFIXES);
                if !is_among(word, BUILT_IN) && !word.contains(['$', '{', '*']) {
                    self.programs.push(word.clone());
                }
            }
        }
    }

    pub fn add_script(&mut self, script: &str) {
        self.add_until(None, &mut script.chars().chain(['\n']));
    }

    /// Reads commands up to the character that ends a substitution or a subshell.
    fn add_until(&mut self, end: Option<char>, mut text: &mut dyn Iterator<Item = char>) {
        let (mut command, mut word) = (Vec::new(), String::new());
        let (mut quote, mut redirection) = (None, None);
        while let Some(c) = text.next() {
            let is_end = quote.is_none() && Some(c) == end;
            match c {
                _ if quote == Some(c) => quote = None,
                _ if quote == Some('\'') => word.push(c),
                '\\' => word.extend(text.next().filter(|c| *c != '\n')),
                '`' if !is_end => self.add_until(Some('`'), text),
                '(' if quote.is_none() || word.ends_with('$') => self.add_until(Some(')'), text),
                _ if quote.is_some() => word.push(c),
                '\'' | '"' => quote = Some(c),
                '#' if word.is_empty() => {
                    (&mut text).find(|c| *c == '\n');
                    self.add_command(&take(&mut command));
                }
                '&' if redirection.is_some() && word.is_empty() => {}
                ' ' | '\t' | '<' | '>' | '\n' | ';' | '|' | '&' | ')' | '`' => {
                    if !word.is_empty() {
                        match redirection.take() {
                            Some('>') => self.outputs.push(take(&mut word)),
                            Some(_) => self.arguments.push(take(&mut word)),
                            None => command.push(take(&mut word)),
                        }
                    }
                    match c {
                        ' ' | '\t' => {}
                        '<' | '>' => redirection = Some(c),
                        _ => self.add_command(&take(&mut command)),
                    }
                }
                _ => word.push(c),
            }
            if is_end {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_told_from_arguments_and_outputs() {
        for (script, expected) in [
            (
                "tools/gen {}|tools/tester ./solve",
                "tools/gen tools/tester; {} ./solve; ",
            ),
            (
                "A=1 timeout 5 ./a <in >out&&vis out",
                "timeout ./a vis; in 1 5 out; out",
            ),
            ("echo \"Score = $(wc -c)\" >&2", "wc; -c  $; 2"),
            (
                "'./my solver' --in=p.json # sort\ncat",
                "./my solver cat; p.json; ",
            ),
            (
                "bash -ec 'if true; then `which x`; fi'",
                "bash which; -ec x; ",
            ),
        ] {
            let mut words = Words::default();
            words.add_script(script);
            let lists = [words.programs, words.arguments, words.outputs].map(|list| list.join(" "));
            assert_eq!(lists.join("; "), expected, "{script}");
        }
    }
}
