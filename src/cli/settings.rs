//! Finds the value of each option: from the flag, otherwise from its `KAGERO_*` variable, otherwise from the YAML file
//! of `--config`.
//!
//! The keys of the file are the names of the flags. The file's values are appended to the command line as flags, and
//! the command line is parsed again. So a value in the file is checked by the same parser as the flag, and the code
//! needs no separate list of the file's keys.

use std::any::TypeId;
use std::ffi::OsString;
use std::path::Path;

#[cfg(target_os = "linux")]
use clap::FromArgMatches;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory};
use kagero_client::output::print_stderr;
use kagero_client::text_file;
use kagero_resource::schema::document::DocumentError;
use kagero_resource::schema::document::yaml::{self, Scalars};
use serde_json::{Map, Value};

use super::invocation::Invocation;
#[cfg(target_os = "linux")]
use super::run::RunArgs;

/// Why the settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// An error from clap, or the text of `--help`.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    /// The file cannot be read.
    #[error("--config {path}: {error}")]
    Read {
        /// The file.
        path: String,
        /// The reason.
        error: std::io::Error,
    },
    /// The file is not YAML.
    #[error("--config {path}: not valid YAML: {error}")]
    Yaml {
        /// The file.
        path: String,
        /// The reason, with line and column.
        error: DocumentError,
    },
    /// The file is not a mapping, or has an invalid key or value.
    #[error("--config {path}: {problem}")]
    Content {
        /// The file.
        path: String,
        /// What is wrong with the file's content.
        problem: String,
    },
    /// The file has a value that the flag's parser refuses.
    #[error("--config {path}: {error}")]
    Value {
        /// The file.
        path: String,
        /// The parser's error.
        error: clap::Error,
    },
}

/// Parses the command line again with the settings in the file of `--config`, if `matches` name one.
pub(super) fn with_file(
    arguments: Vec<OsString>,
    matches: ArgMatches,
) -> Result<ArgMatches, SettingsError> {
    let Some((name, subcommand_matches)) = matches.subcommand() else {
        return Ok(matches);
    };
    let Ok(Some(path)) = subcommand_matches.try_get_one::<std::path::PathBuf>("config") else {
        return Ok(matches);
    };
    let root_command = Invocation::command();
    // `doctor` must refuse the same files as the node.
    let name = if name == "doctor" { "run" } else { name };
    let command = root_command
        .find_subcommand(name)
        .expect("clap only matches subcommands that exist");
    let file_arguments = arguments_from_file(path, command, subcommand_matches)?;
    let path = path.display().to_string();
    let merged_matches =
        Invocation::command().try_get_matches_from(arguments.into_iter().chain(file_arguments));
    merged_matches.map_err(|error| SettingsError::Value { path, error })
}

/// Parses the flags and the file's content of a node that runs elsewhere, so without this process's variables.
#[cfg(target_os = "linux")]
pub(super) fn parse_node(flags: &[&str], file: &Map<String, Value>) -> Result<RunArgs, String> {
    let command = <RunArgs as clap::Args>::augment_args(Command::new("run").no_binary_name(true));
    let command = command.mut_args(|flag| flag.env(None));
    let mut arguments: Vec<String> = flags.iter().map(ToString::to_string).collect();
    for (key, value) in file {
        let unknown = || format!("unknown setting `{key}`: see `kagero run --help`");
        let flag = find_flag(&command, key).ok_or_else(unknown)?;
        arguments.extend(to_argument(key, value, flag)?);
    }
    let matches = command.try_get_matches_from(arguments);
    let parsed = matches.and_then(|matches| RunArgs::from_arg_matches(&matches));
    parsed.map_err(|error| {
        let text = error.to_string();
        let cause = text.split("\n\n").next().unwrap_or_default();
        cause.trim_start_matches("error: ").to_owned()
    })
}

/// Converts the file's settings to arguments. Skips the settings that the command line or the environment already sets.
fn arguments_from_file(
    path: &Path,
    command: &Command,
    matches_without_file: &ArgMatches,
) -> Result<Vec<OsString>, SettingsError> {
    let path_text = path.display().to_string();
    let content_error = |problem: String| SettingsError::Content {
        path: path_text.clone(),
        problem,
    };
    let text = text_file::read(path).map_err(|error| SettingsError::Read {
        path: path_text.clone(),
        error,
    })?;
    // Each value is text for the flag's parser, so the label `1.10` and the name `no` stay as they are written.
    let file = yaml::file(&text, Scalars::Text).map_err(|error| SettingsError::Yaml {
        path: path_text.clone(),
        error,
    })?;
    if let Some(duplicate) = file.duplicate_lines.first() {
        return Err(content_error(format!("{duplicate}; keep one of them")));
    }
    let file = match file.value {
        Value::Null => Map::new(),
        Value::Object(file) => file,
        _ => return Err(content_error("expected a mapping of settings".into())),
    };
    let mut arguments = Vec::new();
    for (key, value) in &file {
        let argument = find_flag(command, key).ok_or_else(|| {
            content_error(format!(
                "unknown setting `{key}`; {}",
                describe_known_settings(command)
            ))
        })?;
        let source = matches_without_file.value_source(argument.get_id().as_str());
        if matches!(
            source,
            Some(ValueSource::CommandLine | ValueSource::EnvVariable)
        ) {
            continue;
        }
        if value.is_null() {
            print_stderr(format_args!(
                "warning: --config {path_text}: `{key}` is empty, so its default applies"
            ));
            continue;
        }
        let flag = to_argument(key, value, argument).map_err(content_error)?;
        arguments.extend(flag.map(OsString::from));
    }
    Ok(arguments)
}

/// Finds the flag for a key of the file. `None` if there is no such flag, or if the file may not set the flag.
fn find_flag<'a>(command: &'a Command, key: &str) -> Option<&'a clap::Arg> {
    let has_this_name = |argument: &&clap::Arg| argument.get_long() == Some(key);
    let argument = command.get_arguments().find(has_this_name)?;
    (!["config", "help", "version"].contains(&key)).then_some(argument)
}

fn describe_known_settings(command: &Command) -> String {
    let visible_arguments = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set());
    let names = visible_arguments.filter_map(clap::Arg::get_long);
    let names: Vec<_> = names
        .filter(|name| find_flag(command, name).is_some())
        .collect();
    format!("known: {}", names.join(", "))
}

/// Converts `key: value` to `--key=value`. A list becomes `a,b`, and a mapping becomes `a=1,b=2`. A flag that takes no
/// value (a *switch*) becomes `--key` for `true`, and `None` for `false`.
fn to_argument(key: &str, value: &Value, flag: &clap::Arg) -> Result<Option<String>, String> {
    let invalid = |expected: &str| Err(format!("`{key}`: expected {expected}"));
    let takes_value = flag.get_action().takes_values();
    if !takes_value || flag.get_value_parser().type_id() == TypeId::of::<bool>() {
        return match value.as_str().and_then(yaml::boolean) {
            Some(is_on) if takes_value => Ok(Some(format!("--{key}={is_on}"))),
            Some(is_on) => Ok(is_on.then(|| format!("--{key}"))),
            None => invalid("true or false"),
        };
    }
    let text = match value {
        Value::Array(items) => {
            let items: Option<Vec<_>> = items.iter().map(scalar_text).collect();
            items.map(|items| items.join(","))
        }
        Value::Object(pairs) => {
            let pair =
                |(key, value): (&String, &Value)| Some(format!("{key}={}", scalar_text(value)?));
            let pairs: Option<Vec<_>> = pairs.iter().map(pair).collect();
            pairs.map(|pairs| pairs.join(","))
        }
        single_value => scalar_text(single_value),
    };
    match text {
        Some(text) => Ok(Some(format!("--{key}={text}"))),
        None => invalid("a text or a number, or a list or a mapping of these"),
    }
}

fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Null => Some(String::new()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::cli::invocation::parse;
    use crate::cli::run::RunArgs;

    fn parse_run(file: &str, flags: &[&str]) -> Result<RunArgs, SettingsError> {
        let mut config = tempfile::NamedTempFile::new().unwrap();
        config.write_all(file.as_bytes()).unwrap();
        let mut arguments: Vec<OsString> = ["kagero", "run", "--config"].map(Into::into).into();
        arguments.push(config.path().into());
        arguments.extend(flags.iter().map(Into::into));
        match parse(arguments)? {
            Invocation::Run(run) => Ok(*run),
            other => panic!("expected the `run` command, got {other:?}"),
        }
    }

    #[test]
    fn the_file_sets_options_that_no_flag_sets() {
        let file = "name: from-file\nvoters: 5\nseeds: [a:1, b:2]\nnode-labels: {zone: z1, disk: none}\ninit: true\n";
        let run = parse_run(file, &["--name", "from-flag"]).unwrap();
        assert_eq!(run.name.as_deref(), Some("from-flag"));
        assert_eq!(run.voters, 5);
        assert_eq!(run.seeds, ["a:1", "b:2"]);
        assert_eq!(run.labels()["disk"], "none");
        assert!(run.init);
    }

    #[test]
    fn the_file_is_read_as_people_write_it() {
        let file = "\u{feff}---\r\nname: no\r\nvoters:\r\ninit: yes\r\nlocal-snapshots: Off\r\nnode-labels: {a: 1.10, b: , c: True}\r\n---\r\n";
        let run = parse_run(file, &[]).unwrap();
        assert_eq!(
            (run.name.as_deref(), run.voters, run.init),
            (Some("no"), 3, true)
        );
        let labels = run.labels();
        assert_eq!(
            [&labels["a"], &labels["b"], &labels["c"]],
            ["1.10", "", "True"]
        );
        let error = parse_run("name: a\nname: b\n", &[])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(r#"line 2: key "name" already set"#),
            "{error}"
        );
    }

    #[test]
    fn an_empty_file_changes_nothing() {
        assert_eq!(parse_run("# nothing yet\n", &[]).unwrap().voters, 3);
    }

    #[test]
    fn the_error_for_a_bad_value_names_the_file_the_flag_and_the_value() {
        let error = parse_run("voters: 2\n", &[]).unwrap_err().to_string();
        for part in ["--config", "--voters", "'2'", "1, 3 or 5"] {
            assert!(error.contains(part), "{part} is missing in: {error}");
        }
    }

    #[test]
    fn the_error_for_an_unknown_setting_lists_the_known_settings() {
        let error = parse_run("voter_count: 3\n", &[]).unwrap_err().to_string();
        assert!(error.contains("unknown setting `voter_count`"), "{error}");
        assert!(error.contains("voters"), "{error}");
        for hidden_setting in ["config, ", "machine-id,", "boot-id", "die-with-parent"] {
            assert!(!error.contains(hidden_setting), "{error}");
        }
    }

    #[test]
    fn a_switch_must_be_a_boolean_and_a_value_must_not_be_nested() {
        let error = parse_run("init: maybe\n", &[]).unwrap_err().to_string();
        assert!(error.contains("`init`: expected true or false"), "{error}");
        let error = parse_run("name: {a: [b]}\n", &[]).unwrap_err().to_string();
        assert!(error.contains("`name`: expected"), "{error}");
    }

    #[test]
    fn the_error_for_a_missing_file_names_the_file() {
        let arguments = ["kagero", "run", "--config", "/nowhere/kagero.yaml"];
        let error = parse(arguments.map(Into::into).into()).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("/nowhere/kagero.yaml"), "{error}");
    }

    const SAMPLE_CONFIG: &str = include_str!("../../deploy/config.yaml");

    /// The sample file with all its settings uncommented.
    fn uncommented_sample() -> String {
        let uncomment = |line: &str| match line.strip_prefix('#') {
            Some(setting) if setting.starts_with(|c: char| c.is_ascii_lowercase()) => {
                setting.to_owned()
            }
            _ => line.to_owned(),
        };
        SAMPLE_CONFIG
            .lines()
            .map(uncomment)
            .collect::<Vec<_>>()
            .join("\n")
    }

    #[test]
    fn the_sample_has_every_setting_and_still_parses_when_uncommented() {
        parse_run(SAMPLE_CONFIG, &[]).unwrap();
        parse_run(&uncommented_sample(), &[]).unwrap();
        let root_command = Invocation::command();
        let command = root_command.find_subcommand("run").unwrap();
        let visible_arguments = command
            .get_arguments()
            .filter(|argument| !argument.is_hide_set());
        let names = visible_arguments
            .filter_map(|argument| find_flag(command, argument.get_long()?)?.get_long());
        let file = yaml::file(&uncommented_sample(), Scalars::Text)
            .unwrap()
            .value;
        for name in names {
            assert!(
                file.get(name).is_some(),
                "deploy/config.yaml lacks `{name}`"
            );
        }
    }

    #[test]
    fn the_sample_shows_the_defaults() {
        let root_command = Invocation::command();
        let command = root_command.find_subcommand("run").unwrap();
        let file = yaml::file(&uncommented_sample(), Scalars::Text)
            .unwrap()
            .value;
        for (key, value) in file.as_object().unwrap() {
            let argument = find_flag(command, key).unwrap();
            let first_item = value.as_array().and_then(|items| items.first());
            let sample_value = scalar_text(first_item.unwrap_or(value));
            let default = argument
                .get_default_values()
                .first()
                .map(|value| value.to_str().unwrap());
            if argument.get_action().takes_values() && default.is_some() {
                assert_eq!(sample_value.as_deref(), default, "{key:?}");
            }
        }
    }
}
