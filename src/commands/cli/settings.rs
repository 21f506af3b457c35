//! Finds the value of each option: from the flag, otherwise from its `KAGERO_*` variable, otherwise from the YAML file
//! of `--config`.
//!
//! The keys of the file are the names of the table's rows. The file's values are appended to the command line as flags,
//! and the command line is parsed again. So a value in the file is checked by the same parser as the flag.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
use clap::FromArgMatches;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use kagero_client::output::print_stderr;
use kagero_client::text_file;
use kagero_resource::schema::document::DocumentError;
use kagero_resource::schema::document::yaml::{self, Scalars};
use serde_json::{Map, Value};

#[cfg(target_os = "linux")]
use super::run::Run;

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

/// Parses `arguments` again with the settings in the file of `--config`, if their `matches` name one.
pub(super) fn with_file(
    program: fn() -> Command,
    arguments: Vec<OsString>,
    matches: ArgMatches,
) -> Result<ArgMatches, SettingsError> {
    let Some((_, flags)) = matches.subcommand() else {
        return Ok(matches);
    };
    let Ok(Some(path)) = flags.try_get_one::<PathBuf>("config") else {
        return Ok(matches);
    };
    let from_file = arguments_from_file(path, flags)?;
    let merged = program().try_get_matches_from(arguments.into_iter().chain(from_file));
    let path = path.display().to_string();
    merged.map_err(|error| SettingsError::Value { path, error })
}

/// The settings that a node gets from this command line, which begins with `kagero run`.
#[cfg(target_os = "linux")]
pub(super) fn parse_run(arguments: Vec<OsString>) -> Result<Run, SettingsError> {
    let program = || {
        Command::new("kagero").subcommand(<Run as clap::Args>::augment_args(Command::new("run")))
    };
    let matches = program().try_get_matches_from(&arguments)?;
    let matches = with_file(program, arguments, matches)?;
    let (_, flags) = matches.subcommand().expect("the caller names `run`");
    Ok(Run::from_arg_matches(flags)?)
}

/// Converts the file's settings to arguments. Skips the settings that the command line or the environment already sets.
fn arguments_from_file(
    path: &Path,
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
        let row = kagero_settings::row(key).map_err(|error| content_error(error.to_string()))?;
        let source = matches_without_file.value_source(row.flag().get_id().as_str());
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
        let text = row.text_of(value);
        let text = text.map_err(|error| content_error(error.to_string()))?;
        arguments.extend(row.argument(&text).map(OsString::from));
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn parse_run(file: &str, flags: &[&str]) -> Result<Run, SettingsError> {
        let mut config = tempfile::NamedTempFile::new().unwrap();
        config.write_all(file.as_bytes()).unwrap();
        let mut arguments: Vec<OsString> = ["kagero", "run", "--config"].map(Into::into).into();
        arguments.push(config.path().into());
        arguments.extend(flags.iter().map(Into::into));
        super::parse_run(arguments)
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
    fn the_error_for_an_unknown_setting_says_where_the_known_ones_are() {
        for name in ["voter_count", "config"] {
            let error = parse_run(&format!("{name}: 3\n"), &[])
                .unwrap_err()
                .to_string();
            let expected = format!("unknown setting `{name}`: `kagero run --help` lists them");
            assert!(error.contains(&expected), "{error}");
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
        let error = super::parse_run(arguments.map(Into::into).into()).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("/nowhere/kagero.yaml"), "{error}");
    }

    #[test]
    fn the_sample_parses() {
        let run = parse_run(include_str!("../../../deploy/config.yaml"), &[]).unwrap();
        assert_eq!(run.check(), Ok(()));
    }
}
