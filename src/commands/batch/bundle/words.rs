//! Guesses which programs and files a command needs. `--send` names what it misses.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use crate::shell::{self, Script};

/// After these words, and their options, comes another command.
const PREFIXES: &str = "exec command time env nice timeout xargs stdbuf";
/// The shell has these commands itself. The first three are the heads that [`shell::Command`] names.
const BUILT_IN: &str = "for case [[ exec command time : . [ break cd continue echo eval exit export false getopts kill local \
    printf pwd read readonly return set shift source test trap true type ulimit umask unset wait";

#[derive(Debug, Default, PartialEq)]
pub struct Words {
    pub programs: Vec<String>,
    /// Any of these may name a file.
    pub arguments: Vec<String>,
    /// The targets of `>`.
    pub outputs: Vec<String>,
    /// The targets of `cd`, in order.
    pub folders: Vec<String>,
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|one| one == word)
}

/// The path without `.` and `..`; `None` if it leads out of the run's directory.
fn resolve(folder: &Path, word: &str) -> Option<PathBuf> {
    let mut path = folder.to_owned();
    for part in Path::new(word).components() {
        match part {
            Component::Normal(name) => path.push(name),
            Component::CurDir => {}
            Component::ParentDir => path.pop().then_some(())?,
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(path)
}

impl Words {
    /// Adds a simple command.
    pub fn add_command(&mut self, words: &[String]) {
        let mut expects_program = true;
        for (index, word) in words.iter().enumerate() {
            if shell::line_follows(&words[..index]) && !word.starts_with(['-', '+']) {
                self.add_script(word);
            } else if !expects_program
                || word.contains('=')
                || index > 0 && word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            {
                let value = word.split_once('=').map_or(&**word, |(_, value)| value);
                self.arguments.push(value.to_owned());
            } else {
                expects_program = is_among(word, PREFIXES);
                if word == "cd" {
                    let target = words[index + 1..].iter().find(|one| !one.starts_with('-'));
                    self.folders.extend(target.cloned());
                }
                if !is_among(word, BUILT_IN) && !word.contains(['$', '{', '*']) {
                    self.programs.push(word.clone());
                }
            }
        }
    }

    /// The paths among the words, as they read after each `cd`. A subshell may have undone the ones before it.
    pub fn after_cd(&self) -> Vec<(PathBuf, Self)> {
        let (mut folders, mut last) = (BTreeSet::new(), PathBuf::new());
        for target in &self.folders {
            folders.extend(resolve(Path::new(""), target));
            last = resolve(&last, target).unwrap_or_default();
            folders.insert(last.clone());
        }
        folders.remove(Path::new(""));
        let seen_from = |folder: PathBuf| {
            let moved = |word: &String| Some(format!("./{}", resolve(&folder, word)?.display()));
            let paths = self.programs.iter().filter(|word| word.contains('/'));
            // A bare `{}` is a seed or the input, and no reason to send the whole folder.
            let may_be_file = |word: &&String| !word.contains("{}") || word.contains('/');
            let words = Self {
                programs: paths.filter_map(moved).collect(),
                arguments: self
                    .arguments
                    .iter()
                    .filter(may_be_file)
                    .filter_map(moved)
                    .collect(),
                outputs: self.outputs.iter().filter_map(moved).collect(),
                folders: Vec::new(),
            };
            (folder, words)
        };
        folders.into_iter().map(seen_from).collect()
    }

    pub fn add_script(&mut self, line: &str) {
        let script = Script::read(line);
        for command in script.commands {
            self.arguments.extend(command.inputs);
            self.outputs.extend(command.outputs);
            self.add_command(&command.words);
        }
        // A shell may read it.
        for document in &script.documents {
            self.add_script(document);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_also_read_from_where_cd_leads() {
        let mut words = Words::default();
        words.add_script("cd tools && ./vis ../in/a ../../b {} >log");
        let [(folder, moved)] = &words.after_cd()[..] else {
            panic!("{words:?}");
        };
        assert_eq!(folder, Path::new("tools"));
        assert_eq!(moved.programs, ["./tools/vis"]);
        assert_eq!(moved.arguments, ["./tools/tools", "./in/a"]);
        assert_eq!(moved.outputs, ["./tools/log"]);
    }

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
