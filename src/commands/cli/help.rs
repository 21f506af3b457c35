//! Sorts the commands in `kagero --help` into groups, which clap cannot.

use std::fmt::Write;

use clap::Command;

/// A command without a group is in the last one.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Begin", &["up", "demo", "dev"]),
    (
        "Run your programs",
        &["compose", "batch", "tenant", "image", "diff", "seal"],
    ),
    (
        "Look after a cluster",
        &[
            "status", "ui", "notify", "backup", "roll", "gate", "evict", "remove", "recover",
        ],
    ),
    ("Give access", &["secret", "kubeconfig", "token", "revoke"]),
    (
        "On a node's machine",
        &["run", "doctor", "reset", "uninstall"],
    ),
    ("Other", &[]),
];

/// The listed commands that other systems lack.
#[cfg(not(target_os = "linux"))]
pub(super) const LINUX_ONLY: [&str; 6] = ["run", "dev", "demo", "doctor", "reset", "uninstall"];

/// Scripts read the commands from `Commands:` to the first empty line, each after two spaces.
pub(super) fn with_groups(program: Command) -> Command {
    let place = |command: &Command| {
        let mut groups = GROUPS.iter().enumerate();
        let found = groups.find_map(|(group, (_, names))| {
            Some((
                group,
                names.iter().position(|name| *name == command.get_name())?,
            ))
        });
        found.unwrap_or((GROUPS.len() - 1, 0))
    };
    let mut commands: Vec<_> = program
        .get_subcommands()
        .filter(|it| !it.is_hide_set())
        .collect();
    commands.sort_by_key(|command| place(command));
    let mut list = String::new();
    for group in commands.chunk_by(|one, other| place(one).0 == place(other).0) {
        writeln!(list, " {}", GROUPS[place(group[0]).0].0).expect("a String takes any text");
        for command in group {
            let about = command.get_about().cloned().unwrap_or_default();
            writeln!(list, "  {:<12}{about}", command.get_name()).expect("a String takes any text");
        }
    }
    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\nCommands:\n{list}  help        Print the help of a command\n\n\
         Options:\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::invocation::Invocation;

    #[test]
    fn the_groups_have_the_same_commands_as_claps_list() {
        let listed = |program: Command| {
            let help = program.term_width(0).render_help().to_string();
            let list = help
                .split_once("Commands:\n")
                .unwrap()
                .1
                .split("\n\n")
                .next()
                .unwrap();
            let rows = list.lines().filter_map(|line| line.strip_prefix("  "));
            let mut names: Vec<_> = rows
                .map(|row| row.split(' ').next().unwrap().to_owned())
                .collect();
            names.sort();
            names
        };
        let names = listed(with_groups(Invocation::command()));
        assert_eq!(names, listed(Invocation::command()));
        for name in GROUPS.iter().flat_map(|(_, names)| *names) {
            assert!(names.iter().any(|it| it == name), "{name}");
        }
    }
}
