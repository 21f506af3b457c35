//! Gives `kagero doctor` the flags, variables and credentials that the systemd unit gives the node.
//!
//! The files are read directly, because systemd may not run yet, or not have loaded the unit.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use clap::Args;
use clap::parser::ValueSource;
use kagero_client::keys_file;

use super::files::{self, SYSTEMD_ROOTS, assignment};
use crate::cli::run::Run;

const UNIT: &str = "systemd/system/kagero.service";
const CONFIG_FILE: &str = "/etc/kagero/config.yaml";

/// Replaces this process by one that also has the service's settings, as variables: the libraries for object stores
/// and proxies read the environment themselves. The user's own flags and `KAGERO_*` variables take precedence.
///
/// Returns if nothing is installed, or if `config` is another file than the service's.
pub(super) fn adopt_settings(arguments: &[OsString], config: Option<&Path>) -> anyhow::Result<()> {
    let unit = read_unit()?;
    if config.is_some_and(|config| !names_file(&unit, config)) {
        return Ok(());
    }
    let mut variables = variables_of(&unit)?;
    if let Some(file) = variables.get("KAGERO_CONFIG")
        && matches!(Path::new(file).try_exists(), Ok(false))
    {
        return Ok(());
    }
    variables.retain(|name, _| !name.starts_with("KAGERO_") || env::var_os(name).is_none());
    let mut command = Command::new(env::current_exe()?);
    command
        .args(["doctor", "--ignore-service"])
        .args(&arguments[2..]);
    Err(command.envs(variables).exec()).context("starting again with the service's settings")
}

fn names_file(unit: &str, file: &Path) -> bool {
    let command = values(unit, "ExecStart").join(" ");
    let mut paths = command
        .split([' ', '=', '"'])
        .flat_map(std::fs::canonicalize);
    file.canonicalize()
        .is_ok_and(|file| paths.any(|path| path == file))
}

/// The unit with its drop-ins. Without a unit, the places of `install.sh` count.
fn read_unit() -> anyhow::Result<String> {
    let read = |root| files::read(Path::new(root).join(UNIT)).transpose();
    let unit = SYSTEMD_ROOTS.into_iter().find_map(read).transpose()?;
    let mut text = unit.unwrap_or_else(|| {
        format!(
            "ExecStart=kagero run --config {CONFIG_FILE}\nEnvironmentFile=-/etc/kagero/environment"
        )
    });
    for file in files::drop_ins(&SYSTEMD_ROOTS, &format!("{UNIT}.d"))? {
        text.push('\n');
        text.extend(files::read(file)?);
    }
    Ok(text.replace("\\\n", " "))
}

/// The values of a key. An empty value discards the earlier ones.
fn values<'a>(unit: &'a str, key: &str) -> Vec<&'a str> {
    let all = unit
        .lines()
        .rev()
        .filter_map(assignment)
        .filter(|(name, _)| *name == key);
    let mut values: Vec<_> = all
        .map(|(_, value)| value)
        .take_while(|value| !value.is_empty())
        .collect();
    values.reverse();
    values
}

fn variables_of(unit: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let assignments = values(unit, "Environment").into_iter().flat_map(words);
    let pair = |word: String| assignment(&word).map(|(name, it)| (name.to_owned(), it.to_owned()));
    let mut variables: BTreeMap<_, _> = assignments.filter_map(pair).collect();
    for file in values(unit, "EnvironmentFile") {
        let text = files::read(file.trim_start_matches('-'))?;
        anyhow::ensure!(
            text.is_some() || file.starts_with('-'),
            "the unit needs {file}, which is missing"
        );
        variables.extend(keys_file::of_service(&text.unwrap_or_default()));
    }
    let mut command = values(unit, "ExecStart")
        .join(" ")
        .replace("%H", &crate::cli::machine::host_name());
    for (name, value) in &variables {
        command = command.replace(&format!("${{{name}}}"), value);
    }
    for (name, file) in values(unit, "LoadCredential")
        .iter()
        .filter_map(|value| value.split_once(':'))
    {
        command = command.replace(&format!("%d/{name}"), file);
        if let Some(kind @ ("secret" | "token")) = name.strip_prefix("kagero-") {
            let variable = format!("KAGERO_{}", kind.to_uppercase());
            variables.entry(variable).or_insert_with(|| file.to_owned());
        }
    }
    let expand = |word: String| match word.strip_prefix('$') {
        Some(name) => words(variables.get(name).map_or("", String::as_str)),
        None => vec![word],
    };
    let command = words(&command).into_iter().flat_map(expand);
    let flags = flags_as_variables(command.skip_while(|word| word != "run").collect());
    variables.extend(flags.context("ExecStart of kagero.service")?);
    Ok(variables)
}

/// The variables that have the same effect as the flags of `command`, which begins with `run`.
fn flags_as_variables(command: Vec<String>) -> anyhow::Result<Vec<(String, String)>> {
    let run = Run::augment_args(clap::Command::new("run"));
    let matches = run.clone().try_get_matches_from(command)?;
    let variable = |flag: &clap::Arg| {
        let id = flag.get_id().as_str();
        let values: Vec<_> = matches
            .get_raw(id)?
            .map(|value| value.to_string_lossy())
            .collect();
        let name = flag.get_env()?.to_str()?;
        (matches.value_source(id)? == ValueSource::CommandLine)
            .then(|| (name.to_owned(), values.join(",")))
    };
    Ok(run.get_arguments().filter_map(variable).collect())
}

/// Splits at spaces outside of quotes, and removes the quotes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match (character, quote) {
            _ if quote == Some(character) => quote = None,
            ('"' | '\'', None) => quote = Some(character),
            (' ' | '\t', None) => words.push(std::mem::take(&mut word)),
            ('\\', None | Some('"')) => word.push(
                characters
                    .next_if(|next| "\"\\".contains(*next))
                    .unwrap_or('\\'),
            ),
            _ => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(unit: &str) -> Vec<String> {
        let variables = variables_of(unit).unwrap().into_iter();
        variables
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }

    #[test]
    fn a_drop_in_replaces_the_command_and_its_flags_beat_variables() {
        let unit = "ExecStart=kagero run --name old\n#Environment=OLD=1\nExecStart=\n\
            ExecStart=/bin/kagero run --seeds a:1,b:2 --secret %d/own --name ${N} $MORE\n\
            LoadCredential=own:/etc/own\nEnvironment=KAGERO_NAME=lost N=n1 \"MORE=--init --voters 1\"";
        let expected = [
            "KAGERO_INIT=true",
            "KAGERO_NAME=n1",
            "KAGERO_SECRET=/etc/own",
            "KAGERO_SEEDS=a:1,b:2",
            "KAGERO_VOTERS=1",
            "MORE=--init --voters 1",
            "N=n1",
        ];
        assert_eq!(lines(unit), expected);
        assert_eq!(lines("LoadCredential=kagero-token:/t"), ["KAGERO_TOKEN=/t"]);
    }
}
