//! Generates the reference pages from the program's help texts and constants, and checks that they are current.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

use kagero::resource::validate::ingress::served::{Dialect, NGINX, TRAEFIK_SERVICE};
use kagero::resource::validate::ingress::syntax::VARIABLES;
use kagero_settings::{Group, Row, Scope, TABLE};

const COMMANDS_PAGE: &str = "deploy/docs/reference/commands.md";
const SETTINGS_PAGE: &str = "deploy/docs/reference/settings.md";
const SAMPLE_CONFIG: &str = "deploy/config.yaml";
const LIMITS_PAGE: &str = "deploy/docs/reference/request-limits.md";
const ANNOTATIONS_PAGE: &str = "deploy/docs/reference/ingress-annotations.md";
/// The pages that are generated, except for their introduction.
pub(super) const PAGES: [&str; 4] = [COMMANDS_PAGE, SETTINGS_PAGE, LIMITS_PAGE, ANNOTATIONS_PAGE];

/// The end of the comment after which a page is generated.
const MARKER: &str = "do not edit -->\n";
/// If this variable is set, the tests rewrite the pages.
const WRITE_VARIABLE: &str = "KAGERO_WRITE_REFERENCE";

/// Asserts that the generated part of a page is `expected`, or rewrites it on request.
fn assert_current(path: &str, expected: &str) {
    let page = fs::read_to_string(path).unwrap();
    let Some((introduction, generated)) = page.split_once(MARKER) else {
        panic!("{path} has no generated part: restore the comment that ends with {MARKER}");
    };
    if std::env::var_os(WRITE_VARIABLE).is_some() {
        fs::write(path, [introduction, MARKER, expected].concat()).unwrap();
        return;
    }
    assert_eq!(
        generated, expected,
        "{path} is outdated: run `{WRITE_VARIABLE}=1 cargo nextest run --test repo manual`"
    );
}

/// A command's flags as a table (flag, default, help), followed by the tables of its subcommands.
fn flag_tables(command: &clap::Command, parent_commands: &str) -> String {
    let about = command.get_about().unwrap();
    let name = format!("{parent_commands} {}", command.get_name());
    let mut text = format!("\n## `{name}`\n\n{about}.\n");
    let is_visible = |arg: &&clap::Arg| !arg.is_hide_set() && arg.get_id() != "help";
    let is_setting = |arg: &&clap::Arg| arg.get_help_heading().is_some_and(is_group);
    let rows = command.get_arguments().filter(is_visible);
    let (settings, flags): (Vec<_>, Vec<_>) = rows.partition(is_setting);
    if let Some(group) = settings.first().and_then(|arg| arg.get_help_heading()) {
        let sentence = if name == "kagero run" {
            "\nEach [setting](settings.md) is a flag. `--config FILE` names a YAML file with them.\n".to_owned()
        } else {
            format!("\nIt also takes the [settings](settings.md) of the group \"{group}\".\n")
        };
        text += &sentence;
    }
    if !flags.is_empty() {
        text += "\n| flag | default | |\n|---|---|---|\n";
    }
    for arg in flags {
        let [name, default, help] = cells(arg);
        writeln!(text, "| `{name}` | {default} | {help} |").unwrap();
    }
    let subcommands = command.get_subcommands();
    for subcommand in subcommands.filter(|subcommand| subcommand.get_name() != "help") {
        text += &flag_tables(subcommand, &name);
    }
    text
}

fn is_group(heading: &str) -> bool {
    TABLE.iter().any(|row| row.group.title() == heading)
}

/// A flag's name with that of its value, its default, and its help.
fn cells(arg: &clap::Arg) -> [String; 3] {
    let join_words = |parts: Vec<String>| parts.join(" ");
    let takes_value = arg.get_action().takes_values();
    let value = arg.get_value_names().filter(|_| takes_value);
    let value = join_words(
        value
            .unwrap_or_default()
            .iter()
            .map(ToString::to_string)
            .collect(),
    );
    let name = arg.get_long().map_or_else(
        || {
            arg.get_short()
                .map_or(value.clone(), |short| format!("-{short} {value}"))
        },
        |long| format!("--{long} {value}"),
    );
    let help = arg.get_help().map_or_default(ToString::to_string);
    // If a default is computed at run time, the help text ends with ` [default: …]`.
    let (help, default_in_help) = help.split_once(" [default: ").unwrap_or((&help, "]"));
    let declared_default = arg.get_default_values().iter();
    let declared_default = join_words(
        declared_default
            .map(|value| value.to_string_lossy().into_owned())
            .collect(),
    );
    let default = if declared_default.is_empty() || !takes_value {
        default_in_help.trim_end_matches(']').to_owned()
    } else {
        format!("`{declared_default}`")
    };
    let values = arg.get_possible_values();
    let values = values
        .iter()
        .filter(|value| !value.is_hide_set() && takes_value);
    let values: Vec<String> = values
        .map(|value| format!("`{}`", value.get_name()))
        .collect();
    let possible_values_text = if values.is_empty() {
        String::new()
    } else {
        format!(": {}", values.join(", "))
    };
    let help = format!("{help}{possible_values_text}");
    [name.trim_end().to_owned(), default, help]
}

fn listed_settings() -> impl Iterator<Item = &'static Row> {
    TABLE.iter().filter(|row| !row.flag().is_hide_set())
}

#[test]
fn the_reference_lists_the_settings() {
    let (mut text, mut group) = (String::new(), None);
    for row in listed_settings() {
        if group.replace(row.group) != Some(row.group) {
            let title = row.group.title();
            write!(
                text,
                "\n## {title}\n\n| setting | default | scope | |\n|---|---|---|---|\n"
            )
            .unwrap();
        }
        let scope = match row.scope {
            Scope::Identity => "identity",
            Scope::Machine => "machine",
            Scope::Node => "node",
            Scope::Cluster => "cluster",
        };
        let marks = [
            (row.needs_secret, ", not for workers"),
            (row.in_tenants.is_none(), ", not for tenants"),
            (row.is_secret, ", secret"),
        ];
        let marks: String = marks.iter().filter(|it| it.0).map(|it| it.1).collect();
        let [name, default, help] = cells(&row.flag());
        let name = name.trim_start_matches("--");
        writeln!(text, "| `{name}` | {default} | {scope}{marks} | {help} |").unwrap();
    }
    assert_current(SETTINGS_PAGE, &text);
}

/// The package's `config.yaml` starts a cluster of one node, once its secret is there.
#[test]
fn the_sample_explains_the_settings_of_a_first_cluster() {
    const LINE_CHARS_MAX: usize = 120;
    let mut text = String::new();
    for row in listed_settings().filter(|row| row.group == Group::First) {
        let mut line = "#".to_owned();
        text += "\n";
        for word in format!("{}.", row.flag().get_help().unwrap()).split(' ') {
            if line.len() + word.len() >= LINE_CHARS_MAX {
                writeln!(text, "{}", std::mem::replace(&mut line, "#".to_owned())).unwrap();
            }
            write!(line, " {word}").unwrap();
        }
        let setting = match row.name {
            "secret" => "secret: /etc/kagero/secret".to_owned(),
            "seeds" => "seeds:\n  - 127.0.0.1:7443".to_owned(),
            "name" => "#name: n1".to_owned(),
            name => format!("#{name}: {}", row.default.unwrap_or("false")),
        };
        writeln!(text, "{line}\n{setting}").unwrap();
    }
    assert_current(SAMPLE_CONFIG, &text);
}

/// The modules give a pool's workers the members' settings, less those that this pattern matches.
#[test]
fn the_cloud_modules_give_workers_no_setting_that_they_refuse() {
    let module = fs::read_to_string("deploy/cloud/common/main.tf").unwrap();
    let (_, pattern) = module.split_once("members_only = \"^(").unwrap();
    let (pattern, _) = pattern.split_once(")$").unwrap();
    for row in TABLE.iter().filter(|row| row.needs_secret) {
        let is_match = |it: &str| {
            it.strip_suffix(".*")
                .map_or(it == row.name, |it| row.name.starts_with(it))
        };
        assert!(
            pattern.split('|').any(is_match),
            "add `{}` to `members_only`",
            row.name
        );
    }
}

#[test]
fn the_reference_lists_the_flags_of_the_program() {
    let mut cli = kagero::cli::Cli::of_program();
    cli.build();
    let expected: String = cli
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && command.get_name() != "help")
        .map(|command| flag_tables(command, "kagero"))
        .collect();
    assert_current(COMMANDS_PAGE, &expected);
}

fn annotations_table(title: &str, dialect: &Dialect) -> String {
    let mut text = format!(
        "\n## {title}\n\nEach name follows `{}`.\n\n",
        dialect.prefix
    );
    text += "| name | value | default | effect |\n|---|---|---|---|\n";
    for served in dialect.annotations {
        let (name, syntax, effect) = (served.name, served.syntax, served.effect);
        let mark = if served.is_vital { " †" } else { "" };
        // With spaces, a long list can be wrapped.
        let default = served.default.replace(", ", ",").replace(',', ", ");
        writeln!(text, "| `{name}`{mark} | {syntax} | {default} | {effect} |").unwrap();
    }
    text
}

#[test]
fn the_reference_lists_the_annotations_of_ingresses() {
    let variables = VARIABLES.join("`, `$");
    let sections = [
        annotations_table("On an Ingress", &NGINX),
        annotations_table(
            "On a Service, unless the Ingress' class is `nginx`",
            &TRAEFIK_SERVICE,
        ),
        format!(
            "\n## Known variables\n\n`${variables}`. In rewrites, redirects and prefixes, `$1` to `$9` are the groups of the path.\n"
        ),
    ];
    assert_current(ANNOTATIONS_PAGE, &sections.concat());
}

/// The value of a sum of products, whose factors are numbers or `known` constants.
fn evaluate(expression: &str, known: &BTreeMap<&str, u64>) -> Option<u64> {
    let mut sum = 0_u64;
    for term in expression.split(" + ") {
        let mut product = 1_u64;
        for factor in term.split(" * ") {
            let number = factor.replace('_', "").parse::<u64>().ok();
            product *= number.or_else(|| known.get(factor).copied())?;
        }
        sum += product;
    }
    Some(sum)
}

/// A table of the public constants in Rust source text, with their values and doc comments.
fn limits_table(source: &str) -> String {
    let mut table = String::from("\n| limit | value | |\n|---|---:|---|\n");
    let mut known = BTreeMap::new();
    let mut comment: Vec<&str> = Vec::new();
    for line in source.lines() {
        if let Some(text) = line.strip_prefix("///") {
            comment.push(text.trim());
            continue;
        }
        if let Some(constant) = line.strip_prefix("pub const ") {
            let parts = constant
                .strip_suffix(';')
                .and_then(|text| text.split_once(": usize = "));
            let evaluated = parts.and_then(|(name, expression)| {
                evaluate(expression, &known).map(|value| (name, value))
            });
            let Some((name, value)) = evaluated else {
                panic!("cannot evaluate `{line}`: write a sum of products on one line");
            };
            known.insert(name, value);
            writeln!(table, "| `{name}` | {value} | {} |", comment.join(" ")).unwrap();
        }
        comment.clear();
    }
    table
}

#[test]
fn the_reference_lists_the_limits_of_requests() {
    let table = limits_table(&fs::read_to_string("src/kubernetes/resource/limits.rs").unwrap());
    let compiled = kagero::resource::limits::HEAD_BYTES_MAX;
    let row = format!("| `HEAD_BYTES_MAX` | {compiled} |");
    assert!(table.contains(&row), "{table}");
    assert_current(LIMITS_PAGE, &table);
}

#[test]
fn limits_are_computed_from_other_limits() {
    let source = "/// Other.\nstruct S;\n/// Two\n/// lines.\npub const A: usize = 1_000;\n\
        /// One.\npub const B: usize = 1 + 2 * A;\n";
    let table = limits_table(source);
    let rows: Vec<&str> = table.lines().skip(3).collect();
    assert_eq!(
        rows,
        ["| `A` | 1000 | Two lines. |", "| `B` | 2001 | One. |"]
    );
}

#[test]
#[should_panic(expected = "cannot evaluate")]
fn a_limit_that_cannot_be_computed_is_not_left_out() {
    limits_table("pub const A: usize = 1 << 20;\n");
}
